//! Watchers on real sockets. The tests play consensus: they change the state and send the signals.

use std::sync::atomic::Ordering;

use raftkv_api::{IfNotLeading, Operation, Watch, WatchPoll};
use raftkv_base::limits::{EXPIRY_LEVEL, POLL_WAIT_MAX};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::ToNet;
use raftkv_interthread::reads::Permit;

use super::*;

/// Applies a put, and returns the signals for it.
pub(super) fn put(shared: &SharedState, key: &'static str) -> Vec<ToNet> {
    let mut state = shared.served.write();
    state.store.on_level(EXPIRY_LEVEL);
    let before = state.store.view().revision();
    state.store.apply(&Operation::Put { key: key.into(), value: "v".into() }.into());
    let mut index = shared.watch_index.lock();
    index.on_applied(before, state.store.view());
    index.take_signaled().map(ToNet::WatchSignal).collect()
}

/// A node whose revision 1 has put the key `k`.
fn start(limits: NetLimits) -> (Node, Arc<SharedState>) {
    let config = config(1, listener(), &[], limits);
    let shared = Arc::clone(&config.shared);
    put(&shared, "k");
    (Node::start(config), shared)
}

impl Node {
    /// A watcher on a line that waits for revision 2.
    fn watcher(&self, shared: &SharedState) -> Client {
        let mut client = self.connect();
        client.write("KEY WATCH k FROM 1\n");
        let (origin, read) = self.request();
        let store = shared.served.store();
        let reply =
            raftkv_interthread::reads::reply(&Permit::new(store.view(), origin.requester.caller, &read).unwrap(), None);
        self.send(ToNet::Reply { origin, reply, ready: Moment::ZERO });
        assert_eq!(client.line(), "1 PUT k v");
        client
    }
}

impl Client {
    pub(super) fn poll(&mut self, id: u64, wait: Duration) {
        let poll = WatchPoll::from_watch(Watch::key("k").from_revision(Revision(2))).waiting(wait);
        let mut frame = BytesMut::new();
        raftkv_wire::encode_request(id, &Request::Changes(Box::new(poll)), IfNotLeading::Read, &mut frame);
        self.write(frame);
    }

    /// The id of the next reply, the revisions of its changes, and its next revision.
    fn page(&mut self) -> (u64, Vec<u64>, u64) {
        let (id, reply) = self.reply();
        let Ok(Outcome::Changes { page, .. }) = reply.result else { panic!("{reply:?}") };
        (id, page.changes.iter().map(|change| change.revision.0).collect(), page.next.0)
    }
}

#[test]
fn one_signal_serves_the_watchers_of_all_protocols_although_they_need_several_turns() {
    let (node, shared) = start(NetLimits { turn_connections_max: 2, ..NetLimits::default() });
    let mut lines: Vec<Client> = (0..9).map(|_| node.watcher(&shared)).collect();
    let mut in_frames: Vec<Client> = (0..3).map(|_| node.connect()).collect();
    (1..).zip(&mut in_frames).for_each(|(id, client)| client.poll(id, POLL_WAIT_MAX));
    node.await_count(&mut node.connect(), "12 polls", |counters| counters.watchers.load(Ordering::Relaxed) == 12);

    let mut signals = put(&shared, "k");
    assert_eq!(signals.len(), 1);
    crate::send_all(&node.mailbox, &mut signals);
    lines.iter_mut().for_each(|client| assert_eq!(client.line(), "2 PUT k v"));
    (1..).zip(&mut in_frames).for_each(|(id, client)| assert_eq!(client.page(), (id, vec![2], 3)));
    node.assert_alive();
    assert!(node.from_net.is_empty(), "{:?}", node.from_net.recv());
}

#[test]
fn the_loop_ends_the_wait_of_a_poll_at_its_deadline() {
    let (node, _) = start(NetLimits::default());
    let mut client = node.connect();
    client.poll(1, Duration::from_millis(5));
    assert_eq!(client.page(), (1, vec![], 2));
}

#[test]
fn a_further_request_of_a_connection_ends_the_wait_of_its_poll() {
    let (node, shared) = start(NetLimits::default());
    let mut client = node.connect();
    // A longer timeout would let the poll's own deadline pass for an end of its wait.
    client.0.set_read_timeout(Some(POLL_WAIT_MAX / 2)).unwrap();
    client.poll(1, POLL_WAIT_MAX);
    client.poll(2, POLL_WAIT_MAX);
    assert_eq!(client.page(), (1, vec![], 2));
    crate::send_all(&node.mailbox, &mut put(&shared, "k"));
    assert_eq!(client.page(), (2, vec![2], 3));
}

#[test]
fn a_line_gets_the_newest_changes_before_the_end_of_its_watch() {
    let (node, shared) = start(NetLimits::default());
    let mut client = node.watcher(&shared);
    // The command overtakes the signal.
    put(&shared, "k");
    client.write("PING\n");
    assert_eq!([client.line(), client.line(), client.line()], ["2 PUT k v", "END", "PONG"]);
}

#[test]
fn the_last_page_of_a_stopping_node_tells_all_watchers_how_far_they_have_come() {
    let (node, shared) = start(NetLimits { turn_connections_max: 1, ..NetLimits::default() });
    let lines: Vec<Client> = (0..5).map(|_| node.watcher(&shared)).collect();
    (2..40).for_each(|_| assert!(put(&shared, "other").is_empty()));
    node.send(ToNet::Stop);
    for mut client in lines {
        let last = client.line();
        assert!(last.starts_with("ERR shutting_down") && last.ends_with("from revision 40"), "{last}");
    }
}
