//! Adds up the memory of the connections of a port, and derives its limits from the node's memory. Each loop has its own view.

use std::sync::Arc;

use raftkv_interthread::memory_shares::{MemoryShares, SharedSum};

use crate::{BudgetSizing, OutputPool, PortMemory};

/// The budget does not count this much of each connection's requests, and of its replies. The limit on connections bounds that
/// memory. Otherwise thousands of idle clients would leave no budget for any large request.
pub const UNCOUNTED_BYTES: usize = 16 * 1024;
/// In HTTP/2, this much of a connection's uploads takes the place of a socket's buffer: it arrives without a turn, and shows the
/// client's rate.
pub const UPLOAD_START_BYTES: usize = 64 * 1024;
/// A port that is short of memory measures the node's use again after this growth.
const UNMEASURED_GROWTH_BYTES: usize = 256 * 1024;

/// The memory of one connection that counts against the limits of its port, or the sums of all its connections.
#[derive(Clone, Copy, Debug, Default)]
pub struct CountedMemory<Bytes = usize> {
    pub request_bytes: Bytes,
    /// The part of `request_bytes` that has a share outside of the budget: the first MiB of a slow upload that has had its turn, and in HTTP/2 the
    /// initial windows and [`UPLOAD_START_BYTES`].
    pub exempt_bytes: Bytes,
    pub reply_bytes: Bytes,
    pub socket_bytes: Bytes,
}

/// A clone is the view of a further loop.
#[derive(Clone, Default)]
pub struct MemoryLedger {
    sizing: BudgetSizing,
    budget_bytes_max: usize,
    pub shares: MemoryShares,
    /// The loans that `shares` allow. The port may still hold more.
    granted_request_bytes: usize,
    granted_reply_bytes: usize,
    /// The least use of the port since `shares` were measured.
    least_used_bytes: usize,
    /// The number of the port's loops.
    pub loops: usize,
    sums: Arc<CountedMemory<SharedSum>>,
    pub pool: OutputPool,
    /// The totals of all loops, as of the last [`MemoryLedger::refresh`].
    pub port: PortMemory,
    port_exempt_bytes: usize,
    port_socket_bytes: usize,
}

impl MemoryLedger {
    pub fn new(sizing: BudgetSizing, budget_bytes_max: usize, pool: OutputPool) -> MemoryLedger {
        let port = PortMemory::unused(budget_bytes_max);
        MemoryLedger { sizing, budget_bytes_max, pool, port, loops: 1, ..MemoryLedger::default() }
    }

    /// The requests of both ports take `node_request_bytes`. They share one limit on loans, because they become data.
    pub fn set_shares(&mut self, shares: MemoryShares, node_request_bytes: usize) {
        self.shares = shares;
        let shares = shares.with_loops(self.loops);
        self.port.assured_bytes = self.sizing.budget_bytes(self.budget_bytes_max, shares.assured());
        self.port.budget_bytes = self.sizing.budget_bytes(self.budget_bytes_max, shares);
        let PortMemory { assured_bytes, request_bytes, reply_bytes, backlog_bytes, .. } = self.port;
        let loan_bytes = |used_bytes: usize, others_bytes| match self.sizing {
            BudgetSizing::WithinShare => shares.loan_bytes(used_bytes.saturating_sub(assured_bytes / 4), others_bytes),
            BudgetSizing::Fixed => 0,
        };
        // A backlog waits for consensus, and would only grow with a larger loan.
        self.granted_request_bytes =
            loan_bytes(request_bytes.saturating_sub(backlog_bytes), node_request_bytes.saturating_sub(request_bytes));
        self.granted_reply_bytes = loan_bytes(reply_bytes, 0);
        self.least_used_bytes = self.port.used_bytes();
        self.refresh();
    }

    /// Whether clients would wait, although a new measurement of the node's memory may raise the loans.
    pub fn needs_measurement(&mut self) -> bool {
        let used_bytes = self.port.used_bytes();
        self.least_used_bytes = self.least_used_bytes.min(used_bytes);
        self.port.is_short() && used_bytes >= self.least_used_bytes + UNMEASURED_GROWTH_BYTES
    }

    /// Whether uploads must still take turns once consensus has taken the backlog. Otherwise the shortage ends by itself.
    /// A loan that the node needs back does not count.
    pub fn has_lasting_shortage(&self) -> bool {
        let request_bytes = self.port.request_bytes.saturating_sub(self.port.backlog_bytes);
        let later = PortMemory { request_bytes, request_loan_bytes: self.granted_request_bytes, ..self.port };
        self.port.must_uploads_take_turns() && later.must_uploads_take_turns()
    }

    /// Whether the replies still hold a loan that the node needs back.
    pub fn owes_memory(&self) -> bool {
        self.port.reply_loan_bytes > self.granted_reply_bytes
    }

    /// A quick form of [`MemoryLedger::holds_much`], which is also true for few buffers.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.port.used_bytes() + self.port_exempt_bytes > 0 || (self.port_socket_bytes > 0 && self.holds_much())
    }

    /// Whether the port needs sweeps although its memory is not short. Only a sweep notices that a socket has drained, or that
    /// the spare memory is gone while the clients are silent. The sweeps must also find the slow uploads before a shortage begins.
    #[inline]
    pub fn holds_much(&self) -> bool {
        self.port.request_bytes + self.port_exempt_bytes + self.port.reply_bytes / 4 >= self.port.assured_bytes / 16
            || self.port_socket_bytes >= self.shares.assured().port_sockets_bytes() / 4
    }

    /// Whether one loop's clients hold enough to be the cause of a shortage. Otherwise the other loops must close theirs.
    pub fn is_large_part(&self, own_bytes: usize) -> bool {
        self.loops == 1 || own_bytes > self.port.used_bytes() / (2 * self.loops)
    }

    /// The share for [`CountedMemory::exempt_bytes`]. A budget that the operator has named gets only a small addition.
    fn exempt_bytes_max(&self) -> usize {
        if self.sizing == BudgetSizing::Fixed {
            self.port.assured_bytes / 4
        } else {
            self.port.assured_bytes.saturating_mul(2)
        }
    }

    /// Half of the share stays free for new connections, whose window can't be narrowed in time.
    pub fn admits_upload_start(&self) -> bool {
        self.port_exempt_bytes < self.exempt_bytes_max() / 2
    }

    /// The part of the port's requests that belongs to this connection.
    pub fn own_request_bytes(&self, counted: CountedMemory) -> usize {
        counted.request_bytes - counted.exempt_bytes.min(self.port_exempt_bytes)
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
        self.sums.request_bytes.replace(&mut counted.request_bytes, new.request_bytes);
        self.sums.exempt_bytes.replace(&mut counted.exempt_bytes, new.exempt_bytes);
        self.sums.reply_bytes.replace(&mut counted.reply_bytes, new.reply_bytes);
        self.sums.socket_bytes.replace(&mut counted.socket_bytes, new.socket_bytes);
        self.refresh();
    }

    /// Reads the totals of the port, which other loops change too.
    pub fn refresh(&mut self) {
        self.port_exempt_bytes = self.sums.exempt_bytes.get().min(self.exempt_bytes_max());
        self.port.is_exempt_share_full = self.port_exempt_bytes == self.exempt_bytes_max();
        self.port.request_bytes = self.sums.request_bytes.get().saturating_sub(self.port_exempt_bytes);
        self.port.reply_bytes = self.sums.reply_bytes.get() + self.pool.bytes();
        self.port_socket_bytes = self.sums.socket_bytes.get();
        // A loan falls only as fast as its use. Otherwise the port would close clients for work that it has admitted.
        let port = &mut self.port;
        let needed_bytes = |used_bytes: usize, eighths| used_bytes.saturating_sub(port.assured_bytes / 8 * eighths);
        let (of_requests, of_replies) = (needed_bytes(port.request_bytes, 6), needed_bytes(port.reply_bytes, 4));
        port.request_loan_bytes = port.request_loan_bytes.min(of_requests).max(self.granted_request_bytes);
        port.reply_loan_bytes = port.reply_loan_bytes.min(of_replies).max(self.granted_reply_bytes);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl MemoryLedger {
    /// The present sums over the connections of all loops.
    pub fn sums(&self) -> CountedMemory {
        CountedMemory {
            request_bytes: self.sums.request_bytes.get(),
            exempt_bytes: self.sums.exempt_bytes.get(),
            reply_bytes: self.sums.reply_bytes.get(),
            socket_bytes: self.sums.socket_bytes.get(),
        }
    }

    pub fn check_invariants(&self) {
        let port = &self.port;
        let granted = (self.granted_request_bytes, self.granted_reply_bytes);
        assert!(
            port.request_loan_bytes >= granted.0 && port.reply_loan_bytes >= granted.1,
            "the loans are below the granted {granted:?}: {port:?}"
        );
        // Other loops change the sums at any time, and a block leaves the pool without a refresh.
        if self.loops == 1 {
            let sums = self.sums();
            assert_eq!(
                self.port_exempt_bytes,
                sums.exempt_bytes.min(self.exempt_bytes_max()),
                "the port's exempt bytes"
            );
            assert_eq!(port.request_bytes + self.port_exempt_bytes, sums.request_bytes, "the port's request bytes");
            assert_eq!(self.port_socket_bytes, sums.socket_bytes, "the port's socket bytes");
            assert!(port.reply_bytes >= sums.reply_bytes, "{port:?} lacks replies of {sums:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Adds clients of 1 MiB until one would have to wait. Returns the memory of the node then.
    fn borrow_all(ledger: &mut MemoryLedger, counted: &mut CountedMemory, other_mib: usize) -> usize {
        let shares = |bytes: usize| MemoryShares::from_memory(Some(256 << 20)).beside((other_mib * MIB + bytes) as u64);
        ledger.set_shares(shares(0), 0);
        while !ledger.port.is_short() {
            ledger.replace(counted, CountedMemory { request_bytes: counted.request_bytes + MIB, ..*counted });
            if ledger.needs_measurement() {
                ledger.set_shares(shares(counted.request_bytes), 0);
            }
        }
        other_mib + counted.request_bytes / MIB
    }

    #[test]
    fn a_shortage_lasts_unless_a_backlog_or_a_granted_loan_explains_it() {
        let lasts = |(backlog_bytes, granted_request_bytes)| {
            let port =
                PortMemory { request_bytes: 2000, request_loan_bytes: 1400, backlog_bytes, ..PortMemory::unused(800) };
            MemoryLedger { port, granted_request_bytes, ..MemoryLedger::default() }.has_lasting_shortage()
        };
        assert_eq!([(0, 1400), (500, 1400), (500, 0), (1900, 0)].map(lasts), [true, false, true, false]);
    }

    #[test]
    fn a_port_borrows_up_to_the_safety_margin_and_returns_the_loan_as_its_clients_free_it() {
        let mut ledger = MemoryLedger::new(BudgetSizing::WithinShare, 128 * MIB, OutputPool::default());
        let mut counted = CountedMemory::default();
        assert_eq!(borrow_all(&mut ledger, &mut counted, 130), 180);
        ledger.set_shares(ledger.shares.beside(250 << 20), 0);
        assert!(ledger.port.is_short() && !ledger.port.are_requests_full());
        ledger.replace(&mut counted, CountedMemory::default());
        assert_eq!(ledger.port.request_loan_bytes, 0);
    }

    #[test]
    fn a_port_leaves_memory_for_the_writes_of_each_further_loop() {
        let mut ledger = MemoryLedger::new(BudgetSizing::WithinShare, 128 * MIB, OutputPool::default());
        ledger.loops = 3;
        assert_eq!(borrow_all(&mut ledger, &mut CountedMemory::default(), 100), 180 - 2 * 16);
    }

    #[test]
    fn the_requests_of_both_ports_borrow_a_third_of_the_memory_together() {
        let mut ledger = MemoryLedger::new(BudgetSizing::WithinShare, 128 * MIB, OutputPool::default());
        ledger.set_shares(MemoryShares::from_memory(Some(240 << 20)).beside(0), 78 * MIB);
        assert_eq!(ledger.port.request_loan_bytes, 2 * MIB);
    }

    #[test]
    fn exempt_bytes_count_as_requests_only_beyond_their_share() {
        let state = |(sizing, exempt_mib): (BudgetSizing, usize)| {
            let mut ledger = MemoryLedger::new(sizing, 16 * MIB, OutputPool::default());
            let new =
                CountedMemory { request_bytes: 40 * MIB, exempt_bytes: exempt_mib * MIB, ..CountedMemory::default() };
            ledger.replace(&mut CountedMemory::default(), new);
            assert_eq!(ledger.own_request_bytes(new), ledger.port.request_bytes);
            (ledger.port.request_bytes / MIB, ledger.admits_upload_start())
        };
        let of_shares = [15, 16, 40].map(|exempt_mib| state((BudgetSizing::WithinShare, exempt_mib)));
        assert_eq!(of_shares, [(25, true), (24, false), (8, false)]);
        assert_eq!(state((BudgetSizing::Fixed, 40)), (36, false));
    }

    #[test]
    fn a_budget_that_the_operator_has_named_borrows_nothing() {
        let mut ledger = MemoryLedger::new(BudgetSizing::Fixed, 48 * MIB, OutputPool::default());
        assert_eq!(borrow_all(&mut ledger, &mut CountedMemory::default(), 0), 48 / 4);
    }
}
