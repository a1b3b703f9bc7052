//! The lists of connections that have work to do. Net thread.
//!
//! Peers have a queue of their own, which goes first in every turn. So a heartbeat or its acknowledgement waits for one
//! turn's budget of client work at most. The number of clients and requests does not matter.
//!
//! The lists keep the order of arrival. That order is fair as long as one turn serves all clients. Otherwise, the loop *defers* the
//! remaining clients to a fair queue, and all further clients too, until that queue is empty.
//!
//! Events are edge-triggered: the poll does not report a socket again before the socket was emptied. So a socket with
//! unread input stays on a ready list, and the thread does not sleep while a ready list holds a connection. Connections
//! that wait for memory or credit are on no list here.

use std::collections::VecDeque;

use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::fair_queue::FairQueue;

use crate::connections::connection::OpenConnection;

#[derive(Clone, Copy, Debug)]
pub enum QueueKind {
    Peers,
    Clients,
}

#[derive(Debug, Default)]
pub(super) struct WorkQueues {
    lists: [WorkQueue; 2],
    pub deferred: FairQueue<ConnectionId>,
}

/// In each list, the first connection has waited longest.
#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    /// Connections to serve: their sockets have unread input, or they have answers to encode.
    pub ready: VecDeque<ConnectionId>,
    /// Connections to finish: the loop encodes and writes their answers, and sets their deadlines.
    pub to_write: VecDeque<ConnectionId>,
}

impl WorkQueues {
    #[inline]
    pub fn are_idle(&self) -> bool {
        self.deferred.is_empty() && self.lists.iter().all(|queue| queue.ready.is_empty() && queue.to_write.is_empty())
    }

    #[inline]
    pub fn get(&self, kind: QueueKind) -> &WorkQueue {
        &self.lists[kind as usize]
    }

    #[inline]
    pub fn get_mut(&mut self, kind: QueueKind) -> &mut WorkQueue {
        &mut self.lists[kind as usize]
    }

    #[inline]
    pub fn of(&mut self, connection: &OpenConnection) -> &mut WorkQueue {
        self.get_mut(if connection.is_peer() { QueueKind::Peers } else { QueueKind::Clients })
    }
}
