//! Tracks a history that is only in memory, because the disk had no space for its files. Runs on the background thread.
//!
//! Each attempt to write the history costs a snapshot, and fills the disk for a moment. So the node makes no attempt while the last
//! measurement shows too little space, and makes one at once when a measurement shows enough.

use raftkv_replica::jobs::ReclaimEvent;

use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;

#[derive(Default)]
pub(super) struct UnsavedHistory {
    state: HistoryState,
    /// Consensus knows that the history is unsaved. It then asks for a measurement each second.
    is_told: bool,
}

/// | state | event | next state |
/// |---|---|---|
/// | `Saved` | the disk refuses the files, or the node removes them | `LacksSpace` |
/// | `LacksSpace` | a measurement shows enough space | `MayFit` |
/// | `MayFit` | a measurement shows too little space | `LacksSpace` |
/// | any | the files are complete | `Saved` |
///
/// A quota does not show in the free space. The disk may therefore refuse each attempt in the state `MayFit`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum HistoryState {
    #[default]
    Saved,
    LacksSpace,
    MayFit,
}

impl UnsavedHistory {
    /// The files have changed.
    pub fn on_files(&mut self, are_complete: bool) {
        if are_complete {
            self.state = HistoryState::Saved;
        } else if self.state == HistoryState::Saved {
            self.state = HistoryState::LacksSpace;
        }
    }

    /// Returns whether the node should write the history now.
    pub fn on_measured(&mut self, fits: bool) -> bool {
        let has_gained_space = self.lacks_space() && fits;
        if self.state != HistoryState::Saved {
            self.state = if fits { HistoryState::MayFit } else { HistoryState::LacksSpace };
        }
        has_gained_space
    }

    pub fn lacks_space(&self) -> bool {
        self.state == HistoryState::LacksSpace
    }

    /// Tells consensus about each change.
    pub fn report(&mut self, outbox: &mut impl EventSink) {
        let is_unsaved = self.state != HistoryState::Saved;
        if std::mem::replace(&mut self.is_told, is_unsaved) != is_unsaved {
            outbox.to_consensus(ConsensusEvent::Reclaim(ReclaimEvent::HistoryUnsaved(is_unsaved)));
        }
    }
}
