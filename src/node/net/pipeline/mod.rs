//! The request pipeline of one ordered connection: it turns the input bytes into requests, and the answers into output
//! bytes.
//!
//! An *ordered* connection speaks the line protocol, frames or Redis's RESP. Its client may send many requests without
//! waiting. The requests must take effect in the order of their arrival, and the answers must leave in that order too.
//!
//! The connection's [`Protocol`] finds the requests in the input. Each request gets a slot in the [`RequestQueue`],
//! which keeps the order. While all slots are taken, the input stays undecoded, and the loop stops reading
//! ([`RequestPipeline::wants_input`]). The [`Dispatcher`](crate::Dispatcher) decides where each request goes after the
//! queue has *released* it. The queue releases a request as soon as that request can't overtake an earlier request.
//!
//! The connection's event loop runs the pipeline, and does all reads and writes of the socket. The pipeline itself does
//! no I/O and reads no clock, so the simulator can run it too.
//!
//! | file | content |
//! |---|---|
//! | `state` | whether the input is open, and how far the connection is from its close |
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
use raftkv_api::{CloseReason, ErrorCode, Reply, Request, SimpleAction};
use raftkv_base::NodeId;
use raftkv_interthread::SharedState;
use raftkv_redis::{Delivery, RespHost};
use raftkv_wire::protocol::{Pacing, Protocol};
use raftkv_wire::{Hello, input};

use crate::dispatcher::runs;
use crate::memory::ledger::UNCOUNTED_BYTES;
use crate::pipeline::detection::Detection;
use crate::pipeline::state::{InputState, Phase};
use crate::{Admission, NetLimits, PendingInput, PendingRequest, RequestQueue};

/// The kind of program at the other end of the connection.
#[derive(Debug)]
pub enum OtherSide {
    /// A client, or a program that has not shown its kind yet.
    Client,
    /// Another node, which has sent this hello message. The connection no longer needs the pipeline.
    /// [`RequestPipeline::take_rest`] returns the bytes after the hello.
    Peer(Box<Hello>),
}

/// The buffers, the protocol and the open requests of one ordered connection.
#[derive(Debug)]
pub struct RequestPipeline {
    limits: Arc<NetLimits>,
    protocol: Box<dyn Protocol>,
    input: BytesMut,
    /// The largest length of `input` since it was last copied. Its capacity omits the decoded bytes, which still take memory.
    input_peak_bytes: usize,
    /// The number of requests that have been decoded so far.
    decoded_requests: u64,
    requests: RequestQueue,
    input_state: InputState,
    phase: Phase,
    /// Whether the connection may speak Redis's protocol. A node that was removed from the cluster refuses Redis's
    /// clients.
    admits_redis: bool,
    /// Whether consecutive small writes are joined into one request, a *run*. This requires that all members of the
    /// cluster can decode runs.
    joins_writes: bool,
    /// The offset of the first provisional answer in the output. The loop has read these answers from the state, but
    /// has not checked the leader lease yet. The answers must not be sent before that check.
    unconfirmed_from: Option<usize>,

    /// A scratch buffer for a key together with the user's key prefix (the user's *home*).
    whole_key: Vec<u8>,
}

impl RequestPipeline {
    /// `answering` is the id of this node. The frame protocol includes this id in its answers. `connection` identifies
    /// the connection as a subscriber of Redis's channels.
    pub fn new(
        answering: NodeId,
        limits: Arc<NetLimits>,
        resp_host: Arc<dyn RespHost>,
        connection: u64,
    ) -> RequestPipeline {
        RequestPipeline {
            protocol: Box::new(Detection::new(answering, limits.page_keys, resp_host, connection)),
            input: BytesMut::new(),
            input_peak_bytes: 0,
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

    /// Appends the bytes of one read to the input. [`RequestPipeline::advance`] decodes them. A closing connection
    /// drops the bytes.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        if !self.phase.is_closing() {
            let announced = if self.input.is_empty() { 0 } else { self.protocol.announced_bytes(&self.input) };
            input::append(&mut self.input, bytes, announced);
            self.input_peak_bytes = self.input_peak_bytes.max(self.input.len());
        }
    }

    /// Notes that the client has shut down its sending side. The client still gets its answers. A last line without an
    /// LF is executed too, unless it is a write.
    pub fn on_end(&mut self) {
        self.input_state = InputState::Ended;
    }

    /// Sets the feature level that all members of the cluster can read.
    pub fn set_feature_level(&mut self, level: u32) {
        self.joins_writes = level >= runs::ORDERED_LEVEL;
    }

    /// Updates the connection's user if the cluster's users have changed. `certificate_name` returns the common name in
    /// the client's verified certificate. Returns the new caller if that certificate has just logged a user in.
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

    /// Tells the protocol about a change of the user.
    #[inline]
    fn update_protocol_user(&mut self) {
        if let Some(state) = self.requests.user.take_change() {
            self.protocol.on_user_state(state);
        }
    }

    pub fn caller(&self) -> Caller {
        self.requests.user.caller()
    }

    /// Takes the answer to the [`PendingRequest`] with this `sequence`.
    pub fn on_reply(&mut self, sequence: u64, reply: Reply, admission: &Admission) {
        self.requests.on_reply(sequence, reply, admission);
    }

    /// Writes a message to a subscriber of Redis's channels, after the answers to all earlier requests.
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

    /// Whether the first bytes fit two protocols, so that the detection waits briefly for more input.
    pub fn awaits_detection(&self) -> bool {
        self.protocol.awaits_detection()
    }

    /// Stops waiting for more input to detect the protocol. The next [`RequestPipeline::advance`] chooses the protocol
    /// from the input received so far.
    pub fn decide(&mut self) {
        self.protocol.decide();
    }

    /// See [`Protocol::on_node_stopping`].
    pub fn on_node_stopping(&mut self) {
        self.protocol.on_node_stopping();
    }

    /// Makes the connection close as soon as it is between two requests. All requests then have their answers, so the
    /// client need not repeat a request.
    pub fn begin_drain(&mut self) {
        self.phase.begin_drain();
    }

    /// Makes the pipeline refuse a client of Redis at once, because this node is removed. A connection pool would
    /// otherwise get `PONG`, and take the node for healthy.
    pub fn admit_only_operators(&mut self) {
        self.admits_redis = false;
    }

    /// See [`Protocol::closes_at_stop`].
    pub fn closes_at_stop(&self) -> bool {
        self.protocol.closes_at_stop()
    }

    /// Decodes input, encodes answers, and appends the released requests to `pending`, as far as possible. Call this
    /// method after new input, and whenever [`RequestQueue::has_work`] returns true. After an error, close the
    /// connection at once.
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
            // Encoded answers free their slots. If the decoding has stopped for lack of a slot, another pass decodes
            // more input.
            let could_decode = self.may_decode();
            self.requests.answer_and_dispatch(&mut *self.protocol, admission, pending);
            self.update_protocol_user();
            if self.requests.is_aborted() {
                self.begin_close(CloseReason::Stopping);
                break;
            }
            let has_freed_slot = !could_decode && self.may_decode();
            if !has_freed_slot {
                break;
            }
        }
        Ok(OtherSide::Client)
    }

    /// Whether the caller should read more input now.
    pub fn wants_input(&self) -> bool {
        let bytes_max = self.limits.connection_buffered_bytes_max;
        // A single frame may be larger than `bytes_max`. So a connection without open requests or unsent output may
        // always read: waiting would not free any space.
        let has_capacity = self.may_decode() && (self.requests.is_drained() || self.buffered_bytes() <= bytes_max);
        // A client of Redis may write its whole pipeline before it reads an answer. If the node stopped reading because
        // of unread answers, each side would wait for the other.
        let reads_ahead =
            || self.has_output() && self.requests.pacing == Pacing::Strict && self.input.len() < bytes_max / 3 * 2;
        match self.input_state {
            InputState::Open => !self.phase.is_closing() && (has_capacity || reads_ahead()),
            InputState::Paused => !self.phase.is_closing() && reads_ahead(),
            InputState::Ended => false,
        }
    }

    /// See [`Protocol::name`].
    pub(crate) fn protocol_name(&self) -> Option<&'static str> {
        self.protocol.name()
    }

    /// Whether `bytes` begin with a simple get in this connection's protocol.
    pub(crate) fn is_simple_get(&self, bytes: &[u8]) -> bool {
        self.protocol.simple_get(bytes).is_some_and(|simple| matches!(simple.action, SimpleAction::Get(_)))
    }

    /// See [`RequestQueue::oldest_undispatched`].
    pub(crate) fn oldest_undispatched(&self) -> Option<&Request> {
        self.requests.oldest_undispatched()
    }

    /// Whether a further request has begun to arrive.
    pub(crate) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Makes the loop leave further requests in the socket, because earlier requests wait for admission.
    pub(crate) fn pause_input(&mut self) {
        self.input_state.pause();
    }

    pub(crate) fn resume_input(&mut self) {
        self.input_state.resume();
    }

    /// Whether the pipeline may decode the next request. A slot must be free, and the protocol must not be waiting for
    /// the answer to an earlier request.
    fn may_decode(&self) -> bool {
        self.requests.has_capacity_for_request() && !self.protocol.is_paused()
    }

    /// Returns an id for the incomplete request, if the node waits for the rest of a request. The deadline for slow
    /// senders starts again whenever this id changes.
    pub fn incomplete_request(&self) -> Option<u64> {
        (!self.input.is_empty() && self.wants_input() && self.may_decode()).then(|| {
            // During the detection of the protocol, each further byte restarts the wait.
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

    /// The loop closes the connection of a watcher that reads too slowly. This method returns a short final output for
    /// such a watcher. See [`Protocol::cut_watch`]. If the result is `Some`, don't use the pipeline any more.
    pub fn cut_watch(&mut self, kept_bytes_min: usize) -> Option<BytesMut> {
        self.protocol.cut_watch(self.requests.output(), kept_bytes_min)
    }

    /// Whether the poll with this `sequence` may keep waiting for a change. A *poll* is a request of a watch. A poll
    /// must not delay the answer to a later request, or the close of the connection.
    pub fn may_wait(&self, sequence: u64) -> bool {
        self.requests.is_last(sequence) && (!self.phase.is_closing() || self.is_watching())
    }

    pub fn requests(&mut self) -> &mut RequestQueue {
        &mut self.requests
    }

    pub fn has_output(&self) -> bool {
        self.requests.has_output()
    }

    /// The memory of this connection that counts against the buffer budget.
    pub fn buffered_bytes(&self) -> usize {
        self.input.capacity() + self.protocol.held_bytes() + self.requests.buffered_bytes()
    }

    /// The part of [`RequestPipeline::buffered_bytes`] that belongs to answers.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.requests.answer_bytes()
    }

    /// An open transaction counts as one incomplete request, because only its end frees its memory.
    pub(crate) fn pending_input(&self) -> PendingInput {
        let transaction_bytes = self.protocol.open_transaction_bytes();
        let incomplete_bytes = self.input.len() + transaction_bytes.unwrap_or(0);
        let lasting_bytes = self.protocol.held_bytes().saturating_sub(UNCOUNTED_BYTES);
        PendingInput {
            request_number: if transaction_bytes.is_some() { u64::MAX } else { self.decoded_requests },
            bytes: incomplete_bytes + self.requests.request_bytes() + lasting_bytes,
            incomplete_bytes,
        }
    }

    /// Returns the reason to close the connection, or `None` if the connection must stay open. A connection stays open
    /// until it has written its last answer. The module `state` has the rules.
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

    /// The number of admitted requests that the queue has not released yet. [`Admission`] already counts these
    /// requests.
    pub fn undispatched(&self) -> usize {
        self.requests.undispatched()
    }

    /// Returns the last output for a client that the node does not serve. Call this method only before any request of
    /// the client has reached consensus.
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

    /// Returns an error message for a client that did not complete its first request in time. Returns `None` if the
    /// input does not show the cause.
    pub fn why_too_slow(&self) -> Option<BytesMut> {
        self.protocol.why_incomplete(&self.input)
    }

    /// The bytes after a peer's hello.
    pub fn take_rest(&mut self) -> BytesMut {
        std::mem::take(&mut self.input)
    }

    /// Drops all further input. The connection closes after its last answer.
    fn begin_close(&mut self, reason: CloseReason) {
        self.phase.begin_close(reason);
        self.input = BytesMut::new();
    }

    /// Frees the memory that an idle connection does not need. Call it after each write to the socket.
    pub fn shrink_buffers(&mut self) {
        if self.input_peak_bytes > UNCOUNTED_BYTES && self.input.len() < self.input_peak_bytes / 2 {
            self.input_peak_bytes = self.input.len();
            self.input = BytesMut::from(&self.input[..]);
        }
        input::release_drained(&mut self.input);
        self.protocol.release_drained();
        self.requests.shrink_buffers();
    }
}
