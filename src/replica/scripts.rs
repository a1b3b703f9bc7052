//! Redis's scripts at the leader. A worker runs them, and only their effects enter the log. `raftkv_kv::ScriptDraft` has their conditions.
//!
//! | script | event | next state |
//! |---|---|---|
//! | queued | the worker is free, and the entries that were committed at its arrival are applied | running, with the other queued scripts |
//! | running | it has effects, or has seen pending ones | proposed |
//! | running | it has only read the store | answered, when the lead is confirmed |
//! | running | the store has changed between its reads | queued |
//! | proposed | its conditions have held | answered |
//! | proposed | its conditions have failed when its entry was applied | queued |
//! | proposed | any error, above all an unknown outcome | answered with that error; it never runs again |
//!
//! The worker runs each script on the effects of the earlier ones, so a hot key gets many successes for each commit. After a failure,
//! those effects may be void. The next job then waits until all proposed scripts have their results.
//!
//! Plain writes to a script's keys could make it fail for ever. So after its second failure, the leader raises a *fence*: it holds all
//! writes, applies its log, runs the failed scripts, and proposes their effects first. The writes wait only a short time for that run.
//! A slower script fails again, and gets `busy` in the end.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::redis::ScriptCall;
use raftkv_api::{Answer, CapacityLimit, ErrorCode, Outcome, Reply, Request, Routine};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, Term};
use raftkv_shared::events::ToNet;

use super::requests::in_progress::Waiter;
use super::requests::reply;
use super::writes::request_writes::Writes;
use super::{Effects, Replica};
use crate::script_work::{JobScript, ScriptJob, ScriptResult};

const JOB_SCRIPTS_MAX: usize = 256;
/// Bounds the worker's pending effects.
const PROPOSED_MAX: usize = 1024;
const FAILURES_BEFORE_FENCE: u32 = 2;
const FAILURES_MAX: u32 = 5;
/// How long a fence waits for the log, and then for the worker.
const FENCE_FOR_LOG: Duration = Duration::from_secs(1);
const FENCE_FOR_RUN: Duration = Duration::from_millis(50);

#[derive(Debug)]
struct OpenScript {
    waiter: Waiter,
    /// This node has accepted it as the leader of this term.
    term: Term,
    call: Arc<ScriptCall>,
    /// The commit index at its arrival. A follower may have shown that state already.
    commit: LogIndex,
    deadline: Moment,
    failures: u32,
}

#[derive(Clone, Copy, Debug)]
struct Fence {
    /// The end of the log when the fence went up.
    last: LogIndex,
    until: Moment,
}

#[derive(Debug, Default)]
pub struct Scripts {
    pub are_on: bool,
    /// Some script is queued, running or proposed.
    is_busy: bool,
    queue: VecDeque<OpenScript>,
    /// The job of the worker. Each run of a script has a new number.
    running: Vec<(u64, OpenScript)>,
    /// Each script with its answer.
    proposed: BTreeMap<u64, (OpenScript, Bytes)>,
    last_number: u64,
    /// The worker may know effects that will never be applied.
    has_void_effects: bool,
    fence: Option<Fence>,
}

impl Scripts {
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    #[inline]
    pub fn holds_writes(&self, now: Moment) -> bool {
        self.fence.is_some_and(|fence| now < fence.until)
    }

    fn retry(&mut self, script: OpenScript) {
        self.queue.push_front(OpenScript { failures: script.failures + 1, ..script });
    }
}

impl Replica {
    pub fn running_scripts(mut self, are_on: bool) -> Replica {
        self.scripts.are_on = are_on;
        self
    }

    pub(super) fn refuse_script(&self, waiter: Waiter, effects: &mut Effects) {
        let message =
            format!("node {} runs no scripts: it has --scripts off, or was built without the feature scripts", self.id);
        reply::answer(waiter, Reply::refused(ErrorCode::BadArguments, message, self.leader()), &mut effects.net);
    }

    /// This node leads in `term`.
    pub(super) fn take_script(
        &mut self,
        now: Moment,
        term: Term,
        waiter: Waiter,
        call: Arc<ScriptCall>,
        effects: &mut Effects,
    ) {
        if !self.scripts.are_on {
            return self.refuse_script(waiter, effects);
        }
        self.scripts.is_busy = true;
        self.scripts.queue.push_back(OpenScript {
            waiter,
            term,
            call,
            commit: self.raft.view().commit,
            deadline: now + self.request_timeout,
            failures: 0,
        });
    }

    fn leads_in(&self, term: Term) -> bool {
        self.raft.term_and_leader() == (term, Some(self.id))
    }

    /// Nothing of the script has taken effect, so the next leader may run it.
    fn return_script(&mut self, now: Moment, script: OpenScript, effects: &mut Effects) {
        self.hold_or_return(now, script.waiter, Request::Script(script.call), effects);
    }

    fn answer_script(&self, script: &OpenScript, result: Answer, effects: &mut Effects) {
        reply::answer(script.waiter, Reply { result, leader: self.leader() }, &mut effects.net);
    }

    /// The worker has run the first scripts of its job.
    pub fn on_script_results(&mut self, now: Moment, results: Vec<ScriptResult>, effects: &mut Effects) {
        let mut running = std::mem::take(&mut self.scripts.running);
        for (_, unrun) in running.split_off(results.len().min(running.len())).into_iter().rev() {
            self.scripts.queue.push_front(unrun);
        }
        let mut writes = Vec::new();
        for ((number, script), result) in running.into_iter().zip(results) {
            match result {
                _ if !self.leads_in(script.term) => {
                    self.scripts.has_void_effects = true;
                    self.return_script(now, script, effects);
                }
                ScriptResult::Failed(error) => self.answer_script(&script, Err(error), effects),
                ScriptResult::Outdated => self.scripts.retry(script),
                ScriptResult::Read(answer) if now < self.served.until() || !holds(Guard::ScriptReadConfirmed) => {
                    self.answer_script(&script, Ok(Outcome::Script(answer)), effects)
                }
                ScriptResult::Read(answer) => self.admitted.answers.push((script.waiter, Ok(Outcome::Script(answer)))),
                ScriptResult::Effects(routine, answer) => {
                    writes.push(self.note_proposal(number, script, routine, answer))
                }
            }
        }
        // The effects go before the plain writes that wait, and after earlier effects.
        let is_own = |waiter: &Waiter| matches!(waiter, Waiter::Peer { from, .. } if *from == self.id);
        let at = self.admitted.writes.iter().rposition(|(_, waiter, _)| is_own(waiter)).map_or(0, |last| last + 1);
        self.admitted.writes.splice(at..at, writes);
        self.scripts.fence = None;
    }

    /// The effects take the way of a forwarded write, as if this node had sent it to itself. So each rule for writes holds for them.
    fn note_proposal(
        &mut self,
        number: u64,
        script: OpenScript,
        routine: Routine,
        answer: Bytes,
    ) -> (Term, Waiter, Writes) {
        let (term, waiter) = (script.term, Waiter::Peer { from: self.id, id: number, caller: script.waiter.caller() });
        self.scripts.proposed.insert(number, (script, answer));
        (term, waiter, Writes::of(Request::Routine(Arc::new(routine))))
    }

    /// Takes the results of proposed scripts out of `effects`.
    fn take_script_replies(&mut self, now: Moment, effects: &mut Effects) {
        let is_own = |event: &mut ToNet| matches!(event, ToNet::ForwardReply { to, .. } if *to == self.id);
        for event in effects.net.extract_if(.., is_own).collect::<Vec<_>>() {
            let ToNet::ForwardReply { id, reply, .. } = event else { unreachable!("it was chosen so") };
            let Some((script, answer)) = self.scripts.proposed.remove(&id) else { continue };
            let has_held = matches!(&reply.result, Ok(Outcome::Routine(result)) if result.returned.has_held());
            self.scripts.has_void_effects |= !has_held;
            match reply.result {
                Ok(_) if has_held => self.answer_script(&script, Ok(Outcome::Script(answer)), effects),
                Ok(_) => self.scripts.retry(script),
                Err(error) if error.code == ErrorCode::NoLeader => self.return_script(now, script, effects),
                Err(error) if error.code == ErrorCode::OutcomeUnknown && !holds(Guard::ScriptRunsOnce) => {
                    self.scripts.queue.push_front(OpenScript { deadline: now + self.request_timeout, ..script })
                }
                Err(error) => self.answer_script(&script, Err(error), effects),
            }
        }
    }

    /// The last step of each turn with scripts.
    pub(super) fn tend_scripts(&mut self, now: Moment, effects: &mut Effects) {
        self.take_script_replies(now, effects);
        while let Some(first) = self.scripts.queue.front() {
            let is_hopeless = first.deadline <= now || first.failures >= FAILURES_MAX;
            if !is_hopeless && self.leads_in(first.term) {
                break;
            }
            let script = self.scripts.queue.pop_front().expect("it has a first one");
            if is_hopeless {
                self.served.refusals.count(CapacityLimit::Queues);
                let why = "earlier scripts, or writes to the same keys, have kept this script from running; nothing was changed";
                reply::answer(script.waiter, reply::busy(why, self.leader()), &mut effects.net);
            } else {
                self.return_script(now, script, effects);
            }
        }
        if self.scripts.running.is_empty() {
            if self.scripts.proposed.is_empty() {
                self.scripts.has_void_effects = false;
            }
            self.maybe_begin_job(now, effects);
        }
        let Scripts { queue, running, proposed, .. } = &self.scripts;
        self.scripts.is_busy = !(queue.is_empty() && running.is_empty() && proposed.is_empty());
        if !self.scripts.is_busy {
            self.scripts.fence = None;
        }
    }

    fn maybe_begin_job(&mut self, now: Moment, effects: &mut Effects) {
        let Scripts { proposed, has_void_effects, .. } = &self.scripts;
        let has_state = self.has_applied_own_entry() && self.knows_time() && self.unsettled.is_none();
        if *has_void_effects || proposed.len() >= PROPOSED_MAX || !has_state {
            return;
        }
        let count @ 1.. = self.ready_scripts(now) else { return };
        let scripts = &mut self.scripts;
        let settled_before = scripts.proposed.keys().next().copied().unwrap_or(scripts.last_number + 1);
        scripts.running = (scripts.last_number + 1..).zip(scripts.queue.drain(..count)).collect();
        scripts.last_number += count as u64;
        let of_job = |(number, script): &(u64, OpenScript)| JobScript {
            number: *number,
            caller: script.waiter.caller(),
            call: Arc::clone(&script.call),
        };
        let scripts = scripts.running.iter().map(of_job).collect();
        effects.script_job = Some(ScriptJob { scripts, now_ms: self.stamp_ms(now), settled_before });
    }

    /// The number of queued scripts for the next job. It may raise the fence.
    fn ready_scripts(&mut self, now: Moment) -> usize {
        let has_state = |script: &&OpenScript| script.commit <= self.applied || !holds(Guard::ScriptAfterApplied);
        let ready = self.scripts.queue.iter().take(JOB_SCRIPTS_MAX).take_while(has_state);
        let failed = ready.clone().take_while(|script| script.failures > 0);
        if failed.clone().all(|script| script.failures < FAILURES_BEFORE_FENCE) || !holds(Guard::ScriptFence) {
            return ready.count();
        }
        if !self.scripts.proposed.is_empty() {
            return 0;
        }
        let count = failed.count();
        let fence = self.scripts.fence.get_or_insert(Fence { last: self.raft.view().last, until: now + FENCE_FOR_LOG });
        if self.applied < fence.last && now < fence.until {
            return 0;
        }
        fence.until = now + FENCE_FOR_RUN;
        count
    }

    /// The node stops, and has answered its waiting writes.
    pub(super) fn give_up_scripts(&mut self, effects: &mut Effects) {
        effects.net.retain(|event| !matches!(event, ToNet::ForwardReply { to, .. } if *to == self.id));
        let Scripts { queue, running, proposed, .. } = std::mem::take(&mut self.scripts);
        for script in queue.into_iter().chain(running.into_iter().map(|(_, script)| script)) {
            reply::answer(script.waiter, reply::shutting_down(self.id, self.leader()), &mut effects.net);
        }
        for (script, _) in proposed.into_values() {
            reply::answer(script.waiter, reply::write_expired(self.leader()), &mut effects.net);
        }
    }
}
