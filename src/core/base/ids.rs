//! A type for each kind of id and counter, so that the compiler tells an index from a term.

use std::fmt;
use std::num::NonZeroU32;

/// A member's id, which the operator chooses: 1 to 4,294,967,295. On the wire, 0 means "no node"; a `NodeId` is never
/// 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(NonZeroU32);

impl NodeId {
    /// `None` for 0, which means "no node" on the wire.
    pub const fn new(id: u32) -> Option<NodeId> {
        match NonZeroU32::new(id) {
            Some(id) => Some(NodeId(id)),
            None => None,
        }
    }

    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// Names a session, which makes each numbered write idempotent: it takes effect once. The cluster chooses the id, which is never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Names a client's lease. The cluster chooses the id, which is never 0 and never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            pub const ZERO: $name = $name(0);

            /// The next value.
            #[must_use]
            pub const fn next(self) -> $name {
                $name(self.0 + 1)
            }

            /// The previous value; 0 stays 0.
            #[must_use]
            pub const fn prev(self) -> $name {
                $name(self.0.saturating_sub(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

counter!(
    /// A Raft term (Raft paper, section 5.1). 0 means "before any election".
    Term
);
counter!(
    /// A position in the log. The first entry has index 1; 0 means "before the log".
    LogIndex
);
counter!(
    /// An MVCC version of the whole key-value state. Each atomic list of operations makes the next one. 0 is the empty state.
    Revision
);
counter!(
    /// The number of a request to the write-ahead log. The log acknowledges durability by this number, never by index:
    /// an index can be overwritten while the fsync of its old entry is still running.
    PersistSeq
);

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u128);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({:032x})", stringify!($name), self.0)
            }
        }
    };
}

identity!(
    /// The id of a cluster. The first leader chooses it at random and writes it into the first log entry. Nodes of two
    /// clusters never talk to each other.
    ClusterId
);
identity!(
    /// The id of a data directory, chosen at random when the directory is created. A node whose directory was wiped
    /// comes back as another instance under its old node id, and counts in no quorum.
    InstanceId
);

impl ClusterId {
    /// The *lineage* of a cluster. A restore or a recovery passes these bits on, so that clients can recognize the successor of their
    /// cluster. The bits above them name the files of backups, and the bits below them number the sessions, so both must change.
    const LINEAGE_BITS: u128 = (u32::MAX as u128) << 64;

    /// The id for a cluster that replaces this one.
    #[doc(hidden)]
    pub fn for_successor(self, random: u128) -> ClusterId {
        ClusterId(self.0 & ClusterId::LINEAGE_BITS | random & !ClusterId::LINEAGE_BITS)
    }

    /// Whether both ids belong to one cluster, or to its successors.
    #[doc(hidden)]
    pub fn shares_lineage_with(self, other: ClusterId) -> bool {
        (self.0 ^ other.0) & ClusterId::LINEAGE_BITS == 0
    }
}

impl InstanceId {
    /// The last 32 bits of the id of a directory that a takeover has made. Version 0.3.1 did not set them.
    const TAKEOVER_MARK: u32 = u32::from_be_bytes(*b"etcd");

    /// The id for a directory that takes over etcd's data.
    #[doc(hidden)]
    pub fn for_takeover(random: u128) -> InstanceId {
        InstanceId(random << u32::BITS | u128::from(InstanceId::TAKEOVER_MARK))
    }

    #[doc(hidden)]
    pub fn comes_from_takeover(self) -> bool {
        self.0 as u32 == InstanceId::TAKEOVER_MARK
    }
}

impl Revision {
    /// Whether the cluster comes from a restore or a recovery, which make the revision jump. Writes alone take months at full
    /// rate to reach such a revision.
    #[doc(hidden)]
    pub fn follows_restore(self) -> bool {
        self.0 >= crate::limits::RESTORE_REVISION_GAP
    }
}
