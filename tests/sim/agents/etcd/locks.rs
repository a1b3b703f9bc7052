//! Judges the answers of etcd's service Lock. A contender wins only while its key exists, and is the oldest one of the queue.

use raftkv_etcd::messages::v3lockpb::{LockResponse, UnlockResponse};

use super::prelude::*;

const PROPERTY: &str = "etcd: a lock belongs to the oldest contender";

pub const LOCK_NAME: &str = "lock/etcd";

fn key_of(lease: i64) -> String {
    format!("{LOCK_NAME}/{lease:x}")
}

/// The keys of the contenders. The first one holds the lock.
pub fn queue_at(model: &Model, revision: Revision) -> Vec<Bytes> {
    let range = range_of_prefix(LOCK_NAME.as_bytes());
    let mut pairs = Vec::from_iter(model.pairs(&range, revision));
    pairs.sort_by_key(|(_, found)| found.create_revision);
    pairs.into_iter().map(|(key, _)| key.clone()).collect()
}

impl EtcdCall {
    pub fn on_locked(&self, checks: &mut Checks, lease: i64) -> Verdict {
        let LockResponse { header, key } = self.response();
        let revision = unsigned(self.outset.current_revision_in(checks, header)?);
        let queue = queue_at(&checks.model, revision);
        let has_lease = checks.model.lease_of(&key, revision).is_some_and(|id| id.0.cast_signed() == lease);
        ensure(PROPERTY, key == key_of(lease) && has_lease && queue.first() == Some(&key), || {
            format!("the lease {lease} wins with {key:?} at revision {revision}, where the queue is {queue:?}")
        })
    }

    pub fn on_unlocked(&self, checks: &mut Checks, key: &Bytes) -> Verdict {
        let revision = self.outset.current_revision_in(checks, self.response::<UnlockResponse>().header)?;
        ensure(PROPERTY, checks.model.get(key, unsigned(revision)).is_none(), || {
            format!("{key:?} outlives its release at revision {revision}")
        })
    }

    /// Whether the contender's key was deleted during the call.
    pub fn has_left_queue(&self, model: &Model, lease: i64) -> bool {
        let revisions = unsigned(self.outset.floor).next()..model.revision().next();
        model.changes(&Watch::key(key_of(lease)), revisions).iter().any(|change| change.current.is_none())
    }
}
