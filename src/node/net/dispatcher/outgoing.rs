//! The one way from a loop's clients to consensus and to its watch engine. Pure.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::{ConnectionId, Deliver, FromNet, Origin, ReplyAddress};
use raftkv_watch::WatchEngine;

/// An event on its way out of the dispatcher.
#[derive(Debug)]
pub enum Outgoing {
    Event {
        event: FromNet,
        /// The connection that has sent the request; the first one, if several share it. `None`: the event is no client's request.
        client: Option<ConnectionId>,
        /// The time since which the request has waited for the scheduler, or zero.
        queued_at: Moment,
    },
    /// See [`WatchEngine::end_wait`].
    EndWait(ReplyAddress),
    /// A connection that has begun a set of watches has closed.
    EndWatchSet(ReplyAddress),
}

impl Outgoing {
    /// Gives the event to the loop's watch engine, or to consensus. Only the engine needs the `clock`.
    #[inline]
    pub fn pass_on(self, clock: impl FnOnce() -> Moment, watches: &mut WatchEngine, consensus: &mut dyn Deliver) {
        match self {
            Outgoing::Event { event: FromNet::Request { origin, request, .. }, .. } if WatchEngine::takes(&request) => {
                watches.submit(clock(), origin, request, consensus)
            }
            Outgoing::Event { event, .. } => consensus.deliver(event),
            Outgoing::EndWait(address) => watches.end_wait(address),
            Outgoing::EndWatchSet(address) => watches.close(address),
        }
    }
}

/// The events leave in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct OutgoingQueue {
    events: Vec<Outgoing>,
    queued_at: Moment,
}

impl OutgoingQueue {
    /// The next requests have waited since this time. Zero: they have not waited.
    pub fn set_queued_at(&mut self, since: Moment) {
        self.queued_at = since;
    }

    #[inline]
    pub fn queued_at(&self) -> Moment {
        self.queued_at
    }

    /// The request that `push` adds has waited `since` another time than the next requests.
    #[inline]
    pub fn with_queued_at<T>(&mut self, since: Moment, push: impl FnOnce(&mut OutgoingQueue) -> T) -> T {
        let next = std::mem::replace(&mut self.queued_at, since);
        let pushed = push(self);
        self.queued_at = next;
        pushed
    }

    #[inline]
    pub fn push_request(
        &mut self,
        client: ConnectionId,
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
    ) {
        let event = FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO };
        self.events.push(Outgoing::Event { event, client: Some(client), queued_at: self.queued_at });
    }

    pub fn push(&mut self, event: FromNet) {
        self.events.push(Outgoing::Event { event, client: None, queued_at: Moment::ZERO });
    }

    pub fn end_wait(&mut self, address: ReplyAddress) {
        self.events.push(Outgoing::EndWait(address));
    }

    pub fn end_watch_set(&mut self, address: ReplyAddress) {
        self.events.push(Outgoing::EndWatchSet(address));
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    #[inline]
    pub fn drain(&mut self) -> std::vec::Drain<'_, Outgoing> {
        self.events.drain(..)
    }
}
