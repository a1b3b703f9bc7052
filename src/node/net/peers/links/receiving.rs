//! Takes the input of the inbound links, on which the peers send.

use std::sync::Arc;

use raftkv_api::CloseReason;
use raftkv_api::incident::PeerNote;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::is_same_address;
use raftkv_base::{InstanceId, Moment, NodeId};
use raftkv_interthread::events::{ConnectionId, FromNet, RedisMark};
use raftkv_raft::Body;
use raftkv_wire::PeerFrame;

use super::arrival::{InputEnd, REPORT_INTERVAL};
use super::{Link, LinkIo, Links};
use crate::peers::duplicates::DuplicateDetector;

impl Links {
    /// The socket of the inbound link of `from` has brought so many bytes. With TLS, they count before their decryption, because
    /// one record can take longer than an election timeout.
    #[inline]
    pub fn on_read(&mut self, now: Moment, from: NodeId, socket_bytes: usize, end: InputEnd) {
        let Some(inbound) = self.inbound.get_mut(&from) else { return };
        inbound.arrival.on_read(now, socket_bytes, end);
        if inbound.arrival.is_progressing(now) && !mutant(Guard::ArrivingFrameCounts) {
            self.arrivals_due.get_or_insert(now + REPORT_INTERVAL);
        }
    }

    pub(super) fn report_arrivals(&mut self, io: &mut impl LinkIo) {
        let now = io.now();
        self.arrivals_due = None;
        for (&peer, _) in self.inbound.iter().filter(|(_, inbound)| inbound.arrival.is_progressing(now)) {
            io.deliver(FromNet::Arriving { peer });
            self.arrivals_due = Some(now + REPORT_INTERVAL);
        }
    }

    /// Counts the bytes of frames from `from`, for the metrics.
    #[inline]
    pub fn count_input(&self, from: NodeId, bytes: usize) {
        if let Some(link) = self.links.get(&from) {
            link.counters.count_received(bytes);
        }
    }

    /// Returns the event for consensus, if the frame is meant for it. The caller must take credit for that event.
    #[inline]
    pub fn on_frame(
        &mut self,
        io: &impl LinkIo,
        (from, instance): (NodeId, InstanceId),
        frame: PeerFrame,
    ) -> Option<FromNet> {
        match frame {
            PeerFrame::Raft(message) => {
                if matches!(message.body, Body::HeartbeatReply { round: 0, .. }) {
                    self.on_output_arriving(io, from);
                }
                Some(FromNet::Raft { message })
            }
            PeerFrame::Forward { id, term, caller, request, is_interleaved, redis_mark } => {
                let redis_mark = RedisMark(redis_mark);
                Some(FromNet::Forwarded { from, instance, id, term, caller, request, is_interleaved, redis_mark })
            }
            PeerFrame::ForwardReply { id, reply } => Some(FromNet::ForwardReply { from, id, reply }),
            PeerFrame::Note(note) => {
                self.measure_round_trip(io, from, &note);
                Some(FromNet::Told { from, note })
            }
            PeerFrame::Reached { peers, inherited } => {
                self.on_inherited(inherited);
                self.on_reached(peers);
                None
            }
            PeerFrame::Subscribers(report) => {
                self.redis
                    .change_channels(&self.shared.subscribers, |channels| channels.peers_mut().on_report(from, report));
                None
            }
        }
    }

    /// The follower `from` still receives this node's output. A full socket becomes writable only after half of its bytes have left,
    /// which can take longer than the link's deadline.
    fn on_output_arriving(&mut self, io: &impl LinkIo, from: NodeId) {
        if let Some(since) = self.links.get_mut(&from).and_then(|link| link.stalled_since.as_mut()) {
            *since = io.now();
        }
    }

    /// Measures the round-trip time to a peer. The peer's *fitness report*, which carries measurements for leader
    /// placement, echoes a timestamp of this node. A peer sends only a few reports a second, so reading the clock here
    /// slows down no request.
    fn measure_round_trip(&self, io: &impl LinkIo, from: NodeId, note: &PeerNote) {
        if let PeerNote::FitnessReport(report) = note
            && let Some(echo) = report.echo
            && let Some(link) = self.links.get(&from)
        {
            link.counters.round_trips.record(io.clock().since(echo));
        }
    }

    /// Takes over the addresses that a peer has inherited. They arrive before the peer's first entries, which may list them. An address at
    /// which this node already has a link belongs to its cluster.
    fn on_inherited(&self, inherited: Vec<(NodeId, Arc<str>)>) {
        let is_linked = |member: &NodeId, address: &str| {
            let sender = self.inbound.get(member).map(|inbound| &inbound.process);
            let reached = self.links.get(member).and_then(Link::reached);
            sender.into_iter().chain(reached).any(|process| is_same_address(&process.address, address))
        };
        let unlinked = inherited.into_iter().filter(|(member, address)| !is_linked(member, address));
        self.shared.foreign_addresses.inherit(unlinked);
    }

    /// Notes the addresses at which another node reaches its peers.
    fn on_reached(&mut self, peers: Vec<(NodeId, Arc<str>)>) {
        for (peer, address) in peers {
            if let Some(link) = self.links.get_mut(&peer)
                && !self.duplicates.get(&peer).is_some_and(DuplicateDetector::has_duplicate)
            {
                link.on_relayed_address(address);
            }
        }
    }

    /// Closes a connection that a peer has opened. If it is the peer's inbound link, consensus learns of the loss.
    pub fn close_inbound(&mut self, io: &mut impl LinkIo, id: ConnectionId, reason: CloseReason) {
        if let Some((&peer, _)) = self.inbound.iter().find(|(_, inbound)| inbound.connection == id) {
            self.inbound.remove(&peer);
            io.deliver(FromNet::InboundDown { peer });
        }
        io.close(id, reason);
    }
}
