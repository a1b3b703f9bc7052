//! The lists of connections that an event loop must read or write.
//!
//! A connection on the *ready list* may have input or other work. A connection on the *write list* may have output, and
//! needs its deadlines updated. When the loop reads from a connection, it moves the connection from the ready list to
//! the write list.
//!
//! The connections of other nodes (*peers*) have separate lists. The loop serves these lists first in every *turn* (one
//! pass through the loop). A budget limits each turn's work for clients. So the delay of a heartbeat is bounded,
//! however many clients there are.
//!
//! The lists keep the order of arrival. That order is fair as long as one turn serves all clients. Otherwise the loop
//! *defers* the remaining clients: it moves them to a fair queue. That queue orders the clients by the cost of their
//! work. All further clients then go through the fair queue too, until that queue is empty.
//!
//! Socket events are edge-triggered: the kernel reports new input only once. So a socket with unread input must stay on
//! the ready list. The loop does not sleep while that list has an entry. The exception is a connection that
//! backpressure has paused: it is on no list here.

use std::collections::VecDeque;

use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::fair_queue::{FairQueue, Flow};

use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;

/// The fixed cost of serving a connection once. Costs are counted in bytes: the system calls take as long as copying
/// this many bytes.
const SERVICE_COST: u64 = 4096;
/// The cap on the estimated cost of serving a connection. The estimate is the connection's last measured cost. The fair
/// queue charges the estimate, and refunds nothing if the real cost is lower. So the estimate needs a cap.
const ESTIMATE_MAX: u64 = 64 * 1024;

#[derive(Clone, Copy, Debug)]
pub enum QueueKind {
    Peers,
    Clients,
}

#[derive(Debug, Default)]
pub(super) struct WorkQueues {
    /// One entry for each [`QueueKind`].
    lists: [WorkQueue; 2],
    /// The clients that an earlier turn could not serve.
    pub deferred: FairQueue<ConnectionId>,
}

/// In each list, the first connection has waited longest.
#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    /// The ready list: connections with unread input, or with other work left.
    pub ready: VecDeque<ConnectionId>,
    /// The write list: the loop encodes and writes the replies of these connections, and updates their deadlines.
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
    pub fn for_connection(&mut self, connection: &OpenConnection) -> &mut WorkQueue {
        self.get_mut(if connection.is_peer() { QueueKind::Peers } else { QueueKind::Clients })
    }
}

impl ConnectionTable {
    /// Puts the connection on the ready list. The loop serves it later in this turn or in the next one.
    pub fn make_ready(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.is_on_ready_list, true)
        {
            self.queues.for_connection(connection).ready.push_back(id);
        }
    }

    /// Puts the connection on the write list. The loop then writes its output and updates its deadlines, in this turn
    /// or in the next turn with enough budget.
    pub fn schedule_write(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.is_on_write_list, true)
        {
            self.queues.for_connection(connection).to_write.push_back(id);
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

    /// Moves the first connection of the ready list to the write list, and returns it for reading. Returns `None` if
    /// that connection has closed.
    #[inline]
    pub fn next_ready(&mut self, kind: QueueKind) -> Option<ConnectionId> {
        let id = self.queues.get_mut(kind).ready.pop_front()?;
        let connection = self.slots.get_mut(id)?;
        connection.is_on_ready_list = false;
        if !std::mem::replace(&mut connection.is_on_write_list, true) {
            self.queues.for_connection(connection).to_write.push_back(id);
        }
        Some(id)
    }

    /// Takes the first connection off the write list. Returns `None` if that connection has closed.
    #[inline]
    pub fn next_to_write(&mut self, kind: QueueKind) -> Option<ConnectionId> {
        let id = self.queues.get_mut(kind).to_write.pop_front()?;
        let connection = self.slots.get_mut(id)?;
        connection.is_on_write_list = false;
        Some(id)
    }

    /// Takes the client at this `index` off the write list, so that the caller can serve it out of order.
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

    /// Moves the clients on the ready list and on the write list to the fair queue.
    pub fn defer_all(&mut self, flow_of: &mut dyn FnMut(ConnectionId, &OpenConnection) -> Flow) {
        for _ in 0..self.to_write_count(QueueKind::Clients) {
            if let Some(id) = self.next_to_write(QueueKind::Clients) {
                self.make_ready(id);
            }
        }
        self.defer_ready(flow_of);
    }

    /// Takes the next client from the fair queue. The client may have closed meanwhile.
    pub fn next_deferred(&mut self) -> Option<(Flow, ConnectionId)> {
        self.queues.deferred.pop()
    }

    /// Records the real `cost` of serving a deferred client. If the estimate was much too low, the fair queue charges
    /// the difference.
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

#[cfg(any(test, feature = "mutants"))]
impl ConnectionTable {
    pub(super) fn check_work_queues(&self) {
        let WorkQueues { lists, deferred } = &self.queues;
        self.check_list("ready list", lists.iter().flat_map(|list| &list.ready), |connection| {
            connection.is_on_ready_list
        });
        self.check_list("write list", lists.iter().flat_map(|list| &list.to_write), |connection| {
            connection.is_on_write_list
        });
        #[cfg(feature = "mutants")]
        deferred.check_invariants();
        self.check_list("fair queue", deferred.iter(), |connection| connection.is_deferred);
        let listed = self.entries().find(|(_, connection)| connection.is_listed());
        assert!(listed.is_none() || !self.is_idle(), "the loop would sleep although it must serve {listed:?}");
    }
}
