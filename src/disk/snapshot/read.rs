//! Reads a snapshot file chunk by chunk, and checks every byte. Changes nothing on disk.

use std::io;
use std::sync::Arc;

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::SNAPSHOT_CHUNK_BYTES;
use raftkv_base::{EntryId, RecordParts};
use raftkv_kv::{Digest, StoreBuilder};

use super::super::disk::{Disk, DiskFile};
use super::super::error::{Damage, OpenError};
use super::super::sector::BLOCK_BYTES;
use super::super::window::unreadable;
use super::LoadedState;
use super::format::{
    CHUNK_HEADER_BYTES, ChunkContent, ChunkSequence, HEAD_BYTES, HEAD_OFFSETS, Head, SnapshotAbout, Unreadable,
    chunk_extent, payload_bytes,
};
use super::names::{NamedSnapshot, snapshot_name};

/// The damage of a file whose chunks are sound, but not its content.
pub(in super::super) const WRONG_DIGEST: &str = "its records have another digest than the state had";

pub(super) struct ChunkReader {
    file: Arc<dyn DiskFile>,
    name: String,
    /// The size of the file.
    bytes: u64,
    /// Where the next chunk begins.
    at: u64,
    chunks: ChunkSequence,
    /// The bytes from `start` on.
    window: Vec<u8>,
    start: u64,
}

impl ChunkReader {
    pub fn new(file: Arc<dyn DiskFile>, name: String, bytes: u64) -> ChunkReader {
        let (chunks, window) = (ChunkSequence::default(), Vec::new());
        ChunkReader { file, name, bytes, at: HEAD_BYTES, chunks, window, start: 0 }
    }

    /// Where the next chunk begins.
    pub fn at(&self) -> u64 {
        self.at
    }

    pub fn open(disk: &dyn Disk, name: String) -> io::Result<ChunkReader> {
        let file = disk.open(&name)?;
        let bytes = file.len()?;
        Ok(ChunkReader::new(file, name, bytes))
    }

    /// Reads the next chunk, and calls `on_record` for each record in it. An error of `on_record` says what is wrong
    /// with the record.
    pub fn next(
        &mut self,
        on_record: impl FnMut(RecordParts<'_>) -> Result<(), String>,
    ) -> Result<ChunkContent, OpenError> {
        let at = self.at;
        let length = payload_bytes(self.get(at, CHUNK_HEADER_BYTES)?).map_err(|what| self.refuse(what))?;
        let extent = chunk_extent(length);
        let mut chunks = self.chunks;
        let content = chunks.read(self.get(at, extent as usize)?, on_record).map_err(|what| self.refuse(what))?;
        self.chunks = chunks;
        self.at += extent;
        Ok(content)
    }

    /// Returns `length` bytes at `offset`.
    fn get(&mut self, offset: u64, length: usize) -> Result<&[u8], OpenError> {
        let end = offset + length as u64;
        if end > self.bytes {
            return Err(Damage::at(&self.name, offset, "it ends early").into());
        }
        if offset < self.start || end > self.start + self.window.len() as u64 {
            let wanted = (length.max(2 * SNAPSHOT_CHUNK_BYTES) as u64).min(self.bytes - offset);
            self.window.resize(usize::try_from(wanted).expect("a chunk is bounded"), 0);
            self.start = offset;
            if let Err(error) = self.file.read_at(offset, &mut self.window) {
                self.window.clear();
                return Err(Damage::at(&self.name, offset, unreadable(error)?).into());
            }
        }
        let at = (offset - self.start) as usize;
        Ok(&self.window[at..at + length])
    }

    fn refuse(&self, what: Unreadable) -> OpenError {
        refusal(&self.name, self.at, what)
    }
}

fn refusal(name: &str, offset: u64, what: Unreadable) -> OpenError {
    match what {
        Unreadable::Damaged(what) => Damage::at(name, offset, what).into(),
        Unreadable::Unknown(what) => {
            OpenError::Configuration(format!("{name}: {what}; start the version of raftkv that wrote it"))
        }
    }
}

/// Reads how the snapshot belongs to the log. The file has two copies of this. Also returns whether they are the same.
pub(super) fn read_head(disk: &dyn Disk, name: &str, named: NamedSnapshot) -> Result<(Head, bool), OpenError> {
    let file = disk.open(name)?;
    let copies = HEAD_OFFSETS.map(|offset| match read_head_copy(&*file, name, offset)? {
        head if named.fits(head.last) => Ok(head),
        head => Err(OpenError::Configuration(format!(
            "{name} holds the snapshot with the name {}: rename it, or remove it if you put it there",
            snapshot_name(&head)
        ))),
    });
    match copies {
        [Ok(first), Ok(second)] => Ok((first, first == second)),
        [Ok(head), Err(_)] | [Err(_), Ok(head)] => Ok((head, false)),
        [Err(error), Err(_)] => Err(error),
    }
}

pub(super) fn read_head_copy(file: &dyn DiskFile, name: &str, offset: u64) -> Result<Head, OpenError> {
    let mut block = vec![0; BLOCK_BYTES as usize];
    match file.read_at(offset, &mut block) {
        Ok(()) => Head::decode(&block).map_err(|what| refusal(name, offset, what)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(Damage::new(name, "it ends early").into()),
        Err(error) => Err(Damage::at(name, offset, unreadable(error)?).into()),
    }
}

/// Reads the chunk that describes the state, which is the first. `last` is the last entry that the snapshot must include.
pub(super) fn read_about(reader: &mut ChunkReader, last: EntryId) -> Result<SnapshotAbout, OpenError> {
    let ChunkContent::About(about) = reader.next(|_| Ok(()))? else {
        return Err(Damage::at(&reader.name, HEAD_BYTES, "its first chunk does not describe it").into());
    };
    if about.last != last && holds(Guard::SnapshotOfItsEntry) {
        let entry = |id: EntryId| format!("entry {} of term {}", id.index, id.term);
        let what = format!("it has the state after {}, and not after {}", entry(about.last), entry(last));
        return Err(Damage::at(&reader.name, HEAD_BYTES, what).into());
    }
    Ok(about)
}

/// Computes the digest of a file's records in steps, without keeping them in memory.
pub(super) struct Check {
    reader: ChunkReader,
    about: SnapshotAbout,
    digest: Digest,
}

impl Check {
    /// `last` is the last entry that the snapshot must include.
    pub fn begin(mut reader: ChunkReader, last: EntryId) -> Result<Check, OpenError> {
        let about = read_about(&mut reader, last)?;
        Ok(Check { reader, about, digest: Digest::default() })
    }

    pub fn about(&self) -> &SnapshotAbout {
        &self.about
    }

    /// The bytes of the file that are checked already.
    pub fn bytes_read(&self) -> u64 {
        self.reader.at()
    }

    /// Reads the next chunk. After the last one, returns whether the records have the right digest.
    pub fn step(&mut self) -> Result<Option<bool>, OpenError> {
        let digest = &mut self.digest;
        let read = self.reader.next(|record| {
            digest.add(record);
            Ok(())
        })?;
        // The chunk is sound, so a malformed item was already wrong in memory.
        if let ChunkContent::Annex(items) = &read
            && items.try_for_each(|item| digest.add_item(item)).is_err()
        {
            return Ok(Some(false));
        }
        let is_sound = || self.digest.at(self.about.revision) == self.about.digest;
        Ok(matches!(read, ChunkContent::End { .. }).then(is_sound))
    }
}

/// Makes the state from a file in steps.
pub struct Loading {
    reader: ChunkReader,
    about: SnapshotAbout,
    builder: StoreBuilder,
}

impl Loading {
    /// `last` is the last entry that the snapshot must include.
    pub(super) fn begin(disk: &dyn Disk, name: String, last: EntryId) -> Result<Loading, OpenError> {
        let mut reader = ChunkReader::open(disk, name)?;
        let about = read_about(&mut reader, last)?;
        let builder = StoreBuilder::new(about.revision)
            .readable_from(about.readable_from)
            .level_and_time(about.level, about.cluster_time_ms);
        Ok(Loading { reader, about, builder })
    }

    /// The bytes of the file that are loaded, and all its bytes.
    pub fn progress(&self) -> (u64, u64) {
        (self.reader.at(), self.reader.bytes)
    }

    /// Reads the next chunk. Returns the state after the last one.
    pub fn step(mut self) -> Result<LoadingStep, OpenError> {
        let builder = &mut self.builder;
        let read = self.reader.next(|record| builder.push(record).map_err(|error| error.to_string()))?;
        if let ChunkContent::Annex(items) = &read {
            let pushed = items.try_for_each(|item| builder.push_item(item));
            pushed.map_err(|error| Damage::new(&self.reader.name, error.to_string()))?;
        }
        if !matches!(read, ChunkContent::End { .. }) {
            return Ok(LoadingStep::More(Box::new(self)));
        }
        let Loading { reader, about, builder } = self;
        let store = builder.finish();
        if store.view().digest() != about.digest {
            return Err(Damage::new(reader.name, WRONG_DIGEST).into());
        }
        Ok(LoadingStep::Done(Box::new(LoadedState { about, store })))
    }
}

pub enum LoadingStep {
    More(Box<Loading>),
    Done(Box<LoadedState>),
}

/// Loads the state from a file while the caller waits.
pub(in super::super) fn load_state(
    disk: &dyn Disk,
    name: &str,
    last: EntryId,
    progress: &mut dyn FnMut((u64, u64)),
) -> Result<LoadedState, OpenError> {
    let mut loading = Loading::begin(disk, name.to_string(), last)?;
    loop {
        progress(loading.progress());
        match loading.step()? {
            LoadingStep::More(more) => loading = *more,
            LoadingStep::Done(state) => return Ok(*state),
        }
    }
}
