//! Records facts about the whole data directory, and tries again while the disk refuses them. Runs on the background thread.

use raftkv_base::{ClusterId, Moment};
use raftkv_disk::{OpenError, is_full, may_lose_names};
use raftkv_raft::{CommitRecord, HistoryConflict};

use super::failure::{Task, TaskFailure};
use super::{Background, FULL_RETRY, PROBLEMS_REPORT_INTERVAL};

impl Background {
    /// While the disk is full, the directory needs no cluster id, because the log has it too.
    pub(super) fn record_cluster(&mut self, now: Moment, cluster: ClusterId) -> Result<(), TaskFailure> {
        match self.data_dir.record_cluster_id(cluster) {
            Ok(()) => {}
            Err(OpenError::Io(error)) if is_full(&error) => self.unrecorded = Some((cluster, now + FULL_RETRY)),
            Err(error) => return Err(Task::RecordCluster.failed(error)),
        }
        Ok(())
    }

    /// The node works without this record, and the next one makes up for it. Other jobs report a full disk.
    pub(super) fn record_commit(&mut self, now: Moment, record: CommitRecord) {
        if let Err(error) = self.data_dir.record_commit(record)
            && !is_full(&error)
            && now >= self.silent_until
        {
            log::warn!("the directory can't record how far the log is committed: {error}");
            self.silent_until = now + PROBLEMS_REPORT_INTERVAL;
        }
    }

    /// A refused write does not end the node, because a start without the conflict file would drop the node's history.
    pub(super) fn record_conflict(&mut self, now: Moment, conflict: HistoryConflict) -> Result<(), TaskFailure> {
        let Err(error) = self.data_dir.record_conflict(conflict) else { return Ok(()) };
        if may_lose_names(&error) {
            return Err(Task::RecordConflict.failed(error));
        }
        if now >= self.silent_until {
            log::error!("the directory can't record that two histories exist, so copy it before a restart: {error}");
            self.silent_until = now + PROBLEMS_REPORT_INTERVAL;
        }
        self.unmarked = Some((conflict, now + FULL_RETRY));
        Ok(())
    }
}
