//! Decides which clients may go on sending large requests while the memory for requests is short. Pure.
//!
//! If the loop read from all clients in turn, it would fill the memory with incomplete requests. So each large request gets a
//! *ticket*, and the loop reads only the requests with the oldest tickets. The others wait in their sockets.
//!
//! | upload | event | next state |
//! |---|---|---|
//! | none | the client has more than a small request, and further input | queued, with a new ticket |
//! | queued | the loop has waited for the client during a whole sweep | slow: the upload leaves its place to the next one |
//! | slow | input arrives, and no spare memory is left | queued, with its old ticket |
//! | any | the request is complete | none |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::collections::BTreeSet;

use raftkv_base::lowered;
use raftkv_interthread::events::ConnectionId;

use crate::PortMemory;

/// The memory that the queue expects a request to need. Not every protocol announces the length.
const EXPECTED_BYTES: usize = 2 * 1024 * 1024;
/// A request beyond [`EXPECTED_BYTES`] gets this ticket. It must complete first, because it may hold all the memory.
const FIRST_TICKET: u64 = 0;

/// The requests that one client has in the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct PendingInput {
    /// Changes with each complete request.
    pub request_number: u64,
    pub bytes: usize,
    /// The part of `bytes` that is not decoded yet.
    pub incomplete_bytes: usize,
}

/// One client's place in the queue.
#[derive(Clone, Copy, Debug)]
pub struct UploadTicket {
    ticket: u64,
    pub request_number: u64,
    is_slow: bool,
}

#[derive(Debug, Default)]
pub struct UploadQueue {
    queued: BTreeSet<(u64, ConnectionId)>,
    last_ticket: u64,
}

impl UploadQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queued.is_empty()
    }

    pub fn begin(&mut self, id: ConnectionId, request_number: u64) -> UploadTicket {
        self.last_ticket += 1;
        self.queued.insert((self.last_ticket, id));
        UploadTicket { ticket: self.last_ticket, request_number, is_slow: false }
    }

    pub fn end(&mut self, id: ConnectionId, upload: UploadTicket) {
        self.queued.remove(&(upload.ticket, id));
    }

    pub fn mark_slow(&mut self, id: ConnectionId, upload: &mut UploadTicket) {
        self.end(id, *upload);
        upload.is_slow = true;
    }

    /// Whether the loop may read more of this upload. The client's requests take `own_bytes` of the port's memory.
    pub fn admits(
        &mut self,
        id: ConnectionId,
        upload: &mut UploadTicket,
        own_bytes: usize,
        memory: &PortMemory,
    ) -> bool {
        if upload.is_slow && memory.has_spare_request_memory(own_bytes) {
            return true;
        }
        if upload.is_slow {
            upload.is_slow = false;
            self.queued.insert((upload.ticket, id));
        }
        match self.front(memory).position(|queued| queued == id) {
            Some(0) => memory.admits_first_upload(own_bytes),
            position => position.is_some(),
        }
    }

    /// Notes how much of the upload has arrived.
    pub fn on_growth(&mut self, id: ConnectionId, upload: &mut UploadTicket, arrived_bytes: usize) {
        if arrived_bytes > lowered!(EXPECTED_BYTES) && upload.ticket != FIRST_TICKET {
            self.end(id, *upload);
            *upload = UploadTicket { ticket: FIRST_TICKET, is_slow: false, ..*upload };
            self.queued.insert((FIRST_TICKET, id));
        }
    }

    /// The first upload, and the further ones that fit into the memory.
    pub fn front(&self, memory: &PortMemory) -> impl Iterator<Item = ConnectionId> + use<'_> {
        let count = 1 + memory.free_request_bytes() / lowered!(EXPECTED_BYTES);
        self.queued.iter().take(count).map(|(_, id)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Four uploads, in the order of their tickets.
    struct Rig(UploadQueue, [(ConnectionId, UploadTicket); 4]);

    impl Rig {
        fn new() -> Rig {
            let mut queue = UploadQueue::default();
            let uploads =
                [3, 2, 1, 0].map(|slot| ConnectionId { slot, generation: 0 }).map(|id| (id, queue.begin(id, 0)));
            Rig(queue, uploads)
        }

        fn admitted(&mut self, request_mib: usize, backlog_mib: usize) -> [bool; 4] {
            let (request_bytes, backlog_bytes) = (request_mib * MIB, backlog_mib * MIB);
            let memory = PortMemory { request_bytes, backlog_bytes, ..PortMemory::unused(16 * MIB) };
            self.1.each_mut().map(|(id, upload)| self.0.admits(*id, upload, 0, &memory))
        }
    }

    #[test]
    fn the_oldest_uploads_go_on_and_only_a_backlog_stops_the_first_one() {
        let mut rig = Rig::new();
        assert_eq!(rig.admitted(4, 0), [true, true, true, false]);
        assert_eq!(rig.admitted(12, 0), [true, false, false, false]);
        assert_eq!(rig.admitted(12, 4), [false; 4]);
    }

    #[test]
    fn a_slow_upload_leaves_its_place_to_the_next_one_and_gets_it_back_when_the_memory_is_full() {
        let mut rig = Rig::new();
        let (id, upload) = &mut rig.1[0];
        rig.0.mark_slow(*id, upload);
        assert_eq!(rig.admitted(8, 0), [true, true, false, false]);
        assert_eq!(rig.admitted(12, 0), [true, false, false, false]);
    }

    #[test]
    fn an_upload_that_has_outgrown_the_expected_size_goes_first() {
        let mut rig = Rig::new();
        let (id, upload) = &mut rig.1[2];
        rig.0.on_growth(*id, upload, 3 * MIB);
        assert_eq!(rig.admitted(12, 0), [false, false, true, false]);
    }
}
