//! Decides whether an HTTP or gRPC connection is a light writer or a bulk writer.
//!
//! A *light writer* has only a few small writes open, and cares about latency. While a light writer is active, the
//! scheduler admits less work at a time, so that the queues in consensus stay short (see
//! [`raftkv_interthread::light_writers`]). A *bulk writer* floods the node, and cares about throughput.
//!
//! A single call does not show how many writes its client has open. So this file looks at all writes of a *step*. In
//! one step, the connection's protocol processes its input once. Even a flood sometimes brings only a few calls in a
//! step. So a connection counts as a bulk writer for a while after each large step.
//!
//! The event loops of the HTTP port run this code. The code does no I/O and reads no clock.

/// The limit on the total size of a light writer's open writes, in bytes. For HTTP and gRPC, the limit applies to the
/// writes of one step.
pub(super) const LIGHT_BYTES_MAX: usize = 16 * 1024;
/// A connection becomes a bulk writer only after a step with at least this many writes. So a service that sometimes
/// writes one large value stays a light writer.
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
    /// Records the writes of one step, and returns whether they come from a light writer. `second` is the current
    /// cluster time.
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
