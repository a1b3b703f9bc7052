//! The queue of past versions: where their bytes lie, and what they add to the memory and to the digest. Pure.
//!
//! The key and the value of a small version are copied into `blocks`. The current record can then change in place, a snapshot
//! reads memory in order, and a trim frees blocks and not records. Other versions share their record: a copy of a large one
//! would cost too much, and the list of creations holds the first record of each key anyway. Indexed versions, which include
//! all deleted ones, share their record too: a large delete would otherwise hold the copies beside the holes of the records.
//!
//! Each slot holds running sums, so a trim needs only the slot at which it ends. The *offset* of a version is the plain size of
//! all earlier ones. Unlike its position, a trim does not change it. `compression` later replaces large records.

use std::ops::Range;

use raftkv_api::record::allocation_bytes;
use raftkv_api::{Record, RecordParts};
use raftkv_base::{ChunkedQueue, LeaseId, Revision};

use super::blocks::Blocks;
use super::compression::COMPRESSED_VALUE_BYTES_MIN;
use super::compression::buffer::CompressedRecord;
use super::compression::savings::Savings;
use crate::auxiliary;
use crate::digest::Digest;
use crate::expiry::tables::KeyExpiry;
use crate::stored::{StoredRecord, Version};

/// The longest key and value that are copied.
const COPIED_BYTES_MAX: usize = 1024;
/// A copied version counts as a record of its own with this overhead. That is up to a sixth more than it takes.
const COPIED_OVERHEAD_BYTES: u64 = 40;
/// An estimate of the memory of one key in the history's index, without the key's bytes. The budgets count it for the versions in
/// sorted runs too, so that all nodes count the same.
pub(super) const INDEX_BYTES: u64 = 128;
pub(super) const SLOT_BYTES: u64 = size_of::<VersionSlot>() as u64;

/// How a record stopped being the current one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replacement {
    pub revision: Revision,
    /// Cluster time, in whole seconds.
    pub time_s: u32,
    pub is_indexed: bool,
    /// These two fields hold [`Replacement::expiry`] in less memory.
    is_deadline: bool,
    deadline_or_lease: u64,
}

impl Replacement {
    #[inline]
    pub fn new(revision: Revision, time_s: u32, is_indexed: bool, expiry: Option<KeyExpiry>) -> Replacement {
        let (is_deadline, deadline_or_lease) = match expiry {
            None => (false, 0),
            Some(KeyExpiry::Lease(id)) => (false, id.0),
            Some(KeyExpiry::DeadlineMs(deadline_ms)) => (true, deadline_ms),
        };
        Replacement { revision, time_s, is_indexed, is_deadline, deadline_or_lease }
    }

    /// The expiry that the record had. The history notes leases from `ETCD_LEVEL` on, and deadlines from `CHANGE_METADATA_LEVEL` on.
    #[inline]
    pub fn expiry(self) -> Option<KeyExpiry> {
        match (self.is_deadline, self.deadline_or_lease) {
            (false, 0) => None,
            (false, id) => Some(KeyExpiry::Lease(LeaseId(id))),
            (true, deadline_ms) => Some(KeyExpiry::DeadlineMs(deadline_ms)),
        }
    }
}

/// A clone shares nearly all memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct PastVersions {
    slots: ChunkedQueue<VersionSlot>,
    blocks: Blocks,
    /// The number of dropped versions.
    first_number: u64,
    /// The sums over all versions so far, dropped or not.
    sums: RunningTotals,
    /// The digest counts from this sum on, whatever is dropped. `None`: it covers only the versions in the queue.
    digest_origin: Option<Digest>,
    /// These offsets include all large plain versions that the compressor has not seen.
    untried: Range<u64>,
    /// Loaded blocks mix plain and compressed versions. So the loader and the compressor each need their own ascending totals.
    loaded_savings: Savings,
    later_savings: Savings,
}

/// Running totals over the versions. Subtract two totals to get the size and the digest of the versions between them.
#[derive(Clone, Copy, Debug, Default)]
struct RunningTotals {
    bytes: u64,
    digest: Digest,
}

#[derive(Clone, Debug)]
struct VersionSlot {
    replacement: Replacement,
    /// The sums over all earlier versions.
    before: RunningTotals,
    /// The address of the copy in `blocks`. For a shared record, an address between those of its neighbours.
    address: u64,
    content: VersionContent,
}

#[derive(Clone, Debug)]
enum VersionContent {
    Copied { create_revision: Revision, mod_revision: Revision, version: u64, key_bytes: u16, value_bytes: u16 },
    Shared(Record),
    Compressed(CompressedRecord),
}

// Each small version pays for a larger slot.
const _: () = assert!(size_of::<VersionContent>() <= 32);

/// One version in the queue.
#[derive(Clone, Copy)]
pub(crate) struct PastVersion<'a> {
    slot: &'a VersionSlot,
    blocks: &'a Blocks,
}

impl<'a> PastVersion<'a> {
    pub fn replacement(self) -> Replacement {
        self.slot.replacement
    }

    #[inline]
    pub fn record(self) -> StoredRecord<'a> {
        match self.slot.content {
            VersionContent::Shared(ref record) => StoredRecord::Shared(record),
            VersionContent::Compressed(ref record) => StoredRecord::Compressed(record),
            VersionContent::Copied { create_revision, mod_revision, version, key_bytes, value_bytes } => {
                let bytes = self.blocks.get(self.slot.address, usize::from(key_bytes + value_bytes));
                let (key, value) = bytes.split_at(key_bytes.into());
                StoredRecord::Copied(RecordParts { key, value, create_revision, mod_revision, version })
            }
        }
    }

    pub fn offset(self) -> u64 {
        self.slot.before.bytes
    }

    pub fn to_version(self) -> Version<'a> {
        Version { record: self.record(), replacement: Some(&self.slot.replacement) }
    }

    /// The order of the queue. It reads the key only within one revision, which saves most cache misses.
    pub fn is_before(self, revision: Revision, key: &[u8]) -> bool {
        self.replacement().revision.cmp(&revision).then_with(|| self.record().key().cmp(key)).is_lt()
    }
}

impl PastVersions {
    /// An empty queue whose dropped versions have this running `total`.
    pub fn following(total: Digest) -> PastVersions {
        PastVersions { digest_origin: Some(Digest::default().minus(total)), ..PastVersions::default() }
    }

    /// From now on, dropped versions stay in the digest.
    pub fn fix_digest_origin(&mut self) {
        self.digest_origin = Some(self.digest_origin());
    }

    fn digest_origin(&self) -> Digest {
        self.digest_origin.unwrap_or_else(|| self.slots.front().map_or(self.sums.digest, |first| first.before.digest))
    }

    /// The part of the digest for the versions before position `at`.
    pub fn total_before(&self, at: usize) -> Digest {
        self.slots.get(at).map_or(self.sums.digest, |slot| slot.before.digest).minus(self.digest_origin())
    }

    /// Appends the version with these `parts` and this `hash`. `share` gives its record, if the queue does not copy it.
    #[inline]
    pub fn push(
        &mut self,
        parts: RecordParts<'_>,
        hash: u64,
        replacement: Replacement,
        share: impl FnOnce() -> Record,
    ) {
        let RecordParts { key, value, create_revision, mod_revision, version } = parts;
        let before = self.add_to_sums(key.len(), value.len(), hash, replacement);
        let is_copied =
            key.len() + value.len() <= COPIED_BYTES_MAX && mod_revision != create_revision && !replacement.is_indexed;
        let (address, content) = if is_copied {
            self.sums.bytes += COPIED_OVERHEAD_BYTES;
            let (key_bytes, value_bytes) = (key.len() as u16, value.len() as u16);
            let content = VersionContent::Copied { create_revision, mod_revision, version, key_bytes, value_bytes };
            (self.blocks.push(key, value), content)
        } else {
            self.sums.bytes += SLOT_BYTES;
            if value.len() >= COMPRESSED_VALUE_BYTES_MIN {
                let start = if self.untried.is_empty() { before.bytes } else { self.untried.start };
                self.untried = start..self.sums.bytes;
            }
            (self.blocks.end(), VersionContent::Shared(share()))
        };
        self.slots.push_back(VersionSlot { replacement, before, address, content });
    }

    /// Appends a version that was loaded in its compressed form.
    pub fn push_compressed(&mut self, record: CompressedRecord, replacement: Replacement) {
        let (encoding, parts) = record.unpack();
        let before = self.add_to_sums(parts.key.len(), encoding.value_bytes, encoding.hash, replacement);
        self.sums.bytes += SLOT_BYTES;
        self.loaded_savings.push(before.bytes, record.saved_bytes());
        let content = VersionContent::Compressed(record);
        self.slots.push_back(VersionSlot { replacement, before, address: self.blocks.end(), content });
    }

    /// Appends a version of another queue. The running `total` after it saves hashing its value.
    pub fn push_copy(&mut self, version: PastVersion<'_>, total: Digest) {
        let replacement = version.replacement();
        match version.record() {
            StoredRecord::Copied(parts) => self.push(parts, 0, replacement, || unreachable!("each queue copies it")),
            StoredRecord::Shared(record) => self.push(record.parts(), 0, replacement, || record.clone()),
            StoredRecord::Compressed(record) => self.push_compressed(record.clone(), replacement),
        }
        self.sums.digest = total.plus(self.digest_origin());
    }

    /// Counts a version without its slot. Returns the sums before it.
    #[inline(always)]
    fn add_to_sums(
        &mut self,
        key_bytes: usize,
        value_bytes: usize,
        hash: u64,
        replacement: Replacement,
    ) -> RunningTotals {
        let before = self.sums;
        self.sums.digest = before.digest.plus(auxiliary::version_digest(replacement, hash));
        self.sums.bytes += allocation_bytes(key_bytes, value_bytes);
        if replacement.is_indexed {
            self.sums.bytes += INDEX_BYTES + key_bytes as u64;
        }
        before
    }

    /// Replaces the plain record at position `at`. Each call must name a later version.
    pub fn set_compressed(&mut self, at: usize, record: CompressedRecord) {
        let slot = self.slots.get_mut(at).expect("no trim has followed the compressor's step");
        self.later_savings.push(slot.before.bytes, record.saved_bytes());
        slot.content = VersionContent::Compressed(record);
    }

    pub fn untried(&self) -> Range<u64> {
        self.untried.clone()
    }

    pub fn mark_tried_before(&mut self, offset: u64) {
        self.untried.start = self.untried.start.max(offset);
    }

    /// The offset of the version at position `at`, or of the next new version.
    pub fn offset_of(&self, at: usize) -> u64 {
        self.get(at).map_or(self.end_offset(), PastVersion::offset)
    }

    pub fn end_offset(&self) -> u64 {
        self.sums.bytes
    }

    /// The part of [`PastVersions::bytes_from`] that compression has saved.
    pub fn saved_bytes_from(&self, at: usize) -> u64 {
        let offset = self.offset_of(at);
        self.loaded_savings.bytes_from(offset) + self.later_savings.bytes_from(offset)
    }

    /// Drops at most `count` versions from the front.
    pub fn drop_front(&mut self, count: usize) {
        self.first_number += count.min(self.slots.len()) as u64;
        self.slots.drop_front(count);
        self.follow_front();
    }

    /// Like [`PastVersions::drop_front`], but leaves the freeing of the records to the caller.
    pub fn detach_front(&mut self, count: usize) -> DetachedVersions {
        let detached = self.slots.split_front(count);
        self.first_number += detached.len() as u64;
        self.follow_front();
        DetachedVersions(detached)
    }

    /// Drops all that belongs to the versions before the first slot.
    fn follow_front(&mut self) {
        let offset = self.offset_of(0);
        self.mark_tried_before(offset);
        self.loaded_savings.drop_before(offset);
        self.later_savings.drop_before(offset);
        match self.slots.front() {
            Some(first) => self.blocks.drop_before(first.address),
            None => self.blocks = Blocks::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The *number* of a version counts all earlier ones, dropped or not. So, unlike its position, a trim does not change it.
    pub fn first_number(&self) -> u64 {
        self.first_number
    }

    /// The number of the next new version.
    pub fn next_number(&self) -> u64 {
        self.first_number + self.slots.len() as u64
    }

    /// The version with this `number` must be in the queue.
    pub fn key_of(&self, number: u64) -> &[u8] {
        self.get((number - self.first_number) as usize).expect("the queue has this version").record().key()
    }

    /// The estimated memory of the versions from position `at` on, without compression.
    pub fn bytes_from(&self, at: usize) -> u64 {
        self.slots.get(at).map_or(0, |first| self.sums.bytes - first.before.bytes)
    }

    pub fn digest(&self) -> Digest {
        self.sums.digest.minus(self.digest_origin())
    }

    pub fn get(&self, at: usize) -> Option<PastVersion<'_>> {
        self.slots.get(at).map(|slot| self.version_of(slot))
    }

    /// The record at position `at`, if the queue shares it. The caller may only replace it with an equal record.
    pub fn shared_mut(&mut self, at: usize) -> Option<&mut Record> {
        match &mut self.slots.get_mut(at)?.content {
            VersionContent::Shared(record) => Some(record),
            VersionContent::Copied { .. } | VersionContent::Compressed(_) => None,
        }
    }

    pub fn last(&self) -> Option<PastVersion<'_>> {
        self.slots.back().map(|slot| self.version_of(slot))
    }

    pub fn iter_from(&self, at: usize) -> impl Iterator<Item = PastVersion<'_>> {
        self.slots.iter_from(at).map(|slot| self.version_of(slot))
    }

    /// See [`ChunkedQueue::partition_point`].
    pub fn partition_point(&self, is_before: impl Fn(PastVersion<'_>) -> bool) -> usize {
        self.slots.partition_point(|slot| is_before(self.version_of(slot)))
    }

    fn version_of<'a>(&'a self, slot: &'a VersionSlot) -> PastVersion<'a> {
        PastVersion { slot, blocks: &self.blocks }
    }
}

/// Versions that have left their queue, and still hold their records.
#[derive(Debug)]
pub(crate) struct DetachedVersions(ChunkedQueue<VersionSlot>);

impl DetachedVersions {
    /// Frees at most `count_max` versions, and returns their number. `unindex` gets the key and the revision of each indexed one.
    pub fn free_some(&mut self, count_max: usize, mut unindex: impl FnMut(&[u8], Revision)) -> usize {
        for slot in self.0.iter_from(0).take(count_max).filter(|slot| slot.replacement.is_indexed) {
            let record = match &slot.content {
                VersionContent::Shared(record) => StoredRecord::Shared(record),
                VersionContent::Compressed(record) => StoredRecord::Compressed(record),
                VersionContent::Copied { .. } => unreachable!("no indexed version is copied"),
            };
            unindex(record.key(), slot.replacement.revision);
        }
        let count = count_max.min(self.0.len());
        self.0.drop_front(count);
        count
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use raftkv_api::RecordMaker;
    use raftkv_base::Random;

    use super::*;
    use crate::digest;

    /// Some records are too large for a copy, and some are the first of their key.
    fn record(random: &mut Random, revision: u64) -> Record {
        let key = vec![revision as u8; 1 + random.below(40) as usize];
        let value = vec![!revision as u8; [0, 128, 983, 1023, 1024][random.below(5) as usize]];
        let (create_revision, mod_revision) = (Revision(revision - random.below(9)), Revision(revision));
        RecordMaker::default().restore(RecordParts {
            key: &key,
            value: &value,
            create_revision,
            mod_revision,
            version: 2,
        })
    }

    fn push(versions: &mut PastVersions, record: &Record) {
        let replacement = Replacement::new(record.mod_revision().next(), 0, false, None);
        versions.push(record.parts(), digest::hash(record.parts()), replacement, || record.clone());
    }

    fn assert_holds(versions: &PastVersions, records: &VecDeque<Record>) {
        let parts = versions.iter_from(0).map(|version| version.record().stored_parts());
        assert!(parts.eq(records.iter().map(Record::parts)));
        let mut fresh = PastVersions::default();
        records.iter().for_each(|record| push(&mut fresh, record));
        assert_eq!((versions.digest(), versions.bytes_from(0)), (fresh.digest(), fresh.bytes_from(0)));
    }

    #[test]
    fn the_queue_and_its_clones_keep_their_versions_through_pushes_and_drops() {
        let random = &mut Random::new(1);
        let (mut versions, mut records, mut clones) = (PastVersions::default(), VecDeque::new(), Vec::new());
        let mut revisions = 10..;
        for round in 0..60 {
            for revision in revisions.by_ref().take(random.below(1500) as usize) {
                records.push_back(record(random, revision));
                push(&mut versions, &records[records.len() - 1]);
            }
            if round % 10 == 0 {
                clones.push((versions.clone(), records.clone()));
            }
            let dropped = random.below(1700) as usize;
            versions.drop_front(dropped);
            records.drain(..dropped.min(records.len()));
            assert_holds(&versions, &records);
        }
        clones.iter().for_each(|(versions, records)| assert_holds(versions, records));
    }

    #[test]
    fn a_drop_frees_its_blocks_and_the_estimate_covers_the_rest() {
        let (random, mut versions) = (&mut Random::new(2), PastVersions::default());
        (10..20_010).for_each(|revision| push(&mut versions, &record(random, revision)));
        for _ in 0..9 {
            versions.drop_front(2000);
            let held_bytes = versions.blocks.held_bytes() + versions.slots.len() * size_of::<VersionSlot>();
            assert!(held_bytes as u64 <= versions.bytes_from(0), "{held_bytes}");
        }
        versions.drop_front(2000);
        assert_eq!((versions.blocks.held_bytes(), versions.bytes_from(0)), (0, 0));
    }
}
