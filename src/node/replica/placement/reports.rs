//! The last fitness report of each peer, and the round trips to the peers.
//!
//! A report needs no reply. The next report in the other direction echoes its time, plus the time for which the peer has held
//! it, as in RTCP. So the clocks need not agree.

use std::time::Duration;

use raftkv_api::fitness::{Fitness, FitnessReport};
use raftkv_base::{Moment, NodeId};

/// The round trip is the minimum of this many samples, so a passing queue or pause does not count.
const SAMPLES: usize = 5;

#[derive(Debug)]
struct Peer {
    id: NodeId,
    last: FitnessReport,
    arrived: Moment,
    /// The newest sample comes first.
    round_trips: [Option<Duration>; SAMPLES],
}

impl Peer {
    /// `None` until all samples are there, because `None` is the least option.
    fn round_trip(&self) -> Option<Duration> {
        self.round_trips.into_iter().min().flatten()
    }
}

/// The fitness reports of the peers, at most one from each peer.
#[derive(Debug, Default)]
pub struct ReceivedReports(Vec<Peer>);

impl ReceivedReports {
    pub fn insert(&mut self, now: Moment, from: NodeId, report: &FitnessReport) {
        let mut round_trips = self.get(from).map_or([None; SAMPLES], |peer| peer.round_trips);
        round_trips.copy_within(..SAMPLES - 1, 1);
        round_trips[0] = report.echo.map(|echo| now.since(echo));
        self.0.retain(|peer| peer.id != from);
        self.0.push(Peer { id: from, last: *report, arrived: now, round_trips });
    }

    pub fn expire(&mut self, now: Moment, ttl: Duration) {
        self.0.retain(|peer| now.since(peer.arrived) < ttl);
    }

    fn get(&self, id: NodeId) -> Option<&Peer> {
        self.0.iter().find(|peer| peer.id == id)
    }

    pub fn fitness(&self, id: NodeId) -> Option<Fitness> {
        Some(self.get(id)?.last.fitness)
    }

    /// See [`FitnessReport::echo`].
    pub fn echo(&self, now: Moment, to: NodeId) -> Option<Moment> {
        let peer = self.get(to)?;
        peer.last.sent.0.checked_add(now.0.saturating_sub(peer.arrived.0)).map(Moment)
    }

    /// See [`Fitness::quorum_round_trip`]. `voters` includes this node.
    pub fn quorum_round_trip(&self, voters: &[NodeId]) -> Option<Duration> {
        let round_trips = || voters.iter().filter_map(|id| self.get(*id)?.round_trip());
        let reaches_majority =
            |time: &Duration| round_trips().filter(|other| other <= time).count() >= voters.len() / 2;
        round_trips().filter(reaches_majority).min()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        for (at, peer) in self.0.iter().enumerate() {
            assert!(self.0[..at].iter().all(|other| other.id != peer.id), "node {} has two fitness reports", peer.id);
            turn.check_past("a fitness report", peer.arrived);
        }
    }
}
