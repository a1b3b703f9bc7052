//! `raftkv role`: the roles and their rules.

use clap::{Args, Subcommand};
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport, Home, Permission, RoleInfo, Rule};
use raftkv_auth::{BUILT_IN_ROLES, ROOT, keys_text};
use raftkv_client::{Client, Error};
use raftkv_json::bytes_json;
use serde_json::{Value, json};

use super::key_args::{RuleKeyArgs, permission};
use super::{
    another_answer, change, done, fail, misused, name_of, query, query_by, read_for_warning, refused, send_by, show,
    word_text,
};
use crate::Exit;
use crate::arguments::client::ServerArgs;
use crate::output::print_error;
use crate::output::table::aligned;

/// Adds, shows, changes and removes roles, which grant permissions on keys
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv role add billing
  raftkv role grant billing readwrite --prefix invoices/
  raftkv role grant billing read --from prices/a --before prices/n
  raftkv role revoke billing --prefix invoices/

For a user with a home, a rule must name the stored key, which begins with the home. See raftkv manual \
security#users-permissions-and-quotas.")]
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
    /// Removes a role, and takes it from all its users
    Remove(OneRoleArgs),
    /// Grants a permission on a key, a prefix or a range. It replaces the role's rule for exactly these keys
    #[command(after_help = "Example:\n  raftkv role grant billing readwrite --prefix invoices/")]
    // clap would print the keys first.
    #[command(override_usage = "raftkv role grant [OPTIONS] <ROLE> <read|write|readwrite> \
                                <KEY|--prefix <PREFIX>|--from <KEY>|--before <KEY>|--all>")]
    Grant {
        #[command(flatten)]
        role: OneRoleArgs,
        /// The permission
        #[arg(value_name = "read|write|readwrite", value_parser = permission)]
        permission: Permission,
        #[command(flatten)]
        keys: RuleKeyArgs,
    },
    /// Removes the role's rule for exactly these keys
    // clap would print the keys first.
    #[command(override_usage = "raftkv role revoke [OPTIONS] <ROLE> \
                                <KEY|--prefix <PREFIX>|--from <KEY>|--before <KEY>|--all>")]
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
            Ok(AccessReport::Roles(roles)) => {
                let roles = RoleList::all(roles);
                show(&server, &json!({ "roles": roles.json() }), &roles.table())
            }
            Ok(_) => fail(&server, &another_answer()),
            Err(error) => fail(&server, &error),
        },
        RoleCommand::Remove(role) => change(&role.server, AccessChange::RemoveRole { role: role.name }),
        RoleCommand::Grant { role, permission, keys } => match keys.range() {
            Ok(range) => {
                keys.warn_about_wildcard();
                grant(&role, Rule { permission, range }).unwrap_or_else(|error| fail(&role.server, &error))
            }
            Err(why) => misused(&why),
        },
        RoleCommand::Revoke { role, keys } => match keys.range() {
            Ok(range) => change(&role.server, AccessChange::RemoveRule { role: role.name, range }),
            Err(why) => misused(&why),
        },
    }
}

/// The new rule replaces the role's rule for the same keys, so a grant can take a right away.
fn grant(OneRoleArgs { name, server }: &OneRoleArgs, rule: Rule) -> Result<Exit, Error> {
    let mut client = server.client();
    let read_role = |reader: &mut Client| query_by(reader, AccessQuery::Role(name.clone()));
    let old_rules = match read_for_warning(&mut client, read_role)? {
        Some(AccessReport::Roles(roles)) => roles.into_iter().flat_map(|role| role.rules).collect(),
        _ => Vec::new(),
    };
    send_by(&mut client, AccessChange::AddRule { role: name.clone(), rule: rule.clone() }.into())?;
    if let Some(old) = old_rules.iter().find(|old| old.range == rule.range)
        && rule.permission != Permission::ReadWrite
        && rule.permission != old.permission
    {
        let lost = if rule.permission.reads() { Permission::Write } else { Permission::Read };
        print_error(&format!(
            "warning: the new rule replaces the rule {} on {}, so the role has lost its right {}; for both rights, grant \
             readwrite",
            old.permission.as_str(),
            keys_text(&old.range, &Home::default()),
            lost.as_str()
        ));
    }
    Ok(done(server))
}

/// The cluster would take a built-in name for the sake of etcd's users, and the role would lose its meaning.
fn add(OneRoleArgs { name, server }: OneRoleArgs) -> Exit {
    if BUILT_IN_ROLES.iter().any(|(built_in, _)| *built_in == name) {
        let why = format!("the role {name} is built in; give it to a user with raftkv user grant USER {name}");
        return fail(&server, &refused(why));
    }
    change(&server, AccessChange::AddRole { role: name })
}

/// Roles with their rights.
pub(super) struct RoleList {
    /// Each with its meaning.
    built_in: Vec<(&'static str, &'static str)>,
    added: Vec<RoleInfo>,
}

impl RoleList {
    /// A stored role replaces a built-in one, except for root.
    fn all(mut added: Vec<RoleInfo>) -> RoleList {
        added.retain(|role| role.name != ROOT);
        let built_in = BUILT_IN_ROLES.into_iter().filter(|(name, _)| added.iter().all(|role| role.name != *name));
        RoleList { built_in: built_in.collect(), added }
    }

    /// Asks for each role alone, as its holders may.
    pub fn ask(client: &mut Client, names: &[String]) -> Result<RoleList, Error> {
        let mut stored = Vec::new();
        for name in names {
            if let AccessReport::Roles(roles) = query_by(client, AccessQuery::Role(name.clone()))? {
                stored.extend(roles);
            }
        }
        let mut list = RoleList::all(stored);
        list.built_in.retain(|(built_in, _)| names.iter().any(|name| name == built_in));
        Ok(list)
    }

    pub fn json(&self) -> Value {
        let rule_json = |Rule { permission, range }: &Rule| {
            let before = range.end.as_deref().map(bytes_json);
            json!({ "permission": permission.as_str(), "from": bytes_json(&range.start), "before": before })
        };
        let built_in = self.built_in.iter().map(|(name, _)| json!({ "name": name, "built_in": true, "rules": [] }));
        let added = self.added.iter().map(|RoleInfo { name, rules }| {
        json!({ "name": name, "built_in": false, "rules": Vec::from_iter(rules.iter().map(rule_json)) })
    });
        built_in.chain(added).collect()
    }

    pub fn table(&self) -> String {
        let mut rows = vec![["ROLE", "RIGHT", "ON"].map(String::from)];
        rows.extend(self.built_in.iter().map(|&(name, meaning)| [name, "built in", meaning].map(String::from)));
        for RoleInfo { name, rules } in &self.added {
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
}
