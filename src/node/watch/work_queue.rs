//! Orders the due polls, or the confirmed changes of sets. Pure.
//!
//! Items keep the order of their arrival while each batch serves them all. Otherwise they form a *backlog*, in which clients take turns
//! by user and address. The items of one client keep their order. A turn covers many of them, so a large fan-out seldom touches the
//! [`FairQueue`].

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::access::UserId;
use raftkv_interthread::events::Requester;
use raftkv_interthread::fair_queue::{FairQueue, Flow};
use raftkv_kv::View;

/// A turn pays this cost in advance. It covers one small page.
const ESTIMATED_COST_BYTES: usize = 2 * 1024;
/// A turn ends with this cost if another client waits.
const QUANTUM_BYTES: usize = 32 * 1024;

#[derive(Debug)]
pub struct WorkQueue<T> {
    len: usize,
    /// The number of items that have waited since the start of the last batch.
    left_over: usize,
    /// They have arrived after the whole backlog.
    arrivals: VecDeque<T>,
    /// Each of these clients has one place in `turns`.
    backlog: BTreeMap<Requester, VecDeque<T>>,
    turns: FairQueue<Requester>,
    current: Option<ClientTurn<T>>,
}

#[derive(Debug)]
struct ClientTurn<T> {
    requester: Requester,
    flow: Flow,
    items: VecDeque<T>,
    cost_bytes: usize,
}

impl<T> Default for WorkQueue<T> {
    fn default() -> WorkQueue<T> {
        WorkQueue {
            len: 0,
            left_over: 0,
            arrivals: VecDeque::new(),
            backlog: BTreeMap::new(),
            turns: FairQueue::default(),
            current: None,
        }
    }
}

impl<T> WorkQueue<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, item: T) {
        self.len += 1;
        self.arrivals.push_back(item);
    }

    /// The batch takes `items_max` items at most. `view` knows the users.
    pub fn begin_batch(&mut self, items_max: usize, view: View<'_>, requester_of: impl Fn(&T) -> Requester) {
        self.end_turn();
        if self.left_over > 0 || self.len > items_max {
            while let Some(requester) = self.arrivals.front().map(&requester_of) {
                let count = self.arrivals.iter().take_while(|item| requester_of(item) == requester).count();
                self.add_to_backlog(requester, count, view);
            }
        }
        self.left_over = self.len;
    }

    /// The first `count` arrivals belong to `requester`.
    fn add_to_backlog(&mut self, requester: Requester, count: usize, view: View<'_>) {
        let items = self.backlog.entry(requester).or_default();
        if items.is_empty() {
            let user = view.access().rights_of(requester.caller).map_or(UserId::NOBODY, |rights| rights.id);
            self.turns.push(Flow::new(user, requester.address(), 0), ESTIMATED_COST_BYTES as u64, requester);
        }
        items.extend(self.arrivals.drain(..count));
    }

    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        let item = if self.len > self.arrivals.len() { self.pop_from_backlog() } else { self.arrivals.pop_front() }?;
        self.len -= 1;
        self.left_over = self.left_over.saturating_sub(1);
        Some(item)
    }

    fn pop_from_backlog(&mut self) -> Option<T> {
        if let Some(turn) = &mut self.current
            && (turn.cost_bytes < QUANTUM_BYTES || self.turns.is_empty())
            && let Some(item) = turn.items.pop_front()
        {
            return Some(item);
        }
        self.end_turn();
        let (flow, requester) = self.turns.pop()?;
        let items = self.backlog.remove(&requester).expect("only a client with items has a turn");
        self.current.insert(ClientTurn { requester, flow, items, cost_bytes: 0 }).items.pop_front()
    }

    /// Counts the cost of the item that [`WorkQueue::pop`] has just returned.
    #[inline]
    pub fn charge(&mut self, cost_bytes: usize) {
        if let Some(turn) = &mut self.current {
            turn.cost_bytes += cost_bytes;
        }
    }

    /// The last turn of a backlog is free, because it has taken nobody's share.
    fn end_turn(&mut self) {
        let Some(ClientTurn { requester, flow, items, cost_bytes }) = self.current.take() else { return };
        if !items.is_empty() {
            self.turns.push(flow, ESTIMATED_COST_BYTES as u64, requester);
            self.backlog.insert(requester, items);
        }
        if cost_bytes > ESTIMATED_COST_BYTES && !self.turns.is_empty() {
            self.turns.charge(flow, (cost_bytes - ESTIMATED_COST_BYTES) as u64);
        }
    }
}
