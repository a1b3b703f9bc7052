//! How much of the history etcd's clients may read, and how much of it they want kept. Pure.
//!
//! A client that compacts expects all later revisions to stay. A transaction's reads, and the events of a large delete, come
//! from the history too, so such a command leaves a *hold* for a short time. The leader respects both within a larger budget.

use std::collections::VecDeque;

use raftkv_base::Revision;

use super::auxiliary;
use super::digest::Digest;
use super::store::view::{RevisionError, View};

/// The time for the reads of a transaction, in seconds.
const READS_HOLD_S: u64 = 10;
/// The time for the watchers of a large delete, in seconds.
const DELETE_HOLD_S: u64 = 60;

#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The revision of the last compaction by a client.
    compacted: Option<Revision>,
    /// See [`View::is_compacted_once`]. This is no part of the state.
    is_compacted_once: bool,
    /// The holds are no part of the state.
    for_reads: Holds,
    for_watchers: Holds,
}

/// Revisions, each with the cluster time in seconds until which it is held.
#[derive(Debug, Default)]
struct Holds(VecDeque<(Revision, u64)>);

impl Holds {
    fn add(&mut self, revision: Revision, time_ms: u64, for_s: u64) {
        let now_s = time_ms / 1000;
        let until_s = now_s + for_s;
        // An earlier revision with a hold as long covers this one.
        if self.0.back().is_none_or(|(_, other_s)| *other_s < until_s) {
            self.0.retain(|(_, until_s)| *until_s >= now_s);
            self.0.push_back((revision, until_s));
        }
    }

    fn oldest(&self, now_ms: u64) -> Option<Revision> {
        self.0.iter().find(|(_, until_s)| *until_s >= now_ms / 1000).map(|(revision, _)| *revision)
    }
}

impl Retention {
    #[inline]
    pub fn compacted(&self) -> Option<Revision> {
        self.compacted
    }

    /// A compaction never goes back.
    pub fn compact(&mut self, revision: Revision) {
        self.is_compacted_once = self.compacted.is_none();
        self.compacted = self.compacted.max(Some(revision));
    }

    /// Takes the last compaction from a snapshot.
    pub fn restore(&mut self, revision: Revision) {
        self.compacted = Some(revision);
    }

    /// The last compaction as an item of the auxiliary state.
    #[inline]
    pub fn item(&self) -> Option<Vec<u8>> {
        self.compacted.map(auxiliary::compaction_item)
    }

    #[inline]
    pub fn digest(&self) -> Digest {
        self.item().map(|item| auxiliary::item_digest(&item)).unwrap_or_default()
    }

    pub fn hold_for_reads(&mut self, revision: Revision, time_ms: u64) {
        self.for_reads.add(revision, time_ms, READS_HOLD_S);
    }

    pub fn hold_for_watchers(&mut self, revision: Revision, time_ms: u64) {
        self.for_watchers.add(revision, time_ms, DELETE_HOLD_S);
    }
}

impl View<'_> {
    /// The revision of the last compaction by a client.
    #[inline]
    pub fn compacted(self) -> Option<Revision> {
        self.retention().compacted()
    }

    /// Whether this node knows that exactly one compaction has happened. A snapshot does not record their number. So nodes may
    /// differ here, and applying must not read this.
    pub fn is_compacted_once(self) -> bool {
        self.retention().is_compacted_once
    }

    /// The first revision that etcd's clients may read.
    pub fn first_uncompacted(self) -> Revision {
        self.oldest_revision().max(self.compacted().unwrap_or_default())
    }

    /// Refuses a revision that etcd's clients may not read.
    pub fn check_uncompacted(self, asked: Revision) -> Result<(), RevisionError> {
        let oldest = self.first_uncompacted();
        if asked < oldest { Err(RevisionError::Compacted { asked, oldest }) } else { self.check_revision(asked) }
    }

    /// The oldest revision that the last compaction needs. A watch from the compacted revision needs the one before it.
    pub fn kept_for_compaction(self) -> Option<Revision> {
        self.compacted().map(Revision::prev)
    }

    /// The oldest revision with a hold at the cluster time `now_ms`.
    pub fn held_from(self, now_ms: u64) -> Option<Revision> {
        self.held_for_reads_from(now_ms).into_iter().chain(self.retention().for_watchers.oldest(now_ms)).min()
    }

    /// The same without the holds of large deletes.
    pub fn held_for_reads_from(self, now_ms: u64) -> Option<Revision> {
        self.retention().for_reads.oldest(now_ms)
    }
}
