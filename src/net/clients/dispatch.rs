//! Where a client's request goes: the net thread answers a read by lease, and consensus gets all other requests. Net thread.
//!
//! A loop of a group also answers the short reads that any node may answer, after a confirmation (`read_rounds`).

use raftkv_api::{Outcome, Reply, Request, TraceCommand};
use raftkv_base::guard::{Guard, holds};
use raftkv_shared::events::{ConnectionId, FlightId, FromNet, Origin, ReplyAddress, Requester, reply_cost_bytes};

use crate::clients::user::has_secret;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};
use crate::flights::{Departure, UnreadAnswer, add_timeline, is_large, lease_timeline};
use crate::{Asked, Confirmation, Net, dismissal};

impl Net {
    /// Answers the oldest open reads by lease, in batches. Returns whether a slot got its reply.
    pub(super) fn answer_by_lease(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return false };
        if let Some(caller) = conversation.follow_access(&self.served, || connection.transport.certificate_name()) {
            self.to_consensus.deliver(FromNet::Certified(Requester::new(caller, connection.remote.ip())));
        }
        // `advance` may still refuse this client.
        if connection.transport.is_stranger() || connection.must_be_peer_by.is_some() {
            return false;
        }
        let (output_before, mut gets, mut replies) = (conversation.requests().output().len(), 0, 0);
        while (gets < self.limits.connection_requests_max || self.spent_bytes < self.limits.turn_client_bytes_max)
            && let Some(batch) = conversation.read_batch(&self.served, &self.admission, &self.asked)
        {
            let now = if !holds(Guard::ClockAfterRequest) { self.clock_at_turn } else { (self.clock)() };
            let caller = conversation.caller();
            let count = |request: &Request, reply: &Reply| {
                // Simple reads come this way only after the output has filled up.
                if connection.unread.is_none() {
                    connection.unread = UnreadAnswer::of(request, caller);
                }
                self.counters.count_request(request);
                self.served.read_samples.on_request(request);
                self.counters.count_reply(reply, 1);
            };
            let (served, admission, asked) = (&*self.served, &mut self.admission, &mut self.asked);
            let Some(confirmed) = conversation.confirm_batch(batch, served, now, admission, asked, count) else {
                break;
            };
            self.counters.count_reads(confirmed.gets);
            self.spent_bytes += confirmed.work_bytes;
            gets += confirmed.gets;
            replies += confirmed.replies;
            if let Some(trace) = &mut connection.trace {
                add_timeline(trace, lease_timeline(self.me.id, self.now.elapsed()));
            }
        }
        self.spent_bytes += conversation.requests().output().len() - output_before;
        replies > 0
    }

    /// Passes the remaining requests on. Returns whether a request got its answer here.
    #[inline]
    pub(super) fn deliver(&mut self, id: ConnectionId) -> bool {
        if self.asked.is_empty() {
            return false;
        }
        if self.group.is_some() {
            self.maybe_hold_reads(id);
        }
        self.deliver_to_consensus(id)
    }

    /// A traced request needs its way through consensus.
    #[inline(never)]
    fn maybe_hold_reads(&mut self, id: ConnectionId) {
        if let Some(OpenConnection { role: ConnectionRole::Client(conversation), trace, .. }) =
            self.connections.get_mut(id)
            && (trace.is_none() || conversation.has_held_reads())
            && let Some(held) = conversation.hold_reads(&self.served, &mut self.asked)
        {
            self.rounds.add((id, held));
        }
    }

    pub(super) fn on_confirmation(&mut self, origin: Origin, reply: Reply) {
        self.rounds.on_reply(&origin, reply);
        while let Some((round, confirmation)) = self.rounds.take_answered() {
            round.into_iter().for_each(|(id, held)| self.answer_held(id, held, &confirmation));
        }
    }

    fn answer_held(&mut self, id: ConnectionId, mut held: Vec<Asked>, confirmation: &Confirmation) {
        let Some(OpenConnection { role: ConnectionRole::Client(conversation), unread, .. }) =
            self.connections.get_mut(id)
        else {
            return self.admission.give_back(held.iter().map(|asked| asked.admitted as usize).sum());
        };
        if let Confirmation::Failed(Reply { result: Err(error), .. }) = confirmation {
            dismissal::on_error(conversation, error.code, &self.served);
        }
        let caller = conversation.caller();
        conversation.answer_held(&mut held, confirmation, &self.served, &mut self.admission, |request, reply| {
            if unread.is_none() && is_large(reply) {
                *unread = UnreadAnswer::of(request, caller);
            }
            self.counters.count_request(request);
            self.served.read_samples.on_request(request);
            self.counters.count_reply(reply, 1);
        });
        self.asked.append(&mut held);
        self.deliver_to_consensus(id);
        self.maybe_end_wait(id);
        self.account(id);
        self.touch(id);
    }

    fn deliver_to_consensus(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get_mut(id) else { return false };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return false };
        let mut answered = false;
        let requester = Requester::new(conversation.caller(), connection.remote.ip());
        self.stopwatch.begin_connection();
        for Asked { sequence, request, if_not_leading, requests, admitted, .. } in self.asked.drain(..) {
            self.counters.count_request(&request);
            self.served.read_samples.on_request(&request);
            if has_secret(&request) {
                self.gate.note_secret(connection.remote, &connection.transport);
            }
            if matches!(request, Request::Latency | Request::Trace(_)) && self.served.allows(requester.caller, &request)
            {
                // Latencies and traces are no part of the state. This thread answers even if consensus hangs.
                let reply = if let Request::Trace(command) = request {
                    let timelines =
                        std::mem::replace(&mut connection.trace, (command == TraceCommand::Begin).then(Vec::new));
                    Reply { result: Ok(Outcome::Trace(timelines.unwrap_or_default())), leader: None }
                } else {
                    self.stopwatch.answer(self.me.id, &self.roster.get().known.members)
                };
                self.admission.give_back(1);
                self.spent_bytes += reply_cost_bytes(&reply);
                conversation.on_reply(sequence, reply, &self.admission);
                answered = true;
                continue;
            }
            connection.has_watch_set |= matches!(request, Request::WatchSet(_));
            let is_first_poll = matches!(request, Request::Changes(_)) && connection.waiting_poll.is_none();
            let is_poll = is_first_poll || request.describe().wait().is_some();
            if is_poll && connection.waiting_poll.replace(sequence).is_none() {
                self.admission.waiting_polls += 1;
            }
            let mut origin = Origin {
                address: ReplyAddress::Connection(self.id, id),
                sequence,
                requests,
                admitted,
                requester,
                flight: FlightId::NONE,
            };
            let handed_on = self.stopwatch.hand_on(self.now, requests);
            origin.flight = self.flights.depart(&Departure {
                request: &request,
                origin: &origin,
                client: connection.remote,
                began: self.stopwatch.began(),
                handed_on,
                is_traced: connection.trace.is_some(),
            });
            let event = FromNet::Request { origin, request, if_not_leading, handed_on };
            if is_poll {
                self.pushing.pass(self.now, event, &mut *self.to_consensus);
            } else {
                self.to_consensus.deliver(event);
            }
        }
        answered
    }

    #[cold]
    pub(super) fn on_traced_reply(&mut self, origin: &Origin) {
        let timeline = self.flights.timeline(origin.flight, self.me.id);
        let trace = origin
            .address
            .connection()
            .and_then(|id| self.connections.get_mut(id))
            .and_then(|connection| connection.trace.as_mut());
        if let Some((trace, timeline)) = trace.zip(timeline) {
            add_timeline(trace, timeline);
        }
    }
}
