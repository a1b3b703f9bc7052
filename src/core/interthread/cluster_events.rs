//! The recent events of the cluster as this node has seen them, in bounded memory. They only inform operators.
//!
//! Consensus takes the lock only when something changes. A reader holds it only to copy the bounded list.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_api::Rejoin;
use raftkv_base::{Moment, NodeId, Term};

const EVENTS_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterEvent {
    pub at: Moment,
    pub node: NodeId,
    pub kind: ClusterEventKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEventKind {
    Started,
    Restarted,
    Elected(Term),
    /// The node no longer knows a leader.
    LostLeader,
    Down {
        reason: String,
    },
    Up,
    Added,
    Removed,
    Promoted,
    Demoted,
    /// The member has a new data directory.
    Rejoined,
    Moved {
        address: Arc<str>,
    },
}

#[derive(Clone, Debug, Default)]
pub struct RecentEvents {
    /// The oldest event comes first.
    pub events: VecDeque<ClusterEvent>,
    /// An entry outlasts its event.
    pub down_since: BTreeMap<NodeId, Moment>,
    /// The last rejoin of each member. An entry outlasts its event.
    pub rejoined_at: BTreeMap<NodeId, Moment>,
    pub rejoins_total: u64,
}

#[derive(Debug, Default)]
pub struct ClusterEvents(Mutex<RecentEvents>);

impl ClusterEvents {
    /// `at` may precede the last event, because a node needs some time to notice a failure.
    #[cold]
    pub fn add(&self, at: Moment, node: NodeId, kind: ClusterEventKind) {
        let mut recent = self.0.lock();
        match kind {
            ClusterEventKind::Down { .. } => _ = recent.down_since.insert(node, at),
            ClusterEventKind::Rejoined => {
                recent.rejoined_at.insert(node, at);
                recent.rejoins_total += 1;
            }
            ClusterEventKind::Removed => _ = recent.rejoined_at.remove(&node),
            _ => {}
        }
        if recent.events.len() == EVENTS_MAX {
            recent.events.pop_front();
        }
        let position = recent.events.partition_point(|event| event.at <= at);
        recent.events.insert(position, ClusterEvent { at, node, kind });
    }

    /// The node is reachable again, or is no longer a member.
    pub fn end_outage(&self, node: NodeId) {
        self.0.lock().down_since.remove(&node);
    }

    /// The last rejoin of each member.
    pub fn rejoins(&self, now: Moment) -> Vec<Rejoin> {
        self.0.lock().rejoined_at.iter().map(|(node, at)| Rejoin::new(*node, now.since(*at))).collect()
    }

    pub fn rejoins_total(&self) -> u64 {
        self.0.lock().rejoins_total
    }

    pub fn recent(&self) -> RecentEvents {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_stay_in_order_and_an_outage_outlasts_its_event() {
        let events = ClusterEvents::default();
        let node = NodeId::new(2).unwrap();
        events.add(Moment(1), node, ClusterEventKind::Down { reason: String::new() });
        for time in (2..200).chain([150]) {
            events.add(Moment(time), node, ClusterEventKind::LostLeader);
        }
        let recent = events.recent();
        assert_eq!((recent.events.len(), recent.events[0].at), (EVENTS_MAX, Moment(101)));
        assert!(recent.events.iter().is_sorted_by_key(|event| event.at));
        assert_eq!(recent.down_since[&node], Moment(1));
    }
}
