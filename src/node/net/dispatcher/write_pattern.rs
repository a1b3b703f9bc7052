//! Decides whether a multiplexed connection is a light writer or a bulk writer.
//!
//! A *light writer* has only a few small writes open, and cares about latency. While one is active, the scheduler keeps
//! the queues short (see [`raftkv_interthread::light_writers`]). A *bulk writer* floods the node, and cares about
//! throughput.
//!
//! A single call does not show how many writes its client has open, but the writes of one step of the protocol usually
//! do. Even a flood sometimes brings only a few calls in a step. So a connection counts as a bulk writer for a while
//! after each large step.
//!
//! The loops of the HTTP port run this code. It is pure.

/// A light writer has at most this many bytes of writes open, or brings at most this many in one step.
pub(super) const LIGHT_BYTES_MAX: usize = 16 * 1024;
/// A step needs this many writes to mark a bulk writer. So a service that sometimes writes one large value stays a
/// light writer.
const BULK_WRITES_MIN: usize = 4;
/// How long a connection counts as a bulk writer after a large step.
const BULK_SECONDS: u64 = 2;

/// The number and the cost of the writes in one step of a protocol.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepWrites {
    pub count: usize,
    pub cost_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct WritePattern {
    /// The connection counts as a bulk writer until this second of the cluster time.
    bulk_until: u64,
}

impl WritePattern {
    /// Notes the writes of a step at this `second` of the cluster time. Returns whether they come from a light writer.
    pub fn on_step(&mut self, writes: StepWrites, second: u64) -> bool {
        let is_small = writes.cost_bytes <= LIGHT_BYTES_MAX;
        if !is_small && writes.count >= BULK_WRITES_MIN {
            self.bulk_until = second + BULK_SECONDS;
        }
        is_small && self.bulk_until <= second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_write_is_light_after_a_large_value_but_not_soon_after_a_burst() {
        let small = StepWrites { count: 1, cost_bytes: 1000 };
        let mut pattern = WritePattern::default();
        assert!(!pattern.on_step(StepWrites { count: 1, cost_bytes: 100_000 }, 5));
        assert!(pattern.on_step(small, 5));
        assert!(!pattern.on_step(StepWrites { count: 100, cost_bytes: 100_000 }, 5));
        assert_eq!([6, 7].map(|second| pattern.on_step(small, second)), [false, true]);
    }
}
