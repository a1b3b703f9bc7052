//! Decides where each request of a loop's clients goes, and finds the receivers of each answer. Each loop has one dispatcher.
//! It is pure: the caller brings the clock and the connections, so the simulator runs it too.
//!
//! ```text
//! ordered connection ------> +- a short read under a lease ------------------> answered at once
//! (lines, frames, RESP)      +- another short read, in a loop of a group ----> read round --+
//! multiplexed connection --> +- a small write -----------> run, and scheduler -------------+-> take_outgoing
//! (HTTP, gRPC)               +- any other request -------> scheduler ----------------------+
//!
//! Recipients <-- on_reply <-- consensus
//! ```
//!
//! An *ordered* connection releases a request only when its order allows that ([`Conversation`](crate::Conversation)). The calls of
//! *multiplexed* connections are independent, so the calls of several connections can share a request.
//!
//! | file | content |
//! |---|---|
//! | `admission` | counts the requests in progress, and decides whether one more fits |
//! | `scheduler` | the windows for admitted work, and the fair order of the other work |
//! | `waiting` | the requests that wait for the scheduler, and the backpressure on their connections |
//! | `scheduling` | passes each request through the scheduler |
//! | `local_reads` | reads the applied state, under a lease or after a confirmation |
//! | `read_rounds` | holds reads until their confirmation |
//! | `runs` | joins writes, and splits their answer |
//! | `outgoing`, `recipients` | the way to consensus, and the way back |
//! | `ordered_client` | the open poll and the held reads of an ordered connection |
//! | `tickets`, `context` | the open requests of multiplexed connections; the interface for their protocols |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

pub(crate) mod admission;
pub(crate) mod context;
pub(crate) mod local_reads;
pub(crate) mod ordered_client;
pub(crate) mod outgoing;
mod read_rounds;
pub(crate) mod recipients;
pub(crate) mod runs;
pub(crate) mod scheduler;
mod scheduling;
#[cfg(test)]
mod tests;
mod tickets;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, Error, ErrorCode, Reply, Request, Subject};
use raftkv_base::Moment;
use raftkv_metrics::NetCounters;
use raftkv_shared::SharedState;
use raftkv_shared::events::{Charge, ConnectionId, FromNet, LoopId, Origin, ReplyAddress, Requester, TicketId};
use raftkv_shared::reads::Unconfirmed;
use raftkv_shared::users::UnmatchedCertificate;

use crate::clients::in_flight::is_large;
use crate::dispatcher::outgoing::OutgoingQueue;
use crate::dispatcher::read_rounds::{Confirmation, ReadRounds};
use crate::dispatcher::scheduler::Scheduler;
use crate::dispatcher::tickets::{CallAddress, Tickets};
use crate::dispatcher::waiting::{CallRequest, QueuedWork, WaitingRequests};
use crate::limits::TURN_READ_COST_BYTES;
use crate::{
    Admission, BudgetShare, ConfirmedReads, Memory, OrderedClient, OtherSide, Outgoing, PendingRequest, ReadBatch,
    Recipients, UnreadAnswer,
};

const STOPPED: &str = "this node is stopping; ask another one";

/// The part of a read round that belongs to one connection.
enum HeldReads {
    Ordered(ConnectionId, Vec<PendingRequest>),
    Multiplexed(CallAddress, Requester, Request),
}

pub struct Dispatcher {
    shared: Arc<SharedState>,
    counters: Arc<NetCounters>,
    loop_id: LoopId,
    admission: Admission,
    scheduler: Scheduler<QueuedWork>,
    waiting: WaitingRequests,
    /// See [`Dispatcher::begin_turn`].
    awaits_input: bool,
    /// See [`Dispatcher::set_work_min`].
    work_bytes_min: usize,
    /// See [`Dispatcher::take_work_bytes`].
    work_bytes: usize,
    /// `None`: consensus answers all reads without a lease.
    rounds: Option<ReadRounds<HeldReads>>,
    tickets: Tickets,
    /// The last user that the certificate of each multiplexed connection has logged in.
    certified: BTreeMap<ConnectionId, Caller>,
    outgoing: OutgoingQueue,
    has_stopped: bool,
}

impl Dispatcher {
    pub fn new(
        loop_id: LoopId,
        shared: Arc<SharedState>,
        counters: Arc<NetCounters>,
        requests_max: usize,
    ) -> Dispatcher {
        Dispatcher {
            admission: Admission::new(requests_max, shared.refusals.clone()),
            shared,
            counters,
            loop_id,
            scheduler: Scheduler::default(),
            waiting: WaitingRequests::default(),
            awaits_input: false,
            work_bytes_min: 0,
            work_bytes: 0,
            rounds: None,
            tickets: Tickets::new(loop_id),
            certified: BTreeMap::new(),
            outgoing: OutgoingQueue::default(),
            has_stopped: false,
        }
    }

    /// The loop becomes one of several. It shares the limit on requests, and answers short reads also without a lease.
    pub fn join_group(&mut self, requests: BudgetShare) {
        self.admission.share_budget(requests);
        self.rounds = Some(ReadRounds::new(self.loop_id));
    }

    pub fn loop_id(&self) -> LoopId {
        self.loop_id
    }

    #[inline]
    pub fn shared(&self) -> &SharedState {
        &self.shared
    }

    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Whether all windows and queues are empty. Tests find lost charges with it.
    pub fn is_drained(&self) -> bool {
        self.scheduler.is_drained() && self.waiting.count() == 0 && self.waiting.bytes() == 0
    }

    /// See [`Admission::set_memory`].
    #[inline]
    pub fn set_memory(&mut self, memory: Memory) {
        self.admission.set_memory(memory);
    }

    #[inline]
    fn count_request(&self, request: &Request) {
        self.counters.count_request(request);
        self.shared.read_samples.on_request(request);
    }

    /// `reply` ends this many `requests` of clients, for which the admission has counted `admitted`.
    #[inline]
    fn count_reply(&mut self, reply: &Reply, requests: u32, admitted: u32) {
        self.counters.count_reply(reply, requests);
        self.admission.give_back(admitted as usize);
    }

    // ---- requests of ordered connections -------------------------------------------------------------------

    /// See [`Conversation::follow_access`](crate::Conversation::follow_access). Call it before the connection's next requests.
    #[inline]
    pub fn follow_access(&mut self, client: &mut OrderedClient, certificate_name: impl FnOnce() -> Option<String>) {
        if client.conversation.follow_access(&self.shared, certificate_name).is_some() {
            self.outgoing.push(FromNet::Certified(client.requester()));
        }
    }

    /// Admits the requests in the input, and encodes the answers. Appends to `pending` the requests whose turn has come.
    #[inline]
    pub fn advance(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
    ) -> Result<OtherSide, CloseReason> {
        client.conversation.on_level(self.shared.served.level());
        client.conversation.advance(&mut self.admission, pending)
    }

    /// Reads the connection's oldest open requests, if they are short reads and this node has published a lease. After `Some`, call
    /// [`Dispatcher::confirm_batch`] before [`Dispatcher::advance`].
    pub fn read_batch(&self, client: &mut OrderedClient, pending: &[PendingRequest]) -> Option<Unconfirmed<ReadBatch>> {
        if !pending.is_empty() {
            local_reads::read_pending(&self.shared, client.conversation.caller(), pending)
        } else if self.admission.has_room() && self.admission.memory() == Memory::Free {
            local_reads::read_gets(&self.shared, &mut client.conversation)
        } else {
            None
        }
    }

    /// `now` must be sampled after [`Dispatcher::read_batch`]. Takes the answered requests off `pending`, and shows each to `on_read`.
    /// `None`: the lease has ended too early, so the answers are withdrawn.
    pub fn confirm_batch(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        batch: Unconfirmed<ReadBatch>,
        now: Moment,
        mut on_read: impl FnMut(&Request),
    ) -> Option<ConfirmedReads> {
        let Some(ReadBatch { gets, replies }) = local_reads::confirm(&self.shared, batch, now) else {
            client.conversation.withdraw_gets();
            return None;
        };
        client.conversation.confirm_gets(&gets);
        self.counters.count_reads(gets.count);
        let mut confirmed =
            ConfirmedReads { gets: gets.count, replies: replies.len(), work_bytes: gets.count * TURN_READ_COST_BYTES };
        if replies.is_empty() {
            return Some(confirmed);
        }
        for (read, reply) in pending.drain(..replies.len()).zip(replies) {
            on_read(&read.request);
            confirmed.work_bytes += local_reads::work_bytes(&read.request, &reply);
            self.answer_locally(client, &read, reply);
        }
        Some(confirmed)
    }

    #[inline]
    fn answer_locally(&mut self, client: &mut OrderedClient, read: &PendingRequest, reply: Reply) {
        self.count_request(&read.request);
        self.count_reply(&reply, read.requests, read.admitted);
        client.on_reply(read.sequence, reply, &mut self.admission);
    }

    /// Takes the `pending` requests that the lease has not answered. Call it after each [`Dispatcher::advance`].
    #[inline]
    pub fn submit(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        clock: &dyn Fn() -> Moment,
    ) {
        if let Some(first) = pending.first() {
            if let Some(rounds) = &mut self.rounds
                && client.try_hold(first, &self.shared)
            {
                rounds.add(HeldReads::Ordered(client.id(), pending.split_off(0)));
            } else {
                self.send(client, pending, clock);
            }
        }
        client.maybe_end_wait(&mut self.admission, &mut self.outgoing);
    }

    /// The connection ends. Drops the requests that consensus has not got, and ends its watches. A second call has no effect.
    pub fn close_ordered(&mut self, client: &mut OrderedClient, pending: &mut Vec<PendingRequest>) {
        let queued = self.waiting.take_all_ordered(&mut client.queue, &mut self.scheduler);
        pending.extend(queued.into_iter().map(|queued| queued.pending));
        self.discard(pending);
        self.admission.give_back(client.conversation.requests().take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }

    fn discard(&mut self, pending: &mut Vec<PendingRequest>) {
        self.admission.give_back(pending.drain(..).map(|request| request.admitted as usize).sum());
    }

    // ---- requests of multiplexed connections, which come through a `RequestContext` ------------------------

    fn on_certified(&mut self, connection: ConnectionId, requester: Requester) {
        if self.certified.insert(connection, requester.caller) != Some(requester.caller) {
            self.outgoing.push(FromNet::Certified(requester));
        }
    }

    #[inline]
    fn read_by_lease(&mut self, caller: Caller, request: &Request, clock: &dyn Fn() -> Moment) -> Option<Reply> {
        if self.has_stopped {
            return None;
        }
        let reply = local_reads::read_one(&self.shared, caller, request, clock)?;
        self.count_request(request);
        self.counters.count_reply(&reply, 1);
        self.work_bytes += local_reads::work_bytes(request, &reply);
        Some(reply)
    }

    /// Starts a call that the scheduler has admitted with `charge`.
    #[inline]
    fn start_call(&mut self, call: CallRequest, charge: Charge) -> Result<(), Error> {
        let CallRequest { address, requester, request } = call;
        if let Err(error) = self.count_call(&request) {
            self.scheduler.on_answer(charge, &Err(error.clone()));
            return Err(error);
        }
        self.tickets.set_requester(self.shared_requester(requester), &mut self.outgoing);
        let description = request.describe();
        if description.is_write() {
            self.tickets.add_write(request, address, charge, self.shared.served.level(), &mut self.outgoing);
        } else if let Subject::Value(_) = description.subject {
            self.tickets.add_get(request, address, charge, &mut self.outgoing);
        } else if description.wait().is_some() {
            self.admission.begin_wait();
            // The watch engine shares its work by address, also without users.
            self.tickets.set_requester(requester, &mut self.outgoing);
            self.tickets.add_poll(request, address, &mut self.outgoing);
        } else {
            self.tickets.add_read(request, address, charge, &mut self.outgoing);
        }
        Ok(())
    }

    #[inline]
    fn count_call(&mut self, request: &Request) -> Result<(), Error> {
        if !self.admission.try_take(request) {
            let message = format!("{} requests are in progress; try again later", self.admission.requests_max());
            return Err(Error::new(ErrorCode::Busy, message));
        }
        self.count_request(request);
        Ok(())
    }

    /// While the cluster has no users, all clients count as one. So they all share their tickets.
    #[inline]
    fn shared_requester(&self, requester: Requester) -> Requester {
        if self.shared.served.access_changes() == 0 { Requester::local(requester.caller) } else { requester }
    }

    fn end_wait_of_call(&mut self, connection: ConnectionId, call: u32) {
        self.tickets.end_wait(connection, call, &mut self.outgoing);
    }

    /// The connection ends, and so do the waits of its polls.
    pub fn close_multiplexed(&mut self, connection: ConnectionId) {
        self.certified.remove(&connection);
        self.tickets.end_all_waits(connection, &mut self.outgoing);
    }

    // ---- the way out ---------------------------------------------------------------------------------------

    /// Closes the requests that several connections share, so that they can leave: the get, the run and the confirmation.
    #[inline]
    pub fn end_batch(&mut self) {
        self.tickets.end_batch(&mut self.outgoing);
        if let Some(rounds) = &mut self.rounds
            && let Some(confirmation) = rounds.close_round()
        {
            self.outgoing.push(confirmation);
        }
    }

    #[inline]
    pub fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The events for consensus. Each request among them needs one call of [`Dispatcher::on_reply`].
    #[inline]
    pub fn take_outgoing(&mut self) -> std::vec::Drain<'_, Outgoing> {
        self.outgoing.drain()
    }

    // ---- the way back --------------------------------------------------------------------------------------

    /// The connection that waits for the answer to `address`; the first one, if several share it.
    pub fn client_of(&self, address: ReplyAddress) -> Option<ConnectionId> {
        let ReplyAddress::Ticket(_, ticket) = address else { return address.connection() };
        self.tickets.calls(ticket)?.first().map(|(connection, _)| *connection)
    }

    /// Passes an answer to all its receivers. The answer to a confirmation may add outgoing requests.
    #[inline]
    pub fn on_reply(&mut self, origin: &Origin, reply: Reply, recipients: &mut impl Recipients) {
        self.scheduler.on_answer(origin.charge, &reply.result);
        match origin.address {
            ReplyAddress::Connection(_, id) => self.answer_connection(id, origin, reply, recipients),
            ReplyAddress::Ticket(_, ticket) => self.answer_ticket(ticket, reply, recipients),
            ReplyAddress::Confirmation(_) => self.on_confirmation(origin, reply, recipients),
        }
    }

    #[inline]
    fn answer_connection(
        &mut self,
        id: ConnectionId,
        origin: &Origin,
        mut reply: Reply,
        recipients: &mut impl Recipients,
    ) {
        // Consensus has finished the request, even if the connection is closed.
        self.count_reply(&reply, origin.requests, origin.admitted);
        if let Err(error) = &mut reply.result
            && let Some(client) = recipients.ordered(id)
        {
            client.on_error(error.code, &self.shared);
            if error.code == ErrorCode::LoginRequired
                && origin.requester.caller.is_anonymous()
                && let Some(name) = recipients.certificate_name(id)
            {
                UnmatchedCertificate::new(name, &self.shared).revise(error);
            }
        }
        if let Some(client) = recipients.ordered(id) {
            client.on_reply(origin.sequence, reply, &mut self.admission);
            recipients.on_replied(id, origin.requests);
        }
    }

    fn answer_ticket(&mut self, ticket: TicketId, reply: Reply, recipients: &mut impl Recipients) {
        let Some(calls) = self.tickets.calls(ticket).map(|calls| calls.len() as u32) else { return };
        self.count_reply(&reply, calls, calls);
        self.tickets.answer(ticket, reply.result, &mut self.admission, recipients);
    }

    #[inline(never)]
    fn on_confirmation(&mut self, origin: &Origin, reply: Reply, recipients: &mut impl Recipients) {
        let Some(rounds) = &mut self.rounds else { return };
        rounds.on_reply(origin, reply);
        while let Some((round, confirmation)) = self.rounds.as_mut().and_then(ReadRounds::take_answered) {
            self.end_round(round, &confirmation, recipients);
        }
    }

    /// Answers the reads of a round. Those that the state can't answer go to consensus.
    fn end_round(&mut self, round: Vec<HeldReads>, confirmation: &Confirmation, recipients: &mut impl Recipients) {
        let mut replies = Vec::new();
        for held in round {
            match held {
                HeldReads::Ordered(id, batch) => self.end_held_batch(id, batch, confirmation, &mut replies, recipients),
                HeldReads::Multiplexed((id, tag), requester, read) => {
                    local_reads::read_confirmed(
                        &self.shared,
                        requester.caller,
                        confirmation,
                        None,
                        [&read],
                        &mut replies,
                    );
                    if let Some(reply) = replies.pop() {
                        self.count_reply(&reply, 1, 1);
                        recipients.on_answer(id, tag, reply.result);
                    } else {
                        self.tickets.set_requester(requester, &mut self.outgoing);
                        self.tickets.add_read(read, (id, tag), Charge::NONE, &mut self.outgoing);
                    }
                }
            }
        }
    }

    /// `replies` is empty scratch space.
    fn end_held_batch(
        &mut self,
        id: ConnectionId,
        mut batch: Vec<PendingRequest>,
        confirmation: &Confirmation,
        replies: &mut Vec<Reply>,
        recipients: &mut impl Recipients,
    ) {
        let Some(client) = recipients.ordered(id) else { return self.discard(&mut batch) };
        if let Confirmation::Failed(Reply { result: Err(error), .. }) = confirmation {
            client.on_error(error.code, &self.shared);
        }
        let caller = client.conversation.caller();
        let answerable = client.answerable(&batch);
        let mut answered = 0;
        let mut large = None;
        while answered < answerable {
            let reads = &batch[answered..answerable];
            let requests = reads.iter().map(|read| &read.request);
            local_reads::read_confirmed(&self.shared, caller, confirmation, confirmation.leader(), requests, replies);
            if replies.is_empty() {
                break;
            }
            answered += replies.len();
            for (read, reply) in reads.iter().zip(replies.drain(..)) {
                if large.is_none() && is_large(&reply) {
                    large = UnreadAnswer::of(&read.request, caller);
                }
                self.answer_locally(client, read, reply);
            }
        }
        batch.drain(..answered);
        client.end_hold(&batch);
        self.send(client, &mut batch, &|| Moment::ZERO);
        client.maybe_end_wait(&mut self.admission, &mut self.outgoing);
        if let Some(memory) = recipients.on_round_ended(id, answered, large) {
            self.set_memory(memory);
        }
    }

    /// Consensus has ended. Answers all open calls of multiplexed connections, and refuses further ones.
    pub fn stop(&mut self, recipients: &mut impl Recipients) {
        self.end_batch();
        self.outgoing.drain();
        self.has_stopped = true;
        self.refuse_waiting(recipients);
        let held = self.rounds.as_mut().map(ReadRounds::take_all).unwrap_or_default();
        self.end_round(held, &Confirmation::Failed(Reply::refused(ErrorCode::ShuttingDown, STOPPED, None)), recipients);
        for ticket in self.tickets.ids() {
            let code = if self.tickets.is_write(ticket) { ErrorCode::OutcomeUnknown } else { ErrorCode::ShuttingDown };
            self.answer_ticket(ticket, Reply::refused(code, STOPPED, None), recipients);
        }
    }
}
