//! Clients at a node that has not caught up since its start, or that lags behind a change of the prefix for Redis.

use raftkv_api::access::{AccessChange, AccessMode, AccessReport, AccessStatus};
use raftkv_api::{Command, CommandKind, InstructionResult, Routine, RoutineResult};
use raftkv_interthread::events::RedisMark;
use raftkv_interthread::users::starting::{ask_for_redis_prefix, check_prefixes_known};

use super::*;

const GET: &str = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";

fn starting() -> (Node, Arc<SharedState>) {
    let shared = Arc::new(SharedState::default());
    let config = config(1, listener(), &[], NetLimits::default());
    (Node::start(NetConfig { shared: Arc::clone(&shared), ..config }), shared)
}

/// The leader's answer in a cluster with this prefix for Redis.
fn prefix(prefix: &'static str) -> Reply {
    reply_with(AccessReport::RedisPrefix(prefix.into()))
}

fn reply_with(report: AccessReport) -> Reply {
    let (revision, returned) = (Revision(1), InstructionResult::Access(Box::new(report)));
    let result = RoutineResult { began: revision, revision, oldest: revision, returned };
    Reply { result: Ok(Outcome::Routine(Box::new(result))), leader: None }
}

fn answer(node: &Node, expected: &Request, reply: impl FnOnce() -> Reply) {
    let (origin, request) = node.request();
    assert_eq!(request, *expected);
    node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply: reply() });
}

/// Sends the reads of the next read round to consensus, where the test sees their keys.
fn decline_round(node: &Node) {
    answer(node, &Request::for_revision(), || Reply::refused(ErrorCode::NotLeader, "no reads here", None));
}

fn assert_that_the_get_runs(node: &Node, client: &mut Client) {
    decline_round(node);
    answer(node, &Request::Get { key: "k".into(), revision: None }, || value(&"v".into()));
    assert_eq!(client.exactly(7), b"$1\r\nv\r\n");
}

#[test]
fn a_command_of_redis_runs_without_an_error_once_the_node_has_caught_up() {
    let (node, shared) = starting();
    let mut client = node.connect();
    client.write(GET);
    answer(&node, &ask_for_redis_prefix(&shared), || {
        shared.served.publish_catching_up();
        prefix("r/")
    });
    assert_that_the_get_runs(&node, &mut client);
}

#[test]
fn a_node_without_its_snapshot_serves_redis_only_if_it_has_the_prefix_of_the_leader() {
    let (node, shared) = starting();
    let mut client = node.connect();
    client.write(GET);
    answer(&node, &ask_for_redis_prefix(&shared), || prefix("r/"));
    assert!(client.line().starts_with("-ERR no_leader: this node has not caught up"));
    assert_eq!(client.0.read(&mut [0]).unwrap(), 0);

    let mut client = node.connect();
    client.write(GET);
    answer(&node, &ask_for_redis_prefix(&shared), || prefix(""));
    assert_that_the_get_runs(&node, &mut client);
}

#[test]
fn a_node_without_its_snapshot_knows_the_homes_only_if_it_has_each_change_of_the_users() {
    let knows_homes = |changes| {
        let reply = reply_with(AccessReport::Status(AccessStatus { mode: AccessMode::Off, changes }));
        check_prefixes_known(&SharedState::default(), &reply.result).is_ok()
    };
    assert!(knows_homes(0));
    assert!(!knows_homes(1));
}

#[test]
fn a_new_prefix_closes_only_the_connections_of_redis_with_open_requests() {
    let (node, shared) = starting();
    shared.served.publish_catching_up();
    let (mut idle, mut waiting) = (node.connect(), node.connect());
    idle.write(GET);
    assert_that_the_get_runs(&node, &mut idle);
    waiting.write(GET);
    decline_round(&node);
    let (origin, _) = node.request();
    assert_eq!(origin.redis_mark, RedisMark::EMPTY_PREFIX);

    let change = Routine::new(AccessChange::SetRedisPrefix("r/".into()).into());
    shared.served.write().store.apply(&Command::from(CommandKind::Routine(Arc::new(change))));
    shared.served.publish_access(&shared.served.access());
    node.send(ToNet::Reply { origin, ready: Moment::ZERO, reply: value(&"outside".into()) });
    assert_eq!(waiting.rest_text(), "");

    idle.write(GET);
    decline_round(&node);
    let (origin, request) = node.request();
    assert_eq!(request, Request::Get { key: "r/k".into(), revision: None });
    assert_eq!(origin.redis_mark, RedisMark::from_prefix(b"r/"));
}

#[test]
fn a_client_without_a_prefix_does_not_wait() {
    let (node, _) = starting();
    let mut client = node.connect();
    client.write("GET k\n");
    answer(&node, &Request::Get { key: "k".into(), revision: None }, || value(&"v".into()));
    assert_eq!(client.line(), "v");
}
