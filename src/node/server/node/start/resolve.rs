//! The first phase of a start: resolves the settings against the machine and the data directory. It does not read the log.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use raftkv_api::release::Release;
use raftkv_base::{ClusterId, InstanceId, Member, Members, NodeId, is_same_address};
use raftkv_disk::{DataDir, Wanted, random_u128};
use raftkv_net::NodeTls;
use raftkv_tls::{CertificateError, Certificates};
use raftkv_workers::host::memory_watch::MemoryWatch;

use super::descriptors::effective_connections;
use super::failure::{NodeError, StartFailure, io_error};
use super::{listen, warnings};
use crate::node::settings::{MoreSettings, Settings, checks, memory};

/// The facts from which a node starts. The later phases only read them.
pub(super) struct ResolvedStart {
    /// The caller's settings, with the limits that this machine allows, and with the warnings of [`resolve`].
    pub settings: Settings,
    pub more: MoreSettings,
    pub tls: Option<NodeTls>,
    pub address: SocketAddr,
    pub instance: InstanceId,
    /// The cluster id in the data directory. A new directory has no id.
    pub cluster: Option<ClusterId>,
    /// The oldest release that could read the data directory before this start.
    pub oldest_reader: Release,
    /// The members according to the options. They count only until the log names members.
    pub bootstrap: Members,
    pub seed: u64,
    /// The options name a cluster to join, and the data directory has no cluster id.
    may_join: bool,
}

/// The resources that [`resolve`] has acquired. Each of them moves into a thread of the node.
pub(super) struct Resources {
    pub listeners: Vec<TcpListener>,
    pub data_dir: DataDir,
    pub memory_watch: MemoryWatch,
}

pub(super) fn resolve(mut settings: Settings, more: &MoreSettings) -> Result<(ResolvedStart, Resources), StartFailure> {
    let checked = checks::settings(&settings).and(checks::more(more));
    checked.map_err(|error| NodeError::Configuration(error.with_field_names()))?;
    let mut warnings = Vec::new();

    // The port comes first, so that a wrong address or certificate leaves the data directory untouched.
    settings.net.connections_max =
        effective_connections(settings.net.connections_max, more.net_threads, &mut warnings)?;
    let tls = load_tls(&settings, more, &mut warnings)?;
    let listeners = listen::bind_own_port(&settings, more)?;
    let address = listeners[0].local_addr().map_err(io_error("the listening address can't be read"))?;
    let tls_of_peers = more.split_tls.as_ref().map_or(&tls, |split| &split.peers);
    warnings.extend(listen::about_reach(&settings, address, tls_of_peers.as_ref(), more.option_names));

    // The identity in the data directory decides whether the node still needs a cluster.
    let wanted = Wanted { node: settings.id, cluster_name: settings.cluster_name.clone() };
    let mut data_dir = DataDir::open(&settings.data_dir, &wanted)?;
    warnings.extend_from_slice(data_dir.warnings());
    let (instance, cluster) = (data_dir.instance(), data_dir.cluster_id());
    let may_join = !more.join.is_empty() && cluster.is_none();
    if may_join {
        check_join(&settings, more)?;
    }
    let bootstrap = bootstrap(&settings, more, may_join)?;
    let seed = random_u128().map_err(io_error("a seed can't be drawn from the system"))? as u64;

    // The memory limits depend on the data directory, because files on tmpfs or ramfs count as memory.
    let files_in_memory = data_dir.limit_files_in_memory();
    let (mut more, memory_watch) = memory::with_watched_limits(more, files_in_memory.clone());
    warnings.extend(files_in_memory.as_deref().map(warnings::about_files_in_memory));
    settings.tuning = memory::within_log_share(settings.tuning, &more);

    more.hold = more.hold.map(|hold| hold.on_directory(data_dir.format()));
    let oldest_reader = Release::oldest_reader_of(data_dir.format_with_layout());
    settings.warnings.extend(warnings);
    Ok((
        ResolvedStart { settings, more, tls, address, instance, cluster, oldest_reader, bootstrap, seed, may_join },
        Resources { listeners, data_dir, memory_watch },
    ))
}

impl ResolvedStart {
    /// Whether the node must ask a cluster to add it, given the `members` after recovery. A sole voter does not ask: it has
    /// formed its own cluster, and has stopped before its directory recorded the cluster id.
    pub fn must_join(&self, members: &Members) -> bool {
        let is_this_node =
            |voter: &Member| voter.id == self.settings.id && voter.instance.is_none_or(|known| known == self.instance);
        self.may_join && !matches!(&members.voters[..], [only] if is_this_node(only))
    }
}

/// Loads the certificates for the clients of the node's own port. Returns `None` if TLS is off.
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

/// All members according to the options. If this node becomes the first leader, the cluster gets the new random id. A node
/// that joins another cluster forms none, so it has no vote.
pub(super) fn bootstrap(settings: &Settings, more: &MoreSettings, joins: bool) -> Result<Members, NodeError> {
    let cluster = ClusterId(random_u128().map_err(io_error("a cluster id can't be drawn from the system"))?);
    if let Some(member) = &more.named_member {
        // etcdctl shows the lower 64 bits, and pads a leading zero with a space, which breaks scripts that parse its output.
        return Ok(member.bootstrap(settings, ClusterId(cluster.0 | (1 << 63))));
    }
    let member = |id: NodeId, address: &str| Member { id, instance: None, address: address.into() };
    if joins {
        let own = member(settings.id, &settings.advertise);
        return Ok(Members { learners: vec![own], ..Members::new(cluster, Vec::new()) });
    }
    let mut voters: Vec<Member> = settings.peers.iter().map(|(id, address)| member(*id, address)).collect();
    voters.push(member(settings.id, &settings.advertise));
    voters.sort_by_key(|member| member.id);
    Ok(Members::new(cluster, voters))
}

/// The other members and their addresses.
pub(super) fn peers_of(settings: &Settings, members: &Members) -> Vec<(NodeId, Arc<str>)> {
    let others = members.all().filter(|member| member.id != settings.id);
    others.map(|member| (member.id, member.address.clone())).collect()
}
