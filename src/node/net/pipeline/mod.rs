//! One ordered connection without its socket: bytes become requests, and answers become bytes. Pure, so the
//! simulator runs it too.
//!
//! The connection's [`Protocol`] finds the requests in the input. Each request gets a slot in the [`RequestQueue`], which
//! keeps the order. While all slots are taken, the input stays undecoded, and the caller stops reading
//! ([`RequestPipeline::wants_input`]). The [`Dispatcher`](crate::Dispatcher) decides where each request goes.
//!
//! | file | content |
//! |---|---|
//! | `detection` | chooses the protocol by the first bytes |
//! | `decoding` | gives each request in the input a slot |
//! | `request_queue` | the order of requests and answers |
//! | `simple_gets` | decodes and answers simple gets in one pass, without slots |
//! | `user` | the user of the connection |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod decoding;
mod detection;
pub(crate) mod request_queue;
pub(crate) mod simple_gets;
mod state;
pub(crate) mod user;

use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, ErrorCode, Reply};
use raftkv_base::NodeId;
use raftkv_interthread::SharedState;
use raftkv_redis::{Delivery, RespHost};
use raftkv_wire::protocol::{Pacing, Protocol};
use raftkv_wire::{Hello, input};

use crate::dispatcher::runs;
use crate::pipeline::detection::Detection;
use crate::pipeline::state::{InputState, Phase};
use crate::{Admission, NetLimits, PendingRequest, RequestQueue};

/// The kind of the other side.
#[derive(Debug)]
pub enum OtherSide {
    /// A client, or a side that has not shown its kind yet.
    Client,
    /// A peer, which has sent this hello. The conversation is over. [`RequestPipeline::take_rest`] returns the bytes after
    /// the hello.
    Peer(Box<Hello>),
}

#[derive(Debug)]
pub struct RequestPipeline {
    limits: Arc<NetLimits>,
    protocol: Box<dyn Protocol>,
    input: BytesMut,
    /// The number of complete requests so far.
    decoded_requests: u64,
    requests: RequestQueue,
    input_state: InputState,
    phase: Phase,
    admits_redis: bool,
    /// Every leader knows runs, so consecutive writes become one.
    joins_writes: bool,
    /// A batch of reads is open, and the output from this place on must not leave yet.
    unconfirmed_from: Option<usize>,

    /// A key with the user's home before it.
    whole_key: Vec<u8>,
}

impl RequestPipeline {
    /// `answering`: the id of this node. Answers in frames contain it. `connection` names the conversation in its subscriptions.
    pub fn new(
        answering: NodeId,
        limits: Arc<NetLimits>,
        resp_host: Arc<dyn RespHost>,
        connection: u64,
    ) -> RequestPipeline {
        RequestPipeline {
            protocol: Box::new(Detection::new(answering, limits.page_keys, resp_host, connection)),
            input: BytesMut::new(),
            decoded_requests: 0,
            input_state: InputState::Open,
            phase: Phase::Serving,
            admits_redis: true,
            joins_writes: false,
            unconfirmed_from: None,

            requests: RequestQueue::new(Arc::clone(&limits)),
            whole_key: Vec::new(),
            limits,
        }
    }

    /// Takes the bytes of one read. [`RequestPipeline::advance`] decodes them.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        if !self.phase.is_closing() {
            let announced = if self.input.is_empty() { 0 } else { self.protocol.announced_bytes(&self.input) };
            input::append(&mut self.input, bytes, announced);
        }
    }

    /// The other side has ended its output. It still gets its answers. A last line without an LF runs, too, unless it
    /// is a write.
    pub fn on_end(&mut self) {
        self.input_state = InputState::Ended;
    }

    /// All members of the cluster can read this feature level.
    pub fn set_feature_level(&mut self, level: u32) {
        self.joins_writes = level >= runs::ORDERED_LEVEL;
    }

    /// Follows the changes of the cluster's users. `certificate_name` gives the common name of the client's verified certificate.
    /// Returns the caller if the certificate has just logged it in.
    #[inline(always)]
    pub fn refresh_user(
        &mut self,
        shared: &SharedState,
        certificate_name: impl FnOnce() -> Option<String>,
    ) -> Option<Caller> {
        if !self.requests.user.is_outdated(shared) {
            return None;
        }
        self.on_access_changed(shared, certificate_name)
    }

    #[cold]
    fn on_access_changed(
        &mut self,
        shared: &SharedState,
        certificate_name: impl FnOnce() -> Option<String>,
    ) -> Option<Caller> {
        let before = self.caller();
        let has_requests = !self.requests.is_idle();
        self.requests.user.refresh(shared, certificate_name().as_deref(), has_requests);
        self.update_protocol_user();
        Some(self.caller()).filter(|caller| *caller != before && !caller.is_anonymous())
    }

    #[inline]
    fn update_protocol_user(&mut self) {
        if let Some(state) = self.requests.user.take_change() {
            self.protocol.on_user_state(state);
        }
    }

    pub fn caller(&self) -> Caller {
        self.requests.user.caller()
    }

    /// The answer to the [`PendingRequest`] with this `sequence`.
    pub fn on_reply(&mut self, sequence: u64, reply: Reply, admission: &Admission) {
        self.requests.on_reply(sequence, reply, admission);
    }

    /// Writes a message for a subscriber, after the answers to all earlier requests.
    pub fn push(&mut self, delivery: &Delivery<'_>) {
        if self.phase.is_closing() {
            return;
        }
        if self.requests.is_idle() {
            return self.protocol.write_delivery(
                delivery.pattern,
                delivery.channel,
                delivery.message,
                self.requests.output(),
            );
        }
        let mut written = BytesMut::new();
        self.protocol.write_delivery(delivery.pattern, delivery.channel, delivery.message, &mut written);
        self.requests.push_encoded(written.freeze());
    }

    /// See [`Protocol::awaits_detection`].
    pub fn awaits_detection(&self) -> bool {
        self.protocol.awaits_detection()
    }

    pub fn decide(&mut self) {
        self.protocol.decide();
    }

    /// See [`Protocol::on_node_stopping`].
    pub fn on_node_stopping(&mut self) {
        self.protocol.on_node_stopping();
    }

    /// Ends the conversation between two requests, so that the client has nothing to repeat.
    pub fn begin_drain(&mut self) {
        self.phase.begin_drain();
    }

    /// The node is removed. A client of Redis gets a refusal at once, because its pool would take a `PONG` for an intact node.
    pub fn admit_only_operators(&mut self) {
        self.admits_redis = false;
    }

    /// See [`Protocol::closes_at_stop`].
    pub fn closes_at_stop(&self) -> bool {
        self.protocol.closes_at_stop()
    }

    /// Decodes input, encodes answers, and appends requests for the node to `pending`, as far as possible. Call it after
    /// input, and while the queue has work. After `Err`, close the connection at once.
    pub fn advance(
        &mut self,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) -> Result<OtherSide, CloseReason> {
        assert!(self.unconfirmed_from.is_none(), "the caller ends its reads first");
        self.requests.limit_depth(admission.pipeline_depth_max());
        loop {
            if let Some(hello) = self.decode(admission)? {
                return Ok(OtherSide::Peer(hello));
            }
            if self.requests.is_idle() {
                self.update_protocol_user();
                break;
            }
            // Answers may free slots, and more input may wait for them.
            let could_decode = self.may_decode();
            self.requests.answer_and_dispatch(&mut *self.protocol, admission, pending);
            self.update_protocol_user();
            if self.requests.is_aborted() {
                self.begin_close(CloseReason::Stopping);
                break;
            }
            if could_decode || !self.may_decode() {
                break;
            }
        }
        Ok(OtherSide::Client)
    }

    /// Whether the caller should read more input now.
    pub fn wants_input(&self) -> bool {
        let bytes_max = self.limits.connection_buffered_bytes_max;
        // One frame may be larger than the bound. If no answer is open, waiting would never make room for it.
        let has_capacity = self.may_decode() && (self.requests.is_drained() || self.buffered_bytes() <= bytes_max);
        // Otherwise both sides would wait until the other one reads.
        let reads_ahead =
            || self.has_output() && self.requests.pacing == Pacing::Strict && self.input.len() < bytes_max / 3 * 2;
        match self.input_state {
            InputState::Open => !self.phase.is_closing() && (has_capacity || reads_ahead()),
            InputState::Paused => !self.phase.is_closing() && reads_ahead(),
            InputState::Ended => false,
        }
    }

    /// Whether a further request has begun to arrive.
    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Leaves further requests in the socket.
    pub(crate) fn pause_input(&mut self) {
        self.input_state.pause();
    }

    pub(crate) fn resume_input(&mut self) {
        self.input_state.resume();
    }

    fn may_decode(&self) -> bool {
        self.requests.has_capacity_for_request() && !self.protocol.is_paused()
    }

    /// The number of the request whose first bytes have come, if the client owes the rest.
    pub fn incomplete_request(&self) -> Option<u64> {
        (!self.input.is_empty() && self.wants_input() && self.may_decode()).then(|| {
            // Each further byte begins the wait for the detection of the protocol anew.
            self.decoded_requests + if self.awaits_detection() { self.input.len() as u64 } else { 0 }
        })
    }

    /// Whether the incomplete frame may be a peer's hello. A hello has a shorter deadline than other frames.
    pub fn may_be_hello(&self) -> bool {
        self.protocol.may_be_hello(&self.input)
    }

    /// Whether the other side is known to be a client.
    pub fn is_client(&self) -> bool {
        self.protocol.is_client()
    }

    /// See [`Protocol::is_watching`].
    pub fn is_watching(&self) -> bool {
        self.protocol.is_watching()
    }

    /// See [`Protocol::cut_watch`]. Don't use the conversation after a result.
    pub fn cut_watch(&mut self, kept_bytes_min: usize) -> Option<BytesMut> {
        self.protocol.cut_watch(self.requests.output(), kept_bytes_min)
    }

    /// Whether the poll with this `sequence` may go on waiting. It must delay neither a later answer nor the end.
    pub fn may_wait(&self, sequence: u64) -> bool {
        self.requests.is_last(sequence) && (!self.phase.is_closing() || self.is_watching())
    }

    pub fn requests(&mut self) -> &mut RequestQueue {
        &mut self.requests
    }

    pub fn has_output(&self) -> bool {
        self.requests.has_output()
    }

    /// The memory of this connection, as the bounds count it.
    pub fn buffered_bytes(&self) -> usize {
        self.input.capacity() + self.protocol.held_bytes() + self.requests.buffered_bytes()
    }

    /// The reason to close, once all answers are written and no more input counts.
    pub fn finished(&self) -> Option<CloseReason> {
        let is_between_requests = || self.requests.is_drained() && self.input.is_empty() && !self.protocol.is_paused();
        match self.phase {
            Phase::Draining | Phase::DrainingAndClosing(_) if is_between_requests() => Some(CloseReason::Dismissed),
            Phase::Serving | Phase::Draining => None,
            Phase::Closing(reason) | Phase::DrainingAndClosing(reason) => {
                let has_written_all = self.requests.is_drained() || (self.requests.is_aborted() && !self.has_output());
                has_written_all.then_some(reason)
            }
        }
    }

    /// Requests that `Admission` counts, but that consensus never got.
    pub fn undispatched(&self) -> usize {
        self.requests.undispatched()
    }

    /// The answer to a client that the node does not serve. Consensus must have none of its requests.
    pub fn refuse(&mut self, code: ErrorCode, message: &str) -> BytesMut {
        let refusal = Reply::refused(code, message, None);
        match self.protocol.refuse(&refusal) {
            Some(answer) => answer,
            None => self.requests.refuse_all(&refusal, &mut *self.protocol),
        }
    }

    pub fn input_ended(&self) -> bool {
        self.input_state == InputState::Ended
    }

    /// The answer to a client that did not complete its first request in time, if the input shows the cause.
    pub fn why_too_slow(&self) -> Option<BytesMut> {
        self.protocol.why_incomplete(&self.input)
    }

    /// The bytes after a peer's hello.
    pub fn take_rest(&mut self) -> BytesMut {
        std::mem::take(&mut self.input)
    }

    fn begin_close(&mut self, reason: CloseReason) {
        self.phase.begin_close(reason);
        self.input = BytesMut::new();
    }

    /// Releases memory that an idle connection does not need. Call it after output was taken.
    pub fn shrink_buffers(&mut self) {
        input::release_drained(&mut self.input);
        self.protocol.release_drained();
        self.requests.shrink_buffers();
    }
}
