//! The parts of a turn around its events: its beginning, the periodic tick, and its end. Safety depends on the order of the
//! phases in [`Replica::end_turn`]. The numbered steps are those of a put, in `src/README.md`.

use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Moment, NodeId, Role, Space};
use raftkv_interthread::events::ToNet;
use raftkv_raft::Input;

use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::maybe_raise_level;
use crate::control_flow::Replica;
use crate::control_flow::applying::ApplyPolicy;
use crate::control_flow::renewing::log_renewals;
use crate::effects::Effects;
use crate::notifications::tick_subscribers;
use crate::reply;
use crate::watches::signal_watch_engines;

impl Replica {
    /// Sets the time for all events and queries up to the next turn. Call it before the first event of each turn.
    #[inline]
    pub fn begin_turn(&mut self, now: Moment) {
        self.turn.now = now;
    }

    /// Does the periodic work of all components, in five phases. Only the order that a comment names matters within a phase.
    pub fn tick(&mut self, effects: &mut Effects) {
        #[cfg(any(test, feature = "mutants"))]
        self.turn.ledger.on_tick(self.turn.now);
        // All later phases need the present time and role.
        self.turn.advance_time();
        self.turn.step_raft(Input::Tick, effects);

        self.tick_cluster(effects);
        self.tick_storage(effects);
        self.tick_own_writes(effects);
        self.tick_requests(effects);
        // This phase comes last, because it reports the results of the others.
        self.tick_health();
    }

    /// Raises the feature level, and changes the members. The level goes first, because most other entries need one.
    fn tick_cluster(&mut self, effects: &mut Effects) {
        maybe_raise_level(&mut self.turn, effects);
        if let Some(first_revision) = &mut self.first_revision {
            first_revision.maybe_propose(&mut self.turn, effects);
        }
        self.membership.tick(&mut self.turn, &self.budget, effects);
    }

    /// Keeps the data within the memory and the disk. The budget goes first, because the other components read it.
    fn tick_storage(&mut self, effects: &mut Effects) {
        self.budget.update(&mut self.turn, &self.defragmenter);
        self.budget.update_alarms(&self.turn, effects);
        self.budget.update_history(&self.turn, effects);
        self.limit_announcer.tick(self.turn.now, effects);
        self.freer.tick(&self.turn);
        self.list_limiter.tick(&self.turn);
        self.defragmenter.tick(&self.turn, &mut self.list_limiter);
        self.snapshots.tick(&mut self.turn, &mut self.forwarder, effects);
        self.tick_history(effects);
    }

    /// Proposes the changes of keys and users that no client asks for.
    fn tick_own_writes(&mut self, effects: &mut Effects) {
        self.propose_expiry(effects);
        self.urls.tick(&mut self.turn, effects);
        if let Some(demand) = &mut self.login_demand {
            demand.tick(&mut self.turn, effects);
        }
        self.access.tick(&mut self.turn, &self.proposer, effects);
    }

    /// Moves the waiting clients on, or answers them. The time without a leader goes first, because it decides how long they wait.
    fn tick_requests(&mut self, effects: &mut Effects) {
        self.turn.cluster.update_leaderless_since(self.turn.now);
        self.turn.track_outage();
        self.health.maybe_drain_clients(&self.turn, effects);
        self.forwarder.tick(&self.turn, effects);
        signal_watch_engines(&self.turn, &self.budget, effects);
        tick_subscribers(&self.turn, effects);
        self.tick_leadership(effects);
        self.tick_pacers();
        self.expire_requests(self.turn.now, "it did not answer in time", effects);
        self.snapshots.requests().expire(&self.turn, effects);
        self.node_requests.expire(&self.turn, effects);
    }

    fn tick_pacers(&mut self) {
        let (now, status) = (self.turn.now, &self.turn.state.shared().status);
        let throttled = status.take_throttled_time();
        self.pacer.tick(now, if self.role() == Role::Leader { throttled } else { Duration::ZERO });
        self.round_pacer.tick(now);
        if !throttled.is_zero() {
            self.round_pacer.on_quota_stop(now, throttled, status.process_load().allowed_millicores);
        }
    }

    fn tick_health(&mut self) {
        self.turn.state.shared().read_samples.tick(self.turn.now);
        self.health.observer().tick(&self.turn);
        self.health.track_refusals(&self.turn);
        self.health.track_stalls(&mut self.turn);
        self.publish_problems();
    }

    /// Proposes the end of the keys and leases whose time is over.
    #[inline(never)]
    fn propose_expiry(&mut self, effects: &mut Effects) {
        let has_removed_marks = self.keep_alives.maybe_remove_marks(&mut self.turn, effects);
        if has_removed_marks {
            // The expiry follows at once, so that both entries share a write.
            self.expiry.propose(&mut self.turn, effects);
        } else {
            self.expiry.maybe_propose(&mut self.turn, effects);
        }
    }

    /// Evicts and refills versions of the history, and proposes its compactions and trims.
    fn tick_history(&mut self, effects: &mut Effects) {
        if self.memory_enforcer.tick(&self.turn, effects) {
            self.trimmer.find_gap(&self.turn);
        }
        self.trimmer.check_for_loss(&self.turn);
        if self.trimmer.needs_refill() {
            self.refiller.maybe_begin(&self.turn);
        }
        self.refiller.step(&self.turn, &self.budget, effects);
        if let Some(compactor) = &mut self.compactor {
            compactor.tick(&mut self.turn, effects);
        }
        self.trimmer.maybe_propose(&mut self.turn, &self.budget, effects);
    }

    /// Answers the clients whose transfer is complete, and begins a hand-over if leader placement asks for one.
    fn tick_leadership(&mut self, effects: &mut Effects) {
        for recipient in self.transfers.tick(&self.turn, effects) {
            self.placement.suspend_priorities(&self.turn.cluster);
            self.reply_with_status(recipient, effects);
        }
        if let Some(to) = self.placement.tick(&self.turn, effects) {
            self.hand_over(to, effects);
        }
    }

    /// Answers the writes, reads and forwarded requests whose deadline is `cutoff` or earlier.
    pub(super) fn expire_requests(&mut self, cutoff: Moment, why: &str, effects: &mut Effects) {
        for recipient in self.writes.take_expired(cutoff) {
            effects.reply(recipient, reply::write_expired(self.turn.cluster.leader()));
        }
        self.reads.expire(&self.turn, cutoff, effects);
        self.interleaved_reads.expire(&self.turn.cluster, cutoff, effects);
        self.verdicts.expire(&self.turn.cluster, cutoff, effects);
        self.forwarder.expire(&self.turn.cluster, cutoff, why, effects);
    }

    /// Ends a turn, in five ordered phases. With [`ApplyPolicy::MayDefer`], an idle follower leaves the applying to a later turn.
    pub fn end_turn(&mut self, policy: ApplyPolicy, effects: &mut Effects) {
        let defers_applying = policy == ApplyPolicy::MayDefer && self.may_apply_later(effects);
        self.follow_raft(effects);
        self.append_and_send(effects);
        if !defers_applying {
            self.apply_committed(effects);
        }
        self.use_applied_state(effects);
        self.publish_to_other_threads(effects);
        #[cfg(any(test, feature = "mutants"))]
        self.turn.ledger.take_replies(effects);
    }

    /// Adapts the waiting requests to this turn's changes of the log and the leader, before anything new is proposed.
    #[inline(always)]
    fn follow_raft(&mut self, effects: &mut Effects) {
        // Within one turn, another leader may have replaced this node's entries, and this node may then have won an
        // election. Its new writes would get the indexes of the replaced writes. So those are set aside first.
        if let Some(from) = effects.raft.truncated_from.take() {
            self.writes.on_truncated(from);
            self.budget.on_truncated(from);
            self.lease_budget.on_truncated(from);
            #[cfg(feature = "mutants")]
            crate::mutants::refuse_truncated_writes(&self.turn.cluster, &mut self.writes, effects);
        }
        self.membership.announce(&mut self.turn.cluster, effects);
        // If the leader has changed, the accepted requests go back to the router.
        self.hold_stale(effects);
        self.maybe_release(effects);
    }

    /// Appends the entries of this turn, asks for the confirmation of its reads, and sends Raft's messages.
    #[inline(always)]
    fn append_and_send(&mut self, effects: &mut Effects) {
        // The leader's own entries go before the writes of clients, which could use up the capacity of the log.
        self.turn.maybe_extend_leases(effects);
        if self.keep_alives.owes_removal() {
            self.propose_expiry(effects);
        }
        self.trimmer.retry(&mut self.turn, &self.budget, effects);
        self.expiry.retry(&mut self.turn, effects);
        self.pacer.on_turn(self.turn.now, self.turn.cluster.raft().commit_index());
        if self.collects_writes_until().is_none() {
            self.propose_writes(effects);
        }
        if self.reads.has_admitted() && self.collects_reads_until().is_none() {
            self.reads.confirm_admitted(&mut self.turn, &mut self.round_pacer, effects);
        }
        if self.interleaved_reads.has_unplaced() && self.proposer.is_idle() {
            self.interleaved_reads.confirm_unplaced(&mut self.turn, effects);
        }
        self.verdicts.confirm_admitted(&mut self.turn, effects);
        self.watched_entries.ask_for_watched_commit(&mut self.turn, &mut self.reads, effects);
        effects.net.extend(effects.raft.send.drain(..).map(|message| ToNet::Send { message }));
    }

    /// Serves the reads, logins and snapshots that have waited for the applied entries.
    #[inline(always)]
    fn use_applied_state(&mut self, effects: &mut Effects) {
        self.turn.state.maybe_end_replay(&self.turn.cluster);
        self.reply_to_reads(effects);
        self.access.authenticator().end_turn(&self.turn, &mut self.auditor, effects);
        self.snapshots.freeze_if_owed(&self.turn, effects);
        // An adopted snapshot replaces the state, so the reads, logins and snapshots above must come first.
        if effects.raft.adopted.take().is_some() {
            self.discard_state(effects);
        }
        self.snapshots.requests().dispatch(&self.turn, effects);
        self.membership.maybe_record_cluster_id(&mut self.turn.cluster, effects);
    }

    /// Publishes the new state to the other threads. The leader lease must follow the applying, or a loop could read stale values.
    #[inline(always)]
    fn publish_to_other_threads(&mut self, effects: &mut Effects) {
        self.turn.state.publish_lease(&self.turn.cluster, effects);
        self.turn.state.shared().status.publish_cluster_time(self.turn.time.now_ms());
        if self.turn.state.shared().watch_index.has_sets() {
            signal_watch_engines(&self.turn, &self.budget, effects);
        }
        if self.scripts.is_busy() {
            self.scripts.end_turn(&mut self.turn, &self.keep_alives, &mut self.forwarder, effects);
        }
        if self.known_problems.is_outdated || effects.known_members.is_some() {
            self.publish_problems();
        }
    }

    /// Answers the reads that are confirmed, as far as the applied state is new enough for them.
    fn reply_to_reads(&mut self, effects: &mut Effects) {
        if !effects.raft.reads_ready.is_empty() || !effects.raft.reads_failed.is_empty() {
            self.take_confirmations(effects);
        }
        if self.verdicts.has_confirmed() && self.turn.state.is_settled() {
            self.verdicts.send_confirmed(&self.turn, effects);
        }
        if self.interleaved_reads.has_unplaced() && self.turn.state.is_settled() {
            self.interleaved_reads.reply_to_confirmed(&self.turn, effects);
        }
        if !self.reads.has_confirmed() {
            return;
        }
        if self.turn.state.is_settled() {
            for (recipient, request) in self.reads.reply_to_confirmed(&mut self.turn, &self.keep_alives, effects) {
                self.serve_confirmed(recipient, &request, effects);
            }
        } else if !mutant(Guard::KeepAliveBesideLongEntry) {
            self.serve_keep_alives_beside_long_entry(effects);
        }
    }

    /// Passes on Raft's result for each request of a read index. Each id belongs to one of the three components.
    #[inline]
    fn take_confirmations(&mut self, effects: &mut Effects) {
        for ready in effects.raft.reads_ready.drain(..) {
            #[cfg(any(test, feature = "mutants"))]
            self.turn.ledger.on_confirmed(&ready);
            self.reads.on_confirmed(ready.id, ready.index);
            self.interleaved_reads.on_confirmed(ready.id, ready.index);
            self.verdicts.on_confirmed(ready.id, ready.index);
        }
        for id in std::mem::take(&mut effects.raft.reads_failed) {
            self.reads.on_failed(&self.turn, &mut self.forwarder, id, effects);
            self.interleaved_reads.on_failed(id);
            self.verdicts.on_failed(&self.turn.cluster, id, effects);
        }
    }

    /// Completes the audit events of a turn. The node of the client logs a refusal, even if another node has refused
    /// the request.
    #[inline]
    pub fn finish_audit(&mut self, effects: &mut Effects) {
        self.auditor.end_turn(&self.turn.state, effects)
    }

    /// Gives up the present state, because another node's snapshot replaces it. The background thread frees its memory.
    fn discard_state(&mut self, effects: &mut Effects) {
        self.snapshots.on_adopted();
        self.refiller.on_state_replaced();
        effects.replaced = Some(self.turn.state.take_data());
    }

    /// Step 4: encodes the writes of the turn, once, and appends them to the log.
    ///
    /// Only a throttled cluster waits for a larger batch (`writes::pacing`). Otherwise, the requests that arrive during one turn
    /// already fill the next batch, so a wait would only add latency. A write also stays in the queue for the feature level, for the
    /// limit on copied values (`writes::copies`), or during a script's write pause.
    fn propose_writes(&mut self, effects: &mut Effects) {
        let turn = &mut self.turn;
        if self.proposer.prepare(turn, effects).is_break() || self.proposer.is_idle() {
            return;
        }
        let mut batch = self.proposer.next_batch(turn, &self.scripts, self.trimmer.assured_bytes(&self.budget));
        // The disk of this node, or those of a majority, are nearly full. Deletes still pass.
        if turn.cluster.raft().usable_space(turn.now) != Space::Plenty {
            batch.refuse_growing(&no_space_reply(turn), effects);
        }
        let puts_bytes = self.budget.refuse_growth(turn, &mut batch, effects);
        let leases_bytes = if batch.has_grants() {
            self.lease_budget.refuse_grants(turn, &mut self.budget, puts_bytes, &mut batch, effects)
        } else {
            0
        };
        if self.keep_alives.has_ends() {
            log_renewals(turn, &mut self.keep_alives, &mut batch, effects);
        }
        let writes = batch.write_count();
        if let Some(last) = batch.propose(turn, &mut self.writes, &mut self.interleaved_reads, effects) {
            self.pacer.on_batch(turn.now, last, writes);
            self.budget.reserve(last, puts_bytes + leases_bytes);
            self.lease_budget.reserve(last, leases_bytes);
        }
    }

    pub(super) fn hand_over(&mut self, to: NodeId, effects: &mut Effects) {
        self.propose_writes(effects); // the successor needs the writes that this node has accepted
        self.turn.step_raft(Input::Transfer { to }, effects);
    }
}
