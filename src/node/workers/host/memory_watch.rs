//! Tells consensus how much memory the process uses, and which limits are in force. Runs on the background thread.
//!
//! Consensus then stops the growth of the data if the process is near its limit, and defragments the memory if it has large holes.

use std::sync::Arc;
use std::time::Duration;

use raftkv_base::{Moment, OptionNames, mebibytes};
use raftkv_replica::{AMPLE_HEADROOM_BYTES, MemoryLimits, MemoryUse};

use super::allocator;
use super::load_budget::ProcessBudget;
use super::memory::resident;
use super::memory_gauge::MemoryGauge;
use super::memory_watchdog::HeadroomReport;
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::limits::MEMORY_CHECK_INTERVAL;

/// The time between two samples while the memory and the disk both have [`AMPLE_HEADROOM_BYTES`]. The samples are a large part of
/// an idle node's work. But each must come before the allocator purges by itself, which it does after 1 s.
pub(super) const AMPLE_CHECK_INTERVAL: Duration = Duration::from_millis(900);

/// The least time between two purges of the allocator, unless the memory is short. A purged page costs a fault at its next use.
const PURGE_INTERVAL: Duration = Duration::from_millis(750);

/// Writes can use up less headroom than this between two usual samples. While they do, the samples are more frequent.
const SCARCE_HEADROOM_BYTES: u64 = 96 * 1024 * 1024;
const SCARCE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);
const SCARCE_CHECK_INTERVAL_MAX: Duration = Duration::from_millis(40);
/// The next sample comes before the headroom is used up at this rate. Floods of large values have reached a quarter of it.
const GROWTH_BYTES_PER_MS: u64 = 1536 * 1024;
/// A node is calm if no two samples have differed by more than this, for [`CALM_TIME`]. Two equal samples prove nothing: each purge
/// returns a busy node to about the same level. A flood of large values would add 30 MiB before the next usual sample.
const CALM_CHANGE_BYTES: u64 = 256 * 1024;
const CALM_TIME: Duration = Duration::from_secs(1);

pub(super) fn scarce_check_interval(memory: MemoryUse) -> Duration {
    Duration::from_millis(memory.limit.saturating_sub(memory.resident) / GROWTH_BYTES_PER_MS)
        .clamp(SCARCE_CHECK_INTERVAL_MIN, SCARCE_CHECK_INTERVAL_MAX)
}

#[derive(Default)]
pub struct MemoryWatch {
    /// `None`: the watch does nothing.
    limit: Option<u64>,
    /// `None`: the limit never changes.
    budget: Option<Arc<ProcessBudget>>,
    due_at: Moment,
    purge_at: Moment,
    calm_at: Moment,
    /// The last sample has found little headroom, and a changing use.
    is_scarce: bool,
    /// The last sample of a step, and the last reported limits.
    told: Option<MemoryUse>,
    told_limits: Option<MemoryLimits>,
}

impl MemoryWatch {
    /// Watches a fixed limit.
    pub fn new(limit: Option<u64>) -> MemoryWatch {
        MemoryWatch { limit, ..MemoryWatch::default() }
    }

    /// Follows the limits of `gauge`. The error of a load that does not fit calls the options by `option_names`.
    pub fn tracking(gauge: Arc<dyn MemoryGauge>, option_names: OptionNames) -> MemoryWatch {
        let limit = gauge.at_start().map(|limits| limits.memory_bytes);
        MemoryWatch { budget: Some(Arc::new(ProcessBudget::new(gauge, option_names))), ..MemoryWatch::new(limit) }
    }

    /// `None`: a load has no limit, because the node shares its process with the other nodes of an embedded cluster.
    pub fn load_budget(&self) -> Option<Arc<ProcessBudget>> {
        self.budget.clone()
    }

    pub fn due_at(&self) -> Option<Moment> {
        self.limit.map(|_| self.due_at)
    }

    /// Whether the process is near its limit.
    pub fn is_short(&self) -> bool {
        self.told.is_some_and(MemoryUse::is_short)
    }

    pub fn is_tight(&self) -> bool {
        self.told.is_some_and(MemoryUse::is_tight)
    }

    /// The limits and a first sample. Consensus needs both before it replays the log, and a slow disk can delay the first step.
    pub fn first_reports(&mut self, now: Moment) -> Vec<ConsensusEvent> {
        let mut reports = self.limit_reports(now);
        if self.limit.is_some() {
            self.purge(now);
            reports.extend(self.sample().map(ConsensusEvent::Memory));
        }
        reports
    }

    fn purge(&mut self, now: Moment) {
        self.purge_at = now + PURGE_INTERVAL;
        allocator::purge();
    }

    /// The caller samples the disk at the same times, so its free space affects the next interval.
    pub fn step(&mut self, now: Moment, disk_free_bytes: Option<u64>, outbox: &mut impl EventSink) {
        self.due_at = now + MEMORY_CHECK_INTERVAL;
        for report in self.limit_reports(now) {
            outbox.to_consensus(report);
        }
        // Purges at each sample cost a flood of large values a third more processor time, so they wait until the memory is tight.
        if self.is_short() || (self.is_scarce && self.is_tight()) || now >= self.purge_at {
            self.purge(now);
        }
        let Some(memory @ MemoryUse { resident, limit }) = self.sample() else { return };
        if self.told.replace(memory).is_some_and(|last| last.resident.abs_diff(resident) > CALM_CHANGE_BYTES) {
            self.calm_at = now + CALM_TIME;
        }
        let was_scarce = self.is_scarce;
        self.is_scarce = now < self.calm_at && limit.saturating_sub(resident) < SCARCE_HEADROOM_BYTES.min(limit / 2);
        if self.is_scarce {
            self.due_at = now + scarce_check_interval(memory);
            outbox.to_memory_watchdog(HeadroomReport::Scarce(memory));
        } else if was_scarce {
            outbox.to_memory_watchdog(HeadroomReport::Calm);
        }
        let usable_bytes = self.told_limits.map_or(limit, |limits| limits.usable_bytes);
        if disk_free_bytes.unwrap_or(0).min(usable_bytes.saturating_sub(resident)) >= AMPLE_HEADROOM_BYTES {
            self.due_at = now + AMPLE_CHECK_INTERVAL;
        }
        outbox.to_consensus(ConsensusEvent::Memory(memory));
    }

    fn sample(&self) -> Option<MemoryUse> {
        let resident = self.budget.as_ref().map_or_else(resident, |budget| budget.gauge().resident_bytes());
        Some(MemoryUse { resident: resident?, limit: self.limit? })
    }

    /// The limits that consensus does not know yet.
    fn limit_reports(&mut self, now: Moment) -> Vec<ConsensusEvent> {
        let Some(budget) = &self.budget else { return Vec::new() };
        // The memory may have risen since the load at the start. Consensus must see that rise, to refill the history.
        let of_load = budget.of_load().filter(|_| self.told_limits.is_none());
        let changed = budget.gauge().current(now).filter(|limits| self.told_limits != Some(*limits));
        if let Some(limits) = changed {
            self.on_limits_changed(limits);
        }
        of_load.into_iter().chain(changed).map(ConsensusEvent::MemoryLimits).collect()
    }

    fn on_limits_changed(&mut self, limits: MemoryLimits) {
        if let Some(before) = self.limit.filter(|before| *before != limits.memory_bytes) {
            let [before, memory, data] = [before, limits.memory_bytes, limits.data_bytes].map(mebibytes);
            log::info!("the limit on the memory has changed from {before} to {memory}; data: at most {data}");
        }
        self.limit = Some(limits.memory_bytes);
        self.told_limits = Some(limits);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::event_sink::DiscardingSink;

    #[test]
    fn a_node_purges_its_allocator_each_second_and_before_each_sample_while_it_is_short_of_memory() {
        thread_local! {
            static PURGES: Cell<u32> = const { Cell::new(0) };
        }
        allocator::set_allocator_purge(|| PURGES.set(PURGES.get() + 1));
        for (limit_bytes, disk_free_bytes, purges) in [(u64::MAX, Some(u64::MAX), 8), (u64::MAX, None, 2), (1, None, 8)]
        {
            PURGES.set(0);
            let mut watch = MemoryWatch::new(Some(limit_bytes));
            let mut purged_at = Moment::ZERO;
            for _ in 0..8 {
                let (now, before) = (watch.due_at().unwrap(), PURGES.get());
                watch.step(now, disk_free_bytes, &mut DiscardingSink);
                assert!(now.since(purged_at) < Duration::from_secs(1));
                if PURGES.get() > before {
                    purged_at = now;
                }
            }
            assert_eq!(PURGES.get(), purges);
        }
    }

    #[derive(Debug)]
    struct ListedSamples(parking_lot::Mutex<Vec<u64>>);

    impl MemoryGauge for ListedSamples {
        fn at_start(&self) -> Option<MemoryLimits> {
            None
        }

        fn current(&self, _: Moment) -> Option<MemoryLimits> {
            None
        }

        fn resident_bytes(&self) -> Option<u64> {
            Some(self.0.lock().pop().unwrap_or(190) << 20)
        }
    }

    const LIMITS: MemoryLimits =
        MemoryLimits { memory_bytes: 1000, usable_bytes: 900, data_bytes: 400, default_data_bytes: 400 };

    #[derive(Debug)]
    struct SteadyGauge;

    impl MemoryGauge for SteadyGauge {
        fn at_start(&self) -> Option<MemoryLimits> {
            Some(LIMITS)
        }

        fn current(&self, _: Moment) -> Option<MemoryLimits> {
            Some(LIMITS)
        }

        fn resident_bytes(&self) -> Option<u64> {
            Some(70)
        }
    }

    #[test]
    fn the_first_reports_have_the_limits_and_then_a_sample() {
        let mut watch = MemoryWatch::tracking(Arc::new(SteadyGauge), OptionNames::default());
        let reports = watch.first_reports(Moment::ZERO);
        let [ConsensusEvent::MemoryLimits(limits), ConsensusEvent::Memory(sample)] = &reports[..] else {
            panic!("the reports lack the limits or the sample");
        };
        assert_eq!((*limits, *sample), (LIMITS, MemoryUse { resident: 70, limit: 1000 }));
        assert!(watch.limit_reports(Moment::ZERO).is_empty(), "a step would repeat the limits");
        assert!(MemoryWatch::new(None).first_reports(Moment::ZERO).is_empty());
    }

    #[derive(Default)]
    struct WatchdogReports(Vec<HeadroomReport>);

    impl EventSink for WatchdogReports {
        fn to_consensus(&mut self, _: ConsensusEvent) {}
        fn to_wal(&mut self, _: crate::wal::WalEvent) {}
        fn to_background(&mut self, _: crate::background::BackgroundEvent) {}
        fn to_net(&mut self, _: &mut Vec<raftkv_interthread::events::ToNet>) {}

        fn to_memory_watchdog(&mut self, report: HeadroomReport) {
            self.0.push(report);
        }
    }

    #[test]
    fn samples_stay_frequent_for_a_second_after_the_last_change() {
        let gauge = Arc::new(ListedSamples(vec![180].into()));
        let mut watch = MemoryWatch { limit: Some(256 << 20), ..MemoryWatch::tracking(gauge, OptionNames::default()) };
        let mut reports = WatchdogReports::default();
        let intervals = Vec::from_iter((0..40).map(|_| {
            let now = watch.due_at;
            watch.step(now, None, &mut reports);
            watch.due_at.since(now)
        }));
        assert_eq!(intervals[1..26], [SCARCE_CHECK_INTERVAL_MAX; 25]);
        assert_eq!([intervals[0], intervals[26], intervals[39]], [MEMORY_CHECK_INTERVAL; 3]);
        let scarce = HeadroomReport::Scarce(MemoryUse { resident: 190 << 20, limit: 256 << 20 });
        assert_eq!(reports.0, [&[scarce; 25][..], &[HeadroomReport::Calm]].concat());
    }

    #[test]
    fn less_headroom_makes_the_samples_more_frequent() {
        let interval_ms =
            |mib: u64| scarce_check_interval(MemoryUse { resident: mib << 20, limit: 256 << 20 }).as_millis();
        assert_eq!([190, 226, 260].map(interval_ms), [40, 20, 10]);
    }

    #[test]
    fn samples_are_rare_only_while_memory_and_disk_space_are_ample() {
        let interval = |limit_bytes: u64, disk_free_bytes: Option<u64>| {
            let mut watch = MemoryWatch::new(Some(limit_bytes));
            watch.step(Moment::ZERO, disk_free_bytes, &mut DiscardingSink);
            watch.due_at().unwrap().since(Moment::ZERO)
        };
        let ample = 100 * AMPLE_HEADROOM_BYTES;
        assert_eq!(interval(ample, Some(ample)), AMPLE_CHECK_INTERVAL);
        assert_eq!(interval(AMPLE_HEADROOM_BYTES, Some(ample)), MEMORY_CHECK_INTERVAL);
        assert_eq!(interval(ample, Some(AMPLE_HEADROOM_BYTES - 1)), MEMORY_CHECK_INTERVAL);
        assert_eq!(interval(ample, None), MEMORY_CHECK_INTERVAL);
    }
}
