//! The event loop's work for a port of sessions. The HTTP port is one: it has loops of its own, without peers.
//!
//! A [`ClientSession`] turns the bytes of a connection into requests, and their answers into bytes. All sessions ask one [`Desk`],
//! which reads by lease or talks to consensus. Both are pure. This file connects them to the loop's sockets, deadlines and memory.
//!
//! A clean stop has two steps. While the port *drains*, its sessions send their clients elsewhere, and finish the requests that
//! they have. Consensus stops after that.

mod desk;
mod session;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::BytesMut;
pub use desk::{Circumstances, Desk, Remote, Visit};
pub use raftkv_api::Answer;
use raftkv_api::{CloseReason, Reply, Request};
use raftkv_base::Moment;
use raftkv_metrics::NetCounters;
use raftkv_shared::events::{ConnectionId, Deliver, Dismissal, FromNet, LoopId, Origin, PeerCredit};
use raftkv_tls::Anonymous;
pub use session::{ClientSession, Standing, Tag};

use crate::event_loop::Net;
use crate::event_loop::connection::ConnectionRole;
use crate::event_loop::gate::Gate;
use crate::flights::Departure;
use crate::{Mailbox, NetConfig, NetLimits, SharedRoster};

/// The longest time for which a port drains.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// A connection keeps a written buffer up to this size for its next answers.
const KEPT_OUTPUT_BYTES: usize = 16 * 1024;
/// It keeps none while the buffers of the port hold more. Otherwise thousands of quiet connections would fill the budget.
const KEEPING_BYTES_MAX: usize = 1024 * KEPT_OUTPUT_BYTES;

/// Makes the session of a connection that was accepted at this time.
pub type SessionOpener = Arc<dyn Fn(Moment) -> Box<dyn ClientSession> + Send + Sync>;

pub struct SessionSettings {
    pub listener: TcpListener,
    pub limits: NetLimits,
    /// The first loop of the port writes them.
    pub counters: Arc<NetCounters>,
    pub open: SessionOpener,
}

pub(crate) struct SessionPort {
    open: SessionOpener,
    pub desk: Desk,
    /// The node's clock at the start of this turn.
    now: Moment,
    is_draining: bool,
    drains_until: Option<Instant>,
    /// Each loop of the port calls it once.
    after_drain: Arc<dyn Fn() + Send + Sync>,
}

pub struct OpenSession {
    pub session: Box<dyn ClientSession>,
    pub output: BytesMut,
    /// The written part of the output. Its memory stays until the rest is written.
    written_bytes: usize,
    /// [`ClientSession::wakes_at`], on both clocks.
    wake: Option<(Moment, Instant)>,
    is_due: bool,
    is_endless: bool,
    input_ended: bool,
}

impl std::fmt::Debug for OpenSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.session.standing().fmt(f)
    }
}

impl OpenSession {
    pub fn buffered_bytes(&self) -> usize {
        self.session.held_bytes() + self.output.capacity() + self.written_bytes
    }

    pub fn wakes_at(&self) -> Option<Instant> {
        self.wake.map(|(_, at)| at)
    }

    /// Returns whether the session's time has come.
    pub fn wake_if_due(&mut self, now: Instant) -> bool {
        let is_due = self.wake.take_if(|(_, at)| *at <= now).is_some();
        self.is_due |= is_due;
        is_due
    }

    fn has_work(&self) -> bool {
        self.output.is_empty() && (self.is_due || self.session.has_work())
    }

    fn on_written(&mut self, bytes: usize, port_bytes: usize) {
        self.written_bytes += bytes;
        if self.output.is_empty()
            && (std::mem::take(&mut self.written_bytes) + self.output.capacity() > KEPT_OUTPUT_BYTES
                || port_bytes > KEEPING_BYTES_MAX)
        {
            self.output = BytesMut::new();
        }
    }
}

impl SessionPort {
    pub fn deadline(&self) -> Option<Instant> {
        self.drains_until
    }

    pub fn for_further_loop(&self, net: &Net) -> Box<SessionPort> {
        let (open, after_drain) = (Arc::clone(&self.open), Arc::clone(&self.after_drain));
        let desk = net.new_desk().with_rounds();
        Box::new(SessionPort { open, desk, now: self.now, is_draining: false, drains_until: None, after_drain })
    }

    pub fn open(&self) -> ConnectionRole {
        ConnectionRole::Session(Box::new(OpenSession {
            session: (self.open)(self.now),
            output: BytesMut::new(),
            written_bytes: 0,
            wake: None,
            is_due: true,
            is_endless: false,
            input_ended: false,
        }))
    }
}

impl Net {
    /// A loop for sessions. `config` names no peers. Each loop of the port calls `after_drain` once, and the last call must make
    /// the node stop.
    pub fn for_sessions(
        config: NetConfig,
        open: SessionOpener,
        shared: (SharedRoster, Arc<NetCounters>),
        to_consensus: Box<dyn Deliver>,
        after_drain: Arc<dyn Fn() + Send + Sync>,
    ) -> io::Result<(Net, Mailbox)> {
        let (mut net, mailbox) = Net::with_id(LoopId::FIRST_OF_HTTP, config, to_consensus, PeerCredit::default())?;
        (net.roster, net.counters) = shared;
        net.gate = Gate::new(net.gate.tls.take(), Anonymous::Admitted, net.limits.connections_max);
        net.sessions = Some(Box::new(SessionPort {
            open,
            desk: net.new_desk(),
            now: (net.clock)(),
            is_draining: false,
            drains_until: None,
            after_drain,
        }));
        Ok((net, mailbox))
    }

    fn new_desk(&self) -> Desk {
        Desk::of_loop(self.id, Arc::clone(&self.served), self.counters(), self.limits.requests_max)
    }

    // ---- the turn ----------------------------------------------------------------------------------------------

    pub(crate) fn begin_sessions_turn(&mut self) {
        if let Some(port) = &mut self.sessions {
            port.now = (self.clock)();
        }
    }

    /// Passes the requests of the sessions to consensus.
    pub(crate) fn deliver_from_desk(&mut self) {
        let Some(port) = &mut self.sessions else { return };
        // All sessions share one reading of the clock.
        self.stopwatch.begin_connection();
        for (mut event, asker) in port.desk.take_events_with_askers() {
            if let FromNet::Request { origin, request, handed_on, .. } = &mut event {
                *handed_on = self.stopwatch.hand_on(self.now, origin.requests);
                if let Some(connection) = asker.and_then(|id| self.connections.get(id)) {
                    origin.flight = self.flights.depart(&Departure {
                        request,
                        origin,
                        client: connection.remote,
                        began: self.stopwatch.began(),
                        handed_on: *handed_on,
                        is_traced: false,
                    });
                }
            }
            if matches!(event, FromNet::Request { request: Request::Changes(_), .. } | FromNet::EndWait { .. }) {
                self.pushing.pass(self.now, event, &mut *self.to_consensus);
            } else {
                self.to_consensus.deliver(event);
            }
        }
    }

    pub(crate) fn end_sessions_turn(&mut self) {
        let Some(port) = &mut self.sessions else { return };
        self.counters.watchers.store(port.desk.waiting_polls(), Ordering::Relaxed);
        let delays = |id: &ConnectionId| match self.connections.get(*id).map(|connection| &connection.role) {
            Some(ConnectionRole::Session(open)) => open.session.delays_drain(),
            _ => false,
        };
        if port.drains_until.take_if(|until| *until <= self.now || !self.connections.ids().iter().any(delays)).is_some()
        {
            (port.after_drain)();
        }
    }

    pub(crate) fn on_drain(&mut self) {
        let Some(port) = self.sessions.as_mut().filter(|port| !port.is_draining) else { return };
        port.is_draining = true;
        port.drains_until = Some(self.now + DRAIN_MAX);
        for id in self.connections.ids() {
            if let Some(open) = self.session_of(id) {
                open.is_due = true;
                self.touch(id);
            }
        }
    }

    /// The node is removed. A session ends its calls itself, so that each gets a status.
    pub(crate) fn dismiss_session(&mut self, id: ConnectionId, dismissal: Dismissal) {
        let Some(open) = self.session_of(id) else { return };
        let is_idle = matches!(open.session.standing(), Standing::Idle { .. }) && open.output.is_empty();
        if is_idle && dismissal == Dismissal::StillRemoved {
            return self.close(id, CloseReason::Dismissed);
        }
        open.is_due = true;
        self.touch(id);
    }

    // ---- answers -----------------------------------------------------------------------------------------------

    /// The connection that waits for the answer to `origin`. Of several that share a ticket, the first.
    pub(crate) fn asker_of(&self, origin: &Origin) -> Option<ConnectionId> {
        self.sessions.as_ref().map_or(origin.address.connection(), |port| port.desk.first_asker(origin))
    }

    pub(crate) fn on_ticket_reply(&mut self, origin: Origin, reply: Reply, ready: Moment) {
        self.pass_answers(ready, |desk, pass| desk.on_reply(origin, reply, pass));
    }

    pub(crate) fn stop_sessions(&mut self) {
        self.on_drain();
        self.pass_answers(Moment::ZERO, |desk, pass| desk.stop(pass));
    }

    /// `ready`: the time at which consensus had the answers, or zero.
    fn pass_answers(&mut self, ready: Moment, find: impl FnOnce(&mut Desk, &mut dyn FnMut(ConnectionId, Tag, Answer))) {
        let Some(mut port) = self.sessions.take() else { return };
        find(&mut port.desk, &mut |id, tag, answer| {
            if let Some(connection) = self.connections.get_mut(id)
                && let ConnectionRole::Session(open) = &mut connection.role
            {
                open.session.on_answer(tag, answer);
                connection.unwritten.add(ready, 1);
                self.touch(id);
            }
        });
        self.sessions = Some(port);
    }

    // ---- one connection ----------------------------------------------------------------------------------------

    fn session_of(&mut self, id: ConnectionId) -> Option<&mut OpenSession> {
        match &mut self.connections.get_mut(id)?.role {
            ConnectionRole::Session(open) => Some(open),
            _ => None,
        }
    }

    /// Handles `length` bytes in the chunk. With 0 bytes, the client has ended its output.
    pub(crate) fn on_session_input(&mut self, id: ConnectionId, length: usize) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Session(open) = &mut connection.role else { return };
        self.spent_bytes += length;
        if length == 0 {
            connection.readable = false;
            open.input_ended = true;
            open.session.on_end();
        } else if let Some(successor) = open.session.on_bytes(&self.chunk[..length]) {
            open.session = successor;
            connection.transport.socket.prepare_multiplexing();
        }
        self.advance_session(id);
    }

    fn visit(&mut self, id: ConnectionId, work: impl FnOnce(&mut OpenSession, &mut Visit<'_>)) {
        let (Some(port), Some(connection)) = (&mut self.sessions, self.connections.get_mut(id)) else { return };
        let ConnectionRole::Session(open) = &mut connection.role else { return };
        let circumstances = Circumstances {
            now: port.now,
            is_stranger: connection.transport.is_stranger(),
            buffered_bytes: self.memory.total_bytes(),
            endless_connections: if open.is_endless { 0 } else { self.counts.endless.load(Ordering::Relaxed) },
            is_draining: port.is_draining,
        };
        let certificate_name = || connection.transport.certificate_name();
        let remote = Remote { address: connection.remote.ip(), certificate_name: &certificate_name };
        let mut visit = port.desk.visit(id, circumstances, &self.clock, remote);
        work(open, &mut visit);
        if visit.has_seen_secret {
            self.gate.note_secret(connection.remote, &connection.transport);
        }
        if let Some(unread) = visit.unread {
            connection.unread.get_or_insert(*unread);
        }
        let is_endless = open.session.standing() == Standing::Endless;
        match (std::mem::replace(&mut open.is_endless, is_endless), is_endless) {
            (false, true) => _ = self.counts.endless.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.counts.endless.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
        let wakes_at = open.session.wakes_at();
        if wakes_at != open.wake.map(|(at, _)| at) {
            open.wake = wakes_at.map(|at| (at, self.now + at.since(port.now)));
        }
    }

    fn advance_session(&mut self, id: ConnectionId) {
        if self.session_of(id).is_some_and(|open| open.has_work()) {
            let mut made_bytes = 0;
            self.visit(id, |open, visit| {
                open.is_due = false;
                open.session.advance(&mut open.output, visit);
                made_bytes = open.output.len();
            });
            self.spent_bytes += made_bytes;
        }
        self.account(id);
        let bytes_max = self.limits.buffered_bytes_max;
        while self.memory.total_bytes() > bytes_max && self.memory.buffered_bytes() > self.equal_share(bytes_max) {
            self.close_largest_session();
        }
    }

    pub(crate) fn finish_session(&mut self, id: ConnectionId) {
        self.advance_session(id);
        let Some(connection) = self.connections.get_mut(id) else { return };
        let Ok(written) = connection.flush(self.limits.turn_connection_bytes_max) else {
            return self.close(id, CloseReason::Broken);
        };
        self.spent_bytes += written;
        if connection.unread.is_some() {
            self.flights.follow_output(connection, written);
        }
        let (may_write_more, has_unread_input) = (connection.may_write_more(), connection.has_wanted_input());
        let ConnectionRole::Session(open) = &mut connection.role else { return };
        open.on_written(written, self.memory.total_bytes());
        if open.output.is_empty() {
            self.stopwatch.on_written(&mut connection.unwritten);
        }
        match open.session.standing() {
            Standing::Broken(reason) => self.close(id, reason),
            Standing::Finished if open.output.is_empty() && open.input_ended => self.close(id, CloseReason::Finished),
            Standing::Finished if open.output.is_empty() => {
                self.leave_session(id);
                let unwritten = self.session_of(id).map(|open| std::mem::take(&mut open.output));
                self.linger(id, unwritten.unwrap_or_default(), CloseReason::Finished);
            }
            _ if may_write_more || open.has_work() => self.make_ready(id),
            _ if has_unread_input && self.stopping.is_none() => self.read_on_if_memory(id),
            _ => {}
        }
    }

    /// The connection is about to close, or to linger.
    pub(crate) fn leave_session(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(id)
            && let ConnectionRole::Session(open) = &mut connection.role
        {
            open.session.announce_close(&mut open.output);
            self.spent_bytes += connection.flush(self.limits.turn_connection_bytes_max).unwrap_or(0);
        }
        self.visit(id, |open, visit| open.session.on_close(visit));
        let was_endless = self.session_of(id).is_some_and(|open| open.is_endless);
        if let Some(port) = &mut self.sessions {
            self.counts.endless.fetch_sub(usize::from(was_endless), Ordering::Relaxed);
            port.desk.on_close(id);
        }
    }

    // ---- making room -------------------------------------------------------------------------------------------

    pub(crate) fn has_idle_session(&self) -> bool {
        self.idle_sessions().next().is_some()
    }

    /// With the time since which it is idle.
    pub(crate) fn longest_idle_session(&self) -> Option<(Moment, ConnectionId)> {
        self.idle_sessions().min()
    }

    fn idle_sessions(&self) -> impl Iterator<Item = (Moment, ConnectionId)> {
        let idle_since = |id: ConnectionId| {
            let connection = self.connections.get(id).filter(|open| !open.readable && !open.has_output())?;
            match &connection.role {
                ConnectionRole::Arriving { since } => Some((*since, id)),
                ConnectionRole::Session(open) => match open.session.standing() {
                    Standing::Idle { since } => Some((since, id)),
                    _ => None,
                },
                _ => None,
            }
        };
        self.connections.ids().into_iter().filter_map(idle_since)
    }

    fn close_largest_session(&mut self) {
        let held_by = |id| self.connections.get(id).map(|open| (open.counted_bytes, id, open.remote));
        let largest = self.connections.ids().into_iter().filter_map(held_by).max();
        let (_, id, remote) = largest.expect("a connection holds the bytes");
        self.gate.report(remote, &io::Error::other("the buffers of the HTTP port are full, and it has the largest"));
        self.close(id, CloseReason::Jam);
    }
}
