//! Says what a data directory holds, for `raftkv inspect`. It runs on the caller's thread, and changes nothing on disk.
//!
//! The code of a start reads and judges the files, up to the point at which a start begins to write. So this report and a
//! start agree. A start ends at the first damage that it can't repair. The inspection names that damage, and still reads the
//! rest.
//!
//! | file | content |
//! |---|---|
//! | `stopped_dir` | finds out whether a path is a data directory, and whether a node runs on it |
//! | `segments` | what each segment holds, and the entries in it |
//!
//! Memory holds one batch or one chunk of a snapshot at a time, and a few words for each segment.

mod segments;
mod stopped_dir;

use std::collections::BTreeSet;
use std::sync::Arc;

use raftkv_api::TakenBackup;
use raftkv_base::{ClusterId, EntryId, EntryKind, HardState, LogIndex, Members};
use segments::damage_beside_batches;
pub use segments::{InspectedEntry, InspectedSegment, SegmentState, Segments};
pub use stopped_dir::StoppedDir;

use super::identity::Identity;
use super::last_backup::{BACKUP_FILE, read_last_backup};
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::snapshot::{ExaminedHistory, ExaminedSnapshot, FoundSnapshots, HistoryFile, SNAPSHOT_DIR, SnapshotAbout};
use crate::wal::WalSettings;
use crate::wal::map::LogOrigin;
use crate::wal::recovery::{Cut, Names, Progress, ScannedLog, check_never_used, missing_term};
use crate::wal::repair;
use crate::wal::segment::{WAL_DIR, segment_name};
use crate::wal::slots::SlotsFound;
use crate::wal::suspect_file::{SUSPECT_FILE, SuspectFile};
use crate::wal::walk::WalkedBatch;

/// The files to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every byte.
    All,
    /// Not the records of the snapshots, nor the history.
    Log,
}

/// The content of a data directory.
#[derive(Debug, Default)]
pub struct Inspection {
    /// `None`: the file is damaged or missing.
    pub identity: Option<Identity>,
    /// `None`: the term file is damaged or missing.
    pub hard_state: Option<HardState>,
    /// The node can't vouch for its whole log, because of earlier damage.
    pub suspect_file: Option<SuspectFile>,
    pub backup: Option<TakenBackup>,
    /// Ascending. Empty with [`Scope::Log`].
    pub snapshots: Vec<ExaminedSnapshot>,
    /// Ascending. Empty with [`Scope::Log`].
    pub history: Vec<ExaminedHistory>,
    pub segments: Segments,
    /// The log with which a node would start. `None`: there is none.
    pub log: Option<InspectedLog>,
    /// The last members that the log or a snapshot names.
    pub members: Option<Arc<Members>>,
    /// The feature level of the cluster. `None`: the members have not agreed on one.
    pub level: Option<u32>,
    /// Files that a process did not finish, with their sizes. The next start removes them.
    pub unfinished: Vec<(String, u64)>,
    pub damage: Vec<Damage>,
    /// Notes for the operator about findings that are no damage.
    pub notes: Vec<String>,
    /// The error with which a node refuses to start on this directory.
    pub refusal: Option<OpenError>,
}

/// The log as a node uses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InspectedLog {
    /// The last entry before the log. A snapshot includes it.
    pub start: EntryId,
    /// The last entry; the same as `start` if the log is empty.
    pub last: EntryId,
}

/// The parts of a directory that a start compares with the log.
struct Known<'a> {
    cluster: Option<ClusterId>,
    slots: Option<&'a SlotsFound>,
    suspect_file: Option<&'a SuspectFile>,
}

/// Reads a data directory. `on_read` gets the number of bytes that were read, and their total. An error means that a file
/// can't be read at all, or that a newer version has written the directory.
pub fn inspect(disk: &Arc<dyn Disk>, scope: Scope, on_read: &mut dyn FnMut(u64, u64)) -> Result<Inspection, OpenError> {
    let mut found = Inspection { segments: Segments::list(&**disk)?, ..Inspection::default() };
    found.identity = match Identity::find(&**disk) {
        // Another format has other files.
        Err(error @ OpenError::Configuration(_)) => return Err(error),
        identity => found.take(identity)?.flatten(),
    };
    let cluster = found.identity.as_ref().and_then(|identity| identity.cluster);
    let slots = found.take(SlotsFound::read(&**disk))?;
    if let Some(None) = slots
        && !found.segments.is_empty()
    {
        found.refuse(missing_term().into());
    }
    let slots = slots.flatten();
    found.hard_state = slots.as_ref().map(SlotsFound::state);
    found.damage.extend(slots.as_ref().and_then(SlotsFound::damage));
    found.read_small_files(&**disk)?;

    let files = Files::list(&**disk)?;
    let bytes_total = files.snapshot_bytes + found.segments.bytes();
    if scope == Scope::All {
        found.examine_snapshots(&**disk, &files, &mut |read| on_read(read, bytes_total))?;
    }
    if let Some(snapshots) = found.take(FoundSnapshots::list(&**disk, cluster))? {
        let suspect_file = found.suspect_file.clone();
        let known = Known { cluster, slots: slots.as_ref(), suspect_file: suspect_file.as_ref() };
        found.read_log(disk, snapshots, &known, &mut |read| on_read(files.snapshot_bytes + read, bytes_total))?;
    }
    match found.log {
        Some(_) => found.segments.read_others(disk)?,
        None => found.damage.extend(found.segments.read_all(disk)?),
    }
    found.find_agreed();
    found.unfinished = files.unfinished;
    // Several steps can come across the same damage.
    let mut seen = BTreeSet::new();
    found.damage.retain(|damage| seen.insert((damage.file.clone(), damage.offset, damage.what.clone())));
    Ok(found)
}

impl Inspection {
    /// Whether there is no damage, and none from earlier that a node still has to repair.
    pub fn is_intact(&self) -> bool {
        self.damage.is_empty() && self.suspect_file.is_none() && self.refusal.is_none()
    }

    /// Takes note of an error that ends a start.
    fn refuse(&mut self, error: OpenError) {
        if let OpenError::Damaged(damage) = &error {
            self.damage.push(damage.clone());
        }
        self.refusal.get_or_insert(error);
    }

    /// Takes the result of a step of a start. `None`: the start ends there. Only a failure of the system ends the
    /// inspection, too.
    fn take<T>(&mut self, step: Result<T, OpenError>) -> Result<Option<T>, OpenError> {
        match step {
            Ok(result) => Ok(Some(result)),
            Err(error @ OpenError::Io(_)) => Err(error),
            Err(error) => {
                self.refuse(error);
                Ok(None)
            }
        }
    }

    /// Reads the files that a start can do without.
    fn read_small_files(&mut self, disk: &dyn Disk) -> Result<(), OpenError> {
        self.suspect_file = SuspectFile::read(disk)?;
        if self.suspect_file.as_ref().is_some_and(|suspect_file| suspect_file.since == 0) {
            let what = "it fails its checksum or can't be read, so a node treats its whole log as damaged";
            self.damage.push(Damage::new(SUSPECT_FILE, what));
        }
        if crate::has_conflict_file(disk)? {
            self.notes.push(
                "two histories exist, so a node serves nothing from this copy; see raftkv manual on-call#two-histories"
                    .into(),
            );
        }
        self.backup = read_last_backup(disk)?;
        if self.backup.is_none() && disk.list("")?.iter().any(|name| name == BACKUP_FILE) {
            let what = "it fails its checksum or can't be read, so raftkv status does not show the last backup";
            self.damage.push(Damage::new(BACKUP_FILE, what));
        }
        Ok(())
    }

    fn examine_snapshots(
        &mut self,
        disk: &dyn Disk,
        files: &Files,
        on_read: &mut dyn FnMut(u64),
    ) -> Result<(), OpenError> {
        let mut read_before = 0;
        for name in &files.snapshots {
            if let Some(file) = HistoryFile::find(disk, name) {
                on_read(read_before);
                read_before += file.bytes;
                self.history.push(ExaminedHistory::read(disk, file));
                continue;
            }
            let examined = ExaminedSnapshot::read(disk, name, &mut |read| on_read(read_before + read));
            // `FoundSnapshots` complains about a file with another name.
            let Some(snapshot) = self.take(examined)?.flatten() else { continue };
            self.damage.extend(snapshot.heads.iter().chain(&snapshot.damage).cloned());
            read_before += snapshot.bytes;
            self.snapshots.push(snapshot);
        }
        self.judge_history();
        Ok(())
    }

    fn judge_history(&mut self) {
        let count_before = self.damage.len();
        self.damage.extend(self.history.iter().filter_map(|examined| examined.damage.clone()));
        self.damage.extend(self.snapshots.iter().filter_map(|snapshot| snapshot.history_damage.clone()));
        if self.damage.len() > count_before {
            self.notes
                .push("a start loses the history up to the end of the damaged file, and no current data".to_string());
        }
        // A gap is no proof of damage, because a crash can leave files of trimmed revisions behind.
        let mut covered_until = None;
        for ExaminedHistory { file, .. } in &self.history {
            if let Some(until) = covered_until.filter(|until| *until < file.after) {
                let after = file.after;
                self.notes.push(format!("no history file has the revisions after {until}, up to {after}"));
            }
            covered_until = covered_until.max(Some(file.until));
        }
    }

    /// Reads the log like a start, and finds out with which snapshot and log a node would begin.
    fn read_log(
        &mut self,
        disk: &Arc<dyn Disk>,
        mut snapshots: FoundSnapshots,
        known: &Known<'_>,
        on_read: &mut dyn FnMut(u64),
    ) -> Result<(), OpenError> {
        let (segments, mut lost) = (&mut self.segments, Vec::new());
        let read = snapshots.find_log(|snapshots| {
            segments.begin(snapshots);
            let (_, origin) = snapshots.origin();
            let read = judge(disk, snapshots.first_segment(), origin, known, &mut |batch| {
                segments.note(batch);
                on_read(segments.bytes_before(batch.location.segment) + batch.location.offset + batch.location.extent);
            });
            if let Err(OpenError::Damaged(damage)) = &read {
                lost.push(damage.clone());
            }
            read
        });
        if read.is_ok() && !lost.is_empty() {
            self.notes.push("a later snapshot replaces the part of the log that can't be read".to_string());
        }
        self.damage.append(&mut lost);
        match self.take(read)? {
            Some(Some(scanned)) => self.judge_log(scanned, snapshots, known),
            Some(None) => self.take(check_never_used(known.slots, known.cluster, known.suspect_file)).map(|_| ()),
            None => Ok(()),
        }
    }

    /// Names the damage in a log that can be read to its end, and compares the log with the other files.
    fn judge_log(
        &mut self,
        mut scanned: ScannedLog,
        mut snapshots: FoundSnapshots,
        known: &Known<'_>,
    ) -> Result<(), OpenError> {
        self.damage.extend(damage_beside_batches(&scanned.walk));
        self.segments.set_map(scanned.replay.map.clone());
        let mut batches = scanned.replay.map.damaged().clone();
        let checked = known.slots.map_or(Ok(()), |slots| scanned.check(slots, known.cluster, &snapshots));
        if self.take(checked)?.is_some() {
            let damage_of = |name: &str| self.snapshots.iter().find(|found| found.name == name)?.damage.clone();
            let loaded =
                scanned.load(&mut snapshots, |name, _| damage_of(name).map_or(Ok(()), |damage| Err(damage.into())));
            self.take(loaded)?;
        }
        let map = &scanned.replay.map;
        // Only now it is known which of the lost entries a snapshot replaces.
        batches.extend(map.damaged().clone());
        self.damage.extend(batches.values().map(repair::damage_of));
        if let Some(corruption) = &scanned.uncertain {
            let what = format!("{}; the log may have continued after entry {}", corruption.what, map.last());
            self.damage.push(Damage::at(segment_name(corruption.location.segment), corruption.location.offset, what));
        }
        if scanned.uncertain.is_none() {
            self.segments.set_unused_after(scanned.walk.at().segment);
        }
        if let Some(Cut { file, offset, bytes, batch }) = &scanned.cut {
            self.notes.push(format!(
                "batch {batch} at byte {offset} of {file} looks like an unfinished write, which was never acknowledged; \
                 the next start cuts its {bytes} bytes"
            ));
        }
        self.log =
            Some(InspectedLog { start: map.start(), last: EntryId { index: map.last(), term: map.last_term() } });
        Ok(())
    }

    /// Finds the members and the feature level, in the newest snapshot or in the log after it.
    fn find_agreed(&mut self) {
        let abouts = self.snapshots.iter().filter_map(|snapshot| snapshot.about.as_ref());
        let newest: Option<&SnapshotAbout> = abouts.max_by_key(|about| about.last);
        let after = newest.map_or(LogIndex::ZERO, |about| about.last.index);
        let in_log = |kind| self.segments.last_of(kind, after);
        let members = in_log(EntryKind::Members).and_then(|data| Members::decode(&data).ok()).map(Arc::new);
        let level = in_log(EntryKind::Level).and_then(|data| Some(u32::from_be_bytes(data[..].try_into().ok()?)));
        self.members = members.or_else(|| newest.map(|about| about.members.1.clone()));
        self.level = level.or(newest.map(|about| about.level)).filter(|level| *level > 0);
    }
}

/// Reads the log from `origin` on, and judges how it ends. `None`: there is no segment.
fn judge(
    disk: &Arc<dyn Disk>,
    first: u64,
    origin: LogOrigin,
    known: &Known<'_>,
    on_batch: &mut dyn FnMut(&WalkedBatch),
) -> Result<Option<ScannedLog>, OpenError> {
    let names = Names::list(&**disk, first)?;
    if names.sequences.is_empty() {
        return Ok(None);
    }
    let settings = WalSettings { log_memory_bytes_max: 0, ..WalSettings::default() };
    let mut ignore = |_| {};
    let progress = &mut Progress::for_batches(&mut ignore, on_batch);
    ScannedLog::read(disk, origin, &names, known.slots, known.suspect_file.cloned(), &settings, progress).map(Some)
}

/// The files in the folders of a data directory, except for the log.
#[derive(Default)]
struct Files {
    /// The names in the folder of the snapshots, without unfinished ones.
    snapshots: Vec<String>,
    snapshot_bytes: u64,
    unfinished: Vec<(String, u64)>,
}

impl Files {
    fn list(disk: &dyn Disk) -> Result<Files, OpenError> {
        let (mut files, top) = (Files::default(), disk.list("")?);
        for folder in ["", WAL_DIR, SNAPSHOT_DIR] {
            if !folder.is_empty() && !top.iter().any(|name| name == folder) {
                continue;
            }
            for name in disk.list(folder)? {
                let path = if folder.is_empty() { name.clone() } else { format!("{folder}/{name}") };
                if name.ends_with(".new") {
                    let bytes = disk.open(&path)?.len()?;
                    files.unfinished.push((path, bytes));
                } else if folder == SNAPSHOT_DIR {
                    files.snapshot_bytes += disk.open(&path)?.len()?;
                    files.snapshots.push(name);
                }
            }
        }
        Ok(files)
    }
}
