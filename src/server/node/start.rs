//! Starts and stops a real node, with its data directory, log, listener and threads.
//!
//! | file | content |
//! |---|---|
//! | `listen` | binds the listening address |
//! | `joining` | the thread `join`, which asks a cluster to take in this new node |
//! | `certificate_reload` | the thread `certificates`, which follows changes of the files for TLS |

pub(crate) mod certificate_reload;
pub(crate) mod joining;
#[doc(hidden)]
pub mod listen;

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use certificate_reload::Reloading;
use joining::Joining;
use raftkv_base::api::MemberChange;
use raftkv_base::{ClusterId, InstanceId, Member, Members, NodeId, is_same_address};
use raftkv_disk::{Damage, DataDir, OpenError, ReadSoFar, Wanted, may_write_again, random_u128};
use raftkv_tls::Certificates;

use super::background::FULL_RETRY;
use super::background::report::settings_of_network;
use super::consensus::ConsensusEvent;
use super::core::{Core, CoreParts, OpenedCore};
use super::end::{End, spawn};
use super::host::descriptors::effective_connections;
use super::host::memory;
use super::settings::{MoreSettings, Settings, checks};
use crate::metrics::NetCounters;
use crate::net::{Deliver, FromNet, LocalAccess, Me, Net, NetConfig, NodeTls, Outbox, PeerCredit, ToNet};
use crate::threads::InboxSender;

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

/// A running node. Dropping it does not stop the node: call [`Stopper::stop`], and then [`Node::wait`] for the end.
pub struct Node {
    core: Core,
    #[doc(hidden)]
    pub access: LocalAccess,
    net: JoinHandle<std::io::Result<()>>,
    address: SocketAddr,
    /// `None`: the node needs no cluster to take it in.
    joining: Option<Joining>,
    _reloading: Option<Reloading>,
}

/// Asks a running node to stop. Any thread may use it, any number of times.
#[derive(Clone)]
pub struct Stopper(InboxSender<ConsensusEvent>);

/// Delivers the events of the net thread to consensus.
struct ToConsensus {
    entrance: InboxSender<ConsensusEvent>,
    /// Whether this turn has delivered an event. Without one, the consensus thread can sleep on.
    delivered: bool,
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

impl Stopper {
    pub fn stop(&self) {
        self.0.send(ConsensusEvent::Stop);
    }
}

impl Node {
    /// Like [`Node::start`], but if the disk is too full for the small writes of a start, this function waits for free
    /// space without a time limit.
    pub fn start_when_room(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        let mut has_said = false;
        loop {
            let begun = Instant::now();
            match Node::start_with(settings, more) {
                Err(NodeError::Open(OpenError::Io(error)))
                    if may_write_again(&error) && DataDir::has_log(&settings.data_dir) =>
                {
                    if !std::mem::replace(&mut has_said, true) {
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

    /// Checks the settings, listens, opens the data directory, recovers the log, and starts all threads.
    pub fn start(settings: &Settings) -> Result<Node, NodeError> {
        Node::start_with(settings, &MoreSettings::default())
    }

    /// See [`Node::start`].
    pub fn start_with(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        checks::settings(settings).and(checks::more(more)).map_err(NodeError::Configuration)?;
        let (mut limits, mut warnings) = (settings.net.clone(), settings.warnings.clone());
        limits.connections_max = effective_connections(limits.connections_max, &mut warnings)?;
        let tls = load_tls(settings, more, &mut warnings)?;
        let listener = listen::bind("--listen", &settings.listen)?;
        let address = listener.local_addr().map_err(|source| io("the listening address can't be read", source))?;
        warnings.extend(listen::about_reach(settings, address, tls.as_ref()));
        let wanted = Wanted { node: settings.id, cluster_name: settings.cluster_name.clone() };
        let data_dir = DataDir::open(&settings.data_dir, &wanted)?;
        warnings.extend_from_slice(data_dir.warnings());
        let (instance, cluster) = (data_dir.instance(), data_dir.cluster_id());
        let joins = !more.join.is_empty() && cluster.is_none();
        if joins && more.join.iter().all(|address| is_same_address(address, &settings.advertise)) {
            return Err(NodeError::Configuration(format!(
                "--join names only this node itself, {}; name a node of the running cluster",
                settings.advertise
            )));
        }
        let (bootstrap, seed) = (bootstrap(settings, joins)?, draw("a seed")? as u64);
        let flags = peers_of(settings, &bootstrap);
        let mut opening = Opening::new(name(settings, address, &limits, instance));
        let tuning = settings.tuning.clone();
        let (keeps_nothing, on_role_change) = (false, Box::new(|| {}));
        let more = memory::with_limits(more);
        let (data_bytes_max, join) = (more.data_bytes_max.unwrap_or(0), more.join.clone());
        let (memory, http_url) = (memory::describe(&more), more.http_url.clone());
        let network = settings_of_network(settings, &limits);
        let parts = CoreParts { tuning, more, data_dir, bootstrap, seed, keeps_nothing, on_role_change, network };
        let opened = OpenedCore::open(parts, &mut |read| opening.on_read(read));
        let opened = opened.and_then(|opened| check_help(settings, opened));
        let opened = opened.map_err(|error| error.in_directory(&settings.data_dir))?;
        opening.announce();
        if !joins {
            warnings.extend(about_the_options(settings, &opened, cluster, &flags, &join));
        }
        log_start(&opened, &warnings, &memory, tls.as_ref());
        let known = opened.known_members();
        let (cluster_name, advertise): (_, Arc<str>) =
            (settings.cluster_name.clone(), settings.advertise.as_str().into());
        let change = MemberChange::Join { id: settings.id, address: Arc::clone(&advertise), instance };
        let config = NetConfig {
            me: Me { id: settings.id, instance, cluster_name, cluster, advertise, data_bytes_max, known, http_url },
            optional_addresses: flags,
            listener,
            tls: tls.clone(),
            limits,
            spin: opened.wakes.spin(),
            seed: seed.rotate_left(32),
            served: Arc::clone(&opened.served),
            clock: raftkv_clock::now,
            stages: opened.stages.clone(),
        };
        let mut node = Node::start_threads(opened, config, address)?;
        log::info!("ready on {address}");
        if joins {
            log::info!("this node has no data yet, and asks the cluster at {} to take it in", join.join(", "));
            let joining =
                Joining::begin(join, change, settings.cluster_name.clone(), seed, tls.map(|tls| tls.certificates));
            node.joining = Some(joining.map_err(|source| io("the thread that asks to join can't be started", source))?);
        }
        Ok(node)
    }

    fn start_threads(opened: OpenedCore, config: NetConfig, address: SocketAddr) -> Result<Node, NodeError> {
        let (id, peer_credit) = (config.me.id, PeerCredit::default());
        let tls = config.tls.clone();
        let reloading = tls.as_ref().map(|tls| Reloading::begin(tls.certificates.clone())).transpose();
        let _reloading = reloading.map_err(|source| io("the thread for the certificates can't be started", source))?;
        let inbox = Box::new(ToConsensus { entrance: opened.inbox.clone(), delivered: false });
        let (net, mailbox) = Net::new(config, inbox, peer_credit.clone())
            .map_err(|source| io("the network loop can't be set up", source))?;
        let (counters, roster, served) = (net.counters(), net.roster(), opened.served.clone());
        let core = opened
            .start(Arc::new(mailbox.clone()), peer_credit)
            .map_err(|source| io("a thread can't be started", source))?;
        let ender = core.ender.clone();
        let run = move || {
            // Without its network thread, the node must end.
            net.run().inspect_err(|error| ender.end(End::Io(format!("the network loop failed: {error}"))))
        };
        let net = spawn(format!("net-{id}"), core.ender.clone(), run)
            .map_err(|source| io("the network thread can't be started", source))?;
        let access = LocalAccess { mailbox, counters, stages: core.stages.clone(), tls, roster, served };
        Ok(Node { core, access, net, address, joining: None, _reloading })
    }

    pub fn stopper(&self) -> Stopper {
        Stopper(self.core.inbox.clone())
    }

    /// The listening address. It shows the real port if the settings have port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn counters(&self) -> &NetCounters {
        &self.access.counters
    }

    /// Waits for the end of the node. By then, the queued writes are durable and answered.
    pub fn wait(mut self) -> End {
        let end = self.core.wait();
        if let Some(joining) = self.joining.take() {
            joining.end();
        }
        self.access.mailbox.send_all(&mut vec![ToNet::Stop]);
        match self.net.join() {
            Ok(Ok(())) => end,
            Ok(Err(error)) => End::Io(format!("the network loop failed: {error}")),
            Err(_) => End::Io("the network thread has panicked".to_string()),
        }
    }
}

/// Reports the progress while the node reads its log and loads its snapshot, if that takes long. It logs nothing before
/// the first report. So a start that fails at once logs only its error.
struct Opening {
    /// The first line of the log, until it is written.
    name: Option<String>,
    said: Instant,
}

impl Opening {
    const REPORT_INTERVAL: Duration = Duration::from_secs(3);

    fn new(name: String) -> Opening {
        Opening { name: Some(name), said: Instant::now() }
    }

    fn announce(&mut self) {
        if let Some(name) = self.name.take() {
            log::info!("{name}");
        }
    }

    fn on_read(&mut self, read: ReadSoFar) {
        if self.said.elapsed() >= Opening::REPORT_INTERVAL {
            self.said = Instant::now();
            self.announce();
            log::info!("{}", line(&read));
        }
    }
}

/// A line of the log about a start that takes long.
fn line(read: &ReadSoFar) -> String {
    let ReadSoFar { segment, segments, index, is_loading, .. } = read;
    let what = match is_loading {
        true => "loading the snapshot".to_string(),
        false => format!("reading the log: segment {segment} of {segments}, up to entry {index}"),
    };
    format!("{what}; {} % of the start is done", read.percent())
}

#[doc(hidden)]
pub fn load_tls(
    settings: &Settings,
    more: &MoreSettings,
    warnings: &mut Vec<String>,
) -> Result<Option<NodeTls>, NodeError> {
    let Some(files) = more.tls.clone() else { return Ok(None) };
    if files.key.metadata().is_ok_and(|about| about.mode() & 0o004 != 0) {
        warnings
            .push(format!("all users of this machine can read the key {}; run chmod o-r on it", files.key.display()));
    }
    let certificates = Certificates::load_as(files, Some(settings.id));
    let tls = NodeTls {
        certificates: certificates.map_err(|error| NodeError::Configuration(error.to_string()))?,
        mode: more.tls_mode,
    };
    warnings.extend(listen::about_certificate(&settings.advertise, &tls));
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
fn bootstrap(settings: &Settings, joins: bool) -> Result<Members, NodeError> {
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
    let way_out = "if the cluster has other nodes, name them with --peer, and this node gets the data from them; if this \
                   node is alone, restore a backup (raftkv restore), or put back a copy of the whole directory";
    Err(Damage { file: "snapshot".into(), offset: None, index: None, what, way_out }.into())
}

fn log_start(opened: &OpenedCore, warnings: &[String], memory: &str, tls: Option<&NodeTls>) {
    for warning in warnings {
        log::warn!("{warning}");
    }
    log::info!("log: {}", opened.report());
    log::info!("{memory}");
    log::info!(
        "TLS is {}",
        tls.map_or("off: connections are neither encrypted nor authenticated", |tls| tls.mode.as_str())
    );
    log::info!("{}", opened.wakes);
}

/// Warns about `--peer` and `--join`, if the log contradicts them.
fn about_the_options(
    settings: &Settings,
    opened: &OpenedCore,
    cluster: Option<ClusterId>,
    flags: &[(NodeId, Arc<str>)],
    join: &[String],
) -> Vec<String> {
    // The options of a node that has joined name no peers.
    let expected = opened.members().filter(|_| flags.is_empty() && !join.is_empty());
    let named = expected.map_or_else(|| flags.to_vec(), |members| peers_of(settings, members));
    let mut warnings = about_the_log(settings, opened, cluster, &named);
    let alone = opened.members().filter(|members| !join.is_empty() && peers_of(settings, members).is_empty());
    warnings.extend(alone.map(|members| {
        format!(
            "--join has no effect: this directory is a cluster of its own ({}), and joins no other. If it holds \
             nothing that you need, start the node with an empty directory",
            members.cluster
        )
    }));
    warnings
}

/// Warnings about the opened log.
fn about_the_log(
    settings: &Settings,
    opened: &OpenedCore,
    cluster: Option<ClusterId>,
    flags: &[(NodeId, Arc<str>)],
) -> Vec<String> {
    let found = opened.report().warnings.iter().chain(&opened.report().damaged).cloned();
    let of_members = match opened.members() {
        Some(members) => about_members(settings, members, flags),
        None if cluster.is_none() => about_a_new_cluster(settings).into_iter().collect(),
        None => Vec::new(),
    };
    found.chain(of_members).collect()
}

/// Warnings about differences between the options and the members in the log.
fn about_members(settings: &Settings, members: &Members, flags: &[(NodeId, Arc<str>)]) -> Vec<String> {
    let peers = peers_of(settings, members);
    let show = |peers: &[(NodeId, Arc<str>)]| {
        peers.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(", ")
    };
    let named = |id: NodeId, address: &str| flags.iter().any(|flag| flag.0 == id && is_same_address(&flag.1, address));
    let is_same = peers.len() == flags.len() && peers.iter().all(|(id, address)| named(*id, address));
    let options = match flags {
        [] => "no peers".to_string(),
        flags => format!("the peers {}", show(flags)),
    };
    let cluster = members.cluster;
    let differ = match &peers[..] {
        _ if is_same => None,
        [] => Some(format!(
            "the options name {options}; the log knows none: this directory is a cluster of its own ({cluster}, formed \
             alone), and joins no other. If it holds nothing that you need, start the node with an empty directory and \
             the same options; else start it without --peer"
        )),
        peers => Some(format!(
            "the options name {options}; the log of cluster {cluster} names {}. The members in the log count. This node \
             tries their addresses in the options first, then those in the log. To join another cluster, start the node \
             with an empty directory",
            show(peers)
        )),
    };
    let own = members.get(settings.id).filter(|own| !is_same_address(&own.address, &settings.advertise));
    let elsewhere = own.map(|own| {
        let (advertise, address) = (&settings.advertise, &own.address);
        format!(
            "this node has moved from {address}, the address in its cluster's log, to {advertise}. It tells the nodes that it \
             reaches, and the cluster notes the new address"
        )
    });
    differ.into_iter().chain(elsewhere).collect()
}

/// A warning for an operator who may have forgotten `--peer` or `--join`. A cluster of one node forms at once, and can't
/// join another cluster later.
fn about_a_new_cluster(settings: &Settings) -> Option<String> {
    settings.peers.is_empty().then(|| {
        format!(
            "no --peer and no --join was given, and {} is new: this node forms a cluster of its own, of one member. If \
             that is a mistake, stop it, and start it with another, empty directory, and with --peer for each other member of \
             a new cluster, or with --join for a running one. If the directory should have held data, check whether its \
             volume is mounted",
            settings.data_dir.display()
        )
    })
}

/// The first line of the log.
fn name(settings: &Settings, address: SocketAddr, limits: &crate::net::NetLimits, instance: InstanceId) -> String {
    let leases = match &settings.tuning.leases {
        Some(leases) => {
            let promise = leases.promise(settings.tuning.election_timeout_min);
            format!("reads by a lease of {} ms less {} %", promise.as_millis(), leases.drift_percent)
        }
        None => "every read asks a majority".to_string(),
    };
    let Settings { id, cluster_name, advertise, data_dir, tuning, .. } = settings;
    let listen = listen::shown(&settings.listen, address);
    format!(
        "raftkv {}, node {id} of cluster '{cluster_name}', listening on {listen}, advertised as {advertise}, data in \
         {} (instance {instance}); at most {} connections, {} requests and {} MiB buffered; elections after {} to {} \
         ms, heartbeat {} ms; {leases}",
        raftkv_base::VERSION,
        data_dir.display(),
        limits.connections_max,
        limits.requests_max,
        limits.buffered_bytes_max >> 20,
        tuning.election_timeout_min.as_millis(),
        tuning.election_timeout_max.as_millis(),
        tuning.heartbeat.as_millis(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(peers: &[(u32, &str)]) -> Settings {
        let id = |id| NodeId::new(id).unwrap();
        let peers = peers.iter().map(|(peer, address)| (id(*peer), address.to_string())).collect();
        Settings::new(id(1), "127.0.0.1:5001".to_string(), peers, "d1".into())
    }

    fn flags(settings: &Settings) -> Vec<(NodeId, Arc<str>)> {
        settings.peers.iter().map(|(id, address)| (*id, address.as_str().into())).collect()
    }

    #[test]
    fn a_node_without_peers_gets_a_warning_now_and_when_peers_are_named_later() {
        let alone = settings(&[]);
        assert!(about_a_new_cluster(&alone).unwrap().contains("a cluster of its own"));
        let members = bootstrap(&alone, false).unwrap();
        assert_eq!(about_members(&alone, &members, &[]), Vec::<String>::new());
        let joining = settings(&[(2, "two:5001")]);
        assert_eq!(about_a_new_cluster(&joining), None);
        let [warning] = &about_members(&joining, &members, &flags(&joining))[..] else { panic!("not one warning") };
        let id = members.cluster.to_string();
        for said in ["the peers 2=two:5001; the log knows none", &id, "formed alone", "empty directory"] {
            assert!(warning.contains(said), "{said:?} is missing: {warning}");
        }
    }

    #[test]
    fn peers_that_differ_from_the_log_cause_a_warning() {
        let three = settings(&[(2, "two:5001"), (3, "three:5001")]);
        let members = bootstrap(&three, false).unwrap();
        assert_eq!(about_members(&three, &members, &flags(&three)), Vec::<String>::new());
        let said = about_members(&settings(&[]), &members, &[]);
        assert!(said[0].starts_with("the options name no peers; the log of cluster"), "{said:?}");
        assert!(said[0].contains("2=two:5001, 3=three:5001. The members in the log count"), "{said:?}");
    }
}
