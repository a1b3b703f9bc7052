//! The event loop of the net thread: the steps of a turn and their order.
//!
//! ```text
//! one turn:  poll without sleeping for a short time, if the load is light (`spin`)
//!            sleep in poll until an event or the next deadline; don't sleep while the lists hold work
//!            note which sockets became readable or writable
//!            take events from the inbox (answers, messages for peers)      bounded
//!            peers: read and deliver; connect, check deadlines; write        bounded for each peer
//!            check open connections against reloaded certificates            bounded
//!            accept connections                                              bounded
//!            clients: read and deliver; under overload, in fair shares       bounded for all clients together
//!            wake consensus, if anything was delivered
//!            close connections whose deadline has passed
//!            watchers: read their pages from the history                     bounded
//!            clients: encode answers and write; deliver waiting requests     bounded for all clients together
//!            watchers: write these pages
//!            close the largest clients, if the buffers were nearly full for too long
//!            wake consensus, if anything was delivered since
//!            make connections ready that waited for memory or credit, if there is enough now
//! ```
//!
//! Other orders gain at most 5 % of the write rate: answers before requests, appends between two clients, or a wake of
//! consensus after each 16 KiB of requests.
//!
//! | file | content |
//! |---|---|
//! | `setup` | builds the loops of a port |
//! | `accepting`, `listener` | accepts connections, and moves them to their loop |
//! | `group` | several loops for one port, if the operator asks for them |
//! | `saturation` | tells the operator when a port needs more loops |
//!
//! The loop owns the poll, all sockets and the inbox. It waits only in the poll: never for a disk, a name server, a
//! lock or another thread. Each step does a limited amount of work and leaves the rest to the next turn.

mod accepting;
pub(crate) mod group;
mod listener;
mod saturation;
mod setup;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Token, Waker};
use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, holds};
use raftkv_metrics::NetCounters;
use raftkv_shared::events::{ConnectionId, Deliver, LoopId, ToNet};
use raftkv_threads::{Inbox, Spin};

use crate::clients::Clients;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::work_queues::QueueKind;
use crate::connections::{ConnectionTable, id_of};
use crate::event_loop::group::LoopGroup;
use crate::event_loop::listener::Listener;
use crate::event_loop::saturation::Saturation;
use crate::limits::{SPIN_EVENTS_MAX, SPIN_PEER_BYTES_MAX};
use crate::peers::{ForwardedRequest, Peers};
use crate::port::PortHandles;
use crate::tls::{CertificateChecks, why_unproved};
use crate::warning_limit::WarningLimit;
use crate::{LoopMessage, LoopRole, Mailbox, SharedRoster};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::net::event_loop";

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
/// The loop asks whether it is saturated only in one of this many turns.
const TURNS_PER_SAMPLE: u64 = 256;
/// A turn for deferred clients has this fraction of the budgets, because each write waits for about four turns.
pub(crate) const DEFERRED_TURN_PARTS: usize = 4;

/// One event loop. Any thread may call [`Net::new`]. [`Net::run`] is the main function of the loop's thread.
pub struct Net {
    id: LoopId,
    port: PortHandles,
    /// `None`: this is the only loop of its port.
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
    events: Events,
    spin: Spin,
    listener: Listener,
    full_warnings: WarningLimit,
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

    /// Runs the loop. Returns after [`ToNet::Stop`], or when the system's poll fails.
    pub fn run(mut self) -> io::Result<()> {
        if let Some(group) = &mut self.group {
            group.prepare_thread();
        }
        while !self.is_stopped() {
            self.turn()?;
        }
        for id in self.table.ids() {
            self.close(id, CloseReason::Stopping);
        }
        Ok(())
    }

    /// `None`: this is the only loop of its port.
    pub fn role(&self) -> Option<LoopRole> {
        self.group.as_ref().map(|group| group.role())
    }

    #[cfg(test)]
    pub(crate) fn table(&self) -> &ConnectionTable {
        &self.table
    }

    pub(crate) fn turn(&mut self) -> io::Result<()> {
        self.sleep()?;
        self.begin_turn();
        self.note_events();
        self.take_messages();
        self.serve_peers();
        self.recheck_certificates();
        self.maybe_accept();
        self.serve_clients();
        self.clients.serve_subscribers(&mut self.table);
        self.end_batch();
        self.close_overdue();
        self.clients.read_pages(&self.table, &mut *self.consensus);
        self.finish_clients();
        self.clients.write_pages(&mut self.table, &mut *self.consensus);
        if self.table.was_scarce_for_long() {
            self.clients.evict_largest(&mut self.table);
        }
        // Some requests waited for an answer that came in this turn. `finish_clients` has released them just now.
        self.end_batch();
        self.end_turn();
        Ok(())
    }

    fn begin_turn(&mut self) {
        let turns = self.counters.turns.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        self.table.begin_turn(now);
        if self.group.is_some() {
            self.settle_budgets();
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

    /// Passes on all that the clients have brought, and lets consensus wake.
    #[inline(always)]
    fn end_batch(&mut self) {
        while let Some((id, hello)) = self.clients.take_hello() {
            self.on_hello(id, hello);
        }
        self.clients.end_batch(&mut self.table, &mut *self.consensus);
        self.consensus.turn_ends();
    }

    /// The waiting connections resume last, so that they see all memory that this turn has freed. Otherwise, the thread could sleep
    /// although they have work.
    fn end_turn(&mut self) {
        let has_closed = self.table.take_has_closed();
        if has_closed {
            // The listener may have waited for a free descriptor.
            self.listener.retry_now();
        }
        if has_closed || self.group.is_some() {
            self.settle_budgets();
        }
        self.table.resume_waiting();
        self.peers.credit().resume_waiting(&mut self.table);
        self.clients.end_turn(&mut self.table);
        self.counters.watchers.store(self.clients.admission().waiting_polls(), Ordering::Relaxed);
        self.counters.set_buffered(self.table.memory().buffered_bytes());
    }

    #[inline(never)]
    fn settle_budgets(&mut self) {
        self.table.settle_memory();
        self.clients.note_memory(&self.table);
    }

    // ---- waiting -------------------------------------------------------------------------------------------

    fn sleep(&mut self) -> io::Result<()> {
        let has_work_left = !self.table.is_idle() || self.clients.has_work();
        if !has_work_left && self.spin()? {
            return Ok(());
        }
        self.saturation.counts.turns_with_work_left += u64::from(has_work_left);
        let idle = !has_work_left && !self.may_accept();
        // `may_sleep` raises the sleeping flag before it checks the inbox: see `threads::sleeper`.
        let timeout = if idle && self.inbox.may_sleep() { self.until_deadline() } else { Some(Duration::ZERO) };
        let polled = self.table.poll(&mut self.events, timeout);
        self.inbox.awake();
        match polled {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                self.events.clear();
                Ok(())
            }
            other => other,
        }
    }

    /// Under light load, polls for the next event for a short time instead of sleeping. Returns whether an event came.
    /// Under heavy load, the thread sleeps at once, so that events gather and one turn handles them together. It also
    /// sleeps at once if the last turn had no events, only a deadline.
    fn spin(&mut self) -> io::Result<bool> {
        let is_light = self.clients.admission().limited_requests() <= SPIN_EVENTS_MAX
            && self.messages_taken <= SPIN_EVENTS_MAX
            && self.peers.credit().turn_bytes() <= SPIN_PEER_BYTES_MAX;
        let had_only_deadline = self.events.is_empty() && self.messages_taken == 0;
        if self.spin.is_off() || !is_light || had_only_deadline {
            return Ok(false);
        }
        let Net { spin, inbox, table, events, .. } = self;
        let found = spin.wait(|| {
            if !inbox.is_empty() {
                return Some(Ok(()));
            }
            match table.poll(events, Some(Duration::ZERO)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => Some(Err(error)),
                _ => (!events.is_empty()).then_some(Ok(())),
            }
        });
        found.transpose().map(|found| found.is_some())
    }

    /// Time until the next deadline. The poll may sleep slightly longer, since it counts in milliseconds.
    fn until_deadline(&self) -> Option<Duration> {
        let now = self.table.now();
        let deadlines = [
            self.table.deadline(),
            self.peers.deadline(now),
            self.clients.deadline(now),
            self.listener.retry_at(),
            self.next_idle_search(),
            self.port.tls.settings().map(|_| self.certificate_checks.deadline(now)),
            self.stopping,
        ];
        let next = deadlines.into_iter().flatten().min()?;
        Some(next.saturating_duration_since(Instant::now()))
    }

    // ---- events --------------------------------------------------------------------------------------------

    fn note_events(&mut self) {
        let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        for event in &events {
            self.saturation.counts.events += 1;
            match event.token() {
                LISTENER => self.on_listener_event(),
                WAKER => {}
                token => self.note_event(id_of(token), event),
            }
        }
        self.events = events;
    }

    /// Does nothing if the connection has closed, even if another connection uses its slot.
    fn note_event(&mut self, id: ConnectionId, event: &Event) {
        let Some(connection) = self.table.get_mut(id) else { return };
        // After the end of its input, a quiet watcher is neither read nor written. So only this event shows the error.
        if event.is_error() && connection.ordered().is_some_and(|client| client.conversation.is_watching()) {
            return self.close(id, CloseReason::Broken);
        }
        let has_ended = event.is_read_closed() || event.is_error();
        connection.input_ended |= has_ended;
        connection.readable |= event.is_readable() || has_ended;
        connection.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
        self.table.make_ready(id);
    }

    fn take_messages(&mut self) {
        self.messages_taken = 0;
        if !self.inbox.is_empty() {
            self.drain_inbox();
        }
    }

    #[inline(never)]
    fn drain_inbox(&mut self) {
        for _ in 0..self.port.limits.turn_events_max {
            let Some(message) = self.inbox.drain().next() else { return };
            self.messages_taken += 1;
            match message {
                LoopMessage::Event(event) => self.on_event(event),
                LoopMessage::Drain => self.clients.begin_drain(&mut self.table),
                LoopMessage::FromGroup(message) => self.on_group_message(message),
                LoopMessage::Resolved(_) if self.stopping.is_some() => {}
                LoopMessage::Resolved(resolved) => {
                    self.peers.on_resolved(&mut self.table, &mut *self.consensus, resolved)
                }
            }
        }
    }

    #[inline(always)]
    fn on_event(&mut self, event: ToNet) {
        let Net { port, table, peers, clients, consensus, .. } = self;
        let consensus = &mut **consensus;
        match event {
            ToNet::Reply { origin, mut reply, ready } => {
                port.tls.add_certificate_facts(&mut reply, &port.roster, &port.shared);
                clients.on_reply(table, origin, reply, ready);
            }
            ToNet::WatchSignal(_) => clients.on_watch_signal(),
            ToNet::Notices(notices) => clients.add_notices(notices),
            ToNet::Dismiss(dismissal) => clients.on_dismissal(table, dismissal),
            ToNet::Send { message } => peers.on_send(table, consensus, message),
            ToNet::Forward { to, id, term, caller, request } => {
                peers.on_forward(table, consensus, to, ForwardedRequest { id, term, caller, request })
            }
            ToNet::ForwardReply { to, id, reply } => peers.on_forward_reply(table, consensus, to, id, reply),
            ToNet::Tell { to, note } => peers.on_tell(table, consensus, to, note),
            ToNet::ExchangeCounts => peers.exchange_counts(table, consensus),
            ToNet::SetMembers { members } => peers.on_set_members(table, consensus, members),
            ToNet::SetClusterId { cluster } => peers.on_set_cluster_id(table, consensus, cluster),
            ToNet::Stop => self.on_stop(),
        }
    }

    // ---- connections ---------------------------------------------------------------------------------------

    // Each step handles only the connections that are on its list at the start. Those that join later wait for the next turn.

    fn serve_peers(&mut self) {
        for _ in 0..self.table.ready_count(QueueKind::Peers) {
            self.serve_next(QueueKind::Peers);
        }
        if self.stopping.is_none() && self.peers.count() > 0 {
            self.peers.handle_due_links(&mut self.table, &mut *self.consensus);
        }
        for _ in 0..self.table.touched_count(QueueKind::Peers) {
            self.finish_next(QueueKind::Peers);
        }
    }

    fn serve_clients(&mut self) {
        if self.table.has_deferred() {
            return self.serve_deferred();
        }
        self.clients.budget().renew();
        for served in 0..self.table.ready_count(QueueKind::Clients) {
            if served == self.port.limits.turn_connections_max || self.clients.budget().is_spent() {
                return self.table.defer_ready(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.serve_next(QueueKind::Clients);
        }
    }

    fn finish_clients(&mut self) {
        self.clients.budget().renew();
        for finished in 0..self.table.touched_count(QueueKind::Clients) {
            let is_spent = self.clients.budget().is_spent() && holds(Guard::TurnBounded);
            if finished == self.port.limits.turn_connections_max || is_spent {
                return self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
            }
            self.finish_next(QueueKind::Clients);
        }
    }

    /// The clients have more work than one turn can do. Each is read and written in its turn.
    #[inline(never)]
    fn serve_deferred(&mut self) {
        self.table.defer_all(&mut |id, connection| self.clients.flow_of(id, connection));
        self.clients.budget().renew_part(DEFERRED_TURN_PARTS);
        for _ in 0..self.port.limits.turn_connections_max.div_ceil(DEFERRED_TURN_PARTS) {
            let Some((flow, id)) = self.table.next_deferred() else { return };
            let spent_before = self.clients.budget().spent_bytes();
            self.serve(id);
            self.finish(id);
            let cost = self.clients.budget().spent_bytes() - spent_before;
            self.table.on_deferred_served(flow, id, cost as u64);
            if self.clients.budget().is_spent() && holds(Guard::TurnBounded) {
                return;
            }
        }
    }

    fn serve_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_ready(queue) {
            self.serve(id);
        }
    }

    fn finish_next(&mut self, queue: QueueKind) {
        if let Some(id) = self.table.next_touched(queue) {
            self.finish(id);
        }
    }

    /// The role decides, because it may have changed while the connection was on its list.
    #[inline]
    fn serve(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Lingering { .. } => self.clients.serve_lingering(&mut self.table, id),
            _ if self.stopping.is_some() => {}
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) => {
                self.clients.serve(&mut self.table, &mut *self.consensus, id)
            }
            ConnectionRole::Arriving { .. } => self.serve_arriving(id),
            ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => self.peers.serve_inbound(&mut self.table, &mut *self.consensus, id),
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.serve_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
    }

    #[inline]
    fn finish(&mut self, id: ConnectionId) {
        let Some(connection) = self.table.get(id) else { return };
        match connection.role {
            ConnectionRole::Ordered(_) | ConnectionRole::Multiplexed(_) | ConnectionRole::Lingering { .. } => {
                return self.clients.finish(&mut self.table, &mut *self.consensus, id);
            }
            ConnectionRole::Arriving { .. } | ConnectionRole::Introduced { .. } => {}
            ConnectionRole::Peer(_) => self.peers.finish_inbound(&mut self.table, &mut *self.consensus, id),
            ConnectionRole::Dialed { peer, .. } => {
                self.peers.finish_dialed(&mut self.table, &mut *self.consensus, id, peer)
            }
        }
        self.table.on_finished(id);
        self.clients.note_memory(&self.table);
    }

    /// Closes the connections that have lost their right since their handshake.
    fn recheck_certificates(&mut self) {
        let Some(tls) = self.port.tls.settings() else { return };
        for id in self.certificate_checks.due_for_check(tls, self.table.now(), || self.table.ids()) {
            let Some(connection) = self.table.get(id) else { continue };
            let is_peer = matches!(connection.role, ConnectionRole::Peer(_));
            let unproved = why_unproved(&self.port.shared, connection).filter(|_| is_peer).map(io::Error::other);
            let Some(error) = connection.transport.recheck().err().or(unproved) else { continue };
            self.port.tls.report(connection.remote, &error);
            match connection.role {
                ConnectionRole::Dialed { peer, .. } => self.peers.lose_link(
                    &mut self.table,
                    &mut *self.consensus,
                    peer,
                    CloseReason::Unauthenticated,
                    &error.to_string(),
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

    /// Closes a connection at once. While the loop runs, a link ends by [`Peers::lose_link`] instead.
    fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        if self.table.get(id).is_some_and(OpenConnection::is_peer) {
            self.peers.close(&mut self.table, &mut *self.consensus, id, reason);
        } else {
            self.clients.close(&mut self.table, id, reason);
        }
    }

    fn on_stop(&mut self) {
        log::debug!(target: LOG_TARGET, "net: stopping");
        self.listener.stop(self.table.registry());
        self.clients.stop(&mut self.table, &mut *self.consensus);
        self.stopping.get_or_insert(self.table.now() + self.port.limits.linger_deadline);

        for id in self.table.ids() {
            self.table.touch(id);
        }
    }

    fn is_stopped(&self) -> bool {
        let Some(by) = self.stopping else { return false };
        let writing = self.table.iter().any(|(_, connection)| connection.delays_stop()) || self.peers.has_output();
        by <= self.table.now() || (!writing && self.inbox.is_empty() && self.table.is_idle())
    }
}
