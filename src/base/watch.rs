//! Watches, and the changes that they deliver.
//!
//! A watch is a series of *polls*. Each poll asks for the changes from a place in the history, and its answer names the next
//! place. So only the watcher knows how far it has come, and any node can answer the next poll.

use std::time::Duration;

use bytes::Bytes;

use super::limits::FOUND_OVERHEAD_BYTES;
use super::{Found, KeyRange, LeaseId, Revision};

/// Selects the changes that a watcher gets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watch {
    pub range: KeyRange,
    /// The first revision to deliver. `None`: the next revision, as the leader confirms it.
    pub from: Option<Revision>,
    /// Whether each change comes with [`Change::previous`].
    pub with_previous: bool,
}

impl Watch {
    #[doc(hidden)]
    pub fn new(range: KeyRange, from: Option<Revision>, with_previous: bool) -> Watch {
        Watch { range, from, with_previous }
    }

    pub fn key(key: impl AsRef<[u8]>) -> Watch {
        Watch::range(KeyRange::key(key))
    }

    pub fn prefix(prefix: impl AsRef<[u8]>) -> Watch {
        Watch::range(KeyRange::prefix(prefix))
    }

    pub fn range(range: KeyRange) -> Watch {
        Watch { range, ..Watch::default() }
    }

    /// Begins with the changes of `revision`.
    pub fn from_revision(self, revision: Revision) -> Watch {
        Watch { from: Some(revision), ..self }
    }

    pub fn with_previous(self) -> Watch {
        Watch { with_previous: true, ..self }
    }
}

/// The change of one key by one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    pub revision: Revision,
    pub key: Bytes,
    /// `None`: the key was deleted, or has expired.
    pub current: Option<Found>,
    /// `None`: the key was absent before, or the watch does not ask for previous values.
    pub previous: Option<Found>,
    /// The lease of `current`, if the poll asks for it, and if no later change has replaced that version.
    #[doc(hidden)]
    pub lease: Option<LeaseId>,
}

impl Change {
    pub fn new(revision: Revision, key: Bytes, current: Option<Found>, previous: Option<Found>) -> Change {
        Change { revision, key, current, previous, lease: None }
    }

    /// The most bytes that the change takes in an answer.
    #[doc(hidden)]
    pub fn cost_bytes(&self) -> usize {
        let values: usize = self.current.iter().chain(&self.previous).map(Found::cost_bytes).sum();
        self.key.len() + values + FOUND_OVERHEAD_BYTES
    }
}

/// One request of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchPoll {
    pub watch: Watch,
    /// Leaves out the lesser keys of the first revision: see [`ChangePage::next_key`].
    pub from_key: Bytes,
    /// How long the node may wait for a change. A further request on the connection ends the wait.
    pub wait: Duration,
    #[doc(hidden)]
    pub with_leases: bool,
    /// The page has no changes, and ends before the first one. Such a poll never leaves its node: the poller reads the history
    /// itself.
    #[doc(hidden)]
    pub only_signals: bool,
}

impl WatchPoll {
    /// The same poll with another [`WatchPoll::wait`].
    #[doc(hidden)]
    pub fn waiting(self, wait: Duration) -> WatchPoll {
        WatchPoll { wait, ..self }
    }

    /// A poll that waits for the first change of `range` from revision `from` on. See [`WatchPoll::only_signals`].
    #[doc(hidden)]
    pub fn signal(range: KeyRange, from: Revision, wait: Duration) -> WatchPoll {
        WatchPoll { watch: Watch::new(range, Some(from), false), wait, only_signals: true, ..WatchPoll::default() }
    }

    /// Whether the node answers from its own state, and waits for a change. Any other poll is a linearizable read.
    pub fn waits(&self) -> bool {
        self.watch.from.is_some() && !self.wait.is_zero()
    }
}

/// The answer to a poll. It may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangePage {
    /// In the order of their revisions, and within a revision in the order of their keys.
    pub changes: Vec<Change>,
    /// The next poll begins with this revision.
    pub next: Revision,
    /// Usually empty. Otherwise the revision `next` is too large for one page, and continues with this key.
    pub next_key: Bytes,
}

impl ChangePage {
    #[doc(hidden)]
    pub fn new(changes: Vec<Change>, next: Revision, next_key: Bytes) -> ChangePage {
        ChangePage { changes, next, next_key }
    }
}
