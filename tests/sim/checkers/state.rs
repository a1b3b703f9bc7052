//! Nodes with the same applied index have the same state: the same keys, values, revisions, history, sessions and
//! feature level.

use crate::prelude::*;

#[derive(Default)]
pub struct States {
    /// By applied index.
    digests: Vec<Option<(NodeId, u64)>>,
    /// The last entries of snapshots that a node has taken of a wrong state. Another node may load them.
    pub wrong_snapshots: BTreeSet<LogIndex>,
}

impl States {
    /// Whether other nodes had this state after the same entry.
    pub fn is_known(&self, applied: LogIndex, digest: u64) -> bool {
        self.digests.get(applied.0 as usize).copied().flatten().is_some_and(|(_, known)| known == digest)
    }

    /// A node that loads another node's snapshot has no state yet, and keeps the feature level that it knows. So there is
    /// nothing to compare.
    pub fn on_applied(&mut self, id: NodeId, applied: LogIndex, digest: u64) -> Verdict {
        if applied == LogIndex::ZERO {
            return Ok(());
        }
        let position = applied.0 as usize;
        if self.digests.len() <= position {
            self.digests.resize(position + 1, None);
        }
        let (first, known) = *self.digests[position].get_or_insert((id, digest));
        ensure("equal applied indexes mean equal states", known == digest, || {
            format!("node {id} differs from node {first} after entry {applied}: {digest:016x} and {known:016x}")
        })
    }
}

/// A digest of everything that a client could ever see, and of the feature level.
pub fn digest<'a>(replica: &Replica, keys: impl Iterator<Item = &'a [u8]>) -> u64 {
    let store = replica.store();
    let view = store.view();
    let mut hash = Hash(0xcbf2_9ce4_8422_2325);
    hash.mix(u64::from(replica.level()));
    hash.mix(view.revision().0);
    hash.mix(view.len() as u64);
    hash.mix(view.trimmed_revision().0);
    // Only the store's own digest shows the sessions and the past versions.
    hash.mix(view.digest());
    for key in keys.chain(SHARED_KEYS).chain([UNREAD]) {
        match view.get(key) {
            None => hash.mix(0),
            Some(record) => {
                hash.mix(record.create_revision().0);
                hash.mix(record.mod_revision().0);
                hash.mix(record.version());
                hash.mix(u64::from(crc32fast::hash(record.value())) << 16 | record.value().len() as u64);
            }
        }
    }
    hash.0
}

struct Hash(u64);

impl Hash {
    fn mix(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
    }
}
