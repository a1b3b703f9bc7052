//! Takes the requests of ordered connections (lines, frames and RESP), and passes them on towards consensus. Under a
//! leader lease, the event loop answers short reads, such as gets, itself.
//!
//! The event loop calls these methods for one connection at a time. The comment on [`Dispatcher`] says in which order.
//! The connection's pipeline *releases* a request as soon as the request can't overtake an earlier request. A released
//! request stays in the list `pending` until it is answered or submitted. The code does no I/O.

use raftkv_api::{CloseReason, Reply, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::FromNet;
use raftkv_interthread::reads::Unconfirmed;

use super::{Dispatcher, HeldReads, local_reads};
use crate::limits::TURN_READ_COST_BYTES;
use crate::{ConfirmedReads, MemoryPressure, OrderedClient, OtherSide, PendingRequest, ReadBatch};

impl Dispatcher {
    /// Updates the connection's user if the cluster's users have changed. If the connection's certificate now names a
    /// different user, reports that login to consensus.
    #[inline(always)]
    pub fn refresh_user(&mut self, client: &mut OrderedClient, certificate_name: impl FnOnce() -> Option<String>) {
        let is_outdated = client.pipeline.requests.user.is_outdated(&self.shared);
        if is_outdated && client.pipeline.refresh_user(&self.shared, certificate_name()) {
            self.outgoing.push(FromNet::Certified(client.requester()));
        }
    }

    /// Decodes the requests in the connection's input, and encodes its ready answers. Appends the released requests to
    /// `pending`. After an error, close the connection.
    #[inline]
    pub fn advance(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
    ) -> Result<OtherSide, CloseReason> {
        client.pipeline.set_feature_level(self.shared.served.level());
        client.pipeline.advance(&mut self.admission, pending)
    }

    /// Answers the connection's oldest open requests from the applied state, if they are short reads. Returns `None` if
    /// they are not short reads, or if this node has no leader lease. The answers are provisional until
    /// [`Dispatcher::confirm_batch`].
    pub fn read_batch(&self, client: &mut OrderedClient, pending: &[PendingRequest]) -> Option<Unconfirmed<ReadBatch>> {
        if !pending.is_empty() {
            local_reads::read_pending(&self.shared, client.pipeline.caller(), pending)
        } else if self.admission.has_capacity() && self.admission.memory_pressure() == MemoryPressure::Low {
            // `read_gets` answers gets directly from the input buffer, and bypasses the limits on requests and on
            // memory. So the loop uses this fast path only while it has capacity under both limits.
            local_reads::read_gets(&self.shared, &mut client.pipeline)
        } else {
            None
        }
    }

    /// Checks by `clock` that the lease is still valid, and then makes the answers of `batch` final. Also removes the
    /// answered requests from `pending`, and calls `on_read` for each removed request.
    ///
    /// Returns `None` if the lease has expired. The answers are then withdrawn, and their requests stay open.
    pub fn confirm_batch(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        batch: Unconfirmed<ReadBatch>,
        clock: impl FnOnce() -> Moment,
        mut on_read: impl FnMut(&Request),
    ) -> Option<ConfirmedReads> {
        #[cfg(feature = "mutants")]
        let clock = || crate::mutants::lease_time(clock);
        let Some(ReadBatch { gets, replies }) = local_reads::confirm(&self.shared, batch, clock()) else {
            client.pipeline.withdraw_gets();
            return None;
        };
        client.pipeline.confirm_gets(&gets);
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

    /// Gives the connection an answer that the loop has read itself.
    #[inline]
    pub(super) fn answer_locally(&mut self, client: &mut OrderedClient, read: &PendingRequest, reply: Reply) {
        self.count_request(&read.request);
        self.count_reply(&reply, read.requests, read.admitted);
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
        if let Some(first) = pending.first() {
            if self.uses_read_rounds && client.try_hold(first, &self.shared) {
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
        pending.extend(queued.into_iter().map(|queued| queued.pending));
        self.discard(pending);
        self.admission.give_back(client.pipeline.requests.take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }

    /// Drops requests that will never reach consensus, and stops counting them against the limit on requests in
    /// progress.
    pub(super) fn discard(&mut self, pending: &mut Vec<PendingRequest>) {
        self.admission.give_back(pending.drain(..).map(|request| request.admitted as usize).sum());
    }
}
