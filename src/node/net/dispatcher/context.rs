//! The dispatcher, as the protocol of one multiplexed connection sees it. Pure.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use raftkv_api::access::{Caller, Identity};
use raftkv_api::{Answer, Request};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, Requester};
use raftkv_interthread::users::UnmatchedCertificate;
use raftkv_metrics::CallCounters;

use crate::clients::in_flight::is_large;
use crate::dispatcher::local_reads;
use crate::dispatcher::scheduler::demand::SCAN_COST_BYTES;
use crate::dispatcher::waiting::CallRequest;
use crate::dispatcher::write_pattern::StepWrites;
use crate::limits::TURN_READ_COST_BYTES;
use crate::{CallTag, Dispatcher, UnreadAnswer};

/// The facts about the port that the protocol of a connection may use.
#[derive(Clone, Copy, Debug, Default)]
pub struct PortState {
    /// The start of this turn.
    pub now: Moment,
    /// The total time for which this loop has stood still, mostly because the process was stopped.
    pub paused: Duration,
    /// The client lacks the required certificate.
    pub lacks_certificate: bool,
    /// The memory of all connections of the port.
    pub buffered_bytes: usize,
    /// The number of connections that are [`crate::ConnectionPhase::LongLived`]. It is 0 for one of them, which has its place already.
    pub long_lived_connections: usize,
    /// The node is about to stop. Clients should send their next requests elsewhere.
    pub is_draining: bool,
}

impl PortState {
    /// The start of this turn, on a clock that stands still during a pause. A protocol uses it for its timers, so that a pause makes
    /// neither a client look slow nor the node hung. It is comparable only within one loop.
    #[inline]
    pub fn running_time(&self) -> Moment {
        self.now - self.paused
    }
}

/// The other side of a connection.
#[derive(Clone, Copy)]
pub struct Remote<'a> {
    pub address: IpAddr,
    /// Gives the common name of its verified certificate.
    pub certificate_name: &'a dyn Fn() -> Option<String>,
}

impl Remote<'_> {
    /// A client on loopback without a certificate.
    pub const LOCAL: Remote<'static> = Remote { address: IpAddr::V4(Ipv4Addr::LOCALHOST), certificate_name: &|| None };
}

/// Takes the requests of one multiplexed connection during one step of its protocol.
pub struct RequestContext<'a> {
    pub port: PortState,
    /// A token has arrived. The loop then warns if the connection lacks TLS.
    pub has_seen_secret: bool,
    /// A read by lease with a large answer.
    pub(crate) unread: Option<Box<UnreadAnswer>>,
    /// The last caller for which the connection has worked.
    pub(crate) caller: Option<Caller>,
    pub(crate) writes: StepWrites,
    /// See [`RequestContext::confirm_by_lease`].
    confirmed: Option<Revision>,
    dispatcher: &'a mut Dispatcher,
    connection: ConnectionId,
    clock: &'a dyn Fn() -> Moment,
    remote: Remote<'a>,
}

impl<'a> RequestContext<'a> {
    /// `clock` must sample the node's clock anew at each call.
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

    /// The counters of this loop.
    #[inline]
    pub fn call_counters(&self) -> &CallCounters {
        &self.dispatcher.counters.calls
    }

    /// The user of the connection's certificate, if it has one.
    pub fn certified_user(&mut self) -> Option<Identity> {
        let name = (self.remote.certificate_name)()?;
        let identity = self.shared().served.access().identify_certificate(&name)?;
        self.dispatcher.on_certificate_login(self.connection, Requester::new(identity.caller, self.remote.address));
        Some(identity)
    }

    /// The connection's certificate, for a request without a user.
    pub fn unmatched_certificate(&self) -> Option<UnmatchedCertificate> {
        Some(UnmatchedCertificate::new((self.remote.certificate_name)()?, &self.dispatcher.shared))
    }

    /// `request` has passed [`Request::check`]. Returns the answer if it is there at once. Otherwise
    /// [`crate::MultiplexedProtocol::on_answer`] gets it.
    #[inline]
    pub fn ask(&mut self, tag: CallTag, caller: Caller, request: Request) -> Option<Answer> {
        self.ask_until(tag, caller, request, None)
    }

    /// Like [`RequestContext::ask`]. A request whose turn comes after the `deadline` gets `timeout`, and has no effect.
    pub fn ask_until(
        &mut self,
        tag: CallTag,
        caller: Caller,
        request: Request,
        deadline: Option<Moment>,
    ) -> Option<Answer> {
        self.note_caller(caller);
        if let Some(reply) = self.dispatcher.read_by_lease(caller, &request, self.clock) {
            if is_large(&reply) {
                self.unread = UnreadAnswer::of(&request, caller).map(Box::new);
            }
            return Some(reply.result);
        }
        let requester = Requester::new(caller, self.remote.address);
        let call = CallRequest { address: (self.connection, tag), requester, request };
        self.dispatcher.submit_call(call, deadline, &mut self.writes, self.clock).err().map(Err)
    }

    /// Begins a linearizable read that the protocol does itself, and returns the revision that its state must have. All input has
    /// arrived before this step, so its reads share one check of the lease. `None`: ask with [`Request::for_revision`].
    #[inline]
    pub fn confirm_by_lease(&mut self) -> Option<Revision> {
        if self.confirmed.is_none() && !self.dispatcher.has_stopped {
            let read = self.shared().served.read(Caller::NODE, |view| Some(view.revision()))?;
            self.confirmed = local_reads::confirm(self.shared(), read, (self.clock)());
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

    /// The protocol has itself visited this many keys or versions for `caller`. They count against the connection's share.
    #[inline]
    pub fn count_visits(&mut self, caller: Caller, visits: usize) {
        self.note_caller(caller);
        self.dispatcher.work_bytes += visits * (SCAN_COST_BYTES / SCAN_VISITS_MAX);
    }

    /// A running total of the work that the requests and the visits have caused.
    #[inline]
    pub fn work_bytes(&self) -> usize {
        self.dispatcher.work_bytes
    }

    /// The present time, which may be later than [`PortState::now`].
    pub fn sample_clock(&self) -> Moment {
        (self.clock)()
    }

    /// Whether requests of any connection wait for their turn. Their memory becomes free without the help of a client.
    pub fn has_backlog(&self) -> bool {
        self.dispatcher.waiting.count() > 0
    }

    /// Whether the node keeps the client from sending, because its earlier calls wait for their turn.
    pub fn is_throttled(&self) -> bool {
        !self.may_receive_large() || self.dispatcher.waiting.is_over_share(self.connection)
    }

    /// Whether a request of this call still waits for its turn.
    pub fn is_queued(&self, call: u32) -> bool {
        self.dispatcher.waiting.find_call(self.connection, call).is_some()
    }

    /// Drops the requests of this call that still wait for their turn. They get no answer. Returns their number.
    pub fn withdraw(&mut self, call: u32) -> usize {
        self.dispatcher.withdraw_call(self.connection, call)
    }

    /// Whether the client may get the window for a further large message, which would otherwise only wait in memory.
    #[inline]
    pub fn may_receive_large(&self) -> bool {
        self.dispatcher.waiting.may_receive_large(self.connection)
    }

    /// Makes the node answer the waiting poll of this call now.
    pub fn end_wait(&mut self, call: u32) {
        self.dispatcher.end_wait_of_call(self.connection, call);
    }
}
