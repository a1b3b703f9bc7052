//! The sockets of a port and all limits on its connections, on one thread.
//!
//! One port serves clients and peers. The first byte of a connection decides its protocol: frames, lines or RESP. A peer
//! sends frames too, and its first frame is a hello. Clients' requests go to consensus through one callback
//! ([`Deliver`](raftkv_interthread::events::Deliver)). Answers come back through the inbox of this thread ([`Mailbox`]). While this node holds a lease, this
//! thread answers reads itself from the applied state ([`raftkv_interthread::reads`]). Consensus and wal never see a socket. This
//! thread never sees a disk, a name server or the state of consensus.
//!
//! Requests travel in batches. Consecutive short reads share one lock and one check of the lease. Consecutive small writes reach
//! consensus as one run, but each write counts against the limits on requests.
//!
//! | folder or file | content |
//! |---|---|
//! | `event_loop` | [`Net`]: the order of a turn, accepting connections, and several loops for one port |
//! | `connections` | the table of connections, with their sockets, deadlines and memory |
//! | `peers` | the links to peers, and the messages from them |
//! | `clients` | reads from clients and writes to them, on the node's own port and on the HTTP port |
//! | `pipeline` | the decoding, order and encoding of one ordered connection. Pure |
//! | `dispatcher` | admission in fair shares, local reads, runs, and the way to consensus and back, for all protocols. Pure |
//! | `port`, `tls`, `shared_budget` | the shared state of a port's loops: settings and counts, TLS rules, budgets |
//! | `listening` | the listening sockets of a port, each with its TLS and its pool of connections |
//! | `mailbox` | the inbox of a loop |
//! | `split_tls` | admission at the node's own port, if peers and clients have separate rules |
//! | `traffic` | the count of the bytes on all sockets |
//! | `local`, `roster` | the handles for other threads; the members for them |
//! | `settings` | the limits of a loop, so that tests can lower them |
//! | `slots`, `warning_limit` | a table with reusable ids; a limit on repeated warnings |
//!
//! **Limits.** No connection can make this thread wait. A turn does a limited amount of each kind of work, peers' work
//! first, and leaves the rest on lists. So clients delay a heartbeat by the budget of one turn at most.
//!
//! The thread stops reading from a client that has too many requests in progress or too many unread answers. The same
//! holds while the client's requests wait for admission (`dispatcher/waiting.rs`). The thread closes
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

mod clients;
mod connections;
mod dispatcher;
mod event_loop;
#[doc(hidden)]
pub mod limits;
pub mod listening;
mod local;
mod mailbox;
#[cfg(feature = "mutants")]
mod mutants;
mod peers;
mod pipeline;
mod port;
mod roster;
mod settings;
mod shared_budget;
mod slots;
mod split_tls;
#[cfg(test)]
mod tests;
mod tls;
pub mod traffic;
mod warning_limit;

use std::net::TcpListener;
use std::sync::Arc;

pub use clients::in_flight::UnreadAnswer;
pub use clients::multiplexed::MultiplexedSettings;
pub use clients::multiplexed::protocol::{CallTag, ConnectionPhase, MultiplexedProtocol};
pub use clients::resp_host::{HostParts, resp_host};
pub use dispatcher::Dispatcher;
pub use dispatcher::admission::Admission;
pub use dispatcher::context::{PortState, Remote, RequestContext};
pub use dispatcher::local_reads::{ConfirmedReads, ReadBatch};
pub use dispatcher::ordered_client::OrderedClient;
pub use dispatcher::outgoing::Outgoing;
pub use dispatcher::recipients::Recipients;
pub use dispatcher::waiting::WaitingRequests;
pub use event_loop::Net;
pub use event_loop::group::LoopRole;
pub use local::LocalAccess;
pub use mailbox::{LoopMessage, Mailbox, send_all};
pub use peers::addresses::PeerAddresses;
pub use peers::dial::Backoff;
pub use peers::handshake::Me;
pub use peers::link_queue::{LinkQueue, QueueFull, Urgency};
pub use peers::query::{MemberQuery, QueryAnswer, QueryError};
pub use pipeline::request_queue::{PendingRequest, RequestQueue};
pub use pipeline::{OtherSide, RequestPipeline};
use raftkv_base::{Moment, NodeId};
use raftkv_interthread::SharedState;
use raftkv_metrics::Stages;
use raftkv_redis::SharedRedis;
use raftkv_threads::Spin;
pub use roster::SharedRoster;
pub use settings::{MemoryPressure, NetLimits};
pub use shared_budget::BudgetShare;
#[doc(hidden)]
pub use split_tls::{CLIENT_RULES_VARIABLE, PeerUrlRules, SplitTls};
pub use tls::NodeTls;

/// The settings of a [`Net`].
#[derive(Debug)]
pub struct NetConfig {
    pub me: Me,
    /// The addresses of peers in the options. They count more than the addresses in the log, so that a peer can move.
    pub optional_addresses: Vec<(NodeId, Arc<str>)>,
    /// The sockets are bound already, so that a port in use keeps the node from starting.
    pub listeners: Vec<TcpListener>,
    pub tls: Option<NodeTls>,
    /// Replaces `tls` at the node's own port.
    pub split_tls: Option<SplitTls>,
    pub limits: NetLimits,
    /// How long the thread polls for the next event before it sleeps.
    pub spin: Spin,
    /// Seed for the random part of the pauses between attempts to connect.
    pub seed: u64,
    /// The applied state, for reads that this thread answers without consensus.
    pub shared: Arc<SharedState>,
    /// The subscriptions of Redis's clients, which all loops share with the script worker.
    pub redis: Arc<SharedRedis>,
    /// The node's clock, which counts suspended time.
    pub clock: fn() -> Moment,
    /// The histograms for the stages of requests. `None`: this node does not measure.
    pub stages: Option<Arc<Stages>>,
}

// The names in the released versions.
#[doc(hidden)]
pub type Session = RequestPipeline;
#[doc(hidden)]
pub type Conversation = RequestPipeline;
#[doc(hidden)]
pub type Memory = MemoryPressure;
