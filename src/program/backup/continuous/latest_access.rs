//! Chooses the users for the restore of an earlier moment.
//!
//! A restore undoes a mistake in the keys. It must not also undo the removal of a user, a password, a token or a right. Such changes
//! make no revision, so they are easy to miss. By default, the earlier keys therefore get the latest users, roles and quotas.
//! [`super::key_spaces`] chooses the homes and the Redis prefix.

use bytes::Bytes;
use raftkv_api::access::{AccessChange, AccessMode, AccessQuery, AccessReport, Caller, UserInfo};
use raftkv_auth::Access;
use raftkv_kv::Store;

/// The users, roles and quotas that a restored state gets, and its mode of authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoredUsers {
    /// Those at the end of the moment's history. Authentication stays on if it was on at the moment.
    Latest,
    OfMoment,
}

/// The users, roles and quotas at the end of a history.
#[derive(Debug)]
pub struct LatestAccess {
    pub rules: Access,
    /// The feature level that they may need.
    pub level: u32,
}

/// Authentication was on at the moment, but the latest users have no `root` with which it could stay on.
#[derive(Debug)]
pub struct NoLatestRoot;

impl LatestAccess {
    pub fn from_store(store: &Store, level: u32) -> LatestAccess {
        let mut rules = Access::default();
        for item in store.view().access().items().filter(|item| Access::has_backup_tag_of(item)) {
            rules.restore(item).expect("the items come from a valid state");
        }
        LatestAccess { rules, level }
    }

    /// Ignores the Redis prefix.
    pub fn differs_from(&self, earlier: &Access) -> bool {
        self.rules.mode() != earlier.mode() || users_roles_and_quotas(&self.rules) != users_roles_and_quotas(earlier)
    }

    /// An intruder or a mistake may have turned authentication off, and the restore is meant to undo that.
    pub fn keep_authentication_of(&mut self, earlier: &Access) -> Result<(), NoLatestRoot> {
        if earlier.mode() == AccessMode::On && self.rules.mode() != AccessMode::On {
            self.rules.apply(Caller::NODE, &AccessChange::SetMode(AccessMode::On)).map_err(|_| NoLatestRoot)?;
        }
        Ok(())
    }

    /// The effect of restoring `earlier` in place of these users.
    pub fn loss_with(&self, earlier: &Access) -> LostAccess {
        let users = users_of(earlier);
        LostAccess {
            disables_authentication: self.rules.mode() == AccessMode::On && earlier.mode() != AccessMode::On,
            revived_users: users.into_iter().map(|user| user.name).filter(|name| !self.rules.has_user(name)).collect(),
        }
    }
}

pub fn users_of(access: &Access) -> Vec<UserInfo> {
    let AccessReport::Users(users) = access.describe(&AccessQuery::Users) else {
        unreachable!("the list of users is never refused")
    };
    users
}

/// Leaves out the signing key and the counters, which also change without an operator.
fn users_roles_and_quotas(access: &Access) -> Vec<&Bytes> {
    let is_compared = |item: &&Bytes| Access::has_backup_tag_of(item) && Access::mode_in(item).is_none();
    let mut items = Vec::from_iter(access.items().filter(is_compared));
    // The Redis prefix is the last item.
    if !access.redis_prefix().is_empty() {
        items.pop();
    }
    items
}

/// A restored moment lacks later changes of users, secrets, roles or quotas.
#[derive(Debug)]
pub struct LostAccess {
    pub disables_authentication: bool,
    /// The users that were removed after this moment.
    pub revived_users: Vec<String>,
}
