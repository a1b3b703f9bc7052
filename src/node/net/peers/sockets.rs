//! Carries out the decisions about links on the sockets of the first event loop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::events::{ConnectionId, Deliver, FromNet};
use raftkv_wire::Identity;

use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection, PeerInput};
use crate::connections::transport::Transport;
use crate::network::Network;
use crate::peers::dial::Resolved;
use crate::peers::links::LinkIo;
use crate::{LoopMessage, Mailbox};

/// The part of [`Sockets`] that outlives an event.
pub struct SocketHost {
    network: Arc<dyn Network>,
    /// The threads that look up names send their replies here.
    mailbox: Mailbox,
    clock: fn() -> Moment,
    /// The links count their time from here. So they follow the loop's clock, which each turn has read already.
    origin: Instant,
}

impl SocketHost {
    pub fn new(network: Arc<dyn Network>, mailbox: Mailbox, clock: fn() -> Moment) -> SocketHost {
        SocketHost { network, mailbox, clock, origin: raftkv_clock::instant() }
    }

    #[inline]
    pub fn moment_of(&self, instant: Instant) -> Moment {
        Moment::ZERO + instant.saturating_duration_since(self.origin)
    }

    pub fn instant_of(&self, moment: Moment) -> Instant {
        self.origin + Duration::from_nanos(moment.0)
    }
}

pub struct Sockets<'a> {
    pub(super) host: &'a SocketHost,
    pub(super) table: &'a mut ConnectionTable,
    pub(super) consensus: &'a mut dyn Deliver,
}

impl LinkIo for Sockets<'_> {
    fn now(&self) -> Moment {
        self.host.moment_of(self.table.now())
    }

    fn clock(&self) -> Moment {
        (self.host.clock)()
    }

    fn deliver(&mut self, event: FromNet) {
        self.consensus.deliver(event);
    }

    fn look_up(&mut self, peer: NodeId, dial: u64, address: &Arc<str>) {
        #[cfg(feature = "mutants")]
        crate::inspection::report(crate::inspection::LoopStep::Dialed(peer, address));
        let mailbox = self.host.mailbox.clone();
        let on_resolved = move |addresses| _ = mailbox.send(LoopMessage::Resolved(Resolved { peer, dial, addresses }));
        self.host.network.look_up(address, Arc::new(on_resolved));
    }

    fn connect(&mut self, peer: NodeId, address: SocketAddr) -> io::Result<ConnectionId> {
        let role = ConnectionRole::Dialed { peer, input: BytesMut::new() };
        let mut connection = OpenConnection::new(Transport::plain(self.host.network.connect(address)?), address, role);
        connection.readable = false;
        connection.writable = false;
        self.table.add_dialed(connection)
    }

    #[inline]
    fn schedule_write(&mut self, id: ConnectionId) {
        self.table.schedule_write(id);
    }

    fn accept(&mut self, id: ConnectionId, from: &Identity, welcome: BytesMut) {
        let Some(OpenConnection { role: ConnectionRole::Introduced { input }, .. }) = self.table.get_mut(id) else {
            unreachable!("only a connection that has just sent its hello is accepted")
        };
        let input = std::mem::take(input);
        self.table.make_peer(id, PeerInput { from: from.id, instance: from.instance, input, output: welcome });
        self.table.schedule_write(id);
    }

    fn end_with(&mut self, id: ConnectionId, output: BytesMut, reason: CloseReason) {
        // A peer may not have got its welcome yet.
        let mut whole = match self.table.get_mut(id).map(|connection| &mut connection.role) {
            Some(ConnectionRole::Peer(peer)) => std::mem::take(&mut peer.output),
            _ => BytesMut::new(),
        };
        whole.unsplit(output);
        self.table.linger(id, whole, reason);
    }

    fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        self.table.close(id, reason);
    }
}
