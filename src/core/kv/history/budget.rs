//! Estimates the memory of the history, and finds the trim that brings it within its limits. Changes nothing. Pure.

use raftkv_base::limits::TRANSACTION_KEYS_MAX;
use raftkv_base::{Revision, lowered};

use super::{Creation, History, whole_seconds};
use crate::limits::TRIM_VERSIONS_MAX;

/// Limits on [`History::bytes`] and on [`History::stored_bytes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimits {
    pub plain_bytes: u64,
    pub stored_bytes: u64,
}

impl HistoryLimits {
    pub fn plain(plain_bytes: u64) -> HistoryLimits {
        HistoryLimits { plain_bytes, stored_bytes: u64::MAX }
    }

    fn with_margin(self) -> HistoryLimits {
        let lower = |bytes: u64| bytes - bytes / 128;
        HistoryLimits { plain_bytes: lower(self.plain_bytes), stored_bytes: lower(self.stored_bytes) }
    }
}

impl History {
    /// An estimate of the memory that the history takes on this node.
    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes_after(self.oldest) + self.lost_index_bytes()
    }

    /// The part of [`History::stored_bytes`] that only a trim up to [`History::oldest`] frees.
    pub fn lost_index_bytes(&self) -> u64 {
        self.lost_index.bytes()
    }

    /// The same after a trim up to `revision`.
    pub fn stored_bytes_after(&self, revision: Revision) -> u64 {
        let counts = self.count_until(revision);
        self.bytes_after(revision, counts) - self.versions.saved_bytes_from(counts.0)
    }

    /// An estimate of the memory that the history would take without compression, in bytes.
    pub fn bytes(&self) -> u64 {
        self.plain_bytes_after(self.oldest)
    }

    /// The same after a trim up to `revision`.
    pub fn plain_bytes_after(&self, revision: Revision) -> u64 {
        self.bytes_after(revision, self.count_until(revision))
    }

    /// The memory after a trim up to `revision`, which drops this many versions and creations.
    fn bytes_after(&self, revision: Revision, (versions, creations): (usize, usize)) -> u64 {
        let creations_bytes = ((self.creations.len() - creations) * size_of::<Creation>()) as u64;
        self.versions.bytes_from(versions) + creations_bytes + self.lasting_bytes_after(revision)
    }

    /// The memory after `revision` that only a trim can free: the change metadata and the orders of writes. The digest covers both.
    pub(super) fn lasting_bytes_after(&self, revision: Revision) -> u64 {
        self.metadata.bytes_after(revision) + self.write_orders.bytes_after(revision)
    }

    /// The next trim towards a history within `limits`, without versions that were replaced before the cluster time
    /// `expired_ms`. Earlier proposals trim up to `proposed`. `None`: these suffice.
    pub fn trim_for(&self, limits: HistoryLimits, expired_ms: u64, proposed: Revision) -> Option<Revision> {
        let exceeds = |revision: Revision, counts @ (versions, creations), limits: HistoryLimits| {
            let replaced_s = self.versions.get(versions).map(|version| version.replacement().time_s);
            let created_s = self.creations.get(creations).map(|creation| creation.time_s);
            self.bytes_after(revision, counts) > limits.plain_bytes
                || (limits.stored_bytes < u64::MAX && self.stored_bytes_after(revision) > limits.stored_bytes)
                || replaced_s.into_iter().chain(created_s).any(|time_s| time_s < whole_seconds(expired_ms))
        };
        let first = Some(self.count_until(proposed)).filter(|first| exceeds(proposed, *first, limits))?;
        let is_too_early = |revision: Revision| {
            let counts = self.count_until(revision);
            // Without the margin, each tick would propose a trim.
            exceeds(revision, counts, limits.with_margin())
                && counts.0 + counts.1 < first.0 + first.1 + lowered!(TRIM_VERSIONS_MAX)
        };
        let version =
            self.versions.get(self.versions.partition_point(|version| is_too_early(version.replacement().revision)));
        let creation = self.creations.get(self.creations.partition_point(|creation| is_too_early(creation.revision)));
        version
            .map(|version| version.replacement().revision)
            .into_iter()
            .chain(creation.map(|creation| creation.revision))
            .min()
    }

    /// Whether `revision` deletes more keys than a transaction can, and the later revisions take less than `bytes_max`.
    pub fn fits_after_large_delete(&self, revision: Revision, bytes_max: u64) -> bool {
        let counts = self.count_until(revision);
        let keys = counts.0 - self.count_until(revision.prev()).0;
        keys > TRANSACTION_KEYS_MAX && self.bytes_after(revision, counts) < bytes_max
    }

    /// The revision up to which a trim drops `count` versions and creations at most, apart from those of that revision.
    pub(crate) fn trim_bound(&self, count: usize) -> Option<Revision> {
        let version = self.versions.get(count).map(|version| version.replacement().revision);
        version.into_iter().chain(self.creations.get(count).map(|creation| creation.revision)).min()
    }
}
