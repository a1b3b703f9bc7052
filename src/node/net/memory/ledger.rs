//! Adds up the memory of the connections of one event loop, and exchanges the sums with the port's other loops.

use raftkv_interthread::memory_shares::MemoryShares;

use crate::{BudgetShare, BudgetSizing, OutputPool, PortMemory};

/// The budget does not count this much of each connection's requests, and of its answers. The limit on connections bounds that
/// memory. Otherwise thousands of idle clients would leave no budget for any large request.
pub const UNCOUNTED_BYTES: usize = 16 * 1024;

/// The memory of one connection that counts against the limits of its port, or a sum of such amounts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CountedMemory {
    pub request_bytes: usize,
    pub answer_bytes: usize,
    pub socket_bytes: usize,
}

/// One loop's access to the sums of the other loops. Each loop of a port gets a clone.
#[derive(Clone)]
pub struct SharedLedger {
    loops: usize,
    requests: BudgetShare,
    answers: BudgetShare,
    sockets: BudgetShare,
}

impl SharedLedger {
    pub fn new(budget_bytes: usize, loops: usize) -> SharedLedger {
        let share = || BudgetShare::new(budget_bytes, loops);
        SharedLedger { loops, requests: share(), answers: share(), sockets: share() }
    }
}

pub struct MemoryLedger {
    sizing: BudgetSizing,
    budget_bytes_max: usize,
    shares: MemoryShares,
    own: CountedMemory,
    /// `None` if the port has only this loop.
    shared: Option<SharedLedger>,
    pool: OutputPool,
    /// The totals of all loops, as of the last [`MemoryLedger::refresh`].
    port: PortMemory,
    port_socket_bytes: usize,
}

impl MemoryLedger {
    pub fn new(sizing: BudgetSizing, budget_bytes_max: usize, pool: OutputPool) -> MemoryLedger {
        MemoryLedger {
            sizing,
            budget_bytes_max,
            shares: MemoryShares::of(None),
            own: CountedMemory::default(),
            shared: None,
            pool,
            port: PortMemory::unused(budget_bytes_max),
            port_socket_bytes: 0,
        }
    }

    pub fn join_group(&mut self, shared: SharedLedger) {
        self.shared = Some(shared);
    }

    pub fn is_shared(&self) -> bool {
        self.shared.is_some()
    }

    #[inline]
    pub fn shares(&self) -> MemoryShares {
        self.shares
    }

    pub fn set_shares(&mut self, shares: MemoryShares) {
        self.shares = shares;
        self.port.assured_bytes = self.sizing.budget_bytes(self.budget_bytes_max, shares.assured());
        self.refresh();
    }

    /// The budget that the port has by the present shares.
    fn share_bytes(&self) -> usize {
        self.sizing.budget_bytes(self.budget_bytes_max, self.shares)
    }

    /// Whether the clients still hold memory that the port has borrowed, and that the node needs back.
    pub fn owes_memory(&self) -> bool {
        self.port.budget_bytes > self.share_bytes()
    }

    pub fn set_backlog(&mut self, bytes: usize) {
        self.port.backlog_bytes = bytes;
    }

    #[inline]
    pub fn port(&self) -> &PortMemory {
        &self.port
    }

    #[inline]
    pub fn pool(&self) -> &OutputPool {
        &self.pool
    }

    pub fn loops(&self) -> usize {
        self.shared.as_ref().map_or(1, |shared| shared.loops)
    }

    /// Whether the port has any counted memory.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.port.request_bytes > 0 || self.port.answer_bytes > 0 || self.holds_much()
    }

    /// Whether the port needs sweeps although its memory is not short. Only a sweep notices that a socket has drained, or that
    /// the spare memory is gone while the clients are silent.
    #[inline]
    pub fn holds_much(&self) -> bool {
        self.port.request_bytes + self.port.answer_bytes >= self.port.assured_bytes / 4
            || self.port_socket_bytes >= self.shares.assured().port_sockets_bytes() / 4
    }

    /// Whether a connection of this loop may have counted buffers.
    pub fn has_buffers(&self) -> bool {
        self.own.request_bytes > 0 || self.own.answer_bytes > 0 || self.pool.bytes() > 0
    }

    /// Whether this loop holds more than an equal part of the buffers of all loops.
    pub fn exceeds_own_part(&self) -> bool {
        self.own.request_bytes + self.own.answer_bytes > self.port.budget_bytes / self.loops()
    }

    /// Whether the sockets hold so much that the node must limit their buffers.
    pub fn are_sockets_tight(&self) -> bool {
        self.port_socket_bytes >= self.shares.port_sockets_bytes() / 2
    }

    pub fn are_sockets_full(&self) -> bool {
        self.port_socket_bytes >= self.shares.port_sockets_bytes()
    }

    /// Changes the `counted` memory of one connection to `new`.
    pub fn replace(&mut self, counted: &mut CountedMemory, new: CountedMemory) {
        self.own.request_bytes = self.own.request_bytes - counted.request_bytes + new.request_bytes;
        self.own.answer_bytes = self.own.answer_bytes - counted.answer_bytes + new.answer_bytes;
        self.own.socket_bytes = self.own.socket_bytes - counted.socket_bytes + new.socket_bytes;
        *counted = new;
        self.refresh();
    }

    /// Publishes this loop's sums, and computes the totals of the port.
    pub fn refresh(&mut self) {
        let mut total = self.own;
        if let Some(shared) = &mut self.shared {
            total.request_bytes += shared.requests.exchange_claims(self.own.request_bytes);
            total.answer_bytes += shared.answers.exchange_claims(self.own.answer_bytes);
            total.socket_bytes += shared.sockets.exchange_claims(self.own.socket_bytes);
        }
        self.port.request_bytes = total.request_bytes;
        self.port.answer_bytes = total.answer_bytes + self.pool.bytes();
        self.port_socket_bytes = total.socket_bytes;
        // The budget falls only as fast as its use. Otherwise the port would close clients for work that it has admitted.
        let used_bytes = self.port.request_bytes + self.port.answer_bytes;
        self.port.budget_bytes = self.port.budget_bytes.min(used_bytes).max(self.share_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn a_port_borrows_the_spare_memory_and_returns_it_as_its_clients_free_it() {
        let beside = |used_mib: u64| MemoryShares::of(Some(256 << 20)).beside(used_mib << 20);
        let mut ledger = MemoryLedger::new(BudgetSizing::WithinShare, 128 * MIB, OutputPool::default());
        ledger.set_shares(beside(30));
        assert_eq!([ledger.port().assured_bytes / MIB, ledger.port().budget_bytes / MIB], [16, 57]);
        let mut counted = CountedMemory::default();
        ledger.replace(&mut counted, CountedMemory { request_bytes: 25 * MIB, ..CountedMemory::default() });
        ledger.set_shares(beside(200));
        assert!(ledger.owes_memory() && !ledger.port().are_requests_exhausted(0));
        ledger.replace(&mut counted, CountedMemory::default());
        assert!(!ledger.owes_memory() && ledger.port().budget_bytes == 16 * MIB);
    }

    #[test]
    fn a_budget_that_the_operator_has_named_borrows_nothing() {
        let mut ledger = MemoryLedger::new(BudgetSizing::Fixed, 48 * MIB, OutputPool::default());
        ledger.set_shares(MemoryShares::of(Some(1 << 30)).beside(0));
        assert_eq!(ledger.port().budget_bytes, 48 * MIB);
    }
}
