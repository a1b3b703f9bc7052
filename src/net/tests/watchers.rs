//! Watchers of the same keys on real sockets: one poll reaches consensus, and the loop pushes its page.

use std::sync::atomic::Ordering;

use raftkv_api::{Change, ChangePage, IfNotLeading, Watch, WatchPoll};
use raftkv_base::limits::POLL_WAIT_MAX;
use raftkv_shared::events::{FromNet, Origin, ReplyAddress, ToNet};

use super::*;

/// Deletes of the key `k` at `revisions`, read at the revision before `next`.
pub(super) fn page(revisions: &[u64], next: u64) -> Reply {
    let changes = revisions.iter().map(|revision| Change::new(Revision(*revision), "k".into(), None, None));
    let page = Box::new(ChangePage::new(changes.collect(), Revision(next), Bytes::new()));
    Reply { result: Ok(Outcome::Changes { revision: Revision(next - 1), page }), leader: None }
}

impl Node {
    fn answer(&self, origin: Origin, reply: Reply) {
        self.send(ToNet::Reply { origin, reply, ready: Moment::ZERO });
    }

    /// A client that has polled for `k` alone, and has its answer. So the next watcher of `k` has company, and shares its poll.
    fn company(&self) -> Client {
        let mut client = self.connect();
        client.poll(1, POLL_WAIT_MAX);
        self.answer(self.lone_poll(), page(&[], 2));
        assert_eq!(client.reply(), (1, page(&[], 2)));
        client
    }

    /// A watcher on a line that waits for revision 2.
    fn watcher(&self) -> Client {
        let mut client = self.connect();
        client.write("KEY WATCH k\n");
        let read = self.expect("the first poll", |event| match event {
            FromNet::Request { origin, .. } if !matches!(origin.address, ReplyAddress::SharedPoll(..)) => Some(origin),
            other => panic!("{other:?}"),
        });
        self.answer(read, page(&[1], 2));
        assert_eq!(client.line(), "1 DELETE k");
        client
    }

    fn lone_poll(&self) -> Origin {
        let (origin, request) = self.request();
        assert!(!matches!(origin.address, ReplyAddress::SharedPoll(..)), "{request:?}");
        origin
    }

    fn shared_poll(&self) -> Origin {
        let (origin, request) = self.request();
        assert!(matches!(origin.address, ReplyAddress::SharedPoll(..)), "{request:?}");
        origin
    }

    fn end_of_wait(&self) -> ReplyAddress {
        // A longer timeout would let the poll's own deadline pass for an end of its wait.
        match self.from_net.recv_timeout(POLL_WAIT_MAX / 2) {
            Ok(FromNet::EndWait { address }) => address,
            other => panic!("no wait has ended: {other:?}"),
        }
    }
}

impl Client {
    pub(super) fn poll(&mut self, id: u64, wait: Duration) {
        let poll = WatchPoll::of(Watch::key("k").from_revision(Revision(2))).waiting(wait);
        let mut frame = BytesMut::new();
        raftkv_wire::encode_request(id, &Request::Changes(Box::new(poll)), IfNotLeading::Read, &mut frame);
        self.write(frame);
    }
}

#[test]
fn one_poll_serves_the_watchers_of_all_protocols_although_they_need_several_turns() {
    let node = Node::alone(NetLimits { turn_connections_max: 2, ..NetLimits::default() });
    let _company = node.company();
    let mut lines = vec![node.watcher()];
    let shared = node.shared_poll();
    lines.extend((0..8).map(|_| node.watcher()));
    let mut in_frames: Vec<Client> = (0..3).map(|_| node.connect()).collect();
    (1..).zip(&mut in_frames).for_each(|(id, client)| client.poll(id, POLL_WAIT_MAX));
    node.await_count(&mut node.connect(), "12 polls", |counters| counters.watchers.load(Ordering::Relaxed) == 12);

    node.answer(shared, page(&[5], 6));
    lines.iter_mut().for_each(|client| assert_eq!(client.line(), "5 DELETE k"));
    (1..).zip(&mut in_frames).for_each(|(id, client)| assert_eq!(client.reply(), (id, page(&[5], 6))));
    node.shared_poll();
    node.assert_alive();
    assert!(node.from_net.is_empty(), "{:?}", node.from_net.recv());
}

#[test]
fn the_loop_ends_the_wait_of_a_poll_at_its_deadline() {
    let node = Node::alone(NetLimits::default());
    let _company = node.company();
    let mut client = node.connect();
    client.poll(1, Duration::from_millis(5));
    let shared = node.shared_poll();
    assert_eq!(node.end_of_wait(), shared.address);
    node.answer(shared, page(&[], 9));
    assert_eq!(client.reply(), (1, page(&[], 9)));
}

#[test]
fn a_further_request_of_a_connection_ends_the_wait_of_the_shared_poll() {
    let node = Node::alone(NetLimits::default());
    let _company = node.company();
    let mut client = node.connect();
    client.poll(1, POLL_WAIT_MAX);
    let shared = node.shared_poll();
    client.poll(2, POLL_WAIT_MAX);
    assert_eq!(node.end_of_wait(), shared.address);
    node.answer(shared, page(&[], 9));
    assert_eq!(client.reply(), (1, page(&[], 9)));
    node.answer(node.lone_poll(), page(&[9], 10));
    assert_eq!(client.reply(), (2, page(&[9], 10)));
}

#[test]
fn a_line_gets_the_newest_changes_before_the_end_of_its_watch() {
    let node = Node::alone(NetLimits::default());
    let _company = node.company();
    let mut client = node.watcher();
    let shared = node.shared_poll();
    client.write("PING\n");
    node.end_of_wait();
    // Consensus may have built this page long before the command.
    node.answer(shared, page(&[], 2));
    node.answer(node.lone_poll(), page(&[6], 7));
    assert_eq!([client.line(), client.line(), client.line()], ["6 DELETE k", "END", "PONG"]);
}

#[test]
fn the_last_page_of_a_stopping_node_tells_all_watchers_how_far_they_have_come() {
    let node = Node::alone(NetLimits { turn_connections_max: 1, ..NetLimits::default() });
    let _company = node.company();
    let mut lines = vec![node.watcher()];
    let origin = node.shared_poll();
    lines.extend((0..4).map(|_| node.watcher()));
    node.mailbox.send_all(&mut vec![ToNet::Reply { origin, reply: page(&[], 40), ready: Moment::ZERO }, ToNet::Stop]);
    for mut client in lines {
        let last = client.line();
        assert!(last.starts_with("ERR shutting_down") && last.ends_with("from revision 40"), "{last}");
    }
}
