//! The simulator's knowledge of a node's files: where damage matters, and which faults have hit which kind of file.
//! [`MemoryDisk`] injects the faults.

use raftkv_disk::{DiskFault, DiskRates, MemoryDisk};

use crate::prelude::*;

const SECTOR_BYTES: usize = 512;
pub const TERM_FILE: &str = "term";
/// Most of a new segment is empty, so a random byte often holds no data.
const DRAWS_MAX: usize = 20;

/// A bit of a file.
#[derive(Clone, Debug)]
pub struct Location {
    pub name: String,
    pub byte: usize,
    pub bit: u8,
}

/// The data at a location.
pub enum Content {
    Term,
    /// The entries of a batch. The other parts of a segment have none.
    Log(Vec<(LogIndex, Term)>),
    /// A batch whose header has earlier damage.
    UnknownBatch,
    Snapshot,
    History {
        until: Revision,
    },
}

impl Location {
    /// A random location in a selected file that was written and is durable.
    pub fn draw(disk: &MemoryDisk, is_selected: fn(&str) -> bool, random: &mut Random) -> Option<Location> {
        let mut names = disk.files();
        names.retain(|name| is_selected(name) && disk.file_bytes(name) > 0);
        (0..DRAWS_MAX).find_map(|_| Location::draw_in(disk, &random.try_pick(&names)?, random))
    }

    /// A random location in each snapshot, the newest last.
    pub fn draw_in_snapshots(disk: &MemoryDisk, random: &mut Random) -> Vec<Location> {
        let snapshots = disk.files().into_iter().filter(|name| name.ends_with(".snap"));
        snapshots.filter_map(|name| (0..DRAWS_MAX).find_map(|_| Location::draw_in(disk, &name, random))).collect()
    }

    fn draw_in(disk: &MemoryDisk, name: &str, random: &mut Random) -> Option<Location> {
        let byte = random.index(disk.file_bytes(name));
        disk.holds_durably(name, byte).then(|| Location { name: name.to_string(), byte, bit: random.below(8) as u8 })
    }

    pub fn sector(&self) -> u64 {
        (self.byte / SECTOR_BYTES) as u64
    }

    pub fn content(&self, disk: &MemoryDisk) -> Content {
        if self.name == TERM_FILE {
            Content::Term
        } else if is_log(&self.name) {
            let segment = disk.contents(&self.name).expect("the location is in a file");
            batch_at(&segment, self.byte / SECTOR_BYTES).map_or(Content::UnknownBatch, Content::Log)
        } else if let Some(revisions) = self.name.strip_suffix(".history") {
            let until = revisions.rsplit_once('-').and_then(|(_, until)| u64::from_str_radix(until, 16).ok());
            Content::History { until: Revision(until.expect("the name of a history file ends with a revision")) }
        } else {
            Content::Snapshot
        }
    }
}

/// The entries of the batch that has a part in `sector`. This reads the format without the production code, which it must judge.
///
/// ```text
/// each sector:         | payload (492) | number in its batch u16 | ... | mark u8, not 0 |
/// the first payload:   | length u32 | records u32 | first index u64 | term u64 | ...
/// ```
fn batch_at(segment: &[u8], sector: usize) -> Option<Vec<(LogIndex, Term)>> {
    let number = |sector: usize, offset: usize, length: usize| {
        let bytes = &segment[sector * SECTOR_BYTES + offset..][..length];
        bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    };
    if number(sector, SECTOR_BYTES - 1, 1) == 0 {
        return Some(Vec::new());
    }
    let head = sector.checked_sub(number(sector, 492, 2) as usize)?;
    let (records, first, term) = (number(head, 4, 4), number(head, 8, 8), Term(number(head, 16, 8)));
    let indexes = first..first.checked_add(records)?;
    (records < segment.len() as u64).then(|| indexes.map(|index| (LogIndex(index), term)).collect())
}

/// A copy of the disk, as the next process would find it. The copy injects no further faults.
pub fn reliable_copy(disk: &MemoryDisk) -> MemoryDisk {
    let copy = disk.fork();
    copy.kill();
    copy.set_rates(DiskRates::default());
    copy.set_capacity(u64::MAX);
    copy
}

/// Whether a snapshot is being written or received.
pub fn has_unfinished_snapshot(disk: &MemoryDisk) -> bool {
    disk.files().iter().any(|name| is_snapshot_being_written(name) || is_snapshot_being_received(name))
}

/// The faults so far, for the tally.
pub fn fault_counts(disk: &MemoryDisk) -> impl IntoIterator<Item = (Fault, u64)> {
    [
        (Fault::CacheOutlived, disk.faults(DiskFault::InheritedCache)),
        (Fault::Vanished, disk.faults(DiskFault::LostSector)),
        (Fault::Torn, disk.faults(DiskFault::TornWrite)),
        (Fault::NameLost, disk.faults(DiskFault::LostNameChange)),
        (Fault::CutShort, disk.faults(DiskFault::InterruptedOperation)),
        (Fault::SnapshotCut, disk.faults_in(DiskFault::InterruptedOperation, is_snapshot_being_written)),
        (Fault::SnapshotRefused, disk.faults_in(DiskFault::RefusedGrowth, is_snapshot_being_written)),
        (Fault::ReceiptCut, disk.faults_in(DiskFault::InterruptedOperation, is_snapshot_being_received)),
        (Fault::ReceiptRefused, disk.faults_in(DiskFault::RefusedGrowth, is_snapshot_being_received)),
        (Fault::SyncFailed, disk.faults(DiskFault::SyncError)),
        (Fault::Full, disk.faults(DiskFault::RefusedGrowth) + disk.faults(DiskFault::ReportedLimit)),
        (Fault::FullForSmall, disk.faults_in(DiskFault::RefusedGrowth, |name| !name.starts_with("wal/"))),
        (Fault::FullForOverwrite, disk.faults(DiskFault::RefusedOverwrite)),
        (Fault::BitFlipped, disk.faults(DiskFault::FlippedBit)),
        (Fault::SectorBroken, disk.faults(DiskFault::BrokenSector)),
        (Fault::WentAstray, disk.faults(DiskFault::MisdirectedWrite)),
        (Fault::ReadFailed, disk.faults(DiskFault::ReadError)),
    ]
}

pub fn holds_acknowledged_data(name: &str) -> bool {
    is_log(name) || name.ends_with(".snap") || is_history(name)
}

/// Whether the wal writes this file.
pub fn is_log(name: &str) -> bool {
    name == TERM_FILE || name.ends_with(".seg")
}

pub fn is_history(name: &str) -> bool {
    name.ends_with(".history")
}

fn is_snapshot_being_written(name: &str) -> bool {
    name.ends_with(".snap.new") || name.ends_with(".history.new")
}

fn is_snapshot_being_received(name: &str) -> bool {
    name.ends_with(".received.new")
}
