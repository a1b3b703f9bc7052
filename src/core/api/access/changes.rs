//! The commands that change or describe users, roles and quotas. Each travels as the only instruction of a routine.

use std::fmt;

use bytes::Bytes;
use raftkv_base::limits::KEY_BYTES_MAX;

use super::limits::*;
use super::{AccessMode, Permission, Secret};
use crate::KeyRange;

/// A role's permission on some keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub permission: Permission,
    pub range: KeyRange,
}

/// The bounds for the keys with one prefix. 0 sets no bound. Keys and values count with their lengths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    pub bytes: u64,
    pub keys: u64,
}

impl Quota {
    /// A quota is nearly full from this use of either bound on. `tools/monitoring/alerts.yml` has the same figure.
    pub const NEARLY_FULL_RATIO: f64 = 0.9;

    /// The used part of the bound on the bytes. `None`: there is no such bound.
    pub fn bytes_ratio(self, used: Quota) -> Option<f64> {
        (self.bytes > 0).then(|| used.bytes as f64 / self.bytes as f64)
    }

    /// The used part of the bound on the keys. `None`: there is no such bound.
    pub fn keys_ratio(self, used: Quota) -> Option<f64> {
        (self.keys > 0).then(|| used.keys as f64 / self.keys as f64)
    }

    /// The used part of the fuller bound. It exceeds 1 if the quota was set below its use.
    pub fn used_ratio(self, used: Quota) -> f64 {
        self.bytes_ratio(used).unwrap_or(0.0).max(self.keys_ratio(used).unwrap_or(0.0))
    }

    pub fn is_nearly_full(self, used: Quota) -> bool {
        self.used_ratio(used) >= Quota::NEARLY_FULL_RATIO
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewUser {
    pub name: String,
    /// A hash of bcrypt.
    pub password: Option<Secret>,
    pub home: Bytes,
    /// 0 sets no limit.
    pub requests_per_second: u64,
    pub roles: Vec<String>,
}

/// A change makes no revision of the store. Its result is `Done`, or an [`AccessReport::Refused`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessChange {
    SetMode(AccessMode),
    AddUser(NewUser),
    RemoveUser {
        user: String,
    },
    SetPassword {
        user: String,
        hash: Option<Secret>,
    },
    SetHome {
        user: String,
        home: Bytes,
    },
    SetRate {
        user: String,
        requests_per_second: u64,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddToken {
        user: String,
        label: String,
        digest: Secret,
    },
    RemoveToken {
        user: String,
        label: String,
    },
    AddRole {
        role: String,
    },
    RemoveRole {
        role: String,
    },
    /// Replaces the role's rule for the same range.
    AddRule {
        role: String,
        rule: Rule,
    },
    RemoveRule {
        role: String,
        range: KeyRange,
    },
    SetQuota {
        prefix: Bytes,
        quota: Quota,
    },
    RemoveQuota {
        prefix: Bytes,
    },
    /// The key that signs the tokens of etcd's logins. Only a leader proposes it.
    SetSigningKey(Secret),
    /// Confines the clients of Redis that have no home. An empty prefix ends that.
    SetRedisPrefix(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessQuery {
    Status,
    Users,
    User(String),
    Roles,
    Role(String),
    Quotas,
    RedisPrefix,
    /// Whether the user would have this permission. The range is one that the user would name, so it lies in the home.
    Explain {
        user: String,
        rule: Rule,
    },
}

/// The answer to an [`AccessQuery`], or to a change that has failed. It holds no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessReport {
    Refused(AccessRefusal),
    Status(AccessStatus),
    Users(Vec<UserInfo>),
    Roles(Vec<RoleInfo>),
    Quotas(Vec<QuotaInfo>),
    RedisPrefix(Bytes),
    Explanation { is_allowed: bool, sentence: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessStatus {
    pub mode: AccessMode,
    /// The number of changes so far.
    pub changes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserInfo {
    pub name: String,
    pub has_password: bool,
    pub home: Bytes,
    pub requests_per_second: u64,
    pub roles: Vec<String>,
    /// The labels.
    pub tokens: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleInfo {
    pub name: String,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaInfo {
    pub prefix: Bytes,
    pub quota: Quota,
    pub used: Quota,
}

macro_rules! refusals {
    ($($name:ident = $number:literal, $sentence:literal;)*) => {
        /// Why a change has changed nothing. The numbers are part of the disk and wire formats.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AccessRefusal { $($name = $number,)* }

        impl AccessRefusal {
            pub fn from_number(number: u8) -> Option<AccessRefusal> {
                match number { $($number => Some(AccessRefusal::$name),)* _ => None }
            }
        }

        impl fmt::Display for AccessRefusal {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self { $(AccessRefusal::$name => write!(f, $sentence),)* }
            }
        }
    };
}

refusals! {
    UserExists = 1, "a user has this name already";
    UnknownUser = 2, "no user has this name; raftkv user list shows the users";
    RoleExists = 3, "a role has this name already";
    UnknownRole = 4, "no role has this name; raftkv role list shows the roles";
    RoleNotHeld = 5, "the user does not have this role";
    UnknownRule = 6, "the role has no rule for exactly these keys; raftkv role list shows its rules";
    TokenExists = 7, "the user has a token with this label already";
    UnknownToken = 8, "the user has no token with this label";
    UnknownQuota = 9, "this prefix has no quota; raftkv quota list shows the quotas";
    QuotasNested = 10, "a key would be under two quotas; remove the other quota first";
    NoRootUser = 11, "there is no user root; add one with raftkv user add root --role root";
    NoRootRole = 12, "the user root lacks the role root; give it with raftkv user grant root root";
    RootNeeded = 13, "the user root must keep the role root while authentication is not off";
    RootWithHome = 14, "a user with a home can't have the roles root or backup, which reach all keys";
    BuiltInRole = 15, "this role is built in, and has no rules of its own";
    EmptyRange = 16, "the range holds no key";
    BadHash = 17, "the hash is none of bcrypt with a cost from 4 to 14";
    TooManyUsers = 18, "the cluster has {USERS_MAX} users, which is the limit";
    TooManyRoles = 19, "the cluster has {ROLES_MAX} roles, which is the limit";
    TooManyQuotas = 20, "the cluster has {QUOTAS_MAX} quotas, which is the limit";
    UserFull = 21, "a user has at most {USER_ROLES_MAX} roles and {USER_TOKENS_MAX} tokens";
    RoleFull = 22, "a role has at most {ROLE_RULES_MAX} rules, and {ROLE_BYTES_MAX} bytes of keys";
    TooLarge = 23, "all users, roles and quotas together may take {ACCESS_BYTES_MAX} bytes; remove some";
    OnlyForNodes = 24, "only a node may make this change";
}

/// Every node repeats this check. So it must never become stricter.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(format!("the name of the {what} has {} bytes; a name has 1 to {NAME_BYTES_MAX}", name.len()));
    }
    if name.chars().any(char::is_control) {
        return Err(format!("the name of the {what} has a control character, such as a line end"));
    }
    Ok(())
}

fn check_bytes(what: &str, bytes: &[u8], bytes_max: usize) -> Result<(), String> {
    if bytes.len() > bytes_max {
        return Err(format!("the {what} has {} bytes, the limit is {bytes_max}", bytes.len()));
    }
    Ok(())
}

fn check_secret(secret: Option<&Secret>) -> Result<(), String> {
    secret.map_or(Ok(()), |secret| check_bytes("secret", secret.expose(), SECRET_BYTES_MAX))
}

fn check_range(range: &KeyRange) -> Result<(), String> {
    [&range.start].into_iter().chain(&range.end).try_for_each(|bound| check_bytes("key", bound, KEY_BYTES_MAX + 1))
}

impl AccessChange {
    /// The limits that need no state.
    pub fn check(&self) -> Result<(), String> {
        use AccessChange::*;
        let (user, role) = (|name| check_name("user", name), |name| check_name("role", name));
        match self {
            SetMode(_) => Ok(()),
            AddUser(new) if new.roles.len() > USER_ROLES_MAX => Err(AccessRefusal::UserFull.to_string()),
            AddUser(NewUser { name, password, home, roles, .. }) => {
                user(name).and(check_secret(password.as_ref())).and(check_bytes("home", home, HOME_BYTES_MAX))?;
                roles.iter().try_for_each(|name| role(name))
            }
            RemoveUser { user: name } | SetRate { user: name, .. } => user(name),
            SetPassword { user: name, hash } => user(name).and(check_secret(hash.as_ref())),
            SetHome { user: name, home } => user(name).and(check_bytes("home", home, HOME_BYTES_MAX)),
            GrantRole { user: name, role: held } | RevokeRole { user: name, role: held } => user(name).and(role(held)),
            AddToken { user: name, label, digest } => {
                user(name).and(check_name("token", label)).and(check_secret(Some(digest)))
            }
            RemoveToken { user: name, label } => user(name).and(check_name("token", label)),
            AddRole { role: name } | RemoveRole { role: name } => role(name),
            AddRule { role: name, rule: Rule { range, .. } } | RemoveRule { role: name, range } => {
                role(name).and(check_range(range))
            }
            SetQuota { prefix, .. } | RemoveQuota { prefix } => check_bytes("prefix", prefix, KEY_BYTES_MAX),
            SetRedisPrefix(prefix) => check_bytes("prefix", prefix, HOME_BYTES_MAX),
            SetSigningKey(key) => check_secret(Some(key)),
        }
    }
}

impl AccessQuery {
    pub fn check(&self) -> Result<(), String> {
        match self {
            AccessQuery::Status
            | AccessQuery::Users
            | AccessQuery::Roles
            | AccessQuery::Quotas
            | AccessQuery::RedisPrefix => Ok(()),
            AccessQuery::User(name) => check_name("user", name),
            AccessQuery::Role(name) => check_name("role", name),
            AccessQuery::Explain { user, rule } => check_name("user", user).and(check_range(&rule.range)),
        }
    }
}
