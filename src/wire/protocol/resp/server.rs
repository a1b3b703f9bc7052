//! The commands about the server. Each node presents itself as a single Redis, because each node takes every command.

use bytes::Bytes;
use raftkv_base::api::{MemberRole, Outcome};

use super::glob::Glob;
use super::plan::{CommandPlan, Planned};
use super::table::unknown_subcommand;
use super::value::RespValue;
use super::words::{RespCall, integer, keyword};

/// The version of Redis whose answers the node gives.
pub const REDIS_VERSION: &str = "7.0.15";

/// The settings of a Redis that behaves like a node.
const SETTINGS: [(&str, &str); 6] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "1"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("timeout", "0"),
];

pub fn echo(call: RespCall) -> Planned {
    match call.arguments {
        [] => Ok(CommandPlan::fixed(RespValue::Simple("PONG"))),
        [message] => Ok(CommandPlan::fixed(RespValue::bulk(message.clone()))),
        _ => Err(RespValue::wrong_arity(call.name)),
    }
}

pub fn check_database(word: &[u8]) -> Result<(), RespValue> {
    if integer(word)? == 0 { Ok(()) } else { Err(RespValue::error("DB index is out of range")) }
}

pub fn select(call: RespCall) -> Planned {
    check_database(&call.word(0)).map(|()| CommandPlan::fixed(RespValue::OK))
}

pub fn time(call: RespCall) -> Planned {
    let ms = call.host.unix_ms();
    Ok(CommandPlan::fixed(RespValue::Array(
        [ms / 1000, ms % 1000 * 1000].map(|part| RespValue::bulk(part.to_string())).into(),
    )))
}

pub fn role(_: RespCall) -> Planned {
    Ok(CommandPlan::fixed(RespValue::Array(vec![
        RespValue::bulk("master"),
        RespValue::Integer(0),
        RespValue::Array(Vec::new()),
    ])))
}

pub fn no_cluster(_: RespCall) -> Planned {
    Err(RespValue::error("This instance has cluster support disabled"))
}

pub fn config(_: &Outcome, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let patterns = match (keyword(&arguments[0]).as_str(), &arguments[1..]) {
        ("get", patterns @ [_, ..]) => patterns,
        ("get", _) => return Err(RespValue::wrong_arity("config|get")),
        _ => return Err(unknown_subcommand(&arguments[0])),
    };
    let globs: Vec<Glob> =
        patterns.iter().map(|pattern| Glob::new(keyword(pattern).as_bytes())).collect::<Result<_, _>>()?;
    let wanted = SETTINGS.into_iter().filter(|(name, _)| globs.iter().any(|glob| glob.matcher()(name.as_bytes())));
    Ok(RespValue::Map(wanted.map(|(name, value)| (name, RespValue::bulk(value))).collect()))
}

pub fn info(outcome: &Outcome, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let Outcome::Status(status) = outcome else { return Err(RespValue::unexpected()) };
    let leader = status.leader.as_ref().map_or("", |leader| &leader.address);
    let own = format!(
        "raftkv_version:{}\nraftkv_id:{}\nraftkv_role:{}\nraftkv_leader:{leader}\nraftkv_revision:{}\n",
        status.version,
        status.id,
        status.role.as_str(),
        status.revision
    );
    let sections = [
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION}\nredis_mode:standalone\nuptime_in_seconds:{}\n",
                status.uptime.as_secs()
            ),
        ),
        ("Persistence", "loading:0\naof_enabled:1\n".into()),
        ("Replication", "role:master\nconnected_slaves:0\n".into()),
        ("Cluster", "cluster_enabled:0\n".into()),
        ("Raftkv", own),
        ("Keyspace", if status.keys > 0 { format!("db0:keys={}\n", status.keys) } else { String::new() }),
    ];
    let is_named = |name: &str| arguments.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = arguments.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = sections
        .iter()
        .filter(|(name, _)| wants_all || is_named(name))
        .map(|(name, lines)| format!("# {name}\n{lines}"));
    Ok(RespValue::Verbatim(wanted.collect::<Vec<_>>().join("\n").replace('\n', "\r\n")))
}

/// A majority has each acknowledged write. The answer counts that majority without the leader.
pub fn wait(outcome: &Outcome, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
    let Outcome::Members(list) = outcome else { return Err(RespValue::unexpected()) };
    if integer(&arguments[0]).and_then(|_| integer(&arguments[1]))? < 0 {
        return Err(RespValue::error("timeout is negative"));
    }
    Ok(RespValue::Integer(list.members.iter().filter(|member| member.role == MemberRole::Voter).count() as i64 / 2))
}
