//! Takes the keys and the users that the asker may not see out of a list of slow requests and its shares.
//!
//! | part | is shown |
//! |---|---|
//! | the key | if the asker may read it. A user with a home sees only keys in the home, without its prefix |
//! | the user and the client's address | to root, and to that user. While authentication is not on, to each asker without a home |
//!
//! A node that can't trust its rules shows neither.

use raftkv_api::SlowList;
use raftkv_api::access::{Caller, Home, Need, Permission, Privilege, Right};
use raftkv_interthread::SharedState;

pub(super) fn withhold(list: &mut SlowList, shared: &SharedState, caller: Caller) {
    let is_intact = shared.served.intact_revision().is_some();
    let store = shared.served.store();
    let authorizer = store.view().authorizer(caller);
    let has = |right: Right<'_>| is_intact && authorizer.enforce(&Need { operation: "see", right }).is_ok();
    let home = authorizer.rights().map_or_else(Home::default, |rights| rights.home.clone());
    let is_root = authorizer.decide(&Need { operation: "see", right: Right::Privilege(Privilege::Root) }).is_ok();
    let sees_all_users = is_root || (!authorizer.is_enforcing() && home.is_none());
    let may_see = |user: Option<&String>| {
        let is_own = authorizer.rights().is_some_and(|rights| user == Some(&rights.user));
        is_intact && (sees_all_users || is_own)
    };
    for share in list.shares.iter_mut().chain(list.peak_shares.iter_mut().map(|peak| &mut peak.share)) {
        if !may_see(share.user.as_ref()) {
            share.user = None;
            share.address = None;
        }
    }
    for slow in &mut list.requests {
        if !may_see(slow.user.as_ref()) {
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
