//! The sockets on which peers send to this node. The first event loop runs this code.
//!
//! Until a *hello* arrives, the loop treats an accepted connection as a client. This file then applies the rules of TLS, and leaves
//! all other decisions to [`Links`](super::links::Links).

use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_interthread::events::{ConnectionId, Deliver};
use raftkv_wire::Hello;

use crate::connections::ConnectionTable;
use crate::connections::connection::ConnectionRole;
use crate::peers::Peers;
use crate::peers::links::{HelloSource, InputEnd};

impl Peers {
    /// Checks the certificate of a process that claims to be a peer, and passes its hello on.
    pub fn on_hello(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        hello: &Hello,
    ) {
        let Some(connection) = table.get_mut(id) else { return };
        // The order of these two checks matters. A node may finish replaying its log between them, and find that
        // authentication is on. The second check then refuses the peer.
        let too_early = self.why_too_early(connection);
        let missing_certificate = self.why_certificate_needed(connection);
        let remote = connection.remote;
        let certified = missing_certificate
            .map_or_else(|| self.certify(&mut connection.transport, hello.from.id, &hello.from.address), Err);
        let is_credible = self.tls.is_credible(&connection.transport) || mutant(Guard::ClusterSignCertified);
        if let Err(why) = certified {
            self.tls.report(remote, &std::io::Error::other(why.clone()));
            let (links, mut io) = self.with_sockets(table, consensus);
            return links.refuse_unauthenticated(&mut io, id, why);
        }
        let (links, mut io) = self.with_sockets(table, consensus);
        links.on_hello(&mut io, HelloSource { connection: id, remote, is_credible, too_early }, hello);
        self.take_peer_frames(table, consensus, id);
    }

    /// Reads a peer's messages and passes them to consensus, up to the limit for one pass of the event loop.
    pub fn read_inbound(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let now = self.host.moment_of(table.now());
        let mut read_bytes = 0;
        while read_bytes < self.limits.turn_peer_bytes_max {
            let Some(connection) = table.get_mut(id) else { return };
            if !connection.readable {
                return;
            }
            if self.credit.must_wait(id) {
                return;
            }
            // Authentication may have been turned on since this link came up.
            if let Some(why) = self.why_certificate_needed(connection) {
                self.tls.report(connection.remote, &std::io::Error::other(why));
                return self.close(table, consensus, id, CloseReason::Unauthenticated);
            }
            let encrypted_before = connection.transport.encrypted_input_bytes();
            let read = connection.read(&mut self.chunk);
            let encrypted_bytes = connection.transport.encrypted_input_bytes() - encrypted_before;
            let ConnectionRole::Peer(peer) = &mut connection.role else { return };
            let from = peer.from;
            match read {
                Ok(None) if encrypted_bytes == 0 => return,
                Ok(None) => return self.links.on_read(now, from, encrypted_bytes, InputEnd::WithinFrame),
                Ok(Some(0)) => return self.close(table, consensus, id, CloseReason::Finished),
                Ok(Some(length)) => {
                    read_bytes += length;
                    self.links.count_input(from, length);
                    let announced = raftkv_wire::input::announced_bytes(&peer.input, FRAME_BYTES_MAX);
                    raftkv_wire::input::append(&mut peer.input, &self.chunk[..length], announced);
                    let socket_bytes = if connection.transport.is_encrypted() { encrypted_bytes } else { length };
                    let Some(end) = self.take_peer_frames(table, consensus, id) else { return };
                    self.links.on_read(now, from, socket_bytes, end);
                }
                Err(error) => {
                    log::debug!("net: a peer at {} can't be read: {error}", connection.remote);
                    return self.close(table, consensus, id, CloseReason::Broken);
                }
            }
        }
    }

    /// Delivers all complete frames in the input of this connection. Returns `None` if the connection is no link any more.
    fn take_peer_frames(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
    ) -> Option<InputEnd> {
        let end = loop {
            let connection = table.get_mut(id)?;
            let ConnectionRole::Peer(peer) = &mut connection.role else { return None };
            let frame = match raftkv_wire::input::take_frame(&mut peer.input, FRAME_BYTES_MAX) {
                Ok(None) if peer.input.is_empty() => break InputEnd::BetweenFrames,
                Ok(None) => break InputEnd::WithinFrame,
                Ok(Some(frame)) => raftkv_wire::decode_peer(frame, peer.from, self.links.me().id, peer.instance),
                Err(error) => Err(error),
            };
            let (from, instance) = (peer.from, peer.instance);
            raftkv_base::assert_rule!(
                self.links.inbound_connection(from) == Some(id),
                "a frame of a replaced connection of node {from} would follow newer frames"
            );
            match frame {
                Ok(frame) => {
                    let (links, io) = self.with_sockets(table, consensus);
                    if let Some(event) = links.on_frame(&io, (from, instance), frame) {
                        self.credit.take(event.credit_bytes());
                        consensus.deliver(event);
                    }
                }
                Err(why) => {
                    log::warn!("net: the link from node {from} at {} is closed: {why}", connection.remote);
                    self.close(table, consensus, id, CloseReason::BadFrame);
                    return None;
                }
            }
        };
        table.recount_memory(id);
        Some(end)
    }

    /// Writes the reply to a peer's hello.
    pub fn write_inbound(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let Some(connection) = table.get_mut(id) else { return };
        if let Err(error) = connection.flush(self.limits.turn_peer_bytes_max) {
            log::debug!("net: a peer at {} can't be written: {error}", connection.remote);
            return self.close(table, consensus, id, CloseReason::Broken);
        }
        if connection.may_write_more() {
            table.make_ready(id);
        }
    }

    /// Schedules another read if input is left.
    pub fn continue_inbound(&self, table: &mut ConnectionTable, id: ConnectionId) {
        if table.get(id).is_some_and(|connection| connection.readable) && !self.credit.is_waiting(id) {
            table.make_ready(id);
        }
    }

    /// Closes a connection on which a peer sends to this node.
    pub fn close(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        reason: CloseReason,
    ) {
        let (links, mut io) = self.with_sockets(table, consensus);
        links.close_inbound(&mut io, id, reason);
    }
}
