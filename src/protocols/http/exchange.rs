//! Takes one complete request to its answer, in any version of HTTP. The transport calls a step only when its output is empty.
//!
//! | state | event | next state |
//! |---|---|---|
//! | idle | a request | performing |
//! | performing | a step asks the node | asking |
//! | performing | a write's answer may be larger than the free buffers | awaiting room |
//! | awaiting room | room; or the deadline | asking; or performing, with `busy` |
//! | asking | the answer; or the deadline, which does not count the wait for the scheduler | answered |
//! | answered | memory for the answer's text, or the deadline | performing |
//! | performing | a request of the gateway | calling |
//! | performing, calling | the end of the answer | idle |

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raftkv_api::{Answer, CapacityLimit, Error, ErrorCode, Request};
use raftkv_base::Moment;
use raftkv_base::limits::COUNTED_AT_ONCE_BYTES;
use raftkv_interthread::events::result_cost_bytes;
use raftkv_net::CallTag;

use super::etcd_node::EtcdNode;
use super::gateway::GatewayCall;
use super::login::{HttpUser, after_login, challenge, check_certificate};
use super::origin::{allowed_origin, share_with};
use super::port::{PAUSE, SPARE_MEMORY_END_BYTES, SWEEP_INTERVAL, Site, has_memory};
use super::request::HttpRequest;
use super::response::{HttpError, HttpProgress, ResponseSink};
use super::routes::{ClientTrust, Continuation, Handled, HttpStep, is_watch, route};
use crate::limits::{HTTP_ANSWER_ROOM_BYTES, HTTP_BUFFERED_BYTES_MAX, HTTP_HEAD_BYTES_MAX};

/// A watch holds its prefix in both ends of its range, and in the node's index of polls.
const KEY_COPIES: usize = 3;

/// A large answer waits this long for memory. Then the loop may close the connections that hold it.
const MEMORY_AWAITED_MAX: Duration = Duration::from_secs(2);
/// An answer up to this size need not wait while large requests and answers take half of the memory.
const SMALL_ANSWER_BYTES_MAX: usize = 64 * 1024;

#[derive(Default)]
pub struct HttpExchange {
    state: ExchangeState,
    /// The deadline of the state.
    until: Moment,
    /// Numbers the requests to the node, so that a late answer is never taken for that of the next request.
    question: u16,
    /// The request has waited for the scheduler at the last step.
    was_queued: bool,
    is_streaming: bool,
    /// A watch takes its slot from its request on, so that a burst of watches can't pass their limit.
    has_watch: bool,
    /// The room for the answer to the write in progress.
    promised_bytes: usize,
    /// The body of the request. Its continuation may hold it.
    request_bytes: usize,
    /// The copies of the keys and the credentials in the head. In HTTP/2, one connection can keep thousands of them.
    head_bytes: usize,
    user: HttpUser,
    is_from_page: bool,
    /// The other site that may read the answer.
    allowed_origin: Option<Arc<str>>,
}

#[derive(Default)]
enum ExchangeState {
    #[default]
    Idle,
    Performing(Box<HttpStep>),
    AwaitingRoom(Box<Request>, Continuation),
    Asking {
        then: Continuation,
        if_lost: ErrorCode,
    },
    Answered(Box<Answer>, Continuation),
    Calling(Box<GatewayCall>),
}

impl HttpExchange {
    /// `user` comes from an earlier request of the same connection.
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

    /// Whether only the writes of other clients let the answer go on.
    pub fn waits_for_others(&self) -> bool {
        (self.is_streaming && self.has_watch) || matches!(&self.state, ExchangeState::Calling(call) if call.is_queued())
    }

    pub fn held_bytes(&self) -> usize {
        let of_call = if let ExchangeState::Calling(call) = &self.state { call.held_bytes() } else { 0 };
        self.head_bytes + self.request_bytes + self.promised_bytes + of_call
    }

    /// Routes a request, and takes its first step.
    pub fn begin(
        &mut self,
        request: Result<HttpRequest, HttpError>,
        out: &mut dyn ResponseSink,
        node: &mut EtcdNode<'_, '_>,
    ) -> HttpProgress {
        let context = &mut *node.context;
        let caller = if context.port.lacks_certificate { ClientTrust::Untrusted } else { ClientTrust::Trusted };
        let handled = request.and_then(|request| {
            self.request_bytes = request.body.len();
            self.head_bytes = KEY_COPIES * (request.path.len() + request.query.len())
                + request.header("authorization").map_or(0, str::len);
            self.has_watch = is_watch(&request);
            self.is_from_page = request.header("x-raftkv") == Some("page");
            self.allowed_origin = allowed_origin(&request, node.site).cloned();
            check_certificate(&request, &node.site.rules, context)?;
            let credentials = self.user.begin(&request, &node.site.rules, context);
            let handled = route(request, caller, &context.port, node.site);
            match credentials {
                Some(credentials) => {
                    context.has_seen_secret = true;
                    after_login(credentials, handled)
                }
                None => handled,
            }
        });
        self.perform(handled, out, node)
    }

    pub fn step(&mut self, out: &mut dyn ResponseSink, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        match take(&mut self.state) {
            ExchangeState::Performing(step) => self.perform(Ok(*step), out, node),
            ExchangeState::AwaitingRoom(request, then) => self.ask(*request, then, node),
            asking @ ExchangeState::Asking { .. } if self.was_queued => {
                self.until = node.context.port.running_time() + node.site.node_timeout;
                self.await_answer(asking, node)
            }
            ExchangeState::Asking { then, if_lost } if node.context.port.running_time() >= self.until => {
                self.take_answer(Err(Error::new(if_lost, "the node has not answered; it hangs, or is stopping")), then)
            }
            asking @ ExchangeState::Asking { .. } => self.wait_in(asking, self.until),
            ExchangeState::Answered(answer, then) => self.go_on(answer, then, out, node),
            ExchangeState::Calling(call) => self.run_call(call, out, node),
            ExchangeState::Idle => HttpProgress::Aborted,
        }
    }

    pub fn on_answer(&mut self, part: u16, answer: Answer) {
        self.state = match take(&mut self.state) {
            ExchangeState::Asking { then, .. } if part == self.question => {
                ExchangeState::Answered(Box::new(answer), then)
            }
            ExchangeState::Calling(mut call) => {
                call.on_answer(part, answer);
                ExchangeState::Calling(call)
            }
            other => other,
        };
    }

    /// The client has given up, or is gone.
    pub fn cancel(&mut self, node: &mut EtcdNode<'_, '_>) {
        self.release_promise(node.site);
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

    /// No event reports that a request leaves the scheduler, so the exchange looks again.
    fn await_answer(&mut self, asking: ExchangeState, node: &EtcdNode<'_, '_>) -> HttpProgress {
        self.was_queued = node.context.is_queued(node.call);
        self.wait_in(
            asking,
            if self.was_queued { node.context.port.running_time() + SWEEP_INTERVAL } else { self.until },
        )
    }

    fn take_answer(&mut self, answer: Answer, then: Continuation) -> HttpProgress {
        self.state = ExchangeState::Answered(Box::new(answer), then);
        HttpProgress::Works
    }

    fn forget_request(&mut self) {
        self.head_bytes = 0;
        self.request_bytes = 0;
        self.has_watch = false;
    }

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
                self.until = node.context.port.running_time() + node.site.node_timeout;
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

    /// The node can refuse the large answer of a read, but not that of a write. So a write first needs room for its answer,
    /// as values and as JSON.
    fn ask(&mut self, request: Request, then: Continuation, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        let EtcdNode { site, context, call, .. } = node;
        let now = context.port.running_time();
        let wanted_bytes = if request.is_write() { 2 * request.describe().answer_bytes_max() } else { 0 };
        // The waiting requests take memory too. Without a write in progress, they could wait for each other.
        let is_only = site.promised_bytes.load(Relaxed) == 0;
        let room_bytes = if is_only { HTTP_BUFFERED_BYTES_MAX } else { HTTP_ANSWER_ROOM_BYTES };
        if wanted_bytes > 0 && context.port.buffered_bytes + wanted_bytes > room_bytes {
            // The writes that hold the room may only be waiting for their turn.
            if !is_only && context.has_backlog() {
                self.until = now + site.node_timeout;
            }
            if now < self.until && (!is_only || self.request_bytes <= HTTP_HEAD_BYTES_MAX) {
                return self.wait_in(ExchangeState::AwaitingRoom(Box::new(request), then), now + PAUSE);
            }
            site.shared.refusals.count(CapacityLimit::Buffers);
            let why = "requests and unread answers take the memory of the HTTP port; try again";
            return self.take_answer(Err(Error::new(ErrorCode::Busy, why)), then);
        }
        self.promised_bytes = wanted_bytes;
        site.promised_bytes.fetch_add(wanted_bytes, Relaxed);
        self.until = now + site.node_timeout + request.describe().wait().unwrap_or_default();
        let if_lost = if request.is_write() { ErrorCode::OutcomeUnknown } else { ErrorCode::Timeout };
        self.question = self.question.wrapping_add(1);
        match context.ask(CallTag { call: *call, part: self.question }, self.user.caller(), request) {
            Some(answer) => self.take_answer(answer, then),
            None => self.await_answer(ExchangeState::Asking { then, if_lost }, node),
        }
    }

    /// An answer shares its values with the store, so it takes its memory only now. One put can wake all watchers.
    fn go_on(
        &mut self,
        mut answer: Box<Answer>,
        then: Continuation,
        out: &mut dyn ResponseSink,
        node: &mut EtcdNode<'_, '_>,
    ) -> HttpProgress {
        let port = &node.context.port;
        if self.promised_bytes == 0 && !has_memory(port) && !self.fits_spare_memory(&answer, node) {
            self.until = self.until.min(port.running_time() + MEMORY_AWAITED_MAX);
            if port.running_time() < self.until {
                return self.wait_in(ExchangeState::Answered(answer, then), port.running_time() + PAUSE);
            }
        }
        self.release_promise(node.site);
        self.user.on_answer(&mut answer);
        let handled = then(*answer, node.site);
        self.perform(handled, out, node)
    }

    fn fits_spare_memory(&self, answer: &Answer, node: &EtcdNode<'_, '_>) -> bool {
        let bytes = result_cost_bytes(answer);
        let used_bytes = node.context.port.buffered_bytes.saturating_sub(node.site.promised_bytes.load(Relaxed));
        bytes < COUNTED_AT_ONCE_BYTES
            || (bytes <= SMALL_ANSWER_BYTES_MAX && !self.has_watch && used_bytes < SPARE_MEMORY_END_BYTES)
    }

    fn release_promise(&mut self, site: &Site) {
        site.promised_bytes.fetch_sub(take(&mut self.promised_bytes), Relaxed);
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
