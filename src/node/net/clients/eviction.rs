//! Closes the clients that keep other clients from getting memory. The event loop runs this code after each sweep of its
//! connections (`connections/backpressure.rs`).
//!
//! | client | is closed while |
//! |---|---|
//! | has stopped in the middle of a request | memory is so short that uploads take turns, and such clients hold a quarter of the assured budget |
//! | has stopped reading | a reply waits for memory, the node needs borrowed memory back, or the sockets exceed their share |
//! | any, except a watcher without an upload | clients wait for each other: their requests take so much that no upload can go on |
//! | any of the HTTP port, except a watcher that holds only a page | open calls take the port far beyond its budget |
//!
//! A stalled sender with HTTP/2 loses only its uploads. Uploads also take turns during a backlog of consensus, which closes no client.
//!
//! The clients with the largest buffers go first, except among readers. There, the longest silence goes first, because a slow
//! reader can look stopped for a while.

use std::cmp::Reverse;
use std::time::Duration;

use raftkv_api::CloseReason;
use raftkv_base::limits::{CHANGE_PAGE_BYTES_MAX, WARNING_PAUSE};
use raftkv_interthread::events::ConnectionId;

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::backpressure::MEMORY_SWEEP_INTERVAL;
use crate::connections::connection::OpenConnection;
use crate::memory::ledger::MemoryLedger;
use crate::warning_limit::WarningLimit;
use crate::{MemoryPressure, StalledClient};

/// Unanswered requests free their memory at their timeout, which comes earlier by default.
const EXHAUSTION_DEADLINE: Duration = Duration::from_secs(5);
/// The text of the largest page of a watch.
const PAGE_TEXT_BYTES_MAX: usize = 4 * CHANGE_PAGE_BYTES_MAX;

#[derive(Default)]
pub(super) struct EvictionState {
    /// The port's count of waits for memory at the last sweep.
    waits: u64,
    /// The sweeps in a row at which the memory for requests was exhausted.
    exhausted_sweeps: u32,
    warnings: WarningLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionCause {
    StalledSender,
    StalledReader,
    CircularWait,
    TooManyCalls,
}

fn has_lasted(sweeps: u32, deadline: Duration) -> bool {
    sweeps > 0 && MEMORY_SWEEP_INTERVAL * sweeps >= deadline
}

impl Clients {
    /// Sweeps the connections if that is due, and resumes the clients that have waited for memory.
    #[inline(never)]
    pub fn check_memory(&mut self, table: &mut ConnectionTable) {
        let ledger = &mut table.backpressure.ledger;
        ledger.port.backlog_bytes = self.dispatcher.waiting().bytes();
        ledger.refresh();
        if ledger.needs_measurement() {
            self.set_memory_shares(table, self.dispatcher.shared().memory.measure());
        }
        self.dispatcher.set_borrowed_memory(&table.backpressure.ledger.port);
        let has_swept = table.sweep_if_due(&self.dispatcher.shared().memory);
        if has_swept {
            self.sample_memory_waits(table);
            self.evict_stalled_senders(table);
            self.evict_stalled_readers(table);
            self.evict_for_exhausted_requests(table);
        }
        table.resume_waiting(has_swept);
        self.update_memory_pressure(table);
    }

    /// Evicts the clients for which `measure` is not zero, the largest amount first. `is_needed` gets the sum of the remaining amounts.
    fn evict_largest(
        &mut self,
        table: &mut ConnectionTable,
        cause: EvictionCause,
        measure: impl Fn(&OpenConnection) -> usize,
        is_needed: impl Fn(&MemoryLedger, usize) -> bool,
    ) {
        if !is_needed(&table.backpressure.ledger, usize::MAX) {
            return;
        }
        let mut clients = Vec::from_iter(table.iter().map(|(id, client)| (id, measure(client))));
        clients.retain(|(_, amount)| *amount > 0);
        clients.sort_unstable_by_key(|(_, amount)| Reverse(*amount));
        let mut remaining: usize = clients.iter().map(|(_, amount)| amount).sum();
        for (id, amount) in clients {
            if is_needed(&table.backpressure.ledger, remaining) {
                remaining -= amount;
                self.evict(table, id, cause);
            }
        }
    }

    fn evict_stalled_senders(&mut self, table: &mut ConnectionTable) {
        let port = table.backpressure.ledger.port;
        let deadline = StalledClient::Sender.deadline(self.limits.jam_deadline);
        let stalled_bytes = |client: &OpenConnection| {
            let bytes = client.memory.counted.request_bytes;
            let is_alone =
                bytes >= port.request_bytes + client.memory.counted.exempt_bytes && !port.are_requests_exhausted(0);
            if has_lasted(client.memory.progress.sweeps_without_sending, deadline) && !is_alone { bytes } else { 0 }
        };
        // With several loops, each one sees only a part of the stalled clients.
        self.evict_largest(table, EvictionCause::StalledSender, stalled_bytes, |ledger, held_bytes| {
            ledger.has_lasting_shortage() && held_bytes > port.assured_bytes / 4 / ledger.loops
        });
    }

    fn evict_stalled_readers(&mut self, table: &mut ConnectionTable) {
        let (jam_deadline, waits) = (self.limits.jam_deadline, table.backpressure.ledger.pool.waits());
        let stalled_sweeps = |client: &OpenConnection, holds_memory: bool, watcher: StalledClient| {
            let reader = if client.is_watcher() { watcher } else { StalledClient::Reader };
            let silence = client.memory.progress.read_silence;
            let is_stall = holds_memory && silence.is_stall(reader, jam_deadline, MEMORY_SWEEP_INTERVAL);
            if is_stall { silence.sweeps as usize } else { 0 }
        };
        let has_waiting_replies = std::mem::replace(&mut self.eviction.waits, waits) != waits;
        let has_short_history = self.dispatcher.shared().memory.has_short_history();
        let watcher = StalledClient::for_watcher(&table.backpressure.ledger.port, has_short_history);
        let in_buffers = |client: &OpenConnection| {
            stalled_sweeps(client, client.memory.counted.reply_bytes > 0 || !client.shared_output.is_empty(), watcher)
        };
        self.evict_largest(table, EvictionCause::StalledReader, in_buffers, |ledger, _| {
            let pressure = ledger.port.pressure();
            pressure == MemoryPressure::Critical || (pressure == MemoryPressure::High && has_waiting_replies)
        });
        // No reply waits for the memory of the sockets, so a watcher gets the longest deadline.
        let in_socket = |client: &OpenConnection| {
            let fills_socket = client.memory.counted.socket_bytes > 0 && client.memory.kernel.output_bytes > 0;
            stalled_sweeps(client, fills_socket, StalledClient::SlowReader)
        };
        self.evict_largest(table, EvictionCause::StalledReader, in_socket, |ledger, _| ledger.are_sockets_full());
    }

    /// Idle clients can hold memory too, for example with an open `MULTI`.
    fn evict_for_exhausted_requests(&mut self, table: &mut ConnectionTable) {
        let port = &table.backpressure.ledger.port;
        let ignored_bytes = port.backlog_bytes + port.largest_upload_bytes;
        let is_exhausted = port.are_requests_exhausted(ignored_bytes);
        self.eviction.exhausted_sweeps = if is_exhausted { self.eviction.exhausted_sweeps + 1 } else { 0 };
        if has_lasted(self.eviction.exhausted_sweeps, EXHAUSTION_DEADLINE) {
            let held_bytes = |client: &OpenConnection| {
                if client.is_watcher() && !client.memory.has_waiting_upload() {
                    0
                } else {
                    client.memory.counted.request_bytes
                }
            };
            self.evict_largest(table, EvictionCause::CircularWait, held_bytes, |ledger, own_bytes| {
                ledger.port.are_requests_exhausted(ignored_bytes) && ledger.is_large_part(own_bytes)
            });
        }
    }

    /// Closes the largest clients of the HTTP port at once, because backpressure has failed to hold its budget.
    #[cold]
    pub(super) fn end_overdraft(&mut self, table: &mut ConnectionTable) {
        let held_bytes = |client: &OpenConnection| {
            let counted = client.memory.counted;
            // A single page of a watch is not the cause.
            let page_bytes = if client.is_watcher() { PAGE_TEXT_BYTES_MAX } else { 0 };
            (counted.request_bytes + counted.reply_bytes).saturating_sub(page_bytes)
        };
        self.evict_largest(table, EvictionCause::TooManyCalls, held_bytes, |ledger, own_bytes| {
            ledger.port.is_overdrawn() && ledger.is_large_part(own_bytes)
        });
    }

    /// Ends one client's connection to free its memory. A watcher of the line protocol still gets the rest of its current line,
    /// and the revision at which to resume.
    fn evict(&mut self, table: &mut ConnectionTable, id: ConnectionId, cause: EvictionCause) {
        let (now, buffers_mib) = (table.now(), table.backpressure.ledger.port.used_bytes() >> 20);
        let Some(connection) = table.get_mut(id) else { return };
        #[cfg(feature = "mutants")]
        crate::inspection::report(crate::inspection::LoopStep::Evicted(connection.remote, cause));
        if self.eviction.warnings.allows(now) {
            let fault = match cause {
                EvictionCause::StalledSender => "has stopped in the middle of a request",
                EvictionCause::StalledReader => "does not read its answers",
                EvictionCause::CircularWait => {
                    "holds the most requests among clients that wait for each other's memory"
                }
                EvictionCause::TooManyCalls => "has too many calls open",
            };
            log::warn!(
                "net: a port is short of memory for its connections (buffers: {buffers_mib} MiB), so connections that hold it \
                 are closed; the first is {}, which {fault}; see raftkv manual protocols#when-the-buffers-are-full \
                 (logged at most every {} s)",
                connection.remote,
                WARNING_PAUSE.as_secs()
            );
        }
        // A reset takes effect only when the socket accepts it.
        if cause == EvictionCause::StalledSender
            && connection.writable
            && connection.multiplexed().is_some_and(|client| client.reset_uploads())
        {
            return table.schedule_write(id);
        }
        if let Some(output) = connection.cut_watch() {
            self.linger(table, id, output, CloseReason::BufferBudgetFull);
            return table.share_output(id);
        }
        self.close(table, id, CloseReason::BufferBudgetFull);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl EvictionState {
    /// The count of waits and the time of the last warning may differ from a fresh loop.
    pub fn check_idle(&self) {
        assert_eq!(self.exhausted_sweeps, 0, "the exhausted sweeps of an idle loop");
    }
}
