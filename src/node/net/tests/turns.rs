//! Tests that run the loop turn by turn: the budget of a turn, and the order of peers and clients in it.

use bytes::BytesMut;
use raftkv_api::CloseReason;
use raftkv_base::limits::POLL_WAIT_MAX;
use raftkv_interthread::events::{Deliver, DrainCause, FromNet, Origin, PeerCredit, ToNet};
use raftkv_tls::{Certificates, TlsFiles, TlsMode};
use raftkv_wire::{Hello, HelloReply, PeerFrame};

use super::links::{append, heartbeat, identity};
use super::watchers::put;
use super::*;
use crate::connections::connection::ConnectionRole;
use crate::event_loop::DEFERRED_TURN_PARTS;
use crate::limits::TURN_HANDSHAKES_MAX;

const CLIENTS: usize = 20;

/// A `Net` whose turns the test runs itself. The test also plays its peer, node 2.
struct Stepped {
    net: Net,
    shared: Arc<raftkv_interthread::SharedState>,
    mailbox: Mailbox,
    from_net: Receiver<FromNet>,
    address: SocketAddr,
    /// The messages to node 2 arrive on this socket.
    to_peer: Client,
}

impl Stepped {
    fn start(limits: NetLimits) -> Stepped {
        Stepped::with_tls(limits, None)
    }

    /// Node 2 speaks no TLS, so `tls` must be optional.
    fn with_tls(limits: NetLimits, tls: Option<NodeTls>) -> Stepped {
        let has_tls = tls.is_some();
        let (own, peers) = (listener(), listener());
        let address = own.local_addr().unwrap();
        let config = config(1, own, &[(2, peers.local_addr().unwrap())], limits);
        let shared = Arc::clone(&config.shared);
        let mut welcome = BytesMut::new();
        raftkv_wire::encode_hello_reply(
            &HelloReply {
                from: identity(2),
                refusal: None,
                removed_at: raftkv_base::LogIndex::ZERO,
                replaced_by: None,
                is_duplicate_id: None,
            },
            &mut welcome,
        );
        let (to_test, from_net) = unbounded();
        let is_of_interest =
            |event: &FromNet| !matches!(event, FromNet::InboundUp { .. } | FromNet::InboundDown { .. });
        let deliver = Box::new(move |event: FromNet| {
            if is_of_interest(&event) {
                to_test.send(event).expect("the test keeps the receiver");
            }
        });
        let (mut net, mailbox) = Net::new(NetConfig { tls, ..config }, deliver, PeerCredit::default()).unwrap();
        let peer = thread::spawn(move || {
            if has_tls {
                // The next attempt is plain.
                drop(peers.accept().unwrap());
            }
            let mut socket = Client(peers.accept().unwrap().0);
            socket.0.set_read_timeout(Some(DEADLINE)).unwrap();
            socket.frame();
            socket.write(&welcome);
            socket
        });
        while !from_net.try_iter().any(|event| matches!(event, FromNet::LinkUp { .. })) {
            net.turn().unwrap();
        }
        Stepped { net, shared, mailbox, from_net, address, to_peer: peer.join().unwrap() }
    }

    /// Connects as node 2, and runs turns until the loop has read the hello and the `further` bytes.
    fn inbound_link(&mut self, further: &[u8]) -> Client {
        let (mut peer, mut bytes) = (Client::connect(self.address), BytesMut::new());
        raftkv_wire::encode_hello(&Hello::new(identity(2), node_id(1)), &mut bytes);
        for (part, held_bytes) in [(&bytes[..], 0), (further, further.len())] {
            peer.write(part);
            let has_read = |role: &ConnectionRole| matches!(role, ConnectionRole::Peer(link) if link.output.is_empty() && link.input.len() == held_bytes);
            while !self.net.table().iter().any(|(_, open)| has_read(&open.role) && !open.readable) {
                self.net.turn().unwrap();
            }
        }
        peer
    }

    /// Connects clients that each send one request.
    fn asking(&mut self) -> Vec<(Client, Origin)> {
        let mut asking = Vec::new();
        while asking.len() < CLIENTS {
            let mut client = Client::connect(self.address);
            client.write("GET a\n");
            asking.push((client, self.next_request()));
        }
        asking
    }

    fn next_request(&mut self) -> Origin {
        loop {
            self.net.turn().unwrap();
            let events: Vec<FromNet> = self.from_net.try_iter().collect();
            if let [FromNet::Request { origin, .. }] = events[..] {
                return origin;
            }
            assert!(events.is_empty(), "{events:?}");
        }
    }

    /// Resets the connection of `client`, and runs turns until the loop has closed it.
    fn reset(&mut self, client: Client) {
        socket2::SockRef::from(&client.0).set_linger(Some(Duration::ZERO)).unwrap();
        let broken = self.net.counters().closed(CloseReason::Broken);
        drop(client);
        while self.net.counters().closed(CloseReason::Broken) == broken {
            self.net.turn().unwrap();
        }
    }

    /// Runs one turn with a heartbeat in the mailbox. The heartbeat must be sent in this turn.
    fn turn_with_heartbeat(&mut self, round: u64) {
        crate::send_all(&self.mailbox, &mut vec![ToNet::Send { message: heartbeat(1, 2, round) }]);
        self.net.turn().unwrap();
        let mut sent = BytesMut::new();
        raftkv_wire::encode_peer(&PeerFrame::Raft(heartbeat(1, 2, round)), &mut sent);
        assert_eq!(self.to_peer.exactly(sent.len()), sent, "the heartbeat of round {round}");
    }
}

impl Client {
    /// Reads without waiting. Returns the number of bytes.
    fn arrived(&mut self) -> usize {
        self.0.set_nonblocking(true).unwrap();
        let (mut bytes, mut total) = ([0; 64 * 1024], 0);
        while let Ok(length) = self.0.read(&mut bytes) {
            total += length;
        }
        total
    }
}

#[test]
fn a_turn_pushes_a_shared_page_within_its_budgets_of_connections_and_bytes() {
    let few_connections = NetLimits { turn_connections_max: 3, ..NetLimits::default() };
    let few_bytes = NetLimits { turn_client_bytes_max: 1, ..NetLimits::default() };
    for (limits, pushes) in [(few_connections, 3), (few_bytes, 1)] {
        let mut node = Stepped::start(limits);
        put(&node.shared, "k");
        let mut watchers: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(node.address)).collect();
        watchers.iter_mut().for_each(|client| client.poll(1, POLL_WAIT_MAX));
        while node.net.counters().watchers.load(std::sync::atomic::Ordering::Relaxed) < CLIENTS {
            node.net.turn().unwrap();
        }
        crate::send_all(&node.mailbox, &mut put(&node.shared, "k"));
        node.net.turn().unwrap();
        assert_eq!(node.net.counters().watchers.load(std::sync::atomic::Ordering::Relaxed), CLIENTS - pushes);
    }
}

#[test]
fn a_heartbeat_leaves_in_the_same_turn_however_much_output_waits_for_clients() {
    let (turn, connection, value_bytes) = (64 * 1024, 16 * 1024, 200_000);
    let limits =
        NetLimits { turn_client_bytes_max: turn, turn_connection_bytes_max: connection, ..NetLimits::default() };
    let mut node = Stepped::start(limits);
    let mut asking = node.asking();
    let reply = value(&vec![b'v'; value_bytes].into());
    let reply_to =
        |(_, origin): &(Client, Origin)| ToNet::Reply { origin: *origin, ready: Moment::ZERO, reply: reply.clone() };
    crate::send_all(&node.mailbox, &mut asking.iter().map(reply_to).collect());
    let mut arrived = vec![0; CLIENTS];
    for round in 0.. {
        node.turn_with_heartbeat(round);
        let before: usize = arrived.iter().sum();
        asking.iter_mut().zip(&mut arrived).for_each(|((client, _), total)| *total += client.arrived());
        let written = arrived.iter().sum::<usize>() - before;
        assert!(written <= turn + connection, "{written} bytes to clients in one turn");
        let (least, most) = (*arrived.iter().min().unwrap(), *arrived.iter().max().unwrap());
        assert!(least > 0 || most <= 2 * connection, "one client has {most} bytes, another has none");
        if least == value_bytes + 1 {
            break;
        }
        // Each byte uses the budget twice, when it is encoded and when it is written. And a turn may leave a part of
        // its budget unused.
        assert!(
            round <= 3 * (CLIENTS * value_bytes / (turn / DEFERRED_TURN_PARTS)) as u64,
            "no end after {round} turns: {arrived:?}"
        );
    }
}

/// Three connections use the same slot: a client that has left before its reply comes, a peer whose connection is
/// reset, and a new client. The poll reports the reset and the new client in the same turn.
#[test]
fn a_token_that_is_used_again_within_one_batch_of_events_belongs_to_its_new_owner_alone() {
    let mut node = Stepped::start(NetLimits::default());
    let mut first = Client::connect(node.address);
    first.write("GET first\n");
    let first_asked = node.next_request();
    node.reset(first);
    let mut peer = Client::connect(node.address);
    let mut bytes = BytesMut::new();
    raftkv_wire::encode_hello(&Hello::new(identity(2), node_id(1)), &mut bytes);
    peer.write(&bytes);
    while peer.arrived() == 0 {
        node.net.turn().unwrap();
    }
    // The peer resets its connection in the middle of a frame, while a new client waits to be accepted.
    bytes.clear();
    raftkv_wire::encode_peer(&PeerFrame::Raft(heartbeat(2, 1, 1)), &mut bytes);
    peer.write(&bytes[..bytes.len() / 2]);
    socket2::SockRef::from(&peer.0).set_linger(Some(Duration::ZERO)).unwrap();
    drop(peer);
    let mut next = Client::connect(node.address);
    next.write("GET next\n");
    let reply_to =
        |origin, text: &'static [u8]| ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&text.into()) };
    node.net.turn().unwrap();
    let events: Vec<FromNet> = node.from_net.try_iter().collect();
    let [FromNet::Request { origin, .. }] = events[..] else { panic!("{events:?}") };
    assert_eq!(
        origin.address.connection().unwrap().slot,
        first_asked.address.connection().unwrap().slot,
        "the slot is used again in this very turn"
    );
    assert_eq!(origin.sequence, first_asked.sequence, "only the generation tells the two answers apart");
    crate::send_all(&node.mailbox, &mut vec![reply_to(first_asked, b"first"), reply_to(origin, b"next")]);
    node.net.turn().unwrap();
    assert_eq!(next.line(), "next");
    next.write("PING\n");
    node.net.turn().unwrap();
    assert_eq!(next.line(), "PONG");
}

/// The client has ended its output, so the loop does not read from it and can't notice the reset. It notices when it
/// writes the reply.
#[test]
fn a_reply_to_a_client_that_is_gone_ends_its_connection_and_nothing_else() {
    let mut node = Stepped::start(NetLimits::default());
    let mut client = Client::connect(node.address);
    client.write("GET a\n");
    client.end();
    let origin = node.next_request();
    let has_ended = |node: &Stepped| {
        let connection = node.net.table().get(origin.address.connection().unwrap()).expect("it waits for its answer");
        matches!(&connection.role, ConnectionRole::Ordered(client) if client.pipeline.input.has_ended())
    };
    while !has_ended(&node) {
        node.net.turn().unwrap();
    }
    socket2::SockRef::from(&client.0).set_linger(Some(Duration::ZERO)).unwrap();
    drop(client);
    crate::send_all(
        &node.mailbox,
        &mut vec![ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&"to nobody".into()) }],
    );
    node.net.turn().unwrap();
    assert_eq!(node.net.counters().closed(CloseReason::Broken), 1);
    node.turn_with_heartbeat(1);
}

#[test]
fn a_peer_is_read_before_the_clients_which_share_the_turns() {
    let turn = 4 * 1024;
    let limits = NetLimits { turn_client_bytes_max: turn, turn_reads_max: 1, ..NetLimits::default() };
    let mut node = Stepped::start(limits);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(node.address)).collect();
    let mut peer = Client::connect(node.address);
    let (mut hello, mut beat) = (BytesMut::new(), BytesMut::new());
    raftkv_wire::encode_hello(&Hello::new(identity(2), node_id(1)), &mut hello);
    peer.write(&hello);
    while peer.arrived() == 0 {
        node.net.turn().unwrap();
    }
    let line = format!("PUT a {}\n", "v".repeat(turn));
    clients.iter_mut().for_each(|client| client.write(&line));
    let mut requests = 0;
    for round in 0..CLIENTS as u64 {
        beat.clear();
        raftkv_wire::encode_peer(&PeerFrame::Raft(heartbeat(2, 1, round)), &mut beat);
        peer.write(&beat);
        node.net.turn().unwrap();
        let events: Vec<FromNet> = node.from_net.try_iter().collect();
        assert!(matches!(&events[0], FromNet::Raft { message } if *message == heartbeat(2, 1, round)), "{events:?}");
        assert!(events.len() <= 2, "more than one client was read in one turn: {}", events.len() - 1);
        requests += events.len() - 1;
    }
    assert_eq!(requests, CLIENTS, "each client was read once");
}

/// The GET waits for the reply to the PUT. So the loop delivers it late in the turn, when it writes that reply. If
/// the loop did not call `turn_ends` after that, consensus would sleep with an event in its inbox.
#[test]
fn a_request_that_a_reply_releases_is_followed_by_a_wake_of_consensus() {
    enum Heard {
        Event(FromNet),
        TurnEnds,
    }
    struct Ear(crossbeam_channel::Sender<Heard>);
    impl Deliver for Ear {
        fn deliver(&mut self, event: FromNet) {
            drop(self.0.send(Heard::Event(event)));
        }
        fn turn_ends(&mut self) {
            drop(self.0.send(Heard::TurnEnds));
        }
    }
    let (to_test, from_net) = unbounded();
    let config = config(1, listener(), &[], NetLimits::default());
    let address = config.listeners[0].local_addr().unwrap();
    let (mut net, mailbox) = Net::new(config, Box::new(Ear(to_test)), PeerCredit::default()).unwrap();
    let mut client = Client::connect(address);
    client.write("PUT a 1\nGET a\n");
    let put = loop {
        net.turn().unwrap();
        let asked = from_net.try_iter().find_map(|heard| match heard {
            Heard::Event(FromNet::Request { origin, .. }) => Some(origin),
            _ => None,
        });
        if let Some(origin) = asked {
            break origin;
        }
    };
    crate::send_all(&mailbox, &mut vec![ToNet::Reply { origin: put, ready: Moment::ZERO, reply: put_done() }]);
    net.turn().unwrap();
    let heard: Vec<Heard> = from_net.try_iter().collect();
    let get = heard.iter().position(|heard| matches!(heard, Heard::Event(FromNet::Request { .. })));
    assert!(get.is_some(), "the GET was not delivered");
    assert!(heard[get.unwrap()..].iter().any(|heard| matches!(heard, Heard::TurnEnds)));
}

#[test]
fn a_turn_takes_only_a_few_handshakes() {
    let (folder, own) = (tempfile::tempdir().unwrap(), rcgen::generate_simple_self_signed([]).unwrap());
    for (name, text) in
        [("ca.pem", own.cert.pem()), ("cert.pem", own.cert.pem()), ("key.pem", own.signing_key.serialize_pem())]
    {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let certificates = Certificates::load(TlsFiles::in_directory(folder.path())).unwrap();
    let mut node = Stepped::with_tls(NetLimits::default(), Some(NodeTls { certificates, mode: TlsMode::Optional }));
    // Each handshake fails in its first step, so the counter shows the steps.
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| Client::connect(node.address)).collect();
    clients.iter_mut().for_each(|client| client.write("\x16 no handshake"));
    let mut failed = 0;
    while failed < CLIENTS {
        node.turn_with_heartbeat(failed as u64);
        let before = std::mem::replace(&mut failed, node.net.counters().closed(CloseReason::Unauthenticated) as usize);
        assert!(failed - before <= TURN_HANDSHAKES_MAX, "{before} to {failed}");
    }
}

#[test]
fn a_small_reply_passes_the_large_replies_that_earlier_turns_have_left() {
    let mut node = Stepped::start(NetLimits {
        turn_connections_max: 1,
        turn_connection_bytes_max: 16 * 1024,
        ..NetLimits::default()
    });
    let mut asking = node.asking();
    let (mut light, light_origin) = asking.pop().unwrap();
    let reply = |origin, bytes| ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&vec![b'v'; bytes].into()) };
    crate::send_all(&node.mailbox, &mut asking.iter().map(|(_, origin)| reply(*origin, 200_000)).collect());
    (0..2 * CLIENTS as u64).for_each(|round| node.turn_with_heartbeat(round));
    assert!(node.net.table().has_deferred());
    crate::send_all(&node.mailbox, &mut vec![reply(light_origin, 1)]);
    node.net.turn().unwrap();
    assert_eq!(light.arrived(), 2);
}

#[test]
fn a_pause_of_the_process_uses_up_no_time_for_an_incomplete_request() {
    let frame_deadline = Duration::from_secs(2);
    let mut stepped = Stepped::start(NetLimits { frame_deadline, ..NetLimits::default() });
    let mut client = Client::connect(stepped.address);
    client.write("GET a\nGET");
    stepped.next_request();
    // The loop takes no turn, as in a stopped process.
    thread::sleep(frame_deadline);
    stepped.turn_with_heartbeat(1);
    assert_eq!(stepped.net.counters().closed(CloseReason::TooSlow), 0);
    wait::repeat_until("the deadline passes", DEADLINE, || {
        stepped.net.turn().unwrap();
        stepped.net.counters().closed(CloseReason::TooSlow) > 0
    });
}

/// A repeated event of the listener would panic in the turn after a stop, because the listener is gone.
#[test]
fn a_spin_that_finds_a_message_repeats_no_socket_event_of_the_last_turn() {
    let mut stepped = Stepped::start(NetLimits::default());
    let connections = stepped.net.table().ids().len();
    let _client = Client::connect(stepped.address);
    while stepped.net.table().ids().len() == connections {
        stepped.net.turn().unwrap();
    }
    assert!(stepped.net.has_socket_events());
    crate::send_all(&stepped.mailbox, &mut vec![ToNet::Stop]);
    assert!(stepped.net.spin().unwrap());
    assert!(!stepped.net.has_socket_events());
}

#[test]
fn unread_input_of_a_peer_does_not_delay_a_stop() {
    let mut stepped = Stepped::start(NetLimits { linger_deadline: DEADLINE, ..NetLimits::default() });
    let (mut peer, mut bytes) = (stepped.inbound_link(&[]), BytesMut::new());
    raftkv_wire::encode_peer(&PeerFrame::Raft(heartbeat(2, 1, 1)), &mut bytes);
    peer.write(bytes);
    crate::send_all(&stepped.mailbox, &mut vec![ToNet::Stop]);
    while !stepped.net.table().iter().any(|(_, open)| open.is_peer() && open.readable) {
        stepped.net.turn().unwrap();
    }
    assert!(stepped.net.is_stopped());
}

#[test]
fn a_client_with_unread_input_gets_its_last_reply_and_the_end_at_a_stop() {
    let mut stepped = Stepped::start(NetLimits { linger_deadline: DEADLINE, ..NetLimits::default() });
    let mut client = Client::connect(stepped.address);
    client.write("GET a\n");
    let origin = stepped.next_request();
    client.write("GET b\n");
    let reply = ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&"last".into()) };
    crate::send_all(&stepped.mailbox, &mut vec![reply, ToNet::Stop]);
    wait::repeat_until("the client lingers", DEADLINE, || {
        stepped.net.turn().unwrap();
        stepped
            .net
            .table()
            .iter()
            .any(|(_, open)| matches!(open.role, ConnectionRole::Lingering { .. }) && !open.readable)
    });
    assert_eq!(client.rest_text(), "last\n");
}

#[test]
fn a_removed_node_serves_the_request_that_waits_in_the_socket_before_it_closes() {
    let mut stepped = Stepped::start(NetLimits { connection_requests_max: 1, ..NetLimits::default() });
    let mut client = Client::connect(stepped.address);
    client.write("GET a\n");
    let origin = stepped.next_request();
    client.write("GET b\n");
    while !stepped.net.table().iter().any(|(_, open)| open.as_ordered().is_some() && open.readable) {
        stepped.net.turn().unwrap();
    }
    let reply =
        |origin, text: &str| ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&text.to_string().into()) };
    crate::send_all(&stepped.mailbox, &mut vec![reply(origin, "first"), ToNet::DrainClients(DrainCause::Removed)]);
    let is_dismissed = |stepped: &Stepped| stepped.net.counters().closed(CloseReason::Dismissed) > 0;
    while !is_dismissed(&stepped) {
        stepped.net.turn().unwrap();
        if let Ok(FromNet::Request { origin, .. }) = stepped.from_net.try_recv() {
            crate::send_all(&stepped.mailbox, &mut vec![reply(origin, "second")]);
        }
    }
    assert_eq!(client.rest_text(), "first\nsecond\n");
}

#[test]
fn a_loop_sleeps_again_after_its_last_peer_has_left_within_a_frame() {
    let (mut stepped, mut frame) = (Stepped::start(NetLimits::default()), BytesMut::new());
    raftkv_wire::encode_peer(&PeerFrame::Raft(append(2, 1, 4000)), &mut frame);
    let _peer = stepped.inbound_link(&frame[..2000]);
    assert!(stepped.net.links().deadline().is_some());
    crate::send_all(&stepped.mailbox, &mut vec![ToNet::SetMembers { members: known(Vec::new()) }]);
    wait::repeat_until("the links have no deadline", DEADLINE, || {
        stepped.net.turn().unwrap();
        stepped.net.links().deadline().is_none()
    });
}

#[test]
fn a_stopping_loop_does_not_wake_for_the_deadline_of_a_link() {
    let mut stepped = Stepped::start(NetLimits { linger_deadline: DEADLINE, ..NetLimits::default() });
    let mut frame = BytesMut::new();
    raftkv_wire::encode_peer(&PeerFrame::Raft(append(2, 1, 4000)), &mut frame);
    let _peer = stepped.inbound_link(&frame[..2000]);
    crate::send_all(&stepped.mailbox, &mut vec![ToNet::Stop]);
    stepped.net.turn().unwrap();
    let link_due = stepped.net.links().deadline().expect("the arriving frame has a deadline");
    let until_link_is_due = link_due.since(raftkv_clock::now());
    assert!(stepped.net.until_deadline().unwrap() > until_link_is_due);
}
