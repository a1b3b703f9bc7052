//! Decides when a connection's request queue may release its next request to the dispatcher, which routes the request
//! towards consensus.
//!
//! A request must meet two conditions. First, the request must not overtake an earlier request of its connection. The
//! parent module lists these ordering rules. Second, the connection's buffers must have space for the answer.
//!
//! The size of an answer is not known in advance. With [`Pacing::Eager`], the queue assumes that the next answers are
//! as large as the recent answers. A wrong guess can overfill the buffers and end the connection. Redis's clients retry
//! nothing, so they use [`Pacing::Strict`], which reserves space for the largest possible answers. Under memory
//! pressure, each connection gets only a little buffer space.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{KEY_BYTES_MAX, SMALL_CLIENT_BYTES, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::SMALL_ANSWER_BYTES;
use raftkv_wire::protocol::AnswerLength;

use super::deferred_read::DeferredRead;
use super::{Pacing, RequestState, Slot};
use crate::limits::STRICT_WRITING_BYTES_MAX;
use crate::{Admission, MemoryPressure, PendingRequest, RequestQueue};

/// The limit on a connection's reads of past values in flight. The node decompresses each past value into newly
/// allocated memory. Many such answers could arrive before the queue has learnt their size.
const PAST_GETS_MAX: usize = 32;

/// The kinds of writes that differ in which other writes may be in flight with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOrder {
    Ordinary,
    /// See [`Request::revokes_lease`].
    Revocation,
    /// See [`Request::is_unnumbered_keep_alive`].
    KeepAlive,
}

impl WriteOrder {
    #[inline(always)]
    fn of(write: &Request) -> WriteOrder {
        if write.revokes_lease() {
            WriteOrder::Revocation
        } else if write.is_unnumbered_keep_alive() && holds(Guard::KeepAliveOrdered) {
            WriteOrder::KeepAlive
        } else {
            WriteOrder::Ordinary
        }
    }

    #[inline(always)]
    fn may_follow(self, earlier: WriteOrder) -> bool {
        match earlier {
            WriteOrder::Ordinary => self != WriteOrder::KeepAlive,
            WriteOrder::Revocation | WriteOrder::KeepAlive => self == earlier,
        }
    }
}

impl RequestQueue {
    pub(super) fn may_ask_next_part(&self, pressure: MemoryPressure) -> bool {
        self.has_output_space(pressure) && !self.deferred.must_wait(self.first_sequence, pressure)
    }

    /// Releases the request for the next part of a long answer, once the client has read most of the output.
    pub(super) fn maybe_ask_next_part(&mut self, admission: &mut Admission, pending: &mut Vec<PendingRequest>) {
        let Some(Slot { state: RequestState::NextPart { request, if_not_leading }, length, .. }) = self.slots.front()
        else {
            return;
        };
        if !self.may_ask_next_part(admission.memory_pressure()) {
            return;
        }
        let (mut request, if_not_leading) = (request.clone(), *if_not_leading);
        if *length == AnswerLength::Parts {
            limit_part(&mut request, admission.memory_pressure());
        }
        let cost_bytes = request.describe().memory_bytes();
        self.slots[0].state =
            RequestState::Dispatched { is_write: false, cost_bytes, reserved_answer_bytes: 0, copied_bytes: 0 };
        // The answers to later reads stay until this answer is complete. So this part must not wait for their memory.
        let has_later_answers = self.reads_in_flight > 1 || self.held_answer_bytes > lowered!(SMALL_ANSWER_BYTES);
        if self.deferred.is_open() || !has_later_answers {
            let reserved_bytes = self.deferred.on_release(self.first_sequence, &request, if_not_leading);
            self.held_bytes += reserved_bytes;
            self.held_answer_bytes += reserved_bytes;
        }
        admission.take();
        // This is the oldest slot, so no earlier read is open, and the loop may answer the request itself. Later reads
        // may already have seen an older state than this part. That is allowed, because a listing is not atomic.
        pending.push(PendingRequest {
            sequence: self.first_sequence,
            request,
            if_not_leading,
            requests: 1,
            admitted: 1,
            may_read_locally: true,
        });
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
                let is_write = request.is_write();
                let cost_bytes = request.describe().memory_bytes();
                if !self.may_dispatch(request, *if_not_leading, admission) {
                    return;
                }
                let reserved_answer_bytes = request.describe().answer_bytes_max();
                let copied_bytes = request.describe().demands().map_or(0, |demands| demands.copied_bytes);
                self.reserved_answer_bytes += reserved_answer_bytes;
                self.copying_bytes += copied_bytes;
                if is_write {
                    self.writes_in_flight += 1;
                    self.writing_bytes += cost_bytes;
                    self.last_write = WriteOrder::of(request);
                } else {
                    self.reads_in_flight += 1;
                    self.reads_allow_any_node = *if_not_leading == IfNotLeading::Read;
                    let may_be_large =
                        self.expected_answer_bytes > lowered!(SMALL_ANSWER_BYTES) || slot.length == AnswerLength::Parts;
                    if may_be_large || admission.memory_pressure() != MemoryPressure::Low {
                        self.deferred.on_release(
                            self.first_sequence + self.next_to_dispatch as u64,
                            request,
                            *if_not_leading,
                        );
                    } else if !self.deferred.is_none() {
                        self.deferred = DeferredRead::None;
                    }
                }
                let dispatched = RequestState::Dispatched { is_write, cost_bytes, reserved_answer_bytes, copied_bytes };
                let slot = &mut self.slots[self.next_to_dispatch];
                if let RequestState::Waiting { mut request, if_not_leading } =
                    std::mem::replace(&mut slot.state, dispatched)
                {
                    if slot.length == AnswerLength::Parts {
                        slot.has_parts_in_flight = true;
                        limit_part(&mut request, admission.memory_pressure());
                    }
                    pending.push(PendingRequest {
                        sequence: self.first_sequence + self.next_to_dispatch as u64,
                        request,
                        if_not_leading,
                        requests: slot.run_writes.max(1),
                        admitted: slot.admitted,
                        may_read_locally,
                    });
                }
            }
            self.next_to_dispatch += 1;
        }
    }

    /// Whether the next waiting request may be released now.
    pub(super) fn may_dispatch(&self, request: &Request, if_not_leading: IfNotLeading, admission: &Admission) -> bool {
        if !holds(Guard::PipelineOrdered) {
            return true;
        }
        // The largest possible size of all open answers, including the answer to this request.
        let largest_bytes = self.reserved_answer_bytes + request.describe().answer_bytes_max();
        if request.is_write() {
            self.may_dispatch_write(request, largest_bytes, admission.memory_pressure())
        } else {
            self.may_dispatch_read(request, if_not_leading, largest_bytes, admission)
        }
    }

    #[inline(always)]
    fn may_dispatch_write(&self, request: &Request, largest_bytes: usize, pressure: MemoryPressure) -> bool {
        // By the time its answer arrives, a write has taken effect. So the queue can't refuse that answer. Some writes
        // return data, such as a transaction with reads. Such a write must wait until the buffers have space for its
        // largest possible answer.
        let returns_no_data = largest_bytes == self.reserved_answer_bytes;
        self.reads_in_flight == 0
            && (self.writes_in_flight == 0 || self.may_follow_open_writes(request))
            && (self.copying_bytes as u64) < lowered!(UNAPPLIED_COPIES_BYTES_MAX)
            && (returns_no_data || self.answers_fit(largest_bytes, pressure))
            && (self.pacing == Pacing::Eager || self.writing_bytes < lowered!(STRICT_WRITING_BYTES_MAX))
    }

    #[inline(always)]
    fn may_dispatch_read(
        &self,
        request: &Request,
        if_not_leading: IfNotLeading,
        largest_bytes: usize,
        admission: &Admission,
    ) -> bool {
        // A login changes the user, so it waits until it is the oldest request.
        if let Request::Login(_) = request {
            return self.next_to_dispatch == 0;
        }
        let allows_any_node = if_not_leading == IfNotLeading::Read;
        // Any node may answer some reads, and only the leader may answer the other reads. The two kinds never overlap,
        // because the earlier read could then show the newer state. A scan waits for all reads in flight. A scan can
        // take much work and still have a small answer, so the buffer space would not limit the number of scans.
        if self.reads_in_flight > 0 && (self.reads_allow_any_node != allows_any_node || request.describe().scans()) {
            return false;
        }
        if self.reads_in_flight >= lowered!(PAST_GETS_MAX) && request.describe().gets_past_value {
            return false;
        }
        let expected_bytes = (self.reads_in_flight + 1).saturating_mul(self.expected_answer_bytes);
        let open_bytes = self.held_answer_bytes + expected_bytes;
        if self.deferred.is_open() || (self.next_to_dispatch > 0 && open_bytes > admission.pipelined_answers_bytes_max)
        {
            return false;
        }
        let answers_bytes = match self.pacing {
            Pacing::Eager => expected_bytes,
            Pacing::Strict => largest_bytes,
        };
        self.writes_in_flight == 0 && self.answers_fit(answers_bytes, admission.memory_pressure())
    }

    /// Whether this write may be in flight together with the earlier writes.
    fn may_follow_open_writes(&self, write: &Request) -> bool {
        match write {
            // A script runs on the applied state, so it would miss the earlier writes that are not applied yet.
            Request::Script(_) => false,
            Request::Run(_) => self.last_write == WriteOrder::Ordinary,
            _ => WriteOrder::of(write).may_follow(self.last_write),
        }
    }

    /// Whether the connection's buffers have space for answers of this total size.
    fn answers_fit(&self, answers_bytes: usize, pressure: MemoryPressure) -> bool {
        let bytes_max = match pressure {
            MemoryPressure::Low => self.limits.connection_buffered_bytes_max,
            MemoryPressure::High | MemoryPressure::Critical => lowered!(SMALL_ANSWER_BYTES),
        };
        let fits = self.pending_bytes() + answers_bytes <= bytes_max;
        // A single answer may be larger than `bytes_max`. So the oldest request may always go if the output is empty:
        // waiting would not free any space.
        let is_only_answer = self.next_to_dispatch == 0 && self.output.is_empty();
        fits || is_only_answer
    }
}

/// Under memory pressure, lowers the number of keys in the next page of a listing. The page then stays small even if
/// all its keys are long.
fn limit_part(request: &mut Request, pressure: MemoryPressure) {
    if let (Request::List { limit, .. }, MemoryPressure::High | MemoryPressure::Critical) = (request, pressure) {
        *limit = (*limit).min(SMALL_CLIENT_BYTES / KEY_BYTES_MAX);
    }
}
