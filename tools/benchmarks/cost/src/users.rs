//! The users and rules of the loads that run with authentication.

use std::io;

use raftkv_api::access::{AccessChange, AccessMode, NewUser, Permission, Rule};
use raftkv_api::{IfNotLeading, Instruction, KeyRange, Request};
use raftkv_auth::secrets::{new_token, token_digest};
use raftkv_base::LogIndex;

use crate::loads::{KEYS, Kind};
use crate::talk::Talk;

pub const CALLER: &str = "user500";
const USERS: u64 = 1000;
const RULES: u64 = 100;

/// Turns authentication on, and returns the token of [`CALLER`].
pub fn protect(talk: &mut Talk) -> io::Result<String> {
    let [token, token_of_root] = [[1; 32], [2; 32]].map(new_token);
    let add_token = |user: &str, token: &str| {
        let digest = token_digest(token.as_bytes()).expect("it is a token");
        AccessChange::AddToken { user: user.into(), label: "cost".into(), digest }
    };
    let user = |name: String, role: &str| {
        AccessChange::AddUser(NewUser { name, roles: vec![role.to_string()], ..NewUser::default() })
    };
    let mut changes = vec![user("root".into(), "root"), AccessChange::AddRole { role: "load".into() }];
    changes.extend((0..RULES).map(|number| AccessChange::AddRule { role: "load".into(), rule: rule(number) }));
    changes.extend((1..USERS).map(|number| user(format!("user{number}"), "load")));
    changes.extend([add_token(CALLER, &token), add_token("root", &token_of_root)]);
    changes.push(AccessChange::SetMode(AccessMode::On));
    for changes in changes.chunks(100) {
        talk.frames(
            changes.iter().map(|change| Request::from(Instruction::from(change.clone()))),
            IfNotLeading::Refuse,
        )?;
    }
    // A node takes a snapshot when authentication is turned on. It must end before the count.
    talk.log_in(Kind::Frame(crate::loads::get), &token_of_root)?;
    talk.frames([Request::Snapshot { at_least: LogIndex(0) }], IfNotLeading::Refuse)?;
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
