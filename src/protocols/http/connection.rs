//! One connection in HTTP/1. It handles one request at a time, and takes no step while it has unwritten output.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle | a part of a request | reading |
//! | reading | a large body, while queued requests take the port's memory | throttled |
//! | throttled | free memory, or the end of the backlog | reading |
//! | idle, reading | a complete request | answering |
//! | answering | the end of the answer | idle; finished after the last request, or after a stream |
//! | idle, reading | the deadline, or the client's end | finished |

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{Answer, CloseReason};
use raftkv_base::Moment;
use raftkv_http2::PREFACE;
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{CallTag, ConnectionPhase, MultiplexedProtocol, PortState, RequestContext};
use raftkv_wire::input::take_with;

use super::etcd_node::{EtcdNode, KnownUsers};
use super::exchange::HttpExchange;
use super::http2::Http2Connection;
use super::port::{PAUSE, Site, has_memory};
use super::request::RequestParser;
use super::response::{HttpProgress, HttpResponse};
use crate::limits::{HTTP_DEADLINE, HTTP_HEAD_BYTES_MAX, HTTP_IDLE_DEADLINE};

/// A connection takes this many steps before the next one has its turn.
const TURN_STEPS_MAX: usize = 4;
/// A longer body stays in the socket while queued requests take the port's memory.
const SMALL_BODY_BYTES_MAX: usize = 128 * 1024;

pub struct HttpConnection {
    site: Arc<Site>,
    known_users: KnownUsers,
    parser: RequestParser,
    input: BytesMut,
    input_ended: bool,
    state: HttpState,
    exchange: HttpExchange,
    /// The running time of the next step, unless an event comes first.
    until: Moment,
    /// The time of the last answer, on the node's clock.
    answered_at: Moment,
    /// The next step needs no further event.
    may_step: bool,
    /// Numbers the requests, so that a late answer never reaches the next request. 0 before the first request.
    call: u32,
    is_last: bool,
    wants_body: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HttpState {
    Idle,
    Reading,
    /// The client's deadline stands still, with this time left.
    Throttled(Duration),
    Answering,
    Finished,
    Broken(CloseReason),
}

impl HttpConnection {
    pub fn new(site: Arc<Site>, now: Moment) -> HttpConnection {
        HttpConnection {
            site,
            known_users: KnownUsers::default(),
            parser: RequestParser::default(),
            input: BytesMut::new(),
            input_ended: false,
            state: HttpState::Reading,
            exchange: HttpExchange::default(),
            until: now + HTTP_DEADLINE,
            answered_at: Moment::ZERO,
            may_step: false,
            call: 0,
            is_last: false,
            wants_body: true,
        }
    }

    fn is_new(&self) -> bool {
        self.call == 0 && !self.parser.has_begun()
    }

    fn with_exchange<T>(
        &mut self,
        context: &mut RequestContext<'_>,
        work: impl FnOnce(&mut HttpExchange, &mut EtcdNode<'_, '_>) -> T,
    ) -> T {
        let mut node = EtcdNode { site: &self.site, context, call: self.call, known_users: &mut self.known_users };
        work(&mut self.exchange, &mut node)
    }

    /// Clears `may_step` if the next state waits for an event.
    fn step(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        match self.state {
            HttpState::Idle | HttpState::Reading => self.read_request(out, context),
            HttpState::Throttled(time_left) => {
                self.state = HttpState::Reading;
                self.until = context.port.running_time() + time_left;
                self.read_request(out, context);
            }
            HttpState::Answering if self.input_ended && self.exchange.waits_for_others() => self.on_close(context),
            HttpState::Answering => {
                let progress = self.with_exchange(context, |exchange, node| exchange.step(out, node));
                self.on_progress(progress, out, &context.port);
            }
            HttpState::Finished | HttpState::Broken(_) => self.may_step = false,
        }
    }

    fn read_request(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        let may_be_preface = self.is_new() && PREFACE.starts_with(&self.input);
        let taken = if may_be_preface { Ok(None) } else { take_with(&mut self.input, |input| self.parser.take(input)) };
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        let Some(taken) = taken.transpose() else {
            self.await_request(out, context.port.running_time());
            return self.admit_body(context);
        };
        let request = taken.as_ref().ok();
        self.is_last = context.port.lacks_certificate || request.is_none_or(|request| request.is_last);
        self.is_last |= context.shared().status.conditions.has(NodeCondition::Removed);
        self.wants_body = request.is_none_or(|request| request.method != "HEAD");
        self.call = self.call.checked_add(1).unwrap_or(1);
        self.state = HttpState::Answering;
        let progress = self.with_exchange(context, |exchange, node| exchange.begin(taken, out, node));
        self.on_progress(progress, out, &context.port);
    }

    fn await_request(&mut self, out: &mut BytesMut, now: Moment) {
        if self.state == HttpState::Idle && (self.parser.has_begun() || !self.input.is_empty()) {
            self.state = HttpState::Reading;
            self.until = now + HTTP_DEADLINE;
        }
        if take(&mut self.parser.owes_continue) {
            out.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        self.may_step = false;
        self.state = match self.state {
            HttpState::Reading if now >= self.until => HttpState::Broken(CloseReason::TooSlow),
            _ if self.input_ended || now >= self.until => HttpState::Finished,
            waiting => waiting,
        };
    }

    /// During a backlog, a large body takes all its memory at once, or waits. Otherwise incomplete bodies would fill the port.
    fn admit_body(&mut self, context: &RequestContext<'_>) {
        let Some(bytes) = self.parser.awaited_body_bytes() else { return };
        let needs_memory = !self.input.is_empty() && bytes > self.input.capacity().max(SMALL_BODY_BYTES_MAX);
        if !(needs_memory && self.state == HttpState::Reading && context.has_backlog()) {
            return;
        }
        if has_memory(&context.port) {
            self.input.reserve(bytes - self.input.len());
        } else {
            self.state = HttpState::Throttled(self.until.since(context.port.running_time()));
            self.until = context.port.running_time() + PAUSE;
        }
    }

    fn on_progress(&mut self, progress: HttpProgress, out: &mut BytesMut, port: &PortState) {
        match progress {
            HttpProgress::Works => {}
            HttpProgress::Waits(until) => {
                self.until = until;
                self.may_step = false;
            }
            HttpProgress::Responds(response) => self.respond(response, out, port),
            // Without its last chunk, the client sees that an aborted answer is incomplete.
            HttpProgress::Streamed | HttpProgress::Aborted => self.state = HttpState::Finished,
        }
    }

    fn respond(&mut self, response: HttpResponse, out: &mut BytesMut, port: &PortState) {
        let response = if self.is_last { response.with("Connection", "close") } else { response };
        response.write_head(out);
        out.extend(response.body.filter(|_| self.wants_body));
        self.until = port.running_time() + HTTP_IDLE_DEADLINE;
        self.answered_at = port.now;
        self.may_step = !self.input.is_empty() || self.input_ended;
        self.state = if self.is_last { HttpState::Finished } else { HttpState::Idle };
    }
}

impl MultiplexedProtocol for HttpConnection {
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn MultiplexedProtocol>> {
        if !self.exchange.is_streaming() {
            self.input.extend_from_slice(bytes);
            self.may_step = true;
        }
        if !(self.is_new() && self.input.starts_with(PREFACE)) {
            return None;
        }
        let mut successor = Http2Connection::new(Arc::clone(&self.site));
        successor.on_bytes(&self.input);
        Some(Box::new(successor))
    }

    /// A client may end its output and still read. Only a call that waits for other clients takes that as its end.
    fn on_end(&mut self) {
        (self.input_ended, self.may_step) = (true, true);
    }

    fn on_answer(&mut self, tag: CallTag, answer: Answer) {
        if tag.call == self.call {
            self.may_step = true;
            self.exchange.on_answer(tag.part, answer);
        }
    }

    fn advance(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        self.may_step = true;
        for _ in 0..TURN_STEPS_MAX {
            self.step(out, context);
            if !self.may_step || !out.is_empty() {
                return;
            }
        }
    }

    fn on_close(&mut self, context: &mut RequestContext<'_>) {
        self.state = HttpState::Finished;
        self.with_exchange(context, HttpExchange::cancel);
    }

    fn has_work(&self) -> bool {
        self.may_step
    }

    fn wakes_at(&self) -> Option<Moment> {
        Some(self.until)
    }

    fn wants_input(&self) -> bool {
        match self.state {
            _ if self.input_ended => false,
            HttpState::Idle | HttpState::Reading => !self.may_step || self.input.is_empty(),
            _ => self.exchange.is_streaming() || (self.exchange.has_watch() && self.input.len() < HTTP_HEAD_BYTES_MAX),
        }
    }

    fn held_bytes(&self) -> usize {
        self.input.capacity() + self.parser.held_bytes() + self.exchange.held_bytes()
    }

    fn phase(&self) -> ConnectionPhase {
        match self.state {
            HttpState::Idle if self.input.is_empty() => ConnectionPhase::Idle { since: self.answered_at },
            HttpState::Finished => ConnectionPhase::Finished,
            HttpState::Broken(reason) => ConnectionPhase::Broken(reason),
            _ if self.exchange.has_watch() => ConnectionPhase::LongLived,
            _ => ConnectionPhase::Working,
        }
    }
}
