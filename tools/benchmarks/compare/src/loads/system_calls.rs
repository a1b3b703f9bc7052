//! Counts the system calls of running processes with `perf stat`. /proc has no such count, and the kernel's tracepoint
//! usually needs root.
//!
//! The tracepoint slows each system call and each context switch, by up to a half. So never time the work that is counted.

use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use limit::leftovers::Process;

const EVENT: &str = "raw_syscalls:sys_enter";
/// The duration of a load whose calls are counted. Counts vary less than times, so a short pass is enough.
pub const COUNTED_PASS: Duration = Duration::from_secs(1);
/// The text of a cell without a count.
pub const NOT_COUNTED: &str = "not counted: needs perf and root";

/// Counts the calls of all threads, including those that begin or end meanwhile.
pub struct SystemCallCounter {
    /// perf counts while its child `cat` runs. `cat` ends when this pipe closes, so perf never outlives this process.
    input: PipeWriter,
    /// The echo of `cat`, and then the report of perf.
    output: BufReader<ChildStdout>,
    _perf: Process,
}

impl SystemCallCounter {
    /// Returns when perf counts. `None`: perf is missing, or may not use the tracepoint.
    pub fn start(processes: impl Iterator<Item = u32>) -> Option<SystemCallCounter> {
        let processes: Vec<String> = processes.map(|process| process.to_string()).collect();
        let (reader, mut input) = io::pipe().ok()?;
        let mut command = Command::new("perf");
        command.args(["stat", "--field-separator=,", "--log-fd=1", "--event", EVENT]);
        command.args(["--pid", &processes.join(","), "--", "cat"]).env("LC_ALL", "C");
        let perf = Process::start(command.stdin(reader).stdout(Stdio::piped()).stderr(Stdio::null())).ok()?;
        let mut output = BufReader::new(perf.take_stdout()?);
        input.write_all(b"\n").ok()?;
        let mut echo = String::new();
        output.read_line(&mut echo).ok()?;
        (echo == "\n").then_some(SystemCallCounter { input, output, _perf: perf })
    }

    /// The calls since the start. `None`: perf has not counted all of them.
    pub fn stop(self) -> Option<f64> {
        drop(self.input);
        count_in(&io::read_to_string(self.output).ok()?)
    }
}

/// A line holds the count, a unit, the event, the counted time, and the percentage of the time that was counted. Without
/// the permission for the kernel, perf adds a suffix to the event and counts only in user mode.
fn count_in(report: &str) -> Option<f64> {
    report.lines().find_map(|line| match line.split(',').collect::<Vec<_>>()[..] {
        [count, _, EVENT, _, "100.00", ..] => count.parse().ok(),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_count_is_taken() {
        assert_eq!(count_in("94,,raw_syscalls:sys_enter,5925720,100.00,,\n"), Some(94.0));
        for report in [
            "",
            "<not supported>,,raw_syscalls:sys_enter,0,100.00,,",
            "0,,raw_syscalls:sys_enter:u,5925720,100.00,,",
            "94,,raw_syscalls:sys_enter,5925720,50.00,,",
        ] {
            assert_eq!(count_in(report), None, "{report}");
        }
    }
}
