//! Asks at the terminal before a command changes much.

use std::io::{self, IsTerminal, Write};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::interrupt;

/// How often the wait for an answer looks for a signal.
const SIGNAL_CHECK: Timespec = Timespec { tv_sec: 0, tv_nsec: 200_000_000 };

/// Returns an error unless the user types yes.
pub fn ask(question: &str) -> Result<(), String> {
    if !io::stdin().is_terminal() {
        return Err("nothing has changed: standard input is no terminal, so nobody can answer; go on with --yes".into());
    }
    let mut answer = String::new();
    let asked = write!(io::stderr().lock(), "\n{question} Type yes to go on: ");
    let answered = asked.and_then(|()| await_input()).and_then(|()| io::stdin().read_line(&mut answer));
    if !answer.ends_with('\n') {
        let _ = writeln!(io::stderr().lock());
    }
    if answered.is_ok() && answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    Err("nothing has changed, because the answer was not yes".to_string())
}

/// A read would go on after Ctrl-C in a command that catches the signal.
fn await_input() -> io::Result<()> {
    while !interrupt::has_come() {
        match poll(&mut [PollFd::new(&io::stdin(), PollFlags::IN)], Some(&SIGNAL_CHECK)) {
            Ok(0) | Err(rustix::io::Errno::INTR) => {}
            ready => return ready.map(drop).map_err(Into::into),
        }
    }
    Err(io::ErrorKind::Interrupted.into())
}
