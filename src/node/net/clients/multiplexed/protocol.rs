//! The interface between an event loop and a protocol whose requests may be answered in any order, such as HTTP/2.
//!
//! The crate `http` implements [`MultiplexedProtocol`]. The loops of the HTTP port own the sockets, and call the
//! protocol. The protocol itself does no input or output.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use bytes::BytesMut;
use raftkv_api::{CloseReason, ReplyResult};
use raftkv_base::Moment;
use raftkv_interthread::client_shares::ClientActivity;

use crate::{PendingInput, RequestContext};

/// Names one request within its connection. A *call* is one exchange with the client, such as an HTTP request or a gRPC
/// stream. A call may make several requests to the node. At most one of these requests may wait for changes of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTag {
    pub call: u32,
    /// Tells the requests of one call apart.
    pub part: u16,
}

/// The protocol of one connection, without its socket. Only [`MultiplexedProtocol::advance`] may do expensive work. The
/// other methods take at most linear time in their input.
pub trait MultiplexedProtocol: Send {
    /// Takes the bytes of one read. The bytes may show that the client speaks HTTP/2. The method then returns a new
    /// protocol object, which replaces `self`.
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn MultiplexedProtocol>>;
    /// Notes that the client has shut down its sending side.
    fn on_end(&mut self);
    /// Takes the reply to the request that was submitted with this `tag`.
    fn on_reply(&mut self, tag: CallTag, reply: ReplyResult);
    /// Takes one *step*: a bounded amount of decoding, submitting and encoding. The loop calls this only after it has
    /// written all earlier output.
    fn advance(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>);
    /// Appends a message that announces the close of the connection, if the protocol has such a message. A client that
    /// does not read may never get the message.
    fn announce_close(&mut self, _out: &mut BytesMut) {}
    /// Ends all calls, because the connection closes. The loop drops the replies to any requests that this method
    /// submits.
    fn on_close(&mut self, context: &mut RequestContext<'_>);

    /// Whether [`MultiplexedProtocol::advance`] would do something now.
    fn has_work(&self) -> bool;
    /// The time at which the loop must call [`MultiplexedProtocol::advance`], even without an event. This is an
    /// [unpaused time](crate::PortState::unpaused_time): the node's clock without the pauses of the process.
    fn wakes_at(&self) -> Option<Moment>;
    /// Whether the loop may read more from the socket.
    fn wants_input(&self) -> bool;
    /// The memory of the protocol that counts against the buffer budget.
    fn held_bytes(&self) -> usize;
    /// The part of [`MultiplexedProtocol::held_bytes`] that is unsent output.
    fn reply_bytes(&self) -> usize;
    /// The incomplete requests, whose progress the loop observes.
    fn pending_input(&self) -> PendingInput {
        PendingInput::default()
    }
    /// Lets the client send more of its upload, and at least the first `bytes_min`. See [`RequestContext::awaits_window`].
    fn widen_window(&mut self, _bytes_min: usize) {}
    /// Ends the incomplete requests, whose client has stopped. Returns false if only closing the connection can end them.
    fn reset_uploads(&mut self) -> bool {
        false
    }
    fn phase(&self) -> ConnectionPhase;
    /// Names the protocol, and the request for which the loop has just worked. The loop asks rarely, so the protocol must not keep
    /// any state for the reply. If the work was a read from the socket, `last_input` begins with the bytes of that read.
    fn activity(&self, last_input: Option<&[u8]>) -> ClientActivity;
    /// Whether the node should wait a little before it stops. The wait is for open requests that the client can't
    /// safely repeat.
    fn delays_drain(&self) -> bool {
        false
    }

    /// Panics if an invariant of the connection is violated. Call it between two turns, and before [`MultiplexedProtocol::on_close`].
    /// A check changes nothing, reads no clock and logs nothing, so that each seed of the simulator keeps its trace.
    #[cfg(feature = "mutants")]
    fn check_invariants(&self) {}

    /// Panics if closed connections have left anything in the state that all connections of the port share. Only a connection's protocol
    /// can reach that state, so the caller opens a protocol for this check. Call it only while no loop of the port has a client.
    #[cfg(feature = "mutants")]
    fn check_idle(&self) {}
}

/// Tells the loop whether it may or must close a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPhase {
    /// A close would lose no request. To admit a new client, a full port closes the connection that has been idle
    /// longest.
    Idle { since: Moment },
    /// A request is in progress.
    Working,
    /// The connection has a request that may stay open indefinitely, such as a watch. The port limits the number of
    /// such connections, so that health probes can still connect.
    LongLived,
    /// The loop must close the connection after it has written the output.
    Finished,
    /// The loop must close the connection at once.
    Broken(CloseReason),
}
