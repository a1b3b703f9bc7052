//! `raftkv role`: the roles and their rules.

use clap::{Args, Subcommand};
use raftkv_auth::{BUILT_IN_ROLES, ROOT, keys_text};
use raftkv_base::access::{AccessChange, AccessQuery, AccessReport, Home, Permission, RoleInfo, Rule};
use raftkv_http::json::bytes_json;
use serde_json::{Value, json};

use super::key_args::{RuleKeyArgs, permission};
use super::{another_answer, change, fail, misused, name_of, query, refused, show, word_text};
use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::table::aligned;

/// Adds, shows, changes and removes roles, which grant rights on keys
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv role add billing
  raftkv role grant billing readwrite --prefix invoices/
  raftkv role grant billing read --from prices/a --before prices/n
  raftkv role revoke billing --prefix invoices/

A rule names whole keys, also for a user with a home. See raftkv manual users.")]
pub struct RoleArgs {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Subcommand, Debug)]
enum RoleCommand {
    /// Adds a role without rules
    Add(OneRoleArgs),
    /// Shows all roles and their rules in a table
    List(ServerArgs),
    /// Removes a role, also from its users
    Remove(OneRoleArgs),
    /// Grants a right on a key, a prefix or a range. It replaces the role's rule for exactly these keys
    Grant {
        #[command(flatten)]
        role: OneRoleArgs,
        /// The right
        #[arg(value_name = "read|write|readwrite", value_parser = permission)]
        permission: Permission,
        #[command(flatten)]
        keys: RuleKeyArgs,
    },
    /// Removes the role's rule for exactly these keys
    Revoke {
        #[command(flatten)]
        role: OneRoleArgs,
        #[command(flatten)]
        keys: RuleKeyArgs,
    },
}

#[derive(Args, Debug)]
struct OneRoleArgs {
    /// The name of the role
    #[arg(value_name = "ROLE", value_parser = name_of("role"))]
    name: String,
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: RoleArgs) -> Exit {
    match args.command {
        RoleCommand::Add(role) => add(role),
        RoleCommand::List(server) => match query(&server, AccessQuery::Roles) {
            Ok(AccessReport::Roles(roles)) => show(&server, &roles_json(&roles), &table(&roles)),
            Ok(_) => fail(&server, &another_answer()),
            Err(error) => fail(&server, &error),
        },
        RoleCommand::Remove(role) => change(&role.server, AccessChange::RemoveRole { role: role.name }),
        RoleCommand::Grant { role, permission, keys } => match keys.range() {
            Ok(range) => {
                change(&role.server, AccessChange::AddRule { role: role.name, rule: Rule { permission, range } })
            }
            Err(why) => misused(&why),
        },
        RoleCommand::Revoke { role, keys } => match keys.range() {
            Ok(range) => change(&role.server, AccessChange::RemoveRule { role: role.name, range }),
            Err(why) => misused(&why),
        },
    }
}

/// The cluster would take a built-in name for the sake of etcd's users, and the role would lose its meaning.
fn add(OneRoleArgs { name, server }: OneRoleArgs) -> Exit {
    if BUILT_IN_ROLES.iter().any(|(built_in, _)| *built_in == name) {
        let why = format!("the role {name} is built in; give it to a user with raftkv user grant USER {name}");
        return fail(&server, &refused(why));
    }
    change(&server, AccessChange::AddRole { role: name })
}

/// The built-in roles that no stored role replaces, each with its meaning.
fn built_in(stored: &[RoleInfo]) -> impl Iterator<Item = (&'static str, &'static str)> {
    BUILT_IN_ROLES.into_iter().filter(|(name, _)| *name == ROOT || stored.iter().all(|role| role.name != *name))
}

/// The rules of a stored role root have no effect.
fn with_rules(stored: &[RoleInfo]) -> impl Iterator<Item = &RoleInfo> {
    stored.iter().filter(|role| role.name != ROOT)
}

fn roles_json(stored: &[RoleInfo]) -> Value {
    let rule_json = |Rule { permission, range }: &Rule| {
        let before = range.end.as_deref().map(bytes_json);
        json!({ "permission": permission.as_str(), "from": bytes_json(&range.start), "before": before })
    };
    let built_in = built_in(stored).map(|(name, _)| json!({ "name": name, "built_in": true, "rules": [] }));
    let added = with_rules(stored).map(|RoleInfo { name, rules }| {
        json!({ "name": name, "built_in": false, "rules": Vec::from_iter(rules.iter().map(rule_json)) })
    });
    json!({ "roles": Vec::from_iter(built_in.chain(added)) })
}

fn table(stored: &[RoleInfo]) -> String {
    let mut rows = vec![["ROLE", "RIGHT", "ON"].map(String::from)];
    rows.extend(built_in(stored).map(|(name, meaning)| [name, "built in", meaning].map(String::from)));
    for RoleInfo { name, rules } in with_rules(stored) {
        let name = word_text(name.as_bytes());
        if rules.is_empty() {
            rows.push([name.as_str(), "-", "-"].map(String::from));
        }
        for Rule { permission, range } in rules {
            rows.push([name.clone(), permission.as_str().to_string(), keys_text(range, &Home::default())]);
        }
    }
    aligned(&rows)
}
