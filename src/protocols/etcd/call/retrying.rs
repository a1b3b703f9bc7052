//! Handles the requests of a call that lack a leader or capacity. It gathers the facts, and [`wait_policy`] decides.

use raftkv_api::ErrorCode;
use raftkv_base::guard::{Guard, mutant};

use super::{Call, CallState, ClientLibrary, Dialect};
use crate::host::CallHost;
use crate::methods::CallShape;
use crate::pending::PendingRequests;
use crate::redirection::{self, accepts_redirection, should_redirect};
use crate::retries::{is_transient, retry_time};
use crate::returning_calls::CallAttempt;
use crate::wait_policy::{self, WaitDecision, WaitingCall};

/// Whether the current requests of a call may have changed anything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Possible,
}

impl Call {
    /// Whether a sweep ends this stream if the member is cut off.
    pub(super) fn is_redirectable_stream(&self) -> bool {
        // A keep-alive may be in the log already, but is safe to apply twice.
        let keeps_alive = self.method.name() == "LeaseKeepAlive";
        // The handler of watches ends its stream itself, once it runs.
        let awaits_watch_handler = self.method.shape() == CallShape::Watch
            && matches!(self.state, CallState::BackingOff { .. })
            && !self.io.handler_redirects;
        self.io.options.library == ClientLibrary::Go && (keeps_alive || awaits_watch_handler)
    }

    /// Keeps a write away from a node that lacks a quorum. Otherwise the node might still forward or append the write,
    /// and the call could never be redirected. The node has never got the requests in `pending`.
    #[cold]
    pub(super) fn hold_or_send(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        let may_hold = self.is_redirectable() && pending.has_write() && !self.deadline.has_passed(node.clock_at_turn());
        if !may_hold || !node.lacks_quorum() {
            return self.send(pending, node);
        }
        match self.decide(&pending, Effect::None, node) {
            WaitDecision::Wait => self.state = CallState::Holding { pending, is_due: false },
            // The node answers with the reason why it has no leader.
            WaitDecision::GiveUp => self.send(pending, node),
            WaitDecision::Redirect => self.end(Err(redirection::redirect_status()), node),
        }
    }

    /// Whether the client may repeat this call elsewhere, provided that the current requests have no effect.
    fn is_redirectable(&self) -> bool {
        accepts_redirection(self.io.options)
            && self.method.is_redirectable()
            && (self.is_at_first_request || mutant(Guard::RedirectedWithoutEffect))
    }

    fn decide(&self, pending: &PendingRequests, effect: Effect, node: &dyn CallHost) -> WaitDecision {
        let deadline = self.deadline.at();
        let call = WaitingCall {
            method: self.method,
            waited: node.now().since(pending.retries_since()),
            retry_time: retry_time(node),
            time_left_for_fallback: deadline
                .filter(|_| self.works_without_leader())
                .map(|at| at.since(node.clock_at_turn())),
            may_redirect: effect == Effect::None && self.is_redirectable() && should_redirect(node),
        };
        wait_policy::decide(&call, |hold| {
            node.is_returning(&CallAttempt { method: self.method, fingerprint: self.io.fingerprint, deadline, hold })
        })
    }

    /// The node has answered all requests, and some of them with an error.
    #[cold]
    pub(super) fn on_errors(&mut self, mut pending: PendingRequests, node: &mut dyn CallHost) {
        // The node has got these requests, and may have forwarded or appended them. So only reads can be redirected.
        let only_reads = !pending.has_write() || mutant(Guard::RedirectedWithoutEffect);
        let effect = if only_reads && pending.all_lack_leader() { Effect::None } else { Effect::Possible };
        let decision = self.decide(&pending, effect, node);
        if decision == WaitDecision::Redirect {
            self.end(Err(redirection::redirect_status()), node);
        } else if self.discard_transient_errors(&mut pending, decision, node) {
            self.back_off(pending, node);
        } else {
            self.pass_answers_to_handler(pending, node);
        }
    }

    /// Pauses before the call repeats its failed requests.
    fn back_off(&mut self, pending: PendingRequests, node: &mut dyn CallHost) {
        // Each repeated write has had no effect, or is a keep-alive, which is safe to apply twice.
        self.deadline.on_writes_without_effect(&pending);
        if self.deadline.has_passed(node.sample_clock()) {
            return self.end(Err(self.deadline.status(self.method)), node);
        }
        self.state = CallState::BackingOff { pending, is_due: false };
    }

    /// Discards transient errors, so that the handler does not see them. Returns whether any error was discarded.
    fn discard_transient_errors(
        &self,
        pending: &mut PendingRequests,
        decision: WaitDecision,
        node: &dyn CallHost,
    ) -> bool {
        if self.io.handler_redirects && should_redirect(node) {
            return false;
        }
        let options = self.io.options;
        // The scheduler drops a request at the client's deadline, and the call must then end with the proper status.
        // The deadline may have passed within this turn, so the check needs a new reading of the clock.
        let was_dropped = |code| {
            code == ErrorCode::Timeout
                && options.dialect == Dialect::Grpc
                && self.deadline.has_passed(node.sample_clock())
        };
        pending.discard_errors(|code, request| {
            was_dropped(code)
                || (decision == WaitDecision::Wait && is_transient(code, request, self.method.shape(), options, node))
        })
    }
}
