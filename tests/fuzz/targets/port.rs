//! The HTTP port without sockets, threads or clock: real protocols at a real dispatcher. A fixed store stands for consensus. It
//! answers reads, and refuses all other requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv::api::{ErrorCode, IfNotLeading, Reply, Request};
use raftkv::base::limits::ETCD_LEVEL;
use raftkv::base::{Command, Moment, Operation};
use raftkv::events::{ConnectionId, FromNet, Origin, ReplyAddress};
use raftkv::http::{Site, open_connection};
use raftkv::net::{ConnectionPhase, Dispatcher, MultiplexedProtocol, PortState};
use raftkv::reads::reply;
use raftkv::shared::SharedState;
use raftkv::wire;
use raftkv_api::ReplyResult;
use raftkv_interthread::events::LoopId;
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{CallTag, Outgoing, PortMemory, Recipients, RequestContext};

/// Connections that still work after this many turns without input are in an endless loop.
const TURNS_MAX: usize = 100_000;

pub struct PureConnection {
    pub protocol: Box<dyn MultiplexedProtocol>,
    pub output: BytesMut,
    is_closed: bool,
}

impl PureConnection {
    pub fn is_open(&self) -> bool {
        !self.is_closed && !matches!(self.protocol.phase(), ConnectionPhase::Finished | ConnectionPhase::Broken(_))
    }
}

pub struct PurePort {
    pub connections: Vec<PureConnection>,
    pub state: PortState,
    /// The number of requests that have reached consensus.
    pub requests: usize,
    /// The writes that consensus leaves unanswered. `None`: it answers at once.
    held_writes: Option<Vec<(Origin, Request)>>,
    site: Arc<Site>,
    shared: Arc<SharedState>,
    dispatcher: Dispatcher,
    waiting_polls: BTreeMap<ReplyAddress, (Origin, Request)>,
}

struct Connections<'a>(&'a mut [PureConnection]);

impl Recipients for Connections<'_> {
    fn on_reply(&mut self, id: ConnectionId, tag: CallTag, answer: ReplyResult) {
        self.0[id.slot as usize].protocol.on_reply(tag, answer);
    }
}

fn connection_id(client: usize) -> ConnectionId {
    ConnectionId { slot: client as u32, generation: 0 }
}

/// The node must be able to read the frame for each request.
pub fn check_frame(request: &Request) {
    let mut frame = BytesMut::new();
    wire::encode_request(1, request, IfNotLeading::Forward, &mut frame);
    assert_eq!(wire::take_request(&mut frame).unwrap().unwrap().request.as_ref(), Ok(request));
}

impl PurePort {
    /// The keys `a`, `b` and `c` have this value.
    pub fn new(value: Bytes) -> PurePort {
        let shared = Arc::<SharedState>::default();
        shared.served.write().store.on_level(ETCD_LEVEL);
        for key in ["a", "b", "c", "a"] {
            let operations = [Operation::Put { key: key.into(), value: value.clone() }].into_iter().collect();
            shared.served.write().store.apply(&Command { operations, ..Command::default() });
        }
        shared.served.publish_integrity(true);
        PurePort {
            connections: Vec::new(),
            state: PortState {
                memory: PortMemory::unused(raftkv::base::limits::BUFFERED_BYTES_MAX),
                ..PortState::default()
            },
            requests: 0,
            held_writes: None,
            site: Arc::new(Site { node_timeout: Duration::from_secs(10), ..Site::default() }),
            dispatcher: Dispatcher::new(LoopId::FIRST_OF_HTTP, Arc::clone(&shared), Arc::default(), 1 << 16),
            shared,
            waiting_polls: BTreeMap::new(),
        }
    }

    /// Gives the node 256 MiB of memory, of which none is spare.
    pub fn make_small(&mut self) {
        let shares = MemoryShares::from_memory(Some(256 << 20));
        self.site.shared.memory.set_limit(256 << 20, 256 << 20);
        self.state.memory = PortMemory::unused(shares.port_buffers_bytes());
    }

    pub fn lose_leader(&mut self) {
        self.shared.status.publish_leaderless(Some(self.state.now + Duration::from_nanos(1)));
        self.shared.status.conditions.publish(NodeCondition::LeaderLost, true);
    }

    /// Returns the index of the new connection.
    pub fn connect(&mut self) -> usize {
        let protocol = open_connection(&self.site, self.state.now);
        self.connections.push(PureConnection { protocol, output: BytesMut::new(), is_closed: false });
        self.connections.len() - 1
    }

    /// Gives the protocol input, but no turn.
    pub fn feed(&mut self, client: usize, bytes: &[u8]) {
        let protocol = &mut self.connections[client].protocol;
        if let Some(successor) = protocol.on_bytes(bytes) {
            *protocol = successor;
        }
    }

    pub fn send(&mut self, client: usize, bytes: &[u8]) {
        self.feed(client, bytes);
        self.settle();
    }

    pub fn pass_time(&mut self, time: Duration) {
        self.state.now = self.state.now + time;
        self.settle();
    }

    pub fn close(&mut self, client: usize) {
        let (id, now) = (connection_id(client), self.state.now);
        self.connections[client].protocol.on_close(&mut RequestContext::new(
            &mut self.dispatcher,
            id,
            self.state,
            &|| now,
            raftkv::net::Remote::LOCAL,
        ));
        self.connections[client].is_closed = true;
        self.dispatcher.close_multiplexed(id);
        self.answer_requests();
    }

    pub fn hold_writes(&mut self) {
        self.held_writes = Some(Vec::new());
    }

    /// Holds the writes of new connections, until one of them must wait in the fair queue.
    pub fn fill_window(&mut self) {
        self.hold_writes();
        self.dispatcher.set_work_min(1 << 24);
        for _ in 0..4 {
            let client = self.connect();
            self.send(client, b"POST /v3/kv/put HTTP/1.1\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}");
        }
        assert!(self.queued_requests() > 0, "a window takes three large requests");
    }

    pub fn is_drained(&self) -> bool {
        self.dispatcher.is_drained()
    }

    /// Answers the held writes, and those that have waited for them.
    pub fn release_writes(&mut self) {
        for (origin, write) in self.held_writes.take().unwrap_or_default() {
            self.reply(origin, &write);
        }
        self.settle();
    }

    pub fn queued_requests(&self) -> usize {
        self.dispatcher.waiting().count()
    }

    pub fn waiting_polls(&self) -> usize {
        self.dispatcher.admission().waiting_polls()
    }

    /// Takes turns until no protocol has work.
    fn settle(&mut self) {
        assert!((0..TURNS_MAX).any(|_| !self.turn()), "a protocol never rests");
    }

    /// Returns whether a protocol has worked, or a request has left the fair queue.
    fn turn(&mut self) -> bool {
        let now: Moment = self.state.now;
        let mut has_worked = false;
        for (client, connection) in self.connections.iter_mut().enumerate() {
            let is_due = connection.protocol.wakes_at().is_some_and(|at| at <= now);
            if connection.is_open() && (is_due || connection.protocol.has_work()) {
                let mut out = BytesMut::new();
                let clock = || now;
                let mut context = RequestContext::new(
                    &mut self.dispatcher,
                    connection_id(client),
                    self.state,
                    &clock,
                    raftkv::net::Remote::LOCAL,
                );
                connection.protocol.advance(&mut out, &mut context);
                connection.output.extend_from_slice(&out);
                has_worked = true;
            }
        }
        let queued_before = self.queued_requests();
        self.answer_requests();
        has_worked || self.queued_requests() < queued_before
    }

    fn answer_requests(&mut self) {
        self.dispatcher.shared().status.publish_cluster_time(self.state.now.since(Moment::ZERO).as_millis() as u64);
        self.dispatcher.admit_waiting(|| self.state.now, &mut Connections(&mut self.connections));
        self.dispatcher.end_batch();
        for event in self.dispatcher.take_outgoing().collect::<Vec<_>>() {
            match event {
                Outgoing::Event { event: FromNet::Request { origin, request, .. }, .. } => {
                    self.on_request(origin, request)
                }
                Outgoing::EndWait(address) => {
                    let (origin, poll) = self.waiting_polls.remove(&address).expect("the poll waits");
                    self.reply(origin, &poll);
                }
                _ => panic!("a dispatcher has no peers"),
            }
        }
    }

    fn on_request(&mut self, origin: Origin, request: Request) {
        self.requests += 1;
        // A poll never leaves its node, and its frame lacks the flags for that use.
        if request.describe().wait().is_some() {
            self.waiting_polls.insert(origin.address, (origin, request));
        } else if let Some(held) = self.held_writes.as_mut().filter(|_| request.is_write()) {
            held.push((origin, request));
        } else {
            check_frame(&request);
            self.reply(origin, &request);
        }
    }

    fn reply(&mut self, origin: Origin, request: &Request) {
        let reply = match request {
            Request::Get { .. } | Request::Changes(_) | Request::Routine(_) if !request.is_write() => {
                let state = self.shared.served.write();
                reply(&raftkv::reads::Permit::new(state.store.view(), Default::default(), request).unwrap(), None)
            }
            _ => Reply::refused(ErrorCode::OutcomeUnknown, "this store only reads", None),
        };
        self.dispatcher.on_reply(&origin, reply, &mut Connections(&mut self.connections));
    }
}
