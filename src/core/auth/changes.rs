//! Applies the commands that change users, roles and quotas. A refused command changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::AccessRefusal::*;
use raftkv_api::access::limits::*;
use raftkv_api::access::{
    AccessChange, AccessMode, AccessRefusal, Caller, Home, NewUser, Privilege, Quota, Rule, Secret, UserId,
};

use crate::items::{self, ItemKey};
use crate::rights::{BUILT_IN_ROLES, ROOT, RoleKeys, SCRIPTS};
use crate::secrets;
use crate::state::{Access, AccessHeader, StoredRole, StoredToken, StoredUser};

type ChangeResult = Result<(), AccessRefusal>;

fn require(holds: bool, otherwise: AccessRefusal) -> ChangeResult {
    if holds { Ok(()) } else { Err(otherwise) }
}

fn is_built_in(role: &str) -> bool {
    BUILT_IN_ROLES.iter().any(|(name, _)| *name == role)
}

fn check_hash(hash: Option<&Secret>) -> ChangeResult {
    require(hash.is_none_or(secrets::is_usable_hash), BadHash)
}

impl Access {
    /// `change` has passed its check, and its caller has been judged. The store must measure a new quota afterwards.
    pub fn apply(&mut self, caller: Caller, change: &AccessChange) -> ChangeResult {
        self.try_apply(caller, change)?;
        self.head.changes += 1;
        self.items.set(ItemKey::Head, items::of_head(self.head));
        Ok(())
    }

    /// Whether `change` gives a user the built-in role for scripts. An old log must replay with its refusal of that.
    pub fn grants_scripts(&self, change: &AccessChange) -> bool {
        let roles = match change {
            AccessChange::AddUser(new) => &new.roles[..],
            AccessChange::GrantRole { role, .. } => std::slice::from_ref(role),
            _ => &[],
        };
        roles.iter().any(|role| role == SCRIPTS) && !self.roles.contains_key(SCRIPTS)
    }

    fn try_apply(&mut self, caller: Caller, change: &AccessChange) -> ChangeResult {
        use AccessChange::*;
        match change {
            SetMode(mode) => self.set_mode(*mode),
            AddUser(new) => self.add_user(new),
            RemoveUser { user } => self.remove_user(user),
            SetPassword { user, hash } => self.change_user(user, |user, head| {
                user.password = hash.clone();
                user.by_password = head.new_caller();
                check_hash(hash.as_ref())
            }),
            SetHome { user, home } => self.change_user(user, |user, head| {
                move_home(user, home, head);
                Ok(())
            }),
            SetRate { user, requests_per_second } => self.change_user(user, |user, _| {
                user.requests_per_second = *requests_per_second;
                Ok(())
            }),
            GrantRole { user, role } => self.change_user(user, |user, _| {
                user.roles.insert(role.clone());
                Ok(())
            }),
            RevokeRole { user, role } => {
                self.change_user(user, |user, _| require(user.roles.remove(role), RoleNotHeld))
            }
            AddToken { user, label, digest } => self.add_token(user, label, digest),
            RemoveToken { user, label } => {
                self.change_user(user, |user, _| require(user.tokens.remove(label).is_some(), UnknownToken))
            }
            AddRole { role } => self.add_role(role),
            RemoveRole { role } => self.remove_role(role),
            AddRule { role, rule } => self.change_rules(role, |rules| add_rule(rules, rule)),
            RemoveRule { role, range } => self.change_rules(role, |rules| {
                rules.remove(rules.binary_search_by(|rule| rule.range.cmp(range)).map_err(|_| UnknownRule)?);
                Ok(())
            }),
            SetQuota { prefix, quota } => self.set_quota(prefix, *quota),
            RemoveQuota { prefix } => {
                require(self.quotas.remove(prefix), UnknownQuota)?;
                self.items.remove(&ItemKey::Quota(prefix.to_vec()));
                Ok(())
            }
            SetRedisPrefix(prefix) => {
                self.redis_prefix = Bytes::copy_from_slice(prefix);
                if prefix.is_empty() {
                    self.items.remove(&ItemKey::RedisPrefix);
                } else {
                    self.items.set(ItemKey::RedisPrefix, items::of_redis_prefix(prefix));
                }
                Ok(())
            }
            // While authentication is off, nothing else keeps a client from choosing the key.
            SetSigningKey(_) if caller != Caller::NODE => Err(OnlyForNodes),
            SetSigningKey(key) => {
                let key = self.signing_key.get_or_insert_with(|| key.clone());
                self.items.set(ItemKey::SigningKey, items::of_signing_key(key));
                Ok(())
            }
        }
    }

    fn set_mode(&mut self, mode: AccessMode) -> ChangeResult {
        if mode != AccessMode::Off {
            require(self.users.get(ROOT).ok_or(NoRootUser)?.roles.contains(ROOT), NoRootRole)?;
        }
        self.head.mode = mode;
        Ok(())
    }

    fn needs_root(&self, name: &str) -> bool {
        name == ROOT && self.mode() != AccessMode::Off
    }

    // ---- users -------------------------------------------------------------------------------------------------

    fn add_user(&mut self, NewUser { name, password, home, requests_per_second, roles }: &NewUser) -> ChangeResult {
        require(!self.users.contains_key(name), UserExists)?;
        require(self.users.len() < USERS_MAX, TooManyUsers)?;
        check_hash(password.as_ref())?;
        let mut head = self.head;
        let user = StoredUser {
            id: UserId(head.new_caller().0),
            password: password.clone(),
            by_password: head.new_caller(),
            by_certificate: head.new_caller(),
            home: Home(Bytes::copy_from_slice(home)),
            requests_per_second: *requests_per_second,
            roles: roles.iter().cloned().collect(),
            tokens: BTreeMap::new(),
        };
        self.store_user(name, user, head)
    }

    fn remove_user(&mut self, name: &str) -> ChangeResult {
        require(!self.needs_root(name), RootNeeded)?;
        self.unlink(name).ok_or(UnknownUser)?;
        self.items.remove(&ItemKey::User(name.to_string()));
        Ok(())
    }

    fn add_token(&mut self, name: &str, label: &str, digest: &Secret) -> ChangeResult {
        let is_new = !self.tokens.contains_key(digest.expose());
        self.change_user(name, |user, head| {
            let token = StoredToken { digest: digest.clone(), caller: head.new_caller() };
            require(is_new && user.tokens.insert(label.to_string(), token).is_none(), TokenExists)
        })
    }

    /// `change` works on copies.
    fn change_user(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut StoredUser, &mut AccessHeader) -> ChangeResult,
    ) -> ChangeResult {
        let (mut user, mut head) = (self.users.get(name).ok_or(UnknownUser)?.clone(), self.head);
        change(&mut user, &mut head)?;
        self.store_user(name, user, head)
    }

    fn store_user(&mut self, name: &str, user: StoredUser, head: AccessHeader) -> ChangeResult {
        require(user.roles.iter().all(|role| self.roles.contains_key(role) || is_built_in(role)), UnknownRole)?;
        require(user.roles.len() <= USER_ROLES_MAX && user.tokens.len() <= USER_TOKENS_MAX, UserFull)?;
        require(!self.needs_root(name) || user.roles.contains(ROOT), RootNeeded)?;
        require(user.home.is_none() || !self.rights_for(name, &user).has(Privilege::Backup), RootWithHome)?;
        self.items.try_set(ItemKey::User(name.to_string()), items::of_user(name, &user))?;
        self.head = head;
        self.unlink(name);
        self.link(name.to_string(), user);
        Ok(())
    }

    // ---- roles -------------------------------------------------------------------------------------------------

    fn holders_of(&self, role: &str) -> Vec<String> {
        self.users.iter().filter(|(_, user)| user.roles.contains(role)).map(|(name, _)| name.clone()).collect()
    }

    /// A new role must not take the meaning of a built-in role away from its holders.
    fn add_role(&mut self, name: &str) -> ChangeResult {
        require(!self.roles.contains_key(name) && (name == ROOT || self.holders_of(name).is_empty()), RoleExists)?;
        require(self.roles.len() < ROLES_MAX, TooManyRoles)?;
        self.store_role(name, Vec::new())
    }

    fn stored_role(&self, name: &str) -> Result<&StoredRole, AccessRefusal> {
        self.roles.get(name).ok_or(if is_built_in(name) { BuiltInRole } else { UnknownRole })
    }

    fn remove_role(&mut self, name: &str) -> ChangeResult {
        require(!self.needs_root(name), RootNeeded)?;
        self.stored_role(name)?;
        self.roles.remove(name);
        self.items.remove(&ItemKey::Role(name.to_string()));
        for holder in self.holders_of(name) {
            let mut user = self.unlink(&holder).expect("a holder is a user");
            user.roles.remove(name);
            self.items.set(ItemKey::User(holder.clone()), items::of_user(&holder, &user));
            self.link(holder, user);
        }
        Ok(())
    }

    fn change_rules(&mut self, name: &str, change: impl FnOnce(&mut Vec<Rule>) -> ChangeResult) -> ChangeResult {
        let mut rules = self.stored_role(name)?.rules.clone();
        change(&mut rules)?;
        let bytes: usize = rules.iter().map(|rule| rule.range.bytes()).sum();
        require(rules.len() <= ROLE_RULES_MAX && bytes <= ROLE_BYTES_MAX, RoleFull)?;
        self.store_role(name, rules)
    }

    fn store_role(&mut self, name: &str, rules: Vec<Rule>) -> ChangeResult {
        self.items.try_set(ItemKey::Role(name.to_string()), items::of_role(name, &rules))?;
        self.roles.insert(name.to_string(), StoredRole { keys: Arc::new(RoleKeys::from_rules(&rules)), rules });
        for holder in self.holders_of(name) {
            let user = self.unlink(&holder).expect("a holder is a user");
            self.link(holder, user);
        }
        Ok(())
    }

    // ---- quotas ------------------------------------------------------------------------------------------------

    fn set_quota(&mut self, prefix: &[u8], quota: Quota) -> ChangeResult {
        self.quotas.check_new(prefix)?;
        self.items.try_set(ItemKey::Quota(prefix.to_vec()), items::of_quota(prefix, quota))?;
        self.quotas.set(prefix, quota);
        Ok(())
    }
}

/// Open connections translate with the old home, so all credentials get new numbers.
fn move_home(user: &mut StoredUser, home: &[u8], head: &mut AccessHeader) {
    if user.home.0 != home {
        user.home = Home(Bytes::copy_from_slice(home));
        user.by_password = head.new_caller();
        user.by_certificate = head.new_caller();
        user.tokens.values_mut().for_each(|token| token.caller = head.new_caller());
    }
}

fn add_rule(rules: &mut Vec<Rule>, new: &Rule) -> ChangeResult {
    require(new.range.contains(&new.range.start), EmptyRange)?;
    match rules.binary_search_by(|rule| rule.range.cmp(&new.range)) {
        Ok(at) => rules[at] = new.clone(),
        Err(at) => rules.insert(at, new.clone()),
    }
    Ok(())
}
