//! The events of a turn, and the order of its steps. Safety depends on the order in [`Replica::end_turn`].

use std::sync::Arc;

use raftkv_api::incident::PeerNote;
use raftkv_api::{Error, ErrorCode, Outcome, ScrubStatus};
use raftkv_auth::logins::JobResult;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Entry, EntryId, Moment, NodeId, Space, SpaceShortage};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_kv::apply::{AppliedEntry, Results, begin_apply};
use raftkv_kv::{LoadedState, SnapshotAbout, Store};
use raftkv_raft::{DiskEvent, Input, StateDigest};

use crate::access::auditing::AuditedCommands;
use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::maybe_raise_level;
use crate::cluster::wrong_cluster::{on_other_cluster, on_protected_cluster};
use crate::effects::{Effects, Recipient};
use crate::jobs::EndedSnapshot;
use crate::limits::{APPLY_SLICE_BYTES, TURN_APPLIED_KEYS_MAX};
use crate::members::on_removed;
use crate::members::transfer::any_successor;
use crate::notices::{notify_of_entry, notify_of_gap, tick_subscribers};
use crate::replica::Replica;
use crate::reply;
use crate::snapshots::catching_up::LogGrowth;
use crate::state_machine::UnsettledEntry;
use crate::time::refilling::history_block_note;
use crate::watches::signal_watch_engines;
use crate::writes::budget::MemoryUse;
use raftkv_interthread::script_jobs::ScriptResult;

impl Replica {
    pub fn on_net(&mut self, now: Moment, event: FromNet, effects: &mut Effects) {
        match event {
            FromNet::Request { origin, request, if_not_leading, .. } => {
                self.on_request(now, origin, request, if_not_leading, effects)
            }
            FromNet::PollInTrial { origin, request } => {
                // The engine passes the poll on if the rules refuse it.
                let _ = self.access.check_at_arrival(&self.state, &mut self.auditor, now, origin, &request);
            }
            FromNet::Certified(requester) => self.auditor.on_certificate(&self.state, requester),
            FromNet::Raft { message } => {
                self.cluster.peers_mut().on_heard(now, message.from);
                self.cluster.raft_mut().step(now, Input::Message(message), &mut effects.raft);
            }
            FromNet::Forwarded { from, id, term, caller, request } => {
                self.on_forwarded(now, Recipient::Peer { from, id, caller }, term, request, effects);
            }
            FromNet::ForwardReply { from, id, reply } => self.on_peer_reply(now, (from, id), reply, effects),
            FromNet::Told { from, note: PeerNote::Snapshot { phase, .. } } => {
                self.snapshots.on_peer_phase(&self.cluster, now, from, phase, effects)
            }
            FromNet::Told { note: PeerNote::SpaceAlarm { wanted_bytes, .. }, .. } => {
                self.budget.on_alarm_note(&self.cluster, now, wanted_bytes)
            }
            FromNet::Told { from, note: PeerNote::FitnessReport(report) } => {
                if report.has_light_writers {
                    self.state.shared().light_writers.note_of_peer(self.state.shared().status.cluster_second());
                }
                self.health.observer().on_fitness_report(now, from);
                self.placement.on_fitness_report(&self.cluster, now, from, &report)
            }
            FromNet::Told { from, note: PeerNote::HistoryReport(report) } => {
                self.budget.history_mut().on_report(&self.state, now, from, &report)
            }
            FromNet::Told { from, note: PeerNote::HistoryWanted { cursor, .. } } => {
                let note = history_block_note(&self.cluster, &self.state, now, cursor);
                effects.net.push(ToNet::Tell { to: Some(from), note });
            }
            FromNet::Told { from, note: PeerNote::HistoryBlock { cursor, block, .. } } => {
                if self.refiller.on_block(from, cursor, block) {
                    self.refiller.step(&self.cluster, &self.state, &self.budget, now, effects);
                }
            }
            FromNet::Told { from, note: PeerNote::Profile(profile) } => {
                self.membership.on_profile(&self.cluster, from, *profile)
            }
            FromNet::Told { .. } => {} // the consensus thread reads the other notes
            FromNet::Unsent { to, id, reply } => self.forwarder.on_unsent(&self.cluster, (to, id), reply, effects),
            FromNet::LinkDown { peer, why } => {
                self.follow_new_leader(now, effects);
                self.forwarder.on_link_down(&self.cluster, now, peer, effects);
                self.cluster.on_link_down(now, peer, why, effects);
            }
            FromNet::LinkUp { peer, level, data_bytes_max, instance, is_new } => {
                self.cluster.levels_mut().on_announced(peer, level);
                self.expiry.on_link_up(&self.cluster, &self.state, &self.time);
                self.cluster.peers_mut().on_link_up(now, peer, (instance, is_new));
                self.budget.on_announced(peer, data_bytes_max);
            }
            FromNet::HttpUrl { node, url } => self.urls.on_announced(node, url),
            FromNet::Moved { peer, address, is_announced } => {
                self.cluster.peers_mut().on_moved(peer, address, is_announced)
            }
            FromNet::Removed { at } => on_removed(&mut self.cluster, &self.state, now, at, effects),
            FromNet::ProtectedCluster(address) => {
                on_protected_cluster(&mut self.cluster, &self.state, now, &address, effects)
            }
            FromNet::OtherCluster(other) => on_other_cluster(&mut self.cluster, &self.state, now, &other, effects),
            FromNet::DuplicateId { node, text } => self.health.on_duplicate_id(now, node, text),
            FromNet::InboundUp { peer } => self.cluster.peers_mut().set_connects_back(peer, true),
            FromNet::InboundDown { peer } => self.cluster.on_inbound_down(now, peer, effects),
        }
    }

    pub fn on_disk(&mut self, now: Moment, event: DiskEvent, effects: &mut Effects) {
        self.cluster.raft_mut().step(now, Input::Disk(event), &mut effects.raft);
    }

    pub fn on_shortage(&mut self, shortage: Option<SpaceShortage>) {
        self.cluster.on_shortage(shortage)
    }

    /// Takes a sample of the free space on the disk.
    pub fn on_disk_free(&mut self, free_bytes: u64) {
        self.budget.history_mut().on_disk_free(free_bytes)
    }

    pub fn on_scrubbed(&mut self, status: ScrubStatus, beyond_repair: Option<String>) {
        self.health.on_scrubbed(status, beyond_repair)
    }

    pub fn on_snapshot_damaged(&mut self, is_damaged: bool) {
        self.health.on_snapshot_damaged(is_damaged)
    }

    pub fn on_snapshot_refused(&mut self, why: Option<String>) {
        self.health.on_snapshot_refused(why)
    }

    pub fn on_log_grown(&mut self, now: Moment, growth: LogGrowth, effects: &mut Effects) {
        self.snapshots.on_log_grown(&self.cluster, &self.state, &self.budget, now, growth, effects)
    }

    /// Freezes the state for the background thread. If that is impossible, no request gets a snapshot.
    pub fn on_snapshot_due(&mut self, effects: &mut Effects) {
        self.snapshots.on_due(&self.cluster, &self.state, effects)
    }

    pub fn on_writing(&mut self, now: Moment, is_writing: bool, effects: &mut Effects) {
        self.snapshots.on_writing(now, is_writing, effects)
    }

    /// Answers the requests that the snapshot satisfies. If the snapshot has failed, the next one would fail too.
    pub fn on_snapshot_ended(&mut self, ended: &EndedSnapshot, effects: &mut Effects) {
        self.snapshots.requests().on_snapshot_ended(&self.cluster, ended, effects)
    }

    /// Refuses all waiting requests.
    pub fn refuse_snapshots(&mut self, code: ErrorCode, why: &str, effects: &mut Effects) {
        self.snapshots.requests().refuse_all(&self.cluster, code, why, effects)
    }

    pub fn on_state_progress(&mut self, percent: u64) {
        self.snapshots.on_install_progress(&self.cluster, percent)
    }

    /// The background thread has answered a request. Its client may have got another answer already.
    pub fn on_answered(&mut self, number: u64, result: Result<Outcome, Error>, effects: &mut Effects) {
        self.node_requests.on_answered(&self.cluster, number, result, effects)
    }

    pub fn on_password_result(&mut self, result: JobResult) {
        self.access.authenticator().on_password_result(result)
    }

    /// Takes a periodic sample of the memory of this process.
    pub fn on_resident(&mut self, now: Moment, memory: MemoryUse, effects: &mut Effects) {
        self.budget.on_memory(memory.is_short().then_some(memory));
        self.budget.history_mut().on_resident(&self.cluster, &self.state, now, memory);
        self.defragmenter.on_resident(&self.cluster, &self.state, now, memory, effects);
    }

    /// The worker has run the first scripts of its job.
    pub fn on_script_results(&mut self, now: Moment, results: Vec<ScriptResult>, effects: &mut Effects) {
        let (proposals, unconfirmed) =
            self.scripts.on_results(&self.cluster, &self.state, &mut self.forwarder, now, results, effects);
        self.proposer.add_script_effects(proposals);
        for (recipient, answer) in unconfirmed {
            self.reads.add_answer(recipient, answer);
        }
    }

    /// The state of an adopted snapshot was loaded. The log after it follows. The snapshot may include entries with
    /// writes that wait for their answer here, and their results are unknown.
    pub fn on_state_loaded(&mut self, now: Moment, state: LoadedState, effects: &mut Effects) {
        let SnapshotAbout { last: EntryId { index, .. }, digest, .. } = state.about;
        effects.members = Some(Arc::clone(&state.about.members.1));
        self.restore(now, state);
        notify_of_gap(&self.state, effects);
        self.snapshots.on_installed(index);
        for recipient in self.writes.take_included(index) {
            effects.reply(recipient, reply::write_expired(self.cluster.leader()));
        }
        self.cluster.raft_mut().step(now, Input::Disk(DiskEvent::StateLoaded { index }), &mut effects.raft);
        // Without this, nobody would compare the state before the next write.
        self.cluster.raft_mut().note_applied(StateDigest { index, digest });
    }

    /// Takes over the state of a snapshot.
    pub(crate) fn restore(&mut self, now: Moment, LoadedState { about, store }: LoadedState) {
        self.state.reset_to(&about, store.view());
        self.time.restore(now, about.cluster_time_ms);
        self.membership.learn_cluster_id(about.last.index, &about.members.1);
        self.cluster.levels_mut().restore(about.level);
        let mut locked = self.state.shared().served.write();
        self.state.report_gap(locked.store.view().revision());
        locked.store = store;
        self.access.on_rules_changed(&self.state, locked.store.view().access());
        self.state.shared().watch_index.lock().end_all_waits();
        drop(locked);
        self.trimmer.on_state_loaded(&self.state, now);
        self.refiller.on_state_replaced();
    }

    pub fn tick(&mut self, now: Moment, effects: &mut Effects) {
        self.time.advance(now);
        self.cluster.raft_mut().step(now, Input::Tick, &mut effects.raft);
        maybe_raise_level(&mut self.cluster, &self.state, now, effects);
        if let Some(first_revision) = &mut self.first_revision {
            first_revision.maybe_propose(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
        self.membership.tick(&mut self.cluster, &self.state, &self.budget, now, effects);
        self.budget.update(&mut self.cluster, &self.state, &self.defragmenter, now);
        self.budget.update_alarms(&self.cluster, &self.state, now, effects);
        self.budget.update_history(&self.cluster, &self.state, now, effects);
        self.defragmenter.tick(&self.state, now);
        self.snapshots.tick(&self.cluster, &self.state, now, effects);
        self.trimmer.check_for_loss(&self.cluster, &self.state, now);
        if self.trimmer.has_loss() {
            self.refiller.maybe_begin(&self.state, now);
        }
        self.refiller.step(&self.cluster, &self.state, &self.budget, now, effects);
        if let Some(compactor) = &mut self.compactor {
            compactor.tick(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
        self.trimmer.maybe_propose(&mut self.cluster, &self.state, &mut self.time, &self.budget, now, effects);
        self.expiry.maybe_propose(&mut self.cluster, &self.state, &mut self.time, now, effects);
        self.urls.tick(&mut self.cluster, &self.state, &mut self.time, now, effects);
        self.access.tick(&mut self.cluster, &self.state, &mut self.time, &self.proposer, now, effects);
        self.cluster.update_leaderless_since(now);
        self.time.track_outage(&self.cluster, now);
        self.health.maybe_dismiss_clients(&self.cluster, &self.state, now, effects);
        self.forwarder.tick(&self.cluster, now, effects);
        signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        self.state.shared().read_samples.tick(now);
        self.health.warn_of_refusals(&self.state, now);
        self.health.observer().tick(&self.cluster, self.state.shared(), now);
        tick_subscribers(&self.cluster, &self.state, now, effects);
        for recipient in self.transfers.tick(&self.cluster, now, effects) {
            self.placement.suspend_priorities(&self.cluster);
            self.answer_with_status(now, recipient, effects);
        }
        if let Some(to) = self.placement.tick(&self.cluster, &self.state, now, effects) {
            self.hand_over(now, to, effects);
        }
        self.expire_requests(now, now, "it did not answer in time", effects);
        self.snapshots.requests().expire(&self.cluster, &self.state, now, effects);
        self.node_requests.expire(&self.cluster, now, effects);
    }

    /// Answers the writes, reads and forwarded requests whose deadline is `cutoff` or earlier.
    fn expire_requests(&mut self, now: Moment, cutoff: Moment, why: &str, effects: &mut Effects) {
        for recipient in self.writes.take_expired(cutoff) {
            effects.reply(recipient, reply::write_expired(self.cluster.leader()));
        }
        self.reads.expire(&self.cluster, now, cutoff, effects);
        self.forwarder.expire(&self.cluster, cutoff, why, effects);
    }

    /// Ends a turn: proposes the collected writes, asks for the confirmation of reads, applies committed entries, and
    /// answers requests.
    pub fn end_turn(&mut self, now: Moment, effects: &mut Effects) {
        // This comes before new proposals, because the node may have replaced entries and won an election in the same
        // turn.
        if let Some(from) = effects.raft.truncated_from.take() {
            self.writes.on_truncated(from);
            #[cfg(feature = "mutants")]
            crate::mutants::refuse_truncated_writes(&self.cluster, &mut self.writes, effects);
        }
        self.membership.announce(&mut self.cluster, effects);
        self.hold_stale(now, effects);
        self.maybe_release(now, effects);
        self.time.maybe_extend_leases(&mut self.cluster, &self.state, now, effects);
        self.trimmer.retry(&mut self.cluster, &self.state, &mut self.time, &self.budget, now, effects);
        self.expiry.retry(&mut self.cluster, &self.state, &mut self.time, now, effects);
        self.propose_writes(now, effects);
        self.reads.confirm_admitted(&mut self.cluster, now, effects);
        self.watched_entries.ask_for_watched_commit(&mut self.cluster, &self.state, &mut self.reads, now, effects);
        effects.net.extend(effects.raft.send.drain(..).map(|message| ToNet::Send { message }));
        self.apply_committed(now, effects);
        self.state.maybe_end_replay(&self.cluster);
        self.answer_reads(now, effects);
        self.access.authenticator().end_turn(&self.cluster, &self.state, &mut self.auditor, now, effects);
        self.snapshots.freeze_if_owed(&self.cluster, &self.state, effects);
        if effects.raft.adopted.take().is_some() {
            self.discard_state(effects);
        }
        self.snapshots.requests().pass_on(&self.cluster, &self.state, effects);
        self.membership.maybe_record_cluster_id(&self.cluster, effects);
        self.state.publish_lease(&self.cluster, effects);
        self.state.shared().status.publish_cluster_time(self.time.now_ms());
        if self.state.shared().watch_index.has_sets() {
            signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        }
        if self.scripts.is_busy() {
            self.scripts.end_turn(&self.cluster, &self.state, &mut self.time, &mut self.forwarder, now, effects);
        }
    }

    /// Completes the events of a turn. A refusal is logged by the node of its client, whichever node has decided.
    #[inline]
    pub fn finish_audit(&mut self, effects: &mut Effects) {
        self.auditor.end_turn(&self.state, effects)
    }

    /// Another node's snapshot replaces the state.
    fn discard_state(&mut self, effects: &mut Effects) {
        self.snapshots.on_adopted();
        self.refiller.on_state_replaced();
        effects.replaced = Some(self.state.take_data());
    }

    /// Step 4: encodes the writes of the turn, once, and appends them to the log. Each turn proposes all collected
    /// writes that `copies` allows. Waiting for larger batches gained nothing, neither until 60 requests wait, nor for 100 us
    /// to 1 ms.
    fn propose_writes(&mut self, now: Moment, effects: &mut Effects) {
        if self.proposer.prepare(&mut self.cluster, &self.state, &self.time, now, effects).is_break()
            || self.proposer.is_idle()
        {
            return;
        }
        let within =
            self.proposer.count_within_copies(&self.cluster, &self.state, self.trimmer.assured_bytes(&self.budget));
        let postponed = self.proposer.split_off(if self.scripts.holds_writes(now) { 0 } else { within });
        if self.cluster.raft().room(now) > Space::Plenty {
            self.proposer.refuse_growing(&no_space_reply(&self.cluster, now), effects);
        }
        let growth = self.budget.refuse_growth(&self.cluster, &self.state, &mut self.proposer, now, effects);
        let times = self.time.entry_times(&self.cluster, &self.state, now);
        if let Some(last) =
            self.proposer.propose_all(&mut self.cluster, &self.state, &mut self.writes, now, times, effects)
        {
            self.budget.reserve(last, growth);
        }
        self.proposer.put_back(postponed);
    }

    /// Lets the readers on other threads read the state after each slice of `APPLY_SLICE_BYTES`. After
    /// `TURN_APPLIED_KEYS_MAX`, or within a long entry, it leaves the rest to the next turn.
    pub fn apply_committed(&mut self, now: Moment, effects: &mut Effects) {
        if effects.raft.committed.is_empty() && self.state.is_settled() {
            return;
        }
        if self.state.is_replaying() {
            self.state.maybe_end_replay(&self.cluster);
            self.state.publish_integrity(&self.cluster);
        }
        let mut committed = std::mem::take(&mut effects.raft.committed);
        let shared = Arc::clone(self.state.shared());
        let mut locked = shared.served.write();
        let (mut bytes, work_max) = (0, locked.store.hidden_work() + TURN_APPLIED_KEYS_MAX);
        // Consensus hands out no entry again after it has adopted a snapshot.
        let may_stop = effects.raft.adopted.is_none() && holds(Guard::TurnKeysBounded);
        let mut entries = committed.iter();
        while effects.fatal.is_none() && (!self.state.is_settled() || entries.len() > 0) {
            if locked.store.hidden_work() >= work_max && may_stop {
                self.cluster.raft_mut().take_back(self.state.last_begun());
                break;
            }
            if !self.state.is_settled() {
                if let Some(UnsettledEntry { id, applied, audited }) = self.state.settle_some(&mut locked.store) {
                    self.on_applied(now, &locked.store, id, applied, audited, effects);
                }
                continue;
            }
            let entry = entries.next().expect("the loop has seen one");
            self.apply(now, &mut locked.store, entry, effects);
            bytes += entry.cost_bytes();
            if bytes >= APPLY_SLICE_BYTES {
                bytes = 0;
                locked.let_readers_in();
            }
        }
        drop(locked); // readers must not wait while the entries are freed
        committed.clear();
        effects.raft.committed = committed;
    }

    /// Step 7: applies an entry, or begins to.
    fn apply(&mut self, now: Moment, store: &mut Store, entry: &Entry, effects: &mut Effects) {
        assert_eq!(entry.index, self.state.applied().next(), "entries are applied in order, each once");
        let audited = self.auditor.audited_commands(&self.state, store.view(), entry);
        let is_awaited = self.writes.awaits(entry.index) || audited.is_some();
        let applied = begin_apply(store, entry, if is_awaited { Results::Wanted } else { Results::Unwanted });
        match applied {
            Ok(applied) if store.is_settled() => self.on_applied(now, store, entry.id(), applied, audited, effects),
            Ok(applied) => self.state.suspend_entry(UnsettledEntry { id: entry.id(), applied, audited }),
            Err(error) => effects.fatal = Some(error),
        }
    }

    /// Tells the components about the applied entry `id`, and answers the requests that waited for it.
    fn on_applied(
        &mut self,
        now: Moment,
        store: &Store,
        id: EntryId,
        mut applied: AppliedEntry,
        audited: Option<AuditedCommands>,
        effects: &mut Effects,
    ) {
        if let Some(audited) = audited {
            audited.report(&applied.results, &mut effects.audit);
        }
        if self.state.shared().subscribers.has_subscribers() {
            notify_of_entry(&self.state, store.view(), self.state.revision(), &mut applied, effects);
        }
        self.watched_entries.on_applied(&self.state, now, self.state.revision(), store.view());
        let digest = self.state.advance(id.index, applied.cluster_time_ms.unwrap_or(0), store.view());
        self.cluster.raft_mut().note_applied(digest);
        if let Some(stamp_ms) = applied.cluster_time_ms {
            self.time.on_stamp(&self.cluster, &self.state, now, id.term, stamp_ms);
        }
        if self.access.is_behind(store.view().access()) {
            // The subscriptions lie below the old prefix.
            if self.access.redis_prefix() != store.view().access().redis_prefix() {
                notify_of_gap(&self.state, effects);
            }
            effects.snapshot_wanted =
                effects.snapshot_wanted.max(self.access.on_rules_changed(&self.state, store.view().access()));
            // Each watch must pass the new rules.
            self.state.shared().watch_index.lock().end_all_waits();
        }
        if let Some(members) = applied.members {
            self.auditor.on_members_applied(&self.state, id.index, &members, &mut effects.audit);
            self.membership.learn_cluster_id(id.index, &members);
            self.cluster.peers_mut().note_directories(&members);
            effects.members = Some(members);
        }
        if let Some(level) = applied.level {
            self.cluster.levels_mut().on_applied(level);
        }
        self.writes.answer_entry(&mut self.cluster, id, applied.results, store.view(), effects);
    }

    /// The node is about to stop. If it leads, it hands over first, so that no client has to wait for an election timeout.
    pub fn stop(&mut self, now: Moment, effects: &mut Effects) {
        let successor = any_successor(&self.cluster, now, |peer| self.placement.priority_of(peer));
        if let Some(to) = successor {
            self.hand_over(now, to, effects);
        }
        self.cluster.begin_stop(successor);
    }

    pub(super) fn hand_over(&mut self, now: Moment, to: NodeId, effects: &mut Effects) {
        self.propose_writes(now, effects); // the successor needs the writes that this node has accepted
        self.cluster.raft_mut().step(now, Input::Transfer { to }, &mut effects.raft);
    }

    /// Answers all waiting requests, because the node stops.
    pub fn give_up(&mut self, now: Moment, effects: &mut Effects) {
        self.state.shared().served.publish(None);
        self.state.shared().status.publish_stopping();
        self.expire_requests(now, Moment(u64::MAX), &format!("node {} is stopping", self.cluster.id()), effects);
        self.forwarder.give_up_held(&self.cluster, effects);
        self.transfers.give_up(effects);
        self.membership.give_up(&self.cluster, effects);
        self.access.authenticator().give_up(&self.cluster, &self.state, &mut self.auditor, now, effects);
        self.scripts.give_up(&self.cluster, effects);
        self.state.settle_all();
        signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        let why = format!("node {} is stopping; ask another one", self.cluster.id());
        self.snapshots.requests().refuse_all(&self.cluster, ErrorCode::ShuttingDown, &why, effects);
        self.node_requests.refuse_if(&self.cluster, ErrorCode::ShuttingDown, &why, |_| true, effects);
    }
}
