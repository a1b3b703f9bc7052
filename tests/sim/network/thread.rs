//! The simulated part of a node's network thread: the production code for each of its connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_base::{ClusterId, InstanceId, NodeId, Random};
use raftkv_net::{
    Admission, Asked, Backoff, Conversation, LinkQueue, Me, NetLimits, PeerAddresses, ReadRounds, SharedPolls,
};
use raftkv_shared::events::{ConnectionId, KnownMembers, LoopId, PeerCredit};
use raftkv_shared::reads::Served;

use super::super::node::CLUSTER_NAME;
use super::WireId;
use super::sessions::HttpPort;

/// The network thread of a node.
pub struct NodeNet {
    pub me: Me,
    pub limits: Arc<NetLimits>,
    pub admission: Admission,
    pub conversations: BTreeMap<u32, ClientConversation>,
    /// For each slot, the generation of its next connection.
    pub generations: Vec<u32>,
    pub links: BTreeMap<NodeId, Link>,
    pub inbound: BTreeMap<NodeId, Inbound>,
    pub credit: PeerCredit,
    pub random: Random,
    pub touched: Vec<ConnectionId>,
    pub served: Arc<Served>,
    pub http: HttpPort,
    pub shared_polls: SharedPolls,
    /// Those of each loop of clients. Empty: the node has one loop.
    pub rounds: Vec<ReadRounds<(ConnectionId, Vec<Asked>)>>,
}

pub struct ClientConversation {
    pub generation: u32,
    pub conversation: Conversation,
    pub conn: u32,
    /// The thread has read a batch, and has not answered it yet. Input that comes meanwhile waits in `held`.
    pub is_reading: bool,
    pub held: BytesMut,
    /// The dispatched requests that consensus has not got yet.
    pub asked: Vec<Asked>,
}

pub struct Link {
    pub addresses: PeerAddresses,
    /// The address of the last attempt, and the address that consensus knows.
    pub dialed: Arc<str>,
    pub reported: Arc<str>,
    pub queue: LinkQueue,
    pub backoff: Backoff,
    pub wire: Option<WireId>,
    pub is_up: bool,
    pub cluster: Option<ClusterId>,
}

pub struct Inbound {
    pub wire: WireId,
    pub instance: InstanceId,
    pub cluster: Option<ClusterId>,
}

impl NodeNet {
    pub fn new(
        id: NodeId,
        instance: InstanceId,
        cluster: Option<ClusterId>,
        known: KnownMembers,
        limits: NetLimits,
        random: Random,
        served: Arc<Served>,
    ) -> NodeNet {
        let advertise = format!("sim:{id}").into();
        let cluster_name = CLUSTER_NAME.to_string();
        let me =
            Me { id, instance, cluster_name, cluster, advertise, http_url: String::new(), data_bytes_max: 0, known };
        let limits = Arc::new(limits);
        let links = me.peers().map(|peer| (peer.id, Link::new(&peer.address, &limits))).collect();
        NodeNet {
            me,
            admission: Admission::new(limits.requests_max),
            limits,
            conversations: BTreeMap::new(),
            generations: Vec::new(),
            links,
            inbound: BTreeMap::new(),
            credit: PeerCredit::default(),
            random,
            touched: Vec::new(),
            rounds: Vec::new(),
            http: HttpPort::new(Arc::clone(&served)),
            shared_polls: SharedPolls::new(LoopId::FIRST, Arc::clone(&served)),
            served,
        }
    }

    /// The steps of two connections interleave freely in any case, as those of two loops do. So only the rounds are new.
    pub fn use_loops(&mut self, loops: u32) {
        if loops > 1 {
            self.rounds = (0..loops as u8).map(|id| ReadRounds::new(LoopId(id))).collect();
            self.http = HttpPort::new(Arc::clone(&self.served)).with_rounds();
        }
    }

    pub fn free_slot(&mut self) -> u32 {
        let free = (0..).find(|slot| !self.conversations.contains_key(slot)).expect("connections are few");
        if self.generations.len() <= free as usize {
            self.generations.push(0);
        }
        free
    }

    /// The conversation of this connection, and the admission limits that all conversations of the node share.
    pub fn conversation(&mut self, id: ConnectionId) -> Option<(&mut ClientConversation, &mut Admission)> {
        let conversation =
            self.conversations.get_mut(&id.slot).filter(|conversation| conversation.generation == id.generation)?;
        Some((conversation, &mut self.admission))
    }
}

impl Link {
    pub fn new(address: &Arc<str>, limits: &NetLimits) -> Link {
        Link {
            addresses: PeerAddresses::new(Arc::clone(address)),
            dialed: Arc::clone(address),
            reported: Arc::clone(address),
            queue: LinkQueue::new(limits.link_queue_bytes_max),
            backoff: Backoff::new(limits.dial_backoff_min, limits.dial_backoff_max),
            wire: None,
            is_up: false,
            cluster: None,
        }
    }
}
