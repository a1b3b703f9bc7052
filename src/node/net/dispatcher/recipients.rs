//! The dispatcher's way to the connections of its loop. Pure.

use raftkv_api::Answer;
use raftkv_interthread::events::ConnectionId;

use crate::{CallTag, MemoryPressure, OrderedClient, UnreadAnswer};

/// The connections of a loop, as the receivers of answers. The defaults suit a loop without that kind of connection.
pub trait Recipients {
    /// `None`: the connection has ended.
    fn ordered(&mut self, _id: ConnectionId) -> Option<&mut OrderedClient> {
        None
    }

    /// The common name of the connection's verified certificate.
    fn certificate_name(&self, _id: ConnectionId) -> Option<String> {
        None
    }

    /// An ordered connection has got the answers to this many requests from consensus.
    fn on_replied(&mut self, _id: ConnectionId, _requests: u32) {}

    /// Whether the next turn will find further requests in the socket of a resumed connection.
    fn has_input(&self, _id: ConnectionId) -> bool {
        false
    }

    /// An ordered connection has no waiting requests any more, so the loop may read from it again.
    fn on_resumed(&mut self, _id: ConnectionId) {}

    /// An ordered connection has got the answers to this many held reads. `large`: the first one that may fill the socket.
    /// Returns how full the memory budget is now, if the loop has one.
    fn on_round_ended(
        &mut self,
        _id: ConnectionId,
        _reads: usize,
        _large: Option<UnreadAnswer>,
    ) -> Option<MemoryPressure> {
        None
    }

    /// Takes the answer for a multiplexed connection, which may have ended.
    fn on_answer(&mut self, _id: ConnectionId, _tag: CallTag, _answer: Answer) {}
}
