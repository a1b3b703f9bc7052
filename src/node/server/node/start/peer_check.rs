//! The thread `peer check`. It runs only in a cluster of one node whose options name other nodes, and asks these for their cluster.
//!
//! Such a node has no links, because its log names no other members. The replica decides what an answer means
//! (`replica/cluster/wrong_cluster.rs`). The thread ends when the cluster gets a second member.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, Status};
use raftkv_base::LogIndex;
use raftkv_base::url::Url;
use raftkv_client::{Client, ClientSettings, Deadline};
use raftkv_interthread::events::{ClusterSign, FromNet, OtherCluster};
use raftkv_net::{Me, MemberQuery, QueryReply, SharedRoster};
use raftkv_threads::InboxSender;
use raftkv_tls::Certificates;
use raftkv_workers::consensus::ConsensusEvent;

use super::{Node, ResolvedStart, peers_of};

/// Time limit for one request.
const ATTEMPT: Duration = Duration::from_secs(1);
/// Pause between two requests to one peer. Nodes that start at the same time must notice each other before they lead.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause grows to this length while the node runs.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The threads, one for each peer, so that a silent address delays no other.
pub struct PeerCheck {
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// The facts about this node that each checking thread needs.
struct CheckedNode {
    cluster_name: String,
    roster: SharedRoster,
    certificates: Option<Certificates>,
    to_consensus: InboxSender<ConsensusEvent>,
}

/// A node in the options, and the way to ask it.
pub enum CheckedPeer {
    /// As a client, which all versions understand.
    Address(Arc<str>),
    /// As a peer, because the port may admit no clients.
    Url(Url, MemberQuery),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckRound {
    /// The request at the start of this node.
    First,
    Later,
}

/// The other nodes in the options.
fn checked_peers(resolved: &ResolvedStart, me: &Me) -> Vec<CheckedPeer> {
    if let Some(member) = &resolved.more.named_member {
        return member.checked_peers(me);
    }
    let peers = peers_of(&resolved.settings, &resolved.bootstrap).into_iter().map(|(_, address)| address);
    let joined = resolved.more.join.iter().map(|address| address.as_str().into());
    peers.chain(joined).map(CheckedPeer::Address).collect()
}

impl PeerCheck {
    pub(super) fn begin(resolved: &ResolvedStart, node: &Node) -> io::Result<PeerCheck> {
        let mut check = PeerCheck { ends: Arc::default(), threads: Vec::new() };
        for peer in checked_peers(resolved, &node.me) {
            let checked = CheckedNode {
                cluster_name: node.me.cluster_name.clone(),
                roster: node.access.roster.clone(),
                certificates: resolved.tls.as_ref().map(|tls| tls.certificates.clone()),
                to_consensus: node.core.inbox.clone(),
            };
            let ends = Arc::clone(&check.ends);
            let ask = move || checked.keep_asking(&peer, &ends);
            check.threads.push(thread::Builder::new().name("peer check".into()).spawn(ask)?);
        }
        Ok(check)
    }

    pub fn end(self) {
        self.ends.store(true, Ordering::Relaxed);
        for thread in self.threads {
            if thread.join().is_err() {
                log::error!("the thread that checks a peer has panicked");
            }
        }
    }
}

impl CheckedNode {
    fn keep_asking(&self, peer: &CheckedPeer, ends: &Arc<AtomicBool>) {
        let settings =
            ClientSettings { timeout: ATTEMPT, interrupt: Some(Arc::clone(ends)), ..ClientSettings::default() };
        let client = Client::with_tls(Vec::new(), settings, self.certificates.clone());
        let started = Instant::now();
        let mut round = CheckRound::First;
        while !ends.load(Ordering::Relaxed) && self.roster.get().known.members.all().count() == 1 {
            let sign = match peer {
                CheckedPeer::Address(address) => self.ask_as_client(&client, address, round),
                CheckedPeer::Url(url, query) => self.ask_as_peer(query, url, round),
            };
            if let Some(sign) = sign {
                self.to_consensus.send(ConsensusEvent::FromNet(sign));
            }
            round = CheckRound::Later;
            let pause = (started.elapsed() / 4).clamp(PAUSE, PAUSE_MAX);
            Deadline { until: Instant::now() + pause, interrupt: Some(ends) }.pause(pause);
        }
    }

    fn ask_as_client(&self, client: &Client, address: &Arc<str>, round: CheckRound) -> Option<FromNet> {
        match client.status(address) {
            Ok(status) => self.other_cluster(address, &status, round).map(Box::new).map(FromNet::OtherCluster),
            Err(error) if error.is(ErrorCode::LoginRequired) => Some(FromNet::ProtectedCluster(Arc::clone(address))),
            Err(_) => None,
        }
    }

    /// The rules are those of [`CheckedNode::other_cluster`].
    fn ask_as_peer(&self, query: &MemberQuery, url: &Url, round: CheckRound) -> Option<FromNet> {
        let QueryReply { node, cluster_name, report } = query.ask(url).ok()?;
        let own = self.roster.get().known.members.cluster;
        let members = report.members.filter(|members| cluster_name == self.cluster_name && members.cluster != own)?;
        let serves = if members.all().count() == 1 {
            // A takeover keeps etcd's revision, so only the index of its members shows that the cluster did not begin empty.
            report.follows_restore || report.index > LogIndex(1)
        } else {
            round == CheckRound::First && report.reaches_majority
        };
        let sign = if serves { ClusterSign::Serves } else { ClusterSign::Replies };
        let other =
            OtherCluster { node, address: url.address.as_str().into(), cluster: members.cluster.to_string(), sign };
        Some(FromNet::OtherCluster(Box::new(other)))
    }

    /// A cluster with another name is unrelated, and has only taken over the address.
    fn other_cluster(&self, address: &Arc<str>, status: &Status, round: CheckRound) -> Option<OtherCluster> {
        let (name, id) = status.cluster_name_and_id();
        let own = self.roster.get().known.members.cluster.to_string();
        let cluster = id.filter(|id| name == self.cluster_name && *id != own)?.to_string();
        let connected = status.peers.iter().filter(|peer| peer.down_because.is_empty()).count();
        let serves = if status.peers.is_empty() {
            status.revision.follows_restore()
        } else {
            // Old nodes that return later must not stop their successor.
            round == CheckRound::First && (status.leader.is_some() || 2 * (connected + 1) > status.peers.len() + 1)
        };
        let sign = if serves { ClusterSign::Serves } else { ClusterSign::Replies };
        Some(OtherCluster { node: status.id, address: Arc::clone(address), cluster, sign })
    }
}
