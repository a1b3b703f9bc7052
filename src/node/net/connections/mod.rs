//! The table of one event loop's connections, both of clients and of other nodes (*peers*).
//!
//! [`ConnectionTable`] owns the sockets and the poller, which reports their events. The table knows which connections
//! have work, when their deadlines pass, and how much memory they hold. The modules `clients` and `peers` decode the
//! bytes. Only the loop's own thread uses the table. A *turn* is one pass through the loop.
//!
//! | file | content |
//! |---|---|
//! | `connection` | one connection, with its role |
//! | `transport` | TLS on the socket |
//! | `work_queues` | the lists of connections that must be read or written |
//! | `deadlines` | the deadlines of the connections |
//! | `pauses` | detects the time for which the process was stopped |
//! | `backpressure` | counts the memory of the connections, and makes clients wait for it |
//! | `invariants` | checks the table in tests |

pub(crate) mod backpressure;
pub(crate) mod connection;
mod deadlines;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
pub(crate) mod pauses;
pub(crate) mod transport;
pub(crate) mod work_queues;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_interthread::events::ConnectionId;
use raftkv_metrics::NetCounters;

use crate::NetLimits;
use crate::clients::lingering::LingerState;
use crate::clients::reserve::Affordability;
use crate::connections::backpressure::Backpressure;
use crate::connections::connection::{ConnectionRole, OpenConnection, PeerInput};
use crate::connections::pauses::pause_in;
use crate::connections::work_queues::WorkQueues;
use crate::listening::ConnectionPool;
use crate::memory::ledger::MemoryLedger;
use crate::network::{Interest, Poller, SocketEvent, Token};
use crate::port::{PortCounts, PortHandles};
use crate::slots::Slots;

/// The sockets of a port are a crowd if the node can't promise this much to each.
const WIDE_SOCKET_BYTES: usize = 256 * 1024;

const _: () = assert!(usize::BITS >= 64, "a token holds a slot and a generation of 32 bits each");

/// The token under which mio reports the events of a connection.
fn token_of(id: ConnectionId) -> Token {
    Token(id.number() as usize)
}

pub fn id_of(token: Token) -> ConnectionId {
    ConnectionId { slot: token.0 as u32, generation: (token.0 >> 32) as u32 }
}

/// The earlier of two deadlines.
#[inline(always)]
pub fn earliest(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

pub struct ConnectionTable {
    poller: Box<dyn Poller>,
    slots: Slots<ConnectionId, OpenConnection>,
    queues: WorkQueues,
    /// The times at which the loop must check a connection, earliest first.
    deadlines: BinaryHeap<Reverse<(Instant, ConnectionId)>>,
    pub backpressure: Backpressure,
    limits: Arc<NetLimits>,
    counts: Arc<PortCounts>,
    counters: Arc<NetCounters>,
    /// The start of this turn.
    now: Instant,
    /// Whether a connection has closed since the last [`ConnectionTable::take_has_closed`].
    has_closed: bool,
}

impl ConnectionTable {
    pub fn new(poller: Box<dyn Poller>, port: &PortHandles, counters: Arc<NetCounters>) -> ConnectionTable {
        let ledger = MemoryLedger::new(port.budget_sizing, port.limits.buffered_bytes_max, port.output_pool.clone());
        ConnectionTable {
            poller,
            slots: Slots::new(port.limits.connections_max),
            queues: WorkQueues::default(),
            deadlines: BinaryHeap::new(),
            backpressure: Backpressure::new(ledger),
            limits: Arc::clone(&port.limits),
            counts: Arc::clone(&port.counts),
            counters,
            now: raftkv_clock::instant(),
            has_closed: false,
        }
    }

    pub fn poller(&self) -> &dyn Poller {
        &*self.poller
    }

    #[inline]
    pub fn poll(&mut self, events: &mut Vec<SocketEvent>, timeout: Option<Duration>) -> io::Result<()> {
        self.poller.wait(events, timeout)
    }

    /// Sets the time of this turn. If the process was paused since the last turn, postpones the deadlines.
    pub fn begin_turn(&mut self, now: Instant) {
        if !self.deadlines.is_empty()
            && let Some(pause) = pause_in(now.saturating_duration_since(self.now))
        {
            self.postpone_deadlines(pause);
        }
        self.now = now;
    }

    /// The start of this turn.
    pub fn now(&self) -> Instant {
        self.now
    }

    #[inline]
    pub fn get(&self, id: ConnectionId) -> Option<&OpenConnection> {
        self.slots.get(id)
    }

    #[inline]
    pub fn get_mut(&mut self, id: ConnectionId) -> Option<&mut OpenConnection> {
        self.slots.get_mut(id)
    }

    /// The clients of all loops of the port.
    pub fn clients(&self) -> usize {
        self.counts.clients()
    }

    pub fn ids(&self) -> Vec<ConnectionId> {
        self.slots.ids()
    }

    pub fn iter(&self) -> impl Iterator<Item = (ConnectionId, &OpenConnection)> {
        self.ids().into_iter().filter_map(|id| Some((id, self.get(id)?)))
    }

    // ---- the beginning and the end of a connection ---------------------------------------------------------

    /// The id that the next connection gets.
    pub fn next_id(&self) -> ConnectionId {
        self.slots.next_id()
    }

    fn register_next(&self, connection: &OpenConnection) -> io::Result<()> {
        let socket = connection.transport.socket.descriptor();
        self.poller.register(socket, token_of(self.next_id()), Interest::READABLE | Interest::WRITABLE)
    }

    /// Adds a connection that this node has dialed.
    pub fn add_dialed(&mut self, connection: OpenConnection) -> io::Result<ConnectionId> {
        self.register_next(&connection)?;
        self.counters.open.fetch_add(1, Ordering::Relaxed);
        Ok(self.slots.insert(connection))
    }

    /// Adds an accepted connection, and schedules its first read. The caller must already have incremented
    /// `counters.open`. Returns `None` if the socket can't be registered; the connection is then closed.
    pub fn add_accepted(&mut self, mut connection: OpenConnection) -> Option<ConnectionId> {
        connection.transport.socket.limit_buffers(self.backpressure.socket_limit);
        if self.counts.clients() > self.backpressure.ledger.shares.promised_sockets_bytes() / WIDE_SOCKET_BYTES {
            connection.transport.socket.join_crowd();
        }
        let registered = self.register_next(&connection);
        let remote = connection.remote;
        let id = self.slots.insert(connection);
        if let Err(error) = registered {
            log::debug!("net: {remote} was accepted and lost: {error}");
            self.close(id, CloseReason::Broken);
            return None;
        }
        // Read at once, because mio would report the first bytes only in the next turn.
        self.make_ready(id);
        Some(id)
    }

    fn remove(&mut self, id: ConnectionId) -> Option<OpenConnection> {
        let mut connection = self.slots.remove(id)?;
        self.counters.open.fetch_sub(1, Ordering::Relaxed);
        self.backpressure.release(&mut connection);
        // Each loop has its own reserve, so the next loop must decide again.
        connection.affordability = Affordability::Undecided;
        Some(connection)
    }

    /// Takes a connection out of this loop without closing it, so that another loop can add it.
    pub fn detach(&mut self, id: ConnectionId) -> Option<OpenConnection> {
        if self.poller.deregister(self.get(id)?.transport.socket.descriptor()).is_err() {
            self.close(id, CloseReason::Broken);
            return None;
        }
        let connection = self.remove(id)?;
        let mut moved = OpenConnection::new(connection.transport, connection.remote, connection.role);
        moved.reserve_deadline = connection.reserve_deadline;
        Some(moved)
    }

    /// Closes the socket at once. For an established client or peer, call `Clients::close` or `Peers::close` instead.
    /// These methods first release the state that the connection has outside this table.
    pub fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        let Some(connection) = self.remove(id) else { return };
        log::debug!("net: {} closed: {}", connection.remote, reason.as_str());
        #[cfg(feature = "mutants")]
        crate::inspection::report(crate::inspection::LoopStep::Closed(reason));
        if matches!(reason, CloseReason::BufferBudgetFull | CloseReason::Unread | CloseReason::TooMuchUnread)
            && connection.transport.socket.kernel_memory().output_bytes > 0
        {
            connection.transport.socket.discard_output_at_close();
        }
        self.counters.count_closed(reason);
        self.has_closed = true;
        if connection.pool == ConnectionPool::Monitoring {
            return;
        }
        // `linger` has already counted the refusal of a lingering connection.
        if !matches!(connection.role, ConnectionRole::Lingering { .. }) {
            self.counts.count_refusal(reason);
        }
        if connection.counts_as_client() {
            self.counts.remove_client();
        }
    }

    /// Whether a connection has closed since the last call. A close frees a file descriptor and memory.
    pub fn take_has_closed(&mut self) -> bool {
        std::mem::take(&mut self.has_closed)
    }

    /// Marks a connection as a peer's, after the node has accepted the peer's first message. The connection then no
    /// longer counts against the limit for clients.
    pub fn make_peer(&mut self, id: ConnectionId, peer: PeerInput) {
        let Some(connection) = self.slots.get_mut(id) else { return };
        self.backpressure.release(connection);
        connection.transport.socket.limit_buffers(None);
        connection.role = ConnectionRole::Peer(peer);
        connection.reserve_deadline = None;
        connection.affordability = Affordability::Admitted;
        self.counts.remove_client();
    }

    /// Makes the connection *linger*: it writes `output`, and then waits until the other side closes too. An immediate
    /// close with unread input would reset the connection, and the other side could lose that output.
    pub fn linger(&mut self, id: ConnectionId, output: BytesMut, reason: CloseReason) {
        self.counts.count_refusal(reason);
        let Some(connection) = self.slots.get_mut(id) else { return };
        // `close` subtracts every lingering connection from the number of clients. So a peer's connection must be added
        // to that number here.
        if connection.is_peer() {
            self.counts.add_client();
        }
        let is_in_reserve = connection.reserve_deadline.take().is_some();
        let limits = &self.limits;
        let wait = match reason {
            // The port is full, and this client uses one of the connections that are reserved for peers. It must not
            // block a peer for long.
            _ if is_in_reserve => limits.reserve_hello_deadline,
            // The node ends this watcher because it reads too slowly. The watcher needs time to receive the revision at
            // which it can resume.
            CloseReason::BufferBudgetFull => limits.write_deadline,
            _ => limits.linger_deadline,
        };
        let until = self.now + wait;
        connection.role = ConnectionRole::Lingering { output, reason, state: LingerState::BothOpen, until };
        self.schedule_write(id);
        self.make_ready(id);
    }
}
