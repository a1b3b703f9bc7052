//! Frees the space of dropped snapshots and segments in small steps. It runs on the background thread, and the caller sets
//! the pace.
//!
//! A file system with the option `discard` tells the device about all blocks of a removed file at once. Meanwhile, the
//! wal's fsync waits, which can take over 100 ms for a large file. All nodes drop their logs at about the same time, so the
//! majority does not hide this stall. With small steps, an fsync waits for one step at most.
//!
//! An obsolete file first gets a name that every start removes. It shrinks only after that name is durable. Otherwise a
//! loss of power could bring back half a file under its old name. From then on, a segment can also be reused (see `reuse`).

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use raftkv_base::lowered;

use crate::disk::{Disk, is_full, remove_if_there};
use crate::limits::{FREED_STEP_BYTES, SLOW_FREEING_SPACE_BYTES_MIN};
use crate::wal::reuse::{Spare, SpareSegments};
use crate::wal::segment::sequence_of_path;

/// Older versions remove only files that end with `.new`, and refuse other unknown names.
pub const OBSOLETE_ENDING: &str = ".obsolete.new";

/// The dropped files that still take space. They come from the last two drops of the log.
pub struct ObsoleteFiles {
    disk: Arc<dyn Disk>,
    /// The oldest first.
    names: VecDeque<String>,
    /// How many of the first `names` were left when the latest drop began.
    overdue_count: usize,
    /// The segments that were dropped since the last step.
    segments: Vec<Spare>,
    spares: Option<Arc<SpareSegments>>,
}

impl ObsoleteFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> ObsoleteFiles {
        ObsoleteFiles { disk, names: VecDeque::new(), overdue_count: 0, segments: Vec::new(), spares: None }
    }

    pub(crate) fn offer_segments_to(&mut self, spares: Arc<SpareSegments>) {
        self.spares = Some(spares);
    }

    /// Whether no step is left to do. Spare segments need none.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty() && self.segments.is_empty()
    }

    /// Whether the log grows faster than the steps free it. The caller must then stop resting.
    pub fn is_overdue(&self) -> bool {
        self.overdue_count > 0
    }

    /// Removes the overdue files at once. The others become overdue.
    pub(crate) fn begin_drop(&mut self) -> io::Result<()> {
        self.offer_segments();
        while self.is_overdue() {
            self.remove_first()?;
        }
        self.overdue_count = self.names.len();
        Ok(())
    }

    /// Renames the file as obsolete, or removes it if the disk is nearly full. The caller must sync its folder before the next
    /// step, and nobody may read the file again.
    pub(crate) fn add(&mut self, name: &str) -> io::Result<()> {
        if self.has_space()? {
            let obsolete = format!("{name}{OBSOLETE_ENDING}");
            match self.disk.rename(name, &obsolete) {
                Ok(()) => {
                    match sequence_of_path(name) {
                        Some(sequence) => self.segments.push(Spare { name: obsolete, sequence }),
                        None => self.names.push_back(obsolete),
                    }
                    return Ok(());
                }
                Err(error) if is_full(&error) || error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        remove_if_there(&*self.disk, name)
    }

    /// Frees the next piece, or everything if the disk is getting full.
    pub fn step(&mut self) -> io::Result<()> {
        self.offer_segments();
        let Some(name) = self.names.front() else { return Ok(()) };
        if !self.has_space()? {
            return self.remove_all();
        }
        if self.disk.shrink(name, lowered!(FREED_STEP_BYTES))? { Ok(()) } else { self.remove_first() }
    }

    /// Frees all space at once.
    pub fn remove_all(&mut self) -> io::Result<()> {
        self.remove_spares();
        self.names.extend(self.segments.drain(..).map(|segment| segment.name));
        while !self.is_empty() {
            self.remove_first()?;
        }
        Ok(())
    }

    /// Frees the space of the spare segments at once.
    pub fn remove_spares(&self) {
        if let Some(spares) = &self.spares {
            spares.remove_all();
        }
    }

    /// Frees the spare segments if the disk is getting full. Without spares, this makes no system call.
    pub fn check_space_for_spares(&self) {
        if self.spares.as_ref().is_some_and(|spares| !spares.is_empty() && !spares.are_kept()) {
            self.remove_spares();
        }
    }

    /// The steps free only the segments that don't stay as spares.
    fn offer_segments(&mut self) {
        let dropped = std::mem::take(&mut self.segments);
        match &self.spares {
            Some(spares) => self.names.extend(spares.offer(dropped)),
            None => self.names.extend(dropped.into_iter().map(|segment| segment.name)),
        }
    }

    fn remove_first(&mut self) -> io::Result<()> {
        self.overdue_count = self.overdue_count.saturating_sub(1);
        self.names.pop_front().map_or(Ok(()), |name| remove_if_there(&*self.disk, &name))
    }

    fn has_space(&self) -> io::Result<bool> {
        Ok(self.disk.free_bytes()? >= SLOW_FREEING_SPACE_BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskOperation, MemoryDisk};

    fn drop_files(obsolete: &mut ObsoleteFiles, names: &[&str]) {
        obsolete.begin_drop().unwrap();
        for name in names {
            obsolete.disk.create(name).unwrap();
            obsolete.add(name).unwrap();
        }
    }

    #[test]
    fn files_are_overdue_after_one_more_drop_and_gone_after_two() {
        let disk = MemoryDisk::new();
        let mut obsolete = ObsoleteFiles::new(disk.attach());
        drop_files(&mut obsolete, &["a", "b"]);
        assert!(!obsolete.is_overdue());
        drop_files(&mut obsolete, &["c"]);
        drop_files(&mut obsolete, &["d"]);
        assert_eq!(disk.files(), ["c.obsolete.new", "d.obsolete.new"]);
        assert!(obsolete.is_overdue());
        obsolete.step().unwrap();
        assert_eq!(disk.files(), ["d.obsolete.new"]);
        assert!(!obsolete.is_overdue());
    }

    #[test]
    fn a_disk_that_is_getting_full_gets_its_space_at_once() {
        let disk = MemoryDisk::new();
        let mut obsolete = ObsoleteFiles::new(disk.attach());
        disk.fail_nth_with(DiskOperation::Rename, 1, io::ErrorKind::QuotaExceeded);
        drop_files(&mut obsolete, &["a", "b", "c"]);
        assert_eq!(disk.files().len(), 2);
        disk.set_capacity(SLOW_FREEING_SPACE_BYTES_MIN - 1);
        obsolete.step().unwrap();
        drop_files(&mut obsolete, &["d"]);
        assert!(disk.files().is_empty() && obsolete.is_empty());
    }
}
