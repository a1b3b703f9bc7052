//! Ends the connections of clients that this node can't serve. Runs on each loop of both ports.
//!
//! A dismissed connection first gets all its answers. Redis's clients repeat a command that has none, although it may have been applied.

use raftkv_api::{CloseReason, ErrorCode};
use raftkv_shared::events::{ConnectionId, Dismissal};
use raftkv_shared::reads::{NodeCondition, Served};

use crate::Conversation;
use crate::event_loop::Net;
use crate::event_loop::connection::ConnectionRole;

/// A request of `conversation` has failed with `code`.
#[cold]
pub(super) fn on_error(conversation: &mut Conversation, code: ErrorCode, served: &Served) {
    if served.is_stopping() {
        conversation.on_node_stopping();
    }
    let must_leave = served.conditions.has(NodeCondition::Removed)
        || (served.conditions.has(NodeCondition::Isolated) && conversation.closes_at_stop());
    if must_leave && code == ErrorCode::NoLeader {
        conversation.dismiss();
    }
}

impl Net {
    #[cold]
    pub(super) fn on_dismissal(&mut self, dismissal: Dismissal) {
        for id in self.connections.ids() {
            match self.connections.get_mut(id).map(|connection| &mut connection.role) {
                Some(ConnectionRole::Client(conversation))
                    if dismissal == Dismissal::Removed || conversation.closes_at_stop() =>
                {
                    conversation.dismiss();
                    self.touch(id);
                }
                Some(ConnectionRole::Session(_)) if dismissal != Dismissal::Isolated => {
                    self.dismiss_session(id, dismissal);
                }
                _ => {}
            }
        }
    }

    /// A subscriber in RESP3 can write too. Without a leader no message comes, so the close can wait for the open answers.
    pub(super) fn end_subscriber(&mut self, id: ConnectionId, reason: CloseReason) {
        if reason == CloseReason::MessagesLost
            && self.served.leaderless_since().is_some()
            && let Some(connection) = self.connections.get_mut(id)
            && let ConnectionRole::Client(conversation) = &mut connection.role
            && !conversation.requests().is_drained()
        {
            return conversation.dismiss();
        }
        self.close(id, reason);
    }
}
