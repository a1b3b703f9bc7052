//! One HTTP connection. It handles one request at a time, and takes no step while it has unwritten output. HTTP thread.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle, reading | a complete request | performing |
//! | performing | a step asks the node | asking |
//! | performing | a write's answer may be larger than the free buffers | awaiting room |
//! | awaiting room | room; or the deadline | asking; or performing, with `busy` |
//! | performing | a step for later | pausing |
//! | pausing | the deadline | performing |
//! | asking | the answer, a broken link, or the deadline | performing |
//! | performing | an answer | idle; ending after the last request, or after a stream |
//! | ending | the output is written | lingering |
//! | lingering | the client's end | closed |
//! | any other state | the deadline | closed |

use std::io;
use std::mem::{replace, take};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use mio::{Registry, Token};
use raftkv_base::api::{Error, ErrorCode, Request};
use raftkv_base::limits::{
    HTTP_ANSWER_ROOM_BYTES, HTTP_BUFFERED_BYTES_MAX, HTTP_DEADLINE, HTTP_HEAD_BYTES_MAX, HTTP_IDLE_DEADLINE,
    LINGER_DEADLINE,
};
use raftkv_server::net::{LocalAccess, Transport};
use raftkv_wire::input::take_with;

use super::request::RequestParser;
use super::response::HttpResponse;
use super::routes::{Caller, Continuation, Handled, HttpStep, Site, is_watch, route};
use super::upstream::{PolledSocket, Upstream};

/// The least time until an [`HttpStep::Later`].
const PAUSE: Duration = Duration::from_millis(100);

/// The parts of the server that each connection uses.
pub struct Services {
    pub site: Site,
    pub access: LocalAccess,
    pub registry: Registry,
    pub chunk: Vec<u8>,
    /// The node answers each request within this time, unless it hangs.
    pub node_timeout: Duration,
    pub now: Instant,
    /// The buffers of all connections.
    pub held_bytes: usize,
    /// The sum of [`HttpConnection::promised_bytes`].
    pub promised_bytes: usize,
    /// No earlier write than that of the current connection waits for room.
    pub is_first_for_room: bool,
}

pub struct HttpConnection {
    pub remote: SocketAddr,
    pub client: PolledSocket,
    pub upstream: Option<Upstream>,
    upstream_token: Token,
    parser: RequestParser,
    input: BytesMut,
    output: BytesMut,
    state: HttpState,
    until: Instant,
    is_last: bool,
    wants_body: bool,
    is_streaming: bool,
    /// A watch takes its slot from its request on, so that a burst of watches can't pass their limit.
    pub has_watch: bool,
    /// The room for the answer to the write in progress.
    pub promised_bytes: usize,
    /// The body of the current request. Its continuation may hold it.
    request_bytes: usize,
}

enum HttpState {
    Idle,
    Reading,
    Performing(Box<Handled>),
    AwaitingRoom(Request, Continuation),
    Pausing(Box<HttpStep>),
    Asking {
        then: Continuation,
        if_lost: ErrorCode,
    },
    Ending,
    /// A close with unread input would reset the connection, and the client could lose the answer.
    Lingering,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AfterStep {
    Again,
    Wait,
    Close,
}

impl HttpConnection {
    pub fn new(transport: Transport, remote: SocketAddr, upstream_token: Token, now: Instant) -> HttpConnection {
        let (parser, input, output) = Default::default();
        HttpConnection {
            remote,
            client: PolledSocket::new(transport),
            upstream: None,
            upstream_token,
            parser,
            input,
            output,
            state: HttpState::Reading,
            until: now + HTTP_DEADLINE,
            is_last: false,
            wants_body: true,
            is_streaming: false,
            has_watch: false,
            promised_bytes: 0,
            request_bytes: 0,
        }
    }

    pub fn deadline(&self) -> Instant {
        self.client.transport.deadline().map_or(self.until, |by| by.min(self.until))
    }

    /// Whether a close would lose no request and no answer.
    pub fn is_idle(&self) -> bool {
        matches!(self.state, HttpState::Idle)
            && self.output.is_empty()
            && self.input.is_empty()
            && !self.client.is_readable
    }

    pub fn owes_answer(&self) -> bool {
        matches!(self.state, HttpState::Performing(_)) || self.awaits_node() || !self.output.is_empty()
    }

    pub fn awaits_room(&self) -> bool {
        matches!(self.state, HttpState::AwaitingRoom(..))
    }

    fn awaits_node(&self) -> bool {
        matches!(self.state, HttpState::AwaitingRoom(..) | HttpState::Pausing(_) | HttpState::Asking { .. })
    }

    pub fn held_bytes(&mut self) -> usize {
        let upstream = self.upstream.as_mut().map_or(0, Upstream::held_bytes);
        let buffers = self.input.capacity()
            + self.output.capacity()
            + self.client.written_bytes
            + self.client.transport.held_bytes();
        buffers + self.parser.held_bytes() + self.request_bytes + upstream
    }

    /// Does a bounded amount of work.
    pub fn step(&mut self, services: &mut Services) -> io::Result<AfterStep> {
        self.client.write(&mut self.output)?;
        if services.now >= self.deadline() && !self.awaits_node() {
            return Ok(AfterStep::Close);
        }
        if !self.output.is_empty() {
            return Ok(AfterStep::Wait);
        }
        if self.is_streaming && self.drop_input(services)? == AfterStep::Close {
            return Ok(AfterStep::Close);
        }
        match replace(&mut self.state, HttpState::Lingering) {
            state @ (HttpState::Idle | HttpState::Reading) => {
                self.state = state;
                return self.read_request(services);
            }
            HttpState::Performing(handled) => self.perform(*handled, services),
            HttpState::Pausing(step) if services.now < self.until => {
                self.state = HttpState::Pausing(step);
                return Ok(AfterStep::Wait);
            }
            HttpState::Pausing(step) => self.perform(Ok(*step), services),
            HttpState::AwaitingRoom(request, then) => {
                self.state = self.ask(request, then, services);
                return Ok(if self.awaits_room() { AfterStep::Wait } else { AfterStep::Again });
            }
            HttpState::Asking { then, if_lost } => return Ok(self.await_node(then, if_lost, services)),
            HttpState::Ending => {
                self.client.transport.end_output()?;
                (self.upstream, self.until) = (None, services.now + LINGER_DEADLINE);
            }
            HttpState::Lingering => return self.drop_input(services),
        }
        Ok(AfterStep::Again)
    }

    fn after_read(&self) -> AfterStep {
        match (self.client.has_ended, self.client.is_readable) {
            (true, _) => AfterStep::Close,
            (false, true) => AfterStep::Again,
            (false, false) => AfterStep::Wait,
        }
    }

    fn drop_input(&mut self, services: &mut Services) -> io::Result<AfterStep> {
        self.client.read(&mut services.chunk, &mut take(&mut self.input)).map(|()| self.after_read())
    }

    fn read_request(&mut self, services: &mut Services) -> io::Result<AfterStep> {
        let mut taken = take_with(&mut self.input, |input| self.parser.take(input));
        if matches!(taken, Ok(None)) {
            self.client.read(&mut services.chunk, &mut self.input)?;
            taken = take_with(&mut self.input, |input| self.parser.take(input));
        }
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        let Some(taken) = taken.transpose() else { return Ok(self.await_request(services.now)) };
        let caller = if self.client.transport.is_stranger() { Caller::Stranger } else { Caller::Trusted };
        (self.is_last, self.wants_body, self.request_bytes) = match &taken {
            Ok(request) => {
                (request.is_last || caller == Caller::Stranger, request.method != "HEAD", request.body.len())
            }
            Err(_) => (true, true, 0),
        };
        self.has_watch = taken.as_ref().is_ok_and(is_watch);
        self.perform(taken.and_then(|request| route(request, caller, &services.site)), services);
        Ok(AfterStep::Again)
    }

    fn await_request(&mut self, now: Instant) -> AfterStep {
        if matches!(self.state, HttpState::Idle) && (self.parser.has_begun() || !self.input.is_empty()) {
            (self.state, self.until) = (HttpState::Reading, now + HTTP_DEADLINE);
        }
        if take(&mut self.parser.owes_continue) {
            self.output.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
            return AfterStep::Again;
        }
        self.after_read()
    }

    fn perform(&mut self, handled: Handled, services: &mut Services) {
        self.until = services.now + HTTP_DEADLINE;
        self.state = match handled.unwrap_or_else(|error| HttpStep::Respond(error.response())) {
            HttpStep::Respond(response) => self.respond(response, services.now),
            HttpStep::Stream(part, next) => {
                self.output.extend_from_slice(&part);
                (self.is_streaming, self.is_last) = (true, true);
                next.map_or(HttpState::Ending, |next| HttpState::Performing(Box::new(Ok(*next))))
            }
            HttpStep::Later(step) => {
                self.until = services.now + PAUSE;
                HttpState::Pausing(step)
            }
            HttpStep::Ask(request, then) => {
                self.until = services.now + services.node_timeout;
                self.ask(request, then, services)
            }
        };
    }

    /// The node can refuse the large answer of a read, but not that of a write. So a write first needs room for its answer,
    /// as a frame and as JSON.
    fn ask(&mut self, request: Request, then: Continuation, services: &mut Services) -> HttpState {
        let wanted_bytes = if request.is_write() { 2 * request.describe().answer_bytes_max() } else { 0 };
        // The waiting requests take memory too. Without a write in progress, they could wait for each other.
        let is_only = services.is_first_for_room && services.promised_bytes == 0;
        let room_bytes = if is_only { HTTP_BUFFERED_BYTES_MAX } else { HTTP_ANSWER_ROOM_BYTES };
        let fits = services.held_bytes + services.promised_bytes + wanted_bytes <= room_bytes;
        let may_wait = services.now < self.until && (!is_only || self.request_bytes <= HTTP_HEAD_BYTES_MAX);
        let sent = match wanted_bytes == 0 || (services.is_first_for_room && fits) {
            true => {
                self.send(&request, services).map_err(|error| format!("the node takes no further connection: {error}"))
            }
            false if may_wait => return HttpState::AwaitingRoom(request, then),
            false => Err("requests and unread answers take the memory of the HTTP port; try again".to_string()),
        };
        if let Err(why) = sent {
            self.until = services.now + HTTP_DEADLINE;
            return HttpState::Performing(Box::new(then(Err(Error::new(ErrorCode::Busy, why)), &mut services.site)));
        }
        self.promised_bytes = wanted_bytes;
        services.promised_bytes += wanted_bytes;
        HttpState::Asking {
            then,
            if_lost: if request.is_write() { ErrorCode::OutcomeUnknown } else { ErrorCode::Timeout },
        }
    }

    fn respond(&mut self, response: HttpResponse, now: Instant) -> HttpState {
        let response = if self.is_last { response.with("Connection", "close") } else { response };
        response.write_head(&mut self.output);
        self.output.extend(response.body.filter(|_| self.wants_body));
        (self.request_bytes, self.has_watch, self.until) = (0, false, now + HTTP_IDLE_DEADLINE);
        if self.is_last { HttpState::Ending } else { HttpState::Idle }
    }

    fn send(&mut self, request: &Request, services: &Services) -> io::Result<()> {
        let upstream = match &mut self.upstream {
            Some(upstream) => upstream,
            None => {
                let socket = services.access.connect()?;
                socket.register(&services.registry, self.upstream_token)?;
                self.upstream.insert(Upstream::new(Transport::plain(socket)))
            }
        };
        upstream.queue(request);
        self.until = services.now + services.node_timeout + request.describe().wait().unwrap_or_default();
        Ok(())
    }

    fn await_node(&mut self, then: Continuation, if_lost: ErrorCode, services: &mut Services) -> AfterStep {
        let upstream = self.upstream.as_mut().expect("the request was sent on it");
        let answer = match upstream.exchange(&mut services.chunk) {
            Ok(Some(answer)) => answer,
            Ok(None) if services.now < self.until => {
                self.state = HttpState::Asking { then, if_lost };
                return if upstream.socket.is_readable { AfterStep::Again } else { AfterStep::Wait };
            }
            Ok(None) | Err(_) => {
                self.upstream = None;
                Err(Error::new(if_lost, "the node has not answered; it hangs, or is stopping"))
            }
        };
        services.promised_bytes -= take(&mut self.promised_bytes);
        self.perform(then(answer, &mut services.site), services);
        AfterStep::Again
    }
}
