//! The options with which the operator starts a node.

use raftkv_api::access::Secret;
use raftkv_api::release::UpgradeHold;
use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, PROMISE_MAX};
use raftkv_base::url::{Scheme, Url};
use raftkv_base::{ClusterId, MemberProfile, OptionNames};
use raftkv_disk::{DataDir, Pace};
use raftkv_interthread::audit::AuditScope;
use raftkv_replica::limits::REJOIN_SILENCE_MIN;
use raftkv_replica::{AccessSettings, MemberSettings, PEERS_AWAITED};
use raftkv_workers::assembly::{CoreSettings, ReplicaSettings, RequiredLogins};
use raftkv_workers::consensus::CompressionPolicy;
use raftkv_workers::host::memory_watch::MemoryWatch;

use crate::prelude::*;

pub fn url_of(address: &str) -> Url {
    format!("http://{address}").parse().expect("each address has a host and a port")
}

impl World {
    pub(super) fn memory_watch(&self, at: usize) -> MemoryWatch {
        MemoryWatch::tracking(self.nodes[at].memory.clone(), OptionNames::OF_NODE)
    }

    pub(super) fn hold_of(&self, at: usize, data_dir: &DataDir) -> Option<UpgradeHold> {
        self.nodes[at].program.hold.map(|hold| hold.on_directory(data_dir.format()))
    }

    /// `seed` differs at each start.
    pub(super) fn core_settings(
        &self,
        at: usize,
        data_dir: &DataDir,
        bootstrap: Members,
        memory_watch: MemoryWatch,
        seed: u64,
    ) -> CoreSettings {
        // Each incarnation of each node compresses its history at another pace.
        let mut pace = Random::new(seed);
        CoreSettings {
            replica: self.replica_settings(at, data_dir, bootstrap, seed),
            compression: CompressionPolicy {
                plain_age_s: pace.below(3),
                short_history_bytes: pace.below(2) * 32 * 1024,
                plain_tail_bytes: pace.below(3) * 2048,
                step_bytes: 1 + pace.below(8192) as usize,
            },
            is_volatile: false,
            scrub_interval: Some(self.plan.scrub_interval),
            snapshot_log_bytes_min: Some(self.plan.snapshots.log_bytes_min),
            pace: if self.plan.has_rests { Pace::WithRests } else { Pace::AtOnce },
            stages: None,
            slow_threshold: None,
            memory_watch,
            facts: Vec::new(),
        }
    }

    fn replica_settings(&self, at: usize, data_dir: &DataDir, bootstrap: Members, seed: u64) -> ReplicaSettings {
        let (plan, node) = (&self.plan, &self.nodes[at]);
        let priority = if plan.has_priorities { (seed % 3) as u32 } else { 0 };
        ReplicaSettings {
            raft: self.raft_config(node.id, data_dir.instance(), bootstrap, seed),
            level: node.program.level,
            hold: self.hold_of(at, data_dir),
            request_timeout: plan.request_timeout,
            wall_clock: |now| raftkv_clock::simulated::ZERO_MS_SINCE_1970 + now.0 / MILLI,
            data_bytes_max: Some(node.memory.limits().data_bytes),
            history: plan.histories[slot_of(node.id)],
            retention: plan.retention,
            begins_at_revision_one: plan.retention.is_some(),
            runs_scripts: true,
            member: plan.named[slot_of(node.id)].then(|| MemberSettings {
                profile: self.profile_of(slot_of(node.id)),
                peer_scheme: Scheme::Http,
                learners_max: CLUSTER_MEMBERS_MAX,
                protects_quorum: true,
            }),
            // A new node gets the id of a removed one.
            retires_ids: false,
            auto_rejoin: plan.rejoins.is_some(),
            rejoin_silence: plan.rejoins.map_or(REJOIN_SILENCE_MIN, |rejoins| Duration::from_nanos(rejoins.silence)),
            leader_priority: priority,
            peers_awaited: PEERS_AWAITED,
            access: AccessSettings {
                secret: Secret::new(seed.to_be_bytes()),
                rescue_password: None,
                certifies_peers: true,
                unverified_peers: Default::default(),
                certifies_users: false,
                audit: if plan.has(Feature::AuditLog) { AuditScope::AccessAndWrites } else { AuditScope::Nothing },
                audited_last: LogIndex::ZERO,
            },
            logins: RequiredLogins::Never,
        }
    }

    fn profile_of(&self, at: usize) -> MemberProfile {
        let node = &self.nodes[at];
        let client_urls = vec![url_of(&format!("clients:{}", node.id))];
        MemberProfile { name: format!("m{}", node.id), peer_urls: vec![url_of(&node.address())], client_urls }
    }

    /// The addresses of the other nodes in the options.
    pub fn peers_in_options(&self, at: usize) -> Vec<(NodeId, Arc<str>)> {
        let others = self.nodes[..self.plan.nodes].iter().filter(|other| other.id != self.nodes[at].id);
        let stays = self.plan.first_node_stays;
        others.map(|other| (other.id, if stays { other.addresses[0].clone() } else { other.address() })).collect()
    }

    /// The members according to the options. A node that joins a cluster has no vote before that (`node::start`).
    pub(super) fn bootstrap(&mut self, at: usize, knows_cluster: bool) -> Members {
        let cluster = ClusterId(u128::from(self.random.next()));
        let node = &self.nodes[at];
        let own = Member { id: node.id, instance: None, address: node.address() };
        let committed = self.checks.roster.members();
        let is_listed =
            |id: NodeId| committed.map_or(slot_of(id) < self.plan.founders(), |members| members.is_voter(id));
        let peers = self.peers_in_options(at).into_iter().filter(|(id, _)| is_listed(*id));
        let mut voters: Vec<Member> = peers.map(|(id, address)| Member { id, instance: None, address }).collect();
        // An empty node would form a second cluster if it has no peers, or only empty ones.
        let are_peers_empty = voters.iter().all(|voter| self.runs_empty(voter.id));
        if node.joins || (are_peers_empty && self.plan.nodes > 1 && committed.is_some()) {
            return if knows_cluster {
                Members::new(cluster, vec![own])
            } else {
                Members { learners: vec![own], ..Members::new(cluster, Vec::new()) }
            };
        }
        voters.push(own);
        voters.sort_by_key(|member| member.id);
        let mut members = Members::new(cluster, voters);
        if committed.is_none() && self.plan.named.iter().all(|is_named| *is_named) {
            members.profiles = (0..self.plan.founders()).map(|at| (self.nodes[at].id, self.profile_of(at))).collect();
        }
        members
    }

    /// Whether a process with this id runs without a log. It may be a second process beside the member.
    fn runs_empty(&self, id: NodeId) -> bool {
        let mut processes = self.nodes.iter().zip(&self.checks.shadows);
        processes.any(|(node, shadow)| node.id == id && node.is_up() && shadow.queued.is_empty())
    }

    fn raft_config(&self, id: NodeId, instance: InstanceId, bootstrap: Members, seed: u64) -> raftkv_raft::Config {
        let plan = &self.plan;
        raftkv_raft::Config {
            id,
            instance,
            bootstrap,
            election_timeout_min: plan.election_timeout_min,
            election_timeout_max: plan.election_timeout_max,
            heartbeat: plan.heartbeat,
            lease: plan.leases[id.get() as usize - 1],
            promise_max: PROMISE_MAX,
            persist_stall: plan.persist_stall,
            append_bytes_max: plan.append_bytes_max,
            window_bytes_max: plan.window_bytes_max,
            window_messages_max: plan.window_messages_max,
            log_memory_bytes_max: plan.log_memory_bytes_max,
            uncommitted_bytes_max: plan.uncommitted_bytes_max,
            seed,
        }
    }
}
