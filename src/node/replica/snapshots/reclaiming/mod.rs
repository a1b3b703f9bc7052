//! Frees the disk of a node that is short of space, and serves etcd's Defragment.
//!
//! Usually only a growing log causes a snapshot, and only the next snapshot drops the files before it. A full disk stops both. So the
//! node takes a snapshot if that gains space, and drops all older files as soon as a majority has confirmed its state. A second
//! snapshot, the *fallback*, follows as soon as it fits. With space for both, the node takes both first, so it never has only one.
//!
//! A follower with a full disk gets no more entries, so it never sees the deletes. It asks the leader for the size of the data, and
//! fetches the leader's snapshot if that gains space.
//!
//! A *round* consists of the steps up to one such snapshot. A measurement of the disk precedes each step.
//!
//! | phase | event | next phase |
//! |---|---|---|
//! | idle | the pause has ended, and the disk needs attention | measuring |
//! | measuring | this node lags | asking the leader |
//! | measuring, asking the leader | the plan needs a new snapshot, or a check of the newest one | awaiting the snapshot; fetching |
//! | measuring, asking the leader | the node owes the fallback, and has space for it | awaiting an entry |
//! | measuring, asking the leader | any other result | idle |
//! | awaiting the snapshot | the snapshot is durable and intact | awaiting the majority; for the fallback, awaiting the drop |
//! | awaiting the majority | the node has dropped the older files, or leaves that to the fallback | idle |
//! | awaiting an entry | the node has applied an entry after its newest snapshot | awaiting the snapshot |
//! | awaiting the drop | Raft has dropped the log before the first of the two snapshots | idle |
//! | fetching | the node has adopted the snapshot, or the demand has ended with its leader | idle |
//! | any | a failure, or the deadline | idle |
//!
//! | file | content |
//! |---|---|
//! | `plan` | the next step for a measured disk |
//! | `situation` | what the state of the node and of the cluster allows |
//! | `attempts` | corrects the measurements by earlier results |
//! | `round` | the reserved space, and the waiting Defragment |
//! | `fallback` | when the second snapshot is due, and the entry that it needs |

mod attempts;
mod fallback;
mod plan;
mod round;
mod situation;
#[cfg(test)]
mod tests;

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{Error, ErrorCode, Outcome, ReplyResult, Request};
use raftkv_base::{LogIndex, Moment, NodeId, Space};
use raftkv_health::Problem;
use raftkv_interthread::events::{RedisMark, ToNet};

use self::attempts::{AttemptHistory, ReclaimAttempt};
use self::fallback::{OwedSnapshot, request_empty_entry};
use self::plan::{ReclaimStep, history_blocks_log, next_step};
use self::round::ReclaimRound;
use self::situation::{
    Source, describe_replacement, frees_by_itself, has_readers, has_space_for_two, is_log_stuck, is_short,
    leader_if_lagging, no_majority, no_space, own_space, snapshot_bytes, why_impossible,
};
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::forwarding::Forwarder;
use crate::jobs::{DiskUsage, EndedSnapshot, ReclaimEvent, ReclaimTask};
use crate::snapshots::freeze::why_no_snapshot;

/// The pause between two rounds, and between two steps of a round.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
const STEP_PAUSE: Duration = Duration::from_millis(50);
/// How long the node waits for the leader's reply, for a majority, and for the next percent of a transfer.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(2);
const MAJORITY_WAIT_MAX: Duration = Duration::from_secs(10);
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(60);
/// How long the node waits for a snapshot that nobody is writing. The check of a large snapshot takes minutes.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(10 * 60);
/// How long the log stays for a follower or a continuous backup that has not read it yet.
const READERS_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct SpaceReclaimer {
    /// Each phase has a deadline, except for `Measuring`, which the background thread always ends.
    phase: Phase,
    ticked_at: Moment,
    round: ReclaimRound,
    attempts: AttemptHistory,
    owed: OwedSnapshot,
    is_writing: bool,
    /// Entries have waited for a segment at the last measurement. A single measurement may have met an ordinary fsync.
    was_log_stuck: bool,
    is_history_unsaved: bool,
    /// The space that the disk lacks for a snapshot which would free more.
    lacking_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Idle { until: Moment },
    Measuring,
    AskingLeader { usage: DiskUsage, question: (NodeId, u64), deadline: Moment },
    AwaitingSnapshot { purpose: Purpose, at_least: LogIndex, deadline: Moment },
    AwaitingMajority { purpose: Purpose, index: LogIndex, since: Moment },
    AwaitingEntry { after: LogIndex, is_requested: bool, deadline: Moment },
    AwaitingDrop { index: LogIndex, deadline: Moment },
    Fetching { attempt: ReclaimAttempt, deadline: Moment },
}

impl Default for Phase {
    fn default() -> Phase {
        Phase::Idle { until: Moment::ZERO }
    }
}

/// Why the node needs a snapshot.
#[derive(Clone, Copy, Debug)]
enum Purpose {
    FreeSpace,
    Replace(ReclaimAttempt),
    /// It follows the snapshot that ends with the entry `after`.
    Fallback {
        after: LogIndex,
    },
}

impl SpaceReclaimer {
    pub fn tick(&mut self, turn: &mut TurnContext, forwarder: &mut Forwarder, effects: &mut Effects) {
        self.ticked_at = turn.now;
        match self.phase {
            Phase::Idle { until } => self.maybe_measure(turn, until, effects),
            Phase::AskingLeader { usage, deadline, .. } if turn.now >= deadline => {
                self.end_without_step(turn, &usage, Err(no_majority(&turn.cluster)), effects);
            }
            Phase::AwaitingSnapshot { deadline, .. } => {
                let is_late = turn.now >= deadline && !self.is_writing;
                if let Some(why) =
                    why_no_snapshot(&turn.cluster).or_else(|| is_late.then(|| "no snapshot has begun".into()))
                {
                    self.fail(turn, turn.now, Error::new(ErrorCode::NoSnapshot, why), effects);
                }
            }
            Phase::AwaitingMajority { purpose, index, since } => {
                self.maybe_drop(turn, purpose, (index, since), effects);
            }
            Phase::AwaitingEntry { after, .. } if turn.state.applied() > after => {
                self.await_snapshot(turn.now, Purpose::Fallback { after }, turn.state.applied(), effects);
            }
            Phase::AwaitingEntry { after, is_requested: false, deadline } => {
                request_empty_entry(turn, forwarder, effects);
                self.phase = Phase::AwaitingEntry { after, is_requested: true, deadline };
            }
            Phase::AwaitingDrop { index, .. } if turn.cluster.raft().log_start().index >= index => {
                self.phase = Phase::Idle { until: turn.now + STEP_PAUSE };
            }
            Phase::AwaitingEntry { deadline, .. } | Phase::AwaitingDrop { deadline, .. } => {
                if turn.now >= deadline {
                    self.fail(turn, turn.now, no_majority(&turn.cluster), effects);
                }
            }
            Phase::Fetching { attempt, .. } if !turn.cluster.raft().needs_snapshot() => {
                if turn.cluster.raft().log_start().index >= attempt.index {
                    self.on_replaced(turn.now, attempt, effects);
                } else {
                    self.phase = Phase::Idle { until: turn.now + STEP_PAUSE };
                }
            }
            Phase::Fetching { deadline, .. } if turn.now >= deadline => {
                turn.cluster.raft_mut().cancel_transfer(&mut effects.raft);
                let error = Error::new(ErrorCode::NoSnapshot, "the leader's snapshot has not arrived");
                self.fail(turn, turn.now, error, effects);
            }
            Phase::Measuring | Phase::AskingLeader { .. } | Phase::Fetching { .. } => {}
        }
    }

    /// The snapshot up to the entry `index` has been durable `since` that time.
    fn maybe_drop(
        &mut self,
        turn: &mut TurnContext,
        purpose: Purpose,
        (index, since): (LogIndex, Moment),
        effects: &mut Effects,
    ) {
        let has_readers = has_readers(turn, index, since);
        let is_free = turn.now.since(since) >= READERS_WAIT_MAX || !has_readers;
        // Raft drops the older files by itself after the fallback, but not while a peer needs them.
        if let Purpose::Replace(attempt) = purpose
            && has_space_for_two(&turn.cluster, attempt)
            && turn.cluster.raft().is_confirmed(index)
            && !has_readers
        {
            self.owed.owe_after(index);
            self.round.on_replaced(effects);
            self.await_entry(turn.now, index);
        } else if is_free && turn.cluster.raft_mut().drop_log_before_newest_snapshot(index, &mut effects.raft) {
            self.on_dropped(turn.now, purpose, index, effects);
        } else if turn.now.since(since) >= MAJORITY_WAIT_MAX {
            self.fail(turn, turn.now, no_majority(&turn.cluster), effects);
        }
    }

    fn await_entry(&mut self, now: Moment, after: LogIndex) {
        self.phase = Phase::AwaitingEntry { after, is_requested: false, deadline: now + MAJORITY_WAIT_MAX };
    }

    fn maybe_measure(&mut self, turn: &TurnContext, until: Moment, effects: &mut Effects) {
        let is_requested = self.round.open_for_call(&turn.state);
        if !is_short(&turn.cluster) && !self.round.is_open() {
            self.attempts = AttemptHistory::default();
            self.lacking_bytes = None;
            self.phase = Phase::Idle { until: until.min(turn.now + ROUND_PAUSE) };
            if !self.is_history_unsaved && self.owed.due_after(turn).is_none() {
                return;
            }
        }
        if turn.now < until && !is_requested {
            return;
        }
        let store = turn.state.store();
        let history_bytes = store.view().history().map_or(0, |history| history.stored_bytes());
        effects.reclaim_tasks.push(ReclaimTask::Measure { oldest: store.view().oldest_revision(), history_bytes });
        self.phase = Phase::Measuring;
    }

    pub fn on_event(
        &mut self,
        turn: &mut TurnContext,
        forwarder: &mut Forwarder,
        event: ReclaimEvent,
        effects: &mut Effects,
    ) {
        let usage = match event {
            ReclaimEvent::HistoryUnsaved(is_unsaved) => {
                self.is_history_unsaved = is_unsaved;
                return;
            }
            ReclaimEvent::SingleSnapshot(index) => return self.owed.owe_after(index),
            ReclaimEvent::Measured(Err(why)) => {
                return self.fail(turn, turn.now, Error::new(ErrorCode::NoSnapshot, why), effects);
            }
            ReclaimEvent::Measured(Ok(usage)) => *usage,
        };
        if self.round.has_replaced() && usage.is_changing {
            self.phase = Phase::Idle { until: turn.now + STEP_PAUSE };
        } else if self.round.has_replaced() || !(frees_by_itself(&turn.cluster, &usage) || self.round.is_open()) {
            self.end_without_step(turn, &usage, Ok(()), effects);
        } else if let Some(leader) = leader_if_lagging(&turn.cluster) {
            let (id, term) = (forwarder.new_forward_id(), turn.cluster.term());
            effects.net.push(ToNet::Forward {
                to: leader,
                id,
                term,
                caller: Caller::NODE,
                request: Request::Storage,
                is_interleaved: false,
                redis_mark: RedisMark::NONE,
            });
            self.phase = Phase::AskingLeader { usage, question: (leader, id), deadline: turn.now + REPLY_WAIT_MAX };
        } else {
            let history_bytes = turn.state.data_and_history_bytes() - turn.state.data_bytes();
            let estimated_bytes = snapshot_bytes(&turn.cluster, turn.state.data_bytes(), history_bytes);
            let attempt = ReclaimAttempt { index: turn.state.applied(), estimated_bytes, free_bytes: usage.free_bytes };
            self.take_step(turn, usage, (Source::ThisNode, attempt), effects);
        }
    }

    /// Whether this node waits for the reply `id` of the node `from`.
    pub fn has_asked(&self, from: NodeId, id: u64) -> bool {
        matches!(self.phase, Phase::AskingLeader { question, .. } if question == (from, id))
    }

    pub fn on_leader_reply(&mut self, turn: &mut TurnContext, reply: ReplyResult, effects: &mut Effects) {
        let (Phase::AskingLeader { usage, .. }, Ok(Outcome::Storage(stored))) = (self.phase, reply) else { return };
        let history_bytes = stored.history.map_or(0, |history| history.stored_bytes);
        let estimated_bytes = snapshot_bytes(&turn.cluster, stored.data_bytes, history_bytes);
        let attempt =
            ReclaimAttempt { index: turn.cluster.raft().agreed_index(), estimated_bytes, free_bytes: usage.free_bytes };
        self.take_step(turn, usage, (Source::Leader, attempt), effects);
    }

    fn take_step(
        &mut self,
        turn: &mut TurnContext,
        usage: DiskUsage,
        (source, attempt): (Source, ReclaimAttempt),
        effects: &mut Effects,
    ) {
        let is_log_stuck = is_log_stuck(&turn.cluster, &usage, source, attempt.index);
        let was_log_stuck = std::mem::replace(&mut self.was_log_stuck, is_log_stuck);
        if usage.is_changing && !is_log_stuck {
            self.phase = Phase::Idle { until: turn.now + if self.round.is_open() { STEP_PAUSE } else { ROUND_PAUSE } };
            return;
        }
        let replacement = describe_replacement(&turn.cluster, &usage, source, attempt);
        let corrected = self.attempts.correct(turn.now, usage, attempt);
        let step = next_step(&corrected, replacement).filter(|_| !self.attempts.has_replaced(attempt.index));
        self.lacking_bytes = step.and_then(ReclaimStep::lacking_bytes);
        let Some(step) = step else { return self.end_without_step(turn, &usage, Ok(()), effects) };
        if let Some(error) = why_impossible(turn, source, step).or_else(|| self.round.why_endless()) {
            self.end_without_step(turn, &usage, Err(error), effects);
        } else if !is_log_stuck {
            self.begin_step(turn, &usage, step, (source, attempt), effects);
        } else if was_log_stuck && replacement.may_drop_older && usage.older_bytes > 0 {
            // The next segment gets the space.
            self.round.begin_step(0, effects);
            self.await_snapshot(turn.now, Purpose::FreeSpace, usage.newest.unwrap_or_default(), effects);
        } else {
            self.end_without_step(turn, &usage, Err(no_space(&turn.cluster, "its log")), effects);
        }
    }

    fn begin_step(
        &mut self,
        turn: &mut TurnContext,
        usage: &DiskUsage,
        step: ReclaimStep,
        (source, attempt): (Source, ReclaimAttempt),
        effects: &mut Effects,
    ) {
        // A new segment must not take the space of the snapshot.
        self.round.begin_step(attempt.estimated_bytes + usage.segment_bytes + usage.low_water_bytes, effects);
        self.phase = Phase::Idle { until: turn.now + STEP_PAUSE };
        match (step, source) {
            (ReclaimStep::Replace, Source::ThisNode) => {
                self.await_snapshot(turn.now, Purpose::Replace(attempt), attempt.index, effects);
            }
            (ReclaimStep::Replace, Source::Leader) => {
                log::info!("the leader's data fit on this node's disk, so the node fetches them in place of its files");
                turn.cluster.raft_mut().request_transfer(attempt.index);
                self.phase = Phase::Fetching { attempt, deadline: turn.now + PROGRESS_WAIT_MAX };
            }
            (ReclaimStep::DropOlder, _) => {
                self.await_snapshot(turn.now, Purpose::FreeSpace, usage.newest.unwrap_or_default(), effects);
            }
            (ReclaimStep::RemoveSegment, _) => effects.reclaim_tasks.push(ReclaimTask::RemoveSegment),
            (ReclaimStep::RemoveHistory, _) => effects.reclaim_tasks.push(ReclaimTask::RemoveHistory),
            (ReclaimStep::Blocked { .. }, _) => unreachable!("a blocked step is impossible"),
        }
    }

    /// The background thread writes a snapshot, or reads the one that includes `at_least` again. So the node never gives up its
    /// fallback for a damaged file.
    fn await_snapshot(&mut self, now: Moment, purpose: Purpose, at_least: LogIndex, effects: &mut Effects) {
        effects.snapshot_wanted = effects.snapshot_wanted.max(Some(at_least));
        self.phase = Phase::AwaitingSnapshot { purpose, at_least, deadline: now + CHECK_WAIT_MAX };
    }

    pub fn on_snapshot_ended(&mut self, turn: &TurnContext, ended: &EndedSnapshot, effects: &mut Effects) {
        let now = self.ticked_at;
        let Phase::AwaitingSnapshot { purpose, at_least, .. } = self.phase else { return };
        let Err(error) = &ended.result else {
            match purpose {
                _ if ended.index < at_least => {}
                Purpose::Fallback { after } => {
                    self.owed.on_taken();
                    self.phase = Phase::AwaitingDrop { index: after, deadline: now + MAJORITY_WAIT_MAX };
                }
                _ => self.phase = Phase::AwaitingMajority { purpose, index: ended.index, since: now },
            }
            return;
        };
        // The status shows the failure until the next snapshot.
        self.owed.owe_after(LogIndex::ZERO);
        if matches!(purpose, Purpose::Fallback { .. }) {
            self.owed.on_failure(now);
        }
        match purpose {
            Purpose::Replace(attempt) if error.code == ErrorCode::NoSpace => {
                self.attempts.on_refusal(now, attempt);
                self.phase = Phase::Idle { until: now + STEP_PAUSE };
            }
            // The older files may still take the space.
            Purpose::Fallback { after } if error.code == ErrorCode::NoSpace && self.round.has_replaced() => {
                self.phase = Phase::AwaitingMajority { purpose: Purpose::FreeSpace, index: after, since: now };
            }
            _ => self.fail(turn, now, error.clone(), effects),
        }
    }

    fn on_dropped(&mut self, now: Moment, purpose: Purpose, index: LogIndex, effects: &mut Effects) {
        log::info!("the snapshot up to entry {index} replaces all older files, to free space on the disk");
        self.owed.owe_after(index);
        match purpose {
            Purpose::FreeSpace | Purpose::Fallback { .. } => self.phase = Phase::Idle { until: now + STEP_PAUSE },
            Purpose::Replace(attempt) => self.on_replaced(now, attempt, effects),
        }
    }

    fn on_replaced(&mut self, now: Moment, attempt: ReclaimAttempt, effects: &mut Effects) {
        self.attempts.on_success(attempt);
        self.round.on_replaced(effects);
        self.phase = Phase::Idle { until: now + STEP_PAUSE };
    }

    /// No further snapshot can free space now. The round ends, unless the fallback is due first.
    fn end_without_step(
        &mut self,
        turn: &TurnContext,
        usage: &DiskUsage,
        result: Result<(), Error>,
        effects: &mut Effects,
    ) {
        // Without space in the log, not even a compaction could free the history files.
        if own_space(&turn.cluster) == Space::Exhausted
            && frees_by_itself(&turn.cluster, usage)
            && !usage.is_changing
            && history_blocks_log(usage)
        {
            effects.reclaim_tasks.push(ReclaimTask::RemoveHistory);
        }
        let fits = snapshot_bytes(&turn.cluster, turn.state.data_bytes(), 0) <= usage.free_bytes;
        if let Some(after) = self.owed.due_after(turn).filter(|_| result.is_ok() && fits && !is_short(&turn.cluster)) {
            return self.await_entry(turn.now, after);
        }
        self.round.end(&turn.state, result, effects);
        self.phase = Phase::Idle { until: turn.now + ROUND_PAUSE };
    }

    fn fail(&mut self, turn: &TurnContext, failed_at: Moment, error: Error, effects: &mut Effects) {
        log::warn!("the node has not freed space on its disk: {}", error.message);
        self.round.end(&turn.state, Err(error), effects);
        self.phase = Phase::Idle { until: self.attempts.on_failure(failed_at) };
    }

    pub fn on_writing(&mut self, is_writing: bool) {
        self.is_writing = is_writing;
    }

    pub fn on_install_progress(&mut self) {
        if let Phase::Fetching { deadline, .. } = &mut self.phase {
            *deadline = self.ticked_at + PROGRESS_WAIT_MAX;
        }
    }

    pub fn is_fetching(&self) -> bool {
        matches!(self.phase, Phase::Fetching { .. })
    }

    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        let blocked = self.lacking_bytes.map(|bytes| Problem::SnapshotLacksSpace { bytes });
        blocked.into_iter().chain(self.is_history_unsaved.then_some(Problem::HistoryUnsaved))
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        match self.phase {
            Phase::Idle { until } => turn.check_within("the pause of the reclaimer", until, attempts::PAUSE_MAX),
            Phase::Measuring => {}
            Phase::AskingLeader { deadline, .. } => {
                turn.check_deadline("the question for the leader", deadline, REPLY_WAIT_MAX)
            }
            Phase::AwaitingSnapshot { deadline, .. } => {
                turn.check_within("the wait for a snapshot", deadline, CHECK_WAIT_MAX)
            }
            Phase::AwaitingMajority { since, .. } => {
                turn.check_deadline("the wait for a majority", since + MAJORITY_WAIT_MAX, MAJORITY_WAIT_MAX)
            }
            Phase::AwaitingEntry { deadline, .. } => {
                turn.check_within("the wait for an entry", deadline, MAJORITY_WAIT_MAX)
            }
            Phase::AwaitingDrop { deadline, .. } => {
                turn.check_deadline("the wait for the drop of the log", deadline, MAJORITY_WAIT_MAX)
            }
            Phase::Fetching { deadline, .. } => {
                turn.check_deadline("the fetch of a snapshot", deadline, PROGRESS_WAIT_MAX);
                assert!(self.round.is_open(), "the node fetches a snapshot outside a round: {:?}", self.phase);
            }
        }
        self.round.check_invariants();
        self.attempts.check_invariants(turn);
        self.owed.check_invariants(turn);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_writing(&self) -> bool {
        self.is_writing
    }
}
