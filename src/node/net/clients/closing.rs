//! Ends the connections of clients: after a deadline, for memory, because the node can't serve them, or because it stops.

use std::cmp::Reverse;
use std::io;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::Moment;
use raftkv_base::limits::WARNING_PAUSE;
use raftkv_interthread::events::{ConnectionId, Deliver, Dismissal};

use crate::clients::recipients::TableRecipients;
use crate::clients::{ClientPort, Clients, LoopPhase};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::event_loop::memory_budget";

impl Clients {
    pub fn close(&mut self, table: &mut ConnectionTable, id: ConnectionId, reason: CloseReason) {
        self.end_protocol(table, id);
        if let Some(connection) = table.get_mut(id) {
            self.meter.on_close(connection);
        }
        table.close(id, reason);
        self.update_memory_pressure(table);
    }

    /// See [`ConnectionTable::linger`].
    pub(super) fn linger(
        &mut self,
        table: &mut ConnectionTable,
        id: ConnectionId,
        output: BytesMut,
        reason: CloseReason,
    ) {
        let output = self.end_protocol(table, id).unwrap_or(output);
        table.linger(id, output, reason);
    }

    /// Releases all that the dispatcher holds for the connection. Returns the last output of a multiplexed protocol.
    fn end_protocol(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> Option<BytesMut> {
        let connection = table.get_mut(id)?;
        match &self.port {
            ClientPort::Ordered(_) => {
                self.dispatcher.close_ordered(connection.ordered()?, &mut Vec::new());
                None
            }
            ClientPort::Multiplexed(port) => {
                connection.multiplexed()?.announce_close();
                self.budget.spend(connection.flush(self.limits.turn_connection_bytes_max).unwrap_or(0));
                Some(port.end(table, id, &mut self.dispatcher))
            }
        }
    }

    /// Closes a connection after its deadline. The client first gets the cause, if its input shows one.
    pub fn end_overdue(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
        reason: CloseReason,
    ) {
        if reason == CloseReason::TooSlow
            && let Some(client) = table.get_mut(id).and_then(OpenConnection::ordered)
        {
            if client.pipeline.awaits_detection() {
                client.pipeline.decide();
                self.advance(table, consensus, id);
                return table.schedule_write(id);
            }
            if let Some(output) = client.pipeline.why_too_slow() {
                return self.linger(table, id, output, reason);
            }
        }
        self.close(table, id, reason);
    }

    // ---- memory --------------------------------------------------------------------------------------------

    /// Ends the clients with the largest buffers, because the buffers have been nearly full for too long.
    #[cold]
    pub fn evict_largest(&mut self, table: &mut ConnectionTable) {
        let mut holders: Vec<_> = table.client_buffers().collect();
        holders.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        // No close frees the buffers of peers. If these counted, even idle clients would be closed.
        let peers_bytes = table.memory().buffered_bytes() - holders.iter().map(|(bytes, _)| bytes).sum::<usize>();
        // The waiting requests leave by themselves.
        let waiting_bytes = self.dispatcher.waiting().bytes();
        let target_bytes = waiting_bytes + self.limits.scarce_from_bytes() / 4 * 3;
        let total_before = table.memory().total_bytes();
        let mut closed = 0;
        for (_, id) in holders {
            if !table.memory().exceeds(target_bytes, peers_bytes) {
                break;
            }
            self.evict(table, id);
            closed += 1;
        }
        if closed > 0 && self.eviction_warnings.allows(table.now()) {
            log::warn!(target: LOG_TARGET,
                "net: requests and answers filled {} MiB of buffers for {} ms; the limit is {} MiB. The {closed} \
                 connections with the largest buffers are closed: do these clients read their answers? (logged at \
                 most every {} s)",
                total_before >> 20,
                self.limits.jam_deadline.as_millis(),
                self.limits.buffered_bytes_max >> 20,
                WARNING_PAUSE.as_secs()
            );
        }
    }

    /// Frees the buffers of a client. A watcher on a line keeps the rest of its current line, and learns where to resume.
    fn evict(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        // TLS may have encrypted the first bytes of the output already.
        if let Some(OpenConnection { role: ConnectionRole::Ordered(client), transport, .. }) = table.get_mut(id)
            && let Some(output) = client.pipeline.cut_watch(transport.held_bytes())
        {
            self.linger(table, id, output, CloseReason::BufferBudgetFull);
            return self.recount_memory(table, id);
        }
        self.close(table, id, CloseReason::BufferBudgetFull);
    }

    /// The buffers of the HTTP port exceed their budget.
    #[cold]
    pub(super) fn close_largest(&mut self, table: &mut ConnectionTable) {
        let (_, id) = table.client_buffers().max().expect("a connection holds the bytes");
        let remote = table.get(id).expect("the table has just listed it").remote;
        self.tls.report(remote, &io::Error::other("the buffers of the HTTP port are full, and it has the largest"));
        self.close(table, id, CloseReason::BufferBudgetFull);
    }

    // ---- a node that can't serve ---------------------------------------------------------------------------

    /// A dismissed connection first gets all its answers. Redis's clients repeat an unanswered command, although it may have been
    /// applied. A multiplexed protocol ends its calls itself, so that each gets a status.
    #[cold]
    pub fn drain_connections(&mut self, table: &mut ConnectionTable, cause: Dismissal) {
        for id in table.ids() {
            match table.get_mut(id).map(|connection| &mut connection.role) {
                Some(ConnectionRole::Ordered(client))
                    if cause == Dismissal::Removed || client.pipeline.closes_at_stop() =>
                {
                    client.pipeline.begin_drain()
                }
                Some(ConnectionRole::Multiplexed(client))
                    if cause == Dismissal::StillRemoved && client.idle_since().is_some() =>
                {
                    self.close(table, id, CloseReason::Dismissed)
                }
                Some(ConnectionRole::Multiplexed(client)) if cause != Dismissal::Isolated => client.wake(),
                _ => continue,
            }
            table.schedule_write(id);
        }
    }

    /// A subscriber in RESP3 can write too. Without a leader no message comes, so the close can wait for the open answers.
    pub(super) fn end_subscriber(&mut self, table: &mut ConnectionTable, id: ConnectionId, reason: CloseReason) {
        if reason == CloseReason::MessagesLost
            && self.dispatcher.shared().status.leaderless_since().is_some()
            && let Some(client) = table.get_mut(id).and_then(OpenConnection::ordered)
            && !client.pipeline.requests().is_drained()
        {
            return client.pipeline.begin_drain();
        }
        self.close(table, id, reason);
    }

    /// The node is about to stop.
    pub fn begin_port_drain(&mut self, table: &mut ConnectionTable) {
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.begin_drain(table);
        }
    }

    /// Consensus has ended.
    pub fn stop(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.write_last_pages(table, consensus);
        self.phase = LoopPhase::Stopping;
        self.resume_pages(table);
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.begin_drain(table);
            self.dispatcher.stop(&mut TableRecipients { table, ready: Moment::ZERO });
        }
    }
}
