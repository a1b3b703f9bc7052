//! Decodes the requests in a connection's input, and gives each request a *slot*: an entry in the connection's request
//! queue, which keeps the requests and replies in order.
//!
//! A protocol has three parsers, which this file tries in order:
//!
//! 1. `Protocol::simple` reads the most frequent requests, such as a get or a small put. It borrows the key and the
//!    value from the input.
//! 2. `Protocol::compound` reads the *compound writes*: small transactions, and the writes of a session. It also
//!    borrows from the input.
//! 3. `Protocol::next` reads all other requests, and allocates them.
//!
//! Consecutive small writes are joined into one request, a *write group*, which takes one slot. Groups are used only if all
//! members of the cluster can decode them. Every other request gets its own slot. The connection's event loop runs this
//! code. The code does no I/O and reads no clock.

use bytes::Bytes;
use raftkv_api::{CloseReason, Error, ErrorCode, IfNotLeading, Request, SimpleAction, SimpleRequest};
use raftkv_interthread::users::starting::asks_for_home;
use raftkv_wire::protocol::{Next, ReplyLength};
use raftkv_wire::{CompoundRequest, input};

use crate::pipeline::detection::Detected;
use crate::pipeline::request_queue::Pacing;
use crate::{Admission, ConnectionProtocol, OtherSide, RequestPipeline};

impl RequestPipeline {
    /// Chooses the connection's protocol, if the input already shows it.
    #[cold]
    pub(super) fn detect(&mut self, admission: &mut Admission) -> Result<OtherSide, CloseReason> {
        let ConnectionProtocol::Detecting(detection) = &mut self.protocol else { return Ok(OtherSide::Client) };
        let is_input_ended = self.input.has_ended();
        match detection.inspect(&mut self.input.bytes, is_input_ended) {
            Detected::Incomplete if is_input_ended => self.begin_close(CloseReason::Finished),
            Detected::Incomplete => {}
            Detected::Lines(lines) => self.protocol = ConnectionProtocol::Lines(lines),
            Detected::Frames(mut frames, first_request) => {
                self.take_next(frames.on_request(first_request), admission);
                self.protocol = ConnectionProtocol::Frames(frames);
            }
            Detected::Redis(mut resp) => {
                resp.on_user_state(self.requests.user.state());
                self.protocol = ConnectionProtocol::Redis(resp);
                self.requests.pacing = Pacing::Strict;
                if !self.admits_redis {
                    let message = "this node is no member of the cluster; ask another node";
                    self.refuse_redis(&Error::new(ErrorCode::NoLeader, message));
                }
            }
            Detected::Peer(hello) => return Ok(OtherSide::Peer(hello)),
            Detected::Malformed(reply, reason) => {
                self.requests.output().extend_from_slice(&reply);
                self.begin_close(reason);
            }
            Detected::Unsupported(reason) => return Err(reason),
        }
        Ok(OtherSide::Client)
    }

    /// Decodes requests until the input is incomplete or no slot is free.
    pub(super) fn decode(&mut self, admission: &mut Admission) {
        while !self.phase.is_closing() && self.may_decode() {
            if let Some(wait) = &self.prefix_wait {
                // Only a request from `Protocol::next` can be held, so a waiting connection skips the other parsers.
                if wait.blocks(&self.protocol) {
                    return;
                }
            } else if !self.input.bytes.is_empty() {
                self.take_simple_requests(admission);
                if !self.requests.has_capacity_for_request() {
                    return;
                }
                if !self.input.bytes.is_empty() && self.take_compound_writes(admission) {
                    continue;
                }
            }
            let Some(codec) = self.protocol.codec() else { return };
            let is_input_ended = self.input.has_ended();
            let next = codec.next(&mut self.input.bytes, is_input_ended);
            if !self.take_next(next, admission) {
                return;
            }
        }
    }

    /// Queues the result of `Protocol::next`. Returns whether another request may follow in the input.
    #[inline(always)]
    pub(super) fn take_next(&mut self, next: Next, admission: &mut Admission) -> bool {
        match next {
            Next::Request { request, if_not_leading, length } => {
                if let Some(wait) = &mut self.prefix_wait
                    && (request.describe().depends_on_home() || asks_for_home(&request))
                {
                    wait.held = Some(Next::Request { request, if_not_leading, length });
                    return false;
                }
                self.take_request(request, if_not_leading, length, admission)
            }
            Next::Reply(reply) => self.push_encoded(reply),
            Next::Incomplete => {
                if self.input.has_ended() {
                    self.begin_close(CloseReason::Finished);
                }
                return false;
            }
            Next::Last { reply, reason } => {
                self.push_encoded(reply);
                self.begin_close(reason);
                return false;
            }
        }
        self.decoded_requests += 1;
        true
    }

    /// Adds a small write to a write group, and gives any other request its own slot.
    #[inline(always)]
    fn take_request(
        &mut self,
        request: Request,
        if_not_leading: IfNotLeading,
        length: ReplyLength,
        admission: &mut Admission,
    ) {
        let request = match self.requests.user.enter_home(request) {
            Ok(request) => request,
            Err(refusal) => return self.requests.push_refusal(refusal, length),
        };
        if let Err(request) = self.join_if_small(request, if_not_leading, admission) {
            self.requests.push_request(request, if_not_leading, length, self.input.decoded_bytes(), admission);
        }
    }

    /// Queues all simple requests at the front of the input.
    fn take_simple_requests(&mut self, admission: &mut Admission) {
        if self.requests.user.home().is_none() {
            self.take_simple_with(admission, |action, _| Ok(action));
            return;
        }
        let home = self.requests.user.home().clone();
        self.take_simple_with(admission, |action, whole_key| home.enter_simple(action, whole_key));
    }

    /// Queues the simple requests at the front of the input. A user may have a *home*: a prefix for all of the user's
    /// keys. `enter` adds this prefix to a request's key, and builds the new key in the buffer that it receives.
    /// Because `enter` is a closure, the compiler generates a separate loop for users without a home.
    #[inline(always)]
    fn take_simple_with(
        &mut self,
        admission: &mut Admission,
        enter: impl for<'a> Fn(SimpleAction<'a>, &'a mut Vec<u8>) -> Result<SimpleAction<'a>, Error>,
    ) {
        let Some(codec) = self.protocol.codec() else { return };
        let mut rest = &self.input.bytes[..];
        while self.requests.has_capacity_for_request()
            && let Some(SimpleRequest { action, if_not_leading, id, input_bytes }) = codec.simple(rest)
        {
            rest = &rest[input_bytes..];
            codec.open_simple(id);
            self.decoded_requests += 1;
            match enter(action, &mut self.whole_key) {
                Ok(SimpleAction::Write(write)) if admission.has_capacity() => {
                    self.requests.join_simple(&write, if_not_leading, admission, || rest.len() / input_bytes);
                }
                Err(refusal) => self.requests.push_refusal(refusal, ReplyLength::Whole),
                Ok(action) => {
                    self.requests.fit_last_group();
                    let input_end = self.input.received_bytes() - rest.len() as u64;
                    self.requests.push_request(
                        action.to_request(),
                        if_not_leading,
                        ReplyLength::Whole,
                        input_end,
                        admission,
                    );
                }
            }
        }
        self.finish_borrowing(rest.len());
    }

    /// Decodes the compound writes at the front of the input, and adds them to a write group. Returns whether it has decoded
    /// any write. This function can't add a user's key prefix (the *home*) to the keys. If the user has a home,
    /// `Protocol::next` decodes these writes instead.
    #[inline(never)]
    fn take_compound_writes(&mut self, admission: &mut Admission) -> bool {
        if !self.requests.user.home().is_none() {
            return false;
        }
        let Some(codec) = self.protocol.codec() else { return false };
        let mut rest = &self.input.bytes[..];
        while self.requests.has_capacity_for_request()
            && admission.has_capacity()
            && let Some(CompoundRequest { write, if_not_leading, id, input_bytes }) = &codec.compound(rest)
        {
            rest = &rest[*input_bytes..];
            codec.open_simple(*id);
            self.decoded_requests += 1;
            self.requests.join_simple(write, *if_not_leading, admission, || rest.len() / input_bytes);
        }
        self.finish_borrowing(rest.len())
    }

    /// Removes the decoded requests from the input, so that only the last `rest_bytes` stay. Returns whether any bytes
    /// were removed.
    #[inline]
    fn finish_borrowing(&mut self, rest_bytes: usize) -> bool {
        let taken_bytes = self.input.bytes.len() - rest_bytes;
        if taken_bytes > 0 {
            input::consume(&mut self.input.bytes, taken_bytes);
            self.requests.fit_last_group();
        }
        taken_bytes > 0
    }

    /// Adds a small write to a write group. If the request needs its own slot, this method returns the request in `Err`.
    #[inline(always)]
    fn join_if_small(
        &mut self,
        request: Request,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
    ) -> Result<(), Request> {
        if !admission.has_capacity() {
            return Err(request);
        }
        self.requests.join(request, if_not_leading, admission)
    }

    /// Queues a reply that the protocol has made itself. An empty reply needs no slot.
    fn push_encoded(&mut self, reply: Bytes) {
        if !reply.is_empty() {
            self.requests.push_encoded(reply);
        }
    }
}
