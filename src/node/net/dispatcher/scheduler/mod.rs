//! Decides when a request may go to consensus, so that all clients get a fair share under overload.
//!
//! Consensus, the disks and the links to peers serve requests in the order of their arrival, so no request can overtake
//! there. Each event loop therefore admits only enough work to keep these stages busy. This amount of work is the
//! loop's *admission window*. Further requests wait here in a [`FairQueue`], and the loop stops reading from their
//! connections. A follower forwards only admitted requests, so the leader never has to stop reading from a peer.
//!
//! Each request class ([`RequestClass`]) has its own window and queue. An admitted request occupies a part of its
//! window, its *charge*, until its reply arrives. While the window has capacity, a request needs neither the queue nor
//! the clock. The event loop supplies the time by calling [`Scheduler::tick`]. The code does no I/O.
//!
//! | file | content |
//! |---|---|
//! | `demand` | the class and the cost of a request |
//! | `window` | counts the admitted cost |
//! | `delay_control` | sizes a window by measured delays |
//!
//! The requests of one connection take effect in order. Only the streams of an HTTP/2 connection can overtake each
//! other. A gRPC call that is canceled or times out in the queue has no effect.

mod delay_control;
pub(crate) mod demand;
#[cfg(test)]
mod tests;
mod window;

use std::time::Duration;

use raftkv_api::{ErrorCode, ReplyResult};
use raftkv_base::{Moment, lowered};
use raftkv_interthread::events::{Charge, RequestClass};
use raftkv_interthread::fair_queue::{FairQueue, Flow, QueuePosition};

pub use self::delay_control::Objective;
use self::demand::Demand;
use self::window::AdmissionWindow;
pub use self::window::WindowPart;

/// The fair queue releases the oldest calls of an HTTP or gRPC connection together, up to this cost in bytes. A quarter
/// of this value gives worse results during a flood of gRPC calls. The flood's throughput falls by a factor of 0.92.
/// The p99 latency of a client with few writes rises by a factor of 1.4.
const CALLS_QUANTUM: u64 = 128 * 1024;
/// A request class has *stalled* if a request fails and the last success is at least this old. Only timeouts, unknown
/// outcomes and the lack of a leader count as failures. The scheduler admits all waiting requests of a stalled class.
/// Otherwise the requests would time out one window at a time, and the last requests would wait very long.
const STALL_TIME: Duration = Duration::from_millis(500);
/// If the cluster time stands still for this long, consensus hangs. All classes then count as stalled, so that the
/// requests leave the queues and their protocols time them out.
const HANG_TIME: Duration = Duration::from_secs(8);

/// Names an entry in one of the fair queues.
pub type SchedulerPosition = (RequestClass, QueuePosition);

/// The windows and fair queues of one loop. `W` is the type of a queue's entries, the *waiters*.
pub struct Scheduler<W> {
    classes: [ClassState<W>; RequestClass::ALL.len()],
    /// True at least while a request waits, or a window measures a delay.
    needs_tick: bool,
    /// The latest second of the cluster time, and the local time at which a tick first saw this second.
    cluster_second: Option<(u64, Moment)>,
}

struct ClassState<W> {
    window: AdmissionWindow,
    queue: FairQueue<W>,
    recent_replies: RecentReplies,
    /// The time of the last tick at which `recent_replies` was `Served`.
    served_at: Moment,
    is_stalled: bool,
}

/// The replies that a request class has got since the last tick. They show whether the class has stalled.
///
/// | state | event | next state |
/// |---|---|---|
/// | any | a request succeeds | `Served` |
/// | `Nothing` | a request fails with `no_leader`, `timeout` or `outcome_unknown` | `OnlyFailures` |
/// | any | a tick | `Nothing` |
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecentReplies {
    Nothing,
    OnlyFailures,
    Served,
}

impl<W> Default for Scheduler<W> {
    fn default() -> Scheduler<W> {
        let classes = RequestClass::ALL.map(|class| ClassState {
            window: AdmissionWindow::new(class),
            queue: FairQueue::with_quantum(lowered!(CALLS_QUANTUM)),
            recent_replies: RecentReplies::Nothing,
            served_at: Moment::ZERO,
            is_stalled: false,
        });
        Scheduler { classes, needs_tick: false, cluster_second: None }
    }
}

impl<W> Scheduler<W> {
    /// Admits a new request if its window has capacity and no other request of its class waits. Returns the charge, or
    /// `None` if the request must wait.
    #[inline]
    pub fn try_admit(&mut self, demand: Demand) -> Option<Charge> {
        let ClassState { window, queue, .. } = &mut self.classes[demand.class as usize];
        let part = window.find_capacity(demand.cost()).filter(|_| queue.is_empty())?;
        Some(self.admit(part, demand))
    }

    /// Charges a request to the `part` of its window that [`Scheduler::next`] has chosen.
    #[inline]
    pub fn admit(&mut self, part: WindowPart, demand: Demand) -> Charge {
        let charge = self.classes[demand.class as usize].window.take(part, demand.cost());
        self.needs_tick |= charge.timed > 0;
        charge
    }

    pub fn enqueue(&mut self, class: RequestClass, flow: Flow, cost: u64, waiter: W) -> SchedulerPosition {
        self.needs_tick = true;
        (class, self.classes[class as usize].queue.push(flow, cost, waiter))
    }

    pub fn remove(&mut self, (class, position): SchedulerPosition) -> Option<W> {
        self.classes[class as usize].queue.remove(position)
    }

    /// Frees the capacity that a request has held. Each charge must be passed to this method exactly once.
    #[inline]
    pub fn on_reply(&mut self, charge: Charge, reply: &ReplyResult) {
        if charge == Charge::NONE {
            return;
        }
        let class = &mut self.classes[charge.class as usize];
        class.window.release(charge, reply.is_ok());
        match reply {
            Ok(_) => class.recent_replies = RecentReplies::Served,
            Err(error) => {
                let shows_stall =
                    matches!(error.code, ErrorCode::NoLeader | ErrorCode::Timeout | ErrorCode::OutcomeUnknown);
                if shows_stall && class.recent_replies == RecentReplies::Nothing {
                    class.recent_replies = RecentReplies::OnlyFailures;
                }
            }
        }
    }

    /// Returns true if a request waits in a queue, or if a window is measuring the delay of a request. If the result is
    /// false, the caller can skip [`Scheduler::tick`], and need not read the clock.
    #[inline]
    pub fn needs_tick(&self) -> bool {
        self.needs_tick
    }

    /// A class whose next waiters would fit into its window.
    pub fn admissible_class(&self) -> Option<RequestClass> {
        RequestClass::ALL.into_iter().find(|class| {
            let ClassState { window, queue, .. } = &self.classes[*class as usize];
            queue.next_cost().is_some_and(|cost| window.part_with_capacity(cost).is_some())
        })
    }

    /// Resizes the windows, and detects stalls. Call this method before and after each series of calls to
    /// [`Scheduler::next`].
    pub fn tick(&mut self, now: Moment, cluster_second: u64, objective: Objective) {
        self.needs_tick = false;
        self.cluster_second.take_if(|(second, _)| *second != cluster_second);
        let (_, seen_at) = *self.cluster_second.get_or_insert((cluster_second, now));
        for class in &mut self.classes {
            let replies = std::mem::replace(&mut class.recent_replies, RecentReplies::Nothing);
            if replies == RecentReplies::Served {
                class.served_at = now;
            }
            class.is_stalled = replies == RecentReplies::OnlyFailures && now.since(class.served_at) >= STALL_TIME;
            class.is_stalled |= now.since(seen_at) >= HANG_TIME;
            self.needs_tick |= class.window.tick(now, cluster_second, objective) || !class.queue.is_empty();
        }
    }

    /// Whether several users or addresses wait in one queue, and no class has stalled.
    pub fn is_contended(&self) -> bool {
        self.classes.iter().all(|class| !class.is_stalled)
            && self.classes.iter().any(|class| !class.queue.is_empty() && class.queue.has_several_clients())
    }

    /// Removes and returns the next waiters for which a window has capacity. These waiters all belong to one
    /// connection. Also returns the part of the window to which the caller must charge them.
    pub fn next(&mut self) -> Option<(Vec<W>, WindowPart)> {
        self.classes.iter_mut().find_map(|class| {
            let free_part = class.window.find_capacity(class.queue.next_cost()?);
            // A stalled class may exceed the limit of its window.
            let part = free_part.or(class.is_stalled.then_some(WindowPart::Regular))?;
            Some((class.queue.pop_batch(), part))
        })
    }

    /// Removes one waiter of any class, even if the waiter's window is full.
    pub fn take_any(&mut self) -> Option<W> {
        self.classes.iter_mut().find_map(|class| class.queue.pop()).map(|(_, waiter)| waiter)
    }

    pub fn is_drained(&self) -> bool {
        self.classes.iter().all(|class| class.window.is_empty() && class.queue.is_empty())
    }

    /// Keeps each window below `bytes`, because an admitted request takes memory until its reply.
    pub fn limit_windows(&mut self, bytes: u64) {
        for class in &mut self.classes {
            class.window.limit_max = bytes;
        }
    }

    pub fn window_of(&self, class: RequestClass) -> u64 {
        self.classes[class as usize].window.limit()
    }
}

#[cfg(any(test, feature = "mutants"))]
impl<W> Scheduler<W> {
    pub fn waiters(&self) -> impl Iterator<Item = &W> {
        self.classes.iter().flat_map(|class| class.queue.iter())
    }

    /// `charges` has the charge of each request without a reply.
    pub fn check_invariants(&self, charges: impl Iterator<Item = Charge> + Clone) {
        for ClassState { window, queue, .. } in &self.classes {
            window.check_invariants(charges.clone());
            #[cfg(feature = "mutants")]
            queue.check_invariants();
            let waiters = queue.len();
            assert!(
                self.needs_tick || (waiters == 0 && !window.is_timing()),
                "no tick is due for {waiters} waiters and {window:?}"
            );
        }
    }
}
