//! `raftkv auth`: turns authentication on and off, and explains its decisions.

use clap::{Args, Subcommand};
use raftkv_api::access::{AccessChange, AccessMode, AccessQuery, AccessReport, Permission, Rule};
use raftkv_api::{ErrorCode, Instruction};
use raftkv_auth::ROOT;
use serde_json::json;

use super::key_args::{RuleKeyArgs, permission};
use super::{another_answer, fail, misused, name_of, query, report_in, send, show, user};
use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::print_error;
use raftkv_args::login;

/// Turns authentication on or off, and explains a user's permissions
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv user add root --role root
  raftkv auth enable --trial                  the nodes only log what they would refuse
  raftkv auth enable
  raftkv auth check ada write invoices/7 --user root

See raftkv manual security#users-permissions-and-quotas.")]
pub struct AuthArgs {
    #[command(subcommand)]
    command: AuthCommand,
}

#[derive(Subcommand, Debug)]
enum AuthCommand {
    /// Makes the cluster refuse each request that its user may not make
    Enable {
        /// Refuse nothing yet: the nodes log and count the requests that they would refuse
        #[arg(long)]
        trial: bool,
        #[command(flatten)]
        server: ServerArgs,
    },
    /// Lets every client do everything again. The users and roles stay
    Disable(ServerArgs),
    /// Shows whether authentication is off, on trial or on
    Status(ServerArgs),
    /// Says whether a user has a permission, and why. For a user with a home, name the keys without the home
    #[command(
        after_help = "Exit status: 0 the user has the permission, 6 the user lacks it, 1 the question was refused."
    )]
    // clap would print the keys first.
    #[command(override_usage = "raftkv auth check [OPTIONS] <USER> <read|write|readwrite> \
                                <KEY|--prefix <PREFIX>|--from <KEY>|--before <KEY>|--all>")]
    Check {
        /// The name of the user
        #[arg(value_name = "USER", value_parser = name_of("user"))]
        name: String,
        /// The permission
        #[arg(value_name = "read|write|readwrite", value_parser = permission)]
        permission: Permission,
        #[command(flatten)]
        keys: RuleKeyArgs,
        #[command(flatten)]
        server: ServerArgs,
    },
}

pub fn run(args: AuthArgs) -> Exit {
    match args.command {
        AuthCommand::Enable { trial: true, server } => set_mode(&server, AccessMode::Trial),
        AuthCommand::Enable { trial: false, server } => enable(&server),
        AuthCommand::Disable(server) => set_mode(&server, AccessMode::Off),
        AuthCommand::Status(server) => status(&server),
        AuthCommand::Check { name, permission, keys, server } => match keys.range() {
            Ok(range) => check(&server, name, Rule { permission, range }),
            Err(why) => misused(&why),
        },
    }
}

fn enable(server: &ServerArgs) -> Exit {
    let root = match user::describe(server, ROOT.to_string()) {
        Ok(root) => Some(root),
        // The change has a better sentence about a missing root.
        Err(error) if error.is(ErrorCode::BadArguments) => None,
        Err(error) => return fail(server, &error),
    };
    let exit = set_mode(server, AccessMode::On);
    if exit == Exit::Done && root.is_some_and(|root| !root.has_password && root.tokens.is_empty()) {
        print_error(
            "warning: root has no password and no token, so only a certificate with the name root can act as root",
        );
    }
    exit
}

fn set_mode(server: &ServerArgs, mode: AccessMode) -> Exit {
    match send(server, AccessChange::SetMode(mode).into()) {
        Ok(_) => show_mode(server, mode),
        Err(error) => fail(server, &error),
    }
}

fn status(server: &ServerArgs) -> Exit {
    // A trial would count the usual greeting of a client without a user as a refusal.
    let (client, request) = (server.client(), Instruction::from(AccessQuery::Status).into());
    let ask = |address: &String| client.ask_one(address, &request).and_then(report_in).ok().flatten();
    let ungreeted = client.addresses().iter().filter(|_| login::credentials().is_none()).find_map(ask);
    match ungreeted.map_or_else(|| query(server, AccessQuery::Status), Ok) {
        Ok(AccessReport::Status(status)) => show_mode(server, status.mode),
        Ok(_) => fail(server, &another_answer()),
        // The refusal of the greeting is the answer.
        Err(error) if error.is(ErrorCode::LoginRequired) => show_mode(server, AccessMode::On),
        Err(error) => fail(server, &error),
    }
}

fn show_mode(server: &ServerArgs, mode: AccessMode) -> Exit {
    let text = match mode {
        AccessMode::Off => "authentication is off: every client may do everything\n",
        AccessMode::Trial => "authentication is on trial: the nodes log the requests that they would refuse\n",
        AccessMode::On => "authentication is on\n",
    };
    show(server, &json!({ "mode": mode.as_str() }), text)
}

fn check(server: &ServerArgs, user: String, rule: Rule) -> Exit {
    match query(server, AccessQuery::Explain { user, rule }) {
        Ok(AccessReport::Explanation { is_allowed, sentence }) => {
            let text = raftkv_wire::sentence(&sentence) + "\n";
            let shown = show(server, &json!({ "allowed": is_allowed, "reason": sentence }), &text);
            shown.max(if is_allowed { Exit::Done } else { Exit::Unmet })
        }
        Ok(_) => fail(server, &another_answer()),
        Err(error) => fail(server, &error),
    }
}
