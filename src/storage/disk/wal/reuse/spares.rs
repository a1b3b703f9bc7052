//! The dropped segments that wait for reuse. The background thread adds them, and both it and the wal take them.
//!
//! A new file is created only if there is no spare. So the log and the spares together never exceed the log's earlier peak.
//!
//! After a drop, the log still has the segments of the last snapshot interval. The next interval may be longer, so up to twice as
//! many spares stay. Two snapshots in quick succession therefore free all spares. So does a disk that is getting full.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, data_format_of};

use crate::disk::{Disk, remove_if_there};
use crate::limits::SLOW_FREEING_SPACE_BYTES_MIN;
use crate::wal::map::LogMap;

/// A dropped segment.
pub(crate) struct Spare {
    /// The name of an obsolete file, which every start removes.
    pub name: String,
    /// The number that it had in the log.
    pub sequence: u64,
}

pub(crate) struct SpareSegments {
    disk: Arc<dyn Disk>,
    map: Arc<Mutex<LogMap>>,
    /// The size of new segments. Files of another size are not reused.
    segment_bytes: u64,
    is_allowed: AtomicBool,
    /// The oldest first, so that deleted data are overwritten soon. Nobody holds the lock during a system call.
    waiting: Mutex<VecDeque<Spare>>,
}

impl SpareSegments {
    pub fn new(disk: Arc<dyn Disk>, map: Arc<Mutex<LogMap>>, segment_bytes: u64) -> SpareSegments {
        SpareSegments { disk, map, segment_bytes, is_allowed: AtomicBool::new(false), waiting: Mutex::default() }
    }

    /// The directory durably has this format. Older versions would take a previous use for damage.
    pub fn on_format(&self, format: u32) {
        self.is_allowed.store(format >= data_format_of(LEAN_STORAGE_LEVEL), Ordering::Relaxed);
    }

    /// Whether the format and the free space allow spares.
    pub fn are_kept(&self) -> bool {
        self.is_allowed.load(Ordering::Relaxed)
            && self.disk.free_bytes().is_ok_and(|bytes| bytes >= SLOW_FREEING_SPACE_BYTES_MIN)
    }

    /// The number of the log's segments before the one with its last batch.
    pub fn full_segments(&self) -> u64 {
        let map = self.map.lock();
        map.tail().map_or(0, |(tail, _)| tail.segment.saturating_sub(map.origin().segment))
    }

    /// Takes dropped segments, whose names are durable. Returns the names of the files that the caller must free.
    pub fn offer(&self, dropped: Vec<Spare>) -> Vec<String> {
        let (usable, mut unwanted): (Vec<_>, Vec<_>) = dropped.into_iter().partition(|spare| self.is_usable(spare));
        let count_max = 2 * self.full_segments() as usize;
        let mut waiting = self.waiting.lock();
        waiting.extend(usable);
        let surplus = waiting.len().saturating_sub(count_max);
        unwanted.extend(waiting.drain(..surplus));
        unwanted.into_iter().map(|spare| spare.name).collect()
    }

    /// Returns the oldest spare. The caller must reuse or remove it.
    pub fn take(&self) -> Option<Spare> {
        while let Some(spare) = self.pop() {
            // The file may have got a second link while it waited, or the disk may have filled up.
            if self.is_usable(&spare) {
                return Some(spare);
            }
            self.remove(&spare);
        }
        None
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Frees the space of all spares at once.
    pub fn remove_all(&self) {
        while let Some(spare) = self.pop() {
            self.remove(&spare);
        }
    }

    fn pop(&self) -> Option<Spare> {
        self.waiting.lock().pop_front()
    }

    fn remove(&self, spare: &Spare) {
        if let Err(error) = remove_if_there(&*self.disk, &spare.name) {
            log::warn!("a spare segment stays until the next start: {error}");
        }
    }

    fn is_usable(&self, spare: &Spare) -> bool {
        self.are_kept()
            && (self.disk.is_only_name(&spare.name) || mutant(Guard::SpareUnshared))
            && self.disk.open(&spare.name).and_then(|file| file.len()).is_ok_and(|bytes| bytes == self.segment_bytes)
    }
}
