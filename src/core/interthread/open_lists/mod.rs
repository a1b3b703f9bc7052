//! The memory of the *open lists*: the reads of etcd's API that hold records between two turns of their event loop.
//!
//! | memory | cause | bound |
//! |---|---|---|
//! | *gathered* | a list has a reference to each record of its reply, and copies of some past versions | a share of the node's memory; further lists wait |
//! | *kept* | these references keep records alive that the store has dropped or moved | consensus ends lists: see [`OpenLists::review`] |
//!
//! A loop does not run a call whose client reads nothing, so that call could not free its records. A list therefore *parks* its
//! records in this table before each wait, and consensus can take them away.
//!
//! Incomplete lists could fill the share, and wait for each other. So one list at a time may grow outside the share.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use raftkv_base::{Moment, lowered};

/// A list may gather this much without waiting. That is enough for Kubernetes' usual page of 500 keys.
pub const SMALL_LIST_BYTES: usize = 8 * 1024;
/// This much of each list does not count against the share. A waiting list has passed [`SMALL_LIST_BYTES`] by a short slice, and
/// a long queue of such lists must not keep the share full by itself.
const EXEMPT_BYTES: usize = SMALL_LIST_BYTES / 2 * 3;
/// The number of waiting lists that count as the front of their queue.
const FRONT_LISTS: usize = 8;
/// All lists together may gather the node's memory divided by this number.
const SHARE_DIVISOR: usize = 32;
/// The same for the one list outside the share. The references to all keys of a full store fit into that part.
const LIST_DIVISOR: usize = 8;
/// No list gathers more. That is enough for the references to about four million keys.
const LIST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A node with less memory has the limits of this size.
const MEMORY_BYTES_MIN: usize = 256 * 1024 * 1024;
/// A node that does not know its memory has the limits of this size.
const ASSUMED_MEMORY_BYTES: usize = 2048 * 1024 * 1024;
/// While other lists wait, a large list ends if its client has read nothing for this time.
pub const LIST_STALLED_MAX: Duration = Duration::from_secs(5);

/// A part of a list that refers to records.
pub trait ListPart: Any + Send {
    /// An upper estimate of the memory that this part keeps alive if the store drops all its records.
    fn kept_bytes_max(&self) -> usize;

    /// Drops up to `count` references, and subtracts their number. If `count` stays above 0, the rest is cheap to drop.
    fn free_some(&mut self, count: &mut usize);
}

/// The store's totals at one time. Two of these values bound the records that the store has dropped between them.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreTotals {
    /// The running total of the records that writes and defragmentations have made.
    pub allocated_bytes: u64,
    /// The present size of the data and the history.
    pub stored_bytes: u64,
}

impl StoreTotals {
    /// Each new record counts, even in a growing store: the history copies small records, and drops the originals.
    fn dropped_bytes_max(self, before: StoreTotals) -> u64 {
        self.allocated_bytes.saturating_sub(before.allocated_bytes)
            + before.stored_bytes.saturating_sub(self.stored_bytes)
    }
}

/// All open lists of a node. The flags spare small reads and idle ticks the lock.
#[derive(Default)]
pub struct OpenLists {
    table: Mutex<ListTable>,
    is_in_use: AtomicBool,
    is_share_full: AtomicBool,
}

#[derive(Default)]
struct ListTable {
    /// The ids ascend with the start of the lists. A list that has been ended has no entry.
    lists: BTreeMap<u64, ListEntry>,
    last_id: u64,
    /// The sum over `lists`.
    gathered_bytes: usize,
    is_share_full: bool,
    outside_share: Option<u64>,
    waiting: BTreeSet<u64>,
    memory_bytes: Option<usize>,
    /// The parts of ended lists.
    unfreed: Vec<Box<dyn ListPart>>,
}

#[derive(Default)]
struct ListEntry {
    parked: Vec<Box<dyn ListPart>>,
    /// Without [`EXEMPT_BYTES`].
    gathered_bytes: usize,
    kept_bytes_max: usize,
    /// The totals at the first review after the list's start.
    totals_at_start: Option<StoreTotals>,
    /// The first review after the list's last step.
    idle_since: Option<Moment>,
}

impl ListTable {
    fn memory_bytes(&self) -> usize {
        self.memory_bytes.unwrap_or(ASSUMED_MEMORY_BYTES).max(MEMORY_BYTES_MIN)
    }

    /// A full share opens again only when half of it is free. Otherwise all waiting lists would advance in small steps, and the
    /// history could drop their revisions before any list is complete.
    fn update_share(&mut self) {
        let share_bytes = lowered!("lists_share_bytes", self.memory_bytes() / SHARE_DIVISOR);
        let full_bytes = if self.is_share_full { share_bytes / 2 } else { share_bytes };
        let outside_bytes = self.outside_share.map_or(0, |id| self.lists[&id].gathered_bytes);
        self.is_share_full = self.gathered_bytes - outside_bytes >= full_bytes;
    }

    /// Returns the parked parts.
    fn remove(&mut self, id: u64) -> Vec<Box<dyn ListPart>> {
        let list = self.lists.remove(&id).unwrap_or_default();
        self.gathered_bytes -= list.gathered_bytes;
        self.outside_share.take_if(|outside| *outside == id);
        self.waiting.remove(&id);
        list.parked
    }

    fn end(&mut self, id: u64) {
        let parts = self.remove(id);
        self.unfreed.extend(parts);
    }
}

impl OpenLists {
    fn change<T>(&self, change: impl FnOnce(&mut ListTable) -> T) -> T {
        let mut table = self.table.lock();
        let result = change(&mut table);
        table.update_share();
        self.is_in_use.store(!table.lists.is_empty() || !table.unfreed.is_empty(), Relaxed);
        self.is_share_full.store(table.is_share_full, Relaxed);
        result
    }

    pub fn set_memory_limit(&self, bytes: u64) {
        self.change(|table| table.memory_bytes = Some(bytes.try_into().unwrap_or(usize::MAX)));
    }

    /// The most that one list may gather.
    pub fn list_bytes_max(&self) -> usize {
        LIST_BYTES_MAX.min(self.table.lock().memory_bytes() / LIST_DIVISOR)
    }

    /// Whether a list is open, or an ended list still has records.
    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Relaxed)
    }

    #[inline]
    pub fn is_share_full(&self) -> bool {
        self.is_share_full.load(Relaxed)
    }

    pub fn open(self: &Arc<Self>) -> OpenList {
        self.change(|table| {
            debug_assert!(
                table.waiting.first().is_none_or(|id| table.lists.contains_key(id)),
                "an ended list blocks the queue"
            );
            table.last_id += 1;
            table.lists.insert(table.last_id, ListEntry::default());
            OpenList { lists: Arc::clone(self), id: table.last_id, parked_count: 0 }
        })
    }

    /// Ends the oldest lists, until the others keep at most `allowed_bytes`. Also ends the stalled lists for which others wait.
    /// Returns an upper estimate of the memory that the lists kept before this call.
    ///
    /// Lists share their records. So a list and all younger lists together keep no more than the store has dropped since the start
    /// of that list. They also keep no more than the sum of their sizes.
    pub fn review(&self, now: Moment, totals: StoreTotals, allowed_bytes: u64) -> u64 {
        self.change(|table| {
            let has_waiting = !table.waiting.is_empty();
            let mut ended = Vec::new();
            let mut kept_by_all = 0;
            let mut kept_by_rest = 0;
            let mut youngest_first =
                Vec::from_iter(table.lists.iter_mut().rev().map(|(id, list)| {
                    (totals.dropped_bytes_max(*list.totals_at_start.get_or_insert(totals)), id, list)
                }));
            youngest_first.sort_by_key(|(dropped_bytes, ..)| *dropped_bytes);
            for (dropped_bytes, id, list) in youngest_first {
                let with_list = |kept: u64| kept.saturating_add(list.kept_bytes_max as u64).min(dropped_bytes);
                let is_stalled = now.since(*list.idle_since.get_or_insert(now)) >= LIST_STALLED_MAX;
                let blocks_others = has_waiting
                    && is_stalled
                    && (list.gathered_bytes > 0 || table.waiting.contains(id) || table.outside_share == Some(*id));
                kept_by_all = with_list(kept_by_all);
                if blocks_others || with_list(kept_by_rest) > allowed_bytes {
                    ended.push(*id);
                } else {
                    kept_by_rest = with_list(kept_by_rest);
                }
            }
            ended.into_iter().for_each(|id| table.end(id));
            kept_by_all
        })
    }

    pub fn end_all(&self) {
        self.change(|table| {
            while let Some(&id) = table.lists.keys().next() {
                table.end(id);
            }
        });
    }

    /// Drops up to `count` references of ended lists, outside the lock. Returns whether all are dropped.
    pub fn free_ended(&self, mut count: usize) -> bool {
        while let Some(mut part) = self.change(|table| table.unfreed.pop()) {
            part.free_some(&mut count);
            if count == 0 {
                self.change(|table| table.unfreed.push(part));
                return false;
            }
        }
        true
    }
}

impl fmt::Debug for OpenLists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenLists").field("is_in_use", &self.is_in_use).finish_non_exhaustive()
    }
}

/// One list's entry in [`OpenLists`]. Dropping it frees the parked parts.
pub struct OpenList {
    lists: Arc<OpenLists>,
    id: u64,
    parked_count: usize,
}

impl OpenList {
    /// `gathered_bytes` covers the whole list.
    pub fn park(&mut self, part: Box<dyn ListPart>, gathered_bytes: usize) {
        self.parked_count += 1;
        let gathered_bytes = gathered_bytes.saturating_sub(lowered!("SMALL_LIST_BYTES", EXEMPT_BYTES));
        self.lists.change(|table| {
            let Some(list) = table.lists.get_mut(&self.id) else { return table.unfreed.push(part) };
            list.parked.push(part);
            list.kept_bytes_max = list.parked.iter().map(|part| part.kept_bytes_max()).fold(0, usize::saturating_add);
            list.idle_since = None;
            table.gathered_bytes = table.gathered_bytes - list.gathered_bytes + gathered_bytes;
            list.gathered_bytes = gathered_bytes;
        });
    }

    /// Takes back the part that was parked last. Returns `None` if consensus has ended the list.
    pub fn take<T: ListPart>(&mut self) -> Option<T> {
        self.parked_count -= 1;
        let part: Box<dyn Any> = self.lists.table.lock().lists.get_mut(&self.id)?.parked.pop()?;
        Some(*part.downcast().expect("a list takes its parts back in reverse order"))
    }

    /// The list has dropped all its records, and starts again. It keeps its place among the waiting lists.
    pub fn restart(&self) {
        if let Some(list) = self.lists.table.lock().lists.get_mut(&self.id) {
            list.totals_at_start = None;
        }
    }

    pub fn has_parked_parts(&self) -> bool {
        self.parked_count > 0
    }

    /// Whether the list may gather more. Otherwise it counts as waiting, and must ask again.
    pub fn try_grow(&self) -> bool {
        self.lists.change(|table| {
            if !table.lists.contains_key(&self.id) {
                return false;
            }
            let has_room = !table.is_share_full;
            if !has_room && table.waiting.first().is_none_or(|oldest| self.id <= *oldest) {
                table.outside_share.get_or_insert(self.id);
            }
            let may_grow = has_room || table.outside_share == Some(self.id);
            if may_grow {
                table.waiting.remove(&self.id);
            } else {
                table.waiting.insert(self.id);
            }
            may_grow
        })
    }

    /// Whether only a few older lists wait.
    pub fn is_near_front(&self) -> bool {
        self.lists.table.lock().waiting.iter().nth(FRONT_LISTS).is_none_or(|behind| self.id < *behind)
    }
}

impl Drop for OpenList {
    fn drop(&mut self) {
        // Freeing the parts can take long, so it happens outside the lock.
        drop(self.lists.change(|table| table.remove(self.id)));
    }
}

#[cfg(test)]
mod tests;
