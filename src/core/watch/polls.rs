//! The table of the open polls in one watch engine. A *poll* is one request of a watch. It waits until a key changes in
//! its *set* of key ranges, or until its deadline. The engine learns of such a change by a *signal*.
//!
//! A *due* poll waits in the fair queue for its next search of the history. A *parked* poll waits for a signal, or for
//! the end of its wait.
//!
//! | poll | event | next state |
//! |---|---|---|
//! | new | | due |
//! | due | the search finds events, or the wait is over | removed, and answered |
//! | due | the search finds no event | parked |
//! | due | the page is large, and memory is short | postponed |
//! | postponed | there is memory, or the wait is over | due |
//! | parked | its set gets a signal | due |
//! | parked | its wait is over | both parked and due |
//!
//! In the last row, the poll stays parked so that it still gets signals until its search. If no signal has come by
//! then, the poll has missed no change. The engine then moves the poll's start to the present revision.
//!
//! Each reply address, such as a connection, has at most one poll that may wait. A new poll ends the wait of the
//! earlier poll.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::{Request, SetId, WatchPoll, WatchSetCall};
use raftkv_base::Moment;
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_kv::View;

use crate::shared_pages::PageNumber;
use crate::work_queue::WorkQueue;

/// The number of a slot in the table.
pub type PollId = u32;

#[derive(Debug)]
pub enum PollKind {
    /// The poll of a single watch. Equal polls share their pages of events (`shared_pages.rs`). `arrival` is the number
    /// of the newest shared page at the time when the poll arrived.
    Single { request: Box<WatchPoll>, arrival: PageNumber },
    /// The poll of a connection's set.
    ConnectionSet(Box<WatchSetCall>),
    /// The poll of a Watch stream of etcd. It only waits for a change, because the stream reads the history itself.
    Signal(Box<WatchPoll>),
}

impl PollKind {
    pub fn into_request(self) -> Request {
        match self {
            PollKind::Single { request, .. } | PollKind::Signal(request) => Request::Changes(request),
            PollKind::ConnectionSet(call) => Request::WatchSet(call),
        }
    }
}

#[derive(Debug)]
pub struct Poll {
    pub origin: Origin,
    pub kind: PollKind,
    pub set: SetId,
    /// The deadline of the wait. It is `None` once the wait is over.
    until: Option<Moment>,
    parking: Parking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parking {
    NeverParked,
    Parked,
    Woken,
    /// The poll has events, and waits for memory with this number in line.
    Postponed(u64),
}

/// A poll that [`Polls::next_due`] has taken from the fair queue.
pub struct DuePoll {
    pub id: PollId,
    /// Whether the poll was parked until now. If so, its set has got no signal.
    pub was_parked: bool,
}

impl Poll {
    pub fn may_wait(&self) -> bool {
        self.until.is_some()
    }

    pub fn has_waited(&self) -> bool {
        self.parking != Parking::NeverParked
    }
}

#[derive(Debug, Default)]
pub struct Polls {
    slots: Vec<Option<Poll>>,
    free_slots: Vec<PollId>,
    due: WorkQueue<PollId>,
    parked: BTreeSet<(SetId, PollId)>,
    /// The polls whose wait is not over, by their address.
    waiting: BTreeMap<ReplyAddress, PollId>,
    /// The polls whose wait is not over, by their deadline.
    deadlines: BTreeSet<(Moment, PollId)>,
    /// The polls that wait for memory, by their numbers in line.
    postponed: BTreeMap<u64, PollId>,
}

impl Polls {
    pub fn is_empty(&self) -> bool {
        self.free_slots.len() == self.slots.len()
    }

    #[inline]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    pub fn get_mut(&mut self, id: PollId) -> &mut Poll {
        self.slots[id as usize].as_mut().expect("no list names a removed poll")
    }

    /// Adds a due poll, and ends the wait of an earlier poll with the same address.
    pub fn add(&mut self, origin: Origin, kind: PollKind, set: SetId, until: Moment) {
        let id = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            (self.slots.len() - 1) as PollId
        });
        let poll = Poll { origin, kind, set, until: Some(until), parking: Parking::NeverParked };
        self.slots[id as usize] = Some(poll);
        if let Some(earlier) = self.waiting.insert(origin.address, id) {
            self.end(earlier);
        }
        self.deadlines.insert((until, id));
        self.due.push(id);
    }

    /// Removes a poll that [`Polls::next_due`] has returned.
    pub fn remove(&mut self, id: PollId) -> Poll {
        let poll = self.slots[id as usize].take().expect("a poll is removed once");
        self.free_slots.push(id);
        if let Some(until) = poll.until {
            self.waiting.remove(&poll.origin.address);
            self.deadlines.remove(&(until, id));
        }
        poll
    }

    /// See [`WorkQueue::begin_batch`].
    pub fn begin_batch(&mut self, polls_max: usize, view: View<'_>) {
        self.due.begin_batch(polls_max, view, |id| {
            self.slots[*id as usize].as_ref().expect("no list names a removed poll").origin.requester
        });
    }

    /// Charges the cost of a poll to its client. Call this method after [`Polls::next_due`] has returned the poll.
    pub fn charge(&mut self, cost_bytes: usize) {
        self.due.charge(cost_bytes);
    }

    /// Takes the next poll from the fair queue. The caller must then park it or remove it.
    pub fn next_due(&mut self) -> Option<DuePoll> {
        let id = self.due.pop()?;
        let poll = self.get_mut(id);
        let was_parked = poll.parking == Parking::Parked;
        if was_parked {
            poll.parking = Parking::Woken;
            let set = poll.set;
            self.parked.remove(&(set, id));
        }
        Some(DuePoll { id, was_parked })
    }

    /// Removes the due polls whose wait is over. The other due polls keep their order.
    pub fn take_ended(&mut self) -> Vec<Poll> {
        let mut ended = Vec::new();
        for _ in 0..self.due.len() {
            let DuePoll { id, .. } = self.next_due().expect("the loop has counted them");
            if self.get_mut(id).may_wait() {
                self.due.push(id);
            } else {
                ended.push(self.remove(id));
            }
        }
        ended
    }

    /// Parks a poll that [`Polls::next_due`] has returned. The poll must still be allowed to wait.
    pub fn park(&mut self, id: PollId) {
        let poll = self.get_mut(id);
        poll.parking = Parking::Parked;
        let set = poll.set;
        self.parked.insert((set, id));
    }

    /// Makes the parked polls of `set` due, and passes each to `woken`.
    pub fn wake(&mut self, set: SetId, mut woken: impl FnMut(&mut Poll)) {
        for (_, id) in self.parked.extract_if((set, 0)..=(set, PollId::MAX), |_| true) {
            let poll = self.slots[id as usize].as_mut().expect("no list names a removed poll");
            poll.parking = Parking::Woken;
            // A poll whose wait is over is in the fair queue already.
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

    /// Ends the wait of a poll that the caller has removed from `waiting`.
    fn end(&mut self, id: PollId) {
        let poll = self.get_mut(id);
        let until = poll.until.take().expect("the poll was waiting");
        match poll.parking {
            Parking::Parked => self.due.push(id),
            Parking::Postponed(number) => self.resume(number, id),
            Parking::NeverParked | Parking::Woken => {}
        }
        self.deadlines.remove(&(until, id));
    }

    /// Lets a poll wait for memory. Its wait for changes must not be over.
    pub fn postpone(&mut self, id: PollId) {
        let number = self.postponed.last_key_value().map_or(0, |(last, _)| last + 1);
        self.get_mut(id).parking = Parking::Postponed(number);
        self.postponed.insert(number, id);
    }

    #[inline]
    pub fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Makes the `count` oldest postponed polls due.
    pub fn resume_postponed(&mut self, count: usize) {
        for _ in 0..count {
            let Some((&number, &id)) = self.postponed.first_key_value() else { return };
            self.resume(number, id);
        }
    }

    fn resume(&mut self, number: u64, id: PollId) {
        self.postponed.remove(&number);
        self.get_mut(id).parking = Parking::Woken;
        self.due.push(id);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Polls {
    pub fn iter(&self) -> impl Iterator<Item = (PollId, &Poll)> {
        (0..).zip(&self.slots).filter_map(|(id, slot)| Some((id, slot.as_ref()?)))
    }

    /// Asserts that the lists have exactly the polls whose state demands it.
    pub fn check_invariants(&self) {
        let [mut open, mut due, mut parked, mut waiting, mut postponed] = [0; 5];
        for (id, poll) in self.iter() {
            open += 1;
            if let Some(until) = poll.until {
                assert_eq!(self.waiting.get(&poll.origin.address), Some(&id), "the waiting poll of {poll:?}");
                assert!(self.deadlines.contains(&(until, id)), "no deadline will end {poll:?}");
                waiting += 1;
            }
            match poll.parking {
                Parking::NeverParked | Parking::Woken => due += 1,
                Parking::Parked => {
                    assert!(self.parked.contains(&(poll.set, id)), "no signal will wake {poll:?}");
                    parked += 1;
                    due += usize::from(!poll.may_wait());
                }
                Parking::Postponed(number) => {
                    assert_eq!(self.postponed.get(&number), Some(&id), "the place in line of {poll:?}");
                    postponed += 1;
                }
            }
        }
        assert_eq!(open + self.free_slots.len(), self.slots.len(), "the slots of the polls");
        assert_eq!(
            [self.due.len(), self.parked.len(), self.waiting.len(), self.deadlines.len(), self.postponed.len()],
            [due, parked, waiting, waiting, postponed],
            "the polls that are due, are parked, wait, have a deadline, and are postponed"
        );
    }
}
