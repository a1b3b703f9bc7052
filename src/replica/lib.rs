//! A node without threads. It takes events and returns [`Effects`].
//!
//! The replica owns the Raft state and all waiting requests. Only the replica writes the key-value state, and other
//! threads read it through [`Served`]. The replica runs on the consensus thread of a real or embedded node. It uses no
//! clock, socket, file or thread, so the simulator runs it too.
//!
//! A turn consists of any number of events and one [`Replica::end_turn`]. `end_turn` proposes the collected writes,
//! applies committed entries, and answers requests.
//!
//! | module | content |
//! |---|---|
//! | `requests` | where each request goes, where it waits, and its answer |
//! | `writes` | a write's way into the log and into the state; the budget for data |
//! | `reads` | a read's confirmation, and its answer |
//! | `watches` | the polls of watches |
//! | `access` | the checks of permissions, logins, and the audit |
//! | `scripts`, `notices` | Redis's scripts; the notices for its subscribers |
//! | `time` | cluster time, expiry, and trims of the history |
//! | `members` | changes of the members, their connections, the feature level, and the hand-over |
//! | `snapshots` | clients' requests for a snapshot; the state for a snapshot; the turns of the nodes |
//! | `dismissal` | when a node that can't serve lets its clients go |
//! | `defragmenting` | when the node closes the holes in its memory |
//! | `problems`, `refusal_report` | sentences about the problems of this node; those about refusals at its limits |

mod access;
mod defragmenting;
mod dismissal;
pub mod jobs;
pub mod log_pages;
mod members;
mod notices;
pub mod problems;
mod reads;
mod refusal_report;
mod requests;
pub mod script_work;
mod scripts;
mod snapshots;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod time;
mod watches;
mod writes;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use access::AccessControl;
pub use access::AccessSettings;
use defragmenting::Defragmenting;
use members::PendingChange;
use members::handover::{PendingTransfer, Stopping};
use members::levels::Levels;
use members::peers::PeerLink;
use members::urls::Urls;
pub use members::wrong_cluster::PEERS_AWAITED;
use raftkv_api::incident::PeerNote;
use raftkv_api::{ErrorCode, ScrubStatus};
use raftkv_auth::logins::PasswordJob;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{
    ClusterId, EntryId, EntryKind, LogIndex, Members, Moment, NodeId, Random, Role, Shortage, Space, Term,
};
use raftkv_disk::LoadedState;
use raftkv_kv::{Frozen, Store};
use raftkv_raft::{DiskEvent, Health, Input, Outputs, Raft, StateDigest};
use raftkv_shared::audit::AuditEvent;
use raftkv_shared::events::{FromNet, KnownMembers, ToNet};
use raftkv_shared::reads::Served;
use refusal_report::RefusalReport;
use requests::about_node::NodeRequests;
use requests::admit::Admitted;
use requests::in_progress::{Expired, PendingReads, Waiting};
pub use requests::in_progress::{Waiter, Whereabouts};
use requests::leaderless::queue::LeaderlessQueue;
use requests::reply;
use scripts::Scripts;
use snapshots::SnapshotRequests;
pub use snapshots::catching_up::LogGrowth;
use snapshots::catching_up::PostponedSnapshot;
use snapshots::turns::SnapshotTurns;
use time::calendar::Calendar;
use time::cluster_clock::ClusterClock;
use time::expiry::Expiring;
use time::outage::Outage;
pub use time::trimming::HistoryBudget;
use time::trimming::Trimming;
use watches::polls::Polls;
use watches::watched_entries::WatchedEntries;
pub use writes::apply::{ApplyError, Results, apply};
use writes::budget::Budget;
pub use writes::budget::MemoryUse;
use writes::copies::UnappliedCopies;
use writes::{StateSummary, UnsettledEntry};

use crate::jobs::{FrozenState, NodeRequest};
use crate::script_work::ScriptJob;

#[derive(Debug)]
pub struct ReplicaConfig {
    /// Its seed must differ between the starts of a node, because the ids of forwarded requests begin at a random
    /// number. The leader may still answer a request from before the restart, and this answer must not match a request
    /// of the new process.
    pub raft: raftkv_raft::Config,
    pub cluster_name: String,
    /// The cluster that the data directory belongs to, if the directory knows it. Usually the log names it too.
    pub cluster: Option<ClusterId>,
    pub request_timeout: Duration,
    /// The highest feature level that this program can read: `limits::PEER_PROTOCOL_LEVEL`, or less in tests.
    pub level: u32,
    /// Whether the id of a removed member is never used again: see [`Members::retired`].
    pub retires_ids: bool,
    /// The state of a snapshot, up to [`raftkv_raft::Recovered::applied`].
    pub state: Option<LoadedState>,
    /// The replica publishes the applied state here, for readers on other threads.
    pub served: Arc<Served>,
}

/// The requests of a turn to the other threads. The caller empties it after each turn.
#[derive(Debug, Default)]
pub struct Effects {
    /// The requests of consensus. [`Replica::end_turn`] carries out those for the replica and the network. It leaves
    /// the requests to the disk, the changes of role and the acknowledged appends to the caller.
    pub raft: Outputs,
    pub net: Vec<ToNet>,
    /// A client has asked for a scrub of the log.
    pub scrub: bool,
    /// Clients wait for a snapshot that includes this entry.
    pub snapshot_wanted: Option<LogIndex>,
    /// Requests that the background thread answers, each with its number.
    pub node_requests: Vec<(u64, NodeRequest)>,
    /// Work for the thread that hashes passwords.
    pub password_job: Option<PasswordJob>,
    pub script_job: Option<ScriptJob>,
    pub audit: Vec<AuditEvent>,
    /// The state for a snapshot.
    pub frozen: Option<FrozenState>,
    /// Another node waits for the end of this node's snapshot.
    pub is_snapshot_awaited: bool,
    /// The frozen copies of the state take much memory.
    pub are_copies_costly: bool,
    /// The old state, which a snapshot of another node replaces.
    pub replaced: Option<Frozen>,
    /// The new members of the cluster, from an applied entry.
    pub members: Option<Arc<Members>>,
    /// The members in the log have changed. The entry may not be committed yet.
    pub known_members: Option<KnownMembers>,
    /// The data directory can record the id of its cluster, because the entry that names the cluster is committed and
    /// durable on this node. An earlier record would be dangerous: a directory that knows its cluster but has an empty
    /// log counts as damaged.
    pub record_cluster: Option<ClusterId>,
    /// A committed entry can't be applied, so the node must end.
    pub fatal: Option<ApplyError>,
}

pub struct Replica {
    id: NodeId,
    cluster_name: String,
    cluster: Option<ClusterId>,
    /// The cluster's id, and the last entry of the state that names it, until this entry is durable.
    unrecorded: Option<(LogIndex, ClusterId)>,
    request_timeout: Duration,
    started: Moment,
    raft: Raft,
    served: Arc<Served>,
    applied: LogIndex,
    unsettled: Option<Box<UnsettledEntry>>,
    settled: StateSummary,
    /// The state must be frozen for a snapshot as soon as it is settled.
    owes_snapshot: bool,
    clock: ClusterClock,
    calendar: Calendar,
    /// The latest time stamp in the applied entries.
    applied_time_ms: u64,
    admitted: Admitted,
    waiting: Waiting,
    held: LeaderlessQueue,
    /// Requests in `held` may go on at the end of this turn.
    release_due: bool,
    /// The leader for which the waiting requests are prepared, and its term.
    served_by: (Term, Option<NodeId>),
    snapshot_requests: SnapshotRequests,
    turns: SnapshotTurns,
    postponed_snapshot: Option<PostponedSnapshot>,
    node_requests: NodeRequests,
    /// The last node that has sent its data, and how much of that is installed, in percent.
    state_from: Option<(NodeId, u64)>,
    /// A damaged snapshot has no replacement yet.
    snapshot_is_damaged: bool,
    /// Why the disk has refused the last snapshot.
    snapshot_refused: Option<String>,
    peers: BTreeMap<NodeId, PeerLink>,
    /// The links to nodes that this node's log does not name. Mostly, they know later members than this node.
    guests: BTreeMap<NodeId, PeerLink>,
    /// The members that the net thread knows.
    known: KnownMembers,
    /// Clients that wait for changes of the members.
    changes: Vec<PendingChange>,
    retires_ids: bool,
    levels: Levels,
    /// Since when the admitted writes wait until this leader knows the feature level.
    level_awaited_since: Option<Moment>,
    budget: Budget,
    defragmenting: Defragmenting,
    copies: UnappliedCopies,
    trimming: Trimming,
    expiring: Expiring,
    outage: Outage,
    urls: Urls,
    refusal_report: RefusalReport,
    access: AccessControl,
    scripts: Scripts,
    /// The address of the last known leader, for the clients of Redis's Sentinel.
    master_address: Option<Arc<str>>,
    polls: Polls,
    watched: WatchedEntries,
    /// The node ids under which two processes run, each with the time and text of the last report. The net thread
    /// repeats a report while both processes are alive.
    rivals: BTreeMap<NodeId, (Moment, String)>,
    /// Why this node serves no data, and what the operator can do: see [`members::wrong_cluster`].
    wrong_cluster: Option<String>,
    /// The address in this node's options, which may be newer than the one in the log.
    own_address: Arc<str>,
    scrub: ScrubStatus,
    /// Damage in this node's log that no other node's copy can repair.
    beyond_repair: Option<String>,
    shortage: Option<Shortage>,
    /// The time of the first tick without a known leader. `None`: the last tick knew a leader.
    leaderless_since: Option<Moment>,
    /// The time of the last [`ToNet::Dismiss`].
    dismissed_at: Moment,
    stopping: Stopping,
    /// Clients that wait until another node leads.
    transfers: Vec<PendingTransfer>,
}

impl Replica {
    pub fn new(config: ReplicaConfig, recovered: raftkv_raft::Recovered, now: Moment) -> Replica {
        let id = config.raft.id;
        let cluster = recovered.members.last().map(|(_, members)| members.cluster).or(config.cluster);
        // The upper half of the range is left for counting.
        let forward_id_first = Random::new(config.raft.seed).next() >> 1;
        let own = config.raft.bootstrap.get(id).map_or("".into(), |member| member.address.clone());
        let access = AccessControl::new(&recovered);
        let raft = Raft::new(config.raft, recovered, now);
        let mut replica = Replica {
            id,
            cluster_name: config.cluster_name,
            cluster,
            unrecorded: None,
            request_timeout: config.request_timeout,
            started: now,
            served: config.served,
            applied: LogIndex::ZERO,
            unsettled: None,
            settled: StateSummary::default(),
            owes_snapshot: false,
            clock: ClusterClock::default(),
            calendar: Calendar::default(),
            applied_time_ms: 0,
            admitted: Admitted::default(),
            waiting: Waiting::new(forward_id_first),
            held: LeaderlessQueue::default(),
            release_due: false,
            served_by: (Term::ZERO, None),
            snapshot_requests: SnapshotRequests::default(),
            turns: SnapshotTurns::default(),
            postponed_snapshot: None,
            node_requests: NodeRequests::default(),
            state_from: None,
            snapshot_is_damaged: false,
            snapshot_refused: None,
            peers: BTreeMap::new(),
            guests: BTreeMap::new(),
            known: KnownMembers::default(),
            changes: Vec::new(),
            retires_ids: config.retires_ids,
            levels: Levels::new(config.level),
            level_awaited_since: None,
            budget: Budget::default(),
            defragmenting: Defragmenting::default(),
            copies: UnappliedCopies::default(),
            trimming: Trimming::default(),
            expiring: Expiring::default(),
            outage: Outage::at_start(),
            urls: Urls::default(),
            refusal_report: RefusalReport::default(),
            access,
            scripts: Scripts::default(),
            master_address: None,
            polls: Polls::default(),
            watched: WatchedEntries::default(),
            rivals: BTreeMap::new(),
            wrong_cluster: None,
            own_address: own,
            scrub: ScrubStatus::default(),
            beyond_repair: None,
            shortage: None,
            leaderless_since: None,
            dismissed_at: now,
            stopping: Stopping::No,
            transfers: Vec::new(),
            raft,
        };
        if let Some(state) = config.state {
            let digest = StateDigest { index: state.about.last.index, digest: state.about.digest };
            replica.restore(now, state);
            replica.raft.note_applied(digest);
            replica.unrecorded.take_if(|_| config.cluster.is_some());
        }
        let members = replica.raft.view().members;
        replica.take_addresses(&members);
        replica.served.write().me = Some(replica.me());
        replica
    }

    /// Ends a turn: proposes the collected writes, asks for the confirmation of reads, applies committed entries, and
    /// answers requests.
    pub fn end_turn(&mut self, now: Moment, effects: &mut Effects) {
        // This comes before new proposals, because the node may have replaced entries and won an election in the same
        // turn.
        if let Some(from) = effects.raft.truncated_from.take() {
            self.on_truncated(from, effects);
        }
        self.announce_members(effects);
        self.hold_stale(now, effects);
        self.maybe_release(now, effects);
        self.maybe_extend_leases(now, effects);
        self.retry_trim(now, effects);
        self.retry_expiry(now, effects);
        self.propose_writes(now, effects);
        self.ask_majority_for_reads(now, effects);
        self.ask_majority_for_answers(now, &mut effects.raft);
        self.ask_leader_for_reads(now, effects);
        self.ask_for_watched_commit(now, effects);
        effects.net.extend(effects.raft.send.drain(..).map(|message| ToNet::Send { message }));
        self.apply_committed(now, effects);
        self.follow_replay();
        self.answer_reads(now, effects);
        self.answer_polls(now, effects);
        self.answer_logins(now, effects);
        self.replace_state(effects);
        self.pass_on_snapshot_requests(effects);
        let durable = self.raft.durable_index();
        // A node that follows under an id of another directory is no member. It may still join with its own directory.
        if self.unrecorded.is_some()
            && self.raft.is_member()
            && let Some((_, cluster)) = self.unrecorded.take_if(|(index, _)| *index <= durable)
        {
            effects.record_cluster = Some(cluster);
        }
        self.publish_lease(effects);
        if self.scripts.is_busy() {
            self.tend_scripts(now, effects);
        }
    }

    /// Whether this node follows, and nothing waits for its state. Acknowledgements depend on the disk alone, so the caller
    /// may then withhold committed entries from [`Replica::end_turn`].
    pub fn may_apply_later(&self, effects: &Effects) -> bool {
        let Outputs { role_changes, snapshot_is_due, adopted, committed, .. } = &effects.raft;
        self.raft.role() == Role::Follower
            && role_changes.is_empty()
            && !snapshot_is_due
            && adopted.is_none()
            && committed.iter().all(|entry| entry.kind == EntryKind::Commands)
            && !self.has_more_to_apply()
            && !self.has_watched_entry()
            && self.has_only_parked_polls()
    }

    pub fn role(&self) -> Role {
        self.raft.role()
    }

    /// See [`Raft::awaits_disk`].
    pub fn awaits_disk(&self) -> bool {
        self.raft.awaits_disk() || self.has_watched_entry()
    }

    /// Publishes the time until which other threads may answer reads. This must be the last step of a turn, after all
    /// its committed entries are applied. It must come before any message of the turn leaves, above all before a vote
    /// for another node. Only a follower defers entries, and a follower has no lease.
    fn publish_lease(&self, effects: &Effects) {
        let goes_on = !self.is_draining() && effects.fatal.is_none();
        let until = self.raft.lease_until(self.applied).filter(|_| goes_on);
        if self.is_draining() {
            self.served.publish_stopping();
        }
        self.served.publish_term(self.raft.term_and_leader().0);
        self.served.publish_level(self.level());
        self.publish_soundness();
        self.served.publish_leaderless(self.leaderless_since.filter(|_| self.raft.term_and_leader().1.is_none()));
        if until.is_some() || holds(Guard::LeaseGivenUp) {
            self.served.publish(until);
        }
    }

    fn publish_soundness(&self) {
        self.served.publish_soundness(self.raft.diverged().is_none() && !self.raft.lacks_state() && !self.hides_keys());
    }

    /// Whether no request waits for an answer.
    pub fn is_idle(&self) -> bool {
        self.has_only_parked_polls() && self.polls.is_empty()
    }

    fn has_only_parked_polls(&self) -> bool {
        let Admitted { writes, reads, reads_here, answers } = &self.admitted;
        self.waiting.is_empty()
            && self.held.is_empty()
            && !self.polls.has_due()
            && !self.scripts.is_busy()
            && self.changes.is_empty()
            && self.transfers.is_empty()
            && !self.awaits_successor()
            && writes.is_empty()
            && reads.is_empty()
            && reads_here.is_empty()
            && answers.is_empty()
    }

    /// Whether the turn had no time for some committed entries. The next tick applies more of them.
    pub fn has_more_to_apply(&self) -> bool {
        self.raft.has_undelivered() || self.unsettled.is_some()
    }

    /// Whether a script, or a command that takes several turns, holds the other writes back.
    pub fn runs_long_command(&self, now: Moment) -> bool {
        self.unsettled.is_some() || self.scripts.holds_writes(now)
    }

    /// Searches the waiting requests. Only traces use it.
    pub fn whereabouts(&self, is_sought: impl Fn(Waiter) -> bool) -> Option<Whereabouts> {
        self.waiting.whereabouts(is_sought)
    }

    /// Answers all waiting requests, because the node stops.
    pub fn give_up(&mut self, now: Moment, effects: &mut Effects) {
        self.served.publish(None);
        self.served.publish_stopping();
        let expired = self.waiting.take_all();
        self.answer_expired(now, expired, &format!("node {} is stopping", self.id), effects);
        let forwards = self.held.take_forwards().into_iter().map(|held| held.waiter);
        let held: Vec<Waiter> = self.held.take_all().map(|held| held.waiter).chain(forwards).collect();
        for waiter in held {
            reply::answer(waiter, reply::shutting_down(self.id, self.leader()), &mut effects.net);
        }
        Self::give_up_transfers(std::mem::take(&mut self.transfers), "this node is stopping", effects);
        self.give_up_changes(effects);
        self.give_up_logins(now, effects);
        self.give_up_scripts(effects);
        self.polls.end_all_waits();
        self.served.write().store.settle();
        self.unsettled = None;
        while self.polls.has_due() {
            self.answer_polls(now, effects);
        }
        let why = format!("node {} is stopping; ask another one", self.id);
        self.refuse_snapshots(ErrorCode::ShuttingDown, &why, effects);
        self.refuse_node_requests(ErrorCode::ShuttingDown, &why, |_| true, effects);
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn view(&self) -> raftkv_raft::RaftView {
        self.raft.view()
    }

    /// The last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The key-value state as of [`Replica::applied`].
    pub fn store(&self) -> impl Deref<Target = Store> {
        self.served.store()
    }

    /// The term of the entry at `index`; `None` after the end of the log. For checks in tests.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.raft.term_at(index)
    }

    /// See [`Raft::log_start`].
    pub fn log_start(&self) -> EntryId {
        self.raft.log_start()
    }

    /// See [`Raft::log_bytes`].
    pub fn log_bytes(&self) -> (usize, bool) {
        self.raft.log_bytes()
    }

    /// See [`Raft::wakes_at`].
    pub fn wakes_at(&self, now: Moment) -> Option<Moment> {
        let Some(step_at) = self.defragmenting.step_at() else { return self.raft.wakes_at(now) };
        Some(self.raft.wakes_at(now).map_or(step_at, |at| at.min(step_at)))
    }

    pub fn has_leader(&self) -> bool {
        self.raft.term_and_leader().1.is_some()
    }

    /// See [`Raft::elected_past`].
    pub fn elected_past(&self) -> &[NodeId] {
        self.raft.elected_past()
    }

    pub fn health(&self) -> Health {
        self.raft.health()
    }

    /// See [`Raft::short_of_room`]. For a node that is down, this is its last report.
    pub fn short_of_room(&self) -> impl Iterator<Item = (NodeId, Space)> {
        self.raft.short_of_room()
    }

    pub fn on_disk(&mut self, now: Moment, event: DiskEvent, effects: &mut Effects) {
        self.raft.step(now, Input::Disk(event), &mut effects.raft);
    }

    pub fn on_shortage(&mut self, shortage: Option<Shortage>) {
        self.shortage = shortage;
    }

    pub fn on_scrubbed(&mut self, status: ScrubStatus, beyond_repair: Option<String>) {
        (self.scrub, self.beyond_repair) = (status, beyond_repair);
    }

    pub fn on_net(&mut self, now: Moment, event: FromNet, effects: &mut Effects) {
        match event {
            FromNet::Request { origin, request, if_not_leading, .. } => {
                self.on_request(now, origin, request, if_not_leading, effects)
            }
            FromNet::EndWait { connection } => self.polls.end_wait(connection),
            FromNet::EndWatchSet { connection } => self.polls.sets.close(connection),
            FromNet::Certified(requester) => self.audit_certificate(requester),
            FromNet::Raft { message } => {
                self.on_heard(now, message.from);
                self.raft.step(now, Input::Message(message), &mut effects.raft);
            }
            FromNet::Forwarded { from, id, term, caller, request } => {
                self.on_forwarded(now, Waiter::Peer { from, id, caller }, term, request, effects);
            }
            FromNet::ForwardReply { from, id, reply } => self.on_forward_reply(now, (from, id), reply, effects),
            FromNet::Told { from, note: PeerNote::Snapshot { phase, .. } } => {
                self.on_peer_phase(now, from, phase, effects)
            }
            FromNet::Told { note: PeerNote::SpaceAlarm { wanted_bytes, .. }, .. } => {
                self.on_alarm_note(now, wanted_bytes)
            }
            FromNet::Told { .. } => {} // the thread's witness and tracer read the other notes
            FromNet::Unsent { to, id, reply } => self.on_unsent((to, id), reply, effects),
            FromNet::LinkDown { peer, why } => self.on_link_down(now, peer, why, effects),
            FromNet::LinkUp { peer, level, data_bytes_max, instance, is_new } => {
                self.on_link_up(now, peer, level, (instance, is_new));
                self.on_budget(peer, data_bytes_max);
            }
            FromNet::HttpUrl { node, url } => self.urls.on_announced(node, url),
            FromNet::Moved { peer, address, is_announced } => self.on_moved(peer, address, is_announced),
            FromNet::Removed { at } => self.raft.step(now, Input::Removed { at }, &mut effects.raft),
            FromNet::ProtectedCluster(address) => self.on_protected_cluster(now, &address, effects),
            FromNet::OtherCluster(other) => self.on_other_cluster(now, &other, effects),
            FromNet::Rivals { node, text } => drop(self.rivals.insert(node, (now, text))),
            FromNet::InboundUp { peer } => self.on_inbound(now, peer, true, effects),
            FromNet::InboundDown { peer } => self.on_inbound(now, peer, false, effects),
        }
    }

    pub fn tick(&mut self, now: Moment, effects: &mut Effects) {
        self.clock.advance(now);
        self.raft.step(now, Input::Tick, &mut effects.raft);
        self.maybe_raise_level(now, effects);
        self.tend_members(now, effects);
        self.update_budget(now);
        self.tend_alarms(now, effects);
        self.maybe_defragment(now);
        self.tend_postponed_snapshot(now, effects);
        self.tend_turns(now, effects);
        self.maybe_trim(now, effects);
        self.maybe_expire(now, effects);
        self.maybe_note_urls(now, effects);
        self.tend_access(now, effects);
        self.leaderless_since = (!self.has_leader()).then(|| self.leaderless_since.unwrap_or(now));
        self.tend_outage(now);
        self.tend_dismissal(now, effects);
        self.tend_held(now, effects);
        self.tend_polls(now);
        self.served.read_samples.tick(now);
        self.refusal_report.warn(now, &self.served.refusals);
        self.tend_subscribers(now, effects);
        self.tend_transfers(now, effects);
        let expired = self.waiting.take_expired(now);
        self.answer_expired(now, expired, "it did not answer in time", effects);
        self.expire_snapshot_requests(now, effects);
        self.expire_node_requests(now, effects);
    }

    fn answer_expired(&mut self, now: Moment, expired: Expired, why: &str, effects: &mut Effects) {
        let (leader, unopened) = (self.leader(), self.why_unopened(now));
        for waiter in expired.writes {
            reply::answer(waiter, reply::write_expired(leader.clone()), &mut effects.net);
        }
        for PendingReads { reads, answers, .. } in expired.reads {
            for (waiter, _) in reads {
                reply::answer(waiter, reply::read_expired(unopened.as_deref(), leader.clone()), &mut effects.net);
            }
            for (waiter, _) in answers {
                reply::answer(waiter, reply::write_replaced(self.id, leader.clone()), &mut effects.net);
            }
        }
        for forward in expired.forwards {
            let reply = reply::forward_failed(forward.is_write, why, leader.clone());
            reply::answer(forward.waiter, reply, &mut effects.net);
        }
    }
}
