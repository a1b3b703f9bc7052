//! Holds the requests of an ordered connection at a node that has not caught up since its start.
//! [`raftkv_interthread::users::starting`] has the rule.
//!
//! Redis's protocol adds its prefix while it decodes, so such a connection decodes nothing during the wait. A connection in lines or
//! frames waits only if it has a certificate, and only at its first request that depends on a home.
//!
//! | state | event | next state |
//! |---|---|---|
//! | `Unknown` | the node has caught up, and no request is open | `Known` |
//! | `Unknown` | a request needs the prefixes, and no earlier request is open | `Asked` |
//! | `Asked` | the answer arrives | `Known` or `Refused` |
//! | `Known` | the connection decodes again | the wait ends |
//! | `Refused` | the held request gets the refusal | `Unknown`; a connection of Redis closes |
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use std::ops::ControlFlow;

use raftkv_api::{CloseReason, Error, ErrorCode, Request};
use raftkv_interthread::SharedState;
use raftkv_interthread::users::starting::{
    ask_for_access_status, ask_for_redis_prefix, check_prefixes_known, may_lack_home,
};
use raftkv_wire::protocol::Next;

use crate::{Admission, ConnectionProtocol, PendingRequest, RequestPipeline};

#[derive(Debug)]
pub(super) struct PrefixWait {
    prefixes: Prefixes,
    /// The read that confirms the prefixes of this connection.
    read: Request,
    /// Whether the connection has a certificate, and the node may have lacked its user's home at the last lookup.
    may_lack_home: bool,
    /// A request that is decoded, and has no slot yet.
    pub held: Option<Next>,
}

#[derive(Debug)]
enum Prefixes {
    Unknown,
    Asked,
    Known,
    Refused(Error),
}

impl PrefixWait {
    /// Whether the connection needs the prefixes before it can decode a further request.
    pub fn blocks(&self, protocol: &ConnectionProtocol) -> bool {
        self.held.is_some() || matches!(protocol, ConnectionProtocol::Redis(_))
    }
}

impl RequestPipeline {
    /// For a new connection at a node that has not caught up.
    pub(crate) fn await_prefixes(&mut self) {
        let wait =
            PrefixWait { prefixes: Prefixes::Unknown, read: ask_for_access_status(), may_lack_home: true, held: None };
        self.prefix_wait = Some(Box::new(wait));
    }

    /// Call this method before the connection looks up its user, so that the new state vouches for that user.
    pub(super) fn update_prefix_wait(&mut self, shared: &SharedState, has_certificate: bool) {
        let Some(wait) = &mut self.prefix_wait else { return };
        match wait.prefixes {
            // The user can't change while a request is open.
            Prefixes::Unknown if self.requests.is_idle() => {
                wait.may_lack_home = has_certificate && may_lack_home(shared);
                wait.read = if has_certificate { ask_for_access_status() } else { ask_for_redis_prefix(shared) };
                if shared.served.has_caught_up() {
                    wait.prefixes = Prefixes::Known;
                }
            }
            Prefixes::Asked => {
                if let Some(reply) = self.requests.take_own_reply() {
                    wait.prefixes = check_prefixes_known(shared, &reply.result)
                        .map_or_else(Prefixes::Refused, |()| Prefixes::Known);
                }
            }
            Prefixes::Unknown | Prefixes::Known | Prefixes::Refused(_) => {}
        }
    }

    /// Runs before the decoding, and acts on the state of the wait. `Break`: the connection's own read is open, and the protocol must
    /// not see its reply.
    #[cold]
    pub(super) fn resume_prefix_wait(
        &mut self,
        admission: &mut Admission,
        pending: &mut Vec<PendingRequest>,
    ) -> ControlFlow<()> {
        let Some(wait) = &mut self.prefix_wait else { return ControlFlow::Continue(()) };
        let has_only_a_home = matches!(self.protocol, ConnectionProtocol::Lines(_) | ConnectionProtocol::Frames(_));
        match &wait.prefixes {
            Prefixes::Unknown if has_only_a_home && !wait.may_lack_home => self.end_prefix_wait(admission),
            Prefixes::Unknown => {}
            Prefixes::Asked => {
                self.requests.dispatch_own(admission, pending);
                return ControlFlow::Break(());
            }
            Prefixes::Known => self.end_prefix_wait(admission),
            Prefixes::Refused(refusal) => {
                let refusal = refusal.clone();
                wait.prefixes = Prefixes::Unknown;
                match wait.held.take() {
                    Some(Next::Request { length, .. }) => self.requests.push_refusal(refusal, length),
                    _ => self.refuse_redis(&refusal),
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn end_prefix_wait(&mut self, admission: &mut Admission) {
        if let Some(held) = self.prefix_wait.take().and_then(|wait| wait.held) {
            self.take_next(held, admission);
        }
    }

    /// Runs after the decoding. Sends the read if the connection needs the prefixes, and all earlier requests have their replies.
    #[cold]
    pub(super) fn ask_for_prefixes_if_due(&mut self, admission: &mut Admission, pending: &mut Vec<PendingRequest>) {
        let Some(wait) = &mut self.prefix_wait else { return };
        if wait.blocks(&self.protocol) && self.requests.is_idle() && !self.phase.is_closing() {
            self.requests.ask_own(wait.read.clone(), admission, pending);
            wait.prefixes = Prefixes::Asked;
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

#[cfg(any(test, feature = "mutants"))]
impl RequestPipeline {
    pub(super) fn check_prefix_wait(&self) {
        let wait = self.prefix_wait.as_deref();
        let has_asked = wait.is_some_and(|wait| matches!(wait.prefixes, Prefixes::Asked));
        assert_eq!(self.requests.has_own_read(), has_asked, "whether the connection's own read is open, for {wait:?}");
        if wait.is_some_and(|wait| wait.blocks(&self.protocol)) && !self.phase.is_closing() {
            assert!(!self.requests.is_idle(), "no reply will end {wait:?}");
        }
    }
}
