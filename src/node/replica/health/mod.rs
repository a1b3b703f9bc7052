//! The problems of this node and their solutions. The status and the operator's log use these sentences.
//!
//! | file | content |
//! |---|---|
//! | `problems` | the problems that the Raft state shows |
//! | `refusal_report` | the refusals at this node's limits |
//! | `observer` | the events of the cluster, for the live page |
//! | `draining` | when a node that can't serve closes the connections of its clients |
//! | `quorum_contact` | whether this node still hears a quorum |

mod draining;
mod observer;
pub(crate) mod problems;
mod quorum_contact;
mod refusal_report;

use std::collections::BTreeMap;

use raftkv_api::{PeerStatus, ScrubStatus, Status};
use raftkv_base::limits::RIVAL_MEMORY;
use raftkv_base::{Moment, NodeId, OptionNames, Worded};
use raftkv_interthread::events::ToNet;

use crate::access::AccessControl;
use crate::cluster::ClusterState;
use crate::cluster::availability::why_term_uncommitted;
use crate::effects::Effects;
use crate::health::draining::update_drain_cause;
use crate::health::observer::ClusterObserver;
use crate::health::problems::{
    data_loss_problem, describe_silence, disk_space_problem, is_intact, log_problems, uncounted_problem,
};
use crate::health::refusal_report::RefusalReport;
use crate::state_machine::{StateMachine, StateSummary};
use crate::writes::budget::DataBudget;

/// Keeps the problems that other threads have reported.
#[derive(Debug)]
pub struct NodeHealth {
    scrub: ScrubStatus,
    /// Damage in this node's log that no other node's copy can repair.
    beyond_repair: Option<String>,
    /// A damaged snapshot has no replacement yet.
    snapshot_is_damaged: bool,
    /// Why the disk has refused the last snapshot.
    snapshot_refused: Option<String>,
    /// The node ids under which two processes run, each with the time and text of the last report. The net thread
    /// repeats a report while both processes are alive.
    duplicate_ids: BTreeMap<NodeId, (Moment, String)>,
    refusal_report: RefusalReport,
    observer: ClusterObserver,
    /// The time of the last [`ToNet::DrainClients`].
    drained_at: Moment,
}

impl NodeHealth {
    pub fn new(now: Moment) -> NodeHealth {
        NodeHealth {
            scrub: ScrubStatus::default(),
            beyond_repair: None,
            snapshot_is_damaged: false,
            snapshot_refused: None,
            duplicate_ids: BTreeMap::new(),
            refusal_report: RefusalReport::default(),
            observer: ClusterObserver::default(),
            drained_at: now,
        }
    }

    pub fn on_scrubbed(&mut self, status: ScrubStatus, beyond_repair: Option<String>) {
        self.scrub = status;
        self.beyond_repair = beyond_repair;
    }

    pub fn on_snapshot_damaged(&mut self, is_damaged: bool) {
        self.snapshot_is_damaged = is_damaged;
    }

    pub fn on_snapshot_refused(&mut self, why: Option<String>) {
        self.snapshot_refused = why;
    }

    pub fn on_duplicate_id(&mut self, now: Moment, node: NodeId, text: String) {
        self.duplicate_ids.insert(node, (now, text));
    }

    pub fn observer(&mut self) -> &mut ClusterObserver {
        &mut self.observer
    }

    pub fn warn_of_refusals(&mut self, state: &StateMachine, now: Moment) {
        self.refusal_report.warn(now, &state.shared().refusals, state.shared().option_names);
    }

    pub fn maybe_drain_clients(
        &mut self,
        cluster: &ClusterState,
        state: &StateMachine,
        now: Moment,
        effects: &mut Effects,
    ) {
        if let Some((cause, interval)) = update_drain_cause(cluster, state, now)
            && now.since(self.drained_at) >= interval
        {
            self.drained_at = now;
            effects.net.push(ToNet::DrainClients(cause));
        }
    }

    /// Whether this node knows no problem: not with its own disk and state, not with the free space and state of other
    /// nodes, and not with its election.
    pub fn is_healthy(&self, cluster: &ClusterState, budget: &DataBudget) -> bool {
        is_intact(cluster)
            && cluster.raft().short_of_space().next().is_none()
            && budget.has_memory()
            && cluster.raft().elected_past().is_empty()
            && cluster.raft().went_back().next().is_none()
            && !self.snapshot_is_damaged
            && self.snapshot_refused.is_none()
    }

    /// The problems of this node's disk, state and membership, with their solutions.
    pub fn problems(
        &self,
        cluster: &ClusterState,
        budget: &DataBudget,
        access: &AccessControl,
        now: Moment,
        names: OptionNames,
    ) -> Vec<String> {
        let mut problems = log_problems(cluster);
        problems.extend(cluster.wrong_cluster().map(|wrong| wrong.worded(names)));
        problems.extend(data_loss_problem(cluster));
        problems.extend(access.problems(names));
        problems.extend(self.beyond_repair.iter().map(|what| {
            format!(
                "its log is damaged beyond repair, {what}: it works until it stops, but may not start again, so keep it \
                 running, and save the data with raftkv backup"
            )
        }));
        let refused = self.snapshot_refused.iter();
        problems.extend(refused.map(|why| format!("it can't write a snapshot, so its log grows: {why}")));
        if self.snapshot_is_damaged {
            problems.push(
                "a snapshot on its disk is damaged, or its history: the node replaces it by a new one, at the latest 30 s after the next \
                 write, if the disk has room"
                    .to_string(),
            );
        }
        problems.extend(uncounted_problem(cluster, names));
        let is_recent = |(at, _): &&(Moment, String)| now.since(*at) < RIVAL_MEMORY;
        problems.extend(self.duplicate_ids.values().filter(is_recent).map(|(_, text)| text.clone()));
        problems.extend(cluster.raft().short_of_space().map(|(node, space)| disk_space_problem(cluster, node, space)));
        problems.extend(budget.memory_problems(cluster, now));
        problems.extend(why_term_uncommitted(cluster, now));
        problems.extend(cluster.raft().went_back().map(|node| {
            format!(
                "node {node} had lost log entries that it had acknowledged, and got them again from this node: it was \
                 probably started on an older copy of its data directory, which can cost acknowledged writes; keep only \
                 its latest directory"
            )
        }));
        if let Some(index) = cluster.raft().diverged() {
            problems.push(format!(
                "its state differs from the majority's after log entry {index}, so it can't lead; it gets the data from \
                 another node, or from its disk after a restart (run the same version on all nodes, and test this \
                 machine's memory)"
            ));
        }
        for (node, index) in cluster.raft().differing().iter().filter(|(node, _)| **node != cluster.id()) {
            problems.push(format!("the state of node {node} differs from the majority's after log entry {index}"));
        }
        problems
    }

    /// Adds the problems that only the status shows to `problems`.
    pub fn status(
        &self,
        cluster: &ClusterState,
        state: &StateMachine,
        now: Moment,
        label: String,
        mut problems: Vec<String>,
    ) -> Status {
        problems.extend(cluster.silent_peers(now).map(|(peer, address)| describe_silence(peer, address)));
        problems.extend(self.refusal_report.problems(now, &state.shared().refusals));
        let view = cluster.raft().view();
        let progress = cluster.raft().progress();
        let peers = cluster.peers().iter().map(|(id, peer)| {
            let progress = progress.get(id);
            let silent =
                cluster.silence_of(*id, now).map(|silence| format!("silent for {:.1} s", silence.as_secs_f64()));
            PeerStatus {
                id: *id,
                address: peer.address().clone(),
                down_because: silent.unwrap_or_else(|| peer.missing_because().to_string()),
                matched: progress.map(|progress| progress.matched),
                counted: progress.is_none_or(|progress| progress.counted),
            }
        });
        let StateSummary { revision, keys, digest } = state.summary();
        Status {
            id: cluster.id(),
            cluster: label,
            role: view.role,
            term: view.term,
            leader: cluster.leader(),
            commit: view.commit,
            applied: state.applied(),
            last: view.last,
            revision,
            keys,
            digest,
            peers: peers.collect(),
            problems,
            scrub: self.scrub,
            version: raftkv_base::VERSION.to_string(),
            uptime: cluster.uptime(now),
            holds_lease: now < state.shared().served.until(),
        }
    }
}
