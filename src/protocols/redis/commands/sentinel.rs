//! The requests of Sentinel's clients. Each node is a sentinel, and the leader is the master.
//!
//! Each answer uses a list of the members that comes from the leader itself. So a request waits during an election, and
//! no answer names a dead leader.
//!
//! The master has no replicas. Every node's `ROLE` is master, so Predis would refuse a listed follower, and fail its read. No event
//! announces a failed follower, so Lettuce would keep reading from it.

use raftkv_api::{MemberRole, MemberStatus, Outcome};
use raftkv_interthread::subscribers::LeaderChange;

use super::table::{ReportInput, unknown_subcommand};
use crate::glob::GlobMatcher;
use crate::host::UserHost;
use crate::resp::value::RespValue;
use crate::resp::words::keyword;
use crate::scripting::interpreter::sha1_hex;

/// Most examples of Sentinel use this name, and so do the defaults of many programs.
const USUAL_NAME: &str = "mymaster";

/// The channels to which Sentinel's clients subscribe. A node announces only the first two events.
const EVENTS: [&[u8]; 16] = [
    SWITCH_MASTER,
    NEW_REPLICA,
    b"+convert-to-slave",
    b"+elected-leader",
    b"+failover-end",
    b"+odown",
    b"-odown",
    b"+reboot",
    b"+replica",
    b"+replica-reconf-done",
    b"+reset-master",
    b"+role-change",
    b"+sdown",
    b"-sdown",
    b"+sentinel",
    b"+slave-reconf-done",
];
const SWITCH_MASTER: &[u8] = b"+switch-master";
const NEW_REPLICA: &[u8] = b"+slave";

/// node-redis and Lettuce subscribe to these names without their `+`. One refused name would fail their whole command.
const MISSPELLED_EVENTS: [&[u8]; 4] =
    [b"switch-master", b"failover-end", b"failover-end-for-timeout", b"fix-slave-config"];

pub fn is_sentinel_event(channel: &[u8]) -> bool {
    EVENTS.contains(&channel)
}

/// Such a name needs no right. Otherwise it is an ordinary channel, because an application may use it too.
pub fn is_misspelled_event(channel: &[u8]) -> bool {
    MISSPELLED_EVENTS.contains(&channel)
}

/// The misspelled names don't count here, because an application's patterns such as `s*` match them.
pub fn matches_sentinel_event(pattern: &GlobMatcher) -> bool {
    EVENTS.iter().any(|event| pattern.matches(event))
}

fn names_of(cluster: &str) -> impl Iterator<Item = &str> {
    [cluster].into_iter().chain((cluster != USUAL_NAME).then_some(USUAL_NAME))
}

fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// The channels and messages that announce a new leader, for each name of the cluster.
///
/// Like Sentinel, a node announces the switch, and then the old master as a replica. Most libraries act on the first event.
/// node-redis hears only the second, and then asks for the master again. `+sdown` would be untrue after a leadership transfer.
pub fn failover_events(change: &LeaderChange) -> Vec<(&'static [u8], String)> {
    let cluster = &change.cluster_name;
    let (old_host, old_port) = host_and_port(&change.old_address);
    let (new_host, new_port) = host_and_port(&change.new_address);
    let switch = |name| (SWITCH_MASTER, format!("{name} {old_host} {old_port} {new_host} {new_port}"));
    let replica = format!("slave {} {old_host} {old_port}", change.old_address);
    let demotion = |name| (NEW_REPLICA, format!("{replica} @ {name} {new_host} {new_port}"));
    names_of(cluster).map(switch).chain(names_of(cluster).map(demotion)).collect()
}

/// Describes a member as a master or a sentinel. Clients use only some of these fields, but fail if one is
/// missing.
fn instance(name: &str, member: &MemberStatus, flags: &str, more: Vec<(&'static str, String)>) -> RespValue {
    let (host, port) = host_and_port(&member.address);
    let flags =
        if member.problem.is_empty() || flags == "master" { flags.to_string() } else { format!("s_down,{flags}") };
    let id = sha1_hex(member.address.as_bytes());
    let fields =
        [("name", name.to_string()), ("ip", host.into()), ("port", port.into()), ("runid", id), ("flags", flags)];
    RespValue::Map(fields.into_iter().chain(more).map(|(field, text)| (field, RespValue::bulk(text))).collect())
}

pub fn sentinel(
    ReportInput { host: UserHost { node, .. }, outcome, leader, arguments, .. }: ReportInput,
) -> Result<RespValue, RespValue> {
    let Outcome::Members(list) = outcome else { return Err(RespValue::unexpected()) };
    let leader = list.members.iter().find(|member| leader.is_some_and(|leader| leader.id == member.id));
    let leader = leader.ok_or_else(|| RespValue::error("no_leader: the leader is changing; try again"))?;
    let (host, port) = host_and_port(&leader.address);
    let master = |name: &str| {
        let voters = list.members.iter().filter(|member| member.role == MemberRole::Voter).count();
        let counts = [("num-slaves", 0), ("num-other-sentinels", list.members.len() - 1), ("quorum", voters / 2 + 1)];
        instance(name, leader, "master", counts.map(|(field, count)| (field, count.to_string())).into())
    };
    let cluster = node.cluster_name();
    let named = arguments.get(1).and_then(|word| names_of(cluster).find(|name| name.as_bytes() == word));
    let subcommand = keyword(&arguments[0]);
    Ok(match (subcommand.as_str(), arguments.len(), named) {
        ("masters", 1, _) => RespValue::Array(names_of(cluster).map(master).collect()),
        ("get-master-addr-by-name", 2, Some(_)) => {
            RespValue::Array([host, port].map(|part| RespValue::bulk(part.to_string())).into())
        }
        ("get-master-addr-by-name", 2, None) => RespValue::NilArray,
        ("master", 2, Some(name)) => master(name),
        ("replicas" | "slaves", 2, Some(_)) => RespValue::Array(Vec::new()),
        // A real sentinel leaves itself out. But the client may know this node by another address, so the list has this
        // node too.
        ("sentinels", 2, Some(_)) => RespValue::Array(
            list.members.iter().map(|one| instance(&one.address, one, "sentinel", Vec::new())).collect(),
        ),
        ("ckquorum", 2, Some(_)) => RespValue::Simple("OK a majority follows the leader"),
        ("master" | "replicas" | "slaves" | "sentinels" | "ckquorum", 2, None) => {
            return Err(RespValue::error("No such master with that name"));
        }
        ("masters" | "get-master-addr-by-name" | "master" | "replicas" | "slaves" | "sentinels" | "ckquorum", ..) => {
            return Err(RespValue::wrong_arity(&format!("sentinel|{subcommand}")));
        }
        _ => return Err(unknown_subcommand(&arguments[0])),
    })
}
