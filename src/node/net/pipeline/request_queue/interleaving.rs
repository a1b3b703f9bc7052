//! Releases a read that waits between writes, so that the later writes need not wait for it. The leader answers such an *interleaved
//! read* at its place among the writes: see `raftkv_replica::reads::interleaved`.
//!
//! Nobody can repeat the read, because a later write may have taken effect. So it can't wait for memory as a `DeferredRead` does, and
//! the queue interleaves only reads with small replies. The caller estimates each reply from this node's state. Any other read
//! waits for the earlier writes.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::{IfNotLeading, Request, Subject};

use super::accounting::BytesInFlight;
use super::ordering::is_ordinary_write;
use super::{RequestKind, RequestState, Slot};
use crate::{Admission, PendingRequest, RequestQueue};

/// See [`RequestQueue::suspend_interleaving`].
const SUSPENDED_REQUESTS: u64 = 4096;

/// Whether the read takes little work, and needs only the current keys.
fn may_interleave(read: &Request) -> bool {
    let description = read.describe();
    let has_whole_reply = matches!(description.subject, Subject::Value(_) | Subject::Routine(_));
    has_whole_reply && description.is_short_read() && !description.scans() && !description.gets_past_value
}

fn keys_of(read: &Request) -> usize {
    if let Request::Routine(routine) = read { routine.demands().keys().max(1) } else { 1 }
}

impl RequestQueue {
    /// A reply has exceeded its estimate, or was refused. Other clients may enlarge these values again, so the next reads wait for the
    /// earlier writes, and can then wait for memory too.
    #[cold]
    pub(super) fn suspend_interleaving(&mut self) {
        self.interleaves_from = self.first_sequence + self.slots.len() as u64 + SUSPENDED_REQUESTS;
    }

    /// Whether [`RequestQueue::interleave_reads`] may release a read.
    #[inline]
    pub fn has_read_behind_writes(&self) -> bool {
        self.next_to_dispatch + 1 < self.slots.len() && self.next_interleavable().is_some()
    }

    fn next_interleavable(&self) -> Option<&Request> {
        let RequestState::Waiting { request, .. } = &self.slots.get(self.next_to_dispatch)?.state else { return None };
        let is_on = self.has_pipelines_level && self.first_sequence >= self.interleaves_from;
        (is_on && self.in_flight.admits_interleaved_read() && may_interleave(request)).then_some(request)
    }

    /// Releases the reads that wait between writes, and the writes behind them. `estimate_reply` returns the size of a read's reply in
    /// this node's state, if that state can be read now.
    pub fn interleave_reads(
        &mut self,
        admission: &Admission,
        pending: &mut Vec<PendingRequest>,
        mut estimate_reply: impl FnMut(&Request) -> Option<usize>,
    ) {
        let is_waiting_write =
            |slot: &Slot| matches!(&slot.state, RequestState::Waiting { request, .. } if is_ordinary_write(request));
        let Some(last_write) = self.slots.iter().rposition(is_waiting_write) else { return };
        let (mut largest_write_bytes, mut measured) = (0, 0);
        while self.next_to_dispatch < last_write
            && let Some(read) = self.next_interleavable()
        {
            let new_slots = self.slots.range(measured..self.next_to_dispatch);
            largest_write_bytes = new_slots.map(Slot::written_value_bytes_max).fold(largest_write_bytes, usize::max);
            measured = self.next_to_dispatch;
            let reserved = self
                .reserve_interleaved_reply(admission, (keys_of(read), largest_write_bytes), || estimate_reply(read));
            let Some(reply_bytes) = reserved else { return };
            let cost_bytes = read.describe().memory_bytes() + reply_bytes;
            let bytes = BytesInFlight::for_reply(reply_bytes);
            self.held_bytes += reply_bytes;
            self.bytes.add(bytes);
            self.in_flight.add_interleaved_read();
            let dispatched = RequestState::Dispatched { kind: RequestKind::InterleavedRead, cost_bytes, bytes };
            let read = self.release(dispatched, false, admission.memory_pressure(), pending);
            read.is_interleaved = true;
            // Only the leader knows the read's place.
            if read.if_not_leading == IfNotLeading::Read {
                read.if_not_leading = IfNotLeading::Forward;
            }
            self.next_to_dispatch += 1;
            self.dispatch(false, admission, pending);
        }
    }
}
