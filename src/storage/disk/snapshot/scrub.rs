//! Reads the snapshots again, in small steps, while the node runs.
//!
//! | damage | repair |
//! |---|---|
//! | a copy of the head | the scrub writes both copies again, because this process knows their content |
//! | a chunk, or the end | the caller takes a new snapshot, and [`Snapshots::remove_damaged`] removes this one |
//! | a history file | the caller takes a new snapshot, which writes this file's versions and all later ones from memory |
//!
//! A damaged snapshot stays until the node has an intact one before it, so that a start always finds the beginning of the
//! log.

use std::io;

use raftkv_base::EntryId;

use super::format::HEAD_OFFSETS;
use super::history::{HistoryReader, check_block};
use super::read::{Check, ChunkReader, WRONG_DIGEST, read_head_copy};
use super::{Snapshot, Snapshots, sync_names};
use crate::disk::is_full;
use crate::error::{Damage, OpenError};
use crate::wal::scrub::ScrubStep;

/// One pass over all snapshots and history files that the node has when the pass begins.
pub struct SnapshotScrub {
    /// The snapshots that are not checked yet, the next one last.
    waiting: Vec<Snapshot>,
    current: Option<(Snapshot, Check)>,
    /// The history files follow the snapshots, the next one last.
    history: Vec<HistoryReader>,
    /// The size of the files that are done.
    bytes_before: u64,
    bytes_total: u64,
}

impl SnapshotScrub {
    pub fn bytes_total(&self) -> u64 {
        self.bytes_total
    }

    /// Reads about `bytes` bytes. An error means that a file could not be written, or that another version has written
    /// it: the process must end.
    pub fn step(&mut self, snapshots: &mut Snapshots, bytes: u64) -> io::Result<ScrubStep> {
        let mut step = ScrubStep { bytes_total: self.bytes_total, ..ScrubStep::default() };
        // The file of a dropped snapshot shrinks.
        if let Some((dropped, _)) = self.current.take_if(|(current, _)| !snapshots.kept.contains(current)) {
            self.bytes_before += dropped.bytes;
        }
        let until = self.bytes_done() + bytes;
        while self.bytes_done() < until {
            let (snapshot, checked) = match self.current.take() {
                Some((snapshot, check)) => (snapshot, self.check(snapshot, check)),
                None => {
                    let Some(next) = self.waiting.pop() else { break };
                    // A newer snapshot may have replaced it.
                    if !snapshots.kept.contains(&next) {
                        self.bytes_before += next.bytes;
                        continue;
                    }
                    step.damaged.extend(snapshots.repair_head(next)?);
                    (next, self.begin(snapshots, next))
                }
            };
            if let Err(error) = checked {
                self.bytes_before += snapshot.bytes;
                step.damaged.extend(snapshots.on_damaged(snapshot.last(), error)?);
            }
        }
        while self.bytes_done() < until && !self.history.is_empty() {
            step.damaged.extend(self.check_history(snapshots));
        }
        step.bytes_done = self.bytes_done();
        step.is_finished = self.current.is_none() && self.waiting.is_empty() && self.history.is_empty();
        Ok(step)
    }

    fn bytes_done(&self) -> u64 {
        let in_snapshot = self.current.as_ref().map_or(0, |(_, check)| check.bytes_read());
        self.bytes_before + in_snapshot + self.history.last().map_or(0, HistoryReader::bytes_read)
    }

    /// Reads the next chunk of the history. Returns a sentence about new damage.
    fn check_history(&mut self, snapshots: &Snapshots) -> Option<String> {
        let reader = self.history.last_mut()?;
        let file = reader.file;
        let mut files = snapshots.history.lock();
        // An obsolete file shrinks.
        let has_more = if files.is_intact(file) { reader.step(&*snapshots.disk, &mut check_block) } else { Ok(false) };
        if has_more != Ok(true) {
            self.history.pop();
            self.bytes_before += file.bytes;
        }
        files.on_damaged(file, &has_more.err()?)
    }

    fn begin(&mut self, snapshots: &Snapshots, next: Snapshot) -> Result<(), OpenError> {
        let reader = ChunkReader::open(&*snapshots.disk, next.name());
        self.current = Some((next, Check::begin(reader?, next.last())?));
        Ok(())
    }

    fn check(&mut self, snapshot: Snapshot, mut check: Check) -> Result<(), OpenError> {
        let is_intact = check.step()?;
        if let Some(damage) = check.history_damage() {
            return Err(damage.clone().into());
        }
        match is_intact {
            None => self.current = Some((snapshot, check)),
            Some(true) => self.bytes_before += snapshot.bytes,
            Some(false) => return Err(Damage::new(snapshot.name(), WRONG_DIGEST).into()),
        }
        Ok(())
    }
}

impl Snapshots {
    /// Begins to check all snapshots.
    pub fn scrub(&self) -> SnapshotScrub {
        let waiting: Vec<Snapshot> = self.kept.iter().rev().copied().collect();
        let bytes_total = waiting.iter().map(Snapshot::bytes).sum::<u64>() + self.history_bytes();
        let history = self.history.lock().live().into_iter().rev().map(HistoryReader::new).collect();
        SnapshotScrub { waiting, current: None, history, bytes_before: 0, bytes_total }
    }

    /// Writes the damaged copies of the head again, one after the other, so that an intact one stays intact. Returns a sentence
    /// about the damage.
    fn repair_head(&self, snapshot: Snapshot) -> io::Result<Option<String>> {
        let name = snapshot.name();
        let file = match self.disk.open(&name) {
            // The check of the chunks reports this.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut damaged = None;
        for offset in HEAD_OFFSETS {
            match read_head_copy(&*file, &name, offset) {
                Ok(head) if head == snapshot.head => continue,
                Ok(_) | Err(OpenError::Damaged(_)) => {}
                Err(error) => return Err(error.into()),
            }
            let written = file.write_at(offset, &snapshot.head.encode()).and_then(|()| file.sync_data());
            let result = match written {
                Ok(()) => "it is written again, and the snapshot is sound",
                Err(error) if is_full(&error) => "it can't be written again before there is room",
                Err(error) => return Err(error),
            };
            damaged = Some(format!("{name}, byte {offset}: a copy of its head is damaged; {result}"));
        }
        Ok(damaged)
    }

    /// Takes note of damage. Returns a sentence about it, unless it was known.
    pub fn on_damaged(&mut self, last: EntryId, error: OpenError) -> io::Result<Option<String>> {
        let name = self.kept.iter().find(|kept| kept.last() == last).map(Snapshot::name);
        let what = match error {
            OpenError::Damaged(damage) => Some(damage.location_and_cause()),
            OpenError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
                name.as_ref().map(|name| format!("{name}: the file is gone"))
            }
            error => return Err(error.into()),
        };
        let is_new = name.is_some() && self.damaged.insert(last);
        Ok(what.filter(|_| is_new).map(|what| format!("{what}; a new snapshot replaces this one")))
    }

    /// Whether a snapshot or a history file has damage that the scrub could not repair.
    pub fn has_damaged(&self) -> bool {
        !self.damaged.is_empty() || self.history.lock().has_damaged()
    }

    /// Removes each damaged snapshot after an intact one. A start then uses the intact one, and the log after it.
    pub fn remove_damaged(&mut self) -> io::Result<()> {
        let Some(intact) = self.intact().next().map(Snapshot::last) else { return Ok(()) };
        let damaged = self.damaged.clone();
        let has_removed = self.remove_if(|kept| kept.last() > intact && damaged.contains(&kept.last()))?;
        if has_removed { sync_names(&*self.disk) } else { Ok(()) }
    }
}
