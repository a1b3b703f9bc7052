//! Closes the clients that keep other clients from getting memory. The event loop runs this code after each sweep of its
//! connections (`connections/backpressure.rs`).
//!
//! | client | is closed while |
//! |---|---|
//! | has stopped in the middle of a request | such clients hold a quarter of the budget |
//! | has stopped reading | an answer waits for memory, the node needs borrowed memory back, or the sockets exceed their share |
//! | any, except a watcher | requests take so much that not even one large request can arrive |
//! | any of the HTTP port, except a watcher that holds only a page | open calls take the port far beyond its budget |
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
use crate::warning_limit::WarningLimit;
use crate::{AnswerKind, MemoryPressure, StalledClient};

/// The log target differs from the module path, because users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::event_loop::memory_budget";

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

/// The clients for which `measure` is not zero, with that amount. The largest amount comes first.
fn largest_first(table: &ConnectionTable, measure: impl Fn(&OpenConnection) -> usize) -> Vec<(ConnectionId, usize)> {
    let mut clients =
        Vec::from_iter(table.iter().map(|(id, client)| (id, measure(client))).filter(|(_, amount)| *amount > 0));
    clients.sort_unstable_by_key(|(_, amount)| Reverse(*amount));
    clients
}

/// The silent readers among the clients that hold one kind of memory.
fn longest_silence_first(table: &ConnectionTable, holds_memory: fn(&OpenConnection) -> bool) -> Vec<ConnectionId> {
    let silent_sweeps = |client: &OpenConnection| {
        if holds_memory(client) { client.memory.progress.read_silence.sweeps() as usize } else { 0 }
    };
    largest_first(table, silent_sweeps).into_iter().map(|(id, _)| id).collect()
}

fn has_lasted(sweeps: u32, deadline: Duration) -> bool {
    sweeps > 0 && MEMORY_SWEEP_INTERVAL * sweeps >= deadline
}

impl Clients {
    /// Sweeps the connections if that is due, and resumes the clients that have waited for memory.
    #[inline(never)]
    pub fn check_memory(&mut self, table: &mut ConnectionTable) {
        table.ledger_mut().set_backlog(self.dispatcher.waiting().bytes());
        table.ledger_mut().refresh();
        if table.sweep_if_due(&self.dispatcher.shared().memory) {
            self.evict_stalled_senders(table);
            self.evict_stalled_readers(table);
            self.evict_for_exhausted_requests(table);
        }
        table.resume_waiting();
        self.update_memory_pressure(table);
    }

    fn evict_stalled_senders(&mut self, table: &mut ConnectionTable) {
        let deadline = StalledClient::Sender.deadline(self.limits.jam_deadline);
        let stalled = largest_first(table, |client| {
            let is_stalled = has_lasted(client.memory.progress.sweeps_without_sending(), deadline);
            if is_stalled { client.memory.counted.request_bytes } else { 0 }
        });
        // With several loops, each one sees only a part of the stalled clients.
        let tolerated_bytes = table.ledger().port().budget_bytes / 4 / table.ledger().loops();
        let mut held_bytes: usize = stalled.iter().map(|(_, bytes)| bytes).sum();
        for (id, bytes) in stalled {
            let is_alone = bytes == table.ledger().port().request_bytes && table.ledger().port().admits_first_upload(0);
            if held_bytes <= tolerated_bytes || is_alone {
                return;
            }
            held_bytes -= bytes;
            self.evict(table, id, "has stopped in the middle of a request");
        }
    }

    fn evict_stalled_readers(&mut self, table: &mut ConnectionTable) {
        let waits = table.ledger().pool().waits();
        let has_waiting_answers = std::mem::replace(&mut self.eviction.waits, waits) != waits;
        let needs_buffers = |table: &ConnectionTable| {
            (has_waiting_answers && !table.ledger().port().has_memory_for(AnswerKind::Read))
                || table.memory_pressure() == MemoryPressure::Critical
        };
        let has_short_history = self.dispatcher.shared().memory.has_short_history();
        if needs_buffers(table) {
            let holds_buffers =
                |client: &OpenConnection| client.memory.counted.answer_bytes > 0 || !client.shared_output.is_empty();
            for id in longest_silence_first(table, holds_buffers) {
                if needs_buffers(table) {
                    self.evict_if_silent(
                        table,
                        id,
                        StalledClient::of_watcher(table.ledger().port(), has_short_history),
                    );
                }
            }
        }
        if table.ledger().are_sockets_full() {
            let fills_socket = |client: &OpenConnection| {
                client.memory.counted.socket_bytes > 0 && client.memory.kernel.output_bytes > 0
            };
            for id in longest_silence_first(table, fills_socket) {
                if table.ledger().are_sockets_full() {
                    // No answer waits for the memory of the sockets, so a watcher gets the longest deadline.
                    self.evict_if_silent(table, id, StalledClient::SlowReader);
                }
            }
        }
    }

    /// Closes a client that has stopped reading. If the client is a watcher, it gets the deadline of `watcher_kind`.
    fn evict_if_silent(&mut self, table: &mut ConnectionTable, id: ConnectionId, watcher_kind: StalledClient) {
        let Some(client) = table.get(id) else { return };
        let reader = if client.is_watcher() { watcher_kind } else { StalledClient::Reader };
        if client.memory.progress.read_silence.is_stall(reader, self.limits.jam_deadline, MEMORY_SWEEP_INTERVAL) {
            self.evict(table, id, "does not read its answers");
        }
    }

    /// Idle clients can hold memory too, for example with an open `MULTI`.
    fn evict_for_exhausted_requests(&mut self, table: &mut ConnectionTable) {
        let is_exhausted = |table: &ConnectionTable| {
            let port = table.ledger().port();
            port.are_requests_exhausted(port.backlog_bytes + table.first_upload_bytes())
        };
        self.eviction.exhausted_sweeps = if is_exhausted(table) { self.eviction.exhausted_sweeps + 1 } else { 0 };
        if !has_lasted(self.eviction.exhausted_sweeps, EXHAUSTION_DEADLINE) {
            return;
        }
        let held_bytes =
            |client: &OpenConnection| if client.is_watcher() { 0 } else { client.memory.counted.request_bytes };
        for (id, _) in largest_first(table, held_bytes) {
            if is_exhausted(table) {
                self.evict(table, id, "holds too many requests");
            }
        }
    }

    /// Closes the largest clients of the HTTP port at once, because backpressure has failed to hold its budget.
    #[cold]
    pub(super) fn end_overdraft(&mut self, table: &mut ConnectionTable) {
        let held_bytes = |client: &OpenConnection| {
            let counted = client.memory.counted;
            // A single page of a watch is not the cause.
            let page_bytes = if client.is_watcher() { PAGE_TEXT_BYTES_MAX } else { 0 };
            (counted.request_bytes + counted.answer_bytes).saturating_sub(page_bytes)
        };
        for (id, _) in largest_first(table, held_bytes) {
            if table.ledger().port().is_overdrawn() && table.ledger().exceeds_own_part() {
                self.evict(table, id, "has too many calls open");
            }
        }
    }

    /// Ends one client's connection to free its memory. A watcher of the line protocol still gets the rest of its current line,
    /// and the revision at which to resume.
    fn evict(&mut self, table: &mut ConnectionTable, id: ConnectionId, fault: &str) {
        let may_warn = self.eviction.warnings.allows(table.now());
        let budget_mib = table.ledger().port().budget_bytes >> 20;
        let Some(connection) = table.get_mut(id) else { return };
        if may_warn {
            log::warn!(target: LOG_TARGET,
                "net: a port is short of memory for its connections (buffers: {budget_mib} MiB), so connections that hold it \
                 are closed; the first is {}, which {fault}; see raftkv manual limits (logged at most every {} s)",
                connection.remote,
                WARNING_PAUSE.as_secs()
            );
        }
        if let Some(output) = connection.cut_watch() {
            self.linger(table, id, output, CloseReason::BufferBudgetFull);
            return table.share_output(id);
        }
        self.close(table, id, CloseReason::BufferBudgetFull);
    }
}
