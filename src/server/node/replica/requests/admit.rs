//! Step 3: decides about each request. The node proposes it, reads, forwards it or refuses it.
//!
//! This file also collects the requests of a turn. All writes of a turn then share log entries, and all reads share one
//! confirmation. Pure; runs on the consensus thread.

use raftkv_base::api::{ErrorCode, IfNotLeading, Leader, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{
    BATCH_BYTES_MAX, ENTRY_DATA_BYTES_MAX, ENVELOPE_OPERATIONS_MAX, ENVELOPE_VERSION, SESSION_OVERHEAD_BYTES,
    TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, WRITES_BYTES_MAX, WRITES_MAX,
};
use raftkv_base::views::IfNotLeadingView;
use raftkv_base::{Command, Envelope, Role, Term};
use raftkv_kv::record_bytes;

use super::in_progress::{Share, Waiter};

/// The writes of one request, as commands.
#[derive(Debug)]
pub enum Writes {
    One(Command),
    /// One log entry contains the whole list. So a change of the leader can't split the list, and one answer is valid
    /// for all its commands.
    List(Vec<Command>),
}

impl Writes {
    pub fn commands(&self) -> &[Command] {
        match self {
            Writes::One(command) => std::slice::from_ref(command),
            Writes::List(commands) => commands,
        }
    }

    fn share(&self) -> Share {
        match self {
            Writes::One(_) => Share::One,
            Writes::List(commands) => Share::List { length: commands.len() },
        }
    }

    fn into_request(self) -> Request {
        match self {
            Writes::One(command) => command.into_request(),
            Writes::List(commands) => {
                Request::Writes(commands.into_iter().flat_map(|command| command.operations).collect())
            }
        }
    }

    pub fn commands_mut(&mut self) -> &mut [Command] {
        match self {
            Writes::One(command) => std::slice::from_mut(command),
            Writes::List(commands) => commands,
        }
    }

    fn append_to(self, commands: &mut Vec<Command>) {
        match self {
            Writes::One(command) => commands.push(command),
            Writes::List(list) => commands.extend(list),
        }
    }
}

/// The requests of one turn that wait for the log or for the confirmation of reads.
#[derive(Debug, Default)]
pub struct Admitted {
    /// Each request with the term in which this node accepted it as the leader.
    pub writes: Vec<(Term, Waiter, Writes)>,
    pub reads: Vec<(Waiter, Request)>,
    /// Reads that this node answers as a follower.
    pub reads_here: Vec<(Waiter, Request)>,
}

impl Admitted {
    pub fn add(&mut self, term: Term, waiter: Waiter, request: Request) {
        match request {
            Request::Writes(operations) => {
                let commands = operations.into_iter().map(Command::from).collect();
                self.writes.push((term, waiter, Writes::List(commands)));
            }
            write if write.is_write() => self.writes.push((term, waiter, Writes::One(Command::of_write(write)))),
            read => self.reads.push((waiter, read)),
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

    /// Removes the writes that make the data grow.
    pub fn take_growing(&mut self) -> Vec<Waiter> {
        self.take_if(|commands| commands.iter().any(Command::may_grow))
    }

    /// Calls `is_refused` with the commands of each request, in order, and removes the requests for which it is true.
    pub fn take_if(&mut self, mut is_refused: impl FnMut(&[Command]) -> bool) -> Vec<Waiter> {
        let refused = self.writes.extract_if(.., |(.., writes)| is_refused(writes.commands()));
        refused.map(|(_, waiter, _)| waiter).collect()
    }

    /// The most memory that the keys and values of all writes except routines may need, in bytes.
    pub fn bytes_max(&self) -> u64 {
        self.commands().flat_map(Command::puts).map(|(key, value_bytes)| record_bytes(key.len(), value_bytes)).sum()
    }

    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.writes.iter().flat_map(|(.., writes)| writes.commands())
    }

    /// Turns the writes into log entries. Each entry comes with the waiters for its commands, in order. An entry takes
    /// requests up to `BATCH_BYTES_MAX` and `ENVELOPE_OPERATIONS_MAX`. A larger request gets its own entry. No request is
    /// split.
    pub fn take_entries(&mut self, cluster_time_ms: u64) -> Vec<(Vec<(Waiter, Share)>, Envelope)> {
        let mut entries: Vec<(Vec<(Waiter, Share)>, Envelope)> = Vec::new();
        let (mut room_bytes, mut room_keys) = (0, 0);
        for (_, waiter, writes) in self.writes.drain(..) {
            let commands = writes.commands();
            let bytes = commands.iter().map(Command::cost_bytes).sum();
            let count = if holds(Guard::EntryKeysBounded) {
                commands.iter().map(Command::keys_max).sum()
            } else {
                commands.len()
            };
            if entries.is_empty() || bytes > room_bytes || count > room_keys {
                let envelope = Envelope { version: ENVELOPE_VERSION, cluster_time_ms, commands: Vec::new() };
                entries.push((Vec::new(), envelope));
                (room_bytes, room_keys) = (BATCH_BYTES_MAX, ENVELOPE_OPERATIONS_MAX);
            }
            room_bytes = room_bytes.saturating_sub(bytes);
            room_keys -= count;
            let (waiters, envelope) = entries.last_mut().expect("one was pushed if there was none");
            envelope.version = commands.iter().map(Command::version).fold(envelope.version, u32::max);
            waiters.push((waiter, writes.share()));
            writes.append_to(&mut envelope.commands);
        }
        entries
    }
}

// The largest list and the largest transaction fit into one entry. The header of an envelope has less than 64 bytes.
const _: () = assert!(WRITES_MAX <= ENVELOPE_OPERATIONS_MAX && TRANSACTION_KEYS_MAX <= ENVELOPE_OPERATIONS_MAX);
const _: () = assert!(WRITES_BYTES_MAX <= TRANSACTION_BYTES_MAX);
const _: () = assert!(TRANSACTION_BYTES_MAX + SESSION_OVERHEAD_BYTES + 64 <= ENTRY_DATA_BYTES_MAX);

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
    use raftkv_base::SessionId;
    use raftkv_base::api::WriteId;
    use raftkv_base::api::{Action, KeyRange};
    use raftkv_base::{NodeId, Operation};
    use raftkv_wire::encode_envelope;

    use super::*;
    use crate::net::{ConnectionId, Origin};

    fn put(bytes: usize) -> Request {
        Request::Write(Operation::Put { key: "k".into(), value: vec![0; bytes].into() })
    }

    fn client(sequence: u64) -> Waiter {
        let origin = Origin { connection: ConnectionId { slot: 0, generation: 0 }, sequence };
        Waiter::Client(origin, IfNotLeading::Forward)
    }

    fn waiters(entries: &[(Vec<(Waiter, Share)>, Envelope)]) -> Vec<Vec<Waiter>> {
        entries.iter().map(|(waiters, _)| waiters.iter().map(|(waiter, _)| *waiter).collect()).collect()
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
        assert_eq!(waiters(&admitted.take_entries(0)).iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 1]);
    }

    #[test]
    fn a_write_that_goes_to_the_next_leader_keeps_its_session_and_its_conditions() {
        let id = Some(WriteId { session: SessionId(5), number: 7, confirmed: 3 });
        let list = Request::Writes(vec![Operation::Delete { key: "k".into() }]);
        let writes = [put(1), list, Action::add("k", 1).into_request(vec![raftkv_base::api::Expected::Exists])];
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
        let entries = admitted.take_entries(7);
        let expected = [vec![client(0), client(1)], vec![client(2), client(3)], vec![client(4)], vec![client(5)]];
        assert_eq!(waiters(&entries), expected);
        assert!(entries.iter().all(|(waiters, envelope)| waiters.len() == envelope.commands.len()));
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
        let entries = admitted.take_entries(7);
        let expected = [vec![client(0), client(1)], vec![client(2)], vec![client(3), client(4), client(5), client(6)]];
        assert_eq!(waiters(&entries), expected);
        let commands = entries.iter().map(|(_, envelope)| envelope.commands.len());
        assert_eq!(commands.collect::<Vec<_>>(), [4, 1000, 2 * WRITES_MAX + 2]);
        let is_one = |command: &Command| command.operations.len() == 1;
        assert!(entries.iter().flat_map(|(_, envelope)| &envelope.commands).all(is_one));
        assert!(entries.iter().all(|(_, envelope)| encode_envelope(envelope).len() <= ENTRY_DATA_BYTES_MAX));
    }

    #[test]
    fn a_list_that_puts_anything_makes_the_data_grow() {
        let (delete, put) =
            (Operation::Delete { key: "k".into() }, Operation::Put { key: "k".into(), value: "v".into() });
        let mut admitted = Admitted::default();
        admitted.add(Term(1), client(1), Request::Writes(vec![delete.clone(), delete.clone()]));
        admitted.add(Term(1), client(2), Request::Writes(vec![delete, put]));
        assert_eq!(admitted.take_growing(), [client(2)]);
        assert_eq!(waiters(&admitted.take_entries(0)), [[client(1)]]);
    }

    #[test]
    fn a_write_taken_in_one_term_is_not_proposed_in_another() {
        let mut admitted = Admitted::default();
        admitted.add(Term(1), client(1), put(1));
        admitted.add(Term(3), client(2), put(1));
        admitted.add(Term(1), client(3), Request::Members);
        assert_eq!(admitted.take_stale(Some(Term(3))), [(client(1), put(1))]);
        assert_eq!(waiters(&admitted.take_entries(0)), [[client(2)]]);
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
