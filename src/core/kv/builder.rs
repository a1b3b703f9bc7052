//! Makes a store from the records and the auxiliary state of a snapshot. Pure.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::{Record, RecordMaker, RecordParts};
use raftkv_base::Revision;
use raftkv_base::limits::{ETCD_LEVEL, KEY_BYTES_MAX, LEAN_STORAGE_LEVEL, TRANSACTIONS_LEVEL, VALUE_BYTES_MAX};

use super::auxiliary::{AuxiliaryItem, Counters};
use super::digest::{self, Digest};
use super::expiry::tables::KeyExpiry;
use super::history::History;
use super::history::loader::HistoryLoader;
use super::size::record_bytes;
use super::store::Store;
use super::tree::TreeBuilder;

/// Takes records in ascending order of their keys. This is faster than a put for each record, and gives full tree
/// nodes.
#[derive(Debug)]
pub struct StoreBuilder {
    records: TreeBuilder<Record>,
    /// The store without its records.
    store: Box<Store>,
    /// `None`: the state needs no blocks.
    history_loader: Option<Box<HistoryLoader>>,
}

/// Consecutive records of a state, checked and ready for [`StoreBuilder::append`]. Several threads can each make one.
#[derive(Debug)]
pub struct RecordBatch {
    /// The revision of the whole state.
    revision: Revision,
    records: Vec<Record>,
    maker: RecordMaker,
    digest: Digest,
    bytes: u64,
}

/// Why a record can't be part of the state. Only a damaged or foreign source has such a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    #[error("the records are out of order: a key is not greater than the key before it")]
    Order,
    #[error("a key has {bytes} bytes; there are 1 to {KEY_BYTES_MAX}")]
    KeyLength { bytes: usize },
    #[error("a value has {bytes} bytes, the limit is {VALUE_BYTES_MAX}")]
    ValueTooLarge { bytes: usize },
    #[error(
        "a record has impossible numbers: created at revision {create_revision}, put at revision {mod_revision}, \
         version {version}, in a state of revision {revision}"
    )]
    Numbers { create_revision: Revision, mod_revision: Revision, version: u64, revision: Revision },
    #[error("an item of the history, of a session, of a lease or of the users is malformed or out of place")]
    Auxiliary,
}

impl BadRecord {
    /// Checks the next record of a state at `revision`. `last` is the key of the record before it.
    pub fn check(record: RecordParts<'_>, revision: Revision, last: Option<&[u8]>) -> Result<(), BadRecord> {
        let RecordParts { key, value, create_revision, mod_revision, version } = record;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(BadRecord::KeyLength { bytes: key.len() });
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(BadRecord::ValueTooLarge { bytes: value.len() });
        }
        let is_possible = Revision::ZERO < create_revision
            && create_revision <= mod_revision
            && mod_revision <= revision
            && (1..=Record::VERSION_MAX).contains(&version);
        if !is_possible {
            return Err(BadRecord::Numbers { create_revision, mod_revision, version, revision });
        }
        if last.is_some_and(|last| last >= key) { Err(BadRecord::Order) } else { Ok(()) }
    }
}

impl RecordBatch {
    /// `revision` is the revision of the whole state.
    pub fn new(revision: Revision) -> RecordBatch {
        let (records, maker, digest) = Default::default();
        RecordBatch { revision, records, maker, digest, bytes: 0 }
    }

    /// Adds a record. After an error, the batch is as it was before.
    pub fn push(&mut self, parts: RecordParts<'_>) -> Result<(), BadRecord> {
        BadRecord::check(parts, self.revision, self.records.last().map(Record::key))?;
        let record = self.maker.restore(parts);
        self.digest.add(record.parts());
        self.records.push(record);
        self.bytes += record_bytes(parts.key.len(), parts.value.len());
        Ok(())
    }

    pub fn records(&self) -> u64 {
        self.records.len() as u64
    }
}

impl StoreBuilder {
    /// `revision` is the revision of the whole state.
    pub fn new(revision: Revision) -> StoreBuilder {
        let mut store = Box::<Store>::default();
        store.revision = revision;
        StoreBuilder { records: TreeBuilder::default(), store, history_loader: None }
    }

    /// See [`View::readable_from`](super::View::readable_from).
    pub fn readable_from(mut self, readable_from: Revision) -> StoreBuilder {
        self.store.readable_from = readable_from;
        self
    }

    /// Sets the feature level and the cluster time of the state. Call it after [`StoreBuilder::readable_from`].
    pub fn level_and_time(mut self, level: u32, cluster_time_ms: u64) -> StoreBuilder {
        let first = self.store.readable_from;
        // At higher levels, an item names the keys of the first revision if they are known. Revision 1 can have deleted no key.
        let is_assumed_empty = level < ETCD_LEVEL || first <= Revision(1);
        let history = if is_assumed_empty { History::from_start(first) } else { History::new(first) };
        self.store.history = (level >= TRANSACTIONS_LEVEL).then_some(history);
        self.store.on_level(level);
        self.store.on_time(cluster_time_ms);
        self
    }

    /// Adds a record. After an error, the builder is as it was before.
    pub fn push(&mut self, parts: RecordParts<'_>) -> Result<(), BadRecord> {
        BadRecord::check(parts, self.store.revision, self.records.last().map(Record::key))?;
        let record = self.store.maker.restore(parts);
        self.store.digest.add(record.parts());
        self.records.push(record);
        self.store.bytes += record_bytes(parts.key.len(), parts.value.len());
        Ok(())
    }

    /// Adds the next records. After an error, the builder is as it was before.
    pub fn append(&mut self, batch: RecordBatch) -> Result<(), BadRecord> {
        assert_eq!(batch.revision, self.store.revision, "the batch was checked for another state");
        if self.records.last().zip(batch.records.first()).is_some_and(|(last, first)| last.key() >= first.key()) {
            return Err(BadRecord::Order);
        }
        self.store.maker.take_over(&batch.maker);
        self.store.digest = self.store.digest.plus(batch.digest);
        self.store.bytes += batch.bytes;
        batch.records.into_iter().for_each(|record| self.records.push(record));
        Ok(())
    }

    /// Adds the next item of the auxiliary state.
    pub fn push_item(&mut self, item: &[u8]) -> Result<(), BadRecord> {
        let Store { history, sessions, expiries, maker, revision, readable_from, retention, level, .. } =
            &mut *self.store;
        let require = |is_possible: bool| if is_possible { Ok(()) } else { Err(BadRecord::Auxiliary) };
        let history = history.as_mut().ok_or(BadRecord::Auxiliary)?;
        match AuxiliaryItem::unpack(item).ok_or(BadRecord::Auxiliary)? {
            AuxiliaryItem::Counters(Counters { trimmed, last_session }) => {
                let oldest = Revision(readable_from.0.saturating_add(trimmed));
                require(oldest <= *revision && (sessions.last_id..=u64::MAX / 2).contains(&last_session))?;
                history.restore_oldest(oldest);
                sessions.last_id = last_session;
            }
            AuxiliaryItem::Version(replacement, parts) => {
                require(replacement.revision <= *revision && history.may_follow(replacement.revision, parts.key))?;
                BadRecord::check(parts, Revision(replacement.revision.0 - 1), None)?;
                history.push(parts, digest::hash(parts), replacement, || maker.restore(parts));
            }
            AuxiliaryItem::Extent(extent) => {
                require(*level >= LEAN_STORAGE_LEVEL && self.history_loader.is_none())?;
                require((extent.oldest..=*revision).contains(&extent.last_replacement))?;
                self.history_loader = Some(Box::new(HistoryLoader::begin(history, extent)));
            }
            AuxiliaryItem::IndexEntry(replaced, key) => {
                self.history_loader.as_mut().ok_or(BadRecord::Auxiliary)?.add_index_entry((key.into(), replaced));
            }
            AuxiliaryItem::Block(block) => {
                if let Some(loader) = &self.history_loader {
                    loader.add_block(history, block, maker);
                }
            }
            AuxiliaryItem::ChangeMetadata(metadata) => {
                require(metadata.from <= *revision && history.restore_metadata(metadata))?
            }
            AuxiliaryItem::Session(head) => require(sessions.restore(head))?,
            AuxiliaryItem::Result { session, number, .. } => require(sessions.restore_result(session, number, item))?,
            AuxiliaryItem::Lease(head) => {
                require(head.id.0 > 0 && expiries.lease(head.id).is_none())?;
                expiries.set_lease(head);
            }
            AuxiliaryItem::Expiring(expiry, key) => {
                require((1..=KEY_BYTES_MAX).contains(&key.len()) && expiries.expiry_of(key).is_none())?;
                require(if let KeyExpiry::Lease(id) = expiry { expiries.lease(id).is_some() } else { true })?;
                expiries.set_expiry(key, expiry);
            }
            AuxiliaryItem::Compaction(compacted) => {
                require(compacted <= *revision && retention.compacted.replace(compacted).is_none())?;
            }
            AuxiliaryItem::Url(node, url) => self.store.note_url(node, Bytes::copy_from_slice(url)),
            AuxiliaryItem::Staged(part) => self.store.staged.restore(part),
            AuxiliaryItem::Access => require(self.store.access.restore(item).is_some())?,
            AuxiliaryItem::OldestKeys(keys) => {
                require(keys.is_sorted_by(|one, other| one < other))?;
                history.restore_oldest_keys(keys);
            }
        }
        Ok(())
    }

    /// The digest of the store is computed from the records and the items.
    pub fn finish(mut self) -> Store {
        self.store.records = self.records.finish();
        if let Some(history) = &mut self.store.history {
            if let Some(loader) = self.history_loader {
                loader.finish(history);
            }
            history.find_creations(self.store.records.iter_from(Bound::Unbounded), self.store.time_ms);
            history.check_first_revision(self.store.readable_from, self.store.records.iter_from(Bound::Unbounded));
        }
        for prefix in Vec::from_iter(self.store.access.quotas().prefixes().cloned()) {
            self.store.measure(prefix);
        }
        self.store.settle();
        *self.store
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a watch can begin at `first`, the first revision of a state whose only record has this mod revision.
    fn is_watchable(first: u64, mod_revision: u64, level: u32, keys: Option<&[&[u8]]>) -> bool {
        let mut builder = StoreBuilder::new(Revision(first)).readable_from(Revision(first)).level_and_time(level, 0);
        let (create_revision, mod_revision) = (Revision(1), Revision(mod_revision));
        builder.push(RecordParts { key: b"a", value: b"", create_revision, mod_revision, version: 1 }).unwrap();
        if let Some(keys) = keys {
            let keys = keys.iter().copied().map(Box::from).collect();
            builder.push_item(&History::oldest_keys_item(&keys).unwrap()).unwrap();
        }
        builder.finish().view().first_watchable() == Revision(first)
    }

    #[test]
    fn a_watch_begins_at_the_first_revision_only_if_its_changes_are_known() {
        let restored = raftkv_base::limits::RESTORE_REVISION_GAP;
        assert!(is_watchable(9, 9, ETCD_LEVEL, Some(&[b"a", b"deleted"])));
        assert!(is_watchable(restored, 5, ETCD_LEVEL, Some(&[])));
        assert!(is_watchable(restored, 5, ETCD_LEVEL - 1, None));
        for first in [9, restored] {
            assert!(!is_watchable(first, 5, ETCD_LEVEL, None), "the revision may have deleted a key");
        }
        assert!(!is_watchable(1, 1, ETCD_LEVEL, None));
    }

    #[test]
    fn an_empty_list_of_changes_is_not_believed_after_a_takeover() {
        let restored = raftkv_base::limits::RESTORE_REVISION_GAP;
        assert!(!is_watchable(9, 5, ETCD_LEVEL, Some(&[])));
        assert!(!is_watchable(restored, restored, ETCD_LEVEL, Some(&[])));
    }

    #[test]
    fn a_record_that_no_state_can_have_is_refused_and_changes_nothing() {
        let mut builder = StoreBuilder::new(Revision(9));
        let mut push = |key: &[u8], value: &[u8], created, changed, version| {
            let (create_revision, mod_revision) = (Revision(created), Revision(changed));
            builder.push(RecordParts { key, value, create_revision, mod_revision, version })
        };
        push(b"b", b"1", 1, 9, 5).unwrap();
        assert_eq!(push(b"b", b"2", 1, 9, 5), Err(BadRecord::Order));
        assert_eq!(push(b"a", b"2", 1, 9, 5), Err(BadRecord::Order));
        for (created, changed, version) in
            [(2, 1, 1), (1, 10, 1), (1, 2, 0), (1, 2, Record::VERSION_MAX + 1), (0, 2, 1)]
        {
            let refused = push(b"c", b"", created, changed, version);
            assert!(matches!(refused, Err(BadRecord::Numbers { .. })), "{refused:?}");
        }
        for bytes in [0, KEY_BYTES_MAX + 1] {
            assert_eq!(push(&vec![b'c'; bytes], b"", 1, 1, 1), Err(BadRecord::KeyLength { bytes }));
        }
        let bytes = VALUE_BYTES_MAX + 1;
        assert_eq!(push(b"c", &vec![0; bytes], 1, 1, 1), Err(BadRecord::ValueTooLarge { bytes }));
        push(&[b'c'; KEY_BYTES_MAX], &[0; VALUE_BYTES_MAX], 9, 9, 1).unwrap();

        let store = builder.finish();
        assert_eq!(store.view().len(), 2);
        assert_eq!(store.view().bytes(), record_bytes(1, 1) + record_bytes(KEY_BYTES_MAX, VALUE_BYTES_MAX));
        assert_eq!(store.view().get(b"b").map(|record| (record.value(), record.version())), Some((&b"1"[..], 5)));
    }
}
