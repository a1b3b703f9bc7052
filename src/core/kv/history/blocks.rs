//! A queue of byte strings in large blocks. A string needs no allocation of its own, and whole blocks are freed. Pure.
//!
//! ```text
//! address   first_address   + BLOCK_BYTES    + 2 BLOCK_BYTES
//!           | full block    | full block     | open block ...
//! ```
//!
//! A string never spans two blocks. A clone shares the full blocks, which never change.

use std::collections::VecDeque;
use std::sync::Arc;

const BLOCK_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Blocks {
    full: VecDeque<Arc<Vec<u8>>>,
    open: Vec<u8>,
    /// The address of the first block.
    first_address: u64,
}

impl Blocks {
    /// The address of no string so far is greater, and the address of no later string is less.
    #[inline]
    pub fn end(&self) -> u64 {
        self.first_address + (self.full.len() * BLOCK_BYTES + self.open.len()) as u64
    }

    /// Appends the string that consists of both parts. It must be neither empty nor longer than a block. Returns its address.
    #[inline(always)]
    pub fn push(&mut self, first: &[u8], second: &[u8]) -> u64 {
        let bytes = first.len() + second.len();
        if self.open.len() + bytes > BLOCK_BYTES || self.open.capacity() < BLOCK_BYTES {
            self.reserve(bytes);
        }
        let address = self.end();
        self.open.extend_from_slice(first);
        self.open.extend_from_slice(second);
        address
    }

    #[cold]
    fn reserve(&mut self, bytes: usize) {
        if self.open.len() + bytes > BLOCK_BYTES {
            self.full.push_back(Arc::new(std::mem::take(&mut self.open)));
        }
        self.open.reserve_exact(BLOCK_BYTES - self.open.len());
    }

    #[inline]
    pub fn get(&self, address: u64, bytes: usize) -> &[u8] {
        let offset = (address - self.first_address) as usize;
        let block = self.full.get(offset / BLOCK_BYTES).map_or(&self.open, |full| full);
        &block[offset % BLOCK_BYTES..][..bytes]
    }

    /// Frees the full blocks that end before `address`.
    pub fn drop_before(&mut self, address: u64) {
        let blocks = self.full.len().min((address - self.first_address) as usize / BLOCK_BYTES);
        self.full.drain(..blocks);
        self.first_address += (blocks * BLOCK_BYTES) as u64;
    }

    #[cfg(test)]
    pub fn held_bytes(&self) -> usize {
        self.full.iter().map(|block| block.capacity()).sum::<usize>() + self.open.capacity()
    }
}
