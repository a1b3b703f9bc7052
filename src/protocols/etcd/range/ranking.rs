//! Keeps the first pairs of an order other than that of the keys. A heap spreads the sorting over the slices.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use raftkv_api::{Order, RecordParts};

use crate::answer::{LeasedRecord, Pairs};
use crate::messages::etcdserverpb::range_request::SortTarget;

pub(super) struct Ranking {
    rule: SortRule,
    limit: usize,
    /// The last pair of the order is on top.
    heap: BinaryHeap<Ranked>,
}

#[derive(Clone, Copy)]
struct SortRule(SortTarget, Order);

struct Ranked(LeasedRecord, SortRule);

impl SortRule {
    /// Equal pairs stay in the order of their keys.
    fn compare(self, one: RecordParts<'_>, other: RecordParts<'_>) -> Ordering {
        let ascending = match self.0 {
            SortTarget::Key => one.key.cmp(other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::Create => one.create_revision.cmp(&other.create_revision),
            SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => one.value.cmp(other.value),
        };
        let ordering = if self.1 == Order::Ascending { ascending } else { ascending.reverse() };
        ordering.then_with(|| one.key.cmp(other.key))
    }
}

impl Ord for Ranked {
    fn cmp(&self, other: &Ranked) -> Ordering {
        self.1.compare(self.0.record.parts(), other.0.record.parts())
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
        Ranking { rule: SortRule(target, order), limit, heap: BinaryHeap::new() }
    }

    /// Whether a pair with these parts is among the first ones so far.
    pub fn admits(&self, parts: RecordParts<'_>) -> bool {
        self.heap.len() < self.limit
            || self.heap.peek().is_some_and(|last| self.rule.compare(parts, last.0.record.parts()).is_lt())
    }

    pub fn push(&mut self, pair: LeasedRecord) {
        if self.heap.len() == self.limit {
            self.heap.pop();
        }
        self.heap.push(Ranked(pair, self.rule));
    }

    /// Moves at most `count` of the last pairs to the front of `pairs`. Returns whether none is left.
    pub fn move_some(&mut self, count: usize, pairs: &mut Pairs) -> bool {
        std::iter::from_fn(|| self.heap.pop()).take(count).for_each(|Ranked(pair, _)| pairs.push_front(pair));
        self.heap.is_empty()
    }

    pub fn held_bytes(&self) -> usize {
        self.heap.len() * size_of::<Ranked>()
    }
}
