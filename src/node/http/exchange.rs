//! Takes one complete HTTP request to its answer, in HTTP/1 or HTTP/2. It finds the request's handler, sends the
//! handler's requests to the node, and keeps large answers within the port's memory. Runs on an event loop of the HTTP
//! port.
//!
//! The connection calls [`HttpExchange::step`] only when it has sent all earlier output. So a slow client slows down
//! its own answer.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle | a request arrives | performing |
//! | performing | the handler asks the node | asking |
//! | performing | the handler wants to write, and the answer might not fit into the free memory | awaiting memory |
//! | awaiting memory | enough memory is free | asking |
//! | awaiting memory | the deadline passes | answered, with `busy` |
//! | asking | the answer arrives, or the deadline passes; a wait for the scheduler extends it | answered |
//! | answered | the answer to a read is large, and memory is short | deferred: the exchange drops the answer |
//! | deferred | there is memory | asking |
//! | answered | any other answer | performing |
//! | performing | the request is for etcd's gateway | calling |
//! | performing, calling | the answer is complete | idle |

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_api::{CapacityLimit, Error, ErrorCode, ReplyResult, Request};
use raftkv_base::Moment;
use raftkv_base::lowered;
use raftkv_interthread::events::result_cost_bytes;
use raftkv_interthread::memory_shares::{MODERATE_BYTES, SMALL_REPLY_BYTES};
use raftkv_interthread::users::starting::may_lack_home;
use raftkv_net::{CallTag, ReplyKind, is_repeatable};

use super::activity::is_failure;
use super::etcd_node::EtcdNode;
use super::gateway::GatewayCall;
use super::login::{HttpUser, after_login, challenge, check_certificate};
use super::origin::{allowed_origin, share_with};
use super::port::{PAUSE, SWEEP_INTERVAL, Site};
use super::request::HttpRequest;
use super::response::{HttpError, HttpProgress, ResponseSink};
use super::routes::{ClientTrust, Continuation, Handled, HttpStep, is_watch, route};
use crate::limits::HTTP_ANSWER_ROOM_BYTES;

/// A request can keep this many copies of its key. A watch has one in each end of its range, and one in the node's
/// watch index.
const KEY_COPIES: usize = 3;

#[derive(Default)]
pub struct HttpExchange {
    state: ExchangeState,
    /// The deadline of the current state.
    until: Moment,
    /// Numbers the requests to the node, so that a late answer is never mistaken for the answer to the next request.
    request_number: u16,
    /// At the last step, the request still waited for the scheduler.
    was_queued: bool,
    /// The head of the response has gone out, and the body follows in parts.
    is_streaming: bool,
    /// The request is a watch. It counts as long-lived as soon as it arrives, so that a burst of watches can't exceed
    /// their limit.
    has_watch: bool,
    /// The memory that is reserved for the answer to the write in progress. The port's sum includes these bytes. They are 0
    /// unless the state is `Asking` or `Answered`.
    reserved_reply_bytes: usize,
    /// A copy of the read in progress, in case its answer finds no memory. Only the states `Asking` and `Answered` keep a copy.
    read: Option<Request>,
    /// The size of the dropped answer to the read in progress. It counts against the budget, so that not all deferred reads
    /// start at once.
    expected_reply_bytes: usize,
    /// The size of the request's body, which the handler may keep until the answer.
    request_bytes: usize,
    /// The memory of the keys and credentials from the request's head. It matters in HTTP/2, where a connection can
    /// have thousands of open requests.
    head_bytes: usize,
    user: HttpUser,
    /// The live page has sent the request. Any client can claim that, so no right and no limit may depend on it.
    is_from_page: bool,
    /// The foreign origin that may read the answer, by the rules of CORS.
    allowed_origin: Option<Arc<str>>,
}

#[derive(Default)]
enum ExchangeState {
    #[default]
    Idle,
    Performing(Box<HttpStep>),
    AwaitingMemory(Box<Request>, Continuation),
    Asking {
        then: Continuation,
        /// The error for the case that the node does not answer in time.
        if_lost: ErrorCode,
    },
    Answered(Box<ReplyResult>, Continuation),
    Deferred {
        read: Box<Request>,
        reply_bytes: usize,
        then: Continuation,
    },
    Calling(Box<GatewayCall>),
}

impl HttpExchange {
    /// Starts with the `user` of an earlier request of the same connection, so that equal credentials need no new
    /// login.
    pub fn after(user: HttpUser) -> HttpExchange {
        HttpExchange { user, ..HttpExchange::default() }
    }

    pub fn user(&self) -> &HttpUser {
        &self.user
    }

    pub fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    pub fn has_watch(&self) -> bool {
        self.has_watch
    }

    /// Whether the answer depends on the writes of other clients, and so may never come. That holds for watches and
    /// locks.
    pub fn waits_for_others(&self) -> bool {
        (self.is_streaming && self.has_watch) || self.is_contending()
    }

    /// Whether the request is a running call of Lock or Campaign.
    pub fn is_contending(&self) -> bool {
        matches!(&self.state, ExchangeState::Calling(call) if call.is_blocking())
    }

    pub fn held_bytes(&self) -> usize {
        let of_call = if let ExchangeState::Calling(call) = &self.state { call.held_bytes() } else { 0 };
        self.head_bytes + self.request_bytes + self.expected_reply_bytes + of_call
    }

    /// The part of [`HttpExchange::held_bytes`] for the answer.
    pub fn reply_bytes(&self) -> usize {
        if let ExchangeState::Calling(call) = &self.state { call.reply_bytes() } else { self.expected_reply_bytes }
    }

    /// Routes a request, and takes its first step.
    pub fn begin(
        &mut self,
        request: Result<HttpRequest, HttpError>,
        out: &mut dyn ResponseSink,
        node: &mut EtcdNode<'_, '_>,
    ) -> HttpProgress {
        raftkv_base::assert_rule!(
            matches!(self.state, ExchangeState::Idle) && !self.is_streaming,
            "a request begins before the previous answer is complete"
        );
        let context = &mut *node.context;
        let caller = if context.port.lacks_certificate { ClientTrust::Untrusted } else { ClientTrust::Trusted };
        let handled = request.and_then(|request| {
            self.request_bytes = request.body.len();
            self.head_bytes = KEY_COPIES * (request.path.len() + request.query.len())
                + request.header("authorization").map_or(0, str::len);
            self.has_watch = is_watch(&request);
            self.is_from_page = request.header("x-raftkv") == Some("page");
            context.set_from_page(self.is_from_page);
            if self.is_from_page {
                context.page_counters().count_http_request();
            }
            self.allowed_origin = allowed_origin(&request, node.site).cloned();
            check_certificate(&request, &node.site.rules, context)?;
            // The node may catch up while it looks for the user, so this test comes first.
            let is_starting = may_lack_home(context.shared());
            let credentials = self.user.begin(&request, &node.site.rules, context);
            let handled = route(request, caller, &context.port, node.site);
            let handled = match credentials {
                Some(credentials) => {
                    context.has_seen_secret = true;
                    after_login(credentials, handled)
                }
                None => handled,
            };
            if is_starting { self.user.after_prefixes(handled) } else { handled }
        });
        self.perform(handled, out, node)
    }

    pub fn step(&mut self, out: &mut dyn ResponseSink, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        match take(&mut self.state) {
            ExchangeState::Performing(step) => self.perform(Ok(*step), out, node),
            ExchangeState::AwaitingMemory(request, then) => self.ask(*request, then, node),
            asking @ ExchangeState::Asking { .. } if self.was_queued => {
                self.until = node.context.port.unpaused_time() + node.site.node_timeout;
                self.await_answer(asking, node)
            }
            ExchangeState::Asking { then, if_lost } if node.context.port.unpaused_time() >= self.until => {
                self.take_answer(Err(Error::new(if_lost, "the node has not answered; it hangs, or is stopping")), then)
            }
            asking @ ExchangeState::Asking { .. } => self.wait_in(asking, self.until),
            ExchangeState::Answered(answer, then) => self.continue_with_answer(answer, then, out, node),
            ExchangeState::Deferred { read, reply_bytes, then } if self.has_memory_for(reply_bytes, node) => {
                self.expected_reply_bytes = reply_bytes;
                self.ask(*read, then, node)
            }
            deferred @ ExchangeState::Deferred { .. } => {
                self.wait_in(deferred, node.context.port.unpaused_time() + PAUSE)
            }
            ExchangeState::Calling(call) => self.run_call(call, out, node),
            ExchangeState::Idle => HttpProgress::Aborted,
        }
    }

    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        self.state = match take(&mut self.state) {
            ExchangeState::Asking { then, .. } if part == self.request_number => {
                ExchangeState::Answered(Box::new(answer), then)
            }
            ExchangeState::Calling(mut call) => {
                call.on_reply(part, answer);
                ExchangeState::Calling(call)
            }
            other => other,
        };
    }

    /// Ends the request of a client that has given up or has disconnected.
    pub fn cancel(&mut self, node: &mut EtcdNode<'_, '_>) {
        self.release_reservation(node.site);
        match take(&mut self.state) {
            ExchangeState::Calling(call) => call.cancel(node),
            ExchangeState::Asking { .. } => node.context.end_wait(node.call),
            _ => {}
        }
    }

    fn wait_in(&mut self, state: ExchangeState, until: Moment) -> HttpProgress {
        self.state = state;
        HttpProgress::Waits(until)
    }

    /// Waits for the node's answer. The node's timeout starts when the scheduler admits the request. No event reports
    /// that moment, so a queued request is checked again at each sweep.
    fn await_answer(&mut self, asking: ExchangeState, node: &EtcdNode<'_, '_>) -> HttpProgress {
        self.was_queued = node.context.is_queued(node.call);
        self.wait_in(
            asking,
            if self.was_queued { node.context.port.unpaused_time() + SWEEP_INTERVAL } else { self.until },
        )
    }

    fn take_answer(&mut self, answer: ReplyResult, then: Continuation) -> HttpProgress {
        self.state = ExchangeState::Answered(Box::new(answer), then);
        HttpProgress::Works
    }

    fn forget_request(&mut self) {
        self.head_bytes = 0;
        self.request_bytes = 0;
        self.has_watch = false;
    }

    /// Carries out the step that the handler has returned.
    fn perform(&mut self, handled: Handled, out: &mut dyn ResponseSink, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        match handled.unwrap_or_else(|error| HttpStep::Respond(error.response())) {
            HttpStep::Respond(_) if self.is_streaming => HttpProgress::Aborted,
            HttpStep::Respond(mut response) => {
                if response.status == 401 {
                    response = response.with("WWW-Authenticate", challenge(self.is_from_page));
                }
                if let Some(origin) = self.allowed_origin.take() {
                    response = share_with(&origin, response);
                }
                self.forget_request();
                HttpProgress::Responds(response)
            }
            HttpStep::Stream { head, part, next } => {
                raftkv_base::assert_rule!(
                    head.is_some() != self.is_streaming,
                    "exactly the first part of a streamed answer must have a head"
                );
                if let Some(head) = head {
                    out.begin(*head);
                }
                out.body().extend_from_slice(&part);
                self.is_streaming = true;
                let Some(next) = next else { return HttpProgress::Streamed };
                self.state = ExchangeState::Performing(next);
                HttpProgress::Works
            }
            HttpStep::Ask(request, then) => {
                self.until = node.context.port.unpaused_time() + node.site.node_timeout;
                match self.user.enter(request) {
                    Ok(request) => self.ask(request, then, node),
                    Err(refusal) => self.take_answer(Err(refusal), then),
                }
            }
            HttpStep::Call(mut call) => {
                call.allowed_origin = self.allowed_origin.take();
                self.has_watch = call.is_long_lived();
                self.run_call(call, out, node)
            }
        }
    }

    /// Sends a request to the node. If memory is short, the exchange can drop the answer to a read. A write has
    /// taken effect by then, and must get its answer. So a write first reserves memory for its largest answer, both as
    /// values and as JSON.
    fn ask(&mut self, request: Request, then: Continuation, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        let EtcdNode { site, context, call, .. } = node;
        let now = context.port.unpaused_time();
        let wanted_bytes = if request.is_write() { 2 * request.describe().reply_bytes_max() } else { 0 };
        let others_bytes = site.reserved_reply_bytes.load(Relaxed);
        let is_only_write = others_bytes == 0;
        let fits = is_only_write
            || others_bytes + wanted_bytes <= lowered!(HTTP_ANSWER_ROOM_BYTES).min(context.port.memory.budget_bytes);
        // Most answers are far below their bound, so the write does not wait behind large reads.
        if wanted_bytes > lowered!(SMALL_REPLY_BYTES)
            && !(fits && context.request_memory(ReplyKind::Read, wanted_bytes.min(lowered!(MODERATE_BYTES))))
        {
            // The writes that hold the reservations may still wait for the scheduler. That time does not count against
            // this write.
            if !is_only_write && context.has_backlog() {
                self.until = now + site.node_timeout;
            }
            if now < self.until {
                return self.wait_in(ExchangeState::AwaitingMemory(Box::new(request), then), now + PAUSE);
            }
            site.shared.refusals.count(CapacityLimit::Buffers);
            let why = "requests and unread answers take the memory of the HTTP port; try again";
            return self.take_answer(Err(Error::new(ErrorCode::Busy, why)), then);
        }
        raftkv_base::assert_rule!(
            self.reserved_reply_bytes == 0,
            "the previous request still reserves {} bytes",
            self.reserved_reply_bytes
        );
        self.reserved_reply_bytes = wanted_bytes;
        site.reserved_reply_bytes.fetch_add(wanted_bytes, Relaxed);
        self.until = now + site.node_timeout + request.describe().wait().unwrap_or_default();
        let if_lost = if request.is_write() { ErrorCode::OutcomeUnknown } else { ErrorCode::Timeout };
        self.request_number = self.request_number.wrapping_add(1);
        if self.is_from_page {
            context.page_counters().count_request(&request);
        }
        // The watch engine waits for memory before it answers a waiting poll.
        self.read = (!request.is_write() && request.describe().wait().is_none()).then(|| request.clone());
        match context.ask(CallTag { call: *call, part: self.request_number }, self.user.caller(), request) {
            Some(answer) => self.take_answer(answer, then),
            None => self.await_answer(ExchangeState::Asking { then, if_lost }, node),
        }
    }

    /// Passes the node's answer to the handler, if there is memory for its text. The answer can't wait for that memory, because
    /// it would keep replaced values alive.
    fn continue_with_answer(
        &mut self,
        mut answer: Box<ReplyResult>,
        then: Continuation,
        out: &mut dyn ResponseSink,
        node: &mut EtcdNode<'_, '_>,
    ) -> HttpProgress {
        let is_repeated = take(&mut self.expected_reply_bytes) > 0;
        if let Some(read) =
            self.read.take().filter(|_| !is_repeated && matches!(&*answer, Ok(outcome) if is_repeatable(outcome)))
        {
            let reply_bytes = result_cost_bytes(&answer);
            if !self.has_memory_for(reply_bytes, node) {
                let deferred = ExchangeState::Deferred { read: Box::new(read), reply_bytes, then };
                return self.wait_in(deferred, node.context.port.unpaused_time() + PAUSE);
            }
        }
        self.release_reservation(node.site);
        if self.is_from_page && matches!(&*answer, Err(error) if is_failure(error.code)) {
            node.context.page_counters().count_error();
        }
        self.user.on_reply(&mut answer);
        let handled = then(*answer, node.site);
        self.perform(handled, out, node)
    }

    fn has_memory_for(&self, reply_bytes: usize, node: &EtcdNode<'_, '_>) -> bool {
        node.context.request_memory(if self.has_watch { ReplyKind::WatchPage } else { ReplyKind::Read }, reply_bytes)
    }

    fn release_reservation(&mut self, site: &Site) {
        site.reserved_reply_bytes.fetch_sub(take(&mut self.reserved_reply_bytes), Relaxed);
    }

    fn run_call(
        &mut self,
        mut call: Box<GatewayCall>,
        out: &mut dyn ResponseSink,
        node: &mut EtcdNode<'_, '_>,
    ) -> HttpProgress {
        let progress = call.advance(out, node);
        self.is_streaming = call.is_streaming();
        match progress {
            HttpProgress::Works | HttpProgress::Waits(_) => self.state = ExchangeState::Calling(call),
            HttpProgress::Responds(_) | HttpProgress::Streamed | HttpProgress::Aborted => self.forget_request(),
        }
        progress
    }
}

#[cfg(feature = "mutants")]
impl HttpExchange {
    /// Whether the exchange can take its next step without a further event.
    pub fn can_step(&self) -> bool {
        matches!(self.state, ExchangeState::Performing(_) | ExchangeState::Answered(..))
    }

    pub fn awaits_memory(&self) -> bool {
        matches!(self.state, ExchangeState::AwaitingMemory(..) | ExchangeState::Deferred { .. })
    }

    /// Panics unless a request is in progress, and its invariants hold.
    pub fn check_open(&self, site: &Site) {
        self.user.check_invariants();
        let (reserved_bytes, port_bytes) = (self.reserved_reply_bytes, site.reserved_reply_bytes.load(Relaxed));
        assert!(reserved_bytes <= port_bytes, "an answer reserves {reserved_bytes} bytes, and its port {port_bytes}");
        match &self.state {
            ExchangeState::Idle => panic!("a client waits for an idle exchange"),
            ExchangeState::Asking { .. } | ExchangeState::Answered(..) => {}
            ExchangeState::AwaitingMemory(..) | ExchangeState::Deferred { .. } => self.check_asks_nothing(),
            ExchangeState::Performing(_) => {
                self.check_asks_nothing();
                assert!(self.is_streaming, "an exchange holds back the first step of its handler");
            }
            ExchangeState::Calling(call) => {
                self.check_asks_nothing();
                call.check_invariants();
                assert_eq!(self.is_streaming, call.is_streaming(), "an exchange and its call differ in streaming");
                assert_eq!(self.has_watch, call.is_long_lived(), "an exchange and its call differ in their lifetime");
            }
        }
    }

    /// Panics if the request is still in progress, or holds a part of the port's memory.
    pub fn check_ended(&self) {
        assert!(matches!(self.state, ExchangeState::Idle), "a request is in progress after the end of its answer");
        assert_eq!(self.reserved_reply_bytes, 0, "an ended request reserves memory");
    }

    /// Panics if an earlier request has left anything that would affect the next request.
    pub fn check_unused(&self) {
        self.check_ended();
        self.check_asks_nothing();
        self.user.check_between_requests();
        assert_eq!((self.head_bytes, self.request_bytes), (0, 0), "an answered request keeps its head or its body");
        assert_eq!((self.has_watch, self.is_streaming), (false, false), "an answered request is a watch or a stream");
        assert_eq!(self.allowed_origin, None, "an origin could read the next answer");
    }

    fn check_asks_nothing(&self) {
        assert_eq!(self.reserved_reply_bytes, 0, "memory is reserved without a request to the node");
        assert_eq!(self.expected_reply_bytes, 0, "an answer is expected without a request to the node");
        assert!(self.read.is_none(), "the copy of an answered read is kept");
    }
}
