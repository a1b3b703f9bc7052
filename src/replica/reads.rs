//! Reads: gets each read confirmed, and answers it when the state is new enough.

use raftkv_api::{Instruction, InstructionResult, Leader, Outcome, Reply, Request, RoutineResult};
use raftkv_base::Moment;
use raftkv_base::guard::{Guard, holds};
use raftkv_kv::View;
use raftkv_raft::{Input, Outputs};
use raftkv_shared::reads;
use raftkv_shared::reads::Permit;

use super::requests::in_progress::{ConfirmedBy, PendingReads, Waiter};
use super::requests::reply;
use super::{Effects, Replica};

impl Replica {
    pub(super) fn ask_majority_for_reads(&mut self, now: Moment, effects: &mut Effects) {
        if self.admitted.reads.is_empty() {
            return;
        }
        let reads = std::mem::take(&mut self.admitted.reads);
        if let Some(why) = self.why_unopened(now) {
            for (waiter, _) in reads {
                reply::answer(waiter, reply::read_without_room(&why, self.leader()), &mut effects.net);
            }
            return;
        }
        self.wait_for_reads(now, reads, ConfirmedBy::Majority, &mut effects.raft);
    }

    pub(super) fn ask_majority_for_answers(&mut self, now: Moment, out: &mut Outputs) {
        if self.admitted.answers.is_empty() {
            return;
        }
        let id = self.waiting.add_reads(PendingReads {
            reads: Vec::new(),
            answers: std::mem::take(&mut self.admitted.answers),
            confirmed_by: ConfirmedBy::Majority,
            deadline: now + self.request_timeout,
        });
        self.raft.step(now, Input::Read { id }, out);
    }

    /// Asks the leader how far to apply the log before the reads that this node answers as a follower. Meanwhile, this
    /// node may have become the leader.
    pub(super) fn ask_leader_for_reads(&mut self, now: Moment, effects: &mut Effects) {
        if self.admitted.reads_here.is_empty() {
            return;
        }
        let reads = std::mem::take(&mut self.admitted.reads_here);
        self.wait_for_reads(now, reads, ConfirmedBy::Leader, &mut effects.raft);
    }

    /// While this node waits for its data, it forwards new reads to the leader. The older reads, which wait here, must go
    /// there first. Otherwise a client's later read could see an older state than its earlier one.
    pub(super) fn forward_reads_here(&mut self, now: Moment, effects: &mut Effects) {
        let mut reads = self.waiting.take_reads_here();
        reads.append(&mut self.admitted.reads_here);
        for (waiter, request) in reads {
            self.dispatch(now, waiter, request, now + self.request_timeout, effects);
        }
    }

    pub(super) fn wait_for_reads(
        &mut self,
        now: Moment,
        reads: Vec<(Waiter, Request)>,
        confirmed_by: ConfirmedBy,
        out: &mut Outputs,
    ) {
        let deadline = now + self.request_timeout;
        let id = self.waiting.add_reads(PendingReads { reads, answers: Vec::new(), confirmed_by, deadline });
        let input = match confirmed_by {
            ConfirmedBy::Majority => Input::Read { id },
            ConfirmedBy::Leader => Input::ReadHere { id },
        };
        self.raft.step(now, input, out);
    }

    /// Nobody has confirmed these reads. They wait for the next leader, unless the current one does not answer.
    fn on_reads_failed(&mut self, now: Moment, failed: PendingReads, effects: &mut Effects) {
        let PendingReads { reads, answers, confirmed_by, deadline } = failed;
        for (waiter, _) in answers {
            reply::answer(waiter, reply::write_replaced(self.id, self.leader()), &mut effects.net);
        }
        let is_unanswered = confirmed_by == ConfirmedBy::Leader && self.has_leader();
        for (waiter, request) in reads {
            if waiter.waits_for_leader() && !is_unanswered && !self.is_draining() {
                self.hold(now, waiter, request, deadline, effects);
                self.release_held();
            } else {
                reply::answer(waiter, reply::read_failed(self.id, confirmed_by, self.leader()), &mut effects.net);
            }
        }
    }

    /// Answers a confirmed read. Some reads need more than the store, so no other thread answers them.
    fn read(&self, permit: &Permit<'_, Request>, leader: Option<Leader>) -> Reply {
        let (view, now_ms) = (permit.view(), self.clock.now_ms());
        let left = match permit.read() {
            Request::KeyTimeLeft(key) => view.key_time_left(key, now_ms),
            Request::LeaseTimeLeft(id) => view.lease_time_left(*id, now_ms),
            Request::Routine(routine) => {
                let result = reads::of_routine(match routine.root() {
                    Instruction::Survey(prefix) => Ok(self.survey(view, prefix)),
                    _ => view.read_routine(routine, now_ms, permit.listed_owner()),
                });
                return Reply { result, leader };
            }
            Request::Changes(_) => return self.why_no_history().unwrap_or_else(|| reads::answer(permit, leader)),
            _ => return reads::answer(permit, leader),
        };
        Reply { result: Ok(Outcome::TimeLeft { revision: view.revision(), left }), leader }
    }

    /// The state does not know the reads.
    fn survey(&self, view: View<'_>, prefix: &[u8]) -> RoutineResult {
        let reads = self.served.read_samples.look();
        let survey = view.survey(prefix, reads.iter().map(Vec::as_slice));
        view.routine_result(view.revision(), InstructionResult::Survey(Box::new(survey)))
    }

    pub(super) fn answer_reads(&mut self, now: Moment, effects: &mut Effects) {
        for ready in effects.raft.reads_ready.drain(..) {
            self.waiting.confirm_reads(ready.id, ready.index);
        }
        for id in std::mem::take(&mut effects.raft.reads_failed) {
            if let Some(reads) = self.waiting.take_reads(id) {
                self.on_reads_failed(now, reads, effects);
            }
        }
        if self.unsettled.is_some() {
            return;
        }
        let readable_to = if !holds(Guard::ReadAfterApplied) { self.raft.view().commit } else { self.applied };
        let mut readable = self.waiting.take_readable(readable_to);
        if readable.is_empty() {
            return;
        }
        let leader = self.leader();
        for (waiter, result) in readable.iter_mut().flat_map(|reads| reads.answers.drain(..)) {
            reply::answer(waiter, Reply { result, leader: leader.clone() }, &mut effects.net);
        }
        let is_wrong = self.raft.diverged().is_some();
        let mut later = Vec::new();
        let store = self.served.store();
        for (waiter, request) in readable.into_iter().flat_map(|reads| reads.reads) {
            let reply = match Permit::new(store.view(), waiter.caller(), &request) {
                _ if is_wrong => reply::read_of_wrong_state(self.id, leader.clone()),
                Err(refusal) => Reply { result: Err(refusal), leader: leader.clone() },
                Ok(_) if request.is_for_backup() || matches!(request, Request::Login(_) | Request::WatchSet(_)) => {
                    later.push((waiter, request));
                    continue;
                }
                Ok(permit) => self.read(&permit, leader.clone()),
            };
            reply::answer(waiter, reply, &mut effects.net);
        }
        drop(store);
        for (waiter, request) in later {
            match request {
                Request::Login(credentials) => self.log_in(now, waiter, &credentials, effects),
                Request::WatchSet(call) => self.change_watch_set(waiter, &call, effects),
                request => self.serve_backup(now, waiter, request, effects),
            }
        }
    }
}
