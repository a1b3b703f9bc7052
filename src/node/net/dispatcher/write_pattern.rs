//! Tells a light writer from a bulk writer on a multiplexed connection. Pure. See [`raftkv_interthread::light_writers`].
//!
//! A single call does not show the depth of its client's pipeline. The writes of one step of the protocol usually do. The connection
//! also remembers its last bulk step, because a flood sometimes brings only a few calls.

/// A write is light if its connection has at most this many bytes of writes open, or brings at most this many in one step.
pub(super) const LIGHT_BYTES_MAX: usize = 16 * 1024;
/// A service that sometimes writes a large value is no bulk writer.
const BULK_WRITES_MIN: usize = 4;
const BULK_SECONDS: u64 = 2;

/// The writes of one step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepWrites {
    pub count: usize,
    pub cost_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct WritePattern {
    /// In seconds of cluster time.
    bulk_until: u64,
}

impl WritePattern {
    /// Returns whether the writes are light.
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
