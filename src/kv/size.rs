//! Estimates the memory of a record. Pure.
//!
//! The allocator (mimalloc) rounds up each size to a quarter of a power of two. `raftkv manual limits` has the measured
//! error of the estimate.

/// The memory of the tree for each key. It was measured after puts in random order (see `tree`).
const TREE_BYTES: u64 = 22;
/// A record's reference count, length, revisions and version.
const HEADER_BYTES: u64 = 40;

/// The memory of a key with its value, in bytes.
pub fn record_bytes(key_bytes: usize, value_bytes: usize) -> u64 {
    allocation_bytes(key_bytes, value_bytes) + TREE_BYTES
}

/// The memory of a record outside the tree, in bytes.
pub fn allocation_bytes(key_bytes: usize, value_bytes: usize) -> u64 {
    let bytes = HEADER_BYTES + (key_bytes + value_bytes) as u64;
    bytes.next_multiple_of(1 << ((bytes - 1).ilog2() - 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_up_like_those_of_the_allocator() {
        let record = |bytes: u64| record_bytes(1, bytes as usize - 41) - TREE_BYTES;
        assert_eq!([41, 64, 65, 184, 192, 193].map(record), [48, 64, 80, 192, 192, 224]);
        assert_eq!([8192, 8193, 100_000, 1_000_000].map(record), [8192, 10_240, 114_688, 1_048_576]);
    }

    #[test]
    fn a_key_of_16_bytes_with_a_value_of_128_bytes_takes_what_was_measured() {
        assert_eq!(record_bytes(16, 128), 214);
    }
}
