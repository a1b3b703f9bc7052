//! No node gets an entry that its program can't read, and no older program opens a directory with such an entry.

use raftkv_api::release::UpgradeHold;
use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, PIPELINES_ENVELOPE_VERSION, data_format_of};

use crate::prelude::*;

/// Node `id`, whose program can read entries up to `level`, has appended `entry`.
pub fn on_entry(id: NodeId, level: u32, entry: &Entry) -> Verdict {
    let needed = match entry.kind {
        EntryKind::Level => announced_by(entry),
        EntryKind::Commands if level < PEER_PROTOCOL_LEVEL && has_new_envelope(entry) => PEER_PROTOCOL_LEVEL,
        _ => return Ok(()),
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

/// Whether the previous release can't read the commands of `entry`.
fn has_new_envelope(entry: &Entry) -> bool {
    raftkv_wire::decode_envelope(entry.data.clone()).is_ok_and(|envelope| envelope.version > PIPELINES_ENVELOPE_VERSION)
}

/// Node `id` starts on a directory of this format. `entries` are the last ones of its log.
pub fn on_start(id: NodeId, format: u32, entries: &[Entry]) -> Verdict {
    let level = entries.iter().filter(|entry| entry.kind == EntryKind::Level).map(announced_by).max();
    let is_marked = level.is_none_or(|level| format >= data_format_of(level));
    ensure("an older version refuses a log that it can't read", is_marked, || {
        format!("the log of node {id} has a feature level, and the directory has format {format}")
    })
}
