//! Reads from the sockets of clients, and runs their protocols on the new input.
//!
//! This is the first step on the path of a request. In each *turn* (one pass through the event loop), the loop calls
//! this code for the clients that may have input. The module `delivery` then passes the requests to consensus. The
//! module `writing` sends the replies.

use std::io::{self, ErrorKind};

use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::{ConnectionId, Deliver};

use crate::clients::cost_sampler::SampledWork;
use crate::clients::ordered::{Interruption, RemainingWork};
use crate::clients::reserve::Affordability;
use crate::clients::{ClientPort, Clients, lingering};
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};

impl Clients {
    /// Reads from a client, and passes its requests on. Charges the work to that client.
    pub fn read_requests(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let spent_before = self.budget.spent_bytes();
        self.read(table, consensus, id);
        self.count_cost(table, id, spent_before, SampledWork::Reading);
    }

    /// Reads until the socket is empty, backpressure pauses the client, or the turn reaches a limit on its work.
    #[inline]
    fn read(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        for _ in 0..self.limits.turn_reads_max {
            let Some((connection, rationed_bytes)) = table.readable_client(id) else { return };
            if connection.transport.is_handshaking() && !mutant(Guard::TurnHandshakesBounded) {
                self.budget.spend_handshake();
            }
            let bytes_max = self.chunk.len().min(self.dispatcher.waiting().read_bytes_max()).min(rationed_bytes);
            let is_admitted = connection.affordability == Affordability::Admitted;
            match connection.read(&mut self.chunk[..bytes_max]) {
                Ok(None) if is_admitted => return,
                Ok(None) => return self.check_affordability(table, id),
                Ok(Some(length)) => {
                    self.budget.spend(length);
                    connection.on_client_input(&self.chunk[..length]);
                }
                Err(error) => return self.on_read_error(table, id, &error),
            }
            if !is_admitted {
                self.check_affordability(table, id);
            }
            self.run_protocol(table, consensus, id);
            self.recount_memory(table, id);
            if self.budget.is_spent() {
                return; // the next turn reads the rest
            }
        }
    }

    #[cold]
    fn on_read_error(&mut self, table: &mut ConnectionTable, id: ConnectionId, error: &io::Error) {
        let Some(&OpenConnection { remote, .. }) = table.get(id) else { return };
        // The TLS layer reports a refused certificate as `PermissionDenied`.
        if error.kind() == ErrorKind::PermissionDenied {
            self.tls.report(remote, error);
            return self.close(table, id, CloseReason::Unauthenticated);
        }
        log::debug!("net: {remote} can't be read: {error}");
        self.close(table, id, CloseReason::Broken);
    }

    /// Continues the TLS handshake of a connection that is [`ConnectionRole::Arriving`]. Returns whether the handshake
    /// is complete.
    #[inline(never)]
    pub fn serve_arriving(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> bool {
        let spent_before = self.budget.spent_bytes();
        let is_complete = self.continue_handshake(table, id);
        self.check_affordability(table, id);
        self.count_cost(table, id, spent_before, SampledWork::Other);
        is_complete
    }

    fn continue_handshake(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> bool {
        let Some(connection) = table.get_mut(id).filter(|connection| connection.readable) else { return false };
        self.budget.spend_handshake();
        match connection.transport.continue_handshake(&mut self.chunk) {
            Err(error) if error.kind() == ErrorKind::Interrupted => table.make_ready(id),
            Err(error) if error.kind() != ErrorKind::WouldBlock => self.on_read_error(table, id, &error),
            _ if connection.transport.is_handshaking() => {
                connection.readable = connection.transport.may_have_input() || connection.input_ended;
                if connection.readable {
                    table.make_ready(id);
                }
            }
            _ => return true,
        }
        false
    }

    /// Reads and drops the input of a connection that is about to close.
    pub fn read_lingering(&mut self, table: &mut ConnectionTable, id: ConnectionId) {
        if let Some(connection) = table.get_mut(id)
            && lingering::drop_input(connection, &mut self.chunk, self.limits.turn_reads_max, &mut self.budget)
        {
            table.make_ready(id);
        }
    }

    /// Lets the connection's protocol decode requests and encode replies.
    pub(super) fn run_protocol(
        &mut self,
        table: &mut ConnectionTable,
        consensus: &mut dyn Deliver,
        id: ConnectionId,
    ) -> RemainingWork {
        match &mut self.port {
            ClientPort::Ordered(port) => {
                let now = table.now();
                let Some(connection) = table.get_mut(id) else { return RemainingWork::Nothing };
                match port.drive(connection, &mut self.dispatcher, &mut self.budget, now) {
                    Ok(remaining) => {
                        let meter_has_replied = self.dispatcher.has_outgoing() && self.deliver(table, consensus);
                        return if meter_has_replied { RemainingWork::EncodeReplies } else { remaining };
                    }
                    Err(interruption) => self.interrupt(table, id, interruption),
                }
            }
            ClientPort::Multiplexed(port) => {
                self.budget.spend(port.advance(table, id, &mut self.dispatcher));
                table.recount_memory(id);
                if table.backpressure.ledger.port.is_overdrawn() {
                    self.end_overdraft(table);
                }
            }
        }
        RemainingWork::Nothing
    }

    /// Stops serving a connection as a client. This usually ends the connection. But the other side may be a node that
    /// has sent its first message, the *hello*. Such a connection stays open, and waits in `hellos` for the module
    /// `peers`.
    #[cold]
    fn interrupt(&mut self, table: &mut ConnectionTable, id: ConnectionId, interruption: Interruption) {
        match interruption {
            Interruption::Close(reason) => self.close(table, id, reason),
            Interruption::Refused(output, reason) => self.linger(table, id, output, reason),
            Interruption::Hello(hello) => {
                if let Some(connection) = table.get_mut(id)
                    && let Some(client) = connection.ordered()
                {
                    connection.role =
                        ConnectionRole::Introduced { input: std::mem::take(&mut client.pipeline.input.bytes) };
                    self.hellos.push_back((id, hello));
                }
            }
        }
    }
}
