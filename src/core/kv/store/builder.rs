//! Makes a store from the records and the auxiliary state of a snapshot. Pure.

use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::RecordParts;
use raftkv_base::Revision;
use raftkv_base::limits::{KEY_BYTES_MAX, LEAN_STORAGE_LEVEL};

use super::Store;
use crate::auxiliary::{AuxiliaryItem, Counters};
use crate::backlog::Backlog;
use crate::digest;
use crate::expiry::tables::KeyExpiry;
use crate::history::loader::HistoryLoader;
use crate::quotas::Measurement;
use crate::records::builder::{BadRecord, RecordBatch, RecordsBuilder};

/// Takes records in ascending order of their keys. This is faster than a put for each record, and gives full tree
/// nodes.
#[derive(Debug)]
pub struct StoreBuilder {
    records: Box<RecordsBuilder>,
    /// The store without its records.
    store: Box<Store>,
    /// `None`: the state needs no blocks.
    history_loader: Option<Box<HistoryLoader>>,
    /// `None`: the history has no limit.
    history_bytes_max: Option<u64>,
}

impl StoreBuilder {
    /// `revision` is the revision of the whole state.
    pub fn new(revision: Revision) -> StoreBuilder {
        let mut store = Box::<Store>::default();
        store.revisions.advance_to(revision);
        StoreBuilder {
            records: Box::new(RecordsBuilder::new(revision)),
            store,
            history_loader: None,
            history_bytes_max: None,
        }
    }

    /// See [`View::readable_from`](crate::View::readable_from).
    pub fn readable_from(mut self, readable_from: Revision) -> StoreBuilder {
        self.store.revisions.restore_readable_from(readable_from);
        self
    }

    /// Sets the feature level and the cluster time of the state. Call it after [`StoreBuilder::readable_from`].
    pub fn level_and_time(mut self, level: u32, cluster_time_ms: u64) -> StoreBuilder {
        self.store.revisions.begin_loaded_history(level);
        self.store.on_level(level);
        self.store.on_time(cluster_time_ms);
        self
    }

    /// Adds a record. After an error, the builder is as it was before.
    pub fn push(&mut self, parts: RecordParts<'_>) -> Result<(), BadRecord> {
        self.records.push(parts)
    }

    /// Adds the next records. After an error, the builder is as it was before.
    pub fn append(&mut self, batch: RecordBatch) -> Result<(), BadRecord> {
        self.records.append(batch)
    }

    /// Keeps only the newest versions that fit into `bytes_max`. Call it after the items, and before the blocks of the history.
    pub fn limit_history(&mut self, bytes_max: u64) {
        self.history_bytes_max = self.store.evictable_history().map(|_| bytes_max);
    }

    /// Leaves out the versions that were replaced up to `revision`. Call it like [`StoreBuilder::limit_history`].
    pub fn skip_history_until(&mut self, revision: Revision) {
        let revision = revision.min(self.store.revisions.current());
        if let Some(history) = self.store.evictable_history() {
            history.drop_until(revision);
        }
    }

    /// Adds the next item of the auxiliary state.
    pub fn push_item(&mut self, item: &[u8]) -> Result<(), BadRecord> {
        let Store { revisions, sessions, expiries, retention, context, .. } = &mut *self.store;
        let revision = revisions.current();
        let readable_from = revisions.readable_from();
        let maker = self.records.maker_mut();
        let require = |is_possible: bool| if is_possible { Ok(()) } else { Err(BadRecord::Auxiliary) };
        let history = revisions.history_mut().ok_or(BadRecord::Auxiliary)?;
        match AuxiliaryItem::unpack(item).ok_or(BadRecord::Auxiliary)? {
            AuxiliaryItem::Counters(Counters { trimmed, last_session }) => {
                let oldest = Revision(readable_from.0.saturating_add(trimmed));
                require(oldest <= revision && sessions.restore_last_id(last_session))?;
                history.restore_oldest(oldest);
            }
            AuxiliaryItem::Version(replacement, parts) => {
                require(replacement.revision <= revision && history.may_follow(replacement.revision, parts.key))?;
                BadRecord::check(parts, Revision(replacement.revision.0 - 1), None)?;
                history.push(parts, digest::hash(parts), replacement, || maker.restore(parts));
            }
            AuxiliaryItem::Extent(extent) => {
                require(context.level() >= LEAN_STORAGE_LEVEL && self.history_loader.is_none())?;
                require((extent.oldest..=revision).contains(&extent.last_replacement))?;
                self.history_loader = Some(Box::new(HistoryLoader::begin(history, extent)));
            }
            AuxiliaryItem::IndexEntry(replaced, key) => {
                self.history_loader.as_mut().ok_or(BadRecord::Auxiliary)?.add_index_entry(key, replaced);
            }
            AuxiliaryItem::Block(block) => {
                if let Some(loader) = &self.history_loader {
                    loader.add_block(history, block, maker);
                }
                if let Some(bytes_max) = self.history_bytes_max {
                    history.evict_loaded(bytes_max);
                }
            }
            AuxiliaryItem::ChangeMetadata(metadata) => {
                require(metadata.from <= revision && history.restore_metadata(metadata))?
            }
            AuxiliaryItem::Span(written, span) => {
                require(written <= revision && history.write_orders().may_follow(written, &span))?;
                history.write_orders_mut().push(written, span);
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
                require(compacted <= revision && retention.compacted().is_none())?;
                retention.restore(compacted);
            }
            AuxiliaryItem::Url(node, url) => self.store.urls.insert(node, Bytes::copy_from_slice(url)),
            AuxiliaryItem::Staged(part) => self.store.staged.restore(part),
            AuxiliaryItem::RedisOnly => self.store.redis_only.restore(),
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
        let store = &mut *self.store;
        store.records = self.records.finish();
        let revision = store.revisions.current();
        if let Some(history) = store.revisions.history_mut() {
            let records = store.records.tree();
            if let Some(loader) = &self.history_loader {
                loader.drop_unjoined(history);
            }
            if let Some(bytes_max) = self.history_bytes_max {
                history.evict_for_creations(bytes_max, revision, records.len(), records.iter_from(Bound::Unbounded));
            }
            if let Some(loader) = self.history_loader {
                loader.finish(history);
            }
        }
        store.revisions.finish_loaded_history(store.records.tree(), &store.context);
        for prefix in Vec::from_iter(store.access.quotas().prefixes().cloned()) {
            store.begin_backlog(Backlog::Measurement(Measurement::new(prefix)));
        }
        store.settle();
        *self.store
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Record;
    use raftkv_base::limits::{ETCD_LEVEL, VALUE_BYTES_MAX};

    use super::*;
    use crate::{History, record_bytes};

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
