//! Stores equal unsent output of many clients once. The event loops of a port share one pool.
//!
//! One put of a large value gives each of its watchers nearly the same bytes, in any protocol. With a copy for each, a few slow
//! watchers would fill the memory for replies, and hold up all others. So output that must wait moves into *blocks*, which the
//! pool finds by their content.
//!
//! The blocks are cut from the end of the output. Two messages with the same value differ in their heads, which hold ids and
//! revisions of varying length.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};

use bytes::BytesMut;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use raftkv_base::lowered;

const BLOCK_BYTES: usize = 8 * 1024;
/// Less output stays in its buffer.
const SHARED_BYTES_MIN: usize = 2 * BLOCK_BYTES;
/// The end of the output stays in its buffer. So that buffer is empty only when all output is sent.
const TAIL_BYTES: usize = 64;

/// The shared state of all replies of one port.
#[derive(Clone, Debug, Default)]
pub struct OutputPool(Arc<PoolState>);

#[derive(Debug, Default)]
struct PoolState {
    by_hash: Mutex<BTreeMap<u64, Weak<OutputBlock>>>,
    bytes: AtomicUsize,
    waits: AtomicU64,
}

#[derive(Debug)]
struct OutputBlock {
    content: Box<[u8]>,
    hash: u64,
    pool: OutputPool,
}

impl OutputPool {
    /// The memory of all blocks.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.0.bytes.load(Relaxed)
    }

    /// Notes that a reply waits for memory, or that the node waits for borrowed memory. While this count rises, the loops
    /// close stalled readers.
    pub fn count_wait(&self) {
        self.0.waits.fetch_add(1, Relaxed);
    }

    pub fn waits(&self) -> u64 {
        self.0.waits.load(Relaxed)
    }

    fn block_of(&self, content: &[u8]) -> Arc<OutputBlock> {
        let hash = xxh3_64(content);
        // Dropping a block takes the lock, so release the lock before the comparison.
        let known = self.0.by_hash.lock().get(&hash).and_then(Weak::upgrade);
        if let Some(block) = known.filter(|block| *block.content == *content) {
            return block;
        }
        let block = Arc::new(OutputBlock { content: content.into(), hash, pool: self.clone() });
        self.0.bytes.fetch_add(content.len(), Relaxed);
        self.0.by_hash.lock().insert(hash, Arc::downgrade(&block));
        block
    }
}

impl Drop for OutputBlock {
    fn drop(&mut self) {
        self.pool.0.bytes.fetch_sub(self.content.len(), Relaxed);
        let mut by_hash = self.pool.0.by_hash.lock();
        // Another block with this hash may have taken the entry.
        if by_hash.get(&self.hash).is_some_and(|listed| listed.strong_count() == 0) {
            by_hash.remove(&self.hash);
        }
    }
}

/// The output of one connection or stream that lies in the pool. It must be sent before the bytes in the output buffer.
#[derive(Debug, Default)]
pub struct SharedOutput {
    blocks: VecDeque<Arc<OutputBlock>>,
    /// The sent part of the first block.
    sent_bytes: usize,
    /// The total length of `blocks`, minus `sent_bytes`.
    unsent_bytes: usize,
}

impl SharedOutput {
    #[inline]
    pub fn len(&self) -> usize {
        self.unsent_bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.unsent_bytes == 0
    }

    /// Moves a large `output` into the pool, except for its last bytes. It frees the buffer's spare capacity in any case.
    pub fn take_from(&mut self, output: &mut BytesMut, pool: &OutputPool) {
        let moved_bytes = if output.len() >= lowered!(SHARED_BYTES_MIN) { output.len() - TAIL_BYTES } else { 0 };
        let (moved, tail) = output.split_at(moved_bytes);
        self.blocks.extend(moved.rchunks(BLOCK_BYTES).rev().map(|content| pool.block_of(content)));
        self.unsent_bytes += moved_bytes;
        *output = BytesMut::from(tail);
    }

    /// The unsent bytes in their order.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(self.sent_bytes).chain(std::iter::repeat(0));
        self.blocks.iter().zip(starts).map(|(block, start)| &block.content[start..])
    }

    /// A copy of the first unsent bytes.
    pub fn copy_front(&self, bytes_max: usize) -> BytesMut {
        let bytes = self.unsent_bytes.min(bytes_max);
        let mut copy = BytesMut::with_capacity(bytes);
        for slice in self.slices() {
            copy.extend_from_slice(&slice[..slice.len().min(bytes - copy.len())]);
            if copy.len() == bytes {
                break;
            }
        }
        copy
    }

    /// Drops the first `bytes`, which have been sent.
    pub fn advance(&mut self, bytes: usize) {
        self.unsent_bytes -= bytes;
        self.sent_bytes += bytes;
        while let Some(block) = self.blocks.pop_front_if(|block| block.content.len() <= self.sent_bytes) {
            self.sent_bytes -= block.content.len();
        }
        if self.blocks.is_empty() {
            self.blocks = VecDeque::new();
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl OutputPool {
    pub(crate) fn check_idle(&self) {
        assert_eq!((self.bytes(), self.0.by_hash.lock().len()), (0, 0), "the bytes and the blocks of an idle pool");
    }
}

#[cfg(any(test, feature = "mutants"))]
impl SharedOutput {
    pub(crate) fn check_invariants(&self) {
        let (sent_bytes, first_bytes) = (self.sent_bytes, self.blocks.front().map_or(0, |block| block.content.len()));
        assert!(sent_bytes == 0 || sent_bytes < first_bytes, "{sent_bytes} bytes are sent of a block of {first_bytes}");
        assert_eq!(self.unsent_bytes, self.slices().map(<[u8]>::len).sum::<usize>(), "the unsent shared output");
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn messages_with_different_heads_share_their_value_and_each_comes_out_unchanged() {
        let mut random = Random::new(1);
        let value = Vec::from_iter((0..300_000).map(|_| random.below(256) as u8));
        let pool = OutputPool::default();
        let outputs = [1, 20, 9000].map(|head_bytes| {
            let message = [&vec![7; head_bytes][..], &value].concat();
            let (mut shared, mut tail) = (SharedOutput::default(), BytesMut::from(&message[..]));
            shared.take_from(&mut tail, &pool);
            (message, shared, tail)
        });
        assert!((value.len()..value.len() + 4 * BLOCK_BYTES).contains(&pool.bytes()), "{}", pool.bytes());
        for (message, mut shared, tail) in outputs {
            let mut sent = Vec::new();
            while !shared.is_empty() {
                let part = shared.copy_front(random.below(20_000) as usize);
                shared.advance(part.len());
                sent.extend(part);
            }
            sent.extend(tail);
            assert!(sent == message);
        }
        assert_eq!((pool.bytes(), pool.0.by_hash.lock().len()), (0, 0));
    }
}
