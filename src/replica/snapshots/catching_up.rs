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
//! | the disk is short of room, or the snapshot has waited for [`WAIT_MAX`] | the snapshot goes on |
//! | another snapshot begins, or replaces the state | the snapshot is dropped; further growth of the log asks again |

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};

use crate::{Effects, Replica};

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
    since: Moment,
    round_since: Moment,
    /// `None`: the first round has not begun.
    round_last: Option<LogIndex>,
}

impl Replica {
    pub fn on_log_grown(&mut self, now: Moment, growth: LogGrowth, effects: &mut Effects) {
        if let Some(postponed) = &mut self.postponed_snapshot {
            postponed.growth = growth;
        } else if self.has_room_for_a_copy() {
            self.go_on_with_snapshot(now, growth, effects);
        } else {
            let round_last = self.end_of_backlog();
            self.postponed_snapshot = Some(PostponedSnapshot { growth, since: now, round_since: now, round_last });
        }
    }

    pub fn tend_postponed_snapshot(&mut self, now: Moment, effects: &mut Effects) {
        let Some(mut postponed) = self.postponed_snapshot.take() else { return };
        let end_of_backlog = self.end_of_backlog();
        let has_applied = |last: Option<LogIndex>| last.is_some_and(|last| self.applied >= last);
        let has_round_ended = has_applied(postponed.round_last);
        let is_round_short = now.since(postponed.round_since) <= ROUND_MAX;
        // With rare ticks, every round looks long.
        let has_caught_up = (has_round_ended && is_round_short) || has_applied(end_of_backlog);
        if has_caught_up || self.shortage.is_some() || now.since(postponed.since) >= WAIT_MAX {
            return self.go_on_with_snapshot(now, postponed.growth, effects);
        }
        if has_round_ended || postponed.round_last.is_none() {
            postponed.round_since = now;
            postponed.round_last = end_of_backlog;
        }
        self.postponed_snapshot = Some(postponed);
    }

    /// Uncommitted entries are no backlog: under full load, each round would wait for their disks. `None`: the node has just
    /// started, and no leader has named its commit yet.
    fn end_of_backlog(&self) -> Option<LogIndex> {
        let leader_commit = self.raft.leader_commit();
        let knows_commit = leader_commit > LogIndex::ZERO || self.has_applied_own_entry();
        knows_commit.then(|| self.raft.view().commit.max(leader_commit))
    }

    fn go_on_with_snapshot(&mut self, now: Moment, growth: LogGrowth, effects: &mut Effects) {
        match growth {
            LogGrowth::Due { newest } => self.await_turn(now, newest, effects),
            LogGrowth::Overdue => self.on_snapshot_due(effects),
        }
    }
}
