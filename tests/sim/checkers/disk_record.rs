//! Records the faults that have hit one data directory, and the data that they may have destroyed. The checkers excuse no other loss.
//! The record moves with its directory.
//!
//! | fault | it may destroy |
//! |---|---|
//! | a flipped bit or a broken sector in the log | the entries of that batch |
//! | the same in a history file | the history up to the end of that file |
//! | the same in a snapshot | the state, and the history up to that time |
//! | a read that fails at random | all data of that time, because the node treats them as damaged; the next start shows the loss |
//! | a misdirected write | all data of that time; the page cache hides the loss until the power fails |

use raftkv_disk::{DiskFault, MemoryDisk};
use raftkv_raft::Recovered;

use crate::disk::{Content, Location, TERM_FILE, is_log};
use crate::prelude::*;

/// Numbers of failed operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    pub syncs: u64,
    /// The part of `syncs` in the segments and the term file.
    pub log_syncs: u64,
    pub reads: u64,
    pub misdirected: u64,
}

impl FaultCounts {
    fn from_disk(disk: &MemoryDisk) -> FaultCounts {
        let syncs = disk.faults(DiskFault::SyncError);
        FaultCounts {
            syncs,
            log_syncs: if syncs > 0 { disk.faults_in(DiskFault::SyncError, is_log) } else { 0 },
            reads: disk.faults(DiskFault::ReadError),
            misdirected: disk.faults(DiskFault::MisdirectedWrite),
        }
    }

    fn since(self, before: FaultCounts) -> FaultCounts {
        FaultCounts {
            syncs: self.syncs - before.syncs,
            log_syncs: self.log_syncs - before.log_syncs,
            reads: self.reads - before.reads,
            misdirected: self.misdirected - before.misdirected,
        }
    }
}

/// The work of a node since the last look at its disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DiskStep {
    Append,
    Other,
}

/// The newest data that a directory can hold.
#[derive(Clone, Copy)]
pub struct Newest {
    pub index: LogIndex,
    pub revision: Revision,
}

#[derive(Clone, Debug, Default)]
pub struct DiskRecord {
    counts: FaultCounts,
    counted_at: Time,
    reads_fail_until: Time,
    /// The entries in damaged batches.
    entries: BTreeSet<(LogIndex, Term)>,
    has_batch_hit_twice: bool,
    /// The damaged locations since the last start that found the log intact.
    log_hits: u32,
    term_hits: u32,
    /// A write of the term has stopped halfway, which can cost one of its two slots.
    has_torn_term: bool,
    snapshots: BTreeSet<String>,
    /// The end of the log at the last read that failed at random.
    unreadable_until: Option<LogIndex>,
    /// The same for entries before the start of the log, which a repair does not restore.
    unrestored_until: Option<LogIndex>,
    /// The end of the log at the last misdirected write.
    misdirected_until: Option<LogIndex>,
    /// A start or a repair has misdirected a write. Its zeros can replace the last batches, which no format can detect.
    pub may_lose_silently: bool,
    /// The node has removed the snapshots of a state that the simulator has spoiled.
    pub has_dropped_snapshots: bool,
    /// The files may lack the history before this revision.
    history_from: Revision,
}

impl DiskRecord {
    /// The record of the same disk without its files.
    pub fn emptied(&self) -> DiskRecord {
        let DiskRecord { counts, counted_at, reads_fail_until, .. } = *self;
        DiskRecord { counts, counted_at, reads_fail_until, ..DiskRecord::default() }
    }

    pub fn on_failing_reads(&mut self, until: Time) {
        self.reads_fail_until = self.reads_fail_until.max(until);
    }

    pub fn may_fail_reads(&self) -> bool {
        self.counted_at <= self.reads_fail_until
    }

    /// Returns the faults since the last call.
    pub fn on_step(&mut self, now: Time, disk: &MemoryDisk, step: DiskStep, newest: Newest) -> FaultCounts {
        let counts = FaultCounts::from_disk(disk);
        let new = counts.since(self.counts);
        if new.reads > 0 && self.may_fail_reads() {
            self.unreadable_until = Some(newest.index);
            self.lose_history(newest.revision);
        }
        if new.misdirected > 0 {
            self.misdirected_until = Some(newest.index);
            self.may_lose_silently |= step != DiskStep::Append;
            self.lose_history(newest.revision);
        }
        if self.term_hits > 0 {
            let tears = [DiskFault::InterruptedOperation, DiskFault::RefusedOverwrite];
            self.has_torn_term = tears.into_iter().any(|fault| disk.faults_in(fault, |name| name == TERM_FILE) > 0);
        }
        self.counts = counts;
        self.counted_at = now;
        new
    }

    /// Call this before the damage changes the disk.
    pub fn on_damage(&mut self, disk: &MemoryDisk, location: &Location, revision: Revision) {
        match location.content(disk) {
            Content::Term => self.term_hits += 1,
            Content::Log(entries) => {
                self.log_hits += 1;
                self.has_batch_hit_twice |= entries.iter().any(|entry| self.entries.contains(entry));
                self.entries.extend(entries);
            }
            Content::UnknownBatch => {
                self.log_hits += 1;
                self.has_batch_hit_twice = true;
            }
            Content::Snapshot => {
                self.snapshots.insert(location.name.clone());
                self.lose_history(revision);
            }
            // A running snapshot has released the versions of this file. It then writes no history, and only the repair does.
            Content::History { until } => self.lose_history(revision.max(until.next())),
        }
    }

    /// Forgets the damage that is repaired. A start reads all files, and the checkers have accepted its result.
    pub fn on_start(&mut self, disk: &MemoryDisk, recovered: &Recovered) {
        // Entries before the start of the log count again if all snapshots get lost.
        let start = recovered.log.start.index;
        self.entries.extend(recovered.damage.missing.iter().map(|missing| (missing.index, missing.term)));
        if recovered.damage.suspect || recovered.lacks_state() {
            return;
        }
        self.entries.retain(|(index, _)| *index <= start);
        self.snapshots.retain(|name| disk.file_bytes(name) > 0);
        self.has_batch_hit_twice = false;
        self.has_dropped_snapshots = false;
        self.log_hits = 0;
        self.term_hits = 0;
        if !self.may_fail_reads() {
            self.unrestored_until = self.unrestored_until.max(self.unreadable_until.take().min(Some(start)));
        }
    }

    pub fn on_snapshots_dropped(&mut self, revision: Revision) {
        self.has_dropped_snapshots = true;
        self.lose_history(revision);
    }

    pub fn lose_history(&mut self, before: Revision) {
        self.history_from = self.history_from.max(before);
    }

    pub fn history_from(&self) -> Revision {
        self.history_from
    }

    pub fn may_lack(&self, index: LogIndex, term: Term) -> bool {
        self.entries.contains(&(index, term))
            || Some(index) <= self.unreadable_until.max(self.unrestored_until).max(self.misdirected_until)
    }

    pub fn had_random_read_errors(&self) -> bool {
        self.unreadable_until.is_some()
    }

    pub fn has_batch_hit_twice(&self) -> bool {
        self.has_batch_hit_twice || (self.log_hits > 0 && self.has_unlocated_damage())
    }

    pub fn has_damaged_snapshot(&self) -> bool {
        !self.snapshots.is_empty() || self.has_unlocated_damage()
    }

    /// Whether a start may give up at `file`. The term and the description of each batch have two copies, so one hit never suffices.
    pub fn may_be_beyond_repair(&self, file: &str) -> bool {
        if file == TERM_FILE {
            return self.term_hits + u32::from(self.has_torn_term) >= 2 || self.has_unlocated_damage();
        }
        self.log_hits >= 2 || self.has_damaged_snapshot()
    }

    fn has_unlocated_damage(&self) -> bool {
        self.unreadable_until.or(self.misdirected_until).is_some()
    }
}
