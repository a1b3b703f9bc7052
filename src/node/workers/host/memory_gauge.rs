//! The source of a node's figures about its memory. A real node measures its process, and the simulator has a model.

use std::fmt::Debug;

use raftkv_base::Moment;
use raftkv_replica::MemoryLimits;

pub trait MemoryGauge: Debug + Send + Sync {
    /// `None`: the memory has no limit.
    fn at_start(&self) -> Option<MemoryLimits>;

    /// The limits in force.
    fn current(&self, now: Moment) -> Option<MemoryLimits>;

    /// `None`: the system does not tell it.
    fn resident_bytes(&self) -> Option<u64>;
}
