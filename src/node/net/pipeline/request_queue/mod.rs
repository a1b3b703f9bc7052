//! The requests of one connection in their order: when each may go to consensus, and how the answers leave. Pure.
//!
//! Each request has a slot in a queue. Requests are dispatched to consensus in the order of their slots. Writes may be
//! in flight together, and so may reads. But a read waits until every earlier write has its answer, and a write waits
//! for every earlier read. Reads by the leader and reads by any node don't overlap either, because the earlier read
//! might show the later state. So the requests of one connection take effect in the order in which the client sent
//! them, although consensus knows no connections. Answers arrive in any order, and leave in the order of the slots.
//!
//! ```text
//! a slot:  Waiting --order allows--> Dispatched --answer--> Answered --oldest, and room--> written, gone
//!                                        ^                     | the answer has another part
//!                                        +---- room ---- NextPart
//! ```
//!
//! The end of a lease deletes its keys in several log entries. So later writes wait for its answer, unless they end leases too.
//!
//! Consecutive writes share one slot: see `run_slots`. All open requests belong to one user: see `user`.
//! `ordering` decides when a request may go.
//!
//! Answers wait as values. The protocol encodes them only while the output holds little. Reads are dispatched only
//! while their answers fit the connection's bound, if the next answers are as large as the last ones. While memory is
//! scarce, this bound is small. A wrong guess can end the connection, so [`Pacing::Strict`] guesses nothing.

mod answers;
mod ordering;
mod run_slots;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::{Error, ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::Step;
use raftkv_base::limits::VALUE_BYTES_MAX;
use raftkv_interthread::events::reply_cost_bytes;
use raftkv_wire::input;
use raftkv_wire::protocol::{AnswerLength, Pacing, Protocol};

use crate::pipeline::user::ConnectionUser;
use crate::{Admission, NetLimits};

/// A request for the node. Its answer comes back with the same sequence.
#[derive(Debug, PartialEq, Eq)]
pub struct PendingRequest {
    pub sequence: u64,
    pub request: Request,
    pub if_not_leading: IfNotLeading,
    /// See [`Origin::requests`](raftkv_interthread::events::Origin::requests).
    pub requests: u32,
    /// See [`Origin::admitted`](raftkv_interthread::events::Origin::admitted).
    pub admitted: u32,
    /// Every earlier read of this connection is answered, or is dispatched in the same turn. So the net thread may
    /// answer this read itself, unless it has passed one of the earlier reads to consensus. That read could show a
    /// later state.
    pub may_read_locally: bool,
}

#[derive(Debug)]
enum RequestState {
    Waiting {
        request: Request,
        if_not_leading: IfNotLeading,
    },
    /// With consensus. `cost_bytes`: the memory that the request holds meanwhile. `reserved_answer_bytes`: the room for its answer.
    /// `copied_bytes`: its share of [`RequestQueue::copying_bytes`].
    Dispatched {
        is_write: bool,
        cost_bytes: usize,
        reserved_answer_bytes: usize,
        copied_bytes: usize,
    },
    Answered {
        reply: Reply,
        cost_bytes: usize,
    },
    /// The protocol has answered without consensus.
    Encoded(Bytes),
    /// The protocol ends the connection in place of this answer. The slot stays the oldest one.
    Aborted,
    /// The answer goes on with this request once there is room for the next part.
    NextPart {
        request: Request,
        if_not_leading: IfNotLeading,
    },
}

#[derive(Debug)]
struct Slot {
    state: RequestState,
    length: AnswerLength,
    /// An answer in parts counts as a read in flight from its first dispatch to its last part.
    has_parts_in_flight: bool,
    /// The number of the client's writes that this queue has joined into a run. 0: the slot has a request as it came.
    run_writes: u32,
    /// The number of requests that `Admission` counts for this slot.
    admitted: u32,
}

#[derive(Debug)]
pub struct RequestQueue {
    limits: Arc<NetLimits>,
    slots: VecDeque<Slot>,
    /// The number of the client's requests in `slots`.
    requests: usize,
    /// The limit for `requests`. It is 0 while a login is open.
    requests_max: usize,
    /// The value of `requests_max` after a login.
    depth_max: usize,
    pub user: ConnectionUser,
    /// The sequence of the oldest slot.
    first_sequence: u64,
    /// All slots before this one are dispatched, or need no dispatch.
    next_to_dispatch: usize,
    reads_in_flight: usize,
    /// Whether any node may answer the last dispatched reads. Reads in flight are all of one kind.
    reads_allow_any_node: bool,
    writes_in_flight: usize,
    /// Whether the last dispatched write [ends a lease](Request::ends_lease).
    is_revoking_lease: bool,
    /// Memory of the writes in flight.
    writing_bytes: usize,
    /// The bytes that the writes in flight may copy. Such writes delay all later writes, also the keep-alives of other
    /// clients. So a connection may have
    /// [`UNAPPLIED_COPIES_BYTES_MAX`](raftkv_base::limits::UNAPPLIED_COPIES_BYTES_MAX) in flight.
    copying_bytes: usize,
    /// The sum of [`Request::answer_bytes_max`] over the requests in flight.
    reserved_answer_bytes: usize,
    pub pacing: Pacing,
    /// How many further puts outside of runs count as one request with the last one.
    free_puts_left: usize,
    /// Memory of the requests and answers in slots.
    held_bytes: usize,
    /// The expected size of the next answer. A large answer raises it at once; small answers lower it slowly.
    expected_answer_bytes: usize,
    last_answer_bytes: usize,
    output: BytesMut,
}

impl RequestQueue {
    pub fn new(limits: Arc<NetLimits>) -> RequestQueue {
        RequestQueue {
            requests_max: limits.connection_requests_max,
            depth_max: limits.connection_requests_max,
            user: ConnectionUser::default(),
            limits,
            slots: VecDeque::new(),
            requests: 0,
            first_sequence: 0,
            next_to_dispatch: 0,
            reads_in_flight: 0,
            reads_allow_any_node: false,
            writes_in_flight: 0,
            is_revoking_lease: false,
            writing_bytes: 0,
            copying_bytes: 0,
            reserved_answer_bytes: 0,
            pacing: Pacing::Eager,
            free_puts_left: 0,
            held_bytes: 0,
            expected_answer_bytes: VALUE_BYTES_MAX,
            last_answer_bytes: 0,
            output: BytesMut::new(),
        }
    }

    /// See [`Admission::pipeline_depth_max`].
    #[inline]
    pub(super) fn limit_depth(&mut self, depth_max: usize) {
        self.depth_max = depth_max.min(self.limits.connection_requests_max);
        if self.requests_max > 0 {
            self.requests_max = self.depth_max;
        }
    }

    /// The memory of the dispatched writes.
    pub(crate) fn writing_bytes(&self) -> usize {
        self.writing_bytes
    }

    /// The size of the last answer to a read.
    pub(crate) fn last_answer_bytes(&self) -> usize {
        self.last_answer_bytes
    }

    /// Whether the connection may have one more open request.
    #[inline]
    pub fn has_capacity_for_request(&self) -> bool {
        let is_overfull =
            self.pacing == Pacing::Strict && self.held_bytes > self.limits.connection_buffered_bytes_max / 2;
        self.requests < self.requests_max && !is_overfull
    }

    /// Whether no request is open. The output may still hold answers.
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether no request follows the one with this `sequence`.
    pub fn is_last(&self, sequence: u64) -> bool {
        sequence + 1 == self.first_sequence + self.slots.len() as u64
    }

    /// Everything is answered and written.
    pub fn is_drained(&self) -> bool {
        self.slots.is_empty() && self.output.is_empty()
    }

    /// Whether the protocol has ended the connection. No further request is dispatched or answered.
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

    /// Releases memory that an idle connection does not need.
    pub fn shrink_buffers(&mut self) {
        input::release_drained(&mut self.output);
        input::release_drained_queue(&mut self.slots);
    }

    /// Memory of the requests and answers in slots.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Answers that this process holds because the client has not read them.
    pub fn unread_bytes(&self) -> usize {
        let held = if self.has_output() { self.held_bytes } else { 0 };
        self.output.len() + held
    }

    /// The output, and the requests and answers in slots.
    pub fn pending_bytes(&self) -> usize {
        self.output.len() + self.held_bytes
    }

    /// An answer that the protocol has written without consensus.
    pub fn push_encoded(&mut self, answer: Bytes) {
        self.held_bytes += answer.len();
        self.push(RequestState::Encoded(answer), AnswerLength::Whole, 0);
    }

    fn push(&mut self, state: RequestState, length: AnswerLength, admitted: u32) {
        self.slots.push_back(Slot { state, length, has_parts_in_flight: false, run_writes: 0, admitted });
        self.requests += 1;
    }

    pub fn push_request(
        &mut self,
        request: Request,
        if_not_leading: IfNotLeading,
        length: AnswerLength,
        admission: &mut Admission,
    ) {
        let is_free = self.shares_admission_with_last_put(&request);
        if is_free || admission.try_take(&request) {
            Step::Decoded.pass(format_args!("{} bytes", request.describe().memory_bytes()));
            self.held_bytes += request.describe().memory_bytes();
            if let Request::Login(_) = request {
                self.requests_max = 0;
            }
            return self.push(RequestState::Waiting { request, if_not_leading }, length, u32::from(!is_free));
        }
        let requests = admission.requests_max();
        let message = format!("this node has {requests} unanswered requests, which is the limit; try again");
        self.push_refusal(Error::new(ErrorCode::Busy, message), length);
    }

    /// The request gets its answer without consensus.
    pub fn push_refusal(&mut self, error: Error, length: AnswerLength) {
        let refusal = Reply { result: Err(error), leader: None };
        let cost_bytes = reply_cost_bytes(&refusal);
        self.held_bytes += cost_bytes;
        self.push(RequestState::Answered { reply: refusal, cost_bytes }, length, 0);
    }

    /// Whether an answer can be encoded or a request dispatched now, because the socket has taken output.
    pub fn has_work(&self, admission: &Admission) -> bool {
        let ready = |slot: &Slot| {
            matches!(
                slot.state,
                RequestState::Answered { .. } | RequestState::Encoded(_) | RequestState::NextPart { .. }
            )
        };
        let answers = self.output.len() < self.limits.encoded_bytes_target && self.slots.front().is_some_and(ready);
        let may_go = |slot: &Slot| match &slot.state {
            RequestState::Waiting { request, if_not_leading } => {
                self.may_dispatch(request, *if_not_leading, admission.memory_pressure())
            }
            _ => false,
        };
        answers || self.slots.get(self.next_to_dispatch).is_some_and(may_go)
    }

    /// Requests that `Admission` counts, but that consensus never got.
    pub fn undispatched(&self) -> usize {
        self.slots
            .iter()
            .filter(|slot| matches!(slot.state, RequestState::Waiting { .. }))
            .map(|slot| slot.admitted as usize)
            .sum()
    }

    /// Like [`RequestQueue::undispatched`], for a connection that ends. A second call returns 0.
    pub fn take_undispatched(&mut self) -> usize {
        let requests = self.undispatched();
        self.slots.iter_mut().for_each(|slot| slot.admitted = 0);
        requests
    }

    /// Encodes answers and dispatches requests as far as possible. Appends the requests to `pending`, which must hold no
    /// requests of other connections.
    pub fn answer_and_dispatch(
        &mut self,
        protocol: &mut dyn Protocol,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) {
        self.write_answers(protocol);
        let may_read_locally =
            self.reads_in_flight == pending.iter().filter(|pending| !pending.request.is_write()).count();
        self.maybe_ask_next_part(admission, pending);
        self.dispatch(may_read_locally, admission.memory_pressure(), pending);
    }
}
