//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate `base`.

/// Most past versions that one trim drops, apart from the rest of their last revision. Reached: another trim follows.
pub const TRIM_VERSIONS_MAX: usize = 8192;
/// One step of a defragmentation moves at most this many records, or values of this size and one more. Reads wait meanwhile.
pub const DEFRAGMENTATION_STEP_RECORDS: usize = 128;
pub const DEFRAGMENTATION_STEP_BYTES: usize = 128 * 1024;
