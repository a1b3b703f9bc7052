//! Recovers the log at start, on the caller's thread. Further threads load a large snapshot and its history meanwhile (`ahead`).
//!
//! Recovery first reads and checks everything (`walk`, `replay`, `slots`). If it finds damage that can't be repaired,
//! the start ends there, and nothing on disk has changed. Then `settle` makes the checked data durable again. It
//! overwrites in place, so a full disk does not keep a node from starting.

mod ahead;
mod create;
mod names;
mod progress;
mod settle;
mod state;
mod stored;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use ahead::load_during;
pub(crate) use create::check_never_used;
use create::create;
pub(crate) use names::Names;
pub(crate) use progress::Progress;
pub use progress::ReadSoFar;
use raftkv_base::{ClusterId, LogIndex, Term};
use raftkv_raft::Recovered;
pub use stored::StoredLog;

use super::WalSettings;
use super::map::{LogMap, LogOrigin};
use super::prepare::remove_prepared;
use super::record::BatchSummary;
use super::replay::Replay;
use super::scan::{Corruption, rest_is_zero};
use super::sector::SectorTag;
use super::segment::{SEGMENT_HEADER_BYTES, Segment, WAL_DIR, segment_name};
use super::slots::{SlotsFound, TERM_FILE, TermSlots};
use super::suspect_file::SuspectFile;
use super::walk::{LogEnd, Walk, WalkStep};
use super::window::Window;
use crate::disk::{Disk, may_write_again};
use crate::error::{Damage, OpenError};
use crate::snapshot::{FoundSnapshots, LoadedState, Loading, LoadingStep};

/// The findings and actions of recovery, for the operator's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The directory held no log, and recovery created one.
    pub created: bool,
    pub segments: usize,
    pub batches: u64,
    /// All records, including records that a later batch replaced.
    pub records: u64,
    pub last_index: LogIndex,
    pub last_term: Term,
    /// The state was loaded from a snapshot, which includes the log up to here.
    pub snapshot: Option<LogIndex>,
    /// The damaged snapshots, if none is intact, and another node must send the state.
    pub lost_state: Vec<String>,
    pub cut: Option<Cut>,
    /// One sentence for each damaged location. If there are any, the suspect file is on disk.
    pub damaged: Vec<String>,
    /// One sentence for each torn write that was cut, each term slot that was rewritten, each damaged snapshot, and each
    /// damaged part of the log that a snapshot replaces.
    pub warnings: Vec<String>,
}

/// A write at the log's end that looks unfinished. The node never acknowledged an unfinished write, so recovery removes
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub file: String,
    pub offset: u64,
    /// The size of the sectors that were written.
    pub bytes: u64,
    pub batch: u64,
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.created {
            return write!(f, "a new log was made");
        }
        let RecoveryReport { segments, batches, records, last_index, last_term, .. } = self;
        write!(
            f,
            "{segments} segments, {batches} batches, {records} records; last entry {last_index}, term {last_term}"
        )?;
        self.snapshot.map_or(Ok(()), |index| write!(f, "; the state is that of a snapshot after entry {index}"))
    }
}

/// The state with which the wal continues.
pub(crate) struct Recovery {
    pub slots: TermSlots,
    pub active: Segment,
    pub offset: u64,
    pub ready: VecDeque<Segment>,
    /// The tag of the next batch.
    pub tag: SectorTag,
    /// The last batch of the log.
    pub previous: Option<BatchSummary>,
    pub map: LogMap,
    pub suspect_file: Option<SuspectFile>,
    pub recovered: Recovered,
    pub snapshots: FoundSnapshots,
    /// `None`: there is no intact snapshot.
    pub state: Option<LoadedState>,
    pub report: RecoveryReport,
}

pub(crate) fn recover(
    disk: &Arc<dyn Disk>,
    settings: &WalSettings,
    cluster: Option<ClusterId>,
    report: &mut dyn FnMut(ReadSoFar),
) -> Result<Recovery, OpenError> {
    let Found { names, snapshots, slots, suspect_file, log } = Found::read(disk, settings, cluster, report)?;
    match (log, slots) {
        (Some((scanned, state)), Some(slots)) => {
            let unused = scanned.waiting.last().map(|last| last.sequence).filter(|_| scanned.uncertain.is_none());
            let settled = scanned.settle(&**disk, names, snapshots, state, slots, settings);
            if let Err(OpenError::Io(error)) = &settled
                && may_write_again(error)
                && let Some(last) = unused
            {
                // The start fails for lack of space, whether the removal succeeds or not.
                if let Err(error) = give_up_unused(&**disk, last) {
                    log::info!("{} is not removed to make room: {error}", segment_name(last));
                }
            }
            settled
        }
        (_, slots) if names.sequences.is_empty() => {
            check_never_used(slots.as_ref(), cluster, suspect_file.as_ref())?;
            Ok(create(&**disk, &names, settings)?)
        }
        _ => Err(missing_term().into()),
    }
}

/// Everything that a start reads before it changes anything.
struct Found {
    names: Names,
    snapshots: FoundSnapshots,
    /// `None`: there is no term file.
    slots: Option<SlotsFound>,
    suspect_file: Option<SuspectFile>,
    /// The log, and the state of the newest intact snapshot. `None`: there is no log, or no term file.
    log: Option<(ScannedLog, Option<LoadedState>)>,
}

impl Found {
    fn read(
        disk: &Arc<dyn Disk>,
        settings: &WalSettings,
        cluster: Option<ClusterId>,
        report: &mut dyn FnMut(ReadSoFar),
    ) -> Result<Found, OpenError> {
        let mut snapshots = FoundSnapshots::list(&**disk, cluster)?;
        let slots = SlotsFound::read(&**disk)?;
        let suspect_file = SuspectFile::read(&**disk)?;
        let history = snapshots.history.live();
        let budget = || settings.load_budget.clone();
        let newest = snapshots.load_ahead(&**disk, budget()).map(|loading| loading.with_history(disk, &history));
        let progress = &mut Progress::new(report, settings.segment_bytes);
        let (mut ahead, found) = load_during(newest, || {
            snapshots.find_log(|snapshots| {
                let names = Names::list(&**disk, snapshots.first_segment())?;
                let (Some(segments), Some(slots)) = (names.segments(), &slots) else { return Ok((names, None)) };
                progress.begin(segments, snapshots.bytes_to_load());
                let (_, origin) = snapshots.origin();
                let scanned =
                    ScannedLog::read(disk, origin, &names, Some(slots), suspect_file.clone(), settings, progress)?;
                Ok((names, Some(scanned)))
            })
        });
        let (names, scanned) = found?;
        let log = match (scanned, &slots) {
            (Some(mut scanned), Some(slots)) => {
                scanned.check(slots, cluster, &snapshots)?;
                let trimmed = scanned.replay.trimmed_revision();
                let load = |name: &str, last| {
                    let loading = match ahead.take().transpose()? {
                        Some(LoadingStep::Done(state, loaded)) if state.about.last == last => {
                            return Ok((*state, loaded));
                        }
                        Some(LoadingStep::More(loading)) if loading.is_of(name) => *loading,
                        _ => Loading::begin(&**disk, name.to_string(), last)?
                            .within(budget())
                            .on_all_cores()
                            .with_history(disk, &history),
                    };
                    loading.before_trim(trimmed).finish(&mut |read| progress.on_snapshot(read))
                };
                let state = scanned.load(&mut snapshots, load)?.map(|loaded| snapshots.on_loaded(loaded));
                Some((scanned, state))
            }
            _ => None,
        };
        Ok(Found { names, snapshots, slots, suspect_file, log })
    }
}

/// There is a log, but no term file.
pub(crate) fn missing_term() -> Damage {
    Damage::new(TERM_FILE, "it is missing although there is a log, so it is not known in which term this node voted")
}

/// The full disk refused a write to the log. If the last segment was never used, this function removes it, so that the
/// next start can use its space.
fn give_up_unused(disk: &dyn Disk, last: u64) -> Result<(), OpenError> {
    let segment = Segment::open(disk, last)?;
    let is_intact = segment.header_damage.is_none();
    if is_intact && rest_is_zero(&mut Window::new(segment, u64::MAX), SEGMENT_HEADER_BYTES)? {
        remove_prepared(disk, last);
    }
    Ok(())
}

/// The whole log, read and checked. Nothing on disk has changed yet.
pub(crate) struct ScannedLog {
    pub walk: Walk,
    pub replay: Replay,
    pub cut: Option<Cut>,
    /// Damage after the last entry, if more entries may have been there.
    pub uncertain: Option<Corruption>,
    /// The segment that holds the log's end.
    active: Segment,
    /// The prepared segments after `active`.
    waiting: Vec<Segment>,
    /// The suspect file of an earlier start.
    suspect_file: Option<SuspectFile>,
}

impl ScannedLog {
    /// There is at least one segment. `None` in place of `slots`: the term file is missing or damaged.
    pub fn read(
        disk: &Arc<dyn Disk>,
        origin: LogOrigin,
        names: &Names,
        slots: Option<&SlotsFound>,
        suspect_file: Option<SuspectFile>,
        settings: &WalSettings,
        progress: &mut Progress<'_>,
    ) -> Result<ScannedLog, OpenError> {
        let last = *names.sequences.last().expect("the caller has seen one");
        let mut walk = Walk::new(disk.clone(), origin, last, None);
        let mut replay = Replay::new(origin, settings.log_memory_bytes_max);
        let end = read_log(&mut walk, &mut replay, progress).map_err(|error| with_index(error, &replay))?;
        let at = walk.at();
        let active = Segment::open(&**disk, at.segment)?;
        let mut waiting = Vec::new();
        for sequence in at.segment + 1..=last {
            let segment = Segment::open(&**disk, sequence)?;
            walk.note_header(&segment)?;
            waiting.push(segment);
        }
        let (cut, torn, corruption) = match end {
            LogEnd::Clean => (None, None, None),
            LogEnd::Torn { location, torn } => {
                let file = segment_name(location.segment);
                (
                    Some(Cut { file, offset: location.offset, bytes: torn.bytes, batch: walk.batch }),
                    torn.incarnation,
                    None,
                )
            }
            LogEnd::Uncertain(corruption) => (None, None, Some(corruption)),
        };
        walk.incarnation = walk.incarnation.max(torn.unwrap_or(0));
        if let Some(slots) = slots {
            slots.note_claims(&mut walk.claims);
        }
        names.note_claims(&**disk, &mut walk.claims)?;
        let misdirected = walk.claims.reach(walk.batch, walk.incarnation.saturating_add(1)).then(|| Corruption {
            location: at,
            what: "a batch from the log's end was written to a wrong place, and is missing here".into(),
        });
        Ok(ScannedLog { uncertain: corruption.or(misdirected), walk, replay, cut, active, waiting, suspect_file })
    }

    /// Compares the log with the term file, and with the cluster of the directory or of its snapshots.
    pub fn check(
        &self,
        slots: &SlotsFound,
        cluster: Option<ClusterId>,
        snapshots: &FoundSnapshots,
    ) -> Result<(), OpenError> {
        let (term, last_term) = (slots.state().term, self.replay.map.last_term());
        if term < last_term {
            let what =
                format!("it says term {term}, but the log has entries of term {last_term}: the file is out of date");
            return Err(Damage::new(TERM_FILE, what).into());
        }
        if let Some(cluster) = cluster
            && self.replay.map.last() == LogIndex::ZERO
            && !self.end_uncertain()
        {
            let what = format!("the log is empty, although this node belongs to cluster {cluster}");
            return Err(snapshots.explain(Damage::new(WAL_DIR, what).into()));
        }
        let of_directory = cluster.map(|cluster| ("directory", cluster));
        let of_snapshot = snapshots.members.as_ref().map(|(_, members)| ("snapshot", members.cluster));
        let Some((other, cluster)) = of_directory.or(of_snapshot) else { return Ok(()) };
        match self.replay.members.iter().find(|(_, members)| members.cluster != cluster) {
            Some((index, members)) => {
                let what =
                    format!("the log is of cluster {}, but the {other} is of cluster {cluster}", members.cluster);
                Err(Damage { index: Some(*index), ..Damage::new(WAL_DIR, what) }.into())
            }
            None => Ok(()),
        }
    }

    /// Whether the log may once have continued after its last entry. One reason is a damaged end.
    ///
    /// The other reason is a cut: consensus cuts the log before a missing entry, and may thereby remove acknowledged
    /// entries. The disk does not record a cut. Recovery infers it from a batch that replaces a missing entry in the
    /// same term. Without a suspect file, or if the cut is older than the suspect file, the case is settled.
    fn end_uncertain(&self) -> bool {
        let is_cut = |suspect_file: &SuspectFile| self.replay.cut_in >= suspect_file.since.max(1);
        let says_uncertain = |suspect_file: &SuspectFile| suspect_file.end_uncertain || is_cut(suspect_file);
        self.uncertain.is_some() || self.suspect_file.as_ref().is_some_and(says_uncertain)
    }
}

fn read_log(walk: &mut Walk, replay: &mut Replay, progress: &mut Progress<'_>) -> Result<LogEnd, OpenError> {
    loop {
        let at = walk.at();
        progress.on_log(at, replay.map.last());
        match walk.next()? {
            WalkStep::Batch(batch) => {
                progress.on_batch(&batch);
                replay.take(batch).map_err(|bad| Damage {
                    index: Some(bad.index),
                    ..Damage::at(segment_name(at.segment), at.offset, bad.what)
                })?;
            }
            WalkStep::End(end) => {
                replay.end();
                return Ok(end);
            }
        }
    }
}

/// If the damage names no entry, it affects the first entry that was not read, or later ones.
fn with_index(error: OpenError, replay: &Replay) -> OpenError {
    match error {
        OpenError::Damaged(damage) => {
            let index = damage.index.unwrap_or(replay.map.last().next());
            Damage { index: Some(index), ..damage }.into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Entry, EntryId, EntryKind, HardState, PersistSeq};
    use raftkv_raft::Persist;

    use super::*;
    use crate::wal::segment::FIRST_SEQUENCE;
    use crate::{MemoryDisk, Wal};

    pub(super) fn settings() -> WalSettings {
        WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() }
    }

    /// The error of a start that fails.
    pub(super) fn refusal(disk: &MemoryDisk) -> OpenError {
        Wal::open(disk.attach(), settings(), None).map(|_| ()).unwrap_err()
    }

    #[test]
    fn opening_a_log_reports_the_progress_for_each_batch() {
        let disk = MemoryDisk::new();
        let mut opened = Wal::open(disk.attach(), settings(), None).unwrap();
        (1..=12).for_each(|index| persist(&mut opened.wal, index, 1));
        let mut read = Vec::new();
        Wal::open_with_progress(disk.attach(), settings(), None, &mut |so_far| read.push(so_far)).unwrap();
        assert_eq!(read.len(), 13, "once for each batch, and at the end");
        let segments = read[0].segments;
        assert!(segments > 1);
        let position = |read: &ReadSoFar| (read.segment, read.index);
        assert_eq!((position(&read[0]), position(&read[12])), ((1, LogIndex::ZERO), (segments, LogIndex(12))));
    }

    /// Without its first segments, a log is read from the location where it begins, and ends in the same way.
    #[test]
    fn a_log_without_its_first_segments_is_read_from_its_origin() {
        let disk = MemoryDisk::new();
        let mut opened = Wal::open(disk.attach(), settings(), None).unwrap();
        for index in 1..=30 {
            // The entries from 14 on replace those from 14 to 17.
            let (index, term) = if index <= 17 { (index, 1) } else { (index - 4, 2) };
            persist(&mut opened.wal, index, term);
        }
        let files = disk.attach();
        let whole = read(&files, LogOrigin::default());
        let mut walk = Walk::new(files.clone(), LogOrigin::default(), whole.active.sequence, None);
        let mut origins = vec![LogOrigin::default()];
        while let WalkStep::Batch(batch) = walk.next().unwrap() {
            if batch.location.segment > origins.last().unwrap().segment {
                let previous = batch.previous.unwrap();
                let entry = EntryId { index: previous.run.last(), term: previous.run.term };
                let (segment, batch) = (batch.location.segment, batch.location.batch);
                origins.push(LogOrigin { segment, batch, previous: Some(previous), entry, counted_from: batch });
            }
        }
        assert!(origins.len() > 3);
        for origin in &origins[1..] {
            files.remove(&segment_name(origin.segment - 1)).unwrap();
            let rest = read(&files, *origin);
            let terms = |log: &ScannedLog, lo: LogIndex| {
                (lo.0..=26)
                    .map(|index| log.replay.map.plan(LogIndex(index), LogIndex(index)).unwrap().term(LogIndex(index)))
                    .collect::<Vec<_>>()
            };
            let lo = rest.replay.map.start().index.next();
            assert!(lo <= origin.entry.index.next());
            assert_eq!((rest.replay.map.last(), terms(&rest, lo)), (LogIndex(26), terms(&whole, lo)), "{origin:?}");
        }
        let missing = Names::list(&*files, FIRST_SEQUENCE).err().expect("segment 1 is gone");
        assert!(missing.to_string().contains("the segment is missing"), "{missing}");
    }

    fn read(disk: &Arc<dyn Disk>, origin: LogOrigin) -> ScannedLog {
        let names = Names::list(&**disk, origin.segment).unwrap();
        let slots = SlotsFound::read(&**disk).unwrap().unwrap();
        let mut ignore = |_| {};
        let progress = &mut Progress::new(&mut ignore, 1);
        ScannedLog::read(disk, origin, &names, Some(&slots), None, &settings(), progress).unwrap()
    }

    fn persist(wal: &mut Wal, index: u64, term: u64) {
        let (index, term) = (LogIndex(index), Term(term));
        let entry = Entry { index, term, kind: EntryKind::Commands, data: vec![7; 4000].into() };
        let (seq, hard_state) = (PersistSeq(index.0), Some(HardState { term, vote: None }));
        wal.persist(&[Persist {
            seq,
            install: None,
            cut_from: None,
            hard_state,
            entries: vec![entry],
            messages: Vec::new(),
        }])
        .unwrap();
    }

    /// The node's log must not report lost entries if none are lost.
    #[test]
    fn a_damaged_header_of_a_segment_loses_no_entry_and_is_told_as_that() {
        let disk = MemoryDisk::new();
        Wal::open(disk.attach(), settings(), None).unwrap();
        disk.alter(&segment_name(FIRST_SEQUENCE), 3, b"X");
        let opened = Wal::open(disk.attach(), settings(), None).unwrap();
        let [damaged] = &opened.report.damaged[..] else { panic!("{:?}", opened.report) };
        assert!(damaged.contains("header") && damaged.contains("it was remade, and no entry was lost"), "{damaged}");
        assert!(opened.recovered.damage.suspect && opened.recovered.damage.missing.is_empty());
    }
}
