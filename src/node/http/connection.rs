//! One connection in HTTP/1. It parses the requests, and passes them to its [`HttpExchange`] one at a time. It takes no
//! step while it has unsent output, so a client that does not read gets no further work done. Runs on an event loop of
//! the HTTP port.
//!
//! Every connection of the port starts here. If it begins with the preface of HTTP/2, an [`Http2Connection`] takes
//! over.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle | the first bytes of a request arrive | reading |
//! | idle, reading | the request is complete | answering |
//! | answering | the answer is complete | idle; finished after the last request, or after a streamed answer |
//! | idle, reading | the client closes its side | finished |
//! | idle | the deadline passes | finished |
//! | reading | the deadline passes | broken |

use std::mem::take;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ReplyResult};
use raftkv_base::{Moment, lowered};
use raftkv_http2::PREFACE;
use raftkv_interthread::client_shares::ClientActivity;
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{CallTag, ConnectionPhase, MultiplexedProtocol, PendingInput, PortState, RequestContext};
use raftkv_wire::input::{append, take_with};

use super::etcd_node::{EtcdNode, KnownUsers};
use super::exchange::HttpExchange;
use super::http2::Http2Connection;
use super::port::Site;
use super::request::RequestParser;
use super::response::{HttpProgress, HttpResponse};
use crate::limits::{HTTP_DEADLINE, HTTP_HEAD_BYTES_MAX, HTTP_IDLE_DEADLINE};

/// The most steps of one connection in one turn of the loop.
const TURN_STEPS_MAX: usize = 4;

pub struct HttpConnection {
    site: Arc<Site>,
    known_users: KnownUsers,
    parser: RequestParser,
    /// An empty buffer has no allocation.
    input: BytesMut,
    has_input_ended: bool,
    state: HttpState,
    /// The exchange has an open request if and only if `state` is `Answering`.
    exchange: HttpExchange,
    /// The unpaused time at which the connection takes its next step, unless an event comes first.
    until: Moment,
    /// The time of the last answer, on the node's clock.
    answered_at: Moment,
    /// The connection can take its next step without waiting for an event.
    may_step: bool,
    /// The number of the current request, or 0 before the first one. It keeps a late answer from reaching the next
    /// request.
    call: u32,
    /// The connection closes after the answer to the current request.
    is_last_request: bool,
    /// False for a request with the method HEAD.
    wants_body: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HttpState {
    Idle,
    Reading,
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
            has_input_ended: false,
            state: HttpState::Reading,
            exchange: HttpExchange::default(),
            until: now + HTTP_DEADLINE,
            answered_at: Moment::ZERO,
            may_step: false,
            call: 0,
            is_last_request: false,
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

    /// Takes one step. It clears `may_step` if the connection must then wait for an event.
    fn step(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        match self.state {
            HttpState::Idle | HttpState::Reading => self.read_request(out, context),
            HttpState::Answering if self.has_input_ended && self.exchange.waits_for_others() => self.on_close(context),
            HttpState::Answering => {
                let progress = self.with_exchange(context, |exchange, node| exchange.step(out, node));
                self.on_progress(progress, out, &context.port);
            }
            HttpState::Finished | HttpState::Broken(_) => self.may_step = false,
        }
    }

    fn read_request(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        let may_be_preface = self.is_new() && PREFACE.starts_with(&self.input);
        let parsed =
            if may_be_preface { Ok(None) } else { take_with(&mut self.input, |input| self.parser.take(input)) };
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        let Some(parsed) = parsed.transpose() else {
            return self.await_request(out, &context.port);
        };
        let request = parsed.as_ref().ok();
        self.is_last_request = context.port.lacks_certificate || request.is_none_or(|request| request.is_last);
        self.is_last_request |= context.shared().status.conditions.has(NodeCondition::Removed);
        self.wants_body = request.is_none_or(|request| request.method != "HEAD");
        self.call = self.call.checked_add(1).unwrap_or(1);
        self.state = HttpState::Answering;
        let progress = self.with_exchange(context, |exchange, node| exchange.begin(parsed, out, node));
        self.on_progress(progress, out, &context.port);
    }

    /// The input holds no complete request. Waits for more, or closes the connection after its deadline.
    fn await_request(&mut self, out: &mut BytesMut, port: &PortState) {
        let now = port.unpaused_time();
        let has_begun = self.parser.has_begun() || !self.input.is_empty();
        if has_begun && (self.state == HttpState::Idle || port.has_awaited_turn) {
            self.state = HttpState::Reading;
            self.until = now + HTTP_DEADLINE;
        }
        if take(&mut self.parser.owes_continue) {
            out.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
        }
        self.may_step = false;
        self.state = match self.state {
            HttpState::Reading if now >= self.until => HttpState::Broken(CloseReason::TooSlow),
            _ if self.has_input_ended || now >= self.until => HttpState::Finished,
            waiting => waiting,
        };
    }

    fn on_progress(&mut self, progress: HttpProgress, out: &mut BytesMut, port: &PortState) {
        match progress {
            HttpProgress::Works => {}
            HttpProgress::Waits(until) => {
                self.until = until;
                self.may_step = false;
            }
            HttpProgress::Responds(response) => self.respond(response, out, port),
            // An aborted answer lacks its last chunk, so the client can tell that it is incomplete.
            HttpProgress::Streamed | HttpProgress::Aborted => self.state = HttpState::Finished,
        }
    }

    fn respond(&mut self, response: HttpResponse, out: &mut BytesMut, port: &PortState) {
        raftkv_base::assert_rule!(
            self.state == HttpState::Answering && !self.exchange.is_streaming(),
            "request {} gets a second response",
            self.call
        );
        let response = if self.is_last_request { response.with("Connection", "close") } else { response };
        response.write_head(out);
        out.extend(response.body.filter(|_| self.wants_body));
        self.until = port.unpaused_time() + HTTP_IDLE_DEADLINE;
        self.answered_at = port.now;
        self.may_step = !self.input.is_empty() || self.has_input_ended;
        self.state = if self.is_last_request { HttpState::Finished } else { HttpState::Idle };
    }
}

impl MultiplexedProtocol for HttpConnection {
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn MultiplexedProtocol>> {
        if !self.exchange.is_streaming() {
            append(&mut self.input, bytes, self.parser.awaited_body_bytes().unwrap_or(0));
            self.may_step = true;
        }
        if !(self.is_new() && self.input.starts_with(PREFACE)) {
            return None;
        }
        let mut successor = Http2Connection::new(Arc::clone(&self.site));
        successor.on_bytes(&self.input);
        Some(Box::new(successor))
    }

    /// The client has closed its sending side. It may still read, so an ordinary request gets its answer. A watch or a
    /// lock could wait for ever, so `step` cancels those.
    fn on_end(&mut self) {
        self.has_input_ended = true;
        self.may_step = true;
    }

    fn on_reply(&mut self, tag: CallTag, answer: ReplyResult) {
        if tag.call == self.call {
            self.may_step = true;
            self.exchange.on_reply(tag.part, answer);
        }
    }

    fn advance(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        self.may_step = true;
        for _ in 0..lowered!(TURN_STEPS_MAX) {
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
            _ if self.has_input_ended => false,
            HttpState::Idle | HttpState::Reading => !self.may_step || self.input.is_empty(),
            // Keep reading during a watch or a stream, so that the loop notices when the client leaves.
            _ => self.exchange.is_streaming() || (self.exchange.has_watch() && self.input.len() < HTTP_HEAD_BYTES_MAX),
        }
    }

    fn held_bytes(&self) -> usize {
        self.input.capacity() + self.parser.held_bytes() + self.exchange.held_bytes()
    }

    fn reply_bytes(&self) -> usize {
        self.exchange.reply_bytes()
    }

    fn pending_input(&self) -> PendingInput {
        let bytes = self.input.len() + self.parser.held_bytes();
        let missing_bytes = self.parser.awaited_body_bytes().map(|body| body.saturating_sub(self.input.len()));
        PendingInput {
            request_number: self.call.into(),
            bytes,
            incomplete_bytes: bytes,
            missing_bytes,
            ..PendingInput::default()
        }
    }

    fn activity(&self, last_input: Option<&[u8]>) -> ClientActivity {
        // The leader answers a get at once, so only the input still shows it.
        let target = last_input.and_then(|input| input.strip_prefix(b"GET "));
        let is_get = target.is_some_and(|target| target.starts_with(crate::keys::PATH.as_bytes()));
        let request = if self.exchange.has_watch() { Some("watch") } else { is_get.then_some("get") };
        ClientActivity { protocol: "http", request }
    }

    fn delays_drain(&self) -> bool {
        self.exchange.is_contending()
    }

    #[cfg(feature = "mutants")]
    fn check_invariants(&self) {
        self.known_users.check_invariants();
        let capacity = self.input.capacity();
        assert!(!self.input.is_empty() || capacity == 0, "an empty input keeps {capacity} bytes");
        match self.state {
            HttpState::Idle | HttpState::Reading => self.check_between_requests(),
            HttpState::Answering => self.check_answering(),
            HttpState::Finished | HttpState::Broken(_) => self.exchange.check_ended(),
        }
    }

    #[cfg(feature = "mutants")]
    fn check_idle(&self) {
        self.site.check_idle();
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

#[cfg(feature = "mutants")]
impl HttpConnection {
    fn check_between_requests(&self) {
        let (state, call) = (self.state, self.call);
        self.parser.check_invariants(&self.input);
        self.exchange.check_unused();
        assert!(!self.is_last_request, "a connection is {state:?} after its last request {call}");
        assert!(!self.parser.owes_continue, "the client waits for the status 100 after request {call}");
        assert!(state == HttpState::Reading || !self.parser.has_begun(), "an idle connection has {:?}", self.parser);
        let has_unseen_input = self.has_input_ended || (state == HttpState::Idle && !self.input.is_empty());
        assert!(self.has_work() || !has_unseen_input, "a connection is {state:?}, and overlooks its input");
    }

    fn check_answering(&self) {
        let call = self.call;
        self.parser.check_invariants(&self.input);
        self.exchange.check_open(&self.site);
        assert!(call > 0 && !self.parser.has_begun(), "request {call} is answered beside {:?}", self.parser);
        assert!(self.has_work() || !self.exchange.can_step(), "request {call} can continue, and gets no step");
        assert!(self.wakes_at().is_some(), "request {call} has no deadline");
    }
}
