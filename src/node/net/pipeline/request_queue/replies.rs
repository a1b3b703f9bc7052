//! Stores the replies to a connection's requests, and encodes the replies in the order of the requests.
//!
//! Each request has a *slot* in the connection's request queue. The reply waits in this slot, not yet encoded.
//! Encoding copies the reply into the output buffer, so the queue encodes only while that buffer is below its target
//! size. A client that reads slowly therefore causes few copies.
//!
//! A long reply, such as a listing, comes in *parts*. The queue fetches each part with a separate request.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use bytes::BytesMut;
use raftkv_api::{Error, ErrorCode, Outcome, Reply};
use raftkv_base::limits::SMALL_CLIENT_BYTES;
use raftkv_base::lowered;
use raftkv_interthread::events::reply_cost_bytes;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_wire::protocol::{Protocol, ReplyLength, ReplyRemainder};

use super::deferred_read::ReplyFate;
use super::{RequestKind, RequestState, group_slots};
use crate::{Admission, MemoryPressure, RequestQueue};

fn is_watch_page(reply: &Reply) -> bool {
    matches!(reply.result, Ok(Outcome::Changes { .. } | Outcome::WatchSet { .. }))
}

impl RequestQueue {
    /// Stores the reply to the [`PendingRequest`](super::PendingRequest) with this `sequence`. Under memory pressure, a
    /// read with a large reply waits. If it can't wait, and the pressure is critical, it gets `busy`.
    pub(crate) fn on_reply(&mut self, sequence: u64, mut reply: Reply, admission: &mut Admission) {
        self.user.leave_home(&mut reply);
        let index = sequence.checked_sub(self.first_sequence).and_then(|index| usize::try_from(index).ok());
        if self.scripts.is_in_flight()
            && let Some(index) = index
        {
            self.reply_to_later_scripts(index, &mut reply, admission);
        }
        let Some(slot) = index.and_then(|index| self.slots.get_mut(index)) else {
            return log::error!("net: an answer for sequence {sequence}, which waits for none");
        };
        let RequestState::Dispatched { kind, cost_bytes, bytes } = slot.state else {
            return log::error!("net: a second answer for sequence {sequence}");
        };
        self.bytes.remove(bytes);
        let is_write = kind == RequestKind::Write;
        let is_in_parts = slot.length == ReplyLength::Parts;
        let mut others_bytes = self.held_bytes - cost_bytes;
        let mut reply_bytes = reply_cost_bytes(&reply);
        if !is_write {
            self.expected_reply_bytes = reply_bytes.max(self.expected_reply_bytes / 2);
            self.last_reply_bytes = reply_bytes;
        }
        // A write has taken effect, so its reply must reach the client. A reply in parts can't be refused halfway.
        let mut may_be_refused = !is_write && !is_in_parts && admission.memory_pressure() == MemoryPressure::Critical;
        if kind == RequestKind::InterleavedRead {
            // Other clients may have enlarged the values since the estimate, and this read can't wait for memory.
            let is_overfull = others_bytes + reply_bytes > self.limits.connection_buffered_bytes_max;
            may_be_refused = (may_be_refused || is_overfull) && reply_bytes > bytes.reserved_reply_bytes;
        } else if !self.deferred.is_none() {
            match self.deferred.on_reply(sequence, &reply, reply_bytes, admission.memory_pressure()) {
                ReplyFate::Undecided => {}
                ReplyFate::Kept { reserved_bytes } => {
                    others_bytes -= reserved_bytes;
                    self.held_reply_bytes -= reserved_bytes;
                    may_be_refused = false;
                }
                ReplyFate::Dropped(read) => {
                    let (request, if_not_leading) = *read;
                    self.held_bytes = others_bytes + request.describe().memory_bytes();
                    slot.state = RequestState::NextPart { request, if_not_leading };
                    return;
                }
            }
        }
        let has_missed_estimate = kind == RequestKind::InterleavedRead
            && (reply_bytes > bytes.reserved_reply_bytes + SMALL_REPLY_BYTES
                || reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::Busy));
        if may_be_refused && others_bytes + reply_bytes > lowered!(SMALL_CLIENT_BYTES) && !is_watch_page(&reply) {
            admission.count_refused_reply();
            let message = "unread answers take up all the memory for answers; try again";
            reply = Reply::refused(ErrorCode::Busy, message, None);
            reply_bytes = reply_cost_bytes(&reply);
        }
        self.held_bytes = others_bytes + reply_bytes;
        self.held_reply_bytes += reply_bytes;
        slot.state = RequestState::Replied { reply, cost_bytes: reply_bytes };
        if has_missed_estimate {
            self.suspend_interleaving();
        }
        // A reply in parts stays in flight until its last part, so that no write comes between its parts.
        if kind != RequestKind::Read {
            self.in_flight.end_write();
        } else if !is_in_parts {
            self.in_flight.end_read();
        }
    }

    /// Stores the reply to the request in slot `index`, which the queue has not released.
    pub(super) fn reply_to_waiting(&mut self, index: usize, reply: Reply, admission: &mut Admission) {
        let (slot, cost_bytes) = (&mut self.slots[index], reply_cost_bytes(&reply));
        let replied = RequestState::Replied { reply, cost_bytes };
        let RequestState::Waiting { request, .. } = std::mem::replace(&mut slot.state, replied) else {
            unreachable!("the request in slot {index} is released");
        };
        self.held_bytes = self.held_bytes + cost_bytes - request.describe().memory_bytes();
        self.held_reply_bytes += cost_bytes;
        admission.release(std::mem::take(&mut slot.admitted).into());
    }

    /// Answers all requests that the queue has not released.
    #[cold]
    pub(crate) fn refuse_waiting(&mut self, error: &Error, admission: &mut Admission) {
        for index in self.next_to_dispatch..self.slots.len() {
            if let RequestState::Waiting { .. } = self.slots[index].state {
                self.reply_to_waiting(index, Reply { result: Err(error.clone()), leader: None }, admission);
            }
        }
    }

    /// Encodes the replies at the front of the queue and removes their slots, until the output has reached its target
    /// size.
    pub(super) fn write_replies(&mut self, protocol: &mut dyn Protocol, pressure: MemoryPressure) {
        while self.has_output_space(pressure)
            && let Some(slot) = self.slots.front_mut()
        {
            match &mut slot.state {
                RequestState::Waiting { .. }
                | RequestState::Dispatched { .. }
                | RequestState::NextPart { .. }
                | RequestState::Aborted => break,
                RequestState::Encoded(encoded) => {
                    self.held_bytes -= encoded.len();
                    self.output.extend_from_slice(encoded);
                }
                RequestState::Replied { reply, cost_bytes } => {
                    self.held_bytes -= *cost_bytes;
                    self.held_reply_bytes -= *cost_bytes;
                    let rest = match slot.group_writes {
                        0 => protocol.reply(reply, &mut self.output),
                        writes => group_slots::reply_to_each(writes, reply, protocol, &mut self.output),
                    };
                    match rest {
                        ReplyRemainder::Nothing => {}
                        ReplyRemainder::Part { request, if_not_leading } => {
                            assert_eq!(
                                slot.length,
                                ReplyLength::Parts,
                                "a protocol announces which answers have parts"
                            );
                            let request = match self.user.enter_home(request) {
                                Ok(request) => request,
                                Err(error) => {
                                    // The next pass encodes this error as the last part of the reply.
                                    reply.result = Err(error);
                                    *cost_bytes = 0;
                                    continue;
                                }
                            };
                            self.held_bytes += request.describe().memory_bytes();
                            slot.state = RequestState::NextPart { request, if_not_leading };
                            break;
                        }
                        ReplyRemainder::Close => {
                            slot.state = RequestState::Aborted;
                            self.next_to_dispatch = self.slots.len();
                            break;
                        }
                    }
                    // A reply in parts stops counting as a read in flight only now. If the request was refused before
                    // its dispatch, it has never counted as a read in flight. `has_parts_in_flight` is then false.
                    if slot.has_parts_in_flight {
                        self.in_flight.end_read();
                    }
                    if self.login_sequence == Some(self.first_sequence) {
                        self.login_sequence = None;
                        self.requests_max = self.depth_max;
                        self.user.on_login(&reply.result);
                    }
                }
            }
            self.requests -= slot.group_writes.max(1) as usize;
            self.slots.pop_front();
            self.first_sequence += 1;
            self.next_to_dispatch = self.next_to_dispatch.saturating_sub(1);
        }
    }

    /// Answers every open request with `refusal`, and returns all remaining output. Call this method only before any
    /// open request has reached consensus. Don't use the queue afterwards.
    pub fn refuse_all(&mut self, refusal: &Reply, protocol: &mut dyn Protocol) -> BytesMut {
        for slot in &mut self.slots {
            if matches!(
                slot.state,
                RequestState::Waiting { .. } | RequestState::Dispatched { .. } | RequestState::NextPart { .. }
            ) {
                let cost_bytes = reply_cost_bytes(refusal);
                self.held_bytes += cost_bytes;
                self.held_reply_bytes += cost_bytes;
                slot.state = RequestState::Replied { reply: refusal.clone(), cost_bytes };
            }
        }
        self.shared_output_bytes = 0;
        let mut written = self.output.split();
        while !self.slots.is_empty() && !self.is_aborted() {
            self.write_replies(protocol, MemoryPressure::Low);
            written.unsplit(self.output.split());
        }
        written
    }
}
