//! The lists of connections that have work to do, and the order in which the loop takes from them. Net thread.
//!
//! Peers have a lane of their own, which goes first in every turn. So a heartbeat or its acknowledgement waits for one
//! turn's budget of client work at most. The number of clients and requests does not matter. Work beyond a turn's
//! budget stays on the list of its lane, before all later work.
//!
//! Events are edge-triggered: the poll does not report a socket again before the socket was emptied. So a socket with
//! unread input stays on a ready list, and the thread does not sleep while a ready list holds a connection. Connections
//! that wait for memory or credit are on the lists of [`super::memory_budget`] instead.
//!
//! This file chooses connections. It reads and writes no socket itself.

use std::collections::VecDeque;

use raftkv_base::guard::{Guard, holds};
use raftkv_shared::events::ConnectionId;

use crate::event_loop::Net;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};

#[derive(Debug, Default)]
pub struct Lanes {
    peers: Lane,
    clients: Lane,
}

/// In each list, the first connection has waited longest.
#[derive(Debug, Default)]
struct Lane {
    /// Connections to serve: their sockets have unread input, or they have answers to encode.
    ready: VecDeque<ConnectionId>,
    /// Connections to finish: the loop encodes and writes their answers, and sets their deadlines.
    touched: VecDeque<ConnectionId>,
}

impl Lanes {
    pub fn are_idle(&self) -> bool {
        [&self.peers, &self.clients].iter().all(|lane| lane.ready.is_empty() && lane.touched.is_empty())
    }

    fn of(&mut self, connection: &OpenConnection) -> &mut Lane {
        if connection.is_peer() { &mut self.peers } else { &mut self.clients }
    }
}

impl Net {
    /// Puts the connection on the ready list. The loop serves it later in this turn or in the next one.
    pub(crate) fn make_ready(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id)
            && !std::mem::replace(&mut connection.is_ready, true)
        {
            self.lanes.of(connection).ready.push_back(id);
        }
    }

    /// Puts the connection on the touched list. The loop then writes its output and sets its deadline, in this turn or
    /// in the next one with enough budget.
    pub(crate) fn touch(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id)
            && !std::mem::replace(&mut connection.is_touched, true)
        {
            self.lanes.of(connection).touched.push_back(id);
        }
    }

    // Each of these functions handles only connections that are on its list at the start. Connections that join the
    // list meanwhile wait for the next turn.

    pub(super) fn serve_peers(&mut self) {
        for _ in 0..self.lanes.peers.ready.len() {
            let Some(id) = self.lanes.peers.ready.pop_front() else { return };
            self.serve(id);
        }
    }

    pub(super) fn finish_peers(&mut self) {
        for _ in 0..self.lanes.peers.touched.len() {
            let Some(id) = self.lanes.peers.touched.pop_front() else { return };
            self.finish(id);
        }
    }

    pub(super) fn serve_clients(&mut self) {
        self.spent_bytes = 0;
        for _ in 0..self.lanes.clients.ready.len().min(self.limits.turn_connections_max) {
            if self.spent_bytes >= self.limits.turn_client_bytes_max {
                return;
            }
            let Some(id) = self.lanes.clients.ready.pop_front() else { return };
            self.serve(id);
        }
    }

    pub(super) fn finish_clients(&mut self) {
        self.spent_bytes = 0;
        for _ in 0..self.lanes.clients.touched.len().min(self.limits.turn_connections_max) {
            if self.spent_bytes >= self.limits.turn_client_bytes_max && holds(Guard::TurnBounded) {
                return;
            }
            let Some(id) = self.lanes.clients.touched.pop_front() else { return };
            self.finish(id);
        }
    }

    /// Runs `answer`, which touches one client at most. Finishes that client now, unless it has its place on the list already.
    pub(crate) fn finish_at_once(&mut self, answer: impl FnOnce(&mut Net)) {
        let earlier = self.lanes.clients.touched.len();
        answer(self);
        if let Some(id) = self.lanes.clients.touched.remove(earlier) {
            self.finish(id);
        }
    }

    fn serve(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        connection.is_ready = false;
        let is_lingering = matches!(connection.role, ConnectionRole::Lingering { .. });
        self.touch(id);
        if self.stopping.is_some() && !is_lingering {
            return;
        }
        match self.connections.get(id).map(|connection| &connection.role) {
            Some(ConnectionRole::Client(_) | ConnectionRole::Session(_)) => self.serve_client(id),
            Some(ConnectionRole::Arriving { .. }) => self.serve_arriving(id),
            Some(ConnectionRole::Lingering { .. }) => self.serve_lingering(id),
            Some(ConnectionRole::Peer(_)) => self.serve_peer(id),
            Some(&ConnectionRole::Dialed { peer, .. }) => self.serve_dialed(id, peer),
            None => {}
        }
    }

    fn finish(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        connection.is_touched = false;
        match connection.role {
            ConnectionRole::Client(_) => self.finish_client(id),
            ConnectionRole::Session(_) => self.finish_session(id),
            ConnectionRole::Arriving { .. } => {}
            ConnectionRole::Lingering { .. } => self.finish_lingering(id),
            ConnectionRole::Peer(_) => self.finish_peer(id),
            ConnectionRole::Dialed { peer, .. } => self.finish_dialed(id, peer),
        }
        self.watch(id);
    }
}
