//! The requests of Sentinel's clients. Each node is a sentinel, and the leader is the master.
//!
//! Each answer uses a list of the members that comes from the leader itself. So a request waits during an election, and
//! no answer names a dead leader.

use bytes::Bytes;
use raftkv_api::{MemberRole, MemberStatus, Outcome};
use raftkv_interthread::subscribers::LeaderChange;

use super::table::{ReportInput, unknown_subcommand};
use crate::host::UserHost;
use crate::resp::value::RespValue;
use crate::resp::words::keyword;
use crate::scripting::interpreter::sha1_hex;

/// Most examples of Sentinel use this name, and so do the defaults of many programs.
const USUAL_NAME: &str = "mymaster";

/// The channels to which Sentinel's clients subscribe. A node announces only the first event.
const EVENTS: [&[u8]; 14] = [
    SWITCH_MASTER,
    b"+convert-to-slave",
    b"+failover-end",
    b"+odown",
    b"-odown",
    b"+reboot",
    b"+replica",
    b"+replica-reconf-done",
    b"+reset-master",
    b"+sdown",
    b"-sdown",
    b"+sentinel",
    b"+slave",
    b"+slave-reconf-done",
];
pub const SWITCH_MASTER: &[u8] = b"+switch-master";

pub fn is_sentinel_event(channel: &[u8]) -> bool {
    EVENTS.contains(&channel)
}

fn names_of(cluster: &str) -> impl Iterator<Item = &str> {
    [cluster].into_iter().chain((cluster != USUAL_NAME).then_some(USUAL_NAME))
}

fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// The messages of `+switch-master`, one for each name of the cluster.
pub fn switch_messages(change: &LeaderChange) -> Vec<Bytes> {
    let cluster = &change.cluster_name;
    let (old_host, old_port) = host_and_port(&change.old_address);
    let (new_host, new_port) = host_and_port(&change.new_address);
    names_of(cluster).map(|name| format!("{name} {old_host} {old_port} {new_host} {new_port}").into()).collect()
}

/// Describes a member as a master, a replica or a sentinel. Clients use only some of these fields, but fail if one is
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
    let others = || list.members.iter().filter(|member| member.id != leader.id);
    let (host, port) = host_and_port(&leader.address);
    let master = |name: &str| {
        let count = others().count();
        let voters = list.members.iter().filter(|member| member.role == MemberRole::Voter).count();
        let counts = [("num-slaves", count), ("num-other-sentinels", count), ("quorum", voters / 2 + 1)];
        instance(name, leader, "master", counts.map(|(field, count)| (field, count.to_string())).into())
    };
    let replica = |member: &MemberStatus| {
        let link =
            [("master-link-status", "ok"), ("master-host", host), ("master-port", port), ("slave-priority", "100")];
        instance(&member.address, member, "slave", link.map(|(field, text)| (field, text.to_string())).into())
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
        ("replicas" | "slaves", 2, Some(_)) => RespValue::Array(others().map(replica).collect()),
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
