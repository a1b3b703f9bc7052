//! The users and rules of the loads that run with authentication.

use std::io;

use raftkv_auth::secrets::{new_token, token_digest};
use raftkv_base::access::{AccessChange, AccessMode, NewUser, Permission, Rule};
use raftkv_base::api::{IfNotLeading, Request};
use raftkv_base::{Instruction, KeyRange};

use crate::loads::KEYS;
use crate::talk::Talk;

pub const CALLER: &str = "user500";
const USERS: u64 = 1000;
const RULES: u64 = 100;

/// Turns authentication on, and returns the token of [`CALLER`].
pub fn protect(talk: &mut Talk) -> io::Result<String> {
    let token = new_token([1; 32]);
    let digest = token_digest(token.as_bytes()).expect("it is a token");
    let user = |name: String, role: &str| {
        AccessChange::AddUser(NewUser { name, roles: vec![role.to_string()], ..NewUser::default() })
    };
    let mut changes = vec![user("root".into(), "root"), AccessChange::AddRole { role: "load".into() }];
    changes.extend((0..RULES).map(|number| AccessChange::AddRule { role: "load".into(), rule: rule(number) }));
    changes.extend((1..USERS).map(|number| user(format!("user{number}"), "load")));
    changes.push(AccessChange::AddToken { user: CALLER.into(), label: "meter".into(), digest });
    changes.push(AccessChange::SetMode(AccessMode::On));
    for changes in changes.chunks(100) {
        talk.frames(
            changes.iter().map(|change| Request::from(Instruction::from(change.clone()))),
            IfNotLeading::Refuse,
        )?;
    }
    Ok(token)
}

/// The rules have gaps between them, so that a node can't merge them.
fn rule(number: u64) -> Rule {
    let (first, last) = (number * KEYS / RULES, (number + 1) * KEYS / RULES - 1);
    Rule {
        permission: Permission::ReadWrite,
        range: KeyRange::between(format!("key:{first:07}"), format!("key:{last:07}~")),
    }
}
