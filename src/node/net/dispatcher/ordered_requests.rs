//! Takes the requests of ordered connections (lines, frames and RESP), and passes them on towards consensus. Under a
//! leader lease, the event loop answers short reads, such as gets, itself.
//!
//! The event loop calls these methods for one connection at a time. The comment on [`Dispatcher`] says in which order.
//! The connection's pipeline *releases* a request as soon as the request can't overtake an earlier request. A released
//! request stays in the list `pending` until it is answered or submitted. The code does no I/O.
//!
//! The loop reads by lease in batches, with the steps that `local_reads` describes. A batch begins with the connection's
//! oldest unanswered request. A *simple get* reads one key, and is decoded directly from the input buffer. Other requests
//! have a *slot* in the connection's request queue.
//!
//! | the oldest request | the batch | its replies |
//! |---|---|---|
//! | is a simple get that is still in the input buffer | the simple gets at the front of the input | go straight into the output buffer |
//! | is a short read with a slot in the request queue | the short reads at the front of `pending` | go into their slots |

use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, Reply, Request};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::events::{FromNet, reply_cost_bytes};
use raftkv_interthread::reads::Unconfirmed;

use super::{Dispatcher, HeldReads, local_reads};
use crate::{Admission, MemoryPressure, OrderedClient, PendingRequest, RepliedGets};

impl Dispatcher {
    /// Updates the connection's user if the cluster's users have changed. If the connection's certificate now names a
    /// different user, reports that login to consensus. After an error, close the connection.
    #[inline(always)]
    pub fn refresh_user(
        &mut self,
        client: &mut OrderedClient,
        certificate_name: impl FnOnce() -> Option<String>,
    ) -> Result<(), CloseReason> {
        if !client.pipeline.must_refresh_user(&self.shared) {
            return Ok(());
        }
        if client.pipeline.refresh_user(&self.shared, certificate_name()) {
            self.outgoing.push(FromNet::Certified(client.requester()));
        }
        client.pipeline.follow_redis_prefix()
    }

    /// The limit against which a connection's pipeline counts its requests.
    #[inline]
    pub(crate) fn admission_mut(&mut self) -> &mut Admission {
        &mut self.admission
    }

    /// Releases the connection's reads that wait between its writes. It runs each read once on this node's state, only to learn the size
    /// of the reply.
    #[inline(never)]
    pub fn interleave_reads(&mut self, client: &mut OrderedClient, pending: &mut Vec<PendingRequest>) {
        let estimate_reply = |read: &Request| {
            let reply =
                self.shared.served.read_confirmed(Caller::NODE, Revision::ZERO, |view| view.reply(read, None))?;
            self.work_bytes += local_reads::work_bytes(read, &reply);
            Some(reply_cost_bytes(&reply))
        };
        client.pipeline.requests.interleave_reads(&self.admission, pending, estimate_reply);
    }

    /// Answers the simple gets at the front of the input, provisionally until [`Dispatcher::confirm_gets`]. Returns `None`
    /// if the input does not begin with such a get, or if this node has no leader lease.
    #[inline]
    pub fn read_gets(&self, client: &mut OrderedClient) -> Option<Unconfirmed<RepliedGets>> {
        // This fast path bypasses the limits on requests and on memory, so it needs capacity under both limits.
        if !self.admission.has_capacity() || self.admission.memory_pressure() != MemoryPressure::Low {
            return None;
        }
        let caller = client.pipeline.caller();
        let gets = client.pipeline.simple_gets()?;
        self.shared.served.read(caller, |view| gets.reply(view, &self.shared.read_samples))
    }

    /// Makes the replies to `gets` final, and returns their number. Returns `None` if `clock` shows that the lease has
    /// expired. The replies are then withdrawn, and the gets stay in the input.
    pub fn confirm_gets(
        &mut self,
        client: &mut OrderedClient,
        gets: Unconfirmed<RepliedGets>,
        clock: impl FnOnce() -> Moment,
    ) -> Option<usize> {
        let Some(gets) = self.check_lease(gets, clock) else {
            client.pipeline.withdraw_gets();
            return None;
        };
        client.pipeline.confirm_gets(&gets);
        self.counters.count_reads(gets.count);
        Some(gets.count)
    }

    /// Answers the short reads at the front of `pending`, provisionally until [`Dispatcher::confirm_pending`]. Returns
    /// `None` if `pending` does not begin with such a read, or if this node has no leader lease.
    pub fn read_pending(&self, client: &OrderedClient, pending: &[PendingRequest]) -> Option<Unconfirmed<Vec<Reply>>> {
        let may_read = |read: &&PendingRequest| read.may_read_locally && read.request.describe().is_short_read();
        pending.first().filter(may_read)?;
        self.shared.served.read(client.pipeline.caller(), |view| {
            let reads = pending.iter().take_while(may_read).map(|read| &read.request);
            let mut replies = Vec::new();
            local_reads::read_some(view, view.leader, reads, &mut replies)?;
            Some(replies)
        })
    }

    /// Puts `replies` into their slots, removes their requests from `pending`, and calls `on_read` for each request.
    /// Returns the work of these reads, in bytes. Returns `None` and leaves the requests open if `clock` shows that the
    /// lease has expired.
    pub fn confirm_pending(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        replies: Unconfirmed<Vec<Reply>>,
        clock: impl FnOnce() -> Moment,
        mut on_read: impl FnMut(&Request),
    ) -> Option<usize> {
        let replies = self.check_lease(replies, clock)?;
        let mut work_bytes = 0;
        for (read, reply) in pending.drain(..replies.len()).zip(replies) {
            debug_assert!(read.may_read_locally, "the lease can't confirm {read:?}");
            on_read(&read.request);
            work_bytes += local_reads::work_bytes(&read.request, &reply);
            self.reply_locally(client, &read, reply);
        }
        Some(work_bytes)
    }

    /// Samples the clock after a batch of reads, and returns the batch if the lease is still valid.
    #[inline]
    fn check_lease<T>(&self, batch: Unconfirmed<T>, clock: impl FnOnce() -> Moment) -> Option<T> {
        #[cfg(feature = "mutants")]
        let clock = || crate::mutants::lease_time(clock);
        local_reads::confirm(&self.shared, batch, clock())
    }

    /// Gives the connection a reply that the loop has read itself.
    #[inline]
    pub(super) fn reply_locally(&mut self, client: &mut OrderedClient, read: &PendingRequest, reply: Reply) {
        #[cfg(any(test, feature = "mutants"))]
        client.check_local_read(read);
        self.count_request(&read.request);
        self.count_reply(&reply, read.requests, read.admitted.into());
        client.on_reply(read.sequence, reply, &mut self.admission);
    }

    /// Passes all `pending` requests to the scheduler or to a read round. In a read round, reads wait until consensus
    /// confirms that this node's state is current.
    #[inline]
    pub fn submit(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        clock: &dyn Fn() -> Moment,
    ) {
        if !pending.is_empty() {
            #[cfg(feature = "mutants")]
            crate::inspection::report(crate::inspection::LoopStep::Submitted(self.loop_id, client.id(), pending));
            if self.uses_read_rounds && client.try_hold(pending, &self.shared) {
                self.rounds.add(HeldReads::Ordered(client.id(), pending.split_off(0)));
            } else {
                self.send(client, pending, clock);
            }
        }
        client.maybe_end_wait(&mut self.admission, &mut self.outgoing);
    }

    /// Forgets a connection that has ended. Drops its requests that have not reached consensus, and ends its watches. A
    /// second call has no effect.
    pub fn close_ordered(&mut self, client: &mut OrderedClient, pending: &mut Vec<PendingRequest>) {
        let queued = self.waiting.take_all_ordered(&mut client.queue, &mut self.scheduler);
        #[cfg(feature = "mutants")]
        if !queued.is_empty() {
            crate::inspection::report(crate::inspection::LoopStep::ClosedWhileWaiting);
        }
        pending.extend(queued.into_iter().map(|queued| queued.pending));
        self.discard(pending);
        self.admission.release(client.pipeline.requests.take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }

    /// Drops requests that will never reach consensus, and stops counting them against the limit on requests in
    /// progress.
    pub(super) fn discard(&mut self, pending: &mut Vec<PendingRequest>) {
        self.admission.release(pending.drain(..).map(|request| request.admitted as usize).sum());
    }
}
