//! The history: the records that later revisions have replaced or deleted. Pure.
//!
//! The past versions of all keys wait in one queue, ordered by the revision that replaced them, and then by key. A put only
//! appends to the queue. A new key adds nothing, because its record knows its create revision.
//!
//! A record's mod revision is the revision that replaced its predecessor. So a read can walk back from any version of a
//! key, with one binary search for each step. An index gives the walk a start near its goal. It names the last version of
//! each deleted key, and every [`INDEX_STRIDE`]th version of the others.
//!
//! ```text
//! revision    3        7        9         12
//! command     PUT a    PUT a    DELETE a  PUT a
//! queue                a of 3   a of 7                current record: a of 12
//! index                         a -> 9
//!
//! a at revision 5: the first indexed revision after 5 is 9, which replaced a of 7, which replaced a of 3
//! ```
//!
//! The history never shrinks by itself. The leader chooses a revision with [`History::trim_for`], and proposes it.

use std::collections::{BTreeMap, VecDeque};

use super::annex;
use super::digest::Digest;
use super::size::allocation_bytes;
use crate::base::limits::TRIM_VERSIONS_MAX;
use crate::base::{ChunkedQueue, KeyRange, Record, Revision};

/// The longest walk of a read. A format constant, because the digest covers which versions are indexed.
const INDEX_STRIDE: u64 = 32;
/// An estimate of the memory of one key in the index, without the key's bytes.
const INDEX_BYTES: u64 = 128;

#[derive(Debug)]
pub struct History {
    /// The first readable revision. All versions in the queue were replaced after it.
    oldest: Revision,
    versions: ChunkedQueue<PastVersion>,
    /// For each key, the revisions that replaced its indexed versions, ascending.
    index: BTreeMap<Box<[u8]>, VecDeque<Revision>>,
    /// [`PastVersion::offset_bytes`] of the next version.
    end_bytes: u64,
    digest: Digest,
}

/// How a record stopped being the current one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replacement {
    pub revision: Revision,
    /// Cluster time, in whole seconds.
    pub time_s: u32,
    pub is_indexed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct PastVersion {
    pub record: Record,
    pub replacement: Replacement,
    /// Kept, so that a trim need not read the value.
    digest: Digest,
    /// The memory of all earlier versions, trimmed or not. Only differences have a meaning.
    offset_bytes: u64,
}

impl History {
    pub(super) fn new(oldest: Revision) -> History {
        let (versions, index, digest) = Default::default();
        History { oldest, versions, index, end_bytes: 0, digest }
    }

    /// The first revision that can be read.
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    /// An estimate of the memory that the history takes, in bytes.
    pub fn bytes(&self) -> u64 {
        self.versions.front().map_or(0, |first| self.end_bytes - first.offset_bytes)
    }

    pub(super) fn digest(&self) -> Digest {
        self.digest
    }

    pub(super) fn freeze(&self) -> ChunkedQueue<PastVersion> {
        self.versions.clone()
    }

    /// Keeps `old`, which has this `hash`. At `revision`, its key got the record `new`, or was deleted.
    pub(super) fn add(&mut self, old: Record, hash: u64, new: Option<&Record>, revision: Revision, time_ms: u64) {
        // A transaction can raise a version by more than 1, or delete a key and create it again.
        let stretch = |record: &Record| (record.create_revision(), record.version() / INDEX_STRIDE);
        let is_indexed = new.map(stretch) != Some(stretch(&old));
        let time_s = u32::try_from(time_ms / 1000).unwrap_or(u32::MAX);
        self.push(old, hash, Replacement { revision, time_s, is_indexed });
    }

    /// Whether a version of `key` that `revision` replaced belongs at the end of the queue.
    pub(super) fn may_follow(&self, revision: Revision, key: &[u8]) -> bool {
        revision > self.oldest && self.versions.back().is_none_or(|last| last.is_before(revision, key))
    }

    pub(super) fn push(&mut self, record: Record, hash: u64, replacement: Replacement) {
        let (key, offset_bytes) = (record.key(), self.end_bytes);
        debug_assert!(self.may_follow(replacement.revision, key), "the history is out of order");
        self.end_bytes += allocation_bytes(key.len(), record.value().len()) + size_of::<PastVersion>() as u64;
        if replacement.is_indexed {
            self.index.entry(key.into()).or_default().push_back(replacement.revision);
            self.end_bytes += INDEX_BYTES + key.len() as u64;
        }
        let digest = annex::version_digest(replacement, hash);
        self.digest = self.digest.plus(digest);
        self.versions.push_back(PastVersion { record, replacement, digest, offset_bytes });
    }

    /// Drops the versions that no revision from `oldest` on needs. Returns their number.
    pub(super) fn trim(&mut self, oldest: Revision) -> u64 {
        self.oldest = self.oldest.max(oldest);
        let count = self.count_until(oldest);
        for _ in 0..count {
            let PastVersion { record, replacement, digest, .. } = self.versions.pop_front().expect("it was counted");
            self.digest = self.digest.minus(digest);
            if replacement.is_indexed {
                self.unindex_oldest(record.key());
            }
        }
        count as u64
    }

    fn unindex_oldest(&mut self, key: &[u8]) {
        let Some(revisions) = self.index.get_mut(key) else { return };
        revisions.pop_front();
        if revisions.is_empty() {
            self.index.remove(key);
        } else if revisions.len() < revisions.capacity() / 4 {
            revisions.shrink_to_fit();
        }
    }

    /// The number of versions that were replaced up to `revision`.
    fn count_until(&self, revision: Revision) -> usize {
        self.versions.partition_point(|version| version.replacement.revision <= revision)
    }

    /// The next trim towards a history of at most `bytes_max`, without versions that were replaced before the cluster time
    /// `expired_ms`. Earlier proposals trim up to `proposed`. `None`: these suffice.
    pub fn trim_for(&self, bytes_max: u64, expired_ms: u64, proposed: Revision) -> Option<Revision> {
        let exceeds = |version: &PastVersion, bytes_max: u64| {
            self.end_bytes - version.offset_bytes > bytes_max
                || u64::from(version.replacement.time_s) < expired_ms / 1000
        };
        let first = self.count_until(proposed);
        self.versions.get(first).filter(|version| exceeds(version, bytes_max))?;
        // Without the margin, each tick would propose a trim.
        let end = self.versions.partition_point(|version| exceeds(version, bytes_max - bytes_max / 128));
        let last = self.versions.get(end.clamp(first + 1, first + TRIM_VERSIONS_MAX) - 1)?;
        Some(last.replacement.revision)
    }

    /// Ascending keys in `range` that include all deleted keys of the history.
    pub(super) fn indexed_keys<'a>(&'a self, range: &KeyRange) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
        self.index.range::<[u8], _>(range.bounds()).map(|(key, _)| &**key)
    }

    /// The record of `key` at revision `at`, which must be readable. Adds the steps of the walk to `visits`.
    pub(super) fn record_at<'a>(
        &'a self,
        key: &[u8],
        current: Option<&'a Record>,
        at: Revision,
        visits: &mut usize,
    ) -> Option<&'a Record> {
        if current.is_some_and(|record| record.mod_revision() <= at) {
            return current;
        }
        let indexed = self.index.get(key).and_then(|all| all.get(all.partition_point(|revision| *revision <= at)));
        let mut record = indexed.map_or(current, |revision| self.replaced_by(*revision, key))?;
        if record.create_revision() > at {
            return None;
        }
        while record.mod_revision() > at {
            *visits += 1;
            record = self.replaced_by(record.mod_revision(), key)?;
        }
        Some(record)
    }

    fn replaced_by(&self, revision: Revision, key: &[u8]) -> Option<&Record> {
        let version = self.versions.get(self.versions.partition_point(|version| version.is_before(revision, key)))?;
        (version.replacement.revision == revision && version.record.key() == key).then_some(&version.record)
    }
}

impl PastVersion {
    /// The order of the queue. It reads the record only within one revision, which saves most cache misses.
    fn is_before(&self, revision: Revision, key: &[u8]) -> bool {
        self.replacement.revision.cmp(&revision).then_with(|| self.record.key().cmp(key)).is_lt()
    }
}
