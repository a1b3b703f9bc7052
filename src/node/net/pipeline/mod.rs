//! The request pipeline of one ordered connection: it turns the input bytes into requests, and the replies into output
//! bytes.
//!
//! An *ordered* connection speaks the line protocol, frames or Redis's RESP. Its client may send many requests without
//! waiting. The requests must take effect in the order of their arrival, and the replies must leave in that order too.
//!
//! The connection's protocol finds the requests in the input. Each request gets a slot in the [`RequestQueue`],
//! which keeps the order. While all slots are taken, the input stays undecoded, and the loop stops reading
//! ([`RequestPipeline::wants_input`]). The [`Dispatcher`](crate::Dispatcher) decides where each request goes after the
//! queue has *released* it. The queue releases a request as soon as that request can't overtake an earlier request.
//!
//! The connection's event loop runs the pipeline, and does all reads and writes of the socket. The pipeline itself does
//! no I/O and reads no clock.
//!
//! | file | content |
//! |---|---|
//! | `input` | the undecoded bytes, and whether the loop may read more |
//! | `detection` | chooses the protocol by the first bytes, and recognizes a peer's hello |
//! | `protocol` | the chosen protocol, and the differences between the protocols |
//! | `decoding` | gives each request in the input a slot |
//! | `request_queue` | the order of requests and replies |
//! | `simple_gets` | decodes and answers simple gets in one pass, without slots |
//! | `user` | the user of the connection |
//! | `awaiting_prefixes` | holds requests until a starting node knows the prefixes of their keys |
//! | `phase` | how near the connection is to its close |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod awaiting_prefixes;
mod decoding;
mod detection;
mod input;
mod phase;
pub(crate) mod protocol;
pub(crate) mod request_queue;
pub(crate) mod simple_gets;
pub(crate) mod user;

use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, Error, ErrorCode, Reply};
use raftkv_base::limits::{PIPELINES_LEVEL, SMALL_CLIENT_BYTES};
use raftkv_base::{NodeId, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::RedisMark;
use raftkv_redis::{Delivery, RespHost};
use raftkv_wire::Hello;
use raftkv_wire::protocol::lines;

use crate::memory::ledger::UNCOUNTED_BYTES;
use crate::pipeline::awaiting_prefixes::PrefixWait;
use crate::pipeline::detection::Detection;
use crate::pipeline::input::{InputBuffer, InputState};
use crate::pipeline::phase::Phase;
use crate::pipeline::request_queue::Pacing;
use crate::{Admission, ConnectionProtocol, NetLimits, PendingInput, PendingRequest, RequestQueue};

/// The kind of program at the other end of the connection.
#[derive(Debug)]
pub enum OtherSide {
    /// A client, or a program that has not shown its kind yet.
    Client,
    /// Another node, which has sent this hello message. The connection no longer needs the pipeline.
    /// [`RequestPipeline::input`] holds the bytes after the hello.
    Peer(Box<Hello>),
}

/// The buffers, the protocol and the open requests of one ordered connection.
///
/// The event loop repeats these steps until [`Self::finished`] returns a reason:
///
/// 1. While [`Self::wants_input`] is true, pass the socket's bytes to [`Self::on_bytes`].
/// 2. Call [`Self::decode_and_dispatch`], and submit the released requests.
/// 3. Pass each reply to [`RequestPipeline::on_reply`], and repeat step 2, which encodes the reply.
/// 4. Write [`RequestQueue::output`] to the socket, and call [`Self::shrink_buffers`].
#[derive(Debug)]
pub struct RequestPipeline {
    limits: Arc<NetLimits>,
    pub input: InputBuffer,
    pub(crate) protocol: ConnectionProtocol,
    pub requests: RequestQueue,
    pub(crate) phase: Phase,
    /// A script has got `outcome_unknown`. It may still wait at the leader, where a later write would overtake it. So the connection
    /// drains, and refuses each further request.
    has_script_in_doubt: bool,
    /// Whether the connection may speak Redis's protocol. A node that was removed from the cluster refuses Redis's
    /// clients. A connection pool would otherwise get `PONG`, and take the node for healthy.
    pub(crate) admits_redis: bool,
    /// `Some` while the node may lack the prefixes of this connection's keys.
    prefix_wait: Option<Box<PrefixWait>>,
    /// Stands for the prefix for Redis with which the open requests were decoded.
    prefix_mark: RedisMark,
    /// The number of requests that have been decoded so far.
    decoded_requests: u64,
    /// The input begins with a simple get that waits for its confirmation. The queue is idle, and nothing is decoded meanwhile.
    pub(crate) has_unconfirmed_get: bool,
    /// A scratch buffer for a key together with the user's key prefix (the user's *home*).
    whole_key: Vec<u8>,
}

impl RequestPipeline {
    /// `replying_node` is the id of this node. The frame protocol includes this id in its replies. `connection` identifies
    /// the connection as a subscriber of Redis's channels.
    pub fn new(
        replying_node: NodeId,
        limits: Arc<NetLimits>,
        resp_host: Arc<dyn RespHost>,
        connection: u64,
    ) -> RequestPipeline {
        let detection = Detection::new(replying_node, limits.page_keys, resp_host, connection);
        RequestPipeline {
            input: InputBuffer::default(),
            protocol: ConnectionProtocol::Detecting(Box::new(detection)),
            requests: RequestQueue::new(Arc::clone(&limits)),
            phase: Phase::Serving,
            has_script_in_doubt: false,
            admits_redis: true,
            prefix_wait: None,
            prefix_mark: RedisMark::EMPTY_PREFIX,
            decoded_requests: 0,
            has_unconfirmed_get: false,
            whole_key: Vec::new(),
            limits,
        }
    }

    /// Appends the bytes of one read to the input. [`RequestPipeline::decode_and_dispatch`] decodes them. A closing connection
    /// drops the bytes.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        if !self.phase.is_closing() {
            let earlier = &self.input.bytes;
            let announced_bytes = if earlier.is_empty() { 0 } else { self.protocol.announced_bytes(earlier) };
            self.input.append(bytes, announced_bytes);
        }
    }

    /// Sets the feature level that all members of the cluster can read.
    pub fn set_feature_level(&mut self, level: u32) {
        self.requests.has_pipelines_level = level >= PIPELINES_LEVEL;
    }

    /// Whether the loop must call [`RequestPipeline::refresh_user`] before the connection decodes.
    #[inline]
    pub(crate) fn must_refresh_user(&self, shared: &SharedState) -> bool {
        self.requests.user.is_outdated(shared) || self.prefix_wait.is_some()
    }

    /// Updates the connection's user after a change of the cluster's users. `certificate_name` is the common name in the
    /// client's verified certificate. Returns whether that certificate has just logged a user in.
    #[cold]
    pub(crate) fn refresh_user(&mut self, shared: &SharedState, certificate_name: Option<String>) -> bool {
        let before = self.caller();
        self.update_prefix_wait(shared, certificate_name.is_some());
        let has_requests = !self.requests.is_idle();
        self.requests.user.refresh(shared, certificate_name.as_deref(), has_requests);
        self.update_protocol_user();
        self.caller() != before && !self.caller().is_anonymous()
    }

    /// Call this method after [`RequestPipeline::refresh_user`]. After an error, close the connection without a further reply.
    #[cold]
    pub(crate) fn follow_redis_prefix(&mut self) -> Result<(), CloseReason> {
        let current = RedisMark::from_prefix(&self.requests.user.state().redis_prefix);
        if self.redis_mark().is_outdated_by(current) && !self.requests.is_idle() {
            return Err(CloseReason::PrefixChanged);
        }
        self.prefix_mark = current;
        Ok(())
    }

    /// The mark for the open requests. While the connection waits for the prefixes, only its own read is open.
    #[inline]
    pub(crate) fn redis_mark(&self) -> RedisMark {
        match self.protocol {
            ConnectionProtocol::Redis(_) if self.requests.user.home().is_none() && self.prefix_wait.is_none() => {
                self.prefix_mark
            }
            ConnectionProtocol::Redis(_) => RedisMark::ANY_PREFIX,
            _ => RedisMark::NONE,
        }
    }

    /// Tells Redis's protocol about a change of the user. The other protocols leave all checks of rights to the node.
    #[inline]
    fn update_protocol_user(&mut self) {
        if let Some(state) = self.requests.user.take_change()
            && let ConnectionProtocol::Redis(resp) = &mut self.protocol
        {
            resp.on_user_state(state);
        }
    }

    pub fn caller(&self) -> Caller {
        self.requests.user.caller()
    }

    /// Decodes input, encodes replies, and appends the released requests to `pending`, as far as possible. Call this
    /// method after new input, and whenever [`RequestQueue::has_work`] returns true. After an error, close the
    /// connection at once.
    pub fn decode_and_dispatch(
        &mut self,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) -> Result<OtherSide, CloseReason> {
        self.has_unconfirmed_get = false;
        self.requests.limit_depth(admission.pipeline_depth_max());
        if self.protocol.detection().is_some()
            && let OtherSide::Peer(hello) = self.detect(admission)?
        {
            return Ok(OtherSide::Peer(hello));
        }
        if self.prefix_wait.is_some() && self.resume_prefix_wait(admission, pending).is_break() {
            return Ok(OtherSide::Client);
        }
        loop {
            self.decode(admission);
            if self.requests.is_idle() {
                self.update_protocol_user();
                break;
            }
            if self.has_script_in_doubt {
                self.refuse_behind_script(admission);
            }
            // Encoded replies free their slots. If the decoding has stopped for lack of a slot, another pass decodes
            // more input.
            let could_decode = self.may_decode();
            let Some(codec) = self.protocol.codec() else { break };
            self.requests.reply_and_dispatch(codec, admission, pending);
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
        if self.prefix_wait.is_some() {
            self.ask_for_prefixes_if_due(admission, pending);
        }
        Ok(OtherSide::Client)
    }

    /// Stores the reply to the [`PendingRequest`] with this `sequence`.
    #[inline]
    pub fn on_reply(&mut self, sequence: u64, reply: Reply, admission: &mut Admission) {
        let is_unknown = reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::OutcomeUnknown);
        if is_unknown && self.requests.has_script_in_flight() {
            self.has_script_in_doubt = true;
            // A close could leave commands without a reply. Redis's clients would then repeat their whole pipeline.
            self.phase.begin_drain();
        }
        self.requests.on_reply(sequence, reply, admission);
    }

    #[cold]
    fn refuse_behind_script(&mut self, admission: &mut Admission) {
        let message = "an earlier script of this connection may still take effect; try again on a new connection";
        self.requests.refuse_waiting(&Error::new(ErrorCode::Busy, message), admission);
        if let ConnectionProtocol::Redis(resp) = &mut self.protocol {
            resp.on_refusing_all();
        }
    }

    /// Writes a Pub/Sub message to a subscriber, after the replies to all earlier requests.
    pub(crate) fn push_delivery(&mut self, delivery: &Delivery<'_>) {
        let ConnectionProtocol::Redis(resp) = &self.protocol else { return };
        if self.phase.is_closing() {
            return;
        }
        if self.requests.is_idle() {
            return delivery.write(resp.version(), self.requests.output());
        }
        let mut encoded = BytesMut::new();
        delivery.write(resp.version(), &mut encoded);
        self.requests.push_encoded(encoded.freeze());
    }

    /// Whether the caller should read more input now.
    pub fn wants_input(&self) -> bool {
        let bytes_max = self.limits.connection_buffered_bytes_max;
        // A single frame may be larger than `bytes_max`. So a connection without open requests or unsent output may
        // always read: waiting would not free any space.
        let has_capacity = if self.has_unconfirmed_get {
            self.input.bytes.len() < lowered!(SMALL_CLIENT_BYTES)
        } else {
            self.may_decode() && (self.requests.is_drained() || self.buffered_bytes() <= bytes_max)
        };
        // A client of Redis may write its whole pipeline before it reads a reply. If the node stopped reading because
        // of unread replies, each side would wait for the other.
        let reads_ahead = || {
            self.requests.has_output()
                && self.requests.pacing == Pacing::Strict
                && self.input.bytes.len() < bytes_max / 3 * 2
        };
        match self.input.state {
            InputState::Open => !self.phase.is_closing() && (has_capacity || reads_ahead()),
            InputState::Paused => !self.phase.is_closing() && reads_ahead(),
            InputState::Ended => false,
        }
    }

    /// Whether the pipeline may decode the next request. A slot must be free, and the protocol must not be waiting for
    /// the reply to an earlier request.
    #[inline(always)]
    fn may_decode(&self) -> bool {
        self.requests.has_capacity_for_request() && !self.protocol.is_paused()
    }

    /// Returns an id for the incomplete request, if the node waits for the rest of a request. The deadline for slow
    /// senders starts again whenever this id changes.
    pub fn incomplete_request(&self) -> Option<u64> {
        (!self.input.bytes.is_empty() && !self.has_unconfirmed_get && self.wants_input() && self.may_decode()).then(
            || {
                // While the input fits two protocols, each further byte restarts the wait.
                let is_ambiguous = self.protocol.detection().is_some_and(Detection::is_ambiguous);
                self.decoded_requests + if is_ambiguous { self.input.bytes.len() as u64 } else { 0 }
            },
        )
    }

    /// Whether the poll with this `sequence` may keep waiting for a change. A *poll* is a request of a watch. A poll
    /// must not delay the reply to a later request, or the close of the connection.
    pub fn may_wait(&self, sequence: u64) -> bool {
        self.requests.is_last(sequence) && (!self.phase.is_closing() || self.protocol.is_watching())
    }

    /// The memory of this connection that counts against the buffer budget.
    pub fn buffered_bytes(&self) -> usize {
        self.input.bytes.capacity() + self.protocol.held_bytes() + self.requests.buffered_bytes()
    }

    /// The memory of this connection's requests, for the backpressure on its input.
    /// An open transaction of Redis counts as one incomplete request, because only its end frees its memory.
    pub(crate) fn pending_input(&self) -> PendingInput {
        let transaction_bytes = match &self.protocol {
            ConnectionProtocol::Redis(resp) => resp.open_transaction_bytes(),
            _ => None,
        };
        let undecoded_bytes = self.input.bytes.len() + transaction_bytes.unwrap_or(0);
        let lasting_bytes = self.protocol.held_bytes().saturating_sub(lowered!(UNCOUNTED_BYTES));
        PendingInput {
            // The constant number makes all commands of an open transaction count as one request.
            request_number: if transaction_bytes.is_some() { u64::MAX } else { self.decoded_requests },
            bytes: undecoded_bytes + self.requests.request_bytes() + lasting_bytes,
            incomplete_bytes: if self.has_unconfirmed_get { 0 } else { undecoded_bytes },
            missing_bytes: self.protocol.missing_bytes(&self.input.bytes).filter(|_| transaction_bytes.is_none()),
            unreserved_bytes: None,
        }
    }

    /// Returns the reason to close the connection, or `None` if the connection must stay open. A connection stays open
    /// until it has written its last reply. The module `phase` has the rules.
    pub fn finished(&self) -> Option<CloseReason> {
        let is_between_requests =
            || self.requests.is_drained() && self.input.bytes.is_empty() && !self.protocol.is_paused();
        match self.phase {
            Phase::Draining | Phase::DrainingAndClosing(_) if is_between_requests() => {
                Some(if self.has_script_in_doubt { CloseReason::ScriptInDoubt } else { CloseReason::Dismissed })
            }
            Phase::Serving | Phase::Draining => None,
            Phase::Closing(reason) | Phase::DrainingAndClosing(reason) => {
                let has_written_all =
                    self.requests.is_drained() || (self.requests.is_aborted() && !self.requests.has_output());
                has_written_all.then_some(reason)
            }
        }
    }

    /// Returns the last output for a client that the node does not serve. Call this method only before any request of
    /// the client has reached consensus. Each frame gets the error under its own id. The other protocols send it once.
    pub fn refuse(&mut self, code: ErrorCode, message: &str) -> BytesMut {
        match &mut self.protocol {
            ConnectionProtocol::Detecting(_) => self.requests.output().split(),
            ConnectionProtocol::Frames(frames) => {
                self.requests.refuse_all(&Reply::refused(code, message, None), &mut **frames)
            }
            ConnectionProtocol::Lines(_) => lines::error(Error::new(code, message)).into(),
            ConnectionProtocol::Redis(resp) => resp.refuse(&Error::new(code, message)),
        }
    }

    /// Drops all further input. The connection closes after its last reply.
    fn begin_close(&mut self, reason: CloseReason) {
        self.phase.begin_close(reason);
        self.input.bytes = BytesMut::new();
    }

    /// Frees the memory that an idle connection does not need. Call it after each write to the socket.
    pub fn shrink_buffers(&mut self) {
        self.input.shrink();
        self.protocol.release_drained();
        self.requests.shrink_buffers();
    }
}

#[cfg(any(test, feature = "mutants"))]
impl RequestPipeline {
    pub(crate) fn check_invariants(&self) {
        self.requests.check_invariants();
        self.check_prefix_wait();
        assert!(!self.has_unconfirmed_get || self.may_have_simple_gets(), "a get waits behind {:?}", self.requests);
        let (phase, protocol) = (self.phase, self.protocol.name());
        assert!(!phase.is_closing() || self.input.bytes.is_empty(), "a connection in {phase:?} keeps input");
        assert!(phase.is_closing() || !self.requests.is_aborted(), "an aborted connection is in {phase:?}");
        assert!(
            self.protocol.detection().is_none() || self.requests.is_idle(),
            "requests precede the protocol: {:?}",
            self.requests
        );
        let is_redis = matches!(self.protocol, ConnectionProtocol::Redis(_));
        assert_eq!(
            self.requests.pacing == request_queue::Pacing::Strict,
            is_redis,
            "whether {protocol:?} has strict pacing"
        );
    }
}
