//! Programs that use the real client library. Each one is a process with simulated threads, which stalls and dies at times.
//!
//! The programs in `calls`, `leases` and `watches` judge the library's results. `dialer` judges the nodes' answers below the library.
//! All processes have the slowest clock, so they trust their leases longest. After the faults, each program must succeed once more.

mod calls;
mod dialer;
mod leases;
mod watches;

use std::ptr::NonNull;

use raftkv_api::ErrorCode::{NoSpace, RateLimited, UpgradeNeeded};
use raftkv_client::{Client, Error, Scheduler};

pub use self::calls::read_and_write;
use self::dialer::Sockets;
pub use self::leases::{hold_lease, hold_lock};
pub use self::watches::{watch_one, watch_several};
use super::EventHandler;
use crate::prelude::*;
use crate::threads::{self, SimThread};

/// One round of a program. Its process repeats the round with the same client.
pub type Program = fn(&mut Client) -> Result<(), Error>;

pub struct Process {
    program: Program,
    /// The main thread comes first. A dead process has no thread.
    threads: Vec<SimThread>,
    stalled_until: Time,
    state: ProcessContext,
}

/// The part of a process that its threads use.
#[derive(Default)]
struct ProcessContext {
    who: usize,
    sockets: Sockets,
    spawned: Vec<SimThread>,
    /// The earliest timeout of the threads. Each wake resumes all threads, because they all wait in loops.
    wake_at: Time,
    runs_main_thread: bool,
    /// How long the main thread may still wait in its current call.
    wait_left: Option<Duration>,
    /// The simulated time at which the program would lose its lease.
    lease_ends_at: Time,
    is_killed: bool,
    violation: Option<Violation>,
}

thread_local! {
    /// It is set while a process resumes one of its threads.
    static RUNNING_PROCESS: Cell<Option<(NonNull<World>, NonNull<ProcessContext>)>> = const { Cell::new(None) };
}

/// Gives the running thread the world and its process. `act` must not call the library.
#[allow(unsafe_code)]
fn with_process<T>(act: impl FnOnce(&mut World, &mut ProcessContext) -> T) -> T {
    let (mut world, mut state) =
        RUNNING_PROCESS.take().expect("a thread of a process runs, and has not borrowed the world yet");
    // SAFETY: `Process::run_threads` uses neither value until the thread blocks. The empty cell prevents a second borrow, and `park`.
    let result = unsafe { act(world.as_mut(), state.as_mut()) };
    RUNNING_PROCESS.set(Some((world, state)));
    result
}

fn with_world<T>(act: impl FnOnce(&mut World) -> T) -> T {
    with_process(|world, _| act(world))
}

/// A violation ends the run as soon as the thread blocks.
fn judge(check: impl FnOnce(&mut World) -> Verdict) {
    with_process(|world, state| state.violation = state.violation.take().or_else(|| check(world).err()));
}

fn draw_below(end: u64) -> u64 {
    with_world(|world| world.random.below(end))
}

fn draw_ms(low: u64, high: u64) -> Duration {
    Duration::from_millis(with_world(|world| world.random.skewed(low, high)))
}

fn has_faults() -> bool {
    with_world(|world| world.faults_are_on)
}

/// The time in which a process's clock advances by `shown`.
fn simulated_time(shown: Duration) -> Time {
    (shown.as_nanos() * 1_000_000).div_ceil((1_000_000 - DRIFT_PPM) as u128) as Time
}

fn park(timeout: Duration) {
    let began = raftkv_clock::now();
    if !threads::is_inside() {
        // A dead process still runs its destructors. They reach no node, and must run into their deadlines.
        return raftkv_clock::simulated::set(began + timeout);
    }
    with_process(|world, state| state.wake_at = state.wake_at.min(world.now + simulated_time(timeout)));
    threads::block();
    let waited = raftkv_clock::now().since(began).min(timeout);
    if let Some(left) = with_process(|_, state| state.wait_left.filter(|_| state.runs_main_thread)) {
        judge(|_| ensure("library: a call ends by its deadline", waited <= left, || format!("it waits {timeout:?}")));
        with_process(|_, state| state.wait_left = left.checked_sub(waited));
    }
}

fn unpark_all() {
    if threads::is_inside() {
        with_process(|world, state| state.wake_at = world.now);
    }
}

fn pause(time: Duration) {
    raftkv_client::Deadline::until(raftkv_clock::instant() + time).pause(time);
}

/// `call` must end within `limit`. The time by which a stall or a jump of the clock prolongs a wait does not count.
fn within<T>(limit: Duration, call: impl FnOnce() -> T) -> T {
    with_process(|_, state| state.wait_left = Some(limit));
    let result = call();
    with_process(|_, state| state.wait_left = None);
    result
}

/// Ends the process without a word to the cluster. A new process starts later.
fn die() {
    with_process(|_, state| state.is_killed = true);
    threads::block();
}

fn main_thread(program: Program) {
    let mut client = dialer::draw_client();
    loop {
        let result = program(&mut client);
        // These refusals may outlast the faults.
        let is_served =
            result.err().is_none_or(|error| [NoSpace, RateLimited, UpgradeNeeded].iter().any(|code| error.is(*code)));
        if is_served && !has_faults() {
            return;
        }
        pause(draw_ms(50, 800));
    }
}

impl Process {
    pub fn new(who: usize, program: Program) -> Process {
        let spawn = |main| with_process(|_, state| state.spawned.push(SimThread::new(main)));
        Scheduler { spawn, park, unpark_all }.install();
        Process { program, threads: Vec::new(), stalled_until: 0, state: ProcessContext { who, ..Default::default() } }
    }

    fn run(&mut self, world: &mut World) -> Verdict {
        if !matches!(world.phase, Phase::Safety | Phase::Liveness) {
            self.kill(world);
            return Ok(());
        }
        if world.now > self.stalled_until && world.faults_are_on && world.random.one_in(64) {
            self.stalled_until = world.now + world.random.skewed(20 * MILLI, 5 * SECOND);
        }
        if world.is_silent_phase() {
            self.stalled_until = world.now + world.plan.agent_idle_pause;
        }
        if world.now < self.stalled_until {
            world.set_timer(Timer::Agent(self.state.who), self.stalled_until - world.now);
            return Ok(());
        }
        self.run_threads(world);
        if self.state.is_killed || self.threads[0].has_ended() {
            self.kill(world);
        } else {
            self.threads.retain(|thread| !thread.has_ended());
            world.set_timer(Timer::Agent(self.state.who), self.state.wake_at - world.now);
        }
        self.state.violation.take().map_or(Ok(()), Err)
    }

    fn run_threads(&mut self, world: &mut World) {
        let now = Moment(world.clocks.slowest(world.now));
        self.state.wake_at = Time::MAX;
        let mut position = 0;
        while let Some(thread) = self.threads.get_mut(position) {
            self.state.runs_main_thread = position == 0;
            RUNNING_PROCESS.set(Some((NonNull::from(&mut *world), NonNull::from(&mut self.state))));
            thread.resume(now);
            RUNNING_PROCESS.set(None);
            self.threads.append(&mut self.state.spawned);
            position += 1;
        }
    }

    fn kill(&mut self, world: &mut World) {
        self.threads.clear();
        self.state.sockets.close_all(world);
        let pause = world.random.below(4 * SECOND);
        world.set_timer(Timer::Agent(self.state.who), pause);
    }
}

impl EventHandler for Process {
    fn on_wake(&mut self, world: &mut World) -> Verdict {
        if self.threads.is_empty() && !world.faults_are_on {
            return Ok(());
        }
        if !world.has_its_users() {
            world.set_timer(Timer::Agent(self.state.who), world.plan.agent_idle_pause);
            return Ok(());
        }
        if self.threads.is_empty() {
            let program = self.program;
            self.state = ProcessContext { who: self.state.who, ..ProcessContext::default() };
            self.threads.push(SimThread::new(move || main_thread(program)));
        }
        self.run(world)
    }

    fn on_input(&mut self, world: &mut World, conn: u32, received: &SocketInput) -> Verdict {
        if !self.state.sockets.on_input(conn, received) {
            return Ok(());
        }
        // The holder reads this answer just too late.
        if world.faults_are_on && world.random.one_in(32) {
            self.stalled_until = self.stalled_until.max(self.state.lease_ends_at);
        }
        self.run(world)
    }

    fn is_content(&self) -> bool {
        self.threads.is_empty()
    }
}
