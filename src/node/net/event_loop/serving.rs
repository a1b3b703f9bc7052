//! Serves the connections that have work, within the budgets of a turn.
//!
//! Each step handles only the connections that are on its list at the start. Those that join later wait for the next turn.

use raftkv_base::guard::{Guard, holds};
use raftkv_interthread::events::ConnectionId;

use super::{DEFERRED_TURN_PARTS, Net};
use crate::connections::connection::ConnectionRole;
use crate::connections::work_queues::QueueKind;

impl Net {
    pub(super) fn serve_peers(&mut self) {
        for _ in 0..self.table.ready_count(QueueKind::Peers) {
            self.serve_next(QueueKind::Peers);
        }
        if self.stopping.is_none() && self.peers.count() > 0 {
            self.peers.handle_due_links(&mut self.table, &mut *self.consensus);
        }
        for _ in 0..self.table.touched_count(QueueKind::Peers) {
            self.finish_next(QueueKind::Peers);
        }
    }

    pub(super) fn serve_clients(&mut self) {
        if self.table.has_deferred() {
            return self.serve_deferred();
        }
        self.clients.budget().renew();
        for served in 0..self.table.ready_count(QueueKind::Clients) {
            if served == self.port.limits.turn_connections_max || self.clients.budget().is_spent() {
                return self.table.defer_ready(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.serve_next(QueueKind::Clients);
        }
    }

    pub(super) fn finish_clients(&mut self) {
        self.clients.budget().renew();
        for finished in 0..self.table.touched_count(QueueKind::Clients) {
            let is_spent = self.clients.budget().is_spent() && holds(Guard::TurnBounded);
            if finished == self.port.limits.turn_connections_max || is_spent {
                return self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.finish_next(QueueKind::Clients);
        }
    }

    /// The clients have more work than one turn can do. Each is read and written in its turn.
    #[inline(never)]
    fn serve_deferred(&mut self) {
        self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
        self.clients.budget().renew_part(DEFERRED_TURN_PARTS);
        for _ in 0..self.port.limits.turn_connections_max.div_ceil(DEFERRED_TURN_PARTS) {
            let Some((flow, id)) = self.table.next_deferred() else { return };
            let spent_before = self.clients.budget().spent_bytes();
            self.serve(id);
            self.finish(id);
            let cost = self.clients.budget().spent_bytes() - spent_before;
            self.table.on_deferred_served(flow, id, cost as u64);
            if self.clients.budget().is_spent() && holds(Guard::TurnBounded) {
                return;
            }
        }
    }

    #[inline(always)]
    fn serve_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_ready(queue) {
            self.serve(id);
        }
    }

    fn finish_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_touched(queue) {
            self.finish(id);
        }
    }

    /// The role decides, because it may have changed while the connection was on its list.
    #[inline]
    fn serve(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Lingering { .. } => self.clients.serve_lingering(&mut self.table, id),
            _ if self.stopping.is_some() => {}
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) => {
                self.clients.serve(&mut self.table, &mut *self.consensus, id)
            }
            ConnectionRole::Arriving { .. } => self.serve_arriving(id),
            ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => self.peers.serve_inbound(&mut self.table, &mut *self.consensus, id),
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.serve_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
    }

    #[inline]
    fn finish(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) | ConnectionRole::Lingering { .. } => {
                return self.clients.finish(&mut self.table, &mut *self.consensus, id);
            }
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => self.peers.finish_inbound(&mut self.table, &mut *self.consensus, id),
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.finish_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
        self.table.on_finished(id);
        self.clients.note_memory(&self.table);
    }
}
