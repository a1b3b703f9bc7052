//! Gives the threads on a request's path a short time slice.
//!
//! On a busy core, Linux lets a woken thread wait until the running thread has used up its slice, which lasts milliseconds.
//! From Linux 6.12 on, a thread with a shorter slice preempts the running thread instead. The thread gets no larger share of the
//! core, so the request needs no privilege. Older kernels accept the request and ignore it.
//!
//! A seccomp filter may answer the request by killing the process, as systemd's `SystemCallFilter=~@resources` does. So under a
//! filter, a child process tries the request first. The filter must allow `clone` and `wait4` for that. The kernel's audit log may
//! report the killed child, which is harmless.
//!
//! At a high rate of writes, the threads return to the default slice: see `write_rate`.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::write_rate;

/// The default slice lasts at least 700 us. This one is shorter, but still covers a usual turn of a thread.
const SHORT_SLICE_NS: u64 = 300_000;
/// Linux takes this value for its default.
const DEFAULT_SLICE_NS: u64 = 0;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Turns short slices on in this process, if the system allows them. This function may fork, so call it before the process grows.
/// A program that embeds a node never calls it, and keeps its own scheduling.
pub fn enable() {
    IS_ENABLED.store(system::is_request_harmless(), Ordering::Relaxed);
}

/// Gives the calling thread the default slice, because a new thread inherits the slice of its parent. A thread that only computes
/// calls this first, so that the threads of a request can preempt it.
pub fn use_default() {
    if IS_ENABLED.load(Ordering::Relaxed) {
        system::request_slice(DEFAULT_SLICE_NS);
    }
}

/// The time slice of one thread on a request's path.
#[derive(Debug, Default)]
pub struct TimeSlice {
    is_short: bool,
}

impl TimeSlice {
    /// Gives the calling thread the slice for the present load. Only a change needs system calls. After an error, the thread keeps its slice.
    #[inline]
    pub fn update(&mut self) {
        let should_be_short = IS_ENABLED.load(Ordering::Relaxed) && !write_rate::is_high();
        if should_be_short != self.is_short {
            self.is_short = should_be_short;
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
