//! Lets a thread poll for its next event for a short time before it sleeps. All threads that wait for other threads do
//! this.
//!
//! Waking a thread on a halted core is slow, most of all on virtual machines. It can take as long as the thread's work
//! on a request. After most events the next one comes soon, so a thread polls for a short time first. Between two
//! polls, it yields the core. If another thread has used the core meanwhile, no core is free, and the thread stops
//! polling.
//!
//! [`SpinPolicy`] allows polling only under continuous load. Within such load, [`SpinBackoff`] spares a parking thread most polls while
//! they fail, as they do when the node's own threads use all cores.

use std::thread;
use std::time::Duration;

use raftkv_base::Moment;

use crate::spin_policy::SpinPolicy;
use crate::write_rate;

/// If a yield takes longer than this, another thread has done real work on the core, so polling ends. With this limit,
/// polling gives one client 1.3 times the rate. A limit of 10 us gives only 1.1 times.
const IDLE_YIELD_MAX: Duration = Duration::from_micros(30);

/// How long a thread polls for the next event before it sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spin(Duration);

impl Spin {
    /// A thread without an event sleeps at once.
    pub const OFF: Spin = Spin(Duration::ZERO);

    pub fn new(at_most: Duration) -> Spin {
        Spin(at_most)
    }

    pub fn is_off(self) -> bool {
        self.0.is_zero()
    }

    pub fn at_most(self) -> Duration {
        self.0
    }
}

/// The polling of one thread. Each wait of the thread has three steps: [`Spinner::begin_wait`], [`Spinner::poll`] if
/// polling pays, and [`Spinner::end_wait`] after the poll or the sleep.
#[derive(Debug)]
pub struct Spinner {
    spin: Spin,
    policy: SpinPolicy,
    wait_began: Moment,
}

impl Spinner {
    pub fn new(spin: Spin) -> Spinner {
        Spinner { spin, policy: SpinPolicy::default(), wait_began: Moment::ZERO }
    }

    pub fn spin(&self) -> Spin {
        self.spin
    }

    /// Returns whether polling pays.
    #[inline]
    pub fn begin_wait(&mut self) -> bool {
        if self.spin.is_off() {
            return false;
        }
        self.wait_began = raftkv_clock::now();
        write_rate::is_high() || self.policy.pays(self.wait_began)
    }

    /// Calls `check` until it finds something, the time is over, or another thread needs the core.
    pub fn poll<T>(&mut self, mut check: impl FnMut() -> Option<T>) -> Option<T> {
        let mut last = self.wait_began;
        loop {
            if let Some(found) = check() {
                return Some(found);
            }
            thread::yield_now();
            let now = raftkv_clock::now();
            if now.since(last) > IDLE_YIELD_MAX {
                self.policy.on_slow_yield(now, now.since(last));
                return None;
            }
            if now.since(self.wait_began) > self.spin.at_most() {
                return None;
            }
            last = now;
        }
    }

    #[inline]
    pub fn end_wait(&mut self) {
        if !self.spin.is_off() {
            self.policy.on_wait(self.wait_began, raftkv_clock::now());
        }
    }
}

/// Makes a thread skip its polling after recent polls have found nothing, mostly because other threads needed the core.
/// Each unsuccessful poll doubles the number of skipped waits, and each successful poll halves it.
#[derive(Debug, Default)]
pub(crate) struct SpinBackoff {
    /// Four times the number of waits to skip after an unsuccessful poll. So the first two unsuccessful polls skip
    /// nothing.
    penalty: u32,
    skips_left: u32,
}

impl SpinBackoff {
    const PENALTY_MAX: u32 = 64;

    /// Calls `poll`, unless this wait is one of the skipped waits.
    pub fn attempt<T>(&mut self, poll: impl FnOnce() -> Option<T>) -> Option<T> {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return None;
        }
        let found = poll();
        if found.is_some() {
            self.penalty /= 2;
        } else {
            self.penalty = (2 * self.penalty + 1).min(Self::PENALTY_MAX);
            self.skips_left = self.penalty / 4;
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spin_checks_until_it_finds_an_event() {
        let mut checks = 0;
        let mut spinner = Spinner::new(Spin::new(Duration::from_secs(3600)));
        let mut check = || {
            checks += 1;
            (checks == 2).then_some("it")
        };
        // On a busy machine, the first call may end early because another thread needs the core.
        let found = (0..2).find_map(|_| {
            spinner.begin_wait();
            spinner.poll(&mut check)
        });
        assert_eq!(found, Some("it"));
    }

    #[test]
    fn unsuccessful_polls_become_rare_and_polling_returns_when_it_succeeds() {
        let mut backoff = SpinBackoff::default();
        let mut polls_in = |waits: u32, found: Option<()>| {
            let mut polls = 0;
            for _ in 0..waits {
                backoff.attempt(|| {
                    polls += 1;
                    found
                });
            }
            polls
        };
        assert_eq!(polls_in(3, None), 3);
        assert!((55..70).contains(&polls_in(1000, None)));
        assert!(polls_in(1000, Some(())) >= 984);
    }

    #[test]
    fn a_spin_ends_after_its_time() {
        let mut checks = 0_u64;
        let check = || {
            checks += 1;
            None::<()>
        };
        let mut spinner = Spinner::new(Spin::new(Duration::from_micros(100)));
        spinner.begin_wait();
        assert_eq!(spinner.poll(check), None);
        assert!(checks > 0);
    }

    #[test]
    fn a_thread_does_not_poll_if_polling_is_off() {
        let polls_with = |spin: Spin| {
            let mut spinner = Spinner::new(spin);
            // Two periods without a pause.
            for second in [1, 2] {
                spinner
                    .policy
                    .on_wait(Moment::ZERO + Duration::from_secs(second), Moment::ZERO + Duration::from_secs(second));
            }
            spinner.begin_wait()
        };
        assert!(polls_with(Spin::new(Duration::from_micros(100))));
        assert!(!polls_with(Spin::OFF));
    }
}
