//! Lets the simulator lower a limit, so that a run with a few thousand requests reaches it.
//!
//! Write `lowered!(SOME_MAX)` where the code enforces a constant, or `lowered!("some_max", value)` for a computed limit. Then add that
//! name to `tests/sim/limits.rs`. Never lower the check of a decoder, because other programs may still send the usual size.
//!
//! Only a build with the feature `mutants` can lower a limit, and only for the thread that runs the seed. In other builds,
//! [`lowered`] returns its argument.

#[doc(hidden)]
#[macro_export]
macro_rules! lowered {
    ($constant:ident) => {
        $crate::lowered_limits::lowered(stringify!($constant), $constant)
    };
    ($name:literal, $usual:expr) => {
        $crate::lowered_limits::lowered($name, $usual)
    };
}

#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn lowered<T>(_name: &str, usual: T) -> T {
    usual
}

#[cfg(feature = "mutants")]
pub use switch::{lower, lowered};

#[cfg(feature = "mutants")]
#[allow(clippy::disallowed_methods, reason = "only the simulator can lower a limit")]
mod switch {
    use std::cell::RefCell;

    thread_local! {
        static BOUNDS: RefCell<Vec<(&'static str, u64)>> = const { RefCell::new(Vec::new()) };
    }

    /// Lowers the named limits on this thread from now on. All others get their usual values again.
    pub fn lower(bounds: Vec<(&'static str, u64)>) {
        BOUNDS.set(bounds);
    }

    pub fn lowered<T: Copy + Ord + TryFrom<u64>>(name: &str, usual: T) -> T {
        bound_of(name).and_then(|bound| T::try_from(bound).ok()).map_or(usual, |bound| bound.min(usual))
    }

    fn bound_of(name: &str) -> Option<u64> {
        BOUNDS.with_borrow(|bounds| bounds.iter().find(|(lowered, _)| *lowered == name).map(|(_, bound)| *bound))
    }
}
