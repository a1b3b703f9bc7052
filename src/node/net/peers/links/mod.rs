//! All decisions about the *links*, the connections between this node and its peers. Pure.
//!
//! Events of sockets and of consensus go into [`Links`]. Dials, writes and closes come out through [`LinkIo`]. The first event loop
//! implements that trait with sockets.
//!
//! Two nodes have two connections, one for each direction. Each node connects to every peer, and *sends* on this
//! connection. The node *receives* on the connections that its peers have opened. So after a failure, only the sender has to
//! connect again. And two nodes that connect at the same time need not agree on which connection to keep.
//!
//! | file | content |
//! |---|---|
//! | this one | changes of the members and of the cluster id |
//! | `link` | the state of one link on which this node sends |
//! | `connecting`, `sending` | opens these links; queues their messages |
//! | `accepting`, `receiving` | accepts the links of peers; takes their messages |
//! | `arrival` | whether a frame that is still arriving is a sign of life |
//! | `report` | answers a query for the members |
//! | `invariants` | checks the links between two turns, in tests |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod accepting;
mod arrival;
mod connecting;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod link;
mod receiving;
mod report;
mod sending;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{ClusterId, Member, Moment, NodeId, Random, Term};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, FromNet, KnownMembers};
use raftkv_redis::SharedRedis;
use raftkv_wire::{HelloId, Identity};

pub use self::accepting::HelloSource;
use self::arrival::Arrival;
pub use self::arrival::InputEnd;
pub(super) use self::connecting::UNEXPECTED;
pub use self::link::Link;
pub use self::sending::ForwardedRequest;
use crate::peers::duplicates::{DuplicateDetector, ProcessIdentity};
use crate::warning_limit::WarningLimit;
use crate::{Me, NetLimits, SharedRoster};

/// The effects of the decisions about links. No method may block, or call [`Links`] again.
pub trait LinkIo {
    /// The time of the present event, on the clock of [`Links::deadline`].
    fn now(&self) -> Moment;

    /// Reads the clock of consensus.
    fn clock(&self) -> Moment;

    /// Passes an event to consensus.
    fn deliver(&mut self, event: FromNet);

    /// Looks up `HOST:PORT`. The caller later passes the result to [`Links::on_resolved`], with the same `dial`.
    fn look_up(&mut self, peer: NodeId, dial: u64, address: &Arc<str>);

    /// Begins to connect. The caller later calls [`Links::on_connected`] and writes the link, or calls [`Links::on_connect_failed`].
    fn connect(&mut self, peer: NodeId, address: SocketAddr) -> io::Result<ConnectionId>;

    /// The link on this connection has queued bytes: see [`Links::writable`].
    fn schedule_write(&mut self, id: ConnectionId);

    /// Sends the `welcome`. The further frames of this connection then come from the peer `from`.
    fn accept(&mut self, id: ConnectionId, from: &Identity, welcome: BytesMut);

    /// Sends a last `output` on a connection that another process has opened, and drops its further input.
    fn end_with(&mut self, id: ConnectionId, output: BytesMut, reason: CloseReason);

    /// Closes a connection at once. It must cause no further event.
    fn close(&mut self, id: ConnectionId, reason: CloseReason);
}

/// Everything that the links need at their start.
pub struct LinkSettings {
    pub me: Me,
    pub limits: Arc<NetLimits>,
    pub shared: Arc<SharedState>,
    pub redis: Arc<SharedRedis>,
    pub roster: SharedRoster,
    /// Must differ between all processes.
    pub process: NonZeroU64,
    /// For the jitter of the pauses between attempts.
    pub seed: u64,
}

pub struct Links {
    me: Me,
    limits: Arc<NetLimits>,
    shared: Arc<SharedState>,
    redis: Arc<SharedRedis>,
    roster: SharedRoster,
    /// The links on which this node sends. Each other member has a link. A node outside the known members may have a link too.
    links: BTreeMap<NodeId, Link>,
    /// Identifies the last hello that this node has sent. It consists of a random id of this process and a counter.
    attempt: HelloId,
    /// The newest accepted connection of each peer. These are exactly the connections with the role `Peer`.
    inbound: BTreeMap<NodeId, InboundLink>,
    /// When consensus next learns of the frames that are still arriving. `None`: there are none.
    arrivals_due: Option<Moment>,
    /// The term and the time of this node's last heartbeat: see [`Links::close_backlogs_without_heartbeats`].
    last_heartbeat: Option<(Term, Moment)>,
    /// The process id in the last accepted hello of each peer. A different id means that the peer has restarted.
    /// Only a peer with a link has an entry.
    processes: BTreeMap<NodeId, NonZeroU64>,
    /// The reasons for refused handshakes that have been logged already.
    refusals: BTreeSet<String>,
    /// Detects two processes that run under one peer's id. A peer gets a detector when it connects again while its
    /// older connection is still open.
    duplicates: BTreeMap<NodeId, DuplicateDetector>,
    duplicate_warnings: WarningLimit<Moment>,
    flap_warnings: WarningLimit<Moment>,
    random: Random,
}

/// A connection on which a peer sends to this node.
struct InboundLink {
    connection: ConnectionId,
    /// The cluster id from the peer's handshake. It equals this node's id, if both are known.
    cluster: Option<ClusterId>,
    process: ProcessIdentity,
    /// Identifies the hello, so that a delayed older hello of the same process can't replace this connection.
    attempt: Option<HelloId>,
    arrival: Arrival,
}

impl Links {
    pub fn new(settings: LinkSettings, now: Moment) -> Links {
        let LinkSettings { me, limits, shared, redis, roster, process, seed } = settings;
        let link = |peer: &Member| {
            let mut link = Link::new(peer.clone(), &limits, now);
            link.set_peer_urls(me.peer_urls(peer.id));
            (peer.id, link)
        };
        let links = Links {
            links: me.peers().map(link).collect(),
            me,
            limits,
            shared,
            redis,
            roster,
            attempt: HelloId { process, number: 0 },
            inbound: BTreeMap::new(),
            arrivals_due: None,
            last_heartbeat: None,
            processes: BTreeMap::new(),
            refusals: BTreeSet::new(),
            duplicates: BTreeMap::new(),
            duplicate_warnings: WarningLimit::default(),
            flap_warnings: WarningLimit::default(),
            random: Random::new(seed),
        };
        links.publish_counters();
        links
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

    pub fn get_mut(&mut self, peer: NodeId) -> Option<&mut Link> {
        self.links.get_mut(&peer)
    }

    /// The link to `peer`, if the connection `id` may carry its queue now.
    #[inline]
    pub fn writable(&mut self, peer: NodeId, id: ConnectionId) -> Option<&mut Link> {
        self.links.get_mut(&peer).filter(|link| link.connection() == Some(id) && !link.is_connecting())
    }

    pub fn inbound_connection(&self, peer: NodeId) -> Option<ConnectionId> {
        self.inbound.get(&peer).map(|inbound| inbound.connection)
    }

    #[cfg(feature = "mutants")]
    pub fn longest_queue_bytes(&self) -> usize {
        self.links.values().map(Link::queued_bytes).max().unwrap_or(0)
    }

    /// Whether any link is up and has messages in its queue.
    pub fn has_output(&self) -> bool {
        self.links.values().any(Link::has_output)
    }

    /// The next time at which the caller must call [`Links::handle_due`].
    #[inline]
    pub fn deadline(&self) -> Option<Moment> {
        // The loops of the HTTP port, further loops and a single node have no links, and ask before each sleep.
        if self.links.is_empty() { self.arrivals_due } else { self.deadline_with_links() }
    }

    fn deadline_with_links(&self) -> Option<Moment> {
        let Some(of_links) = self.links.values().filter_map(|link| link.deadline(&self.limits)).min() else {
            return self.arrivals_due;
        };
        // A link with a backlog has a deadline of its own, so the usual turn needs no further look at the links.
        [Some(of_links), self.arrivals_due, self.backlog_deadline()].into_iter().flatten().min()
    }

    // ---- changes of the peers and of the cluster id --------------------------------------------------------

    /// Ends the links to former members, and adds or updates the links to the present members. Returns whether the members have
    /// changed.
    pub fn on_set_members(&mut self, io: &mut impl LinkIo, known: KnownMembers) -> bool {
        self.roster.change(|roster| roster.known = known.clone());
        let before = self.me.set_known(known);
        if (before.index, &before.members) == (self.me.known.index, &self.me.known.members) {
            // The members are unchanged, so all links stay. A link stays even if this node's log does not list its peer
            // yet.
            return false;
        }
        let peers: Vec<Member> = self.me.peers().cloned().collect();
        let former_peers = self.links.keys().filter(|id| peers.iter().all(|peer| peer.id != **id));
        for id in former_peers.copied().collect::<Vec<_>>() {
            self.lose_link(io, id, CloseReason::NotAPeer, "it is no longer a peer");
            self.links.remove(&id);
            self.processes.remove(&id);
            self.roster.change(|roster| {
                roster.http_urls.remove(&id);
                roster.plain_links.remove(&id);
                roster.peer_counters.remove(&id);
            });
            if let Some(inbound) = self.inbound_connection(id)
                && !mutant(Guard::FormerPeerIgnored)
            {
                self.close_inbound(io, inbound, CloseReason::NotAPeer);
            }
        }
        // While the voters change, some nodes are listed twice, always with the same address.
        for peer in peers {
            let link = self.links.entry(peer.id).or_insert_with(|| Link::new(peer.clone(), &self.limits, io.now()));
            link.set_peer_urls(self.me.peer_urls(peer.id));
            self.set_link(io, peer);
        }
        self.publish_counters();
        true
    }

    /// Sets this node's cluster id, and ends the links to nodes that have named another id. A peer may have named no
    /// cluster id yet. Such a peer keeps its link, because it will learn the id from the log.
    pub fn on_set_cluster_id(&mut self, io: &mut impl LinkIo, cluster: ClusterId) {
        self.me.cluster = Some(cluster);
        let foreign = |(id, inbound): (&NodeId, &InboundLink)| {
            Some((inbound.connection, self.me.another_cluster(*id, inbound.cluster)?))
        };
        for (connection, why) in Vec::from_iter(self.inbound.iter().filter_map(foreign)) {
            log::warn!("net: {why}");
            self.close_inbound(io, connection, CloseReason::NotAPeer);
        }
        let other = |(id, link): (&NodeId, &Link)| Some((*id, self.me.another_cluster(*id, link.cluster())?));
        let others: Vec<(NodeId, String)> = self.links.iter().filter_map(other).collect();
        for (id, why) in others {
            self.lose_link(io, id, CloseReason::NotAPeer, &why);
        }
    }
}
