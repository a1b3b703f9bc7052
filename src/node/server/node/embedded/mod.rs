//! A whole cluster in one process. It runs the same replica, threads and log as real nodes. Only the links differ, and
//! the disk if the caller chooses another one.
//!
//! It is for tests, benchmarks, and programs that keep replicated state without sockets. Tests can kill nodes, cut
//! links, and lose unsynced data. Each node has its own threads. A message goes from one node straight into the inbox
//! of another, without being encoded.

mod client;
mod connection;
mod dialer;
mod routes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{ErrorCode, Latency, Outcome, Request, Status};
use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, SEGMENT_BYTES_MIN};
use raftkv_base::{ClusterId, InstanceId, LogIndex, Member, Members, NodeId, Random};
use raftkv_client::{Client, ClientSettings, Error as ClientError, TakenSnapshot};
use raftkv_disk::{DataDir, Disk, MemoryDisk, OpenError, Wanted};
use raftkv_interthread::events::{FromNet, PeerCredit};
use raftkv_threads::{Spin, wake_cost};
use raftkv_workers::end::End;
use raftkv_workers::host::memory_watch::MemoryWatch;

pub use self::client::EmbeddedClient;
use self::connection::{AfterKill, EmbeddedConnection};
use self::dialer::{EmbeddedDialer, address_of};
use self::routes::{Router, Routes, RunningNode};
use super::core::{Core, CoreParts, OpenedCore};
use super::settings::{MoreSettings, Tuning, checks};

/// Where the nodes of an embedded cluster keep their data.
#[derive(Clone)]
#[non_exhaustive]
pub enum Storage {
    /// Real files. Each node has its own directory inside this one.
    Directory(PathBuf),
    /// Any disk, for example a [`MemoryDisk`]. Each start of a node calls the function.
    Disks(Arc<dyn Fn(NodeId) -> Arc<dyn Disk> + Send + Sync>),
    /// In memory only, for data that may end with the process. A write waits for the memory of a majority, and for no
    /// disk. The whole log stays in memory.
    ///
    /// A killed node loses its data, like a real node with an empty directory. It can start again and follow, but no
    /// longer counts in a majority. So a cluster of three survives the loss of one node, once. Tests that restart nodes
    /// need another storage.
    Volatile,
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Storage::Directory(path) => f.debug_tuple("Directory").field(path).finish(),
            Storage::Disks(_) => f.debug_tuple("Disks").finish_non_exhaustive(),
            Storage::Volatile => f.write_str("Volatile"),
        }
    }
}

/// The settings of an embedded cluster. The default is three nodes without a disk:
///
/// ```
/// # use raftkv_server as raftkv;
/// # use raftkv::node::{EmbeddedCluster, EmbeddedSettings};
/// let cluster = EmbeddedCluster::start(EmbeddedSettings { nodes: 5, ..EmbeddedSettings::default() })?;
/// # Ok::<(), raftkv::node::EmbeddedError>(())
/// ```
#[derive(Clone, Debug)]
pub struct EmbeddedSettings {
    /// The number of nodes. Their ids are 1 to `nodes`.
    pub nodes: u32,
    pub storage: Storage,
    pub tuning: Tuning,
    /// The seed for the election timeouts.
    pub seed: u64,
}

impl Default for EmbeddedSettings {
    fn default() -> EmbeddedSettings {
        EmbeddedSettings { nodes: 3, storage: Storage::Volatile, tuning: Tuning::default(), seed: 1 }
    }
}

/// Why a cluster or one of its nodes did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedError {
    /// The settings can't work, or contradict each other.
    #[error("{0}")]
    Configuration(String),
    #[error("node {id} can't be opened: {source}")]
    Open { id: NodeId, source: OpenError },
    #[error("a thread can't be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// A running cluster: see the example on the [first page](crate#test-your-program). Dropping it ends all nodes at once,
/// as a kill would.
///
/// No further node can join an embedded cluster. Your program has full access, even if you have set up users. The
/// cluster has no leader priorities, and its leader never hands over for being slow. By default, it has no data
/// limit. Unlike an ordinary node, it does not check at its start whether its stored data and history fit into
/// memory.
///
/// Embedded nodes run no Lua scripts. If latency matters, turn off transparent huge pages with
/// `prctl(PR_SET_THP_DISABLE)`, as the program `raftkv` does. They can stall a thread for milliseconds.
pub struct EmbeddedCluster {
    settings: EmbeddedSettings,
    more: MoreSettings,
    routes: Arc<Routes>,
    cores: BTreeMap<NodeId, Core>,
    cluster: ClusterId,
    /// How long the threads of nodes and clients poll for the next event before they sleep.
    spin: Spin,
    /// Counts the starts of nodes.
    starts: u64,
}

impl fmt::Debug for EmbeddedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running = self.cores.keys();
        f.debug_struct("EmbeddedCluster")
            .field("settings", &self.settings)
            .field("running", &running)
            .finish_non_exhaustive()
    }
}

impl EmbeddedCluster {
    /// Checks the settings and starts all nodes. They answer after an election: see
    /// [`EmbeddedCluster::wait_for_leader`].
    pub fn start(settings: EmbeddedSettings) -> Result<EmbeddedCluster, EmbeddedError> {
        EmbeddedCluster::start_with(settings, &MoreSettings::default())
    }

    /// Like [`EmbeddedCluster::start`], with more settings. For example, a test can limit the data, and see how a program
    /// treats the error `no_space`.
    pub fn start_with(mut settings: EmbeddedSettings, more: &MoreSettings) -> Result<EmbeddedCluster, EmbeddedError> {
        if let Storage::Volatile = settings.storage {
            // The log exists only in memory, so all of it must stay there. The smallest segment is large enough for the
            // files that name a node.
            (settings.tuning.log_memory_bytes_max, settings.tuning.segment_bytes) = (usize::MAX, SEGMENT_BYTES_MIN);
        }
        let checked = checks::embedded(&settings).and(checks::more(more));
        checked.map_err(|error| EmbeddedError::Configuration(error.with_field_names()))?;
        let cluster = ClusterId(u128::from(settings.seed) << 64 | u128::from(settings.nodes));
        let spin = wake_cost::choose(settings.tuning.spin).spin();
        let (routes, cores) = (Arc::default(), BTreeMap::new());
        let mut embedded = EmbeddedCluster { settings, more: more.clone(), routes, cores, cluster, spin, starts: 0 };
        for id in embedded.ids() {
            embedded.restart(id)?;
        }
        Ok(embedded)
    }

    pub fn ids(&self) -> Vec<NodeId> {
        (1..=self.settings.nodes).filter_map(NodeId::new).collect()
    }

    /// Starts node `id` again after [`EmbeddedCluster::kill`], with the data on its disk: see [`Storage`].
    pub fn restart(&mut self, id: NodeId) -> Result<(), EmbeddedError> {
        if !self.ids().contains(&id) {
            let nodes = self.settings.nodes;
            return Err(EmbeddedError::Configuration(format!("there is no node {id}; the ids are 1 to {nodes}")));
        }
        self.kill(id);
        self.starts += 1;
        let open = |source| EmbeddedError::Open { id, source };
        let wanted = Wanted { node: id, cluster_name: "embedded".to_string() };
        // All nodes read one clock, so no pause can let a lease outlast its promises.
        let leases = Some(self.settings.tuning.leases.unwrap_or_default());
        let tuning = Tuning { spin: Some(self.spin.at_most()), leases, ..self.settings.tuning.clone() };
        // In a real directory, the instance id is random. Here it follows from the seed, so that a test can repeat a
        // run.
        let fresh =
            InstanceId(u128::from(Random::new(self.settings.seed ^ self.starts).next()) << 64 | u128::from(id.get()));
        let data_dir = match &self.settings.storage {
            Storage::Directory(path) => DataDir::open(&path.join(format!("node{id}")), &wanted).map_err(open)?,
            Storage::Disks(disk) => DataDir::on(disk(id), &wanted, fresh).map_err(open)?,
            // This disk contains only the files that name the node.
            Storage::Volatile => DataDir::on(MemoryDisk::new().attach(), &wanted, fresh).map_err(open)?,
        };
        let instance = data_dir.instance();
        // The seed differs at each start: see `ReplicaConfig::raft`.
        let seed = Random::new(self.settings.seed ^ self.starts.rotate_left(32)).next() ^ u64::from(id.get());
        let routes = self.routes.clone();
        let parts = CoreParts {
            foreign_addresses: Default::default(),
            tuning,
            more: self.more.clone(),
            memory_watch: MemoryWatch::new(self.more.memory_bytes_max),
            data_dir,
            bootstrap: self.bootstrap(),
            seed,
            is_volatile: matches!(self.settings.storage, Storage::Volatile),
            on_role_change: Box::new(move || routes.note_role_change()),
            network: Vec::new(),
            peers_awaited: Duration::ZERO,
        };
        let opened = OpenedCore::open(parts, &mut |_| {}).map_err(open)?;
        let credit = PeerCredit::default();
        let node = RunningNode {
            to_consensus: opened.inbox.clone(),
            credit: credit.clone(),
            shared: Arc::clone(&opened.shared),
            stages: opened.stages.clone(),
        };
        self.routes.change_nodes(|nodes| {
            nodes.insert(id, node);
        });
        for peer in self.ids().into_iter().filter(|peer| *peer != id) {
            self.routes.deliver_to(id, self.link_up(peer));
            self.routes.deliver(id, peer, self.link_up(id));
        }
        let router = Router { id, instance, routes: self.routes.clone() };
        let core = opened.start(Arc::new(router), credit)?;
        self.cores.insert(id, core);
        Ok(())
    }

    fn link_up(&self, peer: NodeId) -> FromNet {
        let data_bytes_max = self.more.data_bytes_max.unwrap_or(0);
        // The members of an embedded cluster don't change, so nobody asks for its directories.
        let (level, instance) = (PEER_PROTOCOL_LEVEL, InstanceId(0));
        FromNet::LinkUp { peer, level, hold: None, data_bytes_max, instance, is_new: false }
    }

    fn bootstrap(&self) -> Members {
        let member = |id: NodeId| Member { id, instance: None, address: address_of(id).into() };
        let voters = self.ids().into_iter().map(member).collect();
        Members::new(self.cluster, voters)
    }

    /// Ends the threads of node `id` as a kill would. The node does not write the rest of its queue. Its peers learn
    /// that the link is down.
    pub fn kill(&mut self, id: NodeId) {
        self.routes.change_nodes(|nodes| {
            nodes.remove(&id);
        });
        self.routes.clients.write().close_with(id);
        if let Some(mut core) = self.cores.remove(&id) {
            core.abandon();
            for peer in self.ids().into_iter().filter(|peer| *peer != id) {
                let why = "the node was killed".to_string();
                self.routes.deliver_to(peer, FromNet::LinkDown { peer: id, why });
            }
        }
    }

    /// Why node `id` has ended by itself. Returns the reason only once, and `None` while the node runs.
    pub fn ended(&self, id: NodeId) -> Option<End> {
        self.cores.get(&id)?.ended.try_recv().ok()
    }

    /// Drops all messages from `from` to `to` from now on.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.routes.cut.write().insert((from, to));
        let why = "the link was cut".to_string();
        self.routes.deliver_to(from, FromNet::LinkDown { peer: to, why });
        self.routes.deliver_to(to, FromNet::InboundDown { peer: from });
    }

    /// Repairs all cut links.
    pub fn heal(&self) {
        let cut = std::mem::take(&mut *self.routes.cut.write());
        for (from, to) in cut {
            self.routes.deliver_to(from, self.link_up(to));
            self.routes.deliver_to(to, FromNet::InboundUp { peer: from });
        }
    }

    /// Returns a client of the whole cluster, like the client that a program uses in production. It finds the leader,
    /// follows a change of the leader, and repeats requests where that is safe. It needs no sockets.
    ///
    /// The client notices at once when its node is killed, as it does when a process dies. After the end of the
    /// cluster, the client reaches no node.
    pub fn connect(&self, settings: ClientSettings) -> Client {
        let dialer = EmbeddedDialer { routes: self.routes.clone(), spin: self.spin };
        Client::over(dialer, self.ids().into_iter().map(address_of).collect(), settings)
    }

    /// Returns a client of node `id` alone, which repeats no request. It can move to another thread.
    pub fn client(&self, id: NodeId) -> EmbeddedClient {
        let timeout = self.settings.tuning.request_timeout.saturating_mul(2);
        EmbeddedClient::new(EmbeddedConnection::open(id, self.routes.clone(), self.spin, AfterKill::Waits), timeout)
    }

    /// Returns the status of node `id`, or `None` if it is down or does not answer within `timeout`.
    pub fn status(&self, id: NodeId, timeout: Duration) -> Option<Status> {
        self.ask_for_status(id, Request::Status, timeout)
    }

    fn ask_for_status(&self, id: NodeId, request: Request, timeout: Duration) -> Option<Status> {
        let mut client = self.client(id);
        client.set_timeout(timeout);
        match client.ask(request, false) {
            Ok(Outcome::Status(status)) => Some(*status),
            _ => None,
        }
    }

    /// Makes node `id` check its log and its snapshots for damage once. Returns the node's status from before.
    /// [`EmbeddedCluster::status`] shows the progress.
    pub fn scrub(&self, id: NodeId, timeout: Duration) -> Option<Status> {
        self.ask_for_status(id, Request::Scrub, timeout)
    }

    /// Makes node `id` take a snapshot of its data, unless nothing has changed since its last one. Returns when the snapshot
    /// is durable. See [`Client::snapshot`].
    pub fn snapshot(&self, id: NodeId, timeout: Duration) -> Result<TakenSnapshot, ClientError> {
        self.connect(ClientSettings::default()).snapshot(&address_of(id), LogIndex::ZERO, timeout)
    }

    /// Returns the measured stages of requests in node `id`, or `None` if it is down or does not measure. An embedded
    /// node has no network, so three stages are missing: decode, inbox wait, and apply to reply.
    pub fn latency(&self, id: NodeId) -> Option<Latency> {
        self.cores.get(&id)?.stages.as_ref().map(|stages| stages.latency(id))
    }

    /// Waits until a node leads and has committed an entry in its term. Returns `None` after `timeout`.
    pub fn wait_for_leader(&self, timeout: Duration) -> Option<NodeId> {
        let deadline = deadline_in(timeout);
        loop {
            let seen = *self.routes.role_changes.lock();
            let mut is_confirming = false;
            for id in self.ids() {
                let mut client = self.client(id);
                client.set_timeout(deadline.saturating_duration_since(Instant::now()).min(Duration::from_secs(1)));
                let read = Request::Get { key: Bytes::from_static(b"\0"), revision: None };
                // Only a leader that has committed an entry in its term answers this read, because the read is not
                // forwarded.
                match client.ask(read, false) {
                    Ok(_) => return Some(id),
                    Err(error) => is_confirming |= error.code == ErrorCode::Timeout,
                }
            }
            let mut changes = self.routes.role_changes.lock();
            if *changes == seen && !is_confirming {
                self.routes.role_changed.wait_until(&mut changes, deadline);
            }
            if Instant::now() >= deadline {
                return None;
            }
        }
    }
}

/// Limits the timeout, because the sum of an [`Instant`] and [`Duration::MAX`] overflows.
fn deadline_in(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(checks::TIME_MAX)
}

impl Drop for EmbeddedCluster {
    fn drop(&mut self) {
        for id in self.ids() {
            self.kill(id);
        }
    }
}
