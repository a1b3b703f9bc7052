//! Accepts connections within the limit of the port. Runs on the first loop of the port.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftkv_api::{CapacityLimit, CloseReason};
use raftkv_shared::reads::NodeCondition;

use crate::clients::notices::subscriber_number;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};
use crate::event_loop::listener::Accepted;
use crate::event_loop::transport::Transport;
use crate::{Conversation, Net};

impl Net {
    /// Whether another connection may be accepted. The connections above the limit for clients are a reserve for peers,
    /// so that clients never keep a cluster from forming. The node answers `busy` to a client in the reserve. Each peer
    /// may need two connections: one that it has abandoned, and a newer one. A node without peers keeps a reserve too,
    /// because only an accepted client can get this answer.
    ///
    /// A port of sessions has no reserve. There, the longest idle connection gives way. The first loop of a group can't see the
    /// idle connections, so it accepts one more and then searches.
    fn may_take_another(&self) -> bool {
        let reserve = match (&self.sessions, &self.group) {
            (None, _) => 2 * self.links.len().max(1),
            (Some(_), Some(_)) => 1,
            (Some(_), None) => return self.clients_open() < self.limits.connections_max || self.has_idle_session(),
        };
        self.clients_open() < self.limits.connections_max + reserve
    }

    /// A connection waits to be accepted. At a full port, its client sees no difference from a refusal.
    pub(crate) fn on_listener_event(&mut self) {
        self.listener.on_ready();
        if !self.may_take_another() {
            self.count_refusal(CloseReason::TooManyConnections);
        }
    }

    /// Counts the end of a connection as a refusal, if a limit of the port is its reason.
    pub(crate) fn count_refusal(&self, reason: CloseReason) {
        self.served.refusals.count(match reason {
            CloseReason::TooManyConnections if self.sessions.is_some() => CapacityLimit::HttpConnections,
            CloseReason::TooManyConnections => CapacityLimit::Connections,
            CloseReason::Jam | CloseReason::TooMuchUnread => CapacityLimit::Buffers,
            _ => return,
        });
    }

    pub(crate) fn may_accept(&self) -> bool {
        self.listener.may_accept(self.now) && self.may_take_another()
    }

    pub(crate) fn maybe_accept(&mut self) {
        for _ in 0..self.limits.turn_accepts_max {
            if !self.may_accept() {
                break;
            }
            match self.listener.accept(self.now, self.limits.accept_retry) {
                Accepted::Connection(stream, remote) => match self.gate.admit(stream, remote) {
                    Ok(transport) => self.on_accepted(transport, remote),
                    Err(error) if error.kind() == ErrorKind::QuotaExceeded => {
                        self.served.refusals.count(CapacityLimit::Address)
                    }
                    Err(error) => log::debug!("net: {remote} was accepted and lost: {error}"),
                },
                Accepted::Nothing => return,
                Accepted::OutOfDescriptors => {
                    self.served.refusals.count(CapacityLimit::OpenFiles);
                    self.counters.accept_pauses.fetch_add(1, Ordering::Relaxed);
                    return;
                }
            }
        }
    }

    fn on_accepted(&mut self, transport: Transport, remote: SocketAddr) {
        let mut connection = OpenConnection::new(transport, remote, ConnectionRole::Arriving { since: (self.clock)() });
        self.counts.clients.fetch_add(1, Ordering::Relaxed);
        self.counters.accepted.fetch_add(1, Ordering::Relaxed);
        if self.sessions.is_some() && self.clients_open() >= self.limits.connections_max {
            self.report_full();
        }
        if self.is_overfull() && self.sessions.is_some() {
            self.close_idle_session();
        } else if self.is_overfull() {
            connection.must_be_peer_by = Some(self.now + self.limits.reserve_hello_deadline);
            self.report_full();
        }
        if let Some(group) = &self.group {
            group.send_accepted(connection);
        } else {
            connection.role = self.role_of_next_client();
            self.counters.open.fetch_add(1, Ordering::Relaxed);
            self.take_in(connection);
        }
        if !self.may_take_another() {
            self.listener.rearm(self.poll.registry());
            self.counters.accept_pauses.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn close_idle_session(&mut self) {
        match self.longest_idle_session() {
            Some((_, idle)) => self.close(idle, CloseReason::TooManyConnections),
            None => self.find_idle(),
        }
    }

    /// The role of the connection that gets the next slot of this loop.
    pub(crate) fn role_of_next_client(&self) -> ConnectionRole {
        if let Some(port) = &self.sessions {
            return port.open();
        }
        let number = subscriber_number(self.id, self.connections.next_id());
        let mut conversation = Conversation::new(self.me.id, Arc::clone(&self.limits), self.resp_host.clone(), number);
        if self.served.conditions.has(NodeCondition::Removed) {
            conversation.admit_only_operators();
        }
        ConnectionRole::Client(Box::new(conversation))
    }

    fn report_full(&mut self) {
        if !self.full_warnings.allows(self.now) {
            return;
        }
        let slots = self.limits.connections_max;
        if self.sessions.is_some() {
            log::warn!(
                "net: all {slots} connections of the HTTP port are taken, so further clients displace idle ones, or wait; raise \
                 --http-connections-max and the limit on open files, or find the clients that hold the connections"
            );
        } else {
            log::warn!(
                "net: all {slots} connections for clients are taken, and further clients are refused; raise \
                 --connections-max, or find the clients that hold the connections"
            );
        }
    }
}
