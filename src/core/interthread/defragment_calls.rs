//! The operator's calls that free storage. An event loop adds a call, and consensus answers it.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raftkv_api::Error;

/// The calls of etcd's Defragment, numbered from 1. One reply serves all calls that wait.
#[derive(Debug, Default)]
pub struct DefragmentCalls {
    last: AtomicU64,
    last_replied: AtomicU64,
    /// The error in the last reply.
    error: Mutex<Option<Error>>,
}

impl DefragmentCalls {
    /// Returns the number of the new call. Consensus sees the call at its next tick.
    pub fn add(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// The last call, if it has no reply yet.
    #[inline]
    pub fn last_waiting(&self) -> Option<u64> {
        let last = self.last.load(Ordering::Relaxed);
        (last > self.last_replied.load(Ordering::Relaxed)).then_some(last)
    }

    /// Answers the calls up to `last`.
    pub fn reply(&self, last: u64, result: Result<(), Error>) {
        *self.error.lock() = result.err();
        self.last_replied.store(last, Ordering::Release);
    }

    /// `None`: the call still waits.
    pub fn result_of(&self, call: u64) -> Option<Result<(), Error>> {
        (self.last_replied.load(Ordering::Acquire) >= call).then(|| self.error.lock().clone().map_or(Ok(()), Err))
    }
}
