//! Ends the connections of clients. The code runs on the event loop that owns the connection.
//!
//! An *ordered* connection speaks the line protocol, the frame protocol or Redis's RESP. A *multiplexed* connection
//! speaks HTTP or gRPC. A *peer* is another node.
//!
//! The node ends a connection when a deadline passes, when the buffers are full, when the node can't serve, or when it
//! stops. A connection can end in three ways:
//!
//! | way | the client gets |
//! |---|---|
//! | close | no further replies |
//! | linger | one last output, usually an error that names the reason |
//! | drain | the replies to all its open requests |

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::Moment;
use raftkv_interthread::events::{ConnectionId, Deliver, DrainCause};

use crate::ConnectionProtocol;
use crate::clients::recipients::TableRecipients;
use crate::clients::{ClientPort, Clients, LoopPhase};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};

impl Clients {
    /// Closes a client's connection at once.
    pub fn close(&mut self, table: &mut ConnectionTable, id: ConnectionId, reason: CloseReason) {
        self.end_protocol(table, id);
        if let Some(connection) = table.get_mut(id) {
            self.meter.on_close(connection);
            self.end_memory_wait(connection);
        }
        table.close(id, reason);
        self.update_memory_pressure(table);
    }

    /// Ends the protocol, and lets the connection write `output` before it closes. A multiplexed connection ignores
    /// `output`, and writes its remaining output.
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

    /// Releases everything that the dispatcher holds for the connection. For a multiplexed connection, returns the
    /// output that is not written yet.
    fn end_protocol(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> Option<BytesMut> {
        let connection = table.get_mut(id)?;
        match &mut self.port {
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

    /// Handles a client whose deadline has passed. This usually closes the connection. The client's incomplete input
    /// may show the cause of the delay. In that case, the client first gets an explanation.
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
            // The client's first bytes fit two protocols, and the node has waited for more input. The deadline only
            // ends this wait: the node now chooses a protocol, and the connection stays open.
            if let ConnectionProtocol::Detecting(detection) = &mut client.pipeline.protocol
                && detection.is_ambiguous()
            {
                detection.time_out();
                self.run_protocol(table, consensus, id);
                return table.schedule_write(id);
            }
            if let ConnectionProtocol::Lines(lines) = &client.pipeline.protocol
                && let Some(output) = lines.why_incomplete(&client.pipeline.input.bytes)
            {
                return self.linger(table, id, output, reason);
            }
        }
        self.close(table, id, reason);
    }

    // ---- a node that can't serve ---------------------------------------------------------------------------

    /// Sends clients to other nodes, because this node is removed or has no leader. `cause` decides which connections
    /// end.
    ///
    /// An ordered connection first gets all its replies. Redis's clients would otherwise repeat an unanswered command,
    /// although the command may have been applied. For a multiplexed connection, this method usually only wakes the
    /// protocol. The protocol then ends each open HTTP request or gRPC stream with a status.
    #[cold]
    pub fn drain_connections(&mut self, table: &mut ConnectionTable, cause: DrainCause) {
        for id in table.ids() {
            match table.get_mut(id).map(|connection| &mut connection.role) {
                Some(ConnectionRole::Ordered(client))
                    if cause == DrainCause::Removed || client.pipeline.protocol.retries_only_after_close() =>
                {
                    client.pipeline.phase.begin_drain()
                }
                Some(ConnectionRole::Multiplexed(client))
                    if cause == DrainCause::StillRemoved && client.idle_since().is_some() =>
                {
                    self.close(table, id, CloseReason::Dismissed)
                }
                Some(ConnectionRole::Multiplexed(client)) if cause != DrainCause::Isolated => client.wake(),
                _ => continue,
            }
            table.schedule_write(id);
        }
    }

    /// Ends the connection of a subscriber that would miss a message.
    ///
    /// The connection normally closes at once. Otherwise the subscriber could receive a later message, and would not
    /// notice the gap. But in RESP3, a subscriber can also have open writes, and should get their replies. While the
    /// node has no leader, no later message can arrive. So the connection may then drain first.
    pub(super) fn end_subscriber(&mut self, table: &mut ConnectionTable, id: ConnectionId, reason: CloseReason) {
        if reason == CloseReason::MessagesLost
            && self.dispatcher.shared().status.leaderless_since().is_some()
            && let Some(client) = table.get_mut(id).and_then(OpenConnection::ordered)
            && !client.pipeline.requests.is_drained()
        {
            return client.pipeline.phase.begin_drain();
        }
        self.close(table, id, reason);
    }

    /// Tells the clients of the HTTP port to go elsewhere, because the node is about to stop.
    pub fn begin_port_drain(&mut self, table: &mut ConnectionTable) {
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.begin_drain(table);
        }
    }

    /// Gives the watchers and the open requests of the HTTP port their last replies, because consensus has ended.
    pub fn stop(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.write_last_pages(table, consensus);
        self.phase = LoopPhase::Stopping;
        if let ClientPort::Multiplexed(port) = &mut self.port {
            port.begin_drain(table);
            self.dispatcher.stop(&mut TableRecipients { table, ready: Moment::ZERO });
        }
    }
}
