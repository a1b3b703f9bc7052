//! Postpones the snapshot for a grown log while a node catches up whose data exceed a third of their limit.
//!
//! A frozen state keeps the old value of each key that changes. A node that applies a backlog changes its keys much faster than it
//! writes the snapshot, so it could need twice the memory of its data. Refusing writes does not help, because the backlog is
//! committed.
//!
//! The node measures its backlog in *rounds*. At the start of a round, it notes the last entry of its backlog. The round ends
//! when the node has applied that entry.
//!
//! | event during a round | result |
//! |---|---|
//! | the round ends within [`ROUND_MAX`], or no backlog is left | the snapshot goes on |
//! | the round ends later | another round begins |
//! | the disk is short of space, or the snapshot has waited for [`WAIT_MAX`] | the snapshot goes on |
//! | another snapshot begins, or replaces the state | the snapshot is dropped; further growth of the log asks again |

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

use crate::context::TurnContext;

/// A node that applies its backlog within this time has caught up.
const ROUND_MAX: Duration = Duration::from_millis(200);
/// A node that never catches up must still drop its log.
const WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// How much the log has grown since the last snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogGrowth {
    /// The snapshot may wait for those of other nodes. The last one ends with `newest`.
    Due {
        newest: LogIndex,
    },
    Overdue,
}

#[derive(Debug)]
pub struct PostponedSnapshot {
    growth: LogGrowth,
    /// The start of the postponement. It is less than [`WAIT_MAX`] before the last tick, and not after `round_since`.
    since: Moment,
    round_since: Moment,
    /// `None`: the first round has not begun.
    round_last: Option<LogIndex>,
}

impl PostponedSnapshot {
    pub fn new(turn: &TurnContext, growth: LogGrowth) -> PostponedSnapshot {
        PostponedSnapshot { growth, since: turn.now, round_since: turn.now, round_last: end_of_backlog(turn) }
    }

    pub fn set_growth(&mut self, growth: LogGrowth) {
        self.growth = growth;
    }

    /// Returns the growth of the log once the snapshot may go on.
    pub fn tick(&mut self, turn: &TurnContext) -> Option<LogGrowth> {
        let end_of_backlog = end_of_backlog(turn);
        let has_applied = |last: Option<LogIndex>| last.is_some_and(|last| turn.state.applied() >= last);
        let has_round_ended = has_applied(self.round_last);
        let is_round_short = turn.now.since(self.round_since) <= ROUND_MAX;
        // With rare ticks, every round looks long.
        let has_caught_up = (has_round_ended && is_round_short) || has_applied(end_of_backlog);
        if has_caught_up || turn.cluster.shortage().is_some() || turn.now.since(self.since) >= WAIT_MAX {
            return Some(self.growth);
        }
        if has_round_ended || self.round_last.is_none() {
            self.round_since = turn.now;
            self.round_last = end_of_backlog;
        }
        None
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_deadline("a postponed snapshot", self.since + WAIT_MAX, WAIT_MAX);
        assert!(self.since <= self.round_since, "a round has begun before the snapshot was postponed: {self:?}");
    }
}

/// Uncommitted entries are no backlog: under full load, each round would wait for their disks. `None`: the node has just
/// started, and no leader has named its commit yet.
fn end_of_backlog(turn: &TurnContext) -> Option<LogIndex> {
    let leader_commit = turn.cluster.raft().leader_commit();
    let knows_commit = leader_commit > LogIndex::ZERO || turn.state.has_applied_own_entry(&turn.cluster);
    knows_commit.then(|| turn.cluster.raft().view().commit.max(leader_commit))
}
