//! Where a client's request goes: the net thread answers a read by lease, and consensus gets all other requests. Net thread.

use raftkv_base::api::Request;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{TURN_CLIENT_BYTES_MAX, TURN_READ_COST_BYTES, TURN_SCANS_MAX};

use super::request_queue::Asked;
use crate::net::event::reply_cost_bytes;
use crate::net::event_loop::Net;
use crate::net::event_loop::connection::ConnectionRole;
use crate::net::{ConnectionId, FromNet, Origin};

impl Net {
    /// Answers the simple reads at the front of the input by lease, in batches.
    pub(super) fn answer_simple_reads(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        // `advance` may still refuse this client.
        if connection.transport.is_stranger() || connection.must_be_peer_by.is_some() {
            return;
        }
        let (output_before, mut reads) = (conversation.requests().output().len(), 0);
        while (reads < self.limits.connection_requests_max || self.spent_bytes < self.limits.turn_client_bytes_max)
            && let Some(unconfirmed) = conversation.answer_reads(&self.served, &self.admission)
        {
            let now = if !holds(Guard::ClockAfterRequest) { self.clock_at_turn } else { (self.clock)() };
            if self.served.confirm(unconfirmed, now).is_none() {
                conversation.withdraw_reads();
                break;
            }
            let kept = conversation.keep_reads();
            self.counters.count_reads(kept);
            self.spent_bytes += kept * TURN_READ_COST_BYTES;
            reads += kept;
        }
        self.spent_bytes += conversation.requests().output().len() - output_before;
    }

    /// Answers the other reads by lease, and passes all other requests to consensus. Once one request goes to consensus, the
    /// later ones follow it, so that none overtakes it. Returns whether a request got its answer here.
    pub(super) fn answer_or_deliver(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return false };
        let (mut answered, mut may_answer) = (false, true);
        self.stopwatch.begin_connection();
        for Asked { sequence, request, if_not_leading, requests, admitted, at_once } in self.asked.drain(..) {
            self.counters.count_request(&request);
            if let Request::Latency = request {
                // Latencies are no part of the state. This thread answers even if consensus hangs.
                let reply = self.stopwatch.answer(self.me.id, &self.me.known.members);
                self.admission.give_back(1);
                self.spent_bytes += reply_cost_bytes(&reply);
                conversation.on_reply(sequence, reply, &self.admission);
                answered = true;
                continue;
            }
            may_answer &= at_once;
            if may_answer && let Some(value) = self.served.look_up(&request) {
                let now = if !holds(Guard::ClockAfterRequest) { self.clock_at_turn } else { (self.clock)() };
                if let Some(reply) = self.served.confirm(value, now) {
                    self.counters.count_reply(&reply, 1);
                    self.admission.give_back(1);
                    self.spent_bytes += match request {
                        _ if request.describe().scans() => {
                            reply_cost_bytes(&reply).max(TURN_CLIENT_BYTES_MAX / TURN_SCANS_MAX)
                        }
                        _ => TURN_READ_COST_BYTES * request.describe().demands().map_or(1, |demands| demands.parts),
                    };
                    conversation.on_reply(sequence, reply, &self.admission);
                    answered = true;
                    continue;
                }
            }
            may_answer = false;
            let is_first_poll = matches!(request, Request::Changes(_)) && connection.waiting_poll.is_none();
            if (is_first_poll || request.describe().wait().is_some())
                && connection.waiting_poll.replace(sequence).is_none()
            {
                self.admission.waiting_polls += 1;
            }
            let origin = Origin { connection: id, sequence, requests, admitted };
            let handed_on = self.stopwatch.hand_on(self.now, requests);
            self.to_consensus.deliver(FromNet::Request { origin, request, if_not_leading, handed_on });
        }
        answered
    }
}
