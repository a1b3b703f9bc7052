//! Decides when a request may go to consensus. Pure.
//!
//! Consensus, the disks and the links serve requests in the order of their arrival. So each loop admits only the *window* of work
//! that keeps them busy. Further requests wait here in a [`FairQueue`], and their connections stay unread. A follower forwards only
//! admitted requests, so the leader never has to stop reading a link.
//!
//! Each [`Lane`] has its own window and queue. While a lane's window has room, a request touches neither the queue nor the clock.
//!
//! | file | content |
//! |---|---|
//! | `demand` | the lane and the cost of a request |
//! | `window` | counts the admitted cost |
//! | `delay_control` | sizes a window by measured delays |

mod delay_control;
pub(crate) mod demand;
#[cfg(test)]
mod tests;
mod window;

use std::time::Duration;

use raftkv_api::{Answer, ErrorCode};
use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, Lane};
use raftkv_interthread::fair_queue::{FairQueue, Flow, QueuePosition};

pub use self::delay_control::Objective;
use self::demand::Demand;
use self::window::AdmissionWindow;
pub use self::window::WindowPart;

/// A multiplexed connection's turn covers its first calls up to this cost. With a quarter of it, a flood of gRPC has 0.92 times the
/// rate, and a light writer beside it has 1.4 times the p99.
const CALLS_QUANTUM: u64 = 128 * 1024;
/// A lane has *stalled* if it has served nothing for this long, and a request fails for want of a leader or of time. All its waiting
/// requests then go on. Otherwise, each window of them would wait for a timeout of its own.
const STALL_TIME: Duration = Duration::from_millis(500);
/// Consensus hangs if the cluster time stands still for this long. All lanes have then stalled, so that the protocols time out.
const HANG_TIME: Duration = Duration::from_secs(8);

/// The position of a waiter in the scheduler.
pub type SchedulerPosition = (Lane, QueuePosition);

pub struct Scheduler<W> {
    classes: [ClassState<W>; Lane::ALL.len()],
    needs_tick: bool,
    /// The last cluster time, and the first tick that has seen it.
    cluster_second: Option<(u64, Moment)>,
}

struct ClassState<W> {
    window: AdmissionWindow,
    queue: FairQueue<W>,
    recent_answers: RecentAnswers,
    served_at: Moment,
    is_stalled: bool,
}

/// The answers that a request class has got since the last tick. They show whether the class has stalled.
///
/// | state | event | next state |
/// |---|---|---|
/// | any | a request succeeds | `Served` |
/// | `Nothing` | a request fails with `no_leader`, `timeout` or `outcome_unknown` | `OnlyFailures` |
/// | any | a tick | `Nothing` |
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecentAnswers {
    Nothing,
    OnlyFailures,
    Served,
}

impl<W> Default for Scheduler<W> {
    fn default() -> Scheduler<W> {
        let classes = Lane::ALL.map(|class| ClassState {
            window: AdmissionWindow::new(class),
            queue: FairQueue::with_quantum(CALLS_QUANTUM),
            recent_answers: RecentAnswers::Nothing,
            served_at: Moment::ZERO,
            is_stalled: false,
        });
        Scheduler { classes, needs_tick: false, cluster_second: None }
    }
}

impl<W> Scheduler<W> {
    /// `None`: the request must wait.
    #[inline]
    pub fn try_admit(&mut self, demand: Demand) -> Option<Charge> {
        let ClassState { window, queue, .. } = &mut self.classes[demand.class as usize];
        let part = window.find_capacity(demand.cost()).filter(|_| queue.is_empty())?;
        Some(self.admit(part, demand))
    }

    /// Admits a request of the waiter for which [`Scheduler::next`] has found `part`.
    #[inline]
    pub fn admit(&mut self, part: WindowPart, demand: Demand) -> Charge {
        let charge = self.classes[demand.class as usize].window.take(part, demand.cost());
        self.needs_tick |= charge.timed > 0;
        charge
    }

    pub fn enqueue(&mut self, class: Lane, flow: Flow, cost: u64, waiter: W) -> SchedulerPosition {
        self.needs_tick = true;
        (class, self.classes[class as usize].queue.push(flow, cost, waiter))
    }

    pub fn remove(&mut self, (class, position): SchedulerPosition) -> Option<W> {
        self.classes[class as usize].queue.remove(position)
    }

    /// Each charge must return here once.
    #[inline]
    pub fn on_answer(&mut self, charge: Charge, answer: &Answer) {
        if charge == Charge::NONE {
            return;
        }
        let class = &mut self.classes[charge.lane as usize];
        class.window.give_back(charge, answer.is_ok());
        match answer {
            Ok(_) => class.recent_answers = RecentAnswers::Served,
            Err(error) => {
                let shows_stall =
                    matches!(error.code, ErrorCode::NoLeader | ErrorCode::Timeout | ErrorCode::OutcomeUnknown);
                if shows_stall && class.recent_answers == RecentAnswers::Nothing {
                    class.recent_answers = RecentAnswers::OnlyFailures;
                }
            }
        }
    }

    /// Whether a request waits or is timed.
    #[inline]
    pub fn needs_tick(&self) -> bool {
        self.needs_tick
    }

    /// Call it before and after the calls of [`Scheduler::next`] in a batch.
    pub fn tick(&mut self, now: Moment, cluster_second: u64, objective: Objective) {
        self.needs_tick = false;
        self.cluster_second.take_if(|(second, _)| *second != cluster_second);
        let (_, seen_at) = *self.cluster_second.get_or_insert((cluster_second, now));
        for class in &mut self.classes {
            let answers = std::mem::replace(&mut class.recent_answers, RecentAnswers::Nothing);
            if answers == RecentAnswers::Served {
                class.served_at = now;
            }
            class.is_stalled = answers == RecentAnswers::OnlyFailures && now.since(class.served_at) >= STALL_TIME;
            class.is_stalled |= now.since(seen_at) >= HANG_TIME;
            self.needs_tick |= class.window.tick(now, cluster_second, objective) || !class.queue.is_empty();
        }
    }

    /// Whether several users or addresses compete for a window that still serves.
    pub fn is_contended(&self) -> bool {
        self.classes.iter().all(|class| !class.is_stalled)
            && self.classes.iter().any(|class| !class.queue.is_empty() && class.queue.has_several_clients())
    }

    /// The next waiters whose window has room. They belong to one connection.
    pub fn next(&mut self) -> Option<(Vec<W>, WindowPart)> {
        self.classes.iter_mut().find_map(|class| {
            let free_part = class.window.find_capacity(class.queue.next_cost()?);
            // A stalled class overdraws its window.
            let part = free_part.or(class.is_stalled.then_some(WindowPart::Regular))?;
            Some((class.queue.pop_batch(), part))
        })
    }

    /// The next waiter, without regard to the windows.
    pub fn take_any(&mut self) -> Option<W> {
        self.classes.iter_mut().find_map(|class| class.queue.pop()).map(|(_, waiter)| waiter)
    }

    pub fn is_drained(&self) -> bool {
        self.classes.iter().all(|class| class.window.is_empty() && class.queue.is_empty())
    }

    pub fn window_of(&self, class: Lane) -> u64 {
        self.classes[class as usize].window.limit()
    }
}
