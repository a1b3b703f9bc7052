//! The commands about the server. Each node presents itself as a single Redis, because each node takes every command.

use raftkv_api::{MemberRole, Outcome};

use super::plan::{CommandPlan, PlanResult};
use super::table::{ReportInput, unknown_subcommand};
use crate::glob::Glob;
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword};

/// The version of Redis whose answers the node gives.
pub const REDIS_VERSION: &str = "7.0.15";

/// A node always sends keyspace notifications to their subscribers. So a client's change of this setting needs no
/// effect.
const EVENTS_SETTING: &str = "notify-keyspace-events";

/// The settings of a Redis that behaves like a node.
const SETTINGS: [(&str, &str); 7] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory-policy", "noeviction"),
    (EVENTS_SETTING, "g$xKE"),
    ("save", ""),
    ("timeout", "0"),
];

pub fn echo(call: RespCall) -> PlanResult {
    match call.arguments {
        [] => Ok(CommandPlan::fixed(RespValue::Simple("PONG"))),
        [message] => Ok(CommandPlan::fixed(RespValue::bulk(message.clone()))),
        _ => Err(RespValue::wrong_arity(call.name)),
    }
}

pub fn time(call: RespCall) -> PlanResult {
    let ms = call.host.unix_ms();
    Ok(CommandPlan::fixed(RespValue::Array(
        [ms / 1000, ms % 1000 * 1000].map(|part| RespValue::bulk(part.to_string())).into(),
    )))
}

pub fn role(_: RespCall) -> PlanResult {
    Ok(CommandPlan::fixed(RespValue::Array(vec![
        RespValue::bulk("master"),
        RespValue::Integer(0),
        RespValue::Array(Vec::new()),
    ])))
}

pub fn no_cluster(_: RespCall) -> PlanResult {
    Err(RespValue::error("This instance has cluster support disabled"))
}

pub fn config(ReportInput { arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let patterns = match (keyword(&arguments[0]).as_str(), &arguments[1..]) {
        ("get", patterns @ [_, ..]) => patterns,
        ("set", [name, _]) if keyword(name) == EVENTS_SETTING => return Ok(RespValue::OK),
        ("set", _) => {
            return Err(RespValue::error(
                "CONFIG SET changes no setting of a node; see raftkv manual commands#configuration",
            ));
        }
        ("get", _) => return Err(RespValue::wrong_arity("config|get")),
        _ => return Err(unknown_subcommand(&arguments[0])),
    };
    let globs: Vec<Glob> =
        patterns.iter().map(|pattern| Glob::new(keyword(pattern).as_bytes())).collect::<Result<_, _>>()?;
    let wanted =
        SETTINGS.into_iter().filter(|(name, _)| globs.iter().any(|glob| glob.matcher().matches(name.as_bytes())));
    Ok(RespValue::Map(wanted.map(|(name, value)| (name, RespValue::bulk(value))).collect()))
}

/// A majority has each acknowledged write. The answer counts that majority without the leader.
pub fn wait(ReportInput { outcome, arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let Outcome::Members(list) = outcome else { return Err(RespValue::unexpected()) };
    if integer(&arguments[0]).and_then(|_| integer(&arguments[1]))? < 0 {
        return Err(RespValue::error("timeout is negative"));
    }
    Ok(RespValue::Integer(list.members.iter().filter(|member| member.role == MemberRole::Voter).count() as i64 / 2))
}
