//! Tells a background job whether the log needs the disk. Pure; runs on the background thread.

use std::time::Duration;

use raftkv_base::Moment;

/// A log that has not grown for this time does not need the disk. A shorter gap may be chance: at 300 writes a second, most
/// steps of a snapshot meet no write. If the snapshot hurries after those steps, the writes' p99 is 1.4 times as long.
const IDLE_AFTER: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(super) enum JobUrgency {
    Routine,
    /// A client, another node or a repair waits for the job. Its duration then matters too, so it uses each gap between writes.
    Awaited,
}

#[derive(Debug, Default)]
pub(super) struct LogObserver {
    /// The log's running total of written bytes after the last step.
    log_bytes: u64,
    idle_at: Moment,
}

impl LogObserver {
    pub fn new(now: Moment, log_bytes: u64) -> LogObserver {
        LogObserver { log_bytes, idle_at: now }
    }

    /// Whether a job may hurry after the step that has just ended. No job hurries if the log has grown since the last call.
    pub fn lets_hurry(&mut self, now: Moment, log_bytes: u64, urgency: JobUrgency) -> bool {
        if std::mem::replace(&mut self.log_bytes, log_bytes) != log_bytes {
            self.idle_at = now + IDLE_AFTER;
            return false;
        }
        matches!(urgency, JobUrgency::Awaited) || now >= self.idle_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_awaited_job_hurries_in_a_short_gap_between_writes() {
        let hurries = |urgency| {
            let mut observer = LogObserver::new(Moment::ZERO, 7);
            let steps = [(1, 7), (2, 8), (3, 8), (50, 9), (149, 9), (150, 9)];
            steps.map(|(ms, log_bytes)| {
                observer.lets_hurry(Moment::ZERO + Duration::from_millis(ms), log_bytes, urgency)
            })
        };
        assert_eq!(hurries(JobUrgency::Routine), [true, false, false, false, false, true]);
        assert_eq!(hurries(JobUrgency::Awaited), [true, false, true, false, true, true]);
    }
}
