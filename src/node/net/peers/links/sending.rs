//! Queues the messages for peers: those of consensus, forwarded requests, and the replies to them.
//!
//! Each message goes into the queue of its link, and the caller writes the queues to the sockets. If the link is down, the
//! message is dropped, because consensus tolerates lost messages.

use raftkv_api::access::Caller;
use raftkv_api::incident::PeerNote;
use raftkv_api::redis::FLUSH_ADVICE;
use raftkv_api::{CapacityLimit, CloseReason, ErrorCode, LeaseResult, Outcome, Reply, Request};
use raftkv_base::limits::{COUNTED_AT_ONCE_BYTES, REDIS_ONLY_LEVEL};
use raftkv_base::{Moment, NodeId, Term, lowered};
use raftkv_interthread::events::{FromNet, RedisMark, no_link_to_leader, reply_cost_bytes};
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_raft::limits::ADAPTIVE_TIMEOUT_MAX;
use raftkv_raft::{Body, Message};
use raftkv_redis::CountCursor;
use raftkv_wire::{PeerFrame, REACHED_PEERS_MAX};

use super::{LinkIo, Links};
use crate::Urgency;

/// A client's request for the leader of `term`.
pub struct ForwardedRequest {
    pub id: u64,
    pub term: Term,
    pub caller: Caller,
    pub request: Request,
    pub is_interleaved: bool,
    pub redis_mark: RedisMark,
}

impl Links {
    /// Queues a message of consensus.
    pub fn on_send(&mut self, io: &mut impl LinkIo, message: Message) {
        let (to, urgency) = (message.to, Urgency::from_message(&message));
        if !self.links.contains_key(&to) {
            return;
        }
        if matches!(message.body, Body::Heartbeat { .. }) {
            self.last_heartbeat = Some((message.term, io.now()));
        }
        self.queue_for(io, to, urgency, &PeerFrame::Raft(message));
    }

    /// When [`Links::close_backlogs_without_heartbeats`] is due. `None`: no socket is full, or this node has not led in its term.
    #[inline(never)]
    pub(super) fn backlog_deadline(&self) -> Option<Moment> {
        let (_, sent_at) = self.last_heartbeat.filter(|(term, _)| *term >= self.shared.status.term())?;
        let silence_max = ADAPTIVE_TIMEOUT_MAX.max(2 * self.shared.status.election_timeout());
        self.links.values().any(|link| link.stalled_since.is_some()).then(|| sent_at + silence_max)
    }

    /// Consensus hangs, or has given up the lead. But the followers take the arriving frames for heartbeats (see `arrival`), and
    /// would elect no other leader until the queues are empty.
    pub(super) fn close_backlogs_without_heartbeats(&mut self, io: &mut impl LinkIo) {
        self.last_heartbeat = None;
        let backlogged = self.links.iter().filter(|(_, link)| link.stalled_since.is_some());
        for peer in Vec::from_iter(backlogged.map(|(peer, _)| *peer)) {
            self.lose_link(
                io,
                peer,
                CloseReason::Unread,
                "data wait for it, but this node has stopped sending heartbeats",
            );
        }
    }

    /// Forwards a client's request to the leader. If the request can't be sent, refuses it at once. No other node has
    /// received a refused request, so the cluster has certainly not applied it.
    pub fn on_forward(&mut self, io: &mut impl LinkIo, to: NodeId, forward: ForwardedRequest) {
        let refusal = self.why_not_forwarded(to, &forward);
        let ForwardedRequest { id, term, caller, request, is_interleaved, redis_mark: RedisMark(redis_mark) } = forward;
        match refusal {
            Some((code, message)) => {
                let reply = Reply::refused(code, message, None);
                io.deliver(FromNet::Unsent { to, id, reply });
            }
            None => {
                let urgency =
                    if request.is_unnumbered_keep_alive() { self.keep_alive_urgency(to) } else { Urgency::Data };
                self.queue_for(
                    io,
                    to,
                    urgency,
                    &PeerFrame::Forward { id, term, caller, request, is_interleaved, redis_mark },
                )
            }
        }
    }

    /// A keep-alive and its reply overtake a backlog of data, because a late reply can cost the holder its lock. Without a
    /// backlog, they keep their order with the notes of a trace.
    fn keep_alive_urgency(&self, to: NodeId) -> Urgency {
        if self.links.get(&to).is_some_and(|link| link.queue.has_backlog()) { Urgency::Control } else { Urgency::Data }
    }

    /// Returns an error if the request can't be forwarded to the leader `to`. The link may be down, its queue may be
    /// more than half full, or the leader's version may be too old. Keep-alives may use the other half, which their
    /// admission window keeps them from filling.
    #[inline]
    fn why_not_forwarded(&self, to: NodeId, forward: &ForwardedRequest) -> Option<(ErrorCode, String)> {
        let request = &forward.request;
        match self.links.get(&to).filter(|link| link.is_up()) {
            None => Some(no_link_to_leader(to)),
            Some(link) if link.queue.bytes() > self.forwarded_bytes_max() && !request.is_unnumbered_keep_alive() => {
                self.shared.refusals.count(CapacityLimit::Queues);
                let queued = link.queue.bytes();
                Some((ErrorCode::Busy, format!("{queued} bytes wait to be sent to node {to}, which leads; try again")))
            }
            Some(link) if !link.has_level(request.describe().level()) => {
                // Redis's SCAN needs that level only after the cluster has reached it.
                let is_flush = forward.redis_mark.is_from_redis() && request.describe().level() == REDIS_ONLY_LEVEL;
                let message = if is_flush {
                    format!(
                        "node {to}, which leads, runs a version that can't spare the keys of other protocols; {FLUSH_ADVICE}"
                    )
                } else {
                    format!("node {to}, which leads, runs a version without this kind of request; upgrade it")
                };
                Some((ErrorCode::UpgradeNeeded, message))
            }
            Some(_) => None,
        }
    }

    /// The part of a link's queue that forwarded requests and their replies may fill.
    fn forwarded_bytes_max(&self) -> usize {
        lowered!("forwarded_bytes_max", self.limits.link_queue_bytes_max / 2)
    }

    /// Sends the reply to a forwarded request. Large replies must not overload the link, because heartbeats need it
    /// too. So if the result of a read would take the queue above half of its limit, the client gets `busy` instead. A
    /// transaction or command may also return much data. If such a result would exceed the same bound, the client gets
    /// `outcome_unknown`. The result of any other write is always sent.
    ///
    /// Many interleaved reads can meet a value that has grown since their estimates. Their large results get only half of
    /// that space, so that they crowd out no reply of another client.
    pub fn on_forward_reply(
        &mut self,
        io: &mut impl LinkIo,
        (to, id): (NodeId, u64),
        mut reply: Reply,
        is_interleaved: bool,
    ) {
        let queued = self.links.get(&to).map_or(0, |link| link.queue.bytes());
        // A lowered bound must also lower the size of a large result, or no result of a simulated client would count.
        let large_bytes = lowered!("forwarded_bytes_max", COUNTED_AT_ONCE_BYTES);
        let mut urgency = Urgency::Data;
        let mut bytes_max = self.forwarded_bytes_max();
        let refusal = match &reply.result {
            Ok(_) if is_interleaved && reply_cost_bytes(&reply) > SMALL_REPLY_BYTES => {
                bytes_max /= 2;
                Some((ErrorCode::Busy, "try again, or ask the leader"))
            }
            Ok(Outcome::Lease { result: LeaseResult::Kept { .. }, .. }) => {
                urgency = self.keep_alive_urgency(to);
                None
            }
            Ok(Outcome::Value { .. } | Outcome::Keys { .. } | Outcome::Scanned { .. } | Outcome::Changes { .. }) => {
                Some((ErrorCode::Busy, "try again, or ask the leader"))
            }
            Ok(Outcome::Transaction(result)) if result.read_bytes() >= large_bytes => {
                Some((ErrorCode::OutcomeUnknown, "the transaction has run, and its answer was dropped"))
            }
            Ok(Outcome::Routine(result)) if result.returned.read_bytes() >= large_bytes => {
                Some((ErrorCode::OutcomeUnknown, "the command has run, and its answer was dropped"))
            }
            _ => None,
        };
        if let Some((code, way_out)) = refusal.filter(|_| queued > 0 && queued + reply_cost_bytes(&reply) > bytes_max) {
            self.shared.refusals.count(CapacityLimit::Queues);
            let message = format!("{queued} bytes wait to be sent from the leader to node {to}; {way_out}");
            reply = Reply::refused(code, message, reply.leader);
        }
        self.queue_for(io, to, urgency, &PeerFrame::ForwardReply { id, reply });
    }

    /// Sends a *note*, a message outside of Raft, to the peer `to`. If `to` is `None`, all peers get the note. A note
    /// about a forwarded request has the same urgency as that request, so the two keep their order.
    pub fn on_tell(&mut self, io: &mut impl LinkIo, to: Option<NodeId>, note: PeerNote) {
        if let PeerNote::DataLimit { bytes, .. } = note {
            // A later handshake must not announce the old limit again.
            self.me.data_bytes_max = bytes;
        }
        let urgency = match note {
            PeerNote::Incidents { .. }
            | PeerNote::Snapshot { .. }
            | PeerNote::SpaceAlarm { .. }
            | PeerNote::DataLimit { .. }
            | PeerNote::HistoryReport(_)
            | PeerNote::HistoryWanted { .. }
            | PeerNote::Profile(_)
            | PeerNote::Rejoin(_)
            | PeerNote::FitnessReport(_) => Urgency::Control,
            PeerNote::Trace { .. } | PeerNote::Traced { .. } | PeerNote::HistoryBlock { .. } => Urgency::Data,
        };
        // Drop a block of the history if it would fill more than half of the queue. A full queue would end the link,
        // and the peer asks again anyway.
        let queued = to.and_then(|to| self.links.get(&to)).map_or(0, |link| link.queue.bytes());
        if let PeerNote::HistoryBlock { block, .. } = &note
            && queued > 0
            && queued + block.len() > self.limits.link_queue_bytes_max / 2
        {
            return;
        }
        let frame = PeerFrame::Note(note);
        let receivers = self.links.iter().filter(|(id, link)| to.is_none_or(|to| to == **id) && link.is_up());
        for to in receivers.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.queue_for(io, to, urgency, &frame);
        }
    }

    /// Tells the peers how many subscribers the Redis channels have on this node. Also detects the peers that have
    /// stopped reporting their own counts.
    #[inline(never)]
    pub fn exchange_counts(&mut self, io: &mut impl LinkIo) {
        let mut reports = Vec::new();
        self.redis.change_channels(&self.shared.subscribers, |channels| {
            channels.peers_mut().on_round(|peer| self.inbound.contains_key(&peer));
            let changes = channels.take_changes();
            for (to, link) in self.links.iter_mut().filter(|(_, link)| link.is_up()) {
                // A full queue would end the link, so skip this report. The peer misses these changes, and later gets
                // all counts again.
                if link.queue.bytes() > self.limits.link_queue_bytes_max / 4 * 3 {
                    link.counts = CountCursor::default();
                } else if let Some(report) = channels.report(&changes, &mut link.counts) {
                    reports.push((*to, report));
                }
            }
        });
        for (to, report) in reports {
            self.queue_for(io, to, Urgency::Data, &PeerFrame::Subscribers(report));
        }
    }

    /// Tells all peers the addresses at which this node reaches its other peers. Call this whenever a link comes up.
    pub(super) fn relay_addresses(&mut self, io: &mut impl LinkIo) {
        let reached =
            self.links.iter().filter(|(_, link)| link.is_up()).map(|(id, link)| (*id, link.dialed_address.clone()));
        let inherited = self.shared.foreign_addresses.inherited().into_iter().take(REACHED_PEERS_MAX).collect();
        let frame = PeerFrame::Reached { peers: reached.take(REACHED_PEERS_MAX).collect(), inherited };
        let receivers = self.links.iter().filter(|(_, link)| link.up().is_some_and(|up| up.takes_addresses));
        for to in receivers.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.queue_for(io, to, Urgency::Control, &frame);
        }
    }

    /// Queues `frame`, or drops it if the link is down. `FromNet::LinkDown` has already told consensus that the link is
    /// down.
    fn queue_for(&mut self, io: &mut impl LinkIo, to: NodeId, urgency: Urgency, frame: &PeerFrame) {
        let Some(link) = self.links.get_mut(&to) else { return };
        let Some(connection) = link.up().map(|up| up.connection) else { return };
        match link.queue.push(urgency, |out| raftkv_wire::encode_peer(frame, out)) {
            Ok(()) => io.schedule_write(connection),
            Err(_) => {
                let why = format!("more than {} bytes wait to be sent to it", self.limits.link_queue_bytes_max);
                self.lose_link(io, to, CloseReason::QueueFull, &why);
            }
        }
    }
}
