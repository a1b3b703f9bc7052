//! Writes the chunks of a state that is not in memory. The caller passes all records in order, and then the auxiliary state.

use std::io::{self, Write};

use raftkv_api::RecordParts;

use super::format::{CHUNK_HEADER_BYTES, ChunkKind, ITEM_HEADER_BYTES, put_item, put_record, record_bytes, seal_chunk};
use crate::limits::SNAPSHOT_CHUNK_BYTES;

/// Writes every chunk except the first one. The first chunk holds the digest, which the caller knows only at the end.
pub struct ChunkSink<W> {
    output: W,
    /// The unfinished chunk, with its kind and its number.
    chunk: Vec<u8>,
    kind: ChunkKind,
    number: u32,
    records: u64,
}

impl<W: Write> ChunkSink<W> {
    pub fn new(output: W) -> ChunkSink<W> {
        ChunkSink::after(output, 1, 0)
    }

    /// Continues a state that has this many `chunks` and `records` already.
    pub fn after(output: W, chunks: u32, records: u64) -> ChunkSink<W> {
        ChunkSink { output, chunk: vec![0; CHUNK_HEADER_BYTES], kind: ChunkKind::Records, number: chunks, records }
    }

    pub fn add_record(&mut self, record: RecordParts<'_>) -> io::Result<()> {
        self.ensure_capacity(ChunkKind::Records, record_bytes(record))?;
        put_record(&mut self.chunk, record);
        self.records += 1;
        Ok(())
    }

    pub fn add_item(&mut self, item: &[u8]) -> io::Result<()> {
        self.ensure_capacity(ChunkKind::Auxiliary, ITEM_HEADER_BYTES + item.len())?;
        put_item(&mut self.chunk, item);
        Ok(())
    }

    /// Writes the last chunk, and returns the output.
    pub fn finish(mut self) -> io::Result<W> {
        self.ensure_capacity(ChunkKind::End, size_of::<u64>())?;
        self.chunk.extend_from_slice(&self.records.to_be_bytes());
        self.write_chunk()?;
        Ok(self.output)
    }

    fn ensure_capacity(&mut self, kind: ChunkKind, bytes: usize) -> io::Result<()> {
        let is_empty = self.chunk.len() == CHUNK_HEADER_BYTES;
        let fits = is_empty || (kind == self.kind && self.chunk.len() + bytes <= SNAPSHOT_CHUNK_BYTES);
        if !fits {
            self.write_chunk()?;
        }
        self.kind = kind;
        Ok(())
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        seal_chunk(&mut self.chunk, self.kind, self.number);
        self.output.write_all(&self.chunk)?;
        self.chunk.truncate(CHUNK_HEADER_BYTES);
        self.number += 1;
        Ok(())
    }
}
