//! The command line. Parses the arguments, runs the command, and returns the exit status.
//!
//! | status | a client command | a node |
//! |---|---|---|
//! | 0 | done, also for an absent key or an empty listing | stopped cleanly |
//! | 1 | refused, no leader, damage found, or the answer can't be printed | |
//! | 2 | wrong usage | wrong usage |
//! | 3 | no node can be reached, or no node answered in time | |
//! | 4 | the outcome of a write is unknown | |
//! | 5 | with `--exit-status`: there is no such key | |
//! | 6 | a condition did not hold, a lock was not free in time, `auth check` says no, `revert` has left keys alone, or `import --dry-run` has found differences | |
//! | 7 | `raftkv lock` or `elect` has lost its lock | |
//! | 10, 11, 12 | | configuration, damaged data, input or output |
//! | 75 | | with `RAFTKV_EXIT_TEMPFAIL=on`: the address is missing or in use, or the clock may be wrong |
//!
//! | module | content |
//! |---|---|
//! | `arguments` | parses the arguments; the options that all client commands share |
//! | `help` | lays out the help for a terminal, for man pages and for the manual |
//! | `tips` | tips for the commands of etcdctl and redis-cli |
//! | `keys` | `put`, `get`, `delete`, `add`, `session`, `list`, `txn`, `export` and `import` |
//! | `folder` | `import` and `export` with a folder of files |
//! | `coordination` | `lease`, `expiry`, `watch`, `lock` and `elect` |
//! | `past` | `history`, `diff` and `revert` |
//! | `prompt` | `client`: the prompt, and scripts |
//! | `cluster` | `status`, `slow`, `ready`, `member`, `transfer`, `scrub`, `snapshot` and `support` |
//! | `access` | `user`, `role`, `quota`, `auth` and `redis` |
//! | `backup` | `backup`, `verify` and `restore` |
//! | `data_dir` | `inspect` and `recover`, on the data directory of a stopped node |
//! | `node` | `node` and `config` |
//! | `etcd` | a node with etcd's flags and exit statuses |
//! | `certs`, `demo`, `manual` | the commands with these names |
//! | `input` | lines of text in any encoding, and Ctrl-C |
//! | `output` | the form of all answers, tables, progress and new files |
//! | `when` | reads revisions, durations and dates |
//! | `exit`, `failure` | the exit statuses; the error of a command that also works with files |
//! | `limits` | the limits of this crate |

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{LazyLock, OnceLock};

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use rustix::fs::Mode;
use rustix::process::umask;

mod access;
mod arguments;
mod backup;
mod certs;
mod cluster;
mod coordination;
mod data_dir;
mod demo;
mod etcd;
mod exit;
mod failure;
mod folder;
mod help;
mod input;
mod keys;
#[doc(hidden)]
pub mod limits;
mod manual;
mod node;
mod output;
mod past;
mod prompt;
mod tips;
mod when;

use access::{auth, quota, redis, role, user};
use arguments::client::SERVERS_VARIABLE;
use arguments::usage;
use backup::{restore, verify};
use cluster::{member, ready, scrub, slow, snapshot, status, support, transfer};
use coordination::supervision::watchdog;
pub use coordination::user_command::allow_huge_pages_in_commands;
use coordination::{lease, lock, watch};
use data_dir::{inspect, recover};
pub use exit::Exit;
#[doc(hidden)]
pub use help::reference::{full_reference, short_reference_page};
use keys::{export, import, list, single, transaction};
#[doc(hidden)]
pub use node::config;
use raftkv_args::login::{self, SERVERS};
use raftkv_base::limits::DATA_FORMAT_VERSION;
#[doc(hidden)]
pub use raftkv_workers::host::allocator::set_allocator_purge;

/// The commit that the program was built from. [`main()`] sets it.
static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// The answer to `--version`: version, commit, and format of the data directory.
pub static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = COMMIT.get().copied().unwrap_or("unknown");
    format!("{} (commit {commit}, data format {DATA_FORMAT_VERSION})", raftkv_base::VERSION)
});

/// A fast, linearizable key-value store, replicated with Raft.
#[derive(Parser, Debug)]
#[command(name = "raftkv", version = VERSION.as_str(), after_help = "\
Examples:
  raftkv demo                                      three nodes on this machine, and a prompt
  raftkv node --id 1 --listen 127.0.0.1:5001       a cluster of one node
  raftkv node --id 1 --peer 2=localhost:5002 --peer 3=localhost:5003  node 1 of three, with its data in ./data/node1
  raftkv put greeting 'hello world' && raftkv get greeting
  printf 'PUT a 1\\nGET a\\nQUIT\\n' | nc 127.0.0.1 5001    every node answers commands in plain text
  redis-cli -p 5001 INCR visits                    the clients of Redis and etcd work too

Exit status: 0 done, 1 refused, 2 wrong usage, 3 unreachable, 4 outcome unknown, 5 absent key (only with -e), \
6 condition not met, 7 lock lost.
Exit status of a node: 0 stopped cleanly, 10 configuration, 11 damaged data, 12 input or output failed.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Node(Box<node::args::NodeArgs>),
    Etcd(etcd::EtcdArgs),
    Client(prompt::ClientArgs),
    Put(single::PutArgs),
    Get(single::GetArgs),
    Delete(single::DeleteArgs),
    List(list::ListArgs),
    Add(single::CounterArgs),
    Txn(transaction::TransactionArgs),
    Session(single::SessionArgs),
    Expiry(lease::ExpiryArgs),
    Lease(lease::LeaseArgs),
    Watch(watch::WatchArgs),
    Lock(lock::LockArgs),
    Elect(lock::ElectArgs),
    History(past::history::HistoryArgs),
    Diff(Box<past::diff::DiffArgs>),
    Revert(Box<past::revert::RevertArgs>),
    Status(status::StatusArgs),
    Slow(slow::SlowArgs),
    Ready(ready::ReadyArgs),
    Member(member::MemberArgs),
    Transfer(transfer::HandoverArgs),
    User(user::UserArgs),
    Role(role::RoleArgs),
    Quota(quota::QuotaArgs),
    Redis(redis::RedisArgs),
    Auth(auth::AuthArgs),
    Scrub(scrub::ScrubArgs),
    Snapshot(snapshot::SnapshotArgs),
    Support(support::SupportArgs),
    Backup(Box<backup::BackupArgs>),
    Export(export::ExportArgs),
    Import(import::ImportArgs),
    Verify(verify::VerifyArgs),
    Restore(restore::RestoreArgs),
    Recover(recover::RecoverArgs),
    Inspect(inspect::InspectArgs),
    Certs(certs::CertsArgs),
    Config(Box<config::ConfigArgs>),
    Demo(demo::DemoArgs),
    Manual(manual::ManualArgs),
    /// Prints the completion script of a shell
    #[command(after_help = "Example:\n  raftkv completions bash > ~/.local/share/bash-completion/completions/raftkv")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Writes a man page for each command
    #[command(after_help = "Example:\n  raftkv man-pages ~/.local/share/man/man1")]
    ManPages {
        /// The directory for the pages
        dir: PathBuf,
    },
}

/// The arguments that the program accepts. An empty `RAFTKV_SERVERS` counts as unset, but clap would report it as an
/// invalid address.
fn arguments_of(servers: Option<OsString>) -> clap::Command {
    let command = Arguments::command();
    let is_empty = servers.is_some_and(|servers| servers.is_empty());
    if is_empty { without_variable(command) } else { command }
}

fn without_variable(command: clap::Command) -> clap::Command {
    command.mut_subcommands(|sub| {
        let asks = sub.get_arguments().any(|argument| argument.get_id() == SERVERS);
        without_variable(if asks { sub.mut_arg(SERVERS, |argument| argument.env(None::<&'static str>)) } else { sub })
    })
}

/// A umask such as 0177 also takes rights from the owner. Then this program could not use the directories and files that it
/// makes. The rights of all others stay as the user wants them.
fn keep_own_rights() {
    let mask = umask(Mode::RWXG | Mode::RWXO);
    umask(mask.difference(Mode::RWXU));
}

/// Runs the program. `arguments` begin with the program's name, and `commit` is the commit that it was built from.
/// Usage errors, `--help` and `--version` end the process at once.
pub fn main(arguments: impl IntoIterator<Item = OsString>, commit: &'static str) -> ExitCode {
    COMMIT.get_or_init(|| commit);
    keep_own_rights();
    raftkv_args::warnings::print_with(output::print_error);
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    if arguments.get(1).is_some_and(|first| first == watchdog::ARGUMENT) {
        return watchdog::run().into();
    }
    // Go's syntax of flags differs from clap's.
    if let Some(flags) = etcd::flags_in(&arguments) {
        return etcd::run(flags);
    }
    let (matches, sources) = usage::parse(arguments_of(std::env::var_os(SERVERS_VARIABLE)), arguments);
    let parsed = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    // A node aborts at a panic.
    if !matches!(parsed.command, Command::Node(_)) {
        exit::exit_on_panic();
    }
    // These two commands handle all signals from their start.
    if !matches!(parsed.command, Command::Node(_) | Command::Demo(_)) {
        input::interrupt::end_process_1_on_signals();
    }
    if matches!(&parsed.command, Command::Backup(args) if args.is_service()) {
        output::journal::enable();
    }
    let asks_no_cluster = matches!(&parsed.command, Command::Export(args) if args.reads_backup())
        || matches!(&parsed.command, Command::History(args) if args.reads_backup());
    if !asks_no_cluster && let Err(why) = login::read_credentials(&matches) {
        output::print_error(&why);
        return Exit::Usage.into();
    }
    run_command(parsed.command, &matches, &sources)
}

fn run_command(command: Command, matches: &ArgMatches, sources: &config::Sources) -> ExitCode {
    match command {
        Command::Node(args) => node::run_node(*args, sources),
        Command::Etcd(args) => etcd::run(&args.flags),
        Command::Config(args) => config::run(&args, sources).into(),
        Command::Client(mut args) => {
            let given = matches.subcommand().and_then(|(_, client)| client.value_source(SERVERS));
            args.servers_given = given == Some(ValueSource::CommandLine);
            prompt::run(args).into()
        }
        Command::Put(args) => single::put(args).into(),
        Command::Get(args) => single::get(args).into(),
        Command::Delete(args) => single::delete(args).into(),
        Command::List(args) => list::run(args).into(),
        Command::Add(args) => single::add(args).into(),
        Command::Txn(args) => transaction::run(&args).into(),
        Command::Session(args) => single::session(&args).into(),
        Command::Expiry(args) => lease::expiry(args).into(),
        Command::Lease(args) => lease::run(args),
        Command::History(args) => past::history::run(args).into(),
        Command::Diff(args) => past::diff::run(*args).into(),
        Command::Revert(args) => past::revert::run(*args).into(),
        Command::Watch(args) => watch::run(&args),
        Command::Lock(args) => lock::lock(&args),
        Command::Elect(args) => lock::elect(&args),
        Command::Status(args) => status::run(args).into(),
        Command::Slow(args) => slow::run(&args).into(),
        Command::Ready(args) => ready::run(&args).into(),
        Command::Member(args) => member::run(args).into(),
        Command::Transfer(args) => transfer::run(args).into(),
        Command::User(args) => user::run(args).into(),
        Command::Role(args) => role::run(args).into(),
        Command::Redis(args) => redis::run(args).into(),
        Command::Quota(args) => quota::run(args).into(),
        Command::Auth(args) => auth::run(args).into(),
        Command::Scrub(args) => scrub::run(args).into(),
        Command::Snapshot(args) => snapshot::run(args).into(),
        Command::Support(args) => support::run(args).into(),
        Command::Backup(args) => backup::run(*args).into(),
        Command::Export(args) => export::run(args).into(),
        Command::Import(args) => import::run(args).into(),
        Command::Verify(args) => verify::run(args).into(),
        Command::Restore(args) => restore::run(args).into(),
        Command::Recover(args) => recover::run(&args).into(),
        Command::Inspect(args) => inspect::run(&args).into(),
        Command::Certs(args) => certs::run(args).into(),
        Command::Demo(args) => demo::run(args).into(),
        Command::Manual(args) => manual::run(&args).into(),
        Command::Completions { shell } => completions(shell).into(),
        Command::ManPages { dir } => help::man_pages::run(&dir).into(),
    }
}

fn completions(shell: clap_complete::Shell) -> Exit {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "raftkv", &mut script);
    output::emit(&script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    /// The help of a number must also name its unit.
    #[test]
    fn every_option_has_a_help_text() {
        let mut command = Arguments::command();
        command.build();
        for sub in command.get_subcommands() {
            for argument in sub.get_arguments().filter(|argument| !argument.is_hide_set()) {
                let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
                let (sub, name) = (sub.get_name(), argument.get_id());
                assert!(sub == "help" || !help.is_empty(), "{sub} {name} has no help");
                let unit = if name.as_str().ends_with("_ms") { "milliseconds" } else { "" };
                let unit = if name.as_str().ends_with("_mib") { "MiB" } else { unit };
                assert!(help.contains(unit), "{sub} {name} does not name its unit: {help}");
            }
        }
    }
}
