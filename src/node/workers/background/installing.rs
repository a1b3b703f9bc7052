//! Gets the state from another node: writes the parts of a snapshot to the disk, checks the whole, and loads the state
//! after the wal has installed it. Runs on the background thread, in steps.
//!
//! The old state is freed before the new one is loaded. So a node never holds both. If the memory is tight, the load also waits
//! until the allocator has returned the freed pages. The load keeps only the newest history that fits.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::OperationProgress;
use raftkv_base::limits::FREED_NODES_MAX;
use raftkv_base::{Moment, lowered, mebibytes};
use raftkv_clock::{instant, step_time};
use raftkv_disk::{Incoming, IncomingStep, Loading, LoadingStep, OpenError, Pace, Snapshot, Snapshots};
use raftkv_kv::Frozen;
use raftkv_raft::{DiskEvent, SnapshotPart};
use raftkv_replica::RETURN_DELAY;

use crate::background::failure::{Task, TaskFailure};
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;
use crate::host::load_budget::ProcessBudget;

/// The time between two lines about the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// The time between two looks at the memory, while a load waits for it.
const MEMORY_RETRY: Duration = Duration::from_millis(50);
/// A snapshot of short keys and values takes up to this multiple of its size in memory.
const LOADED_SIZE_FACTOR: u64 = 2;

/// The part of `percent` that is done.
fn share((done, total): (u64, u64), percent: u64) -> u64 {
    percent * u64::from(OperationProgress::percent(done, total)) / 100
}

/// The snapshot was checked before its install, so only a lack of memory is an error of the configuration.
fn failure_of_load(error: OpenError) -> TaskFailure {
    match error {
        OpenError::Configuration(why) => Task::LoadSnapshot.failed(io::Error::new(io::ErrorKind::OutOfMemory, why)),
        // The advice in the damage is meant for a start.
        OpenError::Damaged(damage) => {
            Task::LoadSnapshot.failed(io::Error::new(io::ErrorKind::InvalidData, damage.location_and_cause()))
        }
        OpenError::Io(error) => Task::LoadSnapshot.failed(error),
    }
}

#[derive(Default)]
pub struct SnapshotInstaller {
    /// With the number of the transfer.
    incoming: Option<(u64, Incoming)>,
    /// Intact snapshots that the wal may install. Consensus decides about each.
    checked: Vec<(u64, Incoming)>,
    /// States that a snapshot has replaced.
    old: VecDeque<Frozen>,
    loading: Option<Loading>,
    /// `None`: a load has no limit.
    budget: Option<Arc<ProcessBudget>>,
    /// Until then, the memory of an old state may still be resident.
    returned_at: Moment,
    /// A snapshot was refused for its damaged history, so that consensus asks another node. The next one need not have an intact
    /// history, because the node must get the current data.
    accepts_damaged_history: bool,
    due_at: Option<Moment>,
    /// The last report, in percent of the whole install.
    percent: u64,
    /// The time of the last line in the log.
    said: Moment,
}

impl SnapshotInstaller {
    pub fn within(budget: Option<Arc<ProcessBudget>>) -> SnapshotInstaller {
        SnapshotInstaller { budget, ..SnapshotInstaller::default() }
    }

    /// Whether the rest of the load may make the memory tight.
    pub fn is_memory_tight(&self) -> bool {
        let Some((loading, budget)) = self.loading.as_ref().zip(self.budget.as_ref()) else { return false };
        let (loaded_bytes, file_bytes) = loading.progress();
        budget.is_tight_with(LOADED_SIZE_FACTOR * (file_bytes - loaded_bytes))
    }

    /// Tells consensus and the log how much of the install is done. To receive the data and to check it are two thirds of the
    /// bytes, and to load it is the last third.
    fn report(&mut self, now: Moment, outbox: &mut impl EventSink) {
        let percent = match (&self.loading, &self.incoming) {
            (Some(loading), _) => 67 + share(loading.progress(), 33),
            (None, Some((_, incoming))) => share(incoming.progress(), 67),
            (None, None) => return,
        };
        if percent != self.percent {
            self.percent = percent;
            outbox.to_consensus(ConsensusEvent::StateProgress { percent });
        }
        if now >= self.said + REPORT_INTERVAL {
            self.said = now;
            log::info!("getting the data from another node: {percent} %");
        }
    }

    pub fn due_at(&self) -> Option<Moment> {
        self.due_at
    }

    pub fn store(
        &mut self,
        now: Moment,
        transfer: u64,
        part: &SnapshotPart,
        snapshots: &Snapshots,
        outbox: &mut impl EventSink,
    ) -> Result<(), TaskFailure> {
        match self.try_store(transfer, part, snapshots) {
            Ok(()) => {}
            Err(error) => {
                // Consensus asks for the part again. An error of the log's own writes ends the process.
                log::warn!("a part of another node's snapshot can't be written: {error}");
                return Ok(());
            }
        }
        let Some((transfer, incoming)) = &self.incoming else { return Ok(()) };
        let (transfer, stored, is_complete) = (*transfer, incoming.received(), incoming.is_complete());
        if stored == part.data.len() as u64 {
            self.said = now; // the first part
        }
        self.report(now, outbox);
        if is_complete {
            self.due_at = Some(now);
        }
        outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::PartStored { transfer, stored, is_complete }));
        Ok(())
    }

    fn try_store(&mut self, transfer: u64, part: &SnapshotPart, snapshots: &Snapshots) -> io::Result<()> {
        if self.incoming.as_ref().is_none_or(|(latest, _)| *latest != transfer) {
            self.incoming = None; // this removes its file
            self.incoming = Some((transfer, snapshots.receive(part)?));
        }
        self.incoming.as_mut().map_or(Ok(()), |(_, incoming)| incoming.put(part))
    }

    /// Removes the files of a transfer that is of no use.
    pub fn forget(&mut self, transfer: u64) {
        drop(self.incoming.take_if(|(latest, _)| *latest == transfer));
        for (_, refused) in self.checked.extract_if(.., |(of, _)| *of == transfer) {
            refused.discard();
        }
    }

    /// A snapshot replaces this state.
    pub fn free(&mut self, now: Moment, old: Frozen) {
        self.old.push_back(old);
        self.due_at = Some(now);
    }

    /// The wal has installed a snapshot.
    pub fn on_installed(
        &mut self,
        now: Moment,
        installed: Snapshot,
        snapshots: &mut Snapshots,
    ) -> Result<(), TaskFailure> {
        let (last, bytes) = (installed.last(), installed.bytes());
        log::info!("the state is that of another node's snapshot after entry {}: {}", last.index, mebibytes(bytes));
        self.checked.retain(|(_, checked)| checked.last() != last);
        self.accepts_damaged_history = false;
        let replaced = snapshots.replace(installed);
        replaced.map_err(|error| Task::RemoveReplacedLog.failed(error))?;
        let loading = snapshots.load().map_err(failure_of_load)?;
        self.loading = Some(loading.within(self.budget.clone().map(|budget| budget as _)));
        self.due_at = Some(now);
        Ok(())
    }

    /// Does the next part of the work, and plans the one after it.
    pub fn step(&mut self, now: Moment, pace: Pace, outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        let begun = instant();
        self.report(now, outbox);
        if !self.old.is_empty() {
            self.returned_at = now + RETURN_DELAY;
        } else if now < self.returned_at && self.is_memory_tight() {
            self.due_at = Some(now + MEMORY_RETRY);
            return Ok(());
        }
        self.due_at = self.advance(outbox)?.then(|| now + pace.interval(step_time(begun), 1));
        Ok(())
    }

    /// Checks the next chunk of a complete snapshot.
    fn check(&mut self, incoming: &mut Incoming) -> io::Result<IncomingStep> {
        let step = incoming.step()?;
        if let Some(damage) = incoming.history_damage().filter(|_| !self.accepts_damaged_history) {
            self.accepts_damaged_history = true;
            return Ok(IncomingStep::Unusable(damage.location_and_cause()));
        }
        Ok(step)
    }

    /// Returns whether there is more to do.
    fn advance(&mut self, outbox: &mut impl EventSink) -> Result<bool, TaskFailure> {
        if let Some(old) = self.old.front_mut() {
            if old.free_some(lowered!(FREED_NODES_MAX)) {
                self.old.pop_front();
            }
        } else if let Some(loading) = self.loading.take() {
            match loading.step().map_err(failure_of_load)? {
                LoadingStep::More(more) => self.loading = Some(*more),
                LoadingStep::Done(state, history) => {
                    history.warnings(&state.store).iter().for_each(|warning| log::warn!("{warning}"));
                    outbox.to_consensus(ConsensusEvent::StateLoaded(state));
                }
            }
        } else if let Some((transfer, mut incoming)) = self.incoming.take_if(|(_, incoming)| incoming.is_complete()) {
            let checked = self.check(&mut incoming);
            let members = match checked.map_err(|error| Task::CheckSnapshot.failed(error))? {
                IncomingStep::More => {
                    self.incoming = Some((transfer, incoming));
                    return Ok(true);
                }
                IncomingStep::Ready(about) => Some(about.members),
                IncomingStep::Unusable(why) => {
                    log::warn!("a snapshot of another node is unusable: {why}");
                    None
                }
            };
            let last = incoming.last();
            if members.is_some() {
                incoming.keep();
                self.checked.push((transfer, incoming));
            }
            outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::SnapshotChecked { transfer, last, members }));
            return Ok(false);
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::LEAN_STORAGE_LEVEL;
    use raftkv_base::{HardState, LogIndex, PersistSeq, Term};
    use raftkv_disk::{MemoryDisk, OpenedLog, SnapshotAbout, SnapshotStep, Wal, WalSettings};
    use raftkv_kv::Store;
    use raftkv_raft::{EntryId, Persist, SnapshotRead};
    use raftkv_replica::testing::{members, node, noop};

    use super::*;
    use crate::event_sink::DiscardingSink;

    fn open(disk: &MemoryDisk) -> OpenedLog {
        Wal::open(disk.attach(), WalSettings::default(), None).unwrap()
    }

    /// A whole snapshot of a state without records.
    fn part() -> SnapshotPart {
        let mut opened = open(&MemoryDisk::new());
        let hard_state = Some(HardState { term: Term(1), vote: None });
        let persist = Persist { seq: PersistSeq(1), hard_state, entries: vec![noop(1, 1)], ..Persist::default() };
        opened.wal.persist(&[persist]).unwrap();
        let records = Store::new().freeze();
        let last = EntryId { index: LogIndex(1), term: Term(1) };
        let about = SnapshotAbout::new(&records, last, LEAN_STORAGE_LEVEL, 0, (LogIndex(1), members().into()));
        let mut job = opened.snapshots.begin(about, records);
        let snapshot = loop {
            match job.step().unwrap() {
                SnapshotStep::More => {}
                SnapshotStep::Done(snapshot) => break snapshot,
                step => panic!("{step:?}"),
            }
        };
        opened.snapshots.add(snapshot).unwrap();
        let wanted = SnapshotRead {
            to: node(2),
            at_least: LogIndex(1),
            confirmed: LogIndex::ZERO,
            last: EntryId::default(),
            offset: 0,
        };
        opened.snapshots.read(&wanted).unwrap().expect("there is a snapshot")
    }

    #[test]
    fn only_the_first_snapshot_with_a_damaged_history_is_refused() {
        let opened = open(&MemoryDisk::new());
        let mut part = part();
        part.data = [&part.data[..], &[0; 4096]].concat().into();
        part.bytes_total += 4096;
        let mut installer = SnapshotInstaller::default();
        for (transfer, accepted) in [(1, 0), (2, 1)] {
            installer.store(Moment::ZERO, transfer, &part, &opened.snapshots, &mut DiscardingSink).unwrap();
            while let Some(due) = installer.due_at() {
                installer.step(due, Pace::AtOnce, &mut DiscardingSink).unwrap();
            }
            assert_eq!(installer.checked.len(), accepted);
        }
    }

    #[test]
    fn a_received_snapshot_stays_until_consensus_refuses_it() {
        let disk = MemoryDisk::new();
        let (opened, part) = (open(&disk), part());
        let mut installer = SnapshotInstaller::default();
        installer.store(Moment::ZERO, 1, &part, &opened.snapshots, &mut DiscardingSink).unwrap();
        while let Some(due) = installer.due_at() {
            installer.step(due, Pace::AtOnce, &mut DiscardingSink).unwrap();
        }
        let received = || disk.files().iter().filter(|name| name.starts_with("snapshot/")).count();
        installer.forget(2);
        assert_eq!(received(), 1);
        installer.forget(1);
        assert_eq!(received(), 0);
    }
}
