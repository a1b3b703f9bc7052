//! The limits that only this crate enforces, and that released versions have exported.
//!
//! The crate `raftkv` also compiles this file, as a part of `src/limits.rs`. So this file may import only from the
//! crate `base`.

use raftkv_base::limits::CHANGE_PAGE_BYTES_MAX;

/// Watchers that ask for the same changes share one page of events. This constant limits the memory of all shared pages
/// in one watch engine. At the limit, the engine drops these pages, and later requests search the history again.
pub const SHARED_PAGES_BYTES_MAX: usize = 4 * CHANGE_PAGE_BYTES_MAX;
