//! Translates users and roles into etcd's. No user gets a right on a key that it lacked.
//!
//! etcd has no homes, and a role can reach beyond the home of its holder. So a user with a home loses its roles. It gets a new role
//! instead, whose rules are cut to the home.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::access::limits::NAME_BYTES_MAX;
use raftkv_api::access::{AccessMode, AccessQuery, AccessReport, Permission, Rule, UserInfo};
use raftkv_api::{KeyRange, Order};
use raftkv_auth::{Access, HOME, ROOT};

use crate::schema::{Role, User, authpb};

/// As the start of a rule, this is the least key. As its end, it says that the rule has no end.
const ZERO: &[u8] = &[0];

enum RoleOrigin {
    Stored(Vec<Rule>),
    /// The rules are made on demand, because many users can hold the same large roles.
    Home(UserInfo),
}

#[derive(Default)]
pub struct EtcdUsers {
    access: Access,
    roles: BTreeMap<String, RoleOrigin>,
    /// The roles of each user. They are sorted, because etcd finds the role root by a binary search.
    grants: BTreeMap<String, Vec<String>>,
    differences: BTreeSet<&'static str>,
}

impl EtcdUsers {
    pub fn new(access: Access) -> EtcdUsers {
        let reports = [AccessQuery::Roles, AccessQuery::Users].map(|query| access.describe(&query));
        let [AccessReport::Roles(roles), AccessReport::Users(users)] = reports else {
            unreachable!("these queries are never refused")
        };
        let roles = roles.into_iter().map(|role| (role.name, RoleOrigin::Stored(role.rules))).collect();
        let mut translated = EtcdUsers { access, roles, ..EtcdUsers::default() };
        if translated.access.mode() == AccessMode::Trial {
            translated.differences.insert("etcd has no trial of authentication, so authentication is off there");
        }
        if matches!(translated.access.describe(&AccessQuery::Quotas), AccessReport::Quotas(all) if !all.is_empty()) {
            translated.differences.insert("etcd ignores the quotas of prefixes");
        }
        for user in users {
            translated.note_losses(&user);
            translated.add_user(user);
        }
        translated
    }

    fn note_losses(&mut self, user: &UserInfo) {
        if !user.tokens.is_empty() {
            self.differences.insert("etcd accepts no tokens of raftkv; each user needs a password or a certificate");
        }
        if user.requests_per_second > 0 {
            self.differences.insert("etcd ignores the rate limits of users");
        }
        if !user.home.is_empty() {
            self.differences
                .insert("etcd has no homes; a user with a home must name whole keys, and gets a role for them");
        }
        if user.roles.iter().any(|role| role != HOME && !self.exists_in_etcd(role)) {
            self.differences.insert("in etcd, users lose all built-in roles except root");
        }
    }

    fn exists_in_etcd(&self, role: &str) -> bool {
        role == ROOT || matches!(self.roles.get(role), Some(RoleOrigin::Stored(_)))
    }

    fn add_user(&mut self, mut user: UserInfo) {
        if user.home.is_empty() {
            // A later role with the name of a built-in role would otherwise have holders at once.
            user.roles.retain(|role| self.exists_in_etcd(role));
            self.grants.insert(user.name, user.roles);
            return;
        }
        let mut role = format!("home-{}", user.name);
        let mut attempt = 0;
        while role.len() > NAME_BYTES_MAX || self.roles.contains_key(&role) {
            role = format!("home-{}-{attempt}", self.grants.len());
            attempt += 1;
        }
        self.grants.insert(user.name.clone(), vec![role.clone()]);
        self.roles.insert(role, RoleOrigin::Home(user));
    }

    /// One sentence for each kind of loss.
    pub fn differences(&self) -> impl Iterator<Item = &'static str> {
        self.differences.iter().copied()
    }

    pub fn is_enabled(&self) -> bool {
        self.access.mode() == AccessMode::On
    }

    /// etcd takes the revision 0 for a request without a user.
    pub fn revision(&self) -> u64 {
        self.access.changes() + 1
    }

    /// The user with the least name after `name`.
    pub fn user_after(&self, name: &str) -> Option<(&str, User)> {
        let (name, roles) = entry_after(&self.grants, name)?;
        let password = self.access.password_of(name).map(|(_, hash)| hash.expose().to_vec());
        let options = Some(authpb::UserAddOptions { no_password: password.is_none() });
        let roles = roles.iter().map(|role| role.clone().into()).collect();
        Some((name, User { name: name.into(), password: password.unwrap_or_default(), roles, options }))
    }

    /// The role with the least name after `name`.
    pub fn role_after(&self, name: &str) -> Option<(&str, Role)> {
        let (name, origin) = entry_after(&self.roles, name)?;
        let permissions = match origin {
            RoleOrigin::Stored(rules) => permissions_within(b"", rules),
            RoleOrigin::Home(user) => self.permissions_of(user),
        };
        Some((name, Role { name: name.into(), permissions }))
    }

    /// The number of rules from which a role is made. It measures the work of [`EtcdUsers::role_after`].
    pub fn examined_rules(&self, role: &str) -> usize {
        let stored_rules = |role: &str| match self.roles.get(role) {
            Some(RoleOrigin::Stored(rules)) => rules.len(),
            _ => 0,
        };
        match self.roles.get(role) {
            Some(RoleOrigin::Home(user)) => user.roles.iter().map(|held| stored_rules(held)).sum(),
            _ => stored_rules(role),
        }
    }

    fn permissions_of(&self, user: &UserInfo) -> Vec<authpb::Permission> {
        let all_keys = [Rule { permission: Permission::ReadWrite, range: KeyRange::default() }];
        let rules = user.roles.iter().flat_map(|role| match self.roles.get(role) {
            Some(RoleOrigin::Stored(rules)) => &rules[..],
            None if role == HOME => &all_keys,
            _ => &[],
        });
        permissions_within(&user.home, rules)
    }
}

fn entry_after<'a, T>(map: &'a BTreeMap<String, T>, name: &str) -> Option<(&'a str, &'a T)> {
    map.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next().map(|(name, value)| (&name[..], value))
}

/// Cuts the rules to the keys with `prefix`. The result is sorted, as etcd expects.
fn permissions_within<'a>(prefix: &[u8], rules: impl IntoIterator<Item = &'a Rule>) -> Vec<authpb::Permission> {
    let end_of_prefix = KeyRange::prefix(prefix).end;
    let mut ranges = BTreeMap::new();
    for rule in rules {
        let mut range = rule.range.clone().starting_at(prefix.max(ZERO), Order::Ascending);
        range.end = range.end.into_iter().chain(end_of_prefix.clone()).min();
        // An empty range can end at `ZERO`, which would grant all keys in etcd.
        if range.contains(&range.start) {
            let known = ranges.entry(range).or_insert(rule.permission);
            if *known != rule.permission {
                *known = Permission::ReadWrite;
            }
        }
    }
    let encode = |(range, permission): (KeyRange, Permission)| {
        let range_end = if range.only_key().is_some() { &[] } else { range.end.as_deref().unwrap_or(ZERO) };
        let range_end = Bytes::copy_from_slice(range_end);
        authpb::Permission { perm_type: permission as i32, key: range.start, range_end }
    };
    ranges.into_iter().map(encode).collect()
}
