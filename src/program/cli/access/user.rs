//! `raftkv user`: the users, their passwords, roles, homes and tokens.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};
use raftkv_api::Instruction;
use raftkv_api::access::{AccessChange, AccessQuery, AccessRefusal, AccessReport, NewUser, UserInfo};
use raftkv_auth::secrets::{new_token, token_digest};
use raftkv_client::{Client, Error};
use raftkv_json::user_json;
use serde_json::json;

use super::key_args::bytes_of;
use super::new_password::NewPasswordArgs;
use super::role::RoleList;
use super::{
    another_answer, change, confinement, done, fail, misused, name_of, names_text, own, query, query_by, random,
    refused, report_in, send, show, word_text,
};
use crate::Exit;
use crate::arguments::client::{ServerArgs, number_within};
use crate::output::table::aligned;
use crate::output::{self, print_error};

/// The built-in role that a user with a home gets by default.
const HOME_ROLE: &str = "home";
const RATE_MAX: u64 = 1_000_000_000;

/// Adds, shows, changes and removes users
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv user add root --role root            asks for the new password
  raftkv user add shop --home shop/           this user's key a is stored as shop/a
  raftkv user add prometheus --role monitor --no-password
  raftkv user token add prometheus scraper > prometheus.token

See raftkv manual security#users-permissions-and-quotas.")]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Subcommand, Debug)]
enum UserCommand {
    /// Adds a user
    #[command(after_help = "Example:\n  raftkv user add shop --home shop/")]
    Add(AddArgs),
    /// Shows all users in a table
    List(ServerArgs),
    /// Shows one user and its permissions. Each user may look up its own entry
    Show {
        /// The name of the user [default: the user of this command]
        #[arg(value_name = "USER", value_parser = name_of("user"))]
        name: Option<String>,
        #[command(flatten)]
        server: ServerArgs,
    },
    /// Removes a user. Its logins, tokens and watches end, and its keys stay
    Remove(OneUserArgs),
    /// Sets a user's password, and ends the logins that used the old password
    Password {
        #[command(flatten)]
        user: OneUserArgs,
        #[command(flatten)]
        password: NewPasswordArgs,
    },
    /// Gives a role to a user
    Grant(UserRoleArgs),
    /// Takes a role from a user
    Revoke(UserRoleArgs),
    /// Sets a user's home or rate
    Set(SetArgs),
    /// Adds and removes the tokens with which programs log in
    #[command(subcommand)]
    Token(TokenCommand),
}

#[derive(Subcommand, Debug)]
enum TokenCommand {
    /// Makes a token, and prints it. No command can show the token again
    Add(TokenArgs),
    /// Removes a token. Its logins end
    Remove(TokenArgs),
}

#[derive(Args, Debug)]
struct OneUserArgs {
    /// The name of the user
    #[arg(value_name = "USER", value_parser = name_of("user"))]
    name: String,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Args, Debug)]
struct AddArgs {
    #[command(flatten)]
    user: OneUserArgs,
    /// Give the user this role. Repeat the option for further roles [default: the role home if you give --home, or else
    /// no role]
    #[arg(long = "role", value_name = "ROLE", value_parser = name_of("role"))]
    roles: Vec<String>,
    /// Confine the user to this prefix, which ends with a separator such as /. The cluster adds the prefix to each key that
    /// the user names [default: no home]
    #[arg(long, value_name = "PREFIX")]
    home: Option<OsString>,
    /// The most requests a second that each node takes from the user. 0 sets no limit
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = number_within(0..=RATE_MAX))]
    rate: u64,
    /// Succeed also if a user has this name already. That user stays as it is
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    password: NewPasswordArgs,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true).args(["home", "no_home", "rate"]))]
struct SetArgs {
    #[command(flatten)]
    user: OneUserArgs,
    /// The user's new home. No key moves, and the user's connections must log in again
    #[arg(long, value_name = "PREFIX")]
    home: Option<OsString>,
    /// The user has no home any more
    #[arg(long, conflicts_with = "home")]
    no_home: bool,
    /// The most requests a second that each node takes from the user. 0 sets no limit
    #[arg(long, value_name = "N", value_parser = number_within(0..=RATE_MAX))]
    rate: Option<u64>,
}

#[derive(Args, Debug)]
struct UserRoleArgs {
    #[command(flatten)]
    user: OneUserArgs,
    /// The name of the role
    #[arg(value_parser = name_of("role"))]
    role: String,
}

#[derive(Args, Debug)]
struct TokenArgs {
    #[command(flatten)]
    user: OneUserArgs,
    /// A name that distinguishes this token from the user's other tokens
    #[arg(value_parser = name_of("token"))]
    label: String,
}

pub fn run(args: UserArgs) -> Exit {
    match args.command {
        UserCommand::Add(args) => add(args).unwrap_or_else(|why| misused(&why)),
        UserCommand::List(server) => match users(&server, AccessQuery::Users) {
            Ok(users) => {
                show(&server, &json!({ "users": Vec::from_iter(users.iter().map(user_json)) }), &table(&users))
            }
            Err(error) => fail(&server, &error),
        },
        UserCommand::Show { name, server } => show_one(&server, name).unwrap_or_else(|error| fail(&server, &error)),
        UserCommand::Remove(OneUserArgs { name, server }) => change(&server, AccessChange::RemoveUser { user: name }),
        UserCommand::Password { user, password } => match password.hash(&user.name) {
            Ok(hash) => change(&user.server, AccessChange::SetPassword { user: user.name, hash }),
            Err(why) => misused(&why),
        },
        UserCommand::Grant(UserRoleArgs { user, role }) => {
            change(&user.server, AccessChange::GrantRole { user: user.name, role })
        }
        UserCommand::Revoke(args) => revoke(args),
        UserCommand::Set(args) => set(args).unwrap_or_else(|why| misused(&why)),
        UserCommand::Token(TokenCommand::Add(args)) => add_token(args),
        UserCommand::Token(TokenCommand::Remove(TokenArgs { user, label })) => {
            change(&user.server, AccessChange::RemoveToken { user: user.name, label })
        }
    }
}

fn show_one(server: &ServerArgs, name: Option<String>) -> Result<Exit, Error> {
    let mut client = server.client();
    let user = match name {
        Some(name) => describe(server, name)?,
        None => own::user(&mut client)?
            .ok_or_else(|| refused("this command has no user; name one, or log in".to_string()))?,
    };
    let roles = RoleList::ask(&mut client, &user.roles)?;
    let mut object = user_json(&user);
    object["rights"] = roles.json();
    Ok(show(server, &object, &format!("{}\n{}", table(&[user]), roles.table())))
}

fn revoke(UserRoleArgs { user, role }: UserRoleArgs) -> Exit {
    let is_home_role = role == HOME_ROLE;
    let exit = change(&user.server, AccessChange::RevokeRole { user: user.name.clone(), role });
    if exit == Exit::Done && is_home_role {
        review_home(&user.server, user.name);
    }
    exit
}

/// The change is made, so a failed query costs only the warning.
fn review_home(server: &ServerArgs, name: String) {
    if let Ok(user) = describe(server, name) {
        warn_about_home_role(&user.home, &user.roles);
    }
}

/// A home and the role home are of use only together.
fn warn_about_home_role(home: &[u8], roles: &[String]) {
    match (home.is_empty(), roles.iter().any(|role| role == HOME_ROLE)) {
        (true, true) => print_error(
            "warning: the role home grants nothing to a user without a home; set one with raftkv user set USER --home PREFIX",
        ),
        (false, false) => print_error(
            "warning: a home grants nothing without the role home, so the user has only the keys that its other roles grant \
             there; for all of them, run raftkv user grant USER home",
        ),
        _ => {}
    }
}

/// No sentence quotes the name, because it may hold a password.
fn warn_about_name(name: &str) {
    if name.contains(':') {
        print_error(
            "warning: the whole argument is the name, also after its ':'; HTTP's Basic and etcdctl --user end a name at the \
             colon, so they can't log in as this user",
        );
    }
}

/// An empty home comes from an unset variable of a shell, and would confine nothing.
fn home_of(home: Option<&OsString>) -> Result<Option<Bytes>, String> {
    if home.is_some_and(|home| home.is_empty()) {
        return Err("--home is empty; name a prefix, such as shop/".to_string());
    }
    Ok(home.map(bytes_of))
}

fn add(AddArgs { user, mut roles, home, rate, if_absent, password }: AddArgs) -> Result<Exit, String> {
    let home = home_of(home.as_ref())?.unwrap_or_default();
    if let Err(exit) = confinement::check(&user.server, &home) {
        return Ok(exit);
    }
    if roles.is_empty() && !home.is_empty() {
        roles.push(HOME_ROLE.to_string());
    }
    warn_about_home_role(&home, &roles);
    warn_about_name(&user.name);
    let password = password.hash(&user.name)?;
    let new = NewUser { name: user.name, password, home, requests_per_second: rate, roles };
    let addition = AccessChange::AddUser(new);
    if !if_absent {
        return Ok(change(&user.server, addition));
    }
    Ok(match user.server.client().call(&Instruction::from(addition).into()).and_then(report_in) {
        Ok(Some(AccessReport::Refused(AccessRefusal::UserExists))) => {
            print_error("this user exists already, and stays as it is");
            done(&user.server)
        }
        Ok(Some(AccessReport::Refused(refusal))) => fail(&user.server, &refused(refusal.to_string())),
        Ok(_) => done(&user.server),
        Err(error) => fail(&user.server, &error),
    })
}

/// The home comes first, because only it can be refused for a user who exists.
fn set(SetArgs { user, home, no_home, rate }: SetArgs) -> Result<Exit, String> {
    let OneUserArgs { name, server } = user;
    let home = home_of(home.as_ref())?.or(no_home.then(Bytes::new));
    if let Some(home) = &home
        && let Err(exit) = confinement::check(&server, home)
    {
        return Ok(exit);
    }
    let sets_home = home.is_some();
    let home = home.map(|home| AccessChange::SetHome { user: name.clone(), home });
    let rate = rate.map(|requests_per_second| AccessChange::SetRate { user: name.clone(), requests_per_second });
    let sent = home.into_iter().chain(rate).try_for_each(|change| send(&server, change.into()).map(drop));
    if sent.is_ok() && sets_home {
        review_home(&server, name);
    }
    Ok(sent.map_or_else(|error| fail(&server, &error), |()| done(&server)))
}

fn add_token(TokenArgs { user, label }: TokenArgs) -> Exit {
    let OneUserArgs { name, server } = user;
    if let Err(error) = output::check_stdout() {
        return misused(&error.to_string());
    }
    let token = new_token(random());
    let digest = token_digest(token.as_bytes()).expect("a new token has the form of a token");
    let object = json!({ "user": name, "label": label, "token": token });
    if let Err(error) = send(&server, AccessChange::AddToken { user: name, label, digest }.into()) {
        return fail(&server, &error);
    }
    let exit = show(&server, &object, &format!("{token}\n"));
    if exit != Exit::Done {
        print_error("the token is lost; remove it with raftkv user token remove, and add another one");
    }
    exit
}

pub(super) fn users(server: &ServerArgs, wanted: AccessQuery) -> Result<Vec<UserInfo>, Error> {
    match query(server, wanted)? {
        AccessReport::Users(users) => Ok(users),
        _ => Err(another_answer()),
    }
}

pub(super) fn describe(server: &ServerArgs, name: String) -> Result<UserInfo, Error> {
    users(server, AccessQuery::User(name))?.pop().ok_or_else(another_answer)
}

/// `None`: no user has this name.
pub(super) fn find(client: &mut Client, name: &str) -> Result<Option<UserInfo>, Error> {
    match query_by(client, AccessQuery::User(name.to_string()))? {
        AccessReport::Users(mut users) => Ok(users.pop()),
        AccessReport::Refused(AccessRefusal::UnknownUser) => Ok(None),
        _ => Err(another_answer()),
    }
}

fn table(users: &[UserInfo]) -> String {
    let mut rows = vec![["USER", "ROLES", "HOME", "RATE", "PASSWORD", "TOKENS"].map(String::from)];
    rows.extend(users.iter().map(|user| {
        [
            word_text(user.name.as_bytes()),
            names_text(&user.roles),
            if user.home.is_empty() { "-".to_string() } else { word_text(&user.home) },
            if user.requests_per_second == 0 { "-".to_string() } else { format!("{}/s", user.requests_per_second) },
            if user.has_password { "yes" } else { "no" }.to_string(),
            names_text(&user.tokens),
        ]
    }));
    aligned(&rows)
}
