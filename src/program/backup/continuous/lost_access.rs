//! Finds the changes of users that a restore of an earlier moment undoes. These changes make no revision, so they are easy to miss.

use std::collections::BTreeSet;

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport};
use raftkv_kv::Store;

/// The users of one moment.
pub struct AccessSummary {
    changes: u64,
    mode: AccessMode,
    users: BTreeSet<String>,
}

impl AccessSummary {
    pub fn from_store(store: &Store) -> AccessSummary {
        let access = store.view().access();
        let AccessReport::Users(users) = access.describe(&AccessQuery::Users) else {
            unreachable!("the list of users is never refused")
        };
        let users = users.into_iter().map(|user| user.name).collect();
        AccessSummary { changes: access.changes(), mode: access.mode(), users }
    }

    /// Returns `None` if `latest` has no further changes.
    pub fn loss_against(&self, latest: &AccessSummary) -> Option<LostAccess> {
        (self.changes != latest.changes).then(|| LostAccess {
            disables_authentication: latest.mode == AccessMode::On && self.mode != AccessMode::On,
            revived_users: self.users.difference(&latest.users).cloned().collect(),
        })
    }
}

/// A restored moment lacks later changes of users, secrets, roles or quotas.
#[derive(Debug)]
pub struct LostAccess {
    pub disables_authentication: bool,
    /// The users that were removed after this moment.
    pub revived_users: Vec<String>,
}
