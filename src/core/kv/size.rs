//! Estimates the memory of a key with its value. Pure. `raftkv manual sizing` gives a margin for its error.

use raftkv_api::record::allocation_bytes;

/// The memory of the tree for each key, after puts in random order (see `tree`).
const TREE_BYTES: u64 = 22;

/// The memory of a key with its value, in bytes.
#[inline]
pub fn record_bytes(key_bytes: usize, value_bytes: usize) -> u64 {
    allocation_bytes(key_bytes, value_bytes) + TREE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_16_bytes_with_a_value_of_128_bytes_takes_214_bytes() {
        assert_eq!(record_bytes(16, 128), 214);
    }
}
