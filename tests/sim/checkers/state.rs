//! Nodes with the same applied index have the same state: the same keys, values, revisions, history, sessions and
//! feature level.

use std::hash::{DefaultHasher, Hash, Hasher};

use crate::prelude::*;

#[derive(Default)]
pub struct States {
    /// By applied index.
    digests: BTreeMap<LogIndex, (NodeId, u64)>,
    /// The last entries of snapshots that a node has taken of a wrong state. Another node may load them.
    pub wrong_snapshots: BTreeSet<LogIndex>,
}

impl States {
    /// Whether other nodes had this state after the same entry.
    pub fn is_known(&self, applied: LogIndex, digest: u64) -> bool {
        self.digests.get(&applied).is_some_and(|(_, known)| *known == digest)
    }

    /// A node that loads another node's snapshot has no state yet, and keeps the feature level that it knows. So there is
    /// nothing to compare.
    pub fn on_applied(&mut self, id: NodeId, applied: LogIndex, digest: u64) -> Verdict {
        if applied == LogIndex::ZERO {
            return Ok(());
        }
        let (first, known) = *self.digests.entry(applied).or_insert((id, digest));
        ensure("equal applied indexes mean equal states", known == digest, || {
            format!("node {id} differs from node {first} after entry {applied}: {digest:016x} and {known:016x}")
        })
    }
}

/// A digest of everything that a client could ever see, and of the feature level.
pub fn digest(replica: &Replica, keys: &[Bytes]) -> u64 {
    let store = replica.store();
    let view = store.view();
    let mut hasher = DefaultHasher::new();
    (replica.level(), view.revision(), view.len(), view.trimmed_revision()).hash(&mut hasher);
    // Only the store's own digest shows the sessions and the past versions.
    view.digest().hash(&mut hasher);
    for key in keys.iter().map(|key| &key[..]).chain(SHARED_KEYS).chain([UNREAD]) {
        let parts = view.get(key).map(|record| {
            let value = (crc32fast::hash(record.value()), record.value().len());
            (record.create_revision(), record.mod_revision(), record.version(), value)
        });
        parts.hash(&mut hasher);
    }
    hasher.finish()
}
