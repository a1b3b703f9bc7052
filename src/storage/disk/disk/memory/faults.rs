//! Decides which operations of the disk in memory fail, and counts the faults. It touches no file.
//!
//! A test schedules each fault for the nth operation. A simulation gives a seed and rates instead. Without a seed, nothing
//! happens at random.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use raftkv_base::Random;

use super::DiskOperation;
use super::pages::PAGE_BYTES;

/// How many of a million operations fail at random.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskRates {
    pub sync_error: u32,
    /// A read that fails once.
    pub read_error: u32,
    pub misdirected_write: u32,
}

/// The faults that a disk counts, so that a simulation can prove that each kind has occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    SyncError,
    ReadError,
    MisdirectedWrite,
    FlippedBit,
    BrokenSector,
    /// The full disk refused to let a file grow.
    RefusedGrowth,
    /// The full disk refused a write within a file.
    RefusedOverwrite,
    /// A process learned that the space is limited. It may then not even try to write.
    ReportedLimit,
    /// The machine went off during an operation.
    InterruptedOperation,
    LostSector,
    /// A loss of power kept some sectors of a file, and lost others.
    TornWrite,
    LostNameChange,
    /// A process read a file in which the previous process had left unsynced bytes.
    InheritedCache,
}

#[derive(Clone, Debug)]
pub(super) struct ScheduledFault {
    pub operation: DiskOperation,
    /// 1 is the next operation.
    pub nth: u64,
    /// How many bytes a write still writes before it fails.
    pub written: usize,
    pub kind: ErrorKind,
}

/// Why an operation fails.
#[derive(Clone, Copy)]
pub(super) enum DiskFailure {
    /// The machine goes off during this operation.
    Interrupted,
    PowerOff,
    /// The disk reports an error. A write still writes its first `written` bytes.
    Error {
        kind: ErrorKind,
        written: usize,
    },
}

impl DiskFailure {
    const AT_RANDOM: DiskFailure = DiskFailure::Error { kind: ErrorKind::Other, written: 0 };
}

#[derive(Clone, Default)]
pub(super) struct FaultInjector {
    /// How many operations of each kind the current process has performed.
    performed: [u64; DiskOperation::ALL.len()],
    scheduled: Vec<ScheduledFault>,
    /// The machine goes off in this operation (1: the next that changes something). 0: it is off.
    power_off_in: Option<u64>,
    random: Option<Random>,
    rates: DiskRates,
    /// The faults so far, by kind and name of the file.
    counts: BTreeMap<(DiskFault, String), u64>,
}

impl FaultInjector {
    pub fn seeded(random: Random) -> FaultInjector {
        FaultInjector { random: Some(random), ..FaultInjector::default() }
    }

    pub fn is_seeded(&self) -> bool {
        self.random.is_some()
    }

    pub fn set_rates(&mut self, rates: DiskRates) {
        assert!(self.is_seeded(), "random faults need a seed");
        self.rates = rates;
    }

    pub fn schedule(&mut self, faults: impl IntoIterator<Item = ScheduledFault>) {
        self.scheduled.extend(faults);
    }

    pub fn power_off_at(&mut self, nth: u64) {
        self.power_off_in = Some(nth);
    }

    /// Drops the scheduled faults of the process. The rates stay, because they describe the hardware.
    pub fn end_process(&mut self) {
        self.performed.fill(0);
        self.scheduled.clear();
        self.power_off_in = None;
    }

    pub fn performed(&self, operation: DiskOperation) -> u64 {
        self.performed[operation as usize]
    }

    /// Counts an operation on the file `name`, and fails it if a fault is scheduled for it.
    pub fn begin(&mut self, operation: DiskOperation, name: &str) -> Result<(), DiskFailure> {
        self.performed[operation as usize] += 1;
        if operation != DiskOperation::Read {
            self.check_power(name)?;
        }
        for fault in self.scheduled.iter_mut().filter(|fault| fault.operation == operation) {
            fault.nth = fault.nth.saturating_sub(1);
        }
        let Some(due) = self.scheduled.iter().position(|fault| fault.nth == 0) else { return Ok(()) };
        let ScheduledFault { kind, written, .. } = self.scheduled.swap_remove(due);
        Err(DiskFailure::Error { kind, written })
    }

    /// Begins a read of a file's bytes, which can also fail at random.
    pub fn begin_read(&mut self, name: &str) -> Result<(), DiskFailure> {
        self.begin(DiskOperation::Read, name)?;
        self.fail_at_rate(self.rates.read_error, DiskFault::ReadError, name)
    }

    /// Begins a sync of a file, which can also fail at random.
    pub fn begin_sync(&mut self, name: &str) -> Result<(), DiskFailure> {
        self.begin(DiskOperation::Sync, name)?;
        self.fail_at_rate(self.rates.sync_error, DiskFault::SyncError, name)
    }

    /// Decides whether a write of whole pages within a file goes to a wrong location. Returns the offset of that location.
    pub fn misdirect(&mut self, offset: usize, length: usize, file_length: usize) -> Option<usize> {
        let is_aligned = length > 0 && offset.is_multiple_of(PAGE_BYTES) && length.is_multiple_of(PAGE_BYTES);
        if !is_aligned || offset + length > file_length || !self.happens(self.rates.misdirected_write) {
            return None;
        }
        Some(self.below(file_length / PAGE_BYTES) * PAGE_BYTES).filter(|target| *target != offset)
    }

    fn check_power(&mut self, name: &str) -> Result<(), DiskFailure> {
        let Some(left) = self.power_off_in else { return Ok(()) };
        self.power_off_in = Some(left.saturating_sub(1));
        match left {
            0 => Err(DiskFailure::PowerOff),
            1 => {
                self.count(DiskFault::InterruptedOperation, name, 1);
                Err(DiskFailure::Interrupted)
            }
            _ => Ok(()),
        }
    }

    fn fail_at_rate(&mut self, per_million: u32, fault: DiskFault, name: &str) -> Result<(), DiskFailure> {
        if self.happens(per_million) {
            self.count(fault, name, 1);
            return Err(DiskFailure::AT_RANDOM);
        }
        Ok(())
    }

    fn happens(&mut self, per_million: u32) -> bool {
        per_million > 0 && self.below(1_000_000) < per_million as usize
    }

    /// A random number below `bound`. It is 0 without a seed.
    pub fn below(&mut self, bound: usize) -> usize {
        self.random.as_mut().map_or(0, |random| random.below(bound as u64) as usize)
    }

    /// True in half of all cases. It is false without a seed.
    pub fn flip_coin(&mut self) -> bool {
        self.is_seeded() && self.below(2) == 0
    }

    pub fn count(&mut self, fault: DiskFault, name: &str, times: u64) {
        if times > 0 {
            *self.counts.entry((fault, name.to_string())).or_default() += times;
        }
    }

    /// How often `fault` has hit each file.
    pub fn counts(&self, fault: DiskFault) -> impl Iterator<Item = (&str, u64)> {
        self.counts
            .iter()
            .filter(move |((kind, _), _)| *kind == fault)
            .map(|((_, name), times)| (name.as_str(), *times))
    }
}
