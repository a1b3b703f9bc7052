//! Asks the program's allocator to return its empty pages to the system. Runs on the background thread.
//!
//! Left alone, mimalloc returns such pages after 1 s, during some later allocation. That has two drawbacks:
//!
//! - It stalls the allocating thread. After a compaction of a million keys, consensus or a loop would pause for about 90 ms.
//! - A node that refuses writes for lack of memory allocates next to nothing, so it would go on refusing them after a delete.
//!
//! Large values can leave 30 MiB of empty pages within 200 ms, while this thread waits for the disk. So near the node's limit, the
//! allocator must return each page promptly.
//!
//! Only the program knows its allocator, so it supplies the functions.

use std::sync::OnceLock;

/// When the allocator returns an empty page between two purges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeMode {
    Delayed,
    Prompt,
}

static PURGE: OnceLock<fn()> = OnceLock::new();
static SET_MODE: OnceLock<fn(PurgeMode)> = OnceLock::new();

/// The program calls this before it starts a node. Later calls have no effect.
pub fn set_allocator_purge(purge: fn()) {
    PURGE.get_or_init(|| purge);
}

/// See [`set_allocator_purge`].
pub fn set_allocator_mode_switch(set_mode: fn(PurgeMode)) {
    SET_MODE.get_or_init(|| set_mode);
}

pub(super) fn purge(next_mode: PurgeMode) {
    if let Some(purge) = PURGE.get() {
        purge();
    }
    if let Some(set_mode) = SET_MODE.get() {
        set_mode(next_mode);
    }
}
