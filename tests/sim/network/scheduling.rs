//! Decides when each event loop runs, and where it is preempted.
//!
//! A pause of a process stops each loop in the middle of its next turn, if that turn has enough calls. So a loop can read the clock or
//! the state before a pause, and use the result after it.

use simulated_sockets::PollId;

use super::loop_thread::{Blocked, Context, FromLoop, LoopLoad, LoopThread};
use super::{HTTP_PORT, NetworkEvent};
use crate::prelude::*;

/// The longest time between two turns of an HTTP loop that has work. The state changes meanwhile, as between the slices of a read.
const HTTP_TURN_GAP_MAX: Time = 20 * MILLI;
/// No load of a run keeps a loop from sleeping for so many turns.
const BUSY_TURNS_MAX: u64 = 20_000;
/// Longer than any run, and short enough for the arithmetic of the clocks.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// The loops of all processes, by their polls.
#[derive(Default)]
pub struct LoopScheduler {
    loops: BTreeMap<PollId, ScheduledLoop>,
    pub(super) context: Context,
}

struct ScheduledLoop {
    thread: LoopThread,
    process: ProcessId,
    port: u16,
    state: LoopState,
    /// The earliest event for this loop in the world's queue.
    timer: Option<Time>,
    /// The end of the last pause that has caught the loop.
    paused_until: Time,
    /// `None` between two turns.
    turn_began: Option<Moment>,
    busy_turns: u64,
    /// The loop has delivered an event, and not woken consensus since.
    owes_wake: bool,
    /// Its `requests` lack the `exempt_requests`.
    load: LoopLoad,
    /// An upper bound of the open requests that may exceed the limit.
    exempt_requests: usize,
}

#[derive(Clone, Copy)]
enum LoopState {
    Runnable { from: Time },
    Asleep { until: Moment },
}

impl LoopScheduler {
    pub(super) fn add(&mut self, poll: PollId, thread: LoopThread, process: ProcessId, port: u16) {
        let added = ScheduledLoop {
            thread,
            process,
            port,
            state: LoopState::Runnable { from: 0 },
            timer: None,
            paused_until: 0,
            turn_began: None,
            busy_turns: 0,
            owes_wake: false,
            load: LoopLoad::default(),
            exempt_requests: 0,
        };
        self.loops.insert(poll, added);
    }

    /// The process that has loops in this slot. After a clean stop, they outlive the other threads.
    pub(super) fn process_in(&self, at: usize) -> Option<ProcessId> {
        self.loops.values().map(|scheduled| scheduled.process).find(|process| process.at == at)
    }

    pub(super) fn remove(&mut self, process: ProcessId) {
        self.loops.retain(|_, scheduled| scheduled.process != process);
    }

    pub(super) fn loads(&self, at: usize) -> impl Iterator<Item = (u16, LoopLoad)> {
        let own = self.loops.values().filter(move |scheduled| scheduled.process.at == at);
        own.map(|scheduled| (scheduled.port, scheduled.load))
    }
}

impl World {
    /// Call this when the loops are new, when the node's clock has changed, and when a pause ends early.
    pub fn arm_loops(&mut self, at: usize) {
        let loops = self.network.scheduler.loops.iter_mut();
        for (poll, scheduled) in loops.filter(|(_, scheduled)| scheduled.process.at == at) {
            scheduled.timer = Some(self.now);
            self.queue.push(self.now, Event::Network(NetworkEvent::Loop(*poll)));
        }
    }

    /// Gives each loop a turn, after which it must be idle.
    pub fn check_idle_loops(&mut self) -> Verdict {
        self.network.scheduler.context.is_idle = true;
        let polls = Vec::from_iter(self.network.scheduler.loops.keys().copied());
        polls.into_iter().try_for_each(|poll| self.on_loop_woken(poll))?;
        self.run_for(self.plan.delays.wake.tail_high)
    }

    pub(super) fn on_loop_timer(&mut self, poll: PollId) -> Verdict {
        let scheduled = self.network.scheduler.loops.get_mut(&poll);
        let Some(due) = scheduled.filter(|scheduled| scheduled.timer == Some(self.now)) else { return Ok(()) };
        due.timer = None;
        self.run_or_schedule(poll)
    }

    /// Most wakes take no time, which saves an event. The others let several sockets become ready for one turn.
    pub(super) fn on_loop_woken(&mut self, poll: PollId) -> Verdict {
        let Some(ScheduledLoop { state: state @ LoopState::Asleep { .. }, .. }) =
            self.network.scheduler.loops.get_mut(&poll)
        else {
            return Ok(());
        };
        let delay = if self.random.one_in(8) { self.plan.delays.wake.draw(&mut self.random) } else { 0 };
        *state = LoopState::Runnable { from: self.now + delay };
        self.run_or_schedule(poll)
    }

    fn run_or_schedule(&mut self, poll: PollId) -> Verdict {
        while let Some(scheduled) = self.network.scheduler.loops.get_mut(&poll) {
            let node = &self.nodes[scheduled.process.at];
            let due = match scheduled.state {
                LoopState::Runnable { from } => from,
                LoopState::Asleep { until } => node.clock.when(until),
            };
            let due = due.max(scheduled.paused_until.min(node.paused_until));
            if due > self.now {
                if scheduled.timer.is_none_or(|timer| due < timer) {
                    scheduled.timer = Some(due);
                    self.queue.push(due, Event::Network(NetworkEvent::Loop(poll)));
                }
                break;
            }
            self.run_loop(poll)?;
        }
        Ok(())
    }

    fn run_loop(&mut self, poll: PollId) -> Verdict {
        let LoopScheduler { loops, context } = &mut self.network.scheduler;
        let scheduled = loops.get_mut(&poll).expect("the caller has seen the loop");
        let (process, node) = (scheduled.process, &self.nodes[scheduled.process.at]);
        let is_preempted = node.paused_until > self.now || self.random.below(self.plan.ports.turns_per_preemption) == 0;
        scheduled.paused_until = node.paused_until;
        context.calls_until_preemption = is_preempted.then(|| self.random.within(1, 4));
        context.levels.clear();
        context.levels.extend(self.nodes.iter().map(|node| node.program.level));
        let now = node.clock.now(self.now);
        // Without the guard `ClockAfterRequest`, a loop keeps this time in a thread-local, which all loops of the seed share.
        raftkv_net::mutants::begin_turn(|| *scheduled.turn_began.get_or_insert(now));
        scheduled.thread.resume(now, context);

        let (blocked, mut outputs) = (context.blocked, std::mem::take(&mut context.outputs));
        outputs.iter().for_each(|output| scheduled.on_output(output));
        self.on_loop_blocked(poll, blocked, now)?;
        self.take_outputs(process, &mut outputs)?;
        self.network.scheduler.context.outputs = outputs;
        Ok(())
    }

    fn on_loop_blocked(&mut self, poll: PollId, blocked: Blocked, now: Moment) -> Verdict {
        let scheduled = self.network.scheduler.loops.get_mut(&poll).expect("the loop has just run");
        let process = scheduled.process;
        match blocked {
            Blocked::Preempted => {
                self.tally.count(Fault::LoopPreempted);
                scheduled.state = LoopState::Runnable { from: self.now + self.plan.delays.wake.draw(&mut self.random) };
            }
            Blocked::Polling(Some(Duration::ZERO)) => {
                let is_slow = scheduled.port == HTTP_PORT && self.random.one_in(4);
                let gap = if is_slow { self.random.skewed(100 * MICRO, HTTP_TURN_GAP_MAX) } else { 10 * MICRO };
                scheduled.state = LoopState::Runnable { from: self.now + gap };
                scheduled.busy_turns += 1;
                ensure("a loop without work sleeps", scheduled.busy_turns < BUSY_TURNS_MAX, || {
                    format!("a loop of node {} at port {} spins", process.at + 1, scheduled.port)
                })?;
            }
            Blocked::Polling(timeout) => {
                scheduled.state =
                    LoopState::Asleep { until: now + timeout.map_or(SLEEP_MAX, |time| time.min(SLEEP_MAX)) };
                scheduled.busy_turns = 0;
                assert!(!scheduled.owes_wake, "a loop of node {} sleeps, and has not woken consensus", process.at + 1);
            }
            Blocked::Ended => {
                self.network.scheduler.loops.remove(&poll);
                if self.network.scheduler.process_in(process.at).is_none() {
                    self.network.kernel.lock().kill(process);
                }
            }
        }
        Ok(())
    }
}

impl ScheduledLoop {
    fn on_output(&mut self, output: &FromLoop) {
        match output {
            FromLoop::Delivered(_) => self.owes_wake = true,
            FromLoop::ConsensusWoken => self.owes_wake = false,
            FromLoop::Submitted(.., Request::Status | Request::Login(_)) => self.exempt_requests += 1,
            FromLoop::Submitted(.., request) if request.is_unnumbered_keep_alive() => self.exempt_requests += 1,
            FromLoop::TurnEnded(load) => {
                self.exempt_requests = self.exempt_requests.min(load.requests);
                self.load = LoopLoad { requests: load.requests - self.exempt_requests, ..*load };
                self.turn_began = None;
            }
            _ => {}
        }
    }
}
