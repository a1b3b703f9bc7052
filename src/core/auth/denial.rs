//! The sentences of refusals. Each names the user, the operation and the missing right. It shows only keys that the client has
//! named, and shows them as the client has.

use raftkv_api::access::{Caller, Home, Need, Permission, Privilege, Right, UserId};
use raftkv_api::{Error, ErrorCode, KeyRange};

use crate::authorizer::LeaseFacts;
use crate::rights::Rights;

/// Most bytes of a key that a sentence shows.
const SHOWN_BYTES_MAX: usize = 200;

pub(crate) fn of_user(rights: &Rights, need: Need<'_>, leases: &dyn LeaseFacts) -> Error {
    let why = missing_right(rights, need, leases);
    let message = format!("the user {:?} may not {}: {why}", rights.user, action(need, &rights.home));
    Error::new(ErrorCode::PermissionDenied, message)
}

/// The sentence for a node's log. It names no key, because a key may be a secret, and support archives hold the log.
pub(crate) fn without_keys(rights: Option<&Rights>, need: Need<'_>, leases: &dyn LeaseFacts) -> String {
    let action = match need.right {
        Right::Key(..) => format!("{} a key", need.operation),
        Right::Range(..) | Right::Prefix(..) => format!("{} a range of keys", need.operation),
        Right::Login | Right::Privilege(_) | Right::Lease(..) | Right::BeUser(_) | Right::HoldRole(_) => {
            action(need, &Home::default())
        }
    };
    match rights {
        Some(rights) => format!("the user {:?} may not {action}: {}", rights.user, missing_right(rights, need, leases)),
        None => format!("a client without a user may not {action}"),
    }
}

fn missing_right(rights: &Rights, need: Need<'_>, leases: &dyn LeaseFacts) -> String {
    let lacks_on_keys = |permission: Permission, start: &[u8]| match permission {
        _ if !start.starts_with(&rights.home.0) => "it is outside the user's home".to_string(),
        Permission::ReadWrite => "its roles lack the right read or write there".to_string(),
        single => format!("its roles lack the right {} there", single.as_str()),
    };
    match need.right {
        Right::Login => unreachable!("each user has this right"),
        Right::Key(permission, key) | Right::Prefix(permission, key) => lacks_on_keys(permission, key),
        Right::Range(permission, range) => lacks_on_keys(permission, &range.start),
        Right::Lease(_, lease) if ![Some(rights.id), Some(UserId::NOBODY)].contains(&leases.owner(lease)) => {
            "the lease belongs to another user".to_string()
        }
        Right::Lease(..) => "its roles lack that right on a key of the lease".to_string(),
        Right::Privilege(Privilege::Monitor) => "that needs the role monitor".to_string(),
        Right::Privilege(Privilege::Backup) if !rights.home.is_none() => {
            "that needs the role backup, and a user without a home; raftkv export saves the keys of a home".to_string()
        }
        Right::Privilege(Privilege::Backup) => "that needs the role backup".to_string(),
        Right::Privilege(Privilege::Compact) => "that needs the role compact".to_string(),
        Right::Privilege(Privilege::Scripts) => "that needs the role scripts".to_string(),
        Right::Privilege(Privilege::Root) | Right::BeUser(_) | Right::HoldRole(_) => {
            "that needs the role root".to_string()
        }
        Right::Privilege(Privilege::Node) => "no user may".to_string(),
    }
}

pub(crate) fn of_unauthenticated(caller: Caller, need: Need<'_>) -> Error {
    let message = if caller.is_anonymous() {
        format!("a client without a user may not {}; log in", action(need, &Home::default()))
    } else if caller == Caller::FAILED {
        "the last login of this connection has failed; log in".to_string()
    } else {
        "the user of this connection was removed, or its password, token or home has changed; log in again".to_string()
    };
    Error::new(ErrorCode::LoginRequired, message)
}

pub(crate) fn action(Need { operation, right }: Need<'_>, home: &Home) -> String {
    let object = match right {
        Right::Login | Right::Privilege(_) => return operation.to_string(),
        Right::Key(_, key) => keys_text(&KeyRange::key(key), home),
        Right::Range(_, range) => keys_text(range, home),
        Right::Prefix(_, prefix) => keys_text(&KeyRange::prefix(prefix), home),
        Right::Lease(_, lease) => format!("lease {lease}"),
        Right::BeUser(user) => format!("the user {user:?}"),
        Right::HoldRole(role) => format!("the role {role:?}"),
    };
    format!("{operation} {object}")
}

/// Names a range as a user with this home sees it.
pub fn keys_text(range: &KeyRange, home: &Home) -> String {
    let shown = |key: &[u8]| quoted(key.trim_prefix(&home.0[..]));
    let start = shown(&range.start);
    let end_of_all = KeyRange::prefix(&home.0).end;
    match &range.end {
        _ if range.only_key().is_some() => format!("the key {start}"),
        end if *end == end_of_all && range.start == home.0 => "all keys".to_string(),
        _ if *range == KeyRange::prefix(&range.start) => format!("the keys with the prefix {start}"),
        Some(end) if range.end != end_of_all => format!("the keys from {start} to before {}", shown(end)),
        _ => format!("the keys from {start} on"),
    }
}

/// One line of printable text.
fn quoted(key: &[u8]) -> String {
    let more = if key.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    let key = &key[..key.len().min(SHOWN_BYTES_MAX)];
    match str::from_utf8(key) {
        Ok(text) => format!("{text:?}{more}"),
        Err(_) => format!("\"{}\"{more}", key.escape_ascii()),
    }
}
