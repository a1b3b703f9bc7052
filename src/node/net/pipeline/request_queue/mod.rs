//! Keeps the requests of one connection (lines, frames or RESP) in order, from their decoding until their replies are
//! encoded.
//!
//! Each request has an entry in a queue, its *slot*. The queue *dispatches* the requests in the order of their slots:
//! it releases them to the dispatcher, which routes them towards consensus. Replies arrive in any order, and leave in
//! the order of the slots. Consecutive small writes share one slot as a *write group*.
//!
//! ```text
//! a slot:  Waiting --order allows--> Dispatched --reply--> Replied --oldest, output has space--> encoded, removed
//!                                        ^                     | the reply has another part
//!                                        +-- has space -- NextPart
//! ```
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.
//!
//! | file | content |
//! |---|---|
//! | `dispatching` | releases the requests to the dispatcher |
//! | `ordering` | which requests may be in flight together |
//! | `accounting` | the bytes in flight, and the space for their replies |
//! | `interleaving` | releases the reads between writes |
//! | `script_pipelines` | sends consecutive scripts as one request |
//! | `replies` | stores the replies, and encodes them in order |
//! | `deferred_read` | lets a read wait for the memory for its reply |
//! | `own_read` | a read that the connection sends for itself |
//! | `group_slots` | gives consecutive writes one slot |
//! | `invariants` | checks the queue in tests |

mod accounting;
pub(crate) mod deferred_read;
mod dispatching;
mod group_slots;
mod interleaving;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod ordering;
mod own_read;
mod replies;
mod script_pipelines;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::{Error, ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::Step;
use raftkv_base::limits::VALUE_BYTES_MAX;
use raftkv_base::lowered;
use raftkv_interthread::events::reply_cost_bytes;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_wire::input;
use raftkv_wire::protocol::{Protocol, ReplyLength};

use self::accounting::BytesInFlight;
use self::deferred_read::DeferredRead;
use self::ordering::RequestsInFlight;
use self::script_pipelines::ScriptPipelines;
use crate::pipeline::user::ConnectionUser;
use crate::{Admission, MemoryPressure, NetLimits};

/// A request that the queue has released to the dispatcher. Its reply comes back with the same `sequence`.
#[derive(Debug, PartialEq, Eq)]
pub struct PendingRequest {
    pub sequence: u64,
    pub request: Request,
    pub if_not_leading: IfNotLeading,
    /// The number of client requests in `request`. The number is 1, except for a write group or a script pipeline.
    pub requests: u32,
    /// [`Admission`] counts `request` as this many requests in progress.
    pub admitted: u16,
    /// Whether the event loop may answer this read itself. The flag is false while consensus has an earlier read of
    /// this connection. Consensus could answer that read later, and from a newer state. The same danger exists within
    /// one `pending` list. Once the caller has sent one read of the list to consensus, the caller must not answer the
    /// later reads itself.
    pub may_read_locally: bool,
    /// The request was complete when the connection had received this many bytes.
    pub input_end: u64,
    /// See [`raftkv_interthread::events::Origin::is_interleaved`].
    pub is_interleaved: bool,
}

/// How a connection treats a long pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pacing {
    /// The connection dispatches as many requests as its output buffer can probably hold the replies for.
    Eager,
    /// For clients that retry nothing, and that write a whole pipeline before they read. The connection buffers more
    /// input, reserves capacity for the largest reply to each read, and keeps few bytes of writes in flight.
    Strict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Read,
    Write,
    InterleavedRead,
}

#[derive(Debug)]
enum RequestState {
    /// The request waits for earlier requests, or for buffer space for its reply.
    Waiting { request: Request, if_not_leading: IfNotLeading },
    /// The request is in flight. The request has added the amounts in these fields to the queue's totals. The queue
    /// subtracts these amounts when the reply arrives.
    Dispatched {
        kind: RequestKind,
        /// The memory of the request, and the expected size of an interleaved read's reply.
        cost_bytes: usize,
        bytes: BytesInFlight,
    },
    /// The reply waits to be encoded. `cost_bytes` is its memory.
    Replied { reply: Reply, cost_bytes: usize },
    /// The protocol has made this reply itself, for example to `PING`.
    Encoded(Bytes),
    /// The protocol closes the connection instead of giving this reply. The slot is never removed, so it blocks all
    /// later replies.
    Aborted,
    /// A part of a long reply is encoded. This request fetches the next part once the output has space.
    /// A [`DeferredRead`] waits in this state too.
    NextPart { request: Request, if_not_leading: IfNotLeading },
}

#[derive(Debug)]
struct Slot {
    state: RequestState,
    length: ReplyLength,
    /// Whether the request is dispatched and its reply comes in parts. Such a request counts as one read in flight
    /// until its last part is encoded.
    has_parts_in_flight: bool,
    /// The number of writes in this slot's write group. The number is 0 if the slot contains an ordinary request.
    group_writes: u32,
    /// The number of requests that `Admission` counts for this slot.
    admitted: u16,
    /// See [`PendingRequest::input_end`]. A write group and a finished reply need no position, and have `u64::MAX`.
    input_end: u64,
}

/// The open requests of one ordered connection, and the output buffer for their replies.
#[derive(Debug)]
pub struct RequestQueue {
    limits: Arc<NetLimits>,
    slots: VecDeque<Slot>,
    /// The number of the client's requests in `slots`. Each write of a write group counts.
    requests: usize,
    /// The limit for `requests`. The limit is normally `depth_max`. It is 0 while a login or the connection's own read
    /// is open, because no request may be decoded behind those. So one comparison checks both the depth and the open login.
    requests_max: usize,
    /// The limit on the connection's open requests under the present load.
    depth_max: usize,
    /// The sequence number of the open login. Published messages may get slots behind the login.
    login_sequence: Option<u64>,
    pub user: ConnectionUser,
    /// The sequence number of the oldest slot.
    first_sequence: u64,
    /// The index of the first slot that may still need a dispatch.
    /// No earlier slot is `Waiting`, unless the queue is aborted. No slot from here on is in flight.
    next_to_dispatch: usize,
    in_flight: RequestsInFlight,
    /// The sums over the `Dispatched` slots.
    bytes: BytesInFlight,
    pub pacing: Pacing,
    /// All members support interleaved reads and script pipelines.
    pub(super) has_pipelines_level: bool,
    /// No read is interleaved while a request before this sequence number is open.
    interleaves_from: u64,
    scripts: ScriptPipelines,
    /// How many further puts are exempt from the count in [`Admission`]. See
    /// [`RequestQueue::shares_admission_with_last_put`].
    exempt_puts_left: usize,
    /// The memory of the requests and replies in the slots.
    held_bytes: usize,
    /// The part of `held_bytes` for the replies of the node.
    held_reply_bytes: usize,
    deferred: DeferredRead,
    /// The expected size of the next reply to a read. A large reply raises the estimate at once. A small reply
    /// lowers the estimate by half at most.
    expected_reply_bytes: usize,
    last_reply_bytes: usize,
    output: BytesMut,
    /// The unsent bytes that the loop has moved from `output` into the port's pool.
    pub(crate) shared_output_bytes: usize,
    #[cfg(any(test, feature = "mutants"))]
    releases: invariants::ReleaseHistory,
}

impl RequestQueue {
    pub fn new(limits: Arc<NetLimits>) -> RequestQueue {
        RequestQueue {
            requests_max: limits.connection_requests_max,
            depth_max: limits.connection_requests_max,
            login_sequence: None,
            user: ConnectionUser::default(),
            limits,
            slots: VecDeque::new(),
            requests: 0,
            first_sequence: 0,
            next_to_dispatch: 0,
            in_flight: RequestsInFlight::default(),
            bytes: BytesInFlight::default(),
            pacing: Pacing::Eager,
            has_pipelines_level: false,
            interleaves_from: 0,
            scripts: ScriptPipelines::default(),
            exempt_puts_left: 0,
            held_bytes: 0,
            held_reply_bytes: 0,
            deferred: DeferredRead::None,
            shared_output_bytes: 0,
            expected_reply_bytes: VALUE_BYTES_MAX,
            last_reply_bytes: 0,
            output: BytesMut::new(),
            #[cfg(any(test, feature = "mutants"))]
            releases: Default::default(),
        }
    }

    /// Applies [`Admission::pipeline_depth_max`].
    #[inline]
    pub(super) fn limit_depth(&mut self, depth_max: usize) {
        self.depth_max = depth_max.min(self.limits.connection_requests_max);
        if self.requests_max > 0 {
            self.requests_max = self.depth_max;
        }
    }

    /// The memory of the dispatched writes.
    pub(crate) fn writing_bytes(&self) -> usize {
        self.bytes.writing_bytes
    }

    /// The size of the last reply to a read.
    pub(crate) fn last_reply_bytes(&self) -> usize {
        self.last_reply_bytes
    }

    /// Whether the connection may decode one more request.
    #[inline]
    pub fn has_capacity_for_request(&self) -> bool {
        let is_overfull =
            self.pacing == Pacing::Strict && self.held_bytes > self.limits.connection_buffered_bytes_max / 2;
        self.requests < self.requests_max && !is_overfull
    }

    /// Whether no request is open. The output may still hold replies.
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// The oldest open request, if the queue still holds it.
    pub(crate) fn oldest_undispatched(&self) -> Option<&Request> {
        match &self.slots.front()?.state {
            RequestState::Waiting { request, .. } | RequestState::NextPart { request, .. } => Some(request),
            _ => None,
        }
    }

    /// Whether the request with this `sequence` is the newest request in the queue.
    pub fn is_last(&self, sequence: u64) -> bool {
        sequence + 1 == self.first_sequence + self.slots.len() as u64
    }

    /// Whether all requests are answered, and all replies are written.
    pub fn is_drained(&self) -> bool {
        self.slots.is_empty() && self.output.is_empty()
    }

    /// Whether the protocol has chosen to close the connection instead of encoding a reply. No further request is
    /// dispatched or answered.
    pub fn is_aborted(&self) -> bool {
        self.slots.front().is_some_and(|slot| matches!(slot.state, RequestState::Aborted))
    }

    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Bytes for the socket. The caller removes the bytes that it has written.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    pub fn output_and_user(&mut self) -> (&mut BytesMut, &ConnectionUser) {
        (&mut self.output, &self.user)
    }

    pub fn buffered_bytes(&self) -> usize {
        self.output.capacity() + self.held_bytes + self.slots.capacity() * size_of::<Slot>()
    }

    /// The part of [`RequestQueue::buffered_bytes`] that belongs to replies.
    pub(crate) fn reply_bytes(&self) -> usize {
        self.output.capacity() + self.held_reply_bytes
    }

    /// The protocol's own replies count as requests, because only the backpressure on the input limits them.
    pub(super) fn request_bytes(&self) -> usize {
        self.held_bytes - self.held_reply_bytes
    }

    #[inline]
    fn unsent_bytes(&self) -> usize {
        self.shared_output_bytes + self.output.len()
    }

    /// Whether the queue may encode another reply, or fetch the next part of one.
    #[inline]
    fn has_output_space(&self, pressure: MemoryPressure) -> bool {
        let bytes = self.unsent_bytes();
        bytes < self.limits.encoded_bytes_target
            && (bytes < lowered!(SMALL_REPLY_BYTES) || pressure == MemoryPressure::Low)
    }

    /// Lets a read start whose moderate reply has waited for memory, even if large replies must go on waiting.
    pub(crate) fn admit_moderate_reply(&mut self) {
        self.deferred.admit_moderate_reply();
    }

    /// The size of the oldest request's reply, if nothing but a lack of memory delays that request.
    #[inline]
    pub(crate) fn awaited_reply_bytes(&self) -> Option<usize> {
        self.deferred.awaited_bytes(self.first_sequence).filter(|_| !self.has_output())
    }

    /// Frees the memory that an idle connection does not need.
    pub fn shrink_buffers(&mut self) {
        input::release_drained(&mut self.output);
        input::release_drained_queue(&mut self.slots);
    }

    /// The memory of the requests and replies in the slots.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// The memory that the node holds because the client does not read its replies. The memory in the slots counts only
    /// while the output buffer contains unsent bytes.
    pub fn unread_bytes(&self) -> usize {
        let held = if self.has_output() { self.held_bytes } else { 0 };
        self.unsent_bytes() + held
    }

    /// The size of the output, plus the memory of the requests and replies in the slots.
    pub fn pending_bytes(&self) -> usize {
        self.unsent_bytes() + self.held_bytes
    }

    /// Queues a reply that the protocol has made itself.
    pub fn push_encoded(&mut self, reply: Bytes) {
        self.held_bytes += reply.len();
        self.push(RequestState::Encoded(reply), ReplyLength::Whole, 0);
    }

    fn push(&mut self, state: RequestState, length: ReplyLength, admitted: u16) -> &mut Slot {
        self.requests += 1;
        let slot = Slot { state, length, has_parts_in_flight: false, group_writes: 0, admitted, input_end: u64::MAX };
        self.slots.push_back_mut(slot)
    }

    /// Gives a request its own slot. If the node has too many requests in progress, the slot gets the reply `busy`
    /// instead.
    pub fn push_request(
        &mut self,
        request: Request,
        if_not_leading: IfNotLeading,
        length: ReplyLength,
        input_end: u64,
        admission: &mut Admission,
    ) {
        // A login that gets `busy` has failed too, so no later request may run outside the user's home.
        if let Request::Login(_) = request {
            self.requests_max = 0;
            self.login_sequence = Some(self.first_sequence + self.slots.len() as u64);
        }
        let is_exempt = self.shares_admission_with_last_put(&request);
        if is_exempt || admission.try_take(&request) {
            Step::Decoded.pass(format_args!("{} bytes", request.describe().memory_bytes()));
            self.held_bytes += request.describe().memory_bytes();
            let slot = self.push(RequestState::Waiting { request, if_not_leading }, length, u16::from(!is_exempt));
            slot.input_end = input_end;
            return;
        }
        let requests = admission.requests_max();
        let message = format!("this node has {requests} unanswered requests, which is the limit; try again");
        self.push_refusal(Error::new(ErrorCode::Busy, message), length);
    }

    /// Queues an error as the reply to a request that never leaves the connection.
    pub fn push_refusal(&mut self, error: Error, length: ReplyLength) {
        let refusal = Reply { result: Err(error), leader: None };
        let cost_bytes = reply_cost_bytes(&refusal);
        self.held_bytes += cost_bytes;
        self.held_reply_bytes += cost_bytes;
        self.push(RequestState::Replied { reply: refusal, cost_bytes }, length, 0);
    }

    /// Whether the queue can encode a reply or dispatch a request now. The result can become true after a new reply,
    /// or after a write to the socket.
    pub fn has_work(&self, admission: &Admission) -> bool {
        let pressure = admission.memory_pressure();
        let replies = match self.slots.front().map(|slot| &slot.state) {
            None => return false,
            Some(RequestState::Replied { .. } | RequestState::Encoded(_)) => self.has_output_space(pressure),
            Some(RequestState::NextPart { .. }) => self.may_ask_next_part(pressure),
            Some(_) => false,
        };
        let may_go = |slot: &Slot| match &slot.state {
            RequestState::Waiting { request, if_not_leading } => self.may_dispatch(request, *if_not_leading, admission),
            _ => false,
        };
        replies || self.slots.get(self.next_to_dispatch).is_some_and(may_go)
    }

    /// The number of admitted requests that the queue has not released yet. [`Admission`] already counts these
    /// requests.
    pub fn undispatched(&self) -> usize {
        self.slots
            .iter()
            .filter(|slot| matches!(slot.state, RequestState::Waiting { .. }))
            .map(|slot| slot.admitted as usize)
            .sum()
    }

    /// Like [`RequestQueue::undispatched`], for a connection that ends. The slots then forget their counts, so a second
    /// call returns 0.
    pub fn take_undispatched(&mut self) -> usize {
        let requests = self.undispatched();
        self.slots.iter_mut().for_each(|slot| slot.admitted = 0);
        requests
    }

    /// Encodes replies and dispatches requests as far as possible. Appends the requests to `pending`, which must hold no
    /// requests of other connections.
    pub fn reply_and_dispatch(
        &mut self,
        protocol: &mut dyn Protocol,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) {
        self.write_replies(protocol, admission.memory_pressure());
        // The reads in flight include the reads in `pending`, which have not gone to consensus yet. If the two counts
        // are equal, consensus has no read of this connection.
        let may_read_locally =
            self.in_flight.reads() == pending.iter().filter(|pending| !pending.request.is_write()).count();
        self.maybe_ask_next_part(admission, pending);
        self.dispatch(may_read_locally, admission, pending);
    }
}
