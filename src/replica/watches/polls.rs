//! The polls of watches that wait in this node, at most one for each connection. Pure; runs on the consensus thread.
//!
//! | poll | event | next state |
//! |---|---|---|
//! | new | | due |
//! | due | the history has an answer, or the wait is over | answered |
//! | due | the history has no change for it | parked |
//! | parked | a key of its range changes, its wait is over, the users change, or a snapshot replaces the state | due |
//!
//! The poll of a set of watches is parked by its set, whose ranges are in [`WatchedSets`].
//!
//! A poll holds no changes. The history is the only buffer, so a slow watcher costs no memory here.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_api::range_index::RangeIndex;
use raftkv_api::{ChangePage, Error, Outcome, SetId, WatchPoll};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{TURN_POLL_VISITS_MAX, TURN_POLLS_MAX};
use raftkv_base::{Moment, Revision};
use raftkv_kv::View;
use raftkv_shared::events::{Origin, ReplyAddress};
use raftkv_shared::reads;
use raftkv_shared::reads::{Permit, WatchedSets};

use super::sets::{Polled, WatchSets};

#[derive(Debug)]
pub struct PendingPoll {
    pub origin: Origin,
    pub poll: Box<WatchPoll>,
    pub until: Moment,
    /// The poll is for the set of its connection, and gets the events of that set.
    pub is_of_connection_set: bool,
}

#[derive(Debug, Default)]
pub struct Polls {
    due: VecDeque<PendingPoll>,
    /// The sequence of the only poll that each connection may park.
    may_park: BTreeMap<ReplyAddress, u64>,
    parked: BTreeMap<ReplyAddress, PendingPoll>,
    index: RangeIndex<ReplyAddress>,
    deadlines: BTreeSet<(Moment, ReplyAddress)>,
    /// No parked poll has a change up to this revision.
    seen: Revision,
    pub sets: WatchSets,
    parked_sets: BTreeMap<SetId, ReplyAddress>,
    /// A set has polled, so the shared index must learn of each change.
    follows_sets: bool,
}

impl Polls {
    pub fn is_empty(&self) -> bool {
        self.due.is_empty() && self.parked.is_empty()
    }

    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Whether a change of `key` may wake a poll.
    pub fn is_watched(&self, key: &[u8], shared: &WatchedSets) -> bool {
        self.index.has_matching(key) || (!self.parked_sets.is_empty() && shared.lock().is_watched(key))
    }

    pub fn add(&mut self, pending: PendingPoll) {
        let Origin { address, sequence, .. } = pending.origin;
        self.end_wait(address);
        self.may_park.insert(address, sequence);
        self.due.push_back(pending);
    }

    /// The poll of this connection gets its answer even without a change.
    pub fn end_wait(&mut self, address: ReplyAddress) {
        self.may_park.remove(&address);
        if let Some(parked) = self.parked.get(&address) {
            if parked.poll.set.is_none() {
                self.index.remove(&parked.poll.watch.range, address);
            }
            self.wake(address);
        }
    }

    pub fn end_overdue(&mut self, now: Moment) {
        while let Some(&(_, address)) = self.deadlines.first().filter(|(until, _)| *until <= now) {
            self.end_wait(address);
        }
    }

    /// Must follow each applied entry, because the next entry may trim its changes.
    pub fn on_applied(&mut self, view: View<'_>, shared: &WatchedSets) {
        if (self.index.is_empty() && !self.follows_sets) || view.revision() == self.seen {
            return;
        }
        let Some(keys) = view.keys_changed_after(self.seen) else {
            shared.lock().on_gap();
            self.wake_all();
            self.seen = view.revision();
            return;
        };
        let (mut woken, mut woken_sets) = (Vec::new(), Vec::new());
        let mut sets = self.follows_sets.then(|| shared.lock()).filter(|sets| !sets.is_empty());
        self.follows_sets = sets.is_some();
        for key in keys {
            self.index.take_matching(key, &mut woken);
            sets.iter_mut().for_each(|sets| sets.on_change(key, &mut woken_sets));
        }
        drop(sets);
        woken.extend(woken_sets.iter().filter_map(|set| self.parked_sets.get(set)));
        woken.into_iter().for_each(|address| self.wake(address));
        self.seen = view.revision();
    }

    /// The state is replaced by another one, which is at `revision`.
    pub fn on_replaced(&mut self, revision: Revision, shared: &WatchedSets) {
        if holds(Guard::PollsWokenByInstall) {
            shared.lock().on_gap();
            self.wake_all();
        }
        self.seen = revision;
    }

    fn wake_all(&mut self) {
        let of_sets = std::mem::take(&mut self.parked_sets).into_values();
        self.index.take_all().into_iter().chain(of_sets).for_each(|address| self.wake(address));
    }

    /// The caller has removed the poll from the index.
    fn wake(&mut self, address: ReplyAddress) {
        let mut pending = self.parked.remove(&address).expect("the index names only parked polls");
        self.deadlines.remove(&(pending.until, address));
        if let Some(set) = pending.poll.set {
            self.parked_sets.remove(&set);
        }
        if pending.poll.watch.from <= Some(self.seen) && holds(Guard::PollFollowsRevision) {
            (pending.poll.watch.from, pending.poll.from_key) = (Some(self.seen.next()), Bytes::new());
            // Skip now, not in the next search. An older watch may join the set first, and must not skip these revisions.
            if pending.is_of_connection_set {
                self.sets.skip_to(address, self.seen.next());
            }
        }
        self.due.push_back(pending);
    }

    /// Searches the history for a bounded number of due polls, and answers or parks each.
    pub fn serve_due(
        &mut self,
        now: Moment,
        (view, shared): (View<'_>, &WatchedSets),
        mut answer: impl FnMut(Origin, Result<Outcome, Error>),
    ) {
        let mut visits = 0;
        self.seen = view.revision();
        for _ in 0..TURN_POLLS_MAX {
            let Some(pending) = self.due.pop_front() else { return };
            let (result, is_quiet) = match self.search(&pending, (view, shared), &mut visits) {
                Ok((outcome, is_quiet)) => (Ok(outcome), is_quiet),
                Err(error) => (Err(error), false),
            };
            let Origin { address, sequence, .. } = pending.origin;
            let may_park = self.may_park.get(&address) == Some(&sequence);
            if is_quiet && may_park && now < pending.until {
                self.park(pending);
            } else {
                if may_park {
                    self.may_park.remove(&address);
                }
                if pending.is_of_connection_set && result.is_ok() {
                    self.sets.count_page(address);
                }
                answer(pending.origin, result);
            }
            if visits >= TURN_POLL_VISITS_MAX {
                return;
            }
        }
    }

    /// Returns the answer, and whether the poll could wait instead.
    fn search(
        &mut self,
        PendingPoll { origin, poll, is_of_connection_set, .. }: &PendingPoll,
        (view, shared): (View<'_>, &WatchedSets),
        visits: &mut usize,
    ) -> Result<(Outcome, bool), Error> {
        let (permit, revision) = (Permit::new(view, origin.requester.caller, &**poll)?, view.revision());
        let Some((set, from)) = poll.set.zip(poll.watch.from) else {
            let outcome = reads::changes(&permit, visits)?;
            let is_quiet =
                matches!(&outcome, Outcome::Changes { page, .. } if page.changes.is_empty() && page.next > revision);
            return Ok((outcome, is_quiet));
        };
        self.follows_sets = true;
        let is_quiet = |from| shared.lock().is_quiet(set, from, revision);
        if !*is_of_connection_set {
            let is_quiet = is_quiet(from);
            let next = if is_quiet { from.max(revision.next()) } else { from };
            let page = Box::new(ChangePage::new(Vec::new(), next, Bytes::new()));
            return Ok((Outcome::Changes { revision, page }, is_quiet));
        }
        let (page, is_quiet) = match self.sets.poll(origin, view, visits)? {
            Polled::Page(page) => (page, false),
            Polled::Nothing(page) => (page, is_quiet(revision.next())),
        };
        Ok((Outcome::WatchSet { revision, page: Box::new(page) }, is_quiet))
    }

    /// Removes the due polls that must not wait any longer.
    pub fn take_ended(&mut self, now: Moment) -> Vec<Origin> {
        let mut ended = Vec::new();
        self.due.retain(|&PendingPoll { origin, until, .. }| {
            let may_park = self.may_park.get(&origin.address) == Some(&origin.sequence);
            if may_park && now < until {
                return true;
            }
            if may_park {
                self.may_park.remove(&origin.address);
            }
            ended.push(origin);
            false
        });
        ended
    }

    fn park(&mut self, pending: PendingPoll) {
        let address = pending.origin.address;
        match pending.poll.set {
            Some(set) => {
                // A set has one poll. Any earlier one must get its answer.
                if let Some(&earlier) = self.parked_sets.get(&set) {
                    self.end_wait(earlier);
                }
                self.parked_sets.insert(set, address);
            }
            None => self.index.add(&pending.poll.watch.range, address),
        }
        self.deadlines.insert((pending.until, address));
        self.parked.insert(address, pending);
    }

    /// Ends the wait of all polls. Their answers tell the watchers how far they have come.
    pub fn end_all_waits(&mut self) {
        self.may_park.clear();
        self.wake_all();
    }
}
