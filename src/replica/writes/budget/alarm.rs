//! The alarm that shows, at every node, that writes get `no_space`. Pure.
//!
//! The data seldom reach their limit exactly, because the leader refuses the write that would pass it. So the alarm lasts until
//! the last refused write would fit. Only the leader knows its refusals, and the disks and the memory of all members. It tells the
//! others in notes, and the next leader takes over the size of the refused write.

use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::{Moment, Role, Space};
use raftkv_kv::record_bytes;
use raftkv_shared::events::ToNet;
use raftkv_shared::reads::NodeCondition;

use crate::{Effects, Replica};

/// The leader repeats a raised alarm this often, because a note can be lost.
const NOTE_INTERVAL: Duration = Duration::from_millis(500);
/// A note counts this long. So does a refusal while the data are far from their limit: that write may never fit.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct SpaceAlarm {
    /// The room that the last refused write needs, and the time of the refusal or of its note.
    refused: Option<(u64, Moment)>,
    /// The time of the last note that has raised the alarm: sent by this leader, or received by this follower.
    noted_at: Option<Moment>,
}

impl Replica {
    /// This leader has refused a write that adds `bytes`.
    pub(super) fn raise_alarm(&mut self, now: Moment, bytes: u64) {
        self.budget.alarm.refused = Some((bytes, now));
        self.served.conditions.publish(NodeCondition::Full, true);
    }

    /// See [`PeerNote::SpaceAlarm`].
    pub fn on_alarm_note(&mut self, now: Moment, wanted_bytes: u64) {
        if self.raft.role() != Role::Leader {
            let noted_at = (wanted_bytes > 0).then_some(now);
            self.budget.alarm = SpaceAlarm { refused: noted_at.map(|at| (wanted_bytes, at)), noted_at };
        }
    }

    /// Runs with every tick, after [`Replica::update_budget`].
    pub fn tend_alarms(&mut self, now: Moment, effects: &mut Effects) {
        let is_full = if self.raft.role() == Role::Leader {
            let wanted_bytes = self.wanted_bytes(now);
            self.announce_alarm(now, wanted_bytes, effects);
            wanted_bytes.is_some()
        } else {
            self.follow_alarm(now)
        };
        self.served.conditions.publish(NodeCondition::Full, is_full);
        self.served.conditions.publish(NodeCondition::Diverged, self.raft.diverged().is_some());
    }

    /// The size of a write that this leader would refuse. `None`: there is no reason for an alarm.
    fn wanted_bytes(&mut self, now: Moment) -> Option<u64> {
        self.budget.reserved.release(self.applied);
        let room_below = |limit: u64| limit.saturating_sub(self.data_bytes());
        let room_bytes = self.budget.near_limit.map_or(u64::MAX, room_below);
        let free_bytes = room_bytes.saturating_sub(self.budget.reserved.bytes);
        let is_roomy = self.has_memory() && !self.is_nearly_full();
        let refused = &mut self.budget.alarm.refused;
        refused.take_if(|(bytes, at)| *bytes <= free_bytes || (is_roomy && now.since(*at) >= EVIDENCE_LIFETIME));
        let smallest_bytes = record_bytes(1, 0);
        let refuses_all =
            room_bytes < smallest_bytes || self.budget.is_exhausted || self.raft.room(now) > Space::Plenty;
        refused.map(|(bytes, _)| bytes).or(refuses_all.then_some(smallest_bytes))
    }

    fn announce_alarm(&mut self, now: Moment, wanted_bytes: Option<u64>, effects: &mut Effects) {
        let noted_at = &mut self.budget.alarm.noted_at;
        let has_changed = wanted_bytes.is_some() != noted_at.is_some();
        if has_changed || noted_at.is_some_and(|at| now.since(at) >= NOTE_INTERVAL) {
            *noted_at = wanted_bytes.map(|_| now);
            let note = PeerNote::SpaceAlarm { sent: now, wanted_bytes: wanted_bytes.unwrap_or(0) };
            effects.net.push(ToNet::Tell { to: None, note });
        }
    }

    /// An older leader sends no notes, and full disks can prevent an election. So the node's own figures count too.
    fn follow_alarm(&mut self, now: Moment) -> bool {
        if self.budget.alarm.noted_at.is_some_and(|at| now.since(at) >= EVIDENCE_LIFETIME) {
            self.budget.alarm = SpaceAlarm::default();
        }
        self.budget.alarm.noted_at.is_some()
            || (self.is_nearly_full() && self.data_bytes() >= self.data_bytes_max())
            || (!self.has_leader() && self.raft.room(now) > Space::Plenty)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_raft::Body;

    use super::*;
    use crate::testing::Rig;
    use crate::writes::budget::tests::{commit, delete, is_taken, leader, put, report};

    fn is_raised(rig: &mut Rig) -> bool {
        rig.tick();
        rig.served.conditions.has(NodeCondition::Full)
    }

    #[test]
    fn the_alarm_lasts_until_the_refused_write_would_fit() {
        let mut rig = leader(100);
        assert!(is_taken(&mut rig, put("a", 18_000)));
        commit(&mut rig);
        assert!(!is_raised(&mut rig));
        assert!(!is_taken(&mut rig, put("b", 5000)) && is_taken(&mut rig, put("c", 1)));
        commit(&mut rig);
        assert!(is_raised(&mut rig) && rig.replica.wanted_bytes(rig.now + EVIDENCE_LIFETIME).is_some());
        assert!(is_taken(&mut rig, delete("a")));
        commit(&mut rig);
        assert!(!is_raised(&mut rig));
    }

    #[test]
    fn a_write_that_can_never_fit_raises_no_lasting_alarm() {
        let mut rig = leader(100);
        assert!(!is_taken(&mut rig, put("a", 30_000)) && is_raised(&mut rig));
        assert_eq!(rig.replica.wanted_bytes(rig.now + EVIDENCE_LIFETIME), None);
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
        rig.replica.on_alarm_note(rig.now, 100);
        assert!(is_raised(&mut rig));
        assert!(!rig.replica.follow_alarm(rig.now + EVIDENCE_LIFETIME));
    }
}
