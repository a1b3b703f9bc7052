//! Entries, members, messages and the health of a node as short texts, for scripts and for failures.

use raftkv_base::{Entry, EntryKind, LogIndex, Member, Members, Space};
use raftkv_raft::{Absence, Body, EntryId, Health, Message};

pub fn describe_entry(entry: &Entry) -> String {
    let content = match entry.kind {
        EntryKind::Noop => "noop".to_string(),
        EntryKind::Members if entry.index == LogIndex(1) => "members".to_string(),
        EntryKind::Members => {
            Members::decode(&entry.data).map_or("?".to_string(), |members| describe_members(&members))
        }
        EntryKind::Commands | EntryKind::Level => String::from_utf8_lossy(&entry.data).into_owned(),
    };
    format!("{}@{} {content}", entry.index, entry.term)
}

/// For example `voters 1 2 4, outgoing 1 2 3, learners 5`.
pub fn describe_members(members: &Members) -> String {
    let sets = [("voters", &members.voters), ("outgoing", &members.outgoing), ("learners", &members.learners)];
    let named = sets.iter().filter(|(_, set)| !set.is_empty());
    named.map(|(name, set)| format!("{name} {}", describe_set(set))).collect::<Vec<_>>().join(", ")
}

/// A node with another directory than its first one is called `3/103`, and one whose directory is unknown `3?`.
pub fn describe_set(set: &[Member]) -> String {
    let describe = |member: &Member| match member.instance {
        None => format!("{}?", member.id),
        Some(instance) if instance.0 == u128::from(member.id.get()) => member.id.to_string(),
        Some(instance) => format!("{}/{}", member.id, instance.0),
    };
    set.iter().map(describe).collect::<Vec<_>>().join(" ")
}

pub fn describe_log(log: &[Entry]) -> String {
    log.iter().map(describe_entry).collect::<Vec<_>>().join(", ")
}

pub fn describe(message: &Message) -> String {
    let what = match &message.body {
        Body::PreVote { proposed, last_index, last_term } => format!("PreVote for={proposed} {last_index}@{last_term}"),
        Body::PreVoteReply { proposed, granted, log_is_empty, suspect, .. } => {
            format!("PreVoteReply for={proposed} {}{}{}", yes(*granted), empty(*log_is_empty), doubt(*suspect))
        }
        Body::Vote { last_index, last_term, transfer } => {
            format!("Vote {last_index}@{last_term}{}", if *transfer { " transfer" } else { "" })
        }
        Body::VoteReply { granted, log_is_empty, suspect, .. } => {
            format!("VoteReply {}{}{}", yes(*granted), empty(*log_is_empty), doubt(*suspect))
        }
        Body::Append { prev_index, prev_term, entries, commit, .. } => {
            format!("Append after {prev_index}@{prev_term} [{}] commit={commit}", describe_log(entries))
        }
        Body::AppendAccepted { matched, .. } => format!("AppendAccepted matched={matched}"),
        Body::AppendRejected { prev_index, hint_index, hint_term, .. } => {
            format!("AppendRejected prev={prev_index} hint={hint_index}@{hint_term}")
        }
        Body::Heartbeat { commit, round, promise_ms, .. } => {
            format!("Heartbeat commit={commit} round={round}{}", promise(*promise_ms))
        }
        Body::HeartbeatReply { round, space, promise_ms, .. } => {
            let space = if *space == Space::Plenty { String::new() } else { format!(" space={space:?}") };
            format!("HeartbeatReply round={round}{space}{}", promise(*promise_ms))
        }
        Body::ReadIndex { .. } => "ReadIndex".to_string(),
        Body::ReadIndexReply { index, .. } => format!("ReadIndexReply {index}"),
        Body::Refill { wanted, .. } => format!("Refill [{}]", list(wanted, describe_id)),
        Body::Refilled { entries, absent, catch_up_target } => {
            let absent = list(absent, |(id, absence)| match absence {
                Absence::Never => format!("never {}", describe_id(id)),
                Absence::Replaced => format!("replaced {}", describe_id(id)),
                Absence::Lost => format!("lost {}", describe_id(id)),
                Absence::Dropped => format!("dropped {}", describe_id(id)),
            });
            let catch_up_target =
                catch_up_target.map_or(String::new(), |catch_up_target| format!(" barrier={}", catch_up_target.index));
            format!("Refilled [{}] [{absent}]{catch_up_target}", describe_log(entries))
        }
        Body::LogDropped { start } => format!("LogDropped {start}"),
        Body::SnapshotWanted { last, offset, .. } => format!("SnapshotWanted {} from={offset}", describe_id(last)),
        Body::TakeOver { last } => format!("TakeOver {}", describe_id(last)),
        Body::SnapshotPart(part) => format!("SnapshotPart {} from={}", describe_id(&part.last), part.offset),
    };
    format!("{}-{} term={} {what}", message.from, message.to, message.term)
}

pub fn describe_health(health: &Health) -> String {
    let Health { suspect, end_uncertain, missing, first_missing, lost, nobody_is_intact } = health;
    if !suspect {
        return "intact".to_string();
    }
    let first =
        first_missing.as_ref().map_or(String::new(), |id| format!(", {missing} missing from {}", describe_id(id)));
    let lost = lost.as_ref().map_or(String::new(), |id| format!(", every copy of {} is bad", describe_id(id)));
    let end = if *end_uncertain { ", end uncertain" } else { "" };
    let nobody = if *nobody_is_intact { ", nobody is intact" } else { "" };
    format!("suspect{end}{first}{lost}{nobody}")
}

fn describe_id(id: &EntryId) -> String {
    format!("{}@{}", id.index, id.term)
}

fn list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    items.iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn promise(milliseconds: u32) -> String {
    if milliseconds == 0 { String::new() } else { format!(" promise={milliseconds}") }
}

fn doubt(suspect: bool) -> &'static str {
    if suspect { " (suspect)" } else { "" }
}

fn yes(granted: bool) -> &'static str {
    if granted { "yes" } else { "no" }
}

fn empty(log_is_empty: bool) -> &'static str {
    if log_is_empty { " (empty log)" } else { "" }
}
