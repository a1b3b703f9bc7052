//! Only this crate enforces the limits in this file. Released versions have exported them.
//!
//! The crate `raftkv` also compiles this file, as a part of `src/limits.rs`. So this file may import only from the
//! crate `base`.

/// Longest name of a lock or an election. A longer name is refused with `bad_arguments`.
pub const LOCK_NAME_BYTES_MAX: usize = 1024;
