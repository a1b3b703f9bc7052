//! The event loop of a net thread: the steps of one turn, and their order.
//!
//! A [`Net`] owns a mio instance, its sockets and its inbox, and runs on one thread. It blocks only in mio: never on a
//! disk, a name server or another thread. A *turn* is one pass through the loop. Each step of a turn does a limited
//! amount of work, and leaves the rest to the next turn.
//!
//! In the list below, to *deliver* means to pass a request or message to the consensus thread. *Subscribers* are
//! clients of Redis's channels. *Watchers* are clients that watch keys, and they get the changes in *pages*. *Credit*
//! limits the bytes of peers' messages that wait for consensus.
//!
//! ```text
//! one turn:  spin (busy-wait) for a short time, if the load is continuous but light
//!            sleep in mio until an event or the next deadline, unless work is left
//!            note which sockets have become readable or writable
//!            take events from the inbox (answers, messages for peers)          bounded
//!            peers: read and deliver; connect, check deadlines; write          bounded for each peer
//!            check open connections against reloaded certificates              bounded
//!            accept connections                                                bounded
//!            clients: read and deliver; under overload, in fair shares         bounded for all clients together
//!            subscribers: queue their messages                                 bounded
//!            wake consensus, if anything was delivered
//!            close connections whose deadline has passed
//!            watchers: read their pages from the history                       bounded
//!            clients: encode replies and write; deliver unblocked requests     bounded for all clients together
//!            watchers: write their pages
//!            if memory is short: close stalled clients, and resume the clients that have waited for it
//!            wake consensus, if anything was delivered since
//!            resume the connections that wait for credit, if there is enough now
//! ```
//!
//! The order of the steps matters little for the write rate. The loop could write replies before it reads requests. It
//! could handle Raft's appends between two clients, or wake consensus after each 16 KiB of requests. Each of these
//! changes gains at most 5 %.
//!
//! | file | content |
//! |---|---|
//! | `setup` | builds the loops of a port |
//! | `sleeping` | waits for the next event or deadline |
//! | `events` | takes the events of mio and of the inbox |
//! | `serving` | chooses the connections to read and to write |
//! | `accepting`, `listener` | accepts connections, and moves them to their loop; the listening sockets |
//! | `group` | several loops for one port, if the operator asks for them |
//! | `saturation` | tells the operator when a port needs more loops |
//! | `inspection` | shows the simulator the inside of a loop |
//! | `invariants` | checks the loop's state after a turn, in tests |

mod accepting;
mod events;
pub(crate) mod group;
#[cfg(feature = "mutants")]
pub mod inspection;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
mod listener;
mod saturation;
mod serving;
mod setup;
mod sleeping;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use raftkv_api::CloseReason;
use raftkv_interthread::events::{ConnectionId, Deliver, LoopId};
use raftkv_metrics::NetCounters;
use raftkv_threads::{Inbox, Spinner, TimeSlice};

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::event_loop::group::LoopGroup;
use crate::event_loop::listener::Listeners;
use crate::event_loop::saturation::Saturation;
use crate::listening::LISTENERS_MAX;
use crate::network::{SocketEvent, Token, Waker};
use crate::peers::Peers;
use crate::port::PortHandles;
use crate::tls::CertificateChecks;
use crate::warning_limit::WarningLimit;
use crate::{LoopMessage, LoopRole, Mailbox, SharedRoster};

/// The token with which the inbox wakes the loop from its sleep in mio.
const WAKER: Token = Token(usize::MAX);
/// The tokens of the listeners begin here.
const FIRST_LISTENER: usize = WAKER.0 - LISTENERS_MAX;
/// The loop checks for saturation only once in this many turns.
const TURNS_PER_SAMPLE: u64 = 256;
/// Under overload, clients wait in a fair queue. A turn that serves this queue gets only a quarter of the usual
/// budgets. A write request passes about four turns, so shorter turns keep its latency low.
pub(crate) const DEFERRED_TURN_PARTS: usize = 4;

/// One event loop. Any thread may call [`Net::new`]. [`Net::run`] is the main function of the loop's thread.
pub struct Net {
    id: LoopId,
    port: PortHandles,
    /// The other loops of the port. It is `None` if the port has only this loop.
    group: Option<Box<LoopGroup>>,
    table: ConnectionTable,
    peers: Peers,
    clients: Clients,
    consensus: Box<dyn Deliver>,
    inbox: Inbox<LoopMessage, Waker>,
    /// The sending end of `inbox`.
    mailbox: Mailbox,
    /// Number of messages that the last turn took from the inbox.
    messages_taken: usize,
    events: Vec<SocketEvent>,
    spinner: Spinner,
    listeners: Listeners,
    /// The connections of the monitoring pool, oldest first. Some of them may have closed.
    monitoring: Vec<ConnectionId>,
    port_full_warnings: WarningLimit,
    certificate_checks: CertificateChecks,
    counters: Arc<NetCounters>,
    saturation: Saturation,
    /// Set by `ToNet::Stop`: the loop ends at this time, even if some output is not written yet.
    stopping: Option<Instant>,
}

impl Net {
    /// Call this before [`Net::run`], which consumes the `Net`.
    pub fn counters(&self) -> Arc<NetCounters> {
        Arc::clone(&self.counters)
    }

    pub fn roster(&self) -> SharedRoster {
        self.port.roster.clone()
    }

    pub fn serves_clients(&self) -> bool {
        matches!(self.role(), None | Some(LoopRole::Clients))
    }

    /// Runs the loop. Returns after `ToNet::Stop`, or when mio fails to wait for events.
    pub fn run(mut self) -> io::Result<()> {
        if let Some(group) = &mut self.group {
            group.prepare_thread();
        }
        // Handshakes only compute, and must not preempt other threads.
        let mut time_slice = (self.role() != Some(LoopRole::Handshakes)).then(TimeSlice::default);
        while !self.is_stopped() {
            if let Some(time_slice) = &mut time_slice {
                time_slice.update();
            }
            self.turn()?;
        }
        for id in self.table.ids() {
            self.close(id, CloseReason::Stopping);
        }
        Ok(())
    }

    /// This loop's role in its group. Returns `None` if the port has only this loop.
    pub fn role(&self) -> Option<LoopRole> {
        self.group.as_ref().map(|group| group.role())
    }

    #[cfg(test)]
    pub(crate) fn links(&self) -> &crate::Links {
        &self.peers.links
    }

    #[cfg(test)]
    pub(crate) fn table(&self) -> &ConnectionTable {
        &self.table
    }

    #[cfg(test)]
    pub(crate) fn has_socket_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Runs one turn. The table at the top of this file explains the steps.
    pub fn turn(&mut self) -> io::Result<()> {
        self.sleep()?;
        self.begin_turn();
        self.note_events();
        self.take_messages();
        self.serve_peers();
        self.recheck_certificates();
        self.maybe_accept();
        self.read_clients();
        self.clients.serve_subscribers(&mut self.table);
        self.end_batch();
        self.close_overdue();
        self.clients.read_pages(&self.table, &mut *self.consensus);
        self.write_clients();
        self.clients.write_pages(&mut self.table, &mut *self.consensus);
        if self.table.needs_memory_check() {
            self.clients.check_memory(&mut self.table);
        }
        // Some requests had to wait for the replies of this turn, and `write_clients` has unblocked them. They must
        // reach consensus before the loop sleeps.
        self.end_batch();
        self.end_turn();
        #[cfg(test)]
        self.check_invariants();
        Ok(())
    }

    fn begin_turn(&mut self) {
        let turns = self.counters.turns.fetch_add(1, Ordering::Relaxed);
        let now = raftkv_clock::instant();
        self.table.begin_turn(now);
        let shares = self.port.shared.memory.shares();
        if shares != self.table.backpressure.ledger.shares {
            self.clients.set_memory_shares(&mut self.table, shares);
        }
        if self.group.is_some() {
            self.refresh_port_memory();
            self.maybe_search_idle_again();
        }
        if turns.is_multiple_of(TURNS_PER_SAMPLE) && self.saturation.is_due(now) && self.serves_clients() {
            self.saturation.sample(now, turns);
        }
        #[cfg(feature = "mutants")]
        crate::mutants::begin_turn(self.port.clock);
        self.peers.credit().begin_turn();
        self.clients.begin_turn(now);
    }

    /// Passes the received handshakes of peers (hellos) to `Peers`, and the received requests to consensus. Wakes
    /// consensus if anything was delivered.
    #[inline(always)]
    fn end_batch(&mut self) {
        while let Some((id, hello)) = self.clients.take_hello() {
            self.on_hello(id, hello);
        }
        self.clients.end_batch(&mut self.table, &mut *self.consensus);
        self.consensus.turn_ends();
    }

    fn end_turn(&mut self) {
        let has_closed = self.table.take_has_closed();
        if has_closed {
            // The listener may have waited for a free descriptor.
            self.listeners.retry_now();
        }
        if has_closed || self.group.is_some() {
            self.refresh_port_memory();
        }
        self.peers.credit().resume_waiting(&mut self.table);
        self.clients.end_turn(&mut self.table);
        self.counters.watchers.store(self.clients.admission().waiting_polls(), Ordering::Relaxed);
        // The metrics add up all loops, so only the first one reports the shared output.
        let is_first = matches!(self.role(), None | Some(LoopRole::First));
        let shared_bytes = if is_first { self.port.output_pool.bytes() } else { 0 };
        self.counters.set_buffered(self.table.backpressure.buffered_bytes + shared_bytes);
    }

    /// Notes the memory that the port's other loops have taken or freed.
    #[inline(never)]
    fn refresh_port_memory(&mut self) {
        self.table.backpressure.ledger.refresh();
        self.clients.update_memory_pressure(&self.table);
    }

    /// Closes the connections whose certificates have expired or were revoked since their handshake.
    fn recheck_certificates(&mut self) {
        if self.port.tls.settings().is_none() {
            return;
        }
        for id in self.certificate_checks.due_for_check(&self.port.tls, self.table.now(), || self.table.ids()) {
            let Some(connection) = self.table.get(id) else { continue };
            let Err(why) = self.port.tls.recheck(connection.remote, &connection.transport) else { continue };
            match connection.role {
                ConnectionRole::Dialed { peer, .. } => self.peers.lose_link(
                    &mut self.table,
                    &mut *self.consensus,
                    peer,
                    CloseReason::Unauthenticated,
                    &why,
                ),
                _ => self.close(id, CloseReason::Unauthenticated),
            }
        }
    }

    fn close_overdue(&mut self) {
        while let Some((id, reason)) = self.table.next_overdue() {
            if self.table.get(id).is_some_and(OpenConnection::is_peer) {
                self.peers.close(&mut self.table, &mut *self.consensus, id, reason);
            } else {
                self.clients.end_overdue(&mut self.table, &mut *self.consensus, id, reason);
            }
        }
    }

    /// Closes a connection at once. This node also opens connections to its peers. While the loop runs, close those
    /// connections with [`Peers::lose_link`] instead, which also tells consensus and connects again.
    fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        if self.table.get(id).is_some_and(OpenConnection::is_peer) {
            self.peers.close(&mut self.table, &mut *self.consensus, id, reason);
        } else {
            self.clients.close(&mut self.table, id, reason);
        }
    }

    /// Stops accepting and reading, because consensus has ended. The loop goes on until the remaining output is
    /// written, or a short deadline passes.
    fn on_stop(&mut self) {
        log::debug!("net: stopping");
        self.listeners.stop(self.table.poller());
        self.clients.stop(&mut self.table, &mut *self.consensus);
        self.stopping.get_or_insert(self.table.now() + self.port.limits.linger_deadline);

        for id in self.table.ids() {
            self.table.schedule_write(id);
        }
    }

    #[inline]
    pub fn is_stopped(&self) -> bool {
        self.stopping.is_some_and(|by| self.has_finished_stop(by))
    }

    #[cold]
    fn has_finished_stop(&self, by: Instant) -> bool {
        let writing =
            self.table.iter().any(|(_, connection)| connection.delays_stop()) || self.peers.links.has_output();
        by <= self.table.now() || (!writing && self.inbox.is_empty() && self.table.is_idle())
    }
}
