//! Staggers the snapshots of the voters, so that a majority has a quiet disk. The nodes tell each other their
//! [`SnapshotPhase`], and each decides by itself. So this needs no leader, and a node that fails holds nobody up for long.
//!
//! | phase | event | next phase |
//! |---|---|---|
//! | idle | the log has grown enough | waiting |
//! | waiting | fewer voters are ahead than a majority can spare | idle; the state is frozen |
//! | any | the background thread has begun a snapshot | writing |
//! | writing | the snapshot has ended | idle |
//!
//! A voter is ahead if it writes, or if it waits and has an older snapshot. Only snapshots for a grown log wait. An overdue
//! snapshot begins at once, as does one for a client, for another node, or in place of a damaged snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::incident::{PeerNote, SnapshotPhase};
use raftkv_base::{LogIndex, Moment, NodeId};
use raftkv_interthread::events::ToNet;

use crate::context::TurnContext;
use crate::effects::Effects;

/// The logs of all nodes grow together. A node first waits this long for the notes of others that are due, too.
const NOTE_DELAY: Duration = Duration::from_millis(50);
/// A node that waits or writes repeats its note after this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A node whose last note is older counts as idle.
const NOTE_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct Staggering {
    own: SnapshotPhase,
    /// The time of the last change of `own`.
    since: Moment,
    /// Unless this node is idle, its last note is less than [`REPEAT_INTERVAL`] before the last tick.
    told_at: Moment,
    /// The last note of each voter, and its time.
    phases: BTreeMap<NodeId, (SnapshotPhase, Moment)>,
}

impl Staggering {
    /// The log has grown enough for a snapshot. The last snapshot ends with the entry `newest`.
    pub fn begin_waiting(&mut self, now: Moment, newest: LogIndex, effects: &mut Effects) {
        if self.own == SnapshotPhase::Idle {
            self.enter_phase(now, SnapshotPhase::Waiting { newest }, effects);
        }
    }

    pub fn on_writing(&mut self, now: Moment, is_writing: bool, effects: &mut Effects) {
        let awaits_next = !is_writing && matches!(self.own, SnapshotPhase::Waiting { .. });
        if !awaits_next {
            self.enter_phase(now, if is_writing { SnapshotPhase::Writing } else { SnapshotPhase::Idle }, effects);
        }
    }

    pub fn on_peer_phase(&mut self, turn: &TurnContext, peer: NodeId, phase: SnapshotPhase, effects: &mut Effects) {
        let members = turn.cluster.raft().view().members;
        self.phases.insert(peer, (phase, turn.now));
        self.phases.retain(|id, _| members.is_voter(*id));
        self.maybe_hurry(turn.now, effects);
    }

    /// Returns whether this node's snapshot may begin now.
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) -> bool {
        if self.own == SnapshotPhase::Idle {
            return false;
        }
        if let SnapshotPhase::Waiting { newest } = self.own
            && turn.now.since(self.since) >= NOTE_DELAY
            && self.may_begin(turn, newest)
        {
            // The others need no note: they count this node as ahead until it tells them that it writes.
            self.own = SnapshotPhase::Idle;
            return true;
        }
        if turn.now.since(self.told_at) >= REPEAT_INTERVAL {
            self.announce_phase(turn.now, effects);
        }
        false
    }

    fn may_begin(&self, turn: &TurnContext, own_newest: LogIndex) -> bool {
        let is_ahead = |(id, phase): &(NodeId, SnapshotPhase)| match *phase {
            SnapshotPhase::Idle => false,
            SnapshotPhase::Waiting { newest } => (newest, *id) < (own_newest, turn.cluster.id()),
            SnapshotPhase::Writing => true,
        };
        let spared = turn.cluster.raft().view().members.voters.len().saturating_sub(1) / 2;
        self.peer_phases(turn.now).filter(is_ahead).count() < spared.max(1)
    }

    fn peer_phases(&self, now: Moment) -> impl Iterator<Item = (NodeId, SnapshotPhase)> {
        let fresh = self.phases.iter().filter(move |(_, (_, at))| now.since(*at) < NOTE_LIFETIME);
        fresh.map(|(id, (phase, _))| (*id, *phase))
    }

    fn maybe_hurry(&self, now: Moment, effects: &mut Effects) {
        let is_awaited = self.peer_phases(now).any(|(_, phase)| matches!(phase, SnapshotPhase::Waiting { .. }));
        effects.is_snapshot_awaited |= is_awaited && self.own == SnapshotPhase::Writing;
    }

    fn enter_phase(&mut self, now: Moment, phase: SnapshotPhase, effects: &mut Effects) {
        self.own = phase;
        self.since = now;
        self.announce_phase(now, effects);
        self.maybe_hurry(now, effects);
    }

    fn announce_phase(&mut self, now: Moment, effects: &mut Effects) {
        self.told_at = now;
        effects.net.push(ToNet::Tell { to: None, note: PeerNote::Snapshot { sent: now, phase: self.own } });
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        assert!(self.since <= self.told_at, "the peers have not been told the phase: {self:?}");
        if self.own != SnapshotPhase::Idle {
            turn.check_deadline("the note about a snapshot", self.told_at + REPEAT_INTERVAL, REPEAT_INTERVAL);
        }
        for (_, at) in self.phases.values() {
            turn.check_past("a peer's note about a snapshot", *at);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn is_writing(&self) -> bool {
        self.own == SnapshotPhase::Writing
    }
}
