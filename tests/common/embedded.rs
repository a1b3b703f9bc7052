//! Embedded nodes for tests. Each has a simulated disk that can lose unsynced data, fail or fill up on demand.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv::api::Status;
use raftkv::base::NodeId;
use raftkv::disk::MemoryDisk;
use raftkv::node::embedded::Storage;
use raftkv::node::settings::Tuning;
use raftkv::node::{EmbeddedCluster, EmbeddedSettings};

use super::{WAIT_MAX, diagnosis, eventually, id};

pub struct Embedded {
    pub cluster: EmbeddedCluster,
    pub disks: BTreeMap<NodeId, MemoryDisk>,
}

impl Embedded {
    /// Starts three nodes, which have not elected a leader yet.
    pub fn start(tuning: Tuning, seed: u64) -> Embedded {
        Embedded::start_nodes(3, tuning, seed)
    }

    pub fn start_nodes(nodes: u32, tuning: Tuning, seed: u64) -> Embedded {
        let disks: BTreeMap<NodeId, MemoryDisk> = (1..=nodes).map(|number| (id(number), MemoryDisk::new())).collect();
        let shared = disks.clone();
        let storage = Storage::Disks(Arc::new(move |id| shared[&id].attach()));
        let cluster = EmbeddedCluster::start(EmbeddedSettings { nodes, storage, tuning, seed }).unwrap();
        Embedded { cluster, disks }
    }

    pub fn leader(&self) -> NodeId {
        self.cluster.wait_for_leader(WAIT_MAX).expect("a leader")
    }

    /// The leader, and a node that does not lead.
    pub fn leader_and_follower(&self) -> (NodeId, NodeId) {
        let leader = self.leader();
        let follower = self.cluster.ids().into_iter().find(|id| *id != leader);
        (leader, follower.expect("one of three leads"))
    }

    pub fn status(&self, id: NodeId) -> Status {
        self.cluster.status(id, WAIT_MAX).expect("the node answers")
    }

    /// Waits until `reached` is true for the status of node `id`, and returns that status. `what` names the expected
    /// state in the error message, as a noun.
    pub fn await_status(&self, id: NodeId, what: &str, reached: impl Fn(&Status) -> bool) -> Status {
        eventually(&format!("node {id} reaches the expected state, {what}"), || {
            let status = self.status(id);
            if reached(&status) {
                return Ok(status);
            }
            self.assert_all_run();
            Err(Box::new(status))
        })
    }

    /// Panics if a node has ended by itself. Call it before a test kills a node, and at the end of the test.
    pub fn assert_all_run(&self) {
        for id in self.cluster.ids() {
            assert_eq!(self.cluster.ended(id), None, "node {id} has ended");
        }
    }

    /// These nodes lose power at the same moment. Their disks keep only synced data.
    pub fn lose_power(&mut self, nodes: &[NodeId]) {
        nodes.iter().for_each(|id| self.disks[id].crash());
        nodes.iter().for_each(|id| self.cluster.kill(*id));
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for id in self.cluster.ids() {
                let status = self.cluster.status(id, Duration::from_secs(2));
                diagnosis::print_status(id, status.ok_or("it has ended, or does not answer".to_string()));
            }
            diagnosis::print_load();
        }
    }
}

/// Whether one of the problems in `status` contains `what`.
pub fn says(status: &Status, what: &str) -> bool {
    status.problems.iter().any(|problem| problem.contains(what))
}
