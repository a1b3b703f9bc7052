//! Encodes the replies of a client, writes them to its socket, and decides what the connection does next.
//!
//! This is the last step on the path of a request. In each *turn* (one pass through the event loop), the loop first
//! reads from the clients. It then calls this code for the clients that may have output. So one system call can write
//! all replies that a connection has got in the turn.

use bytes::BytesMut;
use raftkv_api::{CloseReason, ErrorCode, Reply};
use raftkv_base::Moment;
use raftkv_interthread::events::{ConnectionId, Deliver};

use crate::clients::cost_sampler::SampledWork;
use crate::clients::multiplexed::MultiplexedPort;
use crate::clients::ordered::RemainingWork;
use crate::clients::{ClientPort, Clients, LoopPhase, NextStep, lingering};
use crate::connections::ConnectionTable;
use crate::connections::connection::ConnectionRole;

impl Clients {
    /// Encodes and writes the replies of one connection. Then schedules its next step, or closes it.
    pub fn write_replies(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let spent_before = self.budget.spent_bytes();
        self.encode_replies(table, consensus, id);
        let next = self.write(table, id);
        self.count_cost(table, id, spent_before, SampledWork::Other);
        match next {
            NextStep::Wait => {}
            NextStep::Continue => table.make_ready(id),
            NextStep::Read if self.phase == LoopPhase::Stopping => {}
            NextStep::Read => {
                // The write may have freed memory. Recount the buffers first, because the loop reads from a client only
                // while the buffer budget has space.
                table.recount_memory(id);
                if table.readable_client(id).is_some() {
                    table.make_ready(id);
                }
            }
            NextStep::AwaitMemory(reply_bytes) => table.await_reply_memory(id, reply_bytes),
            NextStep::Linger(reason) => self.linger(table, id, BytesMut::new(), reason),
            NextStep::Close(reason) => self.close(table, id, reason),
        }
        table.update_memory_and_deadline(id);
        self.update_memory_pressure(table);
    }

    /// Runs the protocol, if it has replies to encode or waiting requests to start.
    #[inline]
    fn encode_replies(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, id: ConnectionId) {
        let has_work = match table.get_mut(id).map(|connection| &mut connection.role) {
            Some(ConnectionRole::Ordered(client)) => client.has_work(self.dispatcher.admission()),
            role => matches!(role, Some(ConnectionRole::Multiplexed(_))),
        };
        if has_work {
            while self.run_protocol(table, consensus, id) == RemainingWork::EncodeReplies && !self.budget.is_spent() {}
        }
        // If the node is stopping, a waiting watch request (a *poll*) will get no further changes. So refuse the poll.
        // In the line protocol, the refusal tells the watcher where to resume.
        if self.phase == LoopPhase::Stopping
            && let Some(origin) = table.get_mut(id).and_then(|connection| connection.ordered()?.waiting_poll())
        {
            let why = format!("node {} is stopping; ask another one", self.node);
            self.pass_reply(table, &origin, Reply::refused(ErrorCode::ShuttingDown, why, None), Moment::ZERO);
        }
    }

    /// Writes output until the socket is full, but at most `turn_connection_bytes_max` bytes.
    #[inline]
    fn write(&mut self, table: &mut ConnectionTable, id: ConnectionId) -> NextStep {
        let spare_bytes =
            (table.backpressure.ledger.port.budget_bytes / 8).saturating_sub(table.backpressure.buffered_bytes);
        let bytes_max = self.limits.turn_connection_bytes_max;
        let Some(connection) = table.get_mut(id) else { return NextStep::Wait };
        if let ConnectionRole::Lingering { .. } = connection.role {
            return lingering::write_output(connection, bytes_max, &mut self.budget);
        }
        let written_bytes = match connection.flush(bytes_max) {
            Ok(bytes) => bytes,
            Err(error) => {
                log::debug!("net: {} can't be written: {error}", connection.remote);
                #[cfg(feature = "mutants")]
                crate::mutants::on_broken_write(&error);
                return NextStep::Close(CloseReason::Broken);
            }
        };
        self.budget.spend(written_bytes);
        self.meter.on_written(connection, written_bytes);
        match &self.port {
            ClientPort::Ordered(port) => port.next_step(connection, self.dispatcher.admission(), self.phase),
            ClientPort::Multiplexed(_) => {
                MultiplexedPort::next_step(connection, written_bytes, spare_bytes, self.phase)
            }
        }
    }
}
