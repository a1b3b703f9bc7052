//! The one way from a loop's clients to consensus. Pure.

use raftkv_api::{IfNotLeading, Request, Subject};
use raftkv_base::Moment;
use raftkv_shared::events::{ConnectionId, FromNet, Origin};

/// An event on its way out of the dispatcher.
#[derive(Debug)]
pub struct Outgoing {
    pub event: FromNet,
    /// The connection that has sent the request; the first one, if several share it. `None`: the event is no client's request.
    pub client: Option<ConnectionId>,
}

impl Outgoing {
    /// Whether the event is a poll, a call of a set of watches, or the end of either.
    #[inline]
    pub fn concerns_watches(&self) -> bool {
        match &self.event {
            FromNet::Request { request, .. } => {
                matches!(request.describe().subject, Subject::Changes(_) | Subject::WatchSet(_))
            }
            event => matches!(event, FromNet::EndWait { .. } | FromNet::EndWatchSet { .. }),
        }
    }
}

/// The events leave in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct OutgoingQueue(Vec<Outgoing>);

impl OutgoingQueue {
    #[inline]
    pub fn push_request(
        &mut self,
        client: ConnectionId,
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
    ) {
        let event = FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO };
        self.0.push(Outgoing { event, client: Some(client) });
    }

    pub fn push(&mut self, event: FromNet) {
        self.0.push(Outgoing { event, client: None });
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn drain(&mut self) -> std::vec::Drain<'_, Outgoing> {
        self.0.drain(..)
    }
}
