//! The loops of one port, if the operator has asked for several. Without that, a port has one loop and no group.
//!
//! | loop | work |
//! |---|---|
//! | the first | accepts connections, and keeps the links of peers |
//! | for handshakes, only with TLS | does the handshakes at a low priority, so that a storm of them delays no client |
//! | for clients | serve the clients. A new connection goes to the loop with the fewest |
//!
//! ```text
//! first --> (handshakes) --> clients --> first, if the first frame is a peer's hello
//! ```
//!
//! All loops are a [`Net`]. They share the limit on connections, and the budgets for requests and buffers (`shared_budget`).
//! `moving` passes a connection on. `saturation` tells the operator when a port needs more loops.

mod moving;
pub(crate) mod saturation;
mod shared_budget;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use raftkv_api::CloseReason;
use raftkv_base::Moment;
use raftkv_metrics::NetCounters;
use raftkv_shared::events::{Deliver, KnownMembers, LoopId, PeerCredit};
use raftkv_shared::reads::ShardKey;
use raftkv_threads::Spin;
use raftkv_wire::Hello;

use self::shared_budget::BudgetShare;
use crate::event_loop::Net;
use crate::event_loop::connection::OpenConnection;
use crate::{Letter, Mailbox, Me, NetConfig};

/// No event reports that another loop has freed memory, or has filled it. So a loop looks again after these times.
const FREED_MEMORY_RETRY: Duration = Duration::from_millis(2);
const FILLED_MEMORY_RETRY: Duration = Duration::from_millis(100);

/// The connections of all loops of a port. They change only when a connection begins, ends or changes its kind.
#[derive(Debug, Default)]
pub struct PortCounts {
    /// The accepted connections that have not identified themselves as peers.
    pub clients: AtomicUsize,
    /// The connections that are [`crate::Standing::Endless`].
    pub endless: AtomicUsize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopRole {
    First,
    Handshakes,
    Clients,
}

struct GroupMember {
    role: LoopRole,
    mailbox: Mailbox,
    counters: Arc<NetCounters>,
}

/// The group, as one of its loops sees it.
pub struct LoopGroup {
    /// In the order of [`LoopRole`].
    members: Arc<[GroupMember]>,
    own_place: usize,
    client_loops: usize,
    requests: BudgetShare,
    buffers: BudgetShare,
    shard: Option<ShardKey>,
    /// The first loop begins no further search for an idle connection before this time.
    next_search: Instant,
}

/// A message between two loops of a group.
#[derive(Debug)]
pub enum GroupLetter {
    /// A connection whose requests no loop has read.
    Client(Box<OpenConnection>),
    /// A connection that has sent this hello.
    Peer(Box<OpenConnection>, Box<Hello>),
    /// The port was full, and a connection has closed. The letter only wakes the first loop.
    Room,
    /// Goes from loop to loop. It has the time since which the longest idle connection so far is idle, and the place of its loop.
    FindIdle(Option<(Moment, usize)>),
    /// The receiver has the longest idle connection.
    CloseIdle,
}

impl LoopGroup {
    pub fn role(&self) -> LoopRole {
        self.members[self.own_place].role
    }

    fn send(&self, place: usize, letter: GroupLetter) {
        self.members[place].mailbox.send(Letter::FromGroup(letter));
    }
}

impl Net {
    /// Makes this the first loop of a group with `client_loops` loops for clients. Returns the further loops, in the order of their
    /// ids. With one loop for clients, this loop serves them itself, and there are no further loops.
    pub fn add_loops(
        &mut self,
        client_loops: usize,
        mut to_consensus: impl FnMut() -> Box<dyn Deliver>,
    ) -> io::Result<Vec<(Net, Mailbox)>> {
        if client_loops == 1 {
            return Ok(Vec::new());
        }
        let for_handshakes = self.gate.tls.is_some().then_some(LoopRole::Handshakes);
        let roles = for_handshakes.into_iter().chain(std::iter::repeat_n(LoopRole::Clients, client_loops));
        let (mut members, mut further) = (vec![self.as_member(LoopRole::First)], Vec::new());
        for (id, role) in (self.id.0 + 1..).map(LoopId).zip(roles) {
            let (net, mailbox) = self.further_loop(id, role, to_consensus())?;
            members.push(net.as_member(role));
            further.push((net, mailbox));
        }
        let counters = further.iter().map(|(net, _)| net.counters()).collect();
        assert!(self.counters.further.set(counters).is_ok(), "a port gets its loops once");
        let members: Arc<[GroupMember]> = members.into();
        let requests = BudgetShare::new(self.limits.requests_max, members.len());
        let buffers = BudgetShare::new(self.limits.buffered_bytes_max, members.len());
        for (own_place, net) in [self].into_iter().chain(further.iter_mut().map(|(net, _)| net)).enumerate() {
            net.group = Some(Box::new(LoopGroup {
                members: Arc::clone(&members),
                own_place,
                client_loops,
                requests: requests.clone(),
                buffers: buffers.clone(),
                shard: (members[own_place].role == LoopRole::Clients).then(|| net.served.add_reader()),
                next_search: net.now,
            }));
        }
        Ok(further)
    }

    fn as_member(&self, role: LoopRole) -> GroupMember {
        GroupMember { role, mailbox: self.to_self.clone(), counters: self.counters() }
    }

    fn further_loop(&self, id: LoopId, role: LoopRole, to_consensus: Box<dyn Deliver>) -> io::Result<(Net, Mailbox)> {
        let config = NetConfig {
            me: Me { known: KnownMembers::default(), ..self.me.clone() },
            optional_addresses: Vec::new(),
            listener: None,
            tls: self.gate.tls.clone(),
            limits: (*self.limits).clone(),
            spin: if role == LoopRole::Clients { self.spin } else { Spin::OFF },
            seed: 0,
            served: Arc::clone(&self.served),
            clock: self.clock,
            stages: self.stopwatch.stages(),
        };
        let (mut net, mailbox) = Net::with_id(id, config, to_consensus, PeerCredit::default())?;
        net.roster = self.roster();
        net.gate.share_warnings_of(&self.gate);
        net.resp_host = Arc::clone(&self.resp_host);
        net.counts = Arc::clone(&self.counts);
        net.sessions = self.sessions.as_ref().map(|port| port.for_further_loop(&net));
        Ok((net, mailbox))
    }

    /// `None`: this is the only loop of its port.
    pub fn role(&self) -> Option<LoopRole> {
        self.group.as_ref().map(|group| group.role())
    }

    /// The loop calls this on its own thread, before its first turn.
    pub(crate) fn prepare_thread(&mut self) {
        if let Some(shard) = self.group.as_mut().and_then(|group| group.shard.take()) {
            shard.use_on_this_thread();
        }
        if self.role() == Some(LoopRole::Handshakes) {
            raftkv_threads::yield_to_others();
        }
    }

    #[inline(never)]
    pub(crate) fn on_group_letter(&mut self, letter: GroupLetter) {
        match letter {
            GroupLetter::Client(connection) => self.take_client(*connection),
            GroupLetter::Peer(connection, hello) => self.take_peer(*connection, &hello),
            GroupLetter::Room => self.listener.retry_now(),
            GroupLetter::FindIdle(longest) => self.go_on_finding_idle(longest),
            GroupLetter::CloseIdle => {
                if let Some((_, id)) = self.longest_idle_session().filter(|_| self.is_overfull()) {
                    self.close(id, CloseReason::TooManyConnections);
                }
            }
        }
    }

    // ---- the budgets -------------------------------------------------------------------------------------------

    /// Updates the claims of this loop, and learns those of the others.
    #[inline(never)]
    pub(crate) fn settle_budgets(&mut self) {
        let Some(group) = &mut self.group else { return };
        self.memory.others_bytes = group.buffers.settle(self.memory.buffered_bytes());
        let admission = self.sessions.as_mut().map_or(&mut self.admission, |port| port.desk.admission());
        admission.set_others(group.requests.settle(admission.limited_requests()));
    }

    /// The part of `bytes` for each loop of clients.
    pub(crate) fn equal_share(&self, bytes: usize) -> usize {
        bytes / self.group.as_ref().map_or(1, |group| group.client_loops)
    }

    /// The next time at which this loop must look at the other loops, even if no event comes.
    pub(crate) fn group_deadline(&self) -> Option<Instant> {
        let group = self.group.as_ref()?;
        if self.memory.has_waiting_clients() {
            return Some(self.now + FREED_MEMORY_RETRY);
        }
        if self.memory.buffered_bytes() > self.equal_share(self.limits.scarce_from_bytes() / 2) {
            return Some(self.now + FILLED_MEMORY_RETRY);
        }
        self.needs_room().then_some(group.next_search)
    }

    // ---- the limit on connections ------------------------------------------------------------------------------

    pub(crate) fn clients_open(&self) -> usize {
        self.counts.clients.load(Ordering::Relaxed)
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.clients_open() > self.limits.connections_max
    }

    /// A connection has closed, or has turned out to be a peer's.
    pub(crate) fn count_one_client_less(&self) {
        let was_full = self.counts.clients.fetch_sub(1, Ordering::Relaxed) >= self.limits.connections_max;
        if let Some(group) = self.group.as_ref().filter(|_| was_full) {
            group.send(0, GroupLetter::Room);
        }
    }

    /// Whether this is the first loop of a port of sessions, and a connection may wait for the place of an idle one.
    fn needs_room(&self) -> bool {
        self.sessions.is_some() && self.listener.is_ready() && self.is_overfull()
    }

    /// The first loop has just accepted a connection above the limit.
    pub(crate) fn find_idle(&mut self) {
        if let Some(group) = &mut self.group {
            group.next_search = self.now + self.limits.accept_retry;
            group.send(1, GroupLetter::FindIdle(None));
        }
    }

    /// The last search may have found no idle connection.
    pub(crate) fn maybe_find_idle_again(&mut self) {
        if self.group.as_ref().is_some_and(|group| group.next_search <= self.now) && self.needs_room() {
            self.find_idle();
        }
    }

    fn go_on_finding_idle(&self, longest: Option<(Moment, usize)>) {
        let Some(group) = &self.group else { return };
        let own = self.longest_idle_session().map(|(since, _)| (since, group.own_place));
        let longest = longest.into_iter().chain(own).min();
        if group.own_place + 1 < group.members.len() {
            group.send(group.own_place + 1, GroupLetter::FindIdle(longest));
        } else if let Some((_, place)) = longest {
            group.send(place, GroupLetter::CloseIdle);
        }
    }
}
