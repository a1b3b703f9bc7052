//! Finds the changes after which nobody could log in with the role root. Only a leader asks, before the log. `apply` accepts these
//! changes, as it always has.

use raftkv_api::access::{AccessChange, AccessMode, Caller};

use crate::rights::ROOT;
use crate::state::Access;

/// Whether `change` can take a login with the role root away, or make one necessary.
pub fn may_lock_out(change: &AccessChange) -> bool {
    use AccessChange::*;
    match change {
        SetMode(mode) => *mode != AccessMode::Off,
        SetPassword { hash, .. } => hash.is_none(),
        RevokeRole { role, .. } => role == ROOT,
        RemoveUser { .. } | RemoveToken { .. } => true,
        // `apply` keeps the role root, and gives its holders no home.
        RemoveRole { .. } | SetHome { .. } => false,
        AddUser(_) | SetRate { .. } | GrantRole { .. } | AddToken { .. } | AddRole { .. } | AddRule { .. } => false,
        RemoveRule { .. } | SetQuota { .. } | RemoveQuota { .. } | SetSigningKey(_) | SetRedisPrefix(_) => false,
    }
}

impl Access {
    /// Whether a user with the role root can still log in after `changes`. The cluster doesn't know which certificates exist, so
    /// only that of `caller` counts.
    pub fn keeps_root_login(&self, caller: Caller, changes: &[&AccessChange]) -> bool {
        use AccessChange::*;
        self.users.iter().filter(|(_, user)| user.roles.contains(ROOT)).any(|(name, holder)| {
            let mut has_password = holder.password.is_some();
            let mut labels: Vec<&String> = holder.tokens.keys().collect();
            // `apply` refuses to remove or demote the user root, with a more exact sentence.
            let is_removable = name != ROOT;
            for change in changes {
                match change {
                    RemoveUser { user } if user == name && is_removable => return false,
                    RevokeRole { user, role } if user == name && role == ROOT && is_removable => return false,
                    SetPassword { user, hash: None } if user == name => has_password = false,
                    RemoveToken { user, label } if user == name => labels.retain(|kept| *kept != label),
                    _ => {}
                }
            }
            has_password || !labels.is_empty() || holder.by_certificate == caller
        })
    }

    /// Whether the user root exists, and has the role root.
    pub fn has_root(&self) -> bool {
        self.users.get(ROOT).is_some_and(|user| user.roles.contains(ROOT))
    }
}
