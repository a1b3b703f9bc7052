//! Limits the memory for the buffers of all connections of a port. The *budget* is this limit
//! ([`NetLimits::buffered_bytes_max`]).
//!
//! Each event loop counts the buffers of its own connections, and applies backpressure in three steps:
//!
//! 1. From three quarters of the budget on, the loop reads only from clients with small buffers.
//! 2. When the budget is used up, the loop reads from no client.
//! 3. If the buffers stay above three quarters for [`NetLimits::jam_deadline`], some clients are blocking the others.
//!    The loop then closes the clients with the largest buffers.
//!
//! A port may have several loops, which share the budget. Each loop publishes a *claim*: the size of its buffers plus a
//! margin. A loop closes clients only if its own buffers exceed the limit divided by the number of loops.
//!
//! A shortage of buffers never delays or closes the connection of another node (a *peer*), because the cluster needs
//! the heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use raftkv_base::guard::{Guard, holds};
use raftkv_interthread::events::ConnectionId;

use crate::connections::connection::OpenConnection;
use crate::connections::earliest;
use crate::{BudgetShare, NetLimits};

/// No event reports that another loop has freed memory. So a loop with waiting clients checks again after this time.
const FREED_MEMORY_RETRY: Duration = Duration::from_millis(2);
/// No event reports that another loop has filled the budget. So a loop with large buffers checks again after this time,
/// because it may have to close clients.
const FILLED_MEMORY_RETRY: Duration = Duration::from_millis(100);

/// Counts the buffers of one loop, and lists the clients that wait for memory.
pub struct MemoryBudget {
    /// The sum of [`OpenConnection::counted_bytes`].
    buffered_bytes: usize,
    /// The claims of the other loops of the port.
    others_bytes: usize,
    /// Exchanges claims with the other loops. It is `None` if the port has only this loop.
    share: Option<BudgetShare>,
    client_loops: usize,
    /// The clients that wait for memory. The map's key is a threshold in bytes. The loop reads from a client again when
    /// the total size of the port's buffers falls below that client's threshold ([`NetLimits::not_read_from_bytes`]).
    waiting_clients: BTreeMap<usize, BTreeSet<ConnectionId>>,

    /// The time since which the memory pressure has been *high*: the buffers fill at least three quarters of the
    /// budget.
    high_pressure_since: Option<Instant>,
}

impl MemoryBudget {
    pub(super) fn new() -> MemoryBudget {
        MemoryBudget {
            buffered_bytes: 0,
            others_bytes: 0,
            share: None,
            client_loops: 1,
            waiting_clients: BTreeMap::new(),
            high_pressure_since: None,
        }
    }

    pub(super) fn join_group(&mut self, share: BudgetShare, client_loops: usize) {
        self.share = Some(share);
        self.client_loops = client_loops;
    }

    /// Publishes this loop's claim on the budget, and reads the claims of the other loops.
    #[inline]
    pub(super) fn exchange_claims(&mut self) {
        if let Some(share) = &mut self.share {
            self.others_bytes = share.exchange_claims(self.buffered_bytes);
        }
    }

    /// Whether the port's buffers exceed `bytes_max`, and this loop's buffers exceed `bytes_max / client_loops`. The
    /// method subtracts `exempt_bytes` from this loop's buffers before both tests.
    #[inline]
    pub fn exceeds(&self, bytes_max: usize, exempt_bytes: usize) -> bool {
        let own_bytes = self.buffered_bytes - exempt_bytes;
        own_bytes + self.others_bytes > bytes_max && own_bytes > bytes_max / self.client_loops
    }

    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// The buffers of all loops of the port.
    pub fn total_bytes(&self) -> usize {
        self.buffered_bytes + self.others_bytes
    }

    /// Counts the present size of this connection's buffers.
    pub(super) fn recount(&mut self, connection: &mut OpenConnection) {
        let bytes = connection.buffered_bytes();
        self.buffered_bytes = self.buffered_bytes - connection.counted_bytes + bytes;
        connection.counted_bytes = bytes;
        self.exchange_claims();
    }

    /// Subtracts the buffers of a closed connection.
    pub(super) fn release(&mut self, connection: &OpenConnection) {
        self.buffered_bytes -= connection.counted_bytes;
        self.exchange_claims();
    }

    /// Whether the buffers are too full to read from this client. If so, the client joins the waiting clients. A full
    /// port accepts a few extra connections, as a *reserve* for peers. Such a connection never waits, because it holds
    /// little memory and has a short deadline.
    pub(super) fn must_client_wait(
        &mut self,
        id: ConnectionId,
        client: &mut OpenConnection,
        limits: &NetLimits,
    ) -> bool {
        let from = limits.not_read_from_bytes(client.counted_bytes);
        let is_over = self.total_bytes() >= from && client.reserve_deadline.is_none();
        let waits_below = (is_over && holds(Guard::BufferBounded)).then_some(from);
        let before = std::mem::replace(&mut client.waits_below_bytes, waits_below);
        if before != waits_below {
            self.move_waiting_client(id, before, waits_below);
        }
        waits_below.is_some()
    }

    /// Moves a client from the threshold `before` to the threshold `after`. `None` stands for a client that does not
    /// wait.
    #[cold]
    fn move_waiting_client(&mut self, id: ConnectionId, before: Option<usize>, after: Option<usize>) {
        if let Some(waiting) = before.and_then(|from| self.waiting_clients.get_mut(&from)) {
            waiting.remove(&id);
        }
        if let Some(from) = after {
            self.waiting_clients.entry(from).or_default().insert(id);
        }
    }

    /// Whether the memory pressure has been high for [`NetLimits::jam_deadline`]. Returning `true` restarts the timer.
    pub(super) fn has_lasting_pressure(&mut self, now: Instant, limits: &NetLimits) -> bool {
        if self.total_bytes() < limits.scarce_from_bytes() {
            self.high_pressure_since = None;
            return false;
        }
        let is_long = *self.high_pressure_since.get_or_insert(now) + limits.jam_deadline <= now;
        if is_long {
            self.high_pressure_since = None;
        }
        is_long
    }

    /// The next time at which the loop must look at the budget, even if no event comes.
    #[inline]
    pub(super) fn deadline(&self, now: Instant, limits: &NetLimits) -> Option<Instant> {
        let eviction = self.high_pressure_since.map(|since| since + limits.jam_deadline);
        if self.share.is_none() { eviction } else { earliest(eviction, self.next_retry(now, limits)) }
    }

    #[inline(never)]
    fn next_retry(&self, now: Instant, limits: &NetLimits) -> Option<Instant> {
        if self.waiting_clients.values().any(|waiting| !waiting.is_empty()) {
            return Some(now + FREED_MEMORY_RETRY);
        }
        let holds_much = self.buffered_bytes > limits.scarce_from_bytes() / 2 / self.client_loops;
        holds_much.then(|| now + FILLED_MEMORY_RETRY)
    }

    #[inline]
    pub(super) fn may_have_waiting_clients(&self) -> bool {
        !self.waiting_clients.is_empty()
    }

    /// Removes and returns the waiting clients from which the loop may read again.
    pub(super) fn take_resumable(&mut self) -> Vec<ConnectionId> {
        self.waiting_clients.split_off(&(self.total_bytes() + 1)).into_values().flatten().collect()
    }
}
