//! Makes the checked log durable again, before the node uses it. The steps, in this order:
//!
//! 1. Heads of snapshots that may exist only in the page cache are written again.
//! 2. If any durable data is damaged, the suspect file becomes durable before anything else changes (`suspect_file`).
//! 3. Damaged headers of segments are remade, and damaged batches are labelled (`repair`). A labelled batch has a first
//!    sector that says what the batch held, and counts as damaged even if its neighbours are damaged later.
//! 4. All ranges that earlier starts repaired are written again.
//! 5. The last batch is written again. The space after it is zeroed: as far as a torn write can reach, or to the
//!    segment's end if the log's end is damaged.
//! 6. Damaged batches are remade if they lack no entry that the log still needs.
//! 7. Prepared segments are zeroed as far as a torn write can reach, or to their end if the suspect file names them. The term slots
//!    are rewritten.
//!
//! After a killed process or a failed fsync, the page cache can hold bytes that are not on disk. A later fsync does not
//! write them. So recovery trusts nothing that may exist only in the cache: it writes such data again in place and
//! syncs it, names too. Batches before the last are safe, because the wal writes a batch only after the fsync of the
//! batch before it has returned.
//!
//! The same danger exists for zeros. Recovery zeroes the reach of one batch after the log's end, and at the start of
//! each prepared segment, even if the space reads as zero. Otherwise the remains of a cut batch could reappear after
//! the next loss of power, after newer batches. In a reused segment, the sectors of the previous use count as zeros.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Members};
use raftkv_raft::{LogTail, Recovered};

use super::names::Names;
use super::{Cut, Recovery, RecoveryReport, ScannedLog};
use crate::disk::{Disk, is_full};
use crate::error::{Damage, OpenError};
use crate::snapshot::{FoundSnapshots, LoadedState};
use crate::wal::WalSettings;
use crate::wal::map::{DamagedBatch, LogMap};
use crate::wal::prepare::prepare_at_once;
use crate::wal::record::extent_max;
use crate::wal::repair;
use crate::wal::replay::Replay;
use crate::wal::scan::Corruption;
use crate::wal::sector::SectorTag;
use crate::wal::segment::{SEGMENT_HEADER_BYTES, Segment, WAL_DIR, rewrite, segment_name};
use crate::wal::slots::SlotsFound;
use crate::wal::suspect_file::{DamagedRange, SuspectFile};

/// The index of a Members entry, and its content.
type MembersEntry = (LogIndex, Arc<Members>);

impl ScannedLog {
    pub(super) fn settle(
        mut self,
        disk: &dyn Disk,
        names: Names,
        mut snapshots: FoundSnapshots,
        state: Option<LoadedState>,
        slots: SlotsFound,
        settings: &WalSettings,
    ) -> Result<Recovery, OpenError> {
        snapshots.settle_heads(disk)?;
        if self.uncertain.is_none() {
            remove_unneeded(disk, &snapshots, &names)?;
        }
        names.remove_unfinished(disk)?;
        // No sector has the number 0, so even the planted bug raises that number.
        let step = u32::from(!mutant(Guard::IncarnationRaised) || self.walk.incarnation == 0);
        let incarnation = self.walk.incarnation.checked_add(step).ok_or_else(|| {
            Damage::new(WAL_DIR, "no incarnation number is left after four thousand million starts of the process")
        })?;
        let warnings = snapshots.warnings.iter().cloned().chain(self.warnings(&slots)).collect();
        let damaged = self.damaged();
        let suspect_file = self.record_damage(disk, incarnation)?;
        if self.uncertain.is_some() {
            // A file that nobody needs may have been the only sign that the log has lost its end.
            remove_unneeded(disk, &snapshots, &names)?;
        }
        self.repair(disk)?;
        let offset = self.walk.at().offset;
        self.settle_tail(offset)?;
        snapshots.settle(disk)?;
        self.repair_dead(disk)?;
        self.resize_empty(disk, settings)?;
        let waiting = std::mem::take(&mut self.waiting);
        let may_have_damage = |segment: &Segment| {
            self.uncertain.is_some() || suspect_file.as_ref().is_some_and(|suspect_file| suspect_file.names(segment))
        };
        let ready = settle_waiting(disk, waiting, settings, may_have_damage)?;
        // The folder's own name was durable before the first segment got its name.
        disk.sync_dir(WAL_DIR)?;
        let slots = slots.make_durable()?;
        let Replay { map, members, entries, batches, records, .. } = self.replay;
        let lacks_state = state.is_none() && map.start().index > LogIndex::ZERO;
        let report = RecoveryReport {
            created: false,
            segments: names.sequences.len(),
            batches,
            records,
            last_index: map.last(),
            last_term: map.last_term(),
            snapshot: state.as_ref().map(|state| state.about.last.index),
            lost_state: if lacks_state { std::mem::take(&mut snapshots.damaged) } else { Vec::new() },
            cut: self.cut,
            damaged,
            warnings,
        };
        let log = LogTail {
            start: map.start(),
            term_runs: map.term_runs().to_vec(),
            last_index: map.last(),
            entries: entries.into(),
        };
        let damage = log_damage(suspect_file.as_ref(), &map);
        let (applied, members) = match &state {
            Some(LoadedState { about, .. }) => {
                let applied = about.last.index;
                #[cfg(feature = "mutants")]
                let applied = crate::mutants::replay_whole_log(applied, &log);
                (applied, with_earlier(Some(about.members.clone()), members))
            }
            None => (LogIndex::ZERO, with_earlier(snapshots.members.clone(), members)),
        };
        let recovered = Recovered { hard_state: slots.state(), log, applied, members, damage, ..Recovered::default() };
        let tag = SectorTag { incarnation, batch: self.walk.batch };
        let previous = self.walk.previous;
        let active = self.active;
        Ok(Recovery {
            slots,
            active,
            offset,
            ready,
            tag,
            previous,
            map,
            suspect_file,
            recovered,
            snapshots,
            state,
            report,
        })
    }

    /// If the log is empty, its segment gets the size in the settings. It is replaced, not removed: without a segment, the
    /// log would look lost. A segment with nothing but replaced entries is not empty, because the numbers of its batches go
    /// on.
    fn resize_empty(&mut self, disk: &dyn Disk, settings: &WalSettings) -> io::Result<()> {
        if self.replay.map.tail().is_some() || self.active.bytes == settings.segment_bytes {
            return Ok(());
        }
        match prepare_at_once(disk, self.active.sequence, settings.segment_bytes) {
            Ok(active) => self.active = active,
            // Without space for a new segment, the old one is good enough if it can hold any entry.
            Err(error) if is_full(&error) && self.active.bytes >= settings.segment_bytes_min() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn warnings(&self, slots: &SlotsFound) -> Vec<String> {
        let cut = self.cut.as_ref().map(|Cut { file, offset, bytes, batch }| {
            format!(
                "batch {batch} at byte {offset} of {file} looks like an unfinished write, which was never \
                 acknowledged; its {bytes} bytes were cut (a disk that lost sectors of the last write looks the same)"
            )
        });
        cut.into_iter().chain(slots.warning.clone()).collect()
    }

    /// One sentence for each damaged location, for the operator.
    fn damaged(&self) -> Vec<String> {
        let at = |corruption: &Corruption| {
            format!(
                "{}, byte {}: {}",
                segment_name(corruption.location.segment),
                corruption.location.offset,
                corruption.what
            )
        };
        let headers = self.walk.headers.iter().filter_map(|segment| {
            segment
                .header_damage
                .as_ref()
                .map(|what| format!("{}, byte 0: {what}; it was remade, and no entry was lost", segment.name()))
        });
        let stray_bytes =
            self.walk.stray_bytes.iter().map(|(_, corruption)| format!("{}; it was zeroed", at(corruption)));
        let batches = self.replay.map.damaged().values().map(repair::describe);
        let end = self.uncertain.iter().map(|corruption| {
            let last = self.replay.map.last();
            format!(
                "{}; the log may have continued after entry {last}, and all remains of that were zeroed",
                at(corruption)
            )
        });
        headers.chain(stray_bytes).chain(batches).chain(end).collect()
    }

    /// Returns the suspect file that is valid from now on, after making it durable. `None`: the node is not suspect.
    fn record_damage(&self, disk: &dyn Disk, incarnation: u32) -> io::Result<Option<SuspectFile>> {
        let headers = self.walk.headers.iter().map(DamagedRange::for_header);
        let stray_bytes = self
            .walk
            .stray_bytes
            .iter()
            .map(|(segment, corruption)| DamagedRange::for_rest(segment, corruption.location.offset));
        let batches = self.replay.map.damaged().values().map(|batch| DamagedRange::for_batch(&batch.location));
        let end = self.uncertain.iter().map(|_| DamagedRange::for_rest(&self.active, self.walk.at().offset));
        let ranges: Vec<DamagedRange> = headers.chain(stray_bytes).chain(batches).chain(end).collect();
        if ranges.is_empty() && self.suspect_file.is_none() {
            return Ok(None);
        }
        let mut suspect_file = self.suspect_file.clone().unwrap_or_else(|| SuspectFile::new(incarnation));
        suspect_file.end_uncertain = self.end_uncertain();
        ranges.into_iter().for_each(|range| suspect_file.add(range));
        // `since` is 0 if the suspect file could not be read. Then the suspect file is written anew.
        let is_new = self.suspect_file.as_ref() != Some(&suspect_file) || suspect_file.since == 0;
        if is_new && !mutant(Guard::SuspectFileFirst) {
            suspect_file.write(disk)?;
        } else {
            SuspectFile::make_durable(disk)?; // this needs no space
        }
        Ok(Some(suspect_file))
    }

    /// Repairs the damage of this start first. After that, every range that earlier starts repaired can be read and
    /// written again.
    fn repair(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        self.walk.headers.iter().try_for_each(Segment::remake_header)?;
        for batch in self.replay.map.damaged().values() {
            repair::rewrite_description(disk, batch)?;
        }
        self.walk
            .stray_bytes
            .iter()
            .try_for_each(|(segment, corruption)| segment.clear_from(corruption.location.offset))?;
        self.suspect_file.iter().try_for_each(|earlier| self.rewrite_damaged(disk, earlier))
    }

    fn rewrite_damaged(&self, disk: &dyn Disk, suspect_file: &SuspectFile) -> Result<(), OpenError> {
        let (end, last) = (self.walk.at(), self.active.sequence);
        for sequence in self.replay.map.origin().segment..=last {
            let segment = Segment::open(disk, sequence)?;
            let end = if sequence == last { end.offset } else { segment.bytes };
            let name = segment.name();
            let all = suspect_file.more.then_some((0, end));
            let recorded = suspect_file.ranges.iter().filter(|range| range.file == name);
            let recorded = recorded.map(|range| (range.offset, range.offset.saturating_add(range.bytes)));
            for (from, to) in all.into_iter().chain(recorded) {
                rewrite(&*segment.file, from, to.min(end))?;
            }
        }
        Ok(())
    }

    /// Writes the log's last batch again, and zeroes the space after it: as far as a torn write can reach, or to the
    /// segment's end if the log's end is damaged.
    fn settle_tail(&self, offset: u64) -> io::Result<()> {
        if mutant(Guard::RecoveryRewrites) {
            return Ok(());
        }
        let Segment { file, bytes, .. } = &self.active;
        if let Some((location, _)) = self.replay.map.tail() {
            // This includes a damaged batch, because its intact records count as durable from now on.
            rewrite(&**file, location.offset, location.offset + location.extent)?;
        }
        let end = if self.uncertain.is_some() { *bytes } else { (*bytes).min(offset + extent_max()) };
        if !mutant(Guard::CutZeroed) {
            self.active.erase(offset, end)?;
        }
        file.sync_data()
    }

    /// Remakes damaged batches that lack no entry that the log still needs. The order is from last to first, and the
    /// tail is durable already. So the batches that replaced the lost records can't disappear any more.
    fn repair_dead(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let complete = |batch: &&DamagedBatch| batch.live().next().is_none();
        let dead: Vec<_> = self.replay.map.damaged().values().rev().filter(complete).cloned().collect();
        for batch in dead {
            repair::remake(disk, &batch, &BTreeMap::new())?;
            self.replay.map.forget_damage(batch.location.batch);
        }
        Ok(())
    }
}

/// Removes the snapshots that nobody needs, and then the segments that only they needed.
fn remove_unneeded(disk: &dyn Disk, snapshots: &FoundSnapshots, names: &Names) -> io::Result<()> {
    snapshots.remove_unneeded(disk)?;
    names.remove_outdated(disk)
}

fn log_damage(suspect_file: Option<&SuspectFile>, map: &LogMap) -> raftkv_raft::LogDamage {
    raftkv_raft::LogDamage {
        suspect: suspect_file.is_some(),
        end_uncertain: suspect_file.is_some_and(|suspect_file| suspect_file.end_uncertain),
        missing: map.missing(),
    }
}

/// The members that a snapshot names, and the later ones in the log.
fn with_earlier(earlier: Option<MembersEntry>, in_log: Vec<MembersEntry>) -> Vec<MembersEntry> {
    let from = earlier.as_ref().map_or(LogIndex::ZERO, |(index, _)| *index);
    let later = in_log.into_iter().filter(|(index, _)| *index > from);
    earlier.into_iter().chain(later).collect()
}

/// Settles the prepared segments, which hold no batch yet. If any has another size than the settings say, all are
/// removed, from the last to the first, so that no gap appears. The caller syncs the folder.
fn settle_waiting(
    disk: &dyn Disk,
    waiting: Vec<Segment>,
    settings: &WalSettings,
    may_have_damage: impl Fn(&Segment) -> bool,
) -> io::Result<VecDeque<Segment>> {
    if waiting.iter().any(|segment| segment.bytes != settings.segment_bytes) {
        for segment in waiting.iter().rev() {
            disk.remove(&segment.name())?;
        }
        return Ok(VecDeque::new());
    }
    for segment in &waiting {
        let reach = if may_have_damage(segment) { segment.bytes } else { SEGMENT_HEADER_BYTES + extent_max() };
        segment.erase(SEGMENT_HEADER_BYTES, segment.bytes.min(reach))?;
        segment.file.sync_data()?;
    }
    Ok(waiting.into())
}
