//! The replicated users and roles, and the tables that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use raftkv_api::access::{AccessMode, Caller, Home, Identity, Privilege, Rule, Secret, UserId};
use raftkv_base::guard::{Guard, mutant};

use crate::items::Items;
use crate::quotas::Quotas;
use crate::rights::{Rights, RoleKeys};
use crate::secrets::{self, TokenRules};
use crate::token_expiry::TokenClaim;

static OF_NODE: LazyLock<Rights> = LazyLock::new(|| Rights::unlimited("(node)", Some(Privilege::Node)));
static OF_RESCUE: LazyLock<Rights> = LazyLock::new(|| Rights::unlimited("(rescue)", None));

/// All users, roles and quotas. The default has none, and adds nothing to a snapshot or a digest.
#[derive(Debug, Default)]
pub struct Access {
    pub(crate) head: AccessHeader,
    pub(crate) users: BTreeMap<String, StoredUser>,
    pub(crate) roles: BTreeMap<String, StoredRole>,
    pub(crate) quotas: Quotas,
    pub(crate) signing_key: Option<Secret>,
    pub(crate) redis_prefix: Bytes,
    pub(crate) items: Items,
    /// The rights behind each live credential.
    callers: BTreeMap<Caller, Arc<Rights>>,
    /// The credential with each digest of a token.
    pub(crate) tokens: BTreeMap<Box<[u8]>, Caller>,
    /// The number of users with a home.
    homes: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccessHeader {
    pub mode: AccessMode,
    /// The number of changes so far.
    pub changes: u64,
    /// Users and credentials take their numbers from one series.
    pub last_number: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredUser {
    pub id: UserId,
    pub password: Option<Secret>,
    pub by_password: Caller,
    pub by_certificate: Caller,
    pub home: Home,
    pub requests_per_second: u64,
    pub roles: BTreeSet<String>,
    /// By their labels.
    pub tokens: BTreeMap<String, StoredToken>,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredToken {
    pub digest: Secret,
    pub caller: Caller,
}

#[derive(Debug, Default)]
pub(crate) struct StoredRole {
    /// In the order of their ranges.
    pub rules: Vec<Rule>,
    pub keys: Arc<RoleKeys>,
}

impl AccessHeader {
    pub fn new_caller(&mut self) -> Caller {
        self.last_number += 1;
        Caller(self.last_number)
    }
}

impl StoredUser {
    pub fn callers(&self) -> impl Iterator<Item = Caller> {
        [self.by_password, self.by_certificate].into_iter().chain(self.tokens.values().map(|token| token.caller))
    }
}

impl Access {
    /// Whether a command has ever changed it. Until then, every caller is anonymous and may do everything.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.head.changes > 0
    }

    #[inline]
    pub fn mode(&self) -> AccessMode {
        self.head.mode
    }

    /// The number of changes so far.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.head.changes
    }

    /// Whether logins have no effect: authentication is off, and no user has a home.
    pub fn ignores_logins(&self) -> bool {
        self.mode() == AccessMode::Off && self.homes == 0
    }

    #[inline]
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// The store counts its changes here.
    #[inline]
    pub fn quotas_mut(&mut self) -> &mut Quotas {
        &mut self.quotas
    }

    /// Confines the clients of Redis that have no home. It may be empty.
    pub fn redis_prefix(&self) -> &Bytes {
        &self.redis_prefix
    }

    pub fn lacks_signing_key(&self) -> bool {
        self.signing_key.is_none() && !self.users.is_empty()
    }

    /// `None`: the caller is anonymous, or its credential has ended.
    #[inline]
    pub fn rights_of(&self, caller: Caller) -> Option<&Rights> {
        match caller {
            Caller::ANONYMOUS => None,
            Caller::NODE => Some(&OF_NODE),
            Caller::RESCUE => Some(&OF_RESCUE),
            _ => self.callers.get(&caller).map(|rights| &**rights),
        }
    }

    /// Whether no later change can give `caller` a right. A number that this state has not given out may be a new credential.
    pub fn is_unauthenticated(&self, caller: Caller) -> bool {
        self.rights_of(caller).is_none() && (caller.0 <= self.head.last_number || caller == Caller::FAILED)
    }

    pub fn identity_of(&self, caller: Caller) -> Option<Identity> {
        self.rights_of(caller).map(|rights| Identity { caller, user: rights.user.clone(), home: rights.home.clone() })
    }

    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    pub fn id_of(&self, user: &str) -> Option<UserId> {
        self.users.get(user).map(|user| user.id)
    }

    /// Searches all users, in linear time.
    pub fn name_of(&self, id: UserId) -> Option<&str> {
        self.users.iter().find(|(_, user)| user.id == id).map(|(name, _)| name.as_str())
    }

    /// Like [`Access::name_of`], with one search for all `ids`.
    pub fn names_of(&self, ids: &BTreeSet<UserId>) -> BTreeMap<UserId, &str> {
        let wanted = self.users.iter().filter(|(_, user)| ids.contains(&user.id));
        wanted.map(|(name, user)| (user.id, name.as_str())).collect()
    }

    pub fn has_user(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// The user of a verified certificate with this common name.
    pub fn identify_certificate(&self, common_name: &str) -> Option<Identity> {
        self.identity_of(self.users.get(common_name)?.by_certificate)
    }

    /// The user of a token from `raftkv user token add`.
    pub fn identify_token(&self, token: &[u8]) -> Option<Identity> {
        self.identity_of(*self.tokens.get(secrets::token_digest(token)?.expose())?)
    }

    /// The credential that a user's password stands for, and the hash of the password.
    pub fn password_of(&self, user: &str) -> Option<(Caller, Secret)> {
        let user = self.users.get(user)?;
        Some((user.by_password, user.password.clone()?))
    }

    /// Signs a token for etcd's clients or the live page. Each node accepts the token. `level` is the cluster's feature level.
    pub fn sign_login(&self, caller: Caller, rules: &TokenRules, now_unix_ms: u64, level: u32) -> Option<String> {
        let key = rules.signing_key(self.signing_key.as_ref()?);
        Some(secrets::sign_login(&key, caller, rules.lifetime.until_s(now_unix_ms, level)))
    }

    /// The user of a token from [`Access::sign_login`]. The token may have [expired](crate::token_expiry), so check its claim.
    pub fn identify_signed(&self, token: &[u8], rules: &TokenRules) -> Option<(Identity, TokenClaim)> {
        let claim = secrets::read_signed(&rules.signing_key(self.signing_key.as_ref()?), token)?;
        Some((self.identity_of(claim.caller)?, claim))
    }

    pub(crate) fn rights_for(&self, name: &str, user: &StoredUser) -> Rights {
        let mut rights = Rights::new(name, user.id, user.home.clone(), user.requests_per_second);
        user.roles.iter().for_each(|role| rights.add_role(role, self.roles.get(role).map(|stored| &stored.keys)));
        rights
    }

    /// Stores a user that has no entry, and makes its credentials live.
    pub(crate) fn link(&mut self, name: String, user: StoredUser) {
        let rights = Arc::new(self.rights_for(&name, &user));
        self.callers.extend(user.callers().map(|caller| (caller, Arc::clone(&rights))));
        self.tokens.extend(user.tokens.values().map(|token| (token.digest.expose().into(), token.caller)));
        self.homes += usize::from(!user.home.is_none());
        self.users.insert(name, user);
    }

    /// The reverse of [`Access::link`].
    pub(crate) fn unlink(&mut self, name: &str) -> Option<StoredUser> {
        let user = self.users.remove(name)?;
        for caller in user.callers().filter(|_| !mutant(Guard::CredentialEnds)) {
            self.callers.remove(&caller);
        }
        for token in user.tokens.values() {
            self.tokens.remove(token.digest.expose());
        }
        self.homes -= usize::from(!user.home.is_none());
        Some(user)
    }
}
