//! Counts the bytes on the sockets of all event loops in this process.
//!
//! Leader placement, which moves the leadership to a faster node, needs the rate of this traffic. The rate shows
//! whether a network link is slow in itself or only saturated.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

/// A loop adds to `TOTAL_BYTES` only in steps of this size, so that the loops seldom contend for that cache line.
const STEP_BYTES: usize = 16 * 1024;

static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static PENDING_BYTES: Cell<usize> = const { Cell::new(0) };
}

#[inline]
pub(crate) fn count(bytes: usize) {
    let pending = PENDING_BYTES.get() + bytes;
    if pending < STEP_BYTES {
        PENDING_BYTES.set(pending);
    } else {
        PENDING_BYTES.set(0);
        TOTAL_BYTES.fetch_add(pending as u64, Ordering::Relaxed);
    }
}

/// The bytes that were read and written since the start of the process.
pub fn total_bytes() -> u64 {
    TOTAL_BYTES.load(Ordering::Relaxed)
}
