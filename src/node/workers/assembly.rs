//! Builds the state of a node's consensus, wal and background threads from one struct of settings.
//!
//! The server and the simulator both call [`assemble`], so they run the same node. [`CoreSettings`] has no default on purpose: a new
//! setting must fail to compile until both have chosen its value.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::release::UpgradeHold;
use raftkv_base::{LogIndex, Members, Moment, Random};
use raftkv_disk::{DataDir, LoadedState, OpenedLog, Pace};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{KnownMembers, PeerCredit};
use raftkv_metrics::Stages;
use raftkv_raft::Recovered;
use raftkv_replica::{
    AccessSettings, HistoryBudget, MemberSettings, Replica, ReplicaConfig, RetentionPolicy, RootPassword,
};

use crate::background::Background;
use crate::background::images::Images;
use crate::background::report::Reporter;
use crate::background::scrubbing::Scrubber;
use crate::background::slow_log::SlowLog;
use crate::background::snapshotting::Snapshotter;
use crate::consensus::{CompressionPolicy, Consensus, ConsensusEvent};
use crate::host::machine::Fact;
use crate::host::memory_watch::MemoryWatch;
use crate::wal::WalWork;

const TICKS_PER_HEARTBEAT: u32 = 5;

pub struct CoreSettings {
    pub replica: ReplicaSettings,
    pub compression: CompressionPolicy,
    /// See [`Consensus::volatile`].
    pub is_volatile: bool,
    /// The time in which the node checks all its files once. `None`: only on request.
    pub scrub_interval: Option<Duration>,
    /// The least growth of the log between two snapshots. `None`: the node takes snapshots only on request.
    pub snapshot_log_bytes_min: Option<u64>,
    /// Whether slow work on files leaves pauses for the wal.
    pub pace: Pace,
    pub memory_watch: MemoryWatch,
    /// `None`: the node does not measure the stages of requests.
    pub stages: Option<Arc<Stages>>,
    /// The node lists a request as slow from this duration on. `None`: the duration follows that of the usual write.
    pub slow_threshold: Option<Duration>,
    /// The settings, for a support archive.
    pub facts: Vec<Fact>,
}

/// The methods of [`Replica`] and the fields of [`ReplicaConfig`] describe these settings.
pub struct ReplicaSettings {
    pub raft: raftkv_raft::Config,
    pub level: u32,
    pub hold: Option<UpgradeHold>,
    pub request_timeout: Duration,
    pub wall_clock: fn(Moment) -> u64,

    pub data_bytes_max: Option<u64>,
    pub history: HistoryBudget,
    pub retention: Option<RetentionPolicy>,
    pub begins_at_revision_one: bool,
    pub runs_scripts: bool,

    pub member: Option<MemberSettings>,
    pub retires_ids: bool,
    pub auto_rejoin: bool,
    pub rejoin_silence: Duration,
    pub leader_priority: u32,
    /// A node that is alone waits this long for signs of another cluster, before it leads.
    pub peers_awaited: Duration,

    pub access: AccessSettings,
    pub logins: RequiredLogins,
}

/// When a node demands logins although authentication is off.
pub enum RequiredLogins {
    Never,
    /// See [`Replica::hiding_while_new`].
    WhileNew,
    /// See [`Replica::requiring_authentication`].
    Always(RootPassword),
}

/// The state of the three threads. None of them runs yet.
pub struct AssembledCore {
    pub consensus: Consensus,
    pub wal: WalWork,
    pub background: Background,
    /// The caller must send these events to consensus before it runs. They report the memory, and damage that the start has found.
    pub first_events: Vec<ConsensusEvent>,
}

pub fn assemble(
    settings: CoreSettings,
    data_dir: DataDir,
    log: OpenedLog,
    shared: &Arc<SharedState>,
    peer_credit: PeerCredit,
    now: Moment,
) -> AssembledCore {
    let CoreSettings {
        replica,
        compression,
        is_volatile,
        scrub_interval,
        snapshot_log_bytes_min,
        pace,
        mut memory_watch,
        stages,
        slow_threshold,
        facts,
    } = settings;
    let OpenedLog { wal, recovered, reader, repairer, snapshots, state, report } = log;
    let (id, seed, tick) = (data_dir.node(), replica.raft.seed, replica.raft.heartbeat / TICKS_PER_HEARTBEAT);

    let replica = build_replica(replica, &data_dir, recovered, state, shared, now);
    let consensus = Consensus::new(replica, peer_credit, tick, now)
        .volatile(is_volatile)
        .compressing(Arc::clone(shared), compression)
        .measured(stages.clone());

    let scrubber = Scrubber::new(scrub_interval, now).after(report.damaged.len());
    let mut first_events = memory_watch.first_reports(now);
    if !report.damaged.is_empty() {
        first_events.push(ConsensusEvent::Scrubbed { status: scrubber.status(), beyond_repair: None });
    }
    let reporter = Reporter::new(&data_dir, facts, now);
    let images = Images::numbered_after(Random::new(seed.rotate_left(16)).next() >> 1);
    let snapshotter = Snapshotter::new(snapshots, snapshot_log_bytes_min, pace);
    let slow_log = stages.clone().map(|stages| SlowLog::new(id, stages, Arc::clone(shared), slow_threshold));
    let background = Background::new(data_dir, reader, repairer, scrubber, snapshotter, pace)
        .explaining(slow_log)
        .loading_within(memory_watch.load_budget())
        .watching(memory_watch)
        .with_images_and_reporter(images, reporter);

    AssembledCore { consensus, wal: WalWork::new(wal).measured(stages), background, first_events }
}

fn build_replica(
    settings: ReplicaSettings,
    data_dir: &DataDir,
    recovered: Recovered,
    state: Option<LoadedState>,
    shared: &Arc<SharedState>,
    now: Moment,
) -> Replica {
    let config = ReplicaConfig {
        raft: settings.raft,
        cluster_name: data_dir.cluster_name(),
        cluster: data_dir.cluster_id(),
        request_timeout: settings.request_timeout,
        level: settings.level,
        retires_ids: settings.retires_ids,
        state,
        shared: Arc::clone(shared),
    };
    let replica = Replica::new(config, recovered, now)
        .holding(settings.hold)
        .dated_by(settings.wall_clock)
        .limited(settings.data_bytes_max)
        .keeping_history(settings.history)
        .retaining(settings.retention)
        .beginning_at_revision_one(settings.begins_at_revision_one)
        .running_scripts(settings.runs_scripts)
        .named(settings.member)
        .rejoining(settings.auto_rejoin)
        .replacing_directories_after(settings.rejoin_silence)
        .awaiting_peers(now + settings.peers_awaited)
        .placing_leader(settings.leader_priority)
        .guarded(settings.access);
    match settings.logins {
        RequiredLogins::Never => replica,
        RequiredLogins::WhileNew => replica.hiding_while_new(),
        RequiredLogins::Always(password) => replica.requiring_authentication(password),
    }
}

/// The members with which a node starts. Those of its options, in `bootstrap`, count only if the log names none.
pub fn members_at_start(recovered: &Recovered, bootstrap: &Members) -> KnownMembers {
    let (index, members) = match recovered.members.last() {
        Some((index, members)) => (*index, Arc::clone(members)),
        None => (LogIndex::ZERO, Arc::new(bootstrap.clone())),
    };
    let committed = recovered.members.iter().rfind(|(index, _)| *index <= recovered.applied);
    KnownMembers { members, index, committed: committed.map_or(LogIndex::ZERO, |(index, _)| *index) }
}
