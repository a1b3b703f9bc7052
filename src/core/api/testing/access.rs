//! Random changes, queries and reports of users, roles and quotas.

use super::data::range;
use super::*;
use crate::Instruction;
use crate::access::{
    AccessChange, AccessMode, AccessQuery, AccessRefusal, AccessReport, AccessStatus, Credentials, Home, Identity,
    NewUser, Permission, Quota, QuotaInfo, RoleInfo, Rule, Secret, UserInfo,
};

/// The names are few, so that a series of changes meets its own users and roles.
fn name(random: &mut Random) -> String {
    one_of(["root", "home", "backup", "scripts", "ann", "zoë \"b\""], random).to_string()
}

pub fn secret(random: &mut Random) -> Secret {
    Secret::new(bytes(random, 1))
}

fn hash(random: &mut Random) -> Secret {
    if random.below(8) == 0 { secret(random) } else { Secret::new(format!("$2a$04${:053}", random.next())) }
}

fn home(random: &mut Random) -> Bytes {
    maybe(random, |random| bytes(random, 1)).unwrap_or_default()
}

fn rule(random: &mut Random) -> Rule {
    let range = if flag(random) { range(random) } else { KeyRange::prefix(name(random)) };
    Rule { permission: one_of(Permission::ALL, random), range }
}

fn quota(random: &mut Random) -> Quota {
    Quota { bytes: number(random), keys: number(random) }
}

pub fn credentials(random: &mut Random) -> Credentials {
    Credentials::password(maybe(random, name).unwrap_or_default(), bytes(random, 1))
}

/// A client learns its user and its home, but never its caller.
pub(super) fn identity(random: &mut Random) -> Identity {
    Identity { user: name(random), home: Home(name(random).into()), ..Identity::default() }
}

pub fn access_change(random: &mut Random) -> AccessChange {
    use AccessChange::*;
    let (user, role, label) = (name(random), name(random), name(random));
    let prefix = Bytes::from(one_of(["", "a", "ab", "b"], random));
    match random.below(20) {
        0 => SetMode(one_of(AccessMode::ALL, random)),
        1 => RemoveUser { user },
        2 => SetPassword { user, hash: maybe(random, hash) },
        3 => SetHome { user, home: home(random) },
        4 => SetRate { user, requests_per_second: number(random) },
        5 => GrantRole { user, role },
        6 => RevokeRole { user, role },
        7 => AddToken { user, label, digest: secret(random) },
        8 => RemoveToken { user, label },
        9 => AddRole { role },
        10 => RemoveRole { role },
        11 => AddRule { role, rule: rule(random) },
        12 => RemoveRule { role, range: rule(random).range },
        13 => SetQuota { prefix, quota: quota(random) },
        14 => RemoveQuota { prefix },
        15 => SetSigningKey(secret(random)),
        16 => SetRedisPrefix(prefix),
        _ => AddUser(NewUser {
            name: user,
            password: maybe(random, hash),
            home: home(random),
            requests_per_second: number(random),
            roles: several(random, name),
        }),
    }
}

pub fn access_query(random: &mut Random) -> AccessQuery {
    use AccessQuery::*;
    let explain = Explain { user: name(random), rule: rule(random) };
    one_of([Status, Users, User(name(random)), Roles, Role(name(random)), Quotas, RedisPrefix, explain], random)
}

/// Such an instruction must be the whole routine.
pub fn access_instruction(random: &mut Random) -> Instruction {
    if random.below(3) == 0 { access_query(random).into() } else { access_change(random).into() }
}

pub fn access_report(random: &mut Random) -> AccessReport {
    let user = |random: &mut Random| UserInfo {
        name: name(random),
        has_password: flag(random),
        home: home(random),
        requests_per_second: number(random),
        roles: several(random, name),
        tokens: several(random, name),
    };
    let role = |random: &mut Random| RoleInfo { name: name(random), rules: several(random, rule) };
    let used = |random: &mut Random| QuotaInfo { prefix: bytes(random, 0), quota: quota(random), used: quota(random) };
    match random.below(7) {
        0 => AccessReport::Refused(AccessRefusal::from_number(1 + random.below(24) as u8).expect("it is in use")),
        1 => AccessReport::Status(AccessStatus { mode: one_of(AccessMode::ALL, random), changes: number(random) }),
        2 => AccessReport::Users(several(random, user)),
        3 => AccessReport::Roles(several(random, role)),
        4 => AccessReport::Quotas(several(random, used)),
        5 => AccessReport::RedisPrefix(bytes(random, 0)),
        _ => AccessReport::Explanation { is_allowed: flag(random), sentence: text(random) },
    }
}
