//! Chooses which connections an event loop reads and writes in a *turn*, which is one pass through the loop. Budgets
//! limit the work of each turn. Clients that exceed the budgets are *deferred*: they wait in a fair queue for a later
//! turn.
//!
//! A connection with work is on the *ready list* for reading, or on the *write list* (`connections::work_queues`). Each
//! step of a turn handles one list, and takes only the connections that were listed at the start of the step. A
//! connection that joins the list later waits for the next turn. The role of a connection decides whether `clients` or
//! `peers` does the work.

use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::ConnectionId;

use super::{DEFERRED_TURN_PARTS, Net};
use crate::connections::connection::ConnectionRole;
use crate::connections::work_queues::QueueKind;

impl Net {
    /// Reads from the peers, handles the deadlines of the links, and writes to the peers.
    pub(super) fn serve_peers(&mut self) {
        for _ in 0..self.table.ready_count(QueueKind::Peers) {
            self.read_next(QueueKind::Peers);
        }
        if self.stopping.is_none() {
            let (links, mut io) = self.peers.with_sockets(&mut self.table, &mut *self.consensus);
            links.handle_due(&mut io);
        }
        for _ in 0..self.table.to_write_count(QueueKind::Peers) {
            self.write_next(QueueKind::Peers);
        }
    }

    /// Reads from the clients on the ready list. When the budget is spent, the remaining clients go to the fair queue.
    pub(super) fn read_clients(&mut self) {
        if self.table.has_deferred() {
            return self.serve_deferred();
        }
        self.clients.budget().renew();
        for served in 0..self.table.ready_count(QueueKind::Clients) {
            if served == self.port.limits.turn_connections_max || self.clients.budget().is_spent() {
                return self.table.defer_ready(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.read_next(QueueKind::Clients);
        }
    }

    /// Writes to the clients on the write list. When the budget is spent, the remaining clients go to the fair queue.
    pub(super) fn write_clients(&mut self) {
        self.clients.budget().renew();
        for finished in 0..self.table.to_write_count(QueueKind::Clients) {
            let is_spent = self.clients.budget().is_spent() && !mutant(Guard::TurnBounded);
            if finished == self.port.limits.turn_connections_max || is_spent {
                return self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.write_next(QueueKind::Clients);
        }
    }

    /// Serves the clients in the order of the fair queue, because they have more work than one turn can do. The loop
    /// writes to each client right after reading from it.
    #[inline(never)]
    fn serve_deferred(&mut self) {
        self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
        self.clients.budget().renew_part(DEFERRED_TURN_PARTS);
        for _ in 0..self.port.limits.turn_connections_max.div_ceil(DEFERRED_TURN_PARTS) {
            let Some((flow, id)) = self.table.next_deferred() else { return };
            let spent_before = self.clients.budget().spent_bytes();
            self.read_from(id);
            self.write_to(id);
            let cost = self.clients.budget().spent_bytes() - spent_before;
            self.table.on_deferred_served(flow, id, cost as u64);
            if self.clients.budget().is_spent() && !mutant(Guard::TurnBounded) {
                return;
            }
        }
    }

    #[inline(always)]
    fn read_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_ready(queue) {
            self.read_from(id);
        }
    }

    fn write_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_to_write(queue) {
            self.write_to(id);
        }
    }

    /// Reads from a connection according to its present role. The role may have changed while the connection was on its
    /// list.
    #[inline]
    fn read_from(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Lingering { .. } => self.clients.read_lingering(&mut self.table, id),
            _ if self.stopping.is_some() => {}
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) => {
                self.clients.read_requests(&mut self.table, &mut *self.consensus, id)
            }
            ConnectionRole::Arriving { .. } => self.serve_arriving(id),
            ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => self.peers.read_inbound(&mut self.table, &mut *self.consensus, id),
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.read_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
    }

    /// Writes to a connection according to its present role, and updates its memory and its deadlines.
    #[inline]
    fn write_to(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) | ConnectionRole::Lingering { .. } => {
                return self.clients.write_replies(&mut self.table, &mut *self.consensus, id);
            }
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => {
                self.peers.write_inbound(&mut self.table, &mut *self.consensus, id);
                // A loop that stops reads from no peer, so unread input would keep it busy until its deadline.
                if self.stopping.is_none() {
                    self.peers.continue_inbound(&mut self.table, id);
                }
            }
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.write_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
        self.table.update_memory_and_deadline(id);
        self.clients.update_memory_pressure(&self.table);
    }
}
