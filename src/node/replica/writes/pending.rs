//! The writes in the log, until their entries are applied.
//!
//! A write is identified by the index and term of its entry and its position in the entry. The index alone is not enough, because
//! another entry can replace it. The reply would then go to the wrong client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use raftkv_api::{Error, Outcome, Reply, ReplyResult};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LeaseId, LogIndex, Moment, Term};
use raftkv_interthread::events::ToNet;
use raftkv_kv::{CommandResult, View};
use raftkv_raft::Proposed;

use crate::cluster::ClusterState;
use crate::effects::{Effects, Recipient};
use crate::reads::interleaved::InterleavedReads;
use crate::reply;
use crate::writes::proposal::{Proposal, WriteKind};
use crate::writes::range_deletes;
use crate::writes::retries::RepeatableWrite;
use crate::writes::revocations::PendingRevocations;

/// The writes of one request in a log entry.
#[derive(Debug)]
pub struct PendingWrite {
    pub index: LogIndex,
    pub term: Term,
    /// The position of the request's first command in the entry.
    pub position: usize,
    /// The number of the request's commands.
    pub length: usize,
    pub kind: WriteKind,
    /// For a write group of which the leader has refused some writes: one element for each write of the group. A write with an
    /// error here has no command in the entry. It is empty if the leader has not judged the writes one by one.
    pub refusals: Box<[Option<Error>]>,
    /// The leases that the request revokes, each with the position of its command in the request.
    pub revoked_leases: Vec<(usize, LeaseId)>,
    /// `None` after the reply `outcome_unknown`. The entry may still be applied.
    pub recipient: Option<Recipient>,
    /// The deadline of the first attempt. These deadlines ascend in the order of the log.
    pub deadline: Moment,
    pub repeatable: Option<Box<RepeatableWrite>>,
}

impl PendingWrite {
    /// Whether a lease that the request has revoked still has keys.
    #[inline]
    pub(super) fn awaits_keys(&self, view: View<'_>) -> bool {
        self.revoked_leases.iter().any(|(_, lease)| view.is_lease_expiring(*lease))
    }

    /// Step 8: builds the reply from the results of the request's commands, which it takes off `results`.
    #[inline]
    pub(super) fn reply(self, mut results: impl Iterator<Item = CommandResult>) -> ReplyResult {
        match self.kind {
            WriteKind::Single | WriteKind::LoneRangeDelete => {
                reply::for_command(results.next().expect("a request has a command"))
            }
            WriteKind::RangeDelete => range_deletes::reply(results.next().expect("a request has a command")),
            WriteKind::List => reply::for_list(results.take(self.length)),
            WriteKind::WriteGroup | WriteKind::Scripts if self.refusals.is_empty() => {
                Ok(Outcome::WriteGroup(results.take(self.length).map(reply::for_command).collect()))
            }
            WriteKind::WriteGroup | WriteKind::Scripts => {
                let mut next = || reply::for_command(results.next().expect("an admitted write has a command"));
                Ok(Outcome::WriteGroup(
                    self.refusals.into_iter().map(|refusal| refusal.map_or_else(&mut next, Err)).collect(),
                ))
            }
        }
    }
}

/// All writes that wait for their entries. It needs no limit of its own, because the net thread limits the number of
/// writes.
#[derive(Debug, Default)]
pub struct PendingWrites {
    /// Ascending by index and position. Truncation removes the last writes before new ones are added.
    /// No two writes share a command. Each entry is unapplied, and is in this node's log unless a snapshot covers its index.
    writes: VecDeque<PendingWrite>,
    /// Writes whose entries were replaced in this node's log. Another node's log may still have them, so they can still
    /// take effect.
    /// Their indexes are after the applied one, and each of them has a recipient.
    replaced: BTreeMap<(LogIndex, Term, usize), PendingWrite>,
    revocations: PendingRevocations,
    request_timeout: Duration,
}

impl PendingWrites {
    pub fn new(request_timeout: Duration) -> PendingWrites {
        PendingWrites { request_timeout, ..PendingWrites::default() }
    }

    pub fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.replaced.is_empty() && self.revocations.is_idle()
    }

    /// Adds the writes of the new entry `proposed`, which consists of `proposals`. It places the `reads` between them.
    pub fn add_entry(
        &mut self,
        now: Moment,
        proposed: Proposed,
        proposals: impl Iterator<Item = Proposal>,
        reads: &mut InterleavedReads,
    ) {
        let deadline = now + self.request_timeout;
        let mut position = 0;
        for proposal in proposals {
            reads.place(proposal.earlier_reads, proposed.index, position);
            let write = proposal.into_pending(proposed, position, deadline);
            position += write.length;
            self.add_write(write);
        }
    }

    /// Lets a retry find the write that [`PendingWrites::add_entry`] has just added.
    pub fn mark_last_as_repeatable(&mut self, repeatable: Box<RepeatableWrite>) {
        self.writes.back_mut().expect("the caller has added a write").repeatable = Some(repeatable);
    }

    /// The position of an earlier attempt of the same write, for [`PendingWrites::replace_attempt`].
    pub fn find_attempt(&self, retry: &RepeatableWrite) -> Option<usize> {
        self.writes.iter().position(|write| write.repeatable.as_ref().is_some_and(|own| own.commands == retry.commands))
    }

    /// Lets `retry` wait for the entry of the earlier attempt. Returns the recipient of that attempt, if it has no reply yet.
    pub fn replace_attempt(&mut self, now: Moment, attempt: usize, retry: Proposal) -> Option<Recipient> {
        let write = &mut self.writes[attempt];
        let mut repeatable = write.repeatable.take().expect("`find_attempt` has compared it");
        repeatable.retry_deadline = now + self.request_timeout;
        let retry =
            retry.into_pending(Proposed { index: write.index, term: write.term }, write.position, write.deadline);
        std::mem::replace(write, PendingWrite { repeatable: Some(repeatable), ..retry }).recipient
    }

    fn add_write(&mut self, write: PendingWrite) {
        if let Some(last) = self.writes.back() {
            assert!((last.index, last.position) < (write.index, write.position), "writes wait in log order");
        }
        self.writes.push_back(write);
    }

    /// The entry of the last matching write, and the number of all writes of clients in that entry.
    pub fn find(&self, is_sought: impl Fn(Recipient) -> bool) -> Option<(LogIndex, usize)> {
        let index = self.writes.iter().rev().find(|write| write.recipient.is_some_and(&is_sought))?.index;
        Some((index, self.writes.iter().filter(|write| write.index == index).map(|write| write.length).sum()))
    }

    /// Answers the writes in the applied entry `id`, and the writes that this entry completes. `view` is the
    /// state after the entry.
    pub fn reply_to_entry(
        &mut self,
        cluster: &mut ClusterState,
        id: EntryId,
        results: Vec<CommandResult>,
        view: View<'_>,
        effects: &mut Effects,
    ) {
        let leader = cluster.leader();
        let count = results.len();
        let mut results = results.into_iter();
        while results.len() > 0 {
            let position = count - results.len();
            let Some(write @ PendingWrite { recipient: Some(recipient), .. }) =
                self.take_write(id.index, id.term, position)
            else {
                // No client of this node waits for this command.
                results.next();
                continue;
            };
            raftkv_base::assert_rule!(write.term == id.term, "{write:?} gets the results of {id:?}");
            if write.awaits_keys(view) {
                let own_results = results.by_ref().take(write.length).collect();
                self.revocations.hold(write, own_results, view);
                continue;
            }
            let reply = Reply { result: write.reply(&mut results), leader: leader.clone() };
            reply_after_commit_update(cluster, recipient, reply, effects);
        }
        if !self.revocations.is_idle() {
            for (recipient, result) in self.revocations.take_complete(view) {
                reply_after_commit_update(cluster, recipient, Reply { result, leader: leader.clone() }, effects);
            }
        }
    }

    #[inline]
    pub fn has_replaced(&self) -> bool {
        !self.replaced.is_empty()
    }

    /// The leases that the unapplied entries of this leader may revoke.
    pub fn revoked_leases(&self) -> BTreeSet<LeaseId> {
        self.writes.iter().flat_map(|write| &write.revoked_leases).map(|(_, lease)| *lease).collect()
    }

    /// Whether a request may wait for the results of the entry at `index`, which is the next to be applied.
    pub fn awaits(&self, index: LogIndex) -> bool {
        self.writes.front().is_some_and(|front| front.index == index) || !self.replaced.is_empty()
    }

    /// Removes the write whose commands begin at `position` in the applied entry.
    fn take_write(&mut self, index: LogIndex, term: Term, position: usize) -> Option<PendingWrite> {
        let write = match self.writes.front() {
            Some(front) if (front.index, front.position) == (index, position) => self.writes.pop_front()?,
            _ => self.replaced.remove(&(index, term, position))?,
        };
        (write.term == term || mutant(Guard::ReplyByTerm)).then_some(write)
    }

    /// Another leader has replaced the entries from `index` on in this node's log. They may still take effect: a node
    /// that has them may win an election before the new entries are committed, and then commits the old ones (figure 8
    /// of the Raft paper). So their writes keep waiting.
    pub fn on_truncated(&mut self, index: LogIndex) {
        let keep = self.writes.partition_point(|write| write.index < index || mutant(Guard::ReplyByTerm));
        let replaced = self.writes.drain(keep..).filter(|write| write.recipient.is_some());
        self.replaced.extend(replaced.map(|write| ((write.index, write.term, write.position), write)));
    }

    /// Removes the replaced writes that can no longer take effect, because the entry (`index`, `term`) is applied next.
    pub fn take_superseded(&mut self, index: LogIndex, term: Term) -> Vec<Recipient> {
        let is_superseded = |write: &PendingWrite| {
            if write.index > index {
                // Terms never go down in a log, so an entry of an earlier term can't follow the applied entry.
                write.term < term
            } else {
                // Another entry is applied at the index of the write.
                (write.index, write.term) != (index, term)
            }
        };
        self.replaced.extract_if(.., |_, write| is_superseded(write)).filter_map(|(_, write)| write.recipient).collect()
    }

    /// Removes the writes up to `index`. A snapshot includes their entries, or those that have replaced them.
    pub fn take_included(&mut self, index: LogIndex) -> Vec<Recipient> {
        let included = self.writes.partition_point(|write| write.index <= index);
        let replaced = self.replaced.extract_if(.., |_, write| write.index <= index).map(|(_, write)| write);
        self.writes.drain(..included).chain(replaced).filter_map(|write| write.recipient).collect()
    }

    /// Removes the recipients of the writes that have reached their deadline.
    pub fn take_expired(&mut self, now: Moment) -> Vec<Recipient> {
        let mut expired = Vec::new();
        for write in self.writes.iter_mut().take_while(|write| write.deadline <= now) {
            if write.repeatable.as_ref().is_none_or(|repeatable| repeatable.retry_deadline <= now) {
                expired.extend(write.recipient.take());
            }
        }
        let replaced = self.replaced.extract_if(.., |_, write| write.deadline <= now);
        expired.extend(replaced.filter_map(|(_, write)| write.recipient));
        expired.extend(self.revocations.take_expired(now));
        expired
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        let (cluster, applied) = (&turn.cluster, turn.state.applied());
        for (write, next) in self.writes.iter().zip(self.writes.iter().skip(1)) {
            let (end, start) = ((write.index, write.position + write.length), (next.index, next.position));
            assert!(end <= start, "a write ends at {end:?}, but the next one starts at {start:?}");
            assert!(write.deadline <= next.deadline, "the deadlines of the writes descend: {write:?}, {next:?}");
        }
        if let Some(PendingWrite { index, .. }) = self.writes.front() {
            assert!(*index > applied, "a write waits for entry {index}, but entry {applied} is applied");
        }
        // A truncation removes the end of the log, so it always affects the last write.
        if let Some(&PendingWrite { index, term, .. }) = self.writes.back()
            && index > cluster.raft().log_start().index
        {
            assert_eq!(
                cluster.raft().term_at(index),
                Some(term),
                "a write waits for entry {index}, which was replaced"
            );
        }
        if let Some((index, ..)) = self.replaced.keys().next() {
            assert!(*index > applied, "a replaced write waits for entry {index}, but entry {applied} is applied");
        }
        for (key, write) in &self.replaced {
            assert_eq!(*key, (write.index, write.term, write.position), "a replaced write has the key of another one");
            assert!(write.recipient.is_some(), "the replaced {write:?} stays without a recipient");
        }
        for write in self.all_writes().filter(|write| write.recipient.is_some()) {
            let retry_deadline = write.repeatable.as_ref().map_or(Moment::ZERO, |repeatable| repeatable.retry_deadline);
            turn.check_deadline("a write", write.deadline.max(retry_deadline), self.request_timeout);
            turn.check_term("a write", write.term);
            assert!(write.length > 0, "{write:?} has no command");
        }
        self.revocations.check_invariants();
    }

    #[cfg(any(test, feature = "mutants"))]
    fn all_writes(&self) -> impl Iterator<Item = &PendingWrite> {
        self.writes.iter().chain(self.replaced.values()).chain(self.revocations.writes())
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn recipients(&self) -> impl Iterator<Item = Recipient> {
        self.all_writes().filter_map(|write| write.recipient)
    }

    /// An expired write stays until its entry is applied or replaced, which needs a leader.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &crate::context::TurnContext) {
        let commit = turn.cluster.raft().commit_index();
        let is_open =
            |write: &&PendingWrite| write.recipient.is_some() || (write.index > commit && turn.cluster.has_leader());
        let open = self.all_writes().find(is_open);
        assert!(open.is_none(), "an idle node with the commit index {commit} has the write {open:?}");
    }
}

/// Sends the reply. A node that has forwarded the write gets a commit index update first. It can then apply the write before
/// its client reads there, so that read need not wait.
#[inline(always)]
fn reply_after_commit_update(cluster: &mut ClusterState, recipient: Recipient, reply: Reply, effects: &mut Effects) {
    if let Recipient::Peer { from, .. } = recipient {
        effects.net.extend(cluster.raft_mut().commit_update(from).map(|message| ToNet::Send { message }));
    }
    effects.reply(recipient, reply);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{client, put};

    fn write(index: u64, term: u64, position: usize, sequence: u64) -> PendingWrite {
        let proposed = Proposed { index: LogIndex(index), term: Term(term) };
        Proposal::new(Term(term), client(sequence), put()).into_pending(proposed, position, Moment(index))
    }

    /// The recipient of the write, and the number of its commands.
    fn take(waiting: &mut PendingWrites, index: LogIndex, term: Term, position: usize) -> Option<(Recipient, usize)> {
        waiting.take_write(index, term, position).and_then(|write| Some((write.recipient?, write.length)))
    }

    fn one(sequence: u64) -> Option<(Recipient, usize)> {
        Some((client(sequence), 1))
    }

    #[test]
    fn an_overwritten_index_never_answers_the_client_of_the_old_entry() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 1, 0, 50));
        assert_eq!(take(&mut waiting, LogIndex(5), Term(2), 0), None);
        assert!(waiting.is_idle());
    }

    #[test]
    fn commands_of_one_entry_answer_their_own_clients() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 1, 0, 50));
        waiting.add_write(write(5, 1, 1, 51));
        assert_eq!(take(&mut waiting, LogIndex(4), Term(1), 0), None);
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 0), one(50));
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 1), one(51));
    }

    #[test]
    fn a_list_is_found_at_its_first_command_and_nowhere_else() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(PendingWrite { kind: WriteKind::List, length: 3, ..write(5, 1, 0, 50) });
        waiting.add_write(write(5, 1, 3, 51));
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 0), Some((client(50), 3)));
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 1), None);
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 3), one(51));
    }

    #[test]
    fn a_replaced_write_waits_until_a_later_term_is_committed_at_or_before_its_index() {
        let mut waiting = PendingWrites::default();
        for index in 3..7 {
            waiting.add_write(write(index, 2, 0, index));
        }
        waiting.on_truncated(LogIndex(5));
        waiting.add_write(write(5, 4, 0, 99));
        assert_eq!(take(&mut waiting, LogIndex(3), Term(2), 0), one(3));
        assert_eq!(waiting.take_superseded(LogIndex(3), Term(2)), []);
        assert_eq!(take(&mut waiting, LogIndex(4), Term(2), 0), one(4));
        assert_eq!(waiting.take_superseded(LogIndex(4), Term(2)), []);
        assert_eq!(take(&mut waiting, LogIndex(5), Term(4), 0), one(99));
        assert_eq!(waiting.take_superseded(LogIndex(5), Term(4)), [client(5), client(6)]);
        assert!(waiting.is_idle());
    }

    #[test]
    fn an_entry_of_an_earlier_term_supersedes_only_its_own_index() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 3, 0, 50));
        waiting.add_write(write(6, 3, 0, 60));
        waiting.on_truncated(LogIndex(5));
        assert_eq!(waiting.take_superseded(LogIndex(5), Term(2)), [client(50)]);
        assert_eq!(waiting.take_superseded(LogIndex(6), Term(4)), [client(60)]);
    }

    #[test]
    fn a_replaced_write_that_comes_back_and_is_committed_answers_its_client() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 2, 0, 50));
        waiting.add_write(write(5, 2, 1, 51));
        waiting.on_truncated(LogIndex(4));
        assert_eq!(waiting.take_superseded(LogIndex(4), Term(1)), []);
        assert_eq!(take(&mut waiting, LogIndex(5), Term(2), 0), one(50));
        assert_eq!(take(&mut waiting, LogIndex(5), Term(2), 1), one(51));
        assert!(waiting.is_idle());
    }

    #[test]
    fn a_snapshot_ends_the_writes_up_to_its_last_entry() {
        for truncated_from in [5, 7] {
            let mut waiting = PendingWrites::default();
            waiting.add_write(write(5, 2, 0, 50));
            waiting.add_write(write(6, 2, 0, 60));
            waiting.on_truncated(LogIndex(truncated_from));
            assert_eq!(waiting.take_included(LogIndex(4)), []);
            assert_eq!(waiting.take_included(LogIndex(5)), [client(50)]);
            assert_eq!(take(&mut waiting, LogIndex(6), Term(2), 0), one(60));
        }
    }

    #[test]
    fn a_replaced_write_expires_like_any_other() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 2, 0, 50));
        waiting.on_truncated(LogIndex(5));
        assert_eq!(waiting.take_expired(Moment(4)), []);
        assert_eq!(waiting.take_expired(Moment(5)), [client(50)]);
        assert!(waiting.is_idle());
    }

    #[test]
    fn an_expired_write_keeps_its_index_but_is_answered_once() {
        let mut waiting = PendingWrites::default();
        waiting.add_write(write(5, 1, 0, 50));
        waiting.add_write(write(6, 1, 0, 60));
        assert_eq!(waiting.take_expired(Moment(5)), [client(50)]);
        assert_eq!(waiting.take_expired(Moment(5)), []);
        assert_eq!(take(&mut waiting, LogIndex(5), Term(1), 0), None);
        assert_eq!(take(&mut waiting, LogIndex(6), Term(1), 0), one(60));
    }
}
