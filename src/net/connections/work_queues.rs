//! The lists of connections that have work to do. Net thread.
//!
//! Peers have a queue of their own, which goes first in every turn. So a heartbeat or its acknowledgement waits for one
//! turn's budget of client work at most. The number of clients and requests does not matter. Work beyond a turn's
//! budget stays on the list of its queue, before all later work.
//!
//! Events are edge-triggered: the poll does not report a socket again before the socket was emptied. So a socket with
//! unread input stays on a ready list, and the thread does not sleep while a ready list holds a connection. Connections
//! that wait for memory or credit are on no list here.

use std::collections::VecDeque;

use raftkv_shared::events::ConnectionId;

use crate::connections::connection::OpenConnection;

#[derive(Clone, Copy, Debug)]
pub enum QueueKind {
    Peers,
    Clients,
}

#[derive(Debug, Default)]
pub(super) struct WorkQueues([WorkQueue; 2]);

/// In each list, the first connection has waited longest.
#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    /// Connections to serve: their sockets have unread input, or they have answers to encode.
    pub ready: VecDeque<ConnectionId>,
    /// Connections to finish: the loop encodes and writes their answers, and sets their deadlines.
    pub touched: VecDeque<ConnectionId>,
}

impl WorkQueues {
    #[inline]
    pub fn are_idle(&self) -> bool {
        self.0.iter().all(|queue| queue.ready.is_empty() && queue.touched.is_empty())
    }

    #[inline]
    pub fn get(&self, kind: QueueKind) -> &WorkQueue {
        &self.0[kind as usize]
    }

    #[inline]
    pub fn get_mut(&mut self, kind: QueueKind) -> &mut WorkQueue {
        &mut self.0[kind as usize]
    }

    #[inline]
    pub fn of(&mut self, connection: &OpenConnection) -> &mut WorkQueue {
        self.get_mut(if connection.is_peer() { QueueKind::Peers } else { QueueKind::Clients })
    }
}
