//! Combines the deadlines of the components. An idle replica needs no tick before the first of them, so its thread can sleep.

use raftkv_base::Moment;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TickPlan {
    /// A tick must run at this time, even if the regular tick is not due yet.
    pub extra_tick_at: Option<Moment>,
    /// The regular ticks may be left out until this time. `None`: each of them matters.
    pub idle_until: Option<Moment>,
}

impl Default for TickPlan {
    fn default() -> TickPlan {
        TickPlan { extra_tick_at: None, idle_until: Some(Moment(u64::MAX)) }
    }
}

impl TickPlan {
    #[inline]
    pub(crate) fn keep_ticking(&mut self) {
        self.idle_until = None;
    }

    /// The regular ticks must resume at `deadline`. A busy replica does not compute it.
    #[inline]
    pub(crate) fn wake_by(&mut self, deadline: impl FnOnce() -> Option<Moment>) {
        if let Some(idle_until) = &mut self.idle_until
            && let Some(deadline) = deadline()
        {
            *idle_until = deadline.min(*idle_until);
        }
    }

    #[inline]
    pub(crate) fn tick_at(&mut self, time: Option<Moment>) {
        if let Some(time) = time {
            self.extra_tick_at = Some(self.extra_tick_at.map_or(time, |earlier| earlier.min(time)));
        }
    }
}
