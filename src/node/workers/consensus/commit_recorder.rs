//! Passes the commit index to the background thread, which records it for the next start.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment};
use raftkv_replica::Replica;

use crate::background::BackgroundEvent;
use crate::event_sink::EventSink;

/// The least time between two records of a running node. A kill takes back this much of the node's knowledge.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CommitRecorder {
    recorded: LogIndex,
    due_at: Moment,
}

impl CommitRecorder {
    pub fn on_tick(&mut self, now: Moment, replica: &Replica, outbox: &mut impl EventSink) {
        if now >= self.due_at {
            self.record(now, replica, outbox);
        }
    }

    /// Does nothing unless the commit index has advanced.
    pub fn record(&mut self, now: Moment, replica: &Replica, outbox: &mut impl EventSink) {
        if let Some(record) = replica.commit_record().filter(|record| record.committed.index > self.recorded) {
            self.recorded = record.committed.index;
            self.due_at = now + RECORD_INTERVAL;
            outbox.to_background(BackgroundEvent::RecordCommit(record));
        }
    }
}
