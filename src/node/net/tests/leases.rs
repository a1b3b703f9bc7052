//! Reads by lease: the net thread answers them itself, and keeps the order of each connection.

use std::sync::atomic::{AtomicU64, Ordering};

use raftkv_api::Command;
use raftkv_interthread::events::ToNet;

use super::*;
use crate::limits::{TURN_CLIENT_BYTES_MAX, TURN_READ_COST_BYTES};

/// A node with the state `k = old`. It holds a lease while `clock` shows less than 100.
fn with_lease(clock: fn() -> Moment) -> (Node, Arc<SharedState>) {
    let shared = caught_up();
    let operations = [Operation::Put { key: "k".into(), value: "old".into() }].into();
    shared.served.write().store.apply(&Command { operations, ..Command::default() });
    shared.served.publish_integrity(true);
    shared.served.publish(Some(Moment(100)));
    let config = config(1, listener(), &[], NetLimits::default());
    (Node::start(NetConfig { shared: Arc::clone(&shared), clock, ..config }), shared)
}

#[test]
fn while_a_lease_is_held_reads_are_answered_without_consensus() {
    let (node, shared) = with_lease(|| Moment(99));
    let mut client = node.connect();
    client.write("GET k\nLIST LIMIT 5\nGET none\nGET k\n");
    let replies: Vec<String> = (0..5).map(|_| client.line()).collect();
    assert_eq!(replies, ["old", "k", "END", "(nil)", "old"]);
    assert!(node.from_net.is_empty(), "consensus was asked");
    shared.served.publish(None);
    client.write("GET k\n");
    assert!(matches!(node.request(), (_, Request::Get { .. })));
}

#[test]
fn a_read_by_lease_waits_for_the_writes_before_it_and_a_write_for_no_read() {
    let (node, shared) = with_lease(|| Moment(99));
    let mut client = node.connect();
    client.write("GET k\nPUT k new\nGET k\n");
    assert_eq!(client.line(), "old");
    let (origin, request) = node.request();
    assert!(request.is_write());
    node.assert_alive();
    assert!(node.from_net.is_empty(), "the read overtakes the write");
    let operations = [Operation::Put { key: "k".into(), value: "new".into() }].into();
    shared.served.write().store.apply(&Command { operations, ..Command::default() });
    let revision = shared.served.store().view().revision();
    node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply: results(vec![Ok(Outcome::Put { revision })]) });
    assert_eq!((client.line(), client.line()), ("OK".to_string(), "new".to_string()));
}

/// Consensus may answer the first read later, from a newer state. Then the second read must not show an older state.
#[test]
fn no_read_is_answered_at_once_while_an_earlier_read_is_with_consensus() {
    let (node, shared) = with_lease(|| Moment(99));
    shared.served.publish(None);
    let mut client = node.connect();
    client.write("GET k\n");
    let (origin, _) = node.request();
    shared.served.publish(Some(Moment(100)));
    client.write("GET k\n");
    let (second, request) = node.request();
    assert!(matches!(request, Request::Get { .. }) && second.sequence == origin.sequence + 1);
}

/// A connection that sends reads without a pause must not delay other clients and peers.
#[test]
fn a_flood_of_reads_is_answered_in_many_turns_and_in_order() {
    const READS: usize = 20_000;
    let (node, _) = with_lease(|| Moment(99));
    let mut client = node.connect();
    assert_eq!(client.ask("PING"), "PONG");
    let before = node.counters.turns.load(Ordering::Relaxed);
    let mut writer = Client(client.0.try_clone().unwrap());
    let flood = thread::spawn(move || writer.write("GET k\nGET none\n".repeat(READS / 2)));
    for read in 0..READS {
        assert_eq!(client.line(), ["old", "(nil)"][read % 2], "read {read}");
    }
    flood.join().unwrap();
    let turns = node.counters.turns.load(Ordering::Relaxed) - before;
    assert!(turns as usize >= READS / 2 / (TURN_CLIENT_BYTES_MAX / TURN_READ_COST_BYTES), "{turns} turns");
    assert!(node.from_net.is_empty(), "consensus was asked");
}

#[test]
fn one_sample_of_the_clock_confirms_all_received_reads_and_no_later_read() {
    static CLOCK: AtomicU64 = AtomicU64::new(0);
    let (node, _) = with_lease(|| Moment(CLOCK.fetch_add(60, Ordering::Relaxed)));
    for read in ["GET k\n", "GET \"k\"\n"] {
        let mut client = node.connect();
        assert_eq!(client.ask("PING"), "PONG");
        CLOCK.store(60, Ordering::Relaxed);
        client.write(read.repeat(200));
        (0..200).for_each(|_| assert_eq!(client.line(), "old"));
        client.write(read);
        assert!(matches!(node.request(), (_, Request::Get { .. })), "the last read came after the end of the lease");
    }
}

#[test]
fn a_batch_of_reads_that_the_lease_has_not_covered_gets_its_replies_from_consensus() {
    let (node, _) = with_lease(|| Moment(100));
    for read in ["GET k\n", "GET \"k\"\n"] {
        let mut client = node.connect();
        assert_eq!(client.ask("PING"), "PONG");
        client.write(read.repeat(2));
        for _ in 0..2 {
            let (origin, _) = node.request();
            node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply: super::value(&"new".into()) });
            assert_eq!(client.line(), "new");
        }
    }
}
