//! Prepares the segments of the log, and tells consensus when the disk has no space. Runs on the background thread.

use std::io;
use std::time::Duration;

use raftkv_base::limits::WARNING_PAUSE;
use raftkv_base::{Moment, SpaceShortage};
use raftkv_clock::{instant, step_time};
use raftkv_disk::{Pace, is_full};

use super::segment_pace::SegmentPace;
use super::{Background, FULL_RETRY};
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::wal::WalEvent;

/// After the full disk has refused a write, the thread creates no new segment for this time. A quota does not show in
/// the free space, so a new segment could take the space that the write needs.
const SEGMENT_AFTER_FULL: Duration = Duration::from_secs(10);

impl Background {
    pub(super) fn on_write_interrupted(&mut self, now: Moment, error: &io::Error, outbox: &mut impl EventSink) {
        let shortage = self.shortage(error);
        if now >= self.silent_on_space_until {
            log::warn!("the log can't be written before there is room: {}; make room", shortage.what);
            self.silent_on_space_until = now + WARNING_PAUSE;
        }
        self.snapshotter.end_rests(now);
        self.no_segments_until = now + SEGMENT_AFTER_FULL;
        self.write_shortage = Some((shortage, now + FULL_RETRY));
        self.report_shortage(outbox);
    }

    /// Makes the next step of the segment if it is due. A failure does not end the node, because the disk may be full only
    /// for a while and the prepared segments have space. The thread repeats the attempt until it succeeds or the wal
    /// creates the segment itself. Meanwhile, the wal reports the free space to consensus.
    pub(super) fn prepare(&mut self, now: Moment, outbox: &mut impl EventSink) {
        let Some((mut job, _)) = self.segment.take_if(|(_, at)| *at <= now) else { return };
        if now < self.no_segments_until && !job.is_begun() {
            self.segment = Some((job, self.no_segments_until));
            return;
        }
        if !job.is_begun() && self.is_space_reserved() {
            self.segment = Some((job, now + FULL_RETRY));
            return;
        }
        if job.is_begun() && !job.is_hurried() && now < self.segment_pace.rests_until {
            self.segment = Some((job, self.segment_pace.next_check(now)));
            return;
        }
        let log_bytes = self.snapshotter.snapshots.log_bytes_written();
        if !job.is_begun() {
            self.segment_pace = SegmentPace::new(now, log_bytes);
        }
        let begun = instant();
        let prepared = match self.preparation_pace {
            Pace::AtOnce => job.run(&*self.disk).map(Some),
            pace => job.step(&*self.disk, pace),
        };
        match prepared {
            Ok(None) => {
                let mut interval = self.pace.interval(step_time(begun), 1);
                if job.is_hurried() {
                    interval = Duration::ZERO;
                } else if job.may_take_long(&*self.disk) && !self.is_space_reserved() {
                    interval = interval.max(self.segment_pace.rest(now, log_bytes, job.prepared_bytes()));
                }
                self.segment_pace.rests_until = now + interval;
                self.segment = Some((job, self.segment_pace.next_check(now)));
            }
            Ok(Some(segment)) => {
                self.segment_shortage = None;
                self.report_shortage(outbox);
                outbox.to_wal(WalEvent::SegmentPrepared { segment });
            }
            Err(error) => {
                let shortage = self.shortage(&error);
                // The status of the node lists this problem as long as it lasts. So one line in the log is enough.
                if self.segment_shortage.as_ref().is_none_or(|told| told.is_full != shortage.is_full) {
                    let way_out = if shortage.is_full { "make room" } else { "fix that" };
                    let what = &shortage.what;
                    log::warn!(
                        "a log segment can't be prepared, and the existing ones will be full: {what}; {way_out}"
                    );
                }
                self.snapshotter.end_rests(now);
                self.segment_shortage = Some(shortage);
                self.report_shortage(outbox);
                self.segment = Some((job, now + FULL_RETRY));
                outbox.to_wal(WalEvent::NoSpace);
            }
        }
    }

    /// Only a full disk needs the path, so that the operator knows where to free space. Other errors explain
    /// themselves.
    fn shortage(&self, error: &io::Error) -> SpaceShortage {
        let is_full = is_full(error);
        let what = match self.data_dir.path().filter(|_| is_full) {
            Some(path) => format!("data directory {}: {error}", path.display()),
            None => error.to_string(),
        };
        SpaceShortage { is_full, what }
    }

    /// Lets a long history give way before the disk is full. After a failure, the last sample stays valid.
    /// Returns the new sample.
    pub(super) fn report_free_space(&self, outbox: &mut impl EventSink) -> Option<u64> {
        let bytes = self.disk.free_bytes().ok()?;
        outbox.to_consensus(ConsensusEvent::DiskFree(bytes));
        Some(bytes)
    }

    pub(super) fn report_shortage(&mut self, outbox: &mut impl EventSink) {
        let write = self.write_shortage.as_ref().map(|(shortage, _)| shortage);
        let shortage = write.or(self.segment_shortage.as_ref()).cloned();
        if shortage != self.shortage {
            self.shortage.clone_from(&shortage);
            outbox.to_consensus(ConsensusEvent::SpaceShortage(shortage));
        }
    }
}
