//! Links between two nodes, and programs that pretend to be a peer.

use bytes::BytesMut;
use raftkv_api::{Action, Comparison, Expected};
use raftkv_api::{
    ActionResult, CloseReason, Error, IfNotLeading, Instruction, KeyRange, LeaseCommand, RecordMaker, Request,
    RoutineCondition, TransactionResult,
};
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL_MIN;
use raftkv_base::{Entry, EntryKind, LeaseId, LogIndex, Term};
use raftkv_interthread::events::{FromNet, RedisMark, ToNet};
use raftkv_raft::{Body, Check, Message};
use raftkv_wire::{Hello, HelloReply, Identity, PeerFrame};

use super::*;

fn quick() -> NetLimits {
    let (min, max) = (Duration::from_millis(5), Duration::from_millis(20));
    NetLimits { dial_backoff_min: min, dial_backoff_max: max, ..NetLimits::default() }
}

pub(super) fn heartbeat(from: u32, to: u32, round: u64) -> Message {
    let body = Body::Heartbeat { commit: LogIndex(1), round, check: Check::default(), promise_ms: 0 };
    Message { from: node_id(from), to: node_id(to), instance: InstanceId(u128::from(from)), term: Term(1), body }
}

pub(super) fn identity(id: u32) -> Identity {
    Identity {
        takes_addresses: false,
        hold: None,
        http_url: String::new(),
        id: node_id(id),
        level: PEER_PROTOCOL_LEVEL_MIN,
        level_min: PEER_PROTOCOL_LEVEL_MIN,
        cluster_name: "test".into(),
        cluster: None,
        instance: InstanceId(u128::from(id)),
        address: "somewhere:1".into(),
        data_bytes_max: 0,
        members_index: LogIndex::ZERO,
        founders: Vec::new(),
    }
}

pub(super) fn append(from: u32, to: u32, bytes: usize) -> Message {
    let data = vec![7; bytes].into();
    let entries = vec![Entry { index: LogIndex(1), term: Term(1), kind: EntryKind::Commands, data }];
    let body = Body::Append { prev_index: LogIndex(0), prev_term: Term(0), entries, commit: LogIndex(0), round: 0 };
    Message { body, ..heartbeat(from, to, 0) }
}

fn get() -> Request {
    Request::Get { key: "a".into(), revision: None }
}

fn is_about_links(event: &FromNet) -> bool {
    matches!(
        event,
        FromNet::LinkDown { .. } | FromNet::InboundUp { .. } | FromNet::InboundDown { .. } | FromNet::Arriving { .. }
    )
}

impl Node {
    fn link_up(&self) -> NodeId {
        self.expect("a link", |event| match event {
            FromNet::LinkUp { peer, .. } => Some(peer),
            _ => None,
        })
    }

    /// Waits until a link goes down for a reason that contains `part`. Returns the reason.
    fn link_down(&self, part: &str) -> String {
        self.expect(part, |event| match event {
            FromNet::LinkDown { why, .. } if why.contains(part) => Some(why),
            _ => None,
        })
    }

    fn message(&self) -> Message {
        self.expect("a message", |event| match event {
            FromNet::Raft { message } => Some(message),
            _ => None,
        })
    }

    fn hello_from(&self, from: u32) -> Hello {
        Hello::new(identity(from), node_id(self.id))
    }

    /// Connects to this node and sends `hello`. Returns the connection and the reply.
    fn greet(&self, hello: &Hello) -> (Client, HelloReply) {
        let (mut client, mut bytes) = (self.connect(), BytesMut::new());
        raftkv_wire::encode_hello(hello, &mut bytes);
        client.write(&bytes);
        let reply = raftkv_wire::decode_hello_reply(client.frame()).unwrap();
        (client, reply)
    }
}

impl Client {
    fn says(&mut self, frame: &PeerFrame) {
        let mut bytes = BytesMut::new();
        raftkv_wire::encode_peer(frame, &mut bytes);
        self.write(&bytes);
    }
}

/// Starts nodes 1 and 2 as peers of each other.
fn pair(limits: [NetLimits; 2], change: impl FnOnce(&mut NetConfig)) -> [Node; 2] {
    let listeners = [listener(), listener()];
    let addresses = [1, 2].map(|id| (id, listeners[id as usize - 1].local_addr().unwrap()));
    let [first, second] = listeners;
    let [first_limits, second_limits] = limits;
    let mut second = config(2, second, &addresses[..1], second_limits);
    change(&mut second);
    [Node::start(config(1, first, &addresses[1..], first_limits)), Node::start(second)]
}

fn alone_with_peers(limits: NetLimits) -> Node {
    // No process listens at this address. The tests need only connections to the node.
    let nowhere = listener().local_addr().unwrap();
    Node::start(config(1, listener(), &[(2, nowhere), (3, nowhere)], limits))
}

#[test]
fn a_changed_limit_on_the_data_reaches_the_peers_and_later_handshakes() {
    let [one, two] = pair([quick(), quick()], |_| {});
    one.link_up();
    let note = raftkv_api::incident::PeerNote::DataLimit { sent: raftkv_base::Moment::ZERO, bytes: 7 };
    one.send(ToNet::Tell { to: None, note: note.clone() });
    let told = two.expect("a note", |event| if let FromNet::Told { note, .. } = event { Some(note) } else { None });
    assert_eq!(told, note);
    assert_eq!(one.greet(&one.hello_from(2)).1.from.data_bytes_max, 7);
}

#[test]
fn two_nodes_link_both_ways_and_exchange_messages_forwards_and_answers() {
    let [one, two] = pair([quick(), quick()], |_| {});
    assert_eq!((one.link_up(), two.link_up()), (node_id(2), node_id(1)));
    one.send(ToNet::Send { message: heartbeat(1, 2, 7) });
    assert_eq!(two.message(), heartbeat(1, 2, 7));
    two.send(ToNet::Send { message: append(2, 1, 300_000) });
    assert_eq!(one.message(), append(2, 1, 300_000));
    assert_eq!(one.credit.taken_bytes(), append(2, 1, 300_000).cost_bytes());

    one.send(ToNet::Forward {
        caller: Default::default(),
        to: node_id(2),
        id: 5,
        term: Term(3),
        request: get(),
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    });
    let forwarded = two.expect("a forwarded request", |event| match event {
        FromNet::Forwarded { from, id, term, request, .. } => Some((from, id, term, request)),
        _ => None,
    });
    assert_eq!(forwarded, (node_id(1), 5, Term(3), get()));
    two.send(ToNet::ForwardReply { to: node_id(1), id: 5, reply: value(&"1".into()), is_interleaved: false });
    let (from, id, reply) = one.expect("the answer to a forwarded request", |event| match event {
        FromNet::ForwardReply { from, id, reply } => Some((from, id, reply)),
        _ => None,
    });
    assert_eq!((from, id, reply.result), (node_id(2), 5, value(&"1".into()).result));
}

impl Node {
    /// Waits until the node reports a request that it could not forward.
    fn unsent(&self) -> (NodeId, u64, Reply) {
        self.expect("a request that was not forwarded", |event| match event {
            FromNet::Unsent { to, id, reply } => Some((to, id, reply)),
            _ => None,
        })
    }
}

#[test]
fn a_peer_that_ends_and_comes_back_is_linked_again() {
    let [one, mut two] = pair([quick(), quick()], |_| {});
    one.link_up();
    let (address, peer) = (two.address, (1, one.address));
    two.stop();
    let why = one.link_down("refused");
    assert!(!why.contains("node 2") && !why.contains(&address.to_string()), "the code that logs it adds both: {why}");
    let two = Node::start(config(2, TcpListener::bind(address).unwrap(), &[peer], quick()));
    assert_eq!((one.link_up(), two.link_up()), (node_id(2), node_id(1)));
    one.send(ToNet::Send { message: heartbeat(1, 2, 8) });
    assert_eq!(two.message(), heartbeat(1, 2, 8));
}

#[test]
fn nodes_of_two_clusters_refuse_each_other_and_say_why() {
    let [one, two] = pair([quick(), quick()], |second| second.me.cluster_name = "other".into());
    let why = one.link_down("it refuses: ");
    assert!(why.contains("node 1 is in cluster \"test\", and node 2 in \"other\""), "{why}");
    two.link_down("node 2 is in cluster \"other\", and node 1 in \"test\"");
}

#[test]
fn links_end_when_it_turns_out_that_the_clusters_differ() {
    let [one, two] = pair([quick(), quick()], |second| second.me.cluster = Some(ClusterId(2)));
    assert_eq!((one.link_up(), two.link_up()), (node_id(2), node_id(1)));
    one.send(ToNet::SetClusterId { cluster: ClusterId(1) });
    one.link_down("cluster id");
    two.link_down("");
    two.link_down("cluster id");
}

#[test]
fn links_stay_when_the_cluster_id_becomes_known() {
    let [one, two] = pair([quick(), quick()], |_| {});
    assert_eq!((one.link_up(), two.link_up()), (node_id(2), node_id(1)));
    one.send(ToNet::SetClusterId { cluster: ClusterId(1) });
    one.send(ToNet::Send { message: heartbeat(1, 2, 1) });
    two.message();
    two.send(ToNet::SetClusterId { cluster: ClusterId(1) });
    two.send(ToNet::Send { message: heartbeat(2, 1, 2) });
    assert_eq!(one.message(), heartbeat(2, 1, 2));
    assert_eq!(one.counters.closed(CloseReason::NotAPeer) + two.counters.closed(CloseReason::NotAPeer), 0);
}

#[test]
fn a_hello_that_is_not_from_a_peer_to_this_node_is_refused_and_nothing_behind_it_is_heard() {
    let node = alone_with_peers(quick());
    type Change = fn(&mut Hello);
    let changes: [(&str, Change); 6] = [
        ("dialed it as node 3", |hello| hello.to = node_id(3)),
        ("two nodes share an id", |hello| hello.from.id = node_id(1)),
        ("no peer 9", |hello| hello.from.id = node_id(9)),
        ("in cluster", |hello| hello.from.cluster_name = "other".into()),
        ("too new for node 1", |hello| hello.from.level_min = PEER_PROTOCOL_LEVEL + 1),
        ("both run on data directory", |hello| hello.from.instance = InstanceId(1)),
    ];
    for (part, change) in changes {
        let mut hello = node.hello_from(2);
        change(&mut hello);
        let (mut other, reply) = node.greet(&hello);
        let why = reply.refusal.expect("it was accepted");
        assert!(why.contains(part), "{why}");
        other.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
        other.end();
        assert_eq!(other.rest(), b"");
    }
    let mut observer = node.connect();
    node.await_count(&mut observer, "six refusals", |counters| counters.closed(CloseReason::HelloRefused) == 6);
    assert!(node.from_net.try_iter().all(|event| is_about_links(&event)), "a message got through");
}

/// One TCP segment contains the hello, a message, and a part of another message.
#[test]
fn messages_right_behind_a_hello_are_delivered_if_the_hello_is_accepted() {
    let node = alone_with_peers(quick());
    let hello_and_more = |from| {
        let (mut client, mut bytes) = (node.connect(), BytesMut::new());
        raftkv_wire::encode_hello(&node.hello_from(from), &mut bytes);
        for round in [1, 2] {
            raftkv_wire::encode_peer(&PeerFrame::Raft(heartbeat(from, 1, round)), &mut bytes);
        }
        let rest = bytes.split_off(bytes.len() - 5);
        client.write(&bytes);
        (raftkv_wire::decode_hello_reply(client.frame()).unwrap().refusal, client, rest)
    };
    let (refusal, mut other, _) = hello_and_more(9);
    assert!(refusal.is_some());
    other.end();
    assert_eq!(other.rest(), b"");
    let (refusal, mut peer, rest) = hello_and_more(2);
    assert_eq!(refusal, None);
    assert_eq!(node.message(), heartbeat(2, 1, 1));
    peer.write(&rest);
    assert_eq!(node.message(), heartbeat(2, 1, 2));
}

#[test]
fn a_client_can_not_pass_as_a_peer_nor_a_peer_send_the_message_of_another_node() {
    let node = alone_with_peers(quick());
    // A peer's message without a hello, then a hello after a client's request.
    let mut first = node.connect();
    first.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
    let refused = |client: &mut Client| {
        let (id, reply) = client.reply();
        assert_eq!((id, reply.result.unwrap_err().code), (0, ErrorCode::BadFrame));
        assert_eq!(client.rest(), b"");
    };
    refused(&mut first);
    let (mut second, mut bytes) = (node.connect(), BytesMut::new());
    raftkv_wire::encode_request(1, &get(), IfNotLeading::Forward, &mut bytes);
    raftkv_wire::encode_hello(&node.hello_from(2), &mut bytes);
    second.write(&bytes);
    let (origin, _) = node.request();
    node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&"1".into()) });
    assert_eq!(second.reply().0, 1);
    refused(&mut second);
    // On the link from node 2: a message from node 3, and a message for node 3.
    for message in [heartbeat(3, 1, 1), heartbeat(2, 3, 1)] {
        let (mut peer, reply) = node.greet(&node.hello_from(2));
        assert_eq!(reply.refusal, None);
        peer.says(&PeerFrame::Raft(message));
        assert_eq!(peer.rest(), b"");
    }
    node.assert_alive();
    assert!(node.from_net.try_iter().all(|event| is_about_links(&event)), "a message got through");
}

#[test]
fn a_peer_that_dials_again_supersedes_its_older_link() {
    let node = alone_with_peers(quick());
    let (mut older, _) = node.greet(&node.hello_from(2));
    older.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
    assert_eq!(node.message(), heartbeat(2, 1, 1));
    let (mut other, _) = node.greet(&node.hello_from(3));
    let (mut newer, _) = node.greet(&node.hello_from(2));
    let farewell = raftkv_wire::decode_hello_reply(older.frame()).unwrap().refusal.expect("no reason was sent");
    assert_eq!(farewell, "another connection of node 2 replaces this one");
    older.end();
    assert_eq!(older.rest(), b"");
    newer.says(&PeerFrame::Raft(heartbeat(2, 1, 2)));
    assert_eq!(node.message(), heartbeat(2, 1, 2));
    other.says(&PeerFrame::Raft(heartbeat(3, 1, 3)));
    assert_eq!(node.message(), heartbeat(3, 1, 3));
    node.await_count(&mut node.connect(), "one end", |counters| counters.closed(CloseReason::Superseded) == 1);
}

/// The cluster has nodes 1 and 2. Another process runs on a copy of node 2's directory, at another address.
#[test]
fn the_reached_process_keeps_the_link_against_a_duplicate_and_both_learn_of_each_other() {
    let [one, two] = pair([quick(), quick()], |_| {});
    assert_eq!((one.link_up(), two.link_up()), (node_id(2), node_id(1)));
    let copy = Node::start(config(2, listener(), &[(1, one.address)], quick()));
    for (process, part) in [(&copy, "it refuses: two processes"), (&two, "it has ended the link: two processes")] {
        let why = process.link_down(part);
        let addresses = [two.address, copy.address].map(|address| address.to_string());
        assert!(addresses.iter().all(|address| why.contains(address)) && !why.contains("remove"), "{why}");
    }
    // The copy continues to ask for the link, and node 1 continues to refuse.
    copy.link_down("it refuses: two processes");
    let refused = one.counters.closed(CloseReason::HelloRefused);
    copy.link_down("it refuses: two processes");
    let links = one.counters.closed(CloseReason::Superseded);
    two.send(ToNet::Send { message: heartbeat(2, 1, 7) });
    assert_eq!(one.message(), heartbeat(2, 1, 7));
    one.await_count(&mut one.connect(), "more refusals", |counters| {
        counters.closed(CloseReason::HelloRefused) > refused + 10
    });
    assert_eq!(one.counters.closed(CloseReason::Superseded), links, "the link was taken again");
}

/// The peer accepts the link and at once ends it for a newer one. Both replies come in one TCP segment.
#[test]
fn a_link_that_its_peer_ends_says_why_also_when_it_has_just_come_up() {
    let peer = listener();
    let node = Node::start(config(1, listener(), &[(2, peer.local_addr().unwrap())], quick()));
    let mut dialed = Client(peer.accept().unwrap().0);
    dialed.frame();
    let mut replies = BytesMut::new();
    for refusal in [None, Some("there is another one".to_string())] {
        raftkv_wire::encode_hello_reply(
            &HelloReply {
                from: identity(2),
                refusal,
                removed_at: LogIndex::ZERO,
                replaced_by: None,
                is_duplicate_id: None,
            },
            &mut replies,
        );
    }
    dialed.write(&replies);
    assert_eq!(node.link_up(), node_id(2));
    node.link_down("it has ended the link: there is another one");
}

#[test]
fn a_removed_peer_is_cut_off_and_not_let_in_again() {
    let node = alone_with_peers(quick());
    let (mut peer, _) = node.greet(&node.hello_from(2));
    node.send(ToNet::SetMembers { members: known(vec![]) });
    assert_eq!(peer.rest(), b"");
    node.link_down("no longer a peer");
    let (_, reply) = node.greet(&node.hello_from(2));
    assert!(reply.refusal.unwrap().contains("it is the only member"));
}

#[test]
fn a_peer_keeps_its_link_under_another_host_name_but_not_after_a_move() {
    let [one, two] = pair([quick(), quick()], |_| {});
    one.link_up();
    let set_peers = |address: String| one.send(ToNet::SetMembers { members: known(vec![member(2, address)]) });
    set_peers(format!("localhost:{}", two.address.port()));
    one.send(ToNet::Send { message: heartbeat(1, 2, 7) });
    assert_eq!(two.message(), heartbeat(1, 2, 7), "the link was lost");
    set_peers(listener().local_addr().unwrap().to_string());
    let why = one.link_down("its address has changed");
    assert!(why.contains(&format!("localhost:{}", two.address.port())), "the old address is missing: {why}");
}

#[test]
fn a_delayed_hello_leaves_the_later_connection_of_its_process_alone() {
    let node = alone_with_peers(quick());
    let hello = |process: u64, number| {
        let attempt = Some(raftkv_wire::HelloId { process: process.try_into().unwrap(), number });
        Hello { attempt, ..node.hello_from(2) }
    };
    let (mut latest, _) = node.greet(&hello(1, 9));
    for number in 1..9 {
        let (_, reply) = node.greet(&hello(1, number));
        assert_eq!(reply.refusal.as_deref(), Some("another connection of node 2 replaces this one"));
    }
    latest.says(&PeerFrame::Raft(heartbeat(2, 1, 7)));
    assert_eq!(node.message(), heartbeat(2, 1, 7));

    // The hello of an earlier process at the same address takes the link, and is no reason for an alarm either.
    assert_eq!(node.greet(&hello(2, 1)).1.refusal, None);
    let farewell = raftkv_wire::decode_hello_reply(latest.frame()).unwrap();
    assert_eq!(farewell.refusal.as_deref(), Some("another connection of node 2 replaces this one"));
}

#[test]
fn a_node_dials_the_address_that_a_peer_passes_on() {
    let (node, moved) = (alone_with_peers(quick()), listener());
    let (mut peer, _) = node.greet(&node.hello_from(2));
    peer.says(&PeerFrame::Reached {
        peers: vec![(node_id(3), moved.local_addr().unwrap().to_string().into())],
        inherited: Vec::new(),
    });
    // Node 3 can't announce itself, because it has a wrong address for node 1.
    let nowhere = listener().local_addr().unwrap();
    let _three = Node::start(config(3, moved, &[(1, nowhere), (2, nowhere)], quick()));
    assert_eq!(node.link_up(), node_id(3));
}

#[test]
fn a_link_stays_when_the_log_notes_the_address_that_it_leads_to() {
    let (node, moved) = (alone_with_peers(quick()), listener());
    let address = moved.local_addr().unwrap().to_string();
    let (mut peer, _) = node.greet(&node.hello_from(2));
    peer.says(&PeerFrame::Reached { peers: vec![(node_id(3), address.as_str().into())], inherited: Vec::new() });
    let silent = listener();
    let nowhere = silent.local_addr().unwrap();
    let three = Node::start(config(3, moved, &[(1, nowhere), (2, nowhere)], quick()));
    assert_eq!(node.link_up(), node_id(3));
    node.send(ToNet::SetMembers { members: known(vec![member(3, address)]) });
    node.send(ToNet::Send { message: heartbeat(1, 3, 7) });
    assert_eq!(three.message(), heartbeat(1, 3, 7));
}

#[test]
fn a_member_that_moves_while_another_directory_claims_its_id_is_dialed_at_its_new_address() {
    let (node, moved) = (alone_with_peers(quick()), listener());
    let nowhere = listener().local_addr().unwrap();
    node.send(ToNet::SetMembers { members: known(vec![member(2, nowhere.to_string())]) });
    let mistake = Hello::new(Identity { instance: InstanceId(7), ..identity(2) }, node_id(1));
    let (original, _) = node.greet(&node.hello_from(2));
    for _ in 0..=crate::limits::RIVAL_RETURNS_MIN {
        assert!(node.greet(&mistake).1.refusal.is_some());
    }
    drop(original);
    let _two = Node::start(config(2, moved, &[(1, node.address)], quick()));
    assert_eq!(node.link_up(), node_id(2));
}

/// A hello of node 2 that announces the address of `listener`.
fn hello_at(listener: &TcpListener) -> Hello {
    let address = listener.local_addr().unwrap().to_string().into();
    Hello::new(Identity { address, ..identity(2) }, node_id(1))
}

/// Accepts the link of `node` as node 2.
fn welcome(node: &Node, listener: &TcpListener) -> Client {
    let mut dialed = Client(listener.accept().unwrap().0);
    dialed.frame();
    let (from, mut welcome) = (hello_at(listener).from, BytesMut::new());
    let reply =
        HelloReply { from, refusal: None, removed_at: LogIndex::ZERO, replaced_by: None, is_duplicate_id: None };
    raftkv_wire::encode_hello_reply(&reply, &mut welcome);
    dialed.write(&welcome);
    node.link_up();
    dialed
}

/// The copy would otherwise stand in for the node during each restart, with old data.
#[test]
fn a_copy_that_was_refused_is_not_dialed_when_the_link_to_its_original_breaks() {
    let (original, copy) = (listener(), listener());
    let node = Node::start(config(1, listener(), &[(2, original.local_addr().unwrap())], quick()));
    let link = welcome(&node, &original);
    let mut connections = Vec::new();
    while connections.last().is_none_or(|(_, reply): &(Client, HelloReply)| reply.refusal.is_none()) {
        connections.push(node.greet(&hello_at(&original)));
        connections.push(node.greet(&hello_at(&copy)));
    }
    drop((link, connections));
    node.greet(&hello_at(&copy));
    welcome(&node, &original);
    copy.set_nonblocking(true).unwrap();
    assert!(copy.accept().is_err(), "the copy was dialed");
}

#[test]
fn a_link_leaves_a_copy_when_its_original_returns_although_a_third_process_claims_the_id() {
    let (node, original, copy) = (alone_with_peers(quick()), listener(), listener());
    let of_original = hello_at(&original);
    node.send(ToNet::SetMembers { members: known(vec![member(2, of_original.from.address.to_string())]) });
    let mistake = Hello::new(Identity { instance: InstanceId(7), ..identity(2) }, node_id(1));
    let (link, _) = node.greet(&of_original);
    for _ in 0..=crate::limits::RIVAL_RETURNS_MIN {
        assert!(node.greet(&mistake).1.refusal.is_some());
    }
    drop((link, original));
    node.expect("the end of the link", |event| matches!(event, FromNet::InboundDown { .. }).then_some(()));

    // While the original is down, the copy looks like the member after a move.
    let ((mut from_copy, _), _to_copy) = (node.greet(&hello_at(&copy)), welcome(&node, &copy));
    node.greet(&of_original);
    from_copy.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
    node.message();
    node.greet(&mistake);
    node.greet(&of_original);
    node.link_down(&format!("this address counts: {}", of_original.from.address));
}

#[test]
fn without_credit_no_peer_is_read_until_there_is_some() {
    let node = alone_with_peers(quick());
    let (mut peer, _) = node.greet(&node.hello_from(2));
    node.credit.take(NetLimits::default().peer_credit_bytes_max);
    for round in 0..100 {
        peer.says(&PeerFrame::Raft(heartbeat(2, 1, round)));
        node.assert_alive();
    }
    assert!(node.from_net.try_iter().all(|event| is_about_links(&event)), "it was read");
    node.credit.release(NetLimits::default().peer_credit_bytes_max);
    for round in 0..100 {
        assert_eq!(node.message(), heartbeat(2, 1, round));
    }
}

#[test]
fn a_request_that_can_not_be_forwarded_is_refused_for_certain() {
    let node = alone_with_peers(quick());
    node.send(ToNet::Forward {
        caller: Default::default(),
        to: node_id(2),
        id: 1,
        term: Term(1),
        request: get(),
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    });
    let (from, id, reply) = node.unsent();
    assert_eq!((from, id, reply.result.unwrap_err().code), (node_id(2), 1, ErrorCode::NoLeader));
}

#[test]
fn a_peer_that_reads_nothing_loses_the_link_and_delays_no_client() {
    let limits = NetLimits { link_queue_bytes_max: 1_000_000, ..quick() };
    let [one, two] = pair([limits, NetLimits { peer_credit_bytes_max: 0, ..quick() }], |_| {});
    one.link_up();
    two.link_up();
    let mut events: Vec<ToNet> = (0..200).map(|_| ToNet::Send { message: append(1, 2, 200_000) }).collect();
    crate::send_all(&one.mailbox, &mut events);
    one.link_down("bytes wait to be sent to it");
    one.assert_alive();
    one.link_up();
}

#[test]
fn a_forwarded_keep_alive_overtakes_a_backlog_that_keeps_other_requests_out() {
    // The sockets' buffers take far less than a quarter of these.
    const APPENDS: usize = 200;
    let [one, two] = pair([NetLimits { link_queue_bytes_max: 50_000_000, ..quick() }, quick()], |_| {});
    one.link_up();
    two.link_up();
    two.credit.take(NetLimits::default().peer_credit_bytes_max);
    let forward = |id, request| ToNet::Forward {
        caller: Default::default(),
        to: node_id(2),
        id,
        term: Term(1),
        request,
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    let mut events = Vec::from_iter((0..APPENDS).map(|_| ToNet::Send { message: append(1, 2, 200_000) }));
    events.extend([forward(1, Request::Lease(LeaseCommand::Keep(LeaseId(7)))), forward(2, get())]);
    crate::send_all(&one.mailbox, &mut events);
    let (_, id, reply) = one.unsent();
    assert_eq!((id, reply.result.unwrap_err().code), (2, ErrorCode::Busy));

    two.credit.release(NetLimits::default().peer_credit_bytes_max);
    let mut earlier = 0;
    two.expect("the keep-alive", |event| {
        if let FromNet::Raft { message } = &event {
            two.credit.release(message.cost_bytes());
            earlier += 1;
        }
        matches!(event, FromNet::Forwarded { id: 1, .. }).then_some(())
    });
    assert!(earlier < APPENDS);
}

/// The queue does not reach its limit here, so only the deadline can end the link.
#[test]
fn a_peer_that_takes_nothing_for_too_long_loses_the_link() {
    let limits =
        NetLimits { link_queue_bytes_max: 1_000_000_000, link_write_deadline: Duration::from_millis(300), ..quick() };
    let [one, two] = pair([limits, NetLimits { peer_credit_bytes_max: 0, ..quick() }], |_| {});
    one.link_up();
    two.link_up();
    let mut events: Vec<ToNet> = (0..200).map(|_| ToNet::Send { message: append(1, 2, 200_000) }).collect();
    crate::send_all(&one.mailbox, &mut events);
    one.link_down("it has accepted no data for too long");
    one.assert_alive();
    one.link_up();
}

#[test]
fn clients_never_keep_a_peer_out_and_are_refused_in_the_reserve_for_peers() {
    let node = alone_with_peers(NetLimits { connections_max: 2, ..quick() });
    let (mut first, mut second) = (node.connect(), node.connect());
    assert_eq!((first.ask("PING"), second.ask("PING")), ("PONG".into(), "PONG".into()));
    let mut third = node.connect();
    assert!(third.ask("PUT a 1").starts_with("ERR busy all 2 connections"), "a client in the reserve for peers");
    third.end();
    third.rest();
    let (mut peer, reply) = node.greet(&node.hello_from(2));
    assert_eq!(reply.refusal, None);
    peer.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
    assert_eq!(node.message(), heartbeat(2, 1, 1));
    drop(first);
    node.await_count(&mut second, "an end", |counters| counters.closed(CloseReason::Finished) == 1);
    assert_eq!(node.connect().ask("PING"), "PONG", "a peer takes no client's slot");
}

#[test]
fn silent_connections_keep_no_peer_out() {
    let node = alone_with_peers(NetLimits { connections_max: 2, hello_deadline: DEADLINE, ..quick() });
    let silent: Vec<_> = (0..20).map(|_| node.connect()).collect();
    let (mut peer, reply) = node.greet(&node.hello_from(2));
    assert_eq!(reply.refusal, None);
    peer.says(&PeerFrame::Raft(heartbeat(2, 1, 1)));
    assert_eq!(node.message(), heartbeat(2, 1, 1));
    drop(silent);
}

#[test]
fn in_the_reserve_for_peers_every_request_in_frames_is_answered_busy_under_its_id() {
    let node = alone_with_peers(NetLimits { connections_max: 1, requests_max: 3, ..quick() });
    let mut first = node.connect();
    assert_eq!(first.ask("PING"), "PONG");
    let (mut second, mut bytes) = (node.connect(), BytesMut::new());
    for id in 1..=3 {
        raftkv_wire::encode_request(id, &get(), IfNotLeading::Forward, &mut bytes);
    }
    second.write(&bytes);
    second.end();
    for id in 1..=3 {
        let (reply_id, reply) = second.reply();
        assert_eq!((reply_id, reply.result.unwrap_err().code, reply.leader), (id, ErrorCode::Busy, None));
    }
    assert_eq!(second.rest(), b"");
    node.await_count(&mut first, "its end", |counters| counters.closed(CloseReason::TooManyConnections) == 1);
    // None of these requests was delivered, and none of them counts towards the limit any more.
    assert!(node.from_net.try_iter().all(|event| is_about_links(&event)), "a request got through");
    first.write("GET a\nGET a\n");
    node.request();
    node.request();
}

/// Starts a node with a link to a peer of this protocol level.
fn linked_to(level: u32) -> (Node, Client) {
    let peer = listener();
    let node = Node::start(config(1, listener(), &[(2, peer.local_addr().unwrap())], quick()));
    let mut peer = Client(peer.accept().unwrap().0);
    peer.frame();
    let (from, mut welcome) = (Identity { level, ..identity(2) }, BytesMut::new());
    raftkv_wire::encode_hello_reply(
        &HelloReply { from, refusal: None, removed_at: LogIndex::ZERO, replaced_by: None, is_duplicate_id: None },
        &mut welcome,
    );
    peer.write(&welcome);
    node.link_up();
    (node, peer)
}

/// The refusal of a request that a leader with this feature level can't take.
fn refusal_for_leader_at(level: u32, request: Request) -> Error {
    let (node, _peer) = linked_to(level);
    node.send(ToNet::Forward {
        caller: Default::default(),
        to: node_id(2),
        id: 7,
        term: Term(1),
        is_interleaved: false,
        redis_mark: if request.describe().demands().is_some() { RedisMark::ANY_PREFIX } else { RedisMark::NONE },
        request,
    });
    node.expect("a refusal", |event| match event {
        FromNet::Unsent { id: 7, reply, .. } => reply.result.err(),
        _ => None,
    })
}

#[test]
fn a_condition_on_a_number_is_not_forwarded_to_an_older_leader() {
    let below_50 = Action::put("k", "v").into_request(vec![Expected::Number(Comparison::Less, 50)]);
    let refusal = refusal_for_leader_at(PEER_PROTOCOL_LEVEL_MIN, below_50);
    assert_eq!(refusal.code, ErrorCode::UpgradeNeeded, "{refusal}");
}

#[test]
fn a_flush_under_an_older_leader_is_told_the_way_out() {
    let flush = Instruction::when(vec![RoutineCondition::RedisOnly], vec![Instruction::Clear(KeyRange::default())]);
    let refusal = refusal_for_leader_at(PEER_PROTOCOL_LEVEL_MIN, flush.into());
    assert!(refusal.code == ErrorCode::UpgradeNeeded && refusal.message.contains("--redis-flush all"), "{refusal}");
}

/// The replies would fill the link's queue twice, and heartbeats need that link.
#[test]
fn large_replies_to_forwarded_transactions_become_unknown_before_they_break_the_link() {
    let (node, mut peer) = linked_to(PEER_PROTOCOL_LEVEL_MIN);
    let found = RecordMaker::default().create(b"k", &vec![0; 1 << 20], Revision(1)).found();
    let result =
        TransactionResult { revision: Revision(1), unmet: None, results: vec![ActionResult::Value(Some(found))] };
    let reply = Reply { result: Ok(Outcome::Transaction(result.into())), leader: None };
    crate::send_all(
        &node.mailbox,
        &mut (0..64)
            .map(|id| ToNet::ForwardReply { to: node_id(2), id, reply: reply.clone(), is_interleaved: false })
            .collect(),
    );
    let error = |_| match raftkv_wire::decode_peer(peer.frame(), node_id(1), node_id(2), InstanceId(1)).unwrap() {
        PeerFrame::ForwardReply { reply, .. } => reply.result.err().map(|error| error.code),
        other => panic!("{other:?}"),
    };
    let errors: Vec<_> = (0..64).map(error).collect();
    assert_eq!((errors[0], errors[63]), (None, Some(ErrorCode::OutcomeUnknown)));
}

#[test]
fn large_replies_to_interleaved_reads_leave_space_for_the_replies_of_other_clients() {
    let (node, mut peer) = linked_to(PEER_PROTOCOL_LEVEL_MIN);
    let reply = value(&vec![0; 1 << 20].into());
    let forward_reply = |id| ToNet::ForwardReply { to: node_id(2), id, reply: reply.clone(), is_interleaved: id < 63 };
    crate::send_all(&node.mailbox, &mut (0..64).map(forward_reply).collect());
    let error = |_| match raftkv_wire::decode_peer(peer.frame(), node_id(1), node_id(2), InstanceId(1)).unwrap() {
        PeerFrame::ForwardReply { reply, .. } => reply.result.err().map(|error| error.code),
        other => panic!("{other:?}"),
    };
    let errors: Vec<_> = (0..64).map(error).collect();
    assert_eq!((errors[0], errors[62], errors[63]), (None, Some(ErrorCode::Busy), None));
}

#[test]
fn a_program_that_answers_a_hello_with_other_bytes_is_no_peer() {
    let other = listener();
    let node = Node::start(config(1, listener(), &[(2, other.local_addr().unwrap())], quick()));
    for reply in [&b"HTTP/1.1 400 Bad Request\r\n"[..], b"\0\0\0\x03abc", b"\0\0\0\0", &[0xff; 100]] {
        let (mut socket, _) = other.accept().unwrap();
        socket.write_all(reply).unwrap();
        node.link_down("its answer to the handshake is not valid");
    }
    let (socket, _) = other.accept().unwrap();
    drop(socket);
    node.link_down("");
}

#[test]
fn a_frame_that_is_still_arriving_is_reported_to_consensus() {
    let node = alone_with_peers(quick());
    let (mut peer, _) = node.greet(&node.hello_from(2));
    let mut bytes = BytesMut::new();
    raftkv_wire::encode_peer(&PeerFrame::Raft(append(2, 1, 300_000)), &mut bytes);
    peer.write(&bytes[..100_000]);
    let sender =
        node.expect("a report", |event| if let FromNet::Arriving { peer } = event { Some(peer) } else { None });
    assert_eq!(sender, node_id(2));
    peer.write(&bytes[100_000..]);
    assert_eq!(node.message(), append(2, 1, 300_000));
}

#[test]
fn a_leader_whose_consensus_hangs_stops_sending_its_backlog() {
    let patient = NetLimits { link_write_deadline: Duration::from_secs(600), ..quick() };
    let [one, _two] = pair([patient, NetLimits { peer_credit_bytes_max: 1, ..quick() }], |_| {});
    one.link_up();
    one.send(ToNet::Send { message: heartbeat(1, 2, 1) });
    (0..16).for_each(|_| one.send(ToNet::Send { message: append(1, 2, 1 << 20) }));
    one.link_down("stopped sending heartbeats");
}
