//! Takes a call of Lock or Campaign out of its queue if the call fails, or before the node stops. Runs on an event loop of the HTTP port.
//!
//! A waiter's lease may live on at another member, so its key would block the queue for good. The port drains before consensus
//! stops, and the call deletes its key in that time. A call without a predecessor still wins its lock.

use raftkv_api::{ErrorCode, Request};
use raftkv_interthread::events::CLEAN_UP_PART;

use super::{Call, CallState};
use crate::host::CallHost;
use crate::methods::CallShape;
use crate::status::CallError;
use crate::step::{HandlerStep, StepResult};

impl Call {
    /// Whether a call of Lock or Campaign waits for the put of its key. A failed call must delete that key again, and
    /// needs the put's result to do so. So the call keeps running after its deadline, until the result arrives.
    pub(super) fn is_joining_lock_queue(&self) -> bool {
        self.method.shape() == CallShape::Blocking
            && self.io.clean_up.is_none()
            && matches!(self.state, CallState::Asking(_))
    }

    /// Sends the *clean-up* of a call that has failed with `status`: the request that deletes its key. Returns the status for the client.
    #[cold]
    pub(super) fn send_clean_up(&mut self, status: CallError, node: &mut dyn CallHost) -> CallError {
        let Some(request) = self.io.clean_up.take() else { return status };
        node.ask(CLEAN_UP_PART, self.io.caller(), *request, None);
        // The clean-up may fail too, and leave the key of a lock behind. If the client has named no lease, a
        // repeated call gets a new lease and a new key. The new key would wait behind the old key. So the status
        // must not invite a retry.
        if status.invites_retry() { status.after_write() } else { status }
    }

    /// The node is about to stop, and still serves requests. The host should delay the stop while [`Call::is_contending`].
    #[cold]
    pub fn on_drain(&mut self, node: &mut dyn CallHost) {
        if !self.is_contending() {
            return;
        }
        self.is_draining = true;
        if let CallState::Asking(pending) = &mut self.state
            && pending.has_waiting_poll()
        {
            pending.end_wait(node);
        }
    }

    /// Whether this is a running call of Lock or Campaign.
    pub fn is_contending(&self) -> bool {
        self.method.shape() == CallShape::Blocking && !self.has_ended()
    }

    /// Whether the call must leave its queue instead of sending `request`.
    #[inline]
    pub(super) fn must_leave_queue(&self, request: &Request) -> bool {
        self.is_draining && request.describe().wait().is_some()
    }

    /// Sends the clean-up, and ends the call after its answer. The node itself asks, so that no rate limit leaves the key behind.
    #[cold]
    pub(super) fn leave_queue(&self) -> StepResult {
        let stopping = CallError::from_code(ErrorCode::ShuttingDown, "this node is stopping; ask another one");
        let Some(clean_up) = self.io.clean_up.as_deref() else { return Err(stopping) };
        Ok(HandlerStep::AskAsNode(
            clean_up.clone(),
            Box::new(|answer, cx| {
                if answer.is_ok() {
                    cx.call.clean_up = None;
                }
                Err(stopping.after_write())
            }),
        ))
    }
}
