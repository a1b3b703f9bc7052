//! A second process that ends the user's command in time, even if its parent, `raftkv lock` or `watch`, is frozen or killed.
//!
//! The watchdog leads the command's process group. So the group's id stays reserved until the parent has reaped the
//! watchdog. Programs such as `timeout` move to a group of their own, so the signals also go to the groups of all descendants.
//!
//! ```text
//! to the watchdog    | time for SIGTERM | time for SIGKILL | id of the command, or 0 |     u64 each
//! from the watchdog  | its id in /proc, or 0: i32 | `!` if a deadline has passed | `c` for each SIGINT | `q` for each SIGQUIT |
//! ```
//!
//! | watchdog | event | action | next state |
//! |---|---|---|---|
//! | watching | new deadlines | | watching |
//! | watching | the time for SIGTERM, or the end of its input | SIGTERM to the command | ending |
//! | ending | earlier deadlines | | ending |
//! | any | the time for SIGKILL | returns the terminal; SIGKILL to the command and to itself | |
//! | any | the command may leave its helpers | returns the terminal, and ends | |

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use raftkv_base::Moment;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, getppid, kill_process, kill_process_group, waitid};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2};

use super::process_groups::{group_of, members, shown_id, with_descendants};
use crate::Exit;

/// The only argument of the watchdog's process.
pub const ARGUMENT: &str = "--lock-watchdog";
const TERMINAL: &str = "/dev/tty";
const SAID_OVERDUE: u8 = b'!';
const SAID_SIGINT: u8 = b'c';
const SAID_SIGQUIT: u8 = b'q';
/// A wait does not count suspended time, so the watchdog reads the clock this often.
const WAIT_SLICE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    pub term_at: Moment,
    pub kill_at: Moment,
}

const NEVER: Deadlines = Deadlines { term_at: Moment(u64::MAX), kill_at: Moment(u64::MAX) };
/// The command has ended by itself.
const FINISHED: Deadlines = Deadlines { kill_at: Moment::ZERO, ..NEVER };
/// The same, and the command's helpers may run on.
const RELEASED: Deadlines = Deadlines { term_at: Moment(u64::MAX - 1), ..FINISHED };

/// The state that both processes keep.
struct Supervised {
    group: Pid,
    command: Option<Pid>,
    /// The other groups at the last signal. That signal may have ended the parents through which they were found.
    descendants: Vec<Pid>,
    deadlines: Deadlines,
}

impl Supervised {
    fn new(group: Pid) -> Supervised {
        Supervised { group, command: None, descendants: Vec::new(), deadlines: NEVER }
    }

    /// The watchdog's group comes last, because SIGKILL ends the watchdog.
    fn signal(&mut self, signal: Signal) {
        self.signal_other_groups(signal);
        let _ = kill_process_group(self.group, signal);
    }

    fn find_groups(&mut self) {
        self.descendants = with_descendants(self.descendants.iter().copied().chain(self.command).chain([self.group]));
    }

    fn signal_other_groups(&mut self, signal: Signal) {
        self.find_groups();
        self.descendants.retain(|group| *group != self.group && Some(*group) != self.command);
        for group in self.descendants.iter().chain(&self.command) {
            // Most commands have no group of their own.
            let _ = kill_process_group(*group, signal);
        }
    }
}

/// The signals of the terminal's keys, which reach only the watchdog's group.
#[derive(Default)]
struct PressedKeys {
    stop: Arc<AtomicBool>,
    interrupt: Arc<AtomicBool>,
    quit: Arc<AtomicBool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Supervision {
    InTime,
    Overdue,
    WatchdogKilled,
}

/// The treatment of the processes that the command has left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Helpers {
    Kill,
    Leave,
}

/// The watchdog, as its parent sees it.
pub struct Watchdog {
    process: Child,
    /// The watchdog's id in `/proc`. `None`: the system has no `/proc`.
    shown_id: Option<i32>,
    supervised: Supervised,
    is_overdue: bool,
    is_gone: bool,
    has_terminal: bool,
    /// The watchdog's reports that this process has read.
    said: Vec<u8>,
}

impl Watchdog {
    pub fn start() -> io::Result<Watchdog> {
        let mut command = Command::new(own_program()?);
        command.arg(ARGUMENT).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let mut id = [0; size_of::<i32>()];
        process.stdout.as_mut().expect("it is piped").read_exact(&mut id)?;
        let shown_id = Some(i32::from_ne_bytes(id)).filter(|id| *id != 0);
        // A frozen watchdog must not block this process.
        rustix::io::ioctl_fionbio(process.stdin.as_ref().expect("it is piped"), true)?;
        let supervised = Supervised::new(Pid::from_child(&process));
        Ok(Watchdog {
            process,
            shown_id,
            supervised,
            is_overdue: false,
            is_gone: false,
            has_terminal: false,
            said: Vec::new(),
        })
    }

    /// The process group in which the command must start.
    pub fn group(&self) -> Pid {
        self.supervised.group
    }

    pub fn adopt(&mut self, command: &Child) {
        self.supervised.command = Some(Pid::from_child(command));
        // This process may have been frozen just before the start.
        self.is_overdue |= raftkv_clock::now() >= self.supervised.deadlines.term_at;
        self.renew(self.supervised.deadlines);
    }

    /// The command has ended, and another process may get its id.
    pub fn forget_command(&mut self) {
        self.supervised.command = None;
        self.supervised.descendants.clear();
        self.renew(self.supervised.deadlines);
    }

    /// Whether the watchdog still runs, and has nothing to undo at its end.
    pub fn may_serve_again(&self) -> bool {
        // The zombie keeps the id of the group reserved until `finish`.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        self.is_in_time() && !self.has_terminal && matches!(waitid(WaitId::Pid(self.group()), options), Ok(None))
    }

    /// Lets the command read the terminal. In a pipeline, the terminal stays with the other programs, such as a pager.
    pub fn lend_terminal_if_wanted(&mut self) {
        // A script gives `/dev/null` to its jobs in the background. A command that reads a file may still ask for a password.
        let may_prompt = io::stdin().is_terminal() || has_type(io::stdin(), FileType::RegularFile);
        if may_prompt && !has_type(io::stdout(), FileType::Fifo) {
            self.lend_terminal();
        }
    }

    /// Has no effect unless this process runs in the foreground.
    pub fn lend_terminal(&mut self) {
        if let Ok(terminal) = File::open(TERMINAL)
            && tcgetpgrp(&terminal).is_ok_and(|group| Some(group) == group_of(getpid()))
        {
            // After a failure, the command runs like a job in the background.
            self.has_terminal = tcsetpgrp(&terminal, self.group()).is_ok();
        }
    }

    pub fn has_terminal(&self) -> bool {
        self.has_terminal
    }

    /// Passes the deadlines on. After the time for SIGKILL, the next call sends it too: the watchdog may be frozen or killed.
    pub fn renew(&mut self, deadlines: Deadlines) {
        if self.is_overdue
            && raftkv_clock::now() >= deadlines.kill_at.max(self.supervised.deadlines.kill_at) + WAIT_SLICE / 2
        {
            self.supervised.signal(Signal::KILL);
        }
        let grace = deadlines.kill_at.since(deadlines.term_at);
        if !self.is_overdue && raftkv_clock::now() + grace >= deadlines.term_at {
            // Find the command's process groups now. SIGTERM may end the parents through which they are found.
            self.supervised.find_groups();
        }
        self.is_overdue |= raftkv_clock::now() >= deadlines.term_at;
        if self.send(deadlines).is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            self.is_gone = true;
            self.supervised.signal(Signal::KILL);
        }
    }

    /// Whether each call of [`Watchdog::renew`] came before the time for SIGTERM, and reached the watchdog.
    pub fn is_in_time(&self) -> bool {
        !self.is_overdue && !self.is_gone
    }

    /// The signals that Ctrl-C and Ctrl-\ have sent to the command's group so far. This process gets neither.
    pub fn terminal_signals(&mut self) -> impl Iterator<Item = Signal> {
        let output = self.process.stdout.as_mut().expect("it is piped");
        if self.has_terminal
            && let Ok(waiting_bytes @ 1..) = rustix::io::ioctl_fionread(&*output)
        {
            let _ = output.take(waiting_bytes).read_to_end(&mut self.said);
        }
        let reports = [(SAID_SIGINT, Signal::INT), (SAID_SIGQUIT, Signal::QUIT)];
        reports.into_iter().filter_map(|(report, signal)| self.said.contains(&report).then_some(signal))
    }

    /// A stopped command is continued, so that it can handle the signal. A new size of the terminal is no reason for that.
    pub fn signal_command_alone(&self, signal: Signal) {
        let Some(command) = self.supervised.command else { return };
        let _ = kill_process(command, signal);
        if signal != Signal::WINCH {
            let _ = kill_process(command, Signal::CONT);
        }
    }

    /// Sends the signal to the command and to its helpers.
    pub fn signal_group(&mut self, signal: Signal) {
        match signal {
            // The watchdog passes it to the other groups, as for Ctrl-C.
            Signal::INT => _ = kill_process_group(self.group(), signal),
            _ => self.supervised.signal(signal),
        }
        self.supervised.signal(Signal::CONT);
    }

    /// The names of the command's processes. `None`: the system does not show them.
    pub fn helpers(&mut self) -> Option<Vec<String>> {
        let leader = self.shown_id?;
        self.supervised.find_groups();
        members(leader, &self.supervised.descendants)
    }

    /// Ends the watchdog. Also returns whether the command's group has got SIGINT.
    pub fn finish(mut self, helpers: Helpers) -> (Supervision, bool) {
        let _ = self.send(if helpers == Helpers::Kill { FINISHED } else { RELEASED });
        drop(self.process.stdin.take());
        let _ = kill_process_group(self.group(), Signal::CONT);
        let mut said = std::mem::take(&mut self.said);
        // The output ends with the watchdog, which has returned the terminal by then.
        let _ = self.process.stdout.take().expect("it is piped").read_to_end(&mut said);
        if helpers == Helpers::Kill {
            self.supervised.signal(Signal::KILL);
        }
        let _ = self.process.wait();
        let supervision = if self.is_overdue || said.contains(&SAID_OVERDUE) {
            Supervision::Overdue
        } else if self.is_gone {
            Supervision::WatchdogKilled
        } else {
            Supervision::InTime
        };
        (supervision, said.contains(&SAID_SIGINT))
    }

    fn send(&mut self, deadlines: Deadlines) -> io::Result<()> {
        self.supervised.deadlines = deadlines;
        let command = Pid::as_raw(self.supervised.command).unsigned_abs().into();
        let message = [deadlines.term_at.0, deadlines.kill_at.0, command].map(u64::to_ne_bytes);
        // A pipe takes such a short message whole or not at all. Without it, the watchdog keeps its earlier deadlines.
        self.process.stdin.as_mut().expect("it is piped").write_all(message.as_flattened())
    }
}

/// An upgrade may have replaced or removed the file of this program since a watch began.
fn own_program() -> io::Result<PathBuf> {
    let (named, running) = (std::env::current_exe()?, Path::new("/proc/self/exe"));
    Ok(if !named.exists() && running.exists() { running.into() } else { named })
}

fn has_type(file: impl AsFd, wanted: FileType) -> bool {
    fstat(file).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == wanted)
}

/// The watchdog's process. It returns only if raftkv has not started it, or if the helpers may run on.
pub fn run() -> Exit {
    let (parent_group, keys) = (getppid().and_then(group_of), PressedKeys::default());
    if group_of(getpid()).is_some_and(|group| group != getpid()) || survive_signals(&keys).is_err() {
        return Exit::Usage;
    }
    report(&shown_id().unwrap_or(0).to_ne_bytes());
    let mut supervised = Supervised::new(getpid());
    watch(&mut supervised, &keys);
    if let (Ok(terminal), Some(parent_group)) = (File::open(TERMINAL), parent_group)
        && tcgetpgrp(&terminal) == Ok(supervised.group)
    {
        let _ = tcsetpgrp(&terminal, parent_group);
    }
    if supervised.deadlines == RELEASED {
        return Exit::Done;
    }
    supervised.signal(Signal::KILL);
    Exit::Refused
}

/// The watchdog gets each signal for the command's group.
fn survive_signals(keys: &PressedKeys) -> io::Result<()> {
    for signal in [SIGHUP, SIGTERM, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2] {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    signal_hook::flag::register(SIGINT, keys.interrupt.clone())?;
    signal_hook::flag::register(SIGQUIT, keys.quit.clone())?;
    signal_hook::flag::register(SIGTSTP, keys.stop.clone()).map(drop)
}

fn report(bytes: &[u8]) {
    // After the end of the parent, nobody reads this.
    let _ = rustix::io::write(io::stdout(), bytes);
}

/// Returns at the time for SIGKILL.
fn watch(supervised: &mut Supervised, keys: &PressedKeys) {
    let (mut has_parent, mut is_ending) = (true, false);
    while raftkv_clock::now() < supervised.deadlines.kill_at {
        let Deadlines { term_at, kill_at } = supervised.deadlines;
        let wait = if is_ending { kill_at } else { term_at }.since(raftkv_clock::now()).min(WAIT_SLICE);
        if !has_parent {
            std::thread::sleep(wait);
        } else if receive(supervised, wait).is_none() {
            has_parent = false;
            if ![FINISHED, RELEASED].contains(&supervised.deadlines) {
                // The last deadlines may have come together with the end of the input.
                let Deadlines { term_at, kill_at } = supervised.deadlines;
                supervised.deadlines = Deadlines {
                    term_at: Moment::ZERO,
                    kill_at: kill_at.min(raftkv_clock::now() + kill_at.since(term_at)),
                };
            }
        }
        if is_ending {
            supervised.deadlines.kill_at = supervised.deadlines.kill_at.min(kill_at);
        } else if raftkv_clock::now() >= supervised.deadlines.term_at {
            is_ending = true;
            report(&[SAID_OVERDUE]);
            supervised.signal(Signal::TERM);
            supervised.signal(Signal::CONT);
        }
        if keys.interrupt.swap(false, Ordering::Relaxed) {
            report(&[SAID_SIGINT]);
            supervised.signal_other_groups(Signal::INT);
        }
        if keys.quit.swap(false, Ordering::Relaxed) {
            report(&[SAID_SIGQUIT]);
        }
        // After Ctrl-Z, the command would keep the lock and the terminal, and no shell could resume it.
        if keys.stop.swap(false, Ordering::Relaxed) {
            supervised.signal(Signal::CONT);
        }
    }
}

/// Waits for `wait` at most, and takes all messages that have come. `None`: the input has ended.
fn receive(supervised: &mut Supervised, wait: Duration) -> Option<()> {
    let (input, mut wait) = (io::stdin(), Timespec::try_from(wait).expect("the wait is short"));
    while poll(&mut [PollFd::new(&input, PollFlags::IN)], Some(&std::mem::take(&mut wait))) == Ok(1) {
        let mut message = [[0; 8]; 3];
        rustix::io::read(&input, message.as_flattened_mut()).ok().filter(|bytes| *bytes == size_of_val(&message))?;
        let [term_at, kill_at, command] = message.map(u64::from_ne_bytes);
        supervised.deadlines = Deadlines { term_at: Moment(term_at), kill_at: Moment(kill_at) };
        supervised.command = i32::try_from(command).ok().and_then(Pid::from_raw);
    }
    Some(())
}
