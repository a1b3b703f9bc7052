use raftkv_api::health::HealthReport;
use raftkv_api::{MemberList, MemberStatus, PeerStatus, QuorumFacts};

use super::ServiceState::{Degraded, Limited, NotServing, Serving, Unknown};
use super::*;
use crate::ProblemKind as Kind;
use crate::check::{AskedNode, StorageAnswer};
use crate::testing::{id, status};

/// A cluster in which node 1 leads, and all nodes answer.
struct Cluster {
    nodes: Vec<(Status, Option<StoredData>)>,
    leader: Option<NodeId>,
    members: Option<MemberList>,
    may_monitor: bool,
}

fn voters(count: u32) -> Cluster {
    let node = |number| {
        let peer = |other| PeerStatus {
            id: id(other),
            address: "h:1".into(),
            down_because: String::new(),
            matched: None,
            counted: true,
        };
        let peers = (1..=count).filter(|other| *other != number).map(peer).collect();
        let (mut stored, mut facts) = (StoredData::default(), QuorumFacts::default());
        facts.voters = (1..=count).map(id).collect();
        stored.quorum = Some(facts);
        stored.health = Some(HealthReport { node: id(number), problems: Vec::new() });
        let role = if number == 1 { Role::Leader } else { Role::Follower };
        (Status { peers, role, ..status(number) }, Some(stored))
    };
    let mut list = MemberList::default();
    list.members = (1..=count).map(|number| MemberStatus::new(id(number), "h:1".into(), MemberRole::Voter)).collect();
    Cluster { nodes: (1..=count).map(node).collect(), leader: Some(id(1)), members: Some(list), may_monitor: true }
}

impl Cluster {
    fn member(&mut self, number: u32) -> &mut MemberStatus {
        &mut self.members.as_mut().unwrap().members[number as usize - 1]
    }

    fn listing(mut self, number: u32, kind: Kind) -> Cluster {
        self.member(number).problem = "a problem".into();
        self.member(number).problem_code = kind.row().code.into();
        self
    }

    fn reporting(mut self, number: u32, kind: Kind) -> Cluster {
        let stored = self.nodes[number as usize - 1].1.as_mut().unwrap();
        stored.health.as_mut().unwrap().problems.push(kind.report("a problem".into()));
        self
    }

    fn without(mut self, number: u32) -> Cluster {
        self.nodes.retain(|(status, _)| status.id != id(number));
        let peers = self.nodes.iter_mut().flat_map(|(status, _)| &mut status.peers);
        peers.filter(|peer| peer.id == id(number)).for_each(|peer| peer.down_because = "refused".into());
        self.listing(number, Kind::MemberDown)
    }

    /// The view of a live page.
    fn seen_by(mut self, number: u32) -> Cluster {
        self.nodes.retain(|(status, _)| status.id == id(number));
        self
    }

    fn leaderless(self) -> Cluster {
        Cluster { leader: None, members: None, ..self }
    }

    #[track_caller]
    fn says(&self, state: ServiceState, text: &str) {
        let nodes = self.nodes.iter().map(|(status, stored)| AskedNode {
            id: Some(status.id),
            address: "h:1",
            status: Ok(status),
            storage: match stored {
                _ if !self.may_monitor => StorageAnswer::Denied,
                Some(stored) => StorageAnswer::Report(stored),
                None => StorageAnswer::Unavailable,
            },
        });
        let answers = Answers { nodes: nodes.collect(), leader: self.leader, members: self.members.as_ref() };
        assert_eq!(Headline::from_answers(&answers), Headline::new(state, text));
    }
}

const ONE_MORE: &str = "Serving; one more failure stops the cluster";

#[test]
fn the_line_counts_the_failures_that_stop_the_cluster() {
    voters(1).says(Serving, "Serving; the cluster stops if its only voter fails");
    voters(2).says(Serving, "Serving; the cluster stops if either of its 2 voters fails");
    voters(3).says(Serving, "Serving; all 3 voters are up");
    voters(3).without(3).says(Degraded, ONE_MORE);
    voters(4).without(3).says(Degraded, ONE_MORE);
    voters(5).without(3).says(Degraded, "Serving; 4 of 5 voters work, and 2 more failures stop the cluster");
    voters(5).without(3).without(4).seen_by(2).says(Degraded, ONE_MORE);
}

#[test]
fn a_running_voter_that_acknowledges_nothing_counts_as_a_failure() {
    for kind in [Kind::MemberSilent, Kind::Uncounted, Kind::DiskFull, Kind::MemberStalled] {
        voters(3).listing(3, kind).seen_by(2).says(Degraded, ONE_MORE);
    }
    voters(3).reporting(1, Kind::DiskStalled).says(Degraded, ONE_MORE);
    voters(3).listing(3, Kind::DiskNearlyFull).says(Serving, "Serving; all 3 voters are up");
}

#[test]
fn a_learner_neither_adds_nor_takes_tolerance() {
    let mut cluster = voters(4).without(4);
    cluster.member(4).role = MemberRole::Learner;
    cluster.says(Serving, "Serving; all 3 voters are up");
    let mut cluster = voters(4).without(3);
    cluster.member(4).role = MemberRole::Joining;
    cluster.says(Degraded, ONE_MORE);
}

#[test]
fn a_leader_does_not_prove_that_writes_work() {
    let refused = "Serving reads and deletes; puts can fail for lack of space";
    voters(3).reporting(2, Kind::NoSpace).seen_by(2).says(Limited, refused);
    let full = || voters(3).without(3).listing(2, Kind::DiskFull);
    full().says(Limited, "Not serving writes; too few voters have disk space");
    full().reporting(1, Kind::TermAwaitsSpace).says(NotServing, "Not serving; the new leader waits for disk space");
    let stalled = "Not serving writes; the log is stalled";
    voters(3).listing(1, Kind::LogStalled).seen_by(2).says(Limited, stalled);
    voters(3).listing(1, Kind::DiskStalled).listing(2, Kind::MemberStalled).says(Limited, stalled);
    voters(3).reporting(1, Kind::EntryLost).says(NotServing, "Not serving; no node has an intact log");
    let only_root = "Not serving all users; a node admits only root until authentication is on";
    voters(1).reporting(1, Kind::AuthenticationPending).says(Limited, only_root);
}

#[test]
fn an_outage_is_claimed_only_for_the_nodes_that_have_answered() {
    voters(3).leaderless().says(NotServing, "Not serving; the cluster has no leader");
    voters(3).leaderless().seen_by(3).says(NotServing, "Not serving at node 3; it reaches no leader");
    let alone = || voters(3).without(2).without(3);
    alone().says(NotServing, "Not serving at node 1; it reaches only 1 of 3 voters");
    alone().leaderless().says(NotServing, "Not serving at node 1; it reaches only 1 of 3 voters");
    let minority = voters(5).without(3).without(4).without(5).leaderless();
    minority.says(NotServing, "Not serving at nodes 1 and 2; they reach only 2 of 5 voters");
    voters(1).reporting(1, Kind::WrongCluster).says(NotServing, "Not serving at node 1; it reaches no leader");
}

#[test]
fn the_line_admits_what_the_answers_do_not_show() {
    voters(1).without(1).leaderless().says(Unknown, "Unknown whether clients are served; no node has sent its status");
    let restricted = "Serving reads; one more failure stops the cluster (checking writes needs the role monitor)";
    Cluster { may_monitor: false, ..voters(3).without(3) }.says(Degraded, restricted);
    let mut mixed = voters(2);
    mixed.nodes[0].0.cluster = "raftkv (01)".into();
    mixed.nodes[1].0.cluster = "raftkv (02)".into();
    mixed.says(Unknown, "Unknown whether clients are served; the nodes belong to different clusters");
}

#[test]
fn older_nodes_get_a_line_without_their_codes_and_lists() {
    let mut older = voters(3).without(3);
    older.nodes.iter_mut().for_each(|(_, stored)| *stored = None);
    older.member(3).problem_code.clear();
    older.says(Degraded, ONE_MORE);
    older.members = None;
    older.says(Degraded, ONE_MORE);
    older.nodes[0].0.problems.push("its disk is full".into());
    older.says(Unknown, "The cluster has a leader, but its problems may affect clients");
    older.seen_by(2).says(Serving, "Serving; the cluster has a leader");
}

#[test]
fn a_leader_s_early_status_does_not_outweigh_the_silence_of_its_followers() {
    let cluster = voters(3);
    let (leader, stored) = &cluster.nodes[0];
    let storage = StorageAnswer::Report(stored.as_ref().unwrap());
    let mut nodes = vec![AskedNode { id: Some(id(1)), address: "h:1", status: Ok(leader), storage }];
    nodes.extend([2, 3].map(|number| AskedNode {
        id: Some(id(number)),
        address: "h:1",
        status: Err("no answer in time".into()),
        storage: StorageAnswer::Unavailable,
    }));
    let headline = Headline::from_answers(&Answers { nodes, leader: Some(id(1)), members: None });
    assert_eq!(headline, Headline::new(NotServing, "Not serving at node 1; it reaches only 1 of 3 voters"));
}
