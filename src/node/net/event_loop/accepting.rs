//! Accepts new connections within the limit of the port, and moves each connection to the loop that serves it.
//!
//! Only the first loop of a port has listeners. If the port has several loops, connections travel between them as
//! [`GroupMessage`]s, which this file handles too.
//!
//! A node has up to two ports, which behave differently when they are full. The node's own port serves peers and
//! clients. It accepts a few extra connections as a *reserve* for peers. A client on a reserve connection gets the
//! reply `busy`. The HTTP port closes its longest idle connection instead. `clients/reserve.rs` handles a full memory.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Instant;

use raftkv_api::{CapacityLimit, CloseReason};
use raftkv_base::NodeOption;
use raftkv_interthread::events::ConnectionId;
use raftkv_wire::Hello;

use crate::clients::multiplexed::idle_connections;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::event_loop::group::GroupMessage;
use crate::event_loop::listener::{Accepted, Listener};
use crate::listening::{ConnectionPool, MONITORING_CONNECTIONS_MAX};
use crate::network::Socket;
use crate::port::PortKind;
use crate::{LoopRole, Net};

impl Net {
    /// Whether the port may accept another connection.
    ///
    /// The node's own port has a reserve for peers. Without the reserve, clients could fill the port and keep the
    /// cluster from forming. Each peer may need two connections: an abandoned connection and its replacement. A node
    /// without peers keeps a reserve too, because it must accept a client to answer `busy`.
    ///
    /// A full HTTP port accepts a connection only if it can close an idle connection. With several loops, the first
    /// loop can't see the idle connections. So it accepts one connection above the limit, and then asks the other loops
    /// to close an idle connection.
    fn may_take_another(&self) -> bool {
        let reserve = match (self.port.kind, &self.group) {
            (PortKind::Ordered, _) => 2 * self.peers.links.count().max(1),
            (PortKind::Multiplexed, Some(_)) => 1,
            (PortKind::Multiplexed, None) => {
                return self.port.counts.clients() < self.port.limits.connections_max
                    || idle_connections(&self.table).next().is_some();
            }
        };
        self.port.counts.clients() < self.port.limits.connections_max + reserve
    }

    fn has_capacity(&self, pool: ConnectionPool) -> bool {
        pool == ConnectionPool::Monitoring || self.may_take_another()
    }

    /// Notes that a connection waits at a listener. If the port is full, the metrics count a refusal. To the
    /// client, a connection that is not accepted looks like a refused connection.
    pub(super) fn on_listener_event(&mut self, listener: usize) {
        self.listeners.on_ready(listener);
        if !self.has_capacity(self.listeners.get(listener).pool) {
            self.port.counts.count_refusal(CloseReason::TooManyConnections);
        }
    }

    /// Whether a listener may have a pending connection, and the loop can accept it now. The loop must not sleep then.
    #[inline]
    pub(super) fn may_accept(&self) -> bool {
        self.listeners.is_any_ready() && self.next_listener().is_some()
    }

    #[inline(never)]
    fn next_listener(&self) -> Option<usize> {
        self.listeners.next_ready(self.table.now(), |pool| self.has_capacity(pool))
    }

    pub(super) fn maybe_accept(&mut self) {
        if !self.listeners.is_any_ready() {
            return;
        }
        for _ in 0..self.port.limits.turn_accepts_max {
            let Some(listener) = self.next_listener() else { return };
            match self.listeners.accept(listener, self.table.now(), self.port.limits.accept_retry) {
                Accepted::Connection(socket, remote) => self.on_accepted(listener, socket, remote),
                Accepted::Nothing => {}
                Accepted::OutOfDescriptors => {
                    self.port.shared.refusals.count(CapacityLimit::OpenFiles);
                    self.counters.accept_pauses.fetch_add(1, Ordering::Relaxed);
                    return;
                }
            }
        }
    }

    fn on_accepted(&mut self, listener: usize, socket: Socket, remote: SocketAddr) {
        let Listener { tls, pool, .. } = self.listeners.get(listener);
        let transport = match tls.admit(socket, remote, self.port.kind, self.port.limits.connections_max) {
            Ok(transport) => transport,
            Err(error) if error.kind() == ErrorKind::QuotaExceeded => {
                return self.port.shared.refusals.count(CapacityLimit::Address);
            }
            Err(error) => return log::debug!("net: {remote} was accepted and lost: {error}"),
        };
        self.counters.accepted.fetch_add(1, Ordering::Relaxed);
        let role = ConnectionRole::Arriving { since: (self.port.clock)(), listener };
        let mut connection = OpenConnection::new(transport, remote, role);
        connection.pool = *pool;
        match pool {
            ConnectionPool::Clients => self.take_client(connection),
            ConnectionPool::Monitoring => self.take_monitoring(connection),
        }
    }

    /// Adds a connection to the monitoring pool, a small pool for health probes and metrics. The connection stays in
    /// this loop. If the pool is full, the oldest idle connection closes. If no connection is idle, the oldest
    /// connection closes. So silent connections can't block a health probe.
    fn take_monitoring(&mut self, connection: OpenConnection) {
        self.monitoring.retain(|id| self.table.get(*id).is_some());
        if self.monitoring.len() >= MONITORING_CONNECTIONS_MAX {
            let is_idle = |id: &ConnectionId| self.table.get(*id).and_then(OpenConnection::idle_since).is_some();
            let displaced = self.monitoring.iter().copied().find(is_idle).unwrap_or(self.monitoring[0]);
            self.close(displaced, CloseReason::TooManyConnections);
        }
        self.counters.open.fetch_add(1, Ordering::Relaxed);
        let id = self.add_client(connection);
        self.monitoring.extend(id);
    }

    /// Counts a new connection against the limit of the port, and passes it to the loop that will serve it.
    fn take_client(&mut self, mut connection: OpenConnection) {
        self.port.counts.add_client();
        if self.port.kind == PortKind::Multiplexed && self.port.counts.clients() >= self.port.limits.connections_max {
            self.report_full();
        }
        if self.port.counts.is_overfull() && self.port.kind == PortKind::Multiplexed {
            self.displace_idle_connection();
        } else if self.port.counts.is_overfull() {
            connection.reserve_deadline = Some(self.table.now() + self.port.limits.reserve_hello_deadline);
            self.report_full();
        }
        if let Some(group) = &self.group {
            group.send_accepted(connection);
        } else {
            self.counters.open.fetch_add(1, Ordering::Relaxed);
            self.add_client(connection);
        }
        if !self.may_take_another() {
            // A full port must not call `accept`, so it can't see waiting clients. Register the listeners again, so that
            // the kernel sends a new event if a client waits.
            self.listeners.rearm(self.table.poller());
            self.counters.accept_pauses.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn report_full(&mut self) {
        if !self.port_full_warnings.allows(self.table.now()) {
            return;
        }
        let slots = self.port.limits.connections_max;
        if self.port.kind == PortKind::Multiplexed {
            let option = self.port.shared.option_names.name(NodeOption::HttpConnectionsMax);
            log::warn!(
                "net: all {slots} connections of the HTTP port are taken, so further clients displace idle ones, or wait; raise \
                 {option} and the limit on open files, or find the clients that hold the connections"
            );
        } else {
            let option = self.port.shared.option_names.name(NodeOption::ConnectionsMax);
            log::warn!(
                "net: all {slots} connections for clients are taken, and further clients are refused; raise \
                 {option}, or find the clients that hold the connections"
            );
        }
    }

    // ---- idle connections of the HTTP port -----------------------------------------------------------------

    /// Closes the longest idle connection of the port. If the port has several loops, this function only starts the
    /// search for that connection.
    fn displace_idle_connection(&mut self) {
        if let Some(group) = &mut self.group {
            group.begin_idle_search(self.table.now() + self.port.limits.accept_retry);
        } else {
            self.close_longest_idle();
        }
    }

    fn close_longest_idle(&mut self) {
        let longest = idle_connections(&self.table).min();
        if let Some((_, id)) = longest {
            self.close(id, CloseReason::TooManyConnections);
        }
    }

    /// The time of the first loop's next search for an idle connection. A search may find no idle connection. So the
    /// loop repeats the search while the HTTP port is above its limit and a new connection waits.
    #[inline]
    pub(super) fn next_idle_search(&self) -> Option<Instant> {
        let group = self.group.as_ref()?;
        let is_blocked =
            self.port.kind == PortKind::Multiplexed && self.listeners.is_any_ready() && self.port.counts.is_overfull();
        is_blocked.then(|| group.next_search())
    }

    pub(super) fn maybe_search_idle_again(&mut self) {
        if self.next_idle_search().is_some_and(|at| at <= self.table.now()) {
            self.displace_idle_connection();
        }
    }

    // ---- between the loops of a group ----------------------------------------------------------------------

    #[inline(never)]
    pub(super) fn on_group_message(&mut self, message: GroupMessage) {
        match message {
            GroupMessage::Client(connection) => _ = self.add_client(*connection),
            GroupMessage::Peer(connection, hello) => {
                self.counters.open.fetch_add(1, Ordering::Relaxed);
                if let Some(id) = self.add_connection(*connection) {
                    self.peers.on_hello(&mut self.table, &mut *self.consensus, id, &hello);
                }
            }
            GroupMessage::ConnectionFreed => self.listeners.retry_now(),
            GroupMessage::FindIdle(longest) => {
                if let Some(group) = &self.group {
                    group.continue_idle_search(longest, idle_connections(&self.table).map(|(since, _)| since).min());
                }
            }
            GroupMessage::CloseIdle if self.port.counts.is_overfull() => self.close_longest_idle(),
            GroupMessage::CloseIdle => {}
        }
    }

    /// Adds an accepted connection to this loop. The connection gets its protocol here, unless this loop only does
    /// handshakes.
    fn add_client(&mut self, mut connection: OpenConnection) -> Option<ConnectionId> {
        if let ConnectionRole::Arriving { listener, .. } = connection.role
            && self.role() != Some(LoopRole::Handshakes)
        {
            #[cfg(feature = "mutants")]
            self.report_accepted(&connection);
            connection.role = self.clients.open(self.table.next_id(), connection.remote.ip(), listener);
        }
        self.add_connection(connection)
    }

    fn add_connection(&mut self, connection: OpenConnection) -> Option<ConnectionId> {
        let is_checked = connection.transport.is_checked_with_current_files();
        let id = self.table.add_accepted(connection)?;
        // The node may have reloaded its certificates while the connection moved between two loops. In that case, no
        // loop has rechecked the connection.
        if !is_checked {
            self.certificate_checks.check_soon(id);
        }
        Some(id)
    }

    /// Continues a TLS handshake, and passes the connection to a loop for clients once the handshake is complete.
    #[inline(never)]
    pub(super) fn serve_arriving(&mut self, id: ConnectionId) {
        if self.clients.serve_arriving(&mut self.table, id)
            && let Some(group) = &self.group
            && let Some(connection) = self.table.detach(id)
        {
            group.send_client(LoopRole::Clients, connection);
        }
    }

    /// Handles a connection that has sent a hello, the first message of a peer. Passes the connection to `Peers`, which
    /// runs on the first loop.
    #[cold]
    pub(super) fn on_hello(&mut self, id: ConnectionId, hello: Box<Hello>) {
        let Some(group) = &self.group else {
            return self.peers.on_hello(&mut self.table, &mut *self.consensus, id, &hello);
        };
        if let Some(connection) = self.table.detach(id) {
            group.send_peer(connection, hello);
        }
    }
}
