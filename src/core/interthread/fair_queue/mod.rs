//! A hierarchical fair queue. It shares the service equally among users, a user's share among its addresses, and an
//! address's share among its connections. Shares are measured in the cost of the served items. Pure.
//!
//! The queue is a tree with one level each for users, addresses and connections. Each node runs weighted fair queueing
//! over its children. It keeps a *virtual time*, in units of cost. A child's *start* is the virtual time up to which it
//! has been served. Its *finish* is its start plus the cost of its next item. The child with the earliest finish goes
//! next, so a small item passes the large items of its siblings.
//!
//! A *round* has one service for each child. A child has *debt* while its start is ahead of the virtual time.
//!
//! | event | effect |
//! |---|---|
//! | an idle child gets an item | its start rises to the virtual time, so idleness earns no credit |
//! | such a *fresh* child is served | the virtual time advances by one share of the cost, so a stream of new children starves nobody |
//! | a round of services ends | the virtual time rises to the earliest start; idle children without debt are dropped |
//!
//! With a *quantum*, one service takes a *batch*: several items of a connection, up to that cost. Their replies then
//! share system calls. The finish of such a connection counts the whole batch, so that several small items of another
//! connection pass it.
//!
//! Each operation takes amortised logarithmic time. A small item can overtake a large item of the same connection. So a
//! connection that must keep its order queues only one item at a time.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

#[cfg(any(test, feature = "mutants"))]
mod invariants;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use raftkv_api::access::UserId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::lowered;

/// Bounds the search for the end of a batch.
const BATCH_ITEMS_MAX: usize = 128;
/// An item stays out of a batch if it costs more than this multiple of the batch so far. Otherwise the small items of
/// the batch would wait as long as the large item.
const BATCH_GROWTH_MAX: u64 = 8;

/// The path of an item through the tree: the numbers of its user, its address and its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow([u64; 3]);

impl Flow {
    pub fn new(user: UserId, address: IpAddr, connection: u64) -> Flow {
        if mutant(Guard::SharesFair) { Flow([0; 3]) } else { Flow([user.0, address_number(address), connection]) }
    }
}

/// Hashes an IPv6 address into 64 bits. If two addresses collide, they only divide one share.
fn address_number(address: IpAddr) -> u64 {
    const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => {
            ((address.to_bits() >> 64) as u64).wrapping_mul(ODD_MULTIPLIER) ^ address.to_bits() as u64
        }
    }
}

/// The order of service: the finish, and then the number of the arrival, which breaks ties.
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
    /// The tree holds only the slots of this table. So the tree is not generic, and its code exists once for all types
    /// of items.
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

    /// The items, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.iter().flatten()
    }

    /// Adds an item. Its flow pays `cost` when the item is served. The cost may be an estimate: see
    /// [`FairQueue::charge`].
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

    /// Removes an item, and charges its flow nothing. `None`: the item has already left the queue.
    pub fn remove(&mut self, position: QueuePosition) -> Option<T> {
        self.root.remove(position).map(|item| self.take(item))
    }

    /// Charges `flow` for a served item that has cost `excess` more than its estimate.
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
        let fits = self.items == 0 || (self.items < lowered!(BATCH_ITEMS_MAX) && cost <= capacity);
        if fits {
            self.items += 1;
            self.cost += cost;
        }
        fits
    }
}

#[derive(Debug, Default)]
struct FlowNode {
    /// The virtual time of the parent up to which this node has been served.
    start: u64,
    /// The node was idle and had no debt when it got its next item, and has not been served since.
    is_fresh: bool,
    /// The node was fresh at its last service. A later charge for that service then advances the parent's virtual time
    /// too.
    was_fresh: bool,
    /// `None`: the node is idle.
    head: Option<Head>,
    virtual_time: u64,
    children: BTreeMap<u64, Box<FlowNode>>,
    /// The children that have items, in the order of service. Each value holds the child's name and the cost of its
    /// next batch.
    active: BTreeMap<Rank, (u64, u64)>,
    round_services_left: usize,
    /// The items of a connection. The other levels have only children. Each item is ranked like a fresh child.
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

    /// Charges `cost` to each node along `path`, calls `change` with the connection at its end, and ranks these nodes
    /// again.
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
            if let Some((rank, head)) = child.rank().zip(child.head) {
                self.active.insert(rank, (name, head.cost));
            }
        }
        if child.head.is_none() && child.start <= self.virtual_time {
            self.children.remove(&name);
        }
        self.find_head();
    }

    /// Passes the items of the next batch to `take`, and fills `path` with the names on the way to their connection.
    /// Returns the cost of these items.
    fn pop(&mut self, path: &mut [u64], items_max: usize, take: &mut dyn FnMut(QueuedItem)) -> Option<u64> {
        let Some((served, rest)) = path.split_first_mut() else { return self.pop_items(items_max, take) };
        let (_, (name, _)) = self.active.pop_first()?;
        *served = name;
        let child = self.children.get_mut(&name).expect("only idle children are dropped");
        let cost = child.pop(rest, items_max, take).expect("an active child has an item");
        child.start += cost;
        child.was_fresh = std::mem::take(&mut child.is_fresh);
        if child.was_fresh {
            self.virtual_time += cost.div_ceil(self.active.len() as u64 + 1);
        }
        if let Some((rank, head)) = child.rank().zip(child.head) {
            self.active.insert(rank, (name, head.cost));
        }
        let served_start = child.start;
        self.count_service(served_start);
        self.find_head();
        Some(cost)
    }

    /// The end of [`FlowNode::pop`], at a connection.
    #[inline]
    fn pop_items(&mut self, items_max: usize, take: &mut dyn FnMut(QueuedItem)) -> Option<u64> {
        let mut cost = 0;
        for _ in 0..self.batch.items.min(items_max) {
            let (_, item) = self.items.pop_first()?;
            self.virtual_time += item.cost.div_ceil(self.items.len() as u64 + 1);
            cost += item.cost;
            take(item);
        }
        self.find_batch();
        self.find_head();
        Some(cost)
    }

    /// Adds an item to a connection. Most new items rank last. They can only extend the next batch, so it needs no new search.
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

    /// Counts a service, and ends the round after the last one. The end of a round scans all children, so a round has
    /// as many services as children, which keeps the amortised cost low.
    ///
    /// The virtual time never passes `served_start`, the start of the child that was just served. That child may seem
    /// idle only because it has had no time to queue its next item.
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
