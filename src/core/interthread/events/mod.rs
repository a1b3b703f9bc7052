//! The events into the net thread and out of it. The embedded cluster uses the same events without sockets.

mod origin;
mod redis_mark;
mod reply_cost;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raftkv_api::access::Caller;
use raftkv_api::incident::PeerNote;
use raftkv_api::release::UpgradeHold;
use raftkv_api::{ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::{ClusterId, InstanceId, LogIndex, Members, Moment, NodeId, Term};
use raftkv_raft::Message;

pub use self::origin::{
    CLEAN_UP_PART, ConnectionId, InFlightId, LoopId, Origin, ReplyAddress, RequestHandle, Requester,
};
pub use self::redis_mark::RedisMark;
pub use self::reply_cost::{reply_cost_bytes, result_cost_bytes};
pub use crate::charge::{Charge, RequestClass};
use crate::subscribers::Notification;
use crate::watch_index::EngineId;

/// The members of the cluster according to this node's log.
#[derive(Clone, Debug)]
pub struct KnownMembers {
    pub members: Arc<Members>,
    /// The entry that names them. With 0, the members come from the operator's options. If the options name none, the
    /// node waits until a cluster adds it.
    pub index: LogIndex,
    /// The last committed entry that names members.
    pub committed: LogIndex,
}

impl Default for KnownMembers {
    fn default() -> KnownMembers {
        let members = Arc::new(Members::new(ClusterId(0), Vec::new()));
        KnownMembers { members, index: LogIndex::ZERO, committed: LogIndex::ZERO }
    }
}

/// A sign that this node, which is alone in its cluster, was meant to be a member of another cluster.
#[derive(Clone, Debug)]
pub struct OtherCluster {
    /// A node of that cluster, and its address.
    pub node: NodeId,
    pub address: Arc<str>,
    /// The id of that cluster.
    pub cluster: String,
    pub sign: ClusterSign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterSign {
    /// The other node has dialed this node's id. Its cluster may never have had a member at this address.
    Dials,
    /// The same, and its log lists a member with a data directory at this address.
    Lists,
    /// The other node answers at an address in this node's `--peer` or `--join`.
    Replies,
    /// The same, and it is a restored cluster of one, or its cluster was running when this node started.
    Serves,
}

/// Why the node drains connections: it answers their open requests, and then closes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainCause {
    /// See [`crate::status::NodeCondition::Isolated`]. Only the connections of Redis end, because other clients understand `no_leader`.
    Isolated,
    /// The node has just learned of its removal. All connections of clients end.
    Removed,
    /// The node has been removed for a while. The idle connections of the HTTP port end. An operator's connections to
    /// the other port stay.
    StillRemoved,
}

/// An event for the net thread.
#[derive(Debug)]
pub enum ToNet {
    /// The reply to a `FromNet::Request`. Each request gets exactly one reply. The net thread drops it if the
    /// connection has closed. `ready`: the time at which the reply was ready, or zero in a node that does not measure.
    Reply { origin: Origin, reply: Reply, ready: Moment },
    /// A message for the peer `message.to`. The net thread drops it if the link is down or its queue is full. Consensus
    /// learns that from `FromNet::LinkDown`.
    Send { message: Message },
    /// A client's request for the leader of `term`. The net thread sends it once at most. If it can't send the request
    /// at all, it delivers `FromNet::Unsent`, and the request was certainly not applied.
    Forward {
        to: NodeId,
        id: u64,
        term: Term,
        caller: Caller,
        request: Request,
        /// See [`Origin::is_interleaved`].
        is_interleaved: bool,
        redis_mark: RedisMark,
    },
    ForwardReply {
        to: NodeId,
        id: u64,
        reply: Reply,
        /// The request was an interleaved read.
        is_interleaved: bool,
    },
    /// The next round in which the nodes exchange their numbers of subscribers is due.
    ExchangeCounts,
    /// A note for one peer, or for all. The net thread drops it if the link is down, or if the peer is too old for it.
    Tell { to: Option<NodeId>, note: PeerNote },
    /// The members of the cluster according to this node's log. The net thread connects to the others, and ends its links to
    /// all nodes that are no members.
    SetMembers { members: KnownMembers },
    /// This node has learned its cluster id from the first entry of the log. Later handshakes contain the id.
    SetClusterId { cluster: ClusterId },
    /// Stop accepting and reading, write the replies that are there, then end the loop.
    Stop,
    /// This watch engine has new signals in the [`WatchIndex`](crate::watch_index::WatchIndex).
    WatchSignal(EngineId),
    /// For the subscribers of Redis's channels.
    Notifications(Vec<Notification>),
    /// Each loop of both ports drains the connections of its clients.
    DrainClients(DrainCause),
}

/// The error for a `ToNet::Forward` without a link: its code and its message.
pub fn no_link_to_leader(to: NodeId) -> (ErrorCode, String) {
    (ErrorCode::NoLeader, format!("the link to node {to}, which leads, is down; try again"))
}

/// An event from the net thread to consensus.
#[derive(Debug)]
pub enum FromNet {
    /// A client's request. It has passed `Request::check` and fits the limits. `delivered_at`: the time at which the net
    /// thread delivered it, or zero in a node that does not measure.
    Request {
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
        delivered_at: Moment,
    },
    /// A watch engine serves this poll while the access rules are on trial. Consensus sends no reply. It only audits
    /// the poll if the caller lacks a right.
    PollInTrial {
        origin: Origin,
        request: Request,
    },
    /// A client's certificate has logged it in.
    Certified(Requester),
    Raft {
        message: Message,
    },
    /// A client's request that the peer `from` forwards. This node may accept it only while it leads in `term`.
    Forwarded {
        from: NodeId,
        /// The sender's data directory, from the handshake of the link on which the request has arrived.
        instance: InstanceId,
        id: u64,
        term: Term,
        caller: Caller,
        request: Request,
        /// See [`Origin::is_interleaved`].
        is_interleaved: bool,
        redis_mark: RedisMark,
    },
    ForwardReply {
        from: NodeId,
        id: u64,
        reply: Reply,
    },
    /// A note of the peer `from`: see [`ToNet::Tell`].
    Told {
        from: NodeId,
        note: PeerNote,
    },
    /// This node could not forward the request `id` to `to`, so no other node has it.
    Unsent {
        to: NodeId,
        id: u64,
        reply: Reply,
    },
    /// The link to `peer` is up, so that messages can be sent.
    LinkUp {
        peer: NodeId,
        /// The highest feature level that the peer can read.
        level: u32,
        hold: Option<UpgradeHold>,
        /// The amount of data for which the peer has memory, or 0 if it does not say.
        data_bytes_max: u64,
        /// The id of the peer's data directory.
        instance: InstanceId,
        /// That directory belongs to no cluster yet.
        is_new: bool,
    },
    /// Messages to `peer` may be lost: the link broke, or its queue was full. Each failed attempt to connect causes
    /// this event, too.
    LinkDown {
        peer: NodeId,
        /// The reason, which names neither the peer nor its address. The code that logs it adds both.
        why: String,
    },
    /// This node or a peer has an HTTP port.
    HttpUrl {
        node: NodeId,
        url: String,
    },
    /// `peer` has moved, and now answers at `address`. `LinkUp` follows.
    Moved {
        peer: NodeId,
        address: Arc<str>,
        /// The peer itself names this address. Otherwise it comes only from this node's options, and may be another
        /// name for the old address.
        is_announced: bool,
    },
    /// A member reports that the committed entry at `at` has removed this node.
    Removed {
        at: LogIndex,
        /// The data directory that has this node's id since then.
        replaced_by: Option<InstanceId>,
    },
    OtherCluster(Box<OtherCluster>),
    /// The node at this address in `--peer` or `--join` demands a login. So it belongs to a formed cluster, which it does not name.
    ProtectedCluster(Arc<str>),
    /// `peer` has connected to this node, so its messages arrive.
    InboundUp {
        peer: NodeId,
    },
    /// A frame of `peer` is still arriving, and its other messages wait behind that frame. The event repeats while the link makes progress.
    Arriving {
        peer: NodeId,
    },
    /// Two processes run as `node`, which may be this node itself. `text` describes both. Each attempt of the refused
    /// process to connect causes this event.
    DuplicateId {
        node: NodeId,
        text: String,
    },
    /// `peer` has no connection to this node, so its messages don't arrive. This node may still reach the peer.
    InboundDown {
        peer: NodeId,
    },
}

impl FromNet {
    /// The amount that the net thread took from [`PeerCredit`] for this event. Consensus must give back the same amount
    /// after it has taken the event out of its inbox.
    pub fn credit_bytes(&self) -> usize {
        match self {
            FromNet::Raft { message } => message.cost_bytes(),
            FromNet::Forwarded { request, .. } => request.describe().memory_bytes(),
            _ => 0,
        }
    }
}

/// Puts events into the inbox of consensus. The functions must not block.
pub trait Deliver: Send {
    fn deliver(&mut self, event: FromNet);
    /// All events so far are delivered, and consensus may be woken. The net thread calls this once or more in each
    /// turn.
    fn turn_ends(&mut self) {}
}

impl<F: FnMut(FromNet) + Send> Deliver for F {
    fn deliver(&mut self, event: FromNet) {
        self(event);
    }
}

/// Sends events from consensus and the wal to the net thread. One call wakes the thread once at most, and not at all
/// while the thread is awake.
pub trait Outbox: Send + Sync {
    /// Takes all `events`, in their order. Never blocks.
    fn send_all(&self, events: &mut Vec<ToNet>);
}

/// Counts the bytes of peers' messages that wait in the consensus inbox. The net thread adds each message, and
/// consensus subtracts it again. At the limit, the net thread reads from no peer. So the inbox has a limit, although no
/// sender ever blocks.
#[derive(Clone, Debug, Default)]
pub struct PeerCredit(Arc<AtomicUsize>);

impl PeerCredit {
    pub fn take(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn release(&self, bytes: usize) {
        let before = self.0.fetch_sub(bytes, Ordering::Relaxed);
        debug_assert!(before >= bytes, "{bytes} bytes were given back of {before} taken");
    }

    pub fn taken_bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
