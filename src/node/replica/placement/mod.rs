//! Leader placement: a slow leader gives way, and the lead returns to the member with the highest priority.
//!
//! In each round, every member sends a fitness report to every other member. The reports measure the round trips, and carry the
//! sender's [`Fitness`]. The leader compares the voters, and starts an ordinary leadership transfer. So no safety depends on
//! this module.
//!
//! With `RUST_LOG=info,raftkv_replica::placement=trace`, a node logs its scheduling delay and its round trip.
//!
//! | file | content |
//! |---|---|
//! | this one | the rounds, and the facts from the Raft state |
//! | `reports` | the last fitness report of each peer, and the round trips |
//! | `comparison` | whether one member is slower than another |
//! | `policy` | when the leader hands over, and to whom; the back-off |

mod comparison;
mod policy;
mod reports;
#[cfg(test)]
mod tests;

use std::time::Duration;

use log::Level;
use raftkv_api::fitness::{Fitness, FitnessReport};
use raftkv_api::incident::PeerNote;
use raftkv_api::{HandOver, PlacementStatus};
use raftkv_base::{LogIndex, Moment, NodeId, Term};
use raftkv_interthread::events::ToNet;

use self::policy::{Candidate, Policy, Priorities, Reason};
use self::reports::ReceivedReports;
use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;

const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// A peer's measurements count for this long, and for an election timeout more.
const REPORT_TTL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct LeaderPlacement {
    /// `None`: this node takes no part.
    priority: Option<u32>,
    next_round: Moment,
    /// The commit index at the last round. A member keeps up if it has these entries.
    earlier_commit: LogIndex,
    /// See [`FitnessReport::suspended_term`].
    suspended_term: Term,
    reports: ReceivedReports,
    policy: Policy,
    last_hand_over: Option<(Moment, NodeId, Reason)>,
}

impl LeaderPlacement {
    pub fn new(me: NodeId) -> LeaderPlacement {
        LeaderPlacement {
            priority: None,
            next_round: Moment::ZERO,
            earlier_commit: LogIndex::ZERO,
            suspended_term: Term::ZERO,
            reports: ReceivedReports::default(),
            policy: Policy::new(me),
            last_hand_over: None,
        }
    }

    pub fn enable(&mut self, priority: u32) {
        self.priority = Some(priority);
    }

    #[inline(never)]
    pub fn on_fitness_report(&mut self, turn: &TurnContext, from: NodeId, report: &FitnessReport) {
        if report.suspended_term == turn.cluster.term() {
            self.suspended_term = report.suspended_term;
        }
        self.reports.insert(turn.now, from, report);
    }

    /// An operator has chosen the leader of this term. The others learn that at once, because this node may be stopped next.
    pub fn suspend_priorities(&mut self, cluster: &ClusterState) {
        self.suspended_term = cluster.term();
        self.next_round = Moment::ZERO;
    }

    /// Returns the member to which this leader must hand over now.
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) -> Option<NodeId> {
        let cluster = &turn.cluster;
        let priority = self.priority.filter(|_| turn.now >= self.next_round && !cluster.peers().is_empty())?;
        self.next_round = turn.now + ROUND_INTERVAL;
        self.reports.expire(turn.now, REPORT_TTL + cluster.raft().election_timeout_max());
        let view = cluster.raft().view();
        let voters: Vec<NodeId> = view.members.voters.iter().map(|voter| voter.id).collect();
        self.policy.observe_resignation(turn.now, cluster.raft().resigned_term());
        let fitness = Fitness {
            priority,
            is_ready: self.is_ready(turn),
            quorum_round_trip: self.reports.quorum_round_trip(&voters),
            load: turn.state.shared().status.process_load(),
        };
        log::trace!("{fitness:?}");
        let has_light_writers = turn.state.shared().light_writers.has_own(turn.state.shared().status.cluster_second());
        for (peer, _) in cluster.peers().iter() {
            let echo = self.reports.echo(turn.now, *peer);
            let report =
                FitnessReport { sent: turn.now, echo, fitness, suspended_term: self.suspended_term, has_light_writers };
            effects.net.push(ToNet::Tell { to: Some(*peer), note: PeerNote::FitnessReport(Box::new(report)) });
        }
        self.policy.observe_leader(turn.now, view.term, view.leader);
        // A successor would have to apply the long entries first, and could answer no keep-alive until then.
        // A backlog of this leader's own data explains its round trips, and would move with the lead.
        let is_busy = turn.state.has_long_entries(turn.now) || cluster.raft().has_backlogged_link(turn.now);
        let successor = if is_busy { None } else { self.choose_successor(turn, &fitness, &voters) };
        self.earlier_commit = view.commit;
        successor
    }

    /// 0 for a peer that is not ready to lead.
    pub fn priority_of(&self, peer: NodeId) -> u32 {
        self.reports.fitness(peer).filter(|fitness| fitness.is_ready).map_or(0, |fitness| fitness.priority)
    }

    fn is_ready(&self, turn: &TurnContext) -> bool {
        let cluster = &turn.cluster;
        cluster.raft().may_campaign(turn.now)
            && !cluster.raft().is_suspect()
            && !cluster.awaits_data()
            && !cluster.is_draining()
            && turn.state.applied() >= self.earlier_commit
            && self.policy.back_off(turn.now, cluster.id()).is_zero()
    }

    fn choose_successor(&mut self, turn: &TurnContext, own: &Fitness, voters: &[NodeId]) -> Option<NodeId> {
        let raft = turn.cluster.raft();
        if raft.term_and_leader().1 != Some(turn.cluster.id()) || raft.is_changing() || turn.cluster.is_draining() {
            return None;
        }
        let progress = raft.progress();
        let candidate = |&id: &NodeId| {
            let keeps_up = progress.get(&id)?.matched >= self.earlier_commit && raft.why_unfit(turn.now, id).is_none();
            Some(Candidate { id, fitness: self.reports.fitness(id)?, keeps_up })
        };
        let candidates: Vec<Candidate> = voters.iter().filter_map(candidate).collect();
        let (to, reason) = self.policy.decide(turn.now, own, &candidates, self.priorities(&turn.cluster))?;
        let level = if matches!(reason, Reason::Slow(_)) { Level::Warn } else { Level::Info };
        log::log!(level, "this leader gives way to node {to}, because {reason}");
        self.last_hand_over = Some((turn.now, to, reason));
        Some(to)
    }

    fn priorities(&self, cluster: &ClusterState) -> Priorities {
        let (term, _) = cluster.raft().term_and_leader();
        if term == self.suspended_term && term > Term::ZERO { Priorities::Suspended } else { Priorities::InForce }
    }

    pub fn status(&self, turn: &TurnContext) -> Option<PlacementStatus> {
        let mut status = PlacementStatus::default();
        status.priority = self.priority?;
        status.are_priorities_suspended = self.priorities(&turn.cluster) == Priorities::Suspended;
        status.back_off = self.policy.back_off(turn.now, turn.cluster.id());
        status.last_hand_over =
            self.last_hand_over.map(|(at, to, reason)| HandOver::new(to, turn.now.since(at), reason.to_string()));
        Some(status)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_within("a round of the placement", self.next_round, ROUND_INTERVAL);
        turn.check_term("the suspension of the priorities", self.suspended_term);
        let takes_part = self.priority.is_some();
        assert!(
            takes_part || self.last_hand_over.is_none(),
            "{:?} has happened without placement",
            self.last_hand_over
        );
        self.reports.check_invariants(turn);
        self.policy.check_invariants(turn);
    }
}
