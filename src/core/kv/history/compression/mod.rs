//! Keeps large past versions compressed, from `LEAN_STORAGE_LEVEL` on. Pure.
//!
//! A past version is nearly equal to its successor, so the history keeps only a *delta* against that successor. A read follows the
//! *chain* of deltas from a version that needs no successor. Trims drop the oldest versions first, so they never break a chain.
//!
//! ```text
//! version   29       30       31            32       33       34
//!           delta <- delta <- stand-alone   delta <- plain    current
//! ```
//!
//! Each node compresses at its own pace. The digest, [`History::bytes`](super::History::bytes) and `apply` do not depend on it.
//!
//! | file | content |
//! |---|---|
//! | `codec` | compresses one value against another |
//! | `buffer` | the compressed versions in memory |
//! | `chain` | the bound on a chain; reads a compressed version |
//! | `compressor` | chooses the next versions, and compresses them in steps |
//! | `tail` | compresses the remaining versions of a frozen copy, for the history files |
//! | `back_off` | skips values that are unlikely to shrink |
//! | `savings` | counts the saved memory |

mod back_off;
pub(crate) mod buffer;
pub(crate) mod chain;
mod codec;
pub(crate) mod compressor;
pub(super) mod savings;
pub(super) mod tail;

/// Shorter values stay plain. Their slot, key and numbers would take most of the gain.
pub(super) const COMPRESSED_VALUE_BYTES_MIN: usize = 1024;
