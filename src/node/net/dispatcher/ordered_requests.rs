//! Takes the requests of ordered connections (lines, frames and RESP), and answers their short reads under a lease.
//!
//! The event loop calls these methods for one connection at a time. The comment on [`Dispatcher`] has their order. The
//! list `pending` holds the requests that the connection's pipeline has released, and that have not been answered or
//! submitted yet. The code is pure.

use raftkv_api::{CloseReason, Reply, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::FromNet;
use raftkv_interthread::reads::Unconfirmed;

use super::{Dispatcher, HeldReads, local_reads};
use crate::limits::TURN_READ_COST_BYTES;
use crate::{ConfirmedReads, MemoryPressure, OrderedClient, OtherSide, PendingRequest, ReadBatch};

impl Dispatcher {
    /// Updates the connection's user if the cluster's users have changed. Tells consensus if the connection's
    /// certificate has thereby logged a user in.
    #[inline(always)]
    pub fn refresh_user(&mut self, client: &mut OrderedClient, certificate_name: impl FnOnce() -> Option<String>) {
        if client.pipeline.refresh_user(&self.shared, certificate_name).is_some() {
            self.outgoing.push(FromNet::Certified(client.requester()));
        }
    }

    /// Decodes the requests in the connection's input, and encodes its ready answers. Appends the requests that the
    /// connection's order releases to `pending`. After an error, close the connection.
    #[inline]
    pub fn advance(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
    ) -> Result<OtherSide, CloseReason> {
        client.pipeline.set_feature_level(self.shared.served.level());
        client.pipeline.advance(&mut self.admission, pending)
    }

    /// Answers the connection's oldest open requests from the applied state, if they are short reads and this node has
    /// published a lease. The answers are provisional until [`Dispatcher::confirm_batch`].
    pub fn read_batch(&self, client: &mut OrderedClient, pending: &[PendingRequest]) -> Option<Unconfirmed<ReadBatch>> {
        if !pending.is_empty() {
            local_reads::read_pending(&self.shared, client.pipeline.caller(), pending)
        } else if self.admission.has_capacity() && self.admission.memory_pressure() == MemoryPressure::Low {
            // Simple gets bypass the limits on requests and answers. So they take this way only while neither limit is
            // near.
            local_reads::read_gets(&self.shared, &mut client.pipeline)
        } else {
            None
        }
    }

    /// Checks that the lease was still valid at `now`, and then releases the answers of `batch`. Removes the answered
    /// requests from `pending`, and shows each of them to `on_read`.
    ///
    /// Returns `None` if the lease has expired. The answers are then withdrawn, and their requests stay open.
    pub fn confirm_batch(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        batch: Unconfirmed<ReadBatch>,
        now: Moment,
        mut on_read: impl FnMut(&Request),
    ) -> Option<ConfirmedReads> {
        let Some(ReadBatch { gets, replies }) = local_reads::confirm(&self.shared, batch, now) else {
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

    /// Takes all `pending` requests, and passes them to a read round or to the scheduler.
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
        self.admission.give_back(client.pipeline.requests().take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }

    /// Drops requests that will never reach consensus, and frees their share of the limit.
    pub(super) fn discard(&mut self, pending: &mut Vec<PendingRequest>) {
        self.admission.give_back(pending.drain(..).map(|request| request.admitted as usize).sum());
    }
}
