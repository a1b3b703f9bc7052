//! Describes the state in a snapshot. The replica and the disk exchange these types.

use std::sync::Arc;

use raftkv_base::{EntryId, LogIndex, Members, Revision};

use crate::{Frozen, Store};

/// The state as a whole, without its records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotAbout {
    /// The last entry that the state includes.
    pub last: EntryId,
    /// The feature level of the cluster.
    pub level: u32,
    pub cluster_time_ms: u64,
    pub revision: Revision,
    /// See [`View::readable_from`](crate::View::readable_from).
    pub readable_from: Revision,
    /// The digest of the state after `last`.
    pub digest: u64,
    pub records: u64,
    /// The last Members entry that the state includes, and its index.
    pub members: (LogIndex, Arc<Members>),
}

impl SnapshotAbout {
    /// Describes a state that includes the log up to `last`.
    pub fn new(
        state: &Frozen,
        last: EntryId,
        level: u32,
        cluster_time_ms: u64,
        members: (LogIndex, Arc<Members>),
    ) -> SnapshotAbout {
        SnapshotAbout {
            last,
            level,
            cluster_time_ms,
            revision: state.revision(),
            readable_from: state.readable_from(),
            digest: state.digest(),
            records: state.len() as u64,
            members,
        }
    }
}

/// The state that was loaded from a snapshot.
#[derive(Debug)]
pub struct LoadedState {
    pub about: SnapshotAbout,
    pub store: Store,
}
