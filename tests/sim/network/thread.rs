//! The simulated part of a node's network thread: the production code for each of its connections.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_base::limits::REQUESTS_MAX;
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId, PeerCredit};
use raftkv_interthread::watch_index::EngineId;
use raftkv_net::{
    BudgetShare, Dispatcher, LinkSettings, Links, Me, MemoryPressure, NetLimits, OrderedClient, Outgoing,
    PendingRequest, Recipients, SharedRoster, UnreadAnswer,
};
use raftkv_watch::WatchEngine;

use super::super::checkers::shares::Shares;
use super::http::HttpPort;

/// The network thread of a node.
pub struct NodeNet {
    pub id: NodeId,
    pub limits: Arc<NetLimits>,
    /// One for each loop of clients on the node's own port.
    pub dispatchers: Vec<Dispatcher>,
    pub clients: OrderedConnections,
    /// For each slot, the generation of its next connection.
    pub generations: Vec<u32>,
    pub links: Links,
    pub credit: PeerCredit,
    pub shared: Arc<SharedState>,
    pub http: HttpPort,
    pub watches: WatchEngine,
    pub shares: Shares,
    /// All windows and queues have been empty since the clients stopped.
    pub was_drained: bool,
}

#[derive(Default)]
pub struct OrderedConnections {
    pub by_slot: BTreeMap<u32, OrderedConnection>,
    /// The connections that have got answers in this turn, or may be read again.
    pub to_advance: Vec<ConnectionId>,
    /// The reads that have got their answers from a read round.
    pub round_reads: u64,
}

impl OrderedConnections {
    pub fn get_mut(&mut self, id: ConnectionId) -> Option<&mut OrderedConnection> {
        self.by_slot.get_mut(&id.slot).filter(|connection| connection.generation == id.generation)
    }
}

impl Recipients for OrderedConnections {
    fn ordered(&mut self, id: ConnectionId) -> Option<&mut OrderedClient> {
        self.get_mut(id).map(|connection| &mut connection.client)
    }

    fn on_replied(&mut self, id: ConnectionId, _: u32) {
        if !self.to_advance.contains(&id) {
            self.to_advance.push(id);
        }
    }

    fn on_resumed(&mut self, id: ConnectionId) {
        self.on_replied(id, 0);
    }

    fn on_round_ended(&mut self, id: ConnectionId, reads: usize, _: Option<UnreadAnswer>) -> Option<MemoryPressure> {
        self.round_reads += reads as u64;
        self.on_replied(id, reads as u32);
        None
    }
}

pub struct OrderedConnection {
    pub generation: u32,
    pub client: OrderedClient,
    pub conn: u32,
    /// The user that the client's certificate names.
    pub certificate: Option<&'static str>,
    /// The thread has read a batch, and has not answered it yet.
    pub is_reading: bool,
    /// The socket's buffer. Input waits here during such a batch, and while the pipeline wants none.
    pub held: BytesMut,
    /// The dispatched requests that consensus has not got yet.
    pub pending: Vec<PendingRequest>,
}

impl OrderedConnection {
    /// Returns whether the pipeline has got new input.
    pub fn read_socket(&mut self) -> bool {
        let may_read = !self.is_reading && !self.held.is_empty() && self.client.pipeline.wants_input();
        if may_read {
            self.client.pipeline.on_bytes(&self.held);
            self.held.clear();
        }
        may_read
    }
}

impl NodeNet {
    pub fn new(me: Me, limits: NetLimits, seed: u64, shared: Arc<SharedState>, now: Moment) -> NodeNet {
        let (id, limits) = (me.id, Arc::new(limits));
        let settings = LinkSettings {
            me,
            limits: Arc::clone(&limits),
            shared: Arc::clone(&shared),
            redis: Arc::default(),
            roster: SharedRoster::default(),
            process: NonZeroU64::MIN | seed,
            seed,
        };
        NodeNet {
            id,
            dispatchers: vec![Dispatcher::new(LoopId::FIRST, Arc::clone(&shared), Arc::default(), limits.requests_max)],
            limits,
            clients: OrderedConnections::default(),
            generations: Vec::new(),
            links: Links::new(settings, now),
            credit: PeerCredit::default(),
            http: HttpPort::new(Arc::clone(&shared)),
            watches: WatchEngine::new(EngineId(0), Arc::clone(&shared)),
            shared,
            shares: Shares::default(),
            was_drained: false,
        }
    }

    /// The steps of two connections interleave freely in any case, as those of two loops do. So only the dispatchers are new.
    pub fn use_loops(&mut self, loops: u32) {
        if loops > 1 {
            let requests_max = self.limits.requests_max;
            let further = (1..loops as u8)
                .map(|id| Dispatcher::new(LoopId(id), Arc::clone(&self.shared), Arc::default(), requests_max));
            self.dispatchers.extend(further);
            let share = BudgetShare::new(requests_max, loops as usize);
            self.dispatchers.iter_mut().for_each(|dispatcher| dispatcher.join_group(share.clone()));
            self.http.dispatcher.join_group(BudgetShare::new(REQUESTS_MAX, 1));
        }
    }

    pub fn set_work_min(&mut self, bytes: usize) {
        self.shares = Shares::new(bytes);
        for dispatcher in self.dispatchers.iter_mut().chain([&mut self.http.dispatcher]) {
            dispatcher.set_work_min(bytes);
        }
    }

    pub fn is_drained(&self) -> bool {
        self.dispatchers.iter().chain([&self.http.dispatcher]).all(Dispatcher::is_drained)
            && self.shared.watch_index.lock().sets_bytes() == 0
    }

    pub fn free_slot(&mut self) -> u32 {
        let free = (0..).find(|slot| !self.clients.by_slot.contains_key(slot)).expect("connections are few");
        if self.generations.len() <= free as usize {
            self.generations.push(0);
        }
        free
    }

    pub fn loop_of(&self, id: ConnectionId) -> LoopId {
        LoopId((id.slot as usize % self.dispatchers.len()) as u8)
    }

    /// The connection, and the dispatcher of its loop.
    pub fn connection(&mut self, id: ConnectionId) -> Option<(&mut OrderedConnection, &mut Dispatcher)> {
        let index = usize::from(self.loop_of(id).0);
        Some((self.clients.get_mut(id)?, &mut self.dispatchers[index]))
    }

    /// Ends the batches of all loops, and returns their events. The loops also exchange their claims on the shared limit.
    pub fn take_outgoing(&mut self, now: Moment) -> Vec<Outgoing> {
        self.dispatchers.iter_mut().for_each(|dispatcher| dispatcher.admit_waiting(|| now, &mut self.clients));
        self.http.admit_waiting(now);
        // The first pass publishes all claims, and the second one reads them.
        self.dispatchers.iter_mut().for_each(|dispatcher| dispatcher.set_memory_pressure(MemoryPressure::Low));
        let mut outgoing = Vec::new();
        for dispatcher in self.dispatchers.iter_mut().chain([&mut self.http.dispatcher]) {
            dispatcher.set_memory_pressure(MemoryPressure::Low);
            dispatcher.end_batch();
            outgoing.extend(dispatcher.take_outgoing());
        }
        outgoing
    }
}
