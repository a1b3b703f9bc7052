//! The history of a snapshot in progress, until its files are written. It runs on the background thread.
//!
//! The cluster goes on trimming meanwhile. A start applies these trims from the log, so the trimmed versions need no file.
//! Under a flood of small writes, trims replace the whole history within seconds. The snapshot then waits for them, because writing
//! the history would take about as long, and would slow the clients.

use parking_lot::Mutex;
use raftkv_base::{EntryId, Revision};
use raftkv_kv::FrozenHistory;

use crate::wal::map::LogMap;

/// A snapshot waits while the trims are fast enough to drop its whole history within this many pauses. A pause takes about 10 ms.
const PAUSES_MAX: u64 = 2000;
/// It stops waiting after this many pauses without a trim.
const IDLE_PAUSES_MAX: u64 = 20;

pub(in crate::snapshot) struct PendingHistory {
    history: FrozenHistory,
    /// The oldest revision at the time of the freeze.
    first_oldest: Revision,
    /// At most two applied entries that are not durable here yet, each with the revision up to which its state is trimmed.
    next_trims: Vec<(EntryId, Revision)>,
    pauses: u64,
    idle_pauses: u64,
}

impl PendingHistory {
    pub fn new(history: FrozenHistory) -> PendingHistory {
        PendingHistory { first_oldest: history.oldest(), history, next_trims: Vec::new(), pauses: 0, idle_pauses: 0 }
    }

    pub fn on_trimmed(&mut self, map: &Mutex<LogMap>, applied: EntryId, trimmed: Revision) {
        // The oldest trim stays. Otherwise a lagging disk would never reach one.
        self.next_trims.truncate(1);
        self.next_trims.push((applied, trimmed));
        self.take_durable_trim(map);
    }

    fn take_durable_trim(&mut self, map: &Mutex<LogMap>) {
        for (_, trimmed) in self.next_trims.extract_if(.., |(applied, _)| map.lock().holds(*applied)) {
            self.history.trim(trimmed);
            self.idle_pauses = 0;
        }
    }

    /// Returns whether the snapshot should pause for further trims, and counts that pause.
    pub fn try_pause(&mut self, map: &Mutex<LogMap>) -> bool {
        self.take_durable_trim(map);
        self.pauses += 1;
        self.idle_pauses += 1;
        let trimmed = self.history.oldest().0 - self.first_oldest.0;
        let all = self.history.revision().0 - self.first_oldest.0;
        let expected = all.saturating_mul(self.pauses.saturating_sub(IDLE_PAUSES_MAX)) / PAUSES_MAX;
        self.idle_pauses <= IDLE_PAUSES_MAX && (expected..all).contains(&trimmed)
    }

    pub fn finish(mut self, map: &Mutex<LogMap>) -> FrozenHistory {
        self.take_durable_trim(map);
        self.history
    }
}
