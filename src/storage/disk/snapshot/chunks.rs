//! Makes the chunks of a state, one after the other. A snapshot file and an image for a client have the same format.
//!
//! The image for an export has only the auxiliary items that state its TTLs. These items precede the records, and the second
//! chunk is of their kind even if it is empty. An export notices by this chunk that the node is newer than 0.3.5.

use bytes::Bytes;
use raftkv_base::lowered;
use raftkv_kv::{AuxiliaryCursor, BackupItem, Frozen};

use super::format::{
    CHUNK_HEADER_BYTES, ChunkKind, ITEM_HEADER_BYTES, SnapshotAbout, about_chunk, put_item, put_record, record_bytes,
    seal_chunk,
};
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::wal::sector::BLOCK_BYTES;

/// Most items that one chunk visits. The image for an export may leave out nearly all of them.
const VISITED_ITEMS_MAX: usize = 64 * 1024;

/// The auxiliary items that the chunks have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IncludedItems {
    None,
    AllAfterRecords,
    LifetimesBeforeRecords,
}

/// A state of which the next chunks are still to be made. Each chunk frees its records.
#[derive(Debug)]
pub struct ChunkMaker {
    state: Frozen,
    /// Only records with this prefix get into the chunks.
    prefix: Bytes,
    items: IncludedItems,
    cursor: AuxiliaryCursor,
    /// The number of chunks so far.
    chunks: u32,
    /// The number of records in them.
    records: u64,
    is_complete: bool,
}

impl ChunkMaker {
    pub fn new(state: Frozen) -> ChunkMaker {
        ChunkMaker::with_prefix(state, Bytes::new())
    }

    /// Only the records with this prefix get into the chunks. So the digest of the state is not that of the records.
    pub fn with_prefix(mut state: Frozen, prefix: Bytes) -> ChunkMaker {
        state.begin_taking(&prefix);
        let items = if prefix.is_empty() { IncludedItems::AllAfterRecords } else { IncludedItems::None };
        let cursor = AuxiliaryCursor::default();
        ChunkMaker { state, prefix, items, cursor, chunks: 0, records: 0, is_complete: false }
    }

    /// Like [`ChunkMaker::with_prefix`]. The reader learns each key's lifetime before its record.
    pub fn for_export(state: Frozen, prefix: Bytes) -> ChunkMaker {
        ChunkMaker { items: IncludedItems::LifetimesBeforeRecords, ..ChunkMaker::with_prefix(state, prefix) }
    }

    /// Makes the next chunk. `about` describes the state, and is the first chunk.
    pub fn next(&mut self, about: &SnapshotAbout) -> Vec<u8> {
        assert!(!self.is_complete, "no chunk follows the last one");
        let number = self.chunks;
        self.chunks += 1;
        if number == 0 {
            return about_chunk(about);
        }
        let mut chunk = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES + BLOCK_BYTES as usize);
        chunk.resize(CHUNK_HEADER_BYTES, 0);
        let are_items_next = self.items == IncludedItems::LifetimesBeforeRecords && self.records == 0;
        let kind = if are_items_next && (self.put_items(&mut chunk) || number == 1) {
            ChunkKind::Auxiliary
        } else if self.put_records(&mut chunk) {
            ChunkKind::Records
        } else if self.items == IncludedItems::AllAfterRecords && self.put_items(&mut chunk) {
            ChunkKind::Auxiliary
        } else {
            chunk.extend_from_slice(&self.records.to_be_bytes());
            self.is_complete = true;
            ChunkKind::End
        };
        seal_chunk(&mut chunk, kind, number);
        chunk
    }

    /// Appends the next records. Returns false if there are none.
    fn put_records(&mut self, chunk: &mut Vec<u8>) -> bool {
        self.state.take_records(|record| {
            let record = record.parts();
            let is_first = chunk.len() == CHUNK_HEADER_BYTES;
            let fits = is_first || chunk.len() + record_bytes(record) <= lowered!(SNAPSHOT_CHUNK_BYTES);
            let is_taken = fits && record.key.starts_with(&self.prefix);
            if is_taken {
                put_record(chunk, record);
                self.records += 1;
            }
            is_taken
        });
        chunk.len() > CHUNK_HEADER_BYTES
    }

    /// The number of records in the chunks so far.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Visits the next items of the auxiliary state, and appends those of the image. Returns false if there are none to visit.
    fn put_items(&mut self, chunk: &mut Vec<u8>) -> bool {
        let mut visited = 0;
        self.state.auxiliary_items(&mut self.cursor, |item| {
            let is_first = chunk.len() == CHUNK_HEADER_BYTES;
            let fits = is_first || chunk.len() + ITEM_HEADER_BYTES + item.len() <= lowered!(SNAPSHOT_CHUNK_BYTES);
            if !fits || visited == VISITED_ITEMS_MAX {
                return false;
            }
            visited += 1;
            if self.items == IncludedItems::AllAfterRecords || states_lifetime(item, &self.prefix) {
                put_item(chunk, item);
            }
            true
        });
        visited > 0
    }

    /// The last chunk was made.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the state, which the caller frees in steps.
    pub fn into_state(self) -> Frozen {
        self.state
    }
}

/// Whether the TTLs of the keys with `prefix` may depend on `item`.
fn states_lifetime(item: &[u8], prefix: &[u8]) -> bool {
    match BackupItem::unpack(item) {
        Some(BackupItem::Expiring(_, key)) => key.starts_with(prefix),
        Some(BackupItem::Lease(_)) => true,
        Some(BackupItem::Access | BackupItem::RedisOnly) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Command, Operation};
    use raftkv_base::{ClusterId, EntryId, LogIndex, Members};
    use raftkv_kv::Store;

    use super::*;
    use crate::snapshot::format::{ChunkContent, ChunkSequence};

    /// The keys in the chunks of a state, and the number of chunks.
    fn keys(store: &Store, begin: fn(Frozen, Bytes) -> ChunkMaker, prefix: &'static str) -> (Vec<String>, usize) {
        let state = store.freeze();
        let members = Members::new(ClusterId(1), vec![]);
        let about = SnapshotAbout::new(&state, EntryId::default(), 4, 0, (LogIndex(1), members.into()));
        let mut maker = begin(state, prefix.into());
        let (mut sequence, mut keys, mut chunks) = (ChunkSequence::default(), Vec::new(), 0);
        while !maker.is_complete() {
            let content = sequence.read(&maker.next(&about), |record| {
                keys.push(String::from_utf8_lossy(record.key).into_owned());
                Ok(())
            });
            let Ok(content) = content else { panic!("chunk {chunks} can't be read") };
            assert_eq!(matches!(content, ChunkContent::About(_)), chunks == 0);
            assert_eq!(matches!(content, ChunkContent::End { .. }), maker.is_complete());
            assert_eq!(
                matches!(content, ChunkContent::Auxiliary(_)),
                chunks == 1 && maker.items == IncludedItems::LifetimesBeforeRecords
            );
            chunks += 1;
        }
        (keys, chunks)
    }

    #[test]
    fn the_chunks_have_all_keys_with_the_prefix_and_no_others() {
        let mut store = Store::new();
        let mut all: Vec<String> = (0..500).map(|key| format!("{}/{key:03}", key % 3)).collect();
        all.extend(["0", "1", "1/", "10", "2"].map(str::to_string));
        for key in &all {
            let operation = Operation::Put { key: key.clone().into(), value: vec![7; 1000].into() };
            store.apply(&Command { operations: [operation].into(), ..Command::default() });
        }
        all.sort();
        for prefix in ["", "0", "1/", "1/0", "10", "1/499", "3", "\u{0}"] {
            let (found, chunks) = keys(&store, ChunkMaker::with_prefix, prefix);
            let expected: Vec<String> = all.iter().filter(|key| key.starts_with(prefix)).cloned().collect();
            assert_eq!(found, expected, "{prefix:?}");
            assert_eq!(chunks > 3, expected.len() > 260, "{prefix:?} has {chunks} chunks");
            assert_eq!(keys(&store, ChunkMaker::for_export, prefix), (expected, chunks + 1));
        }
    }
}
