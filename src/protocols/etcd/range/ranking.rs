//! Sorts the key-value pairs for etcd's method Range by version, revision or value. Keeps only as many pairs as the
//! limit allows. Runs on an event loop of the HTTP port.
//!
//! Sorting all pairs at once could block the loop for long. The read runs in short *slices*, between which the loop
//! serves other calls. A heap spreads the sorting over these slices.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use raftkv_api::{Order, RecordParts};

use crate::answer::{LeasedRecord, Pairs};
use crate::messages::etcdserverpb::range_request::SortTarget;

pub(super) struct Ranking {
    rule: SortRule,
    limit: usize,
    /// The pair that sorts last is on top. When the heap is full, a pair that sorts earlier replaces the top pair.
    heap: BinaryHeap<Ranked>,
    /// The memory of the records in the heap.
    record_bytes: usize,
}

#[derive(Clone, Copy)]
struct SortRule {
    target: SortTarget,
    order: Order,
}

/// An entry of the heap. It carries the rule, because `BinaryHeap` takes no comparison function.
struct Ranked {
    pair: LeasedRecord,
    rule: SortRule,
}

impl SortRule {
    /// Pairs that are equal in the sort target stay in the order of their keys.
    fn compare(self, one: RecordParts<'_>, other: RecordParts<'_>) -> Ordering {
        let ascending = match self.target {
            SortTarget::Key => one.key.cmp(other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::Create => one.create_revision.cmp(&other.create_revision),
            SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => one.value.cmp(other.value),
        };
        let ordering = if self.order == Order::Ascending { ascending } else { ascending.reverse() };
        ordering.then_with(|| one.key.cmp(other.key))
    }
}

impl Ord for Ranked {
    fn cmp(&self, other: &Ranked) -> Ordering {
        self.rule.compare(self.pair.record.parts(), other.pair.record.parts())
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Ranked) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Ranked) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}

impl Ranking {
    pub fn new(target: SortTarget, order: Order, limit: usize) -> Ranking {
        Ranking { rule: SortRule { target, order }, limit, heap: BinaryHeap::new(), record_bytes: 0 }
    }

    /// Whether the ranking would keep a pair with these `parts`. Below the limit, the ranking keeps every pair. At the
    /// limit, the new pair must sort before the heap's last pair.
    pub fn admits(&self, parts: RecordParts<'_>) -> bool {
        self.heap.len() < self.limit
            || self.heap.peek().is_some_and(|last| self.rule.compare(parts, last.pair.record.parts()).is_lt())
    }

    /// Adds a pair that [`Ranking::admits`] has accepted.
    pub fn push(&mut self, pair: LeasedRecord) {
        if self.heap.len() == self.limit {
            self.pop();
        }
        self.record_bytes += pair.record_bytes();
        self.heap.push(Ranked { pair, rule: self.rule });
    }

    fn pop(&mut self) -> Option<LeasedRecord> {
        let pair = self.heap.pop()?.pair;
        self.record_bytes -= pair.record_bytes();
        Some(pair)
    }

    /// Moves up to `count` pairs to the front of `pairs`, the last pair first. Returns whether the ranking is now
    /// empty.
    pub fn move_some(&mut self, count: usize, pairs: &mut Pairs) -> bool {
        for pair in std::iter::from_fn(|| self.pop()).take(count) {
            pairs.push_front(pair);
        }
        if self.heap.len() <= self.heap.capacity() / 4 {
            self.heap.shrink_to_fit();
        }
        self.heap.is_empty()
    }

    pub fn record_bytes(&self) -> usize {
        self.record_bytes
    }

    /// Gives up the order, so that dropping a pair needs no comparisons.
    pub fn into_unsorted(self) -> impl Iterator<Item = LeasedRecord> {
        self.heap.into_iter().map(|ranked| ranked.pair)
    }

    pub fn held_bytes(&self) -> usize {
        self.heap.len() * size_of::<Ranked>()
    }
}
