//! Writes entries that a damaged disk has lost back to their offsets. Runs on the background thread.

use std::io;

use raftkv_base::{Entry, LogIndex, Moment, counted};
use raftkv_disk::Offered;
use raftkv_raft::DiskEvent;

use super::{Background, FULL_RETRY};
use crate::background::failure::{Task, TaskFailure};
use crate::consensus::ConsensusEvent;
use crate::event_sink::EventSink;

impl Background {
    pub(super) fn plan_repair(&mut self, now: Moment) {
        if self.repairer.is_waiting_for_space() {
            self.repairs_at.get_or_insert(now + FULL_RETRY);
        }
    }

    pub(super) fn repair(&mut self, entries: &[Entry], outbox: &mut impl EventSink) -> Result<(), TaskFailure> {
        let (mut done, mut refused) = (Vec::new(), Vec::new());
        for entry in entries {
            let offered = self.repairer.offer(entry);
            match offered.map_err(unrepaired)? {
                // The wal has written this index again after the loss was reported.
                Offered::NotMissing => done.push(entry.index),
                Offered::Other => refused.push(entry.index),
                Offered::Kept => {}
                Offered::Repaired(repaired) => done.extend(repaired),
            }
        }
        report_repaired(done, refused, outbox);
        Ok(())
    }

    /// Consensus may not know yet about new damage. Then this thread keeps the suspect file, and consensus asks again later.
    pub(super) fn maybe_remove_suspect_file(&mut self) -> Result<(), TaskFailure> {
        if !self.repairer.missing().is_empty() {
            return Ok(());
        }
        self.repairer.remove_suspect_file().map_err(|error| Task::RemoveSuspectFile.failed(error))
    }
}

fn unrepaired(error: io::Error) -> TaskFailure {
    Task::RepairLog.failed(error)
}

/// Reports the result of a repair that consensus did not ask for.
pub(super) fn report_unrequested_repair(
    done: io::Result<Vec<LogIndex>>,
    outbox: &mut impl EventSink,
) -> Result<(), TaskFailure> {
    let done = done.map_err(unrepaired)?;
    if !done.is_empty() {
        report_repaired(done, Vec::new(), outbox);
    }
    Ok(())
}

fn report_repaired(done: Vec<LogIndex>, refused: Vec<LogIndex>, outbox: &mut impl EventSink) {
    if !done.is_empty() {
        log::info!("restored on the disk: {}", counted(done.len() as u64, "lost log entry", "lost log entries"));
    }
    outbox.to_consensus(ConsensusEvent::FromDisk(DiskEvent::Repaired { done, refused }));
}
