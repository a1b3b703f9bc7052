//! Counts the bytes of a connection's requests in flight, and decides whether its buffers have space for one more reply. It knows
//! nothing about the order of requests.
//!
//! The size of a reply is not known in advance. With [`Pacing::Eager`], the queue assumes that the next replies are
//! as large as the recent replies. A wrong guess can overfill the buffers and end the connection. Redis's clients retry
//! nothing, so they use [`Pacing::Strict`], which reserves space for the largest possible replies. Under memory
//! pressure, each connection gets only a little buffer space.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use raftkv_api::{Request, SIMPLE_BYTES_MAX};
use raftkv_base::limits::{SMALL_CLIENT_BYTES, UNAPPLIED_COPIES_BYTES_MAX};
use raftkv_base::lowered;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;

use super::{Pacing, RequestState, Slot};
use crate::limits::STRICT_WRITING_BYTES_MAX;
use crate::{Admission, MemoryPressure, RequestQueue};

/// The limit on a connection's reads of past values in flight. The node decompresses each past value into newly
/// allocated memory. Many such replies could arrive before the queue has learnt their size.
const PAST_GETS_MAX: usize = 32;

/// The amounts of one request in flight, or their sums for a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BytesInFlight {
    /// The memory of the writes.
    pub writing_bytes: usize,
    /// Some writes, such as `APPEND`, copy values within the store. Such writes delay all later writes, even the keep-alives of
    /// other clients. So the queue dispatches no write while the sum is at [`UNAPPLIED_COPIES_BYTES_MAX`].
    copying_bytes: usize,
    /// The size of the largest possible replies, or the expected size for interleaved reads.
    pub reserved_reply_bytes: usize,
}

impl BytesInFlight {
    #[inline(always)]
    pub fn from_request(request: &Request) -> BytesInFlight {
        let description = request.describe();
        BytesInFlight {
            writing_bytes: if description.is_write() { description.memory_bytes() } else { 0 },
            copying_bytes: description.demands().map_or(0, |demands| demands.copied_bytes),
            reserved_reply_bytes: description.reply_bytes_max(),
        }
    }

    pub fn for_reply(reserved_reply_bytes: usize) -> BytesInFlight {
        BytesInFlight { reserved_reply_bytes, ..BytesInFlight::default() }
    }

    #[inline]
    pub fn add(&mut self, request: BytesInFlight) {
        self.writing_bytes += request.writing_bytes;
        self.copying_bytes += request.copying_bytes;
        self.reserved_reply_bytes += request.reserved_reply_bytes;
    }

    #[inline]
    pub fn remove(&mut self, request: BytesInFlight) {
        self.writing_bytes -= request.writing_bytes;
        self.copying_bytes -= request.copying_bytes;
        self.reserved_reply_bytes -= request.reserved_reply_bytes;
    }
}

impl Slot {
    /// 0 unless the slot has a write in flight.
    pub(super) fn written_value_bytes_max(&self) -> usize {
        let RequestState::Dispatched { bytes, .. } = self.state else { return 0 };
        if self.group_writes > 0 { bytes.writing_bytes.min(SIMPLE_BYTES_MAX) } else { bytes.writing_bytes }
    }
}

impl RequestQueue {
    #[inline(always)]
    pub(super) fn has_space_for_write(&self, write: &Request, pressure: MemoryPressure) -> bool {
        // By the time its reply arrives, a write has taken effect. So the queue can't refuse that reply. Some writes
        // return data, such as a transaction with reads. Such a write must wait until the buffers have space for its
        // largest possible reply.
        let reply_bytes = write.describe().reply_bytes_max();
        (self.bytes.copying_bytes as u64) < lowered!(UNAPPLIED_COPIES_BYTES_MAX)
            && (reply_bytes == 0 || self.replies_fit(self.bytes.reserved_reply_bytes + reply_bytes, pressure))
            && (self.pacing == Pacing::Eager || self.bytes.writing_bytes < lowered!(STRICT_WRITING_BYTES_MAX))
    }

    #[inline(always)]
    pub(super) fn has_space_for_read(&self, read: &Request, admission: &Admission) -> bool {
        let (description, reads) = (read.describe(), self.in_flight.reads());
        // A scan can take much work and still have a small reply, so the buffer space would not limit the number of scans.
        if (reads > 0 && description.scans()) || (reads >= lowered!(PAST_GETS_MAX) && description.gets_past_value) {
            return false;
        }
        let expected_bytes = (reads + 1).saturating_mul(self.expected_reply_bytes);
        let open_bytes = self.held_reply_bytes + expected_bytes;
        if self.next_to_dispatch > 0 && open_bytes > admission.pipelined_replies_bytes_max {
            return false;
        }
        let replies_bytes = match self.pacing {
            Pacing::Eager => expected_bytes,
            Pacing::Strict => self.bytes.reserved_reply_bytes + description.reply_bytes_max(),
        };
        self.replies_fit(replies_bytes, admission.memory_pressure())
    }

    /// Whether the loop may execute this released read now. A reply such as a list is a copy, and no estimate bounds its size. So a
    /// read waits until the earlier replies are encoded, unless they are small.
    #[inline]
    pub(crate) fn has_space_for_local_read(&self, sequence: u64) -> bool {
        sequence == self.first_sequence || self.held_reply_bytes < lowered!(SMALL_CLIENT_BYTES)
    }

    /// The bytes to reserve for the reply to an interleaved read, if the buffers have that space. For each of its keys, the read may
    /// return the value of the present state, or one of the connection's writes in flight.
    pub(super) fn reserve_interleaved_reply(
        &self,
        admission: &Admission,
        (keys, largest_write_bytes): (usize, usize),
        estimate_reply: impl FnOnce() -> Option<usize>,
    ) -> Option<usize> {
        let bytes_max = lowered!(SMALL_CLIENT_BYTES).min(admission.pipelined_replies_bytes_max);
        let used_bytes = self.bytes.reserved_reply_bytes + self.held_reply_bytes + self.unsent_bytes();
        let written_bytes = keys * (largest_write_bytes + self.bytes.copying_bytes);
        let free_bytes = bytes_max.checked_sub(used_bytes + written_bytes)?;
        if admission.memory_pressure() != MemoryPressure::Low {
            return None;
        }
        estimate_reply().filter(|bytes| *bytes <= free_bytes).map(|bytes| bytes + written_bytes)
    }

    /// Whether the connection's buffers have space for replies of this total size.
    fn replies_fit(&self, replies_bytes: usize, pressure: MemoryPressure) -> bool {
        let bytes_max = match pressure {
            MemoryPressure::Low => self.limits.connection_buffered_bytes_max,
            MemoryPressure::High | MemoryPressure::Critical => lowered!(SMALL_REPLY_BYTES),
        };
        let fits = self.pending_bytes() + replies_bytes <= bytes_max;
        // A single reply may be larger than `bytes_max`. So the oldest request may always go if the output is empty:
        // waiting would not free any space.
        let is_only_reply = self.next_to_dispatch == 0 && self.output.is_empty();
        fits || is_only_reply
    }
}
