//! Tells which changes of users a restore of an earlier moment takes back. These changes make no revision, so they are easy to miss.

use std::collections::BTreeSet;

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport};
use raftkv_kv::Store;

/// Most users that a warning names.
const NAMED_USERS_MAX: usize = 10;

/// The users of one moment.
pub struct AccessSummary {
    changes: u64,
    mode: AccessMode,
    users: BTreeSet<String>,
}

impl AccessSummary {
    pub fn of(store: &Store) -> AccessSummary {
        let access = store.view().access();
        let AccessReport::Users(users) = access.describe(&AccessQuery::Users) else {
            unreachable!("the list of users is never refused")
        };
        let users = users.into_iter().map(|user| user.name).collect();
        AccessSummary { changes: access.changes(), mode: access.mode(), users }
    }

    /// The warning for a restore of this moment, if `latest` has further changes.
    pub fn warning(&self, latest: &AccessSummary) -> Option<String> {
        if self.changes == latest.changes {
            return None;
        }
        let mut warning = "warning: this moment lacks later changes of users, secrets, roles or quotas".to_string();
        if latest.mode == AccessMode::On && self.mode != AccessMode::On {
            warning += "; authentication was turned on later, so the new cluster is open to everybody";
        }
        let removed = Vec::from_iter(self.users.difference(&latest.users).map(|name| format!("{name:?}")));
        if !removed.is_empty() {
            let more = if removed.len() > NAMED_USERS_MAX { " and others" } else { "" };
            warning += &format!(
                "; removed users are back: {}{more}",
                removed[..removed.len().min(NAMED_USERS_MAX)].join(", ")
            );
        }
        Some(warning + "; repeat these changes before clients connect")
    }
}
