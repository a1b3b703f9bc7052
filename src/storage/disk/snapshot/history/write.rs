//! Writes the versions of a snapshot that no history file has yet, in steps. It runs on the background thread.
//!
//! Each file is written under a temporary name, synced, and read back. All files get their names at the end. If the disk is full,
//! the writer removes its files, and the snapshot goes on without them, because only a snapshot can free the log.
//!
//! The read compares only the checksums of the chunks, because a check of the blocks would hash every version again. A version that has
//! changed in memory still can't become permanent: its block fails in a load, and in the next scrub. The repair after that scrub checks
//! all blocks, and so finds that the state is damaged.

use std::io;
use std::sync::Arc;

use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_base::{Revision, lowered, mebibytes};
use raftkv_kv::{BadRecord, FrozenHistory, HistoryBlock};

use super::{HistoryFile, HistoryFiles};
use crate::disk::{Disk, DiskFile, is_full};
use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::snapshot::SNAPSHOT_DIR;
use crate::snapshot::format::{CHUNK_HEADER_BYTES, ChunkContent, ChunkKind, ITEM_HEADER_BYTES, put_item, seal_chunk};
use crate::snapshot::read::ChunkReader;
use crate::wal::sector::AlignedBuffer;

/// A file is closed at this size, unless all its versions are of one revision. So trimmed versions take about this much space at most.
/// The writer checks the free space once for each file.
pub const HISTORY_FILE_BYTES: u64 = if cfg!(test) { 300 * 1024 } else { 8 * 1024 * 1024 };
/// The versions of the frozen copy that one step frees.
const FREED_VERSIONS_MAX: usize = 64 * 1024;

pub(in crate::snapshot) enum HistoryStep {
    More,
    /// The files wait for their names.
    Done,
    /// A version has changed in memory.
    StateIsDamaged,
}

pub(in crate::snapshot) struct HistoryWriter {
    disk: Arc<dyn Disk>,
    history: FrozenHistory,
    /// `None`: all blocks are written.
    next_block: Option<Vec<u8>>,
    reused: Vec<HistoryFile>,
    /// The new files, ascending. The last one may be open.
    added: Vec<HistoryFile>,
    /// How many of them have their names.
    named_count: usize,
    open: Option<OpenFile>,
    read_back: Option<ChunkReader>,
    is_repair: bool,
    is_given_up: bool,
    /// With less free space, the writer begins no file.
    free_bytes_min: u64,
    /// The bytes that were written, plus those that were read back.
    bytes_done: u64,
    chunk: Vec<u8>,
    copy: AlignedBuffer,
}

struct OpenFile {
    file: Arc<dyn DiskFile>,
    chunks: u32,
}

fn unfinished_name(file: &HistoryFile) -> String {
    format!("{SNAPSHOT_DIR}/{:016x}.history.new", file.after.0)
}

impl HistoryWriter {
    /// Drops the versions that `files` hold already. Otherwise no trim would free memory while the snapshot's records are written.
    pub fn release_written(files: &HistoryFiles, history: &mut FrozenHistory) {
        // The writer may replace the last file.
        if let Some(last) = files.reusable(history.oldest(), history.revision()).last() {
            history.skip_until(last.after);
        }
    }

    /// The log must be durable up to the state of `history`. It then has all trims, and the directory has the new format.
    pub fn begin(disk: Arc<dyn Disk>, files: &mut HistoryFiles, mut history: FrozenHistory) -> HistoryWriter {
        files.trim(history.oldest());
        let reused = files.reusable(history.oldest(), history.revision());
        let written_until = reused.last().map_or(history.oldest(), |last| last.until);
        // A file with released versions was damaged or removed meanwhile. A repair writes them from a new copy.
        let is_given_up = written_until < history.after();
        history.skip_until(written_until);
        HistoryWriter {
            disk,
            next_block: if is_given_up { None } else { history.next_block() },
            history,
            reused,
            added: Vec::new(),
            named_count: 0,
            open: None,
            read_back: None,
            is_repair: files.needs_repair(),
            is_given_up,
            free_bytes_min: DISK_LOW_WATER_BYTES,
            bytes_done: 0,
            chunk: Vec::new(),
            copy: AlignedBuffer::default(),
        }
    }

    pub fn leave_free(&mut self, bytes: u64) {
        self.free_bytes_min = bytes.max(DISK_LOW_WATER_BYTES);
    }

    pub fn bytes_done(&self) -> u64 {
        self.bytes_done
    }

    /// Writes or reads one chunk, or frees some memory.
    pub fn step(&mut self) -> io::Result<HistoryStep> {
        if let Some(mut reader) = self.read_back.take() {
            let start = reader.at();
            let is_last = matches!(reader.next(|_| Ok(()))?, ChunkContent::End { .. });
            self.bytes_done += reader.at() - start;
            self.read_back = (!is_last).then_some(reader);
        } else if self.next_block.is_some() {
            let Ok(until) = self.fill_chunk() else { return Ok(HistoryStep::StateIsDamaged) };
            match self.write(until) {
                Err(error) if is_full(&error) => self.give_up(&error),
                written => written?,
            }
        } else if self.history.free_some(lowered!(FREED_VERSIONS_MAX)) {
            return Ok(HistoryStep::Done);
        }
        Ok(HistoryStep::More)
    }

    /// Returns the revision up to which the file is complete, if it should end with this chunk.
    fn fill_chunk(&mut self) -> Result<Option<Revision>, BadRecord> {
        self.chunk.resize(CHUNK_HEADER_BYTES, 0);
        while let Some(block) = self.next_block.take() {
            if self.is_repair {
                HistoryBlock::check(&block)?;
            }
            put_item(&mut self.chunk, &block);
            self.next_block = self.history.next_block();
            let Some(next) = &self.next_block else { break };
            if self.chunk.len() + ITEM_HEADER_BYTES + next.len() > lowered!(SNAPSHOT_CHUNK_BYTES) {
                let written = self.added.last().filter(|_| self.open.is_some()).map_or(0, |file| file.bytes);
                if written + (self.chunk.len() as u64) < lowered!(HISTORY_FILE_BYTES) {
                    return Ok(None);
                }
                // The next block may have more versions of the last revision.
                return Ok(Some(HistoryBlock::check(&block)?.until.prev()));
            }
        }
        Ok(Some(self.history.revision()))
    }

    /// Writes the filled chunk. Closes the file if `until` gives it at least one whole revision.
    fn write(&mut self, until: Option<Revision>) -> io::Result<()> {
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.create()?,
        };
        let file = self.append(&mut open, ChunkKind::Auxiliary)?;
        let Some(until) = until.filter(|until| *until > file.after) else {
            self.open = Some(open);
            return Ok(());
        };
        file.until = until;
        self.chunk.truncate(CHUNK_HEADER_BYTES);
        self.chunk.extend_from_slice(&0_u64.to_be_bytes());
        let file = *self.append(&mut open, ChunkKind::End)?;
        open.file.sync_data()?;
        self.read_back = Some(ChunkReader::new(open.file, unfinished_name(&file), file.bytes).beginning_at(0));
        Ok(())
    }

    fn create(&mut self) -> io::Result<OpenFile> {
        if self.disk.free_bytes()? < self.free_bytes_min {
            let why = format!("less than {} are free", mebibytes(self.free_bytes_min));
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let after = self.added.last().or(self.reused.last()).map_or(self.history.oldest(), |last| last.until);
        let file = HistoryFile { after, until: after, bytes: 0 };
        self.added.push(file);
        Ok(OpenFile { file: self.disk.create(&unfinished_name(&file))?, chunks: 0 })
    }

    /// Returns the file with the new chunk.
    fn append(&mut self, open: &mut OpenFile, kind: ChunkKind) -> io::Result<&mut HistoryFile> {
        let file = self.added.last_mut().expect("an open file is listed");
        seal_chunk(&mut self.chunk, kind, open.chunks);
        open.file.write_blocks(file.bytes, self.copy.copy_from(&self.chunk))?;
        open.chunks += 1;
        file.bytes += self.chunk.len() as u64;
        self.bytes_done += self.chunk.len() as u64;
        Ok(file)
    }

    fn give_up(&mut self, error: &io::Error) {
        log::warn!("the history can't be written, so a restart would lose it: {error}; make room");
        self.remove_unfinished();
        self.next_block = None;
        self.is_given_up = true;
    }

    /// If a removal fails, the next start removes the file.
    fn remove_unfinished(&mut self) {
        for file in self.added.drain(self.named_count..) {
            let _ = self.disk.remove(&unfinished_name(&file));
        }
    }

    /// Returns whether there are new names. The caller must then sync the folder before [`HistoryWriter::commit`].
    pub fn give_names(&mut self, files: &mut HistoryFiles) -> io::Result<bool> {
        for file in &self.added {
            self.disk.rename(&unfinished_name(file), &file.name())?;
            self.named_count += 1;
            files.add(*file);
        }
        Ok(self.named_count > 0)
    }

    /// Makes the replaced files obsolete.
    pub fn commit(self, files: &mut HistoryFiles) {
        if self.is_given_up {
            files.on_given_up();
        } else {
            files.commit(&self.reused, &self.added);
        }
    }
}

impl Drop for HistoryWriter {
    fn drop(&mut self) {
        self.remove_unfinished();
    }
}
