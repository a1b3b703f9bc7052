//! Starts the event loop of the HTTP port, and defines the state that its connections share. [`serve`] runs on the
//! thread that starts the node. All other code here runs on the port's loops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftkv_auth::token_expiry::TokenRenewals;
use raftkv_base::Moment;
use raftkv_etcd::ReturningCalls;
use raftkv_interthread::SharedState;
use raftkv_interthread::audit::AuditSink;
use raftkv_interthread::memory_shares::SharedSum;
use raftkv_metrics::{NetCounters, Stages};
use raftkv_net::listening::{ConnectionPool, ListenerSettings, ListeningSocket};
use raftkv_net::{
    BudgetSizing, LocalAccess, MultiplexedProtocol, MultiplexedSettings, NetLimits, NodeTls, SharedRoster,
};
use raftkv_server::node::start::{Node, NodeError};
use raftkv_tls::{Certificates, TlsMode};

use super::activity::spawn_sampler;
use super::connection::HttpConnection;
use super::origin::LoggedRefusals;
use super::rules::{ListenerRules, Services};
use crate::limits::{HTTP_BUFFERED_BYTES_MAX, HTTP_IDLE_DEADLINE};

/// No event reports that memory or a leader has become available. A call that waits for them tries again after this
/// time.
pub const PAUSE: Duration = Duration::from_millis(10);
/// The time between two *sweeps*, in which a connection checks the timeouts of its calls.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

pub struct HttpListener {
    pub socket: ListeningSocket,
    /// How the listener checks the certificates of its clients. It is `None` for a listener without TLS.
    pub tls_mode: Option<TlsMode>,
    pub rules: ListenerRules,
}

impl HttpListener {
    fn into_settings(self, site: &Site) -> ListenerSettings {
        let tls = self.tls_mode.map(|mode| {
            let certificates =
                site.certificates.clone().expect("only a node with certificates has a listener with TLS");
            NodeTls { certificates, mode }
        });
        let pool = match self.rules.services {
            Services::All | Services::Grpc | Services::Http => ConnectionPool::Clients,
            Services::Monitoring => ConnectionPool::Monitoring,
        };
        ListenerSettings { socket: Box::new(self.socket), tls, pool }
    }
}

pub struct HttpSettings {
    pub listeners: Vec<HttpListener>,
    /// See [`Site::names`].
    pub names: Vec<String>,
    pub connections_max: usize,
    pub connection_sizing: BudgetSizing,
    pub request_timeout: Duration,
}

/// The settings and the shared state of the port. Each listener has its own clone, which differs only in its `rules`.
#[derive(Clone, Default)]
pub struct Site {
    pub rules: ListenerRules,
    /// The host names of this node, with or without a port.
    pub names: Vec<String>,
    pub certificates: Option<Certificates>,
    /// `None` if the port has no limit.
    pub connections_max: Option<usize>,
    /// The counters of the node's main port and of this port. Each leads to the counters of all loops of its port.
    pub counters: [Arc<NetCounters>; 2],
    pub stages: Option<Arc<Stages>>,
    pub started: raftkv_base::Moment,
    pub roster: SharedRoster,
    pub shared: Arc<SharedState>,
    pub audit: Option<Arc<dyn AuditSink>>,
    /// The node answers each request within this time, unless it hangs.
    pub node_timeout: Duration,
    /// The time of the last successful write of the probe `/ready?write`.
    pub ready_at: Arc<Mutex<Option<Instant>>>,
    /// The memory that the writes in progress have reserved for their answers.
    pub reserved_reply_bytes: Arc<AtomicUsize>,
    /// The bytes by which all connections have widened their initial windows (`http2/windows.rs`).
    pub wide_window_bytes: Arc<SharedSum>,
    /// See [`raftkv_etcd::CallHost::known_revision`].
    pub known_revision: Arc<AtomicU64>,
    /// See [`raftkv_etcd::CallHost::is_returning`].
    pub returning_calls: Arc<Mutex<ReturningCalls>>,
    pub token_renewals: Arc<Mutex<TokenRenewals>>,
    pub logged_refusals: Arc<LoggedRefusals>,
}

impl Site {
    /// The port's budget for buffers, without borrowed memory.
    pub(crate) fn assured_budget_bytes(&self) -> usize {
        BudgetSizing::WithinShare.budget_bytes(HTTP_BUFFERED_BYTES_MAX, self.shared.memory.shares().assured())
    }

    /// The sum of a counter over all loops.
    pub fn total(&self, count: impl Fn(&NetCounters) -> u64) -> u64 {
        self.counters.iter().map(|counters| counters.total(&count)).sum()
    }
}

/// Creates the protocol for a new connection. `now` is the loop's unpaused time.
pub fn open_connection(site: &Arc<Site>, now: Moment) -> Box<dyn MultiplexedProtocol> {
    Box::new(HttpConnection::new(Arc::clone(site), now))
}

pub fn port_limits(connections_max: usize) -> NetLimits {
    NetLimits {
        connections_max,
        buffered_bytes_max: HTTP_BUFFERED_BYTES_MAX,
        write_deadline: HTTP_IDLE_DEADLINE,
        ..NetLimits::default()
    }
}

/// Starts to serve the port, and returns at once. The port stays open until the node stops.
pub fn serve(settings: HttpSettings, node: &mut Node) -> Result<(), NodeError> {
    let HttpSettings { listeners, names, connections_max, connection_sizing, request_timeout } = settings;
    let LocalAccess { counters, stages, tls, roster, shared, audit } = node.access.clone();
    let own_counters = Arc::<NetCounters>::default();
    let site = Site {
        names,
        certificates: tls.map(|tls| tls.certificates),
        connections_max: Some(connections_max),
        counters: [counters, Arc::clone(&own_counters)],
        stages,
        roster,
        shared,
        audit,
        started: raftkv_clock::now(),
        node_timeout: 2 * request_timeout,
        ..Site::default()
    };
    let site_of = |listener: &HttpListener| Arc::new(Site { rules: listener.rules.clone(), ..site.clone() });
    let sites: Vec<Arc<Site>> = listeners.iter().map(site_of).collect();
    if let Some(site) = sites.iter().find(|site| site.rules.has_json) {
        let what = "the activity thread can't be started".to_string();
        spawn_sampler(site).map_err(|source| NodeError::Io { what, source })?;
    }
    let listeners = listeners.into_iter().map(|listener| listener.into_settings(&site)).collect();
    let limits = port_limits(connections_max);
    let open = Arc::new(move |listener: usize, now| open_connection(&sites[listener], now));
    node.serve_multiplexed(MultiplexedSettings { listeners, limits, connection_sizing, counters: own_counters, open })
}

#[cfg(feature = "mutants")]
impl Site {
    /// Panics if a closed connection has left its part in a shared sum. Call this only while no loop of the port has a client.
    pub(crate) fn check_idle(&self) {
        let reply_bytes = self.reserved_reply_bytes.load(std::sync::atomic::Ordering::Relaxed);
        assert_eq!(reply_bytes, 0, "an idle port reserves memory for answers");
        assert_eq!(self.wide_window_bytes.get(), 0, "an idle port offers wide windows");
        assert_eq!(self.shared.memory.reserved_bytes.get(), 0, "an idle port reserves memory for uploads");
    }
}
