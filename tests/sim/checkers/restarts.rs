//! A restarted node shows no state from before the entries that it had applied and stored.
//!
//! Serializable reads, watches and stale images use a node's state without a leader's confirmation. During the replay of the log, that
//! state has old values and old rights.

use crate::prelude::*;

const PROPERTY: &str = "a restarted node shows no older state";

#[derive(Default)]
pub struct Restarts {
    /// For each directory, the last entry that a process on it has applied and stored.
    reached: BTreeMap<InstanceId, LogIndex>,
}

impl Restarts {
    pub fn on_applied(&mut self, directory: InstanceId, stored: LogIndex) {
        let reached = self.reached.entry(directory).or_default();
        *reached = stored.max(*reached);
    }

    /// Damage, or a wrong state in memory, may make a node go back to an older snapshot.
    pub fn on_fault(&mut self, directory: InstanceId) -> Verdict {
        self.reached.remove(&directory);
        excuse(PROPERTY)
    }

    /// The node on `directory` gives clients its state after the entry `shown`.
    pub fn on_shown(&self, directory: InstanceId, shown: LogIndex) -> Verdict {
        let reached = self.reached.get(&directory).copied().unwrap_or_default();
        ensure(PROPERTY, shown >= reached, || {
            format!(
                "directory {directory} had reached entry {reached}, and its node shows the state after entry {shown}"
            )
        })
    }
}
