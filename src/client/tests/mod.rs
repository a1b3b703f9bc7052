//! Tests of the client with small scripted servers. The sockets and the encoding are real, and each test chooses the
//! answers.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use raftkv_api as api;
use raftkv_api::protobuf::ClientRequest;
use raftkv_api::{
    Applied, ErrorCode, IfNotLeading, Leader, Operation, Outcome, PeerStatus, ReadBy, Reply, Request, Status, protobuf,
};
use raftkv_base::{LogIndex, NodeId, Revision, Role, Term};

use super::*;

mod held_leases;
mod images;
mod logins;
mod members;
mod race;
mod script_writer;
mod sessions;
mod turned_away;
mod watch_sets;

const CLUSTER: &str = "test 000000010000000a0000000000000001";

fn id(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// A scripted server's reaction to one request.
enum Act {
    Answer(Result<Outcome, api::Error>),
    /// Answers with another id than that of the request.
    AnswerAs(u64, Result<Outcome, api::Error>),
    Close,
    /// Never answers, and leaves the connection open.
    Silence,
    Bytes(&'static [u8]),
}

fn put_done() -> Act {
    Act::Answer(Ok(Outcome::Put { revision: Revision(1) }))
}

fn absent() -> Act {
    Act::Answer(Ok(Outcome::Value { revision: Revision(1), found: None }))
}

fn refused(code: ErrorCode) -> Act {
    Act::Answer(Err(api::Error::new(code, "as the script says")))
}

/// A node that answers greetings by itself. Its script answers all other requests.
#[derive(Clone)]
struct Server {
    id: NodeId,
    address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The answer to greetings, in place of the status.
    refusal: Option<api::Error>,
    /// The number of opened sessions. `None`: the server is of a version without sessions.
    sessions: Option<u64>,
    /// The name and the id of the cluster, if they are not [`CLUSTER`].
    cluster: Option<&'static str>,
    applied: u64,
    /// Each restore makes the revision jump.
    restores: u64,
    /// The server closes each connection without an answer.
    is_down: bool,
    leader: Option<Leader>,
    peers: Vec<PeerStatus>,
    asked: Vec<Request>,
    /// The [`IfNotLeading`] of each request in `asked`.
    if_not_leading: Vec<IfNotLeading>,
    connections: Vec<TcpStream>,
}

impl Server {
    fn start(number: u32, script: impl FnMut(usize, &Request) -> Act + Send + 'static) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = Server { id: id(number), address, state: Arc::default() };
        let (shared, script) = (server.clone(), Arc::new(Mutex::new(script)));
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (stream, server, script) = (stream.unwrap(), shared.clone(), script.clone());
                server.state.lock().unwrap().connections.push(stream.try_clone().unwrap());
                std::thread::spawn(move || {
                    server.serve(stream, &mut |at, request| script.lock().unwrap()(at, request))
                });
            }
        });
        server
    }

    fn led_by(self, leader: &Server) -> Server {
        self.set_leader(leader.as_leader());
        self
    }

    fn set_leader(&self, leader: Leader) {
        self.state.lock().unwrap().leader = Some(leader);
    }

    fn as_leader(&self) -> Leader {
        Leader { id: self.id, address: self.address.as_str().into() }
    }

    fn knows(self, peer: &Server) -> Server {
        let address = peer.address.as_str().into();
        let peer = PeerStatus { id: peer.id, address, down_because: String::new(), matched: None, counted: true };
        self.state.lock().unwrap().peers.push(peer);
        self
    }

    /// The number of requests, without greetings.
    fn asked(&self) -> usize {
        self.state.lock().unwrap().asked.len()
    }

    fn hang_up(&self) {
        for connection in self.state.lock().unwrap().connections.drain(..) {
            // The connection may be closed already.
            let _ = connection.shutdown(std::net::Shutdown::Both);
        }
    }

    /// Refuses all new clients from now on.
    fn refuse_greetings(self, code: ErrorCode) -> Server {
        self.state.lock().unwrap().refusal = Some(api::Error::new(code, "as the test says"));
        self
    }

    fn greeting(&self) -> Result<Outcome, api::Error> {
        let refusal = self.state.lock().unwrap().refusal.clone();
        refusal.map_or_else(|| Ok(Outcome::Status(Box::new(self.status()))), Err)
    }

    fn status(&self) -> Status {
        let state = self.state.lock().unwrap();
        let leads = state.leader.as_ref().is_some_and(|leader| leader.id == self.id);
        Status {
            id: self.id,
            cluster: state.cluster.unwrap_or(CLUSTER).into(),
            role: if leads { Role::Leader } else { Role::Follower },
            term: Term(3),
            leader: state.leader.clone(),
            commit: LogIndex(1),
            applied: LogIndex(state.applied),
            last: LogIndex(1),
            revision: Revision(1 + state.restores * raftkv_base::limits::RESTORE_REVISION_GAP),
            keys: 0,
            digest: 0,
            peers: state.peers.clone(),
            version: "test".into(),
            problems: Vec::new(),
            scrub: Default::default(),
            uptime: Duration::from_secs(1),
            holds_lease: false,
        }
    }

    /// Serves one connection until the client or the script closes it.
    fn serve(&self, mut stream: TcpStream, script: &mut dyn FnMut(usize, &Request) -> Act) -> Option<()> {
        let mut incoming = BytesMut::new();
        loop {
            let asked = next_request(&mut stream, &mut incoming)?;
            let request = asked.request.unwrap();
            let act = match request {
                _ if self.state.lock().unwrap().is_down => Act::Close,
                Request::Status => Act::Answer(self.greeting()),
                Request::Login(probe) if probe.secret.expose().is_empty() => {
                    Act::Answer(self.greeting().map(|_| Outcome::LoggedIn(Arc::default())))
                }
                Request::OpenSession => self.open_session(),
                request => {
                    let at = self.asked();
                    let mut state = self.state.lock().unwrap();
                    state.asked.push(request.clone());
                    state.if_not_leading.push(asked.if_not_leading);
                    drop(state);
                    script(at, &request)
                }
            };
            let (answer_id, result) = match act {
                Act::Answer(result) => (asked.id, result),
                Act::AnswerAs(id, result) => (id, result),
                Act::Close => return stream.shutdown(std::net::Shutdown::Both).ok(),
                Act::Silence => continue,
                Act::Bytes(bytes) => {
                    stream.write_all(bytes).ok()?;
                    continue;
                }
            };
            let reply = Reply { result, leader: self.state.lock().unwrap().leader.clone() };
            let mut out = BytesMut::new();
            protobuf::encode_reply(answer_id, asked.style, &reply, self.id, &mut out);
            stream.write_all(&out).ok()?;
        }
    }
}

fn next_request(stream: &mut TcpStream, incoming: &mut BytesMut) -> Option<ClientRequest> {
    loop {
        if let Some(asked) = protobuf::take_request(incoming).unwrap() {
            return Some(asked);
        }
        let mut buffer = [0; 4096];
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return None,
            Ok(read) => incoming.extend_from_slice(&buffer[..read]),
        }
    }
}

fn unreachable_leader(number: u32) -> Leader {
    Leader { id: id(number), address: unused_address().into() }
}

/// An address without a listener.
fn unused_address() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

fn client(addresses: &[&str], timeout_ms: u64) -> Client {
    let settings = ClientSettings {
        timeout: Duration::from_millis(timeout_ms),
        dial_timeout: Duration::from_millis(timeout_ms.min(1000)),
        ..ClientSettings::default()
    };
    Client::new(addresses.iter().map(ToString::to_string).collect(), settings)
}

#[test]
fn the_client_moves_to_the_leader_that_an_answer_names() {
    let leader = Server::start(2, |_, _| put_done());
    let leader = leader.clone().led_by(&leader);
    let follower = Server::start(1, |_, _| put_done()).led_by(&leader);
    let mut client = client(&[&follower.address], 5000).without_session();
    for _ in 0..3 {
        client.put("k", "v").unwrap();
    }
    assert_eq!((follower.asked(), leader.asked()), (1, 2));
    assert_eq!(client.server(), Some((leader.address.as_str(), Some(id(2)))));
}

#[test]
fn a_client_whose_reads_any_node_may_answer_stays_where_it_is() {
    let leader = Server::start(1, |_, _| put_done());
    let follower = Server::start(2, |_, request| if request.is_write() { put_done() } else { absent() });
    let follower = follower.led_by(&leader).knows(&leader);
    let mut client = client(&[&follower.address], 5000);
    client.set_read_by(ReadBy::Any);
    assert_eq!(client.get("k").unwrap(), None);
    client.put("k", "v").unwrap();
    assert_eq!(client.get("k").unwrap(), None);
    assert_eq!((follower.asked(), leader.asked()), (3, 0));
    let if_not_leading = follower.state.lock().unwrap().if_not_leading.clone();
    assert_eq!(if_not_leading, [IfNotLeading::Read, IfNotLeading::Forward, IfNotLeading::Read]);
}

#[test]
fn a_leader_that_cannot_be_dialed_leaves_the_client_where_it_is() {
    let follower = Server::start(1, |_, _| put_done());
    follower.set_leader(Leader { id: id(2), address: unused_address().into() });
    let mut client = client(&[&follower.address], 5000);
    for _ in 0..3 {
        client.put("k", "v").unwrap();
    }
    assert_eq!(follower.asked(), 3);
}

#[test]
fn a_leader_known_by_another_address_is_not_dialed_again() {
    let server = Server::start(1, |_, _| put_done());
    server.set_leader(Leader { id: id(1), address: unused_address().into() });
    let mut client = client(&[&server.address], 5000);
    client.put("k", "v").unwrap();
    client.put("k", "v").unwrap();
    assert_eq!(server.state.lock().unwrap().connections.len(), 1);
}

#[test]
fn a_write_whose_connection_broke_is_unknown_and_not_resent() {
    let other = Server::start(2, |_, _| put_done());
    let server = Server::start(1, |_, _| Act::Close).knows(&other);
    let error = client(&[&server.address], 5000).put("k", "v").unwrap_err();
    assert!(matches!(&error, Error::OutcomeUnknown { address, .. } if *address == server.address), "{error}");
    assert_eq!(error.applied(), Applied::Maybe);
    assert_eq!((server.asked(), other.asked()), (1, 0));
}

#[test]
fn a_write_that_is_not_answered_in_time_is_unknown_and_not_resent() {
    let other = Server::start(2, |_, _| put_done());
    let server = Server::start(1, |_, _| Act::Silence).knows(&other);
    let error = client(&[&server.address], 1000).put("k", "v").unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert_eq!((server.asked(), other.asked()), (1, 0));
}

#[test]
fn an_answer_of_unknown_outcome_is_not_resent() {
    let server = Server::start(1, |_, _| refused(ErrorCode::OutcomeUnknown));
    let error = client(&[&server.address], 5000).delete("k").unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
    assert_eq!(server.asked(), 1);
}

#[test]
fn a_write_on_a_connection_that_the_server_has_closed_goes_elsewhere_before_it_is_sent() {
    let other = Server::start(2, |_, _| put_done());
    let server = Server::start(1, |_, _| put_done()).knows(&other);
    let mut client = client(&[&server.address], 5000);
    client.put("k", "1").unwrap();
    server.hang_up();
    client.put("k", "2").unwrap();
    assert_eq!(server.asked() + other.asked(), 2);
}

#[test]
fn a_read_whose_connection_broke_is_asked_elsewhere_at_an_address_that_was_learned() {
    let other = Server::start(2, |_, _| absent());
    let server = Server::start(1, |_, _| Act::Close).knows(&other);
    let mut client = client(&[&server.address], 5000);
    assert_eq!(client.get("k"), Ok(None));
    assert_eq!((server.asked(), other.asked()), (1, 1));
}

#[test]
fn a_node_that_hangs_does_not_cost_a_read_its_whole_time() {
    let other = Server::start(2, |_, _| absent());
    let server = Server::start(1, |_, _| Act::Silence).knows(&other);
    assert_eq!(client(&[&server.address], 2000).get("k"), Ok(None));
    assert_eq!((server.asked(), other.asked()), (1, 1));
}

#[test]
fn a_write_is_repeated_after_a_temporary_refusal() {
    for code in [ErrorCode::Busy, ErrorCode::NoLeader, ErrorCode::ShuttingDown] {
        let server = Server::start(1, move |at, _| if at < 3 { refused(code) } else { put_done() });
        client(&[&server.address], 5000).put("k", "v").unwrap();
        assert_eq!(server.asked(), 4, "{code}");
    }
}

#[test]
fn a_write_is_not_repeated_after_a_permanent_refusal() {
    let server = Server::start(1, |_, _| refused(ErrorCode::BadArguments));
    let error = client(&[&server.address], 5000).put("k", "v").unwrap_err();
    assert!(matches!(&error, Error::Refused(error) if error.code == ErrorCode::BadArguments), "{error}");
    assert_eq!(server.asked(), 1);
}

#[test]
fn a_request_that_no_node_would_take_is_not_sent() {
    let mut client = client(&[&unused_address()], 5000);
    let error = client.put("", "v").unwrap_err();
    assert_eq!(error.code(), "bad_arguments");
}

#[test]
fn retries_end_at_the_deadline_with_the_last_error() {
    let server = Server::start(1, |_, _| refused(ErrorCode::NoLeader));
    let error = client(&[&server.address], 1000).put("k", "v").unwrap_err();
    assert_eq!(error.code(), "no_leader");
    let (a, b) = (unused_address(), unused_address());
    match client(&[&a, &b], 1000).put("k", "v").unwrap_err() {
        Error::Unreachable { tried } => {
            assert_eq!(tried.iter().map(|tried| &tried.address).collect::<Vec<_>>(), [&a, &b]);
            assert!(tried.iter().all(|tried| tried.why == "connection refused"), "{tried:?}");
        }
        other => panic!("{other}"),
    }
}

#[test]
fn a_write_waits_until_a_server_is_there() {
    let address = unused_address();
    let (to_test, done) = mpsc::channel();
    let asked = address.clone();
    std::thread::spawn(move || to_test.send(client(&[&asked], 10_000).put("k", "v")));
    assert!(done.recv_timeout(Duration::from_millis(50)).is_err(), "it must not give up yet");
    let listener = TcpListener::bind(&address).unwrap();
    let server = Server { id: id(1), address, state: Arc::default() };
    let (stream, _) = listener.accept().unwrap();
    std::thread::spawn(move || server.serve(stream, &mut |_, _| put_done()));
    done.recv().unwrap().unwrap();
}

#[test]
fn an_answer_to_another_request_ends_the_connection() {
    let wrong = || Act::AnswerAs(77, Ok(Outcome::Put { revision: Revision(1) }));
    let server = Server::start(1, move |at, _| if at == 0 { wrong() } else { put_done() });
    let mut client = client(&[&server.address], 5000);
    assert!(matches!(client.put("k", "v"), Err(Error::OutcomeUnknown { .. })));
    client.put("k", "v").unwrap();
    assert_eq!(server.state.lock().unwrap().connections.len(), 2);
}

#[test]
fn a_server_of_another_protocol_causes_a_bad_answer() {
    let server = Server::start(1, |_, _| Act::Bytes(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
    let error = client(&[&server.address], 5000).get("k").unwrap_err();
    assert!(matches!(error, Error::BadAnswer { .. }), "{error}");
}

#[test]
fn a_raised_flag_ends_a_wait() {
    let flag = Arc::new(AtomicBool::new(false));
    let raise = flag.clone();
    let server = Server::start(1, move |_, _| {
        raise.store(true, Ordering::Relaxed);
        Act::Silence
    });
    let settings = ClientSettings {
        timeout: Duration::from_secs(600),
        interrupt: Some(flag.clone()),
        ..ClientSettings::default()
    };
    let mut client = Client::new(vec![server.address.clone()], settings);
    assert_eq!(client.get("k"), Err(Error::Interrupted));
    flag.store(false, Ordering::Relaxed);
    assert!(matches!(client.put("k", "v"), Err(Error::OutcomeUnknown { .. })));
}

#[test]
fn clients_draw_their_own_pauses_unless_the_caller_names_a_seed() {
    let first_draw = |seed| Client::new(Vec::new(), ClientSettings { seed, ..ClientSettings::default() }).random.next();
    assert_ne!(first_draw(0), first_draw(0));
    assert_eq!(first_draw(7), first_draw(7));
}

#[test]
fn a_clone_has_its_own_connection_and_session() {
    let server = Server::start(1, |_, _| put_done());
    server.state.lock().unwrap().sessions = Some(0);
    let mut client = Client::from_addresses([&server.address]);
    client.put("k", "v").unwrap();
    client.clone().put("k", "v").unwrap();
    client.without_session().clone().put("k", "v").unwrap();
    let state = server.state.lock().unwrap();
    assert_eq!((state.connections.len(), state.sessions), (3, Some(2)));
}

#[test]
fn a_listing_is_asked_page_by_page_to_its_limit() {
    let server = Server::start(1, |_, request| {
        let Request::List { after, limit, .. } = request else { return Act::Close };
        let first = after.as_ref().map_or(0, |after| str::from_utf8(after).unwrap().parse::<u32>().unwrap() + 1);
        let keys: Vec<Bytes> = (first..2500).take(*limit).map(|key| Bytes::from(format!("{key:04}"))).collect();
        let more = keys.last().is_some_and(|key| key != "2499");
        Act::Answer(Ok(Outcome::Keys { revision: Revision(1), keys, more }))
    });
    let mut client = client(&[&server.address], 5000);
    let mut pages =
        |limit| -> Vec<usize> { client.list_all("", None, limit).map(|page| page.unwrap().keys.len()).collect() };
    assert_eq!(pages(None), [1000, 1000, 500]);
    assert_eq!(pages(Some(1001)), [1000, 1]);
    assert_eq!(pages(Some(0)), [0]);
}

#[test]
fn the_cluster_status_lists_each_node_once_and_includes_silent_nodes() {
    let leader = Server::start(2, |_, _| Act::Close);
    let leader = leader.clone().led_by(&leader);
    let follower = Server::start(1, |_, _| Act::Close).led_by(&leader).knows(&leader);
    let silent = Server { id: id(3), address: unused_address(), state: follower.state.clone() };
    let follower = follower.knows(&silent);
    let by_name = follower.address.replace("127.0.0.1", "localhost");
    let mut client = client(&[&follower.address, &by_name], 5000);
    let cluster_status = client.cluster_status();
    let seen: Vec<_> = cluster_status.nodes.iter().map(|seen| (seen.id, seen.status.is_ok())).collect();
    assert_eq!(seen, [(Some(id(1)), true), (Some(id(2)), true), (Some(id(3)), false)]);
    assert_eq!(cluster_status.leader().unwrap().address, leader.address);
    let leading = client.leading(&cluster_status).unwrap();
    assert_eq!((leading.id, leading.address, leading.unreachable_because), (id(2), leader.address, None));
}

#[test]
fn a_leader_that_only_other_nodes_reach_leads_if_it_confirms_a_read() {
    let full = Server::start(1, |_, _| Act::Close).refuse_greetings(ErrorCode::Busy);
    for (leader, why) in [(full.as_leader(), "as the test says"), (unreachable_leader(1), "connection refused")] {
        let follower = Server::start(2, |_, _| absent());
        follower.set_leader(leader.clone());
        let mut client = client(&[&follower.address], 5000);
        let cluster_status = client.cluster_status();
        assert!(cluster_status.leader().is_none());
        let leading = client.leading(&cluster_status).unwrap();
        assert_eq!((leading.id, &*leading.address), (id(1), &*leader.address));
        assert_eq!(leading.unreachable_because.as_deref(), Some(why));
    }
}

#[test]
fn a_leader_that_others_merely_remember_does_not_lead() {
    let answers: [fn() -> Act; 3] = [|| refused(ErrorCode::NoLeader), || refused(ErrorCode::Timeout), || Act::Silence];
    for answer in answers {
        let follower = Server::start(2, move |_, _| answer());
        follower.set_leader(unreachable_leader(1));
        let mut client = client(&[&follower.address], 100);
        let cluster_status = client.cluster_status();
        assert_eq!(client.leading(&cluster_status), None);
    }
}

#[test]
fn many_requests_may_be_under_way_on_one_connection() {
    let server = Server::start(1, |at, _| Act::Answer(Ok(Outcome::Put { revision: Revision(at as u64) })));
    let deadline = Deadline::until(Instant::now() + Duration::from_secs(60));
    let mut connection = Connection::dial(&server.address, deadline).unwrap();
    let put = Request::Write(Operation::Put { key: "k".into(), value: "v".into() });
    let ids: Vec<u64> = (0..100).map(|_| connection.queue(&put, IfNotLeading::Forward)).collect();
    connection.flush(deadline).unwrap();
    for (at, id) in ids.into_iter().enumerate() {
        let (answered, reply) = connection.receive(deadline).unwrap();
        assert_eq!(answered, id);
        assert_eq!(reply.result, Ok(Outcome::Put { revision: Revision(at as u64) }));
    }
    assert_eq!(connection.waiting(), 0);
}

#[test]
fn a_wait_for_an_answer_ends_at_its_deadline_although_bytes_trickle_in() {
    let server = Server::start(1, |_, _| Act::Bytes(b"\x00\x00\x00\x7f"));
    let start = Instant::now();
    let deadline = Deadline::until(start + Duration::from_millis(100));
    let mut connection = Connection::dial(&server.address, deadline).unwrap();
    connection.queue(&Request::Get { key: "k".into(), revision: None }, IfNotLeading::Forward);
    connection.flush(deadline).unwrap();
    assert_eq!(connection.receive(deadline).unwrap_err().kind(), std::io::ErrorKind::TimedOut);
    assert!(start.elapsed() >= Duration::from_millis(100));
}

mod batch;
