//! Releases a connection's requests to the dispatcher, which routes them towards consensus.
//!
//! A request must meet two conditions. It must not overtake an earlier request of its connection (`ordering`), and the connection's
//! buffers must have space for its reply (`accounting`).
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{KEY_BYTES_MAX, SMALL_CLIENT_BYTES};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_wire::protocol::ReplyLength;

use super::accounting::BytesInFlight;
use super::deferred_read::DeferredRead;
use super::{RequestKind, RequestState, Slot};
use crate::{Admission, MemoryPressure, PendingRequest, RequestQueue};

impl RequestQueue {
    pub(super) fn may_ask_next_part(&self, pressure: MemoryPressure) -> bool {
        self.has_output_space(pressure) && !self.deferred.must_wait(self.first_sequence, pressure)
    }

    /// Releases the request for the next part of a long reply, once the client has read most of the output.
    pub(super) fn maybe_ask_next_part(&mut self, admission: &mut Admission, pending: &mut Vec<PendingRequest>) {
        let Some(Slot { state: RequestState::NextPart { request, if_not_leading }, length, .. }) = self.slots.front()
        else {
            return;
        };
        if !self.may_ask_next_part(admission.memory_pressure()) {
            return;
        }
        let (mut request, if_not_leading) = (request.clone(), *if_not_leading);
        if *length == ReplyLength::Parts {
            limit_part(&mut request, admission.memory_pressure());
        }
        let cost_bytes = request.describe().memory_bytes();
        self.slots[0].state =
            RequestState::Dispatched { kind: RequestKind::Read, cost_bytes, bytes: BytesInFlight::default() };
        // The replies to later reads stay until this reply is complete. So this part must not wait for their memory.
        let has_later_replies = self.in_flight.reads() > 1 || self.held_reply_bytes > lowered!(SMALL_REPLY_BYTES);
        if self.deferred.is_open() || !has_later_replies {
            let reserved_bytes = self.deferred.on_release(self.first_sequence, &request, if_not_leading);
            self.held_bytes += reserved_bytes;
            self.held_reply_bytes += reserved_bytes;
        }
        admission.take();
        // This is the oldest slot, so no earlier read is open, and the loop may answer the request itself. Later reads
        // may already have seen an older state than this part. That is allowed, because a listing is not atomic.
        pending.insert(
            0,
            PendingRequest {
                sequence: self.first_sequence,
                request,
                if_not_leading,
                requests: 1,
                admitted: 1,
                may_read_locally: true,
                input_end: self.slots[0].input_end,
                is_interleaved: false,
            },
        );
    }

    /// Releases the waiting requests in their order, and stops at the first request that must wait.
    pub(super) fn dispatch(
        &mut self,
        may_read_locally: bool,
        admission: &Admission,
        pending: &mut Vec<PendingRequest>,
    ) {
        while let Some(slot) = self.slots.get(self.next_to_dispatch) {
            if let RequestState::Waiting { request, if_not_leading } = &slot.state {
                if !self.may_dispatch(request, *if_not_leading, admission) {
                    return;
                }
                let (cost_bytes, bytes) = (request.describe().memory_bytes(), BytesInFlight::from_request(request));
                let kind = if request.is_write() { RequestKind::Write } else { RequestKind::Read };
                if kind == RequestKind::Write {
                    self.in_flight.add_write(request);
                } else {
                    self.in_flight.add_read(*if_not_leading);
                    let may_be_large =
                        self.expected_reply_bytes > lowered!(SMALL_REPLY_BYTES) || slot.length == ReplyLength::Parts;
                    if may_be_large || admission.memory_pressure() != MemoryPressure::Low {
                        let sequence = self.first_sequence + self.next_to_dispatch as u64;
                        self.deferred.on_release(sequence, request, *if_not_leading);
                    } else if !self.deferred.is_none() {
                        self.deferred = DeferredRead::None;
                    }
                }
                self.bytes.add(bytes);
                let dispatched = RequestState::Dispatched { kind, cost_bytes, bytes };
                let released = self.release(dispatched, may_read_locally, admission.memory_pressure(), pending);
                if matches!(released.request, Request::Script(_)) && self.has_pipelines_level {
                    self.add_later_scripts(released);
                }
            }
            self.next_to_dispatch += 1;
        }
    }

    /// Moves the next waiting request to `pending`, and leaves its slot in the state `dispatched`.
    #[inline(always)]
    pub(super) fn release<'a>(
        &mut self,
        dispatched: RequestState,
        may_read_locally: bool,
        pressure: MemoryPressure,
        pending: &'a mut Vec<PendingRequest>,
    ) -> &'a mut PendingRequest {
        #[cfg(any(test, feature = "mutants"))]
        self.check_release(&dispatched);
        let slot = &mut self.slots[self.next_to_dispatch];
        let RequestState::Waiting { mut request, if_not_leading } = std::mem::replace(&mut slot.state, dispatched)
        else {
            unreachable!("the caller has seen the request wait");
        };
        if slot.length == ReplyLength::Parts {
            slot.has_parts_in_flight = true;
            limit_part(&mut request, pressure);
        }
        pending.push_mut(PendingRequest {
            sequence: self.first_sequence + self.next_to_dispatch as u64,
            request,
            if_not_leading,
            requests: slot.group_writes.max(1),
            admitted: slot.admitted,
            may_read_locally,
            input_end: slot.input_end,
            is_interleaved: false,
        })
    }

    /// Whether the next waiting request may be released now.
    pub(super) fn may_dispatch(&self, request: &Request, if_not_leading: IfNotLeading, admission: &Admission) -> bool {
        if mutant(Guard::PipelineOrdered) {
            return true;
        }
        if request.is_write() {
            return self.in_flight.admits_write(request)
                && self.has_space_for_write(request, admission.memory_pressure());
        }
        // A login changes the user, so it waits until it is the oldest request.
        if let Request::Login(_) = request {
            return self.next_to_dispatch == 0;
        }
        self.in_flight.admits_read(if_not_leading)
            && !self.deferred.is_open()
            && self.has_space_for_read(request, admission)
    }
}

/// Under memory pressure, lowers the number of keys in the next page of a listing. The page then stays small even if
/// all its keys are long.
fn limit_part(request: &mut Request, pressure: MemoryPressure) {
    if let (Request::List { limit, .. }, MemoryPressure::High | MemoryPressure::Critical) = (request, pressure) {
        *limit = (*limit).min(SMALL_CLIENT_BYTES / KEY_BYTES_MAX);
    }
}
