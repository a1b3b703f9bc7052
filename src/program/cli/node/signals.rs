//! How a node reacts to signals.
//!
//! | signal | the node |
//! |---|---|
//! | SIGTERM, SIGINT | stops cleanly; a second signal ends the process at once |
//! | SIGHUP | stops cleanly, because its terminal or ssh session was closed |
//! | SIGXCPU | stops cleanly, because the process has reached its limit on processor time |
//! | SIGQUIT | ends at once, with a core dump if the system writes core dumps |
//! | SIGUSR1, SIGUSR2 | continues, and logs that the signal has no effect |
//! | SIGXFSZ | ignores it: a write beyond the file size limit fails, and the node treats this like any failed write |
//!
//! `nohup` starts a program with SIGHUP ignored, so that the program outlives its terminal. So a node ignores each
//! signal that was ignored when its process started. `raftkv demo` does the same for SIGHUP.
//!
//! SIGTERM and SIGINT are exceptions: the node always handles them. A shell without job control starts background
//! processes with SIGINT ignored, and scripts stop such nodes with SIGINT.

use std::io;
use std::process::{Command, Stdio};

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGXCPU, SIGXFSZ};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// Calls `stop` for each signal that stops the node cleanly, on a thread of its own.
pub fn watch_for_node(stop: impl Fn() + Send + 'static) -> io::Result<()> {
    let optional =
        [SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGXCPU, SIGXFSZ].into_iter().filter(|signal| !is_ignored(*signal));
    let mut signals = Signals::new([SIGTERM, SIGINT].into_iter().chain(optional))?;
    let run = move || {
        let mut was_asked = false;
        for signal in signals.forever() {
            match signal {
                // SIGHUP does not count as a first request, because a service manager may send it along with SIGTERM.
                SIGTERM | SIGINT if std::mem::replace(&mut was_asked, true) => std::process::exit(128 + signal),
                SIGTERM | SIGINT => {
                    log::info!("signal {signal}: stopping; a second one ends the process at once");
                    stop();
                }
                SIGHUP => {
                    log::warn!(
                        "signal {signal} (SIGHUP): stopping. A terminal or ssh session that closes sends this signal; \
                         nohup protects the node from it"
                    );
                    stop();
                }
                SIGXCPU => {
                    log::warn!("signal {signal} (SIGXCPU): stopping at the limit on processor time (ulimit -t)");
                    stop();
                }
                SIGQUIT => {
                    log::error!("ended: signal {signal} (SIGQUIT)");
                    let _ = emulate_default_handler(signal); // it does not return
                }
                SIGXFSZ => {}
                _ => log::warn!("signal {signal} has no effect on a node"),
            }
        }
    };
    std::thread::Builder::new().name("signals".to_string()).spawn(run).map(|_| ())
}

/// Whether the process was started with this signal ignored.
pub fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => mask & 1 << (signal - 1) != 0,
        None => signal == SIGHUP && survives_hangup(),
    }
}

/// Whether this process ignores SIGHUP, for systems without /proc. A child process inherits ignored signals. So a shell
/// that sends SIGHUP to itself survives only if this process ignores SIGHUP.
fn survives_hangup() -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "kill -HUP $$"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Does not expect `false`, because the tests may run under nohup. Then both functions return `true`.
    #[test]
    fn a_child_knows_as_well_as_the_kernel_whether_a_hangup_is_ignored() {
        assert_eq!(survives_hangup(), is_ignored(SIGHUP));
        assert!(is_ignored(signal_hook::consts::SIGPIPE), "Rust ignores it at the start");
        assert!(!is_ignored(signal_hook::consts::SIGKILL));
    }
}
