//! Chooses the snapshot with whose state the node starts, and where the log begins.
//!
//! | found | the node |
//! |---|---|
//! | no intact snapshot, but the whole log | applies the log from its first entry on |
//! | an intact snapshot | loads the newest one, and applies the log after it |
//! | an intact snapshot that ends after the log | loads it, and its log begins anew: the log has lost its end |
//! | a snapshot that has replaced the log, and fewer batches than it has replaced | its log begins anew after the snapshot |
//! | no intact snapshot, and a log without its beginning | keeps its log, and gets a state from another node |
//! | the same, and there is no other node | does not start |
//! | no snapshot, and a log without its beginning | does not start |

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LogIndex};

use super::ScannedLog;
use crate::error::{Damage, OpenError, WITHOUT_SNAPSHOT, WITHOUT_SNAPSHOT_ALONE};
use crate::snapshot::{FoundSnapshots, SNAPSHOT_DIR};
use crate::wal::map::LogOrigin;
use crate::wal::scan::Corruption;
use crate::wal::segment::WAL_DIR;

impl ScannedLog {
    /// Loads the state, and lets the log begin where the oldest snapshot ends. `None`: there is no snapshot, or no intact
    /// one. `load` gets the name of a snapshot and its last entry.
    pub fn load<T>(
        &mut self,
        snapshots: &mut FoundSnapshots,
        load: impl FnMut(&str, EntryId) -> Result<T, OpenError>,
    ) -> Result<Option<T>, OpenError> {
        let (mut before, origin) = snapshots.origin();
        let end = self.replay.map.last();
        // This counts even if the records of that snapshot are damaged.
        if let Some(newest) = snapshots.newest().filter(|newest| newest.index > end) {
            self.note_early_end(end, newest.index);
        }
        let state = snapshots.load(load)?;
        if state.is_none() {
            // A log that has dropped its beginning may still have it in its first segment.
            let is_whole = origin == LogOrigin::default();
            if is_whole {
                before = EntryId::default();
            } else {
                self.check_peer_can_restore(before.index <= end, snapshots)?;
            }
            snapshots.give_up_after(if is_whole { LogIndex::ZERO } else { end });
        }
        // If the disk has lost the last batches that a snapshot had replaced, new batches get their numbers.
        let reuses_numbers = self.walk.batch < origin.counted_from && !mutant(Guard::NewBatchesCount);
        if let Some(newest) = snapshots.newest().filter(|newest| newest.index > end || reuses_numbers) {
            let origin = self.replay.map.origin_anew(newest);
            self.replay.begin_anew(origin);
            snapshots.begin_anew(origin);
            return Ok(state);
        }
        for (head, _) in snapshots.counted() {
            // The term of the entry before the first one on disk is known only from the snapshot.
            let is_before = head.last.index == self.replay.map.start().index;
            if !is_before && !self.replay.map.holds(head.last) {
                let EntryId { index, term } = head.last;
                let what = format!("a snapshot ends with entry {index} of term {term}, which the log does not have");
                return Err(snapshots.explain(Damage { index: Some(index), ..Damage::new(WAL_DIR, what) }.into()));
            }
        }
        self.replay.begin_after(before, origin);
        Ok(state)
    }

    /// No snapshot is intact. Checks that the log has a known beginning, and that another node may have the data.
    fn check_peer_can_restore(&self, has_beginning: bool, snapshots: &mut FoundSnapshots) -> Result<(), OpenError> {
        let lost = "no snapshot is sound, and the log does not go back to the first entry";
        let members = self.replay.members.last().or(snapshots.members.as_ref());
        let is_alone = members.is_some_and(|(_, members)| members.all().count() == 1);
        if is_alone || !has_beginning {
            let end = if has_beginning { "" } else { ", and has lost its end" };
            let what = format!("{lost}{end}: {}", snapshots.damaged.join("; "));
            let way_out = if is_alone { WITHOUT_SNAPSHOT_ALONE } else { WITHOUT_SNAPSHOT };
            return Err(Damage { way_out, ..Damage::new(SNAPSHOT_DIR, what) }.into());
        }
        snapshots
            .warnings
            .push(format!("{lost}: this node can't lead or answer reads until another node has sent it the data"));
        Ok(())
    }

    /// A snapshot is taken only once the log is durable up to its last entry. So a log that ends before that has lost its
    /// end, and perhaps also entries after the snapshot.
    fn note_early_end(&mut self, end: LogIndex, snapshot: LogIndex) {
        let what = format!("the log ends with entry {end}, although a snapshot ends with entry {snapshot}");
        self.uncertain.get_or_insert(Corruption { location: self.walk.at(), what });
    }
}
