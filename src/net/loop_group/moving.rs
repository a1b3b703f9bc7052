//! Moves a connection to another loop of its group. The connection has no open request at that time.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;

use raftkv_api::CloseReason;
use raftkv_base::limits::TURN_HANDSHAKES_MAX;
use raftkv_shared::events::ConnectionId;
use raftkv_wire::Hello;

use super::{GroupLetter, GroupMember, LoopGroup, LoopRole};
use crate::event_loop::connection::{ConnectionRole, OpenConnection};
use crate::event_loop::{Net, token_of};

impl LoopGroup {
    /// The connection counts at its new loop at once, so that a burst of connections spreads over all loops.
    fn send_client(&self, role: LoopRole, connection: OpenConnection) {
        let candidates = self.members.iter().enumerate().filter(|(_, member)| member.role == role);
        let load = |(_, member): &(usize, &GroupMember)| member.counters.open.load(Ordering::Relaxed);
        let (place, member) = candidates.min_by_key(load).expect("the group has a loop with this role");
        member.counters.open.fetch_add(1, Ordering::Relaxed);
        self.send(place, GroupLetter::Client(Box::new(connection)));
    }

    /// The first loop has accepted `connection`. While TLS is optional, a connection has no deadline for its first byte. So it
    /// goes straight to a loop of clients, which can do a handshake too.
    pub(crate) fn send_accepted(&self, connection: OpenConnection) {
        let needs_handshake = connection.transport.deadline().is_some();
        self.send_client(if needs_handshake { LoopRole::Handshakes } else { LoopRole::Clients }, connection);
    }
}

impl Net {
    /// Takes a connection out of this loop, without closing it.
    fn give_up(&mut self, id: ConnectionId) -> Option<OpenConnection> {
        if self.connections.get(id)?.transport.socket.deregister(self.poll.registry()).is_err() {
            self.close(id, CloseReason::Broken);
            return None;
        }
        let connection = self.connections.remove(id)?;
        self.counters.open.fetch_sub(1, Ordering::Relaxed);
        self.memory.release(&connection);
        self.note_memory();
        let mut moved = OpenConnection::new(connection.transport, connection.remote, connection.role);
        moved.must_be_peer_by = connection.must_be_peer_by;
        Some(moved)
    }

    /// `connection` counts as an open connection of this loop already. Returns its id, unless it is closed.
    pub(crate) fn take_in(&mut self, connection: OpenConnection) -> Option<ConnectionId> {
        let registered =
            connection.transport.socket.register(self.poll.registry(), token_of(self.connections.next_id()));
        let (remote, is_checked) = (connection.remote, connection.transport.is_checked_with_current_files());
        let id = self.connections.insert(connection);
        if let Err(error) = registered {
            log::debug!("net: {remote} was accepted and lost: {error}");
            self.close(id, CloseReason::Broken);
            return None;
        }
        // A reload has come while no loop had the connection.
        if !is_checked {
            self.gate.check_soon(id);
        }
        // The poll would report the first bytes only in the next turn. So this saves a turn.
        self.make_ready(id);
        Some(id)
    }

    pub(super) fn take_client(&mut self, mut connection: OpenConnection) {
        if self.role() == Some(LoopRole::Clients) {
            connection.role = self.role_of_next_client();
        }
        self.take_in(connection);
    }

    /// The connection has sent `hello`. The first loop decides about it.
    pub(crate) fn pass_on_hello(&mut self, id: ConnectionId, hello: Box<Hello>) {
        if self.group.is_none() {
            return self.on_hello(id, &hello);
        }
        if let Some((connection, group)) = self.give_up(id).zip(self.group.as_ref()) {
            group.send(0, GroupLetter::Peer(Box::new(connection), hello));
        }
    }

    pub(super) fn take_peer(&mut self, connection: OpenConnection, hello: &Hello) {
        self.counters.open.fetch_add(1, Ordering::Relaxed);
        if let Some(id) = self.take_in(connection) {
            self.on_hello(id, hello);
        }
    }

    /// Goes on with the handshake of a connection that is [`ConnectionRole::Arriving`], and passes it on after the end.
    #[inline(never)]
    pub(crate) fn serve_arriving(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id).filter(|connection| connection.readable) else { return };
        debug_assert!(matches!(connection.role, ConnectionRole::Arriving { .. }));
        self.spent_bytes += self.limits.turn_client_bytes_max / TURN_HANDSHAKES_MAX;
        match connection.transport.go_on_with_handshake(&mut self.chunk) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => return self.make_ready(id),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                self.gate.report(connection.remote, &error);
                return self.close(id, CloseReason::Unauthenticated);
            }
            Err(_) => return self.close(id, CloseReason::Broken),
        }
        if connection.transport.is_handshaking() {
            connection.readable = connection.transport.may_have_input() || connection.input_ended;
            if connection.readable {
                self.make_ready(id);
            }
        } else if let Some((connection, group)) = self.give_up(id).zip(self.group.as_ref()) {
            group.send_client(LoopRole::Clients, connection);
        }
    }
}
