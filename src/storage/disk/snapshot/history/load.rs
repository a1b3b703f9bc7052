//! Adds the history to a state that is being loaded, in steps. After damage, it goes on with the next file. Changes nothing on disk.

use std::sync::Arc;

use raftkv_base::Revision;
use raftkv_kv::{History, Store, StoreBuilder};

use super::{HistoryFile, HistoryReader, read_blocks};
use crate::disk::Disk;
use crate::error::Damage;
use crate::snapshot::read::ChunkReader;

/// The findings of a load about the history.
#[derive(Debug, Default)]
pub struct LoadedHistory {
    pub(super) damage: Vec<Damage>,
    /// The snapshot's own file has no past versions.
    pub(super) is_from_files: bool,
}

impl LoadedHistory {
    /// Sentences for the operator about damage, and about the versions that the loaded `store` lacks. Without damage, those
    /// versions were usually trimmed during the snapshot.
    pub fn warnings(&self, store: &Store) -> Vec<String> {
        let damaged =
            self.damage.iter().map(|damage| format!("the history is damaged: {}", damage.location_and_cause()));
        let (trimmed, oldest) = (store.view().trimmed_revision(), store.view().oldest_revision());
        let lost = (oldest > trimmed && !self.damage.is_empty()).then(|| {
            format!(
                "this node's history begins at revision {oldest}, and that of its snapshot at revision {trimmed}: unless the \
                 cluster has trimmed the revisions between them since, this node has lost them; the current data are complete"
            )
        });
        let evicted = store.view().history().is_some_and(History::has_evicted).then(|| {
            format!(
                "this node's memory holds the history only from revision {oldest} on; the current data are complete"
            )
        });
        damaged.chain(evicted.or(lost)).collect()
    }
}

#[derive(Default)]
pub(in crate::snapshot) struct HistoryLoading {
    /// The end of a received snapshot. It comes before the files.
    received: Option<ChunkReader>,
    /// `None`: there are no files.
    disk: Option<Arc<dyn Disk>>,
    /// The next file last.
    files: Vec<HistoryReader>,
    loaded: LoadedHistory,
}

impl HistoryLoading {
    /// `files` are ascending.
    pub fn from_files(disk: &Arc<dyn Disk>, files: &[HistoryFile]) -> HistoryLoading {
        let files = files.iter().rev().copied().map(HistoryReader::new).collect();
        HistoryLoading { disk: Some(Arc::clone(disk)), files, ..HistoryLoading::default() }
    }

    /// `rest` reads the snapshot's file after the last chunk of the state.
    pub fn begin(&mut self, rest: ChunkReader) {
        self.received = Some(rest).filter(ChunkReader::has_more);
        self.loaded.is_from_files = self.received.is_none();
    }

    /// Leaves out the files that have no version after `revision`.
    pub fn skip_files_before(&mut self, revision: Revision) {
        self.files.retain(|reader| reader.file.until >= revision);
    }

    pub fn bytes_left(&self) -> u64 {
        let in_files: u64 = self.files.iter().map(|reader| reader.file.bytes - reader.bytes_read()).sum();
        in_files + self.received.as_ref().map_or(0, |rest| rest.file_bytes() - rest.at())
    }

    /// Adds the next chunk. Returns false if none was left.
    pub fn step(&mut self, builder: &mut StoreBuilder) -> bool {
        let on_block = &mut |block: &[u8]| builder.push_item(block);
        let has_more = if let Some(rest) = &mut self.received {
            read_blocks(rest, on_block)
        } else if let Some((reader, disk)) = self.files.last_mut().zip(self.disk.as_deref()) {
            reader.step(disk, on_block)
        } else {
            return false;
        };
        if has_more != Ok(true) {
            self.loaded.damage.extend(has_more.err());
            if self.received.take().is_none() {
                self.files.pop();
            }
        }
        true
    }

    pub fn finish(self) -> LoadedHistory {
        self.loaded
    }
}
