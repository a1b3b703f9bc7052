//! The library's connections. They pass each request and answer to the checkers, and often break at the worst moment.

use std::io::{self, ErrorKind};

use raftkv_api::ReadBy;
use raftkv_client::{Channel, Client, ClientSettings, Credentials, Deadline, Dialer, Pipeline};

use super::{draw_below, draw_ms, has_faults, judge, park, with_process, with_world};
use crate::agents::administrator::root_token;
use crate::agents::{Call, FIRST_AGENT, ReplyKind};
use crate::prelude::*;
use crate::threads;

/// This name leads to any node. Without it, a client could miss the replacement of all nodes that it knows.
const LOAD_BALANCER: &str = "any:1";

#[derive(Default)]
struct ReceiveBuffer {
    bytes: BytesMut,
    is_closed: bool,
}

/// The connections of one process.
#[derive(Default)]
pub struct Sockets {
    open: BTreeMap<u32, ReceiveBuffer>,
    /// When each numbered write was first sent, by the fastest clock. Its time to live counts from then.
    first_sent: BTreeMap<(SessionId, u64), Time>,
    /// The last answered request, apart from greetings.
    pub last_call: Option<Call>,
}

impl Sockets {
    /// Returns whether the process still has the connection.
    pub fn on_input(&mut self, conn: u32, received: &SocketInput) -> bool {
        let Some(input) = self.open.get_mut(&conn) else { return false };
        match received {
            SocketInput::Bytes(bytes) => input.bytes.extend_from_slice(bytes),
            _ => input.is_closed = true,
        }
        true
    }

    pub fn close_all(&mut self, world: &mut World) {
        std::mem::take(&mut self.open).into_keys().for_each(|conn| world.close_to_server(conn));
    }
}

pub fn draw_client() -> Client {
    let settings = ClientSettings {
        timeout: draw_ms(2500, 6000),
        dial_timeout: draw_ms(500, 1000),
        read_by: if draw_below(2) == 0 { ReadBy::Any } else { ReadBy::Leader },
        seed: 1 + draw_below(1 << 32),
        interrupt: None,
    };
    let first = with_world(|world| world.nodes[world.random.index(world.plan.nodes)].address());
    let addresses = vec![first.to_string(), LOAD_BALANCER.into()];
    let certificate = with_world(|world| world.root_certificate());
    if certificate.is_some() && draw_below(2) == 0 {
        let client = Client::over(SimDialer { certificate: None }, addresses, settings);
        return client.with_credentials(Credentials::token(root_token()));
    }
    Client::over(SimDialer { certificate }, addresses, settings)
}

#[derive(Debug)]
struct SimDialer {
    certificate: Option<&'static str>,
}

fn resolve(world: &mut World, address: &str) -> Option<usize> {
    let reachable = world.reachable();
    if address == LOAD_BALANCER {
        return Some(world.random.pick(&reachable));
    }
    reachable.into_iter().find(|at| *world.nodes[*at].address() == *address)
}

impl Dialer for SimDialer {
    fn dial(&self, address: &str, deadline: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        deadline.slice()?;
        if !threads::is_inside() {
            return Err(ErrorKind::NetworkDown.into());
        }
        let at = with_world(|world| resolve(world, address)).ok_or(ErrorKind::ConnectionRefused)?;
        let conn = with_process(|world, state| {
            let conn = world.open_connection_as(FIRST_AGENT + state.who, at, self.certificate);
            state.sockets.open.insert(conn, ReceiveBuffer::default());
            conn
        });
        Ok(Box::new(SimChannel { conn, pipeline: Pipeline::default(), calls: VecDeque::new() }))
    }
}

#[derive(Debug)]
struct SimChannel {
    conn: u32,
    pipeline: Pipeline,
    calls: VecDeque<Call>,
}

fn draws_fault(one_in: u64) -> bool {
    has_faults() && draw_below(one_in) == 0
}

impl Channel for SimChannel {
    fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64 {
        with_process(|world, state| {
            let mut call = Call::begin(world, self.conn, request.clone());
            if let Request::Once { id, .. } = request {
                let first_sent = state.sockets.first_sent.entry((id.session, id.number));
                call.by_fastest_clock = *first_sent.or_insert(call.by_fastest_clock);
            }
            world.checks.transactions.on_sent(call.sender, request);
            self.calls.push_back(call);
        });
        self.pipeline.queue(request, if_not_leading)
    }

    fn flush(&mut self, deadline: Deadline<'_>) -> io::Result<()> {
        deadline.slice()?;
        let mut bytes = self.pipeline.outgoing().split().freeze();
        let breaks = draws_fault(100);
        bytes.truncate(bytes.len() - usize::from(breaks));
        with_world(|world| world.send_to_server(self.conn, &bytes));
        if breaks { Err(ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }

    fn receive(&mut self, deadline: Deadline<'_>) -> io::Result<(u64, Reply)> {
        let call = self.calls.pop_front().expect("the library awaits only the answers to its requests");
        // The path drops all packets.
        let is_silent = draws_fault(if call.request.is_write() { 30 } else { 100 });
        loop {
            let is_closed = with_process(|_, state| {
                let input = state.sockets.open.get_mut(&self.conn).expect("only a drop closes the socket");
                self.pipeline.incoming().unsplit(input.bytes.split());
                input.is_closed
            });
            if !is_silent && let Some((id, reply)) = self.pipeline.take_reply().expect("a node sends intact answers") {
                if draws_fault(if call.request.is_write() { 8 } else { 30 }) {
                    return Err(ErrorKind::ConnectionReset.into());
                }
                if !matches!(call.request, Request::Status | Request::Login(_)) {
                    judge(|world| check_answer(world, &call, &reply.result.clone().map_err(|error| error.code)));
                    // After a refusal, a watcher checks its cluster with a poll from now, perhaps at another node.
                    if !matches!(&call.request, Request::Changes(poll) if poll.watch.from.is_none() && poll.set.is_none())
                    {
                        with_process(|_, state| state.sockets.last_call = Some(call));
                    }
                }
                return Ok((id, reply));
            }
            if is_closed {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            park(deadline.slice()?);
        }
    }

    fn is_quiet(&self) -> bool {
        let is_quiet = |input: &ReceiveBuffer| input.bytes.is_empty() && !input.is_closed;
        threads::is_inside() && with_process(|_, state| is_quiet(&state.sockets.open[&self.conn]))
    }
}

fn check_answer(world: &mut World, call: &Call, answer: &Answer) -> Verdict {
    match call.classify(world, answer, world.root_certificate())? {
        ReplyKind::Unknown => Ok(()),
        ReplyKind::Refusal => world.checks.transactions.on_refused(call.sender, &call.request),
        // Only the programs judge these answers.
        _ if matches!(call.request, Request::Write(_) | Request::Writes(_) | Request::WatchSet(_)) => Ok(()),
        ReplyKind::OfStore => {
            call.check(world, answer)?;
            Call { request: call.request.unnumbered().clone(), ..call.clone() }.note_promise(world, answer)
        }
    }
}

impl Drop for SimChannel {
    fn drop(&mut self) {
        if threads::is_inside() {
            with_process(|_, state| state.sockets.open.remove(&self.conn));
            with_world(|world| world.close_to_server(self.conn));
        }
    }
}
