//! Takes the requests of ordered connections, and answers their short reads under a lease. Pure.

use raftkv_api::{CloseReason, Reply, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::FromNet;
use raftkv_interthread::reads::Unconfirmed;

use super::{Dispatcher, HeldReads, local_reads};
use crate::limits::TURN_READ_COST_BYTES;
use crate::{ConfirmedReads, MemoryPressure, OrderedClient, OtherSide, PendingRequest, ReadBatch};

impl Dispatcher {
    /// See [`RequestPipeline::refresh_user`](crate::RequestPipeline::refresh_user). Call it before the connection's next requests.
    #[inline(always)]
    pub fn refresh_user(&mut self, client: &mut OrderedClient, certificate_name: impl FnOnce() -> Option<String>) {
        if client.pipeline.refresh_user(&self.shared, certificate_name).is_some() {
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
        client.pipeline.set_feature_level(self.shared.served.level());
        client.pipeline.advance(&mut self.admission, pending)
    }

    /// Reads the connection's oldest open requests, if they are short reads and this node has published a lease. After `Some`, call
    /// [`Dispatcher::confirm_batch`] before [`Dispatcher::advance`].
    pub fn read_batch(&self, client: &mut OrderedClient, pending: &[PendingRequest]) -> Option<Unconfirmed<ReadBatch>> {
        if !pending.is_empty() {
            local_reads::read_pending(&self.shared, client.pipeline.caller(), pending)
        } else if self.admission.has_capacity() && self.admission.memory_pressure() == MemoryPressure::Low {
            local_reads::read_gets(&self.shared, &mut client.pipeline)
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

    #[inline]
    pub(super) fn answer_locally(&mut self, client: &mut OrderedClient, read: &PendingRequest, reply: Reply) {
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
            if self.uses_read_rounds && client.try_hold(first, &self.shared) {
                self.rounds.add(HeldReads::Ordered(client.id(), pending.split_off(0)));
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
        self.admission.give_back(client.pipeline.requests().take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }

    pub(super) fn discard(&mut self, pending: &mut Vec<PendingRequest>) {
        self.admission.give_back(pending.drain(..).map(|request| request.admitted as usize).sum());
    }
}
