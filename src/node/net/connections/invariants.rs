//! Asserts the invariants of the connection table between two turns. Only the unit tests and the simulator compile this file.
//!
//! Socket events are edge-triggered. So a connection that is on no list must have no work: it must wait for its socket, for a reply,
//! for memory or for a deadline.

use std::time::Instant;

use raftkv_interthread::events::ConnectionId;

use super::ConnectionTable;
use super::connection::{ConnectionRole, OpenConnection};
use crate::OrderedClient;
use crate::clients::lingering::LingerState;

impl ConnectionTable {
    /// Unlike [`ConnectionTable::iter`], this allocates nothing.
    pub fn entries(&self) -> impl Iterator<Item = (ConnectionId, &OpenConnection)> {
        self.slots.entries()
    }

    pub fn ordered_client(&self, id: ConnectionId) -> Option<&OrderedClient> {
        self.get(id)?.as_ordered()
    }

    pub fn ordered_clients(&self) -> impl Iterator<Item = (ConnectionId, &OrderedClient)> {
        self.entries().filter_map(|(id, connection)| Some((id, connection.as_ordered()?)))
    }

    /// Asserts that `list` has one entry for each connection for which `belongs` is true. Entries of closed connections don't count.
    pub fn check_list<'a>(
        &self,
        name: &str,
        list: impl Iterator<Item = &'a ConnectionId>,
        belongs: impl Fn(&OpenConnection) -> bool,
    ) {
        let mut listed = 0;
        for (id, connection) in list.filter_map(|id| Some((id, self.get(*id)?))) {
            assert!(belongs(connection), "{id:?} does not belong in the {name}: {connection:?}");
            listed += 1;
        }
        let expected = self.entries().filter(|(_, connection)| belongs(connection)).count();
        assert_eq!(listed, expected, "the open connections in the {name}");
    }

    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub fn check_invariants(&self, wakes_at: Option<Instant>) {
        self.slots.check_invariants();
        assert!(!self.has_closed, "the turn has ended without noticing a close");
        for (id, connection) in self.entries() {
            connection.check_invariants(id);
        }
        self.check_work_queues();
        self.check_deadlines(wakes_at);
        self.check_backpressure(wakes_at);
    }

    /// Asserts that no client's work is forgotten. A stopping loop leaves input unread, so this holds only before the stop.
    pub fn check_wake_ups(&self) {
        for (id, connection) in
            self.entries().filter(|(_, connection)| !connection.is_listed() && !connection.is_peer())
        {
            connection.check_at_rest(id);
        }
    }
}

impl OpenConnection {
    pub fn as_ordered(&self) -> Option<&OrderedClient> {
        if let ConnectionRole::Ordered(client) = &self.role { Some(client) } else { None }
    }

    /// Whether the loop will serve the connection without a further event.
    pub fn is_listed(&self) -> bool {
        self.is_on_ready_list || self.is_on_write_list || self.is_deferred
    }

    fn check_invariants(&self, id: ConnectionId) {
        self.transport.check_invariants();
        self.shared_output.check_invariants();
        let shared_bytes = self.shared_output.len();
        assert!(shared_bytes == 0 || self.has_output(), "no write will send the {shared_bytes} shared bytes of {id:?}");
        if let Some(client) = self.as_ordered() {
            assert_eq!(client.pipeline.requests.shared_output_bytes, shared_bytes, "the shared output of {id:?}");
        }
        if self.is_peer() || matches!(self.role, ConnectionRole::Lingering { .. }) {
            assert_eq!(self.reserve_deadline, None, "the deadline in the reserve for {:?}", self.role);
        }
    }

    fn check_at_rest(&self, id: ConnectionId) {
        assert!(!self.may_write_more(), "{id:?} is on no list, but can write: {self:?}");
        match &self.role {
            ConnectionRole::Ordered(client) => self.check_ordered_at_rest(id, client),
            ConnectionRole::Multiplexed(client) => {
                client.check_at_rest(id);
                assert!(
                    !self.has_wanted_input() || self.memory.awaits_turn,
                    "{id:?} is on no list, but can read: {self:?}"
                );
            }
            ConnectionRole::Arriving { .. } => assert!(!self.readable, "{id:?} is on no list, but can read: {self:?}"),
            ConnectionRole::Lingering { state, output, .. } => {
                assert!(!self.readable, "{id:?} is on no list, but can read: {self:?}");
                let expected: &[_] = if output.is_empty() {
                    &[LingerState::InputOpen]
                } else {
                    &[LingerState::BothOpen, LingerState::OutputOpen]
                };
                assert!(expected.contains(state), "{id:?} lingers in {state:?} with {} bytes of output", output.len());
            }
            ConnectionRole::Introduced { .. } | ConnectionRole::Peer(_) | ConnectionRole::Dialed { .. } => {}
        }
    }

    fn check_ordered_at_rest(&self, id: ConnectionId, client: &OrderedClient) {
        let requests = &client.pipeline.requests;
        assert_eq!(client.pipeline.finished(), None, "{id:?} is finished, but stays open");
        assert!(!client.has_round_ended, "{id:?} is on no list, but its read round has ended");
        let awaits_memory = requests.awaited_reply_bytes().is_some() && self.memory.is_waiting_reader;
        let will_resume = requests.has_output() || requests.awaits_oldest_reply() || awaits_memory;
        assert!(requests.is_idle() || will_resume, "nothing will resume the requests of {id:?}: {self:?}");
        // The loop may skip a read for lack of memory, and then free memory by sharing the output. It reconsiders after its next write.
        let will_read = self.memory.awaits_turn || will_resume;
        assert!(!self.has_wanted_input() || will_read, "{id:?} is on no list, but can read: {self:?}");
    }
}
