//! Decides about the connections that peers open to this node.
//!
//! The first frame on such a connection is a *hello*, which identifies the peer. An accepted connection becomes the peer's *inbound
//! link*, and replaces its older one.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{InstanceId, Member, NodeId, is_dialable};
use raftkv_interthread::cluster_events::ClusterEventKind;
use raftkv_interthread::events::{ConnectionId, FromNet};
use raftkv_wire::{Hello, HelloReply, Identity};

use super::link::Link;
use super::{Arrival, InboundLink, LinkIo, Links};
use crate::peers::duplicates::{self, DuplicateDetector, Holder, LinkOwner, ProcessIdentity};

/// The maximum number of different refusals that the log reports. Without this limit, any program could fill the log.
pub(super) const REFUSALS_LOGGED_MAX: usize = 64;

/// The connection on which a hello has arrived. It has passed the rules of TLS.
pub struct HelloSource {
    pub connection: ConnectionId,
    pub remote: SocketAddr,
    /// Whether this node may believe a claim that it has formed a cluster of its own.
    pub is_credible: bool,
    /// Why this node takes no peer on this connection yet.
    pub too_early: Option<String>,
}

/// Why a peer has two connections to this node, of which one must end.
enum LinkConflict {
    Reconnected,
    /// Two processes run with the peer's id. The text describes both.
    DuplicateId(String),
}

impl Links {
    /// Checks the hello of a process that claims to be a peer, and accepts or refuses its connection.
    pub fn on_hello(&mut self, io: &mut impl LinkIo, source: HelloSource, hello: &Hello) {
        let HelloSource { connection: id, remote, is_credible, too_early } = source;
        // This check comes before all that use the hello. The other copy of this cluster must not be told that it was removed.
        if let Some(suffix) = self.shared.foreign_addresses.missing_suffix(&hello.from.address) {
            let why = format!(
                "node {} takes only peers whose address ends with {suffix} (--peer-suffix), and node {} has another one; it \
                 may run on a copy of this cluster's data",
                self.me.id, hello.from.id
            );
            self.log_refusal_once(remote, &why);
            return self.refuse_unauthenticated(io, id, why);
        }
        if hello.asks_members {
            return self.report_members(io, id);
        }
        let peers: Vec<NodeId> = self.links.keys().copied().collect();
        if let Err(mut why) = self.me.check_hello(hello, &peers, self.shared.option_names) {
            if let Some(other) = self.me.other_cluster(hello).filter(|_| is_credible) {
                io.deliver(FromNet::OtherCluster(Box::new(other)));
                why = format!(
                    "node {} is a cluster of its own: it was restored, or has started without its data; {why}",
                    self.me.id
                );
            }
            self.log_refusal_once(remote, &why);
            return refuse(io, id, &self.me.refusal_of(hello, why));
        }
        // The check above reports a hello from another cluster to consensus. A node that is the only member of its
        // cluster waits for such reports before it leads. The refusal below must therefore come after the check.
        if let Some(why) = too_early {
            return refuse(io, id, &self.me.refusal(why));
        }
        let Identity { instance, address, .. } = &hello.from;
        let process =
            ProcessIdentity { instance: *instance, address: address.clone(), host: remote.ip().to_canonical() };
        self.accept_hello(io, id, hello, process);
    }

    /// Refuses a hello, and reveals nothing about the cluster.
    pub fn refuse_unauthenticated(&self, io: &mut impl LinkIo, id: ConnectionId, why: String) {
        refuse(io, id, &self.me.refusal_of_unauthenticated(why));
    }

    fn log_refusal_once(&mut self, remote: SocketAddr, why: &str) {
        if self.refusals.len() < REFUSALS_LOGGED_MAX && self.refusals.insert(why.to_string()) {
            log::warn!("net: a peer's handshake from {remote} is refused: {why}");
        }
    }

    /// Makes the connection the peer's inbound link. Refuses the hello instead if `arbitrate` prefers an older
    /// connection of the same peer.
    fn accept_hello(&mut self, io: &mut impl LinkIo, id: ConnectionId, hello: &Hello, process: ProcessIdentity) {
        let from = hello.from.id;
        let older = match self.arbitrate(io, hello, &process) {
            Ok(older) => older,
            Err(why) => return refuse(io, id, &self.refusal_for(from, why)),
        };
        self.note_address(io, &hello.from);
        if older.is_some() {
            self.maybe_leave_hung_process(io, &hello.from);
        }
        raftkv_base::assert_rule!(
            self.inbound_connection(from) == older.as_ref().map(|(older, _)| *older),
            "the older connection of node {from} would stay open"
        );
        io.accept(id, &hello.from, encoded(&self.me.welcome()));
        let cluster = hello.from.cluster;
        self.inbound.insert(
            from,
            InboundLink { connection: id, cluster, process, attempt: hello.attempt, arrival: Arrival::new(io.now()) },
        );
        self.note_process(io, hello);
        self.redis.change_channels(&self.shared.subscribers, |channels| channels.peers_mut().forget(from));
        io.deliver(FromNet::InboundUp { peer: from });
        // End the older connection before delivering the first message of the new connection. So no older message can
        // follow a newer message. The reason matters only if the older connection belongs to another process.
        if let Some((older, why)) = older {
            io.end_with(older, encoded(&self.refusal_for(from, why)), CloseReason::Superseded);
        }
    }

    fn refusal_for(&self, peer: NodeId, conflict: LinkConflict) -> HelloReply {
        match conflict {
            LinkConflict::Reconnected => {
                self.me.refusal(format!("another connection of node {peer} replaces this one"))
            }
            LinkConflict::DuplicateId(description) => {
                HelloReply { is_duplicate_id: Some(true), ..self.me.refusal(description) }
            }
        }
    }

    /// Records a restart of the peer if this hello and the previous hello come from different processes.
    fn note_process(&mut self, io: &impl LinkIo, hello: &Hello) {
        if let Some(attempt) = hello.attempt
            && self.links.contains_key(&hello.from.id)
            && self.processes.insert(hello.from.id, attempt.process).is_some_and(|last| last != attempt.process)
        {
            self.shared.cluster_events.add(io.clock(), hello.from.id, ClusterEventKind::Restarted);
        }
    }

    /// Notes the address that a peer names in its hello. The peer may be a member that this node's log does not list
    /// yet. This node then opens a link to that address, so that it can answer the peer.
    fn note_address(&mut self, io: &mut impl LinkIo, from: &Identity) {
        let now = io.now();
        self.duplicates.retain(|_, detector| !detector.is_outdated(now));
        if let Some(link) = self.links.get_mut(&from.id) {
            if self.shared.foreign_addresses.on_announced(from.id, &from.address) {
                // Consensus has known the peer by a stand-in.
                link.reported = Arc::default();
            }
            let known = self.me.known_directory(from);
            if self.duplicates.get(&from.id).is_none_or(|detector| may_dial(detector, from.instance, known)) {
                link.on_announced_address(&from.address);
                link.on_inbound_hello(now);
            }
            return;
        }
        if is_dialable(&from.address) {
            self.set_link(io, Member { id: from.id, instance: Some(from.instance), address: from.address.clone() });
        }
    }

    /// `from` has taken the inbound link from another process. If that was the directory that the cluster knows, its process
    /// has been silent. The kernel of a hung process keeps accepting messages, so only a new handshake can lead to the successor.
    fn maybe_leave_hung_process(&mut self, io: &mut impl LinkIo, from: &Identity) {
        let Some(known) = self.me.known_directory(from).filter(|known| *known != from.instance) else { return };
        if self.links.get(&from.id).and_then(Link::reached).is_some_and(|reached| reached.instance == known)
            && !mutant(Guard::SuccessorDialed)
        {
            let why = "it is silent, and a process with another data directory has connected under its id";
            self.lose_link(io, from.id, CloseReason::Superseded, why);
        }
    }

    /// Decides between a new `hello` and an older, still open connection of the same peer. If the hello wins, returns
    /// the older connection and the reason for ending it. Returns `Ok(None)` if the peer has no older connection. If
    /// the older connection wins, the error is the reason for refusing the hello.
    fn arbitrate(
        &mut self,
        io: &mut impl LinkIo,
        hello: &Hello,
        process: &ProcessIdentity,
    ) -> Result<Option<(ConnectionId, LinkConflict)>, LinkConflict> {
        let now = io.now();
        let from = hello.from.id;
        let Some(inbound) = self.inbound.get(&from) else { return Ok(None) };
        let older = inbound.connection;
        // Both connections come from one process, so the later attempt wins.
        if let Some((held, new)) = inbound.attempt.zip(hello.attempt).filter(|(held, new)| held.process == new.process)
        {
            let why = LinkConflict::Reconnected;
            return if new.number > held.number { Ok(Some((older, why))) } else { Err(why) };
        }
        let holder = Holder { process: inbound.process.clone(), silence: now.since(inbound.arrival.read_at()) };
        let owner = self.choose_owner(io, &hello.from, &holder, process);
        // After a peer restarts, a hello of its old process may still arrive. That hello can have the same identity as
        // the new process. So two hellos with equal identities prove two live processes only if the conflict repeats.
        let has_duplicate =
            holder.process != *process || self.duplicates.get(&from).is_some_and(DuplicateDetector::has_duplicate);
        let why = if has_duplicate {
            LinkConflict::DuplicateId(duplicates::describe(from, &holder.process, process))
        } else {
            LinkConflict::Reconnected
        };
        match owner {
            LinkOwner::Newcomer => Ok(Some((older, why))),
            LinkOwner::Holder => Err(why),
        }
    }

    /// Decides which of two processes gets the link of a peer. `holder` has the link now, and `newcomer` asks for it with
    /// `identity`.
    fn choose_owner(
        &mut self,
        io: &mut impl LinkIo,
        identity: &Identity,
        holder: &Holder,
        newcomer: &ProcessIdentity,
    ) -> LinkOwner {
        let now = io.now();
        let peer = identity.id;
        let known = self.me.known_directory(identity);
        let reached = self.links.get(&peer).and_then(Link::reached);
        let detector = self.duplicates.entry(peer).or_default();
        let detected_before = (detector.has_duplicate(), detector.has_copy());
        let owner = detector.choose_owner(now, holder, newcomer, reached, known);
        if !detector.has_duplicate() {
            return owner;
        }
        let text = duplicates::describe(peer, &holder.process, newcomer);
        let kept = if owner == LinkOwner::Newcomer { newcomer } else { &holder.process };
        if self.duplicate_warnings.allows(now) {
            log::warn!("net: {text}. This node listens to the process at {:?} (host {})", kept.address, kept.host);
        }
        let text = match known.filter(|known| kept.instance == *known && holder.process.instance != newcomer.instance) {
            Some(known) => format!("{text}. The cluster keeps directory {known}, by which it knows the node"),
            None => text,
        };
        io.deliver(FromNet::DuplicateId { node: peer, text });
        let may_dial_kept = may_dial(detector, kept.instance, known);
        if detected_before != (true, detector.has_copy()) {
            self.on_duplicate(io, peer);
        }
        if known == Some(kept.instance) {
            self.dial_known_process(io, peer, kept, may_dial_kept);
        }
        if may_dial_kept && let Some(link) = self.links.get_mut(&peer) {
            // `on_duplicate` has dropped this address, and the holder of the link would never announce it again.
            link.on_announced_address(&kept.address);
        }
        owner
    }
}

/// Whether this node may dial the address that a process with the directory `instance` has announced. `known` is the member's
/// directory according to the log.
fn may_dial(detector: &DuplicateDetector, instance: InstanceId, known: Option<InstanceId>) -> bool {
    match known {
        _ if !detector.has_duplicate() => true,
        // The address may lead to an old copy of the member's directory, whose votes would count.
        None => false,
        Some(known) if known == instance => !detector.has_copy(),
        // Another directory counts for nothing. It may be the member's successor, and sends no further hello once it has the link.
        Some(_) => !mutant(Guard::SuccessorDialed),
    }
}

fn refuse(io: &mut impl LinkIo, id: ConnectionId, reply: &HelloReply) {
    io.end_with(id, encoded(reply), CloseReason::HelloRefused);
}

fn encoded(reply: &HelloReply) -> BytesMut {
    let mut output = BytesMut::new();
    raftkv_wire::encode_hello_reply(reply, &mut output);
    output
}
