//! Answers the polls of watches. `polls` keeps those that wait.
//!
//! A waiting poll needs no leader: every applied change is committed, and all nodes apply the same changes in the same
//! order. So such a poll does not notice a change of the leader. All other polls are confirmed like reads.
//!
//! | file | content |
//! |---|---|
//! | `polls` | keeps the waiting polls |
//! | `sets` | the sets of watches that connections have |
//! | `watched_entries` | how a follower learns early of the changes that its watchers wait for |

pub(crate) mod polls;
mod sets;
pub(crate) mod watched_entries;

use std::time::Duration;

use polls::PendingPoll;
use raftkv_api::{CapacityLimit, ErrorCode, IfNotLeading, KeyRange, Outcome, Reply, WatchPoll, WatchSetCall};
use raftkv_base::Moment;
use raftkv_base::limits::{ELECTION_TAKES_MAX, POLL_WAIT_MAX, TRANSACTIONS_LEVEL};
use raftkv_shared::events::Origin;

use super::requests::in_progress::Waiter;
use super::requests::reply;
use super::{Effects, Replica};

impl Replica {
    pub(super) fn on_waiting_poll(&mut self, now: Moment, origin: Origin, poll: Box<WatchPoll>, effects: &mut Effects) {
        let until = now + poll.wait.min(POLL_WAIT_MAX);
        self.add_poll(now, PendingPoll { origin, until, poll, is_of_connection_set: false }, effects);
    }

    pub(super) fn on_set_poll(&mut self, now: Moment, origin: Origin, call: &WatchSetCall, effects: &mut Effects) {
        match self.polls.sets.place(&origin, call.number) {
            Err(error) => self.refuse(Waiter::Client(origin, IfNotLeading::Read), error, effects),
            Ok((set, from)) => {
                let mut poll = Box::new(WatchPoll::signal(KeyRange::default(), from, call.wait));
                poll.set = Some(set);
                let until = now + call.wait.min(POLL_WAIT_MAX);
                self.add_poll(now, PendingPoll { origin, until, poll, is_of_connection_set: true }, effects);
            }
        }
    }

    fn add_poll(&mut self, now: Moment, pending: PendingPoll, effects: &mut Effects) {
        match self.why_no_changes(now) {
            Some(refusal) => {
                reply::answer(Waiter::Client(pending.origin, IfNotLeading::Read), refusal, &mut effects.net)
            }
            None => self.polls.add(pending),
        }
    }

    /// `call` is confirmed, and has passed the rules.
    pub(super) fn change_watch_set(&mut self, waiter: Waiter, call: &WatchSetCall, effects: &mut Effects) {
        let Waiter::Client(origin, _) = waiter else { unreachable!("a node refuses a forwarded set") };
        // A parked poll would miss the changes of the new watches.
        self.polls.end_wait(origin.connection);
        let reply = self.why_no_history().unwrap_or_else(|| {
            let store = self.served.store();
            let bytes_max = self.watch_sets_bytes_max();
            let changed = self.polls.sets.change(&origin, call, store.view(), bytes_max);
            if changed.as_ref().is_err_and(|error| matches!(error.code, ErrorCode::Busy | ErrorCode::TooManyKeys)) {
                self.served.refusals.count(CapacityLimit::Watches);
            }
            let result =
                changed.map(|()| Outcome::WatchSet { revision: store.view().revision(), page: Box::default() });
            Reply { result, leader: self.leader() }
        });
        reply::answer(waiter, reply, &mut effects.net);
    }

    /// Why this node can't expect further changes. Its watchers must move to another node.
    fn why_no_changes(&self, now: Moment) -> Option<Reply> {
        if let Some(why) = self.why_no_member() {
            return Some(Reply::refused(ErrorCode::NoLeader, why, None));
        }
        let leaderless = self.leaderless_since.map_or(Duration::ZERO, |since| now.since(since));
        (leaderless >= ELECTION_TAKES_MAX).then(|| self.no_leader(now))
    }

    /// The refusal of a confirmed poll, if a member keeps the cluster from having a history.
    pub(super) fn why_no_history(&self) -> Option<Reply> {
        let why = (self.level() < TRANSACTIONS_LEVEL).then(|| self.why_below(TRANSACTIONS_LEVEL))??;
        let message = format!("watches need this version on all members: {why}");
        Some(Reply::refused(ErrorCode::UpgradeNeeded, message, self.leader()))
    }

    pub(super) fn tend_polls(&mut self, now: Moment) {
        self.polls.sets.free_some();
        if self.polls.is_empty() {
            return;
        }
        if self.is_draining() || self.why_no_changes(now).is_some() {
            self.polls.end_all_waits();
        }
        self.polls.end_overdue(now);
    }

    pub(super) fn answer_polls(&mut self, now: Moment, effects: &mut Effects) {
        if !self.polls.has_due() || self.unsettled.is_some() {
            return;
        }
        if self.hides_keys() {
            return self.refuse_ended_polls(now, effects);
        }
        let (leader, is_wrong) = (self.leader(), self.raft.diverged().is_some());
        self.polls.serve_due(now, (self.served.store().view(), &self.served.watched_sets), |origin, result| {
            if matches!(&result, Ok(Outcome::Changes { page, revision }) if !page.changes.is_empty() || page.next <= *revision)
                || matches!(&result, Ok(Outcome::WatchSet { page, .. }) if !page.events.is_empty())
            {
                self.watched.on_page(now);
            }
            let leader = leader.clone();
            let reply = if is_wrong { reply::read_of_wrong_state(self.id, leader) } else { Reply { result, leader } };
            reply::answer(Waiter::Client(origin, IfNotLeading::Read), reply, &mut effects.net);
        });
    }

    /// The other polls stay due until this node has caught up.
    fn refuse_ended_polls(&mut self, now: Moment, effects: &mut Effects) {
        for origin in self.polls.take_ended(now) {
            let message = format!("node {} has not caught up since its start; ask another node", self.id);
            let refusal = Reply::refused(ErrorCode::NoLeader, message, self.leader());
            reply::answer(Waiter::Client(origin, IfNotLeading::Read), refusal, &mut effects.net);
        }
    }

    /// Whether the turn had no time for some polls, or for freeing a set of watches.
    pub fn has_more_to_answer(&self) -> bool {
        (self.polls.has_due() && !self.hides_keys()) || self.polls.sets.has_closed()
    }
}
