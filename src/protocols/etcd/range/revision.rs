//! Decides which version of each key a read of etcd's API shows. Runs on an event loop of the HTTP port.
//!
//! A read runs in short *slices*, and the store may change between them. The read starts with a [`ReadTarget`]. The
//! first slice learns the store's revision, and turns the target into a fixed [`ReadAt`]. All later slices read that
//! fixed state from the history.

use std::sync::Arc;

use raftkv_base::Revision;

use super::written::WrittenKeys;

/// The state that a read is asked to show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadTarget {
    /// The revision that the store has at the read's first slice.
    Current,
    /// The revision in the client's request. The read fails if a compaction hides that revision from clients.
    Named(Revision),
    /// A state that a transaction has chosen for one of its reads.
    Fixed(ReadAt),
}

/// One fixed state of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadAt {
    Revision(Revision),
    /// The state in the middle of a transaction. `writes` is the number of writes that the transaction has done at that
    /// point. If one of these writes covers a key, the read shows that key at the transaction's own revision. The read
    /// shows all other keys at `before`, the revision before the transaction.
    WithinTxn {
        before: Revision,
        written: Arc<WrittenKeys>,
        writes: usize,
    },
}

impl ReadTarget {
    /// `store_revision` is the revision of the store at the read's first slice.
    #[inline]
    pub fn fix(&self, store_revision: Revision) -> ReadAt {
        match self {
            ReadTarget::Current => ReadAt::Revision(store_revision),
            ReadTarget::Named(revision) => ReadAt::Revision(*revision),
            ReadTarget::Fixed(at) => at.clone(),
        }
    }
}

impl ReadAt {
    /// The oldest revision that the read needs from the history.
    #[inline]
    pub fn earliest(&self) -> Revision {
        match self {
            ReadAt::Revision(revision) | ReadAt::WithinTxn { before: revision, .. } => *revision,
        }
    }

    /// The revision at which the read shows `key`.
    #[inline]
    pub fn of_key(&self, key: &[u8]) -> Revision {
        match self {
            ReadAt::WithinTxn { before, written, writes } if written.is_among_first(*writes, key) => before.next(),
            _ => self.earliest(),
        }
    }
}
