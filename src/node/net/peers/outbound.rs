//! The sockets on which this node sends to its peers. The first event loop runs this code, and leaves the decisions to
//! [`Links`](super::links::Links).

use std::io::{ErrorKind, IoSlice};

use bytes::Bytes;
use raftkv_api::CloseReason;
use raftkv_base::NodeId;
use raftkv_base::limits::HELLO_BYTES_MAX;
use raftkv_interthread::events::{ConnectionId, Deliver};
use raftkv_wire::BadFrame;

use crate::connections::ConnectionTable;
use crate::connections::connection::ConnectionRole;
use crate::peers::Peers;
use crate::peers::links::UNEXPECTED;

impl Peers {
    /// Handles an event of a link's socket: the end of the attempt to connect, or input from the peer.
    pub fn read_dialed(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        peer: NodeId,
    ) {
        let Some(link) = self.links.get_mut(peer) else { return };
        if link.is_connecting() {
            self.maybe_send_hello(table, consensus, id, peer);
        }
        // One read in each pass of the event loop is enough, because the peer sends hardly anything on this connection.
        // If input is left, the loop reads the connection again in its next pass.
        let Some(connection) = table.get_mut(id) else { return };
        if !connection.readable {
            return;
        }
        match connection.read(&mut self.chunk) {
            Ok(None) if connection.readable => table.make_ready(id),
            Ok(None) => {}
            Ok(Some(0)) => self.lose_link(table, consensus, peer, CloseReason::Broken, "it closed the connection"),
            Ok(Some(length)) => {
                self.on_dialed_input(table, consensus, id, peer, length);
                table.make_ready(id);
            }
            Err(error) => self.lose_link(table, consensus, peer, CloseReason::Broken, &error.to_string()),
        }
    }

    fn maybe_send_hello(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        peer: NodeId,
    ) {
        let Some(connection) = table.get_mut(id) else { return };
        let prepared = match connection.transport.socket.connected(self.limits.link_write_deadline) {
            Ok(false) => {
                connection.readable = false;
                connection.writable = false;
                return;
            }
            Ok(true) => {
                connection.writable = true;
                self.maybe_encrypt(&mut connection.transport, peer)
            }
            Err(error) => Err(error),
        };
        let is_encrypted = connection.transport.is_encrypted();
        let (links, mut io) = self.with_sockets(table, consensus);
        match prepared {
            Ok(()) => links.on_connected(&mut io, peer, is_encrypted),
            Err(error) => links.on_connect_failed(&mut io, peer, &error.to_string()),
        }
    }

    /// Passes the complete frames in the input of a link on.
    fn on_dialed_input(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        peer: NodeId,
        length: usize,
    ) {
        let Some(connection) = table.get_mut(id) else { return };
        let host = connection.remote.ip().to_canonical();
        let ConnectionRole::Dialed { input, .. } = &mut connection.role else { return };
        if input.len() + length > 2 * HELLO_BYTES_MAX {
            return self.lose_link(table, consensus, peer, CloseReason::BadFrame, UNEXPECTED);
        }
        raftkv_wire::input::append(input, &self.chunk[..length], 0);
        // The loss of the link removes the connection, which ends this loop.
        while let Some(frame) = take_dialed_frame(table, id) {
            let (links, mut io) = self.with_sockets(table, consensus);
            links.on_reply_frame(&mut io, peer, host, frame);
        }
    }

    /// Writes queued messages to the peer, up to the limit for one pass of the event loop. The next pass writes the
    /// rest.
    pub fn write_dialed(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        peer: NodeId,
    ) {
        let turn_began = table.now();
        let peers = self.links.count();
        let Some(link) = self.links.writable(peer, id) else { return };
        let Some(connection) = table.get_mut(id).filter(|connection| connection.writable) else { return };
        let now = || self.host.moment_of(turn_began);
        let write = |slices: &[IoSlice<'_>]| connection.transport.write(slices);
        let written = if link.sends_first_packet_alone(peers) {
            link.write_first_packet(now, write)
        } else {
            link.write_to(self.limits.turn_peer_bytes_max, now, write)
        };
        match written {
            Ok(()) if link.queued_bytes() == 0 => {}
            Ok(()) => table.schedule_write(id),
            Err(error) if error.kind() == ErrorKind::WouldBlock => connection.writable = false,
            Err(error) => self.lose_link(table, consensus, peer, CloseReason::Broken, &error.to_string()),
        }
    }

    /// See [`Links::lose_link`](super::links::Links::lose_link).
    #[cold]
    pub fn lose_link(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        peer: NodeId,
        reason: CloseReason,
        why: &str,
    ) {
        let (links, mut io) = self.with_sockets(table, consensus);
        links.lose_link(&mut io, peer, reason, why);
    }
}

fn take_dialed_frame(table: &mut ConnectionTable, id: ConnectionId) -> Option<Result<Bytes, BadFrame>> {
    let ConnectionRole::Dialed { input, .. } = &mut table.get_mut(id)?.role else { return None };
    raftkv_wire::input::take_frame(input, HELLO_BYTES_MAX).transpose()
}
