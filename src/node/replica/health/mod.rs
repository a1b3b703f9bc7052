//! The health of this node. `control_flow::health` collects the problems of all components, and the crate `health` words them.
//!
//! | file | content |
//! |---|---|
//! | `problems` | the problems that the Raft state shows |
//! | `stalls` | whether the pending log entries make progress |
//! | `refusal_report` | the refusals at this node's limits |
//! | `observer` | the events of the cluster, for the live page |
//! | `draining` | when a node that can't serve closes the connections of its clients |
//! | `quorum_contact` | whether this node still hears a quorum |

mod draining;
mod observer;
pub(crate) mod problems;
mod quorum_contact;
mod refusal_report;
mod stalls;

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{PeerStatus, ScrubStatus, Status};
use raftkv_base::limits::RIVAL_MEMORY;
use raftkv_base::{Moment, NodeId};
use raftkv_health::{Problem, status_sentences};
use raftkv_interthread::events::ToNet;

use crate::context::TurnContext;
use crate::effects::Effects;
use crate::health::draining::update_drain_cause;
use crate::health::observer::ClusterObserver;
use crate::health::refusal_report::RefusalReport;
use crate::health::stalls::StallDetector;
use crate::state_machine::StateSummary;

/// A node without a memory limit samples its disk only with each new segment. An old sample must not keep a problem alive.
const DISK_SAMPLE_LIFETIME: Duration = Duration::from_secs(5);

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
    /// The time of the last sample of the disk, and its free bytes.
    disk_sample: Option<(Moment, u64)>,
    /// The node ids under which two processes run, each with the time and text of the last report. The net thread
    /// repeats a report while both processes are alive.
    duplicate_ids: BTreeMap<NodeId, (Moment, String)>,
    refusal_report: RefusalReport,
    observer: ClusterObserver,
    stall_detector: StallDetector,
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
            disk_sample: None,
            duplicate_ids: BTreeMap::new(),
            refusal_report: RefusalReport::default(),
            observer: ClusterObserver::default(),
            stall_detector: StallDetector::default(),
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

    pub fn on_disk_free(&mut self, now: Moment, free_bytes: u64) {
        self.disk_sample = Some((now, free_bytes));
    }

    pub fn on_duplicate_id(&mut self, now: Moment, node: NodeId, text: String) {
        self.duplicate_ids.insert(node, (now, text));
    }

    pub fn observer(&mut self) -> &mut ClusterObserver {
        &mut self.observer
    }

    pub fn track_refusals(&mut self, turn: &TurnContext) {
        self.refusal_report.tick(turn.now, &turn.state.shared().refusals, turn.state.shared().option_names);
    }

    pub fn track_stalls(&mut self, turn: &mut TurnContext) {
        turn.cluster.set_stalls(self.stall_detector.tick(turn));
    }

    pub fn maybe_drain_clients(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if let Some((cause, interval)) = update_drain_cause(turn)
            && turn.now.since(self.drained_at) >= interval
        {
            self.drained_at = turn.now;
            effects.net.push(ToNet::DrainClients(cause));
        }
    }

    /// Adds the problems that other threads have reported.
    pub fn add_problems(&self, turn: &TurnContext, problems: &mut Vec<Problem>) {
        problems.extend(self.beyond_repair.clone().map(Problem::LogBeyondRepair));
        problems.extend(self.snapshot_refused.clone().map(Problem::SnapshotFailed));
        if self.snapshot_is_damaged {
            problems.push(Problem::SnapshotDamaged);
        }
        if let Some((sampled_at, free_bytes)) = self.disk_sample
            && turn.now.since(sampled_at) < DISK_SAMPLE_LIFETIME
            && !problems.iter().any(|problem| matches!(problem, Problem::OwnDiskShort { .. }))
        {
            problems.extend(Problem::from_disk_free(free_bytes));
        }
        for (&member, (reported_at, processes)) in &self.duplicate_ids {
            if turn.now.since(*reported_at) < RIVAL_MEMORY {
                problems.push(Problem::DuplicateId { member, processes: processes.clone() });
            }
        }
        self.refusal_report.add_problems(turn.now, &turn.state.shared().refusals, problems);
    }

    /// Whether the start or a scrub has found damage on the disk.
    pub fn has_found_damage(&self) -> bool {
        self.scrub.damaged > 0
    }

    pub fn status(&self, turn: &TurnContext, label: String, problems: &[Problem]) -> Status {
        let cluster = &turn.cluster;
        let view = cluster.raft().view();
        let progress = cluster.raft().progress();
        let peers = cluster.peers().iter().map(|(id, peer)| {
            let progress = progress.get(id);
            let silent =
                cluster.silence_of(*id, turn.now).map(|silence| format!("silent for {:.1} s", silence.as_secs_f64()));
            PeerStatus {
                id: *id,
                address: peer.address().clone(),
                down_because: silent.unwrap_or_else(|| peer.missing_because().to_string()),
                matched: progress.map(|progress| progress.matched),
                counted: progress.is_none_or(|progress| progress.counted),
            }
        });
        let StateSummary { revision, keys, digest } = turn.state.summary();
        Status {
            id: cluster.id(),
            cluster: label,
            role: view.role,
            term: view.term,
            leader: cluster.leader(),
            commit: view.commit,
            applied: turn.state.applied(),
            last: view.last,
            revision,
            keys,
            digest,
            peers: peers.collect(),
            problems: status_sentences(problems).collect(),
            scrub: self.scrub,
            version: raftkv_base::VERSION.to_string(),
            uptime: cluster.uptime(turn.now),
            holds_lease: turn.now < turn.state.shared().served.until(),
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_past("the last drain of the clients", self.drained_at);
        self.refusal_report.check_invariants();
        self.observer.check_invariants(turn);
        self.stall_detector.check_invariants();
    }
}
