use raftkv_api::PeerStatus;
use raftkv_base::{Role, Term};
use serde_json::json;

use super::*;
use crate::testing::{id, status};

fn ids(numbers: &[u32]) -> Vec<NodeId> {
    numbers.iter().copied().map(id).collect()
}

/// A cluster whose running nodes have just restarted, and are all connected.
struct Cluster(Vec<(Status, Option<QuorumFacts>)>);

impl Cluster {
    /// The last entry of each member, as term and index. `None`: it does not run. The first members are the `voters`.
    fn new(voters: u32, logs: &[Option<(u64, u64)>]) -> Cluster {
        let members = || (1..).zip(logs);
        let node = |(own, log): (u32, &Option<(u64, u64)>)| {
            let (term, last) = (*log)?;
            let peer = |(other, log): (u32, &Option<_>)| PeerStatus {
                id: id(other),
                address: format!("h:{other}").into(),
                down_because: if log.is_some() { "" } else { "refused" }.to_string(),
                matched: None,
                counted: true,
            };
            let status = Status {
                cluster: format!("test {}", if last > 0 { "7" } else { Status::UNFORMED }),
                term: Term(term),
                last: LogIndex(last),
                peers: members().filter(|(other, _)| *other != own).map(peer).collect(),
                ..status(own)
            };
            let mut facts = QuorumFacts::default();
            facts.last_term = Term(term);
            facts.voters = (1..=voters).map(id).collect();
            facts.directory = Some(InstanceId(own.into()));
            facts.member_directories = members().map(|(member, _)| (id(member), InstanceId(member.into()))).collect();
            Some((status, Some(facts)))
        };
        Cluster(members().filter_map(node).collect())
    }

    fn of_older_version(mut self) -> Cluster {
        self.0.iter_mut().for_each(|(_, facts)| *facts = None);
        self
    }

    fn cut(mut self, from: u32, to: u32) -> Cluster {
        let (status, _) = self.0.iter_mut().find(|(status, _)| status.id == id(from)).unwrap();
        status.peers.iter_mut().find(|peer| peer.id == id(to)).unwrap().down_because = "no route".to_string();
        self
    }

    /// The log of the first running node names another directory for `member`.
    fn with_successor_of(mut self, member: u32) -> Cluster {
        self.0[0].1.as_mut().unwrap().member_directories.insert(id(member), SUCCESSOR);
        self
    }

    fn answers(&self) -> Vec<NodeAnswer> {
        let answer = |(status, facts): &(Status, Option<QuorumFacts>)| NodeAnswer::Status {
            status: Box::new(status.clone()),
            facts: facts.clone(),
            address: Some(format!("h:{}", status.id.get() % 100)),
        };
        self.0.iter().map(answer).collect()
    }

    fn step(&self) -> NextStep {
        NextStep::choose(&self.answers()).unwrap()
    }

    fn action_and_nodes(&self) -> serde_json::Value {
        let (action, nodes) = self.step().action();
        json!([action, Vec::from_iter(nodes.into_iter().map(NodeId::get))])
    }
}

const DATA: Option<(u64, u64)> = Some((1, 9));
const EMPTY: Option<(u64, u64)> = Some((0, 0));
const DOWN: Option<(u64, u64)> = None;
const NEWER: Option<(u64, u64)> = Some((1, 20));
const SUCCESSOR: InstanceId = InstanceId(0xabc);

#[test]
fn missing_nodes_are_named_and_come_before_a_recovery() {
    for (logs, missing) in [
        (&[DATA, DOWN, DOWN][..], json!([2, 3])),
        (&[DATA, EMPTY, DOWN], json!([3])),
        (&[EMPTY, EMPTY, DOWN], json!([3])),
        // No quorum is left, but node 5 may have newer data than node 1.
        (&[DATA, EMPTY, EMPTY, EMPTY, DOWN], json!([5])),
    ] {
        let cluster = || Cluster::new(logs.len() as u32, logs);
        for cluster in [cluster(), cluster().of_older_version()] {
            assert_eq!(cluster.action_and_nodes(), json!(["start", missing]), "{logs:?}");
            assert!(!cluster.step().to_string().contains("raftkv recover"));
        }
    }
}

#[test]
fn running_nodes_without_a_connected_quorum_point_to_the_network() {
    let pairs = vec![(id(1), id(2))];
    assert_eq!(Cluster::new(3, &[DATA, DATA, DOWN]).cut(2, 1).step(), NextStep::CheckNetwork { pairs: pairs.clone() });
    assert_eq!(Cluster::new(3, &[DATA, DATA, EMPTY]).cut(1, 2).step(), NextStep::CheckNetwork { pairs: pairs.clone() });
    assert_eq!(Cluster::new(3, &[EMPTY; 3]).cut(1, 2).step(), NextStep::CheckNetwork { pairs });
    assert_eq!(Cluster::new(3, &[DATA; 3]).cut(1, 2).step(), NextStep::AwaitElection);
    assert_eq!(Cluster::new(3, &[EMPTY; 3]).step(), NextStep::AwaitFormation);
}

#[test]
fn too_many_empty_voters_lead_to_a_recovery_of_the_highest_term() {
    let said = Cluster::new(3, &[EMPTY, EMPTY, DATA]).of_older_version().step().to_string();
    assert!(said.contains("go to node 3 (h:3)") && said.contains("raftkv recover --new-cluster"), "{said}");
    assert_eq!(Cluster::new(2, &[EMPTY, DATA]).action_and_nodes(), json!(["recover", [2]]));
    let mut cluster = Cluster::new(5, &[Some((1, 90)), Some((2, 9)), EMPTY, EMPTY, EMPTY]);
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [2]]));
    cluster.0[1].1.as_mut().unwrap().runs_as_etcd = true;
    assert!(cluster.step().to_string().contains("--force-new-cluster"));
    let older = cluster.of_older_version();
    assert_eq!(older.action_and_nodes(), json!(["recover", [1, 2]]));
    assert!(older.step().to_string().contains("raftkv inspect"));
}

#[test]
fn an_empty_node_with_another_id_at_the_address_of_a_voter_counts_as_that_voter() {
    let mut cluster = Cluster::new(3, &[EMPTY, EMPTY, DATA]).cut(3, 1).cut(3, 2);
    cluster.0[0].0.id = id(101);
    cluster.0[1].0.id = id(102);
    assert!(matches!(cluster.step(), NextStep::Recover { lost, .. } if lost == ids(&[101, 102])));
}

#[test]
fn learners_count_in_no_quorum_and_outgoing_voters_do() {
    assert_eq!(Cluster::new(3, &[DATA, DATA, EMPTY, EMPTY, EMPTY]).step(), NextStep::AwaitElection);
    let older = Cluster::new(3, &[DATA, DATA, EMPTY, EMPTY, EMPTY]).of_older_version().cut(1, 2);
    assert_eq!(older.action_and_nodes(), json!(["check_network", [1, 2]]));
    assert_eq!(Cluster::new(3, &[DATA, EMPTY, EMPTY, Some((1, 10)), DATA]).action_and_nodes(), json!(["recover", [4]]));
    let mut joint = Cluster::new(2, &[DATA, DATA, DOWN]);
    joint.0[0].1.as_mut().unwrap().outgoing_voters = ids(&[1, 3]);
    assert_eq!(joint.action_and_nodes(), json!(["start", [3]]));
}

#[test]
fn a_rejoining_voter_counts_in_no_quorum_of_the_outgoing_voters() {
    let mut cluster = Cluster::new(3, &[DATA, EMPTY, DATA]);
    assert_eq!(cluster.step(), NextStep::AwaitElection);
    let facts = cluster.0[0].1.as_mut().unwrap();
    facts.outgoing_voters = ids(&[1, 2, 3]);
    facts.rejoining_voters = ids(&[3]);
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [1]]));
}

#[test]
fn a_node_that_runs_without_a_status_prevents_the_advice_to_recover() {
    let mut answers = Cluster::new(3, &[DATA, EMPTY, DATA]).answers();
    answers.pop();
    let expected = Some(NextStep::CheckNodes { nodes: ids(&[3]), lost: ids(&[2]) });
    assert_eq!(NextStep::choose(&answers), expected);
    answers.push(NodeAnswer::Refusal(id(3)));
    assert_eq!(NextStep::choose(&answers), expected);
    assert_eq!(NextStep::choose(&[NodeAnswer::Refusal(id(3))]), None);
}

#[test]
fn an_uncounted_node_has_no_vote_and_only_its_data_of_this_cluster_can_be_the_newest() {
    let mut cluster = Cluster::new(3, &[Some((1, 10)), EMPTY, DATA]);
    cluster.0[0].0.role = Role::Uncounted;
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [1]]));
    cluster.0[0].0.cluster = "test 8".to_string();
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [3]]));
    cluster.0[0].0.role = Role::Follower;
    assert_eq!(cluster.step(), NextStep::SeparateClusters);
}

#[test]
fn a_learner_without_a_status_comes_before_a_recovery_but_delays_no_election() {
    assert_eq!(Cluster::new(3, &[EMPTY, EMPTY, DATA, DOWN]).action_and_nodes(), json!(["start", [4]]));
    assert_eq!(Cluster::new(3, &[EMPTY, DATA, DATA, DOWN]).step(), NextStep::AwaitElection);
    let mut cluster = Cluster::new(3, &[EMPTY, EMPTY, DATA, EMPTY]);
    cluster.0[3].0.id = id(104);
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [3]]));
    cluster.0.pop();
    assert_eq!(cluster.action_and_nodes(), json!(["check_nodes", [4]]));
}

#[test]
fn a_replaced_directory_does_not_count_and_its_successor_comes_before_a_recovery() {
    for second in [EMPTY, DOWN] {
        for role in [Role::Follower, Role::Uncounted] {
            let mut cluster = Cluster::new(3, &[NEWER, second, DATA]).with_successor_of(3);
            cluster.0.last_mut().unwrap().0.role = role;
            assert_eq!(cluster.action_and_nodes(), json!(["change_directory", [3]]));
            let said = cluster.step().to_string();
            assert!(said.contains(&format!("node 3 with data directory {SUCCESSOR}")), "{said}");
            assert_eq!(said.contains("start node 2"), second == DOWN, "{said}");
        }
    }
    assert_eq!(Cluster::new(3, &[NEWER, DATA, DATA]).with_successor_of(3).step(), NextStep::AwaitElection);
    let learner = Cluster::new(3, &[NEWER, EMPTY, EMPTY, DATA]).with_successor_of(4);
    assert_eq!(learner.action_and_nodes(), json!(["change_directory", [4]]));
}

#[test]
fn a_directory_that_was_never_a_member_s_has_no_successor() {
    let mut cluster = Cluster::new(3, &[NEWER, EMPTY, DATA]);
    cluster.0[2].0.role = Role::Uncounted;
    cluster.0[2].1.as_mut().unwrap().directory = Some(InstanceId(33));
    assert_eq!(cluster.action_and_nodes(), json!(["recover", [1]]));
}

#[test]
fn the_operator_chooses_between_two_histories_whichever_log_is_newer() {
    let mut cluster = Cluster::new(3, &[Some((5, 40)), Some((2, 9)), Some((2, 9))]);
    for (status, facts) in &mut cluster.0[1..] {
        status.role = Role::Uncounted;
        facts.as_mut().unwrap().has_history_conflict = true;
    }
    assert_eq!(cluster.step().action(), ("choose_history", ids(&[2, 3])));
}
