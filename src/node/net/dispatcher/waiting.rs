//! The requests that wait for the scheduler, and the backpressure that keeps them few. Pure.
//!
//! | connection | its requests wait | the loop stops reading from it |
//! |---|---|---|
//! | ordered | in its own [`OrderedQueue`]; the scheduler knows only the first ones | while any request waits |
//! | multiplexed | each in the scheduler, so a small call or a keep-alive can pass | while it has more than its share of the waiting calls |

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::Request;
use raftkv_api::access::{Caller, UserId};
use raftkv_base::Moment;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{CLEAN_UP_PART, ConnectionId, Requester};
use raftkv_interthread::fair_queue::Flow;

use crate::PendingRequest;
use crate::dispatcher::pending_calls::CallAddress;
use crate::dispatcher::scheduler::demand::Demand;
use crate::dispatcher::scheduler::{Scheduler, SchedulerPosition};

/// An ordered connection's turn covers its first requests up to this cost.
const QUANTUM: u64 = 32 * 1024;
/// A multiplexed connection with more waiting weight is no light writer.
const BACKLOG_WEIGHT: usize = 32 * 1024;
/// The memory of a waiting call in its protocol.
const CALL_OVERHEAD_BYTES: usize = 2048;
/// The *weight* of a request is its memory up to this size. Reading less helps little against larger requests.
const WEIGHT_MAX: usize = 128 * 1024;
/// The budget for the weight of all waiting requests. The loop stops reading from a multiplexed connection whose weight exceeds a
/// quarter of the unused budget. See also [`WaitingRequests::read_bytes_max`].
const SHARED_WEIGHT: usize = 16 * 1024 * 1024;
const READ_BYTES_MIN: usize = 2048;
/// From this memory on, only connections without waiting calls may begin a large message.
const LARGE_MESSAGES_BYTES: usize = 8 * 1024 * 1024;
/// Backpressure can't stop a client that abandons its calls. Reached: further calls get `busy`, unless they fit the reserve.
const CALLS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Further room for small calls, and the most memory of one client's small calls with which it may use that room.
const RESERVE_BYTES: usize = 16 * 1024 * 1024;
const CLIENT_RESERVE_BYTES: usize = 1024 * 1024;
const SMALL_CALL_BYTES_MAX: usize = 16 * 1024;
/// Reached: the cache of users is emptied.
const KNOWN_CALLERS_MAX: usize = 16 * 1024;

/// An item in the scheduler.
pub(super) enum QueuedWork {
    /// The first `requests` of an [`OrderedQueue`].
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

#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub pending: PendingRequest,
    /// `None`: it waits only for the earlier requests of its connection.
    pub demand: Option<Demand>,
    pub since: Moment,
}

#[derive(Debug, Default)]
pub(super) struct OrderedQueue {
    requests: VecDeque<QueuedRequest>,
    position: Option<SchedulerPosition>,
}

impl OrderedQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The newest request passes the waiting ones.
    #[cfg(feature = "mutants")]
    fn mutant_overtake(&mut self) {
        use raftkv_base::guard::{Guard, holds};
        let may_be_first = self.position.is_none() && self.requests.back().is_some_and(|last| last.demand.is_some());
        if may_be_first && !holds(Guard::WaitingOrdered) {
            self.requests.rotate_right(1);
        }
    }

    /// Asks for a turn for the first requests, unless the connection waits for one. The first request has a demand.
    pub fn schedule(&mut self, id: ConnectionId, flow: Flow, scheduler: &mut Scheduler<QueuedWork>) {
        let Some(first) = self.requests.front().filter(|_| self.position.is_none()) else { return };
        let first = first.demand.expect("a request without a demand leaves with the one before it");
        let mut cost = first.cost();
        let mut requests = 1;
        for next in self.requests.iter().skip(1) {
            match next.demand {
                Some(next) if next.class != first.class || cost + next.cost() > QUANTUM => break,
                next => cost += next.map_or(0, Demand::cost),
            }
            requests += 1;
        }
        self.position = Some(scheduler.enqueue(first.class, flow, cost, QueuedWork::Ordered { id, requests }));
    }
}

#[derive(Default)]
pub struct WaitingRequests {
    count: usize,
    bytes: usize,
    weight: usize,
    /// By connection, call and part.
    calls: BTreeMap<(ConnectionId, u32, u16), SchedulerPosition>,
    connection_weights: BTreeMap<ConnectionId, usize>,
    /// By client, because each new connection would otherwise get a part of the reserve.
    small_call_bytes: BTreeMap<Requester, usize>,
    /// A user may have many credentials. The look-up needs the lock of the state.
    users: BTreeMap<Caller, UserId>,
}

impl WaitingRequests {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn flow_of(&mut self, shared: &SharedState, requester: Requester, id: ConnectionId) -> Flow {
        if self.users.len() >= KNOWN_CALLERS_MAX {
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

    /// Each connection may bring one read more than its share. So with thousands of waiting connections, the reads must be small.
    #[inline]
    pub fn read_bytes_max(&self) -> usize {
        ((2 * SHARED_WEIGHT).saturating_sub(self.weight) / 256).max(READ_BYTES_MIN)
    }

    // ---- ordered connections -------------------------------------------------------------------------------

    pub(super) fn push_ordered(&mut self, queue: &mut OrderedQueue, request: QueuedRequest) {
        self.add(request.pending.requests, request.demand.map_or(0, |demand| demand.memory_bytes));
        queue.requests.push_back(request);
        #[cfg(feature = "mutants")]
        queue.mutant_overtake();
    }

    /// Ends the connection's wait for a turn. Takes its first `requests`, and those after them that need no turn.
    pub(super) fn take_ordered(&mut self, queue: &mut OrderedQueue, requests: usize) -> VecDeque<QueuedRequest> {
        queue.position = None;
        let unmetered = queue.requests.iter().skip(requests).take_while(|next| next.demand.is_none()).count();
        let taken = if requests + unmetered >= queue.requests.len() {
            std::mem::take(&mut queue.requests)
        } else {
            queue.requests.drain(..requests + unmetered).collect()
        };
        for request in &taken {
            self.subtract(request.pending.requests, request.demand.map_or(0, |demand| demand.memory_bytes));
        }
        taken
    }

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

    /// Nobody repeats a refused clean-up. Each one follows an admitted request of an open call, so their number is bounded.
    pub(super) fn accepts(&self, queued: &QueuedCall) -> bool {
        let (_, tag) = queued.call.address;
        self.bytes < CALLS_BYTES_MAX || tag.part == CLEAN_UP_PART || self.fits_reserve(queued)
    }

    fn fits_reserve(&self, queued: &QueuedCall) -> bool {
        queued.is_small()
            && self.bytes < CALLS_BYTES_MAX + RESERVE_BYTES
            && self.small_call_bytes.get(&queued.call.requester).is_none_or(|bytes| *bytes < CLIENT_RESERVE_BYTES)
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

    /// The call has left the scheduler.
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

    /// The position of a waiting request of this call.
    pub(super) fn find_call(&self, id: ConnectionId, call: u32) -> Option<SchedulerPosition> {
        self.calls.range((id, call, 0)..=(id, call, u16::MAX)).next().map(|(_, position)| *position)
    }

    /// Whether the loop must not read from this multiplexed connection.
    #[inline]
    pub fn is_over_share(&self, id: ConnectionId) -> bool {
        self.connection_weights.get(&id).is_some_and(|weight| *weight > SHARED_WEIGHT.saturating_sub(self.weight) / 4)
    }

    #[inline]
    pub(super) fn may_receive_large(&self, id: ConnectionId) -> bool {
        self.bytes < LARGE_MESSAGES_BYTES || !self.has_calls(id)
    }

    #[inline]
    pub(super) fn has_backlog(&self, id: ConnectionId) -> bool {
        self.connection_weights.get(&id).is_some_and(|weight| *weight > BACKLOG_WEIGHT)
    }

    #[inline]
    pub(super) fn has_calls(&self, id: ConnectionId) -> bool {
        self.connection_weights.contains_key(&id)
    }
}

/// Removes a total that reaches zero.
fn reduce_total<K: Ord>(totals: &mut BTreeMap<K, usize>, key: K, amount: usize) {
    let total = totals.get_mut(&key).expect("the call has added its amount");
    *total -= amount;
    if *total == 0 {
        totals.remove(&key);
    }
}
