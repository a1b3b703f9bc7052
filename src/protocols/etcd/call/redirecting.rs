//! Decides whether a call has had no effect, so that its client may repeat it at another member. `redirection` decides when.

use raftkv_base::guard::{Guard, holds};

use super::{Call, CallState, ClientLibrary};
use crate::host::CallHost;
use crate::methods::CallShape;
use crate::pending::PendingRequests;
use crate::redirection::{self, RedirectDecision, WaitingCall, accepts_redirection};

impl Call {
    /// Whether a sweep ends this stream if the member is cut off. A keep-alive may be in the log already, but is safe to
    /// apply twice. The handler of watches ends its stream itself, unless the call still waits before that handler.
    pub(super) fn is_redirectable_stream(&self) -> bool {
        let awaits_handler = matches!(self.state, CallState::BackingOff { .. }) && !self.io.handler_redirects;
        self.io.options.library == ClientLibrary::Go
            && (self.method.name() == "LeaseKeepAlive" || (self.method.shape() == CallShape::Watch && awaits_handler))
    }

    /// Keeps a write away from a node that lacks a quorum. Otherwise the node might still forward or append the write,
    /// and the call could never be redirected. The node has never got the requests in `pending`.
    #[cold]
    pub(super) fn hold_or_send(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        let may_hold = self.is_redirectable() && pending.has_write() && !self.is_expired(node.clock_at_turn());
        if !may_hold || !node.lacks_quorum() {
            return self.send(pending, node);
        }
        match self.judge(&pending, node) {
            RedirectDecision::Redirect => self.end(Err(redirection::redirect_status()), node),
            // The node answers with the reason why it has no leader.
            RedirectDecision::Usual if !self.has_time_to_retry(pending.retries_since(), node) => {
                self.send(pending, node)
            }
            RedirectDecision::Usual | RedirectDecision::KeepWaiting => {
                self.state = CallState::Holding { pending, is_due: false }
            }
        }
    }

    /// Whether the client may repeat this call elsewhere, provided that the current requests have no effect.
    fn is_redirectable(&self) -> bool {
        accepts_redirection(self.io.options)
            && self.method.is_redirectable()
            && (self.is_at_first_request || !holds(Guard::RedirectedWithoutEffect))
    }

    fn judge(&self, pending: &PendingRequests, node: &dyn CallHost) -> RedirectDecision {
        let call = WaitingCall {
            method: self.method,
            fingerprint: self.io.fingerprint,
            deadline: self.deadline.as_ref().map(|deadline| deadline.at),
            waited: node.now().since(pending.retries_since()),
        };
        redirection::judge(&call, node)
    }

    /// The node has got these requests, and may have forwarded or appended them. So only reads can be redirected.
    #[cold]
    pub(super) fn judge_failed_requests(&self, pending: &PendingRequests, node: &dyn CallHost) -> RedirectDecision {
        let is_without_effect = !pending.has_write() || !holds(Guard::RedirectedWithoutEffect);
        if self.is_redirectable() && is_without_effect && pending.all_lack_leader() {
            self.judge(pending, node)
        } else {
            RedirectDecision::Usual
        }
    }
}
