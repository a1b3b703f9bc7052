//! A read that the connection sends for itself. It is the only open request, and its reply never reaches the client.

use raftkv_api::{IfNotLeading, Reply, Request};
use raftkv_wire::protocol::ReplyLength;

use super::RequestState;
use crate::{Admission, PendingRequest, RequestQueue};

impl RequestQueue {
    /// The queue must be idle. The connection decodes no request until [`RequestQueue::take_own_reply`] has the reply.
    pub(crate) fn ask_own(&mut self, read: Request, admission: &mut Admission, pending: &mut Vec<PendingRequest>) {
        assert!(self.is_idle(), "the caller waits for all earlier replies");
        self.push_request(read, IfNotLeading::Read, ReplyLength::Whole, u64::MAX, admission);
        self.requests_max = 0;
        self.dispatch_own(admission, pending);
    }

    /// Releases the read, if it still waits for memory.
    pub(crate) fn dispatch_own(&mut self, admission: &Admission, pending: &mut Vec<PendingRequest>) {
        self.dispatch(false, admission, pending);
    }

    pub(crate) fn take_own_reply(&mut self) -> Option<Reply> {
        let slot = self.slots.pop_front_if(|slot| matches!(slot.state, RequestState::Replied { .. }))?;
        let RequestState::Replied { reply, cost_bytes } = slot.state else { unreachable!("the slot has its reply") };
        self.held_bytes -= cost_bytes;
        self.held_reply_bytes -= cost_bytes;
        self.requests -= 1;
        self.requests_max = self.depth_max;
        self.first_sequence += 1;
        self.next_to_dispatch = 0;
        Some(reply)
    }
}
