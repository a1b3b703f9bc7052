//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Most entries in one append message, whatever their size. Reached: the receiver closes and counts the link.
pub const APPEND_ENTRIES_MAX: usize = 64 * 1024;
