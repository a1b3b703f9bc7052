//! Writes: proposes them to the log, and answers them when their entries are applied.
//!
//! | file | content |
//! |---|---|
//! | `request_writes` | the writes of one request, before they are in the log |
//! | `commands` | when transactions, sessions and leases may enter the log |
//! | `budget` | how far the data may grow |
//! | `copies` | how much the routines in the log may copy |
//! | `apply` | applies a committed entry to the state |

pub(crate) mod apply;
pub(crate) mod budget;
pub(crate) mod commands;
pub(crate) mod copies;
pub(crate) mod request_writes;

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::{CapacityLimit, Command, CommandKind, EntryTimes, Envelope, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{APPLY_SLICE_BYTES, TURN_APPLIED_KEYS_MAX};
use raftkv_base::{Entry, EntryId, EntryKind, LogIndex, Moment, NodeId, Revision, Space, Term};
use raftkv_kv::{Store, View};
use raftkv_raft::{Input, Outputs, ProposeRefused, Proposed, StateDigest};
use raftkv_shared::events::ToNet;

use self::apply::{AppliedEntry, Results};
use super::requests::admit::NewEntry;
use super::requests::in_progress::{PendingWrite, Waiter};
use super::requests::reply;
use super::{Effects, Replica};

impl Replica {
    pub(super) fn on_truncated(&mut self, from: LogIndex, effects: &mut Effects) {
        if holds(Guard::ReplyByTerm) {
            self.waiting.on_truncated(from);
        }
        if !holds(Guard::ReplacedIsUnknown) {
            for waiter in self.waiting.take_superseded(LogIndex::ZERO, Term(u64::MAX)) {
                reply::answer(waiter, reply::write_replaced(self.id, self.leader()), &mut effects.net);
            }
        }
    }

    /// Step 4: encodes the writes of the turn, once, and appends them to the log. Each turn proposes all collected
    /// writes that `copies` allows. Waiting for larger batches gained nothing, neither until 60 requests wait, nor for 100 us
    /// to 1 ms.
    pub(super) fn propose_writes(&mut self, now: Moment, effects: &mut Effects) {
        if self.prepare_commands(now, effects).is_break() || self.admitted.writes.is_empty() {
            return;
        }
        let within = self.writes_within_copies();
        let mut waiting = self.admitted.writes.split_off(if self.scripts.holds_writes(now) { 0 } else { within });
        self.propose_admitted(now, effects);
        self.admitted.writes.append(&mut waiting);
    }

    fn propose_admitted(&mut self, now: Moment, effects: &mut Effects) {
        if self.raft.room(now) > Space::Plenty {
            self.admitted.refuse_growing(&self.no_space(now), &mut effects.net);
        }
        let growth = self.refuse_growth(now, effects);
        let mut last = None;
        let times = self.entry_times(now);
        let deadline = now + self.request_timeout;
        for NewEntry { data, waiters, copied_bytes } in self.admitted.take_entries(times) {
            match self.propose(now, data, &mut effects.raft) {
                Ok(Proposed { index, term }) => {
                    self.reserve_copies(index, copied_bytes);
                    last = Some(index);
                    let mut place = 0;
                    for (waiter, share) in waiters {
                        let (waiter, length) = (Some(waiter), share.length());
                        self.waiting.add_write(PendingWrite { index, term, place, share, waiter, deadline });
                        place += length;
                    }
                }
                Err(refused) => {
                    for (waiter, _) in waiters {
                        let reply = match refused {
                            ProposeRefused::NotLeader => reply::write_replaced(self.id, self.leader()),
                            ProposeRefused::NoSpace => self.no_space(now),
                            ProposeRefused::Busy => {
                                self.served.refusals.count(CapacityLimit::Queues);
                                reply::busy("too many bytes wait to be committed", self.leader())
                            }
                        };
                        reply::answer(waiter, reply, &mut effects.net);
                    }
                }
            }
        }
        if let Some(last) = last {
            self.reserve(last, growth);
        }
    }

    /// Proposes a command that no client waits for.
    pub(super) fn propose_own(
        &mut self,
        now: Moment,
        kind: CommandKind,
        effects: &mut Effects,
    ) -> Result<Proposed, ProposeRefused> {
        let needs_caller = self.access.is_in_use() && matches!(kind, CommandKind::Routine(_));
        let caller = needs_caller.then_some(CommandKind::Caller(Caller::NODE));
        let commands: Vec<Command> = caller.into_iter().chain([kind]).map(Command::from).collect();
        let version = commands.iter().map(Command::version).max().expect("it has a command");
        let EntryTimes { cluster_time_ms, date_ms } = self.entry_times(now);
        let envelope = Envelope { version, cluster_time_ms, commands, date_ms };
        self.propose(now, raftkv_wire::encode_envelope(&envelope), &mut effects.raft)
    }

    fn propose(&mut self, now: Moment, data: Bytes, out: &mut Outputs) -> Result<Proposed, ProposeRefused> {
        self.raft.may_propose(now)?;
        self.raft.step(now, Input::Propose { kind: EntryKind::Commands, data }, out);
        out.proposed.take().expect("a proposal is answered in its own step")
    }

    pub(super) fn no_space(&self, now: Moment) -> Reply {
        let room = self.raft.room(now);
        let short = self.raft.short_of_room().filter(|(_, space)| *space >= room);
        let short: Vec<NodeId> = short.map(|(node, _)| node).collect();
        let own = self.shortage.as_ref().filter(|_| short.contains(&self.id));
        reply::no_space(room, short, own, self.leader())
    }

    /// Lets the readers on other threads read the state after each slice of `APPLY_SLICE_BYTES`. After
    /// `TURN_APPLIED_KEYS_MAX`, or within a long entry, it leaves the rest to the next turn.
    pub fn apply_committed(&mut self, now: Moment, effects: &mut Effects) {
        if effects.raft.committed.is_empty() && self.unsettled.is_none() {
            return;
        }
        if self.access.is_replaying() {
            self.follow_replay();
            self.publish_soundness();
        }
        let mut committed = std::mem::take(&mut effects.raft.committed);
        let served = Arc::clone(&self.served);
        let mut state = served.write();
        let (mut bytes, work_max) = (0, state.store.hidden_work() + TURN_APPLIED_KEYS_MAX);
        // Consensus hands out no entry again after it has adopted a snapshot.
        let may_stop = effects.raft.adopted.is_none() && holds(Guard::TurnKeysBounded);
        let mut entries = committed.iter();
        while effects.fatal.is_none() && (self.unsettled.is_some() || entries.len() > 0) {
            if state.store.hidden_work() >= work_max && may_stop {
                self.raft.take_back(self.unsettled.as_ref().map_or(self.applied, |unsettled| unsettled.id.index));
                break;
            }
            if self.unsettled.is_some() {
                self.settle_some(now, &mut state.store, effects);
                continue;
            }
            let entry = entries.next().expect("the loop has seen one");
            self.apply(now, &mut state.store, entry, effects);
            bytes += entry.cost_bytes();
            if bytes >= APPLY_SLICE_BYTES {
                bytes = 0;
                state.let_readers_in();
            }
        }
        drop(state); // readers must not wait while the entries are freed
        committed.clear();
        effects.raft.committed = committed;
    }

    /// Step 7: applies an entry, or begins to.
    fn apply(&mut self, now: Moment, store: &mut Store, entry: &Entry, effects: &mut Effects) {
        assert_eq!(entry.index, self.applied.next(), "entries are applied in order, each once");
        let audited = self.access.audited_commands(store.view(), entry);
        let is_awaited = self.waiting.awaits(entry.index) || audited.is_some();
        let applied = apply::begin(store, entry, if is_awaited { Results::Wanted } else { Results::Unwanted });
        if let (Some(audited), Ok(applied)) = (audited, &applied) {
            audited.report(&applied.results, &mut effects.audit);
        }
        match applied {
            Ok(applied) if store.is_settled() => self.on_applied(now, store, entry.id(), applied, effects),
            Ok(applied) => self.unsettled = Some(Box::new(UnsettledEntry { id: entry.id(), applied })),
            Err(error) => effects.fatal = Some(error),
        }
    }

    fn settle_some(&mut self, now: Moment, store: &mut Store, effects: &mut Effects) {
        store.settle_some_of(self.unsettled.as_mut().and_then(|entry| entry.applied.results.last_mut()));
        if let Some(entry) = self.unsettled.take_if(|_| store.is_settled()) {
            self.on_applied(now, store, entry.id, entry.applied, effects);
        }
    }

    /// Answers the requests that waited for the entry `id`.
    fn on_applied(
        &mut self,
        now: Moment,
        store: &Store,
        id: EntryId,
        mut applied: AppliedEntry,
        effects: &mut Effects,
    ) {
        self.applied = id.index;
        if self.served.redis.has_subscribers() {
            self.notice_entry(store.view(), self.settled.revision, &mut applied, effects);
        }
        self.settled = StateSummary::of(store.view());
        self.raft.note_applied(StateDigest { index: id.index, digest: self.settled.digest });
        if let Some(stamp_ms) = applied.cluster_time_ms {
            self.on_stamp(now, id.term, stamp_ms);
        }
        self.polls.on_applied(store.view(), &self.served.watched_sets);
        if store.view().access().changes() != self.access.changes {
            // The subscriptions lie below the old prefix.
            if self.access.redis_prefix != store.view().access().redis_prefix() {
                self.notice_gap(effects);
            }
            effects.snapshot_wanted = effects.snapshot_wanted.max(self.on_access_changed(store.view().access()));
        }
        if let Some(members) = applied.members {
            self.access.audit_members(id.index, &members, &mut effects.audit);
            self.take_cluster(id.index, &members);
            self.note_directories(&members);
            effects.members = Some(members);
        }
        if let Some(level) = applied.level {
            self.levels.applied = self.levels.applied.max(level);
        }
        let leader = self.leader();
        let (count, mut results) = (applied.results.len(), applied.results.into_iter());
        while results.len() > 0 {
            let place = count - results.len();
            let Some((waiter, share)) = self.waiting.take_write(id.index, id.term, place) else {
                results.next();
                continue;
            };
            if let Waiter::Peer { from, .. } = waiter {
                effects.net.extend(self.raft.commit_notice(from).map(|message| ToNet::Send { message }));
            }
            let result = reply::of_write(share, &mut results);
            reply::answer(waiter, Reply { result, leader: leader.clone() }, &mut effects.net);
        }
        for waiter in self.waiting.take_superseded(id.index, id.term) {
            reply::answer(waiter, reply::write_replaced(self.id, leader.clone()), &mut effects.net);
        }
    }
}

/// An entry whose last command takes several turns. It counts as applied only after them, and nobody reads the store meanwhile.
#[derive(Debug)]
pub(super) struct UnsettledEntry {
    id: EntryId,
    applied: AppliedEntry,
}

/// The figures of the state after the last applied entry. The status shows them while the store is unsettled.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StateSummary {
    pub revision: Revision,
    pub keys: u64,
    pub digest: u64,
}

impl StateSummary {
    pub fn of(view: View<'_>) -> StateSummary {
        StateSummary { revision: view.revision(), keys: view.len() as u64, digest: view.digest() }
    }
}
