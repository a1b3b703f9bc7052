//! The file of the next segment, before it has its name: a spare that is being checked, or a new file that is being zeroed. It
//! belongs to the thread that prepares the segment. Its name ends with `.new`, so a start removes it.

use std::io;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};

use super::Pace;
use crate::disk::{Disk, DiskFile};
use crate::wal::reuse::{CheckStep, PreviousUse, Spare, SpareCheck};
use crate::wal::segment::{SEGMENT_HEADER_BYTES, Segment, WAL_DIR, encode_header, segment_name, zero_pieces};

/// A write of the wal may wait for one piece of zeros. Beside pieces of 256 KiB, the p99 of a single writer is twice as long.
/// Smaller pieces would take more of a rented volume's operations.
const PACED_PIECE_BYTES: usize = 64 * 1024;
const UNSYNCED_BYTES_MAX: u64 = 1024 * 1024;

pub(super) struct SegmentDraft {
    name: String,
    sequence: u64,
    bytes: u64,
    stage: DraftStage,
}

enum DraftStage {
    Absent,
    /// The new file is written up to `offset`.
    Zeroing {
        file: Arc<dyn DiskFile>,
        offset: u64,
    },
    Spare(Spare),
    Checking(Box<SpareCheck>),
    Durable(Option<PreviousUse>),
}

impl SegmentDraft {
    /// A new file. The wal and the background thread use different endings.
    pub fn zeroed(ending: &str, sequence: u64, bytes: u64) -> SegmentDraft {
        SegmentDraft { name: format!("{WAL_DIR}/{sequence:016x}{ending}"), sequence, bytes, stage: DraftStage::Absent }
    }

    pub fn from_spare(spare: Spare, sequence: u64, bytes: u64) -> SegmentDraft {
        SegmentDraft { name: spare.name.clone(), sequence, bytes, stage: DraftStage::Spare(spare) }
    }

    /// Whether the file is a spare that has not passed its check yet.
    pub fn is_unchecked(&self) -> bool {
        matches!(self.stage, DraftStage::Spare(_) | DraftStage::Checking(_))
    }

    /// The bytes that are zeroed or checked.
    pub fn prepared_bytes(&self) -> u64 {
        match &self.stage {
            DraftStage::Absent | DraftStage::Spare(_) => 0,
            DraftStage::Zeroing { offset, .. } => *offset,
            DraftStage::Checking(check) => check.checked_bytes(),
            DraftStage::Durable(_) => self.bytes,
        }
    }

    pub fn is_durable(&self) -> bool {
        matches!(self.stage, DraftStage::Durable(_))
    }

    /// Leaves the rest to the file system where possible. The zeros would take half of a disk that is too slow already.
    pub fn hurry(&mut self) -> io::Result<()> {
        match &mut self.stage {
            DraftStage::Zeroing { file, offset } if *offset < self.bytes && file.reserve(*offset, self.bytes)? => {
                *offset = self.bytes;
            }
            DraftStage::Checking(check) => check.hurry()?,
            _ => {}
        }
        Ok(())
    }

    /// Writes or checks the next piece.
    ///
    /// The zeros go around the page cache. In the cache, they would displace data that is read, and each later batch would have
    /// to drop some of their pages. With rests, the zeros are synced after each [`UNSYNCED_BYTES_MAX`], even in a hurry. The syncs
    /// bound how long one fsync of the wal can wait for zeros.
    pub fn step(&mut self, disk: &dyn Disk, pace: Pace) -> io::Result<()> {
        match &mut self.stage {
            DraftStage::Absent => {
                let file = disk.create(&self.name)?;
                self.stage = DraftStage::Zeroing { file: Arc::clone(&file), offset: SEGMENT_HEADER_BYTES };
                file.write_at(0, &encode_header(self.sequence, self.bytes, None))?;
            }
            DraftStage::Zeroing { file, offset } => match zero_pieces(*offset, self.bytes).next() {
                Some((at, piece)) => {
                    let piece = match pace {
                        Pace::WithRests => &piece[..piece.len().min(PACED_PIECE_BYTES)],
                        Pace::AtOnce => piece,
                    };
                    file.write_blocks(at, piece)?;
                    *offset += piece.len() as u64;
                    if pace == Pace::WithRests && at / UNSYNCED_BYTES_MAX != *offset / UNSYNCED_BYTES_MAX {
                        file.sync_data()?;
                    }
                }
                None => {
                    file.sync_data()?;
                    self.stage = DraftStage::Durable(None);
                }
            },
            DraftStage::Spare(spare) => {
                self.stage = DraftStage::Checking(Box::new(SpareCheck::begin(disk, spare, self.bytes)?));
            }
            DraftStage::Checking(check) => {
                if let CheckStep::Done(file, previous_use) = check.step()? {
                    file.write_blocks(0, &encode_header(self.sequence, self.bytes, Some(previous_use)))?;
                    file.sync_data()?;
                    self.stage = DraftStage::Durable(Some(previous_use));
                }
            }
            DraftStage::Durable(_) => {}
        }
        Ok(())
    }

    /// Gives the durable file its final name, durably. The segment has the file under that name, so that errors show it.
    pub fn publish(&self, disk: &dyn Disk) -> io::Result<Segment> {
        let DraftStage::Durable(previous_use) = self.stage else { panic!("{} is not durable yet", self.name) };
        let published = segment_name(self.sequence);
        disk.rename(&self.name, &published)?;
        if !mutant(Guard::NameSynced) {
            disk.sync_dir(WAL_DIR)?;
        }
        Ok(Segment { previous_use, ..Segment::new(disk.open(&published)?, self.sequence, self.bytes) })
    }

    /// Removes the file after an error, because others need its space. If that fails too, the next start removes it.
    pub fn discard(&self, disk: &dyn Disk, error: &io::Error) {
        if self.is_unchecked() {
            log::warn!("a dropped segment is removed instead of reused: {error}");
        }
        if !matches!(self.stage, DraftStage::Absent) {
            let _ = disk.remove(&self.name);
        }
    }
}
