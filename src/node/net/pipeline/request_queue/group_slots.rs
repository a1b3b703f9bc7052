//! Lets consecutive small writes of a connection share one *slot*, an entry in the connection's request queue. Such
//! writes form a *write group*, which goes through consensus as one request.
//!
//! The module `dispatcher::write_groups` joins the writes, and splits their reply. This file updates the queue's counts of
//! requests and memory. The group in the last slot is the *open group*. Writes can join the open group until the queue
//! dispatches it. The queue never delays a group to wait for further writes.
//!
//! Each write of a group counts against the connection's limit on requests, and normally against the node's limit too.
//! Redis's clients ([`Pacing::Strict`]) retry nothing, so their bulk loads must not get `busy`. For these clients, the
//! node's limit counts [`RESP_MERGED_SETS_MAX`] writes as one request.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use bytes::BytesMut;
use raftkv_api::protobuf::BorrowedWrite;
use raftkv_api::{IfNotLeading, Operation, Reply, Request, WriteGroup};
use raftkv_base::{Step, lowered};
use raftkv_wire::protocol::{Protocol, ReplyLength, ReplyRemainder};

use super::{Pacing, RequestState, Slot};
use crate::dispatcher::write_groups;
use crate::dispatcher::write_groups::Joined;
use crate::limits::RESP_MERGED_SETS_MAX;
use crate::{Admission, RequestQueue};

impl RequestQueue {
    /// Adds a write to the open write group, or begins a new group. The write still borrows its bytes from the input buffer. The
    /// caller must have checked [`Admission::has_capacity`]. `writes_ahead` estimates how many such writes follow.
    #[inline]
    pub fn join_simple(
        &mut self,
        write: &impl BorrowedWrite,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
        writes_ahead: impl Fn() -> usize,
    ) {
        let joined = write_groups::join_simple(self.open_group(if_not_leading), write, writes_ahead);
        self.count_joined(joined, if_not_leading, admission);
    }

    /// Like [`RequestQueue::join_simple`], for a decoded request. If the request can't be part of a write group, this method
    /// returns the request in `Err`.
    #[inline(always)]
    pub fn join(
        &mut self,
        write: Request,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
    ) -> Result<(), Request> {
        let joined = write_groups::join(self.open_group(if_not_leading), write)?;
        self.count_joined(joined, if_not_leading, admission);
        Ok(())
    }

    /// Whether `request` is exempt from the node's limit on requests. In a write group of a Redis client, the limit counts
    /// [`RESP_MERGED_SETS_MAX`] puts as one request. This method applies the same rule to consecutive waiting puts
    /// outside a group. A large put can't join a group. While a member of the cluster is too old for groups, no put can join
    /// a group.
    pub(super) fn shares_admission_with_last_put(&mut self, request: &Request) -> bool {
        let is_put = |request: &Request| matches!(request, Request::Write(Operation::Put { .. }));
        if self.pacing == Pacing::Eager || !is_put(request) {
            return false;
        }
        let last = self.slots.back().map(|slot| &slot.state);
        let is_exempt =
            self.exempt_puts_left > 0 && matches!(last, Some(RequestState::Waiting { request, .. }) if is_put(request));
        self.exempt_puts_left = if is_exempt { self.exempt_puts_left - 1 } else { lowered!(RESP_MERGED_SETS_MAX) - 1 };
        is_exempt
    }

    /// Frees the unused memory of the write group in the last slot. The group may have reserved memory for more writes than it
    /// got.
    pub fn fit_last_group(&mut self) {
        if let Some(Slot { state: RequestState::Waiting { request: Request::WriteGroup(group), .. }, .. }) =
            self.slots.back_mut()
        {
            group.release_unused();
        }
    }

    /// Returns the write group in the last slot, if a further write may join it. The group must not be dispatched yet, and its
    /// `if_not_leading` must equal `mode`.
    #[inline(always)]
    fn open_group(&mut self, mode: IfNotLeading) -> Option<&mut WriteGroup> {
        let Slot { state, group_writes: 1.., .. } = self.slots.back_mut()? else { return None };
        let RequestState::Waiting { request: Request::WriteGroup(group), if_not_leading } = state else { return None };
        (*if_not_leading == mode).then_some(group)
    }

    /// Counts a write that has joined the open write group, or gives a new group its slot.
    #[inline(always)]
    fn count_joined(&mut self, group: Joined, if_not_leading: IfNotLeading, admission: &mut Admission) {
        match group {
            Joined::Open { added_bytes } => self.held_bytes += added_bytes,
            Joined::New(group) => return self.push_group(group, if_not_leading, admission),
        }
        let Slot { group_writes, admitted, .. } = self.slots.back_mut().expect("the open group has the last slot");
        self.requests += 1;
        if self.pacing == Pacing::Eager || (*group_writes as usize).is_multiple_of(lowered!(RESP_MERGED_SETS_MAX)) {
            admission.take();
            *admitted += 1;
        }
        *group_writes += 1;
    }

    fn push_group(&mut self, group: Box<WriteGroup>, if_not_leading: IfNotLeading, admission: &mut Admission) {
        admission.take();
        Step::Decoded.pass(format_args!("a run that begins with {} bytes", group.cost_bytes()));
        self.fit_last_group();
        let request = Request::WriteGroup(group);
        self.held_bytes += request.describe().memory_bytes();
        let state = RequestState::Waiting { request, if_not_leading };
        self.slots.push_back(Slot {
            state,
            length: ReplyLength::Whole,
            has_parts_in_flight: false,
            input_end: u64::MAX,
            group_writes: 1,
            admitted: 1,
        });
        self.requests += 1;
    }
}

/// Encodes one reply for each of the `writes` of a write group. If the group has failed as a whole, each write gets that error.
/// Takes the results out of `reply`.
pub(super) fn reply_to_each(
    writes: u32,
    reply: &mut Reply,
    protocol: &mut dyn Protocol,
    out: &mut BytesMut,
) -> ReplyRemainder {
    let mut results = write_groups::split(&mut reply.result, writes as usize).unwrap_or_default().into_iter();
    for _ in 0..writes {
        if let Some(result) = results.next() {
            reply.result = result;
        }
        if let rest @ (ReplyRemainder::Close | ReplyRemainder::Part { .. }) = protocol.reply(reply, out) {
            return rest;
        }
    }
    ReplyRemainder::Nothing
}
