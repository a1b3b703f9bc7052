//! A disk in memory that loses data, misleads, fails and decays like a real one, fast and at random.
//!
//! It stores each file once, as a process reads it (the page cache). For everything that has not reached the medium
//! yet, it also keeps an *undo*. A sync discards the undo, and a loss of power applies it. So a write costs one copy of
//! its bytes, or none if they are zeros. A sync costs almost nothing. Only the rare loss of power examines single
//! sectors.
//!
//! | event | effect |
//! |---|---|
//! | a process is killed | nothing changes: the cache survives, synced or not |
//! | the power fails | each unsynced sector survives or not; the latest changes of names are lost first |
//! | an fsync fails | the cache keeps the bytes as clean: a later fsync succeeds without writing them |
//! | a write is cut | `power_off_in`: the current operation is done in part, and none after it |
//! | a bit flips, a sector breaks | only durable bytes are hit |
//! | a write goes to a wrong place | the cache has it at the right place, the medium at the wrong one |
//! | the disk is full | no file can grow; if the disk copies on write, overwrites fail too, after a part is written |
//!
//! All handles of an ended process fail.

mod attached;
mod file;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use raftkv_base::Random;
use raftkv_disk::{Disk, NameTable};

use self::attached::Attached;
use self::file::{File, PAGE_BYTES};
use super::chance::{Chance, PerMillion};

pub const SECTOR_BYTES: usize = 512;

/// How often an operation fails at random.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskRates {
    pub sync_error: PerMillion,
    /// A read that fails once.
    pub read_error: PerMillion,
    pub write_astray: PerMillion,
}

/// The faults so far, for the tally.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFaults {
    pub sync_errors: u64,
    pub read_errors: u64,
    pub writes_astray: u64,
    pub bits_flipped: u64,
    pub sectors_broken: u64,
    pub refused_full: u64,
    /// How many of them were not in the log's folder.
    pub refused_small: u64,
    /// Refused writes that would not have made their file grow.
    pub refused_overwrites: u64,
    pub cut_operations: u64,
    /// The operations on unfinished snapshots that were cut, or that the full disk refused.
    pub snapshots: Unfinished,
    pub received: Unfinished,
    /// Sectors lost with the power. `writes_torn` counts the files that lost some sectors and kept others.
    pub sectors_lost: u64,
    pub writes_torn: u64,
    pub names_lost: u64,
    /// How often a process read bytes that only the cache held, left by the process before it.
    pub cache_outlived: u64,
}

/// What happened to unfinished snapshots.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unfinished {
    pub cut: u64,
    pub refused_full: u64,
}

/// A bit of a file.
#[derive(Clone, Debug)]
pub struct Place {
    pub name: String,
    pub byte: usize,
    pub bit: u8,
}

#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Clone)]
struct State {
    files: Vec<File>,
    names: NameTable,
    /// Files that may have something to sync.
    dirty_files: BTreeSet<usize>,
    process: u64,
    rates: DiskRates,
    faults: DiskFaults,
    random: Random,
    /// The number of the operation in which the machine goes off (1: the next that changes something); 0: it is off.
    power_off_in: Option<u64>,
    bytes: u64,
    capacity_bytes: u64,
    /// An overwrite takes new space before it frees the old space.
    copies_on_write: bool,
}

impl SimDisk {
    pub fn new(random: Random, capacity_bytes: u64) -> SimDisk {
        let state = State {
            files: Vec::new(),
            names: NameTable::default(),
            dirty_files: BTreeSet::new(),
            process: 0,
            rates: DiskRates::default(),
            faults: DiskFaults::default(),
            random,
            power_off_in: None,
            bytes: 0,
            capacity_bytes,
            copies_on_write: false,
        };
        SimDisk { state: Arc::new(Mutex::new(state)) }
    }

    /// The disk as the current process sees it.
    pub fn attach(&self) -> Arc<dyn Disk> {
        let process = self.state.lock().process;
        Arc::new(Attached { state: Arc::clone(&self.state), process })
    }

    pub fn set_rates(&self, rates: DiskRates) {
        self.state.lock().rates = rates;
    }

    pub fn set_capacity(&self, capacity_bytes: u64) {
        self.state.lock().capacity_bytes = capacity_bytes;
    }

    pub fn set_copies_on_write(&self, copies_on_write: bool) {
        self.state.lock().copies_on_write = copies_on_write;
    }

    pub fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }

    pub fn faults(&self) -> DiskFaults {
        self.state.lock().faults
    }

    /// The machine goes off in the nth operation that changes something (1: the next). That operation is done in part,
    /// and none after it. Call [`SimDisk::end_process`] after that.
    pub fn power_off_in(&self, operations: u64) {
        self.state.lock().power_off_in = Some(operations);
    }

    /// Ends the process. The cache stays.
    pub fn end_process(&self) {
        let mut state = self.state.lock();
        state.process += 1;
        state.power_off_in = None;
        state.files.iter_mut().for_each(File::end_process);
    }

    /// The machine loses power. Call [`SimDisk::end_process`] too.
    pub fn lose_power(&self) {
        let mut state = self.state.lock();
        let State { files, random, faults, .. } = &mut *state;
        let mode = random.below(4);
        for file in files.iter_mut() {
            file.lose_power(mode, random, faults);
        }
        let changes = state.names.unsynced();
        let kept = state.random.index(changes + 1);
        state.faults.names_lost += (changes - kept) as u64;
        state.names.lose_power(kept);
        state.drop_unnamed();
    }

    /// Returns a file of the log, or the term file, if it has bytes that are not durable. After an acknowledgement,
    /// there must be none.
    pub fn unsynced_log(&self) -> Option<String> {
        let mut state = self.state.lock();
        let State { files, dirty_files, .. } = &mut *state;
        dirty_files.retain(|file| !files[*file].is_clean());
        if state.dirty_files.is_empty() {
            return None;
        }
        let mut owed = state.log_files().filter(|(_, file)| state.dirty_files.contains(file));
        owed.next().map(|(name, _)| name.to_string())
    }

    /// A copy of the disk, as the next process would find it. Reads of the copy have no effect on this disk.
    pub fn fork(&self) -> SimDisk {
        let state = self.state.lock().clone();
        let state = State { rates: DiskRates::default(), power_off_in: None, capacity_bytes: u64::MAX, ..state };
        let fork = SimDisk { state: Arc::new(Mutex::new(state)) };
        fork.end_process();
        fork
    }

    /// Whether a snapshot is being written or received.
    pub fn has_unfinished_snapshot(&self) -> bool {
        self.state.lock().names.files().any(|(name, _)| name.ends_with(".snap.new") || name.ends_with(".received.new"))
    }

    /// A random place in each snapshot, the newest last.
    pub fn draw_places_in_snapshots(&self, random: &mut Random) -> Vec<Place> {
        let state = self.state.lock();
        let mut names: Vec<(&str, usize)> = state.names.files().filter(|(name, _)| name.ends_with(".snap")).collect();
        names.sort_unstable();
        let mut draw = |(name, file): (&str, usize)| {
            let file = &state.files[file];
            let byte = (0..20).map(|_| random.index(file.length)).find(|byte| file.holds_durably(*byte))?;
            Some(Place { name: name.to_string(), byte, bit: random.below(8) as u8 })
        };
        names.into_iter().filter_map(&mut draw).collect()
    }

    /// A random place in the log, a snapshot or the term file that was written and is durable.
    pub fn draw_place(&self, random: &mut Random) -> Option<Place> {
        let state = self.state.lock();
        for _ in 0..20 {
            let (name, file) = state.any_log_file(random)?;
            let byte = random.index(state.files[file].length);
            if state.files[file].holds_durably(byte) {
                return Some(Place { name, byte, bit: random.below(8) as u8 });
            }
        }
        None
    }

    /// Flips a bit.
    pub fn flip_bit(&self, place: &Place) {
        let mut state = self.state.lock();
        let Some(file) = state.names.file(&place.name) else { return };
        state.files[file].flip_bit(place.byte, place.bit);
        state.faults.bits_flipped += 1;
    }

    /// Makes a sector unreadable until it is written again.
    pub fn break_sector(&self, place: &Place) {
        let mut state = self.state.lock();
        let Some(file) = state.names.file(&place.name) else { return };
        state.files[file].break_sector(place.byte);
        state.faults.sectors_broken += 1;
    }

    /// Empties the directory, like an operator's mistake.
    pub fn wipe(&self) {
        let mut state = self.state.lock();
        state.names = NameTable::default();
        state.drop_unnamed();
    }
}

impl State {
    /// The files that hold acknowledged data.
    fn log_files(&self) -> impl Iterator<Item = (&str, usize)> {
        self.names.files().filter(|(name, _)| *name == "term" || name.ends_with(".seg") || name.ends_with(".snap"))
    }

    fn any_log_file(&self, random: &mut Random) -> Option<(String, usize)> {
        let files: Vec<(&str, usize)> = self.log_files().filter(|(_, file)| self.files[*file].length > 0).collect();
        if files.is_empty() {
            return None;
        }
        let (name, file) = files[random.index(files.len())];
        Some((name.to_string(), file))
    }

    /// A file without a name takes no room any more.
    fn free(&mut self, file: Option<usize>) {
        self.bytes -= file.map_or(0, |file| self.files[file].length as u64);
    }

    /// Frees the memory of files that have no name any more.
    fn drop_unnamed(&mut self) {
        let named: BTreeSet<usize> = self.names.all_files().collect();
        for (i, file) in self.files.iter_mut().enumerate() {
            if !named.contains(&i) {
                *file = File::default();
            }
        }
        self.bytes = self.files.iter().map(|file| file.length as u64).sum();
    }

    /// Counts an operation that changes something. `Err(true)`: the machine goes off in this operation. `Err(false)`:
    /// it is off.
    fn begin_change(&mut self, name: &str) -> Result<(), bool> {
        match &mut self.power_off_in {
            None => Ok(()),
            Some(0) => Err(false),
            Some(left) => {
                *left -= 1;
                let goes_off = *left == 0;
                self.faults.cut_operations += u64::from(goes_off);
                if let Some(unfinished) = self.unfinished(name).filter(|_| goes_off) {
                    unfinished.cut += 1;
                }
                if goes_off { Err(true) } else { Ok(()) }
            }
        }
    }

    /// The counts for the file `name`, if it is an unfinished snapshot.
    fn unfinished(&mut self, name: &str) -> Option<&mut Unfinished> {
        match name.strip_prefix("snapshot/")?.strip_suffix(".new")? {
            name if name.ends_with(".received") => Some(&mut self.faults.received),
            _ => Some(&mut self.faults.snapshots),
        }
    }

    /// The cache has the bytes that were just written. The medium has them at another place of the same file.
    fn send_astray(&mut self, file: usize, start: usize, bytes: &[u8]) {
        let file = &mut self.files[file];
        let target = self.random.index(file.length / PAGE_BYTES);
        self.faults.writes_astray += u64::from(file.go_astray(start, bytes, target));
    }
}
