//! How much free space the disk of a node has for the log.

/// Whether the disk and the prepared segments have space for more entries. `disk::wal` shows when each level begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    #[default]
    Plenty = 0,
    /// Only the reserve is left. The node accepts deletes and the cluster's own entries, but no puts.
    Low,
    /// The reserve is used up, too. The node accepts no new entries.
    Exhausted,
}

/// Why a node can't prepare the next log segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpaceShortage {
    /// True if the disk is full. Otherwise another error is the cause, and more space would not help.
    pub is_full: bool,
    /// The cause, as a part of a sentence.
    pub what: String,
}

impl Space {
    pub fn from_number(number: u32) -> Option<Space> {
        [Space::Plenty, Space::Low, Space::Exhausted].into_iter().find(|space| *space as u32 == number)
    }
}
