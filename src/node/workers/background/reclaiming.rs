//! Does the file work by which a node frees its own disk. Runs on the background thread. The replica decides about each step.

use std::io;

use raftkv_base::Revision;
use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_disk::HISTORY_FILE_BYTES;
use raftkv_disk::limits::SEGMENTS_READY;
use raftkv_replica::jobs::{DiskUsage, ReclaimEvent, ReclaimTask};

use super::Background;
use crate::background::failure::TaskFailure;
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::wal::WalEvent;

impl Background {
    pub(super) fn reclaim(&mut self, task: ReclaimTask, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        match task {
            ReclaimTask::Measure { oldest, history_bytes } => {
                let usage = self.measure(oldest).map_err(|error| error.to_string());
                if let Ok(usage) = &usage {
                    self.judge_space_for_history(usage, history_bytes);
                }
                outbox.to_consensus(ConsensusEvent::Reclaim(ReclaimEvent::Measured(usage.map(Box::new))));
            }
            ReclaimTask::Reserve { free_bytes } => self.snapshotter.reserve(free_bytes),
            ReclaimTask::RemoveSegment => {
                // After an error, the next measurement still shows the segment.
                if let Ok(Some(sequence)) = self.snapshotter.snapshots.last_prepared_segment() {
                    outbox.to_wal(WalEvent::RemovePrepared { sequence });
                }
            }
            ReclaimTask::RemoveHistory => self.snapshotter.remove_history()?,
        }
        Ok(())
    }

    /// Whether a new segment would take the space that is reserved for a snapshot.
    pub(super) fn is_space_reserved(&self) -> bool {
        self.snapshotter.reserved_bytes().is_some_and(|bytes| self.disk.free_bytes().is_ok_and(|free| free < bytes))
    }

    fn measure(&self, oldest: Revision) -> io::Result<DiskUsage> {
        let snapshots = &self.snapshotter.snapshots;
        let segment_bytes = snapshots.segment_bytes()?;
        let (replaced_segments, later_segments) = snapshots.full_segments();
        let (older_snapshots_bytes, newest_bytes) = snapshots.file_bytes();
        Ok(DiskUsage {
            free_bytes: self.disk.free_bytes()?.saturating_add(snapshots.received_bytes()),
            newest: snapshots.newest().map(|newest| newest.index),
            newest_bytes,
            older_bytes: older_snapshots_bytes + replaced_segments * segment_bytes,
            later_log_bytes: later_segments * segment_bytes,
            history_bytes: snapshots.history_bytes(),
            trimmed_history_bytes: snapshots.trimmed_history_bytes(oldest),
            has_prepared_segment: snapshots.last_prepared_segment()?.is_some(),
            segment_bytes,
            low_water_bytes: DISK_LOW_WATER_BYTES,
            last_durable: snapshots.last_durable(),
            is_changing: self.snapshotter.writing_since().is_some() || !snapshots.obsolete.is_empty(),
            is_freed_only_on_request: !self.snapshotter.is_automatic(),
        })
    }

    /// The history must leave space for the log. Otherwise its files would fill the disk that the node has just freed.
    fn judge_space_for_history(&mut self, usage: &DiskUsage, history_bytes: u64) {
        let free_bytes_min = DISK_LOW_WATER_BYTES + SEGMENTS_READY as u64 * usage.segment_bytes + HISTORY_FILE_BYTES;
        let unwritten_bytes = history_bytes.saturating_sub(usage.history_bytes - usage.trimmed_history_bytes);
        let fits = history_bytes == 0 || unwritten_bytes + free_bytes_min <= usage.free_bytes;
        self.snapshotter.on_space_for_history(free_bytes_min, fits);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::{InstanceId, Moment};
    use raftkv_disk::{DataDir, MemoryDisk, Pace, Wal, WalSettings, Wanted};
    use raftkv_interthread::events::ToNet;
    use raftkv_replica::testing::node;

    use super::*;
    use crate::background::BackgroundEvent;
    use crate::background::scrubbing::Scrubber;
    use crate::background::snapshotting::Snapshotter;

    const MIB: u64 = 1024 * 1024;

    #[derive(Default)]
    struct Counts {
        snapshots_due: usize,
        segments_prepared: usize,
    }

    impl EventSink for Counts {
        fn to_consensus(&mut self, event: ConsensusEvent) {
            self.snapshots_due += usize::from(matches!(event, ConsensusEvent::SnapshotDue));
        }
        fn to_wal(&mut self, event: WalEvent) {
            self.segments_prepared += usize::from(matches!(event, WalEvent::SegmentPrepared { .. }));
        }
        fn to_background(&mut self, _: BackgroundEvent) {}
        fn to_net(&mut self, _: &mut Vec<ToNet>) {}
    }

    /// A background thread on a disk of 50 MiB.
    struct Rig {
        background: Background,
        wal: Wal,
        now: Moment,
        counts: Counts,
    }

    impl Rig {
        fn start() -> Rig {
            let memory = MemoryDisk::new();
            memory.set_capacity(50 * MIB);
            let wanted = Wanted { node: node(1), cluster_name: "test".to_string() };
            let data_dir = DataDir::on(memory.attach(), &wanted, InstanceId(1)).unwrap();
            let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
            let opened = Wal::open(data_dir.disk(), settings, None).unwrap();
            let scrubber = Scrubber::new(None, Moment::ZERO);
            let snapshotter = Snapshotter::new(opened.snapshots, None, Pace::AtOnce);
            let background =
                Background::new(data_dir, opened.reader, opened.repairer, scrubber, snapshotter, Pace::AtOnce);
            Rig { background, wal: opened.wal, now: Moment::ZERO, counts: Counts::default() }
        }

        /// The thread takes the event, and a minute passes.
        fn handle(&mut self, event: BackgroundEvent) {
            self.background.on_event(self.now, event, &mut self.counts).unwrap();
            self.now = self.now + Duration::from_secs(60);
            self.background.on_time(self.now, &mut self.counts).unwrap();
        }

        fn measure(&mut self, history_bytes: u64) {
            self.handle(BackgroundEvent::Reclaim(ReclaimTask::Measure { oldest: Revision::ZERO, history_bytes }));
        }
    }

    #[test]
    fn no_segment_takes_the_reserved_space() {
        let mut rig = Rig::start();
        rig.handle(BackgroundEvent::Reclaim(ReclaimTask::Reserve { free_bytes: 60 * MIB }));
        let job = rig.wal.wants_segment().expect("none is ready");
        rig.handle(BackgroundEvent::PrepareSegment(job));
        assert_eq!(rig.counts.segments_prepared, 0);
        rig.handle(BackgroundEvent::Reclaim(ReclaimTask::Reserve { free_bytes: 0 }));
        assert_eq!(rig.counts.segments_prepared, 1);
    }

    #[test]
    fn an_unsaved_history_causes_a_snapshot_only_while_it_leaves_space_for_the_log() {
        let mut rig = Rig::start();
        rig.handle(BackgroundEvent::Reclaim(ReclaimTask::RemoveHistory));
        for (history_mib, snapshots_due) in [(30, 0), (30, 0), (20, 1), (30, 1), (30, 1)] {
            rig.measure(history_mib * MIB);
            assert_eq!(rig.counts.snapshots_due, snapshots_due);
        }
    }
}
