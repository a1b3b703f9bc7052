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
//!            clients: read and deliver                                       bounded for all clients together
//!            wake consensus, if anything was delivered
//!            close connections whose deadline has passed
//!            clients: encode answers and write; deliver waiting requests     bounded for all clients together
//!            watchers: push the pages of shared polls                        bounded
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
//! | `lanes` | the lists of connections with work to do, peers first |
//! | `memory_budget` | the memory that connections share, and the steps when it runs short |
//! | `deadlines` | the deadlines of connections |
//! | `connection`, `slots` | one connection, and the table of all |
//! | `socket`, `transport`, `gate` | the socket; TLS on it; the limits before a certificate, and later checks |
//! | `listener` | accepting connections |
//! | `warning_limit` | a limit on repeated warnings |
//!
//! The loop owns the poll, all sockets and the inbox. It waits only in the poll: never for a disk, a name server, a
//! lock or another thread. Each step does a limited amount of work and leaves the rest to the next turn.

pub(crate) mod connection;
mod deadlines;
pub(crate) mod gate;
mod lanes;
pub(crate) mod listener;
mod memory_budget;
pub(crate) mod slots;
pub(crate) mod socket;
pub(crate) mod transport;
pub(crate) mod warning_limit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use mio::event::Event;
use mio::{Events, Poll, Token, Waker};
use raftkv_api::CloseReason;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{SPIN_EVENTS_MAX, SPIN_PEER_BYTES_MAX};
use raftkv_base::{Moment, NodeId, Random};
use raftkv_clock::unix_ms;
use raftkv_metrics::{NetCounters, NetMeter};
use raftkv_redis::RespHost;
use raftkv_shared::events::{ConnectionId, Deliver, FromNet, LoopId, PeerCredit, ReplyAddress, ToNet};
use raftkv_shared::reads::Served;
use raftkv_threads::{Inbox, Spin, inbox_with};
use raftkv_tls::Anonymous;
use raftkv_wire::Attempt;

use crate::clients::admission::Admission;
use crate::clients::notices::Notices;
use crate::clients::postponed_pages::PostponedPages;
use crate::clients::request_queue::Asked;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};
use crate::event_loop::lanes::Lanes;
use crate::event_loop::listener::Listener;
use crate::event_loop::memory_budget::MemoryBudget;
use crate::event_loop::slots::Slots;
use crate::event_loop::warning_limit::WarningLimit;
use crate::flights::Flights;
use crate::loop_group::saturation::Saturation;
use crate::loop_group::{LoopGroup, LoopRole, PortCounts};
use crate::peers::handshake::Me;
use crate::peers::links::Link;
use crate::peers::rivals::Rivalry;
use crate::pushing::Pushing;
use crate::sessions::SessionPort;
use crate::{Gate, HostParts, Letter, Mailbox, NetConfig, NetLimits, ReadRounds, SharedRoster, resp_host};

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
const EVENTS_AT_ONCE: usize = 1024;
/// The loop asks whether it is saturated only in one of this many turns.
const TURNS_A_LOOK: u64 = 256;

const _: () = assert!(usize::BITS >= 64, "a token holds a slot and a generation of 32 bits each");

pub fn token_of(id: ConnectionId) -> Token {
    Token((id.generation as usize) << 32 | id.slot as usize)
}

pub fn id_of(token: Token) -> ConnectionId {
    ConnectionId { slot: token.0 as u32, generation: (token.0 >> 32) as u32 }
}

/// The whole state of the net thread. Any thread may call [`Net::new`]. [`Net::run`] is the net thread's main function.
pub struct Net {
    pub(crate) id: LoopId,
    /// `None`: this is the only loop of its port.
    pub(crate) group: Option<Box<LoopGroup>>,
    saturation: Saturation,
    pub(crate) me: Me,
    pub(crate) roster: SharedRoster,
    pub(crate) resp_host: Arc<dyn RespHost>,
    pub(crate) notices: Notices,
    pub(crate) limits: Arc<NetLimits>,
    pub(crate) poll: Poll,
    events: Events,
    inbox: Inbox<Letter, Waker>,
    /// Number of letters that the last turn took from the inbox.
    letters_taken: usize,
    /// Size of the messages that peers sent in the last turn.
    pub(crate) from_peers_bytes: usize,
    pub(crate) spin: Spin,
    /// The threads that look up names send their answers here.
    pub(crate) to_self: Mailbox,
    pub(crate) listener: Listener,
    pub(crate) gate: Gate,
    pub(crate) connections: Slots<OpenConnection>,
    lanes: Lanes,
    /// The part of [`NetLimits::turn_client_bytes_max`] that clients have used. Reading and writing each have the whole
    /// budget.
    pub(crate) spent_bytes: usize,
    pub(crate) memory: MemoryBudget,
    pub(crate) postponed: PostponedPages,
    pub(crate) pushing: Pushing,
    deadlines: BinaryHeap<Reverse<(Instant, ConnectionId)>>,
    pub(crate) admission: Admission,
    pub(crate) counts: Arc<PortCounts>,
    /// The reads of connections that wait for a confirmation. Only the loops of a group hold reads.
    pub(crate) rounds: ReadRounds<(ConnectionId, Vec<Asked>)>,
    pub(crate) counters: Arc<NetCounters>,
    pub(crate) stopwatch: NetMeter,
    pub(crate) flights: Flights,
    pub(crate) to_consensus: Box<dyn Deliver>,
    /// The buffer for one read. All connections share it.
    pub(crate) chunk: Vec<u8>,
    pub(crate) asked: Vec<Asked>,
    /// `None`: the port speaks the node's own protocols.
    pub(crate) sessions: Option<Box<SessionPort>>,
    pub(crate) links: BTreeMap<NodeId, Link>,
    /// Identifies the last hello that this node has sent.
    pub(crate) attempt: Attempt,
    /// The newest accepted connection of each peer.
    pub(crate) inbound: BTreeMap<NodeId, ConnectionId>,
    /// The reasons for refused handshakes that the log has already.
    pub(crate) refusals: BTreeSet<String>,
    /// For each peer that connected again while its older connection was open: the processes that may run under its id.
    pub(crate) rivalries: BTreeMap<NodeId, Rivalry>,
    pub(crate) rival_warnings: WarningLimit,
    pub(crate) flap_warnings: WarningLimit,
    pub(crate) full_warnings: WarningLimit,
    pub(crate) random: Random,
    pub(crate) served: Arc<Served>,
    pub(crate) clock: fn() -> Moment,
    /// The time that `clock` showed at the start of this turn. This sample is too old to confirm a read by lease. Only
    /// tests use it: they remove [`Guard::ClockAfterRequest`] to prove that such a mistake is noticed.
    pub(crate) clock_at_turn: Moment,
    /// The start of this turn.
    pub(crate) now: Instant,
    /// Set by `ToNet::Stop`: the loop ends at this time, even if some output is not written yet.
    pub(crate) stopping: Option<Instant>,
}

impl Net {
    /// The net thread calls `to_consensus`, which must not block.
    pub fn new(
        config: NetConfig,
        to_consensus: Box<dyn Deliver>,
        peer_credit: PeerCredit,
    ) -> io::Result<(Net, Mailbox)> {
        Net::with_id(LoopId::FIRST, config, to_consensus, peer_credit)
    }

    pub(crate) fn with_id(
        id: LoopId,
        config: NetConfig,
        to_consensus: Box<dyn Deliver>,
        peer_credit: PeerCredit,
    ) -> io::Result<(Net, Mailbox)> {
        let poll = Poll::new()?;
        let (mailbox, inbox) = inbox_with(Waker::new(poll.registry(), WAKER)?, Spin::OFF);
        let listener = config.listener.map(|socket| Listener::new(socket, poll.registry(), LISTENER));
        let (limits, now) = (Arc::new(config.limits), Instant::now());
        let mut links: BTreeMap<NodeId, Link> =
            config.me.peers().map(|peer| (peer.id, Link::new(peer.clone(), &limits, now))).collect();
        for (id, address) in config.optional_addresses {
            if let Some(link) = links.get_mut(&id) {
                link.may_be_at(address);
            }
        }
        let counters = Arc::<NetCounters>::default();
        let host_parts = HostParts {
            served: Arc::clone(&config.served),
            counters: Arc::clone(&counters),
            cluster_name: config.me.cluster_name.clone(),
            seed: config.seed,
        };
        let net = Net {
            id,
            group: None,
            saturation: Saturation::new(now),
            roster: SharedRoster::of(&config.me),
            resp_host: resp_host(host_parts, || unix_ms(SystemTime::now())),
            me: config.me,
            poll,
            events: Events::with_capacity(EVENTS_AT_ONCE),
            inbox,
            letters_taken: 0,
            from_peers_bytes: 0,
            spin: config.spin,
            to_self: mailbox.clone(),
            listener: listener.transpose()?.unwrap_or_default(),
            gate: Gate::new(config.tls, Anonymous::Refused, limits.connections_max),
            connections: Slots::new(limits.connections_max),
            lanes: Lanes::default(),
            spent_bytes: 0,
            postponed: PostponedPages::default(),
            pushing: Pushing::new(id, Arc::clone(&config.served), now),
            memory: MemoryBudget::new(peer_credit),
            deadlines: BinaryHeap::new(),
            admission: Admission::with_counts(limits.requests_max, config.served.refusals.clone()),
            counts: Arc::default(),
            rounds: ReadRounds::new(id),
            counters,
            notices: Notices::default(),
            flights: Flights::new(id, config.stages.clone()),
            stopwatch: NetMeter::new(config.stages),
            to_consensus,
            chunk: vec![0; limits.read_chunk_bytes],
            asked: Vec::new(),
            sessions: None,
            links,
            attempt: Attempt { process: NonZeroU64::MIN | RandomState::new().hash_one(config.seed), number: 0 },
            inbound: BTreeMap::new(),
            refusals: BTreeSet::new(),
            rivalries: BTreeMap::new(),
            rival_warnings: WarningLimit::default(),
            flap_warnings: WarningLimit::default(),
            full_warnings: WarningLimit::default(),
            random: Random::new(config.seed),
            served: config.served,
            clock: config.clock,
            clock_at_turn: Moment::ZERO,
            now,
            stopping: None,
            limits,
        };
        Ok((net, mailbox))
    }

    /// Call this before [`Net::run`], which consumes the `Net`.
    pub fn counters(&self) -> Arc<NetCounters> {
        Arc::clone(&self.counters)
    }

    pub fn roster(&self) -> SharedRoster {
        self.roster.clone()
    }

    /// Runs the loop. Returns after [`ToNet::Stop`], or when the system's poll fails.
    pub fn run(mut self) -> io::Result<()> {
        self.prepare_thread();
        while !self.is_stopped() {
            self.turn()?;
        }
        for id in self.connections.ids() {
            self.close(id, CloseReason::Stopping);
        }
        Ok(())
    }

    pub(crate) fn turn(&mut self) -> io::Result<()> {
        self.sleep()?;
        let turns = self.counters.turns.fetch_add(1, Ordering::Relaxed);
        self.now = Instant::now();
        if self.group.is_some() {
            self.note_memory();
            self.maybe_find_idle_again();
        }
        if turns.is_multiple_of(TURNS_A_LOOK) && self.saturation.is_due(self.now) && self.serves_clients() {
            self.saturation.look(self.now, turns);
        }
        if !holds(Guard::ClockAfterRequest) {
            self.clock_at_turn = (self.clock)();
        }
        self.stopwatch.begin_turn();
        self.begin_sessions_turn();
        self.note_events();
        self.take_letters();
        self.serve_peers();
        self.tend_links();
        self.finish_peers();
        self.recheck_certificates();
        self.maybe_accept();
        self.serve_clients();
        self.deliver_notices();
        self.deliver_gathered();
        self.to_consensus.turn_ends();
        self.close_overdue();
        self.finish_clients();
        if !self.pushing.polls.is_empty() {
            self.push_pages();
        }
        self.maybe_close_largest();
        self.deliver_gathered();
        // Some requests waited for an answer that came in this turn. `finish_clients` has delivered them just now.
        self.to_consensus.turn_ends();
        self.stopwatch.end_turn();
        self.flights.end_turn(self.stopwatch.looked());
        // This step comes last, so that it sees all memory that this turn freed. Otherwise, the thread could sleep
        // although these connections have work.
        if self.group.is_some() {
            self.note_memory();
        }
        self.resume_waiting();
        self.resume_pages();
        self.counters.watchers.store(self.admission.waiting_polls, Ordering::Relaxed);
        self.counters.set_buffered(self.memory.buffered_bytes());
        self.end_sessions_turn();
        Ok(())
    }

    pub fn serves_clients(&self) -> bool {
        matches!(self.role(), None | Some(LoopRole::Clients))
    }

    /// Passes on the requests that several connections share.
    #[inline(always)]
    fn deliver_gathered(&mut self) {
        if self.sessions.is_some() {
            self.deliver_from_desk();
        }
        if let Some(confirmation) = self.rounds.close_round() {
            self.to_consensus.deliver(confirmation);
        }
    }

    fn sleep(&mut self) -> io::Result<()> {
        let has_work_left = !self.lanes.are_idle() || self.pushing.polls.has_answers();
        if !has_work_left && self.spin()? {
            return Ok(());
        }
        self.saturation.counts.turns_with_work_left += u64::from(has_work_left);
        let idle = !has_work_left && !self.may_accept() && self.notices.is_empty();
        // `may_sleep` raises the sleeping flag before it checks the inbox: see `threads::sleeper`.
        let timeout = if idle && self.inbox.may_sleep() { self.until_deadline() } else { Some(Duration::ZERO) };
        let polled = self.poll.poll(&mut self.events, timeout);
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
        let is_light = self.admission.requests() <= SPIN_EVENTS_MAX + self.admission.waiting_polls
            && self.letters_taken <= SPIN_EVENTS_MAX
            && self.from_peers_bytes <= SPIN_PEER_BYTES_MAX;
        let was_mere_time = self.events.is_empty() && self.letters_taken == 0;
        if self.spin.is_off() || !is_light || was_mere_time {
            return Ok(false);
        }
        let Net { spin, inbox, poll, events, .. } = self;
        let found = spin.wait(|| {
            if !inbox.is_empty() {
                return Some(Ok(()));
            }
            match poll.poll(events, Some(Duration::ZERO)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => Some(Err(error)),
                _ => (!events.is_empty()).then_some(Ok(())),
            }
        });
        found.transpose().map(|found| found.is_some())
    }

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
        let Some(connection) = self.connections.get_mut(id) else { return };
        // After the end of its input, a quiet watcher is neither read nor written. So only this event shows the error.
        if event.is_error()
            && matches!(&connection.role, ConnectionRole::Client(conversation) if conversation.is_watching())
        {
            return self.close(id, CloseReason::Broken);
        }
        let has_ended = event.is_read_closed() || event.is_error();
        connection.input_ended |= has_ended;
        connection.readable |= event.is_readable() || has_ended;
        connection.writable |= event.is_writable() || event.is_write_closed() || event.is_error();
        self.make_ready(id);
    }

    fn take_letters(&mut self) {
        (self.letters_taken, self.from_peers_bytes) = (0, 0);
        for _ in 0..self.limits.turn_events_max {
            let Some(letter) = self.inbox.drain().next() else { return };
            self.letters_taken += 1;
            match letter {
                Letter::Drain => self.on_drain(),
                Letter::FromGroup(letter) => self.on_group_letter(letter),
                Letter::Resolved(resolved) => self.on_resolved(resolved),
                Letter::Event(ToNet::Reply { origin, reply, ready })
                    if matches!(origin.address, ReplyAddress::SharedPoll(..)) =>
                {
                    self.on_shared_reply(&origin, reply, ready)
                }
                Letter::Event(ToNet::Reply { origin, reply, ready }) => self.on_reply(origin, reply, ready),
                Letter::Event(ToNet::Send { message }) => self.on_send(message),
                Letter::Event(ToNet::Forward { to, id, term, caller, request }) => {
                    self.on_forward(to, id, term, caller, request)
                }
                Letter::Event(ToNet::ForwardReply { to, id, reply }) => self.on_forward_reply(to, id, reply),
                Letter::Event(ToNet::Tell { to, note }) => self.on_tell(to, note),
                Letter::Event(ToNet::ExchangeCounts) => self.exchange_counts(),
                Letter::Event(ToNet::SetMembers { members }) => self.on_set_members(members),
                Letter::Event(ToNet::SetClusterId { cluster }) => self.on_set_cluster_id(cluster),
                Letter::Event(ToNet::Notices(notices)) => self.notices.add(notices),
                Letter::Event(ToNet::Stop) => self.on_stop(),
                Letter::Event(ToNet::Dismiss(dismissal)) => self.on_dismissal(dismissal),
            }
        }
    }

    /// Closes a connection at once. To close the connection of a link, call `lose_link`, which also updates the link.
    pub(crate) fn close(&mut self, id: ConnectionId, reason: CloseReason) {
        self.end_wait(id);
        self.leave_session(id);
        let Some(mut connection) = self.connections.remove(id) else { return };
        if connection.has_watch_set {
            self.to_consensus.deliver(FromNet::EndWatchSet { address: ReplyAddress::Connection(self.id, id) });
        }
        self.flights.end_unread(&mut connection);
        log::debug!("net: {} closed: {}", connection.remote, reason.as_str());
        self.counters.count_closed(reason);
        if !matches!(connection.role, ConnectionRole::Lingering { .. }) {
            self.count_refusal(reason);
        }
        self.counters.open.fetch_sub(1, Ordering::Relaxed);
        self.memory.release(&connection);
        self.note_memory();
        if connection.counts_as_client() {
            self.count_one_client_less();
        }
        match connection.role {
            ConnectionRole::Client(conversation) => self.admission.give_back(conversation.undispatched()),
            ConnectionRole::Peer(peer) if self.inbound.get(&peer.from) == Some(&id) => {
                self.inbound.remove(&peer.from);
                self.to_consensus.deliver(FromNet::InboundDown { peer: peer.from });
            }
            _ => {}
        }
        // The listener may have waited for a free descriptor.
        self.listener.retry_now();
    }

    fn on_stop(&mut self) {
        log::debug!("net: stopping");
        self.listener.stop(self.poll.registry());
        self.push_last_pages();
        self.stopping.get_or_insert(self.now + self.limits.linger_deadline);
        self.stop_sessions();
        for id in self.connections.ids() {
            self.touch(id);
        }
    }

    fn is_stopped(&self) -> bool {
        let Some(by) = self.stopping else { return false };
        let delays_stop = |id: &ConnectionId| self.connections.get(*id).is_some_and(OpenConnection::delays_stop);
        let writing = self.connections.ids().iter().any(delays_stop) || self.links.values().any(Link::has_output);
        by <= self.now || (!writing && self.inbox.is_empty() && self.lanes.are_idle())
    }
}
