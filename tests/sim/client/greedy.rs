//! The greedy client. It sends bursts of pipelines to one node over many connections, and abandons some of these connections.
//!
//! It has its own key, because the search for a linearizable order can't take so many open requests. The revisions check its answers.

use std::net::{IpAddr, Ipv4Addr};

use raftkv_api::{Applied, ReadBy};

use crate::agents::FIRST_AGENT;
use crate::checkers::order::Order;
use crate::prelude::*;

/// Its number among the owners of connections.
pub const GREEDY_CLIENT: usize = FIRST_AGENT - 1;
pub const GREEDY_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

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
}

#[derive(Default)]
pub struct GreedyClient {
    connections: BTreeMap<u32, GreedyConnection>,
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
struct GreedyConnection {
    /// Each with its number, and the highest revision that any client knew when it was sent.
    unanswered: VecDeque<(u64, Request, Revision)>,
    input: BytesMut,
    order: Order,
}

impl GreedyClient {
    /// It waits without a time limit, so a lost request keeps its connection open.
    pub fn open_connections(&self) -> usize {
        self.connections.len()
    }
}

impl World {
    /// Fills all connections at once, or sends thousands of requests a second for a moment.
    pub fn strike_with_burst(&mut self, at: usize) {
        let interval = [0, self.random.within(200 * MICRO, MILLI)][self.random.index(2)];
        let pipelines = if interval == 0 { BURST_CONNECTIONS as u64 } else { self.random.skewed(24, 200) };
        self.begin_burst(Burst { at, pipelines, interval });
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
        self.send_pipeline(burst.at);
        self.schedule(burst.interval, Event::GreedyBurst(Burst { pipelines: burst.pipelines - 1, ..burst }));
    }

    fn close_idle_connections(&mut self) {
        let GreedyClient { connections, bursts: 0, .. } = &mut self.greedy else { return };
        for (conn, _) in Vec::from_iter(connections.extract_if(.., |_, connection| connection.unanswered.is_empty())) {
            self.close_to_server(conn);
        }
    }

    fn send_pipeline(&mut self, at: usize) {
        let open = Vec::from_iter(self.greedy.connections.keys().copied().filter(|conn| self.conns[*conn].at == at));
        let conn = if open.len() < BURST_CONNECTIONS {
            self.open_connection(GREEDY_CLIENT, at)
        } else {
            self.random.pick(&open)
        };
        let mut connection = self.greedy.connections.remove(&conn).unwrap_or_default();
        let requests = if self.faults_are_on { self.random.within(1, 4) } else { 1 };
        let mut out = BytesMut::new();
        for left in (0..requests).rev() {
            self.greedy.last_number += 1;
            let number = self.greedy.last_number;
            let request = self.draw_greedy_request(number);
            raftkv_wire::encode_request(number, &request, ReadBy::Any.if_not_leading(&request), &mut out);
            connection.unanswered.push_back((number, request, self.checks.linear.floor()));
            if left == 0 || self.random.one_in(3) {
                self.send_to_server(conn, &out.split());
            }
        }
        if self.faults_are_on && self.random.one_in(8) {
            self.close_to_server(conn);
        } else {
            self.greedy.connections.insert(conn, connection);
        }
    }

    fn draw_greedy_request(&mut self, number: u64) -> Request {
        match self.random.below(8) {
            // No limit on the data refuses a delete.
            _ if !self.faults_are_on => Request::Write(Operation::Delete { key: KEY }),
            0 if self.plan.has_expiry() => {
                let keep_alive = Request::Lease(LeaseCommand::Keep(UNKNOWN_LEASE));
                self.checks.transactions.on_sent(UNLIMITED, &keep_alive);
                keep_alive
            }
            1..3 => Request::Get { key: KEY, revision: None },
            _ => Request::Write(Operation::Put { key: KEY, value: format!("g{number}.").into() }),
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
        match (request, answer) {
            (Request::Write(Operation::Put { value, .. }), Err(error)) if error.code.applied() == Applied::No => {
                self.checks.refused.push(value);
                Ok(())
            }
            (Request::Lease(_), _) | (_, Err(_)) => Ok(()),
            (request, Ok(outcome)) => {
                self.tally.count(Fault::GreedyAnswered);
                let revision = revision_of(&outcome).unwrap_or_default();
                self.checks.replies.on_reply(&self.checks.model, &request, &outcome)?;
                connection.order.on_revision(revision, request.is_write())?;
                self.checks.linear.on_reply(floor, revision, request.is_write())
            }
        }
    }
}
