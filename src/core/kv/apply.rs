//! Applies a committed entry to the state. A node, a recovery and the replay of a continuous backup share this code.
//!
//! This step is total and deterministic, so all nodes with the same log have the same state. An entry that this version
//! can't decode stops the node. If the node skipped it, the nodes' states would differ.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::protobuf::{LoggedCommand, read_envelope};
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::{Entry, EntryKind, LogIndex, Members, Step, decode_level};

use crate::{CommandResult, Store, View};

/// The results of an applied entry.
#[derive(Debug, Default)]
pub struct AppliedEntry {
    /// One result for each command, in order, if they are wanted.
    pub results: Vec<CommandResult>,
    pub members: Option<Arc<Members>>,
    pub cluster_time_ms: Option<u64>,
    /// The feature level that all members can read from now on.
    pub level: Option<u32>,
    /// See [`Store::take_messages`].
    pub messages: Vec<(Bytes, Bytes)>,
    /// The keys that the entry has deleted have expired.
    pub is_expiry: bool,
}

/// A committed entry that this version can't apply.
#[derive(Debug, thiserror::Error)]
#[error("the committed entry {index} can't be applied: {why}; run the version that wrote it, or a later one")]
pub struct ApplyError {
    pub index: LogIndex,
    pub why: String,
}

/// Whether a request waits for the results of an entry. On a follower, none does.
pub enum Results<'a> {
    Wanted,
    /// Reads also wait for states between the entry's commands.
    WantedWithReads(&'a mut dyn ReadsBetweenCommands),
    Unwanted,
}

/// Reads that must see the first commands of an entry, and none of the others. They can't change the state, so the other nodes need
/// not know them.
pub trait ReadsBetweenCommands {
    /// The number of commands before the next read. Commands that only name a caller don't count. The positions never go down, and
    /// each is that of a command.
    fn next_position(&self) -> Option<usize>;
    fn reply_to_next(&mut self, view: View<'_>);
}

pub fn apply(store: &mut Store, entry: &Entry, results: Results<'_>) -> Result<AppliedEntry, ApplyError> {
    let mut applied = begin_apply(store, entry, results)?;
    store.finish_command(applied.results.last_mut());
    Ok(applied)
}

/// Like [`apply`], but may leave the store unsettled, and may leave memory for [`Store::free_trimmed`].
pub fn begin_apply(store: &mut Store, entry: &Entry, results: Results<'_>) -> Result<AppliedEntry, ApplyError> {
    let fail = |why| ApplyError { index: entry.index, why };
    match entry.kind {
        EntryKind::Noop => Ok(AppliedEntry::default()),
        EntryKind::Members => {
            let members = Members::decode(&entry.data).map_err(fail)?;
            Ok(AppliedEntry { members: Some(Arc::new(members)), ..AppliedEntry::default() })
        }
        EntryKind::Commands => {
            let envelope = read_envelope(&entry.data).map_err(fail)?;
            let new_results = || Some(Vec::with_capacity(envelope.commands.len()));
            let (mut results, reads) = match results {
                Results::Wanted => (new_results(), None),
                Results::WantedWithReads(reads) => (new_results(), Some(reads)),
                Results::Unwanted => (None, None),
            };
            store.on_envelope(&envelope);
            store.apply_with_reads(&envelope.commands, results.as_mut(), reads);
            Step::Applied.pass(format_args!("entry {}", entry.index));
            let cluster_time_ms = Some(envelope.cluster_time_ms);
            let is_expiry = LoggedCommand::is_expiry(&envelope.commands);
            let (results, messages) = (results.unwrap_or_default(), store.take_messages());
            Ok(AppliedEntry { results, cluster_time_ms, messages, is_expiry, ..AppliedEntry::default() })
        }
        EntryKind::Level => {
            let level = known_level(&entry.data).map_err(fail)?;
            store.on_level(level);
            Ok(AppliedEntry { level: Some(level), ..AppliedEntry::default() })
        }
    }
}

fn known_level(data: &[u8]) -> Result<u32, String> {
    match decode_level(data)? {
        level @ ..=PEER_PROTOCOL_LEVEL => Ok(level),
        level => Err(format!(
            "it raises the cluster to feature level {level}, and this version knows only levels up to \
             {PEER_PROTOCOL_LEVEL}"
        )),
    }
}
