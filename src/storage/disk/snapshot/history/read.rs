//! Reads history blocks, from a history file or from the end of a received snapshot. Changes nothing on disk.
//!
//! Every error counts as damage here, because the history must never end a node or its start.

use raftkv_kv::{BadRecord, HistoryBlock};

use super::HistoryFile;
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::snapshot::format::ChunkContent;
use crate::snapshot::read::ChunkReader;

const NO_BLOCKS: &str = "a chunk has no sound history blocks";

type OnBlock<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), BadRecord>;

pub(in crate::snapshot) fn check_block(block: &[u8]) -> Result<(), BadRecord> {
    HistoryBlock::check(block).map(|_| ())
}

/// Passes the blocks of the next chunk to `on_block`. Returns whether another chunk follows.
pub(in crate::snapshot) fn read_blocks(chunks: &mut ChunkReader, on_block: OnBlock<'_>) -> Result<bool, Damage> {
    let start = chunks.at();
    let is_intact = match chunks.next(|_| Ok(())) {
        // Any other item would change the state's digest.
        Ok(ChunkContent::Auxiliary(items)) => items
            .try_for_each(
                |item| if HistoryBlock::has_tag_of(item) { on_block(item) } else { Err(BadRecord::Auxiliary) },
            )
            .is_ok(),
        Ok(ChunkContent::End { .. }) => {
            *chunks = chunks.beginning_at(chunks.at());
            return Ok(chunks.has_more());
        }
        Ok(ChunkContent::About(_) | ChunkContent::Records) => false,
        Err(OpenError::Damaged(damage)) => return Err(damage),
        Err(error) => return Err(Damage::at(chunks.name(), start, error.to_string())),
    };
    if is_intact { Ok(true) } else { Err(Damage::at(chunks.name(), start, NO_BLOCKS)) }
}

/// Reads one history file in steps. The first step opens the file.
pub(in crate::snapshot) struct HistoryReader {
    pub file: HistoryFile,
    chunks: Option<ChunkReader>,
}

impl HistoryReader {
    pub fn new(file: HistoryFile) -> HistoryReader {
        HistoryReader { file, chunks: None }
    }

    pub fn bytes_read(&self) -> u64 {
        self.chunks.as_ref().map_or(0, ChunkReader::at)
    }

    /// See [`read_blocks`].
    pub fn step(&mut self, disk: &dyn Disk, on_block: OnBlock<'_>) -> Result<bool, Damage> {
        let chunks = match &mut self.chunks {
            Some(chunks) => chunks,
            None => {
                let name = self.file.name();
                let opened = disk.open(&name).map_err(|error| Damage::new(&name, error.to_string()))?;
                self.chunks.insert(ChunkReader::new(opened, name, self.file.bytes).beginning_at(0))
            }
        };
        read_blocks(chunks, on_block)
    }
}

/// A history file that `raftkv inspect` has checked.
#[derive(Clone, Debug)]
pub struct ExaminedHistory {
    pub file: HistoryFile,
    pub damage: Option<Damage>,
}

impl ExaminedHistory {
    pub(crate) fn read(disk: &dyn Disk, file: HistoryFile) -> ExaminedHistory {
        let mut reader = HistoryReader::new(file);
        loop {
            match reader.step(disk, &mut check_block) {
                Ok(true) => {}
                end => return ExaminedHistory { file, damage: end.err() },
            }
        }
    }
}
