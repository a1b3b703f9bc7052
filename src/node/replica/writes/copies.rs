//! Limits the bytes of values that the unapplied routines in the log may copy.
//!
//! An `APPEND` of one byte writes a new version of its whole value. So a log that stays within the limit on uncommitted
//! bytes could still fill the memory before the next trim of the history. Beyond the limit of this file, writes wait in
//! their order.

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{ROUTINE_STORED_BYTES_MAX, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_base::{LogIndex, Term};

use crate::writes::budget::growth::Reserved;
use crate::writes::proposal::Proposal;

#[derive(Debug, Default)]
pub struct UnappliedCopies {
    /// The term of the reserved entries. A new term drops the reservations, because another leader may have replaced
    /// these entries, and then nothing would release them.
    term: Term,
    /// The total stays within [`UNAPPLIED_COPIES_BYTES_MAX`].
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
            bytes <= bytes_max || mutant(Guard::CopiesBounded)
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

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        self.reserved.check_invariants("copied values");
        let bytes = self.reserved.bytes;
        assert!(bytes <= UNAPPLIED_COPIES_BYTES_MAX, "the unapplied entries may copy {bytes} bytes, above the limit");
        turn.check_term("the reservation for copied values", self.term);
        if turn.cluster.leads_in(self.term) {
            self.reserved.check_in_log(turn, "copied values");
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &crate::context::TurnContext) {
        if self.term == turn.cluster.term() {
            self.reserved.check_idle(turn, "copied values");
        }
    }
}
