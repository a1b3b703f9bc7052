//! The state of one *link*: the connection on which this node sends to a peer.
//!
//! ```text
//! Waiting --pause is over--> Resolving --addresses--> Connecting --connected, hello sent--> Handshaking --welcome--> Up
//! ```
//!
//! The *hello* identifies this node, and the *welcome* is the peer's positive reply. When a link is up, consensus gets
//! `LinkUp`. After any failure, consensus gets `LinkDown`, and the link returns to `Waiting`. But if only one address
//! of the peer fails, `Connecting` first tries the next address.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::url::Url;
use raftkv_base::{ClusterId, Member, Moment};
use raftkv_interthread::events::ConnectionId;
use raftkv_metrics::PeerCounters;
use raftkv_redis::CountCursor;

use super::arrival::FULL_PACKET_BYTES_MIN;
use crate::limits::{LINK_FLAPS_MAX, LINK_STEADY_AFTER};
use crate::peers::duplicates::ProcessIdentity;
use crate::{Backoff, LinkQueue, NetLimits, PeerAddresses};

/// The link on which this node sends to one peer.
pub struct Link {
    pub(super) addresses: PeerAddresses,
    /// The address of the latest attempt to connect.
    pub(super) dialed_address: Arc<str>,
    /// The last address of the peer that consensus has learned. If the link comes up at another address, consensus gets
    /// `Moved`.
    pub(super) reported: Arc<str>,
    pub(super) state: LinkState,
    /// The queue is empty until the socket has connected.
    pub(super) queue: LinkQueue,
    pub(super) backoff: Backoff,
    /// The number of the present attempt to connect. Each name look-up carries the number of its attempt, so the loop
    /// can ignore outdated results.
    pub(super) dial: u64,
    /// The time at which the socket stopped accepting queued bytes. It is `None` while the queue is empty.
    pub(super) stalled_since: Option<Moment>,
    /// How often in a row the link has ended soon after it came up.
    pub(super) flaps: u32,
    /// True if the last attempt used TLS and the link did not come up. If TLS is optional, the next attempt uses no
    /// TLS.
    has_tried_tls: bool,
    /// True if the peer's last reply showed that the peer has formed a cluster of its own. This node must reach such a
    /// peer soon after each start of the peer, so the pauses between attempts stay short.
    pub(super) has_own_cluster: bool,
    /// This node reports the subscriber counts of its Redis channels to the peer. The cursor marks the progress of that
    /// report on the present connection.
    pub(super) counts: CountCursor,
    pub counters: Arc<PeerCounters>,
}

pub(super) enum LinkState {
    Waiting { until: Moment },
    Resolving,
    Connecting { connection: ConnectionId, rest: VecDeque<SocketAddr>, until: Moment },
    Handshaking { connection: ConnectionId, until: Moment, is_encrypted: bool },
    Up(Up),
}

/// A link that the peer has accepted.
pub(super) struct Up {
    pub connection: ConnectionId,
    pub cluster: Option<ClusterId>,
    pub level: u32,
    pub takes_addresses: bool,
    /// Describes the process at the other end.
    pub process: ProcessIdentity,
    pub since: Moment,
}

impl Up {
    pub(super) fn is_steady(&self, now: Moment) -> bool {
        now >= self.since + LINK_STEADY_AFTER
    }
}

impl Link {
    pub fn new(peer: Member, limits: &NetLimits, now: Moment) -> Link {
        Link {
            addresses: PeerAddresses::new(peer.address.clone()),
            dialed_address: peer.address.clone(),
            reported: peer.address,
            state: LinkState::Waiting { until: now },
            queue: LinkQueue::new(limits.link_queue_bytes_max),
            backoff: Backoff::new(limits.dial_backoff_min, limits.dial_backoff_max),
            dial: 0,
            stalled_since: None,
            flaps: 0,
            has_tried_tls: false,
            has_own_cluster: false,
            counts: CountCursor::default(),
            counters: Arc::default(),
        }
    }

    /// Sets the address from the options. It is tried before the address in the log.
    pub fn set_configured_address(&mut self, address: Arc<str>) {
        self.addresses.add(address);
    }

    /// Sets the peer URLs from the log. An open connection stays, because operators change the URLs before they restart
    /// a member.
    pub fn set_peer_urls(&mut self, urls: &[Url]) {
        let mut addresses = urls.iter().map(|url| Arc::from(url.address.as_str()));
        if let Some(first) = addresses.next().filter(|first| first != self.addresses.listed()) {
            self.addresses = self.addresses.relisted(first, &self.dialed_address);
        }
        self.addresses.set_further(addresses.collect());
    }

    /// Notes the address that the peer has announced for itself.
    pub fn on_announced_address(&mut self, address: &Arc<str>) {
        self.addresses.announce(address);
    }

    /// Notes the address at which another node reaches the peer.
    pub fn on_relayed_address(&mut self, address: Arc<str>) {
        self.addresses.set_relayed(address);
    }

    /// Ends the pause before the next attempt, because the peer has connected to this node and so is running. A
    /// restarted follower would otherwise get no messages until the pause ends.
    pub fn on_inbound_hello(&mut self, now: Moment) {
        if let LinkState::Waiting { until } = &mut self.state
            && self.flaps < LINK_FLAPS_MAX
        {
            *until = now;
        }
    }

    pub(super) fn connection(&self) -> Option<ConnectionId> {
        match self.state {
            LinkState::Waiting { .. } | LinkState::Resolving => None,
            LinkState::Connecting { connection, .. } | LinkState::Handshaking { connection, .. } => Some(connection),
            LinkState::Up(Up { connection, .. }) => Some(connection),
        }
    }

    pub(super) fn up(&self) -> Option<&Up> {
        if let LinkState::Up(up) = &self.state { Some(up) } else { None }
    }

    pub fn is_up(&self) -> bool {
        self.up().is_some()
    }

    pub(super) fn on_up(&mut self, up: Up) {
        self.state = LinkState::Up(up);
        self.has_tried_tls = false;
        self.counts = CountCursor::default();
        if self.flaps < LINK_FLAPS_MAX {
            self.backoff.reset();
        }
    }

    /// Counts the loss of a link. Returns true if the link *flaps*: it has ended soon after it came up, several times
    /// in a row. The pauses of a flapping link grow. A peer that restarts only once gets a new connection soon.
    pub(super) fn note_loss(&mut self, now: Moment) -> bool {
        self.counters.count_failure();
        let Some(up) = self.up() else { return false };
        if up.is_steady(now) {
            self.flaps = 0;
            self.backoff.reset();
            return false;
        }
        self.flaps += 1;
        self.flaps >= LINK_FLAPS_MAX
    }

    /// The process that answers at the peer's address, while the link is up.
    pub fn reached(&self) -> Option<&ProcessIdentity> {
        Some(&self.up()?.process)
    }

    /// The cluster id that the peer has named. Returns `None` if the peer has named no id, or if the link is down.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.up()?.cluster
    }

    /// Whether the link is up, and the peer's version knows this feature level.
    pub(super) fn has_level(&self, level: u32) -> bool {
        self.up().is_some_and(|up| up.level >= level)
    }

    pub fn dialed_address(&self) -> &Arc<str> {
        &self.dialed_address
    }

    pub fn listed_address(&self) -> &Arc<str> {
        self.addresses.listed()
    }

    /// Whether the attempt that begins now uses optional TLS. After a failure, the next attempt does the opposite.
    pub fn alternate_tls(&mut self) -> bool {
        self.has_tried_tls = !self.has_tried_tls;
        self.has_tried_tls
    }

    /// Whether the socket of this link is still connecting.
    pub fn is_connecting(&self) -> bool {
        matches!(self.state, LinkState::Connecting { .. })
    }

    pub fn queued_bytes(&self) -> usize {
        self.queue.bytes()
    }

    /// Passes queued bytes to `write`, up to about `bytes_max`. If `write` would block, the link's deadline begins at `now`.
    #[inline]
    pub fn write_to(
        &mut self,
        bytes_max: usize,
        now: impl FnOnce() -> Moment,
        write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<()> {
        let (written, result) = self.queue.write_to(bytes_max, write);
        self.counters.count_sent(written);
        if written > 0 || self.queue.is_empty() {
            self.stalled_since = None;
        }
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.stalled_since.get_or_insert_with(now);
        }
        result
    }

    /// The burst for one follower can fill a narrow uplink, so that the others hear nothing. If they are a quorum, they would elect
    /// another leader. So each of the `peers` then gets its first packet before any gets the rest.
    pub fn sends_first_packet_alone(&self, peers: usize) -> bool {
        let members = peers + 1;
        let others = peers.saturating_sub(1);
        others > members / 2 && self.queue.begins_burst()
    }

    /// Like [`Link::write_to`], but passes on only one packet. That packet shows the peer that a large frame follows (see `arrival`).
    #[cold]
    pub fn write_first_packet(
        &mut self,
        now: impl FnOnce() -> Moment,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<()> {
        self.write_to(1, now, |slices| {
            let packet: Vec<u8> =
                slices.iter().flat_map(|slice| slice.iter()).copied().take(FULL_PACKET_BYTES_MIN).collect();
            write(&[IoSlice::new(&packet)])
        })
    }

    /// Whether messages wait and the link is up.
    pub fn has_output(&self) -> bool {
        self.is_up() && !self.queue.is_empty()
    }

    /// The next time at which `Links::handle_due` must handle this link.
    pub fn deadline(&self, limits: &NetLimits) -> Option<Moment> {
        match self.state {
            LinkState::Waiting { until }
            | LinkState::Connecting { until, .. }
            | LinkState::Handshaking { until, .. } => Some(until),
            LinkState::Resolving => None,
            LinkState::Up(_) if mutant(Guard::StalledLinkClosed) => None,
            LinkState::Up(_) => self.stalled_since.map(|since| since + limits.link_write_deadline),
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Link {
    pub(in crate::peers) fn is_stalled(&self) -> bool {
        self.stalled_since.is_some()
    }

    pub(super) fn check_invariants(&self, peer: raftkv_base::NodeId, limits: &NetLimits, now: Moment) {
        self.addresses.check_invariants();
        self.queue.check_invariants();
        self.backoff.check_invariants();
        let queued = self.queue.bytes();
        let has_connected = self.connection().is_some() && !self.is_connecting();
        assert!(has_connected || queued == 0, "{queued} bytes wait for node {peer} without a connection");
        if let Some(since) = self.stalled_since {
            assert!(queued > 0 && since <= now, "the link to node {peer} stalls since {since:?} with {queued} bytes");
        }
        let wait_max = match &self.state {
            LinkState::Waiting { .. } => limits.dial_backoff_max.max(limits.dial_backoff_min) * 3 / 2,
            LinkState::Resolving => return,
            LinkState::Connecting { .. } => limits.dial_deadline,
            LinkState::Handshaking { .. } => limits.hello_deadline,
            LinkState::Up(up) => {
                self.check_up(peer, up, now);
                if !self.is_stalled() {
                    return;
                }
                limits.link_write_deadline
            }
        };
        let deadline = self.deadline(limits);
        assert!(
            deadline.is_some_and(|at| at <= now + wait_max),
            "the link to node {peer} may wait for {wait_max:?} after {now:?}, and its deadline is {deadline:?}"
        );
    }

    fn check_up(&self, peer: raftkv_base::NodeId, up: &Up, now: Moment) {
        assert!(up.since <= now, "the link to node {peer} is up since {:?}, and it is {now:?}", up.since);
        assert!(!self.has_tried_tls, "the next attempt to reach node {peer} would skip TLS");
        assert!(
            self.flaps >= LINK_FLAPS_MAX || self.backoff.is_shortest(),
            "the link to node {peer} is up after {} flaps, and keeps {:?}",
            self.flaps,
            self.backoff
        );
        // `reported` is empty after consensus has known the peer by a stand-in.
        assert!(
            self.reported.is_empty() || raftkv_base::is_same_address(&self.reported, &self.dialed_address),
            "node {peer} is reached at {}, and consensus knows {}",
            self.dialed_address,
            self.reported
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::{InstanceId, NodeId, Random};

    use super::*;

    #[test]
    fn a_peer_that_connects_ends_the_pause_unless_its_link_flaps() {
        let (limits, now) = (NetLimits::default(), Moment::ZERO);
        let (peer, later) =
            (Member { id: NodeId::new(2).unwrap(), instance: None, address: "h:2".into() }, now + LINK_STEADY_AFTER);
        for (flaps, expected) in [(0, now), (LINK_FLAPS_MAX, later)] {
            let mut link = Link { flaps, ..Link::new(peer.clone(), &limits, later) };
            link.on_inbound_hello(now);
            assert_eq!(link.deadline(&limits), Some(expected));
        }
    }

    #[test]
    fn only_the_beginning_of_a_burst_goes_out_as_a_single_packet() {
        let peer = Member { id: NodeId::new(2).unwrap(), instance: None, address: "h:2".into() };
        let mut link = Link::new(peer, &NetLimits::default(), Moment::ZERO);
        link.queue.push(crate::Urgency::Control, |out| out.resize(40, 1)).unwrap();
        assert!(!link.sends_first_packet_alone(4));
        link.queue.push(crate::Urgency::Data, |out| out.resize(100_000, 2)).unwrap();
        assert_eq!([2, 3, 4, 6].map(|peers| link.sends_first_packet_alone(peers)), [false, false, true, true]);
        let mut socket = Vec::new();
        link.write_first_packet(|| Moment::ZERO, |slices| io::Write::write_vectored(&mut socket, slices)).unwrap();
        assert_eq!(socket, [vec![1; 40], vec![2; 960]].concat());
        assert_eq!((link.sends_first_packet_alone(4), link.queued_bytes()), (false, 99_040));
    }

    #[test]
    fn pauses_grow_while_links_end_as_soon_as_they_are_up_and_not_after_a_steady_link() {
        let (limits, mut now, mut random) = (NetLimits::default(), Moment::ZERO, Random::new(1));
        let peer = Member { id: NodeId::new(2).unwrap(), instance: None, address: "h:2".into() };
        let mut link = Link::new(peer, &limits, now);
        let mut pause_after = |uptime: Duration| {
            let process =
                ProcessIdentity { instance: InstanceId(2), address: "h:2".into(), host: [127, 0, 0, 1].into() };
            link.on_up(Up {
                connection: ConnectionId { slot: 0, generation: 0 },
                cluster: None,
                level: 1,
                takes_addresses: true,
                process,
                since: now,
            });
            now = now + uptime;
            (link.note_loss(now), link.backoff.pause(&mut random))
        };
        let (soon, first) = (Duration::from_millis(50), limits.dial_backoff_min * 3 / 2);
        for _ in 1..LINK_FLAPS_MAX {
            let (is_flapping, pause) = pause_after(soon);
            assert!(!is_flapping && pause <= first, "{pause:?}");
        }
        let pauses: Vec<_> = (0..10).map(|_| pause_after(soon)).collect();
        assert!(pauses.iter().all(|(is_flapping, _)| *is_flapping));
        assert!(pauses[9].1 >= limits.dial_backoff_max / 2, "{pauses:?}");
        let (is_flapping, pause) = pause_after(LINK_STEADY_AFTER);
        assert!(!is_flapping && pause <= first, "{pause:?}");
    }
}
