//! Warns the operator when an event loop is saturated and the machine has a free core. In that case, a further loop
//! would help.
//!
//! Each loop that serves clients samples the processor time of its own thread. High processor time alone proves
//! nothing, because a loop also spins while it waits for a single client's next request. So a loop counts as saturated
//! only if it also has a backlog.
//!
//! A *turn* is one pass through the loop. The loop has a backlog if an average turn finds several sockets ready, or if
//! at least half of the turns end with work left. The second condition is needed because a client that pipelines many
//! requests causes few socket events.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use raftkv_base::{NodeOption, OptionNames};

/// The length of one measuring window. The loop warns only if it was saturated on average over a whole window.
const WINDOW: Duration = Duration::from_secs(10);
const HINT_PAUSE: Duration = Duration::from_secs(3600);
/// A saturated loop uses at least this fraction of a core.
const BUSY_MIN: f64 = 0.9;
const EVENTS_PER_TURN_MIN: u64 = 2;
/// A further loop helps only if at least this fraction of a core is free.
const FREE_CORES_MIN: f64 = 0.75;

/// The signs of a backlog, counted since the start of the loop.
#[derive(Clone, Copy, Debug, Default)]
pub struct BacklogCounts {
    /// The number of events that mio has reported.
    pub events: u64,
    /// The number of turns that ended with work left.
    pub turns_with_work_left: u64,
}

/// The counts and the processor times at one moment.
#[derive(Clone, Copy, Debug)]
struct Usage {
    at: Instant,
    turns: u64,
    counts: BacklogCounts,
    thread_time: Duration,
    process_time: Duration,
}

#[derive(Debug)]
pub struct Saturation {
    pub counts: BacklogCounts,
    cores: usize,
    option_names: OptionNames,
    sample_at: Instant,
    /// The usage at the start of the present window. It is `None` until a sample begins a window.
    before: Option<Usage>,
}

impl Saturation {
    /// Finding the number of cores reads files, so call this before the loop runs.
    pub fn new(now: Instant, option_names: OptionNames) -> Saturation {
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Saturation { counts: BacklogCounts::default(), cores, option_names, sample_at: now, before: None }
    }

    #[inline]
    pub fn is_due(&self, now: Instant) -> bool {
        now >= self.sample_at
    }

    #[cold]
    pub fn sample(&mut self, now: Instant, turns: u64) {
        let (thread_time, process_time) = (raftkv_clock::thread_time(), raftkv_clock::process_time());
        if let Some(hint) = self.assess(Usage { at: now, turns, counts: self.counts, thread_time, process_time }) {
            log::warn!("net: the thread {} {hint}", std::thread::current().name().unwrap_or("of this loop"));
        }
    }

    /// Ends a measuring window. Returns the advice for the operator if the loop was saturated during that window.
    fn assess(&mut self, now: Usage) -> Option<String> {
        self.sample_at = now.at + WINDOW;
        let before = self.before.replace(now)?;
        let seconds = (now.at - before.at).as_secs_f64();
        let busy = now.thread_time.saturating_sub(before.thread_time).as_secs_f64() / seconds;
        let used_cores = now.process_time.saturating_sub(before.process_time).as_secs_f64() / seconds;
        let turns = now.turns - before.turns;
        let events = now.counts.events - before.counts.events;
        let turns_with_work_left = now.counts.turns_with_work_left - before.counts.turns_with_work_left;
        let has_backlog = events >= EVENTS_PER_TURN_MIN * turns || turns_with_work_left >= turns / 2;
        if busy < BUSY_MIN || !has_backlog || self.cores as f64 - used_cores < FREE_CORES_MIN {
            return None;
        }
        self.before = None;
        self.sample_at = now.at + HINT_PAUSE;
        let option = self.option_names.name(NodeOption::NetThreads);
        Some(format!(
            "was saturated for {seconds:.0} s, while the node used {used_cores:.1} of {} cores; raise {option} (logged at \
             most once an hour)",
            self.cores
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hint after one window with these shares of a core, and 1,000 turns.
    fn hint(cores: usize, thread: f64, process: f64, counts: BacklogCounts) -> Option<String> {
        let at = Instant::now();
        let mut saturation = Saturation { cores, ..Saturation::new(at, OptionNames::OF_NODE) };
        let zero = Duration::ZERO;
        let first = Usage { at, turns: 0, counts: BacklogCounts::default(), thread_time: zero, process_time: zero };
        assert_eq!(saturation.assess(first), None);
        let (thread_time, process_time) = (WINDOW.mul_f64(thread), WINDOW.mul_f64(process));
        let hint = saturation.assess(Usage { at: at + WINDOW, turns: 1000, counts, thread_time, process_time });
        assert_eq!(saturation.is_due(at + 2 * WINDOW), hint.is_none(), "a long pause follows a hint");
        hint
    }

    #[test]
    fn turns_with_work_left_show_a_backlog_without_any_event() {
        let has_hint =
            |turns_with_work_left| hint(2, 1.0, 1.0, BacklogCounts { events: 0, turns_with_work_left }).is_some();
        assert_eq!([100, 900].map(has_hint), [false, true]);
    }

    #[test]
    fn only_a_busy_loop_with_a_backlog_beside_a_free_core_gets_the_hint() {
        let [few, many] = [1000, 8000].map(|events| BacklogCounts { events, turns_with_work_left: 0 });
        assert!(hint(4, 0.95, 1.5, many).unwrap().contains("used 1.5 of 4 cores; raise --net-threads"));
        assert_eq!(hint(4, 0.6, 1.5, many), None, "the loop has time");
        assert_eq!(hint(4, 0.99, 1.0, few), None, "the loop polls for one client");
        assert_eq!(hint(2, 0.95, 1.5, many), None, "no core is free");
    }
}
