//! Applies the committed entries, and tells the components about each of them.

use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Entry, EntryId, lowered};
use raftkv_kv::Store;
use raftkv_kv::apply::{AppliedEntry, Results, begin_apply};

use crate::access::auditing::AuditedCommands;
use crate::control_flow::Replica;
use crate::effects::Effects;
use crate::limits::{APPLY_SLICE_BYTES, TURN_APPLIED_KEYS_MAX};
use crate::notifications::{notify_of_entry, notify_of_gap};
use crate::reply;
use crate::state_machine::UnsettledEntry;

/// When [`Replica::end_turn`] applies the committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyPolicy {
    Now,
    /// A follower leaves the entries in the effects, unless something waits for its state. The caller must keep them there, and
    /// call [`Replica::apply_deferred`] before any event other than an append or a completed fsync.
    MayDefer,
}

impl Replica {
    /// Applies the entries that earlier turns have deferred. A long entry goes on only at the end of the turn, so that a heartbeat
    /// waits for one part of it, and not for two.
    #[inline]
    pub fn apply_deferred(&mut self, effects: &mut Effects) {
        if !effects.raft.committed.is_empty() {
            self.apply_committed(effects);
        }
    }

    /// Step 7: applies the committed entries. It holds the lock of the state, so two limits protect the other work:
    ///
    /// - After each `APPLY_SLICE_BYTES` of entries, it lets the readers on other threads in.
    /// - After the work of `TURN_APPLIED_KEYS_MAX` keys, it leaves the rest to the next turn, so that heartbeats go
    ///   out.
    ///
    /// The second limit can interrupt a long entry. The state is then *unsettled* until a later turn has finished that
    /// entry. In a series of such entries, the node also pauses for the readers (`state_machine::read_gap`).
    pub(super) fn apply_committed(&mut self, effects: &mut Effects) {
        if effects.raft.committed.is_empty() && self.turn.state.is_settled() {
            return;
        }
        if self.turn.state.is_replaying() {
            self.turn.state.maybe_end_replay(&self.turn.cluster);
            self.turn.state.publish_integrity(&self.turn.cluster);
        }
        let mut committed = std::mem::take(&mut effects.raft.committed);
        let shared = Arc::clone(self.turn.state.shared());
        let mut locked = shared.served.write();
        let mut slice_bytes = 0;
        let work_max = locked.store.hidden_work() + lowered!("applied_keys_max", TURN_APPLIED_KEYS_MAX);
        // To stop early, this function returns the other entries to Raft, which delivers them again in the next turn.
        // After Raft has adopted a snapshot, it delivers no older entry again. So this turn must then apply all of
        // them.
        let may_stop = effects.raft.adopted.is_none() && !mutant(Guard::TurnKeysBounded);
        let mut entries = committed.iter();
        while effects.fatal.is_none() && (!self.turn.state.is_settled() || entries.len() > 0) {
            if (locked.store.hidden_work() >= work_max || self.turn.state.is_in_read_gap(self.turn.now)) && may_stop {
                self.turn.cluster.raft_mut().take_back(self.turn.state.last_begun());
                break;
            }
            if !self.turn.state.is_settled() {
                if let Some(UnsettledEntry { id, applied, audited }) =
                    self.turn.state.settle_some(self.turn.now, &mut locked.store)
                {
                    self.on_applied(&locked.store, id, applied, audited, effects);
                }
                continue;
            }
            let entry = entries.next().expect("the state is settled, so the loop's condition has found an entry");
            self.apply(&mut locked.store, entry, effects);
            slice_bytes += entry.cost_bytes();
            if slice_bytes >= lowered!(APPLY_SLICE_BYTES) {
                slice_bytes = 0;
                locked.let_readers_in();
            }
        }
        drop(locked); // readers must not wait while the entries are freed
        committed.clear();
        effects.raft.committed = committed;
    }

    /// Applies an entry. A long entry is only begun, and leaves the state unsettled.
    fn apply(&mut self, store: &mut Store, entry: &Entry, effects: &mut Effects) {
        assert_eq!(entry.index, self.turn.state.applied().next(), "entries are applied in order, each once");
        let audited = self.auditor.audited_commands(&self.turn.state, store.view(), entry);
        let is_awaited = self.writes.awaits(entry.index) || audited.is_some();
        if self.writes.has_replaced() || self.interleaved_reads.has_placed() {
            self.refuse_superseded(entry.id(), effects);
        }
        let applied = match self.interleaved_reads.in_entry(entry.id(), &self.turn.cluster, effects) {
            Some(mut reads) => begin_apply(store, entry, Results::WantedWithReads(&mut reads)),
            None => begin_apply(store, entry, if is_awaited { Results::Wanted } else { Results::Unwanted }),
        };
        match applied {
            Ok(applied) if store.is_settled() => self.on_applied(store, entry.id(), applied, audited, effects),
            Ok(applied) => {
                self.turn.state.suspend_entry(self.turn.now, UnsettledEntry { id: entry.id(), applied, audited })
            }
            Err(error) => effects.fatal = Some(error),
        }
    }

    /// Refuses the requests whose entries can no longer be applied, because the entry `next` is committed.
    fn refuse_superseded(&mut self, next: EntryId, effects: &mut Effects) {
        let mut superseded = self.writes.take_superseded(next.index, next.term);
        superseded.extend(self.interleaved_reads.take_superseded(next));
        superseded.sort_by_key(|recipient| recipient.forwarding_order());
        for recipient in superseded {
            let refusal = if recipient.is_interleaved() { reply::request_returned } else { reply::write_replaced };
            effects.reply(recipient, refusal(self.turn.cluster.id(), self.turn.cluster.leader()));
        }
    }

    /// Tells the components about the applied entry `id`, and answers the requests that waited for it.
    fn on_applied(
        &mut self,
        store: &Store,
        id: EntryId,
        mut applied: AppliedEntry,
        audited: Option<AuditedCommands>,
        effects: &mut Effects,
    ) {
        if let Some(audited) = audited {
            audited.report(&applied.results, &mut effects.audit);
        }
        if self.turn.state.shared().subscribers.has_subscribers() {
            notify_of_entry(&self.turn.state, store.view(), self.turn.state.revision(), &mut applied, effects);
        }
        self.watched_entries.on_applied(&self.turn, store.view());
        let digest = self.turn.state.advance(id.index, applied.cluster_time_ms.unwrap_or(0), store.view());
        self.turn.cluster.raft_mut().note_applied(digest);
        if let Some(timestamp_ms) = applied.cluster_time_ms {
            self.turn.on_timestamp(id.term, timestamp_ms);
        }
        if self.access.is_behind(store.view().access()) {
            // The subscribers have subscribed with the old key prefix, so they must connect again.
            if self.access.redis_prefix() != store.view().access().redis_prefix() {
                notify_of_gap(&self.turn.state, effects);
            }
            effects.snapshot_wanted =
                effects.snapshot_wanted.max(self.access.on_rules_changed(&self.turn.state, store.view().access()));
            // Each waiting poll gets its reply now, so that the watch's next poll is checked against the new rules.
            self.turn.state.shared().watch_index.lock().end_all_waits();
        }
        if let Some(members) = applied.members {
            self.auditor.on_members_applied(&self.turn.state, id.index, &members, &mut effects.audit);
            self.membership.learn_cluster_id(id.index, &members);
            self.turn.cluster.peers_mut().note_directories(&members);
            effects.members = Some(members);
        }
        if let Some(level) = applied.level {
            self.turn.cluster.levels_mut().on_applied(level);
        }
        self.writes.reply_to_entry(&mut self.turn.cluster, id, applied.results, store.view(), effects);
    }
}
