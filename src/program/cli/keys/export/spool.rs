//! Keeps the keys and values of an export until their TTLs are known.
//!
//! The first blocks stay in memory. The others wait in a temporary file without a name.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Buf;

use crate::backup::file::Refusal;

/// A smaller export needs no temporary file.
const MEMORY_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// A queue of blocks. In a block, each key and each value follows its length.
#[derive(Default)]
pub struct Spool {
    open_block: Vec<u8>,
    blocks: VecDeque<SpooledBlock>,
    /// The size of all ended blocks.
    bytes: u64,
    file: Option<File>,
    file_bytes: u64,
}

enum SpooledBlock {
    InMemory(Vec<u8>),
    InFile { offset: u64, bytes: usize },
}

impl Spool {
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.open_block.extend_from_slice(&(part.len() as u32).to_ne_bytes());
            self.open_block.extend_from_slice(part);
        }
    }

    /// Queues the pairs since the last call as one block.
    pub fn end_block(&mut self) -> Result<(), Refusal> {
        let bytes = self.open_block.len();
        self.bytes += bytes as u64;
        if self.bytes <= MEMORY_BYTES_MAX {
            let block = std::mem::replace(&mut self.open_block, Vec::with_capacity(bytes));
            self.blocks.push_back(SpooledBlock::InMemory(block));
        } else {
            let file = self.file.take().map_or_else(tempfile::tempfile, Ok).map_err(refusal)?;
            self.file.insert(file).write_all_at(&self.open_block, self.file_bytes).map_err(refusal)?;
            self.blocks.push_back(SpooledBlock::InFile { offset: self.file_bytes, bytes });
            self.file_bytes += bytes as u64;
        }
        self.open_block.clear();
        Ok(())
    }

    /// Passes each pair of the oldest block to `take`. Returns false if no block is left.
    pub fn take_block(&mut self, mut take: impl FnMut(&[u8], &[u8])) -> Result<bool, Refusal> {
        let block = match self.blocks.pop_front() {
            None => return Ok(false),
            Some(SpooledBlock::InMemory(block)) => block,
            Some(SpooledBlock::InFile { offset, bytes }) => {
                let mut block = vec![0; bytes];
                let file = self.file.as_ref().expect("the block was written to the file");
                file.read_exact_at(&mut block, offset).map_err(refusal)?;
                block
            }
        };
        let mut rest = block.as_slice();
        while !rest.is_empty() {
            take(take_part(&mut rest), take_part(&mut rest));
        }
        Ok(true)
    }
}

fn take_part<'a>(block: &mut &'a [u8]) -> &'a [u8] {
    let bytes = block.get_u32_ne() as usize;
    block.split_off(..bytes).expect("a block holds whole pairs")
}

fn refusal(error: io::Error) -> Refusal {
    let message = format!(
        "the export's temporary file in {}: {error}; set TMPDIR to a folder with space for all exported keys",
        std::env::temp_dir().display()
    );
    Refusal { code: "output", message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_come_back_in_their_order_from_the_memory_and_from_the_file() {
        let value_of = |key: u8| vec![key; usize::from(key % 3) * 1024 * 1024];
        let mut spool = Spool::default();
        for key in 0..40 {
            spool.add(&[key], &value_of(key));
            assert!(key % 2 == 0 || spool.end_block().is_ok());
        }
        assert!(spool.file_bytes > 0);
        let mut keys = Vec::new();
        let mut take = |key: &[u8], value: &[u8]| keys.push((key[0], value == value_of(key[0])));
        while matches!(spool.take_block(&mut take), Ok(true)) {}
        assert_eq!(keys, Vec::from_iter((0..40).map(|key| (key, true))));
    }
}
