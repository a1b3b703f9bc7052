//! Each method of etcd has a *handler*. This file defines the steps that a handler returns, and the context in which it
//! runs. Handlers run on an event loop of the HTTP port.
//!
//! A handler must not block the loop. So it returns a [`HandlerStep`], which names an event and a *continuation*. The
//! continuation is the function that runs after that event, and it returns the next step. The call ends when a
//! continuation returns `Done` or an error.
//!
//! ```text
//! fn put(cx)                   ->  Ask(the write, on_put_result)    the loop serves other calls meanwhile
//! fn on_put_result(answer, cx) ->  Done                             after it has written the response
//! ```
//!
//! Throughout this crate, a parameter `then` is a continuation, and `cx` is the [`Context`].

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message;
pub use raftkv_api::ReplyResult;
use raftkv_api::access::{Caller, Home, Identity, Secret};
use raftkv_api::{Instruction, Outcome, Request, RoutineResult};
use raftkv_base::Revision;
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::call::{CallOptions, Dialect};
use crate::encoding::put_prefix;
use crate::host::CallHost;
use crate::inbox::MessageQueue;
use crate::list_memory::ListMemory;
use crate::messages::etcdserverpb::ResponseHeader;
use crate::returning_calls::Fingerprint;
use crate::state::await_applied;
use crate::status::{CallError, Code};

pub(crate) type StepResult = Result<HandlerStep, CallError>;
/// A boxed [`Continuation`].
pub(crate) type Then<T> = Box<dyn FnOnce(T, &mut Context<'_>) -> StepResult + Send>;

/// The rest of a handler, which runs when a `T` is available.
pub(crate) trait Continuation<T>: FnOnce(T, &mut Context<'_>) -> StepResult + Send + 'static {}

impl<T, F: FnOnce(T, &mut Context<'_>) -> StepResult + Send + 'static> Continuation<T> for F {}

pub(crate) enum HandlerStep {
    /// The call has succeeded.
    Done,
    /// Sends a request with the rights of the call's user, and waits for its answer. A poll is a request that waits for
    /// keys to change. A message from the client ends that wait early.
    Ask(Request, Then<ReplyResult>),
    /// Like `Ask`, but with the node's own rights. The answer may hold data that needs an access right. The handler
    /// must keep such data from the client.
    AskAsNode(Request, Then<ReplyResult>),
    /// Sends the keep-alives of a stream together, and responds to each of them. The stream then takes its next messages.
    KeepAlive(Vec<Request>),
    /// Waits for an event that needs no request.
    Wait(WakeOn, Then<()>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeOn {
    /// The loop has served other calls, and the client has read most of the output. Long work yields in this way.
    NextTurn,
    /// The client has sent a message, or has ended its input.
    Input,
    /// About 10 ms have passed.
    Pause,
    /// About half a second has passed, or the client has sent a message.
    Sweep,
}

/// The part of a call that its handler may use.
pub(crate) struct CallIo {
    pub options: CallOptions,
    /// The client's token. The call's first step takes the token, and sets `identity`.
    pub token: Option<Secret>,
    /// The call's user, or `None` for an anonymous client.
    pub identity: Option<Arc<Identity>>,
    pub inbox: MessageQueue,
    pub has_input_ended: bool,
    /// The unsent responses, each with gRPC's length prefix. The last one may be incomplete.
    pub out: BytesMut,
    /// The memory that the handler holds between its steps. It counts against the port's budget.
    pub gathered_bytes: usize,
    pub list: ListMemory,
    /// A request that the call sends if it fails or is canceled. For example, the request deletes the key of a lock.
    pub clean_up: Option<Box<Request>>,
    /// Identifies the client's first message. Only a call that begins without a leader computes it.
    pub fingerprint: Fingerprint,
    /// The handler itself ends its stream if this member is cut off. The call then passes it the errors of its requests,
    /// and does not repeat these requests.
    pub handler_redirects: bool,
    /// The memory for a response that the handler is still collecting.
    pub collected_bytes: usize,
    /// The host has reserved the memory for the whole response.
    pub has_reservation: bool,
}

impl CallIo {
    pub fn caller(&self) -> Caller {
        self.identity.as_ref().map_or(Caller::ANONYMOUS, |identity| identity.caller)
    }
}

/// The node and the call, as a handler sees them during one step.
pub(crate) struct Context<'a> {
    pub node: &'a mut dyn CallHost,
    pub call: &'a mut CallIo,
}

impl Context<'_> {
    pub fn is_gateway(&self) -> bool {
        self.call.options.dialect == Dialect::Gateway
    }

    /// Whether the cluster has ever had a user, as far as this node knows.
    pub fn has_users(&self) -> bool {
        self.node.access_changes() > 0
    }

    pub fn caller(&self) -> Caller {
        self.call.caller()
    }

    /// The key prefix of the call's user. It is empty for most users.
    pub fn home(&self) -> &Home {
        static NO_HOME: Home = Home(Bytes::new());
        self.call.identity.as_ref().map_or(&NO_HOME, |identity| &identity.home)
    }

    /// Fails if the call's user lacks a right in `needs`. The check uses the access rules that this node has applied.
    pub fn enforce(&self, needs: &ReadNeeds) -> Result<(), CallError> {
        if self.has_users() { Ok(self.node.enforce(self.caller(), needs)?) } else { Ok(()) }
    }

    /// Like [`Context::header_at`], in the form that the generated messages need.
    pub fn header(&self, revision: Revision) -> Option<ResponseHeader> {
        Some(self.header_at(revision))
    }

    pub fn header_at(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader { revision: revision.0.cast_signed(), ..self.node.header() }
    }

    pub fn send(&mut self, message: &impl Message) {
        let bytes = message.encoded_len();
        put_prefix(bytes, bytes, &mut self.call.out);
        message.encode_raw(&mut self.call.out);
    }

    /// Whether the handler may copy `bytes` of a response into its output now. Otherwise it must pause.
    #[inline]
    pub fn has_memory_for(&self, bytes: usize) -> bool {
        bytes <= lowered!(SMALL_REPLY_BYTES) || self.call.has_reservation || self.node.request_answer_memory(bytes)
    }

    /// Sends the last response, and ends the call.
    pub fn finish(&mut self, message: &impl Message) -> StepResult {
        self.send(message);
        Ok(HandlerStep::Done)
    }

    /// Calls `read` with the node's own state. Consensus waits meanwhile, so `read` must be short. Returns `None` while
    /// the state is [unreadable](CallHost::read).
    pub fn read<T>(&self, needs: &ReadNeeds, read: impl FnOnce(View<'_>) -> T) -> Result<Option<T>, CallError> {
        read_state(&*self.node, self.caller(), needs, read)
    }

    /// The newest revision that this node knows, for a response's header. No leader has confirmed this revision, so it
    /// may lag behind the cluster.
    pub fn local_revision(&self) -> Revision {
        self.node.intact_revision().unwrap_or_default().max(self.node.known_revision())
    }

    pub fn next_message<M: Message + Default>(&mut self) -> Result<Option<M>, CallError> {
        self.call.inbox.pop_front().map(decode).transpose()
    }
}

/// Like [`Context::read`], but borrows only the node. So `read` can write into the call's output.
pub(crate) fn read_state<T>(
    node: &dyn CallHost,
    caller: Caller,
    needs: &ReadNeeds,
    read: impl FnOnce(View<'_>) -> T,
) -> Result<Option<T>, CallError> {
    let mut read = Some(read);
    let mut result = None;
    node.read(caller, needs, &mut |view| result = read.take().map(|read| read(view)))?;
    Ok(result)
}

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, CallError> {
    M::decode(message)
        .map_err(|error| CallError::new(Code::Internal, format!("grpc: error unmarshalling request: {error}")))
}

/// Checks the limits of `request`, sends it to the node, and calls `then` with the answer.
pub(crate) fn ask(request: Request, then: impl Continuation<ReplyResult>) -> StepResult {
    request.check()?;
    Ok(HandlerStep::Ask(request, Box::new(then)))
}

/// Sends a routine (an atomic program for the store) to consensus. Calls `then` when this node has applied the revision
/// in the routine's result. An error ends the call.
pub(crate) fn run_routine(root: Instruction, then: impl Continuation<RoutineResult>) -> StepResult {
    ask(root.into(), |answer, cx| on_routine_result(routine_result(answer)?, cx, then))
}

fn on_routine_result(
    result: RoutineResult,
    cx: &mut Context<'_>,
    then: impl Continuation<RoutineResult>,
) -> StepResult {
    await_applied(result.revision, cx, |(), cx| then(result, cx))
}

pub(crate) fn routine_result(answer: ReplyResult) -> Result<RoutineResult, CallError> {
    match answer? {
        Outcome::Routine(result) => Ok(*result),
        _ => Err(CallError::unexpected()),
    }
}

pub(crate) fn wait(until: WakeOn, next: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static) -> StepResult {
    Ok(HandlerStep::Wait(until, Box::new(|(), cx| next(cx))))
}

/// Converts a revision in a request. etcd uses 0 and negative numbers for "the current revision", and these become
/// `None`.
pub(crate) fn revision_of(number: i64) -> Option<Revision> {
    (number > 0).then(|| Revision(number.unsigned_abs()))
}
