//! Answers a connection's reads at their places among its writes. Such an *interleaved read* gets no command in the log.
//!
//! The connection sends the read between its writes, and waits for no reply. The read must see the earlier writes, and none of the
//! later ones. So the leader keeps it in one of two states:
//!
//! | a read is | until | and then |
//! |---|---|---|
//! | unplaced | a write that has arrived after it enters the log | it is placed before that write |
//! | unplaced | no write waits, a majority has confirmed the lead, and the log of that time is applied | the current state answers it |
//! | placed | its entry is applied up to its place | that state answers it |
//!
//! A placed read needs no round. Its entry was appended after the read had arrived, so the commit of that entry proves that no later
//! leader had committed anything by then. The second row serves a read whose later writes are refused, for example on a full disk.
//!
//! A follower repeats a read that has got `no_leader`. So a read gets that error only if no later write of its connection can take
//! effect either. In any doubt, it gets [`reply::interleaved_read_failed`].

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_api::{Reply, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LogIndex, Moment, Term};
use raftkv_interthread::reads::{Permit, reply};
use raftkv_kv::View;
use raftkv_kv::apply::ReadsBetweenCommands;
use raftkv_raft::ReadId;

use super::ConfirmedBy;
use crate::cluster::ClusterState;
use crate::cluster::availability::why_term_uncommitted;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::reply;

#[derive(Debug)]
struct InterleavedRead {
    recipient: Recipient,
    request: Request,
    /// This node has accepted the read as the leader of this term.
    term: Term,
    /// The number of earlier interleaved reads at this node.
    number: u64,
    deadline: Moment,
}

impl InterleavedRead {
    fn reply(self, cluster: &ClusterState, view: View<'_>, effects: &mut Effects) {
        let reply = match Permit::new(view, self.recipient.caller(), &self.request) {
            _ if cluster.raft().diverged().is_some() => {
                reply::interleaved_read_failed("the leader's state differs from the majority's", cluster.leader())
            }
            Ok(permit) => reply(&permit, cluster.leader()),
            Err(refusal) => Reply { result: Err(refusal), leader: cluster.leader() },
        };
        effects.reply(self.recipient, reply);
    }
}

#[derive(Debug)]
struct PlacedRead {
    read: InterleavedRead,
    /// The entry at this index in the read's term.
    index: LogIndex,
    /// The number of that entry's commands that come before the read.
    position: usize,
}

/// The confirmation of the lead for unplaced reads.
#[derive(Debug)]
struct Round {
    id: ReadId,
    /// The round covers the reads with a lower number.
    end: u64,
    /// These reads must see the log up to here.
    index: LogIndex,
    is_confirmed: bool,
}

/// It needs no limit of its own, because the net thread limits the number of requests.
#[derive(Debug, Default)]
pub struct InterleavedReads {
    /// Both queues have the order of arrival, which is also the order of terms, places and deadlines.
    /// Between turns, each unplaced read is from the current term.
    unplaced: VecDeque<InterleavedRead>,
    /// These reads have arrived before all unplaced ones.
    placed: VecDeque<PlacedRead>,
    /// Each round covers more reads than the previous one, and only reads that have arrived.
    rounds: VecDeque<Round>,
    arrivals: u64,
}

impl InterleavedReads {
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.unplaced.is_empty() && self.placed.is_empty()
    }

    #[inline]
    pub fn has_placed(&self) -> bool {
        !self.placed.is_empty()
    }

    #[inline]
    pub fn has_unplaced(&self) -> bool {
        !self.unplaced.is_empty()
    }

    /// The number of all reads so far. A new write notes it for [`InterleavedReads::place`].
    #[inline]
    pub fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// `request` must be a short read.
    pub fn add(&mut self, term: Term, recipient: Recipient, request: Request, deadline: Moment) {
        self.unplaced.push_back(InterleavedRead { recipient, request, term, number: self.arrivals, deadline });
        self.arrivals += 1;
    }

    /// A write has entered the entry `index` at `position`. It has arrived after `earlier_reads` reads.
    #[inline]
    pub fn place(&mut self, earlier_reads: u64, index: LogIndex, position: usize) {
        if self.has_unplaced() && !mutant(Guard::ReadBeforeLaterWrites) {
            let earlier = take_first(&mut self.unplaced, |read| read.number < earlier_reads);
            self.placed.extend(earlier.map(|read| PlacedRead { read, index, position }));
        }
    }

    /// Opens a round for the unplaced reads. Call it only while no write waits for the log.
    pub fn confirm_unplaced(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        if let Some(problem) = why_term_uncommitted(turn) {
            let why = problem.to_string();
            for read in self.unplaced.drain(..) {
                effects.reply(read.recipient, reply::read_without_space(&why, turn.cluster.leader()));
            }
        }
        let Some(first) = self.unplaced.front() else { return };
        self.rounds.retain(|round| round.end > first.number);
        if self.rounds.back().is_none_or(|round| round.end < self.arrivals) {
            let id = turn.cluster.request_read_index(turn.now, ConfirmedBy::Majority, &mut effects.raft);
            #[cfg(any(test, feature = "mutants"))]
            turn.ledger.on_confirmation_begun(id, self.unplaced.iter().map(|read| read.recipient));
            let index =
                if mutant(Guard::ReadAfterEarlierWrites) { LogIndex::ZERO } else { turn.cluster.raft().view().last };
            self.rounds.push_back(Round { id, end: self.arrivals, index, is_confirmed: false });
        }
    }

    #[inline]
    pub fn on_confirmed(&mut self, id: ReadId, index: LogIndex) {
        if let Some(round) = self.rounds.iter_mut().find(|round| round.id == id) {
            round.index = round.index.max(index);
            round.is_confirmed = true;
        }
    }

    /// The next round covers the reads of the failed one.
    pub fn on_failed(&mut self, id: ReadId) {
        self.rounds.retain(|round| round.id != id);
    }

    /// Answers the unplaced reads whose round is complete. The state must be settled.
    pub fn reply_to_confirmed(&mut self, turn: &TurnContext, effects: &mut Effects) {
        let is_complete = |round: &Round| round.is_confirmed && round.index <= turn.state.applied();
        let Some(last) = take_first(&mut self.rounds, is_complete).last() else { return };
        let store = turn.state.store();
        for read in take_first(&mut self.unplaced, |read| read.number < last.end) {
            #[cfg(any(test, feature = "mutants"))]
            turn.ledger.check_confirmed(read.recipient, turn.state.applied());
            read.reply(&turn.cluster, store.view(), effects);
        }
    }

    /// Removes the reads whose entries can no longer be applied, because `entry` is applied next.
    pub fn take_superseded(&mut self, entry: EntryId) -> impl Iterator<Item = Recipient> {
        take_first(&mut self.placed, move |placed| (placed.read.term, placed.index) < (entry.term, entry.index))
            .map(|placed| placed.read.recipient)
    }

    /// The reads in `entry`, if it has any. Call it after [`InterleavedReads::take_superseded`].
    #[inline]
    pub fn in_entry<'a>(
        &'a mut self,
        entry: EntryId,
        cluster: &'a ClusterState,
        effects: &'a mut Effects,
    ) -> Option<ReadsInEntry<'a>> {
        let reads = ReadsInEntry { placed: &mut self.placed, entry, cluster, effects };
        reads.next_position().map(|_| reads)
    }

    /// Removes the unplaced reads that this node has accepted in another term than `leads_in`.
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> impl Iterator<Item = (Recipient, Request)> {
        take_first(&mut self.unplaced, move |read| Some(read.term) != leads_in)
            .map(|read| (read.recipient, read.request))
    }

    /// Refuses the reads up to `index`. A snapshot includes their entries, or those that have replaced them.
    pub fn refuse_included(&mut self, cluster: &ClusterState, index: LogIndex, effects: &mut Effects) {
        self.placed.retain(|placed| {
            if placed.index <= index {
                let refusal = reply::interleaved_read_failed("the leader has changed", cluster.leader());
                effects.reply(placed.read.recipient, refusal);
            }
            placed.index > index
        });
    }

    /// Refuses the reads whose deadline is `cutoff` or earlier.
    pub fn expire(&mut self, cluster: &ClusterState, cutoff: Moment, effects: &mut Effects) {
        let placed = take_first(&mut self.placed, |placed| placed.read.deadline <= cutoff);
        let unplaced = take_first(&mut self.unplaced, |read| read.deadline <= cutoff);
        for read in placed.map(|placed| placed.read).chain(unplaced) {
            let why = "no majority has confirmed it in time";
            effects.reply(read.recipient, reply::interleaved_read_failed(why, cluster.leader()));
        }
    }

    /// Moves all deadlines.
    pub fn postpone(&mut self, time: Duration) {
        for read in self.placed.iter_mut().map(|placed| &mut placed.read).chain(&mut self.unplaced) {
            read.deadline = read.deadline + time;
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext, request_timeout: Duration) {
        let term = turn.cluster.term();
        let reads = self.placed.iter().map(|placed| &placed.read).chain(&self.unplaced);
        for (read, next) in reads.clone().zip(reads.skip(1)) {
            assert!(read.number < next.number, "interleaved read {} waits before read {}", read.number, next.number);
            assert!(read.deadline <= next.deadline, "the deadlines of interleaved reads descend: {read:?}, {next:?}");
        }
        let places = self.placed.iter().map(|placed| (placed.read.term, placed.index, placed.position));
        assert!(places.is_sorted(), "the places of interleaved reads descend: {:?}", self.placed);
        let stale = self.unplaced.iter().map(|read| read.term).find(|accepted_in| *accepted_in != term);
        assert_eq!(stale, None, "an interleaved read of another term is still unplaced in term {term}");
        let ends = self.rounds.iter().map(|round| round.end).chain([self.arrivals + 1]);
        let ascend = ends.is_sorted_by(|end, next| end < next);
        assert!(ascend, "the rounds do not ascend within the {} arrivals: {:?}", self.arrivals, self.rounds);
        for read in self.placed.iter().map(|placed| &placed.read).chain(&self.unplaced) {
            turn.check_deadline("an interleaved read", read.deadline, request_timeout + turn.ledger.paused());
            assert!(read.number < self.arrivals, "{read:?} is not among the {} arrivals", self.arrivals);
            assert!(read.recipient.is_interleaved(), "{read:?} waits among the interleaved reads");
        }
        for placed in &self.placed {
            turn.check_own_entry("the place of an interleaved read", (placed.read.term, placed.index));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.placed.len() + self.unplaced.len()
    }
}

/// Answers the reads of one entry while the store applies it.
pub struct ReadsInEntry<'a> {
    placed: &'a mut VecDeque<PlacedRead>,
    entry: EntryId,
    cluster: &'a ClusterState,
    effects: &'a mut Effects,
}

impl ReadsBetweenCommands for ReadsInEntry<'_> {
    #[inline]
    fn next_position(&self) -> Option<usize> {
        let next = self.placed.front()?;
        ((next.read.term, next.index) == (self.entry.term, self.entry.index)).then_some(next.position)
    }

    fn reply_to_next(&mut self, view: View<'_>) {
        self.placed.pop_front().expect("the store has asked for its position").read.reply(
            self.cluster,
            view,
            self.effects,
        );
    }
}

/// Removes the elements before the first one that fails the `condition`.
fn take_first<T>(queue: &mut VecDeque<T>, condition: impl Fn(&T) -> bool) -> impl Iterator<Item = T> {
    let count = queue.iter().take_while(|element| condition(element)).count();
    queue.drain(..count)
}
