//! Limits the values that the routines in the log can make before they are applied.
//!
//! An `APPEND` of one byte writes a new version of its whole value. So the limit on uncommitted bytes would let a short log
//! fill the memory before the next trim of the history. Beyond this limit, writes wait in their order.

use raftkv_api::Command;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{ROUTINE_STORED_BYTES_MAX, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_base::{LogIndex, Term};

use super::budget::Reserved;
use super::request_writes::Writes;
use crate::Replica;

#[derive(Debug, Default)]
pub struct UnappliedCopies {
    /// Another leader may have replaced the entries of an earlier term, and then nothing would release their share.
    term: Term,
    reserved: Reserved,
}

pub fn copied_bytes(writes: &Writes) -> u64 {
    writes
        .decoded_commands()
        .iter()
        .filter_map(Command::routine)
        .map(|routine| routine.demands().copied_bytes as u64)
        .sum()
}

impl Replica {
    /// The number of admitted writes that this turn may propose.
    pub fn writes_within_copies(&mut self) -> usize {
        let (term, _) = self.raft.term_and_leader();
        if self.copies.term != term {
            self.copies = UnappliedCopies { term, reserved: Reserved::default() };
        }
        self.copies.reserved.release(self.applied);
        let bytes_max = self.history_bytes_max().clamp(ROUTINE_STORED_BYTES_MAX as u64, UNAPPLIED_COPIES_BYTES_MAX);
        let mut bytes = self.copies.reserved.bytes;
        let within = self.admitted.writes.iter().take_while(|(.., writes)| {
            bytes += copied_bytes(writes);
            bytes <= bytes_max || !holds(Guard::CopiesBounded)
        });
        within.count()
    }

    pub fn reserve_copies(&mut self, index: LogIndex, bytes: u64) {
        self.copies.reserved.add(index, bytes);
    }

    /// Whether this turn has made room for waiting writes.
    pub fn has_more_to_propose(&self) -> bool {
        !self.admitted.writes.is_empty()
            && self.level_awaited_since.is_none()
            && self.copies.reserved.has_applied(self.applied)
    }
}
