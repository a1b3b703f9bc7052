//! Gets each read confirmed, and answers it when the state is new enough. The reads of a turn share one confirmation.
//!
//! | a read is | until |
//! |---|---|
//! | admitted | the turn ends |
//! | unconfirmed | a majority or the leader names its read index |
//! | confirmed | this node has applied that index |

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{
    Answer, Error, Instruction, InstructionResult, Leader, Outcome, Reply, Request, RoutineResult, TimeLeft,
};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, Term};
use raftkv_interthread::reads::{Permit, of_routine};
use raftkv_kv::{LeaseEnds, View};
use raftkv_raft::{Input, Outputs, ReadId};

use crate::cluster::ClusterState;
use crate::cluster::availability::why_term_uncommitted;
use crate::cluster::levels::why_no_history;
use crate::effects::{Effects, Recipient};
use crate::forwarding::Forwarder;
use crate::reply;
use crate::route::{ReadRoute, Route};
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;
use crate::time::keep_alives::KeepAlives;

/// The source of the proof that a read is linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfirmedBy {
    /// This node leads, and a majority confirms that it still does.
    Majority,
    /// Another node leads, and names the index up to which this node must apply the log.
    Leader,
}

/// The sources for reads of the time that a key or a lease has left.
pub struct ReadClock<'a> {
    pub now: Moment,
    pub time: &'a mut ClusterTime,
    pub keep_alives: &'a KeepAlives,
}

impl ReadClock<'_> {
    /// The cluster time, and the ends of the leases. The time of the last tick would report more time than is left.
    fn sample(&mut self) -> (u64, impl LeaseEnds) {
        let now_ms = self.time.advance(self.now);
        (now_ms, self.keep_alives.ends_at(now_ms))
    }

    /// `logged` finds the time left by the log alone, at the given cluster time.
    fn time_left(&mut self, view: View<'_>, logged: impl FnOnce(u64) -> Option<TimeLeft>) -> Answer {
        let (now_ms, ends) = self.sample();
        let left = logged(now_ms).map(|logged| view.time_left_by(&ends, logged, now_ms));
        Ok(Outcome::TimeLeft { revision: view.revision(), left })
    }
}

/// The reads that wait for the same confirmation. `answers` are complete, and wait only to be sent.
#[derive(Debug)]
struct ReadIndexBatch {
    reads: Vec<(Recipient, Request)>,
    answers: Vec<(Recipient, Answer)>,
    confirmed_by: ConfirmedBy,
    deadline: Moment,
}

/// All reads that wait in this replica. It needs no limit of its own, because the net thread limits the number of
/// reads.
#[derive(Debug, Default)]
pub struct PendingReads {
    /// The reads that this node has admitted in this turn as the leader.
    leader_reads: Vec<(Recipient, Request)>,
    /// The reads that this node has admitted in this turn as a follower.
    follower_reads: Vec<(Recipient, Request)>,
    /// Refusals of writes that lack a right, and the answers of scripts that have only read. They come from this node's
    /// state without a log entry, so they are right only if this node still leads.
    answers: Vec<(Recipient, Answer)>,
    unconfirmed: BTreeMap<ReadId, ReadIndexBatch>,
    /// Confirmed reads by the index that must be applied first.
    confirmed: BTreeMap<LogIndex, Vec<ReadIndexBatch>>,
    read_id_next: u64,
    request_timeout: Duration,
}

impl PendingReads {
    pub fn new(request_timeout: Duration) -> PendingReads {
        PendingReads { request_timeout, ..PendingReads::default() }
    }

    pub fn is_idle(&self) -> bool {
        self.leader_reads.is_empty()
            && self.follower_reads.is_empty()
            && self.answers.is_empty()
            && self.unconfirmed.is_empty()
            && self.confirmed.is_empty()
    }

    pub fn add_as_leader(&mut self, recipient: Recipient, read: Request) {
        self.leader_reads.push((recipient, read));
    }

    pub fn add_as_follower(&mut self, recipient: Recipient, read: Request) {
        self.follower_reads.push((recipient, read));
    }

    /// Sends `answer` after a majority has confirmed that this node still leads.
    pub fn add_answer(&mut self, recipient: Recipient, answer: Answer) {
        self.answers.push((recipient, answer));
    }

    /// Sends `refusal` after this node has applied the leader's read index.
    pub fn refuse_when_current(
        &mut self,
        cluster: &mut ClusterState,
        now: Moment,
        recipient: Recipient,
        refusal: Error,
        out: &mut Outputs,
    ) {
        self.request_confirmation(cluster, now, Vec::new(), vec![(recipient, Err(refusal))], ConfirmedBy::Leader, out);
    }

    /// Sends a ReadIndex request without reads, so that this follower learns the commit index early.
    pub fn request_commit_index(&mut self, cluster: &mut ClusterState, now: Moment, out: &mut Outputs) {
        self.request_confirmation(cluster, now, Vec::new(), Vec::new(), ConfirmedBy::Leader, out);
    }

    /// Asks for the confirmation of everything that this turn has admitted.
    #[inline]
    pub fn confirm_admitted(&mut self, cluster: &mut ClusterState, now: Moment, effects: &mut Effects) {
        if !self.leader_reads.is_empty() {
            let reads = std::mem::take(&mut self.leader_reads);
            if let Some(why) = why_term_uncommitted(cluster, now) {
                for (recipient, _) in reads {
                    effects.reply(recipient, reply::read_without_space(&why, cluster.leader()));
                }
            } else {
                self.request_confirmation(cluster, now, reads, Vec::new(), ConfirmedBy::Majority, &mut effects.raft);
            }
        }
        if !self.answers.is_empty() {
            let answers = std::mem::take(&mut self.answers);
            self.request_confirmation(cluster, now, Vec::new(), answers, ConfirmedBy::Majority, &mut effects.raft);
        }
        // This node may have become the leader since it admitted these reads. Raft confirms them in that case too.
        if !self.follower_reads.is_empty() {
            let reads = std::mem::take(&mut self.follower_reads);
            self.request_confirmation(cluster, now, reads, Vec::new(), ConfirmedBy::Leader, &mut effects.raft);
        }
    }

    fn request_confirmation(
        &mut self,
        cluster: &mut ClusterState,
        now: Moment,
        reads: Vec<(Recipient, Request)>,
        answers: Vec<(Recipient, Answer)>,
        confirmed_by: ConfirmedBy,
        out: &mut Outputs,
    ) {
        let deadline = now + self.request_timeout;
        let id = self.add_batch(ReadIndexBatch { reads, answers, confirmed_by, deadline });
        let input = match confirmed_by {
            ConfirmedBy::Majority => Input::Read { id },
            ConfirmedBy::Leader => Input::ReadHere { id },
        };
        cluster.raft_mut().step(now, input, out);
    }

    fn add_batch(&mut self, batch: ReadIndexBatch) -> ReadId {
        self.read_id_next += 1;
        let id = ReadId(self.read_id_next);
        self.unconfirmed.insert(id, batch);
        id
    }

    /// The reads of `id` are linearizable once `index` is applied.
    fn confirm(&mut self, id: ReadId, index: LogIndex) {
        if let Some(batch) = self.unconfirmed.remove(&id) {
            self.confirmed.entry(index).or_default().push(batch);
        }
    }

    /// Removes the reads that `confirmed_by` confirms, oldest first, so that another node can answer them. Backups
    /// stay, because they must show the state of this node.
    fn take_reads_by(&mut self, confirmed_by: ConfirmedBy) -> Vec<(Recipient, Request)> {
        let waiting = self.confirmed.values_mut().flatten().chain(self.unconfirmed.values_mut());
        let batches = waiting.filter(|batch| batch.confirmed_by == confirmed_by);
        let is_movable = |(_, request): &mut (Recipient, Request)| !Route::of(request).exports_data();
        batches.flat_map(|batch| batch.reads.extract_if(.., is_movable)).collect()
    }

    /// Removes the confirmed reads whose index is applied.
    fn take_readable(&mut self, applied: LogIndex) -> Vec<ReadIndexBatch> {
        let mut readable = Vec::new();
        while let Some(entry) = self.confirmed.first_entry() {
            if *entry.key() > applied {
                break;
            }
            readable.extend(entry.remove());
        }
        readable
    }

    /// Removes the reads that this turn has admitted as the leader, unless this node still leads.
    #[inline]
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> Vec<(Recipient, Request)> {
        if leads_in.is_some() { Vec::new() } else { std::mem::take(&mut self.leader_reads) }
    }

    pub fn has_leader_reads(&self) -> bool {
        !self.leader_reads.is_empty()
    }

    /// Removes the reads that this node has taken as the leader, confirmed or not.
    pub fn take_leader_reads(&mut self) -> Vec<(Recipient, Request)> {
        self.take_reads_by(ConfirmedBy::Majority)
    }

    /// Removes the reads that this node has taken as a follower, confirmed or not.
    pub fn take_follower_reads(&mut self) -> Vec<(Recipient, Request)> {
        let mut reads = self.take_reads_by(ConfirmedBy::Leader);
        reads.append(&mut self.follower_reads);
        reads
    }

    /// Takes Raft's results for the unconfirmed reads out of `effects`: a read index, or a failure.
    #[inline]
    pub fn take_confirmations(
        &mut self,
        cluster: &ClusterState,
        forwarder: &mut Forwarder,
        now: Moment,
        effects: &mut Effects,
    ) {
        if effects.raft.reads_ready.is_empty() && effects.raft.reads_failed.is_empty() {
            return;
        }
        for ready in effects.raft.reads_ready.drain(..) {
            self.confirm(ready.id, ready.index);
        }
        for id in std::mem::take(&mut effects.raft.reads_failed) {
            if let Some(batch) = self.unconfirmed.remove(&id) {
                on_reads_failed(cluster, forwarder, now, batch, effects);
            }
        }
    }

    pub fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Answers the confirmed reads whose index is applied, after the check of their rights. Returns the permitted
    /// logins, backups and keep-alives, which other components must answer.
    pub fn answer_confirmed(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        mut clock: ReadClock<'_>,
        effects: &mut Effects,
    ) -> Vec<(Recipient, Request)> {
        let readable_to = if holds(Guard::ReadAfterApplied) { state.applied() } else { cluster.raft().view().commit };
        let mut readable = self.take_readable(readable_to);
        let mut unanswered = Vec::new();
        if readable.is_empty() {
            return unanswered;
        }
        let leader = cluster.leader();
        for (recipient, result) in readable.iter_mut().flat_map(|batch| batch.answers.drain(..)) {
            effects.reply(recipient, Reply { result, leader: leader.clone() });
        }
        let has_diverged = cluster.raft().diverged().is_some();
        let store = state.store();
        for (recipient, request) in readable.into_iter().flat_map(|batch| batch.reads) {
            let reply = match Permit::new(store.view(), recipient.caller(), &request) {
                _ if has_diverged => Some(reply::read_of_wrong_state(cluster.id(), leader.clone())),
                Err(refusal) => Some(Reply { result: Err(refusal), leader: leader.clone() }),
                Ok(permit) => read(cluster, state, &mut clock, &permit, leader.clone()),
            };
            match reply {
                Some(reply) => effects.reply(recipient, reply),
                None => unanswered.push((recipient, request)),
            }
        }
        unanswered
    }

    /// Moves the deadlines of all waiting reads.
    pub fn postpone(&mut self, time: Duration) {
        for batch in self.unconfirmed.values_mut().chain(self.confirmed.values_mut().flatten()) {
            batch.deadline = batch.deadline + time;
        }
    }

    /// Refuses the reads whose deadline is `cutoff` or earlier.
    pub fn expire(&mut self, cluster: &ClusterState, now: Moment, cutoff: Moment, effects: &mut Effects) {
        let is_late = |batch: &ReadIndexBatch| batch.deadline <= cutoff;
        let unconfirmed = self.unconfirmed.extract_if(.., |_, batch| is_late(batch)).map(|(_, batch)| batch);
        let confirmed = self.confirmed.values_mut().flat_map(|batches| batches.extract_if(.., |batch| is_late(batch)));
        for ReadIndexBatch { reads, answers, .. } in unconfirmed.chain(confirmed) {
            let why = why_term_uncommitted(cluster, now);
            for (recipient, _) in reads {
                effects.reply(recipient, reply::read_expired(why.as_deref(), cluster.leader()));
            }
            for (recipient, _) in answers {
                effects.reply(recipient, reply::write_replaced(cluster.id(), cluster.leader()));
            }
        }
        self.confirmed.retain(|_, batches| !batches.is_empty());
    }
}

/// Handles the reads whose confirmation has failed. Usually the leader has changed, and they wait for the next leader.
/// But if this follower still knows a leader, that leader has not answered. The clients then get an error at once.
fn on_reads_failed(
    cluster: &ClusterState,
    forwarder: &mut Forwarder,
    now: Moment,
    failed: ReadIndexBatch,
    effects: &mut Effects,
) {
    let ReadIndexBatch { reads, answers, confirmed_by, deadline } = failed;
    for (recipient, _) in answers {
        effects.reply(recipient, reply::write_replaced(cluster.id(), cluster.leader()));
    }
    let is_leader_silent = confirmed_by == ConfirmedBy::Leader && cluster.has_leader();
    for (recipient, request) in reads {
        if recipient.waits_for_leader() && !is_leader_silent && !cluster.is_draining() {
            forwarder.hold(cluster, now, recipient, request, deadline, effects);
            forwarder.release_held();
        } else {
            effects.reply(recipient, reply::read_failed(cluster.id(), confirmed_by, cluster.leader()));
        }
    }
}

/// Answers a confirmed read. `None`: the answer needs more than the state and the cluster time.
fn read(
    cluster: &ClusterState,
    state: &StateMachine,
    clock: &mut ReadClock<'_>,
    permit: &Permit<'_, Request>,
    leader: Option<Leader>,
) -> Option<Reply> {
    let route = Route::of(permit.read()).as_read()?;
    let view = permit.view();
    let result = match route {
        ReadRoute::Keys => return Some(raftkv_interthread::reads::answer(permit, leader)),
        ReadRoute::Changes => {
            return why_no_history(cluster).or_else(|| Some(raftkv_interthread::reads::answer(permit, leader)));
        }
        ReadRoute::KeyTimeLeft(key) => clock.time_left(view, |now_ms| view.key_time_left(key, now_ms)),
        ReadRoute::LeaseTimeLeft(lease) => clock.time_left(view, |now_ms| view.lease_time_left(lease, now_ms)),
        ReadRoute::Routine(routine) => of_routine(match routine.root() {
            Instruction::Survey(prefix) => Ok(survey(state, view, prefix)),
            _ => {
                let (now_ms, ends) = clock.sample();
                view.read_routine_by(&ends, routine, now_ms, permit.listed_owner())
            }
        }),
        // The watch engine takes this answer as the confirmation, and then serves the call.
        ReadRoute::WatchSet => match why_no_history(cluster) {
            Some(refusal) => return Some(refusal),
            None => Ok(Outcome::WatchSet { revision: view.revision(), page: Box::default() }),
        },
        ReadRoute::Login(_) | ReadRoute::Backup(_) => return None,
    };
    Some(Reply { result, leader })
}

/// Answers the survey of the busiest prefixes. It needs this node's samples of reads, which are no part of the store.
fn survey(state: &StateMachine, view: View<'_>, prefix: &[u8]) -> RoutineResult {
    let reads = state.shared().read_samples.look();
    let survey = view.survey(prefix, reads.iter().map(Vec::as_slice));
    view.routine_result(view.revision(), InstructionResult::Survey(Box::new(survey)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::client;

    #[test]
    fn reads_wait_for_their_confirmation_and_then_for_their_index() {
        let mut waiting = PendingReads::default();
        let reads = vec![(client(1), Request::Status)];
        let id = waiting.add_batch(ReadIndexBatch {
            reads,
            answers: Vec::new(),
            confirmed_by: ConfirmedBy::Majority,
            deadline: Moment(9),
        });
        assert!(waiting.take_readable(LogIndex(100)).is_empty());
        waiting.confirm(id, LogIndex(7));
        assert!(waiting.take_readable(LogIndex(6)).is_empty());
        assert_eq!(waiting.take_readable(LogIndex(7)).len(), 1);
    }
}
