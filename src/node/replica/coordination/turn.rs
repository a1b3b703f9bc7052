//! The two parts of a turn that follow its events: the periodic tick, and the end of the turn. Safety depends on the order of the
//! phases in [`Replica::end_turn`]. The numbered steps are those of a put, in `src/README.md`.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, NodeId, Space};
use raftkv_interthread::events::ToNet;
use raftkv_raft::Input;

use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::maybe_raise_level;
use crate::coordination::Replica;
use crate::effects::Effects;
use crate::notifications::tick_subscribers;
use crate::reads::ReadClock;
use crate::reply;
use crate::watches::signal_watch_engines;

impl Replica {
    /// Does the periodic work of all components, in five phases. Only the order that a comment names matters within a phase.
    pub fn tick(&mut self, now: Moment, effects: &mut Effects) {
        // All later phases need the present time and role.
        self.time.advance(now);
        self.cluster.raft_mut().step(now, Input::Tick, &mut effects.raft);

        self.tick_cluster(now, effects);
        self.tick_storage(now, effects);
        self.tick_own_writes(now, effects);
        self.tick_requests(now, effects);
        // This phase comes last, because it reports the results of the others.
        self.tick_health(now);
    }

    /// Raises the feature level, and changes the members. The level goes first, because most other entries need one.
    fn tick_cluster(&mut self, now: Moment, effects: &mut Effects) {
        maybe_raise_level(&mut self.cluster, &self.state, now, effects);
        if let Some(first_revision) = &mut self.first_revision {
            first_revision.maybe_propose(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
        self.membership.tick(&mut self.cluster, &self.state, &self.budget, now, effects);
    }

    /// Keeps the data within the memory and the disk. The budget goes first, because the other components read it.
    fn tick_storage(&mut self, now: Moment, effects: &mut Effects) {
        self.budget.update(&mut self.cluster, &self.state, &self.defragmenter, now);
        self.budget.update_alarms(&self.cluster, &self.state, now, effects);
        self.budget.update_history(&self.cluster, &self.state, now, effects);
        self.limit_announcer.tick(now, effects);
        self.freer.tick(&self.state, now);
        self.list_limiter.tick(&self.state, now);
        self.defragmenter.tick(&self.state, &mut self.list_limiter, now);
        self.snapshots.tick(&mut self.cluster, &self.state, &mut self.forwarder, now, effects);
        self.tick_history(now, effects);
    }

    /// Proposes the changes of keys and users that no client asks for.
    fn tick_own_writes(&mut self, now: Moment, effects: &mut Effects) {
        self.propose_expiry(now, effects);
        self.urls.tick(&mut self.cluster, &self.state, &mut self.time, now, effects);
        if let Some(demand) = &mut self.login_demand {
            demand.tick(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
        self.access.tick(&mut self.cluster, &self.state, &mut self.time, &self.proposer, now, effects);
    }

    /// Moves the waiting clients on, or answers them. The time without a leader goes first, because it decides how long they wait.
    fn tick_requests(&mut self, now: Moment, effects: &mut Effects) {
        self.cluster.update_leaderless_since(now);
        self.time.track_outage(&self.cluster, now);
        self.health.maybe_drain_clients(&self.cluster, &self.state, now, effects);
        self.forwarder.tick(&self.cluster, now, effects);
        signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        tick_subscribers(&self.cluster, &self.state, now, effects);
        self.tick_leadership(now, effects);
        self.expire_requests(now, now, "it did not answer in time", effects);
        self.snapshots.requests().expire(&self.cluster, &self.state, now, effects);
        self.node_requests.expire(&self.cluster, now, effects);
    }

    fn tick_health(&mut self, now: Moment) {
        self.state.shared().read_samples.tick(now);
        self.health.observer().tick(&self.cluster, self.state.shared(), now);
        self.health.track_refusals(&self.state, now);
        self.health.track_stalls(&mut self.cluster, &self.state, now);
        self.publish_problems(now);
    }

    /// Proposes the end of the keys and leases whose time is over.
    #[inline(never)]
    fn propose_expiry(&mut self, now: Moment, effects: &mut Effects) {
        let has_removed_marks =
            self.keep_alives.maybe_remove_marks(&mut self.cluster, &self.state, &mut self.time, now, effects);
        if has_removed_marks {
            // The expiry follows at once, so that both entries share a write.
            self.expiry.propose(&mut self.cluster, &self.state, &mut self.time, now, effects);
        } else {
            self.expiry.maybe_propose(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
    }

    /// Evicts and refills versions of the history, and proposes its compactions and trims.
    fn tick_history(&mut self, now: Moment, effects: &mut Effects) {
        if self.memory_enforcer.tick(&self.cluster, &self.state, now, effects) {
            self.trimmer.find_gap(&self.state, now);
        }
        self.trimmer.check_for_loss(&self.cluster, &self.state, now);
        if self.trimmer.needs_refill() {
            self.refiller.maybe_begin(&self.state, now);
        }
        self.refiller.step(&self.cluster, &self.state, &self.budget, now, effects);
        if let Some(compactor) = &mut self.compactor {
            compactor.tick(&mut self.cluster, &self.state, &mut self.time, now, effects);
        }
        self.trimmer.maybe_propose(&mut self.cluster, &self.state, &mut self.time, &self.budget, now, effects);
    }

    /// Answers the clients whose transfer is complete, and begins a hand-over if leader placement asks for one.
    fn tick_leadership(&mut self, now: Moment, effects: &mut Effects) {
        for recipient in self.transfers.tick(&self.cluster, now, effects) {
            self.placement.suspend_priorities(&self.cluster);
            self.answer_with_status(now, recipient, effects);
        }
        if let Some(to) = self.placement.tick(&self.cluster, &self.state, now, effects) {
            self.hand_over(now, to, effects);
        }
    }

    /// Answers the writes, reads and forwarded requests whose deadline is `cutoff` or earlier.
    pub(super) fn expire_requests(&mut self, now: Moment, cutoff: Moment, why: &str, effects: &mut Effects) {
        for recipient in self.writes.take_expired(cutoff) {
            effects.reply(recipient, reply::write_expired(self.cluster.leader()));
        }
        self.reads.expire(&self.cluster, now, cutoff, effects);
        self.verdicts.expire(&self.cluster, cutoff, effects);
        self.forwarder.expire(&self.cluster, cutoff, why, effects);
    }

    /// Ends a turn, in five phases. Each needs the result of the one before.
    pub fn end_turn(&mut self, now: Moment, effects: &mut Effects) {
        self.follow_raft(now, effects);
        self.append_and_send(now, effects);
        self.apply_committed(now, effects);
        self.use_applied_state(now, effects);
        self.publish_to_other_threads(now, effects);
    }

    /// Adapts the waiting requests to this turn's changes of the log and the leader, before anything new is proposed.
    #[inline(always)]
    fn follow_raft(&mut self, now: Moment, effects: &mut Effects) {
        // Within one turn, another leader may have replaced this node's entries, and this node may then have won an
        // election. Its new writes would get the indexes of the replaced writes. So those are set aside first.
        if let Some(from) = effects.raft.truncated_from.take() {
            self.writes.on_truncated(from);
            #[cfg(feature = "mutants")]
            crate::mutants::refuse_truncated_writes(&self.cluster, &mut self.writes, effects);
        }
        self.membership.announce(&mut self.cluster, effects);
        // If the leader has changed, the accepted requests go back to the router.
        self.hold_stale(now, effects);
        self.maybe_release(now, effects);
    }

    /// Appends the entries of this turn, asks for the confirmation of its reads, and sends Raft's messages.
    #[inline(always)]
    fn append_and_send(&mut self, now: Moment, effects: &mut Effects) {
        // The leader's own entries go before the writes of clients, which could use up the capacity of the log.
        self.time.maybe_extend_leases(&mut self.cluster, &self.state, now, effects);
        if self.keep_alives.owes_removal() {
            self.propose_expiry(now, effects);
        }
        self.trimmer.retry(&mut self.cluster, &self.state, &mut self.time, &self.budget, now, effects);
        self.expiry.retry(&mut self.cluster, &self.state, &mut self.time, now, effects);
        self.propose_writes(now, effects);
        self.reads.confirm_admitted(&mut self.cluster, now, effects);
        self.verdicts.confirm_admitted(&mut self.cluster, now, effects);
        self.watched_entries.ask_for_watched_commit(&mut self.cluster, &self.state, &mut self.reads, now, effects);
        effects.net.extend(effects.raft.send.drain(..).map(|message| ToNet::Send { message }));
    }

    /// Serves the reads, logins and snapshots that have waited for the applied entries.
    #[inline(always)]
    fn use_applied_state(&mut self, now: Moment, effects: &mut Effects) {
        self.state.maybe_end_replay(&self.cluster);
        self.answer_reads(now, effects);
        self.access.authenticator().end_turn(&self.cluster, &self.state, &mut self.auditor, now, effects);
        self.snapshots.freeze_if_owed(&self.cluster, &self.state, effects);
        // An adopted snapshot ends the present state, so its users above go first.
        if effects.raft.adopted.take().is_some() {
            self.discard_state(effects);
        }
        self.snapshots.requests().pass_on(&self.cluster, &self.state, effects);
        self.membership.maybe_record_cluster_id(&mut self.cluster, effects);
    }

    /// Lets the other threads work with the new state. They may read by the leader lease only now that this turn's entries are applied.
    #[inline(always)]
    fn publish_to_other_threads(&mut self, now: Moment, effects: &mut Effects) {
        self.state.publish_lease(&self.cluster, effects);
        self.state.shared().status.publish_cluster_time(self.time.now_ms());
        if self.state.shared().watch_index.has_sets() {
            signal_watch_engines(&self.cluster, &self.state, &self.budget, now, effects);
        }
        if self.scripts.is_busy() {
            let clock = ReadClock { now, time: &mut self.time, keep_alives: &self.keep_alives };
            self.scripts.end_turn(&self.cluster, &self.state, clock, &mut self.forwarder, effects);
        }
        if self.known_problems.is_outdated || effects.known_members.is_some() {
            self.publish_problems(now);
        }
    }

    /// Answers the reads that are confirmed, as far as the applied state is new enough for them.
    fn answer_reads(&mut self, now: Moment, effects: &mut Effects) {
        if !effects.raft.reads_ready.is_empty() || !effects.raft.reads_failed.is_empty() {
            self.take_confirmations(now, effects);
        }
        if self.verdicts.has_confirmed() && self.state.is_settled() {
            self.verdicts.send_confirmed(&self.cluster, &self.state, effects);
        }
        if !self.reads.has_confirmed() {
            return;
        }
        if self.state.is_settled() {
            let clock = ReadClock { now, time: &mut self.time, keep_alives: &self.keep_alives };
            for (recipient, request) in self.reads.answer_confirmed(&self.cluster, &self.state, clock, effects) {
                self.serve_confirmed(now, recipient, &request, effects);
            }
        } else if holds(Guard::KeepAliveBesideLongEntry) {
            self.serve_keep_alives_beside_long_entry(now, effects);
        }
    }

    /// Passes on Raft's result for each request of a read index. Each id belongs to one of the two components.
    #[inline]
    fn take_confirmations(&mut self, now: Moment, effects: &mut Effects) {
        for ready in effects.raft.reads_ready.drain(..) {
            self.reads.on_confirmed(ready.id, ready.index);
            self.verdicts.on_confirmed(ready.id, ready.index);
        }
        for id in std::mem::take(&mut effects.raft.reads_failed) {
            self.reads.on_failed(&self.cluster, &mut self.forwarder, now, id, effects);
            self.verdicts.on_failed(&self.cluster, id, effects);
        }
    }

    /// Completes the audit events of a turn. The node of the client logs a refusal, even if another node has refused
    /// the request.
    #[inline]
    pub fn finish_audit(&mut self, effects: &mut Effects) {
        self.auditor.end_turn(&self.state, effects)
    }

    /// Gives up the present state, because another node's snapshot replaces it. The background thread frees its memory.
    fn discard_state(&mut self, effects: &mut Effects) {
        self.snapshots.on_adopted();
        self.refiller.on_state_replaced();
        effects.replaced = Some(self.state.take_data());
    }

    /// Step 4: encodes the writes of the turn, once, and appends them to the log.
    ///
    /// The turn does not wait for a larger batch. Under load, the requests that arrive during one turn already fill the
    /// next batch, so a wait would only add latency. A write stays in the queue only for the feature level, for the
    /// limit of `copies`, or during a script's write pause.
    fn propose_writes(&mut self, now: Moment, effects: &mut Effects) {
        if self.proposer.prepare(&mut self.cluster, &self.state, &self.time, now, effects).is_break()
            || self.proposer.is_idle()
        {
            return;
        }
        let history_bytes_max = self.trimmer.assured_bytes(&self.budget);
        let within_limit = self.proposer.count_within_copies(&self.cluster, &self.state, history_bytes_max);
        // The steps below must not see the postponed writes. None of them may return before `put_back`.
        let postponed = self.proposer.split_off(if self.scripts.holds_writes(now) { 0 } else { within_limit });
        // The disk of this node, or those of a majority, are nearly full. Deletes still pass.
        if self.cluster.raft().usable_space(now) != Space::Plenty {
            self.proposer.refuse_growing(&no_space_reply(&self.cluster, now), effects);
        }
        let puts_bytes = self.budget.refuse_growth(&self.cluster, &self.state, &mut self.proposer, now, effects);
        let leases_bytes = if self.proposer.has_grants() { self.refuse_grants(now, puts_bytes, effects) } else { 0 };
        if self.keep_alives.has_ends() {
            self.log_renewals(now, effects);
        }
        let times = self.time.entry_times(&self.cluster, &self.state, now);
        if let Some(last) =
            self.proposer.propose_all(&mut self.cluster, &self.state, &mut self.writes, now, times, effects)
        {
            self.budget.reserve(last, puts_bytes + leases_bytes);
            self.lease_budget.reserve(last, leases_bytes);
        }
        self.proposer.put_back(postponed);
    }

    /// Refuses the grants of leases that don't fit beside the puts of this turn. Returns the memory of the other grants.
    #[inline(never)]
    fn refuse_grants(&mut self, now: Moment, puts_bytes: u64, effects: &mut Effects) -> u64 {
        let space = self.budget.free_space(&self.state, puts_bytes);
        let why_full = || self.budget.why_full(&self.cluster, &self.state, now);
        self.lease_budget.refuse_grants(&self.cluster, &self.state, space, &mut self.proposer, effects, &why_full)
    }

    pub(super) fn hand_over(&mut self, now: Moment, to: NodeId, effects: &mut Effects) {
        self.propose_writes(now, effects); // the successor needs the writes that this node has accepted
        self.cluster.raft_mut().step(now, Input::Transfer { to }, &mut effects.raft);
    }
}
