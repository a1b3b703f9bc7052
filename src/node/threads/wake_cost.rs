//! Measures how long it takes to wake a thread on this machine, and chooses how long threads poll before they sleep
//! ([`Spin`]). The measurement takes a few milliseconds when a node starts.
//!
//! A thread that does not know how long it must wait loses least if it polls for about as long as a wake takes. Here,
//! the next event often needs several other threads and a disk. So threads poll for [`SPIN_WAKES`] times as long.
//!
//! Threads sleep at once if a wake is cheap, or if the process may use only one core. Affinity and quotas count, too.
//! On a single core, polling would only delay the threads that produce the next event.

use std::io;
use std::time::Duration;

use crate::limits::{SPIN_MAX, SPIN_WAKES};
use crate::{Spin, inbox};

/// If a wake takes no longer than this, threads sleep at once.
const CHEAP_WAKE_MAX: Duration = Duration::from_micros(10);
const ROUNDS: usize = 32;
/// If a round takes longer than this, the machine is busy. The measurement then ends, so that it does not delay the
/// start.
const ROUND_MAX: Duration = Duration::from_millis(10);

/// The chosen time for polling, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpinDecision {
    /// The operator has set the time.
    Set(Duration),
    OneCore,
    /// The time from a send until the receiver runs.
    Measured {
        wake: Duration,
    },
    /// The machine was too busy for the measurement. Threads then poll as if a wake were slow. This does little harm,
    /// because a polling thread yields to threads that have work.
    Busy,
}

/// Chooses the time for polling. `set` is the operator's choice, if there is one.
pub fn choose(set: Option<Duration>) -> SpinDecision {
    match set {
        Some(set) => SpinDecision::Set(set),
        None if std::thread::available_parallelism().map_or(1, usize::from) == 1 => SpinDecision::OneCore,
        None => measure().map_or(SpinDecision::Busy, |wake| SpinDecision::Measured { wake }),
    }
}

impl SpinDecision {
    pub fn spin(self) -> Spin {
        match self {
            SpinDecision::Set(set) => Spin::new(set),
            SpinDecision::Measured { wake } if wake > CHEAP_WAKE_MAX => Spin::new((wake * SPIN_WAKES).min(SPIN_MAX)),
            SpinDecision::Busy => Spin::new(SPIN_MAX),
            SpinDecision::OneCore | SpinDecision::Measured { .. } => Spin::OFF,
        }
    }
}

/// Measures the time of a wake. Returns `None` if the machine is too busy.
///
/// Two threads on two cores wake each other in turn, so that a round contains two wakes. The result is half of a round
/// that is longer than three quarters of all rounds. The median would be too low on a busy machine, where the cores
/// hardly halt.
fn measure() -> Option<Duration> {
    let (to_them, mut their_inbox) = inbox(Spin::OFF);
    let (to_us, mut our_inbox) = inbox(Spin::OFF);
    let [ours, theirs] = two_cores();
    // Both threads are new, because `stay_on` restricts a thread to one core until it ends.
    let thread = |name: &str| std::thread::Builder::new().name(name.to_string());
    let them = thread("wakes-there").spawn(move || {
        let _ = stay_on(theirs); // if this fails, any core will do
        while let Ok(Some(())) = their_inbox.receive(None) {
            to_us.send(());
        }
    });
    let them = them.ok()?;
    let us = thread("wakes-here").spawn(move || {
        let _ = stay_on(ours);
        let mut rounds = Vec::with_capacity(ROUNDS);
        while rounds.len() < ROUNDS {
            let begun = raftkv_clock::now();
            to_them.send(());
            match our_inbox.receive(Some(begun + ROUND_MAX)) {
                Ok(Some(())) => rounds.push(raftkv_clock::now().since(begun)),
                Ok(None) | Err(_) => break,
            }
        }
        rounds
    });
    let mut rounds = us.ok()?.join().ok()?;
    them.join().ok()?;
    rounds.sort_unstable();
    rounds.get(ROUNDS * 3 / 4).map(|round| *round / 2)
}

/// Two cores on which this process may run.
#[cfg(target_os = "linux")]
pub fn two_cores() -> [Option<usize>; 2] {
    let allowed = rustix::thread::sched_getaffinity(None);
    let is_allowed = |core: &usize| allowed.as_ref().is_ok_and(|allowed| allowed.is_set(*core));
    let mut cores = (0..rustix::thread::CpuSet::MAX_CPU).filter(is_allowed);
    [cores.next(), cores.next()]
}

/// Restricts this thread to `core`. Without a core, the system chooses.
#[cfg(target_os = "linux")]
pub fn stay_on(core: Option<usize>) -> io::Result<()> {
    let Some(core) = core else { return Ok(()) };
    let mut cores = rustix::thread::CpuSet::new();
    cores.set(core);
    Ok(rustix::thread::sched_setaffinity(None, &cores)?)
}

#[cfg(not(target_os = "linux"))]
pub fn two_cores() -> [Option<usize>; 2] {
    [None, None]
}

#[cfg(not(target_os = "linux"))]
pub fn stay_on(_: Option<usize>) -> io::Result<()> {
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    #[test]
    fn threads_stay_awake_only_where_a_wake_is_slow() {
        let spins = |choice: SpinDecision| choice.spin().at_most();
        assert_eq!(spins(SpinDecision::Measured { wake: us(3) }), us(0));
        assert_eq!(spins(SpinDecision::Measured { wake: us(20) }), us(20) * SPIN_WAKES);
        assert_eq!(spins(SpinDecision::Measured { wake: us(40_000) }), SPIN_MAX);
        assert_eq!(spins(SpinDecision::OneCore), us(0));
        assert_eq!(spins(SpinDecision::Busy), SPIN_MAX);
        assert_eq!(spins(choose(Some(us(7)))), us(7));
    }

    #[test]
    fn a_wake_takes_some_time() {
        // On a busy machine, the result is `None`.
        assert_ne!(measure(), Some(Duration::ZERO));
    }
}
