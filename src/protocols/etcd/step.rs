//! The steps that a handler returns, and the context in which the handler runs.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message;
pub use raftkv_api::Answer;
use raftkv_api::access::{Caller, Home, Identity, Secret};
use raftkv_api::{Instruction, Outcome, Request, RoutineResult};
use raftkv_base::Revision;
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::call::{CallOptions, Dialect};
use crate::encoding::put_prefix;
use crate::host::CallHost;
use crate::inbox::MessageQueue;
use crate::messages::etcdserverpb::ResponseHeader;
use crate::state::when_applied;
use crate::status::{CallError, Code};

pub(crate) type StepResult = Result<HandlerStep, CallError>;
pub(crate) type Then<T> = Box<dyn FnOnce(T, &mut Context<'_>) -> StepResult + Send>;

/// A closure that goes on with a `T`.
pub(crate) trait Continuation<T>: FnOnce(T, &mut Context<'_>) -> StepResult + Send + 'static {}

impl<T, F: FnOnce(T, &mut Context<'_>) -> StepResult + Send + 'static> Continuation<T> for F {}

pub(crate) enum HandlerStep {
    /// The call has succeeded.
    Done,
    /// A message from the client ends the wait of a poll.
    Ask(Request, Then<Answer>),
    /// The request has the node's own rights. So the handler must pass nothing on that needs a right.
    AskAsNode(Request, Then<Answer>),
    /// The requests are independent of each other.
    AskAll(Vec<Request>, Then<Vec<Answer>>),
    Wait(WakeOn, Then<()>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeOn {
    /// Other calls have had their turn, and the client has taken most of the output.
    Turn,
    /// The client has sent a message, or has ended its input.
    Input,
    /// Some milliseconds have passed.
    Pause,
    /// About half a second has passed, or the client has sent a message.
    Sweep,
}

/// The part of a call that its handler and its transport share.
pub(crate) struct CallIo {
    pub options: CallOptions,
    /// The first step of the call replaces it with `identity`.
    pub token: Option<Secret>,
    /// `None`: the caller is anonymous.
    pub identity: Option<Arc<Identity>>,
    pub inbox: MessageQueue,
    pub input_ended: bool,
    /// Messages with their prefixes. The last one may be incomplete.
    pub out: BytesMut,
    /// The memory that the handler holds.
    pub gathered_bytes: usize,
    /// The node gets this request if the call fails, or if the client gives up.
    pub if_canceled: Option<Box<Request>>,
}

impl CallIo {
    pub fn caller(&self) -> Caller {
        self.identity.as_ref().map_or(Caller::ANONYMOUS, |identity| identity.caller)
    }
}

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

    pub fn home(&self) -> &Home {
        static NO_HOME: Home = Home(Bytes::new());
        self.call.identity.as_ref().map_or(&NO_HOME, |identity| &identity.home)
    }

    /// By the rules that this node has applied.
    pub fn enforce(&self, needs: &ReadNeeds) -> Result<(), CallError> {
        if self.has_users() { Ok(self.node.enforce(self.caller(), needs)?) } else { Ok(()) }
    }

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

    /// Sends the last message.
    pub fn finish(&mut self, message: &impl Message) -> StepResult {
        self.send(message);
        Ok(HandlerStep::Done)
    }

    /// Consensus waits meanwhile, so `read` must be short. `None`: see [`CallHost::read`].
    pub fn read<T>(&self, needs: &ReadNeeds, read: impl FnOnce(View<'_>) -> T) -> Result<Option<T>, CallError> {
        read_state(&*self.node, self.caller(), needs, read)
    }

    /// The node's own revision, which may lag. While the state is unreadable, it is the last one that the port has noted.
    pub fn local_revision(&self) -> Revision {
        self.node.intact_revision().unwrap_or_default().max(self.node.known_revision())
    }

    pub fn next_message<M: Message + Default>(&mut self) -> Result<Option<M>, CallError> {
        self.call.inbox.pop_front().map(decode).transpose()
    }
}

/// Like [`Context::read`], for a handler that writes into the output meanwhile.
pub(crate) fn read_state<T>(
    node: &dyn CallHost,
    caller: Caller,
    needs: &ReadNeeds,
    read: impl FnOnce(View<'_>) -> T,
) -> Result<Option<T>, CallError> {
    let (mut read, mut result) = (Some(read), None);
    node.read(caller, needs, &mut |view| result = read.take().map(|read| read(view)))?;
    Ok(result)
}

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, CallError> {
    M::decode(message)
        .map_err(|error| CallError::new(Code::Internal, format!("grpc: error unmarshalling request: {error}")))
}

pub(crate) fn ask(request: Request, then: impl Continuation<Answer>) -> StepResult {
    request.check()?;
    Ok(HandlerStep::Ask(request, Box::new(then)))
}

/// Runs a routine. An error ends the call.
pub(crate) fn run(root: Instruction, then: impl Continuation<RoutineResult>) -> StepResult {
    ask(root.into(), |answer, cx| {
        let result = routine_result(answer)?;
        when_applied(result.revision, cx, |(), cx| then(result, cx))
    })
}

pub(crate) fn routine_result(answer: Answer) -> Result<RoutineResult, CallError> {
    match answer? {
        Outcome::Routine(result) => Ok(*result),
        _ => Err(CallError::unexpected()),
    }
}

pub(crate) fn wait(until: WakeOn, next: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static) -> StepResult {
    Ok(HandlerStep::Wait(until, Box::new(|(), cx| next(cx))))
}

/// A revision from a request. `None`: the number is 0 or negative, which stands for the current revision.
pub(crate) fn revision_of(number: i64) -> Option<Revision> {
    (number > 0).then(|| Revision(number.unsigned_abs()))
}
