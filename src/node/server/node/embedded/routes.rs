//! The links of an embedded cluster: which nodes run, and which clients wait for answers. All threads use this file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex, RwLock};
use raftkv_api::Reply;
use raftkv_base::{InstanceId, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{FromNet, Origin, Outbox, PeerCredit, ToNet, no_link_to_leader};
use raftkv_interthread::watch_index::EngineId;
use raftkv_metrics::Stages;
use raftkv_threads::InboxSender;
use raftkv_workers::consensus::ConsensusEvent;

/// A node that other nodes and clients can reach.
pub(super) struct RunningNode {
    pub to_consensus: InboxSender<ConsensusEvent>,
    pub credit: PeerCredit,
    /// The node's applied state, which clients read on their own threads.
    pub shared: Arc<SharedState>,
    /// The measured stages of requests. `None`: the node does not measure.
    pub stages: Option<Arc<Stages>>,
}

impl RunningNode {
    pub fn put(&self, event: FromNet) -> bool {
        self.credit.take(event.credit_bytes());
        self.to_consensus.send(ConsensusEvent::FromNet(event))
    }
}

/// An event for an embedded client.
pub(super) enum ToClient {
    Reply(Origin, Reply),
    WatchSignal,
}

/// The receivers of answers, by the slot of their connection. No slot is used twice.
#[derive(Default)]
pub(super) struct Clients {
    made: u32,
    pub answers: BTreeMap<u32, ReplyChannel>,
}

pub(super) struct ReplyChannel {
    pub sender: InboxSender<ToClient>,
    /// The connection closes when this node is killed.
    pub closes_with: Option<NodeId>,
}

impl Clients {
    /// Returns the new slot.
    pub fn add(&mut self, answers: ReplyChannel) -> u32 {
        let slot = self.made;
        self.made = slot.checked_add(1).expect("fewer clients than 2^32");
        self.answers.insert(slot, answers);
        slot
    }

    pub fn close_with(&mut self, node: NodeId) {
        self.answers.retain(|_, answers| answers.closes_with != Some(node));
    }
}

/// The running nodes, the cut links, and the clients.
#[derive(Default)]
pub(super) struct Routes {
    pub nodes: RwLock<BTreeMap<NodeId, RunningNode>>,
    /// Counts the changes of `nodes`, so that a client looks there only after a change.
    pub nodes_changed: AtomicU64,
    /// Links, as (from, to), that lose all messages.
    pub cut: RwLock<BTreeSet<(NodeId, NodeId)>>,
    pub clients: RwLock<Clients>,
    /// Counts the changes of the role or leader in all nodes.
    pub role_changes: Mutex<u64>,
    pub role_changed: Condvar,
}

impl Routes {
    pub fn note_role_change(&self) {
        *self.role_changes.lock() += 1;
        self.role_changed.notify_all();
    }

    pub fn change_nodes(&self, change: impl FnOnce(&mut BTreeMap<NodeId, RunningNode>)) {
        change(&mut self.nodes.write());
        self.nodes_changed.fetch_add(1, Ordering::Release);
    }

    /// Returns whether the event has arrived.
    pub fn deliver(&self, from: NodeId, to: NodeId, event: FromNet) -> bool {
        !self.cut.read().contains(&(from, to)) && self.deliver_to(to, event)
    }

    /// Delivers an event that no other node sends, so that no cut stops it. Returns whether the event has arrived.
    pub fn deliver_to(&self, to: NodeId, event: FromNet) -> bool {
        self.nodes.read().get(&to).is_some_and(|node| node.put(event))
    }
}

/// Stands in for the network of node `id`. It delivers events straight to their receivers.
pub(super) struct Router {
    pub id: NodeId,
    pub instance: InstanceId,
    pub routes: Arc<Routes>,
}

impl Outbox for Router {
    fn send_all(&self, events: &mut Vec<ToNet>) {
        for event in events.drain(..) {
            match event {
                ToNet::Reply { origin, reply, .. } => {
                    if let Some(connection) = origin.address.connection()
                        && let Some(client) = self.routes.clients.read().answers.get(&connection.slot)
                    {
                        client.sender.send(ToClient::Reply(origin, reply));
                    }
                }
                ToNet::WatchSignal(EngineId(slot)) => {
                    if let Some(client) = self.routes.clients.read().answers.get(&slot) {
                        client.sender.send(ToClient::WatchSignal);
                    }
                }
                ToNet::Send { message } => {
                    self.routes.deliver(self.id, message.to, FromNet::Raft { message });
                }
                ToNet::Forward { to, id, term, caller, request, is_interleaved, redis_mark } => {
                    let forwarded = FromNet::Forwarded {
                        from: self.id,
                        instance: self.instance,
                        id,
                        term,
                        caller,
                        request,
                        is_interleaved,
                        redis_mark,
                    };
                    if !self.routes.deliver(self.id, to, forwarded) {
                        let (code, message) = no_link_to_leader(to);
                        let reply = Reply::refused(code, message, None);
                        self.routes.deliver_to(self.id, FromNet::Unsent { to, id, reply });
                    }
                }
                ToNet::ForwardReply { to, id, reply, .. } => {
                    self.routes.deliver(self.id, to, FromNet::ForwardReply { from: self.id, id, reply });
                }
                ToNet::DrainClients(_) => {}
                // The clients of an embedded node have no slow requests that a note could explain.
                ToNet::Tell { .. } => {}
                ToNet::SetMembers { .. }
                | ToNet::SetClusterId { .. }
                | ToNet::Notifications(_)
                | ToNet::ExchangeCounts
                | ToNet::Stop => {}
            }
        }
    }
}
