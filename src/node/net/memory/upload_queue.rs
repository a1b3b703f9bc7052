//! Decides which clients may go on sending large requests while the memory for requests is short. Pure.
//!
//! If the loop read from all clients in turn, it would fill the memory with incomplete requests. So each *upload* gets a ticket, and
//! the loop reads only the oldest uploads of each [`UploadClass`]. The others wait in their sockets, or behind their windows in HTTP/2.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::collections::BTreeMap;

use raftkv_base::lowered;
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::memory_shares::MODERATE_BYTES;

use crate::{PortMemory, UploadClass};

/// The memory that the queue expects a large request to need. Not every protocol announces the length.
const EXPECTED_BYTES: usize = 2 * 1024 * 1024;
/// This much of a slow upload does not count against the budget, once it has had its turn. It holds the largest value.
pub const SLOW_UPLOAD_BYTES: usize = 1024 * 1024;

/// The requests that one client has in the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct PendingInput {
    /// Changes with each complete request.
    pub request_number: u64,
    /// The requests that make further input wait.
    pub bytes: usize,
    /// The bytes that are not decoded yet.
    pub incomplete_bytes: usize,
    /// The rest of the incomplete request, if the client has announced it.
    pub missing_bytes: Option<usize>,
    /// If the protocol's flow control bounds the input: the bytes that exceed its reservations and one small window.
    pub unreserved_bytes: Option<usize>,
}

/// One client's place in the queue.
#[derive(Clone, Copy, Debug)]
pub struct UploadTicket {
    class: UploadClass,
    number: u64,
    pub request_number: u64,
}

#[derive(Debug, Default)]
pub struct UploadQueue {
    /// One entry for each ticket that an open connection holds.
    queued: BTreeMap<(UploadClass, u64), ConnectionId>,
    last_number: u64,
}

impl UploadQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    pub fn all(&self) -> impl Iterator<Item = ConnectionId> {
        self.queued.values().copied()
    }

    pub fn begin(&mut self, id: ConnectionId, request_number: u64, class: UploadClass) -> UploadTicket {
        self.last_number += 1;
        self.queued.insert((class, self.last_number), id);
        UploadTicket { class, number: self.last_number, request_number }
    }

    pub fn end(&mut self, upload: UploadTicket) {
        self.queued.remove(&(upload.class, upload.number));
    }

    /// The upload keeps its age.
    pub fn set_class(&mut self, id: ConnectionId, upload: &mut UploadTicket, class: UploadClass) {
        if upload.class != class {
            self.end(*upload);
            upload.class = class;
            self.queued.insert((class, upload.number), id);
        }
    }

    /// Whether the loop may read more of this upload. The client's requests take `own_bytes` of the port's memory.
    pub fn admits(&self, id: ConnectionId, class: UploadClass, own_bytes: usize, memory: &PortMemory) -> bool {
        // Large uploads can exhaust the memory, and one of them may even exceed it. Moderate ones must still pass.
        let reserve_bytes = if class.is_large { 0 } else { memory.largest_upload_bytes + memory.assured_bytes / 4 };
        if memory.are_requests_exhausted(reserve_bytes) {
            // The upload that has exhausted the memory may finish. If none can, `eviction.rs` closes the largest clients.
            return class.is_large && !memory.are_requests_exhausted(own_bytes);
        }
        let position = self.front_of(class, memory).position(|queued| queued == id);
        position.is_some_and(|position| position > 0 || memory.admits_first_upload(class, own_bytes))
    }

    /// The first upload of each class, and the further ones that fit into the memory.
    pub fn front(&self, memory: &PortMemory) -> impl Iterator<Item = ConnectionId> {
        let classes = [false, true].map(|is_large| [false, true].map(|is_slow| UploadClass { is_large, is_slow }));
        classes.into_iter().flatten().flat_map(|class| self.front_of(class, memory))
    }

    fn front_of(&self, class: UploadClass, memory: &PortMemory) -> impl Iterator<Item = ConnectionId> {
        let bytes = if class.is_large { lowered!(EXPECTED_BYTES) } else { lowered!(MODERATE_BYTES) };
        let count = 1 + memory.further_uploads_bytes(class).div_ceil(bytes);
        self.queued.range((class, 0)..(class, u64::MAX)).take(count).map(|(_, id)| *id)
    }
}

#[cfg(any(test, feature = "mutants"))]
impl UploadQueue {
    /// `tickets` are the tickets of all connections.
    pub fn check_invariants(&self, tickets: impl Iterator<Item = (ConnectionId, UploadTicket)>) {
        let mut count = 0;
        for (id, ticket) in tickets {
            assert_eq!(self.queued.get(&(ticket.class, ticket.number)), Some(&id), "the owner of {ticket:?}");
            assert!(
                ticket.number <= self.last_number,
                "{ticket:?} is newer than the last ticket, {}",
                self.last_number
            );
            count += 1;
        }
        assert_eq!(self.queued.len(), count, "the number of queued uploads");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;
    const MODERATE: UploadClass = UploadClass { is_large: false, is_slow: false };
    const LARGE: UploadClass = UploadClass { is_large: true, is_slow: false };
    const SLOW_LARGE: UploadClass = UploadClass { is_large: true, is_slow: true };

    /// Which of these uploads may go on at a port of 16 MiB. Each has its class, and the MiB that have arrived.
    fn admitted(uploads: [(UploadClass, usize); 4], request_mib: usize, backlog_mib: usize) -> [bool; 4] {
        let (request_bytes, backlog_bytes) = (request_mib * MIB, backlog_mib * MIB);
        let largest_upload_bytes = uploads.iter().map(|(_, mib)| mib * MIB).max().unwrap();
        let memory = PortMemory { request_bytes, backlog_bytes, largest_upload_bytes, ..PortMemory::unused(16 * MIB) };
        let mut queue = UploadQueue::default();
        let id = |at: usize| ConnectionId { slot: 3 - at as u32, generation: 0 };
        (0..4).for_each(|at| _ = queue.begin(id(at), 0, uploads[at].0));
        std::array::from_fn(|at| queue.admits(id(at), uploads[at].0, uploads[at].1 * MIB, &memory))
    }

    #[test]
    fn the_oldest_uploads_go_on_and_only_a_backlog_stops_the_first_one() {
        assert_eq!(admitted([(LARGE, 0); 4], 8, 0), [true, true, true, false]);
        assert_eq!(admitted([(LARGE, 0); 4], 12, 0), [true, false, false, false]);
        assert_eq!(admitted([(LARGE, 0); 4], 12, 4), [false; 4]);
    }

    #[test]
    fn slow_uploads_leave_a_reserve_for_quick_ones_and_large_uploads_for_moderate_ones() {
        let uploads = [(SLOW_LARGE, 0), (SLOW_LARGE, 0), (LARGE, 0), (MODERATE, 0)];
        assert_eq!(admitted(uploads, 12, 0), [true; 4]);
        assert_eq!(admitted(uploads, 15, 0), [true, false, true, true]);
        assert_eq!(admitted(uploads, 11, 4), [false, false, false, true]);
    }

    #[test]
    fn quick_uploads_that_keep_up_a_backlog_do_not_starve_slow_ones() {
        assert_eq!(admitted([(SLOW_LARGE, 0), (LARGE, 0), (LARGE, 0), (LARGE, 0)], 10, 4), [false; 4]);
    }

    #[test]
    fn of_the_large_uploads_only_the_one_that_has_exhausted_the_memory_goes_on() {
        let uploads = [(LARGE, 1), (LARGE, 12), (SLOW_LARGE, 1), (MODERATE, 0)];
        assert_eq!(admitted(uploads, 22, 0), [false, true, false, true]);
        assert_eq!(admitted(uploads, 35, 0), [false, false, false, true]);
        assert_eq!(admitted(uploads, 36, 0), [false; 4]);
    }
}
