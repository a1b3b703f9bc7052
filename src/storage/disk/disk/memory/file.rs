//! A file of the disk in memory: its bytes in the page cache, and its bytes on the medium.
//!
//! | state of a sector | meaning | after a sync | after a failed sync | after a loss of power |
//! |---|---|---|---|---|
//! | durable | the cache and the medium agree | durable | durable | unchanged |
//! | dirty | written, but not synced | durable | stale | its [`Fate`] decides |
//! | stale | clean in the cache, but different on the medium | stale | stale | the bytes of the medium |
//!
//! A write makes a sector dirty in any state.

use std::collections::BTreeSet;

use super::pages::{PAGE_BYTES, Pages, SectorSet};
use super::{Fate, SECTOR_BYTES};

#[derive(Clone, Default)]
pub(super) struct MemoryFile {
    cache: Pages,
    medium: Pages,
    length: usize,
    durable_length: usize,
    dirty: SectorSet,
    stale: SectorSet,
    /// Sectors that are unreadable until one write covers them completely.
    broken: BTreeSet<usize>,
    /// A successful write has made some of the dirty sectors.
    awaits_sync: bool,
    /// The previous process left unsynced bytes here, and the current process has not read the file yet.
    has_inherited_cache: bool,
    /// The file has begun to shrink. Nobody may read it, even after a loss of power.
    is_shrunk: bool,
}

/// How many sectors of a file a loss of power has kept and lost.
pub(super) struct PowerLoss {
    pub kept: u64,
    pub lost: u64,
}

impl MemoryFile {
    pub fn length(&self) -> usize {
        self.length
    }

    pub fn durable_length(&self) -> usize {
        self.durable_length
    }

    pub fn dirty_sectors(&self) -> impl Iterator<Item = usize> {
        self.dirty.iter()
    }

    pub fn awaits_sync(&self) -> bool {
        self.awaits_sync
    }

    /// Whether a loss of power would change nothing.
    pub fn is_durable(&self) -> bool {
        self.dirty.is_empty() && self.stale.is_empty()
    }

    /// Whether `byte` lies in a page with data, and has reached the medium.
    pub fn holds_durably(&self, byte: usize) -> bool {
        let sector = byte / SECTOR_BYTES;
        self.cache.is_stored(byte) && !self.dirty.contains(sector) && !self.stale.contains(sector)
    }

    /// Returns false if the file ends too early.
    pub fn read(&self, offset: usize, buffer: &mut [u8]) -> bool {
        let is_within = offset.checked_add(buffer.len()).is_some_and(|end| end <= self.length);
        if is_within {
            self.cache.read(offset, buffer);
        }
        is_within
    }

    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.write_partially(offset, bytes);
        self.awaits_sync |= !bytes.is_empty();
    }

    /// Stores the beginning of a failed write. The process owes no sync for these bytes.
    pub fn write_partially(&mut self, offset: usize, bytes: &[u8]) {
        self.write_cache(offset, bytes);
        self.dirty.insert_bytes(offset, bytes.len());
    }

    /// Writes whole pages to `offset` in the cache, but to `target` on the medium, as far as the file reaches.
    pub fn write_misdirected(&mut self, offset: usize, bytes: &[u8], target: usize) {
        self.write_cache(offset, bytes);
        self.stale.insert_bytes(offset, bytes.len());
        let misplaced = &bytes[..bytes.len().min(self.length / PAGE_BYTES * PAGE_BYTES - target)];
        self.medium.write(target, misplaced);
        self.stale.insert_bytes(target, misplaced.len());
    }

    fn write_cache(&mut self, offset: usize, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let end = offset + bytes.len();
        self.cache.write(offset, bytes);
        self.length = self.length.max(end);
        self.broken.retain(|sector| sector * SECTOR_BYTES < offset || (sector + 1) * SECTOR_BYTES > end);
    }

    pub fn sync(&mut self) {
        let dirty = self.take_dirty();
        self.medium.share_sectors(&self.cache, &dirty);
        self.stale.subtract(&dirty);
        self.durable_length = self.length;
    }

    /// The cache keeps the written bytes, but treats them as clean.
    pub fn fail_sync(&mut self) {
        let dirty = self.take_dirty();
        self.stale.add(&dirty);
    }

    fn take_dirty(&mut self) -> SectorSet {
        self.awaits_sync = false;
        std::mem::take(&mut self.dirty)
    }

    /// The next process reads the bytes in the cache, synced or not.
    pub fn end_process(&mut self) {
        self.has_inherited_cache = !self.is_durable();
    }

    /// Whether this is the first read after a process that left unsynced bytes.
    pub fn take_inherited_cache(&mut self) -> bool {
        std::mem::take(&mut self.has_inherited_cache)
    }

    /// Empties the cache. `fate` decides for each dirty sector. The file then ends with its last durable byte.
    pub fn lose_power(&mut self, mut fate: impl FnMut(usize) -> Fate) -> PowerLoss {
        let mut unsynced = self.take_dirty();
        let mut kept = 0;
        for sector in unsynced.iter() {
            let inverted_bits = match fate(sector) {
                Fate::Lost => continue,
                Fate::Written => 0,
                Fate::Garbled => u8::MAX,
            };
            let start = sector * SECTOR_BYTES;
            let bytes = &mut [0; SECTOR_BYTES][..SECTOR_BYTES.min(self.length - start)];
            self.cache.read(start, bytes);
            bytes.iter_mut().for_each(|byte| *byte ^= inverted_bits);
            self.medium.write(start, bytes);
            self.durable_length = self.durable_length.max(start + bytes.len());
            kept += 1;
        }
        unsynced.add(&std::mem::take(&mut self.stale));
        self.cache.copy_sectors(&self.medium, &unsynced);
        self.length = self.durable_length;
        PowerLoss { kept, lost: unsynced.iter().count() as u64 - kept }
    }

    /// Chooses another length after a loss of power. A longer file has zeros where no sector was kept.
    pub fn set_durable_length(&mut self, length: usize) {
        self.cache.truncate(length);
        self.medium.truncate(length);
        self.length = length;
        self.durable_length = length;
    }

    /// Replaces bytes in the cache and on the medium.
    pub fn alter(&mut self, offset: usize, bytes: &[u8]) {
        self.cache.write(offset, bytes);
        self.medium.write(offset, bytes);
        self.length = self.length.max(offset + bytes.len());
        self.durable_length = self.durable_length.max(offset + bytes.len());
    }

    /// Flips a bit in the cache. The medium changes only if it holds the same byte.
    pub fn flip_bit(&mut self, byte: usize, bit: u8) {
        let mut flipped = [0];
        self.cache.read(byte, &mut flipped);
        flipped[0] ^= 1 << bit;
        self.cache.write(byte, &flipped);
        if self.holds_durably(byte) {
            self.medium.write(byte, &flipped);
        }
    }

    pub fn break_sector(&mut self, sector: usize) {
        self.broken.insert(sector);
    }

    /// Whether these bytes touch an unreadable sector.
    pub fn is_broken(&self, offset: usize, length: usize) -> bool {
        let sectors = offset / SECTOR_BYTES..offset.saturating_add(length).div_ceil(SECTOR_BYTES);
        length > 0 && self.broken.range(sectors).next().is_some()
    }

    /// Each file shrinks once, whatever its length, because simulated files are small. Returns false after that.
    pub fn shrink(&mut self) -> bool {
        !std::mem::replace(&mut self.is_shrunk, true)
    }

    pub fn is_shrunk(&self) -> bool {
        self.is_shrunk
    }
}
