//! Chooses the homes and the Redis prefix for the restore of an earlier moment.
//!
//! Such a prefix has two jobs. It says where a client's keys lie, and it confines that client.
//!
//! | at the moment | at the end | the result has | the reason |
//! |---|---|---|---|
//! | `old/` | `new/`, or none | `old/` | the restored keys lie there |
//! | none | `new/` | `new/` | the client must not reach all keys again |
//! | `old/` | `old/part/` | `old/part/` | the client must not reach the rest of `old/` again |
//!
//! A user keeps its latest home if it was added after the moment, or if it has got a role that allows no home.

use bytes::Bytes;
use raftkv_api::access::{AccessChange, Caller};
use raftkv_auth::Access;

use super::latest_access::users_of;

/// A home or the Redis prefix that has changed since the moment. An empty prefix stands for none.
#[derive(Debug)]
pub struct MovedKeySpace {
    /// `None` stands for the clients of Redis.
    pub user: Option<String>,
    pub earlier: Bytes,
    pub latest: Bytes,
    /// Whether the result has the `earlier` prefix.
    pub is_restored: bool,
}

/// The key spaces that differ, for a result that takes all of `earlier`.
pub fn moved_key_spaces(earlier: &Access, latest: &Access) -> Vec<MovedKeySpace> {
    let moved = |user, earlier, latest| MovedKeySpace { user, earlier, latest, is_restored: true };
    let mut spaces = vec![moved(None, earlier.redis_prefix().clone(), latest.redis_prefix().clone())];
    for user in users_of(earlier) {
        if let Some(identity) = latest.identify_certificate(&user.name) {
            spaces.push(moved(Some(user.name), user.home, identity.home.0));
        }
    }
    spaces.retain(|space| space.earlier != space.latest);
    spaces
}

/// Gives `latest` the key spaces of `earlier`, as far as the table allows that. Returns all that have differed.
pub fn restore_key_spaces(earlier: &Access, latest: &mut Access) -> Vec<MovedKeySpace> {
    let mut spaces = moved_key_spaces(earlier, latest);
    for space in &mut spaces {
        let is_narrowed = space.latest.starts_with(&space.earlier);
        let is_same_client = space.user.as_ref().is_none_or(|user| earlier.id_of(user) == latest.id_of(user));
        let change = match space.user.clone() {
            Some(user) => AccessChange::SetHome { user, home: space.earlier.clone() },
            None => AccessChange::SetRedisPrefix(space.earlier.clone()),
        };
        space.is_restored = is_same_client && !is_narrowed && latest.apply(Caller::NODE, &change).is_ok();
    }
    spaces
}
