//! Several loops for one port: the limits hold for all together, and the loops answer confirmed reads in their order.

use std::sync::atomic::Ordering;

use raftkv_api::Command;
use raftkv_base::Revision;
use raftkv_interthread::events::{Deliver, FromNet, LoopId, Origin, PeerCredit, ReplyAddress, ToNet};

use super::*;

/// A node with two loops for clients, and the state `k = old` at revision 1. It has no lease.
struct Group {
    first: Node,
    further: Vec<(Mailbox, JoinHandle<std::io::Result<()>>)>,
    shared: Arc<SharedState>,
}

impl Group {
    fn start(config: NetConfig) -> Group {
        let (id, shared) = (config.me.id.get(), Arc::clone(&config.shared));
        let address = config.listeners[0].local_addr().unwrap();
        let (to_test, from_net) = unbounded();
        let deliver = || -> Box<dyn Deliver> {
            let to_test = to_test.clone();
            Box::new(move |event: FromNet| drop(to_test.send(event)))
        };
        let credit = PeerCredit::default();
        let (mut net, mailbox) = Net::new(config, deliver(), credit.clone()).unwrap();
        let further = net.add_loops(2, deliver).unwrap();
        let further = further.into_iter().map(|(net, mailbox)| (mailbox, thread::spawn(move || net.run()))).collect();
        let (counters, thread) = (net.counters(), Some(thread::spawn(move || net.run())));
        let group = Group { first: Node { id, address, mailbox, counters, credit, from_net, thread }, further, shared };
        group.put("old");
        group
    }

    fn alone(limits: NetLimits) -> Group {
        Group::start(config(1, listener(), &[], limits))
    }

    fn put(&self, value: &'static str) {
        let operations = [Operation::Put { key: "k".into(), value: value.into() }].into();
        self.shared.served.write().store.apply(&Command { operations, ..Command::default() });
        self.shared.served.publish_integrity(true);
    }

    fn reply(&self, origin: Origin, result: Result<Outcome, Error>) {
        let reply = ToNet::Reply { origin, ready: Moment::ZERO, reply: Reply { result, leader: None } };
        crate::send_all(&self.further[usize::from(origin.address.loop_id().0) - 1].0, &mut vec![reply]);
    }

    fn confirmation(&self) -> Origin {
        let (origin, request) = self.first.request();
        assert!(matches!(origin.address, ReplyAddress::Confirmation(_)), "{request:?}");
        origin
    }

    fn confirm(&self, origin: Origin, revision: u64) {
        self.reply(origin, Ok(Outcome::Value { revision: Revision(revision), found: None }));
    }

    /// A client whose loop has taken its connection.
    fn connect(&self) -> Client {
        let mut client = self.first.connect();
        assert_eq!(client.ask("PING"), "PONG");
        client
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for (mailbox, thread) in self.further.drain(..).filter(|_| !thread::panicking()) {
            crate::send_all(&mailbox, &mut vec![ToNet::Stop]);
            thread.join().expect("a loop panicked").expect("a loop failed");
        }
    }
}

#[test]
fn clients_spread_evenly_and_the_first_loop_gets_none() {
    let group = Group::alone(NetLimits::default());
    let mut clients: Vec<Client> = (0..6).map(|_| group.first.connect()).collect();
    clients.iter_mut().for_each(|client| client.write("DELETE k\n"));
    let mut owners: Vec<LoopId> = (0..6).map(|_| group.first.request().0.address.loop_id()).collect();
    owners.sort();
    assert_eq!(owners, [1, 1, 1, 2, 2, 2].map(LoopId));
    assert_eq!(group.first.counters.total(|counters| counters.open.load(Ordering::Relaxed) as u64), 6);
}

#[test]
fn the_link_of_a_peer_returns_to_the_first_loop_also_when_clients_fill_the_port() {
    let (own, other) = (listener(), listener());
    let addresses = [own.local_addr().unwrap(), other.local_addr().unwrap()];
    let limits = NetLimits { connections_max: 2, ..NetLimits::default() };
    let group = Group::start(config(1, own, &[(2, addresses[1])], limits));
    let _clients = [group.connect(), group.connect()];
    let _peer = Node::start(config(2, other, &[(1, addresses[0])], NetLimits::default()));
    group.first.expect("the peer's link", |event| matches!(event, FromNet::InboundUp { .. }).then_some(()));
    let further = group.first.counters.further.get().unwrap();
    assert_eq!(further.iter().map(|counters| counters.open.load(Ordering::Relaxed)).sum::<usize>(), 2);
}

#[test]
fn the_limit_on_connections_holds_for_all_loops_together() {
    let group = Group::alone(NetLimits { connections_max: 3, ..NetLimits::default() });
    let _clients = [group.connect(), group.connect(), group.connect()];
    let refusal = group.first.connect().ask("GET k");
    assert!(refusal.starts_with("ERR busy") && refusal.contains("all 3 connections"), "{refusal}");
}

#[test]
fn the_limit_on_requests_holds_for_all_loops_together() {
    let group = Group::alone(NetLimits { requests_max: 2, ..NetLimits::default() });
    let [mut one, mut other, mut beside_one] = [group.connect(), group.connect(), group.connect()];
    one.write("GET a\nGET b\n");
    let (origin, _) = group.first.request();
    assert_eq!(beside_one.ask("PING"), "PONG", "the loop has ended the turn with the requests");
    assert!(other.ask("GET c").starts_with("ERR busy"));
    group.confirm(origin, 1);
    assert_eq!(one.line(), "(nil)");
    assert_eq!(beside_one.ask("PING"), "PONG");
}

#[test]
fn a_loop_answers_the_reads_for_any_node_after_their_confirmation_and_from_the_state_of_that_time() {
    let group = Group::alone(NetLimits::default());
    let mut client = group.connect();
    client.write("ANY GET k\nANY GET none\n");
    let confirmation = group.confirmation();
    group.put("new");
    group.confirm(confirmation, 2);
    assert_eq!([client.line(), client.line()], ["new", "(nil)"]);
    assert!(group.first.from_net.is_empty(), "consensus got a read");
    assert_eq!(group.first.counters.total(|counters| counters.reads.load(Ordering::Relaxed)), 2);
}

#[test]
fn the_reserve_stays_bounded_if_its_connections_come_from_the_loop_for_handshakes() {
    let folder = tempfile::tempdir().unwrap();
    let config = NetConfig { tls: Some(tls::tls_in(&folder, 0)), ..config(1, listener(), &[], NetLimits::default()) };
    config.shared.memory.set_limit(32 * 1024, 32 * 1024);
    let group = Group::start(config);
    let mut admitted = group.connect();
    let _crowd = Vec::from_iter((0..=2 * crate::clients::reserve::RESERVE_CONNECTIONS_MAX).map(|_| {
        let mut client = group.first.connect();
        client.write("PING\n");
        // The node may close the connection instead.
        let _ = client.0.read(&mut [0]);
        client
    }));
    group.first.await_count(&mut admitted, "a close", |counters| {
        counters.loops().any(|of_loop| of_loop.closed(raftkv_api::CloseReason::BufferBudgetFull) > 0)
    });
}
