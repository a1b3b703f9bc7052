//! The history's part of a defragmentation: moves the records that the history shares. Pure.

use raftkv_api::{Record, RecordMaker};
use raftkv_base::Revision;

use super::History;
use crate::defragmentation::MoveBudget;
use crate::stored::StoredRecord;

impl History {
    /// Moves the versions from `key` of `revision` on. Returns the position of the first version that is left.
    pub(crate) fn move_versions(
        &mut self,
        revision: Revision,
        key: &[u8],
        budget: &mut MoveBudget,
        maker: &mut RecordMaker,
    ) -> Option<(Revision, Vec<u8>)> {
        let mut at = self.versions.partition_point(|version| version.is_before(revision, key));
        loop {
            let version = self.versions.get(at)?;
            let parts = version.record().stored_parts();
            let is_shared = matches!(version.record(), StoredRecord::Shared(_));
            if !budget.take(if is_shared { parts.value.len() } else { 0 }) {
                return Some((version.replacement().revision, parts.key.to_vec()));
            }
            if let Some(record) = self.versions.shared_mut(at) {
                let moved = maker.restore(record.parts());
                *record = moved.clone();
                budget.count_moved(&moved);
                self.share_creation(&moved);
            }
            at += 1;
        }
    }

    /// If `moved` is the copy of a created record, the list of creations takes the copy, too. It needs no value.
    pub(crate) fn share_creation(&mut self, moved: &Record) {
        let revision = moved.mod_revision();
        if revision != moved.create_revision() || revision <= self.oldest {
            return;
        }
        let position = (revision, moved.key());
        let at = self.creations.partition_point(|creation| (creation.revision, creation.record.key()) < position);
        if let Some(creation) = self.creations.get_mut(at)
            && (creation.revision, creation.record.key()) == position
        {
            creation.record = moved.clone();
        }
    }

    #[cfg(test)]
    pub(crate) fn shared_records(&self) -> impl Iterator<Item = &Record> {
        let past = self.versions.iter_from(0).filter_map(|version| match version.record() {
            StoredRecord::Shared(record) => Some(record),
            StoredRecord::Copied(_) | StoredRecord::Compressed(_) => None,
        });
        past.chain(self.creations.iter_from(0).map(|creation| &creation.record))
    }
}
