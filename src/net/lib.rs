//! The sockets of a port and all limits on its connections, on one thread.
//!
//! One port serves clients and peers. The first byte of a connection decides its protocol: frames, lines or RESP. A peer
//! sends frames too, and its first frame is a hello. Clients' requests go to consensus through one callback
//! ([`Deliver`]). Answers come back through the inbox of this thread ([`Mailbox`]). While this node holds a lease, this
//! thread answers reads itself from the applied state ([`raftkv_shared::reads`]). Consensus and wal never see a socket. This
//! thread never sees a disk, a name server or the state of consensus.
//!
//! Requests travel in batches. Consecutive short reads share one lock and one check of the lease. Consecutive small writes reach
//! consensus as one run, but each write counts against the limits on requests.
//!
//! | folder or file | content |
//! |---|---|
//! | `event` | the events into this thread and out of it: the contract with consensus |
//! | `event_loop` | the order of a turn, deadlines, sockets and their slots |
//! | `clients` | reading requests and writing answers. `conversation` and `request_queue` do so without a socket. `dispatch` answers reads by lease, and delivers all other requests |
//! | `peers` | links to peers, their queues, and messages from peers; the choice between two processes with one node id |
//! | `certificates` | checks open connections after a reload; the own certificate in the status |
//! | `dismissal` | ends the connections of a node that is removed, or has no leader |
//! | `sessions` | the same loop for the HTTP port, on a thread of its own |
//! | `loop_group` | several loops for one port, if the operator asks for them |
//! | `shared_polls`, `pushing` | one poll for all watchers of the same keys; the writes of its page |
//! | `flights` | notices slow requests, and builds the timelines of traced ones |
//! | `local`, `roster` | what other threads may know; the members for them |
//! | `limits` | the limits of this thread, so that tests can lower them |
//!
//! **Limits.** No connection can make this thread wait. A turn does a limited amount of each kind of work, peers' work
//! first, and leaves the rest on lists. So clients delay a heartbeat by the budget of one turn at most.
//!
//! The thread stops reading from a client that has too many requests in progress or too many unread answers. It closes
//! a connection that does not read its answers, or does not finish a frame or line, before a deadline.
//!
//! All connections share one budget for buffers. When the budget is nearly used up, the thread reads only from clients
//! with small buffers. If that lasts, it closes the clients with the largest buffers. Peers have limits of their own: a
//! queue with a maximum size for each link, and a credit for received messages. So peers never wait for clients.
//!
//! **Not done here.** This thread repeats no request. It drops the answer to a closed connection. Without TLS, it does not
//! authenticate: every program that reaches the port can be a client or a peer. With TLS, it checks certificates.
//! It decides no rights: the rules of the cluster's users do, while authentication is on.
//! A listing in the line protocol consists of pages, and only each page is atomic.

mod certificates;
mod clients;
mod dismissal;
mod event_loop;
mod flights;
mod limits;
mod local;
mod loop_group;
mod mailbox;
mod peers;
mod pushing;
mod roster;
mod sessions;
mod shared_polls;
#[cfg(test)]
mod tests;

use std::net::TcpListener;
use std::sync::Arc;

pub use clients::admission::Admission;
pub use clients::conversation::{ConfirmedReads, Conversation, OtherSide, ReadBatch};
pub use clients::read_rounds::{Confirmation, ReadRounds};
pub use clients::request_queue::{Asked, RequestQueue};
pub use clients::resp_host::{HostParts, resp_host};
/// The name of [`Conversation`] in the released versions.
pub type Session = Conversation;
pub use event_loop::Net;
use event_loop::gate::Gate;
pub use event_loop::gate::NodeTls;
use event_loop::socket::Socket;
pub use limits::NetLimits;
pub use local::LocalAccess;
pub use loop_group::LoopRole;
pub use mailbox::{Letter, Mailbox, Outbox};
pub use peers::addresses::PeerAddresses;
pub use peers::dial::Backoff;
pub use peers::handshake::Me;
pub use peers::link_queue::{LinkQueue, QueueFull, Urgency};
use raftkv_base::{Moment, NodeId};
use raftkv_metrics::Stages;
use raftkv_shared::reads::Served;
use raftkv_threads::Spin;
pub use roster::SharedRoster;
pub use sessions::{Answer, Circumstances, ClientSession, Desk, Remote, SessionSettings, Standing, Tag, Visit};
pub use shared_polls::{PollAnswer, SharedPolls};

/// The settings of a [`Net`].
#[derive(Debug)]
pub struct NetConfig {
    pub me: Me,
    /// The addresses of peers in the options. They count more than the addresses in the log, so that a peer can move.
    pub optional_addresses: Vec<(NodeId, Arc<str>)>,
    /// The socket is bound already, so that a port in use keeps the node from starting. `None`: another loop accepts.
    pub listener: Option<TcpListener>,
    pub tls: Option<NodeTls>,
    pub limits: NetLimits,
    /// How long the thread polls for the next event before it sleeps.
    pub spin: Spin,
    /// Seed for the random part of the pauses between attempts to connect.
    pub seed: u64,
    /// The applied state, for reads that this thread answers without consensus.
    pub served: Arc<Served>,
    /// The node's clock, which counts suspended time.
    pub clock: fn() -> Moment,
    /// The histograms for the stages of requests. `None`: this node does not measure.
    pub stages: Option<Arc<Stages>>,
}
