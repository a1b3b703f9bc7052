//! Runs the steps of one call.
//!
//! | state | event | next state |
//! |---|---|---|
//! | new | the request; a stream of requests begins at once | any, as the handler decides |
//! | waiting | what it waits for | any, as the handler decides |
//! | asking | all answers | the same; backing off, after a transient error (see `retries`) |
//! | asking | no answer in time, counted from the end of the wait for the scheduler | ended |
//! | backing off | the end of a pause | asking, with the same requests |
//! | any | [`Call::cancel`], or the client's deadline | ended |
//!
//! A call of gRPC that is canceled, or past its deadline, withdraws the requests that still wait for the scheduler.

use bytes::{Bytes, BytesMut};
use raftkv_api::access::limits::SECRET_BYTES_MAX;
use raftkv_api::access::{Caller, Secret};
use raftkv_api::{ErrorCode, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::CLEAN_UP_PART;

use crate::host::CallHost;
use crate::methods::{self, CallShape, Method};
use crate::retries::{is_transient, retry_time};
use crate::snapshot;
use crate::status::{CallError, Code};
use crate::step::{Answer, CallIo, Context, HandlerStep, StepResult, Then, WakeOn};

/// A handler goes on only while the output holds less.
pub(crate) const OUTPUT_BYTES_TARGET: usize = 128 * 1024;
/// Most steps of a call in one run.
const RUN_STEPS_MAX: usize = 8;

/// The gateway keeps some behaviour of its released versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Grpc,
    Gateway,
}

#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    pub dialect: Dialect,
    /// The client has sent the metadata `hasleader`.
    pub requires_leader: bool,
}

/// The transport's duty after [`Call::run`].
#[derive(Debug, PartialEq, Eq)]
pub enum CallProgress {
    /// The transport runs the call again when [`Call::is_ready`] says so, and calls [`Call::on_sweep`] about twice a second.
    Waits,
    /// Like `Waits`, and the transport also calls [`Call::on_pause_end`] after about 10 ms.
    Pauses,
    /// The transport sends the rest of the output, and then this status.
    Ended(Result<(), CallError>),
}

pub struct Call {
    method: Method,
    state: CallState,
    exchange: CallIo,
    /// The memory of the client's messages in the inbox, and of the last one that the handler has taken.
    input_bytes: usize,
    deadline: Option<ClientDeadline>,
}

struct ClientDeadline {
    at: Moment,
    /// The writes that the call has sent, without those that have certainly had no effect.
    possible_writes: u32,
}

enum CallState {
    New,
    Waiting {
        until: WakeOn,
        is_due: bool,
        next: Then<()>,
    },
    Asking(PendingRequests),
    BackingOff {
        pending: PendingRequests,
        is_due: bool,
    },
    /// `None` after the transport has taken the status.
    Ended(Option<Result<(), CallError>>),
}

/// The requests of one step.
struct PendingRequests {
    caller: Caller,
    parts: Vec<SentRequest>,
    open: usize,
    then: Resumption,
    since: Moment,
    deadline: Moment,
    /// The only request is a poll that still waits.
    is_waiting: bool,
    /// A request may have waited for the scheduler since the last sweep.
    was_queued: bool,
}

impl PendingRequests {
    fn unanswered_writes(&self) -> u32 {
        self.parts.iter().map(|sent| u32::from(sent.answer.is_none() && sent.request.is_write())).sum()
    }
}

struct SentRequest {
    request: Request,
    answer: Option<Answer>,
}

enum Resumption {
    One(Then<Answer>),
    All(Then<Vec<Answer>>),
}

impl Call {
    /// `token` comes from [`Call::token_in`].
    #[inline]
    pub fn new(method: Method, options: CallOptions, token: Option<Secret>) -> Call {
        let (inbox, out, if_canceled) = Default::default();
        Call {
            method,
            state: CallState::New,
            exchange: CallIo {
                options,
                token: token.filter(|token| !token.expose().is_empty()),
                identity: None,
                inbox,
                input_ended: false,
                out,
                gathered_bytes: 0,
                if_canceled,
            },
            input_bytes: 0,
            deadline: None,
        }
    }

    /// From this time of the node's clock on, the call sends no request to the node. It ends at the next sweep, at the latest.
    pub fn set_deadline(&mut self, at: Moment) {
        self.deadline = Some(ClientDeadline { at, possible_writes: 0 });
    }

    #[inline]
    pub fn method(&self) -> Method {
        self.method
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.state, CallState::Ended(_))
    }

    /// The token in a value of the metadata `token` or `authorization`.
    pub fn token_in(value: &[u8]) -> Secret {
        let token = value.strip_prefix(b"Bearer ").unwrap_or(value);
        Secret::new(&token[..token.len().min(SECRET_BYTES_MAX)])
    }

    /// Takes a message without its prefix.
    pub fn on_message(&mut self, message: Bytes) {
        if !self.has_ended() {
            self.input_bytes = self.unread_bytes() + message.len() + size_of::<Bytes>();
            self.exchange.inbox.push_back(message);
        }
    }

    pub fn on_input_end(&mut self) {
        self.exchange.input_ended = true;
    }

    pub fn on_answer(&mut self, part: u16, answer: Answer) {
        if let CallState::Asking(pending) = &mut self.state
            && let Some(SentRequest { answer: place @ None, .. }) = pending.parts.get_mut(usize::from(part))
        {
            *place = Some(answer);
            pending.open -= 1;
        }
    }

    pub fn on_pause_end(&mut self) {
        if let CallState::BackingOff { is_due, .. } | CallState::Waiting { until: WakeOn::Pause, is_due, .. } =
            &mut self.state
        {
            *is_due = true;
        }
    }

    /// Ends the call after its deadline, or if the node hangs, or lacks the leader that the client requires.
    pub fn on_sweep(&mut self, node: &mut dyn CallHost) {
        let now = node.now();
        if self.is_expired(node.clock_at_turn()) && (self.withdraw(node) || !self.is_joining_queue()) {
            return self.fail(node, self.deadline_status());
        }
        if let CallState::Asking(pending) = &mut self.state
            && pending.was_queued
        {
            pending.deadline = pending.deadline.max(now + node.answers_within());
            pending.was_queued = node.is_queued();
            if pending.was_queued {
                // The wait for admission must not use up the time for retries.
                pending.since = now;
            }
        }
        let has_lost_leader = self.exchange.options.requires_leader && node.has_lost_leader();
        match &mut self.state {
            CallState::Asking(pending) if pending.open > 0 && now >= pending.deadline => {
                self.fail(node, CallError::of(ErrorCode::OutcomeUnknown, "the node has not answered; it hangs"));
            }
            CallState::New | CallState::Waiting { until: WakeOn::Input, .. } if has_lost_leader => {
                self.fail(node, CallError::of(ErrorCode::NoLeader, "this node knows no leader"));
            }
            CallState::Waiting { until: WakeOn::Sweep, is_due, .. } => *is_due = true,
            _ => {}
        }
    }

    fn is_expired(&self, now: Moment) -> bool {
        self.deadline.as_ref().is_some_and(|deadline| deadline.at <= now)
    }

    /// The status of a call whose deadline has passed. The deadline may be that of a proxy, so the client may still listen.
    #[cold]
    fn deadline_status(&self) -> CallError {
        let may_have_written = self.deadline.as_ref().is_some_and(|deadline| deadline.possible_writes > 0);
        // The only writes of a stream are keep-alives, which a client may repeat.
        if may_have_written && !self.method.shape().has_output_stream() {
            CallError::of(ErrorCode::OutcomeUnknown, "the call has reached its grpc-timeout")
        } else {
            CallError::new(Code::DeadlineExceeded, "context deadline exceeded")
        }
    }

    /// Drops the requests that wait for the scheduler, and returns whether no other request is open. The call must end afterwards.
    /// A call sends its clean-up request only at its end, so that request is never dropped.
    fn withdraw(&mut self, node: &mut dyn CallHost) -> bool {
        let CallState::Asking(pending) = &self.state else { return false };
        // The key of a contender that has left would block the lock until its lease ends.
        let may_withdraw = self.exchange.options.dialect == Dialect::Grpc || self.is_joining_queue();
        if !may_withdraw || pending.open == 0 || node.withdraw() < pending.open {
            return false;
        }
        if let Some(deadline) = &mut self.deadline {
            deadline.possible_writes -= pending.unanswered_writes();
        }
        true
    }

    /// A waiter for a lock can withdraw its key only after the answer to its put.
    fn is_joining_queue(&self) -> bool {
        self.method.shape() == CallShape::Queued
            && self.exchange.if_canceled.is_none()
            && matches!(self.state, CallState::Asking(_))
    }

    /// Ends the call with `status`, unless it has ended.
    pub fn fail(&mut self, node: &mut dyn CallHost, status: CallError) {
        if let CallState::Asking(PendingRequests { is_waiting: true, .. }) = self.state {
            node.end_wait();
        }
        if !self.has_ended() {
            self.end(Err(status), node);
        }
    }

    /// The client has given up, or is gone.
    pub fn cancel(mut self, node: &mut dyn CallHost) {
        self.withdraw(node);
        self.fail(node, CallError::unexpected());
    }

    /// Encoded messages with their prefixes. The transport removes the bytes that it has sent.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.exchange.out
    }

    /// The memory of the messages that the handler has not taken yet.
    pub fn unread_bytes(&self) -> usize {
        if self.exchange.inbox.is_empty() { 0 } else { self.input_bytes }
    }

    pub fn held_bytes(&self) -> usize {
        size_of::<Call>() + self.input_bytes + self.exchange.gathered_bytes + self.exchange.out.capacity()
    }

    /// Whether [`Call::run`] would do something.
    pub fn is_ready(&self) -> bool {
        let has_message = !self.exchange.inbox.is_empty();
        match &self.state {
            CallState::New => has_message || self.exchange.input_ended || self.method.shape().has_input_stream(),
            CallState::Waiting { until: WakeOn::Turn, .. } => self.exchange.out.len() < OUTPUT_BYTES_TARGET,
            CallState::Waiting { until: WakeOn::Input, .. } => has_message || self.exchange.input_ended,
            CallState::Waiting { until: WakeOn::Sweep, is_due, .. } => *is_due || has_message,
            CallState::Waiting { until: WakeOn::Pause, is_due, .. } | CallState::BackingOff { is_due, .. } => *is_due,
            CallState::Asking(pending) => pending.open == 0 || (pending.is_waiting && has_message),
            CallState::Ended(status) => status.is_some(),
        }
    }

    /// Does a bounded amount of work.
    pub fn run(&mut self, node: &mut dyn CallHost) -> CallProgress {
        for _ in 0..RUN_STEPS_MAX {
            if !self.is_ready() {
                break;
            }
            match std::mem::replace(&mut self.state, CallState::Ended(None)) {
                CallState::New => self.begin(node),
                CallState::Waiting { next, .. } => self.resume(node, |cx| next((), cx)),
                CallState::Asking(pending) => self.on_pending(pending, node),
                CallState::BackingOff { pending, .. } => self.send(pending, node),
                CallState::Ended(status) => return CallProgress::Ended(status.expect("an ended call is ready once")),
            }
            if let CallState::Waiting { until: WakeOn::Turn, .. } = self.state {
                break;
            }
        }
        match self.state {
            CallState::BackingOff { .. } | CallState::Waiting { until: WakeOn::Pause, .. } => CallProgress::Pauses,
            _ => CallProgress::Waits,
        }
    }

    fn begin(&mut self, node: &mut dyn CallHost) {
        if self.deadline.is_some() && self.is_expired(node.clock_at_turn()) {
            return self.end(Err(self.deadline_status()), node);
        }
        let method = self.method;
        self.resume(node, |cx| methods::begin(method, cx));
    }

    #[inline(always)]
    fn resume(&mut self, node: &mut dyn CallHost, next: impl FnOnce(&mut Context<'_>) -> StepResult) {
        let flow = next(&mut Context { node, call: &mut self.exchange });
        self.take_step(flow, node);
    }

    fn take_step(&mut self, flow: StepResult, node: &mut dyn CallHost) {
        let sent = |request| SentRequest { request, answer: None };
        let mut caller = self.exchange.caller();
        let (parts, then) = match flow {
            Ok(HandlerStep::AskAsNode(request, then)) => {
                // A cluster without users may have members that know no callers.
                caller = if node.access_changes() == 0 { Caller::ANONYMOUS } else { Caller::NODE };
                (vec![sent(request)], Resumption::One(then))
            }
            Ok(HandlerStep::Ask(request, then)) => (vec![sent(request)], Resumption::One(then)),
            Ok(HandlerStep::AskAll(requests, then)) => {
                (requests.into_iter().map(sent).collect(), Resumption::All(then))
            }
            Ok(HandlerStep::Wait(until, next)) => {
                self.state = CallState::Waiting { until, is_due: false, next };
                return;
            }
            Ok(HandlerStep::Done) => return self.end(Ok(()), node),
            Err(status) => return self.end(Err(status), node),
        };
        let now = node.now();
        let pending = PendingRequests {
            caller,
            parts,
            open: 0,
            then,
            since: now,
            deadline: now,
            is_waiting: false,
            was_queued: false,
        };
        self.send(pending, node);
    }

    fn end(&mut self, mut status: Result<(), CallError>, node: &mut dyn CallHost) {
        if let Some(request) = self.exchange.if_canceled.take().filter(|_| status.is_err()) {
            node.ask(CLEAN_UP_PART, self.exchange.caller(), *request, None);
            // The withdrawal may fail too. A repeated call without a lease would then wait behind its own first key.
            status = status.map_err(|status| if status.invites_retry() { status.after_write() } else { status });
        }
        self.state = CallState::Ended(Some(status.map_err(|status| self.report(status, node))));
        self.exchange.inbox.clear();
        self.exchange.gathered_bytes = 0;
    }

    /// The error in the form that the client gets.
    #[cold]
    fn report(&self, status: CallError, node: &dyn CallHost) -> CallError {
        let status = self.method.report(crate::access::explain_refusal(status, &self.exchange, node));
        if self.works_without_leader() && status.lacks_leader() { snapshot::refusal(&status.cause) } else { status }
    }

    /// Whether the handler goes on after the wait for a leader has failed.
    fn works_without_leader(&self) -> bool {
        self.method.is_snapshot() && !self.exchange.options.requires_leader
    }

    /// A call that works without a leader keeps half of its client's time for that work.
    fn has_time_to_retry(&self, since: Moment, node: &dyn CallHost) -> bool {
        let waited = node.now().since(since);
        let deadline = self.deadline.as_ref().filter(|_| self.works_without_leader());
        waited < retry_time(node) && deadline.is_none_or(|deadline| waited < deadline.at.since(node.clock_at_turn()))
    }

    /// Asks the requests that have no answer.
    fn send(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        let now = node.now();
        if self.is_expired(node.clock_at_turn()) {
            return self.end(Err(self.deadline_status()), node);
        }
        let mut drop_at = None;
        if let Some(deadline) = &mut self.deadline {
            deadline.possible_writes = deadline.possible_writes.saturating_add(pending.unanswered_writes());
            drop_at = (self.exchange.options.dialect == Dialect::Grpc).then_some(deadline.at);
        }
        let wait = pending.parts.first().and_then(|first| first.request.describe().wait());
        for (part, sent) in (0..).zip(&mut pending.parts).filter(|(_, sent)| sent.answer.is_none()) {
            sent.answer = node.ask(part, pending.caller, sent.request.clone(), drop_at);
            pending.open += usize::from(sent.answer.is_none());
        }
        pending.is_waiting = wait.is_some();
        pending.was_queued = pending.open > 0 && node.is_queued();
        pending.deadline = now + node.answers_within() + wait.unwrap_or_default();
        self.state = CallState::Asking(pending);
    }

    fn on_pending(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        if pending.open > 0 {
            node.end_wait();
            self.state = CallState::Asking(PendingRequests { is_waiting: false, ..pending });
            return;
        }
        let has_error = pending.parts.iter().any(|sent| matches!(sent.answer, Some(Err(_))));
        if has_error && self.reset_transient_errors(&mut pending, node) {
            return self.back_off(pending, node);
        }
        let mut answers = pending.parts.into_iter().filter_map(|sent| sent.answer);
        match pending.then {
            Resumption::One(then) => self.resume(node, |cx| then(answers.next().expect("it has one part"), cx)),
            Resumption::All(then) => self.resume(node, |cx| then(answers.collect(), cx)),
        }
    }

    /// The requests without an answer have had no effect, or are keep-alives.
    #[cold]
    fn back_off(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        if let Some(deadline) = &mut self.deadline {
            deadline.possible_writes -= pending.unanswered_writes();
        }
        if self.is_expired(node.sample_clock()) {
            return self.end(Err(self.deadline_status()), node);
        }
        self.state = CallState::BackingOff { pending, is_due: false };
    }

    /// Returns whether a request has lost its answer, and must be sent again.
    #[cold]
    fn reset_transient_errors(&self, pending: &mut PendingRequests, node: &dyn CallHost) -> bool {
        let options = self.exchange.options;
        let may_retry = self.has_time_to_retry(pending.since, node);
        // The scheduler may have seen the deadline pass after the start of this turn.
        let was_dropped = |code| {
            code == ErrorCode::Timeout && options.dialect == Dialect::Grpc && self.is_expired(node.sample_clock())
        };
        let must_repeat = |code, request: &Request| {
            was_dropped(code) || (may_retry && is_transient(code, request, self.method.shape(), options, node))
        };
        let mut needs_retry = false;
        for SentRequest { request, answer } in &mut pending.parts {
            if let Some(Err(error)) = answer
                && must_repeat(error.code, request)
                && request.describe().wait().is_none()
            {
                *answer = None;
                needs_retry = true;
            }
        }
        needs_retry
    }
}
