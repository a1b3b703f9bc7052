//! The follower's side of the log: how appends and heartbeats from a leader change it.
//!
//! Appends may arrive late, repeatedly and in any order. A follower ignores entries that it already has. It truncates
//! its log only if an entry conflicts with the leader's, and never truncates a committed entry (see `conflict`).
//!
//! Each append verifies a prefix of the log: up to its last entry, the follower's log equals the leader's.
//! Acknowledgements and the commit index cover only this prefix. After it, the log may still have entries from another
//! leader.

use raftkv_base::guard::{Guard, asserting, mutant};
use raftkv_base::{Entry, EntryId, EntryKind, LogIndex, Members, Moment, NodeId, Role, Space, Term};

use super::{Body, COUNTER_MAX, Check, Outputs, Raft, RoleState};

/// The arguments of the paper's AppendEntries.
pub(super) struct Append {
    pub prev_index: LogIndex,
    pub prev_term: Term,
    pub entries: Vec<Entry>,
    pub commit: LogIndex,
    pub round: u64,
}

impl Append {
    /// Whether a leader in `term` could have sent this append. It comes from the network, and the code below relies on
    /// this check.
    fn is_intact(&self, term: Term) -> bool {
        if mutant(Guard::AppendChecked) {
            return true;
        }
        let (mut index, mut last_term) = (self.prev_index, self.prev_term);
        for entry in &self.entries {
            if index.0 >= COUNTER_MAX || entry.index != index.next() || entry.term < last_term {
                return false;
            }
            if entry.kind == EntryKind::Members && Members::decode(&entry.data).is_err() {
                return false;
            }
            (index, last_term) = (entry.index, entry.term);
        }
        index.0 <= COUNTER_MAX && last_term <= term && (self.entries.is_empty() || last_term > Term::ZERO)
    }

    /// The entries of the leader's log that this append names, ascending.
    fn entry_ids(&self) -> impl Iterator<Item = EntryId> {
        std::iter::once(EntryId { index: self.prev_index, term: self.prev_term })
            .chain(self.entries.iter().map(Entry::id))
    }

    /// Drops the part before `start`, where this node's log begins. That part is committed, so this leader has it, too.
    fn after(self, start: EntryId) -> Append {
        if self.prev_index >= start.index {
            return self;
        }
        let entries = self.entries.into_iter().filter(|entry| entry.index > start.index).collect();
        Append { prev_index: start.index, prev_term: start.term, entries, ..self }
    }
}

impl Raft {
    /// Handles a message from this term's leader; a candidate becomes a follower. Returns false if this term already
    /// has another leader. No correct node causes that, so the caller ignores the message.
    fn follow_leader(&mut self, now: Moment, from: NodeId, out: &mut Outputs) -> bool {
        if matches!(self.state, RoleState::Leader(_)) || self.leader.is_some_and(|leader| leader != from) {
            return false;
        }
        if self.leader.is_none()
            && let Some(index) = self.committed_under_other_leader(from)
        {
            self.on_conflict(now, index, out);
            return false;
        }
        if self.leader.is_some() && !self.leader_is_gone {
            let silence = now.since(self.leader_heard_at);
            self.delays.learn(now, silence.saturating_sub(self.config.heartbeat));
        }
        (self.leader_heard_at, self.leader_is_gone) = (now, false);
        self.deferred_term = Term::ZERO;
        self.connected_leader = Some((self.hard_state.term, from));
        self.reset_election_deadline(now);
        if self.leader.is_none() {
            let term = self.hard_state.term;
            self.last_leader = Some((term, from));
            self.become_follower(now, term, Some(from), format!("node {from} leads term {term}"), out);
        }
        true
    }

    pub(super) fn on_heartbeat(
        &mut self,
        now: Moment,
        from: NodeId,
        (commit, round): (LogIndex, u64),
        check: Check,
        promise_ms: u32,
        out: &mut Outputs,
    ) {
        if !self.follow_leader(now, from, out) {
            return;
        }
        // The leader's commit index may refer to an earlier data directory of this node. So it counts only up to where
        // this leader's appends have verified the log.
        let shown = self.verified;
        #[cfg(feature = "mutants")]
        let shown = self.mutant_end_of_log(Guard::HeartbeatCommitVerified, shown);
        self.commit = self.commit.max(commit.min(shown));
        let digest = self.on_check(check);
        let promise_ms = self.promise(now, promise_ms);
        let body = Body::HeartbeatReply { round, digest, space: self.space, promise_ms, memory: self.memory };
        out.send.push(self.header().message(from, body));
    }

    pub(super) fn on_append(&mut self, now: Moment, from: NodeId, append: Append, out: &mut Outputs) {
        if !append.is_intact(self.hard_state.term) || !self.follow_leader(now, from, out) {
            return;
        }
        if let Some(entry) = append.entry_ids().find(|entry| self.contradicts_committed(*entry)) {
            return self.on_conflict(now, entry.index, out);
        }
        let Append { prev_index, prev_term, entries, commit, round } = append.after(self.log.start());
        self.leader_commit = commit;
        let header = self.header();
        if !self.log.matches(prev_index, prev_term) {
            let (hint_index, hint_term) = self.log.last_at_or_below(prev_index, prev_term);
            let suspect = self.repair.is_suspect();
            let body = Body::AppendRejected { prev_index, hint_index, hint_term, round, suspect };
            return out.send.push(header.message(from, body));
        }
        let sent = entries.len();
        let taken = self.append_unknown(now, entries, out);
        let matched = LogIndex(prev_index.0 + taken as u64);
        self.verified = self.verified.max(matched);
        let shown = matched;
        #[cfg(feature = "mutants")]
        let shown = self.mutant_end_of_log(Guard::CommitWithinVerified, shown);
        let commit = commit.max(self.read_index_requests.named_in(self.hard_state.term));
        self.commit = self.commit.max(commit.min(shown));
        if taken < sent {
            return; // the disk is full; the leader sends the rest again later
        }
        #[cfg(feature = "mutants")]
        let matched = self.mutant_end_of_log(Guard::MatchIsVerified, matched);
        // Missing entries are verified, too, but this node does not hold them and must not acknowledge them.
        let matched = self.acknowledged_until().map_or(matched, |until| matched.min(until));
        let accepted = header.message(from, Body::AppendAccepted { matched, round });
        self.send_when_durable(now, matched, accepted, out);
        self.maybe_take_over(now, out);
    }

    /// Appends the entries that this log lacks, and replaces conflicting ones. Returns how many of `entries` the log
    /// then has. These are all of them, unless the disk is full.
    fn append_unknown(&mut self, now: Moment, mut entries: Vec<Entry>, out: &mut Outputs) -> usize {
        let sent = entries.len();
        let is_known = |entry: &&Entry| self.log.matches(entry.index, entry.term) && !mutant(Guard::LateAppendKeepsLog);
        let known = entries.iter().take_while(is_known).count();
        let unknown = entries.split_off(known);
        entries.iter().for_each(|entry| self.offer(entry, out));
        let entries = unknown;
        let Some(first) = entries.first() else { return sent };
        if self.space == Space::Exhausted {
            return known;
        }
        if first.index <= self.log.last_index() {
            self.truncate(first.index, out);
        }
        for entry in &entries {
            self.log.append(entry.clone());
            self.membership.on_appended(entry);
        }
        self.queue_persist(now, entries, None, out);
        self.announce_membership(out);
        sent
    }

    pub(super) fn truncate(&mut self, from: LogIndex, out: &mut Outputs) {
        assert!(
            from > self.commit || mutant(Guard::CommittedKept) || !asserting(),
            "entry {from} is replaced, but entries up to {} are committed",
            self.commit
        );
        self.log.truncate(from);
        self.durability.on_truncated(from);
        self.membership.on_truncated(from);
        self.repair.on_truncated(from);
        self.verified = self.verified.min(from.prev());
        self.recorded_commit = self.recorded_commit.min(from.prev());
        out.truncated_from = Some(out.truncated_from.map_or(from, |lowest| lowest.min(from)));
    }

    /// Reports whether this node still counts, because new entries may have changed the members.
    fn announce_membership(&mut self, out: &mut Outputs) {
        let why = match self.role() {
            Role::Uncounted => self
                .why_uncounted(self.option_names)
                .unwrap_or_else(|| "it has not caught up with the log yet".to_string()),
            _ => "the cluster counts it again".to_string(),
        };
        self.announce(why, out);
    }
}
