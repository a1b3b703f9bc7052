//! The timer of the consensus thread: when a turn includes a tick, and how long the thread may sleep. It reads no clock.
//!
//! A tick is *due* one interval after the last tick. While the replica has work, the thread wakes for each due tick. An idle replica
//! needs no tick before its next deadline, so the thread sleeps until then. An idle leader thus wakes once for each heartbeat, and the
//! heartbeat wakes its followers.
//!
//! The next turn includes a due tick, unless a write has ended an idle sleep. Then a further turn follows at once, and includes it.

use std::time::Duration;

use raftkv_base::Moment;

/// After a change of the role or the leader, several steps follow that each wait for a tick. The thread wakes for all ticks of
/// this time.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(1);
/// Bounds the delay of work that names no deadline, however long the heartbeat interval is.
const IDLE_SLEEP_MAX: Duration = Duration::from_millis(125);

pub(super) struct TickTimer {
    interval: Duration,
    due_at: Moment,
    /// The end of the thread's sleep. It is never earlier than `due_at`.
    wake_at: Moment,
    /// Until this time, the thread wakes for each due tick.
    busy_until: Moment,
}

impl TickTimer {
    pub fn new(interval: Duration, now: Moment) -> TickTimer {
        let due_at = now + interval;
        TickTimer { interval, due_at, wake_at: due_at, busy_until: now + SETTLING_TIME }
    }

    #[inline]
    pub fn is_due(&self, now: Moment) -> bool {
        now >= self.due_at
    }

    #[inline]
    pub fn wake_at(&self) -> Moment {
        self.wake_at
    }

    /// How long the thread has slept on purpose after the tick was due. Only later time counts as a delay.
    pub fn postponement(&self, now: Moment) -> Duration {
        now.min(self.wake_at).since(self.due_at)
    }

    pub fn on_tick(&mut self, now: Moment) {
        self.due_at = now + self.interval;
        self.wake_at = self.due_at;
    }

    pub fn on_role_change(&mut self, now: Moment) {
        self.busy_until = now + SETTLING_TIME;
    }

    /// Makes sure that a tick follows at `at` or earlier.
    #[inline]
    pub fn tick_by(&mut self, at: Moment) {
        if at <= self.due_at {
            self.due_at = at;
            self.busy_until = self.busy_until.max(at);
        }
        self.wake_at = self.wake_at.min(at);
    }

    /// Plans the sleep after a turn. `idle_until` is the next deadline of an idle replica, or `None` if the replica has work.
    #[inline]
    pub fn plan_sleep(&mut self, now: Moment, idle_until: Option<Moment>) {
        self.wake_at = match idle_until {
            // The turn has left the due tick out. With `due_at` as the planned time, the idle sleep would count as a stall.
            _ if self.is_due(now) => self.wake_at.min(now),
            Some(deadline) if self.due_at > self.busy_until => deadline.min(now + IDLE_SLEEP_MAX).max(self.due_at),
            _ => self.due_at,
        };
    }
}
