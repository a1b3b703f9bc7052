//! One HTTP connection. It handles one request at a time, and takes no step while it has unwritten output. HTTP thread.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle, reading | a complete request | performing |
//! | performing | a step asks the node | asking |
//! | asking | the answer, a broken link, or the deadline | performing |
//! | performing | an answer | idle; ending after the last request, or after a stream |
//! | ending | the output is written | lingering |
//! | lingering | the client's end | closed |
//! | any but asking | the deadline | closed |

use std::io;
use std::mem::{replace, take};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use mio::{Registry, Token};

use super::request::RequestParser;
use super::response::HttpResponse;
use super::routes::{Caller, Continuation, Handled, HttpStep, Site, route};
use super::upstream::{PolledSocket, Upstream};
use crate::api::{Error, ErrorCode, Request};
use crate::base::limits::{HTTP_DEADLINE, HTTP_IDLE_DEADLINE, LINGER_DEADLINE};
use crate::net::{LocalAccess, Transport};
use crate::wire::input::take_with;

/// The parts of the server that each connection uses.
pub struct Services {
    pub site: Site,
    pub access: LocalAccess,
    pub registry: Registry,
    pub chunk: Vec<u8>,
    /// The node answers each request within this time, unless it hangs.
    pub node_timeout: Duration,
    pub now: Instant,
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
    pub is_streaming: bool,
    /// The body of the current request. Its continuation may hold it.
    request_bytes: usize,
}

enum HttpState {
    Idle,
    Reading,
    Performing(Box<Handled>),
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
        matches!(self.state, HttpState::Performing(_) | HttpState::Asking { .. }) || !self.output.is_empty()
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
        if services.now >= self.deadline() && !matches!(self.state, HttpState::Asking { .. }) {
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
            HttpStep::Ask(request, then) => match self.send(&request, services) {
                Ok(()) => HttpState::Asking {
                    then,
                    if_lost: if request.is_write() { ErrorCode::OutcomeUnknown } else { ErrorCode::Timeout },
                },
                Err(error) => {
                    let error = Error::new(ErrorCode::Busy, format!("the node takes no further connection: {error}"));
                    HttpState::Performing(Box::new(then(Err(error), &mut services.site)))
                }
            },
        };
    }

    fn respond(&mut self, response: HttpResponse, now: Instant) -> HttpState {
        let response = if self.is_last { response.with("Connection", "close") } else { response };
        response.write_head(&mut self.output);
        self.output.extend(response.body.filter(|_| self.wants_body));
        (self.request_bytes, self.until) = (0, now + HTTP_IDLE_DEADLINE);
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
        self.until = services.now + services.node_timeout + request.wait().unwrap_or_default();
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
        self.perform(then(answer, &mut services.site), services);
        AfterStep::Again
    }
}
