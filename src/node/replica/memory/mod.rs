//! The limits that follow from this node's memory. They may change while the node runs. Pure.
//!
//! | file | content |
//! |---|---|
//! | `announcer` | tells the peers a changed limit on the data |

pub(crate) mod announcer;

/// The limits in force, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The memory that the process may use.
    pub memory_bytes: u64,
    /// The memory that the data may take.
    pub data_bytes: u64,
}
