//! Queues entries, terms and votes for the wal, and holds back the messages that promise them.

use std::time::Duration;

use raftkv_base::{Entry, HardState, LogIndex, Moment, PersistSeq};

use super::{Body, Install, Message, Outputs, Persist, Raft, RoleState};

impl Raft {
    /// The oldest persist that the wal has not completed.
    pub fn awaited_persist(&self) -> Option<PersistSeq> {
        self.durability.oldest_in_flight()
    }

    /// How long an entry may wait in a working cluster with this node's disk. A follower may learn of a commit only from a heartbeat.
    pub fn stall_threshold(&self) -> Duration {
        self.durability.stall_threshold(self.config.persist_stall).max(self.config.heartbeat.saturating_mul(3))
    }

    pub(super) fn on_persisted(&mut self, now: Moment, seq: PersistSeq, out: &mut Outputs) {
        let was_vote_durable = self.is_hard_state_durable();
        self.durability.on_persisted(seq, now);
        self.on_install_durable(seq);
        match self.state {
            RoleState::Candidate(_) => self.on_own_vote_durable(now, out),
            RoleState::Leader(_) => self.maybe_advance_commit(out),
            RoleState::Follower if !was_vote_durable && self.is_hard_state_durable() => self.on_vote_sent(now),
            RoleState::Follower | RoleState::PreCandidate { .. } => {}
        }
    }

    pub(super) fn is_hard_state_durable(&self) -> bool {
        self.durability.covers(LogIndex::ZERO, self.hard_state)
    }

    /// Queues `entries`, which are already in the log, and `message` for the wal. Adds the current term and vote if
    /// they changed. Extends the last persist of this batch of steps where that has the same effect.
    pub(super) fn queue_persist(
        &mut self,
        now: Moment,
        entries: Vec<Entry>,
        message: Option<Message>,
        out: &mut Outputs,
    ) {
        let end = self.log.last_index();
        let hard_state = self.unqueued_hard_state();
        if let Some(last) = out.persists.last_mut().filter(|last| last.seq == self.durability.last_seq())
            && last.install.is_none()
            && continues(&last.entries, &entries)
        {
            self.durability.extend(end, self.hard_state);
            last.hard_state = hard_state.or(last.hard_state);
            last.entries.extend(entries);
            if let Some(message) = message {
                add_promise(&mut last.messages, message);
            }
            return;
        }
        let seq = self.durability.queue(end, self.hard_state, now);
        let messages = message.into_iter().collect();
        out.persists.push(Persist { seq, hard_state, entries, messages, ..Persist::default() });
    }

    /// The term and vote, unless the wal has them already.
    fn unqueued_hard_state(&self) -> Option<HardState> {
        (self.durability.queued_hard_state() != self.hard_state).then_some(self.hard_state)
    }

    /// Tells the wal that the log now ends here. The cut takes effect in the order of the persists.
    pub(super) fn queue_cut(&mut self, now: Moment, out: &mut Outputs) {
        let (end, hard_state) = (self.log.last_index(), self.unqueued_hard_state());
        let seq = self.durability.queue(end, self.hard_state, now);
        out.persists.push(Persist { seq, cut_from: Some(end.next()), hard_state, ..Persist::default() });
    }

    /// Tells the wal to install another node's snapshot, and then the leader that this node has its last entry.
    pub(super) fn queue_install(&mut self, now: Moment, install: Install, out: &mut Outputs) -> PersistSeq {
        let accepted = Body::AppendAccepted { matched: install.last.index, round: 0 };
        let message = self.other_leader().map(|leader| self.header().message(leader, accepted));
        #[cfg(feature = "mutants")]
        crate::mutants::acknowledge_unsynced_install(message.as_ref(), out);
        let hard_state = self.unqueued_hard_state();
        let seq = self.durability.queue(self.log.last_index(), self.hard_state, now);
        let messages = message.into_iter().collect();
        out.persists.push(Persist { seq, install: Some(install), hard_state, messages, ..Persist::default() });
        seq
    }

    /// Sends a message that promises a durable log up to `up_to`, and a durable term and vote. It leaves at once if the
    /// promise is true, otherwise with the persist that makes it true.
    pub(super) fn send_when_durable(&mut self, now: Moment, up_to: LogIndex, message: Message, out: &mut Outputs) {
        let is_durable = self.durability.covers(up_to, self.hard_state);
        #[cfg(feature = "mutants")]
        let is_durable = is_durable || crate::mutants::leaves_before_sync(&message);
        if is_durable {
            out.send.push(message);
        } else {
            self.queue_persist(now, Vec::new(), Some(message), out);
        }
    }
}

impl Persist {
    /// The messages that may leave after one fsync has made all `persists` durable. They include one acknowledgement for
    /// the whole batch.
    pub fn promises(persists: impl Iterator<Item = Persist>) -> Vec<Message> {
        let mut messages = Vec::new();
        persists.flat_map(|persist| persist.messages).for_each(|message| add_promise(&mut messages, message));
        messages
    }
}

/// Whether one persist can hold `more` after `entries`. Entries that replace others need their own persist.
fn continues(entries: &[Entry], more: &[Entry]) -> bool {
    match (entries.last(), more.first()) {
        (Some(last), Some(first)) => first.index == last.index.next(),
        _ => true,
    }
}

/// Adds `message` to the messages of a persist. Merges acknowledgements to the same leader, because the furthest one
/// includes the others.
fn add_promise(messages: &mut Vec<Message>, message: Message) {
    if let Body::AppendAccepted { matched, round } = message.body
        && let Some(last) = messages.last_mut()
        && (last.to, last.term) == (message.to, message.term)
        && let Body::AppendAccepted { matched: last_matched, round: last_round } = &mut last.body
    {
        *last_matched = matched.max(*last_matched);
        *last_round = round.max(*last_round);
        return;
    }
    messages.push(message);
}
