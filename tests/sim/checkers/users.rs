//! A naive model of users and roles. It shares no code with `raftkv_auth`, and knows no numbers of callers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::access::{AccessChange, AccessMode, Permission, Rule, Secret};

/// The label under which the model keeps a password.
pub const PASSWORD: &str = "";

/// The digest of a token, or the hash of a password. Root never gives out one twice.
pub type Credential = Secret;

#[derive(Clone, Debug, Default)]
pub struct UserModel {
    /// Differs for a user who was removed and added again.
    pub id: u64,
    pub roles: BTreeSet<String>,
    /// By their labels.
    pub credentials: BTreeMap<String, Credential>,
    home: Bytes,
}

#[derive(Clone, Debug, Default)]
pub struct Users {
    pub is_on: bool,
    pub users: BTreeMap<String, UserModel>,
    pub roles: BTreeMap<String, Vec<Rule>>,
    /// A prefix, and the most keys that it may have.
    pub quota: Option<(Bytes, u64)>,
    last_id: u64,
}

impl Users {
    /// `None`: the change is refused, and this copy of the model is void.
    pub fn after(mut self, change: &AccessChange) -> Option<Users> {
        use AccessChange::*;
        let require = |holds: bool| holds.then_some(());
        let is_role = |role: &String| self.roles.contains_key(role) || ["root", "home"].contains(&role.as_str());
        match change.clone() {
            SetMode(mode) => self.is_on = mode == AccessMode::On,
            AddUser(new) => {
                require(new.roles.iter().all(is_role))?;
                self.last_id += 1;
                let (id, roles) = (self.last_id, new.roles.into_iter().collect());
                let user = UserModel { id, roles, credentials: BTreeMap::new(), home: new.home };
                require(self.users.insert(new.name, user).is_none())?;
            }
            RemoveUser { user } => drop(self.users.remove(&user)?),
            SetPassword { user, hash } => drop(self.users.get_mut(&user)?.credentials.insert(PASSWORD.into(), hash?)),
            AddToken { user, label, digest } => {
                require(self.users.get_mut(&user)?.credentials.insert(label, digest).is_none())?
            }
            RemoveToken { user, label } => drop(self.users.get_mut(&user)?.credentials.remove(&label)?),
            GrantRole { user, role } => {
                require(is_role(&role))?;
                self.users.get_mut(&user)?.roles.insert(role);
            }
            RevokeRole { user, role } => require(self.users.get_mut(&user)?.roles.remove(&role))?,
            AddRole { role } => require(self.roles.insert(role, Vec::new()).is_none())?,
            RemoveRole { role } => {
                self.roles.remove(&role)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|held| *held != role));
            }
            AddRule { role, rule } => {
                let rules = self.roles.get_mut(&role)?;
                rules.retain(|old| old.range != rule.range);
                rules.push(rule);
            }
            RemoveRule { role, range } => {
                let rules = self.roles.get_mut(&role)?;
                rules.remove(rules.iter().position(|rule| rule.range == range)?);
            }
            SetQuota { prefix, quota } => self.quota = Some((prefix, quota.keys)),
            SetSigningKey(_) => {}
            other => unreachable!("root never asks for {other:?}"),
        }
        Some(self)
    }

    /// `None`: the credential has not begun, or has ended.
    pub fn user_of(&self, credential: &Credential) -> Option<&UserModel> {
        self.users.values().find(|user| user.credentials.values().any(|own| own == credential))
    }

    /// `half` is [`Permission::reads`] or [`Permission::writes`].
    pub fn allows(&self, credential: &Credential, half: fn(Permission) -> bool, key: &[u8]) -> bool {
        let Some(user) = self.user_of(credential) else { return false };
        let mut rules = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
        let by_home = !user.home.is_empty() && user.roles.contains("home");
        key.starts_with(&user.home) && (by_home || rules.any(|rule| half(rule.permission) && rule.range.contains(key)))
    }
}
