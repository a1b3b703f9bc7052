//! Schedules the scrub of the log and of the snapshots, and reports its findings. Runs on the background thread, and
//! uses no clock.
//!
//! A pass reads all durable data of the log once, and then all snapshots. Its steps are spread over the interval between
//! passes, so a pass costs a node almost nothing. An urgent pass begins at once and takes its steps without pauses, but
//! lets other work run between them. It begins on request, or after the node could not read a part of the log.

use std::io;
use std::time::Duration;

use raftkv_api::ScrubStatus;
use raftkv_base::{Moment, counted, lowered, mebibytes};
use raftkv_disk::{LogReader, Repairer, Scrub, ScrubStep, SnapshotScrub};
use raftkv_raft::DiskEvent;

use super::snapshotting::Snapshotter;
use crate::background::failure::{Task, TaskFailure};
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::limits::{SCRUB_PAUSE_MAX, SCRUB_ROOM_RETRY, SCRUB_STEP_BYTES, SUSPICION_REST_FACTOR};
use crate::wal::WalEvent;

pub struct Scrubber {
    /// The duration of a normal pass. `None`: there are only urgent passes.
    interval: Option<Duration>,
    pass: Option<ScrubPass>,
    status: ScrubStatus,
    /// Damage of the last pass that no other node's copy can repair.
    beyond_repair: Option<String>,
    /// The next pass is urgent.
    is_urgent: bool,
    due_at: Option<Moment>,
    /// Until then, an unreadable part of the log starts no pass.
    paused_until: Moment,
}

struct ScrubPass {
    /// `None` after the end of the log.
    log: Option<Scrub>,
    snapshots: SnapshotScrub,
    /// The part of the log that was read.
    log_bytes: u64,
    beyond_repair: Option<String>,
    begun: Moment,
    is_urgent: bool,
    found: usize,
}

impl ScrubPass {
    /// Reads the next part of the log, or of a snapshot.
    fn step(&mut self, repairer: &mut Repairer, snapshotter: &mut Snapshotter) -> io::Result<ScrubStep> {
        let Some(log) = &mut self.log else {
            let step = self.snapshots.step(&mut snapshotter.snapshots, lowered!(SCRUB_STEP_BYTES))?;
            let (bytes_done, bytes_total) = (self.log_bytes + step.bytes_done, self.log_bytes + step.bytes_total);
            return Ok(ScrubStep { bytes_done, bytes_total, ..step });
        };
        let step = log.step(repairer, lowered!(SCRUB_STEP_BYTES))?;
        if step.is_finished {
            (self.log, self.log_bytes) = (None, step.bytes_total);
            self.beyond_repair.clone_from(&step.beyond_repair);
        }
        let snapshots = self.snapshots.bytes_total();
        Ok(ScrubStep {
            is_finished: step.is_finished && snapshots == 0,
            bytes_total: step.bytes_total + snapshots,
            ..step
        })
    }
}

impl Scrubber {
    /// A normal pass takes `interval`.
    pub fn new(interval: Option<Duration>, now: Moment) -> Scrubber {
        let due_at = interval.map(|interval| now + interval.min(SCRUB_PAUSE_MAX));
        Scrubber {
            interval,
            pass: None,
            status: ScrubStatus::default(),
            beyond_repair: None,
            is_urgent: false,
            due_at,
            paused_until: now,
        }
    }

    /// Adds the number of damaged locations that recovery has found.
    pub fn after(mut self, damaged: usize) -> Scrubber {
        self.status.damaged = damaged as u64;
        self
    }

    pub fn status(&self) -> ScrubStatus {
        self.status
    }

    pub fn due_at(&self) -> Option<Moment> {
        self.due_at
    }

    /// Begins an urgent pass, unless one is running.
    pub fn begin_now(&mut self, now: Moment) {
        if !self.pass.as_ref().is_some_and(|pass| pass.is_urgent) {
            self.pass = None;
            self.is_urgent = true;
            self.due_at = Some(now);
        }
    }

    /// Begins an urgent pass, because the log was readable at the start and a part of it no longer is. The pass finds
    /// out which entries are lost. After a pass there is a pause, so that repeated attempts to read the same part don't
    /// keep the disk busy.
    pub fn on_unreadable(&mut self, now: Moment) {
        if now >= self.paused_until {
            self.begin_now(now);
        }
    }

    /// Ends an urgent pass that began at `begun`.
    fn pause(&mut self, begun: Moment, now: Moment) {
        self.paused_until = now + pause_after(now.since(begun));
    }

    pub fn step(
        &mut self,
        now: Moment,
        reader: &LogReader,
        repairer: &mut Repairer,
        snapshotter: &mut Snapshotter,
        outbox: &mut impl EventSink,
    ) -> Result<(), TaskFailure> {
        let is_urgent = std::mem::take(&mut self.is_urgent);
        let pass = self.pass.get_or_insert_with(|| ScrubPass {
            log: Some(reader.scrub()),
            snapshots: snapshotter.snapshots.scrub(),
            log_bytes: 0,
            beyond_repair: None,
            begun: now,
            is_urgent,
            found: 0,
        });
        let is_of_log = pass.log.is_some();
        let step = pass.step(repairer, snapshotter).map_err(|error| Task::Scrub.failed(error))?;
        if step.slots_are_damaged {
            log::warn!("a slot of the term file is damaged; the node writes it again");
            outbox.to_wal(WalEvent::RewriteSlots);
        }
        if let Some(why) = step.full_disk_error {
            self.postpone(now, &why);
            return Ok(());
        }
        let locations = damaged_locations(&step);
        pass.found += locations;
        self.status.passes += u64::from(step.is_finished);
        self.status.damaged += locations as u64;
        (self.status.bytes_done, self.status.bytes_total) = (step.bytes_done, step.bytes_total);
        if let Some(what) = &step.beyond_repair {
            log::error!(
                "the log is damaged beyond repair, and this node may not start again: {what}; keep it running, and run \
                 raftkv backup"
            );
        }
        if step.is_finished || step.beyond_repair.is_some() {
            self.beyond_repair.clone_from(&pass.beyond_repair);
        }
        for damaged in &step.damaged {
            log::warn!("{damaged}");
        }
        if !is_of_log && !step.damaged.is_empty() {
            // Consensus must know this problem before the end of the pass, because the client then asks for problems.
            snapshotter.replace_damaged(now, outbox)?;
        }
        let beyond_repair = self.beyond_repair.clone();
        outbox.to_consensus(ConsensusEvent::Scrubbed { status: self.status, beyond_repair });
        self.due_at = self.next(now, &step);
        // A damaged snapshot makes no log entry suspect.
        if is_of_log && !step.damaged.is_empty() {
            outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::Damaged { missing: step.missing }));
        }
        Ok(())
    }

    /// The scrub has found damage, but the full disk has no space for the suspect file. The disk is unchanged, and an
    /// urgent pass begins soon. Until the damage is recorded, the damaged part and entries beside it can't be read, and
    /// followers may wait for them.
    fn postpone(&mut self, now: Moment, why: &str) {
        log::warn!("the log is damaged, and its repair waits for space: {why}; make room");
        let urgent = self.pass.take().filter(|pass| pass.is_urgent);
        let took = urgent.map_or(Duration::ZERO, |pass| now.since(pass.begun));
        self.is_urgent = true;
        self.paused_until = now + pause_without_space(took);
        self.due_at = Some(self.paused_until);
    }

    /// Ends the pass after its last step. Returns the time of the next step or pass. The steps of a normal pass are
    /// spread evenly, and so are the starts of the passes.
    fn next(&mut self, now: Moment, step: &ScrubStep) -> Option<Moment> {
        let pass = self.pass.as_ref()?;
        let (begun, is_urgent) = (pass.begun, pass.is_urgent);
        if step.is_finished {
            let found = counted(pass.found as u64, "place", "places");
            log::info!("the log and the snapshots were scrubbed: {}, damage in {found}", mebibytes(step.bytes_total));
            if is_urgent {
                self.pause(begun, now);
            }
            self.pass = None;
            return self.interval.map(|interval| now.max(begun + interval));
        }
        let steps = u32::try_from(step.bytes_total / lowered!(SCRUB_STEP_BYTES) + 1).unwrap_or(u32::MAX);
        let pause = self.interval.filter(|_| !is_urgent).map_or(Duration::ZERO, |interval| interval / steps);
        Some(now + pause.min(SCRUB_PAUSE_MAX))
    }
}

/// The pause after an urgent pass. It has a limit, because the pass may have included a hang of the disk.
fn pause_after(took: Duration) -> Duration {
    (took * SUSPICION_REST_FACTOR).min(SCRUB_PAUSE_MAX)
}

/// The time until the next pass, if the last urgent one took `took`. A disk that stays full is not kept busy by passes.
fn pause_without_space(took: Duration) -> Duration {
    pause_after(took).max(SCRUB_ROOM_RETRY)
}

/// Damage beyond repair counts as one location in each pass that finds it.
fn damaged_locations(step: &ScrubStep) -> usize {
    step.damaged.len() + usize::from(step.beyond_repair.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_beyond_repair_counts_as_a_damaged_location() {
        let damaged = vec!["a batch".to_string(), "another".to_string()];
        let step = ScrubStep { damaged, ..ScrubStep::default() };
        assert_eq!(damaged_locations(&step), 2);
        let beyond_repair = Some("two batches in a row".to_string());
        assert_eq!(damaged_locations(&ScrubStep { beyond_repair, ..step }), 3);
    }

    #[test]
    fn damage_that_recovery_has_found_is_counted() {
        let scrubber = Scrubber::new(None, Moment::ZERO).after(3);
        assert_eq!(scrubber.status().damaged, 3);
    }

    #[test]
    fn an_unreadable_part_does_not_start_pass_after_pass() {
        let ms = |ms| Moment::ZERO + Duration::from_millis(ms);
        let mut scrubber = Scrubber::new(None, ms(0));
        scrubber.on_unreadable(ms(10));
        assert_eq!(scrubber.due_at(), Some(ms(10)));
        scrubber.pause(ms(10), ms(110));
        scrubber.on_unreadable(ms(1009));
        assert_eq!(scrubber.due_at(), Some(ms(10)), "a pass took 100 ms, and 900 are to be left to others");
        scrubber.on_unreadable(ms(1010));
        assert_eq!(scrubber.due_at(), Some(ms(1010)));
    }

    #[test]
    fn damage_without_space_for_its_suspect_file_does_not_start_pass_after_pass() {
        let now = Moment::ZERO + Duration::from_secs(1);
        let mut scrubber = Scrubber::new(None, Moment::ZERO);
        scrubber.on_unreadable(now);
        scrubber.postpone(now, "the disk is full");
        scrubber.on_unreadable(now + Duration::from_millis(10));
        assert_eq!(scrubber.due_at(), Some(now + SCRUB_ROOM_RETRY));
    }

    #[test]
    fn damage_without_space_for_its_suspect_file_is_checked_again_after_a_rest() {
        let seconds = Duration::from_secs;
        assert_eq!(pause_without_space(seconds(0)), SCRUB_ROOM_RETRY);
        assert_eq!(pause_without_space(seconds(2)), seconds(18));
        assert_eq!(pause_without_space(seconds(600)), SCRUB_PAUSE_MAX);
        let mut scrubber = Scrubber::new(Some(seconds(3600)), Moment::ZERO);
        scrubber.postpone(Moment::ZERO, "the disk is full");
        assert!(scrubber.is_urgent, "what is known to be damaged is not looked for at leisure");
    }
}
