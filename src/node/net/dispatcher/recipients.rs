//! The interface through which the dispatcher hands replies to connections.
//!
//! The dispatcher routes the requests of an event loop's clients, but owns no connection. So its caller passes in a
//! [`Recipients`]. The event loop implements the trait with its connection table (`clients/recipients.rs`). The
//! fuzzer has its own implementation.
//!
//! Connections are of two kinds: *ordered* (lines, frames or RESP) and *multiplexed* (HTTP or gRPC).

use raftkv_api::ReplyResult;
use raftkv_interthread::events::ConnectionId;

use crate::{CallTag, OrderedClient};

/// The connections of one loop, as the receivers of replies. A loop with only one kind of connection can leave out the
/// methods for the other kind.
pub trait Recipients {
    /// The ordered connection with this id, or `None` if it has ended.
    fn ordered(&mut self, _id: ConnectionId) -> Option<&mut OrderedClient> {
        None
    }

    /// The common name of the connection's verified certificate.
    fn certificate_name(&self, _id: ConnectionId) -> Option<String> {
        None
    }

    /// Reports that consensus has answered or confirmed requests of an ordered connection. `requests` is their number.
    /// The loop must serve the connection.
    fn on_replied(&mut self, _id: ConnectionId, _requests: u32) {}

    /// Whether the socket of an ordered connection holds further input that the next turn will read.
    fn has_input(&self, _id: ConnectionId) -> bool {
        false
    }

    /// Reports that the scheduler has admitted all waiting requests of an ordered connection. The loop may now read
    /// from the connection again.
    fn on_resumed(&mut self, _id: ConnectionId) {}

    /// Takes the reply to a request of a multiplexed connection. The connection may have ended meanwhile.
    fn on_reply(&mut self, _id: ConnectionId, _tag: CallTag, _reply: ReplyResult) {}
}
