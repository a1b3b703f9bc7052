//! The thread `monitor`: measures the scheduling delay and the load of this process, for leader placement. Its wakes
//! also drive the [`WriteRateSampler`], and tell consensus how long the CPU quota has stopped the process.
//!
//! The thread sleeps, and notes how late it runs again. The other threads can't measure that, because their own work and
//! their locks delay them too, and more so on a leader. This thread does the same on every member.

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{io, thread};

use raftkv_api::fitness::{CORE_MILLICORES, ProcessLoad};
use raftkv_base::{Moment, Random};
use raftkv_interthread::SharedState;
use raftkv_threads::WriteRateSampler;

use super::processor::ProcessorQuota;

/// The sleeps are random, so that they don't follow the period of a quota.
const SLEEP_MIN: Duration = Duration::from_millis(25);
const SLEEP_MAX: Duration = Duration::from_millis(75);
/// While the thread runs on time, its sleeps are this many times as long. That spares an idle node most of these wakes.
const SLOW_SAMPLING_FACTOR: u32 = 5;
/// Two delays of this length in the figures end the long sleeps. Leader placement ignores shorter delays.
const NOTABLE_DELAY_NS: u64 = 1_000_000;
/// The figures cover this many batches: about 1.2 s, or 6 s with long sleeps.
const BATCHES: usize = 6;
const BATCH_DELAYS: usize = 4;

/// Running totals of the process.
#[derive(Clone, Copy, Default)]
struct Totals {
    at: Moment,
    processor_time: Duration,
    traffic_bytes: u64,
}

/// The thread ends soon after `shared` is dropped. `traffic_bytes` returns the total of all connections.
pub fn spawn(shared: &Arc<SharedState>, seed: u64, traffic_bytes: fn() -> u64) -> io::Result<()> {
    let shared = Arc::downgrade(shared);
    thread::Builder::new().name("monitor".into()).spawn(move || run(&shared, seed, traffic_bytes)).map(drop)
}

fn run(shared: &Weak<SharedState>, seed: u64, traffic_bytes: fn() -> u64) {
    let read_totals = || Totals {
        at: raftkv_clock::now(),
        processor_time: raftkv_clock::process_time(),
        traffic_bytes: traffic_bytes(),
    };
    let mut random = Random::new(seed);
    let mut quota = ProcessorQuota::default();
    let mut totals = [read_totals(); BATCHES];
    let mut delays_ns = [[0; BATCH_DELAYS]; BATCHES];
    let mut write_rate = WriteRateSampler::default();
    loop {
        let quota_millicores = quota.read_millicores();
        // A burst soon uses up such a quota, and consensus must learn of the first stop before the second one.
        let has_small_quota = quota_millicores.is_some_and(|millicores| millicores < CORE_MILLICORES);
        for batch in 0..BATCHES {
            for sample in 0..BATCH_DELAYS {
                let factor = if has_small_quota { 1 } else { sleep_factor(delays_ns.as_flattened()) };
                let sleep = random.between(SLEEP_MIN, SLEEP_MAX) * factor;
                delays_ns[batch][sample] = measure_delay_ns(sleep);
                let Some(shared) = shared.upgrade() else { return };
                write_rate.on_sample(raftkv_clock::now(), shared.served.intact_revision());
                shared.status.add_throttled_time(quota.read_long_stops().unwrap_or_default());
            }
            let oldest = std::mem::replace(&mut totals[batch], read_totals());
            let Some(shared) = shared.upgrade() else { return };
            shared.status.publish_process_load(summarize(delays_ns, oldest, totals[batch], quota_millicores));
        }
    }
}

fn sleep_factor(delays_ns: &[u64]) -> u32 {
    let notable = delays_ns.iter().filter(|delay_ns| **delay_ns >= NOTABLE_DELAY_NS);
    if notable.count() >= 2 { 1 } else { SLOW_SAMPLING_FACTOR }
}

fn measure_delay_ns(sleep: Duration) -> u64 {
    let due = raftkv_clock::now() + sleep;
    thread::sleep(sleep);
    // The scheduler favours a thread that has slept. After a yield, this thread waits in the run queue like a working one.
    thread::yield_now();
    raftkv_clock::now().0.saturating_sub(due.0)
}

fn summarize(
    mut delays_ns: [[u64; BATCH_DELAYS]; BATCHES],
    from: Totals,
    to: Totals,
    quota_millicores: Option<u32>,
) -> ProcessLoad {
    let sorted = delays_ns.as_flattened_mut();
    sorted.sort_unstable();
    let seconds = to.at.since(from.at).as_secs_f64();
    let used_cores = to.processor_time.saturating_sub(from.processor_time).as_secs_f64() / seconds;
    ProcessLoad {
        median_delay: Duration::from_nanos(sorted[sorted.len() / 2]),
        high_delay: Duration::from_nanos(sorted[sorted.len() * 7 / 8 - 1]),
        used_millicores: (used_cores * f64::from(CORE_MILLICORES)) as u32,
        allowed_millicores: quota_millicores.map_or(CORE_MILLICORES, |quota| quota.min(CORE_MILLICORES)),
        bytes_per_second: ((to.traffic_bytes - from.traffic_bytes) as f64 / seconds) as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thread_samples_fast_from_the_second_notable_delay_on() {
        assert_eq!(sleep_factor(&[0, 90_000, 40_000_000, 900_000]), SLOW_SAMPLING_FACTOR);
        assert_eq!(sleep_factor(&[0, 90_000, 40_000_000, 1_000_000]), 1);
    }

    #[test]
    fn a_few_long_pauses_change_no_figure_and_totals_become_rates() {
        let mut delays_ns = [[10, 10, 10, 30]; BATCHES];
        delays_ns[2] = [900_000, 900_000, 900_000, 10];
        let to = Totals { at: Moment(2_000_000_000), processor_time: Duration::from_millis(500), traffic_bytes: 600 };
        let expected = ProcessLoad {
            median_delay: Duration::from_nanos(10),
            high_delay: Duration::from_nanos(30),
            used_millicores: 250,
            allowed_millicores: 1000,
            bytes_per_second: 300,
        };
        assert_eq!(summarize(delays_ns, Totals::default(), to, Some(4000)), expected);
    }
}
