//! Paces the compression of the history. It runs after a turn has passed its effects on, so no reply of that turn waits for it.
//! Readers on other threads wait only while the store swaps the records.
//!
//! While the history is long, each written byte adds to a *debt* of bytes to compress. The same turn pays the debt, in
//! whole steps. So neither a flood of writes nor the replay of the log outruns the compression. Without debt, each tick
//! compresses one step, and asks for an early tick while more versions are due.

use std::sync::Arc;
use std::time::Duration;

use raftkv_base::Moment;
use raftkv_interthread::SharedState;
use raftkv_kv::{CompressionPolicy, HistoryCompressor};

/// The time from one step without debt to the next.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// Bounds the work of one turn, also after a snapshot has replaced the store.
const DEBT_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(super) struct CompressionPacer {
    shared: Arc<SharedState>,
    compressor: HistoryCompressor,
    /// The last sample of [`raftkv_kv::Store::written_bytes`].
    written_bytes: u64,
    debt_bytes: u64,
    /// The history is long, and has overdue versions, so each turn pays its debt. Otherwise only ticks look at the
    /// store.
    follows_writes: bool,
    step_at: Moment,
    has_more_due: bool,
}

impl CompressionPacer {
    pub fn new(shared: Arc<SharedState>, policy: CompressionPolicy) -> CompressionPacer {
        let written_bytes = shared.served.store().written_bytes();
        CompressionPacer {
            shared,
            compressor: HistoryCompressor::new(policy),
            written_bytes,
            debt_bytes: 0,
            follows_writes: false,
            step_at: Moment::ZERO,
            has_more_due: false,
        }
    }

    /// Follows a turn without a tick.
    #[inline]
    pub fn after_turn(&mut self) {
        if self.follows_writes {
            self.pay_debt();
        }
    }

    /// Follows a turn with a tick. Returns the time of the next step, if more versions are due.
    pub fn after_tick(&mut self, now: Moment) -> Option<Moment> {
        self.pay_debt();
        if now >= self.step_at {
            self.step();
            self.step_at = now + STEP_INTERVAL;
        }
        self.has_more_due.then_some(self.step_at)
    }

    fn pay_debt(&mut self) {
        let store = self.shared.served.store();
        let overdue_bytes = self.compressor.overdue_bytes(store.view());
        self.debt_bytes += store.written_bytes().saturating_sub(self.written_bytes);
        self.written_bytes = store.written_bytes();
        drop(store);
        self.debt_bytes = self.debt_bytes.min(overdue_bytes.unwrap_or(0)).min(DEBT_BYTES_MAX);
        self.follows_writes = overdue_bytes.is_some();
        while self.debt_bytes >= self.compressor.policy().step_bytes as u64
            && let Some(passed_bytes) = self.step()
        {
            self.debt_bytes = self.debt_bytes.saturating_sub(passed_bytes);
        }
    }

    /// Compresses one batch. Returns the plain size of the versions that it has covered. `None`: no version is due.
    fn step(&mut self) -> Option<u64> {
        let batch = self.compressor.step(self.shared.served.store().view(), self.shared.status.cluster_second());
        self.has_more_due = batch.as_ref().is_some_and(|batch| batch.is_full);
        let batch = batch?;
        let passed_bytes = batch.passed_bytes;
        self.shared.served.write().store.take_compressed(batch);
        Some(passed_bytes)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Operation;
    use raftkv_base::limits::LEAN_STORAGE_LEVEL;
    use raftkv_replica::testing::Rig;

    use super::*;

    const POLICY: CompressionPolicy =
        CompressionPolicy { plain_age_s: 10, short_history_bytes: 0, plain_tail_bytes: 40_000, step_bytes: 20_000 };

    fn write(shared: &SharedState, values: usize) {
        let store = &mut shared.served.write().store;
        store.on_level(LEAN_STORAGE_LEVEL);
        for _ in 0..values {
            store.apply(&Operation::Put { key: "k".into(), value: vec![1; 4000].into() }.into());
        }
    }

    fn stored_bytes(shared: &SharedState) -> u64 {
        shared.served.store().view().history().unwrap().stored_bytes()
    }

    #[test]
    fn a_flood_does_not_outrun_the_compression_although_no_time_passes() {
        let Rig { shared, now, .. } = Rig::start(1);
        let mut pacer = CompressionPacer::new(Arc::clone(&shared), POLICY);
        write(&shared, 2);
        assert_eq!(pacer.after_tick(now), None);
        for values in [1, 100, 3, 3, 3, 200] {
            write(&shared, values);
            pacer.after_turn();
            let overdue_bytes = pacer.compressor.overdue_bytes(shared.served.store().view());
            assert!(overdue_bytes.unwrap() < POLICY.step_bytes as u64);
        }
    }

    #[test]
    fn old_versions_take_one_step_for_each_interval_until_none_is_left() {
        let Rig { shared, mut now, .. } = Rig::start(1);
        write(&shared, 100);
        shared.status.publish_cluster_time(10_000);
        let mut pacer = CompressionPacer::new(Arc::clone(&shared), POLICY);
        let mut before = stored_bytes(&shared);
        while let Some(next) = pacer.after_tick(now) {
            assert_eq!(pacer.after_tick(now), Some(next));
            assert!((1..25_000).contains(&(before - stored_bytes(&shared))));
            before = stored_bytes(&shared);
            now = next;
        }
        assert!(stored_bytes(&shared) < 30_000);
    }
}
