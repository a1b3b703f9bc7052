//! Runs one *call*, which is one invocation of a method of etcd. Each method has a *handler*, which works in steps and
//! never blocks. The call starts the handler, sends the handler's requests to the node, and resumes the handler after
//! each wait. The call also repeats requests after transient errors, and enforces the client's deadline.
//!
//! A call runs on an event loop of the HTTP port. [`CallHost`] states how that loop drives the call. About twice a
//! second, the loop lets the call check its timeouts. This check is a *sweep*.
//!
//! | state | event | next state |
//! |---|---|---|
//! | new | the request arrives; a method with a stream of requests starts at once | as the handler's step says |
//! | waiting | the awaited event | as the handler's step says |
//! | new, waiting | the first request is a write of Go's client, and the node lacks a quorum | holding |
//! | holding | the node has a quorum again, or the time for retries is over | asking |
//! | holding, asking | this member is cut off, and the call has had no effect (see `redirection`) | ended |
//! | asking | the node has answered all requests | as the handler's step says |
//! | asking | a keep-alive is blocked, and later ones overtake it (see `pending::overtaking`) | asking |
//! | asking | an answer is a transient error (see `retrying`) | backing off |
//! | asking | the node has admitted a request, and does not answer in time | ended |
//! | asking | the node is about to stop while Lock or Campaign waits (see `lock_queue`) | asking, with the clean-up |
//! | backing off | the pause ends | asking, with the failed requests |
//! | any | [`Call::fail`], [`Call::cancel`], or the client's deadline | ended |
//! | ended | [`Call::run`] returns the status | closed |
//!
//! Under load, a request waits until the event loop's *scheduler* admits it. If a gRPC call is canceled or passes its
//! deadline, the call withdraws these waiting requests.

mod deadline;
mod lock_queue;
mod retrying;

use bytes::{Bytes, BytesMut};
use raftkv_api::ErrorCode;
use raftkv_api::access::limits::SECRET_BYTES_MAX;
use raftkv_api::access::{Caller, Secret};
use raftkv_base::{Moment, lowered};

use self::deadline::ClientDeadline;
use crate::access::explain_refusal;
use crate::host::CallHost;
use crate::inbox::MessageQueue;
use crate::list_memory::ListMemory;
use crate::methods::{self, CallShape, Method};
use crate::pending::{KeepAliveBatch, PendingRequests, Resumption, SentRequest};
use crate::redirection::{self, should_redirect};
use crate::returning_calls::Fingerprint;
use crate::snapshot;
use crate::status::CallError;
use crate::step::{CallIo, Context, HandlerStep, ReplyResult, StepResult, Then, WakeOn};

/// A handler may yield to other calls. It then resumes only when its unsent output is below this size.
pub(crate) const OUTPUT_BYTES_TARGET: usize = 128 * 1024;
/// [`Call::run`] takes at most this many steps before it returns.
const RUN_STEPS_MAX: usize = 8;

/// The transport of a call. The JSON gateway differs from gRPC in some details, to stay compatible with raftkv's
/// released versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Grpc,
    Gateway,
}

/// The library that makes a call. Libraries differ in the errors after which they repeat a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientLibrary {
    /// etcd's own client, which sends the metadata `client-api-version`.
    Go,
    #[default]
    Other,
}

#[derive(Clone, Copy, Debug)]
pub struct CallOptions {
    pub dialect: Dialect,
    /// The client has sent the metadata `hasleader`. It wants an error instead of a wait if this node has no leader.
    pub requires_leader: bool,
    pub library: ClientLibrary,
}

/// The result of [`Call::run`].
#[derive(Debug, PartialEq, Eq)]
pub enum CallProgress {
    /// The call continues when [`Call::is_ready`] is true, which may be at once.
    Waits,
    /// The call waits for [`Call::on_pause_end`].
    Pauses,
    /// The call has ended with this status. Its output may still hold messages.
    Ended(Result<(), CallError>),
}

/// One invocation of a method. [`CallHost`] states the order in which to call these functions.
pub struct Call {
    method: Method,
    state: CallState,
    io: CallIo,
    /// The memory of the client's messages. It covers the messages in the inbox, and the last message that the handler
    /// has taken.
    input_bytes: usize,
    deadline: ClientDeadline,
    /// The handler has not got the answer to any request yet. So no earlier step of the call has written.
    is_at_first_request: bool,
    /// See [`Call::on_drain`].
    is_draining: bool,
}

enum CallState {
    New,
    Waiting {
        until: WakeOn,
        /// The pause has ended, or the awaited sweep has happened.
        is_due: bool,
        next: Then<()>,
    },
    /// The node has never got these requests.
    Holding {
        pending: PendingRequests,
        /// The pause has ended.
        is_due: bool,
    },
    Asking(PendingRequests),
    BackingOff {
        pending: PendingRequests,
        /// The pause has ended.
        is_due: bool,
    },
    Ended(Result<(), CallError>),
    Closed,
}

impl Call {
    /// `token` comes from [`Call::token_in`].
    #[inline]
    pub fn new(method: Method, options: CallOptions, token: Option<Secret>) -> Call {
        Call {
            method,
            state: CallState::New,
            io: CallIo {
                options,
                token: token.filter(|token| !token.expose().is_empty()),
                identity: None,
                inbox: MessageQueue::default(),
                has_input_ended: false,
                out: BytesMut::new(),
                gathered_bytes: 0,
                list: ListMemory::default(),
                clean_up: None,
                fingerprint: Fingerprint::default(),
                handler_redirects: false,
                collected_bytes: 0,
                has_reservation: false,
            },
            input_bytes: 0,
            deadline: ClientDeadline::default(),
            is_at_first_request: true,
            is_draining: false,
        }
    }

    /// Sets the client's deadline, on the node's clock. After the deadline, the call sends no further request, and ends
    /// by the next sweep.
    pub fn set_deadline(&mut self, at: Moment) {
        self.deadline = ClientDeadline::new(at);
    }

    #[inline]
    pub fn method(&self) -> Method {
        self.method
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.state, CallState::Ended(_) | CallState::Closed)
    }

    /// Extracts the token from a value of the metadata `token` or `authorization`.
    pub fn token_in(value: &[u8]) -> Secret {
        let token = value.trim_prefix(b"Bearer ");
        Secret::new(&token[..token.len().min(SECRET_BYTES_MAX)])
    }

    /// Queues a message of the client. The transport has removed gRPC's length prefix.
    pub fn on_message(&mut self, message: Bytes) {
        if !self.has_ended() {
            self.input_bytes = self.unread_bytes() + message.len() + size_of::<Bytes>();
            self.io.inbox.push_back(message);
        }
    }

    pub fn on_input_end(&mut self) {
        self.io.has_input_ended = true;
    }

    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        if let CallState::Asking(pending) = &mut self.state {
            pending.on_reply(part, answer);
        }
    }

    pub fn on_pause_end(&mut self) {
        if let CallState::Holding { is_due, .. }
        | CallState::BackingOff { is_due, .. }
        | CallState::Waiting { until: WakeOn::Pause, is_due, .. } = &mut self.state
        {
            *is_due = true;
        }
    }

    /// Checks the call's timeouts. The call fails if its deadline has passed, if the node hangs, or if the client
    /// requires a leader and the node has lost it. A stream also ends if this member is cut off.
    pub fn on_sweep(&mut self, node: &mut dyn CallHost) {
        let now = node.now();
        if self.deadline.has_passed(node.clock_at_turn()) {
            let has_withdrawn = self.withdraw(node);
            // The put of a lock's key that the node has got must end first, so that the call can delete the key.
            if has_withdrawn || !self.is_joining_lock_queue() {
                return self.fail(node, self.deadline.status(self.method));
            }
        }
        if self.is_redirectable_stream() && should_redirect(node) {
            return self.fail(node, redirection::stream_status(self.io.options));
        }
        if let CallState::Asking(pending) = &mut self.state {
            pending.on_sweep(now, node);
            if self.io.options.dialect == Dialect::Grpc
                && let Err(error) = pending.note_blockage(now, node)
            {
                return self.fail(node, error);
            }
        }
        let has_lost_leader = self.io.options.requires_leader && node.has_lost_leader();
        match &mut self.state {
            CallState::Asking(pending) if pending.is_overdue(now) => {
                self.fail(node, CallError::from_code(ErrorCode::OutcomeUnknown, "the node has not answered; it hangs"));
            }
            CallState::New | CallState::Waiting { until: WakeOn::Input, .. } if has_lost_leader => {
                self.fail(node, CallError::from_code(ErrorCode::NoLeader, "this node knows no leader"));
            }
            CallState::Waiting { until: WakeOn::Sweep, is_due, .. } => *is_due = true,
            _ => {}
        }
    }

    /// Drops the requests that still wait for the scheduler. Returns true if the call had unanswered requests, and all
    /// of them were dropped. The call must end afterwards. A failed call may send a *clean-up* request, for example to
    /// delete a lock's key. The call sends that request only as it ends, so this function never drops it.
    fn withdraw(&mut self, node: &mut dyn CallHost) -> bool {
        let CallState::Asking(pending) = &self.state else { return false };
        // The gateway lets a request run after its client has left. The put of a lock's key is the exception: that key
        // would block the lock until its lease expires.
        let may_withdraw = self.io.options.dialect == Dialect::Grpc || self.is_joining_lock_queue();
        if !may_withdraw || pending.open_count() == 0 {
            return false;
        }
        let withdrawn = node.withdraw();
        if withdrawn < pending.open_count() {
            return false;
        }
        self.deadline.on_writes_without_effect(pending);
        true
    }

    /// Ends the call with `status`, unless it has already ended.
    pub fn fail(&mut self, node: &mut dyn CallHost, status: CallError) {
        if let CallState::Asking(pending) = &self.state
            && pending.has_waiting_poll()
        {
            node.end_wait();
        }
        if !self.has_ended() {
            self.end(Err(status), node);
        }
    }

    /// Ends the call of a client that has given up or has disconnected.
    pub fn cancel(mut self, node: &mut dyn CallHost) {
        self.withdraw(node);
        self.fail(node, CallError::unexpected());
    }

    /// The unsent responses, each with gRPC's length prefix.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.io.out
    }

    /// The length of [`Call::output`].
    #[inline]
    pub fn output_bytes(&self) -> usize {
        self.io.out.len()
    }

    /// The memory of the messages that the handler has not taken yet.
    pub fn unread_bytes(&self) -> usize {
        if self.io.inbox.is_empty() { 0 } else { self.input_bytes }
    }

    pub fn held_bytes(&self) -> usize {
        size_of::<Call>() + self.input_bytes + self.io.gathered_bytes + self.reply_bytes()
    }

    /// The part of [`Call::held_bytes`] for responses.
    #[inline]
    pub fn reply_bytes(&self) -> usize {
        self.io.collected_bytes + self.io.out.capacity()
    }

    /// Notes whether the host has reserved the memory for the whole response. The call then does not wait for memory.
    pub fn set_has_reservation(&mut self, has_reservation: bool) {
        self.io.has_reservation = has_reservation;
    }

    /// Whether [`Call::run`] would do something.
    pub fn is_ready(&self) -> bool {
        let has_message = !self.io.inbox.is_empty();
        match &self.state {
            CallState::New => has_message || self.io.has_input_ended || self.method.shape().has_input_stream(),
            CallState::Waiting { until: WakeOn::NextTurn, .. } => self.io.out.len() < lowered!(OUTPUT_BYTES_TARGET),
            CallState::Waiting { until: WakeOn::Input, .. } => has_message || self.io.has_input_ended,
            CallState::Waiting { until: WakeOn::Sweep, is_due, .. } => *is_due || has_message,
            CallState::Waiting { until: WakeOn::Pause, is_due, .. }
            | CallState::Holding { is_due, .. }
            | CallState::BackingOff { is_due, .. } => *is_due,
            CallState::Asking(pending) => {
                pending.open_count() == 0 || (pending.has_waiting_poll() && has_message) || pending.can_overtake()
            }
            CallState::Ended(_) => true,
            CallState::Closed => false,
        }
    }

    /// Advances the call until it has to wait, but by at most `RUN_STEPS_MAX` steps.
    pub fn run(&mut self, node: &mut dyn CallHost) -> CallProgress {
        for _ in 0..lowered!(RUN_STEPS_MAX) {
            if !self.is_ready() {
                break;
            }
            match std::mem::replace(&mut self.state, CallState::Closed) {
                CallState::New => self.begin(node),
                CallState::Waiting { next, .. } => self.resume(node, |cx| next((), cx)),
                CallState::Holding { pending, .. } => self.hold_or_send(pending, node),
                CallState::Asking(pending) if pending.open_count() == 0 => self.on_all_answers(pending, node),
                CallState::Asking(pending) if pending.has_waiting_poll() => self.interrupt_poll(pending, node),
                CallState::Asking(pending) => self.overtake(pending, node),
                CallState::BackingOff { pending, .. } => self.send(pending, node),
                CallState::Ended(status) => return CallProgress::Ended(status),
                CallState::Closed => break,
            }
            if let CallState::Waiting { until: WakeOn::NextTurn, .. } = self.state {
                break;
            }
        }
        match self.state {
            CallState::Holding { .. }
            | CallState::BackingOff { .. }
            | CallState::Waiting { until: WakeOn::Pause, .. } => CallProgress::Pauses,
            _ => CallProgress::Waits,
        }
    }

    fn begin(&mut self, node: &mut dyn CallHost) {
        if self.deadline.at().is_some() && self.deadline.has_passed(node.clock_at_turn()) {
            return self.end(Err(self.deadline.status(self.method)), node);
        }
        let method = self.method;
        self.resume(node, |cx| methods::begin(method, cx));
    }

    #[inline(always)]
    fn resume(&mut self, node: &mut dyn CallHost, next: impl FnOnce(&mut Context<'_>) -> StepResult) {
        let step = next(&mut Context { node, call: &mut self.io });
        self.io.list.close_if_unused();
        self.take_step(step, node);
    }

    /// Carries out the step that the handler has returned.
    fn take_step(&mut self, step: StepResult, node: &mut dyn CallHost) {
        let mut caller = self.io.caller();
        let (parts, then) = match step {
            Ok(HandlerStep::AskAsNode(request, then)) => {
                // An entry names no caller until the cluster has its first user.
                caller = if node.access_changes() == 0 { Caller::ANONYMOUS } else { Caller::NODE };
                (vec![SentRequest::new(request)], Resumption::One(then))
            }
            Ok(HandlerStep::Ask(request, _)) if self.must_leave_queue(&request) => {
                return self.take_step(self.leave_queue(), node);
            }
            Ok(HandlerStep::Ask(request, then)) => (vec![SentRequest::new(request)], Resumption::One(then)),
            Ok(HandlerStep::KeepAlive(requests)) => {
                let batch = Box::new(KeepAliveBatch::new(node.now()));
                (requests.into_iter().map(SentRequest::new).collect(), Resumption::KeepAlives(batch))
            }
            Ok(HandlerStep::Wait(until, next)) => {
                self.state = CallState::Waiting { until, is_due: false, next };
                return;
            }
            Ok(HandlerStep::Done) => return self.end(Ok(()), node),
            Err(status) => return self.end(Err(status), node),
        };
        let pending = PendingRequests::new(caller, parts, then, node.now());
        if self.io.options.library == ClientLibrary::Go && node.lacks_quorum() {
            return self.hold_or_send(pending, node);
        }
        self.send(pending, node);
    }

    fn end(&mut self, status: Result<(), CallError>, node: &mut dyn CallHost) {
        let status = status.map_err(|status| {
            let status = self.send_clean_up(status, node);
            self.status_for_client(status, node)
        });
        self.state = CallState::Ended(status);
        self.io.inbox.clear();
        self.io.gathered_bytes = 0;
        self.io.list = ListMemory::default();
    }

    /// Rewords an error in the way that etcd's clients expect for this method.
    #[cold]
    fn status_for_client(&self, status: CallError, node: &dyn CallHost) -> CallError {
        let status = self.method.adapt_code(explain_refusal(status, &self.io, node));
        if self.method.shape() == CallShape::Watch {
            return redirection::make_resumable(status, self.io.options);
        }
        if self.works_without_leader() && status.lacks_leader() { snapshot::refusal(&status.cause) } else { status }
    }

    /// Whether the handler has a fallback if no leader comes. Only the method Snapshot has a fallback: it sends the
    /// node's own state.
    fn works_without_leader(&self) -> bool {
        self.method.is_snapshot() && !self.io.options.requires_leader
    }

    /// Sends the requests that have no answer yet, unless the client's deadline has passed.
    fn send(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        let now = node.now();
        if self.deadline.has_passed(node.clock_at_turn()) {
            return self.end(Err(self.deadline.status(self.method)), node);
        }
        self.deadline.on_writes_sent(|| pending.unanswered_writes());
        let drop_at = self.deadline.at().filter(|_| self.io.options.dialect == Dialect::Grpc);
        pending.send(now, drop_at, node);
        self.state = CallState::Asking(pending);
    }

    /// Ends the wait of the handler's *poll*, which is a request that waits for keys to change. The client has sent a
    /// message, and the handler must resume to read it.
    fn interrupt_poll(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        pending.end_wait(node);
        self.state = CallState::Asking(pending);
    }

    /// Serves the other keep-alives of a stream while one of them is blocked.
    #[cold]
    fn overtake(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        match pending.overtake(&mut Context { node, call: &mut self.io }) {
            Ok(added) => {
                self.deadline.on_writes_sent(|| added);
                self.state = CallState::Asking(pending);
            }
            Err(status) => self.end(Err(status), node),
        }
    }

    fn on_all_answers(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        if pending.has_error() { self.on_errors(pending, node) } else { self.pass_answers_to_handler(pending, node) }
    }

    #[inline]
    fn pass_answers_to_handler(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        self.is_at_first_request = false;
        self.resume(node, |cx| pending.resume_handler(cx));
    }
}
