//! The interface between a client's connection and its protocol: bytes become requests, and replies become bytes.
//!
//! A [`Protocol`] only decodes and encodes. The connection's `RequestPipeline`, in the crate `net`, detects the protocol,
//! keeps the order of the requests, and enforces the limits.
//!
//! ```text
//!              input                                        a request, to the node
//! socket ----------------> Protocol::next ---->  connection  ---------------------------->
//!        <----------------- Protocol::reply <--  connection  <----------------------------
//!              output                                       its reply
//! ```
//!
//! | type | protocol |
//! |---|---|
//! | [`Frames`] | protobuf messages, and the text commands of the original program's clients |
//! | [`Lines`] | one command a line, for people and scripts |
//! | `Resp`, in the crate `redis` | the commands of Redis |
//!
//! **Simple requests.** [`Protocol::simple`] finds the most frequent requests without an allocation. The connection joins
//! such writes into groups, and answers such reads straight into its output. [`Protocol::next`] gets only the other requests.
//!
//! **Replies in parts.** A listing on a line may be longer than any buffer. Such a reply comes in parts: after each
//! part, [`Protocol::reply`] returns the request for the next one. The connection sends this request only after the
//! client has taken most of the output. So a connection holds one part at a time.
//!
//! **Watches.** A watch on a line is a reply in parts without an end. Replies leave in the order of the requests, so
//! the next command ends the watch.

pub mod frames;
pub mod lines;
mod listing;
mod watching;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
pub use frames::Frames;
pub use lines::Lines;
use raftkv_api::{CloseReason, IfNotLeading, Reply, Request, SimpleRead, SimpleRequest};

use super::{CompoundRequest, input};

/// The decoder and the encoder of one connection.
///
/// The connection calls the methods in this order:
///
/// 1. It offers the input to [`Protocol::simple`] and [`Protocol::compound`]. If it takes their request, it calls
///    [`Protocol::open_simple`], or answers a read at once with [`Protocol::reply_to_simple`].
/// 2. Otherwise it calls [`Protocol::next`].
/// 3. It calls [`Protocol::reply`] once for each opened request and each [`Next::Request`], in their order, and again
///    after each [`ReplyRemainder::Part`]. A request that the connection refuses gets its reply in the same way.
///
/// So an implementation keeps the data for its open replies in a queue, [`PendingReplies`].
///
/// The connection limits the number of open requests and the size of the output. The implementation has these duties:
///
/// - It must refuse a request that is too long, with [`Next::Last`]. While no reply is open, the
///   connection reads more input as long as [`Protocol::next`] returns [`Next::Incomplete`].
/// - It must leave an incomplete request in `input`. The deadline for slow clients counts only while `input` has bytes.
/// - It must limit the size of each part of a reply.
pub trait Protocol {
    /// Takes the next request from the front of `input`, after [`Protocol::simple`] has declined it. With
    /// `is_input_ended`, the client has closed its side, and no more bytes follow. If this function then returns
    /// [`Next::Incomplete`], the rest of `input` gets no reply.
    fn next(&mut self, input: &mut BytesMut, is_input_ended: bool) -> Next;

    /// The request at the front of `input`, if it is complete and simple. The request must mean the same as it would in
    /// [`Protocol::next`]. The connection removes its bytes from the input, and then calls [`Protocol::open_simple`] or
    /// [`Protocol::reply_to_simple`].
    fn simple<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>>;

    /// Like [`Protocol::simple`], for a caller that wants only gets. It may decline the writes.
    fn simple_get<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        self.simple(input)
    }

    /// Like [`Protocol::simple`], for a small transaction or a write in a session. [`Protocol::next`] reads these requests too.
    fn compound<'a>(&self, _input: &'a [u8]) -> Option<CompoundRequest<'a>> {
        None
    }

    /// Notes that the connection has queued the simple request with this `id`. [`Protocol::reply`] encodes its reply later.
    fn open_simple(&mut self, id: u64);

    /// Answers the simple read with this `id`, while no other reply is open.
    fn reply_to_simple(&mut self, id: u64, read: &SimpleRead<'_>, out: &mut BytesMut);

    /// Writes the reply, or the next part of it, to the oldest open request.
    fn reply(&mut self, reply: &Reply, out: &mut BytesMut) -> ReplyRemainder;
}

/// The result of [`Protocol::next`].
#[derive(Debug)]
pub enum Next {
    /// The next request is not complete. All its bytes stay in `input`.
    Incomplete,
    /// A request for the node. It satisfies `Request::check`.
    Request { request: Request, if_not_leading: IfNotLeading, length: ReplyLength },
    /// The protocol answers this request itself. Empty: the request needs no reply.
    Reply(Bytes),
    /// No further request can follow. The connection sends all open replies, then this `reply`, and closes.
    Last { reply: Bytes, reason: CloseReason },
}

/// How long a reply can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyLength {
    /// One [`Reply`] of the node holds the whole reply to the client.
    Whole,
    /// The reply may come in parts. Only reads have such replies. Later writes of the connection wait for the last part.
    Parts,
}

/// The next step after [`Protocol::reply`].
#[derive(Debug, PartialEq, Eq)]
pub enum ReplyRemainder {
    /// The reply is complete.
    Nothing,
    /// The next part comes from this request, which must be a read. Only a reply with [`ReplyLength::Parts`]
    /// can go on.
    Part { request: Request, if_not_leading: IfNotLeading },
    /// Neither this request nor a later one gets a reply. The connection closes after the earlier replies. Redis's
    /// clients need this, because they retry after a closed connection, and never after an error.
    Close,
}

/// The data that a protocol keeps for its open replies, oldest first.
#[derive(Debug)]
pub struct PendingReplies<T>(VecDeque<T>);

impl<T> Default for PendingReplies<T> {
    fn default() -> PendingReplies<T> {
        PendingReplies(VecDeque::new())
    }
}

impl<T> PendingReplies<T> {
    pub fn push(&mut self, reply: T) {
        self.0.push_back(reply);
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
