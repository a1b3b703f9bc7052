//! Decides whether the node can afford a new client's connection. Runs on the connection's event loop.
//!
//! A port admits connections within its assured share, and further ones while the node has spare memory. The others go into a small
//! *reserve*, where only peers, probes and an operator's requests are served. Any other request gets [`LACKS_MEMORY`]. A full reserve
//! closes its oldest refused connection, or else its oldest one. So a crowd can't keep the reserve full.
//!
//! A connection's session grows with its first input. So the node decides again after that input.

use std::collections::VecDeque;

use raftkv_api::{CloseReason, Handling, Request};
use raftkv_interthread::events::ConnectionId;

use crate::BudgetSizing;
use crate::clients::{ClientPort, Clients};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::listening::ConnectionPool;
use crate::warning_limit::WarningLimit;

pub const LACKS_MEMORY: &str = "the node has no memory for a further connection; try again later, or ask another node";

/// The most connections in the reserve of one loop.
pub const RESERVE_CONNECTIONS_MAX: usize = 256;
/// The estimated memory of a plain or silent connection, and of one with a session of TLS or HTTP/2.
const PLAIN_CONNECTION_BYTES: usize = 4 * 1024;
const SESSION_CONNECTION_BYTES: usize = 32 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Affordability {
    Undecided,
    Admitted,
    InReserve,
}

#[derive(Default)]
pub(super) struct MemoryReserve {
    /// The oldest connection comes first. Some may have left the reserve.
    /// The list names each connection that is [`Affordability::InReserve`] once.
    connections: VecDeque<ConnectionId>,
    warnings: WarningLimit,
}

/// Whether a connection in the reserve may send this request. `raftkv status` reads the key `\0` to check the cluster.
pub fn is_for_operators(request: &Request) -> bool {
    matches!(request.describe().handling, Handling::AboutNode | Handling::ListMembers | Handling::ChangeMembers)
        || matches!(request, Request::Get { key, .. } if key[..] == [0])
}

impl Clients {
    /// Call this after each read from a connection that is not admitted yet.
    #[cold]
    pub(super) fn check_affordability(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        let (clients, assured_bytes) = (table.clients(), table.backpressure.ledger.shares.port_connections_bytes());
        let Some(connection) = table.get_mut(id) else { return };
        let has_http_state = connection.has_sent_bytes() && !matches!(connection.role, ConnectionRole::Ordered(_));
        let has_session = has_http_state || connection.transport.is_encrypted();
        let memory = &self.dispatcher.shared().memory;
        let is_affordable = self.connection_sizing == BudgetSizing::Fixed
            || connection.pool == ConnectionPool::Monitoring
            || clients * if has_session { SESSION_CONNECTION_BYTES } else { PLAIN_CONNECTION_BYTES } <= assured_bytes
            || (memory.shares().spare_bytes() > 0 && memory.measure().spare_bytes() > 0);
        let affordability = match (is_affordable, connection.has_sent_bytes()) {
            (true, true) => Affordability::Admitted,
            (true, false) => Affordability::Undecided,
            (false, _) => Affordability::InReserve,
        };
        let before = std::mem::replace(&mut connection.affordability, affordability);
        if affordability == Affordability::InReserve && before != Affordability::InReserve {
            self.add_to_reserve(table, id);
        }
    }

    fn add_to_reserve(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        if self.reserve.warnings.allows(table.now()) {
            let port = if let ClientPort::Ordered(_) = self.port { "the node's own port" } else { "the HTTP port" };
            log::warn!(
                "net: {port} has {} connections, and the node has no memory for more, so further clients are refused; give the \
                 node more memory, or spread the clients over more nodes",
                table.clients()
            );
        }
        let is_in_reserve = |id| table.get(id).is_some_and(|other| other.affordability == Affordability::InReserve);
        self.reserve.connections.retain(|other| *other != id && is_in_reserve(*other));
        self.reserve.connections.push_back(id);
        if self.reserve.connections.len() > RESERVE_CONNECTIONS_MAX {
            let is_finished = |other: &OpenConnection| match other.role {
                ConnectionRole::Lingering { .. } => true,
                _ => other.has_sent_bytes() && other.idle_since().is_some(),
            };
            let finished = self.reserve.connections.iter().find(|id| table.get(**id).is_some_and(is_finished));
            self.close(table, *finished.unwrap_or(&self.reserve.connections[0]), CloseReason::BufferBudgetFull);
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl MemoryReserve {
    pub fn check_invariants(&self, table: &ConnectionTable) {
        let is_in_reserve = |connection: &OpenConnection| connection.affordability == Affordability::InReserve;
        let members = self.connections.iter().filter(|id| table.get(**id).is_some_and(is_in_reserve));
        let count = members.clone().count();
        assert!(count <= RESERVE_CONNECTIONS_MAX, "the reserve has {count} connections");
        table.check_list("reserve", members, is_in_reserve);
    }
}
