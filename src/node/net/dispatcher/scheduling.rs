//! Passes the requests of clients through the scheduler.
//!
//! An *admission window* limits the total cost of the requests in progress. A request goes to consensus at once if its
//! window has capacity. The request then occupies a part of the window, its *charge*. If the window is full, the
//! request waits in a fair queue. [`Dispatcher::admit_waiting`] admits waiting requests after replies have freed
//! capacity.
//!
//! The module `scheduler` contains the windows and the queues. This file connects the scheduler to the connections,
//! which are *ordered* (lines, frames or RESP) or *multiplexed* (HTTP or gRPC). The event loops run this code. The code
//! does no I/O.

use std::sync::atomic::Ordering::Relaxed;

use raftkv_api::{Error, ErrorCode, Reply, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, ConnectionId, RequestClass, Requester};
use raftkv_interthread::fair_queue::Flow;

use super::STOPPED;
use super::scheduler::demand::Demand;
use super::scheduler::{Objective, WindowPart};
use super::waiting::{QueuedCall, QueuedRequest, QueuedWork, WaitingRequests};
use super::write_pattern::LIGHT_BYTES_MAX;
use crate::{Dispatcher, OrderedClient, PendingRequest, Recipients};

impl Dispatcher {
    #[inline]
    pub fn waiting(&self) -> &WaitingRequests {
        &self.waiting
    }

    /// The size of this loop's admission window for one request class, in bytes of cost.
    pub fn window_of(&self, class: RequestClass) -> u64 {
        self.scheduler.window_of(class)
    }

    /// Updates the scheduler's metrics. The metrics change only in turns of the event loop that call `Scheduler::tick`.
    /// So the other turns skip this method.
    pub(crate) fn publish_gauges(&self) {
        self.counters.waiting_requests.store(self.waiting.count(), Relaxed);
        self.counters.read_window_bytes.store(self.window_of(RequestClass::Reads) as usize, Relaxed);
        self.counters.write_window_bytes.store(self.window_of(RequestClass::Writes) as usize, Relaxed);
    }

    /// Returns the client's user, address and connection. A fair queue divides the capacity by these three keys.
    pub fn flow_of(&mut self, requester: Requester, id: ConnectionId) -> Flow {
        self.waiting.flow_of(&self.shared, requester, id)
    }

    /// Sets a minimum for the estimated work of each request. Tests use the minimum to fill the windows with few
    /// requests.
    pub fn set_work_min(&mut self, bytes: usize) {
        self.work_bytes_min = bytes;
    }

    /// Returns the estimated work of all requests since the last call of this method. The bytes of the requests
    /// themselves are not included.
    #[inline]
    pub fn take_work_bytes(&mut self) -> usize {
        std::mem::take(&mut self.work_bytes)
    }

    /// Estimates the cost of a request, and adds its work to the running total. Returns `None` if the request bypasses
    /// the scheduler.
    #[inline]
    pub(super) fn assess(&mut self, request: &Request) -> Option<Demand> {
        let demand = Demand::from_request(request)?;
        self.work_bytes += demand.work_bytes;
        Some(Demand { work_bytes: demand.work_bytes.max(self.work_bytes_min), ..demand })
    }

    /// Tells all loops that a light writer is active, so that they favour latency over throughput for a while. A *light
    /// writer* is a client with only a few small writes open.
    #[inline]
    pub(super) fn note_light_write(&self) {
        self.shared.light_writers.note_own(self.shared.status.cluster_second());
    }

    /// Returns the request's charge if the request may go to consensus now, or `None` if it must wait. A `demand` of
    /// `None` means that the request bypasses the scheduler, and may always go.
    #[inline]
    fn try_admit(&mut self, demand: Option<Demand>) -> Option<Charge> {
        demand.map_or(Some(Charge::NONE), |demand| self.scheduler.try_admit(demand))
    }

    /// Sends or queues the `pending` requests of an ordered connection. If a request must wait, all later requests wait
    /// behind it, so that the connection keeps its order.
    pub(super) fn send(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        clock: &dyn Fn() -> Moment,
    ) {
        let mut queued_at = None;
        let reply_bytes = client.pipeline.requests.last_reply_bytes();
        // A client with few bytes of open writes and no further input is a light writer.
        if (1..=LIGHT_BYTES_MAX).contains(&client.pipeline.requests.writing_bytes())
            && client.pipeline.input.bytes.is_empty()
        {
            self.note_light_write();
        }
        for next in pending.drain(..) {
            self.count_request(&next.request);
            let mut demand = self.assess(&next.request).map(|demand| demand.expecting(reply_bytes));
            if next.is_interleaved {
                // Such a read waits for a commit, which must not shrink the window of the other reads.
                demand = demand.map(|demand| Demand { class: RequestClass::Writes, ..demand });
            } else if let Request::Script(_) = next.request {
                self.counters.count_writes(next.requests - 1);
            }
            if client.queue.is_empty()
                && let Some(charge) = self.try_admit(demand)
            {
                client.send(next, charge, &mut self.admission, &mut self.outgoing);
            } else {
                let since = *queued_at.get_or_insert_with(clock);
                self.waiting.push_ordered(&mut client.queue, QueuedRequest { pending: next, demand, since });
            }
        }
        if queued_at.is_some() {
            self.enqueue_ordered(client);
        }
    }

    /// Enters the connection into the fair queue, and stops reading from it until its waiting requests are admitted.
    fn enqueue_ordered(&mut self, client: &mut OrderedClient) {
        let id = client.id();
        let flow = self.flow_of(client.requester(), id);
        client.queue.schedule(id, flow, &mut self.scheduler);
        client.pipeline.input.pause();
    }

    /// Begins a turn of the event loop. The previous turn may have suspended admission until a connection's socket is
    /// read again (see `awaits_input`). This method resumes admission.
    #[inline]
    pub fn begin_turn(&mut self) {
        self.awaits_input = false;
    }

    /// Whether requests wait only for the next turn. The connection for which admission was suspended may have nothing more to do.
    #[inline]
    pub fn has_suspended_requests(&self) -> bool {
        self.awaits_input && self.scheduler.admissible_class().is_some()
    }

    /// Admits requests from the fair queues, as far as the windows have capacity. Reads the `clock` only if a request
    /// waits, or if a window is measuring the delay of a request.
    #[inline]
    pub fn admit_waiting(&mut self, clock: impl FnOnce() -> Moment, recipients: &mut impl Recipients) {
        if self.scheduler.needs_tick() {
            self.admit_from_queues(clock(), recipients);
            self.publish_gauges();
        }
    }

    #[inline(never)]
    fn admit_from_queues(&mut self, now: Moment, recipients: &mut impl Recipients) {
        if self.shared.status.is_stopping() {
            return self.refuse_waiting(recipients);
        }
        let second = self.shared.status.cluster_second();
        let objective =
            if self.shared.light_writers.has_any(second) { Objective::Latency } else { Objective::Throughput };
        self.scheduler.tick(now, second, objective);
        // The calls from the fair queue must not join the request of a call that has not waited. So send the joinable
        // requests first.
        self.pending_calls.end_batch(&mut self.outgoing);
        let is_contended = self.scheduler.is_contended();
        self.awaits_input &= is_contended;
        while !self.awaits_input
            && let Some((batch, part)) = self.scheduler.next()
        {
            for work in batch {
                match work {
                    QueuedWork::Ordered { id, requests } => {
                        let has_resumed = self.admit_ordered(id, requests, part, recipients);
                        self.awaits_input = is_contended && has_resumed && recipients.has_input(id);
                    }
                    QueuedWork::Call(queued) => self.admit_call(*queued, part, now, recipients),
                }
            }
        }
        self.pending_calls.end_batch(&mut self.outgoing);
        self.outgoing.set_queued_at(Moment::ZERO);
        // The second tick starts the timer of a request that was just admitted.
        self.scheduler.tick(now, second, objective);
    }

    /// Admits the first `requests` that wait at an ordered connection. Returns true if no request waits any more. The
    /// loop then reads from the connection again.
    fn admit_ordered(
        &mut self,
        id: ConnectionId,
        requests: usize,
        part: WindowPart,
        recipients: &mut impl Recipients,
    ) -> bool {
        let client = recipients.ordered(id).expect("the close of a connection ends its wait");
        for QueuedRequest { pending, demand, since } in self.waiting.take_ordered(&mut client.queue, requests) {
            let charge = demand.map_or(Charge::NONE, |demand| self.scheduler.admit(part, demand));
            self.outgoing.set_queued_at(since);
            client.send(pending, charge, &mut self.admission, &mut self.outgoing);
        }
        client.maybe_end_wait(&mut self.admission, &mut self.outgoing);
        if !client.queue.is_empty() {
            self.enqueue_ordered(client);
            return false;
        }
        client.pipeline.input.resume();
        recipients.on_resumed(id);
        true
    }

    /// Starts a multiplexed call that has left the fair queue, unless its deadline has passed.
    fn admit_call(&mut self, queued: QueuedCall, part: WindowPart, now: Moment, recipients: &mut impl Recipients) {
        self.waiting.forget_call(&queued);
        let (id, tag) = queued.call.address;
        let started = if queued.deadline.is_some_and(|deadline| deadline <= now) {
            Err(Error::new(
                ErrorCode::Timeout,
                "the call has reached its deadline before its turn; nothing was changed",
            ))
        } else {
            let charge = self.scheduler.admit(part, queued.demand);
            self.outgoing.set_queued_at(queued.since);
            self.start_call(queued.call, charge)
        };
        if let Err(error) = started {
            recipients.on_reply(id, tag, Err(error));
        }
    }

    /// Answers all requests in the fair queues with `shutting_down`, because the node stops. Consensus would refuse
    /// these requests too, but the consensus thread may have ended already.
    #[cold]
    pub(super) fn refuse_waiting(&mut self, recipients: &mut impl Recipients) {
        let refusal = || Reply::refused(ErrorCode::ShuttingDown, STOPPED, None);
        while let Some(work) = self.scheduler.take_any() {
            match work {
                QueuedWork::Call(queued) => {
                    self.waiting.forget_call(&queued);
                    let (id, tag) = queued.call.address;
                    recipients.on_reply(id, tag, refusal().result);
                }
                QueuedWork::Ordered { id, .. } => {
                    let client = recipients.ordered(id).expect("the close of a connection ends its wait");
                    client.pipeline.input.resume();
                    let queued = self.waiting.take_all_ordered(&mut client.queue, &mut self.scheduler);
                    for origin in Vec::from_iter(queued.iter().map(|queued| client.origin_of(&queued.pending))) {
                        self.reply_to_connection(id, &origin, refusal(), recipients);
                    }
                }
            }
        }
    }
}
