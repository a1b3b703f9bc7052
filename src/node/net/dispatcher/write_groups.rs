//! Joins small writes into a *write group*, and splits the reply to a group into one reply for each write.
//!
//! A group ([`WriteGroup`]) goes through consensus as one request, which saves most of the work for each write. A group is
//! *open* while the next write may still join it. There are two owners of open groups:
//!
//! - An ordered connection (lines, frames or RESP) keeps its open group at the end of its own request queue. The group may
//!   have to wait there for earlier reads.
//! - All multiplexed connections (HTTP and gRPC) of an event loop share one open group. The loop sends this group at the
//!   latest in `Dispatcher::end_batch`.
//!
//! The event loops run this code. The code does no I/O and reads no clock.

use raftkv_api::protobuf::BorrowedWrite;
use raftkv_api::{
    Error, GROUP_WRITES_MAX, Operation, Outcome, ReplyResult, Request, SIMPLE_BYTES_MAX, SimpleWrite, Subject,
    WriteGroup,
};

use crate::dispatcher::scheduler::demand::is_keep_alive;

/// Says which write group has taken a write.
pub enum Joined {
    /// The open write group has taken the write, and its memory has grown by `added_bytes`.
    Open { added_bytes: usize },
    /// The write begins a new write group, because no group was open or the open group was full. The caller must keep the new group
    /// as the open group.
    New(Box<WriteGroup>),
}

/// Adds a write to the `open` write group, or begins a new write group with it. Some requests can't be part of a group, for example reads
/// and large writes. This function returns such a request in `Err`.
#[inline(always)]
pub fn join(open: Option<&mut WriteGroup>, mut request: Request) -> Result<Joined, Request> {
    let description = request.describe();
    if !description.is_write() || description.memory_bytes() > SIMPLE_BYTES_MAX || description.is_lone_range_delete() {
        return Err(request);
    }
    // For a put, `join_simple` produces the same bytes as the code below, with half of the CPU instructions.
    if let Request::Write(Operation::Put { key, value }) = &request {
        return Ok(join_simple(open, &SimpleWrite::Put { key, value }, || 0));
    }
    // Revoking a lease deletes its keys in several log entries. Later writes must wait for the last of these entries,
    // but the writes within a write group can't wait.
    if request.revokes_lease() {
        return Err(request);
    }
    // A write group always goes through the log, and most keep-alives need not. In a group, a keep-alive would also lose its
    // request class, and wait behind other writes.
    if is_keep_alive(&request) {
        return Err(request);
    }
    // The leader must see the keys whose remaining time a write reads, and it does not decode a write group.
    if matches!(description.subject, Subject::Routine(routine) if routine.demands().reads_time) {
        return Err(request);
    }
    if let Some(group) = open {
        let bytes_before = group.cost_bytes();
        match group.push(request) {
            Ok(()) => return Ok(Joined::Open { added_bytes: group.cost_bytes() - bytes_before }),
            Err(declined) => request = declined,
        }
    }
    let mut group = WriteGroup::default();
    group.push(request).map(|()| Joined::New(Box::new(group)))
}

/// Like [`join`], for a small write that still borrows its bytes from the input buffer. `writes_ahead` estimates how
/// many such writes follow.
#[inline(always)]
pub fn join_simple(
    open: Option<&mut WriteGroup>,
    write: &impl BorrowedWrite,
    writes_ahead: impl Fn() -> usize,
) -> Joined {
    if let Some(group) = open {
        // A second write shows that the client uses pipelining. So reserve the memory for the whole write group in one
        // allocation.
        if group.len() == 1 {
            group.reserve(write.cost_bytes() * (writes_ahead() + 1).min(GROUP_WRITES_MAX));
        }
        let bytes_before = group.cost_bytes();
        if group.push_simple(write) {
            return Joined::Open { added_bytes: group.cost_bytes() - bytes_before };
        }
    }
    let mut group = WriteGroup::default();
    assert!(group.push_simple(write), "a simple request fits into an empty group");
    Joined::New(Box::new(group))
}

/// Splits the `reply` to a write group into one result for each write. `writes` is the number of writes in the group. Returns
/// `None` if the group has failed as a whole. `reply` then contains the error for every write.
#[inline]
pub fn split(reply: &mut ReplyResult, writes: usize) -> Option<Vec<ReplyResult>> {
    match reply {
        Ok(Outcome::WriteGroup(results)) if results.len() == writes => return Some(std::mem::take(results)),
        Ok(_) => *reply = Err(Error::unexpected_reply()),
        Err(_) => {}
    }
    None
}
