//! The conditions of a node that its probes and its connections follow. Only consensus writes them.

use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeCondition {
    /// Writes get `no_space`.
    Full,
    /// The node's state differs from the majority's.
    Diverged,
    /// The node has had no leader for some seconds.
    Isolated,
    /// The cluster has removed the node.
    Removed,
}

/// One flag for each [`NodeCondition`].
#[derive(Debug, Default)]
pub struct NodeConditions([AtomicBool; 4]);

impl NodeConditions {
    #[inline]
    pub fn has(&self, condition: NodeCondition) -> bool {
        self.0[condition as usize].load(Ordering::Relaxed)
    }

    pub fn publish(&self, condition: NodeCondition, holds: bool) {
        if self.has(condition) != holds {
            self.0[condition as usize].store(holds, Ordering::Relaxed);
        }
    }
}
