//! `raftkv lock` and `raftkv elect`: run a command while this process holds a lock. `supervision` ends the command in time.
//!
//! An election is a lock whose holder leads. The two commands differ only in the prefix of their keys, and in their messages.

use std::ffi::OsString;
use std::fmt;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use clap::Args;
use raftkv_base::limits::TTL_MAX;
use raftkv_base::time_text;
use raftkv_client::{Candidate, Error, HeldLease, Lock, LockQueue};

use super::lock_holder::{self, HolderArgs};
use super::retries::Retries;
use super::supervision::watchdog::{Deadlines, Supervision};
use super::supervision::{CommandEnd, Job, Supervisor};
use super::{HELD_TTL_MIN, user_command};
use crate::Exit;
use crate::arguments::client::{TransferArgs, time_within};
use crate::input::interrupt::Interrupt;
use crate::keys::single::bytes;
use crate::output::print_error;
use crate::output::values::Values;

/// The command gets SIGTERM this fraction of the time to live before SIGKILL, and SIGKILL half of that before the lease ends.
const GRACES_PER_TTL: u32 = 10;
const GRACE_MAX: Duration = Duration::from_secs(30);

/// Waits for a lock, runs a command while it holds the lock, and releases it
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv lock migration -- ./migrate.sh
  raftkv lock --wait 0s nightly -- make report      exits with status 6 if another process has the lock
  raftkv lock disk -- sh -c 'echo $RAFTKV_FENCING'  each holder gets a higher number than all before it
  raftkv lock migration --holder                    prints who has the lock

These locks are separate from the elections of raftkv elect, and from the locks of etcdctl and etcd's other clients.
If the lock can't be kept, the command gets SIGTERM and then SIGKILL before another process can have the lock.
If the command leaves processes behind, they may run for 3s more under the lock. Then they get SIGTERM and SIGKILL.
Exit status: the command's own status, or 6 lock not acquired in time, 7 lock lost, 126 command not executable, 127 \
command not found.")]
pub struct LockArgs {
    #[command(flatten)]
    candidate: CandidateArgs,
}

/// Waits until this process leads an election, and runs a command while it leads
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv elect scheduler --value 10.0.0.7:80 -- ./scheduler
  raftkv elect scheduler --holder                   prints 10.0.0.7:80 while that command runs
  raftkv elect scheduler --holder --watch           prints a further line for each new leader

The holder of an election is its leader. If the leadership can't be kept, the command gets SIGTERM and then SIGKILL before \
another process can lead.
Programs that call Client::elect in Rust take part in the same elections. The locks of raftkv lock, and the elections \
of etcd's clients, are separate.
Exit status: the command's own status, or 6 not elected in time, 7 leadership lost, 126 command not executable, 127 \
command not found.")]
pub struct ElectArgs {
    #[command(flatten)]
    candidate: CandidateArgs,
}

#[derive(Args, Debug)]
struct CandidateArgs {
    #[command(flatten)]
    server: TransferArgs,
    /// The TTL of the lease, at least 1s. If this process dies, the next one takes over after the TTL. The command keeps
    /// running during an outage of up to half the TTL
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time_within(HELD_TTL_MIN..=TTL_MAX))]
    #[arg(allow_hyphen_values = true)]
    ttl: Duration,
    /// Give up if another process is still the holder after this time [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = time_within(Duration::ZERO..=TTL_MAX), allow_hyphen_values = true)]
    wait: Option<Duration>,
    /// Publish this value, such as an address, for --holder [default: the ids of this process and its host]
    #[arg(long, allow_negative_numbers = true)]
    value: Option<OsString>,
    #[command(flatten)]
    show: HolderArgs,
    /// The name for which the processes compete: any bytes, at most 1 KiB
    name: OsString,
    /// A program and its arguments
    #[arg(last = true, required_unless_present = "holder")]
    command: Vec<OsString>,
}

/// What the holder has, as the messages name it.
#[derive(Clone, Copy, Debug)]
enum Claim {
    Lock,
    Leadership,
}

impl fmt::Display for Claim {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Claim::Lock => "lock",
            Claim::Leadership => "leadership",
        })
    }
}

pub fn lock(LockArgs { candidate }: &LockArgs) -> ExitCode {
    run(candidate, Claim::Lock, LockQueue::for_lock(candidate.name.as_bytes()))
}

pub fn elect(ElectArgs { candidate }: &ElectArgs) -> ExitCode {
    run(candidate, Claim::Leadership, LockQueue::for_election(candidate.name.as_bytes()))
}

/// `queue` is an error if the name is invalid.
fn run(args: &CandidateArgs, claim: Claim, queue: Result<LockQueue, Error>) -> ExitCode {
    if args.show.holder {
        return lock_holder::run(&mut args.server.client(&Interrupt::default()), queue, &args.show).into();
    }
    let queue = queue.map_err(|error| user_command::not_run(&error));
    queue.and_then(|queue| lock_and_run(args, claim, &queue)).map_or_else(ExitCode::from, user_command::exit_code)
}

fn lock_and_run(args: &CandidateArgs, claim: Claim, queue: &LockQueue) -> Result<ExitStatus, Exit> {
    let interrupt = Interrupt::watch_with_sigquit()?;
    let supervisor = Supervisor::start(&interrupt)?;
    let mut lock = acquire(args, claim, queue, &interrupt).inspect_err(|_| interrupt.reraise())?;
    interrupt.survive_all();
    let ended = run_command(args, &lock, supervisor);
    let loss = match ended.supervision {
        Supervision::InTime => None,
        Supervision::WatchdogKilled => Some("somebody has killed the process that supervises the command".to_string()),
        Supervision::Overdue if lock.lease().is_broken() => {
            Some("somebody has ended its lease or deleted its key".to_string())
        }
        Supervision::Overdue => Some(why_overdue(lock.lease(), args.ttl)),
    };
    if let Some(why) = &loss {
        print_error(&format!(
            "the {claim} is lost, and the command {}: {why}",
            if ended.status.is_ok() { "was ended" } else { "has not run" }
        ));
    }
    let is_lost = loss.is_some() || is_broken_at_end(&mut lock, claim);
    if let Err(error) = lock.unlock() {
        print_error(&format!("the {claim} becomes free only when its lease expires: {}", error.why()));
    }
    ended.reraise_ctrl_c();
    if is_lost { Err(Exit::LockLost) } else { ended.status }
}

fn why_overdue(lease: &HeldLease, ttl: Duration) -> String {
    let overdue = format!("the lease of {} got no keep-alive in time", time_text(ttl));
    let advice = "a longer --ttl survives longer outages";
    match lease.keep_alive_failure() {
        Some(error) if error.is_denial() => format!("{overdue}: {}", error.message()),
        Some(error) => format!("{overdue}: {}; {advice}", error.message()),
        None => format!("{overdue}; {advice}"),
    }
}

/// Somebody may have broken the lock since the last keep-alive. Reports that.
fn is_broken_at_end(lock: &mut Lock, claim: Claim) -> bool {
    let checked = lock.check_broken();
    match &checked {
        Ok(true) => {
            print_error(&format!("the {claim} was lost before the command had finished: its lease or its key is gone"))
        }
        Ok(false) => {}
        Err(error) => print_error(&format!(
            "the command has run, and the {claim} has not expired; only the check whether somebody has broken it has failed: {}",
            error.why()
        )),
    }
    checked == Ok(true)
}

fn acquire(args: &CandidateArgs, claim: Claim, queue: &LockQueue, interrupt: &Interrupt) -> Result<Lock, Exit> {
    let own = format!("process {} on {}", std::process::id(), rustix::system::uname().nodename().to_string_lossy());
    let value = bytes(args.value.clone().unwrap_or(own.into()));
    let (wait, began) = (args.wait.unwrap_or(Duration::MAX), Instant::now());
    let client = &mut args.server.client(interrupt);
    let mut holder = None;
    let mut retries = Retries::default();
    let acquired = loop {
        let mut on_held = |candidate: &Candidate| {
            let held = describe_holder(candidate, claim);
            if holder.is_none() && !wait.is_zero() && io::stderr().is_terminal() {
                print_error(&format!("waiting: {held}"));
            }
            holder = Some(held);
            retries = Retries::default();
        };
        let time_left = wait.saturating_sub(began.elapsed());
        match queue.acquire_within(client, &value, args.ttl, time_left, &mut on_held) {
            // The client has already waited for the end of an outage, for as long as `--timeout-ms` allows.
            Err(error) if error.is_login_refusal() && holder.is_some() && !interrupt.is_set() => {
                if let Err(error) = retries.pause_after(error, "the command joins the queue again") {
                    break Err(error);
                }
            }
            acquired => break acquired,
        }
    };
    match acquired {
        _ if interrupt.is_set() => Err(Exit::Refused),
        Ok(Some(lock)) => Ok(lock),
        Ok(None) => {
            print_error(&format!("the command has not run: {}", holder.unwrap_or_default()));
            Err(Exit::Unmet)
        }
        Err(error) => Err(user_command::not_run(&error)),
    }
}

fn describe_holder(Candidate { value, lease, .. }: &Candidate, claim: Claim) -> String {
    if value.is_empty() {
        return format!("a program has the {claim}, with lease {lease}");
    }
    match Values::in_messages() {
        Values::Shown => format!("{} has the {claim}, with lease {lease}", String::from_utf8_lossy(value)),
        Values::Hidden => format!("a program has the {claim}, with lease {lease}; --holder names it"),
    }
}

fn run_command(args: &CandidateArgs, lock: &Lock, supervisor: Supervisor<'_>) -> CommandEnd {
    let grace = (args.ttl / GRACES_PER_TTL).min(GRACE_MAX);
    let deadlines = || {
        // The clock comes first, so a stall between the two readings only shortens the time.
        let kill_at = raftkv_clock::now() + lock.lease().time_left() - grace / 2;
        Deadlines { term_at: kill_at - grace, kill_at }
    };
    let mut command = user_command::from_words(&args.command);
    command.env("RAFTKV_FENCING", lock.fencing().to_string()).env("RAFTKV_LEASE", lock.lease().id().to_string());
    args.server.pass_to(&mut command);
    supervisor.run(&mut command, &Job::Locked(&deadlines))
}
