//! Limits the work for clients in one *turn*, which is one pass through an event loop. The loop also sends Raft's
//! heartbeats, and clients must not delay them for long.
//!
//! All work is counted in bytes. Some work takes time but moves no data. Such work counts as the number of bytes that
//! the loop could move in the same time. The code is pure: it uses no clock, socket or file.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use crate::limits::TURN_HANDSHAKES_MAX;

/// The budget for one step of a turn. The loop renews the budget before each step: reading, writing, serving watchers,
/// and serving subscribers. So each step gets the whole of [`crate::NetLimits::turn_client_bytes_max`].
#[derive(Debug)]
pub struct TurnBudget {
    spent_bytes: usize,
    bytes_max: usize,
}

impl TurnBudget {
    pub fn new(bytes_max: usize) -> TurnBudget {
        TurnBudget { spent_bytes: 0, bytes_max }
    }

    pub fn renew(&mut self) {
        self.spent_bytes = 0;
    }

    /// Sets the remaining budget to `bytes_max / parts`, rounded up.
    pub fn renew_part(&mut self, parts: usize) {
        self.spent_bytes = self.bytes_max - self.bytes_max.div_ceil(parts);
    }

    pub fn spent_bytes(&self) -> usize {
        self.spent_bytes
    }

    pub fn spend(&mut self, bytes: usize) {
        self.spent_bytes += bytes;
    }

    /// Charges one step of a TLS handshake, which may compute signatures.
    pub fn spend_handshake(&mut self) {
        self.spend(self.bytes_max / TURN_HANDSHAKES_MAX);
    }

    pub fn is_spent(&self) -> bool {
        self.spent_bytes >= self.bytes_max
    }
}
