//! The client's `grpc-timeout`, and the status of a call that passes it.

use raftkv_api::ErrorCode;
use raftkv_base::Moment;

use crate::methods::Method;
use crate::pending::PendingRequests;
use crate::status::{CallError, Code};

#[derive(Default)]
pub(super) struct ClientDeadline {
    /// `None`: the client has set no deadline.
    at: Option<Moment>,
    /// The number of sent writes that may have taken effect. Only a call with a deadline counts them.
    possible_writes: u32,
}

impl ClientDeadline {
    pub fn new(at: Moment) -> ClientDeadline {
        ClientDeadline { at: Some(at), possible_writes: 0 }
    }

    pub fn at(&self) -> Option<Moment> {
        self.at
    }

    pub fn has_passed(&self, now: Moment) -> bool {
        self.at.is_some_and(|at| at <= now)
    }

    #[inline]
    pub fn on_writes_sent(&mut self, count: impl FnOnce() -> u32) {
        if self.at.is_some() {
            self.possible_writes = self.possible_writes.saturating_add(count());
        }
    }

    /// The unanswered writes in `pending` were sent, but have had no effect.
    pub fn on_writes_without_effect(&mut self, pending: &PendingRequests) {
        if self.at.is_some() {
            self.possible_writes -= pending.unanswered_writes();
        }
    }

    /// A proxy may have set the deadline, so the client may still get this status. Clients repeat a call after DEADLINE_EXCEEDED, so a
    /// call that may have written must not use that code.
    #[cold]
    pub fn status(&self, method: Method) -> CallError {
        // The only writes of a stream are keep-alives, which a client may repeat.
        if self.possible_writes > 0 && !method.shape().has_output_stream() {
            CallError::from_code(ErrorCode::OutcomeUnknown, "the call has reached its grpc-timeout")
        } else {
            CallError::new(Code::DeadlineExceeded, "context deadline exceeded")
        }
    }
}
