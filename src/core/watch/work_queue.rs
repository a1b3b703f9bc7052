//! A queue that shares the watch engine's time fairly among clients. The engine takes the items in bounded batches. It
//! has one queue for the watchers' requests for events (polls), and one queue for the calls that add or remove watches.
//!
//! As long as each batch can serve all items, the items leave in the order of their arrival. Otherwise the items move
//! into a *backlog*, with one list for each client. A [`FairQueue`] then picks the next client by its user and address.
//! That client is served for one *quantum*: a fixed amount of work, measured in bytes.
//!
//! A quantum covers many items. So the fair queue is seldom used, even if a write wakes thousands of watchers. The
//! items of one client always keep their order.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::access::UserId;
use raftkv_base::lowered;
use raftkv_interthread::events::Requester;
use raftkv_interthread::fair_queue::{FairQueue, Flow};
use raftkv_kv::View;

/// The fair queue charges this cost before a quantum begins. The cost equals one small answer. The rest of the real
/// cost is charged when the quantum ends.
const ESTIMATED_COST_BYTES: usize = 2 * 1024;
/// A quantum ends at this cost if another client waits.
const QUANTUM_BYTES: usize = 32 * 1024;

#[derive(Debug)]
pub struct WorkQueue<T> {
    len: usize,
    /// The number of items that the last batch has left unserved. Items that arrived during or after that batch do not
    /// count.
    left_over: usize,
    /// The items that are newer than the whole backlog, in the order of their arrival.
    arrivals: VecDeque<T>,
    /// The items of each waiting client. Each of these clients has one entry in `clients`.
    backlog: BTreeMap<Requester, VecDeque<T>>,
    clients: FairQueue<Requester>,
    current: Option<Quantum<T>>,
}

/// The client that is being served, with its remaining items and the cost of its served items.
#[derive(Debug)]
struct Quantum<T> {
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
            clients: FairQueue::default(),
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

    /// Prepares a batch of at most `items_max` items. If the engine can't keep up, the arrivals move into the backlog.
    /// The queue looks up the user of each client in `view`.
    pub fn begin_batch(&mut self, items_max: usize, view: View<'_>, requester_of: impl Fn(&T) -> Requester) {
        self.end_quantum();
        if self.left_over > 0 || self.len > items_max {
            while let Some(requester) = self.arrivals.front().map(&requester_of) {
                let count = self.arrivals.iter().take_while(|item| requester_of(item) == requester).count();
                self.add_to_backlog(requester, count, view);
            }
        }
        self.left_over = self.len;
    }

    /// Moves the first `count` arrivals, which all belong to `requester`, into the backlog.
    fn add_to_backlog(&mut self, requester: Requester, count: usize, view: View<'_>) {
        let items = self.backlog.entry(requester).or_default();
        if items.is_empty() {
            let user = view.access().rights_of(requester.caller).map_or(UserId::NOBODY, |rights| rights.id);
            self.clients.push(Flow::new(user, requester.address(), 0), ESTIMATED_COST_BYTES as u64, requester);
        }
        items.extend(self.arrivals.drain(..count));
    }

    #[inline]
    pub fn pop(&mut self) -> Option<T> {
        let has_backlog = self.len > self.arrivals.len();
        let item = if has_backlog { self.pop_from_backlog() } else { self.arrivals.pop_front() }?;
        self.len -= 1;
        self.left_over = self.left_over.saturating_sub(1);
        Some(item)
    }

    fn pop_from_backlog(&mut self) -> Option<T> {
        if let Some(quantum) = &mut self.current
            && (quantum.cost_bytes < lowered!("watch_quantum_bytes", QUANTUM_BYTES) || self.clients.is_empty())
            && let Some(item) = quantum.items.pop_front()
        {
            return Some(item);
        }
        self.end_quantum();
        let (flow, requester) = self.clients.pop()?;
        let items = self.backlog.remove(&requester).expect("only a client with items is in the fair queue");
        self.current.insert(Quantum { requester, flow, items, cost_bytes: 0 }).items.pop_front()
    }

    /// Charges the cost of an item to its client. Call this method after [`WorkQueue::pop`] has returned the item.
    #[inline]
    pub fn charge(&mut self, cost_bytes: usize) {
        if let Some(quantum) = &mut self.current {
            quantum.cost_bytes += cost_bytes;
        }
    }

    /// Returns the client's remaining items to the backlog, and charges the rest of its cost. The method skips this
    /// charge if no client is waiting, because the work has then delayed nobody.
    fn end_quantum(&mut self) {
        let Some(Quantum { requester, flow, items, cost_bytes }) = self.current.take() else { return };
        if !items.is_empty() {
            self.clients.push(flow, ESTIMATED_COST_BYTES as u64, requester);
            self.backlog.insert(requester, items);
        }
        if cost_bytes > ESTIMATED_COST_BYTES && !self.clients.is_empty() {
            self.clients.charge(flow, (cost_bytes - ESTIMATED_COST_BYTES) as u64);
        }
    }
}
