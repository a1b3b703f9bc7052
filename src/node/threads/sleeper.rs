//! The sleeping flag of a thread. Senders wake the thread only while the flag is set, so that a send to a thread that
//! is awake needs no system call.
//!
//! This file contains nothing else, because `tests/library/sleeping_flag.rs` compiles it alone and tries every
//! interleaving.
//!
//! ```text
//! receiving thread                         a sender
//!   1. flag = true                           a. push
//!   2. fence                                 b. fence
//!   3. check the channel                     c. if the flag is true, set it to false and wake the thread
//!   4. sleep, unless 3 has found an event
//!   5. flag = false
//! ```
//!
//! Both fences are sequentially consistent. So step 3 sees the push of step a, or step c sees the flag of step 1, or
//! both (Dekker's algorithm). If the wake comes between steps 3 and 4, step 4 ends at once, because a wake stays
//! pending until the thread sleeps.

use super::atomic::{AtomicBool, Ordering, fence};
#[cfg(feature = "mutants")]
use super::guard::{Guard, mutant};

#[derive(Debug, Default)]
pub struct Sleeper(AtomicBool);

impl Sleeper {
    /// Steps 1 to 3. `is_empty` checks the channel. Returns whether the thread may sleep.
    pub fn may_sleep(&self, is_empty: impl FnOnce() -> bool) -> bool {
        #[cfg(feature = "mutants")]
        if mutant(Guard::FlagBeforeLook) {
            return self.mutant_check_before_flag(is_empty);
        }
        // A store would be enough, since the swap of a sender directly follows the value that it has read. But loom
        // does not know this rule. It would let an old swap, which has read an earlier value, overwrite the flag. A
        // swap costs nothing in addition to the fence.
        self.0.swap(true, Ordering::AcqRel);
        fence(Ordering::SeqCst);
        is_empty()
    }

    /// A planted bug: step 3 comes before step 1.
    #[cfg(feature = "mutants")]
    fn mutant_check_before_flag(&self, is_empty: impl FnOnce() -> bool) -> bool {
        let is_empty = is_empty();
        self.0.swap(true, Ordering::AcqRel);
        is_empty
    }

    /// Step 5.
    pub fn awake(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    /// Steps b and c, after a push. Returns whether this sender must wake the thread. Of several senders, only one gets
    /// `true`.
    #[must_use]
    pub fn must_wake(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::Relaxed) && self.0.swap(false, Ordering::AcqRel)
    }
}
