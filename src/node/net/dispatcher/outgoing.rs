//! Queues the dispatcher's events for consensus and for the loop's watch engine.
//!
//! The dispatcher routes the requests of an event loop's clients. All these requests leave through this queue, so they
//! keep their order. The event loop empties the queue with
//! [`Dispatcher::take_outgoing`](crate::Dispatcher::take_outgoing). The code does no I/O.

use raftkv_api::{IfNotLeading, Request};
use raftkv_base::Moment;
use raftkv_interthread::events::{ConnectionId, Deliver, FromNet, Origin, ReplyAddress};
use raftkv_watch::{WatchEngine, WatchRoute};

/// An event on its way out of the dispatcher.
#[derive(Debug)]
pub enum Outgoing {
    /// A request or another event, for consensus or the watch engine.
    Event {
        event: FromNet,
        /// The connection that has sent the request. If several connections share the request, this is the first
        /// connection. The field is `None` if the event is not a client's request.
        client: Option<ConnectionId>,
        /// The time at which the request entered the scheduler's fair queue. The time is zero if the request has not
        /// waited there.
        queued_at: Moment,
    },
    /// Only for the loop's measurements: this `read` of `client` waits for the confirmation request with this `origin`.
    RoundJoined { client: ConnectionId, origin: Origin, read: Request },
    /// The watch engine must answer the poll with this address now. A poll is a request of a watch, and waits for a
    /// change.
    EndWait(ReplyAddress),
    /// The connection with this address has closed, so the watch engine must drop its set of watches.
    EndWatchSet(ReplyAddress),
}

impl Outgoing {
    /// Gives the event to the loop's watch engine, or to consensus. Reads the `clock` only for the watch engine.
    #[inline]
    pub fn dispatch(self, clock: impl FnOnce() -> Moment, watches: &mut WatchEngine, consensus: &mut dyn Deliver) {
        match self {
            Outgoing::Event { event, .. } => match WatchRoute::from_event(event) {
                WatchRoute::Engine(origin, request) => watches.on_request(clock(), origin, request, consensus),
                WatchRoute::Consensus(event) => consensus.deliver(event),
            },
            Outgoing::RoundJoined { .. } => {}
            Outgoing::EndWait(address) => watches.end_wait(address),
            Outgoing::EndWatchSet(address) => watches.close(address),
        }
    }
}

/// The events leave in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct OutgoingQueue {
    events: Vec<Outgoing>,
    /// [`OutgoingQueue::push_request`] copies this time into the field `queued_at` of each event.
    queued_at: Moment,
}

impl OutgoingQueue {
    /// Sets the time at which the following requests entered the fair queue. Zero means that these requests have not
    /// waited.
    pub fn set_queued_at(&mut self, since: Moment) {
        self.queued_at = since;
    }

    #[inline]
    pub fn queued_at(&self) -> Moment {
        self.queued_at
    }

    /// Sets `queued_at` to `since` while `push` runs, and then restores the previous value. Several calls can share one
    /// request, and the dispatcher pushes a shared request late. By then, `queued_at` may belong to another call. The
    /// shared request must still carry the time of its first call.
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
        let event = FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO };
        self.events.push(Outgoing::Event { event, client: Some(client), queued_at: self.queued_at });
    }

    /// Adds an event that is not a client's request.
    pub fn push(&mut self, event: FromNet) {
        self.events.push(Outgoing::Event { event, client: None, queued_at: Moment::ZERO });
    }

    pub fn on_round_joined(&mut self, client: ConnectionId, origin: Origin, read: Request) {
        self.events.push(Outgoing::RoundJoined { client, origin, read });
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

#[cfg(any(test, feature = "mutants"))]
impl OutgoingQueue {
    pub fn check_invariants(&self) {
        assert!(self.events.is_empty(), "events have not left in their turn: {:?}", self.events);
        assert_eq!(self.queued_at, Moment::ZERO, "the start of the wait for the next request");
    }
}
