//! The rights of one user. Each change of the user, or of one of its roles, makes the user's rights anew.

use std::sync::{Arc, LazyLock};

use raftkv_api::KeyRange;
use raftkv_api::access::{Home, Permission, Privilege, Rule, UserId};

use crate::key_index::KeyHead;
use crate::key_set::KeySet;

/// The name of a user, and of a role.
pub const ROOT: &str = "root";
pub const BACKUP: &str = "backup";
const MONITOR: &str = "monitor";
const COMPACT: &str = "compact";
pub const HOME: &str = "home";
/// It exists from `REDIS_LEVEL` on.
pub const SCRIPTS: &str = "scripts";

/// The roles that exist without a command, each with its meaning. Users of etcd may have a role of their own with one of these
/// names. That role replaces the built-in one, except for root.
pub const BUILT_IN_ROLES: [(&str, &str); 6] = [
    (ROOT, "everything"),
    (MONITOR, "the status, latencies, metrics and quotas"),
    (BACKUP, "backups and exports, which hold all keys"),
    (COMPACT, "etcd's compaction, which shortens the history of all keys"),
    (HOME, "read and write in the user's own home"),
    (SCRIPTS, "Redis's scripts, on the keys that the other roles grant"),
];

/// The keys of one role.
#[derive(Debug, Default)]
pub(crate) struct RoleKeys {
    read: KeySet,
    write: KeySet,
}

static ALL_KEYS: LazyLock<Arc<RoleKeys>> = LazyLock::new(|| {
    Arc::new(RoleKeys::from_rules(&[Rule { permission: Permission::ReadWrite, range: KeyRange::default() }]))
});

/// One half of a [`Permission`].
#[derive(Clone, Copy)]
pub(crate) enum KeyUse {
    Read,
    Write,
}

impl RoleKeys {
    pub fn from_rules(rules: &[Rule]) -> RoleKeys {
        let set = |has: fn(Permission) -> bool| {
            KeySet::from_ranges(
                rules.iter().filter(|rule| has(rule.permission)).map(|rule| rule.range.clone()).collect(),
            )
        };
        RoleKeys { read: set(Permission::reads), write: set(Permission::writes) }
    }

    #[inline(always)]
    fn set(&self, key_use: KeyUse) -> &KeySet {
        match key_use {
            KeyUse::Read => &self.read,
            KeyUse::Write => &self.write,
        }
    }
}

#[derive(Debug, Default)]
pub struct Rights {
    pub user: String,
    pub id: UserId,
    pub home: Home,
    /// 0 sets no limit.
    pub requests_per_second: u64,
    pub roles: Vec<String>,
    powers: Vec<Privilege>,
    keys: Vec<Arc<RoleKeys>>,
}

impl Rights {
    pub(crate) fn new(user: &str, id: UserId, home: Home, requests_per_second: u64) -> Rights {
        Rights { user: user.to_string(), id, home, requests_per_second, ..Rights::default() }
    }

    /// The rights of a caller that is no user.
    pub(crate) fn unlimited(name: &str, more: Option<Privilege>) -> Rights {
        let mut rights = Rights { user: name.to_string(), ..Rights::default() };
        rights.add_role(ROOT, None);
        rights.powers.extend(more);
        rights
    }

    /// `stored`: the keys of the role with this name, if a command has added one.
    pub(crate) fn add_role(&mut self, name: &str, stored: Option<&Arc<RoleKeys>>) {
        self.roles.push(name.to_string());
        match (name, stored) {
            (ROOT, _) => {
                self.powers.extend([
                    Privilege::Root,
                    Privilege::Monitor,
                    Privilege::Backup,
                    Privilege::Compact,
                    Privilege::Scripts,
                ]);
                self.keys.insert(0, Arc::clone(&ALL_KEYS));
            }
            (_, Some(keys)) => self.keys.push(Arc::clone(keys)),
            (MONITOR, None) => self.powers.push(Privilege::Monitor),
            (BACKUP, None) => self.powers.push(Privilege::Backup),
            (COMPACT, None) => self.powers.push(Privilege::Compact),
            (SCRIPTS, None) => self.powers.push(Privilege::Scripts),
            (HOME, None) if !self.home.is_none() => self.keys.insert(0, Arc::clone(&ALL_KEYS)),
            (_, None) => {}
        }
    }

    pub fn has(&self, power: Privilege) -> bool {
        self.powers.contains(&power)
    }

    /// Whether a role has `key`. It may lie outside the home.
    #[inline(always)]
    pub(crate) fn has_key(&self, key_use: KeyUse, key: &[u8]) -> bool {
        let head = KeyHead::from_key(key);
        for keys in &self.keys {
            if keys.set(key_use).index.surely_contains(head) {
                return true;
            }
        }
        self.span_of(key_use, key).is_some()
    }

    /// A span of one role that contains `key`. It may reach beyond the home.
    #[inline(never)]
    pub(crate) fn span_of(&self, key_use: KeyUse, key: &[u8]) -> Option<&KeyRange> {
        self.keys.iter().find_map(|keys| keys.set(key_use).span_of(key))
    }

    /// Whether the roles together cover `range`, and the home does. An empty range needs the right on its start, as in etcd.
    pub(crate) fn covers(&self, key_use: KeyUse, range: &KeyRange) -> bool {
        let reaches_end = |end: Option<&[u8]>| end.is_none_or(|end| range.end.as_deref().is_some_and(|own| own <= end));
        if !range.start.starts_with(&self.home.0) || !reaches_end(KeyRange::prefix(&self.home.0).end.as_deref()) {
            return false;
        }
        let mut next = &range.start;
        while let Some(span) = self.span_of(key_use, next) {
            match &span.end {
                Some(end) if !reaches_end(Some(end)) => next = end,
                _ => return true,
            }
        }
        false
    }
}
