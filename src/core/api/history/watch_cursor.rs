//! A watch as a series of polls. The line protocol, the HTTP port and the client share it.
//!
//! | last poll | its page | next poll |
//! |---|---|---|
//! | none | | a linearizable read |
//! | waited | shows no new revision | a linearizable read |
//! | any | any other | waits |
//! | any, in the client | an error | a linearizable read |
//! | a read, in a node | `no_leader` or `busy` | waits |
//!
//! A node that has stopped applying the log would answer waiting polls with empty pages for ever. The read exposes it.

use std::time::Duration;

use raftkv_base::Revision;

use crate::{ChangePage, Error, ErrorCode, Request, Watch, WatchPoll};

#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct WatchCursor {
    poll: WatchPoll,
    /// Whether the next poll may wait.
    waits: bool,
}

impl WatchCursor {
    pub fn new(watch: Watch) -> WatchCursor {
        WatchCursor { poll: WatchPoll::from_watch(watch), waits: false }
    }

    /// The next poll, which waits for `wait` at most.
    pub fn request(&self, wait: Duration) -> Request {
        let wait = if self.waits { wait } else { Duration::ZERO };
        Request::Changes(Box::new(WatchPoll { wait, ..self.poll.clone() }))
    }

    /// Moves past `page`, which a node has read at `revision`.
    pub fn advance(&mut self, revision: Revision, page: &ChangePage) {
        self.waits = !self.waits || self.poll.watch.from <= Some(revision);
        let next = page.next;
        #[cfg(feature = "mutants")]
        let next = mutant_repeat_last_revision(next);
        self.poll.watch.from = Some(next);
        self.poll.from_key = page.next_key.clone();
    }

    /// The next poll may reach another cluster, and only a read exposes that.
    pub fn confirm_next(&mut self) {
        self.waits = false;
    }

    /// Returns whether a watch that has begun goes on after `error`, on the same node. An election or a burst of requests can
    /// fail a read. A waiting poll fails only if the node stays without a leader.
    pub fn survive(&mut self, error: &Error) -> bool {
        matches!(error.code, ErrorCode::NoLeader | ErrorCode::Busy) && self.skip_confirmation()
    }

    /// Goes on without the answer to a read. Returns false if the last poll was no read.
    pub fn skip_confirmation(&mut self) -> bool {
        !std::mem::replace(&mut self.waits, true)
    }

    /// Whether the watcher may have a part of [`WatchCursor::next_revision`].
    pub fn is_within_revision(&self) -> bool {
        !self.poll.from_key.is_empty()
    }

    /// The first revision that is not complete yet. `None`: a watch from now has not begun.
    pub fn next_revision(&self) -> Option<Revision> {
        self.poll.watch.from
    }

    pub fn held_bytes(&self) -> usize {
        size_of::<WatchCursor>() + self.poll.watch.range.bytes() + self.poll.from_key.len()
    }
}

/// A planted bug: the watch gets its last changes twice.
#[cfg(feature = "mutants")]
fn mutant_repeat_last_revision(next: Revision) -> Revision {
    use raftkv_base::guard::{Guard, mutant};

    if mutant(Guard::WatchResumesAfterLast) { next.prev() } else { next }
}
