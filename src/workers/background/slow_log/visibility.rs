//! Takes the keys and the users that the asker may not see out of a list of slow requests.
//!
//! | part | is shown |
//! |---|---|
//! | the key | if the asker may read it. A user with a home sees only keys in the home, without its prefix |
//! | the user and the client's address | to root, and to that user. While authentication is not on, to each asker without a home |
//!
//! A node that can't trust its rules shows neither.

use raftkv_api::SlowRequest;
use raftkv_api::access::{Caller, Home, Need, Permission, Privilege, Right};
use raftkv_shared::SharedState;

pub(super) fn withhold(requests: &mut [SlowRequest], shared: &SharedState, caller: Caller) {
    let is_sound = shared.served.sound_revision().is_some();
    let store = shared.served.store();
    let authorizer = store.view().authorizer(caller);
    let has = |right: Right<'_>| is_sound && authorizer.enforce(&Need { operation: "see", right }).is_ok();
    let home = authorizer.rights().map_or_else(Home::default, |rights| rights.home.clone());
    let is_root = authorizer.decide(&Need { operation: "see", right: Right::Privilege(Privilege::Root) }).is_ok();
    let sees_all_users = is_root || (!authorizer.is_enforcing() && home.is_none());
    for slow in requests {
        let is_own = authorizer.rights().is_some_and(|rights| slow.user.as_ref() == Some(&rights.user));
        if !(is_sound && (sees_all_users || is_own)) {
            slow.user = None;
            slow.client = None;
        }
        // The rest of a cut key is unknown, so the asker must have the right to each key that begins like it.
        let may_read = |key: &[u8]| {
            has(if slow.is_key_cut { Right::Prefix(Permission::Read, key) } else { Right::Key(Permission::Read, key) })
        };
        let shown = slow.key.take().filter(|key| key.starts_with(&home.0) && may_read(key));
        slow.key = shown.map(|key| key.slice(home.0.len()..));
        slow.is_key_cut &= slow.key.is_some();
    }
}
