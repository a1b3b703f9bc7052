//! One production event loop on a simulated thread.
//!
//! The thread returns to the world when it waits in its poll, or when it is preempted before a call on a socket or a reading of the
//! clock. It can't reach the world, so it leaves its [`FromLoop`]s in a thread-local list.

use std::net::SocketAddr;
use std::os::fd::RawFd;

use raftkv_api::CloseReason::{BadFrame, Http, LineTooLong, ReservedProtocol, UnknownProtocol};
use raftkv_base::guard;
use raftkv_interthread::events::{Deliver, FromNet, ReplyAddress};
use raftkv_net::inspection::{LoopStep, observe_with};
use raftkv_net::network::OnResolved;
use raftkv_net::{EvictionCause, Net, NetLimits, PendingRequest};
use simulated_sockets::{SharedKernel, SystemCall};

use crate::checkers::memory;
use crate::prelude::*;
use crate::threads::{self, SimThread};

pub enum FromLoop {
    Delivered(FromNet),
    ConsensusWoken,
    LookUp(Arc<str>, OnResolved),
    Accepted(SocketAddr, ReplyAddress),
    /// A request goes to the scheduler, with its sequence number.
    Submitted(ReplyAddress, u64, Request),
    Counted(Fault),
    CallRefused,
    Evicted(SocketAddr, EvictionCause),
    TurnEnded(LoopLoad),
    /// A loop of the HTTP port has drained its connections for a stop.
    PortDrained,
    Failed(Violation),
}

#[derive(Clone, Copy, Default)]
pub struct LoopLoad {
    /// The requests that count against the limit.
    pub requests: usize,
    /// An admission window or a fair queue is in use.
    pub has_backlog: bool,
    /// The buffers of the loop's clients.
    pub buffered_bytes: usize,
}

/// Why the thread has returned to the world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Blocked {
    #[default]
    Preempted,
    Polling(Option<Duration>),
    Ended,
}

/// The exchange between the world and the loop that runs.
#[derive(Default)]
pub struct Context {
    pub calls_until_preemption: Option<u64>,
    /// The feature level of the program in each slot.
    pub levels: Vec<u32>,
    /// In a run without TLS, these names stand in for the certificates of the clients.
    pub dialing_users: BTreeMap<SocketAddr, &'static str>,
    accepted_users: BTreeMap<RawFd, &'static str>,
    /// The working links that this turn has closed. A new list of members may need them again.
    dropped_links: Vec<(NodeId, String)>,
    /// All clients have left, and their timeouts have passed. Each turn then ends with `Net::check_idle`.
    pub is_idle: bool,
    pub outputs: Vec<FromLoop>,
    pub blocked: Blocked,
}

thread_local! {
    static CONTEXT: RefCell<Context> = RefCell::default();
}

pub fn emit(output: FromLoop) {
    CONTEXT.with_borrow_mut(|context| context.outputs.push(output));
}

fn judge(verdict: Verdict) {
    if let Err(violation) = verdict {
        emit(FromLoop::Failed(violation));
    }
}

fn block(reason: Blocked) {
    CONTEXT.with_borrow_mut(|context| context.blocked = reason);
    threads::block();
}

fn maybe_preempt() {
    let calls_left = CONTEXT.with_borrow_mut(|context| {
        context.calls_until_preemption = context.calls_until_preemption?.checked_sub(1);
        context.calls_until_preemption
    });
    if calls_left == Some(0) && threads::is_inside() {
        block(Blocked::Preempted);
    }
}

pub fn on_call(call: SystemCall) {
    match call {
        SystemCall::Socket => maybe_preempt(),
        SystemCall::Wait(timeout) => block(Blocked::Polling(timeout)),
        SystemCall::LookUp(address, on_resolved) => emit(FromLoop::LookUp(address, on_resolved)),
    }
}

/// The clock by which a loop checks the leader lease. So time can pass between a read and its confirmation.
pub fn preemptible_clock() -> Moment {
    maybe_preempt();
    raftkv_clock::now()
}

pub struct ToWorld;

impl Deliver for ToWorld {
    fn deliver(&mut self, event: FromNet) {
        emit(FromLoop::Delivered(event));
    }

    fn turn_ends(&mut self) {
        emit(FromLoop::ConsensusWoken);
    }
}

fn on_step(step: LoopStep<'_>) {
    match step {
        LoopStep::Accepted { remote, socket, address } => CONTEXT.with_borrow_mut(|context| {
            context.outputs.push(FromLoop::Accepted(remote, address));
            context.accepted_users.extend(context.dialing_users.remove(&remote).map(|user| (socket, user)));
        }),
        LoopStep::UserAsked(socket, name) => {
            *name = CONTEXT.with_borrow(|context| context.accepted_users.get(&socket).map(ToString::to_string));
        }
        LoopStep::Submitted(loop_id, id, pending) => {
            for PendingRequest { sequence, request, .. } in pending {
                emit(FromLoop::Submitted(ReplyAddress::Connection(loop_id, id), *sequence, request.clone()));
            }
        }
        LoopStep::ReadByLease { is_confirmed: true } => emit(FromLoop::Counted(Fault::LeaseRead)),
        LoopStep::ReadByLease { is_confirmed: false } => emit(FromLoop::Counted(Fault::LeaseRanOut)),
        LoopStep::Evicted(remote, cause) => emit(FromLoop::Evicted(remote, cause)),
        LoopStep::MembersSet => CONTEXT.with_borrow_mut(|context| context.dropped_links.clear()),
        LoopStep::LinkDropped(peer, address) => {
            CONTEXT.with_borrow_mut(|context| context.dropped_links.push((peer, address.into())))
        }
        // That would lose the messages in flight for nothing.
        LoopStep::Dialed(peer, address) => {
            let is_needless = CONTEXT.with_borrow(|context| context.dropped_links.contains(&(peer, address.into())));
            judge(ensure("a working link is not closed only to dial it again", !is_needless, || address.into()));
        }
        LoopStep::ReadInRound => emit(FromLoop::Counted(Fault::ReadByLoop)),
        // Clients and peers would just connect again, and so hide that a node has garbled or misread their bytes.
        LoopStep::Closed(reason) => {
            let is_garbled = matches!(reason, BadFrame | Http | LineTooLong | ReservedProtocol | UnknownProtocol);
            judge(ensure("no connection ends for malformed input", !is_garbled, || reason.as_str().into()));
        }
        LoopStep::CallRefused => emit(FromLoop::CallRefused),
        LoopStep::ClosedWhileWaiting => emit(FromLoop::Counted(Fault::ClosedWhileWaiting)),
        // All nodes run today's code. An older program would announce its own level.
        LoopStep::HelloReplied(reply) => {
            reply.from.level = CONTEXT.with_borrow(|context| context.levels[slot_of(reply.from.id)]);
        }
    }
}

pub struct LoopThread(SimThread);

impl LoopThread {
    pub fn new(net: Net, id: NodeId, limits: NetLimits, kernel: SharedKernel) -> LoopThread {
        observe_with(on_step);
        // The closure of a coroutine must be small.
        let mut net = Box::new(net);
        LoopThread(SimThread::new(move || {
            while !net.is_stopped() {
                net.turn().expect("the simulated poll never fails");
                if guard::asserting() && !net.is_stopped() {
                    net.check_invariants();
                    if CONTEXT.with_borrow(|context| context.is_idle) {
                        net.check_idle();
                    }
                }
                judge(check_connections(&net, id, &limits, &kernel));
                let buffered_bytes = net.buffered_bytes();
                let dispatcher = net.dispatcher();
                if dispatcher.waiting().count() > 0 {
                    emit(FromLoop::Counted(Fault::RequestWaited));
                }
                let load = LoopLoad {
                    requests: dispatcher.admission().limited_requests(),
                    has_backlog: !dispatcher.is_drained(),
                    buffered_bytes,
                };
                emit(FromLoop::TurnEnded(load));
            }
        }))
    }

    pub fn resume(&mut self, now: Moment, context: &mut Context) {
        CONTEXT.with_borrow_mut(|own| std::mem::swap(own, context));
        self.0.resume(now);
        CONTEXT.with_borrow_mut(|own| std::mem::swap(own, context));
        context.dropped_links.clear();
        if self.0.has_ended() {
            context.blocked = Blocked::Ended;
        }
    }
}

fn check_connections(net: &Net, id: NodeId, limits: &NetLimits, kernel: &SharedKernel) -> Verdict {
    let kernel = kernel.lock();
    let (mut client_bytes, mut forgotten) = (0, None);
    for connection in net.connections() {
        client_bytes = client_bytes.max(connection.client_bytes);
        if connection.awaits_input && kernel.has_reported_input(connection.descriptor) {
            forgotten = Some(connection.descriptor);
        }
    }
    // The sender's next bytes would hide this fault from most clients.
    ensure("a loop loses no event of a socket", forgotten.is_none(), || {
        format!("node {id} waits for an event of the socket {forgotten:?}, whose input was reported already")
    })?;
    memory::on_held(id, "bytes of a connection", client_bytes, 2 * limits.connection_buffered_bytes_max)?;
    memory::on_held(id, "bytes queued for a peer", net.link_queue_bytes(), limits.link_queue_bytes_max)
}
