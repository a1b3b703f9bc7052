//! The paper's InstallSnapshot: a node gets its state from another node, because the log no longer goes back far enough.
//!
//! A node *needs* a snapshot in five cases:
//!
//! - The leader has dropped the node's next entry, and says so (`LogDropped`).
//! - A peer has dropped an entry that this node's disk has lost (see `repair`).
//! - The node's disk has no space for the log, but enough for the leader's state.
//! - The node's state is wrong: it differs from the majority's.
//! - The node has started without a state, because its own snapshots are damaged. Its log is intact, so it votes: the others
//!   may need its vote to elect the leader that sends the snapshot. It acknowledges entries only if it has waited for a state
//!   in vain, because it lacks everything before its log.
//!
//! The node asks its leader for one part of a snapshot after the other, or another peer if it knows no leader. It stays
//! with the node that has sent the first part: a broken connection or another leader only repeats a request. The transfer
//! begins anew if that node does not answer for long, or has another snapshot or directory by now. So parts of two snapshots never mix.
//! The background thread writes the parts to the disk, and checks the whole.
//!
//! The node then *adopts* the snapshot. If its log has the snapshot's last entry, the entries after it stay. Otherwise the
//! snapshot replaces the log. The wal makes this durable in one step, and only after that the node acknowledges the
//! snapshot's last entry to the leader. Until the state is loaded, the node applies nothing, and does not stand for
//! election.
//!
//! There is one exception. A node without a state, or with a wrong one, may have the longest log, so that the others can't
//! win an election against it. If nobody has sent a state for long, the node does stand for election. It then *leads without state*:
//! it leads only until the others have the whole log. Meanwhile it serves no client, and counts as a candidate outside this
//! layer. Then another node can win, and send its state.
//!
//! A node that has lost the members with its snapshots can't even do that. But it knows that the entry before its log is committed, and
//! names it in its requests. A peer with that entry can then apply its log up to there, and take the snapshot, without any leader.

use std::sync::Arc;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, InstanceId, LogIndex, Member, Members, Moment, NodeId, PersistSeq, Term};

use super::progress::{Mode, Progress};
use super::{Body, COUNTER_MAX, Install, Outputs, Raft, RoleState, SnapshotPart, SnapshotRead, quorum};

/// How long this node waits for a part of a snapshot before it asks again, unless a large message is arriving.
const PART_TIMEOUT: Duration = Duration::from_secs(2);
/// After this many requests without an answer, the node asks another node, and the transfer begins anew.
const UNANSWERED_MAX: u32 = 5;
/// The same, if a leader has caused the transfer, and another one leads now. That one may commit nothing until this node has caught up.
const UNANSWERED_BEFORE_NEW_LEADER: u32 = 2;
/// After this many requests without an answer, a node with a wrong state applies nothing more. Before that, a peer may have
/// a snapshot that is new enough.
const UNANSWERED_BEFORE_PAUSE: u32 = 2;
/// Most requests in a row that get no answer because no majority has confirmed the state of the snapshot. A wrong state
/// would otherwise spread, and could become the majority's. If too few nodes have a state, nothing can be confirmed.
const HELD_BACK_MAX: u32 = 3;
/// The same, while a leader hears no majority that could confirm it. Writes wait meanwhile, and only a returning node can help.
const HELD_BACK_WITHOUT_QUORUM: u32 = 1;

/// A node without an intact state leads no longer than this.
const LEAD_WITHOUT_STATE_MAX: Duration = Duration::from_secs(10);
/// The pause between two times grows up to 2 to this power times the first one, which is about 10 minutes.
const PAUSE_DOUBLINGS_MAX: u32 = 6;

/// The snapshot that this node needs from a peer, and how often the node has withheld its own snapshot.
#[derive(Default)]
pub(super) struct StateNeed {
    /// `None`: this node needs no snapshot.
    needed: Option<Needed>,
    /// The state waits for a snapshot, or is being loaded from the one that this node has adopted.
    lacks_state: bool,
    /// Requests that this node did not answer, because no majority has confirmed its snapshot.
    held_back: u32,
    /// The number of the latest transfer. Reports of the background thread about earlier ones don't count.
    transfer: u64,
    /// How often this node has led without state since it last had one.
    terms_without_state: u32,
    /// An adopted snapshot replaces lost entries, or a lost state. Until its persist is durable, this node acknowledges nothing
    /// after the entry before the loss.
    replaces_loss: Option<(PersistSeq, LogIndex)>,
}

struct Needed {
    demand: Demand,
    /// The node that sends the snapshot, and the part of it that is on the disk here.
    source: Option<Source>,
    /// The peer of the last request, and when it should have answered. `None`: the node asks at once.
    answer_due: Option<(NodeId, Moment)>,
    /// ReadIndexRequests since the last answer.
    unanswered: u32,
    /// The last snapshot was unusable. Its sender would send the same bytes again.
    asks_another: bool,
    /// The last part is on the disk. The background thread checks the whole.
    is_complete: bool,
}

/// The entries that a snapshot must include.
#[derive(Clone, Copy, Default)]
struct Demand {
    /// This node lacks the state or the log up to here, whichever node leads.
    own: LogIndex,
    /// The leader of `term` has dropped its log up to here, or has a state of this entry that would free this node's disk. This demand
    /// ends with that leader: the next one may have only older snapshots, and can't take a newer one while its majority needs this node.
    leader: LogIndex,
    term: Term,
}

impl Demand {
    /// A snapshot that ends before this entry does not help.
    fn at_least(self) -> LogIndex {
        self.own.max(self.leader)
    }
}

struct Source {
    from: (NodeId, InstanceId),
    /// This node's term when the first part came.
    term: Term,
    last: EntryId,
    stored: u64,
}

impl StateNeed {
    /// The log begins after the entry at `start`, and there is no state to which it could be applied.
    pub fn without_state(start: LogIndex) -> StateNeed {
        StateNeed {
            needed: Some(Needed::new(Demand { own: start, ..Demand::default() })),
            lacks_state: true,
            ..StateNeed::default()
        }
    }

    fn need(&mut self, at_least: LogIndex) {
        self.change_demand(|demand| demand.own = demand.own.max(at_least));
    }

    fn need_for_leader(&mut self, term: Term, at_least: LogIndex) {
        self.change_demand(|demand| {
            let earlier = if demand.term == term { demand.leader } else { LogIndex::ZERO };
            *demand = Demand { leader: earlier.max(at_least), term, ..*demand };
        });
    }

    /// A transfer goes on if its snapshot is new enough.
    fn change_demand(&mut self, change: impl FnOnce(&mut Demand)) {
        let needed = self.needed.get_or_insert_with(|| Needed::new(Demand::default()));
        change(&mut needed.demand);
        if needed.source.as_ref().is_some_and(|source| source.last.index < needed.demand.at_least()) {
            *needed = Needed::new(needed.demand);
        }
    }
}

impl Needed {
    fn new(demand: Demand) -> Needed {
        Needed { demand, source: None, answer_due: None, unanswered: 0, asks_another: false, is_complete: false }
    }

    /// Gives up what a leader before `term` has caused, unless a transfer is making progress.
    fn forget_former_leader(&mut self, term: Term, leader: NodeId) {
        if self.demand.leader > LogIndex::ZERO && self.unanswered >= UNANSWERED_BEFORE_NEW_LEADER {
            self.source.take_if(|source| source.term < term && source.from.0 != leader);
        }
        if self.demand.term < term && self.source.is_none() {
            self.demand.leader = LogIndex::ZERO;
        }
    }
}

impl Raft {
    /// Whether there is no state yet, because it comes from a snapshot. Nothing can be applied or read.
    pub fn lacks_state(&self) -> bool {
        self.install.lacks_state
    }

    /// Whether this node needs a snapshot of another one that it has not adopted yet.
    pub fn needs_snapshot(&self) -> bool {
        self.install.needed.is_some()
    }

    /// Whether this node has a state, and knows of no mistake in it.
    pub(super) fn has_right_state(&self) -> bool {
        !self.lacks_state() && self.agreement.diverged().is_none()
    }

    /// Whether this node has asked for a snapshot too often without an answer. Perhaps only its log can help the others.
    pub(super) fn is_snapshot_overdue(&self) -> bool {
        let is_unanswered = |needed: &Needed| needed.unanswered >= UNANSWERED_MAX;
        !self.has_right_state() && self.install.needed.as_ref().is_some_and(is_unanswered)
    }

    /// Whether this node may lead now, only to replicate its log. If no node has an intact state, that does not help, so the pause
    /// doubles each time.
    pub(super) fn may_lead_without_state(&self) -> bool {
        let least = UNANSWERED_MAX << self.install.terms_without_state.min(PAUSE_DOUBLINGS_MAX);
        self.is_snapshot_overdue() && self.install.needed.as_ref().is_some_and(|needed| needed.unanswered >= least)
    }

    /// Whether all others that answer have the whole log of this leader. One of them may be the only node with a
    /// state. If it is slow, a majority is enough after a while.
    pub(super) fn has_replicated_log(&self, now: Moment) -> bool {
        let RoleState::Leader(leading) = &self.state else { return false };
        let lacks = |progress: &Progress| self.hears(now, progress) && progress.matched < leading.first_index;
        let leads_for = now.since(leading.since);
        let is_waiting = leads_for < PART_TIMEOUT && leading.peers.values().any(lacks);
        self.commit >= leading.first_index && !is_waiting || leads_for >= LEAD_WITHOUT_STATE_MAX
    }

    /// The others have the log of this leader, or don't take it. It waits for the right state again.
    pub(super) fn let_others_lead(&mut self, now: Moment, out: &mut Outputs) {
        self.install.terms_without_state += 1;
        let why = "it has no sound state, and the others had time to get its log".to_string();
        self.become_follower(now, self.hard_state.term, None, why, out);
    }

    /// This node acknowledges no later entries. `None`: it may acknowledge all that are durable.
    pub(super) fn acknowledged_until(&self) -> Option<LogIndex> {
        let has_help = !self.is_snapshot_overdue() && !self.leads_without_state();
        let lacks_beginning = self.lacks_state() && self.install.needed.is_some() && has_help;
        let beginning = lacks_beginning.then_some(self.log.start().index);
        let lost = self.install.replaces_loss.filter(|_| !mutant(Guard::InstallDurable)).map(|(_, intact)| intact);
        let missing = self.repair.intact_until().filter(|_| !mutant(Guard::AckBeforeMissing));
        [beginning, lost, missing].into_iter().flatten().min()
    }

    /// Whether a snapshot that replaces lost entries is adopted, but not durable.
    pub(super) fn is_replacing_loss(&self) -> bool {
        self.install.replaces_loss.is_some()
    }

    /// The wal has made everything up to `seq` durable.
    pub(super) fn on_install_durable(&mut self, seq: PersistSeq) {
        self.install.replaces_loss.take_if(|(install, _)| *install <= seq);
    }

    /// The leader has dropped its log up to `start`, and this node needs a part of that, as far as the leader knows. If
    /// the node has it already, its acknowledgement was lost.
    pub(super) fn on_log_dropped(&mut self, now: Moment, from: NodeId, start: LogIndex, out: &mut Outputs) {
        if self.leader != Some(from) || start.0 > COUNTER_MAX {
            return;
        }
        if start > self.commit {
            let term = self.hard_state.term;
            return self.install.need_for_leader(term, start);
        }
        let matched = self.commit.min(self.held_index());
        let accepted = self.header().message(from, Body::AppendAccepted { matched, round: 0 });
        self.send_when_durable(now, matched, accepted, out);
    }

    /// Whether this node applies nothing, because another node's snapshot is to replace its wrong state. A snapshot must
    /// not take back an entry. So while clients write, every snapshot would come too late.
    pub(super) fn pauses_for_right_state(&self) -> bool {
        let is_coming = |needed: &Needed| needed.source.is_some() || needed.unanswered >= UNANSWERED_BEFORE_PAUSE;
        self.install.needed.as_ref().is_some_and(is_coming) && self.agreement.diverged().is_some()
    }

    /// Asks the present leader for a snapshot that includes the committed entry at `at_least`, in place of the log up to there.
    pub fn request_transfer(&mut self, at_least: LogIndex) {
        self.install.need_for_leader(self.hard_state.term, at_least.min(LogIndex(COUNTER_MAX)));
    }

    /// Takes back [`Raft::request_transfer`]. A leader that has dropped its log, and a lost entry, each ask again by themselves.
    pub fn cancel_transfer(&mut self, out: &mut Outputs) {
        if self.has_right_state() && self.install.needed.take().is_some() {
            out.useless_transfers.push(self.install.transfer);
        }
    }

    /// This node's state differs from the majority's.
    pub(super) fn need_right_state(&mut self) {
        self.install.need(self.delivery.delivered);
    }

    /// A peer has dropped an entry that this node's disk has lost.
    pub(super) fn replace_lost_log(&mut self, index: LogIndex, out: &mut Outputs) {
        if index > self.delivery.delivered {
            self.install.need(index);
        } else if let Some(newest) = self.compaction.newest().filter(|newest| newest.index >= index) {
            // Without the lost entry, the log before this snapshot is of no use. The node must not wait for the next
            // snapshot: the cluster may need its vote for the next entry.
            self.begin_log_after(newest, out);
        } else {
            // The state includes the entry, so a snapshot of this node can replace it.
            out.snapshot_is_due = true;
        }
    }

    /// The node that sends a snapshot to this one.
    pub fn state_source(&self) -> Option<NodeId> {
        self.install.needed.as_ref()?.source.as_ref().map(|source| source.from.0)
    }

    /// A peer in `term` has named the last entry of a snapshot, which is always committed. A log with that entry has the same entries
    /// before it (Log Matching). This node must know that term, or it could still follow a leader from before the commit.
    pub(super) fn learn_commit_from_snapshot(&mut self, now: Moment, term: Term, last: EntryId, out: &mut Outputs) {
        if self.leader.is_none() && term <= self.hard_state.term && self.log.matches(last.index, last.term) {
            self.commit = self.commit.max(last.index);
            if !self.membership.may_lead(self.commit) {
                self.become_follower(
                    now,
                    self.hard_state.term,
                    None,
                    "a committed change has taken its vote".to_string(),
                    out,
                );
            }
        }
    }

    /// A peer asks for a part of a snapshot. If this node's state is wrong, so may be its snapshots.
    pub(super) fn on_snapshot_wanted(&self, wanted: SnapshotRead, out: &mut Outputs) {
        if self.agreement.diverged().is_none() || mutant(Guard::WrongStateKept) {
            out.snapshot_reads.push(wanted);
        }
    }

    /// Sends a part of this node's snapshot. A leader keeps the log after it for the peer.
    pub(super) fn send_snapshot_part(&mut self, now: Moment, to: NodeId, part: SnapshotPart, out: &mut Outputs) {
        if part.offset == 0 {
            let awaits_quorum = self.lacks_quorum_without(now, |peer, _| peer == to);
            let held_back_max = if awaits_quorum { HELD_BACK_WITHOUT_QUORUM } else { HELD_BACK_MAX };
            if !self.is_confirmed(part.last.index) && self.install.held_back < held_back_max {
                self.install.held_back += 1;
                return;
            }
            self.install.held_back = 0;
        }
        if let RoleState::Leader(leading) = &mut self.state
            && let Some(progress) = leading.peers.get_mut(&to)
        {
            progress.snapshot = Some(part.last.index);
        }
        out.send.push(self.header().message(to, Body::SnapshotPart(part)));
    }

    /// Whether this node leads, and can commit nothing until a follower has got a snapshot.
    pub fn awaits_snapshot_of_follower(&self, now: Moment) -> bool {
        self.lacks_quorum_without(now, |_, progress| progress.mode == Mode::Snapshot)
            && !self.lacks_quorum_without(now, |_, _| false)
    }

    /// Whether this node leads, and the other followers that it hears are too few for a quorum.
    fn lacks_quorum_without(&self, now: Moment, is_excluded: impl Fn(NodeId, &Progress) -> bool) -> bool {
        let RoleState::Leader(leading) = &self.state else { return false };
        let helps = |member: &Member| {
            let is_heard = |progress: &Progress| {
                progress.counts(member) && self.hears(now, progress) && !is_excluded(member.id, progress)
            };
            (member.id == self.config.id || leading.peers.get(&member.id).is_some_and(is_heard)).then_some(())
        };
        quorum::reached(self.membership.current(), helps).is_none()
    }

    /// Asks for the next part of a snapshot.
    pub(super) fn maybe_ask_for_snapshot(&mut self, now: Moment, out: &mut Outputs) {
        let is_due = |needed: &Needed| {
            !needed.is_complete && needed.answer_due.is_none_or(|due| self.is_reply_overdue(now, due))
        };
        if !self.install.needed.as_ref().is_some_and(is_due) {
            return;
        }
        let leader = self.other_leader();
        if let (Some(needed), Some(leader)) = (&mut self.install.needed, leader) {
            needed.forget_former_leader(self.hard_state.term, leader);
        }
        if !self.still_needs_snapshot() {
            // A leader without state asks again after its term.
            if self.has_right_state() {
                self.install.needed = None;
                out.useless_transfers.push(self.install.transfer);
            }
            return;
        }
        let stays = |needed: &&Needed| needed.unanswered < UNANSWERED_MAX && !needed.asks_another;
        let waits = self.install.needed.as_ref().filter(stays);
        // Without an answer for long, each peer is asked in turn: the snapshot of the source or leader may be damaged.
        let asked = waits.and_then(|needed| needed.source.as_ref().map(|source| source.from.0).or(leader));
        // A new node knows no peers before it has the log.
        let Some(peer) = asked.or_else(|| self.next_to_ask()).or(leader) else { return };
        let header = self.header();
        let (delivered, is_wrong) = (self.delivery.delivered, self.agreement.diverged().is_some());
        let lost_snapshot = (self.lacks_state() && self.is_snapshot_overdue()).then(|| self.log.start());
        let Some(needed) = &mut self.install.needed else { return };
        needed.answer_due = Some((peer, now + PART_TIMEOUT));
        needed.unanswered = needed.unanswered.saturating_add(1);
        if is_wrong && needed.source.is_none() {
            needed.demand.own = needed.demand.own.max(delivered);
        }
        let at_least = needed.demand.at_least();
        let (last, offset) = match &needed.source {
            Some(source) if source.from.0 == peer => (source.last, source.stored),
            _ => (lost_snapshot.filter(|lost| lost.index >= at_least).unwrap_or_default(), 0),
        };
        out.send.push(header.message(peer, Body::SnapshotWanted { at_least, last, offset }));
    }

    pub(super) fn on_snapshot_part(&mut self, from: (NodeId, InstanceId), part: SnapshotPart, out: &mut Outputs) {
        let wrong_until = self.agreement.diverged().map_or(LogIndex::ZERO, |_| self.delivery.delivered);
        let Some(needed) = self.install.needed.as_mut().filter(|needed| !needed.is_complete) else { return };
        // A request names only the source's id. With a new directory, that node would answer each one with a part that can't be used.
        if needed.source.take_if(|source| source.from.0 == from.0 && source.from.1 != from.1).is_some() {
            needed.answer_due = None;
        }
        let is_of = |source: &&Source| source.from == from && source.last == part.last;
        let begun = needed.source.as_ref().filter(is_of).map(|source| source.stored);
        let is_next = part.offset == begun.unwrap_or(0) || mutant(Guard::SnapshotPartsInOrder);
        let is_late = part.last.index < needed.demand.at_least().max(wrong_until) && !mutant(Guard::SnapshotNotOlder);
        if !is_next || is_late || part.last.index.0 > COUNTER_MAX {
            return;
        }
        if begun.is_none() {
            self.install.transfer += 1;
            needed.source = Some(Source { from, term: self.hard_state.term, last: part.last, stored: 0 });
        }
        out.snapshot_parts.push((self.install.transfer, part));
    }

    /// The disk has the parts of a transfer up to `stored`.
    pub(super) fn on_part_stored(
        &mut self,
        now: Moment,
        transfer: u64,
        (stored, is_complete): (u64, bool),
        out: &mut Outputs,
    ) {
        let StateNeed { needed: Some(needed), transfer: latest, .. } = &mut self.install else { return };
        // A repeated request brings a part twice. If each copy led to the next request, all later parts would come twice.
        let is_new = |source: &&mut Source| transfer == *latest && stored > source.stored;
        let Some(source) = needed.source.as_mut().filter(is_new) else { return };
        source.stored = stored;
        (needed.unanswered, needed.asks_another) = (0, false);
        needed.is_complete = is_complete;
        needed.answer_due = None;
        self.maybe_ask_for_snapshot(now, out);
    }

    /// The background thread has checked a received snapshot. `members` are the last members up to its end; `None` if
    /// the snapshot is unusable.
    pub(super) fn on_snapshot_checked(
        &mut self,
        now: Moment,
        (transfer, last): (u64, EntryId),
        members: Option<(LogIndex, Arc<Members>)>,
        out: &mut Outputs,
    ) {
        let Some(needed) = self.install.needed.as_ref().filter(|_| transfer == self.install.transfer) else {
            out.useless_transfers.push(transfer);
            return;
        };
        match members {
            Some(members) if self.is_useful(last.index) => self.adopt(now, last, members, out),
            members => {
                self.install.needed = Some(Needed {
                    unanswered: needed.unanswered,
                    asks_another: members.is_none(),
                    ..Needed::new(needed.demand)
                });
                out.useless_transfers.push(transfer);
            }
        }
    }

    /// The log or the state may have been repaired without a snapshot. For example, another leader still had the log.
    fn still_needs_snapshot(&self) -> bool {
        let is_needed = |needed: &Needed| self.is_useful(needed.demand.at_least().max(self.delivery.delivered));
        self.install.needed.as_ref().is_some_and(is_needed)
    }

    /// Whether a snapshot that ends with the entry at `last` helps this node. It must never take back an applied entry, nor
    /// the snapshot that is being loaded. A leader has all committed entries.
    fn is_useful(&self, last: LogIndex) -> bool {
        let lacks_state = self.lacks_state() || self.agreement.diverged().is_some();
        let lacks_entry = self.repair.intact_until().is_some_and(|intact| intact < last);
        let is_needed = last > self.commit || lacks_state || lacks_entry;
        let least = self.delivery.delivered.max(self.log.start().index);
        is_needed && last >= least && !matches!(self.state, RoleState::Leader(_))
    }

    /// Makes the snapshot the beginning of the log, and the state up to `last`.
    fn adopt(&mut self, now: Moment, last: EntryId, members: (LogIndex, Arc<Members>), out: &mut Outputs) {
        let acknowledged_until = self.acknowledged_until();
        let campaigns = matches!(self.state, RoleState::PreCandidate { .. } | RoleState::Candidate(_));
        if campaigns || last.term > self.hard_state.term {
            let why = format!("a snapshot up to entry {} of term {} replaces its state", last.index, last.term);
            self.become_follower(now, last.term.max(self.hard_state.term), None, why, out);
        }
        let replaces_log = !self.log.matches(last.index, last.term) && !mutant(Guard::OtherLogReplaced);
        if replaces_log {
            let from = self.commit.next();
            self.durability.on_truncated(from);
            self.log.begin_anew(last);
            out.truncated_from = Some(out.truncated_from.map_or(from, |lowest| lowest.min(from)));
        } else {
            self.log.begin_after(last);
        }
        self.membership.on_replaced(members, replaces_log);
        self.repair.on_replaced(last.index, replaces_log);
        self.commit = self.commit.max(last.index);
        self.verified = self.verified.max(last.index).min(self.log.last_index());
        self.compaction.on_replaced();
        (self.install.needed, self.install.lacks_state) = (None, true);
        // From now on, the file of this transfer belongs to the wal.
        self.install.transfer += 1;
        out.adopted = Some(last);
        let seq = self.queue_install(now, Install { last, replaces_log }, out);
        if let Some(until) = acknowledged_until {
            self.install.replaces_loss = Some((seq, until));
        }
    }

    /// The state machine has the state of an adopted snapshot.
    pub(super) fn on_state_loaded(&mut self, last: LogIndex) {
        (self.install.lacks_state, self.install.terms_without_state) = (false, 0);
        self.delivery.delivered = last;
        self.agreement.on_state_replaced();
    }
}
