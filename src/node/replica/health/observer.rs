//! Turns the changes of the leader, the members and the links into events for operators. No decision depends on them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv_base::{Members, Moment, NodeId, Term};
use raftkv_interthread::cluster_events::{ClusterEventKind, ClusterEvents};

use crate::context::TurnContext;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A shorter loss of a peer or of the leader is no event. Otherwise each start and each hand-over would report an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// Followers exchange only fitness reports. A peer that has sent none for this time hangs, or is cut off.
const REPORT_PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct ClusterObserver {
    next_check_at: Moment,
    /// The term of the last reported leader. `None` after its reported loss.
    led_term: Option<Term>,
    members: Option<Arc<Members>>,
    peers: BTreeMap<NodeId, ObservedPeer>,
}

#[derive(Debug, Default)]
struct ObservedPeer {
    last_report_at: Moment,
    /// The first of the consecutive checks that have missed the peer.
    missed_at: Option<Moment>,
    /// This flag is true only while `missed_at` is `Some`.
    is_reported_down: bool,
}

impl ClusterObserver {
    pub fn on_fitness_report(&mut self, now: Moment, from: NodeId) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.last_report_at = now;
        }
    }

    pub fn tick(&mut self, turn: &TurnContext) {
        let shared = turn.state.shared();
        if turn.now < self.next_check_at {
            return;
        }
        if self.next_check_at == Moment::ZERO {
            shared.cluster_events.add(turn.now, turn.cluster.id(), ClusterEventKind::Started);
        }
        self.next_check_at = turn.now + CHECK_INTERVAL;
        self.check_leader(turn, &shared.cluster_events);
        self.check_peers(turn, &shared.cluster_events);
        // A node that catches up passes through changes that may be months old.
        if shared.served.has_caught_up() && !turn.cluster.raft().is_changing() {
            self.check_members(turn.cluster.raft().members(), &shared.cluster_events, turn.now);
        }
    }

    fn check_leader(&mut self, turn: &TurnContext, events: &ClusterEvents) {
        if let (term, Some(leader)) = turn.cluster.raft().term_and_leader() {
            if self.led_term.replace(term) != Some(term) {
                events.add(turn.now, leader, ClusterEventKind::Elected(term));
            }
        } else if let Some(since) = turn.cluster.leaderless_since().filter(|since| turn.now.since(*since) >= OUTAGE_MIN)
            && self.led_term.take().is_some()
        {
            events.add(since, turn.cluster.id(), ClusterEventKind::LostLeader);
        }
    }

    fn check_peers(&mut self, turn: &TurnContext, events: &ClusterEvents) {
        self.peers.retain(|id, _| {
            let is_member = turn.cluster.peers().get(id).is_some();
            if !is_member {
                events.end_outage(*id);
            }
            is_member
        });
        for (&id, link) in turn.cluster.peers().iter() {
            let peer = self.peers.entry(id).or_default();
            // A pause begins only after the first report of this link.
            let pause = (peer.last_report_at > link.up_since()).then(|| turn.now.since(peer.last_report_at));
            let silence = turn.cluster.silence_of(id, turn.now).or(pause.filter(|pause| *pause >= REPORT_PAUSE_MAX));
            if !link.is_missing() && silence.is_none() {
                peer.missed_at = None;
                if std::mem::take(&mut peer.is_reported_down) {
                    events.end_outage(id);
                    events.add(turn.now, id, ClusterEventKind::Up);
                }
                continue;
            }
            let missed_at = *peer.missed_at.get_or_insert(turn.now);
            if !peer.is_reported_down && turn.now.since(missed_at) >= OUTAGE_MIN {
                peer.is_reported_down = true;
                let reason = if link.is_missing() { link.missing_because() } else { "it does not answer" };
                let since = silence.map_or(missed_at, |silence| missed_at.min(turn.now - silence));
                events.add(since, id, ClusterEventKind::Down { reason: reason.to_string() });
            }
        }
    }

    fn check_members(&mut self, members: &Arc<Members>, events: &ClusterEvents, now: Moment) {
        if self.members.as_ref().is_some_and(|known| Arc::ptr_eq(known, members)) {
            return;
        }
        let Some(before) = self.members.replace(Arc::clone(members)) else { return };
        for member in members.all() {
            let Some(earlier) = before.get(member.id) else {
                events.add(now, member.id, ClusterEventKind::Added);
                continue;
            };
            if earlier.address != member.address {
                events.add(now, member.id, ClusterEventKind::Moved { address: Arc::clone(&member.address) });
            }
            if let Some((old, new)) = earlier.instance.zip(member.instance).filter(|(old, new)| old != new) {
                log::warn!(
                    "node {} has rejoined with the new data directory {new}; its directory {old} never counts again",
                    member.id
                );
                events.add(now, member.id, ClusterEventKind::Rejoined);
            }
            match (before.is_voter(member.id), members.is_voter(member.id)) {
                (false, true) => events.add(now, member.id, ClusterEventKind::Promoted),
                (true, false) => events.add(now, member.id, ClusterEventKind::Demoted),
                _ => {}
            }
        }
        for member in before.all().filter(|member| members.get(member.id).is_none()) {
            events.add(now, member.id, ClusterEventKind::Removed);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_within("the pause of the observer", self.next_check_at, CHECK_INTERVAL);
        if let Some(term) = self.led_term {
            turn.check_term("the last reported leader", term);
        }
        for (id, peer) in &self.peers {
            assert!(
                peer.missed_at.is_some() || !peer.is_reported_down,
                "node {id} is reported down, but is not missed"
            );
        }
    }
}
