//! A node ends by itself, or fails to start, only for a fault of its own disk or memory.
//!
//! | the error | its fault |
//! |---|---|
//! | the disk reports a failure | a sync or a read has failed in this very step |
//! | data are invalid | a read has failed in this step, or damage has hit the data of this task |
//! | the disk is full | only at a start, because a running node waits for space |
//! | the memory is used up | this node's memory is short |
//! | a start finds damage beyond repair | more damage than the formats are made to survive |
//! | any other, such as a missing file | none |

use std::io::{self, ErrorKind};

use raftkv_disk::{OpenError, WalError};
use raftkv_workers::background::failure::{Task, TaskFailure};

use super::disk_record::{DiskRecord, FaultCounts};
use crate::prelude::*;

const END: &str = "a node ends only for a fault of its own";
const START: &str = "a start fails only for a fault of its disk";

/// The faults of a node at the end of a step: a batch of the wal, a task of the background thread, or a start.
#[derive(Debug)]
pub struct Causes<'a> {
    pub id: NodeId,
    pub in_step: FaultCounts,
    pub disk: &'a DiskRecord,
    pub is_memory_short: bool,
}

impl Causes<'_> {
    /// After a failed sync, a later one succeeds without writing the data. So a wal must never go on.
    pub fn check_wal_success(&self) -> Verdict {
        ensure("a failed sync of the log ends the node", self.in_step.log_syncs == 0, || {
            format!("the wal of node {} goes on after {:?}", self.id, self.in_step)
        })
    }

    pub fn check_wal_error(&self, error: &WalError) -> Verdict {
        let has_fault = matches!(error, WalError::Failed(source) if self.explains(source));
        ensure(END, has_fault, || format!("the wal ends its node: {error}; {self:?}"))
    }

    pub fn check_task_failure(&self, failure: &TaskFailure) -> Verdict {
        let has_met_fault = match (failure.task, failure.source.kind()) {
            (Task::LoadSnapshot, ErrorKind::OutOfMemory) => self.is_memory_short,
            (Task::LoadSnapshot, ErrorKind::InvalidData) => self.disk.has_damaged_snapshot(),
            // A batch can lose a further entry while its repair waits for a peer or for space.
            (Task::RepairLog | Task::RemoveSuspectFile | Task::Scrub, ErrorKind::InvalidData) => {
                self.disk.has_batch_hit_twice()
            }
            _ => false,
        };
        // The scrub exists to find broken sectors, so only a read that fails at random excuses it.
        let is_mere_finding =
            failure.task == Task::Scrub && self.in_step.syncs == 0 && !self.disk.had_random_read_errors();
        ensure(END, has_met_fault || (self.explains(&failure.source) && !is_mere_finding), || {
            format!("the background thread ends its node: {failure}; {self:?}")
        })
    }

    pub fn check_out_of_memory(&self, why: &str) -> Verdict {
        ensure(END, self.is_memory_short, || format!("node {} has enough memory, and ends: {why}", self.id))
    }

    pub fn check_failed_start(&self, error: &OpenError, is_disk_limited: bool) -> Verdict {
        let has_fault = match error {
            OpenError::Damaged(damage) => self.disk.may_be_beyond_repair(&damage.file),
            OpenError::Io(error) if error.kind() == ErrorKind::StorageFull => is_disk_limited,
            OpenError::Io(error) => self.explains(error),
            OpenError::Configuration(_) => false,
        };
        ensure(START, has_fault, || format!("a start fails: {error}; {self:?}"))
    }

    pub fn check_start_without_members(&self) -> Verdict {
        ensure(START, self.disk.has_damaged_snapshot(), || {
            format!("a start finds neither a state nor members; {self:?}")
        })
    }

    fn explains(&self, error: &io::Error) -> bool {
        match error.kind() {
            ErrorKind::Other => self.in_step.syncs + self.in_step.reads > 0,
            ErrorKind::InvalidData => self.in_step.reads > 0,
            _ => false,
        }
    }
}
