//! The interface through which the protocol of a multiplexed connection (HTTP or gRPC) uses the node.
//!
//! A loop of the HTTP port creates one [`RequestContext`] for each *step*, which is one call of
//! [`MultiplexedProtocol::advance`](crate::MultiplexedProtocol::advance). The protocol submits its requests to the
//! context, which passes them to the dispatcher. The context also collects facts about the step, which the loop reads
//! afterwards. The code does no I/O.
//!
//! A multiplexed connection carries independent *calls*, and each call can make several requests. In this file, *lease*
//! means the leader lease. While this lease is valid, the loop may answer reads without consensus.

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use raftkv_api::access::{Caller, Identity};
use raftkv_api::{ReplyResult, Request};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, Requester};
use raftkv_interthread::users::UnmatchedCertificate;
use raftkv_metrics::{CallCounters, PageCounters};

use crate::clients::in_flight::is_large;
use crate::dispatcher::local_reads;
use crate::dispatcher::read_rounds::Confirmation;
use crate::dispatcher::scheduler::demand::SCAN_COST_BYTES;
use crate::dispatcher::waiting::CallRequest;
use crate::dispatcher::write_pattern::StepWrites;
use crate::limits::TURN_READ_COST_BYTES;
use crate::{CallTag, Dispatcher, OutputPool, PortMemory, ReplyKind, UnreadReply};

/// Facts about the port, for use by a connection's protocol.
#[derive(Clone, Copy, Debug, Default)]
pub struct PortState {
    /// The start of this turn.
    pub now: Moment,
    /// The total time for which this loop has not run, mostly because the process was stopped.
    pub paused: Duration,
    /// The port requires a certificate, and this client has shown none.
    pub lacks_certificate: bool,
    /// The node can't afford this connection. Only probes and an operator's requests may run.
    pub lacks_memory: bool,
    pub memory: PortMemory,
    /// The port is short of memory, or was so in the last few seconds.
    pub was_recently_short: bool,
    /// Since the last step, the loop has left input in the socket for lack of memory. That time must not count against the
    /// client's deadline.
    pub has_awaited_turn: bool,
    /// The client's last upload was quick.
    pub is_quick_sender: bool,
    /// How many connections are [`crate::ConnectionPhase::LongLived`]. A protocol checks this count against its limit
    /// on such connections. If this connection is long-lived already, it has passed that check before, and the field is
    /// 0.
    pub long_lived_connections: usize,
    /// The node is about to stop. Clients should send their next requests elsewhere.
    pub is_draining: bool,
}

impl PortState {
    /// The start of this turn, on a clock that stands still while the process is paused. Protocols use this time for
    /// their timers, so that a pause causes no timeout. Don't compare the unpaused times of two loops.
    #[inline]
    pub fn unpaused_time(&self) -> Moment {
        self.now - self.paused
    }
}

/// The other side of a connection.
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    pub address: IpAddr,
    /// Returns the common name in the client's verified certificate, if it has one.
    pub certificate_name: &'a dyn Fn() -> Option<String>,
}

impl Remote<'_> {
    /// A client on loopback without a certificate.
    pub const LOCAL: Remote<'static> = Remote { address: IpAddr::V4(Ipv4Addr::LOCALHOST), certificate_name: &|| None };
}

/// Takes the requests of one multiplexed connection during one step of its protocol.
pub struct RequestContext<'a> {
    pub port: PortState,
    /// The protocol sets this flag when it has received a token. The loop then logs a warning if the connection lacks
    /// TLS.
    pub has_seen_secret: bool,
    /// The protocol sets this flag while an upload needs [`widen_window`](crate::MultiplexedProtocol::widen_window).
    pub awaits_window: bool,
    pub(crate) has_waiting_call: Cell<bool>,
    /// A large reply that the loop has read under the lease. The loop measures how long the client takes to receive
    /// this reply.
    pub(crate) unread: Option<Box<UnreadReply>>,
    /// The caller of the last request in this step. The loop charges the connection's work to this caller.
    pub(crate) caller: Option<Caller>,
    /// The writes of this step.
    pub(crate) writes: StepWrites,
    /// The revision that the lease has confirmed in this step, for [`RequestContext::confirm_by_lease`].
    confirmed: Option<Revision>,
    dispatcher: &'a mut Dispatcher,
    connection: ConnectionId,
    clock: &'a dyn Fn() -> Moment,
    remote: Remote<'a>,
}

impl<'a> RequestContext<'a> {
    /// `clock` must return the current time at each call. The context first reads the state, and then checks the lease.
    /// That check needs a time after the read.
    pub fn new(
        dispatcher: &'a mut Dispatcher,
        connection: ConnectionId,
        port: PortState,
        clock: &'a dyn Fn() -> Moment,
        remote: Remote<'a>,
    ) -> RequestContext<'a> {
        RequestContext {
            port,
            has_seen_secret: false,
            awaits_window: false,
            has_waiting_call: Cell::new(false),
            unread: None,
            caller: None,
            writes: StepWrites::default(),
            confirmed: None,
            dispatcher,
            connection,
            clock,
            remote,
        }
    }

    #[inline]
    pub fn shared(&self) -> &SharedState {
        self.dispatcher.shared()
    }

    pub fn connection(&self) -> ConnectionId {
        self.connection
    }

    /// The counters of this loop.
    #[inline]
    pub fn call_counters(&self) -> &CallCounters {
        &self.dispatcher.counters.calls
    }

    /// The counters of this loop for the requests of live pages.
    pub fn page_counters(&self) -> &PageCounters {
        &self.dispatcher.counters.of_pages
    }

    /// Notes whether the connection's requests come from a live page, from now on.
    #[inline]
    pub fn set_from_page(&mut self, is_from_page: bool) {
        self.dispatcher.serves_page = is_from_page;
    }

    /// Looks up the user that the connection's certificate names. Returns `None` if the cluster has no such user.
    pub fn certified_user(&mut self) -> Option<Identity> {
        let name = (self.remote.certificate_name)()?;
        let identity = self.shared().served.identify_certificate(&name)?;
        self.dispatcher.on_certificate_login(self.connection, Requester::new(identity.caller, self.remote.address));
        Some(identity)
    }

    /// Describes the connection's certificate, so that an error can explain why the certificate matches no user.
    pub fn unmatched_certificate(&self) -> Option<UnmatchedCertificate> {
        Some(UnmatchedCertificate::new((self.remote.certificate_name)()?, &self.dispatcher.shared))
    }

    /// Submits a request, which must have passed [`Request::check`]. Returns the reply if it is available at once.
    /// Otherwise [`crate::MultiplexedProtocol::on_reply`] gets the reply later, with this `tag`.
    #[inline]
    pub fn ask(&mut self, tag: CallTag, caller: Caller, request: Request) -> Option<ReplyResult> {
        self.ask_until(tag, caller, request, None)
    }

    /// Like [`RequestContext::ask`], with a `deadline` for the wait in the fair queue. A request that leaves the queue
    /// too late gets `timeout`, and has no effect.
    pub fn ask_until(
        &mut self,
        tag: CallTag,
        caller: Caller,
        request: Request,
        deadline: Option<Moment>,
    ) -> Option<ReplyResult> {
        self.note_caller(caller);
        if let Some(reply) = self.dispatcher.read_by_lease(caller, &request, self.clock) {
            if is_large(&reply) {
                self.unread = UnreadReply::new(&request, caller).map(Box::new);
            }
            return Some(reply.result);
        }
        let requester = Requester::new(caller, self.remote.address);
        let call = CallRequest { address: (self.connection, tag), requester, request };
        self.dispatcher.submit_call(call, deadline, &mut self.writes, self.clock).err().map(Err)
    }

    /// Begins a linearizable read that the protocol executes itself, such as etcd's Range. Returns a revision. The
    /// protocol must read from a state that includes this revision.
    ///
    /// All reads of a step have arrived before the step began, so one check of the lease covers them all. Without a
    /// valid lease, the result is `None`. The protocol must then get the revision by submitting
    /// [`Request::for_revision`].
    #[inline]
    pub fn confirm_by_lease(&mut self) -> Option<Revision> {
        if self.confirmed.is_none()
            && !self.dispatcher.has_stopped
            && let Some(Confirmation::Given { revision, .. }) = local_reads::confirm_by_lease(self.shared(), self.clock)
        {
            self.confirmed = Some(revision);
        }
        let revision = self.confirmed?;
        self.dispatcher.counters.count_reads(1);
        self.dispatcher.work_bytes += TURN_READ_COST_BYTES;
        Some(revision)
    }

    #[inline]
    fn note_caller(&mut self, caller: Caller) {
        if caller != Caller::NODE {
            self.caller = Some(caller);
        }
    }

    /// The protocol executes some reads itself. This method charges such reads of `caller` to the connection. `visits`
    /// counts the examined keys or versions.
    #[inline]
    pub fn count_visits(&mut self, caller: Caller, visits: usize) {
        self.note_caller(caller);
        self.dispatcher.work_bytes += visits * (SCAN_COST_BYTES / SCAN_VISITS_MAX);
    }

    /// A running total of the work for requests and for [`RequestContext::count_visits`], in bytes. Subtract two totals
    /// to get the work between them.
    #[inline]
    pub fn work_bytes(&self) -> usize {
        self.dispatcher.work_bytes
    }

    /// The present time, which may be later than [`PortState::now`].
    pub fn sample_clock(&self) -> Moment {
        (self.clock)()
    }

    /// Whether this reply may begin. If not, the call must wait, and the port closes the clients that have stopped reading.
    #[inline]
    pub fn request_memory(&self, kind: ReplyKind, bytes: usize) -> bool {
        let has_memory = bytes <= self.port.memory.admitted_bytes(kind);
        if !has_memory {
            self.output_pool().count_wait();
            self.note_memory_wait();
        }
        has_memory
    }

    /// Shows the operator that a call must wait for memory.
    pub fn note_memory_wait(&self) {
        self.has_waiting_call.set(true);
    }

    pub fn output_pool(&self) -> &OutputPool {
        &self.dispatcher.output_pool
    }

    /// Whether requests of any connection wait in a fair queue. The node will free the memory of these requests by
    /// itself, even if no client does anything.
    pub fn has_backlog(&self) -> bool {
        self.dispatcher.waiting.count() > 0
    }

    /// Whether the node applies backpressure to this connection, because the connection's earlier calls wait in a fair
    /// queue.
    pub fn is_throttled(&self) -> bool {
        !self.may_receive_large() || self.dispatcher.waiting.is_over_share(self.connection)
    }

    /// Whether a request of this call still waits in a fair queue.
    pub fn is_queued(&self, call: u32) -> bool {
        self.dispatcher.waiting.find_call(self.connection, call).is_some()
    }

    /// Removes the requests of this call from the fair queues, and returns their number. The removed requests get no
    /// reply.
    pub fn withdraw(&mut self, call: u32) -> usize {
        self.dispatcher.withdraw_call(self.connection, call)
    }

    /// Whether the protocol may open its flow-control window for another large message. Under a backlog, that message
    /// would only wait in the node's memory.
    #[inline]
    pub fn may_receive_large(&self) -> bool {
        self.dispatcher.waiting.may_receive_large(self.connection)
    }

    /// Makes the node answer this call's waiting poll (a request of a watch) now, even if nothing has changed.
    pub fn end_wait(&mut self, call: u32) {
        self.dispatcher.end_wait_of_call(self.connection, call);
    }
}
