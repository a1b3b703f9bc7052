//! Step 3: decides about each request. The node proposes it, reads, forwards it or refuses it.
//!
//! This file also collects the requests of a turn. All writes of a turn then share log entries, and all reads share one
//! confirmation. Pure; runs on the consensus thread.

use bytes::Bytes;
use raftkv_api::access::limits::CALLER_BYTES_MAX;
use raftkv_api::protobuf::{EnvelopePart, encode_parts};
use raftkv_api::views::IfNotLeadingView;
use raftkv_api::{Answer, Command, CommandKind, EntryTimes, Envelope, ErrorCode, IfNotLeading, Leader, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{
    BATCH_BYTES_MAX, CALLERS_ENVELOPE_VERSION, ENTRY_DATA_BYTES_MAX, ENVELOPE_OPERATIONS_MAX, ENVELOPE_VERSION,
    SESSION_OVERHEAD_BYTES, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, WRITES_BYTES_MAX, WRITES_MAX,
};
use raftkv_base::{Role, Term};
use raftkv_shared::events::ToNet;

use super::in_progress::{Share, Waiter};
use super::reply;
use crate::writes::copies::copied_bytes;
use crate::writes::request_writes::Writes;

/// The data of a new log entry, and the requests that wait for its commands, in order.
#[derive(Debug)]
pub struct NewEntry {
    pub data: Bytes,
    pub waiters: Vec<(Waiter, Share)>,
    /// The bytes that its routines may copy.
    pub copied_bytes: u64,
}

/// The requests of one turn that wait for the log or for the confirmation of reads.
#[derive(Debug, Default)]
pub struct Admitted {
    /// Each request with the term in which this node accepted it as the leader.
    pub writes: Vec<(Term, Waiter, Writes)>,
    pub reads: Vec<(Waiter, Request)>,
    /// Reads that this node answers as a follower.
    pub reads_here: Vec<(Waiter, Request)>,
    /// The answers to writes without their rights, and to scripts without effects. They hold only if this node still leads.
    pub answers: Vec<(Waiter, Answer)>,
}

impl Admitted {
    pub fn add(&mut self, term: Term, waiter: Waiter, request: Request) {
        if request.is_write() {
            self.writes.push((term, waiter, Writes::of(request)));
        } else {
            self.reads.push((waiter, request));
        }
    }

    /// Removes the requests that this node can't serve any more: all if it does not lead, and the writes that it accepted in
    /// another term than `leads_in`. If such a write took effect now, it could overtake a newer request of the same client.
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> Vec<(Waiter, Request)> {
        let is_stale = |taken: Term| Some(taken) != leads_in && holds(Guard::StaleWriteRefused);
        let writes = self.writes.extract_if(.., |(taken, ..)| is_stale(*taken));
        let mut stale: Vec<_> = writes.map(|(_, waiter, writes)| (waiter, writes.into_request())).collect();
        if leads_in.is_none() {
            stale.append(&mut self.reads);
        }
        stale
    }

    /// Like [`Admitted::refuse_if`], for the writes that make the data grow.
    pub fn refuse_growing(&mut self, refusal: &Reply, net: &mut Vec<ToNet>) {
        self.refuse_if(refusal, net, |commands| commands.iter().any(Command::may_grow));
    }

    /// Calls `is_refused` with the commands of each request, in order. The requests for which it is true get `refusal`.
    pub fn refuse_if(&mut self, refusal: &Reply, net: &mut Vec<ToNet>, mut is_refused: impl FnMut(&[Command]) -> bool) {
        let error = refusal.result.as_ref().expect_err("a refusal has an error");
        for (_, waiter, _) in self.writes.extract_if(.., |(.., writes)| writes.refuse_if(error, &mut is_refused)) {
            reply::answer(waiter, refusal.clone(), net);
        }
    }

    /// The commands of all writes. It decodes the runs.
    pub fn commands(&mut self) -> impl Iterator<Item = &Command> + Clone {
        self.writes.iter_mut().for_each(|(.., writes)| writes.decode());
        self.writes.iter().flat_map(|(.., writes)| writes.decoded_commands())
    }

    /// The feature level that the writes need. `None`: there is no write.
    pub fn level(&self) -> Option<u32> {
        self.writes.iter().map(|(.., writes)| writes.version()).max().map(Envelope::level_of)
    }

    /// Turns the writes into log entries. An entry takes requests up to `BATCH_BYTES_MAX` and `ENVELOPE_OPERATIONS_MAX`. A
    /// larger request gets its own entry. No request is split.
    pub fn take_entries(&mut self, times: EntryTimes) -> Vec<NewEntry> {
        let (mut entries, mut rest) = (Vec::new(), self.writes.drain(..));
        while rest.len() > 0 {
            let count = fitting_into_entry(rest.as_slice());
            let writes = rest.as_slice()[..count].iter().map(|(.., writes)| writes);
            entries.push(NewEntry {
                data: encode(times, &rest.as_slice()[..count]),
                copied_bytes: writes.map(copied_bytes).sum(),
                waiters: rest.by_ref().take(count).map(|(_, waiter, writes)| (waiter, writes.into_share())).collect(),
            });
        }
        entries
    }
}

/// Names the caller before the first request, and wherever it changes, unless all are anonymous.
fn encode(times: EntryTimes, requests: &[(Term, Waiter, Writes)]) -> Bytes {
    let writes = requests.iter().map(|(.., writes)| writes);
    let version = writes.clone().map(Writes::version).fold(ENVELOPE_VERSION, u32::max);
    if requests.iter().all(|(_, waiter, _)| waiter.caller().is_anonymous()) {
        return encode_parts(version, times, writes.map(Writes::part));
    }
    let groups = requests.chunk_by(|(_, one, _), (_, next, _)| one.caller() == next.caller());
    let callers: Vec<[Command; 1]> =
        groups.clone().map(|group| [CommandKind::Caller(group[0].1.caller()).into()]).collect();
    let parts = callers.iter().zip(groups).flat_map(|(caller, group)| {
        [EnvelopePart::Commands(caller)].into_iter().chain(group.iter().map(|(.., writes)| writes.part()))
    });
    encode_parts(version.max(CALLERS_ENVELOPE_VERSION), times, parts)
}

/// How many of the first requests share an entry: 1 or more.
fn fitting_into_entry(requests: &[(Term, Waiter, Writes)]) -> usize {
    let (mut bytes, mut keys) = (0, 0);
    let fitting = requests.iter().take_while(|(_, waiter, writes)| {
        // A user's request may need three commands for callers: its own, and those of two anonymous neighbours.
        let callers = if waiter.caller().is_anonymous() { 0 } else { 3 };
        bytes += writes.cost_bytes() + callers * CALLER_BYTES_MAX;
        keys += writes.keys_max() + callers;
        bytes <= BATCH_BYTES_MAX && keys <= ENVELOPE_OPERATIONS_MAX
    });
    fitting.count().max(1)
}

// The largest list and the largest transaction fit into one entry. The header of an envelope has less than 64 bytes.
const _: () = assert!(WRITES_MAX <= ENVELOPE_OPERATIONS_MAX && TRANSACTION_KEYS_MAX <= ENVELOPE_OPERATIONS_MAX);
const _: () = assert!(WRITES_BYTES_MAX <= TRANSACTION_BYTES_MAX);
const _: () = assert!(TRANSACTION_BYTES_MAX + SESSION_OVERHEAD_BYTES + CALLER_BYTES_MAX + 64 <= ENTRY_DATA_BYTES_MAX);

/// A node's decision about a request.
pub enum Decision {
    /// This node leads, and accepts the request.
    Take,
    /// Forward the request to the leader.
    Forward(Leader),
    /// This node answers the read, after the leader has told it how far to apply the log.
    ReadHere,
    Refuse(Reply),
    /// No leader is known. The request waits for one, or is refused with the known reasons.
    NoLeader,
}

/// Decides about a request of this node's own client.
pub fn judge(role: Role, leader: Option<Leader>, if_not_leading: IfNotLeading) -> Decision {
    match (role, leader, if_not_leading.view()) {
        (Role::Leader, Some(_), _) => Decision::Take,
        (_, Some(leader), IfNotLeadingView::Forward) => Decision::Forward(leader),
        (_, Some(_), IfNotLeadingView::Read) => Decision::ReadHere,
        (_, Some(leader), IfNotLeadingView::Refuse) => {
            let message = format!(
                "the node that was asked does not lead, node {} at {} does; ask there",
                leader.id, leader.address
            );
            Decision::Refuse(Reply::refused(ErrorCode::NotLeader, message, Some(leader)))
        }
        (_, None, _) => Decision::NoLeader,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Action, KeyRange, Operation, WriteId};
    use raftkv_base::{NodeId, SessionId};
    use raftkv_shared::events::{ConnectionId, Origin};
    use raftkv_wire::decode_envelope;

    use super::*;

    fn put(bytes: usize) -> Request {
        Request::Write(Operation::Put { key: "k".into(), value: vec![0; bytes].into() })
    }

    fn client(sequence: u64) -> Waiter {
        let origin = Origin::single(ConnectionId { slot: 0, generation: 0 }, sequence);
        Waiter::Client(origin, IfNotLeading::Forward)
    }

    fn waiters(entries: &[NewEntry]) -> Vec<Vec<Waiter>> {
        entries.iter().map(|entry| entry.waiters.iter().map(|(waiter, _)| *waiter).collect()).collect()
    }

    fn commands(entry: &NewEntry) -> Vec<Command> {
        decode_envelope(entry.data.clone()).unwrap().commands
    }

    #[test]
    fn an_entry_holds_only_as_many_ranges_as_it_may_touch_keys() {
        let mut admitted = Admitted::default();
        for sequence in 0..9 {
            admitted.add(
                Term(1),
                client(sequence),
                Action::DeleteRange(KeyRange::prefix("k")).into_request(Vec::new()),
            );
        }
        assert_eq!(
            waiters(&admitted.take_entries(EntryTimes::default())).iter().map(Vec::len).collect::<Vec<_>>(),
            [4, 4, 1]
        );
    }

    #[test]
    fn a_write_that_goes_to_the_next_leader_keeps_its_session_and_its_conditions() {
        let id = Some(WriteId { session: SessionId(5), number: 7, confirmed: 3 });
        let list = Request::Writes(vec![Operation::Delete { key: "k".into() }]);
        let writes = [put(1), list, Action::add("k", 1).into_request(vec![raftkv_api::Expected::Exists])];
        let numbered = writes.clone().map(|write| write.numbered(id));
        for request in writes.into_iter().chain(numbered).chain([Request::OpenSession]) {
            let mut admitted = Admitted::default();
            admitted.add(Term(1), client(0), request.clone());
            assert_eq!(admitted.take_stale(None), [(client(0), request)]);
        }
    }

    #[test]
    fn writes_of_one_turn_share_entries_up_to_the_bound_and_keep_their_order() {
        let mut admitted = Admitted::default();
        for (sequence, bytes) in [100, 100, BATCH_BYTES_MAX - 200, 100, 2 * BATCH_BYTES_MAX, 1].into_iter().enumerate()
        {
            admitted.add(Term(1), client(sequence as u64), put(bytes));
        }
        let entries = admitted.take_entries(EntryTimes { cluster_time_ms: 7, date_ms: 9 });
        let expected = [vec![client(0), client(1)], vec![client(2), client(3)], vec![client(4)], vec![client(5)]];
        assert_eq!(waiters(&entries), expected);
        assert!(entries.iter().all(|entry| entry.waiters.len() == commands(entry).len()));
        assert!(admitted.writes.is_empty());
    }

    /// Otherwise a change of the leader could apply one part of the list and lose the other.
    #[test]
    fn a_list_stays_in_one_entry_and_each_of_its_writes_is_a_command() {
        let list = |count, bytes| {
            let Request::Write(operation) = put(bytes) else { unreachable!("a put writes") };
            Request::Writes(vec![operation; count])
        };
        let mut admitted = Admitted::default();
        let requests =
            [put(1), list(3, 1), list(1000, 1000), list(WRITES_MAX, 1), put(1), list(WRITES_MAX, 10), put(1)];
        for (sequence, request) in requests.into_iter().enumerate() {
            assert_eq!(request.check(), Ok(()));
            admitted.add(Term(1), client(sequence as u64), request);
        }
        let entries = admitted.take_entries(EntryTimes { cluster_time_ms: 7, date_ms: 9 });
        let expected = [vec![client(0), client(1)], vec![client(2)], vec![client(3), client(4), client(5), client(6)]];
        assert_eq!(waiters(&entries), expected);
        let counts = entries.iter().map(|entry| commands(entry).len());
        assert_eq!(counts.collect::<Vec<_>>(), [4, 1000, 2 * WRITES_MAX + 2]);
        let is_one = |command: Command| command.operations.len() == 1;
        assert!(entries.iter().flat_map(commands).all(is_one));
        assert!(entries.iter().all(|entry| entry.data.len() <= ENTRY_DATA_BYTES_MAX));
    }

    #[test]
    fn a_list_that_puts_anything_makes_the_data_grow() {
        let (delete, put) =
            (Operation::Delete { key: "k".into() }, Operation::Put { key: "k".into(), value: "v".into() });
        let mut admitted = Admitted::default();
        admitted.add(Term(1), client(1), Request::Writes(vec![delete.clone(), delete.clone()]));
        admitted.add(Term(1), client(2), Request::Writes(vec![delete, put]));
        let mut net = Vec::new();
        admitted.refuse_growing(&Reply::refused(ErrorCode::NoSpace, "full", None), &mut net);
        assert!(matches!(net[..], [ToNet::Reply { origin, .. }] if origin.sequence == 2), "{net:?}");
        assert_eq!(waiters(&admitted.take_entries(EntryTimes::default())), [[client(1)]]);
    }

    #[test]
    fn a_write_taken_in_one_term_is_not_proposed_in_another() {
        let mut admitted = Admitted::default();
        admitted.add(Term(1), client(1), put(1));
        admitted.add(Term(3), client(2), put(1));
        admitted.add(Term(1), client(3), Request::Members);
        assert_eq!(admitted.take_stale(Some(Term(3))), [(client(1), put(1))]);
        assert_eq!(waiters(&admitted.take_entries(EntryTimes::default())), [[client(2)]]);
        let list = Request::Writes(vec![Operation::Delete { key: "k".into() }; 2]);
        admitted.add(Term(3), client(4), list.clone());
        assert_eq!(admitted.take_stale(None), [(client(4), list), (client(3), Request::Members)]);
    }

    #[test]
    fn a_node_that_does_not_lead_forwards_unless_told_otherwise() {
        let leader = Leader { id: NodeId::new(2).unwrap(), address: "h:1".into() };
        let follower = |asked| judge(Role::Follower, Some(leader.clone()), asked);
        assert!(matches!(judge(Role::Leader, None, IfNotLeading::Refuse), Decision::NoLeader), "it hands over");
        assert!(matches!(judge(Role::Leader, Some(leader.clone()), IfNotLeading::Read), Decision::Take));
        assert!(matches!(follower(IfNotLeading::Forward), Decision::Forward(to) if to == leader));
        assert!(matches!(follower(IfNotLeading::Read), Decision::ReadHere));
        let Decision::Refuse(reply) = follower(IfNotLeading::Refuse) else { panic!("not refused") };
        assert_eq!((reply.result.unwrap_err().code, reply.leader), (ErrorCode::NotLeader, Some(leader)));
        assert!(matches!(judge(Role::Candidate, None, IfNotLeading::Read), Decision::NoLeader));
    }
}
