//! Each `no_space` has its reason: a full or failing disk, little memory, or a store near its limit. Only a disk refuses a delete.
//!
//! The reasons come from the simulated world, and not from the nodes' reports.

use raftkv_workers::host::memory::data_share;

use super::{Verdict, ensure, excuse};
use crate::plan::{Plan, SECOND};
use crate::world::Time;

/// A leader may act on a reason for this long after its end: the longest pause of a process, and the age of a member's report.
const REASON_LIFETIME: Time = 10 * SECOND;
/// The leader reserves space for its unapplied writes. With more entries than this, the checker can't tell how much.
const UNAPPLIED_ENTRIES_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    Delete,
    OtherWrite,
}

/// The last time at which each reason holds. `None`: it has never held.
#[derive(Default)]
pub struct Refusals {
    /// The smallest limit that the store can have. `None`: no run reaches it.
    limit_bytes_min: Option<u64>,
    disk_full: Option<Time>,
    memory_short: Option<Time>,
    store_near_limit: Option<Time>,
}

impl Refusals {
    pub fn new(plan: &Plan) -> Refusals {
        let limit_bytes_min = plan.memory_bytes_min.map(data_share).into_iter().chain(plan.quota_bytes()).min();
        Refusals { limit_bytes_min, ..Refusals::default() }
    }

    pub fn on_disk_full(&mut self, until: Time) {
        self.disk_full = self.disk_full.max(Some(until));
    }

    pub fn on_memory_short(&mut self, until: Time) {
        self.memory_short = self.memory_short.max(Some(until));
    }

    /// A write clearly fits if the store is less than half full.
    pub fn on_leader_turn(&mut self, now: Time, used_bytes: u64, unapplied_entries: u64) {
        if self
            .limit_bytes_min
            .is_some_and(|limit| 2 * used_bytes >= limit || unapplied_entries > UNAPPLIED_ENTRIES_MAX)
        {
            self.store_near_limit = Some(now);
        }
    }

    pub fn has_full_disk(&self, asked_at: Time) -> bool {
        held_since(self.disk_full, asked_at)
    }

    pub fn has_short_memory(&self, now: Time) -> bool {
        held_since(self.memory_short, now)
    }

    pub fn on_no_space(&self, refused: Refused, asked_at: Time) -> Verdict {
        if self.has_full_disk(asked_at) {
            return excuse("no write gets no_space while it clearly fits");
        }
        ensure("no limit on the data refuses a delete", refused != Refused::Delete, || {
            format!("a delete from {asked_at} ns has got no_space; a disk was full until {:?}", self.disk_full)
        })?;
        let has_reason = held_since(self.memory_short.max(self.store_near_limit), asked_at);
        ensure("no write gets no_space while it clearly fits", has_reason, || {
            let Refusals { disk_full, memory_short, store_near_limit, .. } = self;
            format!(
                "a write from {asked_at} ns has got no_space; the last reasons: {disk_full:?} for a disk, {memory_short:?} for the memory, {store_near_limit:?} for the store"
            )
        })
    }
}

fn held_since(last: Option<Time>, asked_at: Time) -> bool {
    last.is_some_and(|last| last + REASON_LIFETIME >= asked_at)
}
