//! Asserts that the tree of a fair queue leads to each of its items. Only the unit tests and the simulator compile this file.

use super::{FairQueue, FlowNode};

impl<T> FairQueue<T> {
    pub fn check_invariants(&self) {
        let is_filled = |slot: usize| self.items[slot].is_some();
        assert_eq!(self.iter().count(), self.len(), "the filled slots of a fair queue");
        assert_eq!(self.root.check_and_count(&is_filled), self.len(), "the items in the tree of a fair queue");
    }
}

impl FlowNode {
    /// Returns the number of items below this node.
    fn check_and_count(&self, is_filled: &dyn Fn(usize) -> bool) -> usize {
        assert!(self.items.values().all(|item| is_filled(item.slot)), "an item of {self:?} has an empty slot");
        let batch_cost: u64 = self.items.values().take(self.batch.items).map(|item| item.cost).sum();
        assert_eq!(self.batch.cost, batch_cost, "the cost of the next batch of {self:?}");
        assert_eq!(self.batch.items == 0, self.items.is_empty(), "whether {self:?} lacks a next batch");

        let (mut items, mut active_children) = (self.items.len(), 0);
        for (name, child) in &self.children {
            items += child.check_and_count(is_filled);
            if let Some((rank, head)) = child.rank().zip(child.head) {
                assert_eq!(self.active.get(&rank), Some(&(*name, head.cost)), "the rank of the child {name}");
                active_children += 1;
            }
        }
        assert_eq!(self.active.len(), active_children, "the active children of {self:?}");
        assert_eq!(self.head.is_some(), items > 0, "whether {self:?} offers an item");
        items
    }
}
