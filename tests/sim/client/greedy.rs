//! The greedy client. It sends bursts of pipelines to one node over many connections, and abandons some of these connections.
//!
//! It has its own key, because the search for a linearizable order can't take so many open requests. The revisions check its answers.

use std::net::{IpAddr, Ipv4Addr};

use raftkv_api::access::{AccessChange, NewUser, Permission, Rule};
use raftkv_api::{Applied, ReadBy};

use crate::checkers::order::Order;
use crate::prelude::*;

/// Its number among the owners of connections.
pub const GREEDY_CLIENT: usize = FIRST_AGENT - 1;
pub const GREEDY_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// Some of its connections belong to this user, whose rights change within storms. The model judges that user's writes.
pub const GREEDY_USER: &str = "greedy";

const KEY: Bytes = Bytes::from_static(b"greedy");
const BURST_CONNECTIONS: usize = 24;
/// Nobody has this lease. Its keep-alives still use their own channel, in which they could overtake a put.
const UNKNOWN_LEASE: LeaseId = LeaseId(1 << 40);

/// The rest of a burst.
#[derive(Clone, Copy)]
pub struct Burst {
    pub at: usize,
    pub pipelines: u64,
    /// The time between two pipelines.
    pub interval: Time,
    /// The burst opens no connection while the client has this many to the node.
    pub connections: usize,
}

impl Burst {
    pub fn wide(at: usize, pipelines: u64, interval: Time) -> Burst {
        Burst { at, pipelines, interval, connections: BURST_CONNECTIONS }
    }
}

#[derive(Default)]
pub struct GreedyClient {
    /// The client waits without a time limit, so a lost request keeps its connection open.
    pub connections: BTreeMap<u32, GreedyConnection>,
    last_number: u64,
    /// Idle connections stay open until the last burst has ended.
    bursts: usize,
}

impl GreedyClient {
    pub fn unanswered_keep_alives(&self) -> usize {
        let requests = self.connections.values().flat_map(|connection| &connection.unanswered);
        requests.filter(|(_, request, _)| request.is_unnumbered_keep_alive()).count()
    }
}

#[derive(Default)]
pub struct GreedyConnection {
    /// Each with its number, and the highest revision that any client knew when it was sent.
    unanswered: VecDeque<(u64, Request, Revision)>,
    input: BytesMut,
    order: Order,
}

impl World {
    /// Fills all connections at once, or sends thousands of requests a second for a moment.
    pub fn strike_with_burst(&mut self, at: usize) {
        let interval = [0, self.random.within(200 * MICRO, MILLI)][self.random.index(2)];
        let pipelines = if interval == 0 { BURST_CONNECTIONS as u64 } else { self.random.skewed(24, 200) };
        self.begin_burst(Burst::wide(at, pipelines, interval));
    }

    pub fn begin_burst(&mut self, burst: Burst) {
        self.greedy.bursts += 1;
        self.on_greedy_burst(burst);
    }

    pub fn on_greedy_burst(&mut self, burst: Burst) {
        if burst.pipelines == 0 {
            self.greedy.bursts -= 1;
            return self.close_idle_connections();
        }
        self.send_pipeline(burst);
        self.schedule(burst.interval, Event::GreedyBurst(Burst { pipelines: burst.pipelines - 1, ..burst }));
    }

    fn close_idle_connections(&mut self) {
        let GreedyClient { connections, bursts: 0, .. } = &mut self.greedy else { return };
        for (conn, _) in Vec::from_iter(connections.extract_if(.., |_, connection| connection.unanswered.is_empty())) {
            self.close_to_server(conn);
        }
    }

    /// Adds a random rule to the role of the user. The first call also creates both; later, the store refuses those two changes.
    pub fn change_rights_of_greedy_user(&mut self, at: usize) {
        let (role, range) = (GREEDY_USER.to_string(), KeyRange::prefix(KEY));
        let user = NewUser { name: GREEDY_USER.into(), roles: vec![role.clone()], ..NewUser::default() };
        let rule = Rule { permission: self.random.pick(&Permission::ALL), range };
        let changes = [
            AccessChange::AddRole { role: role.clone() },
            AccessChange::AddUser(user),
            AccessChange::AddRule { role, rule },
        ];
        let conn = self.open_connection(GREEDY_CLIENT, at);
        for change in changes {
            let frame = self.queue_greedy_request(conn, Instruction::from(change).into());
            self.send_to_server(conn, &frame);
        }
    }

    fn send_pipeline(&mut self, Burst { at, connections, .. }: Burst) {
        let open = Vec::from_iter(self.greedy.connections.keys().copied().filter(|conn| self.conns[*conn].at == at));
        let has_user = self.faults_are_on && self.checks.model.latest.users.users.contains_key(GREEDY_USER);
        let conn = if open.len() >= connections {
            self.random.pick(&open)
        } else if has_user && self.random.one_in(2) {
            self.open_connection_as(GREEDY_CLIENT, at, Some(GREEDY_USER))
        } else {
            self.open_connection(GREEDY_CLIENT, at)
        };
        let requests = if self.faults_are_on { self.random.within(1, 4) } else { 1 };
        let mut out = BytesMut::new();
        for left in (0..requests).rev() {
            let request = self.draw_greedy_request();
            out.unsplit(self.queue_greedy_request(conn, request));
            if left == 0 || self.random.one_in(3) {
                self.send_to_server(conn, &out.split());
            }
        }
        if self.faults_are_on && self.random.one_in(8) {
            self.greedy.connections.remove(&conn);
            self.close_to_server(conn);
        }
    }

    /// Returns the frame.
    fn queue_greedy_request(&mut self, conn: u32, request: Request) -> BytesMut {
        self.greedy.last_number += 1;
        let (number, mut frame) = (self.greedy.last_number, BytesMut::new());
        let read_by = self.random.pick(&[ReadBy::Any, ReadBy::Any, ReadBy::Leader]);
        raftkv_wire::encode_request(number, &request, read_by.if_not_leading(&request), &mut frame);
        if !matches!(request, Request::Write(_)) {
            self.checks.transactions.on_sent(UNLIMITED, &request);
        }
        let floor = self.checks.linear.floor();
        self.greedy.connections.entry(conn).or_default().unanswered.push_back((number, request, floor));
        frame
    }

    /// Each kind of request takes another way through a node.
    fn draw_greedy_request(&mut self) -> Request {
        let put = Operation::Put { key: KEY, value: format!("g{}.", self.greedy.last_number).into() };
        match self.random.below(16) {
            // No limit on the data refuses a delete.
            _ if !self.faults_are_on => Request::Write(Operation::Delete { key: KEY }),
            0..2 if self.plan.has_expiry() => Request::Lease(LeaseCommand::Keep(UNKNOWN_LEASE)),
            2..6 => Request::Get { key: KEY, revision: None },
            6 => Request::List { prefix: KEY, after: None, limit: 1, revision: None },
            7 => Request::KeyTimeLeft(KEY),
            8 => Transaction::new().then(put.into()).into(),
            _ => Request::Write(put),
        }
    }

    pub(super) fn on_input_for_greedy(&mut self, conn: u32, received: &SocketInput) -> Verdict {
        let (Some(mut connection), SocketInput::Bytes(bytes)) = (self.greedy.connections.remove(&conn), received)
        else {
            return Ok(());
        };
        connection.input.extend_from_slice(bytes);
        while let Some((number, answer)) = take_frame(&mut connection.input) {
            connection.order.on_reply(connection.unanswered.front().map(|(wanted, ..)| *wanted), number)?;
            self.on_greedy_answer(&mut connection, answer)?;
        }
        self.greedy.connections.insert(conn, connection);
        self.close_idle_connections();
        Ok(())
    }

    fn on_greedy_answer(&mut self, connection: &mut GreedyConnection, answer: raftkv_api::ReplyResult) -> Verdict {
        let (_, request, floor) = connection.unanswered.pop_front().expect("the caller has checked the number");
        self.tally.count_if(
            Fault::GreedyDenied,
            answer.as_ref().is_err_and(|error| error.code == ErrorCode::PermissionDenied),
        );
        let outcome = match (&request, answer) {
            (Request::Write(Operation::Put { value, .. }), Err(error)) if error.code.applied() == Applied::No => {
                self.checks.refused.push(value.clone());
                return Ok(());
            }
            (Request::Lease(_) | Request::Transaction(_) | Request::Routine(_), _) | (_, Err(_)) => return Ok(()),
            (_, Ok(outcome)) => outcome,
        };
        self.tally.count(Fault::GreedyAnswered);
        let revision = revision_of(&outcome).unwrap_or_default();
        if !matches!(request, Request::KeyTimeLeft(_)) {
            self.checks.replies.on_reply(&self.checks.model, &request, &outcome)?;
        }
        connection.order.on_revision(revision, request.is_write())?;
        // The later puts may never get their answers.
        for (_, later, _) in &connection.unanswered {
            if let Request::Write(Operation::Put { value, .. }) = later {
                connection.order.on_later_write(self.checks.replies.revision_of_put(value))?;
            }
        }
        self.checks.linear.on_reply(floor, revision, request.is_write())
    }
}
