//! Opens the links on which this node sends to its peers.
//!
//! The node looks up the peer's name, connects, and sends a *hello*, which identifies this node. The link is up when
//! the peer accepts the hello. After a failure, the node pauses and opens the link again.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use raftkv_api::{CloseReason, sentences};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Member, NodeId, NodeOption, is_dialable, is_same_address};
use raftkv_interthread::events::FromNet;
use raftkv_wire::{BadFrame, Hello, HelloReply, Identity};

use super::link::{Link, LinkState, Up};
use super::{LinkIo, Links};
use crate::peers::duplicates::ProcessIdentity;
use crate::peers::handshake;
use crate::{LinkQueue, Urgency};

pub const UNEXPECTED: &str = "it sent unexpected data";

impl Links {
    /// Sets the address of `member`. Adds a link if the member has no link yet.
    pub(super) fn set_link(&mut self, io: &mut impl LinkIo, member: Member) {
        let now = io.now();
        let peer = member.id;
        let mut new = Link::new(member.clone(), &self.limits, now);
        if let Some(link) = self.links.get_mut(&peer) {
            if is_same_address(link.addresses.listed(), &member.address) {
                // Only the spelling of the address has changed. The connection stays, and the next connection uses the
                // new spelling.
                link.addresses.rewrite(member.address);
                return;
            }
            new.addresses = link.addresses.relisted(member.address.clone(), &link.dialed_address);
            if link.is_up()
                && is_same_address(&link.dialed_address, &member.address)
                && !mutant(Guard::FollowedMoveKeepsLink)
            {
                // The log notes a move that this link has followed already. A new connection would only lose the
                // messages in flight.
                link.addresses = new.addresses;
                return;
            }
            let old = self.shared.foreign_addresses.address_of(peer, link.addresses.listed());
            let why = format!("its address has changed; until now it was {old}");
            self.lose_link(io, peer, CloseReason::NotAPeer, &why);
        }
        self.links.insert(peer, new);
    }

    /// Handles the discovery that two processes use the id `peer`. The link returns to the address that the operator
    /// has named, in the options or in the member list. Every node does so, and thus all nodes choose the same process.
    pub(super) fn on_duplicate(&mut self, io: &mut impl LinkIo, peer: NodeId) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        link.addresses.reset();
        self.dial_first_address(io, peer);
    }

    fn dial_first_address(&mut self, io: &mut impl LinkIo, peer: NodeId) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        if !is_same_address(&link.dialed_address, link.addresses.next()) {
            let why = format!("two processes run as this node; this address counts: {}", link.addresses.next());
            self.lose_link(io, peer, CloseReason::NotAPeer, &why);
        }
    }

    /// Two processes use the id `peer`, and `known` has the data directory that the cluster knows. Makes the link lead to that
    /// process, because the replies of the other process count for nothing. Unless `is_only_one`, that process may run on a copy, and the
    /// operator's address decides.
    pub(super) fn dial_known_process(
        &mut self,
        io: &mut impl LinkIo,
        peer: NodeId,
        known: &ProcessIdentity,
        is_only_one: bool,
    ) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        if link.reached().is_some_and(|reached| reached.instance != known.instance) && is_dialable(&known.address) {
            link.addresses.reset();
            if is_only_one {
                link.addresses.prefer(known.address.clone());
            }
            self.dial_first_address(io, peer);
        }
    }

    /// Handles all links whose deadline has passed.
    #[inline]
    pub fn handle_due(&mut self, io: &mut impl LinkIo) {
        if self.deadline().is_some() {
            self.handle_links_with_deadlines(io);
        }
    }

    #[inline(never)]
    fn handle_links_with_deadlines(&mut self, io: &mut impl LinkIo) {
        let now = io.now();
        if self.arrivals_due.is_some_and(|due| due <= now) {
            self.report_arrivals(io);
        }
        if self.backlog_deadline().is_some_and(|due| due <= now) {
            self.close_backlogs_without_heartbeats(io);
        }
        let due = |(id, link): (&NodeId, &Link)| (link.deadline(&self.limits)? <= now).then_some(*id);
        let due: Vec<NodeId> = self.links.iter().filter_map(due).collect();
        for peer in due {
            let Some(link) = self.links.get_mut(&peer) else { continue };
            match link.state {
                LinkState::Waiting { .. } => self.dial(io, peer),
                LinkState::Resolving => {}
                LinkState::Connecting { .. } => self.on_connect_failed(io, peer, "no answer to the connection request"),
                LinkState::Handshaking { .. } => {
                    self.lose_link(io, peer, CloseReason::TooSlow, "no answer to the handshake")
                }
                LinkState::Up(_) => {
                    self.lose_link(io, peer, CloseReason::Unread, "it has accepted no data for too long");
                }
            }
        }
    }

    fn dial(&mut self, io: &mut impl LinkIo, peer: NodeId) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        let foreign = &self.shared.foreign_addresses;
        link.addresses.confine(peer, foreign);
        if foreign.contains(peer, link.addresses.next()) {
            let why = match foreign.missing_suffix(link.addresses.next()) {
                Some(suffix) => format!(
                    "its address in the log does not end with {suffix} (--peer-suffix); start it at such an address, or name \
                     that address with --peer"
                ),
                None => format!(
                    "this node may run on a copy of another cluster's data, so it does not dial the address in its log; name the \
                     member's address with {}",
                    self.shared.option_names.name(NodeOption::Peer)
                ),
            };
            return self.lose_link(io, peer, CloseReason::NotAPeer, &why);
        }
        raftkv_base::assert_rule!(link.connection().is_none(), "node {peer} is dialed while its link is open");
        link.dial += 1;
        link.state = LinkState::Resolving;
        link.dialed_address = link.addresses.next().clone();
        io.look_up(peer, link.dial, &link.dialed_address);
    }

    /// Takes the result of [`LinkIo::look_up`].
    pub fn on_resolved(
        &mut self,
        io: &mut impl LinkIo,
        peer: NodeId,
        dial: u64,
        addresses: Result<Vec<SocketAddr>, String>,
    ) {
        let Some(link) = self.links.get(&peer) else { return };
        if link.dial != dial || !matches!(link.state, LinkState::Resolving) {
            return;
        }
        match addresses {
            Ok(addresses) => self.connect_next(io, peer, addresses.into(), "its name has no address"),
            Err(why) => self.lose_link(io, peer, CloseReason::Broken, &why),
        }
    }

    /// Starts connecting to the next of `addresses`, and skips addresses that fail at once. If no address is left, the
    /// link fails with the last error. `why` is the error of the previous address.
    fn connect_next(&mut self, io: &mut impl LinkIo, peer: NodeId, mut addresses: VecDeque<SocketAddr>, why: &str) {
        let now = io.now();
        let mut why = why.to_string();
        while let Some(address) = addresses.pop_front() {
            match io.connect(peer, address) {
                Ok(connection) => {
                    let until = now + self.limits.dial_deadline;
                    if let Some(link) = self.links.get_mut(&peer) {
                        link.state = LinkState::Connecting { connection, rest: addresses, until };
                    }
                    return;
                }
                Err(error) => why = error.to_string(),
            }
        }
        self.lose_link(io, peer, CloseReason::Broken, &why);
    }

    /// Handles a failed attempt to connect, and tries the peer's next address.
    pub fn on_connect_failed(&mut self, io: &mut impl LinkIo, peer: NodeId, why: &str) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        if let LinkState::Connecting { connection, rest, .. } = &mut link.state {
            let (connection, rest) = (*connection, std::mem::take(rest));
            io.close(connection, CloseReason::Broken);
            self.connect_next(io, peer, rest, why);
        }
    }

    /// Closes a link that has failed or never came up, and tells consensus. After a pause, the node connects again.
    pub fn lose_link(&mut self, io: &mut impl LinkIo, peer: NodeId, reason: CloseReason, why: &str) {
        let now = io.now();
        let Some(link) = self.links.get_mut(&peer) else { return };
        #[cfg(feature = "mutants")]
        if link.is_up() && reason == CloseReason::NotAPeer {
            crate::inspection::report(crate::inspection::LoopStep::LinkDropped(peer, &link.dialed_address));
        }
        let connection = link.connection();
        if !link.is_up() && link.dialed_address == *link.addresses.next() {
            link.addresses.on_failure();
        }
        let is_flapping = link.note_loss(now);
        // The peer may be down, or may have formed a cluster of its own. In both cases, the peer may next start without
        // its data. A short pause lets this node reach the peer before the peer serves clients as a separate cluster.
        let pause = if link.has_own_cluster || matches!(link.state, LinkState::Connecting { .. }) {
            link.backoff.short_pause(&mut self.random)
        } else {
            link.backoff.pause(&mut self.random)
        };
        link.state = LinkState::Waiting { until: now + pause };
        link.queue = LinkQueue::new(self.limits.link_queue_bytes_max);
        link.stalled_since = None;
        log::debug!("net: no link to node {peer} at {}: {why}", link.dialed_address);
        if is_flapping && reason == CloseReason::Broken && self.flap_warnings.allows(now) {
            let (flaps, id) = (link.flaps, self.me.id);
            log::warn!(
                "net: node {peer} at {} accepts this node's link and ends it again, {flaps} times in a row: {why}. \
                 Either node {peer} restarts again and again, or another process runs as node {id}, and each of the \
                 two takes the link from the other",
                link.dialed_address
            );
        }
        if let Some(connection) = connection {
            io.close(connection, reason);
        }
        io.deliver(FromNet::LinkDown { peer, why: why.to_string() });
    }

    // ---- the handshake, and other input --------------------------------------------------------------------

    /// The socket of the link to `peer` has connected. Queues the hello.
    pub fn on_connected(&mut self, io: &mut impl LinkIo, peer: NodeId, is_encrypted: bool) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        let LinkState::Connecting { connection, .. } = link.state else { return };
        raftkv_base::assert_rule!(link.queue.is_empty(), "a frame for node {peer} would precede the hello");
        self.attempt.number += 1;
        let expects_directory = self.me.expects_directory(peer, &link.dialed_address);
        let hello = Hello { expects_directory, attempt: Some(self.attempt), ..self.me.hello(peer) };
        let until = io.now() + self.limits.hello_deadline;
        link.state = LinkState::Handshaking { connection, until, is_encrypted };
        let queued = link.queue.push(Urgency::Control, |out| raftkv_wire::encode_hello(&hello, out));
        queued.expect("a hello fits an empty queue");
    }

    /// Handles a frame that `peer` has sent back from `host`. The first frame is the peer's reply to the hello. Later, the peer may
    /// send its reason for ending the link. All other input breaks the link.
    pub fn on_reply_frame(&mut self, io: &mut impl LinkIo, peer: NodeId, host: IpAddr, frame: Result<Bytes, BadFrame>) {
        let is_up = self.links.get(&peer).is_some_and(Link::is_up);
        let reply = frame.and_then(raftkv_wire::decode_hello_reply);
        #[cfg(feature = "mutants")]
        let reply = reply.map(|mut reply| {
            crate::inspection::report(crate::inspection::LoopStep::HelloReplied(&mut reply));
            reply
        });
        match reply {
            Ok(reply) if is_up => self.on_link_ended(io, peer, &reply),
            Ok(reply) => self.on_hello_reply(io, peer, host, &reply),
            Err(_) if is_up => self.lose_link(io, peer, CloseReason::BadFrame, UNEXPECTED),
            Err(why) => {
                let why = format!("its answer to the handshake is not valid ({why}): is it a raftkv node?");
                self.lose_link(io, peer, CloseReason::BadFrame, &why);
            }
        }
    }

    fn on_hello_reply(&mut self, io: &mut impl LinkIo, peer: NodeId, host: IpAddr, reply: &HelloReply) {
        // A stale name can lead to the other copy of this cluster. Nothing in its reply counts, above all no removal. The refusal
        // of a certificate has no address, and no facts either.
        let is_anonymous_refusal = reply.refusal.is_some() && reply.from.address.is_empty();
        if let Some(suffix) = self.shared.foreign_addresses.missing_suffix(&reply.from.address)
            && !is_anonymous_refusal
        {
            let why =
                format!("the node that answers there has an address that does not end with {suffix} (--peer-suffix)");
            return self.lose_link(io, peer, CloseReason::HelloRefused, &why);
        }
        if let Some(link) = self.links.get_mut(&peer) {
            // The peer may have formed a cluster alone. Its member list then comes from log entry 1, and its cluster id
            // differs from this node's cluster id.
            let is_alone = reply.from.members_index == LogIndex(1);
            link.has_own_cluster = is_alone && self.me.another_cluster(peer, reply.from.cluster).is_some();
        }
        let Err(why) = self.me.check_reply(reply, peer) else {
            return self.on_hello_accepted(io, peer, host, &reply.from);
        };
        if reply.removed_at > LogIndex::ZERO && reply.from.cluster == self.me.cluster {
            io.deliver(FromNet::Removed { at: reply.removed_at, replaced_by: reply.replaced_by });
        }
        let reason = handshake::reason(reply).unwrap_or_default();
        match duplicate_fact(reply, &reason) {
            None => self.lose_link(io, peer, CloseReason::HelloRefused, &why),
            Some(fact) => {
                self.warn_of_duplicate(io, peer, &reason);
                self.lose_link(io, peer, CloseReason::HelloRefused, &format!("{}: {fact}", sentences::PEER_REFUSES));
            }
        }
    }

    /// Handles the peer's notice that it closes this link. The peer sends this notice after it has accepted a second
    /// link with this node's id. This process has opened only one link, so another process uses the same id.
    fn on_link_ended(&mut self, io: &mut impl LinkIo, peer: NodeId, reply: &HelloReply) {
        let now = io.now();
        let Some(reason) = handshake::reason(reply) else {
            return self.lose_link(io, peer, CloseReason::BadFrame, UNEXPECTED);
        };
        let fact = duplicate_fact(reply, &reason);
        // If the link was up for long, the operator may be moving the node. The new process has then started, and this
        // process is about to end. Such a move needs no warning.
        let was_steady = self.links.get(&peer).and_then(Link::up).is_some_and(|up| up.is_steady(now));
        if fact.is_some() && !was_steady {
            self.warn_of_duplicate(io, peer, &reason);
        }
        let why = format!("it has ended the link: {}", fact.unwrap_or(&reason));
        self.lose_link(io, peer, CloseReason::Superseded, &why);
    }

    /// Warns that another process runs with this node's id. Both processes warn, because an operator may read only one
    /// of the two logs.
    fn warn_of_duplicate(&mut self, io: &mut impl LinkIo, peer: NodeId, reason: &str) {
        let now = io.now();
        io.deliver(FromNet::DuplicateId { node: self.me.id, text: reason.to_string() });
        if self.duplicate_warnings.allows(now) {
            log::warn!("net: node {peer} tells this process: {reason}");
        }
    }

    /// Marks the link as up, because the peer has accepted the hello. Tells consensus, and updates the shared member
    /// list (the roster).
    fn on_hello_accepted(&mut self, io: &mut impl LinkIo, peer: NodeId, host: IpAddr, from: &Identity) {
        let now = io.now();
        let Some(link) = self.links.get_mut(&peer) else { return };
        let LinkState::Handshaking { connection, is_encrypted, .. } = link.state else { return };
        let process = ProcessIdentity { instance: from.instance, address: from.address.clone(), host };
        link.on_up(Up {
            connection,
            cluster: from.cluster,
            level: from.level,
            takes_addresses: from.takes_addresses,
            process,
            since: now,
        });
        log::debug!("net: link to node {peer} at {} is up", link.dialed_address);
        if !is_same_address(&link.reported, &link.dialed_address) {
            link.reported = link.dialed_address.clone();
            let is_announced = is_same_address(&from.address, &link.dialed_address);
            io.deliver(FromNet::Moved { peer, address: link.dialed_address.clone(), is_announced });
        }
        let (level, data_bytes_max, instance) = (from.level, from.data_bytes_max, from.instance);
        self.roster.change(|roster| {
            roster.http_urls.insert(peer, from.http_url.clone());
            roster.plain_links.remove(&peer);
            roster.plain_links.extend((!is_encrypted).then_some(peer));
        });
        if !from.http_url.is_empty() {
            io.deliver(FromNet::HttpUrl { node: peer, url: from.http_url.clone() });
        }
        let is_new = from.cluster.is_none();
        io.deliver(FromNet::LinkUp { peer, level, hold: from.hold, data_bytes_max, instance, is_new });
        if !self.inbound.contains_key(&peer) {
            io.deliver(FromNet::InboundDown { peer });
        }
        self.relay_addresses(io);
    }
}

/// The fact for the status, if the peer has refused or ended the link because two processes use this node's id.
fn duplicate_fact<'a>(reply: &HelloReply, reason: &'a str) -> Option<&'a str> {
    (reply.is_duplicate_id == Some(true)).then(|| sentences::two_processes(reason))
}
