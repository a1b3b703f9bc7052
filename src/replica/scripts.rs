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
use raftkv_api::{Answer, CapacityLimit, ErrorCode, Outcome, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, Term};

use crate::cluster::ClusterState;
use crate::effects::{Effects, Recipient};
use crate::forwarding::Forwarder;
use crate::reply;
use crate::script_work::{JobScript, ScriptJob, ScriptResult};
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;
use crate::writes::proposal::Proposal;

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
    recipient: Recipient,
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
    are_on: bool,
    request_timeout: Duration,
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
    pub fn new(request_timeout: Duration) -> Scripts {
        Scripts { request_timeout, ..Scripts::default() }
    }

    pub fn set_on(&mut self, are_on: bool) {
        self.are_on = are_on;
    }

    pub fn are_on(&self) -> bool {
        self.are_on
    }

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

    /// This node leads in `term`.
    pub fn add(
        &mut self,
        cluster: &ClusterState,
        now: Moment,
        term: Term,
        recipient: Recipient,
        call: Arc<ScriptCall>,
        effects: &mut Effects,
    ) {
        if !self.are_on {
            return refuse_script(cluster, recipient, effects);
        }
        self.is_busy = true;
        self.queue.push_back(OpenScript {
            recipient,
            term,
            call,
            commit: cluster.raft().view().commit,
            deadline: now + self.request_timeout,
            failures: 0,
        });
    }

    /// The worker has run the first scripts of its job. Returns their effects, and the answers that need a confirmed lead.
    pub fn on_results(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        forwarder: &mut Forwarder,
        now: Moment,
        results: Vec<ScriptResult>,
        effects: &mut Effects,
    ) -> (Vec<Proposal>, Vec<(Recipient, Answer)>) {
        let mut running = std::mem::take(&mut self.running);
        for (_, unrun) in running.split_off(results.len().min(running.len())).into_iter().rev() {
            self.queue.push_front(unrun);
        }
        let mut proposals = Vec::new();
        let mut unconfirmed = Vec::new();
        for ((number, script), result) in running.into_iter().zip(results) {
            match result {
                _ if !cluster.leads_in(script.term) => {
                    self.has_void_effects = true;
                    return_script(cluster, forwarder, now, script, effects);
                }
                ScriptResult::Failed(error) => answer_script(cluster, &script, Err(error), effects),
                ScriptResult::Outdated => self.retry(script),
                ScriptResult::Read(answer)
                    if now < state.shared().served.until() || !holds(Guard::ScriptReadConfirmed) =>
                {
                    answer_script(cluster, &script, Ok(Outcome::Script(answer)), effects)
                }
                ScriptResult::Read(answer) => unconfirmed.push((script.recipient, Ok(Outcome::Script(answer)))),
                ScriptResult::Effects(routine, answer) => {
                    // The effects are an ordinary write, so each rule for writes holds for them.
                    let recipient = Recipient::Script { number, caller: script.recipient.caller() };
                    proposals.push(Proposal::new(script.term, recipient, Request::Routine(Arc::new(routine))));
                    self.proposed.insert(number, (script, answer));
                }
            }
        }
        self.fence = None;
        (proposals, unconfirmed)
    }

    /// Takes the results of proposed scripts out of `effects`.
    fn take_outcomes(&mut self, cluster: &ClusterState, forwarder: &mut Forwarder, now: Moment, effects: &mut Effects) {
        for (number, outcome) in std::mem::take(&mut effects.script_outcomes) {
            let Some((script, answer)) = self.proposed.remove(&number) else { continue };
            let has_held = matches!(&outcome, Ok(Outcome::Routine(result)) if result.returned.has_held());
            self.has_void_effects |= !has_held;
            match outcome {
                Ok(_) if has_held => answer_script(cluster, &script, Ok(Outcome::Script(answer)), effects),
                Ok(_) => self.retry(script),
                Err(error) if error.code == ErrorCode::NoLeader => {
                    return_script(cluster, forwarder, now, script, effects)
                }
                #[cfg(feature = "mutants")]
                Err(error) if error.code == ErrorCode::OutcomeUnknown && !holds(Guard::ScriptRunsOnce) => {
                    self.queue.push_front(OpenScript { deadline: now + self.request_timeout, ..script })
                }
                Err(error) => answer_script(cluster, &script, Err(error), effects),
            }
        }
    }

    /// The last step of each turn with scripts.
    pub fn end_turn(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        time: &mut ClusterTime,
        forwarder: &mut Forwarder,
        now: Moment,
        effects: &mut Effects,
    ) {
        self.take_outcomes(cluster, forwarder, now, effects);
        while let Some(first) = self.queue.front() {
            let has_failed = first.deadline <= now || first.failures >= FAILURES_MAX;
            if !has_failed && cluster.leads_in(first.term) {
                break;
            }
            let script = self.queue.pop_front().expect("it has a first one");
            if has_failed {
                state.shared().refusals.count(CapacityLimit::Queues);
                let why = "earlier scripts, or writes to the same keys, have kept this script from running; nothing was changed";
                effects.reply(script.recipient, reply::busy(why, cluster.leader()));
            } else {
                return_script(cluster, forwarder, now, script, effects);
            }
        }
        if self.running.is_empty() {
            if self.proposed.is_empty() {
                self.has_void_effects = false;
            }
            self.maybe_begin_job(cluster, state, time, now, effects);
        }
        self.is_busy = !(self.queue.is_empty() && self.running.is_empty() && self.proposed.is_empty());
        if !self.is_busy {
            self.fence = None;
        }
    }

    fn maybe_begin_job(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        time: &mut ClusterTime,
        now: Moment,
        effects: &mut Effects,
    ) {
        let has_state = state.has_applied_own_entry(cluster) && time.may_stamp(cluster, state) && state.is_settled();
        if self.has_void_effects || self.proposed.len() >= PROPOSED_MAX || !has_state {
            return;
        }
        let count @ 1.. = self.ready_scripts(cluster, state, now) else { return };
        let settled_before = self.proposed.keys().next().copied().unwrap_or(self.last_number + 1);
        self.running = (self.last_number + 1..).zip(self.queue.drain(..count)).collect();
        self.last_number += count as u64;
        let of_job = |(number, script): &(u64, OpenScript)| JobScript {
            number: *number,
            caller: script.recipient.caller(),
            call: Arc::clone(&script.call),
        };
        let scripts = self.running.iter().map(of_job).collect();
        effects.script_job = Some(ScriptJob { scripts, now_ms: time.stamp_ms(cluster, state, now), settled_before });
    }

    /// The number of queued scripts for the next job. It may raise the fence.
    fn ready_scripts(&mut self, cluster: &ClusterState, state: &StateMachine, now: Moment) -> usize {
        let has_state = |script: &&OpenScript| script.commit <= state.applied() || !holds(Guard::ScriptAfterApplied);
        let ready = self.queue.iter().take(JOB_SCRIPTS_MAX).take_while(has_state);
        let failed = ready.clone().take_while(|script| script.failures > 0);
        if failed.clone().all(|script| script.failures < FAILURES_BEFORE_FENCE) || !holds(Guard::ScriptFence) {
            return ready.count();
        }
        if !self.proposed.is_empty() {
            return 0;
        }
        let count = failed.count();
        let fence = self.fence.get_or_insert(Fence { last: cluster.raft().view().last, until: now + FENCE_FOR_LOG });
        if state.applied() < fence.last && now < fence.until {
            return 0;
        }
        fence.until = now + FENCE_FOR_RUN;
        count
    }

    /// The node stops, and has answered its waiting writes.
    pub fn give_up(&mut self, cluster: &ClusterState, effects: &mut Effects) {
        effects.script_outcomes.clear();
        let Scripts { queue, running, proposed, .. } = std::mem::take(self);
        for script in queue.into_iter().chain(running.into_iter().map(|(_, script)| script)) {
            effects.reply(script.recipient, reply::shutting_down(cluster.id(), cluster.leader()));
        }
        for (script, _) in proposed.into_values() {
            effects.reply(script.recipient, reply::write_expired(cluster.leader()));
        }
    }
}

pub fn refuse_script(cluster: &ClusterState, recipient: Recipient, effects: &mut Effects) {
    let message = format!(
        "node {} runs no scripts: it has --scripts off, or was built without the feature scripts",
        cluster.id()
    );
    effects.reply(recipient, Reply::refused(ErrorCode::BadArguments, message, cluster.leader()));
}

/// Nothing of the script has taken effect, so the next leader may run it.
fn return_script(
    cluster: &ClusterState,
    forwarder: &mut Forwarder,
    now: Moment,
    script: OpenScript,
    effects: &mut Effects,
) {
    forwarder.hold_or_return(cluster, now, script.recipient, Request::Script(script.call), effects);
}

fn answer_script(cluster: &ClusterState, script: &OpenScript, result: Answer, effects: &mut Effects) {
    effects.reply(script.recipient, cluster.reply(result));
}
