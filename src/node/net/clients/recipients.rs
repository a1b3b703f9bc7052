//! Lets the dispatcher hand replies to the connections in an event loop's table.
//!
//! The dispatcher routes requests and replies, but has no access to the connections. So it calls the trait
//! [`Recipients`], which this file implements. When a connection gets a reply, this code also schedules a write to
//! its socket.

use raftkv_api::ReplyResult;
use raftkv_base::Moment;
use raftkv_interthread::events::ConnectionId;

use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::{CallTag, OrderedClient, Recipients};

pub struct TableRecipients<'a> {
    pub table: &'a mut ConnectionTable,
    /// The time at which consensus had the replies ready. It is zero if that time was not measured.
    pub ready: Moment,
}

impl Recipients for TableRecipients<'_> {
    #[inline]
    fn ordered(&mut self, id: ConnectionId) -> Option<&mut OrderedClient> {
        self.table.get_mut(id)?.ordered()
    }

    fn certificate_name(&self, id: ConnectionId) -> Option<String> {
        self.table.get(id)?.transport.certificate_name()
    }

    #[inline]
    fn on_replied(&mut self, id: ConnectionId, requests: u32) {
        if let Some(connection) = self.table.get_mut(id) {
            connection.unwritten.add(self.ready, requests);
            self.table.schedule_write(id);
        }
    }

    fn has_input(&self, id: ConnectionId) -> bool {
        self.table.get(id).is_some_and(OpenConnection::has_wanted_input)
    }

    fn on_resumed(&mut self, id: ConnectionId) {
        if self.has_input(id) {
            self.table.make_ready(id);
        }
    }

    #[inline]
    fn on_reply(&mut self, id: ConnectionId, tag: CallTag, reply: ReplyResult) {
        if let Some(connection) = self.table.get_mut(id)
            && let Some(client) = connection.multiplexed()
        {
            client.on_reply(tag, reply);
            connection.unwritten.add(self.ready, 1);
            self.table.schedule_write(id);
        }
    }
}
