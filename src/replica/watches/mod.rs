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

use raftkv_api::{CapacityLimit, ErrorCode, IfNotLeading, KeyRange, Outcome, Reply, WatchPoll, WatchSetCall};
use raftkv_base::Moment;
use raftkv_base::limits::{ELECTION_TAKES_MAX, POLL_WAIT_MAX};
use raftkv_shared::events::Origin;

use crate::cluster::ClusterState;
use crate::cluster::availability::{no_leader_reply, why_no_member};
use crate::cluster::levels::why_no_history;
use crate::effects::{Effects, Recipient};
use crate::reply;
use crate::state_machine::StateMachine;
use crate::watches::polls::{PendingPoll, Polls};
use crate::watches::watched_entries::WatchedEntries;
use crate::writes::budget::DataBudget;

#[derive(Debug, Default)]
pub struct Watches {
    polls: Polls,
    watched: WatchedEntries,
}

impl Watches {
    pub fn polls(&self) -> &Polls {
        &self.polls
    }

    pub fn polls_mut(&mut self) -> &mut Polls {
        &mut self.polls
    }

    pub fn on_waiting_poll(
        &mut self,
        cluster: &ClusterState,
        now: Moment,
        origin: Origin,
        poll: Box<WatchPoll>,
        effects: &mut Effects,
    ) {
        let until = now + poll.wait.min(POLL_WAIT_MAX);
        self.add_poll(cluster, now, PendingPoll { origin, until, poll, is_of_connection_set: false }, effects);
    }

    pub fn on_set_poll(
        &mut self,
        cluster: &ClusterState,
        now: Moment,
        origin: Origin,
        call: &WatchSetCall,
        effects: &mut Effects,
    ) {
        match self.polls.sets.place(&origin, call.number) {
            Err(error) => effects.reply(Recipient::Client(origin, IfNotLeading::Read), cluster.reply(Err(error))),
            Ok((set, from)) => {
                let mut poll = Box::new(WatchPoll::signal(KeyRange::default(), from, call.wait));
                poll.set = Some(set);
                let until = now + call.wait.min(POLL_WAIT_MAX);
                self.add_poll(cluster, now, PendingPoll { origin, until, poll, is_of_connection_set: true }, effects);
            }
        }
    }

    fn add_poll(&mut self, cluster: &ClusterState, now: Moment, pending: PendingPoll, effects: &mut Effects) {
        match why_no_changes(cluster, now) {
            Some(refusal) => effects.reply(Recipient::Client(pending.origin, IfNotLeading::Read), refusal),
            None => self.polls.add(pending),
        }
    }

    /// `call` is confirmed, and has passed the rules.
    pub fn change_watch_set(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        budget: &DataBudget,
        recipient: Recipient,
        call: &WatchSetCall,
        effects: &mut Effects,
    ) {
        let Recipient::Client(origin, _) = recipient else { unreachable!("a node refuses a forwarded set") };
        // A parked poll would miss the changes of the new watches.
        self.polls.end_wait(origin.address);
        let reply = why_no_history(cluster).unwrap_or_else(|| {
            let store = state.store();
            let bytes_max = budget.watch_sets_bytes_max();
            let changed = self.polls.sets.change(&origin, call, store.view(), bytes_max);
            if changed.as_ref().is_err_and(|error| matches!(error.code, ErrorCode::Busy | ErrorCode::TooManyKeys)) {
                state.served().refusals.count(CapacityLimit::Watches);
            }
            let result =
                changed.map(|()| Outcome::WatchSet { revision: store.view().revision(), page: Box::default() });
            cluster.reply(result)
        });
        effects.reply(recipient, reply);
    }

    pub fn tick(&mut self, cluster: &ClusterState, now: Moment) {
        self.polls.sets.free_some();
        if self.polls.is_empty() {
            return;
        }
        if cluster.is_draining() || why_no_changes(cluster, now).is_some() {
            self.polls.end_all_waits();
        }
        self.polls.end_overdue(now);
    }

    pub fn answer_polls(&mut self, cluster: &ClusterState, state: &StateMachine, now: Moment, effects: &mut Effects) {
        if !self.polls.has_due() || !state.is_settled() {
            return;
        }
        if state.is_replaying() {
            return self.refuse_ended_polls(cluster, now, effects);
        }
        let (leader, is_wrong) = (cluster.leader(), cluster.raft().diverged().is_some());
        self.polls.serve_due(now, (state.store().view(), &state.served().watched_sets), |origin, result| {
            if matches!(&result, Ok(Outcome::Changes { page, revision }) if !page.changes.is_empty() || page.next <= *revision)
                || matches!(&result, Ok(Outcome::WatchSet { page, .. }) if !page.events.is_empty())
            {
                self.watched.on_page(now);
            }
            let leader = leader.clone();
            let reply = if is_wrong { reply::read_of_wrong_state(cluster.id(), leader) } else { Reply { result, leader } };
            effects.reply(Recipient::Client(origin, IfNotLeading::Read), reply);
        });
    }

    /// The other polls stay due until this node has caught up.
    fn refuse_ended_polls(&mut self, cluster: &ClusterState, now: Moment, effects: &mut Effects) {
        for origin in self.polls.take_ended(now) {
            let message = format!("node {} has not caught up since its start; ask another node", cluster.id());
            let refusal = Reply::refused(ErrorCode::NoLeader, message, cluster.leader());
            effects.reply(Recipient::Client(origin, IfNotLeading::Read), refusal);
        }
    }

    /// Whether the turn had no time for some polls, or for freeing a set of watches.
    pub fn has_more_to_answer(&self, state: &StateMachine) -> bool {
        (self.polls.has_due() && !state.is_replaying()) || self.polls.sets.has_closed()
    }
}

/// Why this node can't expect further changes. Its watchers must move to another node.
fn why_no_changes(cluster: &ClusterState, now: Moment) -> Option<Reply> {
    if let Some(why) = why_no_member(cluster) {
        return Some(Reply::refused(ErrorCode::NoLeader, why, None));
    }
    let leaderless = cluster.leaderless_since().map_or(Duration::ZERO, |since| now.since(since));
    (leaderless >= ELECTION_TAKES_MAX).then(|| no_leader_reply(cluster, now))
}
