//! Holds the requests of an ordered connection at a node that has not caught up since its start.
//! [`raftkv_interthread::users::starting`] has the rule.
//!
//! Redis's protocol adds its prefix while it decodes, so such a connection decodes nothing during the wait. A connection in lines or
//! frames waits only if it has a certificate, and only at its first request that depends on a home.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `Unknown` | the node has caught up, and no request is open | `Known` |
//! | `Unknown` | a request needs the rules, and no earlier request is open | `Asked` |
//! | `Asked` | the answer arrives | `Known` or `Refused` |
//! | `Known` | the held request gets its slot | the wait ends |
//! | `Refused` | the held request gets the refusal | `Unknown`; a connection of Redis closes |
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use std::ops::ControlFlow;

use raftkv_api::{CloseReason, Error, ErrorCode};
use raftkv_interthread::SharedState;
use raftkv_interthread::users::starting::{ask_for_rules, check_rules_known, depends_on_home};
use raftkv_wire::protocol::Next;

use crate::{Admission, ConnectionProtocol, PendingRequest, RequestPipeline};

#[derive(Debug, Default)]
pub(super) struct RulesWait {
    rules: Rules,
    /// A request that is decoded, and has no slot yet.
    pub held: Option<Next>,
}

#[derive(Debug, Default)]
enum Rules {
    #[default]
    Unknown,
    Asked,
    Known,
    Refused(Error),
}

impl RulesWait {
    pub fn is_over(&self) -> bool {
        matches!(self.rules, Rules::Known)
    }
}

impl RequestPipeline {
    /// For a new connection at a node that has not caught up.
    pub(crate) fn await_rules(&mut self) {
        self.rules_wait = Some(Box::default());
        self.requests.user.mark_outdated();
    }

    /// Call this method before the connection looks up its user, so that `Known` vouches for that user.
    pub(super) fn update_rules_wait(&mut self, shared: &SharedState) {
        let Some(wait) = &mut self.rules_wait else { return };
        match wait.rules {
            Rules::Unknown if shared.served.has_caught_up() && self.requests.is_idle() => wait.rules = Rules::Known,
            Rules::Asked => {
                if let Some(reply) = self.requests.take_own_reply() {
                    wait.rules =
                        check_rules_known(shared, &reply.result).map_or_else(Rules::Refused, |()| Rules::Known);
                }
            }
            Rules::Unknown | Rules::Known | Rules::Refused(_) => {}
        }
    }

    /// Stands in for the usual decoding during the wait. `Continue`: the wait has ended.
    #[cold]
    pub(super) fn decode_before_rules(
        &mut self,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) -> ControlFlow<()> {
        let Some(mut wait) = self.rules_wait.take() else { return ControlFlow::Continue(()) };
        let is_redis = matches!(self.protocol, ConnectionProtocol::Redis(_));
        if let Rules::Refused(refusal) = &wait.rules {
            match wait.held.take() {
                Some(Next::Request { length, .. }) => self.requests.push_refusal(refusal.clone(), length),
                _ => self.refuse_redis(refusal),
            }
            wait.rules = Rules::Unknown;
        }
        let user = self.requests.user.state();
        let may_lack_prefix = is_redis || (user.has_certificate && !user.is_enforced);
        let is_client = self.protocol.detection().is_none();
        let is_exempt = is_client && !may_lack_prefix && !matches!(wait.rules, Rules::Asked);
        if wait.is_over() || is_exempt || self.phase.is_closing() {
            if let Some(next) = wait.held {
                self.take_next(next, admission);
            }
            return ControlFlow::Continue(());
        }
        if let Rules::Asked = wait.rules {
            self.requests.dispatch_own(admission, pending);
        } else if is_client {
            if !is_redis {
                wait.held = self.serve_until_home_is_needed(wait.held.take(), admission, pending);
            }
            if (is_redis || wait.held.is_some()) && self.requests.is_idle() {
                self.requests.ask_own(ask_for_rules(), admission, pending);
                wait.rules = Rules::Asked;
            }
        }
        self.rules_wait = Some(wait);
        ControlFlow::Break(())
    }

    /// Serves the requests that name no key, beginning with `held`. Returns the first other request.
    fn serve_until_home_is_needed(
        &mut self,
        mut held: Option<Next>,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) -> Option<Next> {
        loop {
            self.requests.reply_and_dispatch(self.protocol.codec()?, admission, pending);
            let next = match held.take() {
                Some(next) => next,
                None if self.phase.is_closing() || !self.may_decode() => return None,
                None => {
                    let is_input_ended = self.input.has_ended();
                    self.protocol.codec()?.next(&mut self.input.bytes, is_input_ended)
                }
            };
            if matches!(&next, Next::Request { request, .. } if depends_on_home(request)) {
                return Some(next);
            }
            if !self.take_next(next, admission) {
                return None;
            }
        }
    }

    /// The connection also closes. After an error to `SELECT` or `MULTI`, the later commands would have another meaning.
    pub(super) fn refuse_redis(&mut self, refusal: &Error) {
        // Redis's clients connect again after a closed connection, but pass an error on to their program.
        if refusal.code != ErrorCode::ShuttingDown {
            let reply = self.refuse(refusal.code, &refusal.message);
            self.requests.push_encoded(reply.freeze());
        }
        self.begin_close(CloseReason::Dismissed);
    }
}
