//! The errors with which the background thread ends its node. Each names its task and keeps its source. Pure.

use std::{fmt, io};

use crate::end::End;

/// The work without which a node can't go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    NoteBackup,
    RecordCluster,
    RecordConflict,
    WriteSnapshot,
    ReadSnapshot,
    CheckSnapshot,
    LoadSnapshot,
    RemoveOldSnapshot,
    RemoveDamagedSnapshot,
    RemoveWrongSnapshot,
    RemoveOldLog,
    RemoveReplacedLog,
    Scrub,
    RepairLog,
    RemoveSuspectFile,
}

impl Task {
    pub(super) fn failed(self, source: impl Into<io::Error>) -> TaskFailure {
        TaskFailure { task: self, source: source.into() }
    }
}

#[derive(Debug)]
pub struct TaskFailure {
    pub task: Task,
    /// Damaged data have the kind `InvalidData`. A state that does not fit has the kind `OutOfMemory`.
    pub source: io::Error,
}

impl fmt::Display for TaskFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.task {
            Task::NoteBackup => "the time of a backup can't be noted",
            Task::RecordCluster => "the cluster's id can't be recorded",
            Task::RecordConflict => "the directory can't record that two histories exist",
            Task::WriteSnapshot => "a snapshot can't be written",
            Task::ReadSnapshot => "a snapshot can't be read",
            Task::CheckSnapshot => "a snapshot can't be checked",
            Task::LoadSnapshot => "another node's snapshot can't be loaded",
            Task::RemoveOldSnapshot => "an old snapshot can't be removed",
            Task::RemoveDamagedSnapshot => "a damaged snapshot can't be removed",
            Task::RemoveWrongSnapshot => "a snapshot of a wrong state can't be removed",
            Task::RemoveOldLog => "the old part of the log can't be removed",
            Task::RemoveReplacedLog => "the log before a snapshot can't be removed",
            Task::Scrub => "the disk can't be scrubbed",
            Task::RepairLog => "a damaged log can't be repaired",
            Task::RemoveSuspectFile => "the mark of damage can't be removed",
        };
        write!(f, "{what}: {}", self.source)
    }
}

/// Only a start can tell that damage is beyond repair. After [`End::Damaged`], no supervisor would restart the node, and its operator
/// would discard a directory whose reads may have failed only for a moment.
impl From<TaskFailure> for End {
    fn from(failure: TaskFailure) -> End {
        End::Io(failure.to_string())
    }
}
