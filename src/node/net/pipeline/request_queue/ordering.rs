//! The rules by which a connection's requests take effect in their order. They know nothing about memory.
//!
//! Consensus knows no connections, so the queue itself makes the requests take effect in the client's order:
//!
//! - Several writes may be in flight together, and so may several reads.
//! - A read waits for the replies to all earlier writes, and a write waits for all earlier reads.
//! - An *interleaved read* is the exception. It goes to the leader among the writes, and counts as a write here.
//! - A script may have to run again. So it waits for all earlier requests, and all later requests wait for it.
//! - Some reads may be answered by any node, and other reads only by the leader. The two kinds are never in flight
//!   together, because the earlier read could then show a newer state than the later read.
//! - Revoking a lease deletes its keys in several log entries. So later writes wait for the reply to the revocation.
//!   Only further revocations need not wait.
//! - The leader may answer a keep-alive without the log, which orders the other writes. So keep-alives and other writes
//!   are never in flight together.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::guard::{Guard, mutant};

/// The kinds of writes that differ in which other writes may be in flight with them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum WriteOrder {
    #[default]
    Ordinary,
    /// See [`Request::revokes_lease`].
    Revocation,
    /// See [`Request::is_unnumbered_keep_alive`].
    KeepAlive,
    /// A script runs on the applied state, so it would miss the earlier writes that are not applied yet.
    Script,
}

impl WriteOrder {
    #[inline(always)]
    fn from_request(write: &Request) -> WriteOrder {
        if let Request::Script(_) = write {
            WriteOrder::Script
        } else if write.revokes_lease() {
            WriteOrder::Revocation
        } else if write.is_unnumbered_keep_alive() && !mutant(Guard::KeepAliveOrdered) {
            WriteOrder::KeepAlive
        } else {
            WriteOrder::Ordinary
        }
    }

    #[inline(always)]
    fn may_follow(self, earlier: WriteOrder) -> bool {
        match earlier {
            WriteOrder::Ordinary => matches!(self, WriteOrder::Ordinary | WriteOrder::Revocation),
            WriteOrder::Revocation | WriteOrder::KeepAlive => self == earlier,
            WriteOrder::Script => false,
        }
    }
}

pub(super) fn is_ordinary_write(request: &Request) -> bool {
    request.is_write() && WriteOrder::from_request(request) == WriteOrder::Ordinary
}

/// The requests of one connection that are dispatched, and have no reply yet.
#[derive(Debug, Default)]
pub(super) struct RequestsInFlight {
    reads: usize,
    /// True if every node may answer the reads in flight. False if only the leader may answer them.
    reads_allow_any_node: bool,
    writes: usize,
    last_write: WriteOrder,
}

impl RequestsInFlight {
    #[inline]
    pub fn reads(&self) -> usize {
        self.reads
    }

    pub fn has_script(&self) -> bool {
        self.writes > 0 && self.last_write == WriteOrder::Script
    }

    /// Whether this write may be in flight together with the earlier requests.
    #[inline(always)]
    pub fn admits_write(&self, write: &Request) -> bool {
        let may_follow_writes = || match write {
            Request::WriteGroup(_) => self.last_write == WriteOrder::Ordinary,
            _ => WriteOrder::from_request(write).may_follow(self.last_write),
        };
        self.reads == 0 && (self.writes == 0 || may_follow_writes())
    }

    /// Whether a read may be in flight together with the earlier requests.
    #[inline(always)]
    pub fn admits_read(&self, if_not_leading: IfNotLeading) -> bool {
        let is_of_same_kind = self.reads_allow_any_node == (if_not_leading == IfNotLeading::Read);
        self.writes == 0 && (self.reads == 0 || is_of_same_kind)
    }

    /// Whether a read may follow the writes in flight as an interleaved read. Without such writes, an ordinary read is quicker.
    #[inline]
    pub fn admits_interleaved_read(&self) -> bool {
        self.writes > 0 && self.last_write == WriteOrder::Ordinary
    }

    /// [`RequestsInFlight::end_write`] ends it.
    pub fn add_interleaved_read(&mut self) {
        self.writes += 1;
    }

    #[inline(always)]
    pub fn add_write(&mut self, write: &Request) {
        self.writes += 1;
        self.last_write = WriteOrder::from_request(write);
    }

    #[inline]
    pub fn add_read(&mut self, if_not_leading: IfNotLeading) {
        self.reads += 1;
        self.reads_allow_any_node = if_not_leading == IfNotLeading::Read;
    }

    #[inline]
    pub fn end_write(&mut self) {
        self.writes -= 1;
    }

    #[inline]
    pub fn end_read(&mut self) {
        self.reads -= 1;
    }
}

#[cfg(any(test, feature = "mutants"))]
impl RequestsInFlight {
    /// `reads` and `writes` are recounted from the slots.
    pub fn check_invariants(&self, reads: usize, writes: usize, has_script_pipeline: bool) {
        assert_eq!((self.reads, self.writes), (reads, writes), "the reads and the writes in flight");
        assert!(reads == 0 || writes == 0, "reads and writes are in flight together: {self:?}");
        let has_script = self.has_script();
        assert!(!has_script || writes == 1, "a script is in flight with other writes: {self:?}");
        assert!(has_script || !has_script_pipeline, "a script pipeline is open without its request: {self:?}");
    }
}
