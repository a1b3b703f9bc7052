//! The node of a run under memory pressure: the production event loops, and a model of consensus.
//!
//! The model answers the requests in their order and at a fixed rate. It confirms writes without storing them, so the store keeps its
//! size. The node's memory is that size, the loops' buffers, the requests in consensus, and the sockets.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;

use raftkv_api::Command;
use raftkv_base::ClusterId;
use raftkv_base::limits::ETCD_LEVEL;
use raftkv_http::port_limits;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{FromNet, KnownMembers, Origin, Outbox, PeerCredit, ToNet};
use raftkv_interthread::reads::{Permit, reply};
use raftkv_net::{EvictionCause, Mailboxes, Me, NetConfig, NetLimits};
use simulated_sockets::{Host, PollId, SharedKernel};

use super::conversation::ValueSize;
use super::mix::Mix;
use super::{NODE_MACHINE, TICK};
use crate::network::loop_thread::{self, Blocked, Context, FromLoop, LoopThread};
use crate::network::{OWN_PORT, build_loops, plain_config};
use crate::prelude::*;

pub const MEMORY_BYTES: u64 = 256 << 20;
pub const NODE_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PROCESS: ProcessId = ProcessId { at: NODE_MACHINE, epoch: 0 };
const TURNS_PER_TICK_MAX: usize = 8;
const MEMORY_SAMPLE_INTERVAL: Time = 100 * MILLI;

thread_local! {
    /// The resident memory after the last turn, for the loops' gauge.
    static RESIDENT_BYTES: Cell<u64> = const { Cell::new(0) };
}

struct PressedLoop {
    thread: LoopThread,
    wakes_at: Time,
    buffered_bytes: usize,
}

pub struct PressedNode {
    kernel: SharedKernel,
    shared: Arc<SharedState>,
    mailboxes: Mailboxes,
    loops: BTreeMap<PollId, PressedLoop>,
    context: Context,
    store_bytes: u64,
    consensus: ModelConsensus,
}

struct ModelConsensus {
    requests: VecDeque<(Origin, Request)>,
    held_bytes: u64,
    bytes_per_second: u64,
    stall: Range<Time>,
    busy_until: Time,
}

impl ModelConsensus {
    fn push(&mut self, origin: Origin, request: Request) {
        self.held_bytes += request.describe().memory_bytes() as u64;
        self.requests.push_back((origin, request));
    }

    fn take_replies(&mut self, now: Time, shared: &SharedState) -> Vec<ToNet> {
        let mut replies = Vec::new();
        self.busy_until = self.busy_until.max(now - TICK);
        while self.busy_until < now
            && !self.stall.contains(&now)
            && let Some((origin, request)) = self.requests.pop_front()
        {
            let bytes = request.describe().memory_bytes() as u64;
            self.held_bytes -= bytes;
            self.busy_until += bytes * SECOND / self.bytes_per_second;
            replies.push(ToNet::Reply { origin, ready: Moment(now), reply: reply_to(&request, shared) });
        }
        replies
    }
}

fn reply_to(request: &Request, shared: &SharedState) -> Reply {
    let put = || Ok(Outcome::Put { revision: Revision(1) });
    let result = match request {
        Request::Write(_) => put(),
        Request::WriteGroup(group) => Ok(Outcome::WriteGroup(vec![put(); group.len()])),
        _ => {
            return reply(&Permit::new(shared.served.write().store.view(), Caller::ANONYMOUS, request).unwrap(), None);
        }
    };
    Reply { result, leader: None }
}

fn shared_state() -> Arc<SharedState> {
    let shared = Arc::<SharedState>::default();
    shared.served.write().store.on_level(ETCD_LEVEL);
    for size in ValueSize::ALL {
        let operations = [Operation::Put { key: size.key().into(), value: size.value().into() }].into_iter().collect();
        shared.served.write().store.apply(&Command { operations, ..Command::default() });
    }
    shared.served.publish_integrity(true);
    shared.memory.set_limit(MEMORY_BYTES, MEMORY_BYTES);
    shared.memory.gauge.get_or_init(|| || Some(RESIDENT_BYTES.get()));
    shared
}

fn net_config(shared: &Arc<SharedState>, limits: NetLimits) -> NetConfig {
    let (id, instance, address) = (NodeId::new(1).unwrap(), InstanceId(1), format!("{NODE_IP}:{OWN_PORT}"));
    let members =
        Members::new(ClusterId(1), vec![Member { id, instance: Some(instance), address: address.clone().into() }]);
    let me = Me {
        id,
        instance,
        cluster_name: "pressure".into(),
        cluster: None,
        advertise: address.into(),
        data_bytes_max: 0,
        known: KnownMembers { members: Arc::new(members), ..KnownMembers::default() },
        http_url: String::new(),
        hold: None,
    };
    plain_config(me, shared, limits)
}

impl PressedNode {
    pub fn start(kernel: &SharedKernel, mix: &Mix) -> PressedNode {
        raftkv_clock::simulated::set(Moment::ZERO);
        let shared = shared_state();
        RESIDENT_BYTES.set(mix.store_bytes);
        shared.memory.on_resident(mix.store_bytes);
        let first_poll = kernel.lock().next_poll();
        let host =
            Arc::new(Host { kernel: kernel.clone(), process: PROCESS, ip: NODE_IP, on_call: loop_thread::on_call });
        let limits = [NetLimits::default(), port_limits(NetLimits::default().connections_max)];
        let configs = limits.map(|limits| net_config(&shared, limits));
        let (loops, mailboxes) =
            build_loops(host, configs, &PeerCredit::default(), mix.net_threads, Duration::from_secs(10));
        let threads = loops.into_iter().map(|(net, _)| PressedLoop {
            thread: LoopThread::new(net, NodeId::new(1).unwrap(), NetLimits::default(), kernel.clone()),
            wakes_at: 0,
            buffered_bytes: 0,
        });
        let consensus = ModelConsensus {
            requests: VecDeque::new(),
            held_bytes: 0,
            bytes_per_second: mix.consensus_bytes_per_second,
            stall: mix.consensus_stall.clone(),
            busy_until: 0,
        };
        PressedNode {
            loops: (first_poll..).zip(threads).collect(),
            kernel: kernel.clone(),
            shared,
            mailboxes,
            context: Context::default(),
            store_bytes: mix.store_bytes,
            consensus,
        }
    }

    fn resident_bytes(&self) -> u64 {
        let buffered_bytes: usize = self.loops.values().map(|pressed| pressed.buffered_bytes).sum();
        self.store_bytes + self.consensus.held_bytes + buffered_bytes as u64
    }

    pub fn used_bytes(&self) -> u64 {
        self.resident_bytes() + self.kernel.lock().socket_bytes(PROCESS) as u64
    }

    /// Each loop takes a turn in the next tick, and asserts that it keeps nothing for clients.
    pub fn expect_idle(&mut self, now: Time) {
        self.context.is_idle = true;
        self.loops.values_mut().for_each(|pressed| pressed.wakes_at = now);
    }

    /// Runs one tick. Returns the clients that the node has closed to free their memory.
    pub fn run(&mut self, now: Time) -> Result<Vec<(SocketAddr, EvictionCause)>, Violation> {
        if now.is_multiple_of(MEMORY_SAMPLE_INTERVAL) {
            self.shared.memory.on_resident(self.resident_bytes());
        }
        self.mailboxes.send_all(&mut self.consensus.take_replies(now, &self.shared));
        let mut evictions = Vec::new();
        for _ in 0..TURNS_PER_TICK_MAX {
            while let Some(poll) = self.kernel.lock().next_woken() {
                self.loops.entry(poll).and_modify(|pressed| pressed.wakes_at = now);
            }
            for poll in Vec::from_iter(self.loops.keys().copied()) {
                self.run_loop_if_due(poll, now, &mut evictions)?;
            }
        }
        Ok(evictions)
    }

    fn run_loop_if_due(
        &mut self,
        poll: PollId,
        now: Time,
        evictions: &mut Vec<(SocketAddr, EvictionCause)>,
    ) -> Verdict {
        let Some(pressed) = self.loops.get_mut(&poll).filter(|pressed| pressed.wakes_at <= now) else { return Ok(()) };
        pressed.thread.resume(Moment(now), &mut self.context);
        let Blocked::Polling(timeout) = self.context.blocked else { unreachable!("nothing preempts or stops a loop") };
        pressed.wakes_at = timeout.map_or(NEVER, |timeout| now + timeout.as_nanos() as Time);
        for output in self.context.outputs.drain(..) {
            match output {
                FromLoop::Delivered(FromNet::Request { origin, request, .. }) => self.consensus.push(origin, request),
                FromLoop::TurnEnded(load) => pressed.buffered_bytes = load.buffered_bytes,
                FromLoop::Evicted(remote, cause) => evictions.push((remote, cause)),
                FromLoop::Failed(violation) => return Err(violation),
                _ => {}
            }
        }
        RESIDENT_BYTES.set(self.resident_bytes());
        Ok(())
    }
}
