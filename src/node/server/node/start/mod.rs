//! Starts and stops a real node, with its data directory, log, listener and threads.
//!
//! | file | content |
//! |---|---|
//! | `listen` | binds the listening address |
//! | `failure` | tells the temporary failures of a start from the others |
//! | `joining` | the thread `join`, which asks a cluster to take in this new node |
//! | `certificate_reload` | the thread `certificates`, which follows changes of the files for TLS |
//! | `peer_check` | the thread `peer check`, which asks the peers in the options of a cluster of one |
//! | `named_member` | the start of a node that has a name and URLs |
//! | `announcement` | the first lines of the log |
//! | `progress` | the lines of the log about a start that takes long |
//! | `warnings` | the warnings about options that contradict the log |
//! | `files_in_memory` | the memory of a node whose files lie on tmpfs or ramfs |
//! | `descriptors` | the limit on open files |
//! | `stopper` | asks a running node to stop |
//! | `loops` | the event loops, and the way from consensus to them |

mod announcement;
pub(crate) mod certificate_reload;
pub mod descriptors;
#[doc(hidden)]
pub mod failure;
mod files_in_memory;
pub(crate) mod joining;
#[doc(hidden)]
pub mod listen;
mod loops;
pub mod named_member;
mod peer_check;
mod progress;
mod stopper;
mod warnings;

use std::fmt;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use announcement::{first_line, log_hold, log_start};
use certificate_reload::CertificateReloader;
use failure::StartFailure;
use joining::{JoinRequest, JoinThread};
use loops::{Mailboxes, PortLoops};
use peer_check::{CheckedNode, CheckedPeer, PeerCheck};
use progress::RecoveryProgress;
use raftkv_api::MemberChange;
use raftkv_api::release::Release;
use raftkv_base::options::Advice;
use raftkv_base::{ClusterId, InstanceId, Member, Members, NodeId, NodeOption, OptionNames, Worded, is_same_address};
use raftkv_disk::{Damage, DataDir, OpenError, Wanted, may_write_again, random_u128};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Deliver, FromNet, KnownMembers, PeerCredit};
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_metrics::NetCounters;
use raftkv_net::{LocalAccess, Me, Net, NetConfig, NodeTls};
use raftkv_redis::SharedRedis;
use raftkv_replica::PEERS_AWAITED;
use raftkv_threads::InboxSender;
use raftkv_tls::{CertificateError, Certificates};
use raftkv_workers::background::FULL_RETRY;
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::end::End;
use raftkv_workers::host::monitor;
pub use stopper::Stopper;
use warnings::{about_the_files, about_the_options};

use super::core::{Core, CoreParts, OpenedCore};
use super::settings::{MoreSettings, Settings, checks};
use crate::node::settings::facts::settings_of_network;
use crate::node::settings::memory::{budget_sizing, within_log_share};
use crate::node::start::descriptors::effective_connections;

/// Why a node did not start, with the way out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The settings can't work, contradict each other, or don't suit this machine.
    #[error("{0}")]
    Configuration(String),
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("{what}: {source}")]
    Io { what: String, source: std::io::Error },
}

/// The sentence of [`NodeError::Configuration`] has the names of [`MoreSettings::option_names`] already.
#[doc(hidden)]
impl Worded for NodeError {
    fn worded(&self, names: OptionNames) -> String {
        match self {
            NodeError::Open(error) => error.worded(names),
            other => other.to_string(),
        }
    }
}

/// A running node. Dropping it does not stop the node: call [`Stopper::stop`], and then [`Node::wait`] for the end.
pub struct Node {
    core: Core,
    #[doc(hidden)]
    pub access: LocalAccess,
    me: Me,
    shared: Arc<SharedState>,
    redis: Arc<SharedRedis>,
    mailboxes: Arc<Mailboxes>,
    loops: Vec<JoinHandle<std::io::Result<()>>>,
    /// See [`MoreSettings::net_threads`].
    net_threads: usize,
    address: SocketAddr,
    /// `None`: the node needs no cluster to take it in.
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

/// Delivers the events of the net thread to consensus.
struct ToConsensus {
    entrance: InboxSender<ConsensusEvent>,
    /// Whether this turn has delivered an event. Without one, the consensus thread can sleep on.
    delivered: bool,
}

impl ToConsensus {
    fn boxed(entrance: &InboxSender<ConsensusEvent>) -> Box<dyn Deliver> {
        Box::new(ToConsensus { entrance: entrance.clone(), delivered: false })
    }
}

impl Deliver for ToConsensus {
    /// Consensus ends before the net thread. Events after that need no answer.
    fn deliver(&mut self, event: FromNet) {
        self.entrance.put(ConsensusEvent::FromNet(event));
        self.delivered = true;
    }

    fn turn_ends(&mut self) {
        if std::mem::take(&mut self.delivered) {
            self.entrance.ring();
        }
    }
}

impl Node {
    /// Like [`Node::start`], but if the disk is too full for the small writes of a start, this function waits for free
    /// space without a time limit.
    pub fn start_awaiting_space(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        Node::start_for_program(settings, more).map_err(|failure| failure.into_node_error(more.option_names))
    }

    /// [`Node::start_awaiting_space`], with the error from which the program chooses its exit status.
    #[doc(hidden)]
    pub fn start_for_program(settings: &Settings, more: &MoreSettings) -> Result<Node, StartFailure> {
        let mut has_said = false;
        loop {
            let begun = Instant::now();
            match Node::start_once(settings, more) {
                Err(StartFailure::Other(NodeError::Open(OpenError::Io(error))))
                    if may_write_again(&error) && DataDir::has_log(&settings.data_dir) =>
                {
                    if !std::mem::replace(&mut has_said, true) {
                        let error = OpenError::Io(error).worded(more.option_names);
                        log::warn!("{error}; the node starts once there is room");
                    }
                    // The pause is at least as long as the attempt, so that repeated reads of a long log don't keep the
                    // disk busy.
                    std::thread::sleep(begun.elapsed().max(FULL_RETRY));
                }
                started => return started,
            }
        }
    }

    /// The released name of [`Node::start_awaiting_space`].
    #[doc(hidden)]
    pub fn start_when_room(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        Node::start_awaiting_space(settings, more)
    }

    /// Checks the settings, listens, opens the data directory, recovers the log, and starts all threads. This is the usual way
    /// to start a node:
    ///
    /// ```
    /// # mod raftkv { pub use {raftkv_base as base, raftkv_client as client, raftkv_server::node}; }
    /// # let folder = tempfile::tempdir()?;
    /// # let data_dir = folder.path().join("node1");
    /// use raftkv::base::NodeId;
    /// use raftkv::client::Client;
    /// use raftkv::node::{Node, Settings};
    ///
    /// // A cluster of one node has no peers. With port 0, the system chooses the port.
    /// let id = NodeId::new(1).expect("1 is a valid id");
    /// let node = Node::start(&Settings::new(id, "127.0.0.1:0".to_string(), Vec::new(), data_dir))?;
    /// Client::from_addresses([node.address().to_string()]).put("greeting", "hello")?;
    ///
    /// node.stopper().stop();
    /// node.wait();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn start(settings: &Settings) -> Result<Node, NodeError> {
        Node::start_with(settings, &MoreSettings::default())
    }

    /// Like [`Node::start`], with the further settings, such as TLS.
    pub fn start_with(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        Node::start_once(settings, more).map_err(|failure| failure.into_node_error(more.option_names))
    }

    fn start_once(settings: &Settings, more: &MoreSettings) -> Result<Node, StartFailure> {
        let checked = checks::settings(settings).and(checks::more(more));
        checked.map_err(|error| NodeError::Configuration(error.with_field_names()))?;
        let (mut limits, mut warnings) = (settings.net.clone(), settings.warnings.clone());
        limits.connections_max = effective_connections(limits.connections_max, more.net_threads, &mut warnings)?;
        let tls = load_tls(settings, more, &mut warnings)?;
        let listeners = listen::bind_own_port(settings, more)?;
        let address = listeners[0].local_addr().map_err(|source| io("the listening address can't be read", source))?;
        let tls_of_peers = more.split_tls.as_ref().map_or(&tls, |split| &split.peers);
        warnings.extend(listen::about_reach(settings, address, tls_of_peers.as_ref(), more.option_names));
        let wanted = Wanted { node: settings.id, cluster_name: settings.cluster_name.clone() };
        let mut data_dir = DataDir::open(&settings.data_dir, &wanted)?;
        warnings.extend_from_slice(data_dir.warnings());
        let (instance, cluster) = (data_dir.instance(), data_dir.cluster_id());
        let joins = !more.join.is_empty() && cluster.is_none();
        if joins {
            check_join(settings, more)?;
        }
        let bootstrap = bootstrap(settings, more, joins)?;
        let seed = draw("a seed")? as u64;
        let flags = peers_of(settings, &bootstrap);
        let (mut more, memory_watch) = files_in_memory::watch_memory(more, &mut data_dir, &mut warnings);
        let opening = RecoveryProgress::new(first_line(settings, &more, address, &limits, instance));
        more.hold = more.hold.map(|hold| hold.on_directory(data_dir.format()));
        let oldest_reader = Release::oldest_reader_of(data_dir.format_with_layout());
        let parts = CoreParts {
            tuning: within_log_share(settings.tuning.clone(), &more),
            more: more.clone(),
            memory_watch,
            data_dir,
            bootstrap,
            seed,
            is_volatile: false,
            on_role_change: Box::new(|| {}),
            network: settings_of_network(settings, &limits),
            peers_awaited: PEERS_AWAITED,
        };
        let opened = open_core(settings, parts, opening)?;
        opened.shared.memory.publish(MemoryShares::of(more.memory_bytes_max));
        let known = opened.known_members();
        // A node can stop after it has begun a cluster of its own, and before its directory has recorded the cluster's id.
        let joins = joins && !is_only_voter(&known.members, settings.id, instance);
        if more.named_member.is_some() {
            warnings.extend(about_the_files(&opened));
        } else if !joins {
            warnings.extend(about_the_options(settings, &opened, cluster, &flags, &more.join));
        }
        log_start(&opened, &warnings, &more, tls.as_ref());
        log_hold(more.hold, oldest_reader);
        let is_alone = known.members.all().all(|member| member.id == settings.id) && !joins;
        let config = NetConfig {
            me: me(settings, &more, instance, cluster, known),
            optional_addresses: flags.clone(),
            listeners,
            tls,
            split_tls: more.split_tls.clone(),
            budget_sizing: budget_sizing(&limits, &more),
            limits,
            spin: opened.wakes.spin(),
            seed: seed.rotate_left(32),
            shared: Arc::clone(&opened.shared),
            redis: Arc::clone(&opened.redis),
            clock: raftkv_clock::now,
            stages: opened.stages.clone(),
        };
        let mut node = Node::start_threads(opened, config, address, &more)?;
        if is_alone {
            node.check_peers(&settings.cluster_name, checked_peers(flags, &more, &node.me))?;
        }
        log::info!("ready on {address}");
        if joins {
            node.begin_joining(&more, seed)?;
        }
        Ok(node)
    }

    fn begin_joining(&mut self, more: &MoreSettings, seed: u64) -> Result<(), NodeError> {
        log::info!("this node has no data yet, and asks the cluster at {} to take it in", more.join.join(", "));
        let Me { id, instance, cluster_name, advertise, .. } = self.me.clone();
        let change = MemberChange::Join { id, address: advertise, instance };
        let request =
            JoinRequest { id, change, cluster_name, may_rejoin: more.auto_rejoin, shared: Arc::clone(&self.shared) };
        let certificates = self.access.tls.as_ref().map(|tls| tls.certificates.clone());
        let joining = JoinThread::begin(more.join.clone(), request, seed, certificates);
        self.joining = Some(joining.map_err(|source| io("the thread that asks to join can't be started", source))?);
        Ok(())
    }

    fn start_threads(
        opened: OpenedCore,
        config: NetConfig,
        address: SocketAddr,
        more: &MoreSettings,
    ) -> Result<Node, NodeError> {
        let (me, peer_credit) = (config.me.clone(), PeerCredit::default());
        let tls = config.tls.clone();
        let sets = config.all_tls();
        let reloading: Result<_, _> = sets.map(|tls| CertificateReloader::begin(tls.certificates.clone())).collect();
        let _reloading = reloading.map_err(|source| io("the thread for the certificates can't be started", source))?;
        monitor::spawn(&opened.shared, config.seed, raftkv_net::traffic::total_bytes)
            .map_err(|source| io("the monitor thread can't be started", source))?;
        let unprepared = |source| io("the network loop can't be set up", source);
        let first = Net::new(config, ToConsensus::boxed(&opened.inbox), peer_credit.clone()).map_err(unprepared)?;
        let (counters, roster, shared) = (first.0.counters(), first.0.roster(), opened.shared.clone());
        let redis = Arc::clone(&opened.redis);
        let (net_threads, audit) = (more.net_threads, more.audit_sink.clone());
        let loops = PortLoops::new(first, net_threads, &opened.inbox).map_err(unprepared)?;
        let mailboxes = Arc::new(loops.own_mailboxes());
        let core =
            opened.start(mailboxes.clone(), peer_credit).map_err(|source| io("a thread can't be started", source))?;
        if !me.http_url.is_empty() {
            core.inbox.send(ConsensusEvent::FromNet(FromNet::HttpUrl { node: me.id, url: me.http_url.clone() }));
        }
        let loops = loops
            .spawn(&format!("net-{}", me.id), &core.shutdown)
            .map_err(|source| io("the network thread can't be started", source))?;
        let access =
            LocalAccess { counters, stages: core.stages.clone(), tls, roster, shared: Arc::clone(&shared), audit };
        let (joining, peer_check) = (None, None);
        Ok(Node {
            core,
            access,
            me,
            shared,
            redis,
            mailboxes,
            loops,
            net_threads,
            address,
            joining,
            peer_check,
            split_tls: more.split_tls.clone(),
            _reloading,
        })
    }

    fn check_peers(&mut self, cluster_name: &str, peers: Vec<CheckedPeer>) -> Result<(), NodeError> {
        let node = CheckedNode {
            cluster_name: cluster_name.to_string(),
            roster: self.access.roster.clone(),
            certificates: self.access.tls.as_ref().map(|tls| tls.certificates.clone()),
            to_consensus: self.core.inbox.clone(),
        };
        let check = PeerCheck::begin(&node, peers);
        self.peer_check =
            Some(check.map_err(|source| io("the thread that checks the peers can't be started", source))?);
        Ok(())
    }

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

#[doc(hidden)]
pub fn load_tls(
    settings: &Settings,
    more: &MoreSettings,
    warnings: &mut Vec<String>,
) -> Result<Option<NodeTls>, CertificateError> {
    if let Some(split) = &more.split_tls {
        return Ok(split.clients.clone());
    }
    let Some(files) = more.tls.clone() else { return Ok(None) };
    if files.key.metadata().is_ok_and(|about| about.mode() & 0o004 != 0) {
        warnings
            .push(format!("all users of this machine can read the key {}; run chmod o-r on it", files.key.display()));
    }
    let certificates = raftkv_disk::as_root(|| Certificates::load_as(files, Some(settings.id)))?;
    let tls = NodeTls { certificates, mode: more.tls_mode };
    warnings.extend(listen::about_certificate(&settings.advertise, &tls, more.option_names));
    Ok(Some(tls))
}

fn io(what: &str, source: std::io::Error) -> NodeError {
    NodeError::Io { what: what.to_string(), source }
}

fn draw(what: &str) -> Result<u128, NodeError> {
    random_u128().map_err(|source| io(&format!("{what} can't be drawn from the system"), source))
}

/// All members according to the options. If this node becomes the first leader, the cluster gets the new random id. A node
/// that joins another cluster forms none, so it has no vote.
fn bootstrap(settings: &Settings, more: &MoreSettings, joins: bool) -> Result<Members, NodeError> {
    if let Some(member) = &more.named_member {
        // etcdctl shows the lower 64 bits, and pads a leading zero with a space, which breaks scripts that parse its output.
        return Ok(member.bootstrap(settings, ClusterId(draw("a cluster id")? | (1 << 63))));
    }
    let member = |id: NodeId, address: &str| Member { id, instance: None, address: address.into() };
    if joins {
        let own = member(settings.id, &settings.advertise);
        return Ok(Members { learners: vec![own], ..Members::of(ClusterId(draw("a cluster id")?), Vec::new()) });
    }
    let mut voters: Vec<Member> = settings.peers.iter().map(|(id, address)| member(*id, address)).collect();
    voters.push(member(settings.id, &settings.advertise));
    voters.sort_by_key(|member| member.id);
    let cluster = ClusterId(draw("a cluster id")?);
    Ok(Members::of(cluster, voters))
}

/// The other nodes in the options.
fn checked_peers(flags: Vec<(NodeId, Arc<str>)>, more: &MoreSettings, me: &Me) -> Vec<CheckedPeer> {
    if let Some(member) = &more.named_member {
        return member.checked_peers(me);
    }
    let joined = more.join.iter().map(|address| address.as_str().into());
    flags.into_iter().map(|(_, address)| address).chain(joined).map(CheckedPeer::Address).collect()
}

fn is_only_voter(members: &Members, id: NodeId, instance: InstanceId) -> bool {
    matches!(&members.voters[..], [only] if only.id == id && only.instance.is_none_or(|known| known == instance))
}

/// The other members and their addresses.
fn peers_of(settings: &Settings, members: &Members) -> Vec<(NodeId, Arc<str>)> {
    let others = members.all().filter(|member| member.id != settings.id);
    others.map(|member| (member.id, member.address.clone())).collect()
}

/// Checks that a node without a state knows another node that can send it. Mostly, the log or a snapshot names the members.
fn check_help(settings: &Settings, opened: OpenedCore) -> Result<OpenedCore, OpenError> {
    let lost = &opened.report().lost_state;
    if lost.is_empty() || opened.members().is_some() || !settings.peers.is_empty() {
        return Ok(opened);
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

fn check_join(settings: &Settings, more: &MoreSettings) -> Result<(), NodeError> {
    if more.join.iter().any(|address| !is_same_address(address, &settings.advertise)) {
        return Ok(());
    }
    let fault = match &more.peer_suffix {
        Some(suffix) => format!("no other node whose address ends with --peer-suffix {suffix}"),
        None => format!("only this node itself, {}", settings.advertise),
    };
    Err(NodeError::Configuration(format!("--join names {fault}; name a node of the running cluster")))
}

/// Recovers the log, and reports the progress.
fn open_core(settings: &Settings, parts: CoreParts, mut opening: RecoveryProgress) -> Result<OpenedCore, NodeError> {
    let opened = OpenedCore::open(parts, &mut |read| opening.on_read(read));
    let opened = opened.and_then(|opened| check_help(settings, opened));
    let opened = opened.map_err(|error| error.in_directory(&raftkv_disk::node_folder(&settings.data_dir)))?;
    opening.announce();
    Ok(opened)
}

fn me(
    settings: &Settings,
    more: &MoreSettings,
    instance: InstanceId,
    cluster: Option<ClusterId>,
    known: KnownMembers,
) -> Me {
    let mut me = Me {
        id: settings.id,
        instance,
        cluster_name: settings.cluster_name.clone(),
        cluster,
        advertise: settings.advertise.as_str().into(),
        data_bytes_max: more.data_bytes_max.unwrap_or(0),
        known,
        http_url: more.http_url.clone(),
        hold: more.hold,
    };
    if let Some(member) = &more.named_member {
        member.take_listed_address(&mut me);
    }
    me
}
