//! The interface between a client's connection and its protocol: bytes become requests, and answers become bytes.
//!
//! The connection, in the crate `net`, keeps the order of requests and all bounds, for all protocols alike. To add a
//! protocol, write one type that implements [`Protocol`], and let `Detection` recognize its first byte.
//!
//! ```text
//!              input                                        a request, to the node
//! socket ----------------> Protocol::next ---->  connection  ---------------------------->
//!        <---------------- Protocol::answer <--  connection  <----------------------------
//!              output                                       its answer
//! ```
//!
//! | type | protocol |
//! |---|---|
//! | `Detection` | not known yet: the first bytes of the connection decide |
//! | [`Frames`] | protobuf messages, and the text commands of the original program's clients |
//! | [`Lines`] | one command a line, for people and scripts |
//! | `Resp` | the commands of Redis |
//!
//! **Simple requests.** [`Protocol::simple`] finds the most frequent requests without an allocation. The connection joins
//! such writes into runs, and answers such reads straight into its output. [`Protocol::next`] gets only the other requests.
//!
//! **Answers in parts.** A listing on a line may be longer than any buffer. Such an answer comes in parts: after each
//! part, [`Protocol::answer`] returns the request for the next one. The connection sends this request only after the
//! client has taken most of the output. So a connection holds one part at a time.
//!
//! **Watches.** A watch on a line is an answer in parts without an end. Answers leave in the order of the requests, so
//! the next command ends the watch.

pub mod frames;
pub mod lines;
mod listing;
mod watching;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
pub use frames::Frames;
pub use lines::Lines;
use raftkv_api::access::Identity;
use raftkv_api::{CloseReason, IfNotLeading, Reply, Request, SimpleRead, SimpleRequest};

use super::{CompoundRequest, Hello, input};

/// One protocol on one connection. A *unit* is the piece of input that holds one request: a line, a frame or a command.
///
/// The connection calls the methods in this order:
///
/// 1. It offers the input to [`Protocol::simple`] and [`Protocol::compound`]. If it takes their request, it calls
///    [`Protocol::open_simple`], or answers a read at once with [`Protocol::answer_simple`].
/// 2. Otherwise it calls [`Protocol::next`], unless [`Protocol::is_paused`].
/// 3. It calls [`Protocol::answer`] once for each opened request and each [`Next::Request`], in their order, and again
///    after each [`AnswerRemainder::Part`]. A request that the connection refuses gets its answer in the same way.
///
/// So an implementation keeps the data for its open answers in a queue, [`PendingAnswers`].
///
/// The connection limits the number of open requests and the size of the output. The implementation has these duties:
///
/// - It must refuse a unit that is too long, with [`Next::Last`] or [`Next::Close`]. While no answer is open, the
///   connection reads more input as long as [`Protocol::next`] returns [`Next::Incomplete`].
/// - It must leave an incomplete unit in `input`. The deadline for slow clients counts only while `input` has bytes.
/// - It must limit the size of each part of an answer.
/// - It must include all memory of its open answers in [`Protocol::held_bytes`].
pub trait Protocol: fmt::Debug + Send {
    /// The name that operators see. `None`: the protocol is not known yet.
    fn name(&self) -> Option<&'static str> {
        None
    }

    /// Takes the next request from the front of `input`, after [`Protocol::simple`] has declined it. With
    /// `is_input_ended`, the client has closed its side, and no more bytes follow. If this function then returns
    /// [`Next::Incomplete`], the rest of `input` gets no answer.
    fn next(&mut self, input: &mut BytesMut, is_input_ended: bool) -> Next;

    /// The request at the front of `input`, if it is complete and simple. The request must mean the same as it would in
    /// [`Protocol::next`]. The connection removes its bytes from the input, and then calls [`Protocol::open_simple`] or
    /// [`Protocol::answer_simple`].
    fn simple<'a>(&self, _input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        None
    }

    /// Like [`Protocol::simple`], for a caller that wants only gets. It may decline the writes.
    fn simple_get<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        self.simple(input)
    }

    /// Like [`Protocol::simple`], for a small transaction or a write in a session. [`Protocol::next`] reads these requests too.
    fn compound<'a>(&self, _input: &'a [u8]) -> Option<CompoundRequest<'a>> {
        None
    }

    /// The connection has taken the simple request with this `id`. Its answer comes through [`Protocol::answer`].
    fn open_simple(&mut self, _id: u64) {
        unreachable!("this protocol finds no simple request")
    }

    /// Answers the simple read with this `id`, while no other answer is open. If the leader lease has ended during the
    /// read, the connection withdraws the output, and parses the same request again.
    fn answer_simple(&mut self, _id: u64, _read: &SimpleRead<'_>, _out: &mut BytesMut) {
        unreachable!("this protocol finds no simple request")
    }

    /// Writes the answer, or the next part of it, to the oldest open request.
    fn answer(&mut self, reply: &Reply, out: &mut BytesMut) -> AnswerRemainder;

    /// The user of the connection has changed, or the cluster's rules have.
    fn on_user_state(&mut self, _user: &UserState) {}

    /// The node has begun to stop, so the stop may be the cause of later errors.
    fn on_node_stopping(&mut self) {}

    /// Whether the protocol's clients repeat a request only after a closed connection, and never after an error. A
    /// stopping node then refuses nothing: it sends the answers that it has, and closes. A removed node, or a node that
    /// stays without a leader, also closes these connections.
    fn closes_at_stop(&self) -> bool {
        false
    }

    /// The single answer to a client whose connection the node refuses, for example at the limit on connections. With
    /// `None`, each request of the client gets `refusal` as its answer.
    fn refuse(&self, _refusal: &Reply) -> Option<BytesMut> {
        None
    }

    /// The answer to a client that did not complete its first request in time, if `input` shows the cause.
    fn why_incomplete(&self, _input: &[u8]) -> Option<BytesMut> {
        None
    }

    /// The size of the unit at the front of `input`, if its first bytes announce it. Otherwise 0.
    fn announced_bytes(&self, _input: &[u8]) -> usize {
        0
    }

    /// Whether the other side is known to be a client, not a peer.
    fn is_client(&self) -> bool {
        true
    }

    /// Whether the unit at the front of `input` may be a peer's hello.
    fn may_be_hello(&self, _input: &[u8]) -> bool {
        false
    }

    /// Whether the input is a complete request in one protocol, but further bytes may show another protocol. The connection calls
    /// [`Protocol::decide`] after a short wait.
    fn awaits_detection(&self) -> bool {
        false
    }

    /// Ends the wait of [`Protocol::awaits_detection`]: the input so far decides the protocol.
    fn decide(&mut self) {}

    /// Writes a message for a subscriber.
    fn write_delivery(&self, _pattern: Option<&Bytes>, _channel: &[u8], _message: &[u8], _out: &mut BytesMut) {
        unreachable!("this protocol has no subscriptions")
    }

    /// Whether the last open answer goes on for as long as the connection lasts.
    fn is_watching(&self) -> bool {
        false
    }

    /// Whether the next request depends on an open answer. The connection does not call [`Protocol::next`] meanwhile.
    fn is_paused(&self) -> bool {
        false
    }

    fn pacing(&self) -> Pacing {
        Pacing::Eager
    }

    /// Shortens the `unsent` output of a watcher that reads too slowly. The result keeps at least the first
    /// `kept_bytes_min` bytes, and ends with an error that tells the watcher where to resume.
    fn cut_watch(&self, _unsent: &[u8], _kept_bytes_min: usize) -> Option<BytesMut> {
        None
    }

    /// Memory of the open answers.
    fn held_bytes(&self) -> usize;

    /// The memory of the commands that wait for the end of their transaction. `None`: no transaction is open.
    fn open_transaction_bytes(&self) -> Option<usize> {
        None
    }

    /// Releases memory that an idle connection does not need.
    fn release_drained(&mut self) {}
}

/// The connection's user, and the cluster's rules for logins. The node checks the rights of all requests. So a protocol
/// needs this state only for the commands that it answers itself.
#[derive(Clone, Debug, Default)]
pub struct UserState {
    pub identity: Arc<Identity>,
    /// Whether the cluster has ever had a user.
    pub has_users: bool,
    /// Whether a client needs a user.
    pub is_enforced: bool,
    /// Whether the client has a verified certificate with a name.
    pub has_certificate: bool,
    /// The key prefix of each client of Redis whose user has no home.
    pub redis_prefix: Bytes,
}

/// The result of [`Protocol::next`].
#[derive(Debug)]
pub enum Next {
    /// The next request is not complete. All its bytes stay in `input`.
    Incomplete,
    /// A request for the node. It satisfies `Request::check`.
    Request { request: Request, if_not_leading: IfNotLeading, length: AnswerLength },
    /// The protocol answers this request itself. Empty: the request needs no answer.
    Answer(Bytes),
    /// The connection speaks another protocol from here on.
    Speak(Box<dyn Protocol>),
    /// The connection belongs to a peer.
    Hello(Box<Hello>),
    /// The last unit of this connection. It closes after all answers.
    Last { answer: Bytes, reason: CloseReason },
    /// The connection closes at once, without the open answers.
    Close(CloseReason),
}

/// How a connection treats a long pipeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pacing {
    /// The connection dispatches as many requests as its output buffer can probably hold the answers for.
    Eager,
    /// For clients that retry nothing, and that write a whole pipeline before they read. The connection buffers more
    /// input, reserves capacity for the largest answer to each read, and keeps few bytes of writes in flight.
    Strict,
}

/// How long an answer can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerLength {
    /// The answer fits into one reply.
    Whole,
    /// The answer may come in parts. Only reads have such answers. Later writes of the connection wait for the last part.
    Parts,
}

/// The next step after [`Protocol::answer`].
#[derive(Debug, PartialEq, Eq)]
pub enum AnswerRemainder {
    /// The answer is complete.
    Nothing,
    /// The answer goes on with the reply to this request, which must be a read. Only an answer with [`AnswerLength::Parts`]
    /// can go on.
    Part { request: Request, if_not_leading: IfNotLeading },
    /// Neither this request nor a later one gets an answer. The connection closes after the earlier answers. See
    /// [`Protocol::closes_at_stop`].
    Close,
}

/// The data that a protocol keeps for its open answers, oldest first.
#[derive(Debug)]
pub struct PendingAnswers<T>(VecDeque<T>);

impl<T> Default for PendingAnswers<T> {
    fn default() -> PendingAnswers<T> {
        PendingAnswers(VecDeque::new())
    }
}

impl<T> PendingAnswers<T> {
    pub fn push(&mut self, answer: T) {
        self.0.push_back(answer);
    }

    pub fn oldest(&mut self) -> &mut T {
        self.0.front_mut().expect("the connection writes one answer for each request")
    }

    pub fn newest(&self) -> Option<&T> {
        self.0.back()
    }

    pub fn newest_mut(&mut self) -> Option<&mut T> {
        self.0.back_mut()
    }

    pub fn take_oldest(&mut self) -> T {
        self.0.pop_front().expect("the connection writes one answer for each request")
    }

    pub fn close_oldest(&mut self) {
        self.0.pop_front();
    }

    pub fn held_bytes(&self) -> usize {
        self.0.capacity() * size_of::<T>()
    }

    pub fn release_drained(&mut self) {
        input::release_drained_queue(&mut self.0);
    }
}
