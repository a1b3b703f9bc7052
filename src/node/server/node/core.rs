//! The core of a node: its consensus, background and wal threads, and the channels between them. A node that keeps
//! nothing has no wal thread.
//!
//! `start` connects the core to the network, and `embedded` to a router in memory.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::Receiver;
use raftkv_api::access::Secret;
use raftkv_base::Members;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_disk::{DataDir, OpenError, OpenedLog, Pace, ReadSoFar, RecoveryReport, WalSettings};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{KnownMembers, Outbox, PeerCredit};
use raftkv_interthread::foreign_addresses::ForeignAddresses;
use raftkv_metrics::Stages;
use raftkv_redis::{FlushPolicy, SharedRedis};
use raftkv_replica::limits::REJOIN_SILENCE_MIN;
use raftkv_replica::{AccessSettings, RootPassword};
use raftkv_threads::{Inbox, InboxSender, Spin, inbox, wake_cost};
use raftkv_tls::TlsMode;
use raftkv_workers::assembly::{
    AssembledCore, CoreSettings, ReplicaSettings, RequiredLogins, assemble, members_at_start,
};
use raftkv_workers::background::{BackgroundEvent, BackgroundLoop};
use raftkv_workers::consensus::{CompressionPolicy, ConsensusEvent, ConsensusLoop};
use raftkv_workers::end::{End, ShutdownHandle, spawn};
use raftkv_workers::event_sink::Channels;
use raftkv_workers::host::machine::Fact;
use raftkv_workers::host::memory_watch::MemoryWatch;
use raftkv_workers::host::memory_watchdog::MemoryWatchdog;
use raftkv_workers::passwords::{PasswordWorker, random_bytes};
use raftkv_workers::scripts::ScriptWorker;
use raftkv_workers::wal::{WalEvent, WalLoop};

use super::settings::facts::settings_of;
use super::settings::{MoreSettings, Tuning};

/// Everything that a core needs at its start.
pub struct CoreParts {
    pub tuning: Tuning,
    pub more: MoreSettings,
    pub memory_watch: MemoryWatch,
    /// Also names the node and its cluster.
    pub data_dir: DataDir,
    /// See [`raftkv_raft::Config::bootstrap`].
    pub bootstrap: Members,
    pub foreign_addresses: ForeignAddresses,
    /// Must differ between the starts of a node: see [`raftkv_replica::ReplicaConfig::raft`].
    pub seed: u64,
    /// The data is lost when the node ends. The core then has no wal thread, which triples the rate of writes compared
    /// with a log on a disk in memory.
    pub is_volatile: bool,
    /// The consensus thread calls this function after each change of the role or the leader. It must not block.
    pub on_role_change: Box<dyn Fn() + Send>,
    /// The settings of the network, for reports. Empty in an embedded cluster.
    pub network: Vec<Fact>,
    /// A node that is alone waits this long for signs of another cluster, before it leads.
    pub peers_awaited: Duration,
}

impl CoreParts {
    fn replica_settings(&self) -> ReplicaSettings {
        let CoreParts { tuning, more, data_dir, .. } = self;
        ReplicaSettings {
            raft: tuning.raft_config(data_dir.node(), data_dir.instance(), self.bootstrap.clone(), self.seed),
            level: PEER_PROTOCOL_LEVEL,
            hold: more.hold,
            request_timeout: tuning.request_timeout,
            wall_clock: |_| raftkv_clock::unix_ms(std::time::SystemTime::now()),
            data_bytes_max: more.data_bytes_max,
            history: more.history,
            retention: more.retention,
            begins_at_revision_one: more.begins_at_revision_one,
            runs_scripts: more.interpreter.is_some(),
            member: more.named_member.as_ref().map(|member| member.settings.clone()),
            retires_ids: more.tls.is_some()
                || more.split_tls.as_ref().is_some_and(|tls| tls.has_node_names(data_dir.node())),
            auto_rejoin: more.auto_rejoin,
            rejoin_silence: REJOIN_SILENCE_MIN,
            leader_priority: more.leader_priority,
            peers_awaited: self.peers_awaited,
            access: access_settings(more),
            logins: match &more.root_password {
                Some(password) => RequiredLogins::Always(RootPassword::hashed(password, random_bytes())),
                None if more.tls.is_some() && more.tls_mode == TlsMode::Login => RequiredLogins::WhileNew,
                None => RequiredLogins::Never,
            },
        }
    }
}

fn access_settings(more: &MoreSettings) -> AccessSettings {
    AccessSettings {
        secret: Secret::new(random_bytes::<32>()),
        rescue_password: more.rescue_password.clone(),
        certifies_peers: match &more.split_tls {
            Some(tls) => tls.certifies_peers(),
            None => more.tls.is_some() && more.tls_mode != TlsMode::Optional,
        },
        unverified_peers: more.split_tls.as_ref().map(|tls| tls.unverified_peers).unwrap_or_default(),
        certifies_users: more.split_tls.as_ref().is_some_and(|tls| tls.certifies_users()),
        audit: more.audit_scope,
        audited_last: more.audit_sink.as_ref().map(|sink| sink.last_index()).unwrap_or_default(),
    }
}

/// A recovered log, before any thread runs. So a failed recovery is an error of the start.
pub struct OpenedCore {
    parts: CoreParts,
    log: OpenedLog,
    pub wakes: wake_cost::SpinDecision,
    pub inbox: InboxSender<ConsensusEvent>,
    receiver: Inbox<ConsensusEvent>,
    /// The applied state, for readers on other threads.
    pub shared: Arc<SharedState>,
    /// The subscriptions of Redis's clients.
    pub redis: Arc<SharedRedis>,
    /// `None`: the node does not measure the stages of requests.
    pub stages: Option<Arc<Stages>>,
}

impl OpenedCore {
    /// Recovers the log, and makes everything in it durable again. Calls `progress` for each batch that it has read.
    pub fn open(parts: CoreParts, progress: &mut dyn FnMut(ReadSoFar)) -> Result<OpenedCore, OpenError> {
        let CoreParts { tuning, more, memory_watch, data_dir, .. } = &parts;
        let wakes = wake_cost::choose(tuning.spin);
        let stages = tuning.measure_stages.then(|| Arc::new(Stages::new(raftkv_clock::now)));
        let load_budget = memory_watch.load_budget().map(|budget| budget as _);
        let log = data_dir.open_log(WalSettings { load_budget, ..tuning.wal_settings() }, progress)?;
        let (inbox, receiver) = inbox(wakes.spin());
        let MoreSettings { call_limits, option_names, .. } = parts.more;
        let foreign_addresses = parts.foreign_addresses.clone();
        let shared = Arc::new(SharedState { call_limits, option_names, foreign_addresses, ..SharedState::default() });
        let flush_policy = if more.redis_flushes_all { FlushPolicy::AllKeys } else { FlushPolicy::OwnKeys };
        let redis = Arc::new(SharedRedis::new(flush_policy));
        Ok(OpenedCore { parts, log, wakes, inbox, receiver, shared, redis, stages })
    }

    pub fn report(&self) -> &RecoveryReport {
        &self.log.report
    }

    /// The members according to the log. `None` before the cluster has formed.
    pub fn members(&self) -> Option<&Members> {
        self.log.recovered.members.last().map(|(_, members)| &**members)
    }

    /// The members with which the node starts. Those in the options count only if the log names none.
    pub fn known_members(&self) -> KnownMembers {
        members_at_start(&self.log.recovered, &self.parts.bootstrap)
    }

    /// Starts the threads.
    pub fn start(self, to_net: Arc<dyn Outbox>, peer_credit: PeerCredit) -> std::io::Result<Core> {
        let OpenedCore { parts, log, wakes, inbox: to_consensus, receiver, shared, redis, stages } = self;
        let (id, replica) = (parts.data_dir.node(), parts.replica_settings());
        let CoreParts { tuning, more, memory_watch, data_dir, is_volatile, on_role_change, network, .. } = parts;
        let history_bytes_max = if more.retention.is_some() { u64::MAX } else { more.history.bytes_max };
        let settings = CoreSettings {
            replica,
            compression: CompressionPolicy::for_history_of(history_bytes_max),
            is_volatile,
            scrub_interval: tuning.scrub_interval,
            snapshot_log_bytes_min: more.snapshot_log_bytes_min,
            pace: Pace::WithRests,
            memory_watch,
            stages: stages.clone(),
            slow_threshold: more.slow_threshold,
            facts: [network, settings_of(&tuning, &more)].concat(),
        };
        let AssembledCore { consensus, wal, background, first_events } =
            assemble(settings, data_dir, log, &shared, peer_credit, raftkv_clock::now());
        let (to_wal, wal_inbox) = inbox(wakes.spin());
        let (to_background, background_inbox) = inbox(Spin::OFF);
        let (shutdown, ended) = ShutdownHandle::new();
        for event in first_events {
            to_consensus.send(event);
        }
        let outbox = |on_role_change| Channels {
            to_consensus: to_consensus.clone(),
            to_wal: to_wal.clone(),
            to_background: to_background.clone(),
            to_net: to_net.clone(),
            passwords: PasswordWorker::new(format!("passwords-{id}"), shutdown.clone()),
            memory_watchdog: MemoryWatchdog::new(format!("memory-{id}"), shutdown.clone()),
            scripts: more.interpreter.map(|new| {
                ScriptWorker::new(format!("scripts-{id}"), shutdown.clone(), shared.clone(), redis.clone(), new)
            }),
            audit: more.audit_sink.clone(),
            on_role_change,
        };
        let consensus =
            ConsensusLoop { consensus, inbox: receiver, outbox: outbox(on_role_change), shutdown: shutdown.clone() };
        let background = BackgroundLoop {
            background,
            inbox: background_inbox,
            outbox: outbox(Box::new(|| {})),
            shutdown: shutdown.clone(),
        };
        let mut threads = vec![
            spawn(format!("background-{id}"), shutdown.clone(), move || background.run())?,
            spawn(format!("consensus-{id}"), shutdown.clone(), move || consensus.run())?,
        ];
        if !is_volatile {
            let wal =
                WalLoop { work: wal, inbox: wal_inbox, outbox: outbox(Box::new(|| {})), shutdown: shutdown.clone() };
            threads.push(spawn(format!("wal-{id}"), shutdown.clone(), move || wal.run())?);
        }
        Ok(Core { inbox: to_consensus, to_wal, to_background, shutdown, ended, threads, stages })
    }
}

/// The running threads.
pub struct Core {
    pub inbox: InboxSender<ConsensusEvent>,
    to_wal: InboxSender<WalEvent>,
    to_background: InboxSender<BackgroundEvent>,
    /// For other threads that may have to end the node.
    pub shutdown: ShutdownHandle,
    pub ended: Receiver<End>,
    threads: Vec<JoinHandle<()>>,
    pub stages: Option<Arc<Stages>>,
}

impl Core {
    /// Waits until the node ends, and then until the wal has finished its queue.
    pub fn wait(&mut self) -> End {
        let end = self.ended.recv().unwrap_or(End::Stopped);
        self.join(WalEvent::Stop);
        end
    }

    /// Ends all threads as a kill would. The wal does not write the rest of its queue.
    pub fn abandon(&mut self) {
        self.join(WalEvent::Abandon);
    }

    fn join(&mut self, last: WalEvent) {
        self.inbox.send(ConsensusEvent::Abandon);
        self.to_wal.send(last);
        self.to_background.send(BackgroundEvent::Stop);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                log::error!("a thread of this node has panicked");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_panics_ends_the_node() {
        let (shutdown, ended) = ShutdownHandle::new();
        let thread = spawn("wal-7".to_string(), shutdown, || panic!("as a test")).unwrap();
        assert!(thread.join().is_err());
        assert_eq!(ended.try_recv(), Ok(End::Io("the thread wal-7 has panicked".to_string())));
    }
}
