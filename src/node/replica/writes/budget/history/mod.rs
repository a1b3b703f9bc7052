//! The space that the data leave for the history, on the member with the least space. Pure.
//!
//! The history always has its *fixed share* of the limit on the data, which counts plain bytes. From `LEAN_STORAGE_LEVEL` on, it may
//! exceed that share while its stored bytes fit beside the data on each member. The space for the data never depends on the history.
//!
//! Members compress differently, so they send each other a [`HistoryReport`]. The leader uses a report in two ways:
//!
//! - It estimates the member's stored size from its own. The estimate follows each write, also while the member is silent.
//! - It trims up to the revision that the member asks for. That corrects a wrong estimate.
//!
//! `capacity` finds the capacity of this node.

pub(crate) mod capacity;

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::HistorySize;
use raftkv_api::incident::{HistoryReport, PeerNote, StorageCapacity};
use raftkv_base::limits::{HISTORY_DATA_PERCENT, LEAN_STORAGE_LEVEL};
use raftkv_base::{Moment, NodeId, Revision};
use raftkv_interthread::events::ToNet;
use raftkv_kv::{History, HistoryLimits};

use self::capacity::{MeasuredCapacity, shared_budget_bytes};
use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::writes::budget::{DataBudget, MemoryUse};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The same while this node needs a trim.
const URGENT_REPORT_INTERVAL: Duration = Duration::from_millis(20);
/// After this time, a shortage in a member's last report no longer counts. A trim can't help a member that is down.
const REPORT_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct HistorySpace {
    measured: MeasuredCapacity,
    peers: BTreeMap<NodeId, PeerHistory>,
    reported_at: Option<Moment>,
    /// `None`: the history has only its fixed share.
    least: Option<MemberSpace>,
    /// An estimate of the memory that a trim to the fixed share would free on this node.
    surplus_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct PeerHistory {
    received_at: Moment,
    /// `None`: the report has expired, and `wanted_oldest` is zero.
    capacity: Option<StorageCapacity>,
    /// The largest capacity that the peer's memory has had. The peer could not load more when it returns.
    memory_bytes_max: Option<u64>,
    wanted_oldest: Revision,
    /// The peer's memory for the same versions, in percent of this node's. At least 100.
    cost_percent: u64,
}

#[derive(Clone, Copy, Debug)]
struct MemberSpace {
    node: NodeId,
    /// The member is full when the stored history of *this* node has this size.
    bytes: u64,
    is_limited_by_disk: bool,
}

impl HistorySpace {
    pub fn on_resident(&mut self, turn: &TurnContext, memory: MemoryUse) {
        // A state that is still being loaded would count as overhead.
        if !turn.cluster.raft().lacks_state() {
            self.measured.on_resident(turn.now, memory, turn.state.data_and_history_bytes());
        }
    }

    pub fn on_disk_free(&mut self, free_bytes: u64) {
        self.measured.on_disk_free(free_bytes);
    }

    pub fn on_report(&mut self, turn: &TurnContext, peer: NodeId, report: &HistoryReport) {
        let compared = turn.state.store().view().history().and_then(|own| cost_percent(own, report));
        let known = self.peers.get(&peer);
        let cost_percent = compared.or(known.map(|known| known.cost_percent)).unwrap_or(100);
        let HistoryReport { capacity, wanted_oldest, .. } = *report;
        let memory_bytes = (!capacity.is_limited_by_disk).then_some(capacity.bytes);
        let memory_bytes_max = memory_bytes.max(known.and_then(|known| known.memory_bytes_max));
        let capacity = Some(capacity);
        self.peers.insert(
            peer,
            PeerHistory { received_at: turn.now, capacity, memory_bytes_max, wanted_oldest, cost_percent },
        );
    }

    fn expire_reports(&mut self, now: Moment) {
        for peer in self.peers.values_mut().filter(|peer| now.since(peer.received_at) >= REPORT_LIFETIME) {
            peer.capacity = None;
            peer.wanted_oldest = Revision::ZERO;
        }
    }

    pub fn surplus_bytes(&self) -> u64 {
        self.surplus_bytes
    }

    /// The next trim of a history that exceeds both `share_bytes` and a member's space. The versions up to `proposed` don't count.
    pub fn next_trim(&self, history: &History, share_bytes: u64, proposed: Revision) -> Option<Revision> {
        let for_share = history.trim_for(HistoryLimits::plain(share_bytes), 0, proposed)?;
        let Some(least) = self.least else { return Some(for_share) };
        let estimated =
            history.trim_for(HistoryLimits { plain_bytes: u64::MAX, stored_bytes: least.bytes }, 0, proposed);
        let for_space = estimated.max(self.wanted_after(proposed))?;
        Some(for_space.min(for_share))
    }

    /// The largest trim that a peer asks for, if it goes beyond `trimmed`.
    pub fn wanted_after(&self, trimmed: Revision) -> Option<Revision> {
        self.peers.values().map(|peer| peer.wanted_oldest).max().filter(|wanted| *wanted > trimmed)
    }

    /// The sizes of `history`, and the stored size at which [`HistorySpace::next_trim`] begins to trim it.
    pub fn size_of(&self, history: &History, share_bytes: u64) -> HistorySize {
        let available_bytes = self.least.map_or(0, |least| least.bytes);
        let stored_share_bytes = scale(share_bytes, versions_bytes(history), history.bytes());
        HistorySize::new(history.bytes(), history.stored_bytes(), available_bytes.max(stored_share_bytes))
    }

    /// The same limit as a plain size, if further versions compress like the present ones.
    pub fn plain_room_bytes(&self, history: &History, share_bytes: u64) -> u64 {
        let available_bytes = self.least.map_or(0, |least| least.bytes);
        scale(available_bytes, history.bytes(), versions_bytes(history)).max(share_bytes)
    }

    /// How the operator can make more space.
    pub fn way_out(&self) -> String {
        match self.least {
            Some(MemberSpace { node, is_limited_by_disk: true, .. }) => format!("make room on the disk of node {node}"),
            Some(MemberSpace { node, .. }) => format!("raise the memory and --data-mib, first of node {node}"),
            None => "raise --data-mib".to_string(),
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        for (id, peer) in &self.peers {
            turn.check_past("a report of the history", peer.received_at);
            assert!(peer.cost_percent >= 100, "the history of node {id} costs less than this node's: {peer:?}");
            let asks_for_trim = peer.wanted_oldest > Revision::ZERO;
            assert!(
                peer.capacity.is_some() || !asks_for_trim,
                "the expired report of node {id} asks for a trim: {peer:?}"
            );
        }
    }
}

impl DataBudget {
    /// The fixed share of the history, in plain bytes. `None`: the data have no limit.
    pub fn history_share_bytes(&self) -> Option<u64> {
        self.smallest.map(|smallest| smallest.bytes / 100 * HISTORY_DATA_PERCENT)
    }

    /// Whether the revisions that this node lacks should be trimmed. Only a trim frees their index, and new data need that memory.
    pub fn has_costly_gap(&self, history: &History) -> bool {
        history.has_evicted_for_delete()
            || self.history_share_bytes().is_some_and(|share_bytes| history.lost_index_bytes() > share_bytes)
    }

    /// Runs with every tick, after [`DataBudget::update`].
    pub fn update_history(&mut self, turn: &TurnContext, effects: &mut Effects) {
        let cluster = &turn.cluster;
        self.history.least = None;
        self.history.surplus_bytes = 0;
        if cluster.level() < LEAN_STORAGE_LEVEL || cluster.raft().lacks_state() || self.has_quota() {
            return;
        }
        let store = turn.state.store();
        let view = store.view();
        let Some((history, share_bytes)) = view.history().zip(self.history_share_bytes()) else { return };
        let (plain_bytes, stored_bytes) = (history.bytes(), versions_bytes(history));
        self.history.surplus_bytes = scale(plain_bytes.saturating_sub(share_bytes), stored_bytes, plain_bytes);

        let members = cluster.raft().view().members;
        self.history.peers.retain(|id, _| members.get(*id).is_some());
        self.history.expire_reports(turn.now);
        if self.has_memory() {
            let spaces = members.all().filter_map(|member| self.space_of(cluster, member.id, view.bytes()));
            self.history.least = spaces.min_by_key(|space| space.bytes);
        }

        let capacity = self.own_capacity(cluster);
        let available_bytes = capacity.bytes.saturating_sub(view.bytes() + history.lost_index_bytes());
        let needs_trim = plain_bytes > share_bytes && stored_bytes > available_bytes;
        let interval = if needs_trim { URGENT_REPORT_INTERVAL } else { REPORT_INTERVAL };
        if cluster.peers().is_empty() || self.history.reported_at.is_some_and(|at| turn.now.since(at) < interval) {
            return;
        }
        self.history.reported_at = Some(turn.now);
        let wanted_oldest = if needs_trim {
            oldest_within(history, view.revision(), available_bytes)
        } else if turn.state.is_settled() && self.has_costly_gap(history) {
            history.oldest()
        } else {
            Revision::ZERO
        };
        let report = HistoryReport {
            sent: turn.now,
            capacity,
            oldest: history.oldest(),
            plain_bytes,
            stored_bytes,
            wanted_oldest,
        };
        // Each member may be the next leader.
        effects.net.push(ToNet::Tell { to: None, note: PeerNote::HistoryReport(Box::new(report)) });
    }

    /// Whether this node can hold `added_bytes` beside its data and its history.
    pub fn has_space_for_history(&self, turn: &TurnContext, added_bytes: u64) -> bool {
        let capacity = self.own_capacity(&turn.cluster);
        let assured_bytes = if capacity.is_limited_by_disk { 0 } else { self.assured_state_bytes(turn) };
        self.has_memory() && turn.state.data_and_history_bytes() + added_bytes <= capacity.bytes.max(assured_bytes)
    }

    /// The size of the data and the history that each member keeps, whatever its capacity is. That capacity is 0 on a node with 256 MiB.
    /// Under etcd's quota, the history counts against the limit on the data.
    fn assured_state_bytes(&self, turn: &TurnContext) -> u64 {
        let limit_bytes = self.own.unwrap_or(0);
        if self.has_quota() {
            return limit_bytes;
        }
        turn.state.data_bytes().min(limit_bytes) + self.history_share_bytes().unwrap_or(0)
    }

    fn own_capacity(&self, cluster: &ClusterState) -> StorageCapacity {
        // A used-up quota does not show in the free space.
        if cluster.shortage().is_some_and(|shortage| shortage.is_full) {
            return StorageCapacity { bytes: 0, is_limited_by_disk: true };
        }
        self.history.measured.within(self.own)
    }

    /// `None`: this node knows no limit of the member `node`.
    fn space_of(&self, cluster: &ClusterState, node: NodeId, data_bytes: u64) -> Option<MemberSpace> {
        let peer = self.history.peers.get(&node);
        let capacity = if node == cluster.id() {
            self.own_capacity(cluster)
        } else if let Some(reported) = peer.and_then(|peer| peer.capacity) {
            reported
        } else {
            let announced = self.announced.get(&node).copied().filter(|max| *max > 0);
            let limits = [announced.map(shared_budget_bytes), peer.and_then(|peer| peer.memory_bytes_max)];
            StorageCapacity { bytes: limits.into_iter().flatten().min()?, is_limited_by_disk: false }
        };
        let cost_percent = peer.map_or(100, |peer| peer.cost_percent);
        let bytes = scale(capacity.bytes.saturating_sub(data_bytes), 100, cost_percent);
        Some(MemberSpace { node, bytes, is_limited_by_disk: capacity.is_limited_by_disk })
    }
}

/// The stored size without the lost index, which has no plain size.
fn versions_bytes(history: &History) -> u64 {
    history.stored_bytes_after(history.oldest())
}

/// See [`PeerHistory::cost_percent`]. `None`: the two nodes hold different versions, so their sizes can't be compared.
fn cost_percent(own: &History, report: &HistoryReport) -> Option<u64> {
    let is_comparable = report.oldest == own.oldest() && report.plain_bytes.abs_diff(own.bytes()) <= own.bytes() / 64;
    // The size of a short history mostly shows how far the compression lags. So small differences count little.
    let base_bytes = own.stored_bytes().max(report.capacity.bytes / 16).max(1);
    let excess_bytes = report.stored_bytes.saturating_sub(own.stored_bytes());
    is_comparable.then(|| scale(excess_bytes, 100, base_bytes).saturating_add(100))
}

/// The first revision up to `newest` whose trim leaves at most `stored_bytes_max`.
fn oldest_within(history: &History, newest: Revision, stored_bytes_max: u64) -> Revision {
    let (mut low, mut high) = (history.oldest(), newest);
    while low < high {
        let middle = Revision(low.0.midpoint(high.0));
        if history.stored_bytes_after(middle) > stored_bytes_max {
            low = middle.next();
        } else {
            high = middle;
        }
    }
    low
}

/// Multiplies `value` by a fraction. A fraction with the denominator 0 counts as 1.
fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into());
    scaled.map_or(value, |scaled| scaled.try_into().unwrap_or(u64::MAX))
}
