//! The log lines for the operator: changes of the role with the reason, connections to peers, problems, and the missing
//! members while there is no leader. No line is about a single request.

use log::Level;
use raftkv_api::release::{Release, why_hold_has_no_effect};
use raftkv_base::options::Advice;
use raftkv_base::{LogIndex, Member, Moment, NodeOption, Role, Worded};
use raftkv_interthread::events::FromNet;
use raftkv_raft::RoleChange;
use raftkv_replica::{Effects, Replica};

use super::link_lines::LinkLines;
use super::problem_lines::ProblemLines;
use crate::limits::NO_LEADER_REPORT_INTERVAL;

/// A node that has lost its directory waits in the same way, and must not form a second cluster.
const WITHOUT_A_FOUNDER: Advice = Advice::naming(
    ". To start without a member, restart all others without it in ",
    NodeOption::Peer,
    ", and add it later; do that only if this cluster has never run",
);

pub struct OperatorLog {
    links: LinkLines,
    /// The last logged feature level.
    level: u32,
    leaderless: Option<Leaderless>,
    problems: ProblemLines,
}

/// A time during which this node knows no leader.
struct Leaderless {
    since: Moment,
    reported: Moment,
}

impl OperatorLog {
    pub fn new() -> OperatorLog {
        OperatorLog { links: LinkLines::default(), level: 0, leaderless: None, problems: ProblemLines::default() }
    }

    /// Call this before `replica` gets the event.
    pub fn on_net(&mut self, now: Moment, event: &FromNet, replica: &Replica) {
        let (peer, line) = match event {
            FromNet::LinkUp { peer, .. } => (*peer, format!("connected to node {peer}")),
            FromNet::LinkDown { peer, why } => {
                let address = replica.peer_address(*peer).unwrap_or("an unknown address");
                (*peer, format!("no connection to node {peer} at {address}: {why}"))
            }
            FromNet::Moved { peer, address, .. } => {
                let before = replica.peer_address(*peer).unwrap_or("an unknown address");
                if before != &**address {
                    log::info!("node {peer} has moved from {before} to {address}");
                }
                return;
            }
            _ => return,
        };
        if let Some(line) = self.links.on_change(now, peer, line) {
            log::info!("{line}");
        }
    }

    pub fn on_turn(&mut self, replica: &Replica, effects: &Effects) {
        for change in &effects.raft.role_changes {
            let leader = change.leader.map_or("no leader".to_string(), |leader| format!("leader is node {leader}"));
            log::log!(
                level_of(change, replica),
                "{} in term {}, {leader}: {}",
                change.role.as_str(),
                change.term,
                change.why
            );
        }
        if let Some(members) = &effects.members {
            let ids = |set: &[Member]| set.iter().map(|member| member.id.to_string()).collect::<Vec<_>>().join(", ");
            let learners = match ids(&members.learners) {
                none if none.is_empty() => none,
                some => format!("; learners: {some}"),
            };
            let until = if members.is_joint() { "; the change is not complete yet" } else { "" };
            log::info!("cluster {} of nodes {}{learners}{until}", members.cluster, ids(&members.voters));
        }
        if replica.level() > self.level {
            self.level = replica.level();
            let oldest_reader = Release::oldest_with_level(self.level);
            log::info!("feature level {}: versions before {oldest_reader} can't open this node's data", self.level);
            // A node that joins learns only here that the cluster is past its hold. Any other node has warned at its start.
            let passed_hold = replica.hold().filter(|hold| hold.level < self.level);
            if let Some(why) = passed_hold.and_then(|hold| why_hold_has_no_effect(hold.release, oldest_reader)) {
                log::warn!("{why}");
            }
        }
    }

    /// Logs the conditions that last. A turn that only serves requests leaves them to the next tick.
    pub fn report_conditions(&mut self, now: Moment, replica: &Replica) {
        self.links.on_turn(now).iter().for_each(|line| log::info!("{line}"));
        self.maybe_report_missing(now, replica);
        for (level, line) in self.problems.new_lines(now, replica) {
            log::log!(level, "{line}");
        }
    }

    fn maybe_report_missing(&mut self, now: Moment, replica: &Replica) {
        if let Some(report) = self.missing(now, replica) {
            log::log!(level(replica), "{report}");
        }
    }

    /// Names the missing members and the reasons, once in each interval without a leader.
    fn missing(&mut self, now: Moment, replica: &Replica) -> Option<String> {
        if replica.has_leader() {
            self.leaderless = None;
            return None;
        }
        let leaderless = self.leaderless.get_or_insert(Leaderless { since: now, reported: now });
        if now.since(leaderless.reported) < NO_LEADER_REPORT_INTERVAL {
            return None;
        }
        leaderless.reported = now;
        let seconds = now.since(leaderless.since).as_secs();
        let (why, missing) = (replica.why_no_leader(), replica.describe_missing_peers());
        let way_out =
            if waits_for_founders(replica) { WITHOUT_A_FOUNDER.worded(replica.option_names()) } else { String::new() };
        Some(format!("no leader for {seconds} s; {why}; {missing}{way_out}"))
    }
}

fn waits_for_founders(replica: &Replica) -> bool {
    let view = replica.view();
    let is_founder = view.members.is_voter(replica.id()) && view.members.voters.len() > 1;
    is_founder && view.last == LogIndex::ZERO && !replica.health().suspect && !replica.has_missed_formation()
}

/// An election after a loss of data is a warning, because acknowledged writes may be lost.
fn level_of(change: &RoleChange, replica: &Replica) -> Level {
    let is_past_a_loss = change.role == Role::Leader && !replica.suspect_electors().is_empty();
    if is_past_a_loss { Level::Warn } else { Level::Info }
}

/// A node that can't continue without help logs errors. Most other problems end by themselves.
fn level(replica: &Replica) -> Level {
    if replica.is_stuck() { Level::Error } else { Level::Warn }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_raft::Recovered;
    use raftkv_replica::testing::{Rig, link_up_to_founder, node};

    use super::*;

    #[test]
    fn an_election_past_a_loss_is_a_warning() {
        for (suspect, expected) in [(true, Level::Warn), (false, Level::Info)] {
            let mut rig = Rig::start(0);
            let effects = rig.win([(2, suspect), (3, suspect), (4, suspect), (5, false)]);
            let levels: Vec<Level> =
                effects.raft.role_changes.iter().map(|change| level_of(change, &rig.replica)).collect();
            assert_eq!(levels, [expected], "{:?}", effects.raft.role_changes);
        }
    }

    #[test]
    fn every_five_seconds_without_a_leader_the_missing_peers_are_named_with_their_reasons() {
        let (mut operator_log, mut rig) = (OperatorLog::new(), Rig::recovered(Recovered::default(), 0));
        let at_ms = |ms| Moment::ZERO + Duration::from_millis(ms);
        let hear = |rig: &mut Rig, event| drop(rig.on_net(event));
        hear(&mut rig, FromNet::LinkDown { peer: node(2), why: "connection refused".to_string() });
        (3..=5).for_each(|peer| hear(&mut rig, link_up_to_founder(peer)));
        assert_eq!(operator_log.missing(at_ms(1000), &rig.replica), None);
        assert_eq!(operator_log.missing(at_ms(5999), &rig.replica), None);
        let report = operator_log.missing(at_ms(6000), &rig.replica).expect("it is time");
        assert!(report.starts_with("no leader for 5 s; a new cluster forms once all"), "{report}");
        assert!(report.contains("; node 2 at h:2: connection refused. To start without a member"), "{report}");
        assert_eq!(operator_log.missing(at_ms(10_999), &rig.replica), None);
        rig.now = at_ms(10_999);
        (2..=5).for_each(|peer| hear(&mut rig, link_up_to_founder(peer)));
        let report = operator_log.missing(at_ms(11_000), &rig.replica).expect("it is time again");
        assert!(report.starts_with("no leader for 10 s; ") && report.contains("; all peers are connected"), "{report}");
        rig.replica.begin_turn(at_ms(16_000));
        let report = operator_log.missing(at_ms(16_000), &rig.replica).expect("it is time again");
        assert!(report.contains("; node 2 at h:2: connected, but silent for 5 s; node 3"), "{report}");

        // A leader resets the count.
        rig.follow();
        assert_eq!(operator_log.missing(at_ms(30_000), &rig.replica), None);
        assert!(operator_log.leaderless.is_none());
    }
}
