//! Tracks the memory of the requests that wait for the scheduler's admission, and limits this memory by backpressure.
//!
//! The event loop asks [`WaitingRequests`] whether it may read from a connection, and how much. An *ordered* connection
//! (lines, frames or RESP) keeps its requests in order. A *multiplexed* connection (HTTP or gRPC) carries independent
//! *calls*. The code does no I/O and reads no clock.
//!
//! | connection | where its requests wait | when the loop stops reading from it |
//! |---|---|---|
//! | ordered | in its own [`OrderedQueue`]; one entry in the fair queue stands for the oldest requests | while any of its requests waits |
//! | multiplexed | each in a fair queue, so that a small call or a keep-alive can overtake | while its waiting calls weigh more than its share of `SHARED_WEIGHT` |
//!
//! The *weight* of a request is its memory, capped at [`WEIGHT_MAX`]. As the total weight grows, the loop reads fewer
//! bytes from each socket. Smaller reads help little against large requests, so the weight has a cap.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::Request;
use raftkv_api::access::{Caller, UserId};
use raftkv_base::{Moment, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{CLEAN_UP_PART, ConnectionId, Requester};
use raftkv_interthread::fair_queue::Flow;

use crate::PendingRequest;
use crate::dispatcher::pending_calls::CallAddress;
use crate::dispatcher::scheduler::demand::Demand;
use crate::dispatcher::scheduler::{Scheduler, SchedulerPosition};

/// One entry in the fair queue covers the first requests of an ordered connection, up to this cost.
const QUANTUM: u64 = 32 * 1024;
/// A multiplexed connection has a backlog if its waiting calls weigh more than this. The scheduler then does not treat
/// the connection as a light writer, a client with few writes that needs low latency.
const BACKLOG_WEIGHT: usize = 32 * 1024;
/// The protocol's extra memory for each waiting call, in addition to the request itself.
const CALL_OVERHEAD_BYTES: usize = 2048;
/// The largest weight of one request.
const WEIGHT_MAX: usize = 128 * 1024;
/// The budget for the weight of all waiting requests. Each multiplexed connection may use a quarter of the unused
/// budget. In this file, that amount is the connection's *share*.
const SHARED_WEIGHT: usize = 16 * 1024 * 1024;
/// The lower bound of [`WaitingRequests::read_bytes_max`].
const READ_BYTES_MIN: usize = 2048;
/// While the waiting requests hold this much memory, a connection with waiting calls may not begin another large
/// message.
const LARGE_MESSAGES_BYTES: usize = 8 * 1024 * 1024;
/// The hard limit for the memory of the waiting requests. The limit is needed because backpressure can't stop a client
/// that abandons its calls. At the limit, further calls get `busy`, unless they fit into [`RESERVE_BYTES`].
const CALLS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// The *reserve*: small calls may exceed [`CALLS_BYTES_MAX`] by this much.
const RESERVE_BYTES: usize = 16 * 1024 * 1024;
/// A client may use the reserve only while its waiting small calls hold less than this many bytes.
const CLIENT_RESERVE_BYTES: usize = 1024 * 1024;
const SMALL_CALL_BYTES_MAX: usize = 16 * 1024;
/// The cache from callers to users is emptied when it has this many entries.
const KNOWN_CALLERS_MAX: usize = 16 * 1024;

/// An entry in a fair queue.
pub(super) enum QueuedWork {
    /// The first `requests` in the [`OrderedQueue`] of this connection.
    Ordered {
        id: ConnectionId,
        requests: usize,
    },
    Call(Box<QueuedCall>),
}

/// A request of a multiplexed connection.
pub(super) struct CallRequest {
    pub address: CallAddress,
    pub requester: Requester,
    pub request: Request,
}

/// A request of a multiplexed connection in the fair queue. `since` is the start of its wait.
pub(super) struct QueuedCall {
    pub call: CallRequest,
    pub demand: Demand,
    pub since: Moment,
    pub deadline: Option<Moment>,
}

impl QueuedCall {
    fn is_small(&self) -> bool {
        self.demand.memory_bytes <= SMALL_CALL_BYTES_MAX
    }
}

/// A request of an ordered connection that waits for admission. `since` is the start of its wait.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub pending: PendingRequest,
    /// The class and the cost of the request. The field is `None` if the request bypasses the admission windows. Such a
    /// request waits only for the earlier requests of its connection.
    pub demand: Option<Demand>,
    pub since: Moment,
}

/// The waiting requests of one ordered connection, oldest first.
#[derive(Debug, Default)]
pub(super) struct OrderedQueue {
    requests: VecDeque<QueuedRequest>,
    /// The connection's entry in the fair queue, if it has one.
    /// Between two turns, the entry exists if and only if `requests` is not empty.
    position: Option<SchedulerPosition>,
}

impl OrderedQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// A deliberate bug for test builds: the newest request overtakes the waiting requests.
    #[cfg(feature = "mutants")]
    fn mutant_overtake(&mut self) {
        use raftkv_base::guard::{Guard, mutant};
        let may_be_first = self.position.is_none() && self.requests.back().is_some_and(|last| last.demand.is_some());
        if may_be_first && mutant(Guard::WaitingOrdered) {
            self.requests.rotate_right(1);
        }
    }

    /// Adds an entry for the oldest requests to the fair queue, unless the connection already has an entry. The entry
    /// covers requests of one class, up to a total cost of [`QUANTUM`].
    pub fn schedule(&mut self, id: ConnectionId, flow: Flow, scheduler: &mut Scheduler<QueuedWork>) {
        let Some(first) = self.requests.front().filter(|_| self.position.is_none()) else { return };
        let first = first.demand.expect("a request without a demand leaves with the one before it");
        let mut cost = first.cost();
        let mut requests = 1;
        for next in self.requests.iter().skip(1) {
            match next.demand {
                Some(next)
                    if next.class != first.class || cost + next.cost() > lowered!("waiting_quantum", QUANTUM) =>
                {
                    break;
                }
                next => cost += next.map_or(0, Demand::cost),
            }
            requests += 1;
        }
        self.position = Some(scheduler.enqueue(first.class, flow, cost, QueuedWork::Ordered { id, requests }));
    }
}

/// The values in force for [`SHARED_WEIGHT`], [`LARGE_MESSAGES_BYTES`] and [`CALLS_BYTES_MAX`]. A small budget lowers them.
struct WaitingLimits {
    shared_weight: usize,
    large_messages_bytes: usize,
    calls_bytes: usize,
}

impl WaitingLimits {
    fn within(budget_bytes: usize) -> WaitingLimits {
        WaitingLimits {
            shared_weight: lowered!(SHARED_WEIGHT).min(budget_bytes / 4),
            large_messages_bytes: lowered!(LARGE_MESSAGES_BYTES).min(budget_bytes / 8),
            calls_bytes: lowered!(CALLS_BYTES_MAX).min(budget_bytes),
        }
    }
}

impl Default for WaitingLimits {
    fn default() -> WaitingLimits {
        WaitingLimits::within(usize::MAX)
    }
}

/// Totals over the requests that wait for admission at one loop.
#[derive(Default)]
pub struct WaitingRequests {
    limits: WaitingLimits,
    /// The part of the port's loan that requests take. The node has read these requests, so it must also let them wait.
    pub(super) borrowed_bytes: usize,
    /// `count`, `bytes` and `weight` are sums over the requests in the fair queues and in each [`OrderedQueue`].
    count: usize,
    bytes: usize,
    weight: usize,
    /// The position of each waiting multiplexed request, by its connection, its call, and its number within the call.
    calls: BTreeMap<(ConnectionId, u32, u16), SchedulerPosition>,
    /// The weight of the waiting calls of each multiplexed connection that has any.
    connection_weights: BTreeMap<ConnectionId, usize>,
    /// The memory of each client's waiting small calls. The totals are kept for each client, not for each connection,
    /// because a client could otherwise get more of the reserve by opening more connections.
    small_call_bytes: BTreeMap<Requester, usize>,
    /// Caches the user of each caller (a password, token or certificate), because the look-up needs the lock of the
    /// state. The fair queue needs the user, since one user may have many credentials.
    users: BTreeMap<Caller, UserId>,
}

impl WaitingRequests {
    pub(super) fn set_budget(&mut self, budget_bytes: usize) {
        self.limits = WaitingLimits::within(budget_bytes);
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn flow_of(&mut self, shared: &SharedState, requester: Requester, id: ConnectionId) -> Flow {
        if self.users.len() >= lowered!(KNOWN_CALLERS_MAX) {
            self.users.clear();
        }
        let user = *self.users.entry(requester.caller).or_insert_with(|| shared.served.user_of(requester.caller));
        Flow::new(user, requester.address(), id.number())
    }

    fn add(&mut self, requests: u32, bytes: usize) {
        self.count += requests as usize;
        self.bytes += bytes;
        self.weight += bytes.min(WEIGHT_MAX);
    }

    fn subtract(&mut self, requests: u32, bytes: usize) {
        self.count -= requests as usize;
        self.bytes -= bytes;
        self.weight -= bytes.min(WEIGHT_MAX);
    }

    /// The size limit for one read from a socket. Backpressure acts only after a read, so each connection can exceed
    /// its share by one read. With thousands of waiting connections, the reads must therefore be small.
    #[inline]
    pub fn read_bytes_max(&self) -> usize {
        ((2 * self.limits.shared_weight).saturating_sub(self.weight) / 256).max(READ_BYTES_MIN)
    }

    // ---- ordered connections -------------------------------------------------------------------------------

    pub(super) fn push_ordered(&mut self, queue: &mut OrderedQueue, request: QueuedRequest) {
        self.add(request.pending.requests, request.demand.map_or(0, |demand| demand.memory_bytes));
        queue.requests.push_back(request);
        #[cfg(feature = "mutants")]
        queue.mutant_overtake();
    }

    /// Removes the first `requests` from `queue`, after the connection's entry has left the fair queue. The next
    /// requests may need no capacity in an admission window. This method removes such requests too.
    pub(super) fn take_ordered(&mut self, queue: &mut OrderedQueue, requests: usize) -> VecDeque<QueuedRequest> {
        queue.position = None;
        let unscheduled = queue.requests.iter().skip(requests).take_while(|next| next.demand.is_none()).count();
        let taken = if requests + unscheduled >= queue.requests.len() {
            std::mem::take(&mut queue.requests)
        } else {
            queue.requests.drain(..requests + unscheduled).collect()
        };
        for request in &taken {
            self.subtract(request.pending.requests, request.demand.map_or(0, |demand| demand.memory_bytes));
        }
        taken
    }

    /// Removes all waiting requests of a connection, and its entry in the fair queue.
    pub(super) fn take_all_ordered(
        &mut self,
        queue: &mut OrderedQueue,
        scheduler: &mut Scheduler<QueuedWork>,
    ) -> VecDeque<QueuedRequest> {
        if let Some(position) = queue.position {
            scheduler.remove(position);
        }
        self.take_ordered(queue, queue.requests.len())
    }

    // ---- multiplexed connections ---------------------------------------------------------------------------

    /// Whether the memory limit lets this call wait.
    ///
    /// A failed call may send a clean-up request, for example to leave the queue of a lock. Such a request is always
    /// accepted, because no client would repeat it. Each clean-up follows an admitted request of an open call, so the
    /// number of clean-ups is bounded.
    pub(super) fn accepts(&self, queued: &QueuedCall) -> bool {
        let (_, tag) = queued.call.address;
        self.bytes < self.limits.calls_bytes + self.borrowed_bytes
            || tag.part == CLEAN_UP_PART
            || self.fits_reserve(queued)
    }

    fn fits_reserve(&self, queued: &QueuedCall) -> bool {
        queued.is_small()
            && self.bytes < self.limits.calls_bytes + self.borrowed_bytes + RESERVE_BYTES
            && self
                .small_call_bytes
                .get(&queued.call.requester)
                .is_none_or(|bytes| *bytes < lowered!(CLIENT_RESERVE_BYTES))
    }

    pub(super) fn push_call(&mut self, flow: Flow, queued: QueuedCall, scheduler: &mut Scheduler<QueuedWork>) {
        let (id, tag) = queued.call.address;
        let demand = queued.demand;
        let bytes = demand.memory_bytes + CALL_OVERHEAD_BYTES;
        self.add(1, bytes);
        *self.connection_weights.entry(id).or_default() += bytes.min(WEIGHT_MAX);
        if queued.is_small() {
            *self.small_call_bytes.entry(queued.call.requester).or_default() += bytes;
        }
        let position = scheduler.enqueue(demand.class, flow, demand.cost(), QueuedWork::Call(Box::new(queued)));
        self.calls.insert((id, tag.call, tag.part), position);
    }

    /// Subtracts a call that has left the fair queue from all totals.
    pub(super) fn forget_call(&mut self, queued: &QueuedCall) {
        let (id, tag) = queued.call.address;
        let bytes = queued.demand.memory_bytes + CALL_OVERHEAD_BYTES;
        self.subtract(1, bytes);
        self.calls.remove(&(id, tag.call, tag.part));
        reduce_total(&mut self.connection_weights, id, bytes.min(WEIGHT_MAX));
        if queued.is_small() {
            reduce_total(&mut self.small_call_bytes, queued.call.requester, bytes);
        }
    }

    /// The position of a waiting request of this call. Returns `None` if no request of the call waits.
    pub(super) fn find_call(&self, id: ConnectionId, call: u32) -> Option<SchedulerPosition> {
        self.calls.range((id, call, 0)..=(id, call, u16::MAX)).next().map(|(_, position)| *position)
    }

    /// Whether the waiting calls of a multiplexed connection exceed its share. The loop then does not read from it.
    #[inline]
    pub fn is_over_share(&self, id: ConnectionId) -> bool {
        self.connection_weights
            .get(&id)
            .is_some_and(|weight| *weight > self.limits.shared_weight.saturating_sub(self.weight) / 4)
    }

    #[inline]
    pub(super) fn may_receive_large(&self, id: ConnectionId) -> bool {
        self.bytes < self.limits.large_messages_bytes || !self.has_calls(id)
    }

    #[inline]
    pub(super) fn has_backlog(&self, id: ConnectionId) -> bool {
        self.connection_weights.get(&id).is_some_and(|weight| *weight > lowered!(BACKLOG_WEIGHT))
    }

    #[inline]
    pub(super) fn has_calls(&self, id: ConnectionId) -> bool {
        self.connection_weights.contains_key(&id)
    }
}

/// Subtracts `amount` from the total of `key`, and removes the entry when it reaches zero.
fn reduce_total<K: Ord>(totals: &mut BTreeMap<K, usize>, key: K, amount: usize) {
    let total = totals.get_mut(&key).expect("the call has added its amount");
    *total -= amount;
    if *total == 0 {
        totals.remove(&key);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl OrderedQueue {
    pub fn pending(&self) -> impl ExactSizeIterator<Item = &PendingRequest> {
        self.requests.iter().map(|queued| &queued.pending)
    }

    pub fn check_invariants(&self) {
        assert_eq!(self.position.is_some(), !self.is_empty(), "whether the fair queue has an entry for {self:?}");
        assert!(
            self.requests.front().is_none_or(|first| first.demand.is_some()),
            "the first request need not wait: {self:?}"
        );
    }
}

#[cfg(any(test, feature = "mutants"))]
impl WaitingRequests {
    /// `queues` has the queue of each ordered connection.
    pub(super) fn check_invariants<'a>(
        &self,
        queues: impl Iterator<Item = &'a OrderedQueue>,
        scheduler: &Scheduler<QueuedWork>,
    ) {
        let (mut count, mut bytes, mut weight) = (0, 0, 0);
        for queued in queues.flat_map(|queue| &queue.requests) {
            let memory_bytes = queued.demand.map_or(0, |demand| demand.memory_bytes);
            count += queued.pending.requests as usize;
            bytes += memory_bytes;
            weight += memory_bytes.min(WEIGHT_MAX);
        }
        // These maps allocate only while calls wait.
        let (mut connection_weights, mut small_call_bytes) = (BTreeMap::new(), BTreeMap::new());
        let mut calls = 0;
        for waiter in scheduler.waiters() {
            let QueuedWork::Call(queued) = waiter else { continue };
            let (id, tag) = queued.call.address;
            assert!(self.calls.contains_key(&(id, tag.call, tag.part)), "{tag:?} of {id:?} waits without a position");
            let call_bytes = queued.demand.memory_bytes + CALL_OVERHEAD_BYTES;
            calls += 1;
            bytes += call_bytes;
            weight += call_bytes.min(WEIGHT_MAX);
            *connection_weights.entry(id).or_default() += call_bytes.min(WEIGHT_MAX);
            if queued.is_small() {
                *small_call_bytes.entry(queued.call.requester).or_default() += call_bytes;
            }
        }
        assert_eq!(
            (self.count, self.bytes, self.weight),
            (count + calls, bytes, weight),
            "the count, bytes and weight of the waiting requests"
        );
        assert_eq!(self.calls.len(), calls, "the positions of waiting calls");
        assert_eq!(self.connection_weights, connection_weights, "the weights of the waiting calls");
        assert_eq!(self.small_call_bytes, small_call_bytes, "the bytes of the waiting small calls");
        assert!(self.users.len() <= KNOWN_CALLERS_MAX, "{} callers are cached", self.users.len());
    }
}
