//! Answers the short reads of an ordered connection (lines, frames or RESP) on the event loop. The code does no I/O.
//!
//! The loop confirms the connection's input once (see `input_confirmation`), and then executes the reads in their order, in batches.
//! A batch begins with the connection's oldest unanswered request. A *simple get* reads one key, and is decoded directly from the
//! input buffer. Other requests have a *slot* in the connection's request queue.
//!
//! | the oldest request | waits for its read round | the replies of its batch |
//! |---|---|---|
//! | is a simple get | in the input buffer | go straight into the output buffer |
//! | is a short read with a slot | in the connection's list of held reads | go into their slots |
//!
//! A read goes to consensus if the loop can't answer it, for example during a long entry. The later reads then follow it, until
//! consensus has no read of the connection.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::Origin;
use raftkv_interthread::status::NodeCondition;

use super::input_confirmation::InputConfirmation;
use super::read_rounds::Confirmation;
use super::{Dispatcher, HeldReads, local_reads};
use crate::{MemoryPressure, OrderedClient, PendingRequest};

/// The result of [`Dispatcher::read_gets`].
#[derive(Debug, PartialEq, Eq)]
pub enum GetsProgress {
    /// This many gets have their replies.
    Replied(usize),
    /// The first get waits for a read round.
    AwaitsRound,
    /// The next request needs a slot, or is incomplete.
    NeedsDecoding,
}

fn may_run_on_loop(read: &PendingRequest) -> bool {
    read.may_read_locally && read.request.describe().is_short_read()
}

impl Dispatcher {
    /// Answers a batch of the simple gets at the front of the input.
    #[inline]
    pub fn read_gets(&mut self, client: &mut OrderedClient, clock: &dyn Fn() -> Moment) -> GetsProgress {
        // This fast path bypasses the limits on requests and on memory, so it needs capacity under both limits.
        // A waiting get already counts, through its entry in a read round.
        let has_capacity = self.admission.has_capacity() || client.pipeline.has_unconfirmed_get;
        if !has_capacity || self.admission.memory_pressure() != MemoryPressure::Low {
            return GetsProgress::NeedsDecoding;
        }
        let caller = client.pipeline.caller();
        let (start, received_bytes) = (client.pipeline.input.decoded_bytes(), client.pipeline.input.received_bytes());
        let Some(gets) = client.pipeline.simple_gets() else { return GetsProgress::NeedsDecoding };
        let confirmation = &mut client.confirmation;
        let first_end = start + gets.first_bytes() as u64;
        self.try_lease(confirmation, first_end, received_bytes, clock);
        let replied = match confirmation.answer_for(first_end) {
            Some(given @ Confirmation::Given { revision, .. }) => {
                let confirmed_bytes = (confirmation.answered_bytes() - start) as usize;
                self.shared.served.read_confirmed(caller, *revision, |view| {
                    gets.reply(confirmed_bytes, view, given, &self.shared.read_samples)
                })
            }
            Some(Confirmation::Failed(_) | Confirmation::Declined) => None,
            None => {
                let first = gets.first_request();
                if first.is_some_and(|(get, if_not_leading)| self.try_join_round(client, &get, if_not_leading)) {
                    client.pipeline.has_unconfirmed_get = true;
                    return GetsProgress::AwaitsRound;
                }
                None
            }
        };
        let Some(gets) = replied else { return GetsProgress::NeedsDecoding };
        client.pipeline.on_gets_replied(&gets);
        self.counters.count_reads(gets.count);
        GetsProgress::Replied(gets.count)
    }

    /// Answers a batch of the short reads at the front of `pending`, removes them, and calls `on_read` for each. Returns the work of
    /// these reads, in bytes. `None`: the first request is no such read, must wait, or must go to consensus.
    pub fn read_pending(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        clock: &dyn Fn() -> Moment,
        mut on_read: impl FnMut(&Request),
    ) -> Option<usize> {
        let first = pending.first().filter(|read| may_run_on_loop(read))?;
        self.try_lease(&mut client.confirmation, first.input_end, client.pipeline.input.received_bytes(), clock);
        let answer = client.confirmation.answer_for(first.input_end)?;
        if !client.pipeline.requests.has_space_for_local_read(first.sequence) {
            return None;
        }
        let is_ready = |read: &&PendingRequest| {
            may_run_on_loop(read)
                && read.input_end <= client.confirmation.answered_bytes()
                && answer.covers_rule(read.if_not_leading)
        };
        let reads = pending.iter().take_while(is_ready).map(|read| &read.request);
        let mut replies = Vec::new();
        local_reads::read_confirmed(&self.shared, client.pipeline.caller(), answer, reads, &mut replies);
        if replies.is_empty() {
            return None;
        }
        if let Confirmation::Failed(_) = answer {
            client.confirmation.forget_answer();
        }
        let mut work_bytes = 0;
        for (read, reply) in pending.drain(..replies.len()).zip(replies) {
            #[cfg(any(test, feature = "mutants"))]
            client.check_local_read(&read);
            on_read(&read.request);
            work_bytes += local_reads::work_bytes(&read.request, &reply);
            self.count_request(&read.request);
            self.count_reply(&reply, read.requests, read.admitted.into());
            client.on_reply(read.sequence, reply, &mut self.admission);
        }
        Some(work_bytes)
    }

    /// Confirms all received input by the lease, if the request that ends at `input_end` has no answer yet.
    #[inline]
    fn try_lease(
        &self,
        confirmation: &mut InputConfirmation,
        input_end: u64,
        received_bytes: u64,
        clock: &dyn Fn() -> Moment,
    ) {
        if confirmation.answer_for(input_end).is_none()
            && let Some(given) = local_reads::confirm_by_lease(&self.shared, clock)
        {
            confirmation.on_lease(received_bytes, given);
        }
    }

    /// Keeps the `pending` requests in the connection, if the first one is a read that lacks only its confirmation, or the space for its
    /// reply. If a later request needs consensus anyway, unconfirmed reads go there too, and share its round trip.
    #[inline]
    pub(super) fn try_hold(&mut self, client: &mut OrderedClient, pending: &mut Vec<PendingRequest>) -> bool {
        let first = &pending[0];
        if !may_run_on_loop(first) {
            return false;
        }
        let may_wait = if client.confirmation.answer_for(first.input_end).is_some() {
            !client.pipeline.requests.has_space_for_local_read(first.sequence)
        } else {
            pending.iter().all(may_run_on_loop) && self.try_join_round(client, &first.request, first.if_not_leading)
        };
        if may_wait {
            client.held_reads = pending.split_off(0);
        }
        may_wait
    }

    /// Lets a read round cover all input of the connection, whose oldest request is `read`. Returns whether the read may wait for the
    /// end of a round. Each entry in a round counts as one request in progress.
    #[inline(never)]
    fn try_join_round(&mut self, client: &mut OrderedClient, read: &Request, if_not_leading: IfNotLeading) -> bool {
        let status = &self.shared.status;
        // The trace of a read must show its path through consensus.
        let may_join = (if_not_leading == IfNotLeading::Read || status.conditions.has(NodeCondition::Leading))
            && client.trace.is_none()
            && !status.is_stopping()
            && self.shared.served.may_read_unseen(client.pipeline.caller(), read);
        let received_bytes = client.pipeline.input.received_bytes();
        if may_join && client.confirmation.needs_round(received_bytes) && self.admission.has_capacity() {
            self.admission.take();
            let input = client.confirmation.join_round(received_bytes);
            let origin = self.rounds.add(HeldReads::Ordered(client.id(), input), if_not_leading);
            if client.confirmation.is_timed(input) {
                self.outgoing.on_round_joined(
                    client.id(),
                    Origin { requester: client.requester(), ..origin },
                    read.clone(),
                );
            }
        }
        may_join && client.confirmation.has_open_round()
    }
}
