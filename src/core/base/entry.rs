//! Log entries.
//!
//! Consensus, the write-ahead log and the peers' protocol treat an entry's data as opaque bytes, which are encoded
//! once. The data are decoded when the entry is applied: `Commands` hold an `Envelope`, `Members` hold a
//! [`crate::Members`], a `Level` holds a number, and a `Noop` has none.

use bytes::Bytes;

use crate::limits::ENTRY_OVERHEAD_BYTES;
use crate::{LogIndex, NodeId, Term};

/// One entry of the replicated log, and so one input of the replicated state machine. Cloning shares `data`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    pub data: Bytes,
}

impl Entry {
    /// An upper bound for what this entry takes in memory and on the wire, in bytes. All budgets use it.
    pub fn cost_bytes(&self) -> usize {
        self.data.len() + ENTRY_OVERHEAD_BYTES
    }

    pub fn id(&self) -> EntryId {
        EntryId { index: self.index, term: self.term }
    }
}

/// Identifies the content of an entry: two logs with the same term at an index have the same entry there, and the same
/// entries before it (Log Matching, Raft paper, section 5.3). The default is the position before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub index: LogIndex,
    pub term: Term,
}

/// The kind of an entry, which determines the content of its data. The numbers are part of the disk and wire formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum EntryKind {
    /// A leader starts its term with this entry (Raft dissertation, section 6.4). It has no data.
    Noop = 1,
    /// The members of the cluster. Every log begins with such an entry, which also creates the cluster id.
    Members = 2,
    /// An `Envelope` of client commands.
    Commands = 3,
    /// The feature level that all members can read from now on: 4 bytes, big-endian. Nodes below
    /// [`SNAPSHOTS_LEVEL`](super::limits::SNAPSHOTS_LEVEL) don't know this kind.
    Level = 4,
}

impl EntryKind {
    /// `None` for a number that this version does not know.
    pub fn from_number(number: u32) -> Option<EntryKind> {
        match number {
            1 => Some(EntryKind::Noop),
            2 => Some(EntryKind::Members),
            3 => Some(EntryKind::Commands),
            4 => Some(EntryKind::Level),
            _ => None,
        }
    }
}

/// Reads the data of an entry of kind `Level`.
pub fn decode_level(data: &[u8]) -> Result<u32, String> {
    let bytes = data.try_into().map_err(|_| format!("a feature level has 4 bytes, and this one has {}", data.len()))?;
    Ok(u32::from_be_bytes(bytes))
}

/// The part of the election state that must survive a restart (Raft paper, figure 2: currentTerm and votedFor). The
/// term never decreases, and a vote never changes within its term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<NodeId>,
}
