//! How much log a node writes between two snapshots. Pure.
//!
//! A longer interval saves written bytes. It costs space, because the disk holds two intervals of log, and it slows a start, which
//! applies up to one interval.
//!
//! | the last snapshot | interval | written for each byte of log |
//! |---|---|---|
//! | holds its history | its size | 1 byte |
//! | has history files | twice its size, plus the history that it has added | half a byte; up to 1 if versions don't compress |
//!
//! The added history counts, because a version that is trimmed within an interval is never written.

use crate::limits::SNAPSHOT_OVERDUE_PERCENT;

/// The added history counts up to this multiple of the snapshot's size. So few data never have a long log.
const HISTORY_FACTOR_MAX: u64 = 5;

/// The sizes of the log after the last snapshot above which the next one is due, and overdue.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SnapshotInterval {
    pub due_bytes: u64,
    pub overdue_bytes: u64,
}

impl SnapshotInterval {
    /// `added_history_bytes` is `None` if the snapshot holds its history.
    pub fn after(snapshot_bytes: u64, added_history_bytes: Option<u64>, bytes_min: u64) -> SnapshotInterval {
        // The caller looks once for each new segment, and a segment holds a little less than its size. Without the tolerance,
        // every second look would find nothing to do.
        let bytes_min = bytes_min / 4 * 3;
        let written = snapshot_bytes + added_history_bytes.unwrap_or(0).min(HISTORY_FACTOR_MAX * snapshot_bytes);
        let due_bytes = bytes_min.max(if added_history_bytes.is_some() { written + snapshot_bytes } else { written });
        // The wait for other nodes depends on the bytes that they write.
        let waiting_bytes = bytes_min.max(written).saturating_mul(SNAPSHOT_OVERDUE_PERCENT - 100) / 100;
        SnapshotInterval { due_bytes, overdue_bytes: due_bytes.saturating_add(waiting_bytes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_grows_with_the_data_and_with_a_bounded_part_of_the_added_history() {
        let cases = [
            (0, None, 24, 42),
            (200, None, 200, 350),
            (180, Some(20), 380, 530),
            (10, Some(60), 70, 115),
            (2, Some(60), 24, 42),
        ];
        for (snapshot, history, due_bytes, overdue_bytes) in cases {
            assert_eq!(SnapshotInterval::after(snapshot, history, 32), SnapshotInterval { due_bytes, overdue_bytes });
        }
    }
}
