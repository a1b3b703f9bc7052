//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Longest name of a lock or an election. A longer name is refused with `bad_arguments`.
pub const LOCK_NAME_BYTES_MAX: usize = 1024;
