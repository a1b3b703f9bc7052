//! The keys of some recent reads, for the survey of the busiest prefixes. All threads that read may add to it.
//!
//! A node takes samples only for some seconds after each survey. At other times, a batch of reads costs only one atomic
//! load here.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use raftkv_api::routine::Operand;
use raftkv_api::{Instruction, Request, Subject};
use raftkv_base::Moment;

/// After a survey, the node takes samples for this time, and of this many reads at most.
const SAMPLING_TIME: Duration = Duration::from_secs(10);
const SAMPLED_READS_MAX: u32 = 4_000_000;
/// One of this many reads is a sample. It is a prime, so that it rarely matches the cycle of a client.
const STRIDE: u32 = 13;
const SAMPLES_MAX: usize = 1024;
const KEY_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct ReadSamples {
    /// The number of further reads that the node samples from. Two threads may count two reads as one, which does no
    /// harm.
    reads_left: AtomicU32,
    keys: Mutex<VecDeque<Vec<u8>>>,
    /// The time at which the sampling ends. The first tick after each survey sets it.
    until: Mutex<Option<Moment>>,
}

impl ReadSamples {
    #[inline(always)]
    pub fn are_wanted(&self) -> bool {
        self.reads_left.load(Relaxed) > 0
    }

    /// Returns the sampled keys for a survey, and begins or prolongs the sampling.
    pub fn look(&self) -> MutexGuard<'_, VecDeque<Vec<u8>>> {
        *self.until.lock() = None;
        let mut keys = self.keys.lock();
        // If the sampling had ended, the old samples say nothing about the present.
        if self.reads_left.swap(SAMPLED_READS_MAX, Relaxed) == 0 {
            keys.clear();
        }
        keys
    }

    pub fn tick(&self, now: Moment) {
        if self.are_wanted() && now >= *self.until.lock().get_or_insert(now + SAMPLING_TIME) {
            self.reads_left.store(0, Relaxed);
            *self.keys.lock() = VecDeque::new();
        }
    }

    /// Counts a read, and may keep its key. `key` includes the home of its reader, and may be the start of a range.
    #[cold]
    pub fn offer(&self, key: &[u8]) {
        let left = self.reads_left.load(Relaxed);
        self.reads_left.store(left.saturating_sub(1), Relaxed);
        // A read never waits for the lock. Its sample is dropped instead.
        let is_sample = left % STRIDE == SAMPLED_READS_MAX % STRIDE;
        if is_sample && let Some(mut keys) = self.keys.try_lock() {
            keys.truncate(SAMPLES_MAX - 1);
            keys.push_front(key[..key.len().min(KEY_BYTES_MAX)].to_vec());
        }
    }

    #[inline(always)]
    pub fn on_request(&self, request: &Request) {
        if self.are_wanted() {
            self.offer_request(request);
        }
    }

    #[cold]
    fn offer_request(&self, request: &Request) {
        match request.describe().subject {
            _ if request.is_write() => {}
            Subject::Value(key) | Subject::Key(key) | Subject::List { prefix: key, .. } => self.offer(key),
            Subject::Scan(scan) => self.offer(&scan.range.start),
            // etcd's interface offers these reads itself.
            Subject::Routine(routine) if matches!(routine.root(), Instruction::RequireRead(_)) => {}
            Subject::Routine(routine) => {
                let _ = routine.try_each_operand(|operand| {
                    match operand {
                        Operand::Key(key) => self.offer(key),
                        Operand::Range(range) => self.offer(&range.start),
                        Operand::Value(_) => {}
                    }
                    Ok::<(), ()>(())
                });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_samples_end_some_seconds_after_the_last_survey() {
        let (samples, began) = (ReadSamples::default(), Moment::default());
        for round in 0..2 {
            drop(samples.look());
            samples.offer(b"key");
            samples.tick(began + round * SAMPLING_TIME);
            assert!(samples.are_wanted());
        }
        assert!(!samples.keys.lock().is_empty());
        samples.tick(began + 2 * SAMPLING_TIME);
        assert!(!samples.are_wanted() && samples.look().is_empty());
    }
}
