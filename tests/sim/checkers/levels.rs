//! No node gets an entry that its program can't read, and no older program opens a directory with such an entry.

use raftkv_api::release::UpgradeHold;
use raftkv_base::limits::{
    ACCESS_ENVELOPE_VERSION, ACCESS_LEVEL, CALLERS_ENVELOPE_VERSION, COMPARISONS_ENVELOPE_VERSION, COMPARISONS_LEVEL,
    ENVELOPE_VERSION, ETCD_ENVELOPE_VERSION, ETCD_LEVEL, EXPIRY_ENVELOPE_VERSION, EXPIRY_LEVEL,
    KEY_LISTS_ENVELOPE_VERSION, KEY_LISTS_LEVEL, LOGGED_RENEWALS_ENVELOPE_VERSION, LOGGED_RENEWALS_LEVEL,
    MARKED_LEASES_ENVELOPE_VERSION, MARKED_LEASES_LEVEL, MEMBER_CHANGES_LEVEL, NUMBER_CONDITIONS_ENVELOPE_VERSION,
    NUMBER_CONDITIONS_LEVEL, PIPELINES_ENVELOPE_VERSION, PIPELINES_LEVEL, REDIS_ENVELOPE_VERSION, REDIS_LEVEL,
    REDIS_ONLY_ENVELOPE_VERSION, REDIS_ONLY_LEVEL, REJOIN_LEVEL, ROUTINES_LEVEL, SNAPSHOTS_LEVEL,
    TRANSACTIONS_ENVELOPE_VERSION, TRANSACTIONS_LEVEL, WRITE_ORDER_ENVELOPE_VERSION, WRITE_ORDER_LEVEL, data_format_of,
};

use crate::prelude::*;

/// Node `id`, whose program can read entries up to `level`, has appended `entry`.
pub fn on_entry(id: NodeId, level: u32, entry: &Entry) -> Verdict {
    let needed = match entry.kind {
        EntryKind::Level => announced_by(entry).max(SNAPSHOTS_LEVEL),
        EntryKind::Commands if level < REDIS_ONLY_LEVEL => level_of_envelope(entry),
        EntryKind::Members => match Members::decode(&entry.data) {
            Ok(members) if members.voters.iter().any(|voter| members.is_rejoining(voter.id)) => REJOIN_LEVEL,
            // Older programs can read the entry if it names no joining nodes.
            Ok(members) if !members.joining.is_empty() => MEMBER_CHANGES_LEVEL,
            _ => 0,
        },
        _ => 0,
    };
    ensure("every member can read what is in the log", level >= needed, || {
        format!("node {id} knows feature levels up to {level}, and gets entry {} of level {needed}", entry.index)
    })
}

/// The cluster has committed `level` while its member `id` has this hold.
pub fn on_raised(level: u32, id: NodeId, hold: UpgradeHold) -> Verdict {
    ensure("a hold keeps the feature level down", level <= hold.level, || {
        format!("level {level} is committed, and node {id} holds the upgrade at {}", hold.release)
    })
}

/// The level in an entry of kind `Level`.
pub fn announced_by(entry: &Entry) -> u32 {
    u32::from_be_bytes(entry.data[..].try_into().expect("a level has 4 bytes"))
}

fn level_of_envelope(entry: &Entry) -> u32 {
    match raftkv_wire::decode_envelope(entry.data.clone()).map_or(0, |envelope| envelope.version) {
        ..=ENVELOPE_VERSION => 0,
        TRANSACTIONS_ENVELOPE_VERSION => TRANSACTIONS_LEVEL,
        EXPIRY_ENVELOPE_VERSION => EXPIRY_LEVEL,
        ETCD_ENVELOPE_VERSION => ETCD_LEVEL,
        CALLERS_ENVELOPE_VERSION | ACCESS_ENVELOPE_VERSION => ACCESS_LEVEL,
        LOGGED_RENEWALS_ENVELOPE_VERSION => LOGGED_RENEWALS_LEVEL,
        REDIS_ONLY_ENVELOPE_VERSION.. => REDIS_ONLY_LEVEL,
        NUMBER_CONDITIONS_ENVELOPE_VERSION => NUMBER_CONDITIONS_LEVEL,
        PIPELINES_ENVELOPE_VERSION => PIPELINES_LEVEL,
        WRITE_ORDER_ENVELOPE_VERSION => WRITE_ORDER_LEVEL,
        MARKED_LEASES_ENVELOPE_VERSION => MARKED_LEASES_LEVEL,
        COMPARISONS_ENVELOPE_VERSION => COMPARISONS_LEVEL,
        KEY_LISTS_ENVELOPE_VERSION => KEY_LISTS_LEVEL,
        REDIS_ENVELOPE_VERSION..KEY_LISTS_ENVELOPE_VERSION => REDIS_LEVEL,
        _ => ROUTINES_LEVEL,
    }
}

/// Node `id` starts on a directory of this format. `entries` are the last ones of its log.
pub fn on_start(id: NodeId, format: u32, entries: &[Entry]) -> Verdict {
    let level = entries.iter().filter(|entry| entry.kind == EntryKind::Level).map(announced_by).max();
    let is_marked = level.is_none_or(|level| format >= data_format_of(level));
    ensure("an older version refuses a log that it can't read", is_marked, || {
        format!("the log of node {id} has a feature level, and the directory has format {format}")
    })
}
