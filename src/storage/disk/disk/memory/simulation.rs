//! The methods of [`MemoryDisk`] for simulations: faults at random, and their counts. They are no part of the released
//! interface. The seed determines every fault.

use raftkv_base::Random;

use super::faults::{DiskFault, DiskRates, FaultInjector};
use super::file::MemoryFile;
use super::names::NameTable;
use super::{DiskState, Fate, MemoryDisk};

#[doc(hidden)]
impl MemoryDisk {
    /// A disk that can fail at random. It performs a random part of the operation in which the machine goes off. It also
    /// supports [`crate::Disk::shrink`], and panics at a read of a shrunk file.
    pub fn seeded(random: Random) -> MemoryDisk {
        MemoryDisk::with_state(DiskState { faults: FaultInjector::seeded(random), ..DiskState::default() })
    }

    /// # Panics
    /// If the disk has no seed.
    pub fn set_rates(&self, rates: DiskRates) {
        self.shared.state.lock().faults.set_rates(rates);
    }

    /// With copy-on-write, a full disk also refuses overwrites, after it has written a random part.
    pub fn set_copies_on_write(&self, copies_on_write: bool) {
        self.shared.state.lock().copies_on_write = copies_on_write;
    }

    /// Cuts the power, and the disk's seed decides which sectors, lengths and names survive.
    pub fn lose_power(&self) {
        let mut state = self.shared.state.lock();
        let DiskState { files, names, faults, .. } = &mut *state;
        // Independent draws would hardly ever lose all sectors, or keep all.
        let fate_of_all = [Some(Fate::Lost), Some(Fate::Written), None, None][faults.below(4)];
        for file in files.iter_mut().filter(|file| !file.is_durable()) {
            lose_random_sectors(file, fate_of_all, faults);
        }
        let kept = faults.below(names.unsynced() + 1);
        faults.count(DiskFault::LostNameChange, "", (names.unsynced() - kept) as u64);
        names.lose_power(kept);
        self.reboot(state);
    }

    /// Ends the process and empties the directory, like an operator's mistake.
    pub fn wipe(&self) {
        let mut state = self.shared.state.lock();
        state.names = NameTable::default();
        self.reboot(state);
    }

    /// Flips a bit of a file. Without such a file, nothing happens.
    pub fn flip_bit(&self, name: &str, byte: usize, bit: u8) {
        let mut state = self.shared.state.lock();
        let Some(file) = state.names.file(name) else { return };
        state.files[file].flip_bit(byte, bit);
        state.faults.count(DiskFault::FlippedBit, name, 1);
    }

    /// The length of a file. It is 0 without such a file.
    pub fn file_bytes(&self, name: &str) -> usize {
        self.shared.state.lock().file(name).map_or(0, MemoryFile::length)
    }

    /// Whether a byte of a file was written and has reached the medium. Preallocated zeros don't count.
    pub fn holds_durably(&self, name: &str, byte: usize) -> bool {
        self.shared.state.lock().file(name).is_some_and(|file| file.holds_durably(byte))
    }

    /// The first selected file in which a write has succeeded since the last sync.
    pub fn awaiting_sync(&self, is_selected: impl Fn(&str) -> bool) -> Option<String> {
        let state = self.shared.state.lock();
        let found = state.names.files().find(|(name, file)| state.files[*file].awaits_sync() && is_selected(name));
        found.map(|(name, _)| name.to_string())
    }

    /// How often `fault` has occurred.
    pub fn faults(&self, fault: DiskFault) -> u64 {
        self.faults_in(fault, |_| true)
    }

    /// How often `fault` has hit the selected files. The faults of a loss of power count under the empty name.
    pub fn faults_in(&self, fault: DiskFault, is_selected: impl Fn(&str) -> bool) -> u64 {
        let state = self.shared.state.lock();
        state.faults.counts(fault).filter(|(name, _)| is_selected(name)).map(|(_, times)| times).sum()
    }
}

fn lose_random_sectors(file: &mut MemoryFile, fate_of_all: Option<Fate>, faults: &mut FaultInjector) {
    let old_length = file.durable_length();
    let new_length = file.length();
    let mut draw = || if faults.flip_coin() { Fate::Written } else { Fate::Lost };
    let loss = file.lose_power(|_| fate_of_all.unwrap_or_else(&mut draw));
    // The length reaches the medium independently of the sectors.
    let is_length_lost = fate_of_all == Some(Fate::Lost) || faults.flip_coin();
    file.set_durable_length(if is_length_lost { old_length } else { new_length });
    faults.count(DiskFault::LostSector, "", loss.lost);
    faults.count(DiskFault::TornWrite, "", u64::from(loss.kept > 0 && loss.lost > 0));
}
