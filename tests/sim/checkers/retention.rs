//! A leader drops no history that its options promise. The checker judges each proposal, whether it gets committed or not.
//!
//! | the leader proposes | it needs |
//! |---|---|
//! | a periodic compaction | a revision that was committed at least the retention time ago, under any leader |
//! | a compaction by revisions | enough later revisions |
//! | a trim with etcd's retention | a compaction of a later revision |
//! | any other trim | a history beyond its share of the memory; or beyond the age or the size of the budget, up to a client's compaction |
//!
//! A member that is short of memory excuses a trim. So does a leader's own loss of these revisions, if it can't get them back.

use raftkv_api::CommandKind;
use raftkv_replica::{AutoCompaction, HistoryBudget, RetentionPolicy};

use crate::prelude::*;

const COMPACTION: &str = "an automatic compaction respects its retention";
const RETENTION: &str = "etcd's history stays until a compaction";
const BUDGET: &str = "the history stays within the leader's budget";

/// The history may always take this share of the limit on the data, in percent.
const HISTORY_SHARE_PERCENT: u64 = 15;

#[derive(Clone, Copy, Debug)]
pub enum Decision {
    Compact(Revision),
    /// The trim that follows a compaction through etcd's interface.
    ClientTrim(Revision),
    /// A leader that does not know the cluster time yet has the timestamp 0.
    Trim {
        oldest: Revision,
        timestamp_ms: u64,
    },
}

/// The trims and compactions in `entry`.
pub fn decisions_in(entry: &Entry) -> Vec<Decision> {
    let data = (entry.kind == EntryKind::Commands).then(|| entry.data.clone());
    let Some(envelope) = data.and_then(|data| raftkv_wire::decode_envelope(data).ok()) else { return Vec::new() };
    let unnumbered = envelope.commands.iter().filter(|command| command.session == 0);
    let decisions = unnumbered.filter_map(|command| match &command.kind {
        CommandKind::Trim { oldest } => {
            Some(Decision::Trim { oldest: *oldest, timestamp_ms: envelope.cluster_time_ms })
        }
        CommandKind::Routine(routine) => match routine.root() {
            Instruction::Trim(oldest) => Some(Decision::ClientTrim(*oldest)),
            root => compaction_of(root).map(Decision::Compact),
        },
        _ => None,
    });
    decisions.collect()
}

pub fn compaction_of(root: &Instruction) -> Option<Revision> {
    if let Instruction::Compact(revision) = root { Some(*revision) } else { None }
}

/// Judges a committed trim that follows a compaction through etcd's interface.
pub fn check_client_trim(model: &Model, oldest: Revision) -> Verdict {
    let compacted = model.latest.compacted;
    ensure("etcd: a compaction keeps the revision before it", Some(oldest) < compacted, || {
        format!("a call trims up to {oldest}, and the last compaction is {compacted:?}")
    })
}

/// The options and the situation of a leader at its decision.
#[derive(Debug)]
pub struct Proposer {
    pub id: NodeId,
    /// The leader has applied at least this entry.
    pub applied: LogIndex,
    pub policy: Option<RetentionPolicy>,
    pub budget: HistoryBudget,
    /// The smallest limit on the data that a member can have. `None`: the memory is ample.
    pub data_bytes_min: Option<u64>,
    pub has_member_short_of_memory: bool,
    /// The leader has lost the history before this revision, and lacks the peers or the memory to get it back.
    pub lost_for_good: Revision,
}

#[derive(Clone, Copy)]
struct CommitTime {
    by_fastest_clock: Time,
    cluster_ms: u64,
}

#[derive(Default)]
pub struct Retention {
    /// By revision.
    times: Vec<CommitTime>,
    /// The compactions that clients have asked for.
    requested: BTreeSet<Revision>,
}

impl Retention {
    pub fn on_request(&mut self, compaction: Revision) {
        self.requested.insert(compaction);
    }

    /// The model has run an entry. `now` comes from the fastest clock.
    pub fn on_committed(&mut self, now: Time, model: &Model) {
        let time = CommitTime { by_fastest_clock: now, cluster_ms: model.latest.lifetimes.time_ms };
        self.times.resize(model.revision().0 as usize + 1, time);
    }

    /// `now` comes from the fastest clock.
    pub fn check(&self, now: Time, model: &Model, leader: &Proposer, decision: Decision) -> Verdict {
        let (oldest, timestamp_ms) = match decision {
            Decision::Compact(revision) => return self.check_compaction(now, model, leader, revision),
            // See `check_client_trim`.
            Decision::ClientTrim(_) => return Ok(()),
            Decision::Trim { oldest, timestamp_ms } => (oldest, timestamp_ms),
        };
        let (property, is_due) = if leader.policy.is_some() {
            // A watch from the compacted revision needs the revision before it. Only a store with little memory gives that up.
            let needed = if leader.data_bytes_min.is_some() { oldest } else { oldest.next() };
            (RETENTION, Some(needed) <= model.latest.compacted)
        } else {
            (BUDGET, self.is_beyond_budget(model, leader, oldest, timestamp_ms))
        };
        let lacks_age = leader.policy.is_none() && timestamp_ms == 0;
        if !is_due && (lacks_age || leader.has_member_short_of_memory || oldest <= leader.lost_for_good) {
            return excuse(property);
        }
        ensure(property, is_due, || {
            let written_ms = self.times.get(oldest.0 as usize).map(|time| time.cluster_ms);
            let (bytes, compacted) = (model.sizes.history_memory_bytes(&model.latest, oldest), model.latest.compacted);
            format!(
                "{decision:?} drops a change of the cluster time {written_ms:?}; with it, the history has at most {bytes} bytes; \
                 the last compaction is {compacted:?}; {leader:?}"
            )
        })
    }

    fn check_compaction(&self, now: Time, model: &Model, leader: &Proposer, revision: Revision) -> Verdict {
        if self.requested.contains(&revision) {
            return Ok(());
        }
        let age = self.times.get(revision.0 as usize).map(|time| now - time.by_fastest_clock);
        let mode = leader.policy.and_then(|policy| policy.auto_compaction);
        let is_due = match mode {
            // The clocks round at each change of their rate.
            Some(AutoCompaction::Periodic(retention)) => {
                age.is_some_and(|age| age + MILLI >= retention.as_nanos() as Time)
            }
            Some(AutoCompaction::Revisions(count)) => revision.0 + count <= model.revision().0,
            None => false,
        };
        ensure(COMPACTION, is_due, || {
            let id = leader.id;
            let newest = model.revision();
            format!("node {id} compacts revision {revision} of {newest}, at the age of {age:?} ns, with {mode:?}")
        })
    }

    /// Whether a history with the changes of `oldest` would exceed a limit.
    fn is_beyond_budget(&self, model: &Model, leader: &Proposer, oldest: Revision, timestamp_ms: u64) -> bool {
        let Some(written) = self.times.get(oldest.0 as usize) else { return false };
        let is_suspended = model.after(leader.applied).compacted.is_some()
            && Some(oldest) >= model.latest.compacted
            && !leader.budget.resumes_after_compaction;
        let mut bytes_max = leader.data_bytes_min.map_or(u64::MAX, |bytes| bytes / 100 * HISTORY_SHARE_PERCENT);
        if !is_suspended {
            if written.cluster_ms + leader.budget.age_max.as_millis() as u64 <= timestamp_ms {
                return true;
            }
            bytes_max = bytes_max.min(leader.budget.bytes_max);
        }
        // A trim may leave a margin of 1 %.
        model.sizes.history_memory_bytes(&model.latest, oldest) >= bytes_max / 100 * 99
    }
}
