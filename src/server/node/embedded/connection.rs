//! A connection between a client and a node in the same process. Runs on the client's thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{IfNotLeading, Latency, Reply, Request};
use raftkv_base::{Moment, NodeId};
use raftkv_shared::events::{ConnectionId, FromNet, Origin, ReplyAddress, Requester};
use raftkv_shared::reads::Served;
use raftkv_threads::{Gone, Inbox, Spin, inbox};

use super::routes::{ReplyChannel, Routes};

/// Carries requests to a node and answers back. A request does not wait for earlier ones.
pub struct EmbeddedConnection {
    pub node: NodeId,
    routes: Arc<Routes>,
    /// The node's applied state, as of version `served_as_of` of the routes. `None`: the node is down.
    served: Option<Arc<Served>>,
    served_as_of: u64,
    id: ConnectionId,
    answers: Inbox<(u64, Reply)>,
    sequence: u64,
    /// Whether the last request may wait in the node for a change.
    has_poll: bool,
    /// The node may keep a set of watches for this connection.
    has_watch_set: bool,
}

/// The effect of a kill of the node on its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterKill {
    /// The connection works again after the node has restarted.
    Waits,
    /// The connection closes, like a TCP connection.
    Closes,
}

impl EmbeddedConnection {
    /// The client polls for an answer for the time `spin` before it sleeps.
    pub fn open(node: NodeId, routes: Arc<Routes>, spin: Spin, after_kill: AfterKill) -> EmbeddedConnection {
        let (sender, answers) = inbox(spin);
        let closes_with = (after_kill == AfterKill::Closes).then_some(node);
        let slot = routes.clients.write().add(ReplyChannel { sender, closes_with });
        let id = ConnectionId { slot, generation: 0 };
        EmbeddedConnection {
            node,
            routes,
            served: None,
            served_as_of: u64::MAX,
            id,
            answers,
            sequence: 0,
            has_poll: false,
            has_watch_set: false,
        }
    }

    /// The node's applied state, if the node runs.
    pub fn served(&mut self) -> Option<&Served> {
        let changed = self.routes.nodes_changed.load(Ordering::Acquire);
        if self.served_as_of != changed {
            self.served = self.routes.nodes.read().get(&self.node).map(|node| Arc::clone(&node.served));
            self.served_as_of = changed;
        }
        self.served.as_deref()
    }

    /// Answers the request on this thread, if the node holds a lease.
    pub fn read_here(&mut self, request: &Request) -> Option<Reply> {
        self.served().and_then(|served| served.answer(request, raftkv_clock::now))
    }

    /// The measured stages of requests in the node. `None`: the node is down, or does not measure.
    pub fn latency(&self) -> Option<Latency> {
        let nodes = self.routes.nodes.read();
        nodes.get(&self.node)?.stages.as_ref().map(|stages| stages.latency(self.node))
    }

    /// Sends a request without waiting for the answer. Returns the number that the answer will have, or `None` if the
    /// node is down.
    pub fn send(&mut self, request: Request, if_not_leading: IfNotLeading) -> Option<u64> {
        self.end_wait();
        self.has_poll = request.describe().wait().is_some();
        self.has_watch_set |= matches!(request, Request::WatchSet(_));
        self.sequence += 1;
        // The program that runs the nodes can read their memory, so it has all rights.
        let has_users = self.served().is_some_and(|served| served.access_changes() > 0);
        let requester = if has_users { Requester::local(Caller::NODE) } else { Requester::ANONYMOUS };
        let origin = Origin { requester, ..Origin::single(self.id, self.sequence) };
        let request = FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO };
        let nodes = self.routes.nodes.read();
        let is_sent = nodes.get(&self.node).is_some_and(|node| node.put(request));
        is_sent.then_some(self.sequence)
    }

    fn end_wait(&self) {
        if self.has_poll
            && let Some(node) = self.routes.nodes.read().get(&self.node)
        {
            node.put(FromNet::EndWait { address: ReplyAddress::of(self.id) });
        }
    }

    /// Returns the next answer with the number of its request, or `None` after `timeout`.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<(u64, Reply)>, Gone> {
        self.answers.receive(Some(raftkv_clock::now() + timeout))
    }

    /// Whether the node was killed since the connection was opened.
    pub fn is_closed(&self) -> bool {
        !self.routes.clients.read().answers.contains_key(&self.id.slot)
    }
}

impl Drop for EmbeddedConnection {
    fn drop(&mut self) {
        self.end_wait();
        if let Some(node) = self.routes.nodes.read().get(&self.node).filter(|_| self.has_watch_set) {
            node.put(FromNet::EndWatchSet { address: ReplyAddress::of(self.id) });
        }
        self.routes.clients.write().answers.remove(&self.id.slot);
    }
}
