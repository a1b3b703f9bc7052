//! Asserts the invariants of the state that the clients of one loop share. Only the unit tests and the simulator compile this file.

use std::time::Instant;

use super::{ClientPort, Clients, LoopPhase};
use crate::connections::ConnectionTable;

impl Clients {
    pub fn phase(&self) -> LoopPhase {
        self.phase
    }

    /// The number of Redis clients at all loops of the port.
    pub fn redis_clients(&self) -> usize {
        match &self.port {
            ClientPort::Ordered(port) => port.redis_clients(),
            ClientPort::Multiplexed(_) => 0,
        }
    }

    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub fn check_invariants(&self, table: &ConnectionTable, wakes_at: Option<Instant>) {
        assert!(self.hellos.is_empty(), "hellos were not handled in their turn: {:?}", self.hellos);
        self.sampler.check_invariants();
        self.notifications.check_invariants();
        self.watches.check_invariants(wakes_at);
        self.reserve.check_invariants(table);
        let has_work = self.watches.engine.has_work()
            || !self.notifications.is_empty()
            || self.dispatcher.has_suspended_requests();
        assert_eq!(self.has_work(), has_work, "whether watchers, subscribers or waiting requests keep the loop awake");
        // A stopping loop drops requests without freeing their charges.
        if self.phase == LoopPhase::Stopping {
            return;
        }
        match &self.port {
            ClientPort::Ordered(port) => port.check_invariants(),
            ClientPort::Multiplexed(port) => port.check_invariants(table, &self.dispatcher, wakes_at),
        }
        self.dispatcher.check_invariants(table, &self.sent);
        self.meter.check_invariants(self.sent.origins());
        table.check_wake_ups();
    }

    /// Panics if a client has left any state behind. These parts may differ from a fresh loop:
    ///
    /// - the caches of Redis's cursors and scripts
    /// - the samplers, and the free slots of the meter
    /// - the closed connections in the reserve's list
    /// - the drain, the pauses and the retry times of the HTTP port
    pub fn check_idle(&self) {
        assert!(self.sent.origins().next().is_none(), "an idle loop waits for replies: {:?}", self.sent);
        assert!(self.notifications.is_empty(), "an idle loop keeps {:?}", self.notifications);
        assert!(!self.watches.engine.awaits_memory(), "a poll of an idle loop waits for memory");
        self.dispatcher.check_idle();
        self.eviction.check_idle();
        #[cfg(feature = "mutants")]
        if let ClientPort::Multiplexed(port) = &self.port {
            port.check_idle();
        }
    }
}
