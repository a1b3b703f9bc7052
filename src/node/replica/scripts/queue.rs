//! The order in which the leader's worker gets the queued scripts. Pure.
//!
//! Scripts that have failed go first. The others keep the order of their arrival while one job takes them all. Otherwise they form a
//! *backlog*, which a [`FairQueue`] orders. A script pays an estimate when it enters a job, and the rest of its cost after its run.
//!
//! That cost is elapsed time, so one preemption of the worker can put a connection many rounds behind. *Aging* saves its next script
//! from the timeout: some jobs begin with the oldest script, if that script is near its deadline.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv6Addr;
use std::sync::Arc;

use raftkv_api::redis::{ScriptCall, ScriptClient};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment, Term, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::Requester;
use raftkv_interthread::fair_queue::{FairQueue, Flow, QueuePosition};

use crate::effects::Recipient;
use raftkv_interthread::script_jobs::{JOB_TIME, ScriptResult};

const JOB_SCRIPTS_MAX: usize = 256;
/// One quick script says little about the next ones, so the jobs grow by this factor at most.
const JOB_GROWTH_MAX: usize = 4;
/// One of this many jobs takes an aged script. A larger part would weaken the fair shares.
const JOBS_PER_AGED: u64 = 8;
/// About 30 µs. Most scripts cost less, and so need no second charge.
const ESTIMATED_COST_BYTES: u64 = 8 * 1024;

#[derive(Debug)]
pub struct OpenScript {
    /// Counts the scripts of this node. Neither `term`, `commit` nor `deadline` falls with it.
    pub arrival: u64,
    pub recipient: Recipient,
    /// This node has accepted it as the leader of this term.
    pub term: Term,
    pub call: Arc<ScriptCall>,
    /// The commit index at its arrival. A follower may have shown that state already.
    pub commit: LogIndex,
    pub deadline: Moment,
    pub failures: u32,
}

impl OpenScript {
    /// An older follower names no client, so all its clients count as one.
    fn client(&self) -> ScriptClient {
        let unknown = ScriptClient { address: Ipv6Addr::UNSPECIFIED.into(), connection: 0 };
        let mut client = self.recipient.script_client().or(self.call.client).unwrap_or(unknown);
        if let Recipient::Peer { from, .. } = self.recipient {
            // Each node numbers its connections from 0.
            client.connection ^= u64::from(from.get()).reverse_bits();
        }
        client
    }

    fn flow(&self, shared: &SharedState) -> Flow {
        let client = self.client();
        Flow::new(shared.served.user_of(self.recipient.caller()), client.address, client.connection)
    }

    pub fn requester(&self) -> Requester {
        Requester::new(self.recipient.caller(), self.client().address)
    }
}

#[derive(Debug)]
pub struct ScriptQueue {
    retries: VecDeque<OpenScript>,
    /// By arrival. The state is new enough for each of them.
    backlog: BTreeMap<u64, (Box<OpenScript>, QueuePosition)>,
    /// It has one position for each script of `backlog`.
    turns: FairQueue<u64>,
    /// They have arrived after the whole backlog.
    /// Between turns, this node leads the term of each script here and in `backlog`.
    arrivals: VecDeque<OpenScript>,
    /// About as many as the worker runs in [`JOB_TIME`]. So the result of a quick script seldom waits for a slow one.
    /// It is at least 1, and at most [`JOB_SCRIPTS_MAX`].
    job_scripts_max: usize,
    /// Counts the jobs from the backlog.
    backlog_jobs: u64,
}

impl Default for ScriptQueue {
    fn default() -> ScriptQueue {
        ScriptQueue {
            retries: VecDeque::new(),
            backlog: BTreeMap::new(),
            turns: FairQueue::default(),
            arrivals: VecDeque::new(),
            job_scripts_max: lowered!(JOB_SCRIPTS_MAX),
            backlog_jobs: 0,
        }
    }
}

impl ScriptQueue {
    pub fn is_empty(&self) -> bool {
        self.retries.is_empty() && self.backlog.is_empty() && self.arrivals.is_empty()
    }

    pub fn push(&mut self, script: OpenScript) {
        self.arrivals.push_back(script);
    }

    pub fn push_retry(&mut self, script: OpenScript) {
        self.retries.push_front(script);
    }

    /// Takes back the scripts that a job has not reached.
    pub fn put_back(&mut self, unrun: impl Iterator<Item = OpenScript>, shared: &SharedState) {
        let mut retries = 0;
        for script in unrun {
            if script.failures > 0 {
                self.retries.insert(retries, script);
                retries += 1;
            } else {
                self.add_to_backlog(script, shared);
            }
        }
    }

    fn add_to_backlog(&mut self, script: OpenScript, shared: &SharedState) {
        let position = self.turns.push(script.flow(shared), ESTIMATED_COST_BYTES, script.arrival);
        self.backlog.insert(script.arrival, (Box::new(script), position));
    }

    /// Removes the next retry, or else the oldest other script, if it `must_leave`.
    pub fn pop_if(&mut self, must_leave: &dyn Fn(&OpenScript) -> bool) -> Option<OpenScript> {
        self.retries
            .pop_front_if(|script| must_leave(script))
            .or_else(|| self.pop_backlog_if(must_leave))
            .or_else(|| self.arrivals.pop_front_if(|script| must_leave(script)))
    }

    fn pop_backlog_if(&mut self, must_leave: &dyn Fn(&OpenScript) -> bool) -> Option<OpenScript> {
        let (script, position) = self.backlog.first_entry().filter(|oldest| must_leave(&oldest.get().0))?.remove();
        self.turns.remove(position);
        Some(*script)
    }

    /// The most failures of a script that [`ScriptQueue::take_retries`] would return.
    pub fn failures_max(&self) -> u32 {
        self.retries.iter().take(lowered!(JOB_SCRIPTS_MAX)).map(|script| script.failures).max().unwrap_or(0)
    }

    pub fn take_retries(&mut self) -> Vec<OpenScript> {
        self.retries.drain(..self.retries.len().min(lowered!(JOB_SCRIPTS_MAX))).collect()
    }

    /// The retries, and then the next scripts for which the `applied` state is new enough. A script has aged if its deadline comes
    /// before `soon`.
    pub fn take_job(&mut self, applied: LogIndex, soon: Moment, shared: &SharedState) -> Vec<OpenScript> {
        let mut job = self.take_retries();
        let ready =
            self.arrivals.partition_point(|script| script.commit <= applied || mutant(Guard::ScriptAfterApplied));
        if self.backlog.is_empty() && job.len() + ready <= self.job_scripts_max {
            job.extend(self.arrivals.drain(..ready));
            return job;
        }
        for _ in 0..ready {
            let script = self.arrivals.pop_front().expect("the loop has counted them");
            self.add_to_backlog(script, shared);
        }
        self.backlog_jobs += 1;
        if self.backlog_jobs.is_multiple_of(JOBS_PER_AGED) {
            job.extend(self.pop_backlog_if(&|script| script.deadline < soon));
        }
        while job.len() < self.job_scripts_max
            && let Some((_, arrival)) = self.turns.pop()
        {
            job.push(
                *self.backlog.remove(&arrival).expect("a script leaves together with its position in the fair queue").0,
            );
        }
        job
    }

    /// A run without a backlog is free, because it has taken nobody's share.
    pub fn charge(&mut self, script: &OpenScript, cost_bytes: u64, shared: &SharedState) {
        if cost_bytes > ESTIMATED_COST_BYTES && !self.backlog.is_empty() {
            self.turns.charge(script.flow(shared), cost_bytes - ESTIMATED_COST_BYTES);
        }
    }

    /// Sizes the next job by the results of the last one.
    pub fn resize_jobs(&mut self, results: &[ScriptResult]) {
        let time_ns: u64 = results.iter().map(|result| result.time.as_nanos() as u64).sum();
        let fitting = (JOB_TIME.as_nanos() as u64 * results.len() as u64).checked_div(time_ns).unwrap_or(u64::MAX);
        let largest = lowered!(JOB_SCRIPTS_MAX).min(JOB_GROWTH_MAX * self.job_scripts_max);
        self.job_scripts_max = fitting.clamp(1, largest as u64) as usize;
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext, request_timeout: std::time::Duration) {
        #[cfg(feature = "mutants")]
        self.turns.check_invariants();
        assert_eq!(self.turns.len(), self.backlog.len(), "the fair queue and the backlog differ in length");
        let scripts = self.backlog.values().map(|(script, _)| &**script).chain(&self.arrivals);
        for (script, next) in scripts.clone().zip(scripts.clone().skip(1)) {
            let ascends =
                script.arrival < next.arrival && script.commit <= next.commit && script.deadline <= next.deadline;
            assert!(ascends, "the queued scripts are out of order: {script:?}, {next:?}");
        }
        for script in scripts.clone() {
            assert!(script.deadline > turn.now, "{script:?} is still queued at {:?}", turn.now);
            turn.check_within("a queued script", script.deadline, request_timeout);
        }
        let stale = scripts.map(|script| script.term).find(|term| !turn.cluster.leads_in(*term));
        assert_eq!(stale, None, "a script is queued for a term that this node does not lead");
        let misplaced = self.backlog.iter().find(|(arrival, (script, _))| **arrival != script.arrival);
        assert!(misplaced.is_none(), "a script has the key of another one: {misplaced:?}");
        assert!(
            (1..=JOB_SCRIPTS_MAX).contains(&self.job_scripts_max),
            "a job may take {} scripts",
            self.job_scripts_max
        );
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.retries.len() + self.backlog.len() + self.arrivals.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(arrival: u64, connection: u64) -> OpenScript {
        let client = Some(ScriptClient { address: Ipv6Addr::LOCALHOST.into(), connection });
        OpenScript {
            arrival,
            recipient: Recipient::Script { number: arrival, caller: Default::default() },
            term: Term::ZERO,
            call: Arc::new(ScriptCall { client, ..ScriptCall::default() }),
            commit: LogIndex(0),
            deadline: Moment(100 + arrival),
            failures: 0,
        }
    }

    #[test]
    fn a_script_of_an_indebted_connection_passes_the_others_only_near_its_deadline() {
        let shared = SharedState::default();
        let mut queue = ScriptQueue { job_scripts_max: 1, ..ScriptQueue::default() };
        queue.put_back((0..100).map(|arrival| script(arrival, arrival.min(1))), &shared);
        queue.charge(&script(0, 0), 1000 * ESTIMATED_COST_BYTES, &shared);
        for (soon, has_run) in [(Moment(100), false), (Moment(101), true)] {
            let mut ran = (0..JOBS_PER_AGED).flat_map(|_| queue.take_job(LogIndex(0), soon, &shared));
            assert_eq!(ran.any(|script| script.arrival == 0), has_run);
        }
    }
}
