//! How a process starts. The production code recovers the log, and the actors are built around the result. The checkers
//! compare the result with what was durable.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::Secret;
use raftkv_base::limits::PROMISE_MAX;
use raftkv_base::{InstanceId, LogIndex, Member, Members, NodeId};
use raftkv_disk::{DataDir, OpenError, OpenedLog, Pace, RecoveryReport, WalSettings, Wanted};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::KnownMembers;
use raftkv_net::NetLimits;
use raftkv_redis::ScriptWork;
use raftkv_replica::{AccessSettings, Replica, ReplicaConfig};
use raftkv_workers::background::Background;
use raftkv_workers::background::scrubbing::Scrubber;
use raftkv_workers::background::snapshotting::Snapshotter;
use raftkv_workers::consensus::{CompressionPolicy, Consensus};
use raftkv_workers::wal::WalWork;

use super::super::chance::Chance;
use super::super::checkers::{Verdict, Violation, ensure, levels, recovery};
use super::super::faults::Fault;
use super::super::network::NodeNet;
use super::super::plan::SECOND;
use super::super::trace::Kind;
use super::super::world::{Event, World};
use super::scripts::NoLua;
use super::{Actors, CLUSTER_NAME, Channels, ProcessState, Running, Seen, log_terms};

impl World {
    pub fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_absent || !matches!(node.process_state, ProcessState::Down | ProcessState::Refused) {
            return;
        }
        node.process_state = ProcessState::Starting;
        let delay = self.plan.delays.start.draw(&mut self.random);
        let epoch = node.epoch;
        self.schedule(delay, Event::Started { at, epoch });
    }

    /// Gives the node the new program at one start in three.
    pub fn maybe_upgrade(&mut self, at: usize) {
        if self.nodes[at].level < self.plan.level() && self.random.below(3) == 0 {
            self.nodes[at].level = self.plan.level();
            self.tally.count(Fault::Upgraded);
        }
    }

    pub(super) fn open(&mut self, at: usize) -> Result<(DataDir, OpenedLog), OpenError> {
        let node = &self.nodes[at];
        let wanted = Wanted { node: node.id, cluster_name: CLUSTER_NAME.to_string() };
        let fresh = InstanceId(u128::from(self.random.next()) << 64 | u128::from(self.random.next()));
        let data_dir = DataDir::on(node.disk.attach(), &wanted, fresh)?;
        let opened = data_dir.open_log(self.wal_settings(), &mut |_| {})?;
        Ok((data_dir, opened))
    }

    pub fn wal_settings(&self) -> WalSettings {
        WalSettings {
            segment_bytes: self.plan.segment_bytes,
            log_memory_bytes_max: self.plan.log_memory_bytes_max,
            entry_bytes_max: 32 * 1024,
            load_budget: None,
        }
    }

    pub fn on_started(&mut self, at: usize) -> Verdict {
        let (data_dir, opened) = match self.open(at) {
            Ok(opened) => opened,
            Err(error) => return self.on_start_failed(at, error),
        };
        let OpenedLog { wal, recovered, reader, repairer, mut snapshots, state, report } = opened;
        if recovered.lacks_state() && recovered.members.is_empty() && self.nodes[at].joins {
            return self.refuse_start(at, "it knows no other node that could send it the data");
        }
        snapshots.part_bytes = self.plan.snapshots.part_bytes;
        self.count_found(&recovered, &report);
        let (id, now) = (self.nodes[at].id, self.nodes[at].clock.now(self.now));
        let log = log_terms(&recovered.log, &self.checks.commit);
        let instance = data_dir.instance();
        let is_damaged = self.nodes[at].is_damaged;
        levels::on_start(id, data_dir.format(), &recovered.log.entries)?;
        recovery::on_start(id, is_damaged, recovered.hard_state, &log, &self.checks.shadows[at])?;
        self.checks.shadows[at].restart(instance, recovered.hard_state, log);
        self.checks.queued_seq[at] = None;
        self.checks.roster.on_directory(instance, data_dir.cluster_id().is_some());
        self.trace.note(
            self.now,
            at + 1,
            Kind::Start,
            recovered.log.last_index.0,
            format_args!("with {} entries, {:?}", recovered.log.last_index, recovered.hard_state),
        );
        let seed = self.random.next();
        let bootstrap = self.bootstrap(at, data_dir.cluster_id().is_some());
        let members =
            recovered.members.last().map_or_else(|| Arc::new(bootstrap.clone()), |(_, members)| members.clone());
        let index = recovered.members.last().map_or(LogIndex::ZERO, |(index, _)| *index);
        let known = KnownMembers { members, index, committed: LogIndex::ZERO };
        let asks = self.nodes[at].joins && data_dir.cluster_id().is_none();
        let shared = Arc::<SharedState>::default();
        let mut net = NodeNet::new(
            id,
            instance,
            data_dir.cluster_id(),
            known,
            self.net_limits(),
            self.random.split(),
            shared.clone(),
        );
        net.use_loops(self.plan.net_threads);
        if let Some(bytes) = self.plan.work_bytes_min {
            net.set_work_min(bytes);
        }
        net.me.advertise = self.nodes[at].address();
        let scripts = ScriptWork::new(Arc::clone(&shared), Arc::default(), Box::new(NoLua));
        let config = ReplicaConfig {
            retires_ids: false,
            raft: self.raft_config(id, instance, bootstrap, seed),
            cluster_name: CLUSTER_NAME.to_string(),
            cluster: data_dir.cluster_id(),
            request_timeout: self.plan.request_timeout,
            level: self.nodes[at].level,
            state,
            shared: Arc::clone(&shared),
        };
        let access =
            AccessSettings { secret: Secret::new(seed.to_be_bytes()), certifies_peers: true, ..Default::default() };
        let replica = Replica::new(config, recovered, now).keeping_history(self.plan.histories[at]).guarded(access);
        let mut replica = replica.running_scripts(true);
        if self.plan.has_priorities && self.nodes[at].level >= raftkv_base::limits::CHANGE_METADATA_LEVEL {
            replica = replica.placing_leader((seed % 3) as u32);
        }
        if let Some(rejoins) = self.plan.rejoins {
            replica = replica.rejoining(true).replacing_directories_after(Duration::from_nanos(rejoins.silence));
        }
        self.checks.past.on_state(&self.checks.model, &replica)?;
        let view = replica.view();
        let seen = Seen { role: view.role, term: view.term, commit: view.commit, applied: replica.applied() };
        let snapshotting = Snapshotter::new(snapshots, Some(self.plan.snapshots.log_bytes_min), Pace::AtOnce);
        let scrubbing = Scrubber::new(Some(self.plan.scrub_interval), now);
        // Each incarnation of each node compresses its history at another pace.
        let mut pace = raftkv_base::Random::new(seed);
        let compression = CompressionPolicy {
            plain_age_s: pace.below(3),
            short_history_bytes: pace.below(2) * 32 * 1024,
            plain_tail_bytes: pace.below(3) * 2048,
            step_bytes: 1 + pace.below(8192) as usize,
        };
        let actors = Actors {
            consensus: Consensus::new(replica, net.credit.clone(), self.plan.heartbeat / 5, now)
                .compressing(shared, compression),
            wal: WalWork::new(wal),
            wal_busy_until: None,
            background: Background::new(data_dir, reader, repairer, scrubbing, snapshotting, Pace::AtOnce),
            background_busy: None,
            scripts,
            net,
            stood_since: None,
        };
        let running = Running { actors, channels: Channels::new(), wakes: Default::default(), seen };
        self.nodes[at].process_state = ProcessState::Up(Box::new(running));
        // Before its first sleep, the wal asks for another segment.
        self.run_wal(at)?;
        self.dial_all(at);
        self.arm(at);
        if asks {
            self.ask_to_join(at);
        }
        Ok(())
    }

    /// Counts the damage to snapshots that a start has found.
    fn count_found(&mut self, recovered: &raftkv_raft::Recovered, report: &RecoveryReport) {
        let lacks_state = recovered.lacks_state();
        self.tally.add(Fault::StateLost, u64::from(lacks_state));
        let is_damaged = report.warnings.iter().any(|warning| warning.starts_with("a snapshot is damaged"));
        self.tally.add(Fault::OlderSnapshotUsed, u64::from(is_damaged && !lacks_state));
    }

    fn on_start_failed(&mut self, at: usize, error: OpenError) -> Verdict {
        let node = &mut self.nodes[at];
        node.disk.kill();
        node.epoch += 1;
        self.trace.note(self.now, at + 1, Kind::Refuse, 0, format_args!("{error}"));
        match error {
            // The disk has lost so much that recovery can't tell what. The node stays down.
            OpenError::Damaged(_) if node.is_damaged || node.is_wiped => {
                node.process_state = ProcessState::Refused;
                self.tally.count(Fault::StartRefused);
                Ok(())
            }
            OpenError::Io(_) => {
                node.process_state = ProcessState::Down;
                let (delay, epoch) = (self.random.within(SECOND / 10, 2 * SECOND), node.epoch);
                self.schedule(delay, Event::Restart { at, epoch });
                Ok(())
            }
            error => Err(Violation {
                property: "an intact directory opens",
                what: format!("node {} refuses to start, although nothing damaged it: {error}", node.id),
            }),
        }
    }

    /// The damage leaves the node without a way to go on.
    fn refuse_start(&mut self, at: usize, why: &str) -> Verdict {
        self.trace.note(self.now, at + 1, Kind::Refuse, 1, format_args!("{why}"));
        let node = &mut self.nodes[at];
        node.disk.kill();
        node.epoch += 1;
        node.process_state = ProcessState::Refused;
        self.tally.count(Fault::StartRefused);
        ensure("an intact directory opens", node.is_damaged, || format!("node {} refuses to start: {why}", node.id))
    }

    /// The members according to the operator's options. A node that joins a cluster has no vote before that (`node::start`).
    fn bootstrap(&mut self, at: usize, knows_cluster: bool) -> Members {
        let cluster = raftkv_base::ClusterId(u128::from(self.random.next()));
        let member = |place: usize| Member {
            id: self.nodes[place].id,
            instance: None,
            address: if place == at { self.nodes[at].address() } else { self.nodes[place].addresses[0].clone() },
        };
        match self.nodes[at].joins {
            false => Members::of(cluster, (0..self.plan.founders()).map(member).collect()),
            true if knows_cluster => Members::of(cluster, vec![member(at)]),
            true => Members { learners: vec![member(at)], ..Members::of(cluster, Vec::new()) },
        }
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

    fn net_limits(&self) -> NetLimits {
        NetLimits {
            requests_max: self.plan.requests_max,
            connection_requests_max: 16,
            page_keys: 3,
            link_queue_bytes_max: 1024 * 1024,
            ..NetLimits::default()
        }
    }
}
