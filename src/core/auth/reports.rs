//! Answers the queries about users, roles and quotas. No answer holds a hash or a token.

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::access::{
    AccessQuery, AccessRefusal, AccessReport, AccessStatus, Caller, Home, Need, Permission, Right, RoleInfo, Rule,
    UserInfo,
};

use crate::authorizer::NoLeases;
use crate::denial;
use crate::rights::{BUILT_IN_ROLES, ROOT};
use crate::state::{Access, StoredRole, StoredUser};

fn user_info((name, user): (&String, &StoredUser)) -> UserInfo {
    UserInfo {
        name: name.clone(),
        has_password: user.password.is_some(),
        home: user.home.0.clone(),
        requests_per_second: user.requests_per_second,
        roles: user.roles.iter().cloned().collect(),
        tokens: user.tokens.keys().cloned().collect(),
    }
}

fn role_info((name, role): (&String, &StoredRole)) -> RoleInfo {
    RoleInfo { name: name.clone(), rules: role.rules.clone() }
}

/// One rule of a user's role, or the meaning of a built-in role.
#[derive(Debug)]
pub struct RoleGrant {
    pub role: String,
    /// For people. It names whole keys, as the rule does.
    pub text: String,
    /// The prefix that the rule lets the user list, as the user names it.
    pub readable_prefix: Option<Bytes>,
    /// The single key that the rule lets the user read, as the user names it.
    pub readable_key: Option<Bytes>,
}

pub fn rule_text(rule: &Rule) -> String {
    format!("{} on {}", rule.permission.as_str(), denial::keys_text(&rule.range, &Home::default()))
}

/// The start of the rule's range without the home, if the rule lets the user read exactly the keys of `wanted`.
fn readable_start(Rule { permission, range }: &Rule, wanted: &KeyRange, home: &Home) -> Option<Bytes> {
    let is_readable = permission.reads() && range == wanted;
    (is_readable && range.start.starts_with(&home.0)).then(|| range.start.slice(home.0.len()..))
}

impl Access {
    /// Whether `caller` has a right that names no lease, whatever the mode.
    pub fn grants(&self, caller: Caller, need: Need<'_>) -> bool {
        self.authorizer(caller, &NoLeases).decide(&need).is_ok()
    }

    pub fn grants_of(&self, caller: Caller) -> Vec<RoleGrant> {
        let Some(rights) = self.rights_of(caller) else { return Vec::new() };
        let mut grants = Vec::new();
        for role in &rights.roles {
            if let Some(stored) = self.roles.get(role).filter(|_| role != ROOT) {
                grants.extend(stored.rules.iter().map(|rule| {
                    RoleGrant {
                        role: role.clone(),
                        text: rule_text(rule),
                        readable_prefix: readable_start(rule, &KeyRange::prefix(&rule.range.start), &rights.home),
                        readable_key: readable_start(rule, &KeyRange::key(&rule.range.start), &rights.home)
                            .filter(|key| !key.is_empty()),
                    }
                }));
            } else if let Some((_, meaning)) = BUILT_IN_ROLES.iter().find(|(name, _)| name == role) {
                grants.push(RoleGrant {
                    role: role.clone(),
                    text: meaning.to_string(),
                    readable_prefix: None,
                    readable_key: None,
                });
            }
        }
        grants
    }

    pub fn describe(&self, query: &AccessQuery) -> AccessReport {
        self.try_describe(query).unwrap_or_else(AccessReport::Refused)
    }

    fn try_describe(&self, query: &AccessQuery) -> Result<AccessReport, AccessRefusal> {
        let user_named = |name| self.users.get_key_value(name).ok_or(AccessRefusal::UnknownUser);
        Ok(match query {
            AccessQuery::Status => AccessReport::Status(AccessStatus { mode: self.mode(), changes: self.changes() }),
            AccessQuery::Users => AccessReport::Users(self.users.iter().map(user_info).collect()),
            AccessQuery::User(name) => AccessReport::Users(vec![user_info(user_named(name)?)]),
            AccessQuery::Roles => AccessReport::Roles(self.roles.iter().map(role_info).collect()),
            AccessQuery::Role(name) => {
                AccessReport::Roles(vec![role_info(self.roles.get_key_value(name).ok_or(AccessRefusal::UnknownRole)?)])
            }
            AccessQuery::Quotas => AccessReport::Quotas(self.quotas.describe()),
            AccessQuery::RedisPrefix => AccessReport::RedisPrefix(self.redis_prefix.clone()),
            AccessQuery::Explain { user, rule } => self.explain(user_named(user)?, rule.clone()),
        })
    }

    fn explain(&self, (name, user): (&String, &StoredUser), Rule { permission, mut range }: Rule) -> AccessReport {
        user.home.enter_range(&mut range);
        let operation = if permission == Permission::ReadWrite { "read and write" } else { permission.as_str() };
        let need = Need { operation, right: Right::Range(permission, &range) };
        if let Err(denial) = self.authorizer(user.by_certificate, &NoLeases).decide(&need) {
            return AccessReport::Explanation { is_allowed: false, sentence: denial.message };
        }
        let suffices = |role: &&String| {
            let rights = self.rights_for(name, &StoredUser { roles: [(*role).clone()].into(), ..user.clone() });
            self.judge_with(&rights).decide(&need).is_ok()
        };
        let why = match user.roles.iter().find(suffices) {
            Some(role) => format!("its role {role:?} grants that"),
            None => "several of its roles together grant that".to_string(),
        };
        let sentence = format!("the user {name:?} may {}: {why}", denial::action(need, &user.home));
        AccessReport::Explanation { is_allowed: true, sentence }
    }
}
