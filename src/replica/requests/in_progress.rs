//! The waiting requests: writes wait for their entry, reads for their confirmation, and forwarded requests for their
//! answer.
//!
//! Pure; runs on the consensus thread. A write is identified by the index and term of its entry and its place in the
//! entry. The index alone is not enough, because another entry can replace it. The answer would then go to the wrong
//! client.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::access::Caller;
use raftkv_api::{Answer, Error, IfNotLeading, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, NodeId, Term};
use raftkv_raft::ReadId;
use raftkv_shared::events::Origin;

/// The receiver of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiter {
    /// A client of this node.
    Client(Origin, IfNotLeading),
    /// Another node that has forwarded a request of its client.
    Peer { from: NodeId, id: u64, caller: Caller },
}

impl Waiter {
    pub fn caller(self) -> Caller {
        match self {
            Waiter::Client(origin, _) => origin.requester.caller,
            Waiter::Peer { caller, .. } => caller,
        }
    }

    /// The place of the request on its connection, if the connection is one of this node.
    pub fn origin(self) -> Option<Origin> {
        match self {
            Waiter::Client(origin, _) => Some(origin),
            Waiter::Peer { .. } => None,
        }
    }

    /// Whether this client waits for a leader. Others look for it themselves, and get an answer at once.
    pub fn waits_for_leader(self) -> bool {
        matches!(self, Waiter::Client(_, IfNotLeading::Forward | IfNotLeading::Read))
    }

    fn takes_any_node(self) -> bool {
        matches!(self, Waiter::Client(_, IfNotLeading::Read))
    }
}

/// How many commands of a log entry belong to one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Share {
    One,
    /// The consecutive commands of a list. They get one answer.
    List {
        length: usize,
    },
    /// The consecutive commands of a run. `refusals` is empty, or has an element for each write of the run. A write with an
    /// error there has no command.
    Run {
        length: usize,
        refusals: Vec<Option<Error>>,
    },
}

impl Share {
    pub fn length(&self) -> usize {
        match self {
            Share::One => 1,
            Share::List { length } | Share::Run { length, .. } => *length,
        }
    }
}

/// The writes of one request in a log entry.
#[derive(Debug)]
pub struct PendingWrite {
    pub index: LogIndex,
    pub term: Term,
    /// The place of the request's first command in the entry.
    pub place: usize,
    pub share: Share,
    /// `None` after the answer `outcome_unknown`. The entry may still be applied.
    pub waiter: Option<Waiter>,
    pub deadline: Moment,
}

/// Reads that wait for the same confirmation.
#[derive(Debug)]
pub struct PendingReads {
    pub reads: Vec<(Waiter, Request)>,
    /// See [`Admitted::answers`](super::admit::Admitted::answers).
    pub answers: Vec<(Waiter, Answer)>,
    pub confirmed_by: ConfirmedBy,
    pub deadline: Moment,
}

/// The source of the proof that a read is linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfirmedBy {
    /// A majority.
    Majority,
    /// The leader, which is another node.
    Leader,
}

/// A request that this node has forwarded to the leader.
#[derive(Debug)]
pub struct PendingForward {
    pub waiter: Waiter,
    /// The leader of `term`.
    pub to: NodeId,
    pub term: Term,
    pub is_write: bool,
    pub deadline: Moment,
    /// For another attempt, if the leader certainly did nothing. `None`: there must be none.
    pub request: Option<Request>,
}

impl PendingForward {
    fn is_read_here(&self) -> bool {
        !self.is_write && self.waiter.takes_any_node()
    }
}

/// The place at which a request waits.
#[derive(Clone, Copy, Debug)]
pub enum Whereabouts {
    /// `writes`: the number of all writes of clients in this entry.
    InEntry {
        index: LogIndex,
        writes: usize,
    },
    Forwarded {
        to: NodeId,
        id: u64,
    },
}

/// All waiting requests. The net thread limits their number.
#[derive(Debug, Default)]
pub struct Waiting {
    /// Ascending by index and place. Truncation removes the last writes before new ones are added.
    writes: VecDeque<PendingWrite>,
    /// Writes whose entries were replaced in this node's log. Another node's log may still have them, so they can still
    /// take effect.
    replaced: BTreeMap<(LogIndex, Term, usize), PendingWrite>,
    /// Reads that wait for their confirmation.
    unconfirmed: BTreeMap<ReadId, PendingReads>,
    /// Confirmed reads by the index that must be applied first.
    confirmed: BTreeMap<LogIndex, Vec<PendingReads>>,
    forwards: BTreeMap<u64, PendingForward>,
    /// How many of `forwards` are reads that any node may answer.
    reads_here_forwarded: usize,
    /// The reads among `forwards`, by their connections.
    forwarded_reads: BTreeMap<Origin, u64>,
    read_id_next: u64,
    forward_id_next: u64,
}

impl Waiting {
    /// `forward_id_first` is the id of the first forwarded request.
    pub fn new(forward_id_first: u64) -> Waiting {
        let forward_id_next = if !holds(Guard::ForwardsNumberedOn) { 0 } else { forward_id_first };
        Waiting { forward_id_next, ..Waiting::default() }
    }

    pub fn is_empty(&self) -> bool {
        let writes = self.writes.is_empty() && self.replaced.is_empty();
        writes && self.unconfirmed.is_empty() && self.confirmed.is_empty() && self.forwards.is_empty()
    }

    pub fn add_write(&mut self, write: PendingWrite) {
        if let Some(last) = self.writes.back() {
            assert!((last.index, last.place) < (write.index, write.place), "writes wait in log order");
        }
        self.writes.push_back(write);
    }

    pub fn whereabouts(&self, is_sought: impl Fn(Waiter) -> bool) -> Option<Whereabouts> {
        if let Some(found) = self.writes.iter().rev().find(|write| write.waiter.is_some_and(&is_sought)) {
            let in_entry = self.writes.iter().filter(|write| write.index == found.index);
            return Some(Whereabouts::InEntry {
                index: found.index,
                writes: in_entry.map(|write| write.share.length()).sum(),
            });
        }
        let (id, forward) = self.forwards.iter().rev().find(|(_, forward)| is_sought(forward.waiter))?;
        Some(Whereabouts::Forwarded { to: forward.to, id: *id })
    }

    /// Whether a request may wait for the results of the entry at `index`, which is the next to be applied.
    pub fn awaits(&self, index: LogIndex) -> bool {
        self.writes.front().is_some_and(|front| front.index == index) || !self.replaced.is_empty()
    }

    /// Removes and returns the waiter for the commands of the applied entry from `place` on, and their number. Returns
    /// `None` if no request waits for them.
    pub fn take_write(&mut self, index: LogIndex, term: Term, place: usize) -> Option<(Waiter, Share)> {
        let write = match self.writes.front() {
            Some(front) if (front.index, front.place) == (index, place) => self.writes.pop_front()?,
            _ => self.replaced.remove(&(index, term, place))?,
        };
        let waiter = write.waiter.filter(|_| write.term == term || !holds(Guard::ReplyByTerm))?;
        Some((waiter, write.share))
    }

    /// Another leader has replaced the entries from `index` on in this node's log. They may still take effect: a node
    /// that has them may win an election before the new entries are committed, and then commits the old ones (figure 8
    /// of the Raft paper). So their writes keep waiting.
    pub fn on_truncated(&mut self, index: LogIndex) {
        let keep = self.writes.partition_point(|write| write.index < index);
        let replaced = self.writes.drain(keep..).filter(|write| write.waiter.is_some());
        self.replaced.extend(replaced.map(|write| ((write.index, write.term, write.place), write)));
    }

    /// Removes the replaced writes that can no longer take effect after the entry (`index`, `term`) is applied. Either
    /// this entry has their place, or it has a later term, and terms never go down in a log.
    pub fn take_superseded(&mut self, index: LogIndex, term: Term) -> Vec<Waiter> {
        let superseded =
            |at: &(LogIndex, Term, usize)| if at.0 > index { at.1 < term } else { (at.0, at.1) != (index, term) };
        self.replaced.extract_if(.., |at, _| superseded(at)).filter_map(|(_, write)| write.waiter).collect()
    }

    /// Removes the writes up to `index`. A snapshot includes their entries, or those that have replaced them.
    pub fn take_included(&mut self, index: LogIndex) -> Vec<Waiter> {
        let included = self.writes.partition_point(|write| write.index <= index);
        let replaced = self.replaced.extract_if(.., |at, _| at.0 <= index).map(|(_, write)| write);
        self.writes.drain(..included).chain(replaced).filter_map(|write| write.waiter).collect()
    }

    pub fn add_reads(&mut self, reads: PendingReads) -> ReadId {
        self.read_id_next += 1;
        let id = ReadId(self.read_id_next);
        self.unconfirmed.insert(id, reads);
        id
    }

    /// The reads of `id` are linearizable once `index` is applied.
    pub fn confirm_reads(&mut self, id: ReadId, index: LogIndex) {
        if let Some(reads) = self.unconfirmed.remove(&id) {
            self.confirmed.entry(index).or_default().push(reads);
        }
    }

    pub fn take_reads(&mut self, id: ReadId) -> Option<PendingReads> {
        self.unconfirmed.remove(&id)
    }

    /// Removes the reads that a majority was to confirm, or has confirmed, for this node as the leader.
    pub fn take_own_reads(&mut self) -> Vec<(Waiter, Request)> {
        self.take_reads_by(ConfirmedBy::Majority)
    }

    /// Removes the reads that this node was to answer although it does not lead.
    pub fn take_reads_here(&mut self) -> Vec<(Waiter, Request)> {
        self.take_reads_by(ConfirmedBy::Leader)
    }

    /// Oldest first. Images stay, because they show the state of this node.
    fn take_reads_by(&mut self, confirmed_by: ConfirmedBy) -> Vec<(Waiter, Request)> {
        let waiting = self.confirmed.values_mut().flatten().chain(self.unconfirmed.values_mut());
        let here = waiting.filter(|reads| reads.confirmed_by == confirmed_by);
        let is_movable = |(_, request): &mut (Waiter, Request)| !request.is_for_backup();
        here.flat_map(|reads| reads.reads.extract_if(.., is_movable)).collect()
    }

    /// Removes the confirmed reads whose index is applied.
    pub fn take_readable(&mut self, applied: LogIndex) -> Vec<PendingReads> {
        let mut readable = Vec::new();
        while let Some(entry) = self.confirmed.first_entry() {
            if *entry.key() > applied {
                break;
            }
            readable.extend(entry.remove());
        }
        readable
    }

    pub fn new_forward_id(&mut self) -> u64 {
        self.forward_id_next += 1;
        self.forward_id_next - 1
    }

    pub fn add_forward(&mut self, forward: PendingForward) -> u64 {
        let id = self.new_forward_id();
        self.reads_here_forwarded += usize::from(forward.is_read_here());
        if let Some(origin) = forward.waiter.origin().filter(|_| !forward.is_write) {
            self.forwarded_reads.insert(origin, id);
        }
        self.forwards.insert(id, forward);
        id
    }

    /// Removes the forwarded request `id`, if `from` is the node that got it.
    pub fn take_forward(&mut self, from: NodeId, id: u64) -> Option<PendingForward> {
        match self.forwards.get(&id) {
            Some(forward) if forward.to == from => {
                let forward = self.forwards.remove(&id)?;
                self.on_forward_taken(&forward);
                Some(forward)
            }
            _ => None,
        }
    }

    fn on_forward_taken(&mut self, forward: &PendingForward) {
        self.reads_here_forwarded -= usize::from(forward.is_read_here());
        if let Some(origin) = forward.waiter.origin() {
            self.forwarded_reads.remove(&origin);
        }
    }

    /// The read from `origin` is answered. Earlier reads of its connection are not sent again, because they could then show a
    /// later state than this one.
    pub fn on_read_answered(&mut self, origin: Origin) {
        let first = origin.first_of_connection();
        for (_, id) in self.forwarded_reads.range(first..origin) {
            self.forwards.entry(*id).and_modify(|forward| forward.request = None);
        }
    }

    /// Whether the leader still has a read that any node might answer.
    pub fn has_forwarded_reads_here(&self) -> bool {
        self.reads_here_forwarded > 0
    }

    /// Removes the requests that were forwarded to `to`, because the link to it broke.
    pub fn take_forwards_to(&mut self, to: NodeId) -> Vec<PendingForward> {
        self.take_forwards_if(|forward| forward.to == to)
    }

    /// Removes the reads that were forwarded to another leader than this one. They can safely be repeated. Writes keep
    /// waiting, because their answer may still come.
    pub fn take_reads_not_for(&mut self, leader: (NodeId, Term)) -> Vec<PendingForward> {
        self.take_forwards_if(|forward| !forward.is_write && (forward.to, forward.term) != leader)
    }

    /// The writes that were forwarded to another leader than this one.
    pub fn writes_not_for(&self, leader: (NodeId, Term)) -> impl Iterator<Item = Origin> {
        let others = self.forwards.values().filter(move |forward| (forward.to, forward.term) != leader);
        others.filter(|forward| forward.is_write).filter_map(|forward| forward.waiter.origin())
    }

    /// No forwarded write is sent a second time, because later ones may go on now.
    pub fn repeat_no_writes(&mut self) {
        self.forwards.values_mut().filter(|forward| forward.is_write).for_each(|forward| forward.request = None);
    }

    pub fn take_forwards_if(&mut self, condition: impl Fn(&PendingForward) -> bool) -> Vec<PendingForward> {
        let taken = self.forwards.extract_if(.., |_, forward| condition(forward)).map(|(_, forward)| forward);
        let taken: Vec<PendingForward> = taken.collect();
        taken.iter().for_each(|forward| self.on_forward_taken(forward));
        taken
    }

    /// Removes all requests that have reached their time limit.
    pub fn take_expired(&mut self, now: Moment) -> Expired {
        let mut expired = Expired::default();
        for write in self.writes.iter_mut().take_while(|write| write.deadline <= now) {
            expired.writes.extend(write.waiter.take());
        }
        let replaced = self.replaced.extract_if(.., |_, write| write.deadline <= now);
        expired.writes.extend(replaced.filter_map(|(_, write)| write.waiter));
        let late = |reads: &PendingReads| reads.deadline <= now;
        expired.reads.extend(self.unconfirmed.extract_if(.., |_, reads| late(reads)).map(|(_, reads)| reads));
        for batches in self.confirmed.values_mut() {
            expired.reads.extend(batches.extract_if(.., |reads| late(reads)));
        }
        self.confirmed.retain(|_, batches| !batches.is_empty());
        expired.forwards = self.take_forwards_if(|forward| forward.deadline <= now);
        expired
    }

    /// Removes all requests, because the node stops.
    pub fn take_all(&mut self) -> Expired {
        self.take_expired(Moment(u64::MAX))
    }
}

/// Requests without an answer in time.
#[derive(Debug, Default)]
pub struct Expired {
    pub writes: Vec<Waiter>,
    pub reads: Vec<PendingReads>,
    pub forwards: Vec<PendingForward>,
}

#[cfg(test)]
mod tests {
    use raftkv_shared::events::ConnectionId;

    use super::*;

    fn client(sequence: u64) -> Waiter {
        Waiter::Client(Origin::single(ConnectionId { slot: 1, generation: 1 }, sequence), IfNotLeading::Forward)
    }

    fn write(index: u64, term: u64, place: usize, sequence: u64) -> PendingWrite {
        let (waiter, share) = (Some(client(sequence)), Share::One);
        PendingWrite { index: LogIndex(index), term: Term(term), place, share, waiter, deadline: Moment(index) }
    }

    fn one(sequence: u64) -> Option<(Waiter, Share)> {
        Some((client(sequence), Share::One))
    }

    #[test]
    fn an_overwritten_index_never_answers_the_client_of_the_old_entry() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 1, 0, 50));
        assert_eq!(waiting.take_write(LogIndex(5), Term(2), 0), None);
        assert!(waiting.is_empty());
    }

    #[test]
    fn commands_of_one_entry_answer_their_own_clients() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 1, 0, 50));
        waiting.add_write(write(5, 1, 1, 51));
        assert_eq!(waiting.take_write(LogIndex(4), Term(1), 0), None);
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 0), one(50));
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 1), one(51));
    }

    #[test]
    fn a_list_is_found_at_its_first_command_and_nowhere_else() {
        let mut waiting = Waiting::default();
        let share = Share::List { length: 3 };
        waiting.add_write(PendingWrite { share: share.clone(), ..write(5, 1, 0, 50) });
        waiting.add_write(write(5, 1, 3, 51));
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 0), Some((client(50), share)));
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 1), None);
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 3), one(51));
    }

    #[test]
    fn a_replaced_write_waits_until_a_later_term_is_committed_at_or_before_its_place() {
        let mut waiting = Waiting::default();
        for index in 3..7 {
            waiting.add_write(write(index, 2, 0, index));
        }
        waiting.on_truncated(LogIndex(5));
        waiting.add_write(write(5, 4, 0, 99));
        assert_eq!(waiting.take_write(LogIndex(3), Term(2), 0), one(3));
        assert_eq!(waiting.take_superseded(LogIndex(3), Term(2)), []);
        assert_eq!(waiting.take_write(LogIndex(4), Term(2), 0), one(4));
        assert_eq!(waiting.take_superseded(LogIndex(4), Term(2)), []);
        assert_eq!(waiting.take_write(LogIndex(5), Term(4), 0), one(99));
        assert_eq!(waiting.take_superseded(LogIndex(5), Term(4)), [client(5), client(6)]);
        assert!(waiting.is_empty());
    }

    #[test]
    fn an_entry_of_an_earlier_term_supersedes_only_its_own_place() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 3, 0, 50));
        waiting.add_write(write(6, 3, 0, 60));
        waiting.on_truncated(LogIndex(5));
        assert_eq!(waiting.take_superseded(LogIndex(5), Term(2)), [client(50)]);
        assert_eq!(waiting.take_superseded(LogIndex(6), Term(4)), [client(60)]);
    }

    #[test]
    fn a_replaced_write_that_comes_back_and_is_committed_answers_its_client() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 2, 0, 50));
        waiting.add_write(write(5, 2, 1, 51));
        waiting.on_truncated(LogIndex(4));
        assert_eq!(waiting.take_superseded(LogIndex(4), Term(1)), []);
        assert_eq!(waiting.take_write(LogIndex(5), Term(2), 0), one(50));
        assert_eq!(waiting.take_write(LogIndex(5), Term(2), 1), one(51));
        assert!(waiting.is_empty());
    }

    #[test]
    fn a_replaced_write_expires_like_any_other() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 2, 0, 50));
        waiting.on_truncated(LogIndex(5));
        assert_eq!(waiting.take_expired(Moment(4)).writes, []);
        assert_eq!(waiting.take_expired(Moment(5)).writes, [client(50)]);
        assert!(waiting.is_empty());
    }

    #[test]
    fn an_expired_write_keeps_its_place_but_is_answered_once() {
        let mut waiting = Waiting::default();
        waiting.add_write(write(5, 1, 0, 50));
        waiting.add_write(write(6, 1, 0, 60));
        assert_eq!(waiting.take_expired(Moment(5)).writes, [client(50)]);
        assert_eq!(waiting.take_expired(Moment(5)).writes, []);
        assert_eq!(waiting.take_write(LogIndex(5), Term(1), 0), None);
        assert_eq!(waiting.take_write(LogIndex(6), Term(1), 0), one(60));
    }

    #[test]
    fn reads_wait_for_their_confirmation_and_then_for_their_index() {
        let mut waiting = Waiting::default();
        let reads = vec![(client(1), Request::Status)];
        let id = waiting.add_reads(PendingReads {
            reads,
            answers: Vec::new(),
            confirmed_by: ConfirmedBy::Majority,
            deadline: Moment(9),
        });
        assert!(waiting.take_readable(LogIndex(100)).is_empty());
        waiting.confirm_reads(id, LogIndex(7));
        assert!(waiting.take_readable(LogIndex(6)).is_empty());
        assert_eq!(waiting.take_readable(LogIndex(7)).len(), 1);
    }

    #[test]
    fn a_read_is_not_sent_again_after_a_later_one_of_its_connection_was_answered() {
        let mut waiting = Waiting::default();
        let two = NodeId::new(2).unwrap();
        let forward = |sequence| {
            let (waiter, deadline, request) = (client(sequence), Moment(9), Some(Request::Status));
            PendingForward { waiter, to: two, term: Term(1), is_write: false, deadline, request }
        };
        let ids = [1, 2, 3].map(|sequence| waiting.add_forward(forward(sequence)));
        let answered = waiting.take_forward(two, ids[1]).expect("it was forwarded");
        waiting.on_read_answered(answered.waiter.origin().expect("a client of this node"));
        let others = waiting.take_reads_not_for((two, Term(2)));
        assert_eq!(others.iter().map(|forward| forward.request.is_some()).collect::<Vec<_>>(), [false, true]);
        assert!(waiting.is_empty() && waiting.forwarded_reads.is_empty());
    }

    #[test]
    fn only_the_node_that_was_asked_can_answer_a_forward() {
        let mut waiting = Waiting::default();
        let (two, three) = (NodeId::new(2).unwrap(), NodeId::new(3).unwrap());
        let (waiter, deadline) = (client(1), Moment(9));
        let forward = PendingForward { waiter, to: two, term: Term(1), is_write: true, deadline, request: None };
        let id = waiting.add_forward(forward);
        assert!(waiting.take_forward(three, id).is_none());
        assert!(waiting.take_forward(two, id).is_some());
        assert!(waiting.take_forward(two, id).is_none());
    }
}
