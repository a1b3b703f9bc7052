//! Takes the requests of ordered connections (lines, frames and RESP), and passes them on towards consensus.
//!
//! The event loop calls these methods for one connection at a time. The comment on [`Dispatcher`] says in which order.
//! The connection's pipeline *releases* a request as soon as the request can't overtake an earlier request. A released
//! request stays in the list `pending` until it is answered or submitted. The code does no I/O.

use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, Request};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::events::{FromNet, reply_cost_bytes};

use super::{Dispatcher, local_reads};
use crate::{Admission, OrderedClient, PendingRequest};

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

    /// Passes all `pending` requests to the scheduler, unless they are reads that wait for a read round, or for the encoding
    /// of earlier replies.
    #[inline]
    pub fn submit(
        &mut self,
        client: &mut OrderedClient,
        pending: &mut Vec<PendingRequest>,
        clock: &dyn Fn() -> Moment,
    ) {
        if !pending.is_empty() && !self.try_hold(client, pending) {
            #[cfg(feature = "mutants")]
            crate::inspection::report(crate::inspection::LoopStep::Submitted(self.loop_id, client.id(), pending));
            self.send(client, pending, clock);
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
        client.take_held_reads(pending);
        pending.extend(queued.into_iter().map(|queued| queued.pending));
        self.admission.release(pending.drain(..).map(|request| request.admitted as usize).sum());
        self.admission.release(client.pipeline.requests.take_undispatched());
        client.end_watches(&mut self.admission, &mut self.outgoing);
    }
}
