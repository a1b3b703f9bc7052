//! The greedy client. It opens many connections to one node at once, sends a pipeline on each, and abandons some of them.
//!
//! It has its own key, because the search for a linearizable order can't take so many open requests. The revisions check its answers.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr};

use bytes::{Bytes, BytesMut};
use raftkv_api::{Answer, Applied, LeaseCommand, Operation, ReadBy, Request};
use raftkv_base::{LeaseId, Revision};

use super::Parcel;
use crate::agents::FIRST_AGENT;
use crate::chance::Chance;
use crate::checkers::Verdict;
use crate::checkers::order::Order;
use crate::checkers::replies::revision_of;
use crate::checkers::rights::UNLIMITED;
use crate::faults::Fault;
use crate::plan::SECOND;
use crate::world::{Event, Phase, World};

/// Its number among the owners of connections.
pub const GREEDY_CLIENT: usize = FIRST_AGENT - 1;
pub const GREEDY_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

const KEY: Bytes = Bytes::from_static(b"greedy");
const BURST_CONNECTIONS: usize = 24;
/// Nobody has this lease. Its keep-alives still use their own channel, in which they could overtake a put.
const UNKNOWN_LEASE: LeaseId = LeaseId(1 << 40);

#[derive(Default)]
pub struct GreedyClient {
    connections: BTreeMap<u32, GreedyConnection>,
    last_number: u64,
}

#[derive(Default)]
struct GreedyConnection {
    unanswered: VecDeque<(u64, Request)>,
    /// The highest revision that any client knew when the requests were sent.
    floor: Revision,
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
    pub fn on_greedy_burst(&mut self) {
        if self.phase != Phase::Safety {
            return;
        }
        let nodes = self.reachable();
        let at = nodes[self.random.index(nodes.len())];
        (0..BURST_CONNECTIONS).for_each(|_| self.send_pipeline(at));
        let pause = self.random.within(SECOND, 8 * SECOND);
        self.schedule(pause, Event::GreedyBurst);
    }

    fn send_pipeline(&mut self, at: usize) {
        let conn = self.open_connection(GREEDY_CLIENT, at);
        let mut connection = GreedyConnection { floor: self.checks.linear.floor(), ..GreedyConnection::default() };
        let mut out = BytesMut::new();
        for left in (0..self.random.within(1, 4)).rev() {
            self.greedy.last_number += 1;
            let number = self.greedy.last_number;
            let request = self.draw_greedy_request(number);
            raftkv_wire::encode_request(number, &request, ReadBy::Any.if_not_leading(&request), &mut out);
            connection.unanswered.push_back((number, request));
            if left == 0 || self.random.below(3) == 0 {
                self.send_to_server(conn, Parcel::Bytes(out.split().freeze()));
            }
        }
        if self.random.below(8) == 0 {
            self.close_to_server(conn);
        } else {
            self.greedy.connections.insert(conn, connection);
        }
    }

    fn draw_greedy_request(&mut self, number: u64) -> Request {
        match self.random.below(8) {
            0 if self.plan.has_expiry() => {
                let keep_alive = Request::Lease(LeaseCommand::Keep(UNKNOWN_LEASE));
                self.checks.transactions.on_sent(UNLIMITED, &keep_alive);
                keep_alive
            }
            1..3 => Request::Get { key: KEY, revision: None },
            _ => Request::Write(Operation::Put { key: KEY, value: format!("g{number}.").into() }),
        }
    }

    pub(super) fn on_parcel_for_greedy(&mut self, conn: u32, parcel: &Parcel) -> Verdict {
        let (Some(mut connection), Parcel::Bytes(bytes)) = (self.greedy.connections.remove(&conn), parcel) else {
            return Ok(());
        };
        connection.input.extend_from_slice(bytes);
        while let Some((number, reply)) =
            raftkv_wire::take_reply(&mut connection.input, &mut None).expect("a node sends intact answers")
        {
            connection.order.on_answer(connection.unanswered.front().map(|(wanted, _)| *wanted), number)?;
            self.on_greedy_answer(&mut connection, reply.result)?;
        }
        if connection.unanswered.is_empty() {
            self.close_to_server(conn);
        } else {
            self.greedy.connections.insert(conn, connection);
        }
        Ok(())
    }

    fn on_greedy_answer(&mut self, connection: &mut GreedyConnection, answer: Answer) -> Verdict {
        let (_, request) = connection.unanswered.pop_front().expect("the caller has checked the number");
        match (request, answer) {
            (Request::Write(Operation::Put { value, .. }), Err(error)) if error.code.applied() == Applied::No => {
                self.checks.refused.push(value);
                Ok(())
            }
            (Request::Lease(_), _) | (_, Err(_)) => Ok(()),
            (request, Ok(outcome)) => {
                self.tally.count(Fault::GreedyAnswered);
                let revision = revision_of(&outcome).unwrap_or_default();
                self.checks.replies.on_answer(&self.checks.model, &request, &outcome)?;
                connection.order.on_revision(revision, request.is_write())?;
                self.checks.linear.on_answer(connection.floor, revision, request.is_write())
            }
        }
    }
}
