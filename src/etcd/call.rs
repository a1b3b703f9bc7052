//! Runs the steps of one call.
//!
//! | state | event | next state |
//! |---|---|---|
//! | waiting | what it waits for | any, as the handler decides |
//! | asking | all answers | the same; backing off, if the node has done nothing for a transient reason |
//! | asking | no answer in time | ended |
//! | backing off | the end of a pause | asking, with the same requests |
//! | any | [`Call::cancel`], or the client's deadline | ended |
//!
//! etcd's clients repeat no write, and nothing after `too many requests`. So a call of gRPC retries during an election and during
//! an overload, unless its client asks for a leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_api::access::limits::SECRET_BYTES_MAX;
use raftkv_api::access::{AccessMode, Caller, Identity, Secret};
use raftkv_api::{CapacityLimit, Error, ErrorCode, Request};
use raftkv_base::limits::ELECTION_TAKES_MAX;
use raftkv_base::{Members, Moment, NodeId, Revision};
use raftkv_kv::View;
use raftkv_shared::watch_index::WatchIndex;

use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::ResponseHeader;
use crate::methods::{self, CallShape, Method};
use crate::status::{CallError, Code};
use crate::step::{Answer, CallIo, Context, HandlerStep, StepResult, Then, WakeOn};

/// A handler goes on only while the output holds less.
pub(crate) const OUTPUT_BYTES_TARGET: usize = 128 * 1024;
/// How long a call repeats a request that the node has refused for a transient reason. etcd waits about as long.
const RETRY_TIME_MAX: Duration = Duration::from_secs(5);
/// Most steps of a call in one run.
const RUN_STEPS_MAX: usize = 8;

/// The node, as one call sees it.
pub trait CallHost {
    fn now(&self) -> Moment;
    /// The time of day.
    fn unix_ms(&self) -> u64;
    /// A client reads a range that begins with `key`.
    fn note_read(&self, key: &[u8]);
    /// A header without a revision.
    fn header(&self) -> ResponseHeader;
    fn members(&self) -> Arc<Members>;
    /// The URL of a member's HTTP port, from its last handshake. Empty: it has no such port.
    fn url_of(&self, member: NodeId) -> Option<String>;
    fn leaderless_since(&self) -> Option<Moment>;
    /// The node answers each request within this time, unless it hangs.
    fn answers_within(&self) -> Duration;
    /// The highest noted revision, or 0. It includes each write that this port has acknowledged.
    fn known_revision(&self) -> Revision;
    fn note_revision(&self, revision: Revision);
    /// Whether the port has memory for further large answers.
    fn has_memory(&self) -> bool;
    /// Whether writes get `no_space`.
    fn is_full(&self) -> bool;
    /// Whether the node's state differs from the majority's.
    fn is_diverged(&self) -> bool;
    /// Whether the cluster has removed this node. Its state then falls behind for ever.
    fn is_removed(&self) -> bool;
    fn count_refusal(&self, limit: CapacityLimit);
    /// Calls `read` with the node's own state, unless that is incomplete, wrong or within a long command. Fails if the rules of that
    /// state refuse `needs`.
    fn read(&self, caller: Caller, needs: &ReadNeeds, read: &mut dyn FnMut(View<'_>)) -> Result<(), Error>;
    /// The revision of the state in [`CallHost::read`].
    fn sound_revision(&self) -> Option<Revision>;
    /// Returns the answer if it is there at once. Otherwise [`Call::on_answer`] gets it, with the same `part`.
    fn ask(&mut self, part: u16, caller: Caller, request: Request) -> Option<Answer>;
    /// Makes the node answer the waiting poll of this call now.
    fn end_wait(&mut self);
    fn watch_index(&self) -> WatchIndex;

    /// The number of changes of users and roles that this node has applied. The methods below use the same rules, which may lag.
    fn access_changes(&self) -> u64;
    fn access_mode(&self) -> AccessMode;
    /// Authentication is off, and no user has a home.
    fn ignores_logins(&self) -> bool;
    /// `None`: the token is unknown or has ended, or the node ignores logins.
    fn user_of_token(&mut self, token: &Secret) -> Option<Arc<Identity>>;
    /// The user of the connection's certificate.
    fn certified_user(&mut self) -> Option<Arc<Identity>>;
    /// Succeeds if this node has each change of the users that was acknowledged before the read with this `answer`.
    fn check_users_confirmed(&self, answer: Answer) -> Result<(), Error>;
    /// The error for a call without a user, if this node may only lack the user of the connection's certificate.
    fn doubt_about_certificate(&self) -> Option<Error>;
    /// `None`: the cluster has no signing key yet.
    fn sign_login(&self, caller: Caller) -> Option<String>;
    fn enforce(&self, caller: Caller, needs: &ReadNeeds) -> Result<(), Error>;
    /// Whether the caller has the rights, and consensus need not count or report the read.
    fn may_bypass_consensus(&self, caller: Caller, needs: &ReadNeeds) -> bool;
}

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
    /// The call has sent a write to the node.
    may_have_written: bool,
}

enum CallState {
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
    pub fn new(method: Method, options: CallOptions) -> Call {
        let next: Then<()> = Box::new(move |(), cx| methods::begin(method, cx));
        let (inbox, out, if_canceled) = Default::default();
        let until = if method.shape().has_input_stream() { WakeOn::Turn } else { WakeOn::Input };
        Call {
            method,
            state: CallState::Waiting { until, is_due: false, next },
            exchange: CallIo {
                options,
                token: None,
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

    /// From this time on, the call sends no request to the node. It ends at the next sweep, at the latest.
    pub fn set_deadline(&mut self, at: Moment) {
        self.deadline = Some(ClientDeadline { at, may_have_written: false });
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.state, CallState::Ended(_))
    }

    /// Takes the value of the metadata `token` or `authorization`.
    pub fn set_token(&mut self, value: &[u8]) {
        let token = value.strip_prefix(b"Bearer ").unwrap_or(value);
        self.exchange.token = (!token.is_empty()).then(|| Secret::new(&token[..token.len().min(SECRET_BYTES_MAX)]));
    }

    /// A call that has failed before its handler.
    pub fn refused(status: CallError, options: CallOptions) -> Call {
        Call { state: CallState::Ended(Some(Err(status))), ..Call::new(Method::PUT, options) }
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
        if let Some(status) = self.expiry(now).filter(|_| !self.is_joining_queue()) {
            return self.fail(node, status);
        }
        let has_lost_leader = self.exchange.options.requires_leader
            && node.leaderless_since().is_some_and(|since| now.since(since) >= ELECTION_TAKES_MAX);
        match &mut self.state {
            CallState::Asking(pending) if pending.open > 0 && now >= pending.deadline => {
                self.fail(node, CallError::of(ErrorCode::OutcomeUnknown, "the node has not answered; it hangs"));
            }
            CallState::Waiting { until: WakeOn::Input, .. } if has_lost_leader => {
                self.fail(node, CallError::of(ErrorCode::NoLeader, "this node knows no leader"));
            }
            CallState::Waiting { until: WakeOn::Sweep, is_due, .. } => *is_due = true,
            _ => {}
        }
    }

    /// The status of a call whose deadline has passed. The deadline may be that of a proxy, so the client may still listen.
    fn expiry(&self, now: Moment) -> Option<CallError> {
        let deadline = self.deadline.as_ref().filter(|deadline| deadline.at <= now)?;
        // The only writes of a stream are keep-alives, which a client may repeat.
        Some(if deadline.may_have_written && !self.method.shape().has_output_stream() {
            CallError::of(ErrorCode::OutcomeUnknown, "the call has reached its grpc-timeout")
        } else {
            CallError::new(Code::DeadlineExceeded, "context deadline exceeded")
        })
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

    fn resume(&mut self, node: &mut dyn CallHost, next: impl FnOnce(&mut Context<'_>) -> StepResult) {
        let flow = next(&mut Context { node, call: &mut self.exchange });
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
        self.send(PendingRequests { caller, parts, open: 0, then, since: now, deadline: now, is_waiting: false }, node);
    }

    fn end(&mut self, mut status: Result<(), CallError>, node: &mut dyn CallHost) {
        if let Some(request) = self.exchange.if_canceled.take().filter(|_| status.is_err()) {
            node.ask(u16::MAX, self.exchange.caller(), request);
            // The withdrawal may fail too. A repeated call without a lease would then wait behind its own first key.
            status = status.map_err(|status| if status.invites_retry() { status.after_write() } else { status });
        }
        let report =
            |status: CallError| self.method.report(crate::access::explain_refusal(status, &self.exchange, node));
        self.state = CallState::Ended(Some(status.map_err(report)));
        self.exchange.inbox.clear();
        self.exchange.gathered_bytes = 0;
    }

    /// Asks the requests that have no answer.
    fn send(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        let now = node.now();
        if let Some(status) = self.expiry(now) {
            return self.end(Err(status), node);
        }
        if let Some(deadline) = &mut self.deadline {
            deadline.may_have_written |= pending.parts.iter().any(|sent| sent.request.is_write());
        }
        let wait = pending.parts.first().and_then(|first| first.request.describe().wait());
        for (part, sent) in (0..).zip(&mut pending.parts).filter(|(_, sent)| sent.answer.is_none()) {
            sent.answer = node.ask(part, pending.caller, sent.request.clone());
            pending.open += usize::from(sent.answer.is_none());
        }
        pending.is_waiting = wait.is_some();
        pending.deadline = now + node.answers_within() + wait.unwrap_or_default();
        self.state = CallState::Asking(pending);
    }

    fn on_pending(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        if pending.open > 0 {
            node.end_wait();
            self.state = CallState::Asking(PendingRequests { is_waiting: false, ..pending });
            return;
        }
        if self.reset_transient_errors(&mut pending, node.now()) {
            self.state = CallState::BackingOff { pending, is_due: false };
            return;
        }
        let mut answers = pending.parts.into_iter().filter_map(|sent| sent.answer);
        match pending.then {
            Resumption::One(then) => self.resume(node, |cx| then(answers.next().expect("it has one part"), cx)),
            Resumption::All(then) => self.resume(node, |cx| then(answers.collect(), cx)),
        }
    }

    /// Returns whether a request must be asked again. These errors say that the node has done nothing.
    fn reset_transient_errors(&self, pending: &mut PendingRequests, now: Moment) -> bool {
        let CallOptions { dialect, requires_leader } = self.exchange.options;
        let is_transient = |code| match code {
            ErrorCode::NoLeader | ErrorCode::NotLeader => !requires_leader,
            other => other == ErrorCode::Busy,
        };
        let mut needs_retry = false;
        for SentRequest { request, answer } in &mut pending.parts {
            if let Some(Err(error)) = answer
                && is_transient(error.code)
                && dialect == Dialect::Grpc
                && request.describe().wait().is_none()
                && now.since(pending.since) < RETRY_TIME_MAX
            {
                *answer = None;
                needs_retry = true;
            }
        }
        needs_retry
    }
}
