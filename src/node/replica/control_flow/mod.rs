//! Calls the components of a node, in the order of a turn. Only this folder sees the fields of [`Replica`].
//!
//! | file | content |
//! |---|---|
//! | this one | the start, and the queries of the caller |
//! | `events` | passes each event to the component that it concerns |
//! | `turn` | the steps that end a turn, in their order |
//! | `applying` | applies the committed entries |
//! | `schedule` | when the next turn must follow |
//! | `health` | the list of problems, and the reports for the operator |
//! | `route/` | the route of each kind of request, and the decision which node serves it |
//! | `router` | carries out the decision where a request goes |
//! | `accepting` | passes a request that this node serves to its component |
//! | `serving` | serves the requests whose replies need several components |
//! | `renewing` | answers the keep-alives that need no write |
//! | `leader_change` | holds requests while the leader changes, and releases them |
//! | `stopping` | the clean stop |
//! | `invariants` | checks the components between two turns; only for tests and the simulator |

mod accepting;
mod applying;
mod events;
mod health;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod leader_change;
mod renewing;
pub(crate) mod route;
mod router;
mod schedule;
mod serving;
mod stopping;
mod turn;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::release::UpgradeHold;
use raftkv_base::{ClusterId, EntryId, LogIndex, Moment, NodeId, Revision, Role, Space, Term};
use raftkv_interthread::SharedState;
use raftkv_interthread::users::login_gate::LoginDemand;
use raftkv_kv::{LoadedState, Store};
use raftkv_raft::{Fetch, Health, Recovered, StateDigest};

pub use self::applying::ApplyPolicy;
use crate::access::auditing::Auditor;
use crate::access::{AccessControl, AccessSettings};
use crate::cluster::ClusterState;
use crate::cluster::directory::OwnDirectory;
use crate::context::TurnContext;
use crate::control_flow::health::KnownProblems;
use crate::defragmenter::Defragmenter;
use crate::effects::Recipient;
use crate::forwarding::Forwarder;
use crate::health::NodeHealth;
use crate::login_demand::{LoginGate, RootPassword};
use crate::members::profiles::MemberSettings;
use crate::members::transfer::Transfers;
use crate::members::urls::MemberUrls;
use crate::members::{MembershipManager, is_only_for_learners};
use crate::memory::announcer::LimitAnnouncer;
use crate::memory::enforcer::MemoryEnforcer;
use crate::memory::freeing::HistoryFreer;
use crate::memory::lists::ListLimiter;
use crate::memory::turnover::HistoryTurnover;
use crate::node_requests::NodeRequests;
use crate::placement::LeaderPlacement;
use crate::reads::PendingReads;
use crate::reads::interleaved::InterleavedReads;
use crate::reads::pacing::RoundPacer;
use crate::reads::verdicts::PendingVerdicts;
use crate::scripts::Scripts;
use crate::snapshots::SnapshotScheduler;
use crate::state_machine::StateMachine;
use crate::state_machine::replay::StartupReplay;
use crate::time::ClusterTime;
use crate::time::compaction::{AutoCompactor, RetentionPolicy};
use crate::time::expiry::ExpiryScheduler;
use crate::time::first_revision::FirstRevision;
use crate::time::keep_alives::KeepAlives;
use crate::time::refilling::HistoryRefiller;
use crate::time::trimming::{HistoryBudget, HistoryTrimmer};
use crate::watches::watched_entries::WatchedEntries;
use crate::writes::budget::DataBudget;
use crate::writes::lease_budget::LeaseBudget;
use crate::writes::pacing::BatchPacer;
use crate::writes::pending::PendingWrites;
use crate::writes::proposer::Proposer;

#[derive(Debug)]
pub struct ReplicaConfig {
    /// Its seed must differ between the starts of a node, because the ids of forwarded requests begin at a random
    /// number. The leader may still answer a request from before the restart, and this reply must not match a request
    /// of the new process.
    pub raft: raftkv_raft::Config,
    pub cluster_name: String,
    /// The cluster that the data directory belongs to, if the directory knows it. Usually the log names it too.
    pub cluster: Option<ClusterId>,
    pub request_timeout: Duration,
    /// The highest feature level that this program can read: `limits::PEER_PROTOCOL_LEVEL`, or less in tests.
    pub level: u32,
    /// Whether the id of a removed member is never used again: see [`raftkv_base::Members::retired`].
    /// Only the leader's setting counts, so a leader without certificates records no id during a change to TLS.
    pub retires_ids: bool,
    /// The state of a snapshot, up to [`raftkv_raft::Recovered::applied`].
    pub state: Option<LoadedState>,
    /// The replica publishes the applied state here, for readers on other threads.
    pub shared: Arc<SharedState>,
}

/// Where a request waits.
#[derive(Clone, Copy, Debug)]
pub enum RequestLocation {
    /// `writes`: the number of all writes of clients in this entry.
    InEntry {
        index: LogIndex,
        writes: usize,
    },
    Forwarded {
        to: NodeId,
        id: u64,
    },
}

pub struct Replica {
    /// Only a leader publishes a leader lease in the shared state.
    pub(crate) turn: TurnContext,

    proposer: Proposer,
    pacer: BatchPacer,
    round_pacer: RoundPacer,
    writes: PendingWrites,
    /// Between turns, reads stay admitted only while `round_pacer` collects them, because they have no deadline yet.
    reads: PendingReads,
    interleaved_reads: InterleavedReads,
    verdicts: PendingVerdicts,
    forwarder: Forwarder,
    node_requests: NodeRequests,
    scripts: Scripts,
    watched_entries: WatchedEntries,
    request_timeout: Duration,

    access: AccessControl,
    /// `None`: the node's options demand no logins.
    login_demand: Option<Box<LoginGate>>,
    auditor: Auditor,
    membership: MembershipManager,
    transfers: Transfers,
    placement: LeaderPlacement,
    urls: MemberUrls,

    snapshots: SnapshotScheduler,
    expiry: ExpiryScheduler,
    keep_alives: KeepAlives,
    trimmer: HistoryTrimmer,
    compactor: Option<AutoCompactor>,
    first_revision: Option<FirstRevision>,
    refiller: HistoryRefiller,
    budget: DataBudget,
    limit_announcer: LimitAnnouncer,
    memory_enforcer: MemoryEnforcer,
    lease_budget: LeaseBudget,
    freer: HistoryFreer,
    list_limiter: ListLimiter,
    history_turnover: HistoryTurnover,
    defragmenter: Defragmenter,
    health: NodeHealth,
    known_problems: KnownProblems,
}

impl Replica {
    pub fn new(config: ReplicaConfig, recovered: Recovered, now: Moment) -> Replica {
        let request_timeout = config.request_timeout;
        let last_at_start = recovered.log.last_index;
        let membership = MembershipManager::new(&config, &recovered);
        let forwarder = Forwarder::new(config.raft.seed, request_timeout);
        let directory = OwnDirectory::new(config.raft.instance, config.cluster.is_some());
        let mut cluster =
            ClusterState::new(config.raft, recovered, directory, config.level, config.shared.option_names, now);
        cluster.peers_mut().confine(config.shared.foreign_addresses.clone());
        config.shared.served.write().me = Some(cluster.me());
        config.shared.status.publish_election_timeout(cluster.raft().election_timeout_min());
        let state = StateMachine::new(config.shared, StartupReplay::new(&cluster, last_at_start));
        let mut replica = Replica {
            placement: LeaderPlacement::new(cluster.id()),
            turn: TurnContext {
                now,
                cluster,
                state,
                time: ClusterTime::at_start(),
                #[cfg(any(test, feature = "mutants"))]
                ledger: crate::ledger::RequestLedger::default(),
            },
            proposer: Proposer::default(),
            pacer: BatchPacer::default(),
            round_pacer: RoundPacer::default(),
            writes: PendingWrites::new(request_timeout),
            reads: PendingReads::new(request_timeout),
            interleaved_reads: InterleavedReads::default(),
            verdicts: PendingVerdicts::new(request_timeout),
            forwarder,
            node_requests: NodeRequests::default(),
            scripts: Scripts::new(request_timeout),
            watched_entries: WatchedEntries::default(),
            request_timeout,
            access: AccessControl::new(request_timeout),
            login_demand: None,
            auditor: Auditor::new(last_at_start),
            membership,
            transfers: Transfers::default(),
            urls: MemberUrls::default(),
            snapshots: SnapshotScheduler::default(),
            expiry: ExpiryScheduler::default(),
            keep_alives: KeepAlives::default(),
            trimmer: HistoryTrimmer::default(),
            compactor: None,
            first_revision: None,
            refiller: HistoryRefiller::default(),
            budget: DataBudget::default(),
            limit_announcer: LimitAnnouncer::default(),
            memory_enforcer: MemoryEnforcer::default(),
            lease_budget: LeaseBudget::default(),
            freer: HistoryFreer::default(),
            list_limiter: ListLimiter::default(),
            history_turnover: HistoryTurnover::default(),
            defragmenter: Defragmenter::default(),
            health: NodeHealth::new(now),
            known_problems: KnownProblems::outdated(),
        };
        if let Some(loaded) = config.state {
            let digest = StateDigest { index: loaded.about.last.index, digest: loaded.about.digest };
            replica.restore(loaded);
            replica.turn.cluster.raft_mut().note_applied(digest);
            if config.cluster.is_some() {
                replica.membership.on_cluster_id_recorded();
            }
        }
        replica
    }

    /// Limits the data to the amount for which this node has memory. `None`: this node sets no limit.
    pub fn limited(mut self, data_bytes_max: Option<u64>) -> Replica {
        self.budget.set_own_limit(data_bytes_max);
        self
    }

    /// Sets how much history the cluster keeps while this node leads.
    pub fn keeping_history(mut self, budget: HistoryBudget) -> Replica {
        self.trimmer.set_limits(budget);
        self
    }

    /// With a policy, the cluster keeps its history until a compaction while this node leads.
    pub fn retaining(mut self, policy: Option<RetentionPolicy>) -> Replica {
        if let Some(RetentionPolicy { quota_bytes, auto_compaction }) = policy {
            self.budget.set_quota(quota_bytes.unwrap_or(u64::MAX));
            self.compactor = auto_compaction.map(AutoCompactor::new);
        }
        self
    }

    pub fn beginning_at_revision_one(mut self, is_on: bool) -> Replica {
        self.first_revision = is_on.then(FirstRevision::default);
        self
    }

    pub fn running_scripts(mut self, are_on: bool) -> Replica {
        self.scripts.set_on(are_on);
        self
    }

    pub fn dated_by(mut self, wall_clock: fn(Moment) -> u64) -> Replica {
        self.turn.time.set_wall_clock(wall_clock);
        self
    }

    /// Delays the first election until `until`, if this node is alone.
    pub fn awaiting_peers(mut self, until: Moment) -> Replica {
        if self.turn.cluster.peers().is_empty() {
            self.turn.cluster.raft_mut().campaign_after(until);
        }
        self
    }

    /// Lets this node exchange fitness reports, and give way to a faster member or to one with a higher `priority`.
    pub fn placing_leader(mut self, priority: u32) -> Replica {
        self.placement.enable(priority);
        self
    }

    /// Gives this node a name and URLs. `None`: it has only an id and an address.
    pub fn named(mut self, settings: Option<MemberSettings>) -> Replica {
        self.membership.configure(settings);
        self
    }

    /// Lets a new data directory ask for the vote of the directory that it replaces.
    pub fn rejoining(mut self, is_on: bool) -> Replica {
        self.turn.cluster.directory_mut().may_rejoin = is_on;
        self
    }

    /// Keeps the cluster readable for an older release. The node must announce the same hold to its peers.
    pub fn holding(mut self, hold: Option<UpgradeHold>) -> Replica {
        let id = self.turn.cluster.id();
        self.turn.cluster.levels_mut().set_hold(id, hold);
        self
    }

    /// As a leader, this node replaces a directory after this `silence`. Safety depends on no value.
    pub fn replacing_directories_after(mut self, silence: Duration) -> Replica {
        self.membership.rejoin_requests().set_silence_min(silence);
        self
    }

    pub fn guarded(mut self, settings: AccessSettings) -> Replica {
        self.access.configure(&settings);
        self.auditor.configure(&settings);
        self
    }

    /// Admits only root until authentication is on. As the leader, this node turns it on, and adds root with `password` if needed.
    /// The settings of access must be in place already.
    pub fn requiring_authentication(self, password: RootPassword) -> Replica {
        self.demanding_logins(LoginDemand::Always, Some(password))
    }

    /// If this node's directory belongs to no cluster yet, only root sees its status and its log until it has caught up.
    pub fn hiding_while_new(self) -> Replica {
        if self.turn.cluster.directory().knows_cluster {
            return self;
        }
        self.demanding_logins(LoginDemand::UntilCaughtUp, None)
    }

    fn demanding_logins(mut self, demand: LoginDemand, password: Option<RootPassword>) -> Replica {
        self.turn.state.shared().served.demand_logins(demand);
        self.login_demand = Some(Box::new(LoginGate::new(password, self.access.may_have_certificate_logins())));
        self
    }

    /// Tells the replica that the process was stopped for `pause`. A watch ends after a long time without a leader, or
    /// after a read that times out, and a pause must cause neither. Leases and elections still count the pause, because
    /// the other nodes may have gone on.
    pub fn on_pause(&mut self, pause: Duration) {
        self.turn.cluster.on_pause(pause);
        #[cfg(any(test, feature = "mutants"))]
        self.turn.ledger.on_pause(pause);
        self.reads.postpone(pause);
        self.interleaved_reads.postpone(pause);
        self.verdicts.postpone(pause);
    }

    pub fn id(&self) -> NodeId {
        self.turn.cluster.id()
    }

    pub fn role(&self) -> Role {
        self.turn.cluster.raft().role()
    }

    pub fn view(&self) -> raftkv_raft::RaftView {
        self.turn.cluster.raft().view()
    }

    /// The last applied entry, and the revision up to which its state is trimmed. `None`: the state is incomplete or wrong.
    pub fn applied_trim(&self) -> Option<(EntryId, Revision)> {
        let applied = crate::snapshots::freeze::last_of_intact_state(&self.turn)?;
        Some((applied, self.turn.state.store().view().trimmed_revision()))
    }

    /// The last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.turn.state.applied()
    }

    /// The key-value state as of [`Replica::applied`].
    pub fn store(&self) -> impl Deref<Target = Store> {
        self.turn.state.store()
    }

    /// The term of the entry at `index`; `None` after the end of the log. For checks in tests.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.turn.cluster.raft().term_at(index)
    }

    /// See [`raftkv_raft::Raft::log_start`].
    pub fn log_start(&self) -> EntryId {
        self.turn.cluster.raft().log_start()
    }

    /// See [`raftkv_raft::Raft::log_bytes`].
    pub fn log_bytes(&self) -> (usize, bool) {
        self.turn.cluster.raft().log_bytes()
    }

    /// The limit on the data of the cluster, as far as this node knows it. 0: there is none.
    pub fn data_bytes_max(&self) -> u64 {
        self.budget.data_bytes_max()
    }

    /// See [`raftkv_raft::Raft::suspect_electors`].
    pub fn suspect_electors(&self) -> &[NodeId] {
        self.turn.cluster.raft().suspect_electors()
    }

    pub fn health(&self) -> Health {
        self.turn.cluster.raft().health()
    }

    /// See [`raftkv_raft::Raft::commit_record`].
    pub fn commit_record(&self) -> Option<raftkv_raft::CommitRecord> {
        self.turn.cluster.raft().commit_record()
    }

    pub fn has_history_conflict(&self) -> bool {
        self.turn.cluster.raft().history_conflict().is_some()
    }

    /// See [`raftkv_raft::Raft::short_of_space`]. For a node that is down, this is its last report.
    pub fn short_of_space(&self) -> impl Iterator<Item = (NodeId, Space)> {
        self.turn.cluster.raft().short_of_space()
    }

    /// Whether a script, or a command that takes several turns, holds the other writes back.
    pub fn runs_long_command(&self) -> bool {
        !self.turn.state.is_settled() || self.scripts.holds_writes(self.turn.now)
    }

    /// The feature level that all members can read, according to the applied entries. 0 before the members have agreed
    /// on one.
    #[inline]
    pub fn level(&self) -> u32 {
        self.turn.cluster.level()
    }

    pub fn hold(&self) -> Option<UpgradeHold> {
        self.turn.cluster.levels().hold_of(self.turn.cluster.id())
    }

    pub fn has_leader(&self) -> bool {
        self.turn.cluster.has_leader()
    }

    /// Whether the state comes from another node, and is not there yet.
    pub fn awaits_data(&self) -> bool {
        self.turn.cluster.awaits_data()
    }

    /// Whether only learners can wait for this read of the log. A repair asks for single entries.
    pub fn is_only_for_learners(&self, fetch: Fetch) -> bool {
        is_only_for_learners(&self.turn, fetch)
    }

    /// Searches the waiting requests. Only traces use it.
    pub fn locate(&self, is_sought: impl Fn(Recipient) -> bool) -> Option<RequestLocation> {
        if let Some((index, writes)) = self.writes.find(&is_sought) {
            return Some(RequestLocation::InEntry { index, writes });
        }
        self.forwarder.pending().find(is_sought).map(|(to, id)| RequestLocation::Forwarded { to, id })
    }
}

#[cfg(test)]
impl Replica {
    /// The budget, and the arguments of its functions.
    pub(crate) fn budget(&mut self) -> (&mut DataBudget, &TurnContext) {
        (&mut self.budget, &self.turn)
    }

    pub(crate) fn on_memory(&mut self, memory: Option<crate::MemoryUse>) {
        self.budget.on_memory(memory);
    }

    pub(crate) fn freeze_for_image(&self) -> Option<crate::jobs::StateCopy> {
        crate::snapshots::freeze::freeze_for_image(&self.turn)
    }

    pub(crate) fn raft(&self) -> &raftkv_raft::Raft {
        self.turn.cluster.raft()
    }

    pub(crate) fn keep_alives(&self) -> &KeepAlives {
        &self.keep_alives
    }

    pub(crate) fn scripts(&self) -> &Scripts {
        &self.scripts
    }
}
