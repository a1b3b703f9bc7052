//! `raftkv lease` and `raftkv expiry`: one request each, for scripts. `lease_list` and `register` have the other subcommands.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use raftkv_api::{LeaseCommand, Outcome, Request, TimeLeft};
use raftkv_base::limits::{TTL_MAX, TTL_MIN};
use raftkv_base::{LeaseId, counted};
use raftkv_wire::LineForm;

use super::lease_list;
use super::register::{self, RegisterArgs};
use crate::Exit;
use crate::arguments::client::{ServerArgs, lease_id, time_within};
use crate::keys::single::{bytes, failed, format, write};
use crate::keys::trace::TraceArgs;
use crate::output::readable::Style;
use crate::output::{emit, placeholder};

/// Grants, keeps, ends, shows and lists leases. The keys of a lease disappear when it ends
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv lease register services/web/1 10.0.0.7:80 -- sleep 600    the key stays while the command runs
  id=$(raftkv lease grant 30s)
  raftkv put --lease $id jobs/7 running
  raftkv lease keep $id")]
pub struct LeaseArgs {
    #[command(subcommand)]
    verb: LeaseVerb,
}

#[derive(Subcommand, Debug)]
enum LeaseVerb {
    Register(RegisterArgs),
    /// Begins a lease, and prints its id
    #[command(after_help = "Example:\n  id=$(raftkv lease grant 30s)")]
    Grant {
        #[command(flatten)]
        server: ServerArgs,
        /// The lease ends this long after its last keep-alive, for example 30s
        #[arg(value_name = "TIME", value_parser = time_within(TTL_MIN..=TTL_MAX))]
        ttl: Duration,
    },
    /// Renews the lease for one full TTL
    Keep(NamedLease),
    /// Ends the lease, and deletes its keys
    End(NamedLease),
    /// Prints the time that the lease has left and the number of its keys. Without such a lease, only a terminal gets (nil)
    Show {
        #[command(flatten)]
        lease: NamedLease,
        #[command(flatten)]
        absent: NoTimeArgs,
    },
    /// Lists the leases, with their TTL, remaining time, number of keys and owner
    #[command(after_help = "\
With authentication on, root sees all leases, and each other user sees only its own. --json prints one object a line.

Examples:
  raftkv lease list
  raftkv lease list --json | jq -r 'select(.keys == 0).lease'    the leases without keys")]
    List(ServerArgs),
}

#[derive(Args, Debug)]
struct NamedLease {
    #[command(flatten)]
    server: ServerArgs,
    /// The id from raftkv lease grant
    #[arg(value_parser = lease_id)]
    id: LeaseId,
}

#[derive(Args, Debug)]
struct NoTimeArgs {
    /// If there is no TTL to print, print nothing (also with --json) and exit with status 5
    #[arg(short = 'e', long)]
    exit_status: bool,
}

/// Prints the time that a key has left. For an absent or permanent key, only a terminal gets (nil)
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  raftkv put --ttl 30s code 4711 && raftkv expiry code")]
pub struct ExpiryArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    absent: NoTimeArgs,
    /// The key: any bytes, at most 4 KiB
    #[arg(allow_negative_numbers = true)]
    key: OsString,
}

pub fn run(args: LeaseArgs) -> ExitCode {
    let (server, command) = match args.verb {
        LeaseVerb::Grant { server, ttl } => (server, LeaseCommand::Grant { ttl }),
        LeaseVerb::Keep(NamedLease { server, id }) => (server, LeaseCommand::Keep(id)),
        LeaseVerb::End(NamedLease { server, id }) => (server, LeaseCommand::End(id)),
        LeaseVerb::Show { lease, absent } => {
            return show(&lease.server, &Request::LeaseTimeLeft(lease.id), &absent).into();
        }
        LeaseVerb::List(server) => return lease_list::run(&server).into(),
        LeaseVerb::Register(args) => return register::run(&args),
    };
    write(&server, TraceArgs::default(), Ok(Request::Lease(command)), LineForm::Plain, |_| false).into()
}

pub fn expiry(args: ExpiryArgs) -> Exit {
    show(&args.server, &Request::KeyTimeLeft(bytes(args.key)), &args.absent)
}

fn show(server: &ServerArgs, request: &Request, absent: &NoTimeArgs) -> Exit {
    match server.client().call(request) {
        Ok(Outcome::TimeLeft { left: None, .. }) if absent.exit_status => Exit::Absent,
        Ok(Outcome::TimeLeft { left: Some(left), .. }) if !server.answers.json => {
            emit(time_left_line(left, Style::for_stdout()).as_bytes())
        }
        Ok(outcome) => emit(&placeholder::single_outcome(outcome, format(server))),
        Err(error) => failed(&error, format(server)),
    }
}

fn time_left_line(TimeLeft { time, lease, keys, .. }: TimeLeft, style: Style) -> String {
    let time = style.exact_duration(time);
    match (lease, style) {
        (None, _) => format!("{time}\n"),
        (Some(id), Style::Pipe) => format!("{time} lease {id} keys {keys}\n"),
        (Some(id), Style::Terminal) => format!("{time} left, lease {id}, {}\n", counted(keys, "key", "keys")),
    }
}
