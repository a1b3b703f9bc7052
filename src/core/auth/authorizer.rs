//! The one check of permissions.

use raftkv_api::access::{AccessMode, Caller, LeaseUse, Need, Needs, Permission, Privilege, Right, UserId};
use raftkv_api::{Error, KeyRange};
use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, mutant};

use crate::denial;
use crate::rights::{KeyUse, Rights};
use crate::state::Access;

/// The leases of the state whose rules decide.
pub trait LeaseFacts {
    /// `None`: the state has no such lease.
    fn owner(&self, lease: LeaseId) -> Option<UserId>;
    /// The least key of the lease that is not less than `start`.
    fn first_key_from(&self, lease: LeaseId, start: &[u8]) -> Option<&[u8]>;
}

/// A state without leases.
pub struct NoLeases;

impl LeaseFacts for NoLeases {
    fn owner(&self, _: LeaseId) -> Option<UserId> {
        None
    }

    fn first_key_from(&self, _: LeaseId, _: &[u8]) -> Option<&[u8]> {
        None
    }
}

/// Decides for one caller, by the rules of one state. Make one for a whole batch.
pub struct Authorizer<'a> {
    mode: AccessMode,
    caller: Caller,
    /// `None`: the caller is anonymous, or its credential has ended.
    rights: Option<&'a Rights>,
    leases: &'a dyn LeaseFacts,
    fast_path: FastPath,
}

/// The requests that another thread than consensus may answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FastPath {
    Nothing,
    Allowed,
    All,
}

impl Access {
    #[inline]
    pub fn authorizer<'a>(&'a self, caller: Caller, leases: &'a dyn LeaseFacts) -> Authorizer<'a> {
        let rights = self.rights_of(caller);
        let is_unlimited = rights.map_or(caller.is_anonymous(), |rights| rights.requests_per_second == 0);
        let fast_path = match self.mode() {
            AccessMode::Off if is_unlimited => FastPath::All,
            _ if is_unlimited && rights.is_some() => FastPath::Allowed,
            _ => FastPath::Nothing,
        };
        Authorizer { mode: self.mode(), caller, rights, leases, fast_path }
    }

    /// An authorizer for rights that no user has.
    pub(crate) fn judge_with<'a>(&'a self, rights: &'a Rights) -> Authorizer<'a> {
        Authorizer { rights: Some(rights), ..self.authorizer(Caller::ANONYMOUS, &NoLeases) }
    }
}

impl<'a> Authorizer<'a> {
    /// Whether the caller has all rights that `request` needs, whatever the mode. The error names the first missing right.
    #[inline]
    pub fn decide(&self, request: &(impl Needs + ?Sized)) -> Result<(), Error> {
        request.try_each_need(&mut |need| if self.meets(need.right) { Ok(()) } else { Err(self.denial(need)) })
    }

    /// The sentence for a node's log about the first missing right. Unlike the error of [`Authorizer::decide`], it names no key.
    pub fn denial_without_keys(&self, request: &(impl Needs + ?Sized)) -> Option<String> {
        let describe = |need: Need<'_>| denial::without_keys(self.rights, need, self.leases);
        request.try_each_need(&mut |need| if self.meets(need.right) { Ok(()) } else { Err(describe(need)) }).err()
    }

    /// Like [`Authorizer::decide`], but refuses only what the mode refuses. A caller whose credential has ended is refused in each mode,
    /// because its connection may still have the home of that time.
    #[inline]
    pub fn enforce(&self, request: &(impl Needs + ?Sized)) -> Result<(), Error> {
        if self.is_enforcing() { self.decide(request) } else { Ok(()) }
    }

    #[inline]
    pub fn is_enforcing(&self) -> bool {
        self.mode == AccessMode::On || (self.rights.is_none() && !self.caller.is_anonymous())
    }

    /// Whether another thread than consensus may answer. Consensus counts the rates, and reports each refusal, also in a trial.
    #[inline]
    pub fn may_bypass_consensus(&self, request: &(impl Needs + ?Sized)) -> bool {
        let meets_all = || request.try_each_need(&mut |need| self.meets(need.right).ok_or(())).is_ok();
        match self.fast_path {
            FastPath::Allowed => meets_all(),
            FastPath::All => true,
            FastPath::Nothing => false,
        }
    }

    /// Whether each request [may bypass consensus](Authorizer::may_bypass_consensus).
    #[inline]
    pub fn always_bypasses_consensus(&self) -> bool {
        self.fast_path == FastPath::All
    }

    pub fn rights(&self) -> Option<&'a Rights> {
        self.rights
    }

    /// The owner of the caller's new leases and sessions.
    pub fn owner(&self) -> UserId {
        self.rights.map_or(UserId::NOBODY, |rights| rights.id)
    }

    /// The owner whose leases the caller may list. `None`: all leases.
    pub fn listed_owner(&self) -> Option<UserId> {
        let is_confined =
            |rights: &&Rights| !rights.has(Privilege::Root) && (self.mode == AccessMode::On || !rights.home.is_none());
        self.rights.filter(is_confined).map(|rights| rights.id)
    }

    #[inline(always)]
    fn meets(&self, right: Right<'_>) -> bool {
        let Some(rights) = self.rights else { return false };
        match right {
            Right::Login => true,
            Right::Key(permission, key) => self.has_key(rights, permission, key),
            Right::Range(permission, range) => self.has_range(rights, permission, range),
            Right::Prefix(permission, prefix) => self.has_range(rights, permission, &KeyRange::prefix(prefix)),
            Right::Lease(lease_use, lease) => self.has_lease(rights, lease_use, lease),
            Right::Privilege(power) => rights.has(power),
            Right::BeUser(user) => rights.user == user || rights.has(Privilege::Root),
            Right::HoldRole(role) => rights.roles.iter().any(|held| held == role) || rights.has(Privilege::Root),
        }
    }

    #[inline(always)]
    fn has_key(&self, rights: &'a Rights, permission: Permission, key: &[u8]) -> bool {
        (rights.home.is_none() || key.starts_with(&rights.home.0))
            && (!permission.reads() || rights.has_key(KeyUse::Read, key))
            && (!permission.writes() || rights.has_key(KeyUse::Write, key))
    }

    fn has_range(&self, rights: &'a Rights, permission: Permission, range: &KeyRange) -> bool {
        if let Some(key) = range.only_key() {
            return self.has_key(rights, permission, key);
        }
        (!permission.reads() || rights.covers(KeyUse::Read, range))
            && (!permission.writes() || rights.covers(KeyUse::Write, range))
    }

    /// A request for an unknown lease fails later, with its usual error.
    fn has_lease(&self, rights: &'a Rights, lease_use: LeaseUse, lease: LeaseId) -> bool {
        let Some(owner) = self.leases.owner(lease).filter(|_| !rights.has(Privilege::Root)) else { return true };
        let is_own = owner == rights.id;
        if !is_own && owner != UserId::NOBODY && !mutant(Guard::LeaseOwned) {
            return false;
        }
        match lease_use {
            LeaseUse::Extend | LeaseUse::ReadTime if is_own => true,
            LeaseUse::Extend | LeaseUse::End => self.has_keys_of(rights, KeyUse::Write, lease),
            LeaseUse::ReadTime | LeaseUse::ReadKeys => self.has_keys_of(rights, KeyUse::Read, lease),
        }
    }

    /// Takes one step for each rule, however many keys the lease has.
    fn has_keys_of(&self, rights: &'a Rights, key_use: KeyUse, lease: LeaseId) -> bool {
        let end_of_home = KeyRange::prefix(&rights.home.0).end;
        let mut start = &[][..];
        while let Some(key) = self.leases.first_key_from(lease, start) {
            let span = rights.span_of(key_use, key).filter(|_| key.starts_with(&rights.home.0));
            let Some(span) = span else { return false };
            let Some(end) = span.end.iter().chain(&end_of_home).min() else { return true };
            start = end;
        }
        true
    }

    #[cold]
    fn denial(&self, need: Need<'_>) -> Error {
        match self.rights {
            Some(rights) => denial::of_user(rights, need, self.leases),
            None => denial::of_unauthenticated(self.caller, need),
        }
    }
}
