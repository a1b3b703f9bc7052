//! The history: the records that later revisions have replaced or deleted. Pure.
//!
//! The past versions of all keys wait in one queue, ordered by the revision that replaced them, and then by key. A put only
//! appends to the queue. Watches also need the first version of each key, so a second queue lists the creations in the
//! same order. That queue follows from the records and the past versions. Neither snapshots nor the digest contain it.
//!
//! A record's mod revision is the revision that replaced its predecessor. So a read can walk back from any version of a
//! key, with one binary search for each step. An `index` gives the walk a start near its goal. It names the last version of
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
//! The history never shrinks by itself. The leader chooses a revision with [`History::trim_for`], and proposes it. A large trim
//! takes effect at once, and frees its memory later (`unfreed`).
//!
//! A trim to the last change, or to a client's compaction, leaves the names of the keys that this revision has changed. etcd's clients
//! watch from both, however old they are. The digest does not cover these names, so `apply` must not depend on them.
//!
//! From `LEAN_STORAGE_LEVEL` on, a node may lose the oldest versions to damage on its disk (`loader`). So `apply` must not depend on
//! any past version, nor on [`History::oldest`]. The digest keeps the trimmed versions, and snapshots keep the index.
//! A node also drops versions that its memory can't hold (`eviction`), also within a large delete (`deletes`). It keeps their index in
//! a packed form (`lost_index`, `index_page`). `refill` gets such versions back from another node.
//!
//! `compression` keeps large past versions compressed. `write_order` keeps the order of a routine's writes, for the events of etcd's Txn.

pub(super) mod block;
mod blocks;
mod budget;
pub(super) mod compression;
pub(super) mod deletes;
mod eviction;
mod index;
pub(super) mod index_page;
pub(super) mod loader;
mod lookup;
pub(super) mod lost_index;
pub(super) mod metadata;
mod moving;
pub(super) mod refill;
mod unfreed;
mod versions;
pub(super) mod write_order;

use std::collections::BTreeSet;

use raftkv_api::{KeyRange, Order, Record, RecordMaker, RecordParts};
use raftkv_base::{ChunkedQueue, Revision};

pub use self::budget::HistoryLimits;
use self::compression::buffer::CompressedRecord;
use self::deletes::DeleteAllowance;
use self::index::VersionIndex;
use self::lost_index::LostIndex;
use self::metadata::{ChangeMetadata, MetadataQueue};
use self::unfreed::UnfreedHistory;
use self::versions::PastVersion;
pub(super) use self::versions::{PastVersions, Replacement};
use self::write_order::WriteOrders;
use super::digest::Digest;
use super::expiry::tables::KeyExpiry;
use super::stored::{StoredRecord, Version};

/// The longest walk of a read. A format constant, because the digest covers which versions are indexed.
const INDEX_STRIDE: u64 = 32;
/// The most memory of [`History::oldest_keys`]. No budget counts it.
const OLDEST_KEYS_BYTES_MAX: usize = 1024 * 1024;

/// The past versions of all keys, for multi-version concurrency control (MVCC). A trim of them is etcd's compaction.
#[derive(Debug)]
pub struct History {
    /// The first readable revision. All versions in the queue were replaced after it.
    oldest: Revision,
    /// The revision of the cluster's last trim. It is before `oldest` only if this node has lost versions.
    trimmed: Revision,
    /// The index of those versions.
    lost_index: LostIndex,
    unfreed: UnfreedHistory,
    /// The revision of the last eviction.
    evicted_until: Revision,
    /// The revision of the last eviction that a delete has caused.
    evicted_for_delete_until: Revision,
    /// `None`: a delete may take any memory.
    delete_allowance: Option<DeleteAllowance>,
    /// All keys that the revision `oldest` has changed, ascending, if they are known.
    oldest_keys: Option<Vec<Box<[u8]>>>,
    versions: PastVersions,
    creations: ChunkedQueue<Creation>,
    index: VersionIndex,
    metadata: MetadataQueue,
    write_orders: WriteOrders,
}

/// Shares its record with the store, and later with a past version, which stays at least as long. Once that version is compressed,
/// the record here has no value.
#[derive(Clone, Debug)]
struct Creation {
    revision: Revision,
    record: Record,
    /// Cluster time, in whole seconds.
    time_s: u32,
}

/// A record that stops being the current one.
pub(super) struct Replaced<'a> {
    pub record: &'a Record,
    pub hash: u64,
    /// See [`Replacement::expiry`].
    pub expiry: Option<KeyExpiry>,
}

/// The position of a record among the versions of its key.
#[derive(Clone, Copy)]
pub(super) struct Lineage {
    create_revision: Revision,
    version: u64,
}

impl Lineage {
    pub fn from_record(record: &Record) -> Lineage {
        Lineage { create_revision: record.create_revision(), version: record.version() }
    }

    pub fn next(self) -> Lineage {
        Lineage { version: self.version + 1, ..self }
    }
}

/// One revision has changed one key.
#[derive(Clone, Copy, Debug)]
pub struct KeyChange<'a> {
    pub revision: Revision,
    pub key: &'a [u8],
    /// `None`: the key was absent, or the history has dropped the version.
    pub previous: Option<Version<'a>>,
    /// The change has certainly left the key present.
    pub(super) is_put: bool,
}

/// The part of the budget for the oldest keys that is left after `key`.
fn take_budget(budget_bytes: usize, key: &[u8]) -> Option<usize> {
    budget_bytes.checked_sub(key.len() + size_of::<Box<[u8]>>())
}

fn whole_seconds(time_ms: u64) -> u32 {
    u32::try_from(time_ms / 1000).unwrap_or(u32::MAX)
}

impl History {
    pub(super) fn new(oldest: Revision) -> History {
        let (versions, creations, index, metadata) = Default::default();
        History {
            oldest,
            trimmed: oldest,
            lost_index: LostIndex::default(),
            unfreed: UnfreedHistory::default(),
            evicted_until: Revision::ZERO,
            evicted_for_delete_until: Revision::ZERO,
            delete_allowance: None,
            oldest_keys: None,
            versions,
            creations,
            index,
            metadata,
            write_orders: WriteOrders::default(),
        }
    }

    /// The history of a store whose first revision has changed no key.
    pub(super) fn from_start(oldest: Revision) -> History {
        History { oldest_keys: Some(Vec::new()), ..History::new(oldest) }
    }

    /// The first revision that can be read.
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    pub(super) fn trimmed(&self) -> Revision {
        self.trimmed
    }

    pub(super) fn lost_index(&self) -> LostIndex {
        self.lost_index.clone()
    }

    pub(super) fn fix_digest_origin(&mut self) {
        self.versions.fix_digest_origin();
    }

    pub(super) fn digest(&self) -> Digest {
        self.versions.digest().plus(self.metadata.digest()).plus(self.write_orders.digest())
    }

    pub(super) fn metadata(&self) -> &MetadataQueue {
        &self.metadata
    }

    pub(super) fn write_orders(&self) -> &WriteOrders {
        &self.write_orders
    }

    pub(super) fn write_orders_mut(&mut self) -> &mut WriteOrders {
        &mut self.write_orders
    }

    /// Notes the date and the author of the revisions from `metadata.from` on. If these revisions have changed no key, the
    /// history skips their metadata, because no trim would drop it.
    #[inline]
    pub(super) fn note_metadata(&mut self, metadata: ChangeMetadata) {
        if self.last_change() >= metadata.from {
            self.metadata.push(metadata);
        }
    }

    /// Adds the next change metadata of a loaded state. Returns false if it is out of order.
    pub(super) fn restore_metadata(&mut self, metadata: ChangeMetadata) -> bool {
        let is_in_order = self.metadata.may_follow(metadata);
        if is_in_order {
            self.metadata.push(metadata);
        }
        is_in_order
    }

    /// No later revision has changed a key.
    #[inline]
    fn last_change(&self) -> Revision {
        let replaced = self.versions.last().map_or(self.oldest, |version| version.replacement().revision);
        let created = self.creations.back().map_or(self.oldest, |creation| creation.revision);
        replaced.max(created).max(self.oldest)
    }

    pub(super) fn freeze(&self) -> PastVersions {
        self.versions.clone()
    }

    /// Keeps `old`. At `revision`, its key gets a `successor`, or is deleted.
    #[inline]
    pub(super) fn add(&mut self, old: Replaced<'_>, successor: Option<Lineage>, revision: Revision, time_ms: u64) {
        let Replaced { record, hash, expiry } = old;
        // A transaction can raise a version by more than 1, or delete a key and create it again.
        let stretch = |lineage: Lineage| (lineage.create_revision, lineage.version / INDEX_STRIDE);
        let is_indexed = successor.map(stretch) != Some(stretch(Lineage::from_record(record)));
        let replacement = Replacement::new(revision, whole_seconds(time_ms), is_indexed, expiry);
        if let (None, Some(allowance)) = (successor, &mut self.delete_allowance) {
            allowance.on_deleted(record.key().len());
        }
        self.push(record.parts(), hash, replacement, || record.clone());
    }

    /// Notes the first record of a key that was absent.
    pub(super) fn add_creation(&mut self, record: &Record, time_ms: u64) {
        let (revision, time_s) = (record.mod_revision(), whole_seconds(time_ms));
        self.creations.push_back(Creation { revision, record: record.clone(), time_s });
    }

    /// Finds the creations of a loaded state, whose current `records` these are. Their age counts from `time_ms`.
    pub(super) fn find_creations<'a>(&mut self, records: impl Iterator<Item = &'a Record>, time_ms: u64) {
        let creation = |record: &Record| {
            let (revision, time_s) = (record.mod_revision(), whole_seconds(time_ms));
            let is_first = revision == record.create_revision() && revision > self.oldest;
            is_first.then(|| Creation { revision, record: record.clone(), time_s })
        };
        let mut maker = RecordMaker::default();
        let past = self.versions.iter_from(0).filter_map(|version| match version.record() {
            StoredRecord::Shared(record) => creation(record),
            StoredRecord::Copied(_) => None,
            compressed @ StoredRecord::Compressed(_) => {
                let parts = compressed.without_value();
                if parts.mod_revision == parts.create_revision { creation(&maker.restore(parts)) } else { None }
            }
        });
        let mut creations: Vec<Creation> = records.filter_map(creation).chain(past).collect();
        creations.sort_unstable_by(|one, other| {
            one.revision.cmp(&other.revision).then_with(|| one.record.key().cmp(other.record.key()))
        });
        self.creations = creations.into_iter().collect();
    }

    /// All changes from `key` of `revision` on, ordered by revision and key.
    pub(super) fn changes_from<'a>(
        &'a self,
        revision: Revision,
        key: &[u8],
    ) -> impl Iterator<Item = KeyChange<'a>> + use<'a> {
        let first_version = self.versions.partition_point(|version| version.is_before(revision, key));
        let first_creation =
            self.creations.partition_point(|creation| (creation.revision, creation.record.key()) < (revision, key));
        let mut versions = self.versions.iter_from(first_version).peekable();
        let mut creations = self.creations.iter_from(first_creation).peekable();
        std::iter::from_fn(move || {
            let replaced = versions.peek().map(|version| (version.replacement().revision, version.record().key()));
            let created = creations.peek().map(|&creation| (creation.revision, creation.record.key()));
            let next = replaced.into_iter().chain(created).min()?;
            // A transaction that deletes a key and creates it again can be in both queues.
            let is_creation = creations.next_if(|_| created == Some(next)).is_some();
            let previous = versions.next_if(|_| replaced == Some(next));
            let is_put = is_creation || previous.is_some_and(|version| !version.replacement().is_indexed);
            Some(KeyChange { revision: next.0, key: next.1, previous: previous.map(PastVersion::to_version), is_put })
        })
    }

    /// The changes of the oldest revision from `key` on, without their previous records. `None`: `revision` is another one, or
    /// its changes are unknown.
    pub(super) fn changes_of_oldest<'a>(
        &'a self,
        revision: Revision,
        key: &[u8],
    ) -> Option<impl Iterator<Item = KeyChange<'a>> + use<'a>> {
        let keys = self.oldest_keys.as_ref().filter(|_| revision == self.oldest)?;
        let rest = &keys[keys.partition_point(|changed| **changed < *key)..];
        Some(rest.iter().map(move |key| KeyChange { revision, key, previous: None, is_put: false }))
    }

    /// The keys that `revision` has changed, if they fit their bound.
    fn keys_of(&self, revision: Revision) -> Option<Vec<Box<[u8]>>> {
        let changes = || self.changes_from(revision, &[]).take_while(|change| change.revision == revision);
        let keys = || changes().map(|change| change.key);
        // The count spares reading the keys of a large delete.
        let replaced = self.count_until(revision).0 - self.count_until(revision.prev()).0;
        let fits = replaced * size_of::<Box<[u8]>>() <= OLDEST_KEYS_BYTES_MAX
            && keys().try_fold(OLDEST_KEYS_BYTES_MAX, take_budget).is_some();
        fits.then(|| keys().map(Box::from).collect())
    }

    /// Whether a version of `key` that `revision` replaced belongs at the end of the queue.
    pub(super) fn may_follow(&self, revision: Revision, key: &[u8]) -> bool {
        revision > self.oldest && self.versions.last().is_none_or(|last| last.is_before(revision, key))
    }

    /// See [`PastVersions::push`].
    #[inline]
    pub(super) fn push(
        &mut self,
        parts: RecordParts<'_>,
        hash: u64,
        replacement: Replacement,
        share: impl FnOnce() -> Record,
    ) {
        self.index_next(parts.key, replacement);
        self.versions.push(parts, hash, replacement, share);
    }

    fn push_compressed(&mut self, record: CompressedRecord, replacement: Replacement) {
        self.index_next(StoredRecord::Compressed(&record).key(), replacement);
        self.versions.push_compressed(record, replacement);
    }

    #[inline(always)]
    fn index_next(&mut self, key: &[u8], replacement: Replacement) {
        // A delete that has evicted its own revision still adds versions to it.
        debug_assert!(
            replacement.revision >= self.oldest
                && self.versions.last().is_none_or(|last| last.is_before(replacement.revision, key)),
            "the history is out of order"
        );
        if replacement.is_indexed {
            self.index.add(key, replacement.revision, self.versions.next_number());
        }
    }

    /// Makes `oldest` the first readable revision. Then call [`History::drop_or_detach_trimmed`], or else call
    /// [`History::drop_trimmed`] until nothing is left to drop. `compacted` is the last compaction by a client.
    pub(super) fn begin_trim(&mut self, oldest: Revision, compacted: Option<Revision>) {
        if oldest > self.oldest {
            let may_be_watched = compacted == Some(oldest) || self.changes_from(oldest.next(), &[]).next().is_none();
            self.oldest_keys = if may_be_watched { self.keys_of(oldest) } else { None };
            self.oldest = oldest;
        }
        if oldest > self.trimmed {
            self.metadata.trim(oldest);
            self.write_orders.trim(oldest);
            self.trimmed = oldest;
        }
        if self.trimmed == self.oldest {
            self.unfreed.add_lost_index(std::mem::take(&mut self.lost_index));
        }
    }

    /// Drops at most `count_max` of the versions that no readable revision needs, and as many creations. Returns their number.
    pub(super) fn drop_trimmed(&mut self, count_max: usize) -> usize {
        let (versions, creations) = self.count_until(self.oldest);
        let (versions, creations) = (versions.min(count_max), creations.min(count_max));
        for version in self.versions.iter_from(0).take(versions).filter(|version| version.replacement().is_indexed) {
            self.index.remove_until(version.record().key(), version.replacement().revision);
        }
        self.versions.drop_front(versions);
        self.index.shorten_runs(&self.versions);
        self.creations.drop_front(creations);
        versions + creations
    }

    pub(super) fn has_trimmed_versions(&self) -> bool {
        self.count_until(self.oldest) != (0, 0)
    }

    /// All keys that the oldest revision has changed, if they are known.
    pub(super) fn oldest_keys(&self) -> Option<&[Box<[u8]>]> {
        self.oldest_keys.as_deref()
    }

    pub(super) fn restore_oldest_keys(&mut self, keys: Vec<Box<[u8]>>) {
        self.oldest_keys = Some(keys);
    }

    /// The item of a snapshot which says that its first revision has changed exactly these `keys`. `None`: they exceed their bound.
    pub fn oldest_keys_item(keys: &BTreeSet<Box<[u8]>>) -> Option<Vec<u8>> {
        keys.iter().map(|key| &**key).try_fold(OLDEST_KEYS_BYTES_MAX, take_budget)?;
        Some(super::auxiliary::oldest_keys_item(&Vec::from_iter(keys.iter().cloned())))
    }

    /// Drops the claim of a loaded state that its `first` revision has changed no key, unless that claim is credible. It holds
    /// after a restore, which skips revisions. A takeover begins with etcd's last revision, but version 0.3.1 made the same claim.
    pub(super) fn check_first_revision<'a>(&mut self, first: Revision, mut records: impl Iterator<Item = &'a Record>) {
        if first == Revision::ZERO || self.oldest != first || self.oldest_keys().is_none_or(|keys| !keys.is_empty()) {
            return;
        }
        let may_have_deleted = first > Revision(1) && !first.follows_restore();
        let has_put = records.any(|record| record.mod_revision() == first)
            || self.versions.iter_from(0).any(|version| version.record().mod_revision() == first);
        if may_have_deleted || has_put {
            self.oldest_keys = None;
        }
    }

    /// Sets the first readable revision of a loaded state, before its versions.
    pub(super) fn restore_oldest(&mut self, oldest: Revision) {
        if oldest > self.oldest {
            self.oldest = oldest;
            self.trimmed = oldest;
            self.oldest_keys = None;
        }
    }

    /// The number of versions that were replaced up to `revision`, and the number of creations.
    fn count_until(&self, revision: Revision) -> (usize, usize) {
        let versions = self.versions.partition_point(|version| version.replacement().revision <= revision);
        (versions, self.creations.partition_point(|creation| creation.revision <= revision))
    }

    /// Whether `key`, which is absent now, was certainly absent from `revision` on.
    pub(super) fn was_absent_since(&self, key: &[u8], revision: Revision) -> bool {
        self.trimmed <= revision
            && self.index.first_after(&self.versions, key, revision).is_none()
            && self.lost_index.last_of(key).is_none_or(|deleted| deleted <= revision)
    }

    /// The revision that has deleted `key`, which is absent at the readable revision `at`. `None`: it is not in the history.
    pub(super) fn deletion_until(&self, key: &[u8], at: Revision) -> Option<Revision> {
        self.index.last_until(&self.versions, key, at).filter(|deleted| *deleted > self.oldest)
    }

    /// The first revision after the oldest one that has changed a key.
    pub(super) fn first_change(&self) -> Option<Revision> {
        self.changes_from(self.oldest.next(), &[]).next().map(|change| change.revision)
    }

    /// Keys in `range` that include all deleted keys of the history.
    pub(super) fn indexed_keys<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.index.keys(&self.versions, range, order)
    }

    #[cfg(test)]
    pub(crate) fn index_size(&self) -> (usize, usize) {
        self.index.size()
    }
}
