//! The measurements of the net thread, and its replies to clients that ask for latencies.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use raftkv_api::{IfNotLeading, Latency};
use raftkv_base::Stage;
use raftkv_interthread::events::{FromNet, Origin, ToNet};
use raftkv_metrics::Stages;

use super::*;

/// A clock that advances by 1 ms with each reading, and so counts the readings. It is a macro because a clock is a
/// plain function, and each test needs its own.
macro_rules! clock {
    ($looks:ident) => {{
        fn clock() -> Moment {
            Moment(1_000_000 * (1 + $looks.fetch_add(1, Ordering::Relaxed)))
        }
        clock
    }};
}

fn measuring(clock: fn() -> Moment, limits: NetLimits) -> (Node, Arc<Stages>) {
    let stages = Arc::new(Stages::new(clock));
    let config = NetConfig { stages: Some(stages.clone()), ..config(1, listener(), &[], limits) };
    (Node::start(config), stages)
}

fn count(stages: &Stages, stage: Stage) -> u64 {
    let latency = stages.latency(node_id(1));
    latency.stages.iter().find(|said| said.stage == stage).map_or(0, |said| said.total.count)
}

#[test]
fn each_request_is_measured_to_where_it_is_handed_on_and_each_reply_to_its_socket() {
    static LOOKS: AtomicU64 = AtomicU64::new(0);
    let (node, stages) = measuring(clock!(LOOKS), NetLimits::default());
    let mut client = node.connect();
    client.write("PUT a 1\nPING\nPUT b 2\n");
    let requests = [(); 2].map(|()| {
        node.expect("a request", |event| match event {
            FromNet::Request { origin, delivered_at, .. } => Some((origin, delivered_at)),
            _ => None,
        })
    });
    assert!(requests.iter().all(|(_, delivered_at)| *delivered_at > Moment::ZERO), "{requests:?}");
    let ready = stages.now();
    let reply = |(origin, _): (Origin, Moment)| ToNet::Reply { origin, ready, reply: puts_done(1) };
    crate::send_all(&node.mailbox, &mut requests.map(reply).into());
    assert_eq!([(); 3].map(|()| client.line()), ["OK", "PONG", "OK"]);
    // After this call, the turn that wrote the replies has ended.
    node.assert_alive();
    assert_eq!((count(&stages, Stage::Decode), count(&stages, Stage::ApplyToReply)), (2, 2));
    let said = stages.latency(node_id(1)).stages;
    let replied = said.iter().find(|said| said.stage == Stage::ApplyToReply).unwrap();
    assert!(replied.total.p50 >= Duration::from_millis(1), "the clock was not read after the write: {replied:?}");
}

#[test]
fn however_often_latencies_are_asked_for_they_are_put_together_once_a_turn() {
    static LOOKS: AtomicU64 = AtomicU64::new(0);
    let (node, stages) = measuring(clock!(LOOKS), NetLimits { requests_max: 50, ..NetLimits::default() });
    stages.record(Stage::Fsync, stages.now(), Duration::from_millis(3), 7);
    let (asked, mut bytes) = (1000, BytesMut::new());
    (0..asked).for_each(|id| raftkv_wire::encode_request(id, &Request::Latency, IfNotLeading::Forward, &mut bytes));
    let before = (LOOKS.load(Ordering::Relaxed), node.counters.turns.load(Ordering::Relaxed));
    let mut client = node.connect();
    client.write(&bytes);
    for id in 0..asked {
        let (reply_id, reply) = client.reply();
        assert_eq!(reply_id, id);
        match reply.result {
            Ok(Outcome::Latency(latency)) => {
                let said = latency.stages.iter().find(|said| said.stage == Stage::Fsync).unwrap();
                assert_eq!((latency.id, said.total.count), (node_id(1), 7));
            }
            // Like all requests, these count towards the limit.
            Err(error) => assert_eq!(error.code, ErrorCode::Busy),
            other => panic!("{other:?}"),
        }
    }
    node.assert_alive();
    let looks = LOOKS.load(Ordering::Relaxed) - before.0;
    let turns = node.counters.turns.load(Ordering::Relaxed) - before.1;
    // One reading when requests are delivered, and one for the replies.
    assert!(looks <= 2 * turns, "{looks} readings of the clock in {turns} turns");
    let mut lines = node.connect();
    assert_eq!(lines.ask("STATUS LATENCY"), "id: 1");
    assert!((0..).map(|_| lines.line()).any(|line| line.starts_with("fsync, total: count 7, p50 3.0 ms, ")));
    assert!(node.from_net.is_empty(), "consensus was asked");
}

#[test]
fn a_node_that_does_not_measure_says_so_and_marks_no_request() {
    let node = Node::alone(NetLimits::default());
    let (mut client, mut bytes) = (node.connect(), BytesMut::new());
    raftkv_wire::encode_request(3, &Request::Latency, IfNotLeading::Forward, &mut bytes);
    raftkv_wire::encode_request(
        4,
        &Request::Get { key: "a".into(), revision: None },
        IfNotLeading::Forward,
        &mut bytes,
    );
    client.write(&bytes);
    let none = Outcome::Latency(Box::new(Latency { id: node_id(1), stages: Vec::new() }));
    assert_eq!(client.reply(), (3, Reply { result: Ok(none), leader: None }));
    let delivered_at = node.expect("a request", |event| match event {
        FromNet::Request { delivered_at, .. } => Some(delivered_at),
        _ => None,
    });
    assert_eq!(delivered_at, Moment::ZERO);
}
