//! Limits that the simulator lowers, so that a run with a few thousand requests reaches them.
//!
//! Only a build with the feature `mutants` can lower a limit, and only for the thread that runs the seed. In other builds,
//! [`lowered`] returns its argument.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoweredLimit {
    /// The sessions of a store.
    Sessions,
    /// The keys that one turn of consensus works on, and one slice of a long command.
    AppliedKeys,
    /// The bytes of history that a node keeps, however short its memory is.
    RetainedBytes,
    /// The versions and changes that one slice of a read or a watch of etcd's API visits.
    SliceVisits,
    /// The events in one fragment of an etcd watch.
    FragmentBytes,
    /// The time between two automatic compactions by revisions.
    CompactionIntervalSeconds,
}

#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn lowered(_limit: LoweredLimit, usual: u64) -> u64 {
    usual
}

#[cfg(feature = "mutants")]
pub use switch::{lower, lowered};

#[cfg(feature = "mutants")]
#[allow(clippy::disallowed_methods, reason = "only the simulator can lower a limit")]
mod switch {
    use std::cell::Cell;

    use super::LoweredLimit;

    thread_local! {
        static BOUNDS: [Cell<Option<u64>>; 6] = const { [const { Cell::new(None) }; 6] };
    }

    /// Lowers `limit` on this thread from now on. `None` gives it its usual value again.
    pub fn lower(limit: LoweredLimit, bound: Option<u64>) {
        BOUNDS.with(|bounds| bounds[limit as usize].set(bound));
    }

    pub fn lowered(limit: LoweredLimit, usual: u64) -> u64 {
        BOUNDS.with(|bounds| bounds[limit as usize].get()).map_or(usual, |bound| bound.min(usual))
    }
}
