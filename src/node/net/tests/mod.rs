//! Tests of the net thread over real sockets. The sockets are on loopback, at ports that the system chooses. The tests
//! play the part of consensus. They wait for events, never for a fixed time, and fail at a deadline.

mod clients;
mod groups;
mod hostile;
mod leases;
mod links;
mod memory;
mod pipeline;
mod rounds;
mod simple_requests;
mod stages;
mod starting;
mod tls;
mod turns;
mod watchers;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use crossbeam_channel::{Receiver, unbounded};
use raftkv_api::{Error, ErrorCode, Found, Operation, Outcome, Reply, Request, Written};
use raftkv_base::{ClusterId, InstanceId, Member, Members, Moment, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{FromNet, KnownMembers, Origin, PeerCredit, ToNet};
use raftkv_metrics::NetCounters;

use super::*;

/// A test fails if an event takes longer than this.
const DEADLINE: Duration = Duration::from_secs(30);

fn node_id(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn value(value: &Bytes) -> Reply {
    let found =
        Found { value: value.clone().into(), create_revision: Revision(1), mod_revision: Revision(1), version: 1 };
    Reply { result: Ok(Outcome::Value { revision: Revision(1), found: Some(found) }), leader: None }
}

fn caught_up() -> Arc<SharedState> {
    let shared = SharedState::default();
    shared.served.publish_catching_up();
    Arc::new(shared)
}

/// The reply to a write group.
fn results(results: Vec<Result<Outcome, Error>>) -> Reply {
    Reply { result: Ok(Outcome::WriteGroup(results)), leader: None }
}

fn puts_done(count: usize) -> Reply {
    results(vec![put_done().result; count])
}

fn put_done() -> Reply {
    Reply { result: Ok(Outcome::Put { revision: Revision(1) }), leader: None }
}

/// A map that answers requests like a node. The replies show the order in which the requests took effect.
#[derive(Default)]
struct Store(BTreeMap<Bytes, Bytes>);

impl Store {
    fn reply(&mut self, request: Request) -> Reply {
        let revision = Revision(1);
        let outcome = match request {
            Request::Write(Operation::Put { key, value }) => {
                self.0.insert(key, value);
                Outcome::Put { revision }
            }
            Request::Write(Operation::Delete { key }) => {
                Outcome::Deleted { revision, existed: self.0.remove(&key).is_some() }
            }
            Request::Writes(operations) => {
                let written =
                    operations.into_iter().map(|operation| match self.reply(Request::Write(operation)).result {
                        Ok(Outcome::Deleted { existed, .. }) => Written::Deleted { existed },
                        _ => Written::Put,
                    });
                Outcome::Writes { revision, written: written.collect() }
            }
            Request::WriteGroup(group) => {
                let writes = group.commands().into_iter().map(raftkv_api::Command::into_request);
                Outcome::WriteGroup(writes.map(|write| self.reply(write).result).collect())
            }
            Request::Get { key, .. } => match self.0.get(&key) {
                Some(found) => return value(found),
                None => Outcome::Value { revision, found: None },
            },
            Request::List { prefix, after, limit, .. } => {
                let behind = |key: &Bytes| after.as_ref().is_none_or(|after| key > after);
                let mut keys = self.0.keys().filter(|key| key.starts_with(&prefix) && behind(key)).cloned();
                let page: Vec<Bytes> = keys.by_ref().take(if limit == 0 { usize::MAX } else { limit }).collect();
                Outcome::Keys { revision, keys: page, more: keys.next().is_some() }
            }
            Request::Status
            | Request::GetAt { .. }
            | Request::Scan { .. }
            | Request::Transaction(_)
            | Request::OpenSession
            | Request::Lease(_)
            | Request::LeaseTimeLeft(_)
            | Request::KeyTimeLeft(_)
            | Request::Changes(_)
            | Request::Once { .. }
            | Request::Scrub
            | Request::Latency
            | Request::Snapshot { .. }
            | Request::Image { .. }
            | Request::ExportImage { .. }
            | Request::ImageChunk { .. }
            | Request::WholeImage
            | Request::EtcdImage { .. }
            | Request::OfMember { .. }
            | Request::Log(_)
            | Request::Storage
            | Request::Report
            | Request::Routine(_)
            | Request::ChangeMembers { .. }
            | Request::Members
            | Request::Transfer { .. } => {
                let result = Err(Error::new(ErrorCode::ShuttingDown, "no status in this test"));
                return Reply { result, leader: None };
            }
            other => unreachable!("no test sends {other:?}"),
        };
        Reply { result: Ok(outcome), leader: None }
    }
}

/// A running net thread.
struct Node {
    id: u32,
    address: SocketAddr,
    mailbox: Mailbox,
    counters: Arc<NetCounters>,
    credit: PeerCredit,
    from_net: Receiver<FromNet>,
    thread: Option<JoinHandle<std::io::Result<()>>>,
}

fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

fn member(id: u32, address: String) -> Member {
    Member { id: node_id(id), instance: Some(InstanceId(u128::from(id))), address: address.into() }
}

fn known(peers: Vec<Member>) -> KnownMembers {
    KnownMembers { members: Arc::new(Members::new(ClusterId(1), peers)), ..KnownMembers::default() }
}

fn config(id: u32, listener: TcpListener, peers: &[(u32, SocketAddr)], limits: NetLimits) -> NetConfig {
    NetConfig {
        budget_sizing: crate::BudgetSizing::WithinShare,
        connection_sizing: crate::BudgetSizing::WithinShare,
        tls: None,
        split_tls: None,
        me: Me {
            http_url: String::new(),
            hold: None,
            id: node_id(id),
            instance: InstanceId(u128::from(id)),
            cluster_name: "test".into(),
            cluster: None,
            advertise: listener.local_addr().unwrap().to_string().into(),
            data_bytes_max: 0,
            known: known(peers.iter().map(|(id, address)| member(*id, address.to_string())).collect()),
        },
        optional_addresses: Vec::new(),
        listeners: vec![listener],
        limits,
        // With this setting, the tests also cover polling.
        spin: Spin::new(Duration::from_micros(100)),
        seed: u64::from(id),
        shared: caught_up(),
        redis: Arc::default(),
        clock: || Moment::ZERO,
        stages: None,
    }
}

impl Node {
    /// Starts a net thread. Its events for consensus wait in `from_net`.
    fn start(config: NetConfig) -> Node {
        let (id, address) = (config.me.id.get(), config.listeners[0].local_addr().unwrap());
        let (to_test, from_net) = unbounded();
        let credit = PeerCredit::default();
        let deliver = Box::new(move |event: FromNet| drop(to_test.send(event)));
        let (net, mailbox) = Net::new(config, deliver, credit.clone()).unwrap();
        let counters = net.counters();
        let thread = Some(thread::spawn(move || net.run()));
        Node { id, address, mailbox, counters, credit, from_net, thread }
    }

    fn alone(limits: NetLimits) -> Node {
        Node::start(config(1, listener(), &[], limits))
    }

    /// Starts a net thread whose requests are answered from a [`Store`].
    fn with_store(limits: NetLimits) -> Node {
        Node::alone(limits).with_replies()
    }

    fn with_replies(self) -> Node {
        let (from_net, mailbox) = (self.from_net.clone(), self.mailbox.clone());
        thread::spawn(move || {
            let mut store = Store::default();
            while let Ok(event) = from_net.recv() {
                let FromNet::Request { origin, request, .. } = event else { continue };
                crate::send_all(
                    &mailbox,
                    &mut vec![ToNet::Reply { origin, ready: Moment::ZERO, reply: store.reply(request) }],
                );
            }
        });
        self
    }

    fn send(&self, event: ToNet) {
        crate::send_all(&self.mailbox, &mut vec![event]);
    }

    /// Waits for an event that `pick` accepts, and drops all others.
    fn expect<T>(&self, what: &str, mut pick: impl FnMut(FromNet) -> Option<T>) -> T {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let event = self.from_net.recv_deadline(deadline);
            let event = event.unwrap_or_else(|error| panic!("node {} waits for {what}: {error}", self.id));
            if let Some(picked) = pick(event) {
                return picked;
            }
        }
    }

    fn request(&self) -> (Origin, Request) {
        self.expect("a request", |event| match event {
            FromNet::Request { origin, request, .. } => Some((origin, request)),
            _ => None,
        })
    }

    fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    /// Sends a request that the net thread answers itself. Its reply shows that the loop has handled all earlier
    /// events.
    fn assert_alive(&self) {
        assert_eq!(self.connect().ask("PING"), "PONG");
    }

    /// Sends requests on `observer` until the counters satisfy `reached`. Each request causes at least one turn of the
    /// loop.
    fn await_count(&self, observer: &mut Client, what: &str, mut reached: impl FnMut(&NetCounters) -> bool) {
        wait::repeat_until(&format!("node {} reaches {what}", self.id), DEADLINE, || {
            if reached(&self.counters) {
                return Ok(());
            }
            assert_eq!(observer.ask("PING"), "PONG");
            Err(&self.counters)
        });
    }

    fn stop(&mut self) {
        self.send(ToNet::Stop);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the net thread panicked").expect("the net thread failed");
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.stop();
        }
    }
}

/// A blocking socket. All reads and writes have the deadline.
struct Client(TcpStream);

impl Client {
    fn connect(address: SocketAddr) -> Client {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        socket.set_write_timeout(Some(DEADLINE)).unwrap();
        socket.set_nodelay(true).unwrap();
        Client(socket)
    }

    fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.write_all(bytes.as_ref()).unwrap();
    }

    fn end(&mut self) {
        self.0.shutdown(Shutdown::Write).unwrap();
    }

    fn exactly(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn line(&mut self) -> String {
        let mut line = Vec::new();
        while line.pop_if(|last| *last == b'\n').is_none() {
            // The bytes after the line must stay in the socket.
            let mut waiting = [0; 4096];
            let length = self.0.peek(&mut waiting).expect("the node answers");
            assert!(length > 0, "the node has closed the connection after {:?}", String::from_utf8_lossy(&line));
            let end = waiting[..length].iter().position(|byte| *byte == b'\n');
            line.extend(self.exactly(end.map_or(length, |end| end + 1)));
        }
        String::from_utf8(line).unwrap()
    }

    fn ask(&mut self, line: &str) -> String {
        self.write(format!("{line}\n"));
        self.line()
    }

    fn frame(&mut self) -> Bytes {
        let length = u32::from_be_bytes(self.exactly(4).try_into().unwrap());
        self.exactly(length as usize).into()
    }

    fn reply(&mut self) -> (u64, Reply) {
        let length = self.exactly(raftkv_wire::FRAME_HEADER_BYTES);
        let frame = self.exactly(u32::from_be_bytes(length[..].try_into().unwrap()) as usize);
        let mut buffer = BytesMut::from(&[length, frame].concat()[..]);
        raftkv_wire::take_reply(&mut buffer, &mut None).unwrap().expect("the frame is complete")
    }

    /// Reads until the other side ends the connection, also by a reset. Fails at the deadline.
    fn rest(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Err(error) = self.0.read_to_end(&mut bytes) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "the connection was not closed");
        }
        bytes
    }

    fn rest_text(&mut self) -> String {
        String::from_utf8(self.rest()).unwrap()
    }
}
