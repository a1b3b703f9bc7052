//! A disk in memory that separates written data from durable data, and fails on demand. It is for tests, the simulator,
//! benchmarks and embedded clusters. Any thread may use it.
//!
//! `sync_data` makes the bytes of a file durable, and `sync_dir` the names in a folder. Two events can end a process.
//! After [`MemoryDisk::kill`], all written data is still there, because the page cache survives. [`MemoryDisk::crash`]
//! loses everything that was not synced.
//!
//! | fault | effect |
//! |---|---|
//! | the power fails | each unsynced 512-byte sector has its own [`Fate`]; the latest changes of names are lost first |
//! | the machine goes off | the current operation fails, and so does every later change |
//! | a write fails | its first bytes may be in the cache |
//! | a sync fails | the cache keeps the bytes as *clean*: a later sync succeeds without writing them, as on Linux |
//! | a write is misdirected | the cache has the bytes at the right location, the medium at a wrong location |
//! | the medium decays | bytes change, or a sector becomes unreadable |
//! | the disk is full | no file can grow; with copy-on-write, overwrites fail too |
//!
//! | file | content |
//! |---|---|
//! | `attached` | the operations of one process |
//! | `faults` | decides which operations fail: on schedule, or at random |
//! | `file`, `pages`, `names` | the bytes and the names, each in the cache and on the medium |
//! | `simulation` | the methods that only simulations need |

mod attached;
mod faults;
mod file;
mod names;
mod pages;
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::{Condvar, Mutex, MutexGuard};
use raftkv_base::Random;

use self::attached::Attached;
pub use self::faults::{DiskFault, DiskRates};
use self::faults::{FaultInjector, ScheduledFault};
use self::file::MemoryFile;
use self::names::NameTable;
use super::Disk;
use crate::wal::sector::SECTOR_BYTES;

/// The operations that can be made to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskOperation {
    Read,
    Write,
    Sync,
    Create,
    Rename,
    Remove,
    SyncDir,
}

impl DiskOperation {
    pub const ALL: [DiskOperation; 7] = [
        DiskOperation::Read,
        DiskOperation::Write,
        DiskOperation::Sync,
        DiskOperation::Create,
        DiskOperation::Rename,
        DiskOperation::Remove,
        DiskOperation::SyncDir,
    ];
}

/// The outcome for a sector that was written but not synced when the power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Lost,
    Written,
    /// The disk was writing the sector at that moment, and damaged it.
    Garbled,
}

/// Decides which unsynced data survives a loss of power.
pub struct Crash<'a> {
    /// Gets the file and the number of the sector.
    pub sector: &'a mut dyn FnMut(&str, u64) -> Fate,
    /// Gets the number of unsynced changes of names. Returns how many survive, counted from the first.
    pub names: &'a mut dyn FnMut(usize) -> usize,
}

impl fmt::Debug for Crash<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Crash").finish_non_exhaustive()
    }
}

/// A disk that outlives processes. A clone is the same disk; [`MemoryDisk::fork`] makes another.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    shared: Arc<Shared>,
}

impl fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryDisk").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Shared {
    state: Mutex<DiskState>,
    changed: Condvar,
}

#[derive(Clone, Default)]
struct DiskState {
    files: Vec<MemoryFile>,
    names: NameTable,
    /// The number of the current process. The handles of earlier processes fail.
    process: u64,
    faults: FaultInjector,
    held: u64,
    waiting: u64,
    /// The limit for all files together, in bytes. `None`: there is always space.
    capacity: Option<u64>,
    /// An overwrite takes new space before it frees the old space.
    copies_on_write: bool,
    /// The writes that a real disk would make around the page cache.
    direct_writes: u64,
}

impl MemoryDisk {
    pub fn new() -> MemoryDisk {
        MemoryDisk::default()
    }

    /// The disk as one process sees it. `kill` and `crash` end that process.
    pub fn attach(&self) -> Arc<dyn Disk> {
        let process = self.shared.state.lock().process;
        Arc::new(Attached { shared: self.shared.clone(), process })
    }

    /// An independent copy.
    pub fn fork(&self) -> MemoryDisk {
        MemoryDisk::with_state(DiskState { held: 0, waiting: 0, ..self.shared.state.lock().clone() })
    }

    fn with_state(state: DiskState) -> MemoryDisk {
        MemoryDisk { shared: Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() }) }
    }

    /// Ends the process. Everything that it wrote stays, durable or not.
    pub fn kill(&self) {
        self.shared.state.lock().end_process();
        self.shared.changed.notify_all();
    }

    /// Cuts the power. Everything that was not synced is lost.
    pub fn crash(&self) {
        self.crash_with(Crash { sector: &mut |_, _| Fate::Lost, names: &mut |_| 0 });
    }

    /// Cuts the power, and chance decides what survives.
    pub fn crash_by_chance(&self, random: &mut Random) {
        let mut names = random.clone();
        let names = &mut |unsynced: usize| names.below(unsynced as u64 + 1) as usize;
        let sector = &mut |_: &str, _| if random.below(2) == 0 { Fate::Lost } else { Fate::Written };
        self.crash_with(Crash { sector, names });
    }

    /// Cuts the power, and the caller decides what survives.
    pub fn crash_with(&self, crash: Crash<'_>) {
        let mut state = self.shared.state.lock();
        state.lose_sectors(crash.sector);
        let kept = (crash.names)(state.names.unsynced());
        state.names.lose_power(kept);
        self.reboot(state);
    }

    /// Ends the process, and frees the memory of files without a name. All changes of names must be durable.
    fn reboot(&self, mut state: MutexGuard<'_, DiskState>) {
        state.drop_unnamed_files();
        state.end_process();
        self.shared.changed.notify_all();
    }

    /// Makes the nth operation of this kind fail once, counted from now (1: the next).
    pub fn fail_nth(&self, operation: DiskOperation, nth: u64) {
        self.fail_nth_with(operation, nth, io::ErrorKind::Other);
    }

    /// Like [`MemoryDisk::fail_nth`], with an error of this kind.
    pub fn fail_nth_with(&self, operation: DiskOperation, nth: u64, kind: io::ErrorKind) {
        self.shared.state.lock().faults.schedule([ScheduledFault { operation, nth, written: 0, kind }]);
    }

    /// Refuses `count` writes for lack of space, beginning with the nth from now, even if the file does not grow. File
    /// systems that never overwrite in place do the same. Each refused write still writes its first `written` bytes.
    pub fn refuse_writes(&self, nth: u64, count: u64, written: usize) {
        let (operation, kind) = (DiskOperation::Write, io::ErrorKind::StorageFull);
        let refused = (nth..nth + count).map(|nth| ScheduledFault { operation, nth, written, kind });
        self.shared.state.lock().faults.schedule(refused);
    }

    /// Makes the nth write from now on fail after `written` bytes.
    pub fn shorten_nth_write(&self, nth: u64, written: usize) {
        let (operation, kind) = (DiskOperation::Write, io::ErrorKind::Other);
        self.shared.state.lock().faults.schedule([ScheduledFault { operation, nth, written, kind }]);
    }

    /// Turns the machine off at the nth operation that changes something (1: the next). This operation and all later
    /// ones fail until [`MemoryDisk::crash`].
    pub fn power_off_at(&self, nth: u64) {
        self.shared.state.lock().faults.power_off_at(nth);
    }

    /// Limits the size of all files together. If they are larger already, no file can grow.
    pub fn set_capacity(&self, bytes: u64) {
        self.shared.state.lock().capacity = Some(bytes);
    }

    /// The size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.shared.state.lock().used_bytes()
    }

    /// How many operations of this kind the process has performed.
    pub fn performed(&self, operation: DiskOperation) -> u64 {
        self.shared.state.lock().faults.performed(operation)
    }

    /// How many writes of all processes have asked to go around the page cache.
    #[doc(hidden)]
    pub fn direct_writes(&self) -> u64 {
        self.shared.state.lock().direct_writes
    }

    /// Makes every sync of a file wait until the returned value is dropped.
    pub fn hold_syncs(&self) -> HeldSyncs {
        self.shared.state.lock().held += 1;
        HeldSyncs { shared: self.shared.clone() }
    }

    /// The names of files as a process would see them, ascending.
    pub fn files(&self) -> Vec<String> {
        let state = self.shared.state.lock();
        state.names.files().map(|(name, _)| name.to_string()).collect()
    }

    /// A file's bytes as a process would read them.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.shared.state.lock();
        let file = state.file(name)?;
        let mut bytes = vec![0; file.length()];
        file.read(0, &mut bytes).then_some(bytes)
    }

    /// The sectors of a file that were written but not synced.
    pub fn unsynced(&self, name: &str) -> Vec<u64> {
        let state = self.shared.state.lock();
        state.file(name).map_or(Vec::new(), |file| file.dirty_sectors().map(|sector| sector as u64).collect())
    }

    /// Damages a file: it now has these bytes on disk and in the cache. Without such a file, nothing happens.
    pub fn alter(&self, name: &str, offset: usize, bytes: &[u8]) {
        let mut state = self.shared.state.lock();
        let Some(file) = state.names.file(name) else { return };
        state.files[file].alter(offset, bytes);
    }

    /// Makes a sector of a file unreadable until one write covers it completely.
    pub fn break_sector(&self, name: &str, sector: u64) {
        let mut state = self.shared.state.lock();
        let Some(file) = state.names.file(name) else { return };
        state.files[file].break_sector(sector as usize);
        state.faults.count(DiskFault::BrokenSector, name, 1);
    }

    /// Removes a file, durably, like an operator's mistake.
    pub fn lose(&self, name: &str) {
        self.shared.state.lock().names.forget(name);
    }
}

/// Keeps syncs waiting until it is dropped.
pub struct HeldSyncs {
    shared: Arc<Shared>,
}

impl fmt::Debug for HeldSyncs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldSyncs").finish_non_exhaustive()
    }
}

impl HeldSyncs {
    /// Returns once a sync waits.
    pub fn wait_for_one(&self) {
        let mut state = self.shared.state.lock();
        while state.waiting == 0 {
            self.shared.changed.wait(&mut state);
        }
    }
}

impl Drop for HeldSyncs {
    fn drop(&mut self) {
        self.shared.state.lock().held -= 1;
        self.shared.changed.notify_all();
    }
}

impl DiskState {
    fn file(&self, name: &str) -> Option<&MemoryFile> {
        self.names.file(name).map(|file| &self.files[file])
    }

    fn used_bytes(&self) -> u64 {
        self.names.files().map(|(_, file)| self.files[file].length() as u64).sum()
    }

    fn free_bytes(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used_bytes()))
    }

    fn end_process(&mut self) {
        self.process += 1;
        self.faults.end_process();
        self.files.iter_mut().for_each(MemoryFile::end_process);
    }

    /// Loses everything that is not durable, unless `fate` says otherwise. The cache is empty after that.
    fn lose_sectors(&mut self, fate: &mut dyn FnMut(&str, u64) -> Fate) {
        let named: BTreeMap<usize, &str> = self.names.files().map(|(name, file)| (file, name)).collect();
        for (i, file) in self.files.iter_mut().enumerate() {
            let name = named.get(&i).copied().unwrap_or_default();
            file.lose_power(|sector| fate(name, sector as u64));
        }
    }

    fn drop_unnamed_files(&mut self) {
        let named: BTreeSet<usize> = self.names.files().map(|(_, file)| file).collect();
        for (i, file) in self.files.iter_mut().enumerate() {
            if !named.contains(&i) {
                *file = MemoryFile::default();
            }
        }
    }
}
