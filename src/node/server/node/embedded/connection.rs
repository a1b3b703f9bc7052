//! A connection between a client and a node in the same process. Runs on the client's thread.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{IfNotLeading, Latency, Reply, Request};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, FromNet, Origin, ReplyAddress, Requester};
use raftkv_interthread::watch_index::EngineId;
use raftkv_threads::{Gone, Inbox, Spin, inbox};
use raftkv_watch::{WatchBudget, WatchEngine, WatchRoute};

use super::routes::{ReplyChannel, Routes, ToClient};

/// Carries requests to a node and answers back. A request does not wait for earlier ones.
pub struct EmbeddedConnection {
    pub node: NodeId,
    routes: Arc<Routes>,
    /// The node's applied state, as of version `shared_as_of` of the routes. `None`: the node is down.
    shared: Option<Arc<SharedState>>,
    shared_as_of: u64,
    id: ConnectionId,
    answers: Inbox<ToClient>,
    sequence: u64,
    /// Without an event loop, the client's thread runs the engine. `None`: no watch has begun since the node's start.
    watches: Option<Box<WatchEngine>>,
    /// The engine's answers that the client has not received yet.
    pages: VecDeque<(Origin, Reply)>,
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
            shared: None,
            shared_as_of: u64::MAX,
            id,
            answers,
            sequence: 0,
            watches: None,
            pages: VecDeque::new(),
        }
    }

    /// The node's applied state, if the node runs.
    pub fn shared(&mut self) -> Option<&SharedState> {
        let changed = self.routes.nodes_changed.load(Ordering::Acquire);
        if self.shared_as_of != changed {
            let shared = self.routes.nodes.read().get(&self.node).map(|node| Arc::clone(&node.shared));
            if shared.as_ref().map(Arc::as_ptr) != self.shared.as_ref().map(Arc::as_ptr) {
                self.watches = None;
            }
            self.shared = shared;
            self.shared_as_of = changed;
        }
        self.shared.as_deref()
    }

    /// Answers the request on this thread, if the node holds a lease.
    pub fn read_here(&mut self, request: &Request) -> Option<Reply> {
        self.shared().and_then(|shared| shared.served.reply(request, raftkv_clock::now))
    }

    /// The measured stages of requests in the node. `None`: the node is down, or does not measure.
    pub fn latency(&self) -> Option<Latency> {
        let nodes = self.routes.nodes.read();
        nodes.get(&self.node)?.stages.as_ref().map(|stages| stages.latency(self.node))
    }

    /// Sends a request without waiting for the answer. Returns the number that the answer will have, or `None` if the
    /// node is down.
    pub fn send(&mut self, request: Request, if_not_leading: IfNotLeading) -> Option<u64> {
        if let Some(watches) = &mut self.watches {
            watches.end_wait(ReplyAddress::from_connection(self.id));
            self.serve_watches();
        }
        self.sequence += 1;
        // The program that runs the nodes can read their memory, so it has all rights.
        let has_users = self.shared().is_some_and(|shared| shared.served.access_changes() > 0);
        let requester = if has_users { Requester::local(Caller::NODE) } else { Requester::ANONYMOUS };
        let origin = Origin { requester, ..Origin::single(self.id, self.sequence) };
        match WatchRoute::from_event(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO }) {
            WatchRoute::Engine(origin, request) => {
                let shared = self.shared.as_ref()?;
                let watches = self
                    .watches
                    .get_or_insert_with(|| Box::new(WatchEngine::new(EngineId(self.id.slot), Arc::clone(shared))));
                let mut consensus = |event| _ = self.routes.deliver_to(self.node, event);
                watches.on_request(raftkv_clock::now(), origin, request, &mut consensus);
                self.serve_watches();
                Some(self.sequence)
            }
            WatchRoute::Consensus(event) => {
                let nodes = self.routes.nodes.read();
                let is_sent = nodes.get(&self.node).is_some_and(|node| node.put(event));
                is_sent.then_some(self.sequence)
            }
        }
    }

    /// Returns the next answer with the number of its request, or `None` after `timeout`.
    pub fn receive(&mut self, timeout: Duration) -> Result<Option<(u64, Reply)>, Gone> {
        let until = raftkv_clock::now() + timeout;
        loop {
            if let Some((origin, reply)) = self.pages.pop_front() {
                return Ok(Some((origin.sequence, reply)));
            }
            let wakes_at =
                self.watches.as_ref().and_then(|watches| watches.deadline()).map_or(until, |at| at.min(until));
            match self.answers.receive(Some(wakes_at))? {
                Some(ToClient::Reply(origin, reply)) => {
                    if !self.watches.as_mut().is_some_and(|watches| watches.takes_reply(&origin, &reply)) {
                        return Ok(Some((origin.sequence, reply)));
                    }
                }
                Some(ToClient::WatchSignal) => self.watches.iter_mut().for_each(|watches| watches.on_signal()),
                None if wakes_at == until => return Ok(None),
                // A killed node answers no poll.
                None => _ = self.shared(),
            }
            self.serve_watches();
        }
    }

    fn serve_watches(&mut self) {
        let Some(watches) = &mut self.watches else { return };
        let mut answers = Vec::new();
        let mut consensus = |event| _ = self.routes.deliver_to(self.node, event);
        loop {
            watches.serve(raftkv_clock::now(), WatchBudget::UNLIMITED, &mut answers, &mut consensus);
            if !watches.has_work() {
                return self.pages.extend(answers);
            }
        }
    }

    /// Whether the node was killed since the connection was opened.
    pub fn is_closed(&self) -> bool {
        !self.routes.clients.read().answers.contains_key(&self.id.slot)
    }
}

impl Drop for EmbeddedConnection {
    fn drop(&mut self) {
        self.routes.clients.write().answers.remove(&self.id.slot);
    }
}
