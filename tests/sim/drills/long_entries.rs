//! The drill about the other clients beside a long entry.
//!
//! In other runs, a turn of consensus takes no time, so nothing happens between the slices of an entry. Here each slice takes time,
//! and the delete of the filler's keys outlasts the TTL of a lease. No node or link fails, and the delete must start no election.
//!
//! Chance chooses the kind of each round. The course of a round, and the bug that it finds:
//!
//! - `Marked`: a holder has kept its lease alive before the delete, and goes on. Finds a keep-alive that waits for the delete.
//! - `Unmarked`: the first keep-alive follows the delete in the log. Another holder has died. Finds a lease that ends directly after
//!   the late answer.
//! - `Revoked`: a revocation is committed behind the delete, and a keep-alive follows. Finds a keep-alive that overtakes the revocation.
//! - `Ended`: the disks are slow. The leader proposes the end of a silent holder's lease behind the delete, and applies the delete
//!   before that end is committed. Then a keep-alive comes. Finds a leader that renews the lease, although the log will end it.
//! - `Series`: two clients compare the filler's keys again and again, so a long entry always waits. Finds a state that stays unreadable.

use crate::bounds::{READABLE_MIN, UNREADABLE_MAX};
use crate::prelude::*;

/// The delete of so many keys takes about 40 turns.
pub const DELETED_KEYS: usize = 1500;
pub const TTL: Duration = Duration::from_millis(600);

listed_enum! {
    pub enum RoundKind {
        Marked,
        Unmarked,
        Revoked,
        Ended,
        Series,
    }
}

/// The steps that need a lease use the one of the last grant.
#[derive(Clone, Copy, Debug)]
enum Step {
    Grant,
    KeepOnce,
    KeepUntilEnd,
    Revoke,
    Delete,
    SlowDisks,
    CompareUntilEnd,
}

impl RoundKind {
    /// The shortest and the longest time of a slice.
    fn slice_time_range(self) -> (Time, Time) {
        match self {
            // The delete must be applied within one fsync.
            RoundKind::Ended => (MILLI, 2 * MILLI),
            // A slower follower would fall further and further behind.
            RoundKind::Series => (20 * MILLI, 20 * MILLI),
            RoundKind::Marked | RoundKind::Unmarked | RoundKind::Revoked => (10 * MILLI, 30 * MILLI),
        }
    }

    /// Each step with the time until the next one, in ms.
    fn steps(self) -> &'static [(Step, u64)] {
        use Step::*;
        match self {
            RoundKind::Marked => &[(Grant, 50), (KeepUntilEnd, 100), (Delete, 2500)],
            RoundKind::Unmarked => &[(Grant, 50), (KeepOnce, 50), (Grant, 50), (Delete, 100), (KeepUntilEnd, 2500)],
            RoundKind::Revoked => &[(Grant, 50), (KeepOnce, 50), (Delete, 50), (Revoke, 300), (KeepOnce, 2000)],
            // The lease ends during the fsync of the delete. The last keep-alive comes during the next fsync.
            RoundKind::Ended => &[(Grant, 50), (KeepOnce, 500), (SlowDisks, 0), (Delete, 750), (KeepOnce, 1000)],
            RoundKind::Series => &[(CompareUntilEnd, 0), (CompareUntilEnd, 2500)],
        }
    }
}

/// A task for one of the drill's agents.
#[derive(Clone, Copy, Debug)]
pub enum LongEntryTask {
    Send(LeaseCommand),
    /// Keep this lease alive until the round ends. The agent must not lose it.
    KeepUntilEnd(LeaseId),
    /// Compare the filler's keys until the round ends.
    CompareUntilEnd,
}

/// The state of a round, which the drill shares with its agents.
pub struct LongEntryRound {
    kind: RoundKind,
    /// The number of elections before this round.
    elections: usize,
    /// For each node: the duration of a turn that leaves an entry unfinished.
    slice_times: Vec<Time>,
    /// For each node: the end of the last time in which the loops could read its state.
    readable_at: Vec<Time>,
    fsync_delay: Time,
    pub began_at: Time,
    pub lease: Option<LeaseId>,
    /// The next free agent takes the first task.
    pub tasks: VecDeque<LongEntryTask>,
    /// The filler must delete its keys now.
    pub is_delete_due: bool,
}

impl World {
    pub(super) fn begin_long_entry_round(&mut self) {
        if self.checks.bulk_keys() < DELETED_KEYS {
            return self.end_round();
        }
        let kind = self.random.pick(&RoundKind::ALL);
        note!(self, 0, Kind::Nemesis, kind as u64, "{kind:?}");
        let (slice_time_min, slice_time_max) = kind.slice_time_range();
        // The bug of `Ended` needs the mark to have the newest timestamp, so no other client writes.
        self.course.nobody_writes = kind == RoundKind::Ended;
        self.course.long_entry = Some(LongEntryRound {
            kind,
            elections: self.checks.leaders.count(),
            slice_times: (0..self.plan.nodes).map(|_| self.random.within(slice_time_min, slice_time_max)).collect(),
            readable_at: vec![self.now; self.plan.nodes],
            fsync_delay: 0,
            began_at: self.now,
            lease: None,
            tasks: VecDeque::new(),
            is_delete_due: false,
        });
        self.stage_in(1, 0);
    }

    /// The stage is the number of the step, from 1 on.
    pub(super) fn continue_long_entry_drill(&mut self, stage: u32) {
        let round = self.course.long_entry.as_mut().expect("the round has begun");
        let Some(&(step, pause_ms)) = round.kind.steps().get(stage as usize - 1) else { return self.carry_out() };
        match (step, round.lease) {
            (Step::Grant, _) => {
                round.lease = None;
                round.tasks.push_back(LongEntryTask::Send(LeaseCommand::Grant { ttl: TTL }));
            }
            (Step::CompareUntilEnd, _) => round.tasks.push_back(LongEntryTask::CompareUntilEnd),
            // The grant is late, so its lease may end before the first keep-alive.
            (_, None) => return self.end_round(),
            (Step::KeepOnce, Some(id)) => round.tasks.push_back(LongEntryTask::Send(LeaseCommand::Keep(id))),
            (Step::KeepUntilEnd, Some(id)) => round.tasks.push_back(LongEntryTask::KeepUntilEnd(id)),
            (Step::Revoke, Some(id)) => round.tasks.push_back(LongEntryTask::Send(LeaseCommand::End(id))),
            (Step::Delete, _) => round.is_delete_due = true,
            (Step::SlowDisks, _) => round.fsync_delay = 500 * MILLI,
        }
        self.stage_in(stage + 1, pause_ms * MILLI);
    }

    /// How much longer each fsync takes.
    pub fn fsync_delay_in_drill(&self) -> Time {
        self.course.long_entry.as_ref().map_or(0, |round| round.fsync_delay)
    }

    /// A turn of node `at` has left an entry unfinished. Its consensus thread is busy for the time of that slice.
    pub fn on_drill_slice(&mut self, at: usize) -> Verdict {
        let Some(round) = &mut self.course.long_entry else { return Ok(()) };
        let slice_end = &mut self.nodes[at].consensus_paused_until;
        if self.now >= *slice_end + READABLE_MIN {
            round.readable_at[at] = self.now;
        }
        *slice_end = self.now + round.slice_times[at];
        ensure("long entries starve no reader", self.now < round.readable_at[at] + UNREADABLE_MAX, || {
            format!("the state of node {} has been unreadable for {} ms", at + 1, UNREADABLE_MAX / MILLI)
        })?;
        ensure("a long entry starts no election", self.checks.leaders.count() == round.elections, || {
            format!("the leader has changed while node {} applies an entry", at + 1)
        })
    }
}
