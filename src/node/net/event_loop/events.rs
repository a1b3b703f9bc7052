//! Takes the events at the start of a *turn*, which is one pass through the event loop. Passes each event to the
//! component that handles it.
//!
//! An event loop has two sources of events. The library mio reports sockets that have become readable or writable. The
//! inbox holds the messages from other threads: replies for clients, messages for peers, and connections from other
//! loops.

use raftkv_api::CloseReason;
use raftkv_interthread::events::{ConnectionId, ToNet};

use super::{FIRST_LISTENER, Net, WAKER};
use crate::connections::id_of;
use crate::network::{SocketEvent, Token};
use crate::peers::dial::Resolved;
use crate::{ForwardedRequest, LoopMessage};

impl Net {
    /// Notes the socket events that mio has reported. Later steps of the turn read and write the sockets.
    pub(super) fn note_events(&mut self) {
        // Move the list out of `self` while iterating, because the handlers borrow all of `self`.
        let events = std::mem::take(&mut self.events);
        for event in &events {
            self.saturation.counts.events += 1;
            match event.token {
                token @ Token(..FIRST_LISTENER) => self.note_event(id_of(token), event),
                WAKER => {}
                Token(number) => self.on_listener_event(number - FIRST_LISTENER),
            }
        }
        self.events = events;
    }

    /// Sets the flags of a connection, and puts it on the ready list. Does nothing if the connection has closed, even
    /// if another connection uses its slot now.
    fn note_event(&mut self, id: ConnectionId, event: &SocketEvent) {
        let Some(connection) = self.table.get_mut(id) else { return };
        // A client that watches keys may have closed its sending side. While its keys don't change, the loop neither
        // reads nor writes its socket. So only this error event shows that the connection has broken.
        if event.has_error && connection.ordered().is_some_and(|client| client.pipeline.protocol.is_watching()) {
            return self.close(id, CloseReason::Broken);
        }
        connection.input_ended |= event.has_ended;
        // Reads drive a TLS handshake, also its output.
        connection.readable |= event.is_readable || connection.transport.has_unsent_handshake();
        connection.writable |= event.is_writable;
        self.table.make_ready(id);
    }

    /// Handles the messages in the inbox, up to the limit for one turn.
    pub(super) fn take_messages(&mut self) {
        self.messages_taken = 0;
        if !self.inbox.is_empty() {
            self.drain_inbox();
        }
    }

    #[inline(never)]
    fn drain_inbox(&mut self) {
        for _ in 0..self.port.limits.turn_events_max {
            let Some(message) = self.inbox.drain().next() else { return };
            self.messages_taken += 1;
            match message {
                LoopMessage::Event(event) => self.on_event(event),
                LoopMessage::Drain => self.clients.begin_port_drain(&mut self.table),
                LoopMessage::FromGroup(message) => self.on_group_message(message),
                LoopMessage::Resolved(_) if self.stopping.is_some() => {}
                LoopMessage::Resolved(Resolved { peer, dial, addresses }) => {
                    let (links, mut io) = self.peers.with_sockets(&mut self.table, &mut *self.consensus);
                    links.on_resolved(&mut io, peer, dial, addresses);
                }
            }
        }
    }

    #[inline(always)]
    fn on_event(&mut self, event: ToNet) {
        let Net { port, table, peers, clients, consensus, .. } = self;
        let consensus = &mut **consensus;
        match event {
            ToNet::Reply { origin, mut reply, ready } => {
                port.tls_report.add_to(&mut reply, &port.roster, &port.shared);
                clients.on_reply(table, origin, reply, ready);
            }
            ToNet::WatchSignal(_) => clients.on_watch_signal(),
            ToNet::Notifications(notifications) => clients.add_notifications(&self.table, notifications),
            ToNet::DrainClients(cause) => clients.drain_connections(table, cause),
            ToNet::Send { message } => {
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.on_send(&mut io, message);
            }
            ToNet::Forward { to, id, term, caller, request, is_interleaved, redis_mark } => {
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.on_forward(
                    &mut io,
                    to,
                    ForwardedRequest { id, term, caller, request, is_interleaved, redis_mark },
                );
            }
            ToNet::ForwardReply { to, id, mut reply, is_interleaved } => {
                port.tls_report.add_to(&mut reply, &port.roster, &port.shared);
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.on_forward_reply(&mut io, (to, id), reply, is_interleaved);
            }
            ToNet::Tell { to, note } => {
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.on_tell(&mut io, to, note);
            }
            ToNet::ExchangeCounts => {
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.exchange_counts(&mut io);
            }
            ToNet::SetMembers { members } => peers.on_set_members(table, consensus, members),
            ToNet::SetClusterId { cluster } => {
                let (links, mut io) = peers.with_sockets(table, consensus);
                links.on_set_cluster_id(&mut io, cluster);
            }
            ToNet::Stop => self.on_stop(),
        }
    }
}
