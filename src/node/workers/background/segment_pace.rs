//! Spreads the preparation of a segment over the time until the log needs it. Pure; runs on the background thread.
//!
//! At the disk's full speed, the zeros would use up the allowance of a rented volume, and the log would wait for the next period.

use std::time::Duration;

use raftkv_base::Moment;

use super::log_activity::{JobUrgency, LogObserver};

/// The preparation runs this many times as fast as the log grows. It then ends before the active segment is half full, when the
/// wal would hurry it.
const LEAD_FACTOR: u64 = 3;
/// The preparation notices a sudden flood of writes within this time. The limit also completes a segment of the default size
/// within about 10 s, however slowly the log grows. That segment is the reserve for a full disk.
const REST_MAX: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct SegmentPace {
    /// The log's running total of written bytes at the beginning of the preparation.
    log_bytes_at_begin: u64,
    begun_at: Moment,
    log: LogObserver,
    /// The time of the next step, unless the wal hurries the job.
    pub rests_until: Moment,
}

impl SegmentPace {
    pub fn new(now: Moment, log_bytes: u64) -> SegmentPace {
        SegmentPace {
            log_bytes_at_begin: log_bytes,
            begun_at: now,
            log: LogObserver::new(now, log_bytes),
            rests_until: now,
        }
    }

    /// When a resting job must check whether the log needs it. The wal only sets a flag, and sends no event while it waits.
    pub fn next_check(&self, now: Moment) -> Moment {
        self.rests_until.min(now + REST_MAX)
    }

    /// The time for which a job with `prepared_bytes` should rest.
    pub fn rest(&mut self, now: Moment, log_bytes: u64, prepared_bytes: u64) -> Duration {
        let due_bytes = LEAD_FACTOR * log_bytes.saturating_sub(self.log_bytes_at_begin);
        if self.log.lets_hurry(now, log_bytes, JobUrgency::Routine) || prepared_bytes <= due_bytes {
            return Duration::ZERO;
        }
        let lead = (prepared_bytes - due_bytes) as f64 / due_bytes.max(1) as f64;
        now.since(self.begun_at).mul_f64(lead).min(REST_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The seconds for a segment of 32 MiB, in pieces of 64 KiB that take 0.2 ms each.
    fn seconds_beside(log_bytes_per_second: u64) -> f64 {
        let mut now = Moment::ZERO;
        let mut pace = SegmentPace::new(now, 7 * MIB);
        for piece in 1..=512 {
            let log_bytes = 7 * MIB + log_bytes_per_second * now.0 / 1_000_000_000;
            now = now + pace.rest(now, log_bytes, piece * MIB / 16).max(Duration::from_micros(200));
        }
        now.since(Moment::ZERO).as_secs_f64()
    }

    #[test]
    fn a_segment_is_ready_when_the_log_has_filled_a_third_of_its_predecessor() {
        for mib_per_second in [2, 5, 50] {
            let filled_mib = seconds_beside(mib_per_second * MIB) * mib_per_second as f64;
            assert!((10.0..12.0).contains(&filled_mib), "{filled_mib} MiB at {mib_per_second} MiB a second");
        }
    }

    #[test]
    fn a_trickle_of_writes_delays_the_segment_by_seconds_and_an_idle_log_not_at_all() {
        assert!((9.0..11.0).contains(&seconds_beside(50_000)));
        assert!(seconds_beside(0) < 0.11);
    }
}
