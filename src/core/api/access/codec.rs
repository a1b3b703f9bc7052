//! Changes, queries and reports as bytes. `packing` describes the single values. A name or a sentence is UTF-8 in `bytes`.
//!
//! ```text
//! change  | 0 set mode | mode, one byte |      | 1 add user | user | option: hash | home | rate | list of roles |
//!         | 2 remove user | user |      | 3 set password | user | option: hash |      | 4 set home | user | home |
//!         | 5 set rate | user | rate |      | 6 grant, 7 revoke | user | role |
//!         | 8 add token | user | label | digest |      | 9 remove token | user | label |
//!         | 10 add role, 11 remove role | role |      | 12 add rule | role | rule |      | 13 remove rule | role | range |
//!         | 14 set quota | prefix | quota |      | 15 remove quota | prefix |      | 16 set signing key | key |
//!         | 17 set the prefix of Redis's clients | prefix |
//! rule    | permission, one byte | range |
//! quota   | bytes | keys |
//! query   | 0 status, 1 users, 3 roles, 5 quotas, 7 prefix of Redis |      | 2 user, 4 role | name |      | 6 explain | user | rule |
//! report  | 0 refused | number, one byte |      | 1 status | mode | changes |
//!         | 2 | list of: user, has password, home, rate, list of roles, list of labels |
//!         | 3 | list of: role, list of rules |      | 4 | list of: prefix, quota, used |      | 5 | is allowed | sentence |
//!         | 6 | prefix of Redis |
//! ```

use super::limits::{QUOTAS_MAX, ROLE_RULES_MAX, ROLES_MAX, USER_ROLES_MAX, USER_TOKENS_MAX, USERS_MAX};
use super::*;
use crate::encoding::packing::{Pack, Unpacker};

pub trait PackAccess: Pack + Sized {
    fn text(&mut self, text: &str) -> &mut Self {
        self.sized(text.as_bytes())
    }

    fn texts(&mut self, texts: &[String]) -> &mut Self {
        self.list(texts, |out, text| out.text(text))
    }

    fn secret(&mut self, secret: &Secret) -> &mut Self {
        self.sized(secret.expose())
    }

    fn rule(&mut self, rule: &Rule) -> &mut Self {
        self.tag(rule.permission as u8).range(&rule.range)
    }

    fn quota(&mut self, quota: Quota) -> &mut Self {
        self.number(quota.bytes).number(quota.keys)
    }

    fn change(&mut self, change: &AccessChange) -> &mut Self {
        use AccessChange::*;
        match change {
            SetMode(mode) => self.tag(0).tag(*mode as u8),
            AddUser(NewUser { name, password, home, requests_per_second, roles }) => {
                self.tag(1).text(name).option(password.as_ref(), Self::secret);
                self.sized(home).number(*requests_per_second).texts(roles)
            }
            RemoveUser { user } => self.tag(2).text(user),
            SetPassword { user, hash } => self.tag(3).text(user).option(hash.as_ref(), Self::secret),
            SetHome { user, home } => self.tag(4).text(user).sized(home),
            SetRate { user, requests_per_second } => self.tag(5).text(user).number(*requests_per_second),
            GrantRole { user, role } => self.tag(6).text(user).text(role),
            RevokeRole { user, role } => self.tag(7).text(user).text(role),
            AddToken { user, label, digest } => self.tag(8).text(user).text(label).secret(digest),
            RemoveToken { user, label } => self.tag(9).text(user).text(label),
            AddRole { role } => self.tag(10).text(role),
            RemoveRole { role } => self.tag(11).text(role),
            AddRule { role, rule } => self.tag(12).text(role).rule(rule),
            RemoveRule { role, range } => self.tag(13).text(role).range(range),
            SetQuota { prefix, quota } => self.tag(14).sized(prefix).quota(*quota),
            RemoveQuota { prefix } => self.tag(15).sized(prefix),
            SetSigningKey(key) => self.tag(16).secret(key),
            SetRedisPrefix(prefix) => self.tag(17).sized(prefix),
        }
    }

    fn query(&mut self, query: &AccessQuery) -> &mut Self {
        match query {
            AccessQuery::Status => self.tag(0),
            AccessQuery::Users => self.tag(1),
            AccessQuery::User(name) => self.tag(2).text(name),
            AccessQuery::Roles => self.tag(3),
            AccessQuery::Role(name) => self.tag(4).text(name),
            AccessQuery::Quotas => self.tag(5),
            AccessQuery::RedisPrefix => self.tag(7),
            AccessQuery::Explain { user, rule } => self.tag(6).text(user).rule(rule),
        }
    }

    fn report(&mut self, report: &AccessReport) -> &mut Self {
        match report {
            AccessReport::Refused(refusal) => self.tag(0).tag(*refusal as u8),
            AccessReport::Status(status) => self.tag(1).tag(status.mode as u8).number(status.changes),
            AccessReport::Users(users) => self.tag(2).list(users, |out, user| {
                out.text(&user.name).tag(user.has_password.into()).sized(&user.home);
                out.number(user.requests_per_second).texts(&user.roles).texts(&user.tokens)
            }),
            AccessReport::Roles(roles) => {
                self.tag(3).list(roles, |out, role| out.text(&role.name).list(&role.rules, Self::rule))
            }
            AccessReport::Quotas(quotas) => {
                self.tag(4).list(quotas, |out, info| out.sized(&info.prefix).quota(info.quota).quota(info.used))
            }
            AccessReport::RedisPrefix(prefix) => self.tag(6).sized(prefix),
            AccessReport::Explanation { is_allowed, sentence } => self.tag(5).tag((*is_allowed).into()).text(sentence),
        }
    }
}

impl<P: Pack> PackAccess for P {}

/// The reverse of [`PackAccess`].
pub trait UnpackAccess {
    fn text(&mut self) -> Option<String>;
    fn secret(&mut self) -> Option<Secret>;
    fn mode(&mut self) -> Option<AccessMode>;
    fn rule(&mut self) -> Option<Rule>;
    fn quota(&mut self) -> Option<Quota>;
    fn change(&mut self) -> Option<AccessChange>;
    fn query(&mut self) -> Option<AccessQuery>;
    fn report(&mut self) -> Option<AccessReport>;
}

impl UnpackAccess for Unpacker<'_> {
    fn text(&mut self) -> Option<String> {
        str::from_utf8(self.sized()?).ok().map(str::to_string)
    }

    fn secret(&mut self) -> Option<Secret> {
        self.sized().map(Secret::new)
    }

    fn mode(&mut self) -> Option<AccessMode> {
        AccessMode::ALL.get(usize::from(self.tag()?)).copied()
    }

    fn rule(&mut self) -> Option<Rule> {
        Some(Rule { permission: *Permission::ALL.get(usize::from(self.tag()?))?, range: self.range()? })
    }

    fn quota(&mut self) -> Option<Quota> {
        Some(Quota { bytes: self.number()?, keys: self.number()? })
    }

    fn change(&mut self) -> Option<AccessChange> {
        use AccessChange::*;
        Some(match self.tag()? {
            0 => SetMode(self.mode()?),
            1 => AddUser(NewUser {
                name: self.text()?,
                password: self.option(Self::secret)?,
                home: self.bytes()?,
                requests_per_second: self.number()?,
                roles: self.list(USER_ROLES_MAX, Self::text)?,
            }),
            2 => RemoveUser { user: self.text()? },
            3 => SetPassword { user: self.text()?, hash: self.option(Self::secret)? },
            4 => SetHome { user: self.text()?, home: self.bytes()? },
            5 => SetRate { user: self.text()?, requests_per_second: self.number()? },
            6 => GrantRole { user: self.text()?, role: self.text()? },
            7 => RevokeRole { user: self.text()?, role: self.text()? },
            8 => AddToken { user: self.text()?, label: self.text()?, digest: self.secret()? },
            9 => RemoveToken { user: self.text()?, label: self.text()? },
            10 => AddRole { role: self.text()? },
            11 => RemoveRole { role: self.text()? },
            12 => AddRule { role: self.text()?, rule: self.rule()? },
            13 => RemoveRule { role: self.text()?, range: self.range()? },
            14 => SetQuota { prefix: self.bytes()?, quota: self.quota()? },
            15 => RemoveQuota { prefix: self.bytes()? },
            16 => SetSigningKey(self.secret()?),
            17 => SetRedisPrefix(self.bytes()?),
            _ => return None,
        })
    }

    fn query(&mut self) -> Option<AccessQuery> {
        Some(match self.tag()? {
            0 => AccessQuery::Status,
            1 => AccessQuery::Users,
            2 => AccessQuery::User(self.text()?),
            3 => AccessQuery::Roles,
            4 => AccessQuery::Role(self.text()?),
            5 => AccessQuery::Quotas,
            6 => AccessQuery::Explain { user: self.text()?, rule: self.rule()? },
            7 => AccessQuery::RedisPrefix,
            _ => return None,
        })
    }

    fn report(&mut self) -> Option<AccessReport> {
        Some(match self.tag()? {
            0 => AccessReport::Refused(AccessRefusal::from_number(self.tag()?)?),
            1 => AccessReport::Status(AccessStatus { mode: self.mode()?, changes: self.number()? }),
            2 => AccessReport::Users(self.list(USERS_MAX, |from| {
                Some(UserInfo {
                    name: from.text()?,
                    has_password: from.flag()?,
                    home: from.bytes()?,
                    requests_per_second: from.number()?,
                    roles: from.list(USER_ROLES_MAX, Self::text)?,
                    tokens: from.list(USER_TOKENS_MAX, Self::text)?,
                })
            })?),
            3 => AccessReport::Roles(self.list(ROLES_MAX, |from| {
                Some(RoleInfo { name: from.text()?, rules: from.list(ROLE_RULES_MAX, Self::rule)? })
            })?),
            4 => AccessReport::Quotas(self.list(QUOTAS_MAX, |from| {
                Some(QuotaInfo { prefix: from.bytes()?, quota: from.quota()?, used: from.quota()? })
            })?),
            5 => AccessReport::Explanation { is_allowed: self.flag()?, sentence: self.text()? },
            6 => AccessReport::RedisPrefix(self.bytes()?),
            _ => return None,
        })
    }
}
