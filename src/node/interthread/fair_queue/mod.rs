//! A hierarchical fair queue. It serves users in turns, then the addresses of a user, then the connections of an address, and then
//! the items of a connection. Each gets an equal share of its parent's cost. Pure.
//!
//! Each node of the tree keeps a *virtual time* for its children, in units of cost. A child's *start* is the virtual time up to
//! which it has been served. Its *finish* adds the cost of its next item. The child with the earliest finish goes next, so a small
//! item passes the large items of its siblings.
//!
//! | event | effect |
//! |---|---|
//! | an idle child gets an item | its start rises to the virtual time, so idleness earns no credit |
//! | such a *fresh* child is served | the virtual time advances by one share of the cost, so a stream of new children starves nobody |
//! | a round of services ends | the virtual time rises to the earliest start; idle children without debt are dropped |
//!
//! With a *quantum*, one service takes several items of a connection. Their answers then share system calls. A connection with a
//! backlog also ranks by the whole batch, so that several small items of another connection pass it.
//!
//! Each operation takes amortised logarithmic time. The items of one connection may overtake each other. So a connection with an
//! order queues one item at a time.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use raftkv_api::access::UserId;
use raftkv_base::guard::{Guard, holds};

/// Bounds the search for the end of a batch.
const BATCH_ITEMS_MAX: usize = 128;
/// An item with more than this multiple of a batch's cost stays out of it. Otherwise a small item would wait like a large one.
const BATCH_GROWTH_MAX: u64 = 8;

/// The names of a user, an address and a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow([u64; 3]);

impl Flow {
    pub fn new(user: UserId, address: IpAddr, connection: u64) -> Flow {
        if holds(Guard::SharesFair) { Flow([user.0, address_number(address), connection]) } else { Flow([0; 3]) }
    }
}

/// Two addresses of IPv6 may collide, and then only divide one share.
fn address_number(address: IpAddr) -> u64 {
    const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => {
            ((address.to_bits() >> 64) as u64).wrapping_mul(ODD_MULTIPLIER) ^ address.to_bits() as u64
        }
    }
}

/// A finish, and the number of an arrival, which breaks ties.
type Rank = (u64, u64);

/// The position of an item in its queue.
#[derive(Clone, Copy, Debug)]
pub struct QueuePosition {
    flow: Flow,
    rank: Rank,
}

#[derive(Debug)]
pub struct FairQueue<T> {
    root: FlowNode,
    /// The tree holds places in this table, so that its code exists once for all types.
    items: Vec<Option<T>>,
    free: Vec<usize>,
    arrivals: u64,
    quantum: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> FairQueue<T> {
        FairQueue::with_quantum(0)
    }
}

impl<T> FairQueue<T> {
    /// [`FairQueue::pop_batch`] takes the first items of a connection up to this cost.
    pub fn with_quantum(quantum: u64) -> FairQueue<T> {
        FairQueue { root: FlowNode::default(), items: Vec::new(), free: Vec::new(), arrivals: 0, quantum }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.items.len() - self.free.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The flow pays `cost` when the item is served. It may be an estimate: see [`FairQueue::charge`].
    pub fn push(&mut self, flow: Flow, cost: u64, item: T) -> QueuePosition {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.items.push(None);
            self.items.len() - 1
        });
        self.items[slot] = Some(item);
        self.arrivals += 1;
        let item = QueuedItem { cost: cost.max(1), slot };
        QueuePosition { flow, rank: self.root.push(flow, self.arrivals, item, self.quantum) }
    }

    /// Whether several users or addresses have items, or have had some in this round.
    pub fn has_several_clients(&self) -> bool {
        self.root.children.len() > 1 || self.root.children.values().any(|user| user.children.len() > 1)
    }

    /// The cost of the next batch. Without a quantum, a batch is one item.
    pub fn next_cost(&self) -> Option<u64> {
        self.root.head.map(|head| head.cost)
    }

    pub fn pop(&mut self) -> Option<(Flow, T)> {
        let mut names = [0; 3];
        let mut first = None;
        self.root.pop(&mut names, 1, &mut |item| first = Some(item));
        Some((Flow(names), self.take(first?)))
    }

    /// The batch is empty only if the queue is empty.
    pub fn pop_batch(&mut self) -> Vec<T> {
        let mut batch = Vec::new();
        self.root.pop(&mut [0; 3], usize::MAX, &mut |item| batch.push(item));
        batch.into_iter().map(|item| self.take(item)).collect()
    }

    /// Removes an item without cost. `None`: it has left the queue.
    pub fn remove(&mut self, position: QueuePosition) -> Option<T> {
        self.root.remove(position).map(|item| self.take(item))
    }

    /// A served item has cost `excess` more than its estimate.
    pub fn charge(&mut self, flow: Flow, excess: u64) {
        self.root.update(&flow.0, excess, &mut |_| {});
    }

    fn take(&mut self, item: QueuedItem) -> T {
        self.free.push(item.slot);
        self.items[item.slot].take().expect("the tree names each slot once")
    }
}

#[derive(Clone, Copy, Debug)]
struct QueuedItem {
    cost: u64,
    slot: usize,
}

/// The next batch below a node.
#[derive(Clone, Copy, Debug)]
struct Head {
    cost: u64,
    arrival: u64,
}

/// The first items of a connection that fit the quantum. The first item always fits.
#[derive(Clone, Copy, Debug, Default)]
struct NextBatch {
    items: usize,
    cost: u64,
}

impl NextBatch {
    fn try_add(&mut self, cost: u64, quantum: u64) -> bool {
        let capacity = quantum.saturating_sub(self.cost).min(BATCH_GROWTH_MAX * self.cost);
        let fits = self.items == 0 || (self.items < BATCH_ITEMS_MAX && cost <= capacity);
        if fits {
            self.items += 1;
            self.cost += cost;
        }
        fits
    }
}

#[derive(Debug, Default)]
struct FlowNode {
    /// In the parent's virtual time.
    start: u64,
    is_fresh: bool,
    /// It was fresh at its last service. So the excess of that service advances the virtual time, too.
    was_fresh: bool,
    /// `None`: the node is idle.
    head: Option<Head>,
    virtual_time: u64,
    children: BTreeMap<u64, Box<FlowNode>>,
    /// The names of the children that have items, each with the cost of its next item.
    active: BTreeMap<Rank, (u64, u64)>,
    round_services_left: usize,
    /// Only connections have items. Each item counts as a fresh child.
    items: BTreeMap<Rank, QueuedItem>,
    quantum: u64,
    batch: NextBatch,
}

impl FlowNode {
    fn rank(&self) -> Option<Rank> {
        self.head.map(|head| (self.start + head.cost, head.arrival))
    }

    fn push(&mut self, flow: Flow, arrival: u64, item: QueuedItem, quantum: u64) -> Rank {
        let mut rank = Rank::default();
        self.update(&flow.0, 0, &mut |connection| {
            rank = (connection.virtual_time + item.cost, arrival);
            connection.quantum = quantum;
            connection.add_item(rank, item);
        });
        rank
    }

    fn remove(&mut self, position: QueuePosition) -> Option<QueuedItem> {
        let mut item = None;
        self.update(&position.flow.0, 0, &mut |connection| {
            item = connection.items.remove(&position.rank);
            connection.find_batch();
        });
        item
    }

    /// Charges `cost` along the path, and changes the connection at its end.
    fn update(&mut self, path: &[u64], cost: u64, change: &mut dyn FnMut(&mut FlowNode)) {
        let Some((&name, rest)) = path.split_first() else {
            change(self);
            return self.find_head();
        };
        let child = self.children.entry(name).or_default();
        let rank_before = child.rank();
        if rank_before.is_none() && child.start <= self.virtual_time {
            child.start = self.virtual_time;
            child.is_fresh = true;
        }
        child.start += cost;
        if child.was_fresh {
            self.virtual_time += cost / (self.active.len() as u64 + 2);
        }
        child.update(rest, cost, change);
        if child.rank() != rank_before {
            if let Some(rank) = rank_before {
                self.active.remove(&rank);
            }
            self.active.extend(child.rank().zip(child.head.map(|head| (name, head.cost))));
        }
        if child.head.is_none() && child.start <= self.virtual_time {
            self.children.remove(&name);
        }
        self.find_head();
    }

    /// Fills `path` with the names on the way to the batch. Returns its cost.
    fn pop(&mut self, path: &mut [u64], items_max: usize, take: &mut dyn FnMut(QueuedItem)) -> Option<u64> {
        let Some((served, rest)) = path.split_first_mut() else {
            let mut cost = 0;
            for _ in 0..self.batch.items.min(items_max) {
                let (_, item) = self.items.pop_first()?;
                self.virtual_time += item.cost.div_ceil(self.items.len() as u64 + 1);
                cost += item.cost;
                take(item);
            }
            self.find_batch();
            self.find_head();
            return Some(cost);
        };
        let (_, (name, _)) = self.active.pop_first()?;
        *served = name;
        let child = self.children.get_mut(&name).expect("only idle children are dropped");
        let cost = child.pop(rest, items_max, take).expect("an active child has an item");
        child.start += cost;
        child.was_fresh = std::mem::take(&mut child.is_fresh);
        if child.was_fresh {
            self.virtual_time += cost.div_ceil(self.active.len() as u64 + 1);
        }
        self.active.extend(child.rank().zip(child.head.map(|head| (name, head.cost))));
        let served_start = child.start;
        self.count_service(served_start);
        self.find_head();
        Some(cost)
    }

    /// Most new items rank last, and so need no search.
    fn add_item(&mut self, rank: Rank, item: QueuedItem) {
        let is_last = self.items.last_key_value().is_none_or(|(last, _)| *last < rank);
        self.items.insert(rank, item);
        if !is_last {
            self.find_batch();
        } else if self.batch.items + 1 == self.items.len() {
            self.batch.try_add(item.cost, self.quantum);
        }
    }

    fn find_batch(&mut self) {
        self.batch = NextBatch::default();
        for item in self.items.values() {
            if !self.batch.try_add(item.cost, self.quantum) {
                return;
            }
        }
    }

    /// A round has one service for each child, which pays for the scan at its end. The served child counts as active, because it
    /// has had no time to queue its next item.
    fn count_service(&mut self, served_start: u64) {
        if self.round_services_left > 0 {
            self.round_services_left -= 1;
            return;
        }
        match self.children.values().filter(|child| child.head.is_some()).map(|child| child.start).min() {
            Some(earliest) => {
                self.virtual_time = self.virtual_time.max(earliest.min(served_start));
                self.children.retain(|_, child| child.head.is_some() || child.start > self.virtual_time);
            }
            None => self.children.clear(),
        }
        self.round_services_left = self.children.len();
    }

    fn find_head(&mut self) {
        let of_child = self.active.first_key_value().map(|(rank, (_, cost))| (rank, *cost));
        let next = of_child.or_else(|| self.items.first_key_value().map(|(rank, _)| (rank, self.batch.cost)));
        self.head = next.map(|(&(_, arrival), cost)| Head { cost, arrival });
    }
}
