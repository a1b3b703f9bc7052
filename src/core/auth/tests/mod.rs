//! Tests of users and permissions, by topic. `raftkv_kv` tests leases, sessions and the use of quotas.

mod changes;
mod items;
mod keys;
mod logins;
mod rates;
mod requests;
mod secrets;
mod token_expiry;

use bytes::Bytes;
use raftkv_api::access::AccessChange::*;
use raftkv_api::access::{AccessChange, AccessMode, Caller, NewUser, Permission, Rule, Secret};
use raftkv_api::{KeyRange, testing};
use raftkv_base::Random;

use crate::{Access, NoLeases, ROOT};

/// A hash as etcd writes it.
fn plain_hash(password: &[u8]) -> Secret {
    Secret::new(bcrypt::hash_with_salt(password, 4, [7; 16]).unwrap().format_for_version(bcrypt::Version::TwoA))
}

fn apply(access: &mut Access, changes: impl IntoIterator<Item = AccessChange>) {
    for change in changes {
        assert_eq!(access.apply(Caller::NODE, &change), Ok(()), "{change:?}");
    }
}

fn add_user(name: &str, home: &[u8], roles: &[&str]) -> AccessChange {
    let roles = roles.iter().map(|role| role.to_string()).collect();
    AddUser(NewUser { name: name.into(), home: Bytes::copy_from_slice(home), roles, ..NewUser::default() })
}

fn add_rule(role: &str, permission: Permission, range: KeyRange) -> AccessChange {
    AddRule { role: role.into(), rule: Rule { permission, range } }
}

/// A state with the user root, in which authentication is on.
fn protected(changes: impl IntoIterator<Item = AccessChange>) -> Access {
    let mut access = Access::default();
    apply(&mut access, [add_user(ROOT, b"", &[ROOT]), SetMode(AccessMode::On)].into_iter().chain(changes));
    access
}

fn caller_of(access: &Access, user: &str) -> Caller {
    access.identify_certificate(user).unwrap().caller
}

fn restored<'a>(items: impl IntoIterator<Item = &'a [u8]>) -> Option<Access> {
    let mut access = Access::default();
    items.into_iter().try_for_each(|item| access.restore(item)).map(|()| access)
}

/// The whole state, with its derived tables.
fn text_of(access: &Access) -> String {
    format!("{access:?} {:?} {}", Vec::from_iter(access.items()), access.digest())
}
