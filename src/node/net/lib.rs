//! The event loops of a node: they own all sockets of clients and peers, and enforce all limits on connections.
//!
//! A node has up to two ports. Its *own port* serves peers, and clients that speak frames, lines or Redis's RESP. The
//! first byte of a connection shows the protocol. A peer sends frames too, and its first frame is a *hello*, which
//! identifies the peer. The *HTTP port* serves HTTP and gRPC. Each port has one event loop ([`Net`]) on its own thread,
//! or several loops if the operator asks for them. A *turn* is one pass through a loop.
//!
//! A loop passes the requests of clients to the consensus thread through one callback
//! ([`Deliver`](raftkv_interthread::events::Deliver)). The replies come back through the loop's inbox ([`Mailbox`]).
//! Once a read round or the leader lease has confirmed a short read, the loop answers it from the applied state
//! ([`raftkv_interthread::reads`]). Consensus and the wal never see a socket. A loop never sees a disk, a name server
//! or the state of consensus.
//!
//! Requests travel in batches. Consecutive short reads share one lock and one confirmation. Consecutive small
//! writes reach consensus as a single request, called a *write group*. Each write of a group still counts against the limits on
//! requests.
//!
//! A request passes the first five folders in this order:
//!
//! | folder or file | content |
//! |---|---|
//! | `event_loop` | [`Net`]: the steps of a turn, accepting connections, and several loops for one port |
//! | `connections` | the table of connections, with their sockets, deadlines and memory |
//! | `clients` | reads from clients and writes to them, on both ports |
//! | `pipeline` | decodes the requests of one client of the own port, orders them, and encodes the replies. Pure |
//! | `dispatcher` | for all protocols: fair admission, local reads, write groups, and the way to consensus and back. Pure |
//! | `memory` | the limits on the memory of all connections of a port |
//! | `peers` | the links to peers, and the messages from them |
//! | `network` | the traits for sockets and their poll, and their implementation for the operating system |
//! | `port`, `tls`, `shared_budget` | the shared state of a port's loops: settings and counts, TLS rules, budgets |
//! | `listening` | the listening sockets of a port, each with its TLS and its pool of connections |
//! | `mailbox` | the inbox of a loop |
//! | `split_tls` | the TLS rules of the node's own port, if peers and clients have separate rules |
//! | `tls_report` | the expiry and the problems of all certificates, for the node's reports |
//! | `traffic` | the count of the bytes on all sockets |
//! | `local`, `roster` | the handles that other threads use; the list of members that other threads read |
//! | `limits`, `settings` | the constants of this crate; the limits that a node or a test can change |
//! | `slots`, `warning_limit` | a table with reusable ids; a limit on repeated warnings |
//!
//! **Limits.** No connection can make a loop wait. A turn does a limited amount of each kind of work, and serves the
//! peers first. So clients delay a heartbeat by at most the budget of one turn.
//!
//! A loop stops reading from a client that has too many requests in progress, or too many unread replies. It also stops
//! while the client's requests wait for admission (`dispatcher/waiting.rs`). The loop closes a connection if the client
//! takes too long to read its replies or to complete a request.
//!
//! All connections of a port share one budget for buffers, for which large requests and replies wait (`memory`). Peers
//! have separate limits, so they never wait for clients. The send queue for each peer is bounded, and so are the
//! received messages that wait for consensus.
//!
//! The comments of the components' fields state the invariants that hold between two turns. The simulator and the unit tests assert
//! them after each turn with `Net::check_invariants`, which a normal build leaves out.
//!
//! **Not done here.** A loop repeats no request, and drops the reply for a closed connection. A loop checks
//! certificates only if TLS is on. Without TLS, any program can connect as a client or as a peer. A loop does not
//! define permissions: while authentication is on, they follow from the cluster's users and roles. A listing in the
//! line protocol is not atomic as a whole: only each of its pages is atomic.

mod clients;
mod connections;
mod dispatcher;
mod event_loop;
#[doc(hidden)]
pub mod limits;
pub mod listening;
mod local;
mod mailbox;
mod memory;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod network;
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
mod tls_report;
pub mod traffic;
mod warning_limit;

use std::net::TcpListener;
use std::sync::Arc;

pub use clients::eviction::EvictionCause;
pub use clients::in_flight::UnreadReply;
pub use clients::multiplexed::MultiplexedSettings;
pub use clients::multiplexed::protocol::{CallTag, ConnectionPhase, MultiplexedProtocol};
#[doc(hidden)]
pub use clients::reserve::LACKS_MEMORY;
pub use clients::resp_host::{HostParts, resp_host};
pub use dispatcher::Dispatcher;
pub use dispatcher::admission::Admission;
pub use dispatcher::context::{PortState, Remote, RequestContext};
pub use dispatcher::ordered_client::OrderedClient;
pub use dispatcher::ordered_reads::GetsProgress;
pub use dispatcher::outgoing::Outgoing;
pub use dispatcher::recipients::Recipients;
pub use dispatcher::waiting::WaitingRequests;
pub use event_loop::Net;
pub use event_loop::group::LoopRole;
#[cfg(feature = "mutants")]
pub use event_loop::inspection;
pub use local::LocalAccess;
pub use mailbox::{LoopMessage, Mailbox, Mailboxes, send_all};
pub use memory::budget::{BudgetSizing, PortMemory, ReplyKind, UploadClass};
#[doc(hidden)]
pub use memory::progress::{ReadSilence, StalledClient};
#[doc(hidden)]
pub use memory::shared_output::{OutputPool, SharedOutput};
#[doc(hidden)]
pub use memory::upload_queue::PendingInput;
pub use peers::addresses::PeerAddresses;
pub use peers::dial::Backoff;
pub use peers::handshake::Me;
pub use peers::link_queue::{LinkQueue, QueueFull, Urgency};
#[doc(hidden)]
pub use peers::links::{ForwardedRequest, HelloSource, InputEnd, Link, LinkIo, LinkSettings, Links};
pub use peers::query::{MemberQuery, QueryError, QueryReply};
use pipeline::protocol::ConnectionProtocol;
#[doc(hidden)]
pub use pipeline::request_queue::deferred_read::is_repeatable;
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
    /// The addresses of peers from the node's options. They are tried before the addresses in the log, so that a peer
    /// can move.
    pub optional_addresses: Vec<(NodeId, Arc<str>)>,
    /// The listening sockets. The caller has bound them already, so the node fails to start if a port is in use.
    pub listeners: Vec<TcpListener>,
    pub tls: Option<NodeTls>,
    /// Separate TLS rules for peers and for clients. They replace `tls` at the node's own port. The HTTP port only reports them.
    pub split_tls: Option<SplitTls>,
    pub limits: NetLimits,
    pub budget_sizing: BudgetSizing,
    pub connection_sizing: BudgetSizing,
    /// How long the thread spins (busy-waits) for the next event before it sleeps.
    pub spin: Spin,
    /// Seed for the random part of the pauses between attempts to connect.
    pub seed: u64,
    /// The applied state, for reads that this thread answers without consensus.
    pub shared: Arc<SharedState>,
    /// The subscriptions of Redis's clients, which all loops share with the script worker.
    pub redis: Arc<SharedRedis>,
    /// The node's clock, which counts suspended time.
    pub clock: fn() -> Moment,
    /// The histograms for the stages of requests. It is `None` if this node does not measure.
    pub stages: Option<Arc<Stages>>,
}

impl NetConfig {
    /// Each set of certificates of the node. With separate rules, `tls` is the set for clients.
    #[doc(hidden)]
    pub fn all_tls(&self) -> impl Iterator<Item = &NodeTls> {
        self.split_tls.iter().flat_map(|split| &split.peers).chain(&self.tls)
    }
}
