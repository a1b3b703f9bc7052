//! The memory that connections share, and the loop's answer to a shortage. Net thread.
//!
//! | budget | memory | when it is used up, the loop |
//! |---|---|---|
//! | [`NetLimits::buffered_bytes_max`] | the buffers of all connections | reads from no client |
//! | [`NetLimits::peer_credit_bytes_max`] | peers' messages that wait for consensus | reads from no peer |
//!
//! From three quarters of the first budget on, the loop reads only from clients with small buffers. If that lasts for
//! [`NetLimits::jam_deadline`], some clients wait because others hold the memory. Then the loop closes the clients with
//! the largest buffers.
//!
//! With several loops, the first budget holds for all of them together. Only a loop with more than its equal share closes clients.
//!
//! A shortage of buffers must not delay or close a peer: the cluster needs its heartbeats.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{PEER_CREDIT_RETRY, WARNING_PAUSE};
use raftkv_shared::events::{ConnectionId, PeerCredit};

use crate::NetLimits;
use crate::event_loop::Net;
use crate::event_loop::connection::OpenConnection;
use crate::event_loop::warning_limit::WarningLimit;

/// Counts the shared memory, and lists the connections that wait for it.
pub struct MemoryBudget {
    /// The sum of [`OpenConnection::counted_bytes`].
    buffered_bytes: usize,
    /// The claims of the other loops of the port.
    pub others_bytes: usize,
    peer_credit: PeerCredit,
    /// Clients that wait for memory before the loop reads from them again. The key is
    /// [`NetLimits::not_read_from_bytes`].
    waiting_clients: BTreeMap<usize, BTreeSet<ConnectionId>>,
    /// Peers that wait for credit before the loop reads from them again.
    waiting_peers: Vec<ConnectionId>,
    /// The time since which the buffers have been so full that the loop does not read from all clients.
    scarce_since: Option<Instant>,
    closing_warnings: WarningLimit,
}

impl MemoryBudget {
    pub fn new(peer_credit: PeerCredit) -> MemoryBudget {
        MemoryBudget {
            buffered_bytes: 0,
            others_bytes: 0,
            peer_credit,
            waiting_clients: BTreeMap::new(),
            waiting_peers: Vec::new(),
            scarce_since: None,
            closing_warnings: WarningLimit::default(),
        }
    }

    pub fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// The buffers of all loops of the port.
    pub fn total_bytes(&self) -> usize {
        self.buffered_bytes + self.others_bytes
    }

    pub fn has_waiting_clients(&self) -> bool {
        self.waiting_clients.values().any(|waiting| !waiting.is_empty())
    }

    /// Counts the present size of this connection's buffers.
    fn recount(&mut self, connection: &mut OpenConnection) {
        let bytes = connection.buffered_bytes();
        self.buffered_bytes = self.buffered_bytes - connection.counted_bytes + bytes;
        connection.counted_bytes = bytes;
    }

    /// Subtracts the buffers of a closed connection.
    pub fn release(&mut self, connection: &OpenConnection) {
        self.buffered_bytes -= connection.counted_bytes;
    }

    /// Counts a peer's message, which consensus gives back.
    pub fn take_credit(&self, bytes: usize) {
        self.peer_credit.take(bytes);
    }

    /// Whether the loop must not read from this client, because memory is short. If so, the client joins the waiting
    /// clients. The loop always reads from connections in the reserve for peers: they hold little memory, and have a
    /// short deadline.
    pub fn must_client_wait(&mut self, id: ConnectionId, client: &mut OpenConnection, limits: &NetLimits) -> bool {
        let from = limits.not_read_from_bytes(client.counted_bytes);
        let is_over = self.total_bytes() >= from && client.must_be_peer_by.is_none();
        let waits_below = (is_over && holds(Guard::BufferBounded)).then_some(from);
        let before = std::mem::replace(&mut client.waits_below_bytes, waits_below);
        if before != waits_below {
            if let Some(waiting) = before.and_then(|from| self.waiting_clients.get_mut(&from)) {
                waiting.remove(&id);
            }
            if let Some(from) = waits_below {
                self.waiting_clients.entry(from).or_default().insert(id);
            }
        }
        waits_below.is_some()
    }

    /// Whether the loop must not read from this peer, because its messages would exceed the credit. If so, the peer
    /// joins the waiting peers.
    pub fn must_peer_wait(&mut self, id: ConnectionId, peer: &mut OpenConnection, limits: &NetLimits) -> bool {
        let must_wait = self.peer_credit.taken_bytes() >= limits.peer_credit_bytes_max;
        if must_wait && !std::mem::replace(&mut peer.waits_for_credit, true) {
            self.waiting_peers.push(id);
        }
        must_wait
    }

    /// The next time at which the loop must look at the budgets, even if no event comes.
    pub fn deadline(&self, now: Instant, limits: &NetLimits) -> Option<Instant> {
        let credit = (!self.waiting_peers.is_empty()).then(|| now + PEER_CREDIT_RETRY);
        let scarce = self.scarce_since.map(|since| since + limits.jam_deadline);
        credit.into_iter().chain(scarce).min()
    }

    /// Removes the connections from the lists for which there is enough memory or credit now.
    fn take_resumable(&mut self, limits: &NetLimits) -> Vec<ConnectionId> {
        let clients = self.waiting_clients.split_off(&(self.total_bytes() + 1));
        let mut resumable: Vec<ConnectionId> = clients.into_values().flatten().collect();
        if self.peer_credit.taken_bytes() < limits.peer_credit_bytes_max {
            resumable.append(&mut self.waiting_peers);
        }
        resumable
    }

    /// Whether the buffers have been nearly full for [`NetLimits::jam_deadline`]. After `true`, the time starts again.
    fn was_scarce_for_long(&mut self, now: Instant, limits: &NetLimits) -> bool {
        if self.total_bytes() < limits.scarce_from_bytes() {
            self.scarce_since = None;
            return false;
        }
        let is_long = *self.scarce_since.get_or_insert(now) + limits.jam_deadline <= now;
        if is_long {
            self.scarce_since = None;
        }
        is_long
    }
}

impl Net {
    /// Counts the present size of this connection's buffers, and tells `admission` how full the budget is.
    pub(crate) fn account(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id) {
            self.memory.recount(connection);
            self.note_memory();
        }
    }

    #[inline]
    pub(crate) fn note_memory(&mut self) {
        if self.group.is_some() {
            self.settle_budgets();
        }
        self.admission.set_memory(self.limits.memory(self.memory.total_bytes()));
    }

    /// Closes the clients with the largest buffers, if the buffers have been nearly full for too long.
    pub(super) fn maybe_close_largest(&mut self) {
        if self.memory.was_scarce_for_long(self.now, &self.limits) {
            self.close_largest();
        }
    }

    fn close_largest(&mut self) {
        let held_by = |id: &ConnectionId| {
            let client = self.connections.get(*id).filter(|connection| connection.counts_as_client());
            client.map(|connection| (connection.counted_bytes, *id))
        };
        let mut holders: Vec<_> = self.connections.ids().iter().filter_map(held_by).collect();
        holders.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        let (held, mut closed) = (self.memory.buffered_bytes, 0);
        // No close frees the buffers of peers. If these counted, even idle clients would be closed.
        let peers_bytes = held - holders.iter().map(|(bytes, _)| bytes).sum::<usize>();
        let (target_bytes, total_before) = (self.limits.scarce_from_bytes() / 4 * 3, self.memory.total_bytes());
        for (_, id) in holders {
            let own_bytes = self.memory.buffered_bytes - peers_bytes;
            if own_bytes + self.memory.others_bytes <= target_bytes || own_bytes <= self.equal_share(target_bytes) {
                break;
            }
            self.end_for_memory(id);
            closed += 1;
        }
        if closed > 0 && self.memory.closing_warnings.allows(self.now) {
            log::warn!(
                "net: requests and answers filled {} MiB of buffers for {} ms; the limit is {} MiB. The {closed} \
                 connections with the largest buffers are closed: do these clients read their answers? (logged at \
                 most every {} s)",
                total_before >> 20,
                self.limits.jam_deadline.as_millis(),
                self.limits.buffered_bytes_max >> 20,
                WARNING_PAUSE.as_secs()
            );
        }
    }

    /// Makes connections ready that waited for memory or credit, if there is enough now.
    pub(super) fn resume_waiting(&mut self) {
        if self.memory.waiting_clients.is_empty() && self.memory.waiting_peers.is_empty() {
            return;
        }
        for id in self.memory.take_resumable(&self.limits) {
            if let Some(connection) = self.connections.get_mut(id) {
                connection.waits_for_credit = false;
                connection.waits_below_bytes = None;
                self.make_ready(id);
            }
        }
    }
}
