//! Supervises the user's command for `raftkv lock`, `watch` and `lease register`: starts it, passes signals on, and ends its helpers.
//!
//! A helper is a process that the command has started, and that has not left its process groups. `watchdog` ends the
//! command and its helpers if this process is killed or frozen.
//!
//! | state | event | action | next state |
//! |---|---|---|---|
//! | any | a signal to this process | passes it on (`signals`) | the same |
//! | running | [`STOP_WITHIN`] after a signal, in a watch | reports it; SIGKILL | running |
//! | running | the command of a watch ends without a signal | leaves the helpers alone | done |
//! | running | the command ends otherwise | | awaiting helpers |
//! | awaiting helpers | [`HELPERS_WITHIN`] has passed | reports it; SIGTERM | ending helpers |
//! | ending helpers | [`KILL_AFTER`] has passed | reports it; SIGKILL | done |
//! | awaiting or ending helpers | the last helper ends | | done |

pub(crate) mod process_groups;
pub(crate) mod series;
pub(crate) mod signals;
pub(crate) mod watchdog;

use std::io::{self, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_base::{Moment, time_text};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_current_process_group, waitid};
use signal_hook::consts::{SIGINT, SIGTTIN, SIGTTOU};
use watchdog::{Deadlines, Helpers, Supervision, Watchdog};

use super::user_command;
use crate::Exit;
use crate::input::interrupt::{self, Interrupt};
use crate::output::print_error;

/// How often this process passes the deadlines and its own signals on.
const RENEW_EVERY: Duration = Duration::from_millis(40);
/// The time for helpers to finish after the command, for example to write the rest of a log.
const HELPERS_WITHIN: Duration = Duration::from_secs(3);
/// The time for helpers on a system that does not show whether any exist.
const UNSEEN_HELPERS_WITHIN: Duration = Duration::from_millis(250);
/// The time between SIGTERM and SIGKILL, for helpers and for the command of a killed watch.
const KILL_AFTER: Duration = Duration::from_secs(1);
/// The time for the command of a stopped watch. With the time for helpers, it stays below the 10 s of `docker stop`.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// The reason for which a command runs.
pub enum Job<'a> {
    /// No process may outlive the lock. The function returns the current deadlines.
    Locked(&'a dyn Fn() -> Deadlines),
    /// The command is a service with a registered key. It has no deadlines, and may take any time to stop. The function
    /// decides whether an event ends the registration.
    Registered(&'a dyn Fn(JobEvent)),
    /// The command handles a change, and reads these bytes. It may leave a server running.
    Change(Bytes),
}

#[derive(Clone, Copy)]
pub enum JobEvent {
    /// The command is about to get this signal, or has got it from its terminal.
    Signal(Signal),
    CommandEnded,
}

/// The supervision of one command.
pub struct Supervisor<'a> {
    watchdog: Watchdog,
    interrupt: &'a Interrupt,
    /// This process has passed on a signal that asks the command to stop.
    has_asked_to_stop: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandState {
    Running,
    /// Another process may get the command's id.
    Ended,
}

pub struct CommandEnd {
    /// An error: the command has not run.
    pub status: Result<ExitStatus, Exit>,
    pub supervision: Supervision,
    /// The command had the terminal, so this process has missed the signal.
    was_ctrl_c: bool,
}

impl<'a> Supervisor<'a> {
    pub fn start(interrupt: &'a Interrupt) -> Result<Supervisor<'a>, Exit> {
        Ok(Supervisor {
            watchdog: Watchdog::start().map_err(|error| broken(&error))?,
            interrupt,
            has_asked_to_stop: false,
        })
    }

    pub fn run(mut self, command: &mut Command, job: &Job<'_>) -> CommandEnd {
        let status = self.run_command(command, job);
        self.finish(status, job)
    }

    fn finish(mut self, status: Result<ExitStatus, Exit>, job: &Job<'_>) -> CommandEnd {
        // A command with a lease may have got SIGHUP for a reload.
        let is_stopped = if job.has_lease() { self.has_asked_to_stop } else { self.interrupt.is_set() };
        // The key must not stay while the helpers finish.
        job.notify(JobEvent::CommandEnded);
        let is_interrupted = status.is_ok_and(|status| status.signal() == Some(SIGINT));
        let helpers = if job.has_lease() || is_stopped || is_interrupted { Helpers::Kill } else { Helpers::Leave };
        if status.is_ok() && helpers == Helpers::Kill {
            self.end_helpers(job);
        }
        let had_terminal = self.watchdog.has_terminal();
        let (supervision, has_seen_sigint) = self.watchdog.finish(helpers);
        reap_orphans();
        // Ctrl-C ends a watch even if its command catches the signal.
        let was_ctrl_c = had_terminal && !is_stopped && (is_interrupted || (has_seen_sigint && !job.has_lease()));
        CommandEnd { status, supervision, was_ctrl_c }
    }

    fn run_command(&mut self, command: &mut Command, job: &Job<'_>) -> Result<ExitStatus, Exit> {
        self.watchdog.renew(job.deadlines());
        signals::before_command();
        let input = match job {
            Job::Locked(_) if !self.watchdog.is_in_time() => return Err(Exit::LockLost),
            Job::Locked(_) | Job::Registered(_) => {
                self.watchdog.lend_terminal_if_wanted();
                Bytes::new()
            }
            Job::Change(input) => {
                command.stdin(Stdio::piped());
                input.clone()
            }
        };
        let child = user_command::start(command.process_group(self.watchdog.group().as_raw_pid()))?;
        self.watchdog.adopt(&child);
        if job.has_lease() {
            signals::catch_ignored();
        }
        let process = Pid::from_child(&child);
        let ended = await_in_thread(child, input).map_err(|error| broken(&error))?;
        let (mut stopped_at, mut is_killed, mut has_told) = (None, false, false);
        loop {
            if let Ok(status) = ended.recv_timeout(RENEW_EVERY) {
                return status.map_err(|error| broken(&error));
            }
            self.forward_signals(job, CommandState::Running);
            let is_stopping = self.interrupt.is_set() && !job.has_lease() && !is_killed;
            if is_stopping && stopped_at.get_or_insert_with(Instant::now).elapsed() >= STOP_WITHIN {
                is_killed = true;
                print_error(&format!(
                    "the command gets SIGKILL: it still runs {} after the signal",
                    time_text(STOP_WITHIN)
                ));
                self.watchdog.signal_group(Signal::KILL);
            }
            if !has_told && awaits_terminal(process) {
                has_told = !self.offer_terminal(job);
            }
        }
    }

    fn forward_signals(&mut self, job: &Job<'_>, state: CommandState) {
        self.watchdog.renew(job.deadlines());
        for signal in self.watchdog.terminal_signals() {
            job.notify(JobEvent::Signal(signal));
        }
        for signal in signals::take(self.interrupt) {
            self.has_asked_to_stop |= signals::asks_to_stop(signal);
            job.notify(JobEvent::Signal(signal));
            if signals::is_for_whole_group(signal, job) {
                self.watchdog.signal_group(signal);
            } else if state == CommandState::Running {
                self.watchdog.signal_command_alone(signal);
            }
        }
    }

    /// A watch keeps the terminal until a command asks for it. Returns whether the command goes on, and reports it otherwise.
    fn offer_terminal(&mut self, job: &Job<'_>) -> bool {
        if job.has_lease() {
            let held = if matches!(job, Job::Registered(_)) { "key" } else { "lease" };
            print_error(&format!(
                "the command waits for the terminal, and keeps the {held}; it gets the terminal only in the foreground, and not in a \
                 pipeline; SIGINT or Ctrl-C ends it",
            ));
            return false;
        }
        self.watchdog.lend_terminal();
        if self.watchdog.has_terminal() {
            self.watchdog.signal_group(Signal::CONT);
        } else {
            print_error(
                "the command waits for the terminal; it gets the terminal only in the foreground; SIGINT ends it",
            );
        }
        self.watchdog.has_terminal()
    }

    /// Leaves only SIGKILL to the caller.
    fn end_helpers(&mut self, job: &Job<'_>) {
        let Some(helpers) = self.await_helpers(job, HELPERS_WITHIN) else { return };
        print_error(&format!(
            "the command has left processes, which get SIGTERM after {}: {helpers}; end the command with wait, or start a \
             daemon with setsid",
            time_text(HELPERS_WITHIN)
        ));
        self.watchdog.signal_group(Signal::TERM);
        if let Some(helpers) = self.await_helpers(job, KILL_AFTER) {
            print_error(&format!("processes of the command have ignored SIGTERM, and get SIGKILL: {helpers}"));
        }
    }

    /// Returns the names of the helpers that still run after the time `within`.
    fn await_helpers(&mut self, job: &Job<'_>, within: Duration) -> Option<String> {
        let began = Instant::now();
        loop {
            match self.watchdog.helpers() {
                Some(helpers) if helpers.is_empty() => return None,
                Some(helpers) if began.elapsed() >= within => return Some(listed(&helpers)),
                None if began.elapsed() >= UNSEEN_HELPERS_WITHIN => return None,
                _ => {}
            }
            std::thread::sleep(began.elapsed().min(RENEW_EVERY));
            self.forward_signals(job, CommandState::Ended);
        }
    }
}

impl Job<'_> {
    fn has_lease(&self) -> bool {
        matches!(self, Job::Locked(_) | Job::Registered(_))
    }

    /// Only a registration can end early. A lock stays held until the end.
    fn notify(&self, event: JobEvent) {
        if let Job::Registered(on_event) = self {
            on_event(event);
        }
    }

    fn deadlines(&self) -> Deadlines {
        match self {
            Job::Locked(deadlines) => deadlines(),
            // These times never come. The watchdog uses their distance if this process is killed.
            Job::Registered(_) | Job::Change(_) => {
                Deadlines { term_at: Moment(u64::MAX) - KILL_AFTER, kill_at: Moment(u64::MAX) }
            }
        }
    }
}

impl CommandEnd {
    /// The terminal has told only the command's group about Ctrl-C. This process and a script around it must end too.
    pub fn reraise_ctrl_c(&self) {
        if self.was_ctrl_c {
            let _ = kill_current_process_group(Signal::INT);
            interrupt::end_by(SIGINT);
        }
    }
}

fn listed(helpers: &[String]) -> String {
    const NAMES_MAX: usize = 5;
    let names = raftkv_wire::sentence(&helpers[..helpers.len().min(NAMES_MAX)].join(", "));
    if helpers.len() > NAMES_MAX { format!("{names} and {} more", helpers.len() - NAMES_MAX) } else { names }
}

fn broken(error: &io::Error) -> Exit {
    print_error(&format!("the command can't be supervised: {error}"));
    Exit::Refused
}

/// Process 1 inherits each process whose parent has ended. Such processes would pile up as zombies.
fn reap_orphans() {
    while getpid().is_init() && matches!(rustix::process::wait(WaitOptions::NOHANG), Ok(Some(_))) {}
}

/// Waits for the end of the command. Process 1 reaps all other processes meanwhile, because a server may run for months.
fn await_command(mut child: Child) -> io::Result<ExitStatus> {
    if !getpid().is_init() {
        return child.wait();
    }
    loop {
        if let Some((process, status)) = rustix::io::retry_on_intr(|| rustix::process::wait(WaitOptions::empty()))?
            && process == Pid::from_child(&child)
        {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
    }
}

fn awaits_terminal(process: Pid) -> bool {
    let state = waitid(WaitId::Pid(process), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT);
    matches!(state.ok().flatten().and_then(|state| state.stopping_signal()), Some(SIGTTIN | SIGTTOU))
}

fn await_in_thread(mut child: Child, input: Bytes) -> io::Result<mpsc::Receiver<io::Result<ExitStatus>>> {
    if let Some(mut pipe) = child.stdin.take() {
        // The write may block after the command's end, if a server has inherited the pipe. The command need not read its input.
        std::thread::Builder::new().name("input".into()).spawn(move || pipe.write_all(&input))?;
    }
    let (sender, ended) = mpsc::channel();
    std::thread::Builder::new().name("command".into()).spawn(move || sender.send(await_command(child)))?;
    Ok(ended)
}
