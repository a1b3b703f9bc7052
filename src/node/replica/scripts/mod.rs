//! Redis's scripts at the leader. A worker runs them, and only their effects enter the log. `raftkv_kv::ScriptDraft` has their conditions.
//!
//! | script | event | next state |
//! |---|---|---|
//! | queued | the worker is free, the fair order of `queue` chooses it, and the entries that were committed at its arrival are applied | running, with other queued scripts |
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
//! A *pipeline* of one connection's scripts counts as one script in this table, and its first script decides its state. The routines of the
//! later scripts follow in the same entry, and each holds only if the previous one has. So no script takes effect before an earlier one
//! that must run again. The reply has only the results of the scripts that have held, and the connection sends the others again.
//!
//! Plain writes to a script's keys could make it fail for ever. So after its second failure, the leader begins a *write
//! pause*: it holds all writes, applies its log, runs the failed scripts, and proposes their effects first. The writes
//! wait only a short time for that run. A slower script fails again, and gets `busy` in the end.

mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::redis::{ScriptCall, ScriptForm};
use raftkv_api::{CapacityLimit, Error, ErrorCode, Outcome, ReplyResult, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::client_shares::{SCRIPT_ACTIVITY, SeenActivity};

use self::queue::{OpenScript, ScriptQueue};
use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};
use crate::forwarding::Forwarder;
use crate::reply;
use crate::time::keep_alives::KeepAlives;
use crate::writes::proposal::Proposal;
use raftkv_interthread::script_jobs::{JobScript, ScriptJob, ScriptOutcome, ScriptResult};

/// Bounds the worker's pending effects.
const PROPOSED_MAX: usize = 1024;

/// Effects pass no window of a dispatcher, and all later writes wait behind them. Reached: no further job begins.
const PROPOSED_BYTES_MAX: usize = 2 * 1024 * 1024;

const FAILURES_BEFORE_WRITE_PAUSE: u32 = 2;

const FAILURES_MAX: u32 = 5;

/// How long a write pause waits for the log, and then for the worker.
const WRITE_PAUSE_FOR_LOG: Duration = Duration::from_secs(1);

const WRITE_PAUSE_FOR_RUN: Duration = Duration::from_millis(50);

#[derive(Debug)]
struct ProposedScript {
    script: OpenScript,
    /// One for each proposed routine.
    replies: Vec<Bytes>,
    effects_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct WritePause {
    /// The end of the log when the write pause began.
    last: LogIndex,
    until: Moment,
}

#[derive(Debug, Default)]
pub struct Scripts {
    are_on: bool,
    request_timeout: Duration,
    /// Some script is queued, running or proposed.
    is_busy: bool,
    queue: ScriptQueue,
    arrivals: u64,
    /// The job of the worker. Each run of a script has a new number.
    /// The numbers ascend from those of `proposed` up to `last_number` at most.
    running: Vec<(u64, OpenScript)>,
    /// The effects of each script are a queued or pending write, whose reply ends the wait.
    proposed: BTreeMap<u64, ProposedScript>,
    /// The sum of the `effects_bytes` in `proposed`.
    proposed_bytes: usize,
    last_number: u64,
    /// The worker may know effects that will never be applied.
    /// Between turns, it is set only while a script is running or proposed, because nothing else resets it.
    has_void_effects: bool,
    /// It exists only while `is_busy` is set, because writes must not wait without a script.
    write_pause: Option<WritePause>,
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
        self.write_pause.is_some_and(|write_pause| now < write_pause.until)
    }

    fn retry(&mut self, script: OpenScript) {
        self.queue.push_retry(OpenScript { failures: script.failures + 1, ..script });
    }

    /// This node leads in `term`.
    pub fn add(&mut self, turn: &TurnContext, recipient: Recipient, call: Arc<ScriptCall>, effects: &mut Effects) {
        if !self.are_on {
            return effects.reply(recipient, reply::scripts_off(turn.cluster.id(), turn.cluster.leader()));
        }
        self.is_busy = true;
        self.arrivals += 1;
        self.queue.push(OpenScript {
            arrival: self.arrivals,
            recipient,
            term: turn.cluster.term(),
            call,
            commit: turn.cluster.raft().view().commit,
            deadline: turn.now + self.request_timeout,
            failures: 0,
        });
    }

    /// The worker has run the first scripts of its job. Returns their effects, and the replies that need a confirmed lead.
    pub fn on_results(
        &mut self,
        turn: &TurnContext,
        forwarder: &mut Forwarder,
        results: Vec<ScriptResult>,
        effects: &mut Effects,
    ) -> (Vec<Proposal>, Vec<(Recipient, ReplyResult)>) {
        let mut running = std::mem::take(&mut self.running);
        self.queue
            .put_back(running.drain(results.len().min(running.len())..).map(|(_, unrun)| unrun), turn.state.shared());
        self.count_costs(&running, &results, turn.state.shared(), turn.now);
        let mut proposals = Vec::new();
        let mut unconfirmed = Vec::new();
        for ((number, script), result) in running.into_iter().zip(results) {
            let effects_bytes = result.effects_bytes();
            match result.outcome {
                _ if !turn.cluster.leads_in(script.term) => {
                    self.has_void_effects = true;
                    return_script(turn, forwarder, script, effects);
                }
                ScriptOutcome::Failed(error) => reply_to_script(&turn.cluster, &script, [Err(error)], effects),
                ScriptOutcome::Outdated => self.retry(script),
                ScriptOutcome::Read(replies)
                    if turn.now < turn.state.shared().served.until() || mutant(Guard::ScriptReadConfirmed) =>
                {
                    reply_to_script(&turn.cluster, &script, results_of(replies), effects)
                }
                ScriptOutcome::Read(replies) => {
                    unconfirmed.push((script.recipient, join_results(&script, results_of(replies))))
                }
                ScriptOutcome::Effects(routines, replies) => {
                    // The effects are an ordinary write, so each rule for writes holds for them.
                    let recipient = Recipient::Script { number, caller: script.recipient.caller() };
                    proposals.push(Proposal::from_scripts(script.term, recipient, routines));
                    self.proposed.insert(number, ProposedScript { script, replies, effects_bytes });
                    self.proposed_bytes += effects_bytes;
                }
            }
        }
        self.write_pause = None;
        (proposals, unconfirmed)
    }

    /// Charges the clients of a job. Consecutive scripts of one client share a report for the operator, which takes a lock.
    fn count_costs(&mut self, ran: &[(u64, OpenScript)], results: &[ScriptResult], shared: &SharedState, now: Moment) {
        self.queue.resize_jobs(results);
        let mut costs = results.iter().map(ScriptResult::cost_bytes);
        for scripts in ran.chunk_by(|(_, one), (_, next)| one.requester() == next.requester()) {
            let mut total_bytes = 0;
            for ((_, script), cost_bytes) in scripts.iter().zip(&mut costs) {
                self.queue.charge(script, cost_bytes, shared);
                total_bytes += cost_bytes;
            }
            let seen = SeenActivity { activity: SCRIPT_ACTIVITY, weight_bytes: total_bytes };
            shared.client_shares.add(now, scripts[0].1.requester(), total_bytes, Some(seen));
        }
    }

    /// Takes the results of proposed scripts out of `effects`.
    fn take_outcomes(&mut self, turn: &TurnContext, forwarder: &mut Forwarder, effects: &mut Effects) {
        for (number, outcome) in std::mem::take(&mut effects.script_outcomes) {
            let Some(ProposedScript { mut script, mut replies, effects_bytes }) = self.proposed.remove(&number) else {
                continue;
            };
            self.proposed_bytes -= effects_bytes;
            let held = count_held(&outcome);
            self.has_void_effects |= held.as_ref().map_or(true, |held| *held < replies.len());
            match held {
                Ok(0) => self.retry(script),
                Ok(held) => {
                    replies.truncate(held);
                    reply_to_script(&turn.cluster, &script, results_of(replies), effects);
                }
                Err(error) if error.code == ErrorCode::NoLeader => return_script(turn, forwarder, script, effects),
                #[cfg(feature = "mutants")]
                Err(error) if error.code == ErrorCode::OutcomeUnknown && mutant(Guard::ScriptRunsOnce) => {
                    self.queue.push_retry(OpenScript { deadline: turn.now + self.request_timeout, ..script })
                }
                Err(error) if error.code == ErrorCode::OutcomeUnknown => {
                    reply_to_script(&turn.cluster, &script, vec![Err(error); replies.len()], effects)
                }
                Err(_) if replies.len() > 1 && outcome.is_err() => {
                    // A limit has refused the whole pipeline, but the first script alone may pass, for example a delete on a full disk.
                    Arc::make_mut(&mut script.call).commands.truncate(1);
                    self.queue.push_retry(script);
                }
                Err(error) => reply_to_script(&turn.cluster, &script, [Err(error)], effects),
            }
        }
    }

    /// The last step of each turn with scripts.
    pub fn end_turn(
        &mut self,
        turn: &mut TurnContext,
        keep_alives: &KeepAlives,
        forwarder: &mut Forwarder,
        effects: &mut Effects,
    ) {
        self.take_outcomes(turn, forwarder, effects);
        let has_failed = |script: &OpenScript| script.deadline <= turn.now || script.failures >= FAILURES_MAX;
        while let Some(script) = self.queue.pop_if(&|script| has_failed(script) || !turn.cluster.leads_in(script.term))
        {
            if has_failed(&script) {
                turn.state.shared().refusals.count(CapacityLimit::Queues);
                let why = "earlier scripts, or writes to the same keys, have kept this script from running; nothing was changed";
                effects.reply(script.recipient, reply::busy(why, turn.cluster.leader()));
            } else {
                return_script(turn, forwarder, script, effects);
            }
        }
        if self.running.is_empty() {
            if self.proposed.is_empty() {
                self.has_void_effects = false;
            }
            self.maybe_begin_job(turn, keep_alives, effects);
        }
        self.is_busy = !(self.queue.is_empty() && self.running.is_empty() && self.proposed.is_empty());
        if !self.is_busy {
            self.write_pause = None;
        }
    }

    fn maybe_begin_job(&mut self, turn: &mut TurnContext, keep_alives: &KeepAlives, effects: &mut Effects) {
        let has_state =
            turn.state.has_applied_own_entry(&turn.cluster) && turn.may_timestamp() && turn.state.is_settled();
        let has_capacity =
            self.proposed.len() < lowered!(PROPOSED_MAX) && self.proposed_bytes < lowered!(PROPOSED_BYTES_MAX);
        if self.has_void_effects || !has_capacity || !has_state {
            return;
        }
        self.running = (self.last_number + 1..).zip(self.take_ready(turn)).collect();
        if self.running.is_empty() {
            return;
        }
        raftkv_base::assert_rule!(
            self.running.iter().all(|(_, script)| script.commit <= turn.state.applied()),
            "a script would run on entry {}, before the commit index at its arrival: {:?}",
            turn.state.applied(),
            self.running
        );
        let settled_before = self.proposed.keys().next().copied().unwrap_or(self.last_number + 1);
        self.last_number += self.running.len() as u64;
        let of_job = |(number, script): &(u64, OpenScript)| JobScript {
            number: *number,
            caller: script.recipient.caller(),
            call: Arc::clone(&script.call),
        };
        let scripts = self.running.iter().map(of_job).collect();
        let now_ms = turn.timestamp_ms();
        effects.script_job =
            Some(ScriptJob { scripts, now_ms, lease_ends: keep_alives.ends_at(now_ms), settled_before });
    }

    /// Takes the queued scripts for the next job. It may begin a write pause.
    fn take_ready(&mut self, turn: &TurnContext) -> Vec<OpenScript> {
        if self.queue.failures_max() < FAILURES_BEFORE_WRITE_PAUSE || mutant(Guard::ScriptWritePause) {
            return self.queue.take_job(turn.state.applied(), turn.now + self.request_timeout / 2, turn.state.shared());
        }
        if !self.proposed.is_empty() {
            return Vec::new();
        }
        let write_pause = self
            .write_pause
            .get_or_insert(WritePause { last: turn.cluster.raft().view().last, until: turn.now + WRITE_PAUSE_FOR_LOG });
        if turn.state.applied() < write_pause.last && turn.now < write_pause.until {
            return Vec::new();
        }
        write_pause.until = turn.now + WRITE_PAUSE_FOR_RUN;
        self.queue.take_retries()
    }

    /// The node stops, and has answered its waiting writes.
    pub fn give_up(&mut self, cluster: &ClusterState, effects: &mut Effects) {
        effects.script_outcomes.clear();
        let Scripts { mut queue, running, proposed, .. } = std::mem::take(self);
        for script in
            std::iter::from_fn(|| queue.pop_if(&|_| true)).chain(running.into_iter().map(|(_, script)| script))
        {
            effects.reply(script.recipient, reply::shutting_down(cluster.id(), cluster.leader()));
        }
        for ProposedScript { script, .. } in proposed.into_values() {
            effects.reply(script.recipient, reply::write_expired(cluster.leader()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        self.queue.check_invariants(turn, self.request_timeout);
        let has_scripts = !self.queue.is_empty() || !self.running.is_empty() || !self.proposed.is_empty();
        assert_eq!(self.is_busy, has_scripts, "`is_busy` does not show whether a script is open");
        assert!(self.is_busy || self.write_pause.is_none(), "{:?} has outlasted all scripts", self.write_pause);
        let bytes: usize = self.proposed.values().map(|proposed| proposed.effects_bytes).sum();
        assert_eq!(self.proposed_bytes, bytes, "the counted bytes differ from the sum of the proposed effects");
        let numbers = self.proposed.keys().chain(self.running.iter().map(|(number, _)| number)).copied();
        let ascend = numbers.clone().chain([self.last_number + 1]).is_sorted_by(|number, next| number < next);
        assert!(ascend, "the runs {:?} do not ascend up to {}", Vec::from_iter(numbers), self.last_number);
        let awaits_results = !self.running.is_empty() || !self.proposed.is_empty();
        assert!(
            awaits_results || !self.has_void_effects,
            "void effects block the jobs, but no script waits for its result"
        );
        if let Some(write_pause) = self.write_pause {
            turn.check_within("a write pause", write_pause.until, WRITE_PAUSE_FOR_LOG);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn proposed_count(&self) -> usize {
        self.proposed.len()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.queue.request_count() + self.running.len() + self.proposed.len()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_proposed(&self, number: u64) -> bool {
        self.proposed.contains_key(&number)
    }
}

/// Nothing of the script has taken effect, so the next leader may run it.
fn return_script(turn: &TurnContext, forwarder: &mut Forwarder, script: OpenScript, effects: &mut Effects) {
    forwarder.hold_or_return(turn, script.recipient, Request::Script(script.call), effects);
}

/// How many of the first routines have held their conditions. The error has refused the first routine, or all of them.
fn count_held(outcome: &ReplyResult) -> Result<usize, Error> {
    let Outcome::WriteGroup(results) = outcome.as_ref().map_err(Error::clone)? else {
        unreachable!("see `WriteKind::Scripts`")
    };
    results[0].as_ref().map_err(Error::clone)?;
    let has_held =
        |result: &&ReplyResult| matches!(result, Ok(Outcome::Routine(routine)) if routine.returned.has_held());
    Ok(results.iter().take_while(has_held).count())
}

fn results_of(replies: Vec<Bytes>) -> impl Iterator<Item = ReplyResult> {
    replies.into_iter().map(|reply| Ok(Outcome::Script(reply)))
}

/// The reply to a call, from the results of its first scripts.
fn join_results(script: &OpenScript, results: impl IntoIterator<Item = ReplyResult>) -> ReplyResult {
    let mut results = results.into_iter();
    if script.call.form == ScriptForm::Pipeline {
        Ok(Outcome::WriteGroup(results.collect()))
    } else {
        results.next().expect("a call has a result")
    }
}

fn reply_to_script(
    cluster: &ClusterState,
    script: &OpenScript,
    results: impl IntoIterator<Item = ReplyResult>,
    effects: &mut Effects,
) {
    effects.reply(script.recipient, cluster.reply(join_results(script, results)));
}
