//! Takes the requests of multiplexed connections (HTTP and gRPC), and chooses the route of each request.
//!
//! A *multiplexed* connection carries independent *calls*, and each call can make several requests. The connection's
//! protocol reaches these methods through its [`RequestContext`](crate::RequestContext), on an event loop of the HTTP
//! port.
//!
//! A request leaves at once, waits in a read round, or waits in a fair queue. A *read round* collects short reads until
//! consensus has confirmed that this node's state is current. An *admission window* limits the work in progress. A
//! request waits in a fair queue while its window is full. The module `pending_calls` remembers each call until its
//! reply arrives. The code does no I/O.

use raftkv_api::access::Caller;
use raftkv_api::{CapacityLimit, Error, ErrorCode, IfNotLeading, Reply, Request, Subject};
use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, ConnectionId, FromNet, RequestClass, Requester};

use super::scheduler::demand::Demand;
use super::waiting::{CallRequest, QueuedCall, QueuedWork};
use super::write_pattern::{StepWrites, WritePattern};
use super::{Dispatcher, HeldReads, STOPPED, local_reads};

/// The route of a request. A request needs a route only if the loop could not answer it under the leader lease.
enum CallRoute {
    /// The request bypasses the scheduler, because other limits apply to it. Examples are logins and the polls of
    /// watches.
    Unscheduled,
    /// The loop answers this short read itself, after consensus has confirmed the state.
    ReadRound,
    /// The request needs capacity in an admission window, and may have to wait in the fair queue.
    Scheduled(Demand),
}

impl Dispatcher {
    /// Chooses the route of a request, and sends or queues the request. If this method returns `Ok`, the reply comes
    /// later. If it returns an error, that error is the reply. If the request is still in the fair queue at its
    /// `deadline`, it gets `timeout`. Each write is added to the totals in `writes`.
    #[inline]
    pub(super) fn submit_call(
        &mut self,
        call: CallRequest,
        deadline: Option<Moment>,
        writes: &mut StepWrites,
        clock: &dyn Fn() -> Moment,
    ) -> Result<(), Error> {
        if self.has_stopped {
            return Err(Error::new(ErrorCode::ShuttingDown, STOPPED));
        }
        match self.choose_route(&call) {
            CallRoute::Unscheduled => self.start_call(call, Charge::NONE),
            CallRoute::ReadRound => self.hold_call(call),
            CallRoute::Scheduled(demand) => {
                if demand.class == RequestClass::Writes {
                    writes.count += 1;
                    writes.cost_bytes += demand.cost() as usize;
                }
                match self.scheduler.try_admit(demand) {
                    Some(charge) => self.start_call(call, charge),
                    None => self.queue_call(QueuedCall { call, demand, since: clock(), deadline }),
                }
            }
        }
    }

    #[inline(always)]
    fn choose_route(&mut self, call: &CallRequest) -> CallRoute {
        let Some(demand) = self.assess(&call.request) else { return CallRoute::Unscheduled };
        let may_join_round = self.holds_calls_in_rounds
            && call.request.describe().is_short_read()
            && self.shared.served.may_read_unseen(call.requester.caller, &call.request);
        if may_join_round { CallRoute::ReadRound } else { CallRoute::Scheduled(demand) }
    }

    /// Adds a short read to the open read round.
    #[inline]
    fn hold_call(&mut self, call: CallRequest) -> Result<(), Error> {
        self.count_call(&call.request)?;
        let requester = self.sharing_requester(call.requester);
        self.rounds.add(HeldReads::Multiplexed(CallRequest { requester, ..call }), IfNotLeading::Read);
        Ok(())
    }

    /// Puts a request into the fair queue, or refuses it if the waiting requests hold too much memory.
    fn queue_call(&mut self, queued: QueuedCall) -> Result<(), Error> {
        if !self.waiting.accepts(&queued) {
            self.shared.refusals.count(CapacityLimit::Queues);
            let message =
                format!("{} MiB of requests wait for their turn; try again later", self.waiting.bytes() >> 20);
            return Err(Error::new(ErrorCode::Busy, message));
        }
        let flow = self.flow_of(queued.call.requester, queued.call.address.0);
        self.waiting.push_call(flow, queued, &mut self.scheduler);
        Ok(())
    }

    /// Removes the requests of a call from the fair queues, and returns their number. The removed requests get no
    /// reply.
    pub(super) fn withdraw_call(&mut self, id: ConnectionId, call: u32) -> usize {
        let mut withdrawn = 0;
        while let Some(position) = self.waiting.find_call(id, call)
            && let Some(QueuedWork::Call(queued)) = self.scheduler.remove(position)
        {
            self.waiting.forget_call(&queued);
            withdrawn += 1;
        }
        withdrawn
    }

    /// Tells consensus that a certificate has logged a user in. Each call repeats the login, so only a change of the
    /// connection's user is reported.
    pub(super) fn on_certificate_login(&mut self, connection: ConnectionId, requester: Requester) {
        if self.certificate_users.insert(connection, requester.caller) != Some(requester.caller) {
            self.outgoing.push(FromNet::Certified(requester));
        }
    }

    /// Answers a short read from the applied state. Returns `None` if the request is not a short read, or if the node
    /// holds no valid lease.
    #[inline]
    pub(super) fn read_by_lease(
        &mut self,
        caller: Caller,
        request: &Request,
        clock: &dyn Fn() -> Moment,
    ) -> Option<Reply> {
        if self.has_stopped {
            return None;
        }
        let reply = local_reads::read_one(&self.shared, caller, request, clock)?;
        self.count_request(request);
        self.counters.count_reply(&reply, 1);
        self.work_bytes += local_reads::work_bytes(request, &reply);
        Some(reply)
    }

    /// Passes an admitted request to `pending_calls`. `charge` is the request's part of its admission window.
    #[inline]
    pub(super) fn start_call(&mut self, call: CallRequest, charge: Charge) -> Result<(), Error> {
        let CallRequest { address, requester, request } = call;
        if let Err(error) = self.count_call(&request) {
            // The request never reaches consensus, so no reply will free its charge. Free the charge here.
            self.scheduler.on_reply(charge, &Err(error.clone()));
            return Err(error);
        }
        self.pending_calls.set_requester(self.sharing_requester(requester), &mut self.outgoing);
        let description = request.describe();
        if description.is_write() {
            self.pending_calls.add_write(request, address, charge, &mut self.outgoing);
        } else if let Subject::Value(_) = description.subject {
            self.pending_calls.add_get(request, address, charge, &mut self.outgoing);
        } else if description.wait().is_some() {
            self.admission.begin_wait();
            // The watch engine divides its work among the clients' addresses, even in a cluster without users. So a
            // poll keeps its real requester.
            self.pending_calls.set_requester(requester, &mut self.outgoing);
            self.pending_calls.add_poll(request, address, &mut self.outgoing);
        } else {
            self.pending_calls.add_read(request, address, charge, &mut self.outgoing);
        }
        Ok(())
    }

    /// Counts a request against the limit on requests in progress. Returns the error `busy` at the limit.
    #[inline]
    fn count_call(&mut self, request: &Request) -> Result<(), Error> {
        if !self.admission.try_take(request) {
            #[cfg(feature = "mutants")]
            crate::inspection::report(crate::inspection::LoopStep::CallRefused);
            let message = format!("{} requests are in progress; try again later", self.admission.requests_max());
            return Err(Error::new(ErrorCode::Busy, message));
        }
        self.count_request(request);
        Ok(())
    }

    /// Returns the requester for a shared request. Calls can share a request only if their requesters are equal. If the
    /// cluster has never had a user, the client's address does not matter. The result then omits the address, so that
    /// the calls of all clients can share a request.
    #[inline]
    fn sharing_requester(&self, requester: Requester) -> Requester {
        if self.shared.served.access_changes() == 0 { Requester::local(requester.caller) } else { requester }
    }

    pub(super) fn end_wait_of_call(&mut self, connection: ConnectionId, call: u32) {
        self.pending_calls.end_wait(connection, call, &mut self.outgoing);
    }

    /// Forgets a connection that has ended, and ends the waits of its polls.
    pub fn close_multiplexed(&mut self, connection: ConnectionId) {
        self.certificate_users.remove(&connection);
        self.pending_calls.end_all_waits(connection, &mut self.outgoing);
    }

    /// Checks whether `writes` come from a *light writer*, a client with only a few small writes open. If so, tells the
    /// scheduler to favour latency over throughput. `writes` covers one call of the protocol's `advance`.
    #[inline]
    pub(crate) fn note_step_writes(&self, id: ConnectionId, pattern: &mut WritePattern, writes: StepWrites) {
        if writes.count > 0
            && pattern.on_step(writes, self.shared.status.cluster_second())
            && !self.waiting.has_backlog(id)
        {
            self.note_light_write();
        }
    }
}
