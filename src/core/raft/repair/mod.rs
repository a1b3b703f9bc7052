//! A node whose disk has lost part of the log: what it may still promise, and how it gets the lost entries back.
//!
//! Recovery at a start, or the scrub of a running node, finds damaged batches on the disk. It usually still knows the
//! index and term of each lost entry. Then the log's terms stay complete, and only the content of these entries is
//! *missing*. If the last batch has more damage than that, the *end is uncertain*: the log may have had more entries.
//! In both cases the node is *suspect*. The suspect file records this until the repair is complete.
//!
//! | node | acknowledges | votes and campaigns |
//! |---|---|---|
//! | intact | all durable entries | yes |
//! | suspect, entries missing | durable entries before the first missing one | no |
//! | suspect, only the end uncertain | all durable entries | yes, but its vote counts only in a unanimous election |
//!
//! **Refill.** Index and term identify the content of an entry (Log Matching, paper, section 5.3). So any peer can
//! supply a missing entry, whatever its role and term. The node asks its peers in turn, and writes the entry back to
//! its old position. Appends from the leader also supply missing entries. `supply.rs` has the side of the peer.
//!
//! **Entries that were never committed.** A peer *denies* an entry if its log is intact and has no such entry at that
//! index. Then the peer never acknowledged the entry, or has replaced it since. Committed entries are never replaced.
//! So if the voters that have not denied the entry are no majority, it was not committed when they answered. The node
//! then cuts its log before this entry.
//!
//! The end of the log is uncertain after the cut. A peer may have received the entry since it answered, and the leader
//! may have counted this node's lost copy. The disk remembers this across a restart: recovery finds the entry missing
//! again, or finds that the log was cut there.
//!
//! **Lost entries.** If no peer has the entry, but a majority may have held it, it may have been committed. Then every
//! copy is damaged. If this node's state includes the entry, a snapshot of the state replaces the log up to there. Otherwise
//! the node reports the entry, and applies nothing from there on.
//!
//! **Elections.** The log of a suspect node may have been longer. So its vote does not prove that the candidate has all
//! committed entries. If *all* voters vote for a candidate, its log is at least as up-to-date as every other log. So it
//! has every committed entry that an intact voter holds. This lets a cluster elect a leader although its intact nodes are
//! no majority.
//!
//! At least one voter must be intact, even then. If all voters have lost the end of their logs, the last acknowledged
//! entries may be gone without a trace. The nodes report this and elect no leader. A cluster of one node has this
//! problem after any damage to the end of its log.
//!
//! **The end of the repair.** The node is intact again when no entry is missing and the end of its log is certain. An
//! uncertain end becomes certain in three steps:
//! 1. The node asks the leader where the leader's log ends now. This index is the *catch-up target*.
//! 2. The node's log becomes equal to the leader's up to the catch-up target, and durable.
//! 3. An entry of the leader's own term is committed in the node's log.
//!
//! The log then has all entries that the node may have acknowledged before the damage. Those for this leader are not
//! after the catch-up target. Those for earlier leaders are in this leader's log if they were committed. Step 3 alone is
//! not enough: the node may have acknowledged later entries to this leader, which still counts them.

mod supply;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::REFILL_ENTRIES_MAX;
use raftkv_base::{Entry, EntryId, EntryKind, InstanceId, LogIndex, Member, Members, Moment, NodeId, Space, Term};

use super::{Body, LogDamage, MissingEntry, Outputs, Raft, RoleState, quorum};

/// The time in which other nodes can send a missing entry before a snapshot replaces it.
const REPLACE_DELAY: Duration = Duration::from_secs(5);

/// Why a peer can't send an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The peer does not hold the entry: its log is intact, and has no such entry.
    Never = 1,
    /// Another entry is committed at this index.
    Replaced,
    /// The peer may have held the entry, but its copy is damaged or its log was cut.
    Lost,
    /// The peer has dropped the entry, because a snapshot includes it.
    Dropped,
}

/// The damage to this node's log, and the state of the repair.
#[derive(Default)]
pub(super) struct Repair {
    suspect: bool,
    end_uncertain: bool,
    missing: BTreeMap<LogIndex, Missing>,
    /// The log has replaced missing entries from here on. The disk is intact only after the replacements are durable.
    replaced_from: Option<LogIndex>,
    /// The peer of the last request, and when it should have answered. `None`: the node asks at once.
    answer_due: Option<(NodeId, Moment)>,
    /// When a snapshot is to replace the first missing entry.
    replace_at: Option<Moment>,
    asked_last: Option<NodeId>,
    /// Changes with each new damage, so that late answers to earlier requests don't count.
    nonce: u64,
    /// All voters would vote for this node, but none of them is sure of the end of its own log.
    nobody_is_intact: bool,
    /// The end of the log of this term's leader, at some time after the damage.
    catch_up_target: Option<(Term, LogIndex)>,
    /// Peers that wait for an entry which this node is reading from its segments.
    waiting: BTreeMap<EntryId, BTreeSet<NodeId>>,
}

struct Missing {
    term: Term,
    /// The content that was sent to the disk, but is not durable yet.
    offered: Option<Entry>,
    /// The last answer of each peer, and the peer's data directory.
    answers: BTreeMap<NodeId, (InstanceId, Absence)>,
}

impl Missing {
    fn new(term: Term) -> Missing {
        Missing { term, offered: None, answers: BTreeMap::new() }
    }
}

impl Repair {
    pub fn new(damage: LogDamage, nonce: u64) -> Repair {
        let missing = damage.missing.into_iter().map(|entry| (entry.index, Missing::new(entry.term))).collect();
        let LogDamage { suspect, end_uncertain, .. } = damage;
        Repair { suspect, end_uncertain, missing, nonce, ..Repair::default() }
    }

    pub fn is_suspect(&self) -> bool {
        self.suspect
    }

    pub fn is_missing(&self, index: LogIndex) -> bool {
        self.missing.contains_key(&index)
    }

    /// The entries that peers wait for.
    pub fn waited_for(&self) -> impl Iterator<Item = LogIndex> {
        self.waiting.keys().map(|id| id.index)
    }

    pub fn note_nobody_is_intact(&mut self) {
        self.nobody_is_intact = true;
    }

    /// The first missing entry, if a peer has dropped it. Then no other peer is asked to keep it any longer.
    fn first_dropped(&self) -> Option<LogIndex> {
        let (index, missing) = self.missing.first_key_value()?;
        let is_dropped = missing.answers.values().any(|(_, absence)| *absence == Absence::Dropped);
        (missing.offered.is_none() && is_dropped).then_some(*index)
    }

    /// The last entry before the first missing one. `None` if nothing is missing.
    pub fn intact_until(&self) -> Option<LogIndex> {
        self.missing.first_key_value().map(|(first, _)| first.prev())
    }

    pub fn on_truncated(&mut self, from: LogIndex) {
        let replaced = !self.missing.split_off(&from).is_empty();
        if replaced || self.replaced_from.is_some() {
            self.replaced_from = Some(self.replaced_from.map_or(from, |lowest| lowest.min(from)));
        }
    }

    /// A snapshot has replaced the log up to `last`, or the whole log. Whether the end of the log is certain does not
    /// change.
    pub fn on_replaced(&mut self, last: LogIndex, replaces_log: bool) {
        self.end_uncertain &= !mutant(Guard::UncertainEndKept);
        let later = self.missing.split_off(&last.next());
        let had_lost = !self.missing.is_empty() || replaces_log && !later.is_empty();
        self.missing = if replaces_log { BTreeMap::new() } else { later };
        let replaced_from = self.replaced_from.filter(|_| !replaces_log);
        if had_lost || self.replaced_from.is_some() {
            // The damage is gone once the snapshot is durable, and the entries that have replaced others.
            self.replaced_from = replaced_from.max(Some(last));
        }
    }

    /// After new damage, the old catch-up target is too early.
    fn forget_catch_up_target(&mut self) {
        self.catch_up_target = None;
        self.nonce = self.nonce.wrapping_add(1);
    }

    /// The next missing entries to request, lowest first.
    fn wanted(&self) -> Vec<EntryId> {
        let open = self.missing.iter().filter(|(_, missing)| missing.offered.is_none());
        open.map(|(index, missing)| EntryId { index: *index, term: missing.term }).take(REFILL_ENTRIES_MAX).collect()
    }
}

/// A peer's answer to a request for lost entries.
pub(super) struct Refilled {
    pub entries: Vec<Entry>,
    pub absent: Vec<(EntryId, Absence)>,
    pub catch_up_target: Option<CatchUpTarget>,
}

/// The end of the leader's log when it answered the request with this `nonce`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatchUpTarget {
    pub nonce: u64,
    pub index: LogIndex,
}

/// The damage to this node's log, for the operator. The default value means no damage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    pub suspect: bool,
    pub end_uncertain: bool,
    /// The number of missing entries.
    pub missing: usize,
    pub first_missing: Option<EntryId>,
    /// A missing entry that no voter has, because every copy is damaged.
    pub lost: Option<EntryId>,
    /// Every voter has lost the end of its log, so nobody knows the last acknowledged entries.
    pub nobody_is_intact: bool,
}

impl Raft {
    pub fn is_suspect(&self) -> bool {
        self.repair.suspect
    }

    pub fn health(&self) -> Health {
        let named = |(index, missing): (&LogIndex, &Missing)| EntryId { index: *index, term: missing.term };
        let repair = &self.repair;
        Health {
            suspect: repair.suspect,
            end_uncertain: repair.end_uncertain,
            missing: repair.missing.len(),
            first_missing: repair.missing.first_key_value().map(named),
            nobody_is_intact: repair.nobody_is_intact,
            lost: repair.missing.iter().find(|(index, missing)| self.is_lost(**index, missing)).map(named),
        }
    }

    /// This node's disk holds all entries up to here.
    pub(super) fn held_index(&self) -> LogIndex {
        let durable = self.durability.durable_index();
        self.acknowledged_until().map_or(durable, |until| durable.min(until))
    }

    /// Whether this node's vote can count. While entries are missing, the node can't say how far its log goes.
    pub(super) fn may_vote(&self) -> bool {
        self.repair.missing.is_empty() || mutant(Guard::VoteWithAll)
    }

    /// Whether this node may campaign. A suspect node with an empty log is not new, and must not form a cluster. A node
    /// without an intact state leads only if nothing else helps (see `install`). A node with a full disk can't lead: a leader's
    /// first act is to write an entry.
    pub(super) fn is_electable(&self) -> bool {
        let intact = self.may_vote() && !(self.repair.suspect && self.log.is_empty());
        let has_state = self.has_right_state() || self.may_lead_without_state();
        // If all snapshots are ruined, the node may not know the members, and would count the votes of non-members.
        let lacks_members = self.lacks_state() && self.membership.history().is_empty() && !mutant(Guard::MembersKnown);
        intact && has_state && !lacks_members && self.space < Space::Exhausted
    }

    /// The scrub of this running node has found damage on the disk.
    pub(super) fn on_damaged(&mut self, now: Moment, found: Vec<MissingEntry>, out: &mut Outputs) {
        self.repair.suspect = true;
        self.repair.forget_catch_up_target();
        if found.iter().any(|missing| missing.index > self.log.last_index()) {
            self.queue_cut(now, out); // the log was cut before this damage: the disk need not restore these entries
        }
        for MissingEntry { index, term, .. } in found {
            if !self.log.matches(index, term) {
                // Another entry has replaced it, but may not be durable yet.
                let from = index.min(self.log.last_index().next());
                self.repair.replaced_from = Some(self.repair.replaced_from.map_or(from, |lowest| lowest.min(from)));
                continue;
            }
            if self.repair.is_missing(index) {
                continue;
            }
            let mut missing = Missing::new(term);
            if let Some(entry) = self.log.get(index) {
                missing.offered = Some(entry.clone());
                out.refilled.push(entry.clone());
            }
            self.repair.missing.insert(index, missing);
        }
        if !self.is_electable() && matches!(self.state, RoleState::PreCandidate { .. } | RoleState::Candidate(_)) {
            let why = "its disk has lost entries of the log".to_string();
            self.become_follower(now, self.hard_state.term, None, why, out);
        }
    }

    /// The disk has accepted or refused entries that were to replace lost ones.
    pub(super) fn on_repaired(&mut self, now: Moment, done: Vec<LogIndex>, refused: Vec<LogIndex>, out: &mut Outputs) {
        for index in refused {
            if let Some(missing) = self.repair.missing.get_mut(&index) {
                missing.offered = None;
            }
        }
        for index in done {
            let Some(missing) = self.repair.missing.remove(&index) else { continue };
            if let Some(entry) = missing.offered.filter(|entry| entry.kind == EntryKind::Members) {
                self.membership.on_refilled(&entry);
            }
        }
        self.repair.answer_due = None;
        self.maybe_advance_commit(out);
        if let Some(leader) = self.other_leader() {
            let matched = self.verified.min(self.held_index());
            let accepted = self.header().message(leader, Body::AppendAccepted { matched, round: 0 });
            self.send_when_durable(now, matched, accepted, out);
        }
    }

    /// Sends `entry` to the disk if it is missing. The disk compares it with what it still knows of the lost entry.
    pub(super) fn offer(&mut self, entry: &Entry, out: &mut Outputs) {
        let Some(missing) = self.repair.missing.get_mut(&entry.index) else { return };
        if missing.term != entry.term || missing.offered.is_some() {
            return;
        }
        if entry.kind == EntryKind::Members && Members::decode(&entry.data).is_err() {
            return;
        }
        missing.offered = Some(entry.clone());
        out.refilled.push(entry.clone());
    }

    /// If nobody sends the first missing entry for long, a snapshot of this node's own state replaces it. A node that is
    /// alone has nobody to wait for.
    pub(super) fn maybe_replace_lost(&mut self, now: Moment, out: &mut Outputs) {
        let is_open = |(index, missing): (&LogIndex, &Missing)| missing.offered.is_none().then_some(*index);
        let Some(first) = self.repair.missing.first_key_value().and_then(is_open) else {
            self.repair.replace_at = None;
            return;
        };
        let is_alone = self.membership.is_alone();
        let delay = if is_alone { Duration::ZERO } else { REPLACE_DELAY };
        if now < *self.repair.replace_at.get_or_insert(now + delay) {
            return;
        }
        self.repair.replace_at = Some(now + REPLACE_DELAY);
        // Only another node could help with an entry that is not applied.
        if !is_alone || first <= self.delivery.delivered {
            self.replace_lost_log(first, out);
        }
    }

    /// A new snapshot may replace missing entries at once.
    pub(super) fn hurry_replacement(&mut self, now: Moment) {
        self.repair.replace_at = self.repair.replace_at.map(|_| now);
    }

    /// Asks the next peer for missing entries. If none are missing, asks the leader for the end of its log.
    pub(super) fn maybe_ask_for_repair(&mut self, now: Moment, out: &mut Outputs) {
        let is_awaited = |due| !self.is_reply_overdue(now, due);
        if !self.repair.suspect || self.repair.answer_due.is_some_and(is_awaited) || mutant(Guard::MissingAskedFor) {
            return;
        }
        let wanted = self.repair.wanted();
        let asked = if !wanted.is_empty() { self.next_to_ask() } else { self.leader_to_ask() };
        let Some(peer) = asked else { return };
        self.repair.answer_due = Some((peer, now + self.config.heartbeat));
        out.send.push(self.header().message(peer, Body::Refill { wanted, nonce: self.repair.nonce }));
    }

    pub(super) fn next_to_ask(&mut self) -> Option<NodeId> {
        let peers = self.membership.peers();
        let after = |last: NodeId| peers.range((Bound::Excluded(last), Bound::Unbounded)).next();
        let next = self.repair.asked_last.and_then(after).or_else(|| peers.first()).copied();
        self.repair.asked_last = next;
        next
    }

    fn leader_to_ask(&self) -> Option<NodeId> {
        let known = self.repair.catch_up_target.is_some_and(|(term, _)| term == self.hard_state.term);
        self.other_leader().filter(|_| self.repair.end_uncertain && !known)
    }

    pub(super) fn on_refilled(
        &mut self,
        now: Moment,
        (from, instance, term): (NodeId, InstanceId, Term),
        refilled: Refilled,
        out: &mut Outputs,
    ) {
        let Refilled { entries, absent, catch_up_target } = refilled;
        if let Some(CatchUpTarget { nonce, index }) = catch_up_target
            && nonce == self.repair.nonce
        {
            self.repair.catch_up_target = Some((term, index));
        }
        let took = out.refilled.len();
        for entry in &entries {
            self.offer(entry, out);
        }
        for (id, absence) in absent {
            if let Some(missing) = self.repair.missing.get_mut(&id.index)
                && missing.term == id.term
            {
                missing.answers.insert(from, (instance, absence));
            }
        }
        self.maybe_cut_uncommitted(now, out);
        if let Some(index) = self.repair.first_dropped() {
            self.replace_lost_log(index, out);
        }
        if out.refilled.len() > took {
            self.repair.answer_due = None; // more entries may be missing: the next peer is asked at once
        }
    }

    /// Cuts the log before the first missing entry that can't have been committed. The disk must know this at once. It
    /// restores a damaged batch only as a whole, so the batch would otherwise wait for an entry that nobody has.
    fn maybe_cut_uncommitted(&mut self, now: Moment, out: &mut Outputs) {
        if matches!(self.state, RoleState::Leader(_)) {
            return; // a leader never shortens its log
        }
        let never = |(index, missing): &(&LogIndex, &Missing)| {
            let cut = !self.may_be_committed(**index, missing);
            #[cfg(feature = "mutants")]
            let cut = cut || self.mutant_cuts_lost_entry(**index, missing);
            **index > self.commit && missing.offered.is_none() && cut
        };
        let Some(from) = self.repair.missing.iter().find(never).map(|(index, _)| *index) else { return };
        self.repair.end_uncertain = true;
        self.repair.forget_catch_up_target();
        self.truncate(from, out);
        self.queue_cut(now, out);
    }

    /// Gives up an entry that no node has, although it may be committed.
    #[cfg(feature = "mutants")]
    fn mutant_cuts_lost_entry(&self, index: LogIndex, missing: &Missing) -> bool {
        mutant(Guard::LostEntryKept) && self.is_lost(index, missing)
    }

    /// Whether a majority may have held the entry. This node held it, and so may all members that have not denied it.
    fn may_be_committed(&self, index: LogIndex, missing: &Missing) -> bool {
        if missing.answers.values().any(|(_, absence)| *absence == Absence::Replaced) {
            return false;
        }
        let may_hold = |member: &Member| {
            let denied = missing
                .answers
                .get(&member.id)
                .is_some_and(|(instance, absence)| *absence == Absence::Never && member.instance == Some(*instance));
            (member.id == self.config.id || !denied).then_some(())
        };
        // The entry that ends a joint change may be among the missing ones. It needs only a majority of the new voters.
        let may_have_committed = |members: &Members| {
            if mutant(Guard::NewVotersMayHaveCommitted) {
                quorum::reached(members, may_hold)
            } else {
                quorum::reached_without_outgoing(members, may_hold)
            }
        };
        self.membership.since(index).any(|members| may_have_committed(members).is_some())
    }

    /// Whether the entry may have been committed, but every other voter has answered that it can't send it.
    fn is_lost(&self, index: LogIndex, missing: &Missing) -> bool {
        // This runs for every missing entry in each turn that checks the node's health, so cheap conditions come first.
        let members = self.membership.current();
        let mut voters = members.voting();
        let has_answered = |id: NodeId| id == self.config.id || missing.answers.contains_key(&id);
        missing.offered.is_none()
            && voters.all(|member| has_answered(member.id))
            && self.may_be_committed(index, missing)
    }

    /// Ends the repair once no entry is missing and the end of the log is certain.
    pub(super) fn maybe_clear(&mut self, out: &mut Outputs) {
        if !self.repair.suspect || !self.repair.missing.is_empty() || self.is_replacing_loss() {
            return;
        }
        if self.repair.end_uncertain && !self.is_end_settled() {
            return;
        }
        if self.repair.replaced_from.is_some_and(|from| self.durability.durable_index() < from) {
            return;
        }
        self.repair.replaced_from = None;
        self.repair.suspect = false;
        self.repair.end_uncertain = false;
        self.repair.nobody_is_intact = false;
        out.cleared = true;
    }

    /// Whether this log equals the current leader's up to the catch-up target, and has a committed entry of the leader's term.
    /// A leader's own log needs no catch-up target: a majority of intact nodes elected it, or all voters.
    fn is_end_settled(&self) -> bool {
        let settled = self.settled();
        let term = self.hard_state.term;
        if settled == LogIndex::ZERO || !self.log.matches(settled, term) {
            return false;
        }
        let beyond = |(of, target): (Term, LogIndex)| of == term && target <= self.verified.min(self.held_index());
        mutant(Guard::EndSettledLate)
            || matches!(self.state, RoleState::Leader(_))
            || self.repair.catch_up_target.is_some_and(beyond)
    }
}
