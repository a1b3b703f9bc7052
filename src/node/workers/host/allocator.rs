//! Asks the program's allocator to return its empty pages to the system. Runs on the background thread, or on its memory watchdog.
//!
//! Left alone, mimalloc returns such pages after 1 s, during some later allocation. That has two drawbacks:
//!
//! - It stalls the allocating thread. After a compaction of a million keys, consensus or a loop would pause for about 90 ms.
//! - A node that refuses writes for lack of memory allocates next to nothing, so it would go on refusing them after a delete.
//!
//! Only the program knows its allocator, so it supplies the function.

use std::sync::OnceLock;

static PURGE: OnceLock<fn()> = OnceLock::new();

/// The program calls this before it starts a node. Later calls have no effect.
pub fn set_allocator_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

pub(super) fn purge() {
    if let Some(purge) = PURGE.get() {
        purge();
    }
}
