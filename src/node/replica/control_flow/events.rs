//! Passes each event of a turn to the component that it concerns. The consensus thread calls these functions in any
//! order, and then [`Replica::end_turn`].

use std::sync::Arc;

use raftkv_api::incident::PeerNote;
use raftkv_api::{Error, ErrorCode, Outcome, ScrubStatus};
use raftkv_auth::logins::JobResult;
use raftkv_base::{EntryId, NodeId, SpaceShortage};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_interthread::script_jobs::ScriptResult;
use raftkv_kv::{LoadedState, SnapshotAbout};
use raftkv_raft::{Body, DiskEvent, Input, StateDigest};

use crate::cluster::wrong_cluster::{on_other_cluster, on_protected_cluster};
use crate::control_flow::Replica;
use crate::effects::{Effects, Recipient};
use crate::jobs::{EndedSnapshot, ReclaimEvent};
use crate::members::on_removed;
use crate::memory::MemoryLimits;
use crate::notifications::notify_of_gap;
use crate::reply;
use crate::snapshots::catching_up::LogGrowth;
use crate::time::refilling::history_block_note;
use crate::writes::budget::MemoryUse;

impl Replica {
    pub fn on_net(&mut self, event: FromNet, effects: &mut Effects) {
        match event {
            FromNet::Request { origin, request, if_not_leading, .. } => {
                self.on_request(origin, request, if_not_leading, effects)
            }
            FromNet::PollInTrial { origin, request } => {
                // The check only audits the missing right. The watch engine sends a poll that the rules refuse as an
                // ordinary request.
                let _ = self.access.check_at_arrival(&self.turn, &mut self.auditor, origin, &request);
            }
            FromNet::Certified(requester) => self.auditor.on_certificate(&self.turn.state, requester),
            FromNet::Raft { message } => {
                self.turn.cluster.peers_mut().on_heard(self.turn.now, message.from);
                // A rejection may reveal an old directory, and that member may catch up before the next tick.
                self.known_problems.is_outdated |= matches!(message.body, Body::AppendRejected { .. });
                self.turn.step_raft(Input::Message(message), effects);
            }
            FromNet::Arriving { peer } => {
                self.turn.cluster.peers_mut().on_heard(self.turn.now, peer);
                self.turn.step_raft(Input::Arriving { peer }, effects);
            }
            FromNet::Forwarded { from, instance, id, term, caller, request, is_interleaved, redis_mark } => {
                let proves_lead = self.turn.cluster.raft().is_lead_proven_by((from, instance), term);
                let is_interleaved = is_interleaved && request.describe().is_short_read();
                let recipient = Recipient::Peer { from, id, caller, proves_lead, is_interleaved, redis_mark };
                #[cfg(any(test, feature = "mutants"))]
                self.turn.ledger.on_arrival(&self.turn.cluster, recipient, &request, effects);
                self.on_forwarded(recipient, term, request, effects);
            }
            FromNet::ForwardReply { from, id, reply } => self.on_peer_reply((from, id), reply, effects),
            FromNet::Told { from, note } => self.on_peer_note(from, note, effects),
            FromNet::Unsent { to, id, reply } => self.forwarder.on_unsent(&self.turn.cluster, (to, id), reply, effects),
            FromNet::LinkDown { peer, why } => {
                self.follow_new_leader(effects);
                self.forwarder.on_replies_lost(&self.turn, peer, effects);
                self.turn.cluster.on_link_down(self.turn.now, peer, why, effects);
            }
            FromNet::LinkUp { peer, level, hold, data_bytes_max, instance, is_new } => {
                self.turn.cluster.levels_mut().on_announced(peer, level);
                self.turn.cluster.levels_mut().set_hold(peer, hold);
                self.expiry.on_link_up(&self.turn);
                self.turn.cluster.peers_mut().on_link_up(self.turn.now, peer, (instance, is_new));
                self.budget.on_announced(peer, data_bytes_max);
                self.limit_announcer.on_link_up();
            }
            FromNet::HttpUrl { node, url } => self.urls.on_announced(node, url),
            FromNet::Moved { peer, address, is_announced } => {
                self.turn.cluster.peers_mut().on_moved(peer, address, is_announced)
            }
            FromNet::Removed { at, replaced_by } => on_removed(&mut self.turn, at, replaced_by, effects),
            FromNet::ProtectedCluster(address) => on_protected_cluster(&mut self.turn, &address, effects),
            FromNet::OtherCluster(other) => on_other_cluster(&mut self.turn, &other, effects),
            FromNet::DuplicateId { node, text } => {
                self.membership.rejoin_requests().on_duplicate_id(&self.turn, node);
                self.health.on_duplicate_id(self.turn.now, node, text);
            }
            FromNet::InboundUp { peer } => {
                self.turn.cluster.peers_mut().set_connects_back(peer, true);
                // Replies may have been lost with the peer's previous connection, even if the link to the peer is intact.
                self.follow_new_leader(effects);
                self.forwarder.on_replies_lost(&self.turn, peer, effects);
            }
            FromNet::InboundDown { peer } => self.turn.cluster.on_inbound_down(self.turn.now, peer, effects),
        }
    }

    fn on_peer_note(&mut self, from: NodeId, note: PeerNote, effects: &mut Effects) {
        match note {
            PeerNote::Snapshot { phase, .. } => self.snapshots.on_peer_phase(&self.turn, from, phase, effects),
            PeerNote::SpaceAlarm { wanted_bytes, .. } => self.budget.on_alarm_note(&self.turn, wanted_bytes),
            PeerNote::DataLimit { bytes, .. } => self.budget.on_announced(from, bytes),
            PeerNote::FitnessReport(report) => {
                if report.has_light_writers {
                    let shared = self.turn.state.shared();
                    shared.light_writers.note_of_peer(shared.status.cluster_second());
                }
                self.health.observer().on_fitness_report(self.turn.now, from);
                self.placement.on_fitness_report(&self.turn, from, &report)
            }
            PeerNote::HistoryReport(report) => self.budget.history_mut().on_report(&self.turn, from, &report),
            PeerNote::HistoryWanted { cursor, .. } => {
                let note = history_block_note(&self.turn, cursor);
                effects.net.push(ToNet::Tell { to: Some(from), note });
            }
            PeerNote::HistoryBlock { cursor, block, .. } => {
                let is_awaited = self.refiller.on_block(from, cursor, block);
                if is_awaited {
                    self.refiller.step(&self.turn, &self.budget, effects);
                }
            }
            PeerNote::Profile(profile) => self.membership.on_profile(&self.turn.cluster, from, *profile),
            PeerNote::Rejoin(instance) => self.membership.rejoin_requests().on_request(&self.turn, from, instance),
            _ => {} // the consensus thread reads the other notes, before it calls the replica
        }
    }

    pub fn on_disk(&mut self, event: DiskEvent, effects: &mut Effects) {
        self.known_problems.is_outdated |= !matches!(event, DiskEvent::Persisted { .. });
        self.turn.step_raft(Input::Disk(event), effects);
    }

    pub fn on_shortage(&mut self, shortage: Option<SpaceShortage>) {
        self.turn.cluster.on_shortage(shortage)
    }

    /// Takes a sample of the free space on the disk.
    pub fn on_disk_free(&mut self, free_bytes: u64) {
        self.health.on_disk_free(self.turn.now, free_bytes);
        self.budget.history_mut().on_disk_free(free_bytes)
    }

    pub fn on_scrubbed(&mut self, status: ScrubStatus, beyond_repair: Option<String>) {
        self.health.on_scrubbed(status, beyond_repair)
    }

    pub fn on_snapshot_damaged(&mut self, is_damaged: bool) {
        self.known_problems.is_outdated = true;
        self.health.on_snapshot_damaged(is_damaged)
    }

    pub fn on_snapshot_refused(&mut self, why: Option<String>) {
        self.health.on_snapshot_refused(why)
    }

    pub fn on_log_grown(&mut self, growth: LogGrowth, effects: &mut Effects) {
        self.snapshots.on_log_grown(&self.turn, &self.budget, growth, effects)
    }

    /// Freezes the state for the background thread. If that is impossible, no request gets a snapshot.
    pub fn on_snapshot_due(&mut self, effects: &mut Effects) {
        self.snapshots.on_due(&self.turn, effects)
    }

    pub fn on_writing(&mut self, is_writing: bool, effects: &mut Effects) {
        self.snapshots.on_writing(self.turn.now, is_writing, effects)
    }

    /// Answers the requests that the snapshot satisfies. If it has failed, all requests that have waited for it are refused, because
    /// the next snapshot would fail too.
    pub fn on_snapshot_ended(&mut self, ended: &EndedSnapshot, effects: &mut Effects) {
        self.snapshots.reclaimer().on_snapshot_ended(&self.turn, ended, effects);
        self.snapshots.requests().on_snapshot_ended(&self.turn.cluster, ended, effects)
    }

    pub fn on_reclaim(&mut self, event: ReclaimEvent, effects: &mut Effects) {
        self.snapshots.reclaimer().on_event(&mut self.turn, &mut self.forwarder, event, effects)
    }

    /// Refuses all requests that wait for a snapshot.
    pub fn refuse_snapshots(&mut self, code: ErrorCode, why: &str, effects: &mut Effects) {
        self.snapshots.requests().refuse_all(&self.turn.cluster, code, why, effects)
    }

    pub fn on_state_progress(&mut self, percent: u64) {
        self.snapshots.on_install_progress(&self.turn.cluster, percent)
    }

    /// The background thread has answered a request. Its client may have got another reply already.
    pub fn on_background_reply(&mut self, number: u64, result: Result<Outcome, Error>, effects: &mut Effects) {
        self.node_requests.on_background_reply(&self.turn.cluster, number, result, effects)
    }

    pub fn on_password_result(&mut self, result: JobResult) {
        self.access.authenticator().on_password_result(result)
    }

    /// Takes the limits in force: at the start, and after each change.
    pub fn on_memory_limits(&mut self, limits: MemoryLimits) {
        if self.budget.own_limit() != Some(limits.data_bytes) {
            self.limit_announcer.on_changed(limits.data_bytes);
        }
        if self.memory_enforcer.on_limits(limits) {
            self.trimmer.on_more_memory();
        }
        self.budget.on_limits(limits);
        self.turn.state.shared().memory.set_limit(limits.memory_bytes, limits.usable_bytes);
    }

    /// Takes a periodic sample of the memory of this process.
    pub fn on_resident(&mut self, memory: MemoryUse, effects: &mut Effects) {
        // A control group charges the sockets too, but neither a trim nor a defragmentation frees them.
        let published = &self.turn.state.shared().memory;
        let charged = MemoryUse { resident: memory.resident + published.socket_bytes.get() as u64, ..memory };
        let (oldest, newest) = {
            let store = self.turn.state.store();
            (store.view().oldest_revision(), store.view().revision())
        };
        let has_short_history = self.history_turnover.observe(self.turn.now, oldest, newest);
        let awaits_data =
            self.turn.state.is_replaying() || self.snapshots.install_progress(&self.turn.cluster).is_some();
        let change_bytes = self.budget.expected_change_bytes(&self.turn.state, awaits_data, memory.limit);
        published.set_store_state(has_short_history, change_bytes);
        published.on_resident(memory.resident);
        self.budget.on_memory(charged.is_short().then_some(charged));
        self.budget.history_mut().on_resident(&self.turn, memory);
        self.memory_enforcer.on_resident(&self.turn, memory.resident);
        let kept_bytes = self.list_limiter.on_resident(&self.turn, charged);
        self.defragmenter.on_resident(&self.turn, memory, kept_bytes, effects);
    }

    /// Takes the results of the script worker. It may have run only the first scripts of its job.
    pub fn on_script_results(&mut self, results: Vec<ScriptResult>, effects: &mut Effects) {
        let (proposals, unconfirmed) = self.scripts.on_results(&self.turn, &mut self.forwarder, results, effects);
        self.proposer.add_script_effects(proposals);
        for (recipient, reply) in unconfirmed {
            self.verdicts.add_as_leader(recipient, reply);
        }
    }

    /// Takes the state of an adopted snapshot, which the background thread has loaded. Raft then delivers the log after
    /// it.
    ///
    /// The snapshot may include entries whose writes still wait for their reply here. It does not hold their results,
    /// so these writes get `outcome_unknown`.
    pub fn on_state_loaded(&mut self, state: LoadedState, effects: &mut Effects) {
        let SnapshotAbout { last: EntryId { index, .. }, digest, .. } = state.about;
        effects.members = Some(Arc::clone(&state.about.members.1));
        self.restore(state);
        self.known_problems.is_outdated = true;
        notify_of_gap(&self.turn.state, effects);
        self.snapshots.on_installed(index);
        for recipient in self.writes.take_included(index) {
            effects.reply(recipient, reply::write_expired(self.turn.cluster.leader()));
        }
        self.interleaved_reads.refuse_included(&self.turn.cluster, index, effects);
        self.turn.step_raft(Input::Disk(DiskEvent::StateLoaded { index }), effects);
        // The members compare the digests of their states. Without this digest, they would check the new state only
        // after the next write.
        self.turn.cluster.raft_mut().note_applied(StateDigest { index, digest });
    }

    /// Takes over the state of a snapshot.
    pub(crate) fn restore(&mut self, LoadedState { about, store }: LoadedState) {
        self.turn.state.reset_to(&about, store.view());
        self.turn.time.restore(self.turn.now, about.cluster_time_ms);
        self.membership.learn_cluster_id(about.last.index, &about.members.1);
        self.turn.cluster.levels_mut().restore(about.level);
        let mut locked = self.turn.state.shared().served.write();
        self.turn.state.report_gap(locked.store.view().revision());
        locked.store = store;
        self.access.on_rules_changed(&self.turn.state, locked.store.view().access());
        self.turn.state.shared().watch_index.lock().end_all_waits();
        drop(locked);
        self.trimmer.find_gap(&self.turn);
        self.refiller.on_state_replaced();
    }
}
