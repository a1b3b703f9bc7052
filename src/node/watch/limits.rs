//! The released limits that only this crate enforces. `src/limits.rs` includes this file, so it may use only the crate
//! `base`.

use raftkv_base::limits::CHANGE_PAGE_BYTES_MAX;

/// The memory of the pages that equal polls share. At this limit, the next batch drops all pages, and later polls
/// search again.
pub const SHARED_PAGES_BYTES_MAX: usize = 4 * CHANGE_PAGE_BYTES_MAX;
