//! Embedded nodes whose disks are full, and whose keys are then deleted. They free their disks without a command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftkv::api::{Error, ErrorCode};
use raftkv::base::NodeId;
use raftkv::base::limits::SEGMENTS_READY;
use raftkv::disk::MemoryDisk;
use raftkv::node::embedded::Storage;
use raftkv::node::settings::{MoreSettings, Tuning};
use raftkv::node::{EmbeddedClient, EmbeddedCluster, EmbeddedSettings};

use crate::common::embedded::{Embedded, says};
use crate::common::{WAIT_MAX, eventually, id};

const MIB: u64 = 1024 * 1024;
const VALUE_BYTES: usize = 256 * 1024;
/// The values that a segment holds.
const SEGMENT_VALUES: usize = 15;
/// Less than a new segment needs.
const SHORT_BYTES: u64 = 19 * MIB;
const UNSAVED: &str = "a restart would lose the past revisions";

struct Rig {
    nodes: Embedded,
    /// The keys `k0`, `k1` and so on were put.
    keys: usize,
}

impl Rig {
    /// The nodes take no snapshots for a grown log. They hold this many values.
    fn with_keys(nodes: u32, keys: usize) -> Rig {
        let tuning = Tuning {
            segment_bytes: 4 * MIB,
            scrub_interval: None,
            // A busy machine must not cause an election here.
            election_timeout_min: Duration::from_secs(1),
            election_timeout_max: Duration::from_secs(2),
            ..Tuning::default()
        };
        let disks: BTreeMap<NodeId, MemoryDisk> = (1..=nodes).map(|number| (id(number), MemoryDisk::new())).collect();
        // On a larger disk, a short log would keep only one segment ready.
        disks.values().for_each(|disk| disk.set_capacity(512 * MIB));
        let shared = disks.clone();
        let storage = Storage::Disks(Arc::new(move |id| shared[&id].attach()));
        let mut more = MoreSettings::default();
        more.snapshot_log_bytes_min = Some(1024 * 1024 * MIB);
        let cluster = EmbeddedCluster::start_with(EmbeddedSettings { nodes, storage, tuning, seed: 7 }, &more).unwrap();
        let mut rig = Rig { nodes: Embedded { cluster, disks }, keys: 0 };
        (0..keys).for_each(|_| rig.put().unwrap());
        let segments = keys.div_ceil(SEGMENT_VALUES) + SEGMENTS_READY;
        for node in rig.nodes.cluster.ids() {
            rig.wait_until("the segments are ready", || rig.count_files(node, ".seg") == segments);
        }
        rig
    }

    /// Asks the leader until it accepts the request, or refuses it for lack of space.
    fn ask<T>(&self, mut what: impl FnMut(&mut EmbeddedClient) -> Result<T, Error>) -> Result<T, Error> {
        eventually("the request is accepted, or refused for lack of space", || {
            match what(&mut self.nodes.cluster.client(self.nodes.leader())) {
                Err(error) if error.code != ErrorCode::NoSpace => Err(error),
                answer => Ok(answer),
            }
        })
    }

    /// The values don't shrink in the history.
    fn put(&mut self) -> Result<(), Error> {
        let mut random = raftkv::base::Random::new(self.keys as u64);
        let value: Vec<u8> = (0..VALUE_BYTES / 8).flat_map(|_| random.below(u64::MAX).to_le_bytes()).collect();
        self.ask(|client| client.put(format!("k{}", self.keys), value.clone()))?;
        self.keys += 1;
        Ok(())
    }

    /// Another program leaves `free_bytes` on the disk of the node.
    fn fill(&self, node: NodeId, free_bytes: u64) {
        let disk = &self.nodes.disks[&node];
        disk.set_capacity(disk.used_bytes() + free_bytes);
    }

    fn put_until_refused(&mut self) {
        assert!((0..200).any(|_| self.put().is_err()));
    }

    /// One request deletes all keys but `k0`.
    fn delete_keys(&self) {
        let deletes = (1..self.keys).map(|key| raftkv::api::Operation::Delete { key: format!("k{key}").into() });
        let request = raftkv::api::Request::Writes(deletes.collect());
        self.ask(|client| client.ask(request.clone(), true)).expect("deletes have a reserve");
    }

    fn wait_until(&self, what: &str, mut is_reached: impl FnMut() -> bool) {
        eventually(what, || {
            self.nodes.assert_all_run();
            is_reached()
        });
    }

    /// Puts pass, and every node has the remaining keys, also after a loss of power.
    fn assert_recovery(&mut self) {
        self.wait_until("a put passes", || self.ask(|client| client.put("after", "1")).is_ok());
        let all = self.nodes.cluster.ids();
        for restarts in [false, true] {
            if restarts {
                self.nodes.lose_power(&all);
                all.iter().for_each(|id| self.nodes.cluster.restart(*id).unwrap());
            }
            assert_eq!(self.ask(|client| client.get("k0")).unwrap().unwrap().value.len(), VALUE_BYTES);
            for id in &all {
                self.wait_until("the node has space and both keys", || {
                    let status = self.nodes.status(*id);
                    status.keys == 2 && !says(&status, "its disk is")
                });
            }
        }
    }

    fn count_files(&self, node: NodeId, ending: &str) -> usize {
        self.nodes.disks[&node].files().iter().filter(|name| name.ends_with(ending)).count()
    }
}

#[test]
fn three_full_disks_free_themselves_after_deletes() {
    let mut rig = Rig::with_keys(3, 4);
    rig.nodes.cluster.ids().into_iter().for_each(|node| rig.fill(node, SHORT_BYTES));
    rig.put_until_refused();
    rig.delete_keys();
    rig.assert_recovery();
}

#[test]
fn a_history_without_space_is_shown_and_is_written_when_there_is_space() {
    let (mut rig, node) = (Rig::with_keys(1, 24), id(1));
    rig.fill(node, SHORT_BYTES);
    rig.put_until_refused();
    assert_eq!(rig.count_files(node, ".snap"), 0, "a snapshot would gain nothing");
    let before_deletes = rig.nodes.status(node).revision;
    rig.delete_keys();
    rig.wait_until("the status warns", || says(&rig.nodes.status(node), UNSAVED));
    rig.wait_until("a put passes", || rig.ask(|client| client.put("after", "1")).is_ok());
    rig.wait_until("the second snapshot follows", || rig.count_files(node, ".snap") == 2);
    assert!(says(&rig.nodes.status(node), UNSAVED));

    rig.nodes.disks[&node].set_capacity(u64::MAX);
    rig.wait_until("the warning ends", || rig.nodes.status(node).problems.is_empty());
    rig.assert_recovery();
    assert!(rig.ask(|client| client.get_at("k1", before_deletes)).unwrap().is_some());
}

/// With a snapshot, the node deletes the log before it. Without one, it deletes a prepared segment.
#[test]
fn a_disk_without_a_free_byte_frees_itself() {
    for has_snapshot in [true, false] {
        let (mut rig, node) = (Rig::with_keys(1, if has_snapshot { 48 } else { 88 }), id(1));
        if has_snapshot {
            rig.nodes.cluster.snapshot(node, WAIT_MAX).unwrap();
        }
        rig.fill(node, 0);
        rig.put_until_refused();
        rig.delete_keys();
        rig.assert_recovery();
    }
}

#[test]
fn a_node_that_restarts_with_an_exhausted_reserve_applies_its_deletes_and_frees_its_disk() {
    let (mut rig, node) = (Rig::with_keys(1, 4), id(1));
    rig.fill(node, 0);
    rig.put_until_refused();
    rig.delete_keys();
    assert!((0..20_000).any(|_| rig.ask(|client| client.delete("absent")).is_err()), "the reserve is used up");
    rig.wait_until("the status names the way out", || says(&rig.nodes.status(node), "free that much space"));
    rig.nodes.lose_power(&[node]);
    rig.fill(node, SHORT_BYTES);
    rig.nodes.cluster.restart(node).unwrap();
    rig.assert_recovery();
}

/// The deleted values stay in the history, which is too large for the follower's disk.
#[test]
fn a_full_follower_that_has_missed_the_deletes_fetches_the_smaller_state() {
    let mut rig = Rig::with_keys(3, 4);
    let (_, follower) = rig.nodes.leader_and_follower();
    rig.fill(follower, SHORT_BYTES);
    (0..88).for_each(|_| rig.put().unwrap());
    rig.wait_until("the follower is full", || says(&rig.nodes.status(follower), "its disk is full"));
    rig.delete_keys();
    rig.assert_recovery();
}
