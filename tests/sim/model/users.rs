//! The model's users, roles and quotas.
//!
//! The log names each credential by a number, its *caller*. Users and credentials take their numbers from one series, whose order
//! is part of the data format.

use raftkv_api::access::{AccessChange, AccessMode, NewUser, Quota, Rule, Secret, UserId};

use crate::prelude::*;

const BUILT_IN_ROLES: [&str; 6] = ["root", "home", "scripts", "monitor", "backup", "compact"];

/// In the order in which a user's credentials get their numbers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CredentialKind {
    Password,
    Certificate,
    /// With its label.
    Token(String),
}

#[derive(Clone, Debug)]
pub struct Credential {
    pub caller: Caller,
    /// The digest of a token, or the hash of a password.
    pub secret: Option<Secret>,
}

#[derive(Clone, Debug)]
pub struct User {
    pub name: String,
    /// Differs for a user who was removed and added again.
    pub id: UserId,
    pub roles: BTreeSet<String>,
    pub credentials: BTreeMap<CredentialKind, Credential>,
    pub home: Bytes,
    pub requests_per_second: u64,
}

impl User {
    pub fn is_root(&self) -> bool {
        self.roles.contains("root")
    }
}

#[derive(Clone, Debug, Default)]
pub struct Users {
    pub is_on: bool,
    pub users: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Vec<Rule>>,
    /// By their prefixes.
    pub quotas: BTreeMap<Bytes, Quota>,
    last_number: u64,
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}

impl Users {
    /// `None`: the change is refused, and this copy of the model is void.
    pub fn after(mut self, change: &AccessChange) -> Option<Users> {
        use AccessChange::*;
        match change.clone() {
            SetMode(mode) => self.is_on = mode == AccessMode::On,
            AddUser(new) => self.add_user(new)?,
            RemoveUser { user } => drop(self.users.remove(&user)?),
            SetPassword { user, hash } => self.issue(&user, CredentialKind::Password, hash)?,
            SetHome { user, home } => self.set_home(&user, home)?,
            AddToken { user, label, digest } => {
                let kind = CredentialKind::Token(label);
                require(!self.users.get(&user)?.credentials.contains_key(&kind))?;
                self.issue(&user, kind, Some(digest))?;
            }
            RemoveToken { user, label } => {
                drop(self.users.get_mut(&user)?.credentials.remove(&CredentialKind::Token(label))?)
            }
            GrantRole { user, role } => {
                require(self.has_role(&role))?;
                self.users.get_mut(&user)?.roles.insert(role);
            }
            RevokeRole { user, role } => require(self.users.get_mut(&user)?.roles.remove(&role))?,
            AddRole { role } => require(self.roles.insert(role, Vec::new()).is_none())?,
            RemoveRole { role } => {
                self.roles.remove(&role)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|held| *held != role));
            }
            AddRule { role, rule } => {
                require(super::is_in(&rule.range, &rule.range.start))?;
                let rules = self.roles.get_mut(&role)?;
                rules.retain(|old| old.range != rule.range);
                rules.push(rule);
                rules.sort_by_key(|rule| rule.range.clone());
            }
            RemoveRule { role, range } => {
                let rules = self.roles.get_mut(&role)?;
                rules.remove(rules.iter().position(|rule| rule.range == range)?);
            }
            SetQuota { prefix, quota } => {
                self.quotas.remove(&prefix);
                require(!self.quotas.keys().any(|other| other.starts_with(&prefix) || prefix.starts_with(other)))?;
                self.quotas.insert(prefix, quota);
            }
            RemoveQuota { prefix } => _ = self.quotas.remove(&prefix)?,
            SetSigningKey(_) => {}
            other => unreachable!("root never asks for {other:?}"),
        }
        Some(self)
    }

    fn has_role(&self, role: &str) -> bool {
        self.roles.contains_key(role) || BUILT_IN_ROLES.contains(&role)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn add_user(&mut self, NewUser { name, password, home, requests_per_second, roles }: NewUser) -> Option<()> {
        require(!self.users.contains_key(&name) && roles.iter().all(|role| self.has_role(role)))?;
        let (id, roles) = (UserId(self.next_number()), BTreeSet::from_iter(roles));
        let user = User { name: name.clone(), id, roles, credentials: BTreeMap::new(), home, requests_per_second };
        self.users.insert(name.clone(), user);
        self.issue(&name, CredentialKind::Password, password)?;
        self.issue(&name, CredentialKind::Certificate, None)
    }

    fn issue(&mut self, user: &str, kind: CredentialKind, secret: Option<Secret>) -> Option<()> {
        let caller = Caller(self.next_number());
        self.users.get_mut(user)?.credentials.insert(kind, Credential { caller, secret });
        Some(())
    }

    /// Another home ends all logins of the user.
    fn set_home(&mut self, name: &str, home: Bytes) -> Option<()> {
        let user = self.users.get_mut(name)?;
        if user.home != home {
            user.home = home;
            for (kind, credential) in user.credentials.clone() {
                self.issue(name, kind, credential.secret)?;
            }
        }
        Some(())
    }

    /// `None`: the caller is no user, or its credential has not begun, or has ended.
    pub fn user_of(&self, caller: Caller) -> Option<&User> {
        self.users.values().find(|user| user.credentials.values().any(|credential| credential.caller == caller))
    }

    pub fn id_of(&self, caller: Caller) -> UserId {
        self.user_of(caller).map_or(UserId::NOBODY, |user| user.id)
    }

    /// The id of the caller's user, if that user sees only its own leases.
    pub fn confined(&self, caller: Caller) -> Option<UserId> {
        self.user_of(caller).filter(|user| !user.is_root()).map(|user| user.id)
    }
}
