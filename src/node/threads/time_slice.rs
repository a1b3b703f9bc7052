//! Gives the threads on a request's path a short time slice.
//!
//! On a busy core, Linux lets a woken thread wait until the running thread has used up its slice, which lasts milliseconds.
//! From Linux 6.12 on, a thread with a shorter slice preempts the running thread instead. The thread gets no larger share of the
//! core, so the request needs no privilege. Older kernels accept the request and ignore it.
//!
//! A seccomp filter may answer the request by killing the process, as systemd's `SystemCallFilter=~@resources` does. So under a
//! filter, a child process tries the request first.
//!
//! Two flags of the process hold the choice. The monitor thread writes it with a [`SliceChooser`], a few times a second. Each thread
//! follows it with its own [`TimeSlice`].

use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_base::{Moment, Revision};

/// The default slice lasts at least 700 us. This one is shorter, but still covers a usual turn of a thread.
const SHORT_SLICE_NS: u64 = 300_000;
/// Linux takes this value for its default.
const DEFAULT_SLICE_NS: u64 = 0;
/// Above this rate, the threads keep the default slice. They would otherwise preempt clients on the same cores after each request,
/// and the smaller batches would cost 64 clients 5 % of their rate.
const HIGH_REVISIONS_PER_SECOND: f64 = 5000.0;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static IS_SHORT_WANTED: AtomicBool = AtomicBool::new(false);

/// Turns short slices on in this process, if the system allows them. This function may fork, so call it before the process grows.
/// A program that embeds a node never calls it, and keeps its own scheduling.
pub fn enable() {
    let is_allowed = system::is_request_harmless();
    IS_ENABLED.store(is_allowed, Ordering::Relaxed);
    IS_SHORT_WANTED.store(is_allowed, Ordering::Relaxed);
}

/// Gives the calling thread the default slice, because a new thread inherits the slice of its parent. A thread that only computes
/// calls this first, so that the threads of a request can preempt it.
pub fn use_default() {
    if IS_ENABLED.load(Ordering::Relaxed) {
        system::request_slice(DEFAULT_SLICE_NS);
    }
}

/// Chooses the slice of all threads by the rate of writes.
#[derive(Debug, Default)]
pub struct SliceChooser {
    last_sample: Option<(Moment, Revision)>,
}

impl SliceChooser {
    /// Takes the applied revision. A node without an intact state has no `revision`, and counts as lightly loaded.
    pub fn on_sample(&mut self, now: Moment, revision: Option<Revision>) {
        let is_wanted = !self.is_rate_high(now, revision) && IS_ENABLED.load(Ordering::Relaxed);
        IS_SHORT_WANTED.store(is_wanted, Ordering::Relaxed);
    }

    fn is_rate_high(&mut self, now: Moment, revision: Option<Revision>) -> bool {
        let earlier = std::mem::replace(&mut self.last_sample, revision.map(|revision| (now, revision)));
        let Some(((then, from), to)) = earlier.zip(revision) else { return false };
        to.0.saturating_sub(from.0) as f64 > HIGH_REVISIONS_PER_SECOND * now.since(then).as_secs_f64()
    }
}

/// The time slice of one thread on a request's path.
#[derive(Debug, Default)]
pub struct TimeSlice {
    is_short: bool,
}

impl TimeSlice {
    /// Gives the calling thread the chosen slice. Only a change needs system calls. After an error, the thread keeps its slice.
    #[inline]
    pub fn update(&mut self) {
        if IS_SHORT_WANTED.load(Ordering::Relaxed) != self.is_short {
            self.is_short = !self.is_short;
            system::request_slice(if self.is_short { SHORT_SLICE_NS } else { DEFAULT_SLICE_NS });
        }
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
mod system {
    use rustix::io::retry_on_intr;
    use rustix::process::{DumpableBehavior, Pid, WaitOptions, set_dumpable_behavior, waitpid};

    use super::SHORT_SLICE_NS;

    /// Returns whether the kernel has accepted the request. The thread keeps its nice value and its flags. A thread with another
    /// policy than the default stays as the operator has set it.
    pub fn request_slice(slice_ns: u64) -> bool {
        // SAFETY: The struct consists of integers.
        let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
        let size = size_of::<libc::sched_attr>();
        // SAFETY: The kernel writes at most `size` bytes. The id 0 names the calling thread.
        let read = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
        if read != 0 || attributes.sched_policy != libc::SCHED_OTHER as u32 {
            return false;
        }
        attributes.sched_runtime = slice_ns;
        // SAFETY: The kernel reads only as many bytes as it has noted in the struct's field `size`.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) == 0 }
    }

    pub fn is_request_harmless() -> bool {
        let Ok(status) = std::fs::read_to_string("/proc/thread-self/status") else { return false };
        let mode = status.lines().find_map(|line| line.strip_prefix("Seccomp:"));
        mode.is_none_or(|mode| mode.trim() == "0") || succeeds_in_child()
    }

    fn succeeds_in_child() -> bool {
        // SAFETY: The child only makes system calls and ends. It needs no lock that another thread could hold.
        let child = unsafe { libc::fork() };
        if child == 0 {
            // A killed child must leave no core dump.
            let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
            let status = if request_slice(SHORT_SLICE_NS) { libc::EXIT_SUCCESS } else { libc::EXIT_FAILURE };
            // SAFETY: `_exit` runs none of the parent's exit handlers.
            unsafe { libc::_exit(status) }
        }
        if child < 0 {
            return false;
        }
        let ended = retry_on_intr(|| waitpid(Pid::from_raw(child), WaitOptions::empty()));
        matches!(ended, Ok(Some((_, status))) if status.exit_status() == Some(libc::EXIT_SUCCESS))
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    pub fn request_slice(_: u64) -> bool {
        false
    }

    pub fn is_request_harmless() -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_writes_since_the_last_sample_make_the_rate_high() {
        let mut chooser = SliceChooser::default();
        let mut is_high =
            |ms: u64, revision: Option<u64>| chooser.is_rate_high(Moment(ms * 1_000_000), revision.map(Revision));
        assert!(!is_high(1000, Some(70_000)));
        assert!(is_high(1250, Some(71_300)));
        assert!(!is_high(1500, Some(72_500)));
        assert!(!is_high(1750, None));
        assert!(!is_high(2000, Some(900_000)), "a loaded snapshot is no load");
    }
}
