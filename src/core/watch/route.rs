//! Decides whether a message from a client goes to the watch engine or to consensus. Runs on the thread that owns the
//! engine, for every request.
//!
//! The engine serves *polls*: the requests with which a watcher waits for changes. It also serves the calls for a
//! *watch set*, which holds many watches of one connection.

use raftkv_api::{Request, WatchPoll, WatchSetCall};
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::{FromNet, Origin};

/// The receiver of a message.
#[derive(Debug)]
pub enum WatchRoute {
    /// Pass the request to [`WatchEngine::on_request`](crate::WatchEngine::on_request).
    Engine(Origin, EngineRequest),
    /// Deliver the unchanged message to consensus.
    Consensus(FromNet),
}

/// A request that the watch engine serves.
#[derive(Clone, Debug)]
pub enum EngineRequest {
    /// A poll that names its first revision, and may wait for a change.
    Poll(Box<WatchPoll>),
    /// A call that polls the watch set of a connection, or that adds and removes its watches.
    SetCall(Box<WatchSetCall>),
}

impl WatchRoute {
    /// Chooses the receiver of `event`.
    ///
    /// A poll is a linearizable read if it starts "from now", or if it must not wait. Such a poll goes to consensus,
    /// because this node's own revision may lag.
    #[inline(always)]
    pub fn from_event(event: FromNet) -> WatchRoute {
        match event {
            FromNet::Request { origin, request: Request::Changes(poll), .. }
                if poll.waits() || mutant(Guard::WatchNowConfirmed) =>
            {
                WatchRoute::Engine(origin, EngineRequest::Poll(poll))
            }
            FromNet::Request { origin, request: Request::WatchSet(call), .. } => {
                WatchRoute::Engine(origin, EngineRequest::SetCall(call))
            }
            event => WatchRoute::Consensus(event),
        }
    }
}

impl EngineRequest {
    /// Whether the node may delay the answer until a key changes.
    pub(crate) fn may_wait(&self) -> bool {
        match self {
            EngineRequest::Poll(poll) => poll.waits(),
            EngineRequest::SetCall(call) => call.is_poll(),
        }
    }
}

impl From<EngineRequest> for Request {
    fn from(request: EngineRequest) -> Request {
        match request {
            EngineRequest::Poll(poll) => Request::Changes(poll),
            EngineRequest::SetCall(call) => Request::WatchSet(call),
        }
    }
}
