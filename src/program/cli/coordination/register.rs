//! `raftkv lease register`: keeps a key present while a command runs. A thread checks the key and its lease.
//!
//! | finding | action |
//! |---|---|
//! | the lease is lost | asks for a new lease, and moves the key to it |
//! | the key is absent | writes it again |
//! | another client has written the key | leaves it to that successor, until it is absent |
//!
//! No error ends the command. The thread reports the error, and checks again.
//!
//! The thread revokes its lease when the command ends, or gets a signal of `--unregister-on`. That spares a successor's key,
//! because each put detaches a key from its old lease.

use std::ffi::OsString;
use std::process::{ExitCode, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use raftkv_api::{Action, Comparison, Condition, ErrorCode, Expected, Lifetime, Transaction};
use raftkv_base::Revision;
use raftkv_base::limits::TTL_MAX;
use raftkv_client::{Client, ClientSettings, Error, ErrorPolicy, HeldLease};
use rustix::process::Signal;
use signal_hook::low_level::signal_name;

use super::supervision::{Job, JobEvent, Supervisor, signals};
use super::{HELD_TTL_MIN, user_command};
use crate::Exit;
use crate::arguments::client::{TransferArgs, time_within};
use crate::input::interrupt::Interrupt;
use crate::keys::single::bytes;
use crate::output::print_error;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A server that stops refuses new clients, so its key should go first. An outage delays the signal by at most this time.
const UNREGISTER_WITHIN: Duration = Duration::from_secs(1);

/// Keeps a key present while a command runs, for service discovery
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  raftkv lease register services/web/1 10.0.0.7:80 -- ./web-server

The command keeps running during an outage. If the lease is lost or the key is deleted, the key is written again.
A later registration of the same key replaces this one. Signals go on to the command. The key is deleted at the first \
signal that --unregister-on names, or when the command ends, unless another client has written it.
Exit status: the command's own status, or 1 refused, 3 unreachable, 126 command not executable, 127 command not found.")]
pub struct RegisterArgs {
    #[command(flatten)]
    server: TransferArgs,
    /// The lease's TTL, at least 1s. If this process dies, the key disappears after the TTL
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time_within(HELD_TTL_MIN..=TTL_MAX))]
    #[arg(allow_hyphen_values = true)]
    ttl: Duration,
    /// The signals that end the registration: any of TERM, INT, QUIT, HUP, USR1, USR2 and WINCH. For a Java server, use TERM,INT,
    /// because SIGQUIT only makes it print its threads
    #[arg(long, value_name = "SIGNAL,...", default_value = "TERM,INT,QUIT")]
    #[arg(value_delimiter = ',', value_parser = signals::parse)]
    unregister_on: Vec<Signal>,
    /// The key: any bytes, at most 4 KiB
    key: OsString,
    /// Its value, such as the address of the service
    #[arg(allow_negative_numbers = true)]
    value: OsString,
    /// A program and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub fn run(args: &RegisterArgs) -> ExitCode {
    register_and_run(args).map_or_else(ExitCode::from, user_command::exit_code)
}

fn register_and_run(args: &RegisterArgs) -> Result<ExitStatus, Exit> {
    let interrupt = Interrupt::watch_with_sigquit()?;
    let supervisor = Supervisor::start(&interrupt)?;
    let mut client = args.server.client(&interrupt);
    let begun = Registration::begin(&mut client, args);
    if interrupt.is_set() {
        drop(begun);
        interrupt.reraise();
        return Err(Exit::Refused);
    }
    let registration = begun.map_err(|error| user_command::not_run(&error))?;
    interrupt.survive_all();
    // The checks need an interrupt of their own. A service may go on after a signal, for example after SIGHUP.
    let has_ended = Arc::<AtomicBool>::default();
    let timeout = args.ttl.min(client.settings().timeout);
    client =
        client.sibling(ClientSettings { timeout, interrupt: Some(has_ended.clone()), ..client.settings().clone() });
    let mut command = user_command::from_words(&args.command);
    args.server.pass_to(&mut command);
    let (on_unregistered, unregistered) = mpsc::channel::<()>();
    let ended = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("register".into());
        let checks = thread.spawn_scoped(scope, || {
            registration.maintain(&mut client, &has_ended);
            drop(on_unregistered);
        });
        let checks = checks.map_err(|error| {
            print_error(&format!("the command has not run, because a thread can't start: {error}"));
            Exit::Refused
        })?;
        let unregister = || {
            if !has_ended.swap(true, Ordering::SeqCst) {
                checks.thread().unpark();
                let _ = unregistered.recv_timeout(UNREGISTER_WITHIN);
            }
        };
        let on_event = |event| match event {
            JobEvent::CommandEnded => unregister(),
            JobEvent::Signal(signal) if args.unregister_on.contains(&signal) && !has_ended.load(Ordering::SeqCst) => {
                unregister();
                report_end(signal);
            }
            JobEvent::Signal(_) => {}
        };
        Ok::<_, Exit>(supervisor.run(&mut command, &Job::Registered(&on_event)))
    })?;
    ended.reraise_ctrl_c();
    ended.status
}

/// The server may survive the signal, and would then run on without clients.
fn report_end(signal: Signal) {
    let name = signal_name(signal.as_raw()).expect("each forwarded signal has a name");
    print_error(&format!(
        "the registration has ended because of {name}; --unregister-on names the signals that end it"
    ));
}

/// The result of one check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyStatus {
    Own,
    WrittenAgain,
    Replaced,
}

impl KeyStatus {
    /// The report after a change to this status.
    fn report(self) -> &'static str {
        match self {
            KeyStatus::Own | KeyStatus::WrittenAgain => "warning: the key is registered again",
            KeyStatus::Replaced => {
                "warning: another client has written the key; this process registers again when the key is gone"
            }
        }
    }
}

struct Registration {
    key: Bytes,
    value: Bytes,
    ttl: Duration,
    lease: HeldLease,
    /// The cluster may still have a lease that this process counts as lost. Its drop revokes it, so the key must move first.
    lost_lease: Option<HeldLease>,
    /// The revision of this process's last acknowledged put.
    put_revision: Revision,
}

impl Registration {
    /// Replaces an existing key, because a crashed predecessor leaves its key for one TTL.
    fn begin(client: &mut Client, args: &RegisterArgs) -> Result<Registration, Error> {
        let key = bytes(args.key.clone());
        let value = bytes(args.value.clone());
        let lease = client.hold_lease(args.ttl)?;
        let put_revision = client.put_expiring(key.clone(), value.clone(), Lifetime::Lease(lease.id()))?;
        Ok(Registration { key, value, ttl: args.ttl, lease, lost_lease: None, put_revision })
    }

    /// Checks the key until the registration `has_ended`, and then revokes the lease.
    fn maintain(mut self, client: &mut Client, has_ended: &AtomicBool) {
        let mut policy = ErrorPolicy::default();
        let mut last = KeyStatus::Own;
        while !has_ended.load(Ordering::SeqCst) {
            let pause = match self.check(client) {
                Ok(status) => {
                    if policy.on_success() || status != last {
                        print_error(status.report());
                    }
                    self.lost_lease = None;
                    // The next check finds a rewritten key in place, which needs no further report.
                    last = if status == KeyStatus::WrittenAgain { KeyStatus::Own } else { status };
                    CHECK_INTERVAL
                }
                Err(_) if has_ended.load(Ordering::SeqCst) => break,
                Err(error) => {
                    let reaction = policy.on_failure(&error, Instant::now());
                    if reaction.should_report {
                        print_error(&format!(
                            "warning: the key may be absent, and the command runs on: {}",
                            error.why()
                        ));
                    }
                    reaction.pause.max(CHECK_INTERVAL)
                }
            };
            std::thread::park_timeout(pause);
        }
        if let Err(error) = self.lease.end() {
            print_error(&format!("the key disappears only when its lease expires: {}", error.why()));
        }
    }

    fn check(&mut self, client: &mut Client) -> Result<KeyStatus, Error> {
        if !self.lease.time_left().is_zero() {
            match self.restore_key(client) {
                // Somebody has revoked the lease since its last keep-alive.
                Err(error) if error.is(ErrorCode::LeaseExpired) => {}
                status => return status,
            }
        }
        let lost = std::mem::replace(&mut self.lease, client.hold_lease(self.ttl)?);
        self.lost_lease.get_or_insert(lost);
        self.restore_key(client)
    }

    /// Attaches the key to the present lease, unless another client has written it.
    fn restore_key(&mut self, client: &mut Client) -> Result<KeyStatus, Error> {
        let lease = self.lease.id();
        if client.key_time_left(self.key.clone())?.is_some_and(|left| left.lease == Some(lease)) {
            return Ok(KeyStatus::Own);
        }
        let expected = match client.get(self.key.clone())? {
            None => Expected::Absent,
            // In a new cluster at the same address, another put may have that revision.
            Some(found) if found.mod_revision == self.put_revision && found.value[..] == self.value[..] => {
                Expected::Revision(Comparison::Equal, self.put_revision)
            }
            Some(_) => return Ok(KeyStatus::Replaced),
        };
        let put = Action::put_expiring(self.key.clone(), self.value.clone(), Lifetime::Lease(lease));
        let result = client.transact(Transaction::new().when(Condition::new(self.key.clone(), expected)).then(put))?;
        if !result.is_committed() {
            return Ok(KeyStatus::Replaced);
        }
        self.put_revision = result.revision;
        Ok(KeyStatus::WrittenAgain)
    }
}
