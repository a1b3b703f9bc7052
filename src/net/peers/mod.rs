//! Receives messages from peers, and decides which connections belong to peers. Net thread.
//!
//! A peer sends on a connection that it has opened to this node. The loop treats each accepted connection as a client's
//! until its first frame is a peer's hello. This node sends on connections of its own: see
//! [`crate::peers::links`].

pub(crate) mod addresses;
pub(crate) mod dial;
pub(crate) mod handshake;
pub(crate) mod link_queue;
pub(crate) mod links;
pub(crate) mod rivals;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_base::{ClusterId, Member, NodeId, is_dialable};
use raftkv_shared::events::{ConnectionId, FromNet, KnownMembers};
use raftkv_wire::{Hello, HelloReply, Identity, PeerFrame};

use crate::event_loop::Net;
use crate::event_loop::connection::{ConnectionRole, PeerInput};
use crate::peers::links::Link;
use crate::peers::rivals::{Holder, LinkOwner, ProcessIdentity, Rivalry};

/// Most different refusals that the log reports. Without this limit, a stranger could fill the log.
const REFUSALS_LOGGED_MAX: usize = 64;

impl Net {
    // ---- messages from peers -------------------------------------------------------------------------------

    /// Handles the hello of a process that claims to be a peer.
    pub(crate) fn on_hello(&mut self, id: ConnectionId, hello: &Hello) {
        let peers: Vec<NodeId> = self.links.keys().copied().collect();
        let unproved = self.connections.get(id).and_then(|connection| self.why_unproved(connection));
        let Some(connection) = self.connections.get_mut(id) else { return };
        let (remote, certified) =
            (connection.remote, unproved.map_or(Ok(()), Err).and(connection.transport.certify(hello.from.id)));
        let is_encrypted = connection.transport.is_encrypted();
        if let Err(why) = certified {
            self.gate.report(remote, &std::io::Error::other(why.clone()));
            return self.refuse_hello(id, &self.me.refusal_of_stranger(why));
        }
        if let Err(mut why) = self.me.check_hello(hello, &peers) {
            // While TLS is optional, anybody can send a plain hello.
            let is_credible = is_encrypted || self.gate.tls.is_none() || !holds(Guard::ClusterSignCertified);
            if let Some(other) = self.me.other_cluster(hello).filter(|_| is_credible) {
                self.to_consensus.deliver(FromNet::OtherCluster(Box::new(other)));
                why = format!(
                    "node {} is a cluster of its own: it was restored, or has started without its data; {why}",
                    self.me.id
                );
            }
            if self.refusals.len() < REFUSALS_LOGGED_MAX && self.refusals.insert(why.clone()) {
                log::warn!("net: a peer's handshake from {remote} is refused: {why}");
            }
            let reply = self.me.refusal_of(hello, why);
            return self.refuse_hello(id, &reply);
        }
        let from = hello.from.id;
        let (instance, address) = (hello.from.instance, hello.from.address.clone());
        let process = ProcessIdentity { instance, address, host: remote.ip().to_canonical() };
        let older = match self.contest(hello, &process) {
            Ok(older) => older,
            Err(why) => return self.refuse_hello(id, &self.me.refusal(why)),
        };
        self.note_address(&hello.from);
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        let (input, mut output) = (conversation.take_rest(), BytesMut::new());
        raftkv_wire::encode_hello_reply(&self.me.welcome(), &mut output);
        let (cluster, attempt, heard_at) = (hello.from.cluster, hello.attempt, self.now);
        connection.role = ConnectionRole::Peer(PeerInput { from, cluster, process, attempt, heard_at, input, output });
        connection.must_be_peer_by = None;
        self.count_one_client_less();
        self.inbound.insert(from, id);
        self.served.redis.change_channels(|channels| channels.peers_mut().forget(from));
        self.to_consensus.deliver(FromNet::InboundUp { peer: from });
        // The older connection ends before the first message of the new one is delivered. So no older message can
        // follow a newer one.
        if let Some((older, why)) = older {
            self.supersede(older, why);
        }
        self.touch(id);
        self.take_peer_frames(id);
    }

    /// A node that knows later members than this one gets a link, too, so that this node can answer it.
    fn note_address(&mut self, from: &Identity) {
        if let Some(link) = self.links.get_mut(&from.id) {
            if !self.rivalries.get(&from.id).is_some_and(Rivalry::are_two) {
                link.is_announced_at(&from.address);
                link.on_greeted(self.now);
            }
            return;
        }
        if is_dialable(&from.address) {
            self.set_link(Member { id: from.id, instance: Some(from.instance), address: from.address.clone() });
        }
    }

    fn refuse_hello(&mut self, id: ConnectionId, reply: &HelloReply) {
        let mut output = BytesMut::new();
        raftkv_wire::encode_hello_reply(reply, &mut output);
        self.linger(id, output, CloseReason::HelloRefused);
    }

    /// Decides between `hello` and a connection of the same peer that is still open. Returns that connection, with the reason
    /// for its end. The error is the reason for which `hello` is refused.
    fn contest(&mut self, hello: &Hello, process: &ProcessIdentity) -> Result<Option<(ConnectionId, String)>, String> {
        let from = hello.from.id;
        let Some(&older) = self.inbound.get(&from) else { return Ok(None) };
        let Some(ConnectionRole::Peer(input)) = self.connections.get(older).map(|connection| &connection.role) else {
            return Ok(None);
        };
        let replaced = format!("another connection of node {from} replaces this one");
        if let Some((held, new)) = input.attempt.zip(hello.attempt).filter(|(held, new)| held.process == new.process) {
            return if new.number > held.number { Ok(Some((older, replaced))) } else { Err(replaced) };
        }
        let holder =
            Holder { process: input.process.clone(), silence: self.now.saturating_duration_since(input.heard_at) };
        let owner = self.judge(from, &holder, process);
        // The delayed hello of a process that has ended looks like a second process, but only once.
        let are_two = holder.process != *process || self.rivalries.get(&from).is_some_and(Rivalry::are_two);
        let why = if are_two { rivals::describe(from, &holder.process, process) } else { replaced };
        match owner {
            LinkOwner::Newcomer => Ok(Some((older, why))),
            LinkOwner::Holder => Err(why),
        }
    }

    /// Decides whether `newcomer` gets the link of `peer` that `holder` has.
    fn judge(&mut self, peer: NodeId, holder: &Holder, newcomer: &ProcessIdentity) -> LinkOwner {
        let reached = self.links.get(&peer).and_then(Link::reached);
        let rivalry = self.rivalries.entry(peer).or_default();
        let was_known = rivalry.are_two();
        let owner = rivalry.judge(self.now, holder, newcomer, reached);
        let is_discovered = rivalry.are_two() && !was_known;
        if rivalry.are_two() {
            let text = rivals::describe(peer, &holder.process, newcomer);
            if self.rival_warnings.allows(self.now) {
                let kept = if owner == LinkOwner::Newcomer { newcomer } else { &holder.process };
                log::warn!("net: {text}. This node listens to the process at {:?} (host {})", kept.address, kept.host);
            }
            self.to_consensus.deliver(FromNet::Rivals { node: peer, text });
        }
        if is_discovered {
            self.on_contest(peer);
        }
        owner
    }

    /// Ends the older link of a peer that has a newer one, and sends `why` as the reason. The reason matters only if
    /// the older link belongs to another process.
    fn supersede(&mut self, older: ConnectionId, why: String) {
        let Some(connection) = self.connections.get_mut(older) else { return };
        let ConnectionRole::Peer(peer) = &mut connection.role else { return };
        let mut output = std::mem::take(&mut peer.output);
        raftkv_wire::encode_hello_reply(&self.me.refusal(why), &mut output);
        self.counts.clients.fetch_add(1, Ordering::Relaxed); // every lingering connection counts as a client's
        self.linger(older, output, CloseReason::Superseded);
    }

    pub(crate) fn serve_peer(&mut self, id: ConnectionId) {
        let mut read_bytes = 0;
        while read_bytes < self.limits.turn_peer_bytes_max {
            let Some(connection) = self.connections.get_mut(id) else { return };
            if !connection.readable {
                return;
            }
            if self.memory.must_peer_wait(id, connection, &self.limits) {
                return;
            }
            match connection.read(&mut self.chunk) {
                Ok(None) => return,
                Ok(Some(0)) => return self.close(id, CloseReason::Finished),
                Ok(Some(length)) => {
                    read_bytes += length;
                    let ConnectionRole::Peer(peer) = &mut connection.role else { return };
                    peer.heard_at = self.now;
                    let announced = raftkv_wire::input::announced_bytes(&peer.input, FRAME_BYTES_MAX);
                    raftkv_wire::input::append(&mut peer.input, &self.chunk[..length], announced);
                    self.take_peer_frames(id);
                }
                Err(error) => {
                    log::debug!("net: a peer at {} can't be read: {error}", connection.remote);
                    return self.close(id, CloseReason::Broken);
                }
            }
        }
    }

    /// Delivers all complete frames in the input of this connection.
    fn take_peer_frames(&mut self, id: ConnectionId) {
        while let Some(connection) = self.connections.get_mut(id) {
            let ConnectionRole::Peer(peer) = &mut connection.role else { return };
            let frame = match raftkv_wire::input::take_frame(&mut peer.input, FRAME_BYTES_MAX) {
                Ok(None) => break,
                Ok(Some(frame)) => raftkv_wire::decode_peer(frame, peer.from, self.me.id, peer.process.instance),
                Err(error) => Err(error),
            };
            let from = peer.from;
            match frame {
                Ok(frame) => self.on_peer_frame(from, frame),
                Err(why) => {
                    log::warn!("net: the link from node {from} at {} is closed: {why}", connection.remote);
                    return self.close(id, CloseReason::BadFrame);
                }
            }
        }
        self.account(id);
    }

    fn on_peer_frame(&mut self, from: NodeId, frame: PeerFrame) {
        let event = match frame {
            PeerFrame::Raft(message) => FromNet::Raft { message },
            PeerFrame::Forward { id, term, caller, request } => FromNet::Forwarded { from, id, term, caller, request },
            PeerFrame::ForwardReply { id, reply } => FromNet::ForwardReply { from, id, reply },
            PeerFrame::Note(note) => FromNet::Told { from, note },
            PeerFrame::Reached(peers) => return self.on_reached(peers),
            PeerFrame::Subscribers(report) => {
                return self.served.redis.change_channels(|channels| channels.peers_mut().on_report(from, report));
            }
        };
        let bytes = event.credit_bytes();
        self.from_peers_bytes += bytes;
        self.memory.take_credit(bytes);
        self.to_consensus.deliver(event);
    }

    /// Another node says where it reaches its peers.
    fn on_reached(&mut self, peers: Vec<(NodeId, Arc<str>)>) {
        for (peer, address) in peers {
            if let Some(link) = self.links.get_mut(&peer)
                && !self.rivalries.get(&peer).is_some_and(Rivalry::are_two)
            {
                link.is_reached_at(address);
            }
        }
    }

    pub(crate) fn finish_peer(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        if let Err(error) = connection.flush(self.limits.turn_peer_bytes_max) {
            log::debug!("net: a peer at {} can't be written: {error}", connection.remote);
            return self.close(id, CloseReason::Broken);
        }
        if (connection.readable && !connection.waits_for_credit) || connection.may_write_more() {
            self.make_ready(id);
        }
    }

    // ---- changes of the peers and of the cluster id --------------------------------------------------------

    pub(crate) fn on_set_members(&mut self, known: KnownMembers) {
        self.roster.change(|roster| roster.known = known.clone());
        let before = std::mem::replace(&mut self.me.known, known);
        if (before.index, &before.members) == (self.me.known.index, &self.me.known.members) {
            return; // the links of guests stay, too
        }
        let peers: Vec<Member> = self.me.peers().cloned().collect();
        let strangers = self.links.keys().filter(|id| peers.iter().all(|peer| peer.id != **id));
        for id in strangers.copied().collect::<Vec<_>>() {
            self.lose_link(id, CloseReason::NotAPeer, "it is no longer a peer");
            self.links.remove(&id);
            self.roster.change(|roster| {
                roster.http_urls.remove(&id);
                roster.plain_links.remove(&id);
            });
            if let Some(&inbound) = self.inbound.get(&id)
                && holds(Guard::FormerPeerIgnored)
            {
                self.close(inbound, CloseReason::NotAPeer);
            }
        }
        // While the voters change, some nodes are listed twice, always with the same address.
        for peer in peers {
            self.set_link(peer);
        }
    }

    /// Ends the links to nodes that have named another cluster id. Links to nodes that named none stay, because these
    /// nodes will learn their id from the log.
    pub(crate) fn on_set_cluster_id(&mut self, cluster: ClusterId) {
        self.me.cluster = Some(cluster);
        for id in self.connections.ids() {
            if let Some(ConnectionRole::Peer(peer)) = self.connections.get(id).map(|connection| &connection.role)
                && let Some(why) = self.me.another_cluster(peer.from, peer.cluster)
            {
                log::warn!("net: {why}");
                self.close(id, CloseReason::NotAPeer);
            }
        }
        let other = |(id, link): (&NodeId, &Link)| Some((*id, self.me.another_cluster(*id, link.cluster())?));
        let others: Vec<(NodeId, String)> = self.links.iter().filter_map(other).collect();
        for (id, why) in others {
            self.lose_link(id, CloseReason::NotAPeer, &why);
        }
    }
}
