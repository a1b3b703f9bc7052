//! The table of the polls in one engine. Each address has at most one poll that may wait.
//!
//! | poll | event | next state |
//! |---|---|---|
//! | new | | due |
//! | due | the history has an answer, or the wait is over | removed |
//! | due | the history has no change for it | parked |
//! | parked | its set gets a signal | due |
//! | parked | its wait is over | parked and due |
//!
//! A poll whose wait is over stays parked until its search. So it still learns up to which revision its set has had no change.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::{Request, SetId, WatchPoll, WatchSetCall};
use raftkv_base::Moment;
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_kv::View;

use crate::shared_pages::PageNumber;
use crate::work_queue::WorkQueue;

/// A place in the table.
pub type PollId = u32;

#[derive(Debug)]
pub enum PollKind {
    /// For a single watch, with the number of the last shared page at its arrival.
    Single(Box<WatchPoll>, PageNumber),
    /// For the set of its connection.
    ConnectionSet(Box<WatchSetCall>),
    /// For a set whose owner reads the history itself.
    Signal(Box<WatchPoll>),
}

impl PollKind {
    pub fn into_request(self) -> Request {
        match self {
            PollKind::Single(poll, _) | PollKind::Signal(poll) => Request::Changes(poll),
            PollKind::ConnectionSet(call) => Request::WatchSet(call),
        }
    }
}

#[derive(Debug)]
pub struct Poll {
    pub origin: Origin,
    pub kind: PollKind,
    pub set: SetId,
    /// `None`: the wait is over.
    until: Option<Moment>,
    is_parked: bool,
    has_waited: bool,
}

impl Poll {
    pub fn may_wait(&self) -> bool {
        self.until.is_some()
    }

    pub fn has_waited(&self) -> bool {
        self.has_waited
    }
}

#[derive(Debug, Default)]
pub struct Polls {
    places: Vec<Option<Poll>>,
    free: Vec<PollId>,
    due: WorkQueue<PollId>,
    parked: BTreeSet<(SetId, PollId)>,
    /// The polls that may wait, by their address and by their deadline.
    waiting: BTreeMap<ReplyAddress, PollId>,
    deadlines: BTreeSet<(Moment, PollId)>,
}

impl Polls {
    pub fn is_empty(&self) -> bool {
        self.free.len() == self.places.len()
    }

    #[inline]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    pub fn get_mut(&mut self, id: PollId) -> &mut Poll {
        self.places[id as usize].as_mut().expect("no list names a removed poll")
    }

    /// Ends the wait of an earlier poll with the same address.
    pub fn add(&mut self, origin: Origin, kind: PollKind, set: SetId, until: Moment) {
        let id = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            (self.places.len() - 1) as PollId
        });
        let poll = Poll { origin, kind, set, until: Some(until), is_parked: false, has_waited: false };
        self.places[id as usize] = Some(poll);
        if let Some(earlier) = self.waiting.insert(origin.address, id) {
            self.end(earlier);
        }
        self.deadlines.insert((until, id));
        self.due.push(id);
    }

    /// The poll is neither due nor parked.
    pub fn remove(&mut self, id: PollId) -> Poll {
        let poll = self.places[id as usize].take().expect("a poll is removed once");
        self.free.push(id);
        if let Some(until) = poll.until {
            self.waiting.remove(&poll.origin.address);
            self.deadlines.remove(&(until, id));
        }
        poll
    }

    /// See [`WorkQueue::begin_batch`].
    pub fn begin_batch(&mut self, polls_max: usize, view: View<'_>) {
        self.due.begin_batch(polls_max, view, |id| {
            self.places[*id as usize].as_ref().expect("no list names a removed poll").origin.requester
        });
    }

    /// Counts the cost of the poll that [`Polls::next_due`] has just returned.
    pub fn charge(&mut self, cost_bytes: usize) {
        self.due.charge(cost_bytes);
    }

    /// Returns the next due poll, and whether it was still parked. The caller parks or removes it.
    pub fn next_due(&mut self) -> Option<(PollId, bool)> {
        let id = self.due.pop()?;
        let poll = self.get_mut(id);
        let set = poll.set;
        let was_parked = std::mem::take(&mut poll.is_parked);
        if was_parked {
            self.parked.remove(&(set, id));
        }
        Some((id, was_parked))
    }

    /// Removes the due polls whose wait is over. The others keep their order.
    pub fn take_ended(&mut self) -> Vec<Poll> {
        let mut ended = Vec::new();
        for _ in 0..self.due.len() {
            let (id, _) = self.next_due().expect("the loop has counted them");
            if self.get_mut(id).may_wait() {
                self.due.push(id);
            } else {
                ended.push(self.remove(id));
            }
        }
        ended
    }

    /// The poll may wait.
    pub fn park(&mut self, id: PollId) {
        let poll = self.get_mut(id);
        poll.is_parked = true;
        poll.has_waited = true;
        let set = poll.set;
        self.parked.insert((set, id));
    }

    /// Makes the parked polls of `set` due, and passes each to `woken`.
    pub fn wake(&mut self, set: SetId, mut woken: impl FnMut(&mut Poll)) {
        for (_, id) in self.parked.extract_if((set, 0)..=(set, PollId::MAX), |_| true) {
            let poll = self.places[id as usize].as_mut().expect("no list names a removed poll");
            poll.is_parked = false;
            if poll.may_wait() {
                self.due.push(id);
            }
            woken(poll);
        }
    }

    pub fn end_wait(&mut self, address: ReplyAddress) {
        if let Some(id) = self.waiting.remove(&address) {
            self.end(id);
        }
    }

    pub fn end_overdue(&mut self, now: Moment) {
        while let Some(&(_, id)) = self.deadlines.first().filter(|(until, _)| *until <= now) {
            let address = self.get_mut(id).origin.address;
            self.end_wait(address);
        }
    }

    pub fn end_all_waits(&mut self) {
        std::mem::take(&mut self.waiting).into_values().for_each(|id| self.end(id));
    }

    /// The caller has removed the poll from `waiting`.
    fn end(&mut self, id: PollId) {
        let poll = self.get_mut(id);
        let until = poll.until.take().expect("the poll was waiting");
        if poll.is_parked {
            self.due.push(id);
        }
        self.deadlines.remove(&(until, id));
    }
}
