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
use raftkv_interthread::fair_queue::{FairQueue, Flow};

use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;

/// The system calls for one service of a connection take as long as this many bytes.
const SERVICE_COST: u64 = 4096;
/// The cost of a service is the estimate for the next one, up to this size. Too high an estimate is not refunded.
const ESTIMATE_MAX: u64 = 64 * 1024;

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

impl ConnectionTable {
    /// Puts the connection on the ready list. The loop serves it later in this turn or in the next one.
    pub fn make_ready(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.is_on_ready_list, true)
        {
            self.queues.of(connection).ready.push_back(id);
        }
    }

    /// Puts the connection on the touched list. The loop then writes its output and sets its deadline, in this turn or
    /// in the next one with enough budget.
    pub fn schedule_write(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.is_on_write_list, true)
        {
            self.queues.of(connection).to_write.push_back(id);
        }
    }

    #[inline]
    pub fn is_idle(&self) -> bool {
        self.queues.are_idle()
    }

    #[inline]
    pub fn ready_count(&self, kind: QueueKind) -> usize {
        self.queues.get(kind).ready.len()
    }

    #[inline]
    pub fn to_write_count(&self, kind: QueueKind) -> usize {
        self.queues.get(kind).to_write.len()
    }

    /// Moves the first connection of the ready list to the touched list. `None`: it has closed.
    #[inline]
    pub fn next_ready(&mut self, kind: QueueKind) -> Option<ConnectionId> {
        let id = self.queues.get_mut(kind).ready.pop_front()?;
        let connection = self.slots.get_mut(id)?;
        connection.is_on_ready_list = false;
        if !std::mem::replace(&mut connection.is_on_write_list, true) {
            self.queues.of(connection).to_write.push_back(id);
        }
        Some(id)
    }

    /// Takes the first connection off the touched list. `None`: it has closed.
    #[inline]
    pub fn next_to_write(&mut self, kind: QueueKind) -> Option<ConnectionId> {
        let id = self.queues.get_mut(kind).to_write.pop_front()?;
        let connection = self.slots.get_mut(id)?;
        connection.is_on_write_list = false;
        Some(id)
    }

    /// Takes the client at this place off the touched list, ahead of its turn.
    pub fn take_client_to_write(&mut self, index: usize) -> Option<ConnectionId> {
        let id = self.queues.get_mut(QueueKind::Clients).to_write.remove(index)?;
        self.slots.get_mut(id)?.is_on_write_list = false;
        Some(id)
    }

    #[inline]
    pub fn has_deferred(&self) -> bool {
        !self.queues.deferred.is_empty()
    }

    /// Moves the clients on the ready list to the fair queue.
    pub fn defer_ready(&mut self, flow_of: &mut dyn FnMut(ConnectionId, &OpenConnection) -> Flow) {
        while let Some(id) = self.queues.get_mut(QueueKind::Clients).ready.pop_front() {
            let Some(connection) = self.slots.get_mut(id) else { continue };
            connection.is_on_ready_list = false;
            if !std::mem::replace(&mut connection.is_deferred, true) {
                self.queues.deferred.push(flow_of(id, connection), SERVICE_COST + connection.service_cost, id);
            }
        }
    }

    /// The same for the clients on both lists.
    pub fn defer_all(&mut self, flow_of: &mut dyn FnMut(ConnectionId, &OpenConnection) -> Flow) {
        for _ in 0..self.to_write_count(QueueKind::Clients) {
            if let Some(id) = self.next_to_write(QueueKind::Clients) {
                self.make_ready(id);
            }
        }
        self.defer_ready(flow_of);
    }

    /// The deferred client whose turn has come. It may have closed.
    pub fn next_deferred(&mut self) -> Option<(Flow, ConnectionId)> {
        self.queues.deferred.pop()
    }

    /// The service of a deferred client has had this `cost`.
    pub fn on_deferred_served(&mut self, flow: Flow, id: ConnectionId, cost: u64) {
        let mut estimate = 0;
        if let Some(connection) = self.slots.get_mut(id) {
            connection.is_deferred = false;
            estimate = std::mem::replace(&mut connection.service_cost, cost.min(ESTIMATE_MAX));
        }
        if cost > estimate + SERVICE_COST {
            self.queues.deferred.charge(flow, cost - estimate);
        }
    }
}
