//! Runs work beside other work: a second load, a repeated step, or the starvation of nodes.

use std::time::Duration;
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;

/// A starved node is stopped, and runs, for these times in turn.
const STOPPED: Duration = Duration::from_millis(40);
const RUNNING: Duration = Duration::from_millis(10);

/// Runs both functions at the same time.
pub fn both<A: Send, B>(
    first: impl FnOnce() -> io::Result<A> + Send,
    second: impl FnOnce() -> io::Result<B>,
) -> io::Result<(A, B)> {
    thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        Ok((first.join().expect("a load does not panic")?, second?))
    })
}

/// Repeats `step` until `work` has ended on another thread. Each step must wait for some time.
pub fn repeat_during<T: Send>(
    work: impl FnOnce() -> io::Result<T> + Send,
    mut step: impl FnMut() -> io::Result<()>,
) -> io::Result<T> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            step()?;
        }
        work.join().expect("a load does not panic")
    })
}

/// Starves the nodes at these positions during `work`. They all stop at the same moments.
pub fn starve<T: Send>(
    cluster: &Cluster,
    nodes: &[usize],
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let processes: Vec<Pid> = cluster.running.process_ids().filter_map(|id| Pid::from_raw(id.cast_signed())).collect();
    repeat_during(work, || {
        for (signal, duration) in [(Signal::STOP, STOPPED), (Signal::CONT, RUNNING)] {
            nodes.iter().try_for_each(|at| kill_process(processes[*at], signal))?;
            thread::sleep(duration);
        }
        Ok(())
    })
}
