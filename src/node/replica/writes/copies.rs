//! Limits the values that the routines in the log can make before they are applied.
//!
//! An `APPEND` of one byte writes a new version of its whole value. So the limit on uncommitted bytes would let a short log
//! fill the memory before the next trim of the history. Beyond this limit, writes wait in their order.

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{ROUTINE_STORED_BYTES_MAX, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_base::{LogIndex, Term};

use crate::writes::budget::growth::Reserved;
use crate::writes::proposal::Proposal;

#[derive(Debug, Default)]
pub struct UnappliedCopies {
    /// Another leader may have replaced the entries of an earlier term, and then nothing would release their share.
    term: Term,
    reserved: Reserved,
}

impl UnappliedCopies {
    /// Forgets the applied entries, and the entries of other terms than `term`.
    pub fn release(&mut self, term: Term, applied: LogIndex) {
        if self.term != term {
            *self = UnappliedCopies { term, reserved: Reserved::default() };
        }
        self.reserved.release(applied);
    }

    /// How many of the first `proposals` stay within the limit.
    pub fn count_fitting(&self, proposals: &[Proposal], history_bytes_max: u64) -> usize {
        let bytes_max = history_bytes_max.clamp(ROUTINE_STORED_BYTES_MAX as u64, UNAPPLIED_COPIES_BYTES_MAX);
        let mut bytes = self.reserved.bytes;
        let fitting = proposals.iter().take_while(|proposal| {
            bytes += proposal.copied_bytes();
            bytes <= bytes_max || !holds(Guard::CopiesBounded)
        });
        fitting.count()
    }

    pub fn reserve(&mut self, index: LogIndex, in_entry: &[Proposal]) {
        self.reserved.add(index, in_entry.iter().map(Proposal::copied_bytes).sum());
    }

    /// Whether [`UnappliedCopies::release`] would free space.
    pub fn has_applied(&self, applied: LogIndex) -> bool {
        self.reserved.has_applied(applied)
    }
}
