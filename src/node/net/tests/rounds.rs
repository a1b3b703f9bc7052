//! Reads without a lease: a read round confirms a connection's input once, and the loop executes each read late.

use std::sync::atomic::Ordering;

use raftkv_api::{Command, IfNotLeading};
use raftkv_interthread::events::ReplyAddress;
use raftkv_interthread::status::NodeCondition;

use super::*;
use crate::dispatcher::input_confirmation::OPEN_ROUNDS_MAX;

/// A get that stays in the input, and a get that needs a slot.
const BOTH_GETS: [&str; 2] = ["GET k\n", "GET \"k\"\n"];

/// A leader with the state `k = old` at revision 1.
struct Leader {
    node: Node,
    shared: Arc<SharedState>,
}

impl Leader {
    fn start() -> Leader {
        Leader::within(NetLimits::default())
    }

    fn within(limits: NetLimits) -> Leader {
        let shared = caught_up();
        shared.served.publish_integrity(true);
        shared.status.conditions.publish(NodeCondition::Leading, true);
        let config = NetConfig { shared: Arc::clone(&shared), ..config(1, listener(), &[], limits) };
        let leader = Leader { node: Node::start(config), shared };
        leader.put("old");
        leader
    }

    fn put(&self, value: &'static str) {
        let operations = [Operation::Put { key: "k".into(), value: value.into() }].into();
        self.shared.served.write().store.apply(&Command { operations, ..Command::default() });
    }

    /// A client whose protocol is known.
    fn connect(&self) -> Client {
        let mut client = self.node.connect();
        assert_eq!(client.ask("PING"), "PONG");
        client
    }

    fn round(&self) -> Origin {
        let (origin, request) = self.node.request();
        assert!(matches!(origin.address, ReplyAddress::Confirmation(_)), "{request:?}");
        origin
    }

    fn request_of_client(&self) -> Origin {
        let (origin, request) = self.node.request();
        assert!(origin.address.connection().is_some(), "{request:?}");
        origin
    }

    fn reply(&self, origin: Origin, reply: Reply) {
        self.node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply });
    }

    fn confirm(&self, origin: Origin, revision: u64) {
        let outcome = Outcome::Value { revision: Revision(revision), found: None };
        self.reply(origin, Reply { result: Ok(outcome), leader: None });
    }

    fn assert_no_request(&self) {
        self.node.assert_alive();
        assert!(self.node.from_net.is_empty(), "{:?}", self.node.request());
    }
}

#[test]
fn one_round_confirms_a_whole_pipeline_whose_reads_show_the_state_after_the_round() {
    for (read, replies) in [("GET k\n", &["new"][..]), ("GET \"k\"\n", &["new"]), ("LIST LIMIT 5\n", &["k", "END"])] {
        let leader = Leader::start();
        let mut client = leader.connect();
        client.write(read.repeat(300));
        let round = leader.round();
        leader.put("new");
        leader.confirm(round, 2);
        for reply in replies.repeat(300) {
            assert_eq!(client.line(), reply, "{read}");
        }
        leader.assert_no_request();
        assert_eq!(leader.node.counters.reads.load(Ordering::Relaxed), 300);
    }
}

#[test]
fn a_read_that_was_incomplete_when_a_round_began_waits_for_its_own_round() {
    for get in BOTH_GETS {
        let leader = Leader::start();
        let mut client = leader.connect();
        let (start, end) = get.split_at(get.len() - 1);
        client.write([get, start].concat());
        let first = leader.round();
        client.write(end);
        let second = leader.round();
        leader.confirm(first, 1);
        assert_eq!(client.line(), "old");
        leader.put("new");
        leader.confirm(second, 2);
        assert_eq!(client.line(), "new", "{get}");
    }
}

#[test]
fn a_last_line_that_the_end_of_the_input_completes_waits_for_its_own_round() {
    let leader = Leader::start();
    let mut client = leader.connect();
    client.write("GET k\nGET k");
    leader.confirm(leader.round(), 1);
    assert_eq!(client.line(), "old");
    client.end();
    let round = leader.round();
    leader.put("new");
    leader.confirm(round, 2);
    assert_eq!(client.rest_text(), "new\n");
}

/// The write's reply may come from the leader, before this node has applied the write.
#[test]
fn a_write_waits_for_the_earlier_reads_and_a_later_read_needs_a_round_after_its_reply() {
    for get in BOTH_GETS {
        let leader = Leader::start();
        let mut client = leader.connect();
        client.write(get);
        let first = leader.round();
        client.write(["PUT k new\n", get].concat());
        let too_early = leader.round();
        leader.confirm(first, 1);
        leader.reply(leader.request_of_client(), puts_done(1));
        assert_eq!([client.line(), client.line()], ["old", "OK"]);
        let last = leader.round();
        leader.confirm(too_early, 1);
        leader.assert_no_request();
        leader.put("new");
        leader.confirm(last, 2);
        assert_eq!(client.line(), "new", "{get}");
    }
}

#[test]
fn reads_go_to_consensus_if_the_state_has_lost_the_confirmed_revision_or_is_wrong() {
    let leader = Leader::start();
    let mut client = leader.connect();
    for (get, revision, is_intact) in BOTH_GETS.into_iter().flat_map(|get| [(get, 2, true), (get, 1, false)]) {
        leader.shared.served.publish_integrity(is_intact);
        client.write(get);
        leader.confirm(leader.round(), revision);
        leader.reply(leader.request_of_client(), value(&"of consensus".into()));
        assert_eq!(client.line(), "of consensus");
    }
}

/// Consensus may answer the first read later, from a newer state. Then the second read must not show an older state.
#[test]
fn after_one_read_has_gone_to_consensus_the_later_reads_follow_although_their_round_succeeds() {
    for get in BOTH_GETS {
        let leader = Leader::start();
        let mut client = leader.connect();
        client.write(get);
        let declined = leader.round();
        client.write("GET k\n");
        let given = leader.round();
        leader.reply(declined, Reply::refused(ErrorCode::NotLeader, "no reads here", None));
        let sent = [(); 2].map(|()| leader.request_of_client());
        leader.confirm(given, 1);
        for origin in sent {
            leader.reply(origin, value(&"of consensus".into()));
            assert_eq!(client.line(), "of consensus");
        }
    }
}

#[test]
fn the_error_of_a_round_answers_its_reads_and_no_later_read() {
    let leader = Leader::start();
    let mut client = leader.connect();
    for get in BOTH_GETS {
        client.write(get.repeat(2));
        leader.reply(leader.round(), Reply::refused(ErrorCode::Timeout, "no majority answers", None));
        assert!([client.line(), client.line()].iter().all(|line| line.starts_with("ERR timeout")));
        client.write(get);
        leader.confirm(leader.round(), 1);
        assert_eq!(client.line(), "old");
    }
}

#[test]
fn a_failed_round_leaves_a_later_read_in_its_own_round() {
    for get in BOTH_GETS {
        let leader = Leader::start();
        let mut client = leader.connect();
        let [first, second] = [(); 2].map(|()| {
            client.write(get);
            leader.round()
        });
        leader.reply(first, Reply::refused(ErrorCode::Timeout, "no majority answers", None));
        assert!(client.line().starts_with("ERR timeout"));
        leader.confirm(second, 1);
        assert_eq!(client.line(), "old");
        leader.assert_no_request();
    }
}

#[test]
fn input_beyond_the_limit_on_open_rounds_joins_a_round_when_one_has_ended() {
    let leader = Leader::start();
    let mut client = leader.connect();
    let rounds = [(); OPEN_ROUNDS_MAX as usize].map(|()| {
        client.write("GET k\n");
        leader.round()
    });
    client.write("GET k\n");
    leader.assert_no_request();
    leader.confirm(rounds[0], 1);
    leader.confirm(leader.round(), 1);
    (0..=OPEN_ROUNDS_MAX).for_each(|_| assert_eq!(client.line(), "old"));
}

#[test]
fn a_waiting_get_is_not_refused_for_its_own_entry_in_a_round() {
    let leader = Leader::within(NetLimits { requests_max: 1, ..NetLimits::default() });
    let mut client = leader.connect();
    client.write("GET k\n");
    let first = leader.round();
    client.write("GET k\n");
    leader.assert_no_request();
    leader.confirm(first, 1);
    leader.confirm(leader.round(), 1);
    assert_eq!([client.line(), client.line()], ["old", "old"]);
}

#[test]
fn the_rest_of_a_long_pipeline_asks_again_after_a_failed_round() {
    let leader = Leader::start();
    let mut client = leader.connect();
    let reads = NetLimits::default().connection_requests_max + 1;
    client.write("GET k\n".repeat(reads));
    leader.reply(leader.round(), Reply::refused(ErrorCode::Timeout, "no majority answers", None));
    leader.confirm(leader.round(), 1);
    let replies = Vec::from_iter((0..reads).map(|_| client.line()));
    assert!(replies[0].starts_with("ERR timeout") && replies[reads - 1] == "old", "{replies:?}");
}

#[test]
fn a_follower_answers_only_the_reads_that_any_node_may_answer() {
    let follower = Leader::start();
    follower.shared.status.conditions.publish(NodeCondition::Leading, false);
    for rule in [IfNotLeading::Forward, IfNotLeading::Refuse] {
        let mut client = follower.node.connect();
        // The first request of a connection gets a slot, and the gets of the second pass stay in the input.
        for _ in 0..2 {
            let (get, mut frames) = (Request::Get { key: "k".into(), revision: None }, BytesMut::new());
            raftkv_wire::encode_request(1, &get, IfNotLeading::Read, &mut frames);
            raftkv_wire::encode_request(2, &get, rule, &mut frames);
            client.write(frames);
            follower.confirm(follower.round(), 1);
            follower.reply(follower.request_of_client(), Reply::refused(ErrorCode::NotLeader, "ask the leader", None));
            assert_eq!([client.reply(), client.reply()].map(|(_, reply)| reply.result.is_ok()), [true, false]);
        }
    }
}

#[test]
fn a_connection_that_waits_for_its_round_holds_bounded_input() {
    let limits = Arc::new(NetLimits::default());
    let host = crate::clients::resp_host::resp_host(Default::default(), || 0);
    let mut pipeline = RequestPipeline::new(node_id(1), limits, host, 0);
    pipeline.has_unconfirmed_get = true;
    let gets = b"GET k\n".repeat(1000);
    let reads = (0..1000).take_while(|_| {
        pipeline.on_bytes(&gets);
        pipeline.wants_input() && pipeline.incomplete_request().is_none()
    });
    assert_eq!(reads.count(), raftkv_base::limits::SMALL_CLIENT_BYTES / gets.len());
}
