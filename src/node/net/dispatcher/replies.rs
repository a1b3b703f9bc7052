//! Passes each reply from consensus to the connections that wait for it.
//!
//! The address of a reply names one of three receivers:
//!
//! - An *ordered* connection (lines, frames or RESP), which has sent the request.
//! - The calls of *multiplexed* connections (HTTP or gRPC) that share the request.
//! - A *read round*: reads that wait until consensus confirms that this node's state is current. The loop then executes
//!   these reads itself.
//!
//! The event loop calls this code while it empties its inbox. The code does no I/O and reads no clock.

use raftkv_api::{ErrorCode, Reply};
use raftkv_interthread::events::{Charge, ConnectionId, Origin, ReplyAddress, RequestHandle};
use raftkv_interthread::users::UnmatchedCertificate;

use super::{Dispatcher, HeldReads, STOPPED, local_reads};
use crate::Recipients;
use crate::dispatcher::read_rounds::Confirmation;
use crate::dispatcher::waiting::CallRequest;

impl Dispatcher {
    /// The connection that waits for the reply with this `address`. If several connections share the request, returns
    /// the first connection.
    pub fn client_of(&self, address: ReplyAddress) -> Option<ConnectionId> {
        let ReplyAddress::Multiplexed(_, handle) = address else { return address.connection() };
        self.pending_calls.calls(handle)?.first().map(|(connection, _)| *connection)
    }

    /// Frees the request's part of its admission window, and passes the reply to all its receivers. The end of a read
    /// round may add outgoing requests.
    #[inline]
    pub fn on_reply(&mut self, origin: &Origin, reply: Reply, recipients: &mut impl Recipients) {
        self.scheduler.on_reply(origin.charge, &reply.result);
        match origin.address {
            ReplyAddress::Connection(_, id) => self.reply_to_connection(id, origin, reply, recipients),
            ReplyAddress::Multiplexed(_, handle) => self.reply_to_calls(handle, reply, recipients),
            ReplyAddress::Confirmation(_) => self.on_confirmation(origin, reply, recipients),
        }
    }

    /// Passes a reply to an ordered connection, or drops it if the connection has ended.
    #[inline]
    pub(super) fn reply_to_connection(
        &mut self,
        id: ConnectionId,
        origin: &Origin,
        mut reply: Reply,
        recipients: &mut impl Recipients,
    ) {
        // The request stops counting against the limit now, even if its connection has closed.
        self.count_reply(&reply, origin.requests.into(), origin.admitted.into());
        if let Err(error) = &mut reply.result
            && let Some(client) = recipients.ordered(id)
        {
            client.on_error(error.code, &self.shared);
            // The client's certificate names no user. The error must state this cause. Only the loop knows the
            // certificate, so the loop revises the error.
            if error.code == ErrorCode::LoginRequired
                && origin.requester.caller.is_anonymous()
                && let Some(name) = recipients.certificate_name(id)
            {
                UnmatchedCertificate::new(name, &self.shared).revise(error);
            }
        }
        if let Some(client) = recipients.ordered(id) {
            client.confirmation.void();
            client.on_reply(origin.sequence, reply, &mut self.admission);
            recipients.on_replied(id, origin.requests.into());
        }
    }

    /// Passes a reply to all multiplexed calls that share the request.
    fn reply_to_calls(&mut self, handle: RequestHandle, reply: Reply, recipients: &mut impl Recipients) {
        let Some(calls) = self.pending_calls.calls(handle).map(|calls| calls.len() as u32) else { return };
        self.count_reply(&reply, calls, calls);
        self.pending_calls.reply(handle, reply.result, &mut self.admission, recipients);
    }

    /// Takes the reply to a read round's confirmation request.
    #[inline(never)]
    fn on_confirmation(&mut self, origin: &Origin, reply: Reply, recipients: &mut impl Recipients) {
        if let Some((round, confirmation)) = self.rounds.on_reply(origin, reply) {
            #[cfg(feature = "mutants")]
            if let Confirmation::Given { .. } = confirmation {
                crate::inspection::report(crate::inspection::LoopStep::ReadInRound);
            }
            self.end_round(round, &confirmation, recipients);
        }
    }

    /// Answers the multiplexed reads of a round, and wakes its ordered connections.
    fn end_round(&mut self, round: Vec<HeldReads>, confirmation: &Confirmation, recipients: &mut impl Recipients) {
        let mut replies = Vec::new();
        for held in round {
            match held {
                HeldReads::Ordered(id, input) => {
                    self.admission.release(1);
                    if let Some(client) = recipients.ordered(id) {
                        client.on_round_ended(input, confirmation, &self.shared);
                        recipients.on_replied(id, 1);
                    }
                }
                HeldReads::Multiplexed(call) => self.end_held_call(call, confirmation, &mut replies, recipients),
            }
        }
    }

    /// Answers one multiplexed read of a round, or sends the read to consensus. `replies` is an empty scratch buffer.
    fn end_held_call(
        &mut self,
        call: CallRequest,
        confirmation: &Confirmation,
        replies: &mut Vec<Reply>,
        recipients: &mut impl Recipients,
    ) {
        let CallRequest { address: (id, tag), requester, request } = call;
        local_reads::read_confirmed(&self.shared, requester.caller, confirmation, [&request], replies);
        if let Some(reply) = replies.pop() {
            self.count_reply(&reply, 1, 1);
            recipients.on_reply(id, tag, reply.result);
        } else {
            self.pending_calls.set_requester(requester, &mut self.outgoing);
            self.pending_calls.add_read(request, (id, tag), Charge::NONE, &mut self.outgoing);
        }
    }

    /// Answers all open calls of multiplexed connections with an error, and refuses further calls. Call this method
    /// when consensus has ended. If a write has left the fair queue, the cluster may have applied it. Such a write gets
    /// `outcome_unknown`.
    pub fn stop(&mut self, recipients: &mut impl Recipients) {
        self.end_batch();
        self.outgoing.drain();
        self.has_stopped = true;
        self.refuse_waiting(recipients);
        let held = self.rounds.take_all();
        let refusal = Reply::refused(ErrorCode::ShuttingDown, STOPPED, None);
        self.end_round(held, &Confirmation::Failed(Box::new(refusal)), recipients);
        for handle in self.pending_calls.ids() {
            let code =
                if self.pending_calls.is_write(handle) { ErrorCode::OutcomeUnknown } else { ErrorCode::ShuttingDown };
            self.reply_to_calls(handle, Reply::refused(code, STOPPED, None), recipients);
        }
    }
}
