//! Starts and stops a real node, with its data directory, log, listener and threads.
//!
//! Every node starts through [`start`], on the caller's thread. `run_phases` lists the phases of a start.
//!
//! | file | content |
//! |---|---|
//! | `released` | [`Node::start`] and the other released adapters for [`start`] |
//! | `resolve` | the first phase, whose `ResolvedStart` all later phases read |
//! | `listen` | binds the listening address |
//! | `failure` | the errors of a start, and which of them are temporary |
//! | `joining` | the thread `join`, which asks a cluster to take in this new node |
//! | `certificate_reload` | the thread `certificates`, which follows changes of the files for TLS |
//! | `peer_check` | the thread `peer check`, which asks the peers in the options of a cluster of one |
//! | `named_member` | the start of a node that has a name and URLs |
//! | `inheritance` | keeps a copy of a data directory away from the original's members |
//! | `announcement` | the first lines of the log, and the progress of a long recovery |
//! | `warnings` | the warnings about the files, and about options that contradict the log |
//! | `descriptors` | the limit on open files |
//! | `stopper` | asks a running node to stop |
//! | `loops` | the event loops, and their channels to and from consensus |

mod announcement;
pub(crate) mod certificate_reload;
pub mod descriptors;
#[doc(hidden)]
pub mod failure;
mod inheritance;
pub(crate) mod joining;
#[doc(hidden)]
pub mod listen;
mod loops;
pub mod named_member;
mod peer_check;
mod released;
mod resolve;
mod stopper;
mod warnings;

use std::fmt;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use announcement::RecoveryProgress;
use certificate_reload::CertificateReloader;
pub use failure::NodeError;
use failure::{StartFailure, io_error};
use joining::JoinThread;
use loops::{PortLoops, ToConsensus};
use peer_check::PeerCheck;
use raftkv_base::options::Advice;
use raftkv_base::{NodeOption, Worded};
use raftkv_disk::{Damage, DataDir, OpenError, may_write_again};
use raftkv_interthread::events::{FromNet, PeerCredit};
use raftkv_interthread::foreign_addresses::ForeignAddresses;
use raftkv_metrics::NetCounters;
use raftkv_net::{LocalAccess, Mailboxes, Me, Net, NetConfig};
use raftkv_redis::SharedRedis;
use raftkv_replica::PEERS_AWAITED;
use raftkv_workers::background::FULL_RETRY;
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::end::End;
use raftkv_workers::host::memory_watch::MemoryWatch;
use raftkv_workers::host::monitor;
pub use resolve::load_tls;
use resolve::{ResolvedStart, Resources, peers_of, resolve};
pub use stopper::Stopper;

use super::core::{Core, CoreParts, OpenedCore};
use super::settings::{MoreSettings, Settings, facts, memory};

/// A running node. Dropping it does not stop the node: call [`Stopper::stop`], and then [`Node::wait`] for the end.
pub struct Node {
    core: Core,
    #[doc(hidden)]
    pub access: LocalAccess,
    me: Me,
    redis: Arc<SharedRedis>,
    mailboxes: Arc<Mailboxes>,
    loops: Vec<JoinHandle<std::io::Result<()>>>,
    /// See [`MoreSettings::net_threads`].
    net_threads: usize,
    address: SocketAddr,
    /// The thread that asks a cluster to add this node. Only a new node with `--join` has it.
    joining: Option<JoinThread>,
    peer_check: Option<PeerCheck>,
    split_tls: Option<raftkv_net::SplitTls>,
    _reloading: Vec<CertificateReloader>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Node {
    pub fn stopper(&self) -> Stopper {
        Stopper { entrance: self.core.inbox.clone(), mailboxes: Arc::clone(&self.mailboxes) }
    }

    /// The listening address. It shows the real port if the settings have port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// With several loops, `total` gives the sum of a counter.
    pub fn counters(&self) -> &NetCounters {
        &self.access.counters
    }

    /// Waits for the end of the node. By then, the queued writes are durable and answered.
    pub fn wait(mut self) -> End {
        let end = self.core.wait();
        if let Some(joining) = self.joining.take() {
            joining.end();
        }
        if let Some(check) = self.peer_check.take() {
            check.end();
        }
        self.mailboxes.stop_all();
        self.loops.into_iter().fold(end, |end, thread| match thread.join() {
            Ok(Ok(())) => end,
            Ok(Err(error)) => End::Io(format!("the network loop failed: {error}")),
            Err(_) => End::Io("the network thread has panicked".to_string()),
        })
    }
}

/// The reaction to a disk that is too full for the small writes of a start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnFullDisk {
    Fail,
    /// Repeats the start without a time limit. A node that has no log yet fails anyway.
    Wait,
}

/// Starts a node. The program chooses its exit status from the [`StartFailure`].
pub fn start(settings: &Settings, more: &MoreSettings, on_full_disk: OnFullDisk) -> Result<Node, StartFailure> {
    let mut has_warned = false;
    loop {
        let begun = Instant::now();
        match run_phases(settings, more) {
            Err(StartFailure::Other(NodeError::Open(OpenError::Io(error))))
                if on_full_disk == OnFullDisk::Wait
                    && may_write_again(&error)
                    && DataDir::has_log(&settings.data_dir) =>
            {
                if !has_warned {
                    log::warn!(
                        "{}; the node starts once there is room",
                        OpenError::Io(error).worded(more.option_names)
                    );
                    has_warned = true;
                }
                // The pause is as long as the attempt, so that repeated reads of a long log don't keep the disk busy.
                // It has a limit, because the attempt may have included a hang of the disk.
                std::thread::sleep(begun.elapsed().clamp(FULL_RETRY, 10 * FULL_RETRY));
            }
            started => return started,
        }
    }
}

/// Makes one attempt to start. A failure before [`start_threads`] releases the port and the data directory.
/// A later failure does not stop the threads that already run.
fn run_phases(settings: &Settings, more: &MoreSettings) -> Result<Node, StartFailure> {
    let (resolved, Resources { listeners, data_dir, memory_watch }) = resolve(settings.clone(), more)?;
    let opened = recover(&resolved, data_dir, memory_watch)?;
    announcement::log_start(&resolved, &opened);
    let network = configure_network(&resolved, &opened, listeners);
    let mut node = start_threads(&resolved, opened, network)?;
    contact_cluster(&resolved, &mut node)?;
    Ok(node)
}

/// Recovers the log and the snapshot, and reports the progress.
fn recover(resolved: &ResolvedStart, data_dir: DataDir, memory_watch: MemoryWatch) -> Result<OpenedCore, OpenError> {
    let ResolvedStart { settings, more, .. } = resolved;
    let mut progress = RecoveryProgress::new(resolved);
    let disk = data_dir.disk();
    let parts = CoreParts {
        tuning: settings.tuning.clone(),
        more: more.clone(),
        memory_watch,
        data_dir,
        bootstrap: resolved.bootstrap.clone(),
        foreign_addresses: ForeignAddresses::new(more.peer_suffix.clone(), inheritance::given(settings, more)),
        seed: resolved.seed,
        is_volatile: false,
        on_role_change: Box::new(|| {}),
        network: facts::settings_of_network(settings, &settings.net),
        peers_awaited: PEERS_AWAITED,
    };
    let in_directory = |error: OpenError| error.in_directory(&raftkv_disk::node_folder(&settings.data_dir));
    let opened = OpenedCore::open(parts, &mut |read| progress.on_read(read)).map_err(in_directory)?;
    check_state_source(settings, &opened).map_err(in_directory)?;
    progress.announce();
    let inherited = inheritance::find_and_record(settings, more, opened.members(), &*disk);
    opened.shared.foreign_addresses.inherit(inherited.map_err(|error| in_directory(error.into()))?);
    if let Some(limit_bytes) = more.memory_bytes_max {
        opened.shared.memory.set_limit(limit_bytes, limit_bytes);
        opened.shared.memory.gauge.get_or_init(|| raftkv_workers::host::memory::resident);
    }
    Ok(opened)
}

/// A node that has lost its state must know a peer that can send a snapshot. Usually the log or a snapshot names the peers.
fn check_state_source(settings: &Settings, opened: &OpenedCore) -> Result<(), OpenError> {
    let lost = &opened.report().lost_state;
    if lost.is_empty() || opened.members().is_some() || !settings.peers.is_empty() {
        return Ok(());
    }
    let what = format!("no snapshot is sound: {}", lost.join("; "));
    const WAY_OUT: &Advice = &Advice::naming(
        "if the cluster has other nodes, name them with ",
        NodeOption::Peer,
        ", and this node gets the data from them; if this node is alone, restore a backup (raftkv restore), or put \
         back a copy of the whole directory",
    );
    Err(Damage { file: "snapshot".into(), offset: None, index: None, what, way_out: WAY_OUT }.into())
}

/// Builds the settings of the net thread. A named member may first ask its peers for its current address.
fn configure_network(resolved: &ResolvedStart, opened: &OpenedCore, listeners: Vec<TcpListener>) -> NetConfig {
    let ResolvedStart { settings, more, .. } = resolved;
    let mut me = Me {
        id: settings.id,
        instance: resolved.instance,
        cluster_name: settings.cluster_name.clone(),
        cluster: resolved.cluster,
        advertise: settings.advertise.as_str().into(),
        data_bytes_max: more.data_bytes_max.unwrap_or(0),
        known: opened.known_members(),
        http_url: more.http_url.clone(),
        hold: more.hold,
    };
    if let Some(member) = &more.named_member {
        member.take_listed_address(&mut me);
    }
    NetConfig {
        me,
        optional_addresses: peers_of(settings, &resolved.bootstrap),
        listeners,
        tls: resolved.tls.clone(),
        split_tls: more.split_tls.clone(),
        budget_sizing: memory::budget_sizing(&settings.net, more),
        connection_sizing: more.connection_sizing,
        limits: settings.net.clone(),
        spin: opened.wakes.spin(),
        seed: resolved.seed.rotate_left(32),
        shared: Arc::clone(&opened.shared),
        redis: Arc::clone(&opened.redis),
        clock: raftkv_clock::now,
        stages: opened.stages.clone(),
    }
}

fn start_threads(resolved: &ResolvedStart, opened: OpenedCore, network: NetConfig) -> Result<Node, NodeError> {
    let ResolvedStart { more, tls, .. } = resolved;
    let reloading: Result<_, _> =
        network.all_tls().map(|tls| CertificateReloader::begin(tls.certificates.clone())).collect();
    let _reloading = reloading.map_err(io_error("the thread for the certificates can't be started"))?;
    monitor::spawn(&opened.shared, network.seed, raftkv_net::traffic::total_bytes)
        .map_err(io_error("the monitor thread can't be started"))?;

    // The core needs the mailboxes of the event loops. So the loops are built before the core starts, and run afterwards.
    let me = network.me.clone();
    let peer_credit = PeerCredit::default();
    let setup_error = io_error("the network loop can't be set up");
    let (net, mailbox) =
        Net::new(network, ToConsensus::boxed(&opened.inbox), peer_credit.clone()).map_err(setup_error)?;
    let access = LocalAccess {
        counters: net.counters(),
        roster: net.roster(),
        stages: opened.stages.clone(),
        shared: Arc::clone(&opened.shared),
        tls: tls.clone(),
        audit: more.audit_sink.clone(),
    };
    let redis = Arc::clone(&opened.redis);
    let loops = PortLoops::new((net, mailbox), more.net_threads, &opened.inbox).map_err(setup_error)?;
    let mailboxes = Arc::new(loops.own_mailboxes());

    let core = opened.start(mailboxes.clone(), peer_credit).map_err(io_error("a thread can't be started"))?;
    if !me.http_url.is_empty() {
        core.inbox.send(ConsensusEvent::FromNet(FromNet::HttpUrl { node: me.id, url: me.http_url.clone() }));
    }
    let name = format!("net-{}", me.id);
    let loops = loops.spawn(&name, &core.shutdown).map_err(io_error("the network thread can't be started"))?;
    Ok(Node {
        core,
        access,
        me,
        redis,
        mailboxes,
        loops,
        net_threads: more.net_threads,
        address: resolved.address,
        joining: None,
        peer_check: None,
        split_tls: more.split_tls.clone(),
        _reloading,
    })
}

/// Reports that the node is ready. A cluster of one node begins to check the peers in its options, and a new node asks to join.
fn contact_cluster(resolved: &ResolvedStart, node: &mut Node) -> Result<(), NodeError> {
    let must_join = resolved.must_join(&node.me.known.members);
    if !must_join && node.me.peers().next().is_none() {
        let check = PeerCheck::begin(resolved, node);
        node.peer_check = Some(check.map_err(io_error("the thread that checks the peers can't be started"))?);
    }
    log::info!("ready on {}", resolved.address);
    if must_join {
        let addresses = resolved.more.join.join(", ");
        log::info!("this node has no data yet, and asks the cluster at {addresses} to take it in");
        let joining = JoinThread::begin(resolved, node);
        node.joining = Some(joining.map_err(io_error("the thread that asks to join can't be started"))?);
    }
    Ok(())
}
