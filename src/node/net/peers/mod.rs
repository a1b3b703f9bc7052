//! This node's connections to and from its peers, which carry the messages of consensus and the forwarded requests.
//!
//! A *link* is a connection between two nodes. It begins with a handshake, in which the connecting node identifies
//! itself with a *hello*.
//!
//! [`Peers`] runs on the first event loop of the node's own port. The other loops have no peers. This file updates the
//! links when consensus reports new members or the cluster id.
//!
//! | file | content |
//! |---|---|
//! | `inbound`, `credit` | the connections on which peers send; the backpressure on these connections |
//! | `links`, `link_queue` | the connections on which this node sends; their queues |
//! | `handshake` | the checks of a hello, and of its answer |
//! | `own_view` | the peer URLs to use while this node joins; this node's address after a change of its URL |
//! | `query`, `report` | the hello that asks for the members; its answer |
//! | `addresses`, `dial` | the addresses of a peer; their look-up, and the pauses between attempts |
//! | `duplicates` | the choice between two processes with one node id |

pub(crate) mod addresses;
mod credit;
pub(crate) mod dial;
pub(crate) mod duplicates;
pub(crate) mod handshake;
mod inbound;
pub(crate) mod link_queue;
pub(crate) mod links;
mod own_view;
pub(crate) mod query;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Instant;

use raftkv_api::access::Caller;
use raftkv_api::{CloseReason, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{ClusterId, Member, Moment, NodeId, Random, Term};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, Deliver, KnownMembers, PeerCredit};
use raftkv_redis::SharedRedis;
use raftkv_wire::HelloId;

use crate::connections::connection::ConnectionRole;
use crate::connections::{ConnectionTable, earliest};
use crate::peers::credit::InboundCredit;
use crate::peers::duplicates::DuplicateDetector;
use crate::peers::links::Link;
use crate::port::PortHandles;
use crate::tls::TlsPolicy;
use crate::warning_limit::WarningLimit;
use crate::{Mailbox, Me, NetLimits, SharedRoster};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::peers";

/// A client's request for the leader of `term`.
pub struct ForwardedRequest {
    pub id: u64,
    pub term: Term,
    pub caller: Caller,
    pub request: Request,
}

pub struct Peers {
    me: Me,
    limits: Arc<NetLimits>,
    shared: Arc<SharedState>,
    redis: Arc<SharedRedis>,
    roster: SharedRoster,
    clock: fn() -> Moment,
    tls: TlsPolicy,
    /// The threads that look up names send their answers here.
    mailbox: Mailbox,
    credit: InboundCredit,
    /// The buffer for one read. All peers share it.
    chunk: Vec<u8>,
    links: BTreeMap<NodeId, Link>,
    /// Identifies the last hello that this node has sent. It consists of a random id of this process and a counter.
    attempt: HelloId,
    /// The newest accepted connection of each peer.
    inbound: BTreeMap<NodeId, ConnectionId>,
    /// The process id in the last accepted hello of each peer. A different id means that the peer has restarted.
    processes: BTreeMap<NodeId, NonZeroU64>,
    /// The reasons for refused handshakes that have been logged already.
    refusals: BTreeSet<String>,
    /// Detects two processes that run under one peer's id. A peer gets a detector when it connects again while its
    /// older connection is still open.
    duplicates: BTreeMap<NodeId, DuplicateDetector>,
    duplicate_warnings: WarningLimit,
    flap_warnings: WarningLimit,
    random: Random,
}

impl Peers {
    pub fn new(me: Me, port: &PortHandles, mailbox: Mailbox, credit: PeerCredit, seed: u64) -> Peers {
        let now = Instant::now();
        let link = |peer: &Member| {
            let mut link = Link::new(peer.clone(), &port.limits, now);
            link.set_peer_urls(me.peer_urls(peer.id));
            (peer.id, link)
        };
        let peers = Peers {
            links: me.peers().map(link).collect(),
            me,
            limits: Arc::clone(&port.limits),
            shared: Arc::clone(&port.shared),
            redis: Arc::clone(&port.redis),
            roster: port.roster.clone(),
            clock: port.clock,
            tls: port.tls.clone(),
            mailbox,
            credit: InboundCredit::new(credit, port.limits.peer_credit_bytes_max),
            chunk: vec![0; port.limits.read_chunk_bytes],
            attempt: HelloId { process: NonZeroU64::MIN | RandomState::new().hash_one(seed), number: 0 },
            inbound: BTreeMap::new(),
            processes: BTreeMap::new(),
            refusals: BTreeSet::new(),
            duplicates: BTreeMap::new(),
            duplicate_warnings: WarningLimit::default(),
            flap_warnings: WarningLimit::default(),
            random: Random::new(seed),
        };
        peers.publish_counters();
        peers
    }

    /// Adds the counters of the links to the roster, the member list that other threads read. The loops without peers
    /// share the roster and call this function too. So the function must keep the roster's existing counters.
    fn publish_counters(&self) {
        let counters = self.links.iter().map(|(id, link)| (*id, Arc::clone(&link.counters)));
        self.roster.change(|roster| roster.peer_counters.extend(counters));
    }

    /// See [`crate::NetConfig::optional_addresses`].
    pub fn add_optional_addresses(&mut self, addresses: Vec<(NodeId, Arc<str>)>) {
        for (id, address) in addresses {
            if let Some(link) = self.links.get_mut(&id) {
                link.set_configured_address(address);
            }
        }
    }

    pub fn me(&self) -> &Me {
        &self.me
    }

    pub fn count(&self) -> usize {
        self.links.len()
    }

    pub fn credit(&mut self) -> &mut InboundCredit {
        &mut self.credit
    }

    /// Whether any link is up and has messages in its queue.
    pub fn has_output(&self) -> bool {
        self.links.values().any(Link::has_output)
    }

    /// The next time at which the loop must serve the peers, even if no event arrives.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        earliest(self.links.values().filter_map(|link| link.deadline(&self.limits)).min(), self.credit.deadline(now))
    }

    // ---- changes of the peers and of the cluster id --------------------------------------------------------

    /// Ends the links to former members, and adds or updates the links to the present members.
    pub fn on_set_members(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, known: KnownMembers) {
        self.roster.change(|roster| roster.known = known.clone());
        let before = self.me.set_known(known);
        if (before.index, &before.members) == (self.me.known.index, &self.me.known.members) {
            // The members are unchanged, so all links stay. A link stays even if this node's log does not list its peer
            // yet.
            return;
        }
        let peers: Vec<Member> = self.me.peers().cloned().collect();
        let former_peers = self.links.keys().filter(|id| peers.iter().all(|peer| peer.id != **id));
        for id in former_peers.copied().collect::<Vec<_>>() {
            self.lose_link(table, consensus, id, CloseReason::NotAPeer, "it is no longer a peer");
            self.links.remove(&id);
            self.processes.remove(&id);
            self.roster.change(|roster| {
                roster.http_urls.remove(&id);
                roster.plain_links.remove(&id);
                roster.peer_counters.remove(&id);
            });
            if let Some(&inbound) = self.inbound.get(&id)
                && holds(Guard::FormerPeerIgnored)
            {
                self.close(table, consensus, inbound, CloseReason::NotAPeer);
            }
        }
        // While the voters change, some nodes are listed twice, always with the same address.
        for peer in peers {
            let link = self.links.entry(peer.id).or_insert_with(|| Link::new(peer.clone(), &self.limits, table.now()));
            link.set_peer_urls(self.me.peer_urls(peer.id));
            self.set_link(table, consensus, peer);
        }
        self.publish_counters();
    }

    /// Sets this node's cluster id, and ends the links to nodes that have named another id. A peer may have named no
    /// cluster id yet. Such a peer keeps its link, because it will learn the id from the log.
    pub fn on_set_cluster_id(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, cluster: ClusterId) {
        self.me.cluster = Some(cluster);
        for id in table.ids() {
            if let Some(ConnectionRole::Peer(peer)) = table.get(id).map(|connection| &connection.role)
                && let Some(why) = self.me.another_cluster(peer.from, peer.cluster)
            {
                log::warn!(target: LOG_TARGET, "net: {why}");
                self.close(table, consensus, id, CloseReason::NotAPeer);
            }
        }
        let other = |(id, link): (&NodeId, &Link)| Some((*id, self.me.another_cluster(*id, link.cluster())?));
        let others: Vec<(NodeId, String)> = self.links.iter().filter_map(other).collect();
        for (id, why) in others {
            self.lose_link(table, consensus, id, CloseReason::NotAPeer, &why);
        }
    }
}
