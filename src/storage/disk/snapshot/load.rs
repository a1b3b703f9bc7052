//! Makes the state from a snapshot file, in steps. Changes nothing on disk.
//!
//! Most of the work is to check the chunks, and to allocate and hash their records. A start gives this work to a thread
//! on each core, if the file is large. The threads read the file in turns, so the disk sees one sequential reader. The
//! caller adds their results to the state in the order of the file. The history files come last.
//!
//! With a [`LoadBudget`], the load ends with an error as soon as the current data don't fit. The history gets the memory that
//! they leave: the load reads it from the oldest version on, and evicts old versions when newer ones need their memory.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{EntryId, Revision};
use raftkv_kv::{RecordBatch, StoreBuilder};

use super::LoadedState;
use super::format::{ChunkContent, SnapshotAbout, Unreadable, check_count, read_chunk};
use super::history::{HistoryFile, HistoryLoading, LoadedHistory};
use super::read::{ChunkReader, WRONG_DIGEST, read_about, refusal};
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::snapshot::load_budget::LoadBudget;

/// A file gets a thread for each part of this size. A smaller file needs less time than an election.
const THREAD_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// More threads would only wait for their turn to read.
const THREADS_MAX: usize = 8;
/// The memory of auxiliary items, as a multiple of their size in the file. It is a rough estimate: a lease takes more.
const AUXILIARY_MEMORY_FACTOR: u64 = 3;

/// Makes the state from a file in steps.
pub struct Loading {
    chunks: Arc<Chunks>,
    /// `None`: each step decodes its own chunk.
    decoders: Option<Decoders>,
    buffer: Vec<u8>,
    about: SnapshotAbout,
    builder: StoreBuilder,
    /// The records in `builder`.
    records: u64,
    /// The end of the last loaded chunk in the file. `None`: only the history is left.
    loaded_bytes: Option<u64>,
    file_bytes: u64,
    history: HistoryLoading,
    /// The size of the history files.
    history_bytes: u64,
    /// The load leaves out the versions that were replaced up to this revision. `None`: the history has begun.
    skipped_until: Option<Revision>,
}

pub enum LoadingStep {
    More(Box<Loading>),
    Done(Box<LoadedState>, LoadedHistory),
}

/// The chunks after the first one.
struct Chunks {
    name: String,
    revision: Revision,
    /// With the number of the next chunk.
    reader: Mutex<(ChunkReader, u32)>,
    budget: OnceLock<Arc<dyn LoadBudget>>,
    /// The number of records in the file.
    records: u64,
    /// The records in the decoded chunks, and an estimate of the memory of those chunks.
    decoded_records: AtomicU64,
    decoded_bytes: AtomicU64,
}

/// An intact chunk.
struct DecodedChunk {
    /// Its location in the file.
    start: u64,
    end: u64,
    content: ChunkContent,
    records: RecordBatch,
}

type NumberedChunk = (u32, Result<DecodedChunk, OpenError>);

impl Chunks {
    fn decode_next(&self, buffer: &mut Vec<u8>) -> NumberedChunk {
        let (number, start, read) = {
            let (reader, next) = &mut *self.reader.lock();
            (std::mem::replace(next, *next + 1), reader.at(), reader.next_unchecked(buffer))
        };
        let decoded = read.and_then(|()| {
            let mut records = RecordBatch::new(self.revision);
            let content = read_chunk(buffer, number, |record| records.push(record).map_err(|error| error.to_string()));
            let content = content.map_err(|what| refusal(&self.name, start, what))?;
            let chunk = DecodedChunk { start, end: start + buffer.len() as u64, content, records };
            self.check_budget(&chunk).map(|()| chunk)
        });
        (number, decoded)
    }

    /// Each thread checks its own chunks, because the threads may be far ahead of the caller.
    fn check_budget(&self, chunk: &DecodedChunk) -> Result<(), OpenError> {
        let Some(budget) = self.budget.get() else { return Ok(()) };
        let added_bytes = match chunk.content {
            ChunkContent::Auxiliary(_) => (chunk.end - chunk.start) * AUXILIARY_MEMORY_FACTOR,
            _ => chunk.records.bytes(),
        };
        let bytes = self.decoded_bytes.fetch_add(added_bytes, Ordering::Relaxed) + added_bytes;
        let records =
            self.decoded_records.fetch_add(chunk.records.records(), Ordering::Relaxed) + chunk.records.records();
        let for_other_records = (bytes / records.max(1)).saturating_mul(self.records.saturating_sub(records));
        budget.check_data(bytes, bytes.saturating_add(for_other_records)).map_err(OpenError::Configuration)
    }

    /// The work of one thread. It ends with the first chunk that has no records.
    fn decode_all(&self, results: &Sender<NumberedChunk>) {
        let mut buffer = Vec::new();
        loop {
            let (number, decoded) = self.decode_next(&mut buffer);
            let is_last = !decoded.as_ref().is_ok_and(|chunk| matches!(chunk.content, ChunkContent::Records));
            if results.send((number, decoded)).is_err() || is_last {
                return;
            }
        }
    }
}

/// Threads that decode the records. The results need no bound, because they hold the state itself. The chunks of the auxiliary state
/// would be a second copy, so the caller reads them one by one.
struct Decoders {
    results: Receiver<NumberedChunk>,
    /// Results that have overtaken the chunk `next`.
    early: BTreeMap<u32, Result<DecodedChunk, OpenError>>,
    next: u32,
    threads: Vec<JoinHandle<()>>,
}

impl Decoders {
    /// `None`: the system starts no thread.
    fn start(chunks: &Arc<Chunks>, count: usize) -> Option<Decoders> {
        let (next, (sender, results)) = (chunks.reader.lock().1, channel());
        let spawn = |number: usize| {
            let (chunks, sender) = (Arc::clone(chunks), sender.clone());
            thread::Builder::new().name(format!("load-{number}")).spawn(move || chunks.decode_all(&sender)).ok()
        };
        let threads: Vec<_> = (0..count).map_while(spawn).collect();
        (!threads.is_empty()).then(|| Decoders { results, early: BTreeMap::new(), next, threads })
    }

    /// `None`: the threads have ended, and the next chunk is still in the file.
    fn take_next(&mut self) -> Option<Result<DecodedChunk, OpenError>> {
        loop {
            if let Some(decoded) = self.early.remove(&self.next) {
                self.next += 1;
                return Some(decoded);
            }
            let (number, decoded) = self.results.recv().ok()?;
            self.early.insert(number, decoded);
        }
    }
}

impl Drop for Decoders {
    fn drop(&mut self) {
        // Each thread ends when its next result finds no receiver.
        self.results = channel().1;
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

impl Loading {
    /// `last` is the last entry that the snapshot must include.
    pub(in super::super) fn begin(disk: &dyn Disk, name: String, last: EntryId) -> Result<Loading, OpenError> {
        let mut reader = ChunkReader::open(disk, name.clone())?;
        let about = read_about(&mut reader, last)?;
        let builder = StoreBuilder::new(about.revision)
            .readable_from(about.readable_from)
            .level_and_time(about.level, about.cluster_time_ms);
        let (loaded_bytes, file_bytes) = (Some(reader.at()), reader.file_bytes());
        let chunks = Arc::new(Chunks {
            name,
            revision: about.revision,
            reader: Mutex::new((reader, 1)),
            budget: OnceLock::new(),
            records: about.records,
            decoded_records: AtomicU64::new(0),
            decoded_bytes: AtomicU64::new(0),
        });
        Ok(Loading {
            chunks,
            decoders: None,
            buffer: Vec::new(),
            about,
            builder,
            records: 0,
            loaded_bytes,
            file_bytes,
            history: HistoryLoading::default(),
            history_bytes: 0,
            skipped_until: Some(Revision::ZERO),
        })
    }

    /// Keeps the load within `budget`. Call it before the load gets further threads.
    pub fn within(self, budget: Option<Arc<dyn LoadBudget>>) -> Loading {
        if let Some(budget) = budget {
            self.chunks.budget.get_or_init(|| budget);
        }
        self
    }

    /// A later entry trims the history up to `trimmed`, so a load with a budget leaves those versions out. If that entry is never
    /// committed, the node fetches them from a peer.
    pub(in super::super) fn before_trim(mut self, trimmed: Revision) -> Loading {
        if self.chunks.budget.get().is_some() {
            // The trim keeps the names of the keys that its last revision has changed.
            self.skipped_until = self.skipped_until.map(|_| Revision(trimmed.0.saturating_sub(1)));
        }
        self
    }

    /// Whether the next step would begin a history that [`Loading::before_trim`] can shorten.
    pub(in super::super) fn awaits_trim(&self) -> bool {
        self.loaded_bytes.is_none() && self.history.bytes_left() > 0 && self.chunks.budget.get().is_some()
    }

    /// Also loads the state's past versions from `files`, which are ascending.
    pub(in super::super) fn with_history(self, disk: &Arc<dyn Disk>, files: &[HistoryFile]) -> Loading {
        if self.about.level < LEAN_STORAGE_LEVEL {
            return self;
        }
        let count = files.partition_point(|file| file.after < self.about.revision);
        let history = HistoryLoading::from_files(disk, &files[..count]);
        Loading { history_bytes: history.bytes_left(), history, ..self }
    }

    /// Whether a file of this size is worth further threads.
    pub(in super::super) fn is_large(file_bytes: u64) -> bool {
        file_bytes >= THREAD_BYTES_MIN
    }

    /// Lets threads decode a large file from now on, without rests.
    pub(in super::super) fn on_all_cores(self) -> Loading {
        let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let parts = usize::try_from(self.file_bytes / THREAD_BYTES_MIN).unwrap_or(usize::MAX);
        self.on_threads(parts.min(cores).min(THREADS_MAX))
    }

    fn on_threads(self, count: usize) -> Loading {
        Loading { decoders: Decoders::start(&self.chunks, count), ..self }
    }

    pub(in super::super) fn is_of(&self, name: &str) -> bool {
        self.chunks.name == name
    }

    /// The bytes of the files that are loaded, and all their bytes.
    pub fn progress(&self) -> (u64, u64) {
        let total = self.file_bytes + self.history_bytes;
        (self.loaded_bytes.unwrap_or_else(|| total - self.history.bytes_left()), total)
    }

    /// Adds the next chunk. Returns the state after the last one.
    pub fn step(mut self) -> Result<LoadingStep, OpenError> {
        if self.loaded_bytes.is_some() {
            self.add_chunk()?;
            return Ok(LoadingStep::More(Box::new(self)));
        }
        if let Some(skipped_until) = self.skipped_until.take() {
            self.begin_history(skipped_until);
        }
        if self.history.step(&mut self.builder) {
            return Ok(LoadingStep::More(Box::new(self)));
        }
        let store = self.builder.finish();
        if store.view().digest() != self.about.digest {
            return Err(Damage::new(&self.chunks.name, WRONG_DIGEST).into());
        }
        Ok(LoadingStep::Done(Box::new(LoadedState { about: self.about, store }), self.history.finish()))
    }

    fn begin_history(&mut self, skipped_until: Revision) {
        if let Some(budget) = self.chunks.budget.get() {
            self.history.skip_files_before(skipped_until);
            let data_bytes = self.chunks.decoded_bytes.load(Ordering::Relaxed);
            self.builder.limit_history(budget.history_bytes_max(data_bytes, self.history.bytes_left()));
            self.builder.skip_history_until(skipped_until);
        }
    }

    fn add_chunk(&mut self) -> Result<(), OpenError> {
        let DecodedChunk { start, end, content, records } = match self.decoders.as_mut().and_then(Decoders::take_next) {
            Some(decoded) => decoded?,
            None => self.chunks.decode_next(&mut self.buffer).1?,
        };
        let name = &self.chunks.name;
        self.loaded_bytes = Some(end);
        self.records += records.records();
        self.builder.append(records).map_err(|error| refusal(name, start, Unreadable::Damaged(error.to_string())))?;
        if let ChunkContent::Auxiliary(items) = &content {
            let pushed = items.try_for_each(|item| self.builder.push_item(item));
            pushed.map_err(|error| Damage::new(name, error.to_string()))?;
        }
        let ChunkContent::End { records } = content else { return Ok(()) };
        check_count(self.records, records).map_err(|what| refusal(name, start, what))?;
        self.loaded_bytes = None;
        if self.about.level >= LEAN_STORAGE_LEVEL {
            self.history.begin(self.chunks.reader.lock().0.beginning_at(end));
        }
        Ok(())
    }

    /// Loads the rest while the caller waits.
    pub(in super::super) fn finish(
        mut self,
        progress: &mut dyn FnMut((u64, u64)),
    ) -> Result<(LoadedState, LoadedHistory), OpenError> {
        loop {
            progress(self.progress());
            match self.step()? {
                LoadingStep::More(more) => self = *more,
                LoadingStep::Done(state, history) => return Ok((*state, history)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Command, Operation};
    use raftkv_base::limits::{OLD_VALUE_BYTES_MAX, PEER_PROTOCOL_LEVEL};
    use raftkv_base::{ClusterId, LogIndex, Members};
    use raftkv_kv::Store;

    use super::*;
    use crate::MemoryDisk;
    use crate::snapshot::ChunkMaker;
    use crate::snapshot::format::HEAD_BYTES;
    use crate::snapshot::load_budget::FixedBudget;

    /// A state with a history, and a file of more than 20 chunks with it.
    fn state_and_file() -> (Store, Vec<u8>) {
        let mut store = Store::new();
        store.on_level(PEER_PROTOCOL_LEVEL);
        for put in 0..5_000 {
            let value_bytes = if put == 3_000 { OLD_VALUE_BYTES_MAX + 1 } else { 1_024 };
            let key = format!("key{}", put % 4_000).into();
            let operation = Operation::Put { key, value: vec![put as u8; value_bytes].into() };
            store.apply(&Command { operations: [operation].into(), ..Command::default() });
        }
        let (state, members) = (store.freeze(), Members::new(ClusterId(1), vec![]));
        let about =
            SnapshotAbout::new(&state, EntryId::default(), PEER_PROTOCOL_LEVEL, 0, (LogIndex(1), members.into()));
        let (mut chunks, mut file) = (ChunkMaker::new(state), vec![0; HEAD_BYTES as usize]);
        while !chunks.is_complete() {
            file.extend(chunks.next(&about));
        }
        (store, file)
    }

    fn begin(file: &[u8], threads: usize) -> Loading {
        begin_within(file, threads, None)
    }

    fn begin_within(file: &[u8], threads: usize, budget: Option<Arc<dyn LoadBudget>>) -> Loading {
        let disk = MemoryDisk::new().attach();
        disk.create("file").unwrap().write_at(0, file).unwrap();
        Loading::begin(&*disk, "file".to_string(), EntryId::default()).unwrap().within(budget).on_threads(threads)
    }

    #[test]
    fn any_number_of_threads_loads_the_same_state() {
        let (store, file) = state_and_file();
        for threads in [0, 1, 2, 5] {
            let loaded = begin(&file, threads).finish(&mut |_| ()).unwrap().0.store;
            let facts = |store: &Store| (store.view().digest(), store.view().len(), store.view().bytes());
            assert_eq!(facts(&loaded), facts(&store), "{threads} threads");
        }
    }

    #[test]
    fn threads_report_the_first_damage_of_a_file() {
        let (_, intact) = state_and_file();
        let mut flipped = intact.clone();
        [1_000_000, 1_300_000, 5_000_000].into_iter().for_each(|at| flipped[at] ^= 1);
        for (file, said) in [(&flipped[..], "chunk 4 fails its checksum"), (&intact[..3_000_000], "it ends early")] {
            let error = |threads| begin(file, threads).finish(&mut |_| ()).unwrap_err().to_string();
            assert!(error(0).contains(said), "{}", error(0));
            assert_eq!(error(5), error(0));
        }
    }

    #[test]
    fn threads_stop_at_the_budget_although_nobody_takes_their_results() {
        let mut loading = begin_within(&state_and_file().1, 3, Some(Arc::new(FixedBudget(1_000_000))));
        loading.decoders.as_mut().unwrap().threads.drain(..).for_each(|thread| thread.join().unwrap());
        assert!(loading.chunks.decoded_bytes.load(Ordering::Relaxed) < 2_500_000);
        assert!(matches!(loading.finish(&mut |_| ()), Err(OpenError::Configuration(_))));
    }

    #[test]
    fn a_dropped_loading_leaves_no_thread() {
        let loading = begin(&state_and_file().1, 3);
        let chunks = Arc::clone(&loading.chunks);
        drop(loading);
        assert_eq!(Arc::strong_count(&chunks), 1);
    }
}
