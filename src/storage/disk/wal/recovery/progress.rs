//! The progress of a start, for the operator: how much of the log and of the newest snapshot is read.

use std::ops::RangeInclusive;

use raftkv_base::LogIndex;

use crate::wal::sector::SectorLocation;
use crate::wal::walk::WalkedBatch;

/// The progress of the reading at a start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadSoFar {
    /// The number of the current segment, counted from 1, and the number of all segments.
    pub segment: u64,
    pub segments: u64,
    /// The last entry read so far.
    pub index: LogIndex,
    /// The log is read, and the state is being loaded from a snapshot.
    pub is_loading: bool,
    /// The bytes of the log and of the newest snapshot. Segments that were only prepared count, too.
    pub bytes_done: u64,
    pub bytes_total: u64,
}

impl ReadSoFar {
    /// How much of the whole start is done.
    pub fn percent(&self) -> u64 {
        100 * self.bytes_done.min(self.bytes_total) / self.bytes_total.max(1)
    }
}

pub(crate) struct Progress<'a> {
    report: &'a mut dyn FnMut(ReadSoFar),
    so_far: ReadSoFar,
    /// The first segment of the log.
    first: u64,
    segment_bytes: u64,
    /// Gets each batch of the log, in order.
    batches: Option<&'a mut dyn FnMut(&WalkedBatch)>,
}

impl<'a> Progress<'a> {
    pub fn new(report: &'a mut dyn FnMut(ReadSoFar), segment_bytes: u64) -> Progress<'a> {
        Progress { report, so_far: ReadSoFar::default(), first: 0, segment_bytes, batches: None }
    }

    /// For a caller that wants to see the batches themselves.
    pub fn for_batches(report: &'a mut dyn FnMut(ReadSoFar), batches: &'a mut dyn FnMut(&WalkedBatch)) -> Progress<'a> {
        Progress { batches: Some(batches), ..Progress::new(report, 0) }
    }

    /// The log in these segments is read next, and then a snapshot of this size.
    pub fn begin(&mut self, segments: RangeInclusive<u64>, snapshot_bytes: u64) {
        let (first, last) = segments.into_inner();
        let segments = (last + 1).saturating_sub(first);
        let bytes_total = segments * self.segment_bytes + snapshot_bytes;
        self.so_far = ReadSoFar { segments, bytes_total, ..ReadSoFar::default() };
        self.first = first;
    }

    /// The log is read up to `at`, which is after the entry at `index`.
    pub fn on_log(&mut self, at: SectorLocation, index: LogIndex) {
        let before = at.segment.saturating_sub(self.first);
        (self.so_far.segment, self.so_far.index) = (before + 1, index);
        // An older segment may have another size.
        self.so_far.bytes_done = before * self.segment_bytes + at.offset.min(self.segment_bytes);
        (self.report)(self.so_far);
    }

    pub fn on_batch(&mut self, batch: &WalkedBatch) {
        if let Some(batches) = &mut self.batches {
            batches(batch);
        }
    }

    /// The state is loaded from this part of a snapshot.
    pub fn on_snapshot(&mut self, (done, total): (u64, u64)) {
        self.so_far.is_loading = true;
        self.so_far.bytes_done = self.so_far.bytes_total.saturating_sub(total.saturating_sub(done));
        (self.report)(self.so_far);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_and_the_snapshot_are_one_whole() {
        let mut percents = Vec::new();
        let mut report = |so_far: ReadSoFar| percents.push((so_far.segment, so_far.is_loading, so_far.percent()));
        let mut progress = Progress::new(&mut report, 1000);
        progress.begin(5..=6, 2000);
        progress.on_log(SectorLocation { segment: 5, offset: 0 }, LogIndex(7));
        progress.on_log(SectorLocation { segment: 6, offset: 500 }, LogIndex(9));
        progress.on_snapshot((0, 2000));
        progress.on_snapshot((1000, 2000));
        progress.on_snapshot((2000, 2000));
        assert_eq!(percents, [(1, false, 0), (2, false, 37), (2, true, 50), (2, true, 75), (2, true, 100)]);
    }
}
