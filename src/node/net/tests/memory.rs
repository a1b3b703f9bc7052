//! A node that is short of memory: which uploads wait, and which connections it refuses.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use raftkv_api::CloseReason;

use super::*;
use crate::BudgetSizing;

/// Starts a node whose share for connections holds one client, and that has no spare memory.
fn full_node(connection_sizing: BudgetSizing) -> (Node, Arc<SharedState>) {
    let config = NetConfig { connection_sizing, ..config(1, listener(), &[], NetLimits::default()) };
    let shared = Arc::clone(&config.shared);
    shared.memory.set_limit(32 * 1024, 32 * 1024);
    (Node::start(config).with_replies(), shared)
}

#[test]
fn a_node_without_memory_refuses_a_further_client_but_serves_an_operator() {
    let (node, shared) = full_node(BudgetSizing::WithinShare);
    let mut first = node.connect();
    assert_eq!(first.ask("PUT a 1"), "OK");
    assert_eq!(node.connect().ask("PUT a 2"), format!("ERR busy {}", crate::LACKS_MEMORY));
    let mut operator = node.connect();
    assert!(operator.ask("STATUS").ends_with("no status in this test"));
    shared.memory.on_resident(0);
    assert_eq!(operator.ask("PUT b 1"), "OK", "the node has spare memory again");
    assert!(first.ask("GET a").ends_with('1'));
}

#[test]
fn a_named_limit_on_connections_does_not_follow_the_memory() {
    let (node, _) = full_node(BudgetSizing::Fixed);
    let mut clients = [node.connect(), node.connect()];
    assert_eq!(clients.each_mut().map(|client| client.ask("PUT a 1")), ["OK", "OK"]);
}

#[test]
fn a_crowd_displaces_only_connections_that_the_node_has_not_admitted() {
    let (node, _) = full_node(BudgetSizing::WithinShare);
    let mut first = node.connect();
    assert_eq!(first.ask("PUT a 1"), "OK");
    let mut crowd = Vec::from_iter((0..=crate::clients::reserve::RESERVE_CONNECTIONS_MAX).map(|_| {
        let mut client = node.connect();
        assert_eq!(client.ask("PING"), "PONG");
        client
    }));
    assert_eq!(crowd[0].rest(), b"");
    node.await_count(&mut crowd[1], "one close", |counters| counters.closed(CloseReason::BufferBudgetFull) == 1);
    assert_eq!(first.ask("PUT a 2"), "OK");
}

#[test]
fn a_quick_upload_passes_slow_ones_whose_wait_the_node_counts() {
    let limits = NetLimits { buffered_bytes_max: 4 << 20, jam_deadline: DEADLINE, ..NetLimits::default() };
    let config = config(1, listener(), &[], limits);
    let shared = Arc::clone(&config.shared);
    let node = Node::start(config).with_replies();
    let has_ended = AtomicBool::new(false);
    let mut slow_clients = Vec::from_iter((0..30).map(|_| node.connect().0));
    for socket in &mut slow_clients {
        socket.write_all(b"PUT slow ").unwrap();
        socket.set_nonblocking(true).unwrap();
    }
    thread::scope(|scope| {
        // Each client sends 50 KB/s, and never ends its line.
        scope.spawn(|| {
            for _ in (0..1000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                slow_clients.iter_mut().for_each(|socket| _ = socket.write(&[b'v'; 1000]));
                thread::sleep(Duration::from_millis(20));
            }
        });
        let mut quick = node.connect();
        node.await_count(&mut quick, "a wait for memory", |_| !shared.refusals.memory_wait().is_zero());
        for bytes in [100_000, 1_000_000] {
            assert_eq!(quick.ask(&format!("PUT quick {}", "v".repeat(bytes))), "OK");
        }
        has_ended.store(true, Ordering::Relaxed);
    });
    assert_eq!(node.counters.closed(CloseReason::BufferBudgetFull), 0);
}

#[test]
fn a_new_reader_does_not_wait_until_all_stalled_readers_before_it_are_closed() {
    const STALLED: u64 = 30;
    let jam_deadline = Duration::from_millis(50);
    let config =
        config(1, listener(), &[], NetLimits { buffered_bytes_max: 4 << 20, jam_deadline, ..NetLimits::default() });
    let node = Node::start(config).with_replies();
    let mut quick = node.connect();
    // The pool stores equal replies once, so each reader needs a value of its own.
    let value_of = |reader: u64| String::from_iter((0..100_000).map(|at| format!("{reader:03}{at:07}")));
    (0..=STALLED).for_each(|reader| assert_eq!(quick.ask(&format!("PUT {reader} {}", value_of(reader))), "OK"));
    let _stalled = Vec::from_iter((0..STALLED).map(|reader| {
        let mut socket = node.connect().0;
        socket.write_all(format!("GET {reader}\n").repeat(8).as_bytes()).unwrap();
        socket
    }));
    node.await_count(&mut quick, "a close", |counters| counters.closed(CloseReason::BufferBudgetFull) > 0);
    assert!(quick.ask(&format!("GET {STALLED}")).ends_with(&value_of(STALLED)));
    let closed = node.counters.closed(CloseReason::BufferBudgetFull);
    assert!(closed < STALLED / 3, "{closed} readers were closed first");
}

#[test]
fn the_published_requests_return_to_zero_after_an_upload_that_needs_no_sweep() {
    let config = config(1, listener(), &[], NetLimits::default());
    let shared = Arc::clone(&config.shared);
    let node = Node::start(config).with_replies();
    let mut client = node.connect();
    client.write(format!("PUT a {}", "v".repeat(40_000)));
    wait::repeat_until("the upload is published", DEADLINE, || shared.memory.request_bytes.get() > 0);
    drop(client);
    wait::repeat_until("the upload is gone", DEADLINE, || shared.memory.request_bytes.get() == 0);
}
