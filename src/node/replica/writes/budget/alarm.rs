//! The alarm that shows, at every node, that writes get `no_space`. Pure.
//!
//! The data seldom reach their limit exactly, because the leader refuses the write that would pass it. So the alarm lasts until
//! the last refused write would fit. Only the leader knows its refusals, and the disks and the memory of all members. It tells the
//! others in notes, and the next leader takes over the size of the refused write.
//!
//! With a quota, the alarm follows the routine of etcd's operators. A follower passes a disarm on to the leader, as a note.
//!
//! | state | event | next state |
//! |---|---|---|
//! | off | a put does not fit | blocking: all puts are refused |
//! | blocking | a compaction frees space for that put | shown: puts pass |
//! | shown | a put passes | off |
//! | any | a disarm | off |

use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::{Moment, Role, Space};
use raftkv_interthread::events::ToNet;
use raftkv_interthread::status::NodeCondition;
use raftkv_kv::record_bytes;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::writes::budget::{DataBudget, GrowthCheck};

/// The leader repeats a raised alarm this often, because a note can be lost.
const NOTE_INTERVAL: Duration = Duration::from_millis(500);

/// A note counts this long. So does a refusal while the data are far from their limit: that write may never fit.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct SpaceAlarm {
    /// The space that the last refused write needs, and the time of the refusal or of its note.
    refused: Option<(u64, Moment)>,
    /// The time of the last note that has raised the alarm: sent by this leader, or received by this follower.
    noted_at: Option<Moment>,
}

impl SpaceAlarm {
    /// Decides about a write that adds `bytes` under a quota.
    pub fn admits(&mut self, now: Moment, bytes: u64, free_bytes: u64) -> bool {
        self.refused.take_if(|(wanted_bytes, _)| *wanted_bytes <= free_bytes);
        if bytes > free_bytes {
            self.refused.get_or_insert((bytes, now));
        }
        self.refused.is_none()
    }

    pub fn has_refusal(&self) -> bool {
        self.refused.is_some()
    }
}

impl DataBudget {
    /// This leader has refused a write that adds `bytes`.
    pub fn raise_alarm(&mut self, turn: &TurnContext, bytes: u64) {
        self.alarm.refused = Some((bytes, turn.now));
        turn.state.shared().status.conditions.publish(NodeCondition::Full, true);
    }

    /// See [`PeerNote::SpaceAlarm`].
    pub fn on_alarm_note(&mut self, turn: &TurnContext, wanted_bytes: u64) {
        if turn.cluster.raft().role() != Role::Leader {
            let noted_at = (wanted_bytes > 0).then_some(turn.now);
            self.alarm = SpaceAlarm { refused: noted_at.map(|at| (wanted_bytes, at)), noted_at };
        } else if wanted_bytes == 0 && self.has_quota() {
            self.alarm.refused = None;
        }
    }

    fn disarm(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if turn.cluster.raft().role() == Role::Leader {
            self.alarm.refused = None;
        } else if let (_, to @ Some(_)) = turn.cluster.raft().term_and_leader() {
            effects.net.push(ToNet::Tell { to, note: PeerNote::SpaceAlarm { sent: turn.now, wanted_bytes: 0 } });
        }
    }

    /// Runs with every tick, after [`DataBudget::update`].
    pub fn update_alarms(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if self.has_quota() && turn.state.shared().status.quota.take_disarm_request() {
            self.disarm(turn, effects);
        }
        let is_full = if turn.cluster.raft().role() == Role::Leader {
            let wanted_bytes = self.wanted_bytes(turn);
            self.announce_alarm(turn.now, wanted_bytes, effects);
            wanted_bytes.is_some()
        } else {
            self.follow_alarm(turn)
        };
        turn.state.shared().status.conditions.publish(NodeCondition::Full, is_full);
    }

    /// The size of a write that this leader would refuse. `None`: there is no reason for an alarm.
    fn wanted_bytes(&mut self, turn: &TurnContext) -> Option<u64> {
        self.reserved.release(turn.state.applied());
        let smallest_bytes = record_bytes(1, 0);
        if self.has_quota() {
            let refuses_all = !self.has_memory() || turn.cluster.raft().usable_space(turn.now) > Space::Plenty;
            return self.alarm.refused.map(|(bytes, _)| bytes).or(refuses_all.then_some(smallest_bytes));
        }
        let available_bytes = match self.check {
            GrowthCheck::DataLimit(limit) => limit.saturating_sub(turn.state.data_bytes()),
            GrowthCheck::Off | GrowthCheck::Quota => u64::MAX,
        };
        let free_bytes = available_bytes.saturating_sub(self.reserved.bytes);
        let is_far_from_limit = self.has_memory() && !self.is_nearly_full();
        let refuses_all = available_bytes < smallest_bytes
            || self.refuses_all_puts()
            || turn.cluster.raft().usable_space(turn.now) > Space::Plenty;
        let refused = &mut self.alarm.refused;
        refused.take_if(|(bytes, at)| {
            *bytes <= free_bytes || (is_far_from_limit && turn.now.since(*at) >= EVIDENCE_LIFETIME)
        });
        refused.map(|(bytes, _)| bytes).or(refuses_all.then_some(smallest_bytes))
    }

    fn announce_alarm(&mut self, now: Moment, wanted_bytes: Option<u64>, effects: &mut Effects) {
        let noted_at = &mut self.alarm.noted_at;
        let has_changed = wanted_bytes.is_some() != noted_at.is_some();
        if has_changed || noted_at.is_some_and(|at| now.since(at) >= NOTE_INTERVAL) {
            *noted_at = wanted_bytes.map(|_| now);
            let note = PeerNote::SpaceAlarm { sent: now, wanted_bytes: wanted_bytes.unwrap_or(0) };
            effects.net.push(ToNet::Tell { to: None, note });
        }
    }

    /// Full disks can prevent an election. So the node's own figures count too.
    fn follow_alarm(&mut self, turn: &TurnContext) -> bool {
        if self.alarm.noted_at.is_some_and(|at| turn.now.since(at) >= EVIDENCE_LIFETIME) {
            self.alarm = SpaceAlarm::default();
        }
        self.alarm.noted_at.is_some()
            || (self.is_nearly_full() && !self.has_quota() && turn.state.data_bytes() >= self.data_bytes_max())
            || (!turn.cluster.has_leader() && turn.cluster.raft().usable_space(turn.now) > Space::Plenty)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_interthread::events::FromNet;
    use raftkv_raft::Body;

    use super::*;
    use crate::testing::{Rig, node};
    use crate::writes::budget::tests::{commit, delete, is_taken, leader, put, report};

    fn wanted_later(rig: &mut Rig) -> Option<u64> {
        rig.replica.begin_turn(rig.now + EVIDENCE_LIFETIME);
        let (budget, turn) = rig.replica.budget();
        budget.wanted_bytes(turn)
    }

    fn is_raised(rig: &mut Rig) -> bool {
        rig.tick();
        rig.shared.status.conditions.has(NodeCondition::Full)
    }

    #[test]
    fn the_alarm_lasts_until_the_refused_write_would_fit() {
        let mut rig = leader(100);
        assert!(is_taken(&mut rig, put("a", 18_000)));
        commit(&mut rig);
        assert!(!is_raised(&mut rig));
        assert!(!is_taken(&mut rig, put("b", 5000)) && is_taken(&mut rig, put("c", 1)));
        commit(&mut rig);
        assert!(is_raised(&mut rig) && wanted_later(&mut rig).is_some());
        assert!(is_taken(&mut rig, delete("a")));
        commit(&mut rig);
        assert!(!is_raised(&mut rig));
    }

    #[test]
    fn a_write_that_can_never_fit_raises_no_lasting_alarm() {
        let mut rig = leader(100);
        assert!(!is_taken(&mut rig, put("a", 30_000)) && is_raised(&mut rig));
        assert_eq!(wanted_later(&mut rig), None);
    }

    #[test]
    fn the_memory_of_one_member_and_the_disks_of_a_majority_raise_the_alarm() {
        let mut rig = leader(100);
        for space in [Space::Low, Space::Exhausted, Space::Plenty] {
            report(&mut rig, 5, space);
            assert_eq!(is_raised(&mut rig), space > Space::Plenty);
        }
        for space in [Space::Low, Space::Exhausted, Space::Plenty] {
            for peer in 2..=5 {
                let memory = Space::Plenty;
                rig.receive(peer, 2, Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory });
            }
            assert_eq!(is_raised(&mut rig), space > Space::Plenty);
        }
    }

    #[test]
    fn a_follower_ends_an_alarm_that_no_leader_repeats() {
        let mut rig = Rig::start(0);
        rig.on_net(FromNet::Told { from: node(2), note: PeerNote::SpaceAlarm { sent: rig.now, wanted_bytes: 100 } });
        assert!(is_raised(&mut rig));
        rig.replica.begin_turn(rig.now + EVIDENCE_LIFETIME);
        let (budget, turn) = rig.replica.budget();
        assert!(!budget.follow_alarm(turn));
    }
}
