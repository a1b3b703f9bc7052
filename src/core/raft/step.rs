//! Passes each input, message and event of the disk to its handler. A message with a later term makes the node a
//! follower here, before its handler runs.

use raftkv_base::guard::{Guard, asserting, mutant};
use raftkv_base::{Moment, NodeId};

use super::{
    Body, COUNTER_MAX, DiskEvent, Input, Message, Outputs, Raft, RoleState, SnapshotRead, election, follow, invariants,
    repair, replication, safety,
};

impl Raft {
    /// Handles one input at `now`, and appends the resulting requests to `out`.
    pub fn step(&mut self, now: Moment, input: Input, out: &mut Outputs) {
        let before = (cfg!(debug_assertions) && asserting()).then(|| invariants::StateBeforeStep::new(self, &input));
        let safety_before = safety::SafetyState::from_raft(self);
        let exemption = safety::Exemption::from_input(&input);
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Message(message) => self.on_message(now, message, out),
            Input::Propose { kind, data } => self.on_propose(now, kind, data, out),
            Input::ChangeMembers(wanted) => self.on_change_members(now, &wanted, out),
            Input::Removed { at } => self.on_removed(now, at, out),
            Input::Withdraw => self.on_withdraw(now, out),
            Input::Read { id } => self.on_read(id, out),
            Input::ReadHere { id } => self.on_read_here(id),
            Input::LinkDown { peer } => self.on_link_down(peer),
            Input::Unheard { peer } => self.on_unheard(now, peer),
            Input::Arriving { peer } => self.on_arriving(now, peer, out),
            Input::NotLeading { peer } => self.forget_connected_leader(peer),
            Input::Transfer { to } => self.on_transfer(now, to, None, out),
            Input::Disk(event) => self.on_disk(now, event, out),
        }
        self.advance_read_index_requests(now, out);
        if self.durability.queued_hard_state() != self.hard_state {
            self.queue_persist(now, Vec::new(), None, out);
        }
        self.maybe_clear(out);
        self.maybe_drop_log(now, out);
        self.report_wrong_state(out);
        self.deliver_committed(out);
        self.log.forget(self.settled(), self.config.log_memory_bytes_max);
        if asserting() {
            safety::SafetyState::from_raft(self).check_step(now, &safety_before, exemption);
        }
        if let Some(before) = before {
            invariants::check(self);
            invariants::check_step(now, &before, self);
        }
    }

    fn on_tick(&mut self, now: Moment, out: &mut Outputs) {
        let pause = now.since(self.ticked_at);
        let was_stalled = pause > self.config.heartbeat;
        self.delays.learn(now, pause.saturating_sub(self.config.heartbeat));
        self.ticked_at = now;
        self.delivery.retry_failed();
        if self.conflict.is_some() {
            return;
        }
        self.maybe_ask_for_repair(now, out);
        self.maybe_replace_lost(now, out);
        self.maybe_ask_again(now, out);
        self.maybe_ask_for_snapshot(now, out);
        match self.state {
            RoleState::Leader(_) => self.on_leader_tick(now, out),
            _ => self.maybe_campaign(now, was_stalled, out),
        }
    }

    fn on_message(&mut self, now: Moment, message: Message, out: &mut Outputs) {
        let Message { from, to, instance, term, body } = message;
        if to != self.config.id || from == self.config.id || term.0 > COUNTER_MAX || self.conflict.is_some() {
            return;
        }
        let sender = (from, instance);
        // A request for a vote changes this node's term only if the node may grant it.
        match body {
            Body::PreVote { proposed, last_index, last_term } => {
                return self.on_pre_vote(now, from, instance, proposed, (last_index, last_term), out);
            }
            Body::Vote { last_index, last_term, transfer } => {
                let request = election::VoteRequest { from, instance, term, last_index, last_term, transfer };
                return self.on_vote(now, request, out);
            }
            // Lost entries are requested and sent in any term, and snapshots are requested so.
            Body::Refill { wanted, nonce } => return self.on_refill(from, wanted, nonce, out),
            Body::Refilled { entries, absent, catch_up_target } => {
                let refilled = repair::Refilled { entries, absent, catch_up_target };
                return self.on_refilled(now, (from, instance, term), refilled, out);
            }
            Body::SnapshotWanted { at_least, last, offset } => {
                self.learn_commit_from_snapshot(now, term, last, out);
                let confirmed = self.confirmed_until();
                return self.on_snapshot_wanted(SnapshotRead { to: from, at_least, confirmed, last, offset }, out);
            }
            _ => {}
        }
        if term > self.hard_state.term {
            self.become_follower(now, term, None, format!("node {from} is in term {term}"), out);
        }
        match body {
            Body::PreVoteReply { proposed, granted, log_is_empty, suspect, wait_ms } => {
                // The voter's term may be earlier than this node's.
                let reply = election::VoteResponse { granted, instance, log_is_empty, suspect };
                self.on_pre_vote_reply(now, from, proposed, reply, wait_ms, out)
            }
            Body::Append { .. } | Body::Heartbeat { .. } if term < self.hard_state.term => {
                // The later term in the reply makes the sender step down. Otherwise this node could never follow a leader.
                self.send_bare_heartbeat_reply(from, out)
            }
            // A part counts in any term, but a later term must end this node's. An earlier leader may lack the snapshot's entries.
            Body::SnapshotPart(part) if self.contradicts_committed(part.last) => {
                self.on_conflict(now, part.last.index, out)
            }
            Body::SnapshotPart(part) => self.on_snapshot_part(sender, part, out),
            // `on_read_index_reply` checks the term itself.
            Body::ReadIndexReply { token, index } => self.on_read_index_reply((from, term), (token, index), out),
            _ if term < self.hard_state.term => {}
            Body::ReadIndex { token } => self.on_read_index(now, sender, (term, token), out),
            Body::VoteReply { candidate: Some(asker), .. }
                if asker != self.config.instance && !mutant(Guard::VoteNamesCandidate) => {}
            Body::VoteReply { granted, log_is_empty, suspect, .. } => {
                self.on_vote_reply(now, from, election::VoteResponse { granted, instance, log_is_empty, suspect }, out)
            }
            Body::Append { prev_index, prev_term, entries, commit, round } => {
                let append = follow::Append { prev_index, prev_term, entries, commit, round };
                self.on_append(now, from, append, out)
            }
            Body::Heartbeat { commit, round, check, promise_ms } => {
                self.on_heartbeat(now, from, (commit, round), check, promise_ms, out)
            }
            Body::AppendAccepted { matched, round } => self.on_append_accepted(now, sender, matched, round, out),
            Body::AppendRejected { prev_index, hint_index, hint_term, round, suspect } => {
                let rejected = replication::Rejected { prev_index, hint_index, hint_term, suspect };
                self.on_append_rejected(now, sender, rejected, round, out)
            }
            Body::HeartbeatReply { round, digest, space, promise_ms, memory } => {
                let reply = replication::HeartbeatReply { round, digest, space, promise_ms, memory };
                self.on_heartbeat_reply(now, sender, reply, out)
            }
            Body::LogDropped { start } => self.on_log_dropped(now, from, start, out),
            Body::TakeOver { last } => self.on_take_over(now, from, last, out),
            Body::PreVote { .. } | Body::Vote { .. } | Body::Refill { .. } | Body::Refilled { .. } => {}
            Body::SnapshotWanted { .. } => {}
        }
    }

    /// Shows this node's term to a leader. The reply confirms no round, and gives no promise.
    pub(super) fn send_bare_heartbeat_reply(&self, to: NodeId, out: &mut Outputs) {
        let (space, memory) = (self.space, self.memory);
        let body = Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory };
        out.send.push(self.header().message(to, body));
    }

    fn on_disk(&mut self, now: Moment, event: DiskEvent, out: &mut Outputs) {
        match event {
            DiskEvent::Persisted { seq } => self.on_persisted(now, seq, out),
            DiskEvent::Fetched { lo, entries } => self.on_fetched(now, lo, entries, out),
            DiskEvent::Damaged { missing } => self.on_damaged(now, missing, out),
            DiskEvent::Repaired { done, refused } => self.on_repaired(now, done, refused, out),
            DiskEvent::SnapshotTaken { last, before } => self.on_snapshot_taken(now, last, before),
            DiskEvent::SnapshotDamaged { newest } => self.compaction.on_damaged(newest),
            DiskEvent::StateDamaged { index } => self.on_state_damaged(now, index, out),
            DiskEvent::SnapshotRead { to, part } => self.send_snapshot_part(now, to, part, out),
            DiskEvent::PartStored { transfer, stored, is_complete } => {
                self.on_part_stored(now, transfer, (stored, is_complete), out)
            }
            DiskEvent::SnapshotChecked { transfer, last, members } => {
                self.on_snapshot_checked(now, (transfer, last), members, out)
            }
            DiskEvent::StateLoaded { index } => self.on_state_loaded(index),
            DiskEvent::Space(space) => self.on_space(now, space, out),
        }
    }
}
