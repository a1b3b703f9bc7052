//! Watches, and the changes that they deliver.
//!
//! A watch is a series of *polls*. Each poll asks for the changes from a position in the history, and its answer names the next
//! position. So only the watcher knows how far it has come, and any node can answer the next poll.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::limits::FOUND_OVERHEAD_BYTES;
use raftkv_base::{LeaseId, Revision};

use super::page_encodings::EncodingsLink;
use crate::Error;
use crate::{Found, KeyRange};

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

    /// Begins with the changes of `revision`. A revision beyond the store's next one gets `revision_compacted`.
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
    /// Only a change in the ranges that this set has registered in the node ends the wait. The poll's range surrounds them.
    #[doc(hidden)]
    pub set: Option<SetId>,
}

impl WatchPoll {
    /// A poll that does not wait.
    #[doc(hidden)]
    pub fn from_watch(watch: Watch) -> WatchPoll {
        WatchPoll { watch, ..WatchPoll::default() }
    }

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

    /// Only etcd's calls ask for signals, or in older nodes for leases.
    #[doc(hidden)]
    pub fn is_for_etcd(&self) -> bool {
        self.only_signals || self.with_leases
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
    pub(crate) encodings: EncodingsLink,
}

impl ChangePage {
    #[doc(hidden)]
    pub fn new(changes: Vec<Change>, next: Revision, next_key: Bytes) -> ChangePage {
        ChangePage { changes, next, next_key, encodings: EncodingsLink::default() }
    }
}

/// Names a set of watches within its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub struct SetId(pub u64);

/// One request for the set of watches that a node keeps for this connection. `proto/raftkv.proto` has the rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct WatchSetCall {
    /// How many requests of this set have succeeded. 0 begins a new set.
    pub number: u64,
    /// Each with the id that the client has chosen.
    pub add: Vec<(u64, Watch)>,
    pub remove: Vec<u64>,
    pub wait: Duration,
}

impl WatchSetCall {
    /// Whether the call asks for events. Any other call changes the set, and is confirmed like a read.
    pub fn is_poll(&self) -> bool {
        self.number > 0 && self.add.is_empty() && self.remove.is_empty()
    }

    pub fn memory_bytes(&self) -> usize {
        let ranges: usize = self.add.iter().map(|(_, watch)| watch.range.bytes()).sum();
        ranges + size_of_val(&self.add[..]) + size_of_val(&self.remove[..])
    }
}

/// The answer to a [`WatchSetCall`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct WatchSetPage {
    /// Each change once, with the ids of its watches.
    pub events: Vec<(Change, Vec<u64>)>,
    /// The last revision goes on in the next page.
    pub is_unfinished: bool,
    /// All watches have all their changes up to this revision. Zero: some watches lag.
    pub complete: Revision,
    pub ended: Vec<(u64, Error)>,
}

impl WatchSetPage {
    pub fn cost_bytes(&self) -> usize {
        let events = self.events.iter().map(|(change, ids)| change.cost_bytes() + size_of_val(&ids[..]));
        events.chain(self.ended.iter().map(|(_, error)| error.message.len())).sum::<usize>()
            + size_of_val(&self.events[..])
    }
}
