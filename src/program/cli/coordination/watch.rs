//! `raftkv watch`: prints each change, or runs a command for it. The prompt shares its handling of outages.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use raftkv_api as api;
use raftkv_api::{Change, ErrorCode, KeyRange, Watch};
use raftkv_base::Revision;
use raftkv_client::{Cause, Client, ClientSettings, Error, Watcher};
use rustix::event::{PollFd, PollFlags, poll};

use super::retries::Retries;
use super::supervision::series::CommandSeries;
use super::user_command;
use super::watch_event::CommandEvent;
use crate::Exit;
use crate::arguments::client::{PrefixFlag, ReadArgs, SERVERS_VARIABLE, ServerArgs, number_within};
use crate::input::interrupt::Interrupt;
use crate::keys::single::{bytes, failed, format};
use crate::output::{emit_part, print_error, results};

/// Prints each change of the keys with a prefix, or runs a command for it, until Ctrl-C
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv watch services/                      prints lines like 13 PUT services/a up, and 14 DELETE services/a
  raftkv watch services/ --from 13 --json
  raftkv watch --key config -- sh -c 'if [ $RAFTKV_EVENT = PUT ]; then cat > app.conf && systemctl reload app; fi'
  raftkv watch config/ --initial --batch -- sh -c 'raftkv export config/ --dir /etc/app --mode 640 && systemctl reload app'

The command runs once for each change, in order. It gets the value on its standard input, and RAFTKV_REVISION, \
RAFTKV_EVENT (PUT or DELETE) and RAFTKV_KEY in its environment. If it fails, the watch ends with its exit status.
The command inherits no password or token. To let it log in, set RAFTKV_TOKEN_FILE or RAFTKV_PASSWORD_FILE.
The watch passes SIGTERM, SIGINT and SIGHUP on to a running command, and then ends. If the command is still running \
after 5s, it gets SIGKILL.
--timeout-ms limits only the start of the watch. During a later outage, the watch waits until the cluster is back.")]
pub struct WatchArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    read: ReadArgs,
    /// Only keys that start with this prefix [default: all]
    #[arg(default_value = "", hide_default_value = true, allow_negative_numbers = true)]
    prefix: OsString,
    #[command(flatten)]
    _prefix_flag: PrefixFlag,
    /// Watch only the one key that equals PREFIX. --exact means the same
    #[arg(long, alias = "exact", conflicts_with_all = ["before", "prefix_flag"])]
    key: bool,
    /// Watch the keys from PREFIX up to, but without, this key [default: the end of the prefix]
    #[arg(long, value_name = "END", conflicts_with = "prefix_flag", allow_negative_numbers = true)]
    before: Option<OsString>,
    /// Begin with the changes of this revision [default: the next revision]
    #[arg(long, value_name = "REVISION", value_parser = number_within(0..=u64::MAX / 2), allow_negative_numbers = true)]
    from: Option<u64>,
    /// Also print the value that each change has replaced
    #[arg(long)]
    previous: bool,
    /// End after this many revisions with changes [default: never]
    #[arg(long, value_name = "COUNT", value_parser = number_within(1..=u64::MAX), allow_negative_numbers = true)]
    limit: Option<u64>,
    /// Also run the command at the start, with RAFTKV_EVENT=START. With --key and without --batch, it gets the key's
    /// present state as a PUT or DELETE
    #[arg(long, requires = "command", conflicts_with = "from")]
    initial: bool,
    /// Run the command once for all changes that are waiting, with RAFTKV_EVENT=BATCH. It reads one line for each change
    #[arg(long, requires = "command")]
    batch: bool,
    /// A program and its arguments. With --json, the program reads the change as a JSON object instead of the bare
    /// value
    #[arg(last = true)]
    command: Vec<OsString>,
}

impl WatchArgs {
    fn watch(&self) -> Result<Watch, api::Error> {
        let first = bytes(self.prefix.clone());
        let range = match &self.before {
            Some(end) => raftkv_wire::range_between(&first, end.as_bytes())?,
            None if self.key => api::check_key(&first).map(|()| KeyRange::key(&first))?,
            None => KeyRange::prefix(&first),
        };
        Ok(Watch::new(range, self.from.map(Revision), self.previous))
    }
}

pub fn run(args: &WatchArgs) -> ExitCode {
    if args.command.is_empty() {
        end_with_reader();
    } else if args.command[0].as_bytes().starts_with(b"-") {
        print_error(
            "a command follows --, and its name can't begin with -; to watch keys that begin with -, use WATCH at the prompt",
        );
        return Exit::Usage.into();
    } else if args.previous && !args.batch && !args.server.answers.json {
        print_error("a command gets the previous value only in the object of the change; add --json");
        return Exit::Usage.into();
    }
    // Without a command, a signal ends the process at once.
    let interrupt = if args.command.is_empty() { Ok(Interrupt::default()) } else { Interrupt::watch() };
    let interrupt = match interrupt {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit.into(),
    };
    let ended = follow(args, &interrupt);
    interrupt.reraise();
    ended.unwrap_or_else(|error| failed(&error, format(&args.server)).into())
}

/// Ends the process when the reader of its pipe has gone, as in `raftkv watch | grep -m1 ready`.
pub(super) fn end_with_reader() {
    // Without the thread, the watch ends at its next write.
    let _ = std::thread::Builder::new().name("output".into()).spawn(exit_with_reader);
}

fn exit_with_reader() {
    let output = io::stdout();
    let mut pipe = [PollFd::new(&output, PollFlags::empty())];
    if rustix::io::retry_on_intr(|| poll(&mut pipe, None)).is_ok() && pipe[0].revents() == PollFlags::ERR {
        std::process::exit(0);
    }
}

fn follow(args: &WatchArgs, interrupt: &Interrupt) -> Result<ExitCode, Error> {
    let settings = ClientSettings {
        read_by: args.read.read_by,
        interrupt: (!args.command.is_empty()).then(|| interrupt.flag()),
        ..args.server.answers.settings()
    };
    let client = args.server.list.client(settings);
    let mut delivery =
        Delivery { args, commands: CommandSeries::new(interrupt), revisions_left: args.limit.unwrap_or(u64::MAX) };
    let watch = args.watch().map_err(Error::Refused)?;
    let mut watcher = client.watch(watch.clone())?;
    loop {
        if io::stderr().is_terminal() {
            announce(&watcher, args.from.map(Revision));
        }
        match delivery.run(&client, &mut watcher) {
            // The initial run reads the whole state, so it makes up for the missed changes. Another cluster may be empty by
            // accident, so it still ends the watch.
            Err(error)
                if args.initial && error.is(ErrorCode::RevisionCompacted) && !watcher.has_met_other_cluster() =>
            {
                print_error(
                    "warning: the history has dropped changes that the watch needs; the command runs as at the start",
                );
                watcher = Retries::default().repeat("the watch waits", || client.watch(watch.clone()))?;
            }
            ended => return ended,
        }
    }
}

/// Passes the changes to standard output, or to the command.
struct Delivery<'a> {
    args: &'a WatchArgs,
    commands: CommandSeries<'a>,
    revisions_left: u64,
}

impl Delivery<'_> {
    fn run(&mut self, client: &Client, watcher: &mut Watcher) -> Result<ExitCode, Error> {
        if self.args.initial {
            let event = self.initial_event(client, watcher.next_revision().prev())?;
            if let ControlFlow::Break(code) = self.run_command(&event, watcher) {
                return Ok(code);
            }
        }
        while self.revisions_left > 0 {
            let Some(changes) = next_changes(watcher, &mut self.commands)? else { continue };
            self.revisions_left -= 1;
            if let ControlFlow::Break(code) = self.deliver(&changes, watcher) {
                return Ok(code);
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The command for one key expects a value. With an empty input, it could truncate its file.
    fn initial_event(&self, client: &Client, revision: Revision) -> Result<CommandEvent, Error> {
        if !self.args.key || self.args.batch {
            return Ok(CommandEvent::start(revision));
        }
        let key = bytes(self.args.prefix.clone());
        let mut reader = client.clone();
        let current = Retries::default().repeat("the watch waits", || reader.get_at(key.clone(), revision))?;
        let state = Change::new(revision, key, current, None);
        Ok(CommandEvent::change(&state, 0, format(&self.args.server)))
    }

    fn deliver(&mut self, changes: &[Change], watcher: &mut Watcher) -> ControlFlow<ExitCode> {
        let format = format(&self.args.server);
        if self.args.command.is_empty() {
            return emit_part(&results::changes(changes, format)).map_break(ExitCode::from);
        }
        if self.args.batch {
            let event = CommandEvent::batch(changes, watcher, &mut self.revisions_left, format);
            return self.run_command(&event, watcher);
        }
        for (count, change) in (1..).zip(changes) {
            self.run_command(&CommandEvent::change(change, changes.len() - count, format), watcher)?;
        }
        ControlFlow::Continue(())
    }

    fn run_command(&mut self, event: &CommandEvent, watcher: &Watcher) -> ControlFlow<ExitCode> {
        if self.commands.is_interrupted() {
            return ControlFlow::Break(Exit::Refused.into());
        }
        let mut command = user_command::from_words(&self.args.command);
        self.args.server.list.pass_to(&mut command);
        // The address of a removed member may be dead, or belong to another cluster by now.
        if let Some(addresses) = watcher.replaced_addresses() {
            command.env(SERVERS_VARIABLE, addresses.join(","));
        }
        event.set_variables(&mut command);
        let ended = match self.commands.run(&mut command, event.input.clone()) {
            Ok(ended) => ended,
            Err(exit) => return self.report_failure(event, exit.into()),
        };
        let flow = match ended.status {
            Ok(status) if status.success() => ControlFlow::Continue(()),
            status => self.report_failure(event, status.map_or_else(ExitCode::from, user_command::exit_code)),
        };
        ended.reraise_ctrl_c();
        flow
    }

    fn report_failure(&self, event: &CommandEvent, code: ExitCode) -> ControlFlow<ExitCode> {
        if self.args.initial {
            print_error("the command has failed; start the watch again, and --initial runs it for the present state");
        } else {
            print_error(&event.describe_failure());
        }
        ControlFlow::Break(code)
    }
}

/// Keeps the watchdog of the last command while changes follow each other closely.
fn next_changes(watcher: &mut Watcher, commands: &mut CommandSeries<'_>) -> Result<Option<Vec<Change>>, Error> {
    const WATCHDOG_KEPT: Duration = Duration::from_millis(200);
    if commands.has_watchdog() {
        match watcher.next_within(WATCHDOG_KEPT) {
            Ok(None) => commands.end_watchdog(),
            Err(error) if !matches!(Cause::from(&error), Cause::Permanent(_)) => commands.end_watchdog(),
            other => return other,
        }
    }
    next_despite_outage(watcher)
}

/// Prints `from` if the user gave it, because the first poll may already have moved the watcher past it.
pub fn announce(watcher: &Watcher, from: Option<Revision>) {
    print_error(&format!("watching from revision {}; Ctrl-C ends the watch", from.unwrap_or(watcher.next_revision())));
}

/// Like [`Watcher::next_within`], but reports each error that can pass, and waits for its end.
pub fn next_despite_outage(watcher: &mut Watcher) -> Result<Option<Vec<Change>>, Error> {
    let error = match watcher.next_within(Duration::MAX) {
        Err(error) => error,
        changes => return changes,
    };
    let consequence = format!("the watch waits at revision {}", watcher.next_revision());
    let mut retries = Retries::default();
    retries.pause_after(error, &consequence)?;
    let changes = retries.repeat(&consequence, || watcher.next_within(Duration::ZERO))?;
    print_error("the watch goes on, without a gap");
    Ok(changes)
}
