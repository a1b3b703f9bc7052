//! Reads a snapshot file chunk by chunk, and checks every byte. Changes nothing on disk.

use std::io;
use std::sync::Arc;

use raftkv_api::RecordParts;
use raftkv_base::EntryId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_kv::Digest;

use super::format::{
    CHUNK_HEADER_BYTES, ChunkContent, ChunkSequence, HEAD_BYTES, HEAD_OFFSETS, Head, SnapshotAbout, Unreadable,
    chunk_extent, payload_bytes,
};
use super::history::{check_block, read_blocks};
use super::names::{NamedSnapshot, snapshot_name};
use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, OpenError};
use crate::wal::sector::BLOCK_BYTES;
use crate::wal::window::unreadable;

/// The damage of a file whose chunks are intact, but not its content.
pub const WRONG_DIGEST: &str = "its records have another digest than the state had";

pub(super) struct ChunkReader {
    file: Arc<dyn DiskFile>,
    name: String,
    /// The size of the file.
    bytes: u64,
    /// Where the next chunk begins.
    at: u64,
    chunks: ChunkSequence,
    /// The last chunk. The next one uses its memory again.
    chunk: Vec<u8>,
}

impl ChunkReader {
    pub fn new(file: Arc<dyn DiskFile>, name: String, bytes: u64) -> ChunkReader {
        ChunkReader { file, name, bytes, at: HEAD_BYTES, chunks: ChunkSequence::default(), chunk: Vec::new() }
    }

    /// Another reader of the same file, whose chunk 0 begins at `offset`.
    pub fn beginning_at(&self, offset: u64) -> ChunkReader {
        ChunkReader { at: offset, ..ChunkReader::new(Arc::clone(&self.file), self.name.clone(), self.bytes) }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn has_more(&self) -> bool {
        self.at < self.bytes
    }

    pub fn file_bytes(&self) -> u64 {
        self.bytes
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
        let (mut chunk, mut chunks) = (std::mem::take(&mut self.chunk), self.chunks);
        self.read_chunk(&mut chunk)?;
        let content = chunks.read(&chunk, on_record).map_err(|what| self.refuse(what))?;
        self.at += chunk.len() as u64;
        self.chunks = chunks;
        self.chunk = chunk;
        Ok(content)
    }

    /// Reads the next chunk into `chunk`, and leaves its check to the caller. After this, `next` must not be called.
    pub fn next_unchecked(&mut self, chunk: &mut Vec<u8>) -> Result<(), OpenError> {
        self.read_chunk(chunk)?;
        self.at += chunk.len() as u64;
        Ok(())
    }

    fn read_chunk(&self, chunk: &mut Vec<u8>) -> Result<(), OpenError> {
        let mut header = [0; CHUNK_HEADER_BYTES];
        self.read(&mut header)?;
        let extent = chunk_extent(payload_bytes(&header).map_err(|what| self.refuse(what))?);
        chunk.resize(usize::try_from(extent).expect("a chunk is bounded"), 0);
        self.read(chunk)
    }

    /// Fills `buffer` from the start of the next chunk on.
    fn read(&self, buffer: &mut [u8]) -> Result<(), OpenError> {
        if self.at + buffer.len() as u64 > self.bytes {
            return Err(Damage::at(&self.name, self.at, "it ends early").into());
        }
        let Err(error) = self.file.read_at(self.at, buffer) else { return Ok(()) };
        Err(Damage::at(&self.name, self.at, unreadable(error)?).into())
    }

    fn refuse(&self, what: Unreadable) -> OpenError {
        refusal(&self.name, self.at, what)
    }
}

pub(super) fn refusal(name: &str, offset: u64, what: Unreadable) -> OpenError {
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
    if about.last != last && !mutant(Guard::SnapshotOfItsEntry) {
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
    /// The state is intact, and the reader is in the history of a received snapshot.
    is_in_history: bool,
    history_damage: Option<Box<Damage>>,
}

impl Check {
    /// `last` is the last entry that the snapshot must include.
    pub fn begin(mut reader: ChunkReader, last: EntryId) -> Result<Check, OpenError> {
        let about = read_about(&mut reader, last)?;
        Ok(Check { reader, about, digest: Digest::default(), is_in_history: false, history_damage: None })
    }

    /// Damage after the state, in the history of a received snapshot.
    pub fn history_damage(&self) -> Option<&Damage> {
        self.history_damage.as_deref()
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
        if self.is_in_history {
            match read_blocks(&mut self.reader, &mut check_block) {
                Ok(true) => return Ok(None),
                end => self.history_damage = end.err().map(Box::new),
            }
            return Ok(Some(true));
        }
        let is_intact = self.step_state()?;
        if is_intact == Some(true) && self.about.level >= LEAN_STORAGE_LEVEL && self.reader.has_more() {
            self.reader = self.reader.beginning_at(self.reader.at);
            self.is_in_history = true;
            return Ok(None);
        }
        Ok(is_intact)
    }

    fn step_state(&mut self) -> Result<Option<bool>, OpenError> {
        let digest = &mut self.digest;
        let read = self.reader.next(|record| {
            digest.add(record);
            Ok(())
        })?;
        // The chunk is intact, so a malformed item was already wrong in memory.
        if let ChunkContent::Auxiliary(items) = &read
            && items.try_for_each(|item| digest.add_item(item)).is_err()
        {
            return Ok(Some(false));
        }
        let is_intact = || self.digest.at(self.about.revision) == self.about.digest;
        Ok(matches!(read, ChunkContent::End { .. }).then(is_intact))
    }
}
