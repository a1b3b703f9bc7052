//! Which calls a member that is cut off sends elsewhere, and how long it holds them first.

use std::time::Duration;

use prost::Message;
use raftkv_api::ErrorCode;

use super::node::{Caller, Follower, GRPC};
use super::{LEASE, LOCK, WATCH, create_request, lock_request, node_with_lease, put};
use crate::messages::etcdserverpb::*;
use crate::messages::v3lockpb::LockRequest;
use crate::{CallError, CallOptions, ClientLibrary, Code, Dialect};

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const KEEP: LeaseKeepAliveRequest = LeaseKeepAliveRequest { id: LEASE };
const NO_LEADER: &str = "etcdserver: no leader";

const GO: CallOptions = CallOptions { library: ClientLibrary::Go, ..GRPC };
const GO_WITH_LEADER: CallOptions = CallOptions { requires_leader: true, ..GO };

const PAUSE: Duration = Duration::from_millis(10);
const PAUSES_PER_SWEEP: u32 = 50;
const RETRY_TIME: Duration = Duration::from_secs(7);
const HOLD: Duration = Duration::from_millis(70);

fn put_request() -> PutRequest {
    PutRequest { key: "a".into(), ..Default::default() }
}

fn range_request() -> RangeRequest {
    RangeRequest { key: "a".into(), ..Default::default() }
}

fn cut_off(node: &mut Follower) {
    node.leaderless_since.get_or_insert(node.now);
    node.has_lost_leader = true;
    node.hears_no_majority = true;
}

fn cut_off_node() -> Follower {
    let mut node = node_with_lease();
    cut_off(&mut node);
    node
}

/// Drives the call as its connection would, for at most `limit`. Returns the time that has passed.
fn drive(node: &mut Follower, caller: &mut Caller, limit: Duration) -> Duration {
    let mut pauses = 0;
    while caller.end.is_none() && PAUSE * pauses < limit {
        pauses += 1;
        node.pass(PAUSE, caller);
        if pauses % PAUSES_PER_SWEEP == 0 {
            caller.call.on_sweep(node);
            node.run(caller);
        }
    }
    PAUSE * pauses
}

/// The error of the call, and the time until then.
#[track_caller]
fn await_error(node: &mut Follower, mut caller: Caller) -> (CallError, Duration) {
    let time = drive(node, &mut caller, 10 * RETRY_TIME);
    (caller.end.expect("the call ends").expect_err("the call fails"), time)
}

#[track_caller]
fn attempt(node: &mut Follower, options: CallOptions, path: &str, request: &impl Message) -> (Code, Duration) {
    let caller = node.begin_with(options, path, request);
    let (error, time) = await_error(node, caller);
    assert_eq!(error.message, NO_LEADER);
    (error.code, time)
}

/// Repeats the call like Go's client with this one endpoint. Returns the time until the client gives up.
fn time_to_give_up(path: &str, request: &impl Message, repeated_codes: &[Code]) -> Duration {
    let mut node = cut_off_node();
    let mut total = Duration::ZERO;
    for _ in 0..100 {
        let (code, time) = attempt(&mut node, GO, path, request);
        total += time;
        if !repeated_codes.contains(&code) {
            break;
        }
    }
    total
}

#[test]
fn a_unary_call_of_go_is_held_for_a_moment_and_redirected_and_the_node_gets_no_write() {
    let mut node = cut_off_node();
    node.asked_writes = 0;
    assert_eq!(attempt(&mut node, GO, PUT, &put_request()), (Code::Canceled, HOLD));
    assert_eq!(attempt(&mut node, GO, LOCK, &lock_request()), (Code::Canceled, HOLD));
    assert_eq!(attempt(&mut node, GO, RANGE, &range_request()), (Code::Canceled, HOLD));
    assert_eq!(node.asked_writes, 0);
}

#[test]
fn other_clients_wait_as_usual_and_a_call_that_requires_a_leader_is_refused() {
    let mut node = cut_off_node();
    assert_eq!(attempt(&mut node, GRPC, PUT, &put_request()), (Code::Unavailable, RETRY_TIME));
    assert_eq!(attempt(&mut node, GO_WITH_LEADER, PUT, &put_request()), (Code::Unavailable, Duration::ZERO));
    let stream = attempt(&mut node, GO, "/etcdserverpb.KV/RangeStream", &range_request());
    assert_eq!(stream, (Code::Unavailable, RETRY_TIME));
}

#[test]
fn serializable_reads_and_the_status_stay_at_the_member() {
    let mut node = node_with_lease();
    put(&mut node, "a");
    cut_off(&mut node);
    let read = node.begin_with(GO, RANGE, &RangeRequest { serializable: true, ..range_request() });
    assert_eq!(read.end, Some(Ok(())));
    let mut status = node.begin_with(GO, "/etcdserverpb.Maintenance/Status", &());
    drive(&mut node, &mut status, RETRY_TIME);
    assert_eq!(status.end, Some(Ok(())));
}

#[test]
fn a_write_waits_outside_the_node_until_the_quorum_answers_again() {
    let mut node = node_with_lease();
    node.asked_writes = 0;
    node.is_quorum_silent = true;
    let mut caller = node.begin_with(GO, PUT, &put_request());
    drive(&mut node, &mut caller, RETRY_TIME / 2);
    assert_eq!((&caller.end, node.asked_writes), (&None, 0));
    node.is_quorum_silent = false;
    node.pass(PAUSE, &mut caller);
    assert_eq!((caller.end, node.asked_writes), (Some(Ok(())), 1));
}

#[test]
fn a_member_that_hears_a_majority_redirects_only_when_its_first_caller_would_fail() {
    let mut node = cut_off_node();
    node.hears_no_majority = false;
    assert_eq!(attempt(&mut node, GO, PUT, &put_request()), (Code::Canceled, RETRY_TIME));
    assert_eq!(attempt(&mut node, GO, PUT, &put_request()), (Code::Canceled, HOLD));
}

#[test]
fn a_held_write_fails_as_usual_during_a_long_election() {
    let mut node = node_with_lease();
    node.election_timeout = Duration::from_secs(10);
    node.leaderless_since = Some(node.now);
    assert_eq!(attempt(&mut node, GO, PUT, &put_request()), (Code::Unavailable, Duration::from_secs(25)));
}

#[test]
fn a_call_is_never_redirected_after_the_node_has_got_its_write() {
    let assert_stays = |case: &str, mut node: Follower, caller: Caller| {
        assert_eq!(caller.end, None, "{case}");
        cut_off(&mut node);
        assert_eq!(await_error(&mut node, caller).0.code, Code::Unavailable, "{case}");
    };
    let node_that_loses_its_leader = || {
        let mut node = node_with_lease();
        node.loses_leader_after_write = true;
        node
    };

    let mut node = node_that_loses_its_leader();
    let caller = node.begin_with(GO, PUT, &put_request());
    assert!(node.leader.view().get(b"a").is_some());
    assert_stays("the put is committed, and this node has not applied it", node, caller);

    let mut node = node_that_loses_its_leader();
    let caller = node.begin_with(GO, LOCK, &LockRequest { lease: 0, ..lock_request() });
    assert_stays("the lock has its lease, but not its key", node, caller);

    let mut node = node_with_lease();
    node.failures.push(ErrorCode::NoLeader);
    let caller = node.begin_with(GO, PUT, &put_request());
    assert_stays("the put may have been forwarded", node, caller);

    let mut node = node_with_lease();
    node.is_overloaded = true;
    let mut caller = node.begin_with(GO, PUT, &put_request());
    cut_off(&mut node);
    drive(&mut node, &mut caller, RETRY_TIME);
    assert_eq!(caller.end, None, "the put waits for the scheduler");
}

#[test]
fn a_client_with_this_one_endpoint_gives_up_no_sooner_than_without_redirections() {
    assert_eq!(time_to_give_up(PUT, &put_request(), &[Code::Canceled]), RETRY_TIME);
    assert!(time_to_give_up(RANGE, &range_request(), &[Code::Canceled, Code::Unavailable]) >= 100 * RETRY_TIME);
}

#[test]
fn the_login_for_a_reopened_stream_outlasts_a_long_outage() {
    let path = "/etcdserverpb.Auth/Authenticate";
    assert!(time_to_give_up(path, &AuthenticateRequest::default(), &[Code::Canceled]) >= 100 * RETRY_TIME);
}

#[test]
fn different_reads_of_one_connection_never_count_as_returning() {
    let mut node = cut_off_node();
    for limit in 1..100 {
        assert_eq!(attempt(&mut node, GO, RANGE, &RangeRequest { limit, ..range_request() }), (Code::Canceled, HOLD));
    }
}

#[test]
fn keep_alives_of_go_move_at_the_next_sweep_even_while_the_node_has_one() {
    for (options, is_no_leader) in [(GO, false), (GO_WITH_LEADER, true)] {
        let mut node = node_with_lease();
        node.is_overloaded = true;
        let stream = node.begin_with(options, KEEP_ALIVE, &KEEP);
        cut_off(&mut node);
        let (error, time) = await_error(&mut node, stream);
        assert_eq!((error.code, time), (Code::Unavailable, PAUSE * PAUSES_PER_SWEEP));
        assert_eq!(error.message.starts_with("etcdserver:"), is_no_leader, "{error:?}");
    }
}

#[test]
fn a_watch_of_go_moves_after_a_second_and_other_watches_stay() {
    for is_readable in [true, false] {
        let mut node = cut_off_node();
        node.is_readable = is_readable;
        let stream = node.begin_with(GO, WATCH, &create_request());
        let (error, time) = await_error(&mut node, stream);
        assert!(error.code == Code::Unavailable && error.message != NO_LEADER, "{error:?}");
        assert!((1..2).contains(&time.as_secs()), "{time:?}");
    }
    let mut node = cut_off_node();
    let mut stream = node.begin(WATCH, &create_request());
    drive(&mut node, &mut stream, 2 * RETRY_TIME);
    assert_eq!(stream.end, None);
}

#[test]
fn a_watch_that_waits_for_a_confirmation_moves_too() {
    let mut node = node_with_lease();
    node.failures.push(ErrorCode::NoLeader);
    let stream = node.begin_with(GO, WATCH, &create_request());
    cut_off(&mut node);
    assert!(await_error(&mut node, stream).1 < Duration::from_secs(2));
}

#[test]
fn a_moving_watch_learns_its_progress_unless_its_last_event_shows_it() {
    for (keys, progress) in [(["b", "b", "b"], Some(4)), (["a", "b", "b"], Some(4)), (["b", "b", "a"], None)] {
        for is_readable in [true, false] {
            let mut node = node_with_lease();
            let mut stream = node.begin_with(GO, WATCH, &create_request());
            assert!(stream.receive::<WatchResponse>().unwrap().created);
            node.meanwhile(|node| assert_eq!(keys.map(|key| put(node, key)), [2, 3, 4]));
            // A message ends the wait, so the stream gets past these revisions.
            node.send(&mut stream, &WatchRequest::default());
            while stream.receive::<WatchResponse>().is_some() {}
            node.is_readable = is_readable;
            cut_off(&mut node);
            drive(&mut node, &mut stream, RETRY_TIME);
            assert!(stream.end.is_some());
            let last = stream.receive::<WatchResponse>();
            assert_eq!(last.map(|answer| answer.header.unwrap().revision), progress, "{keys:?}, {is_readable}");
        }
    }
}

#[test]
fn a_watch_at_a_restarted_member_gets_no_leader_only_if_it_requires_a_leader() {
    for options in [GRPC, GO, CallOptions { dialect: Dialect::Gateway, ..GRPC }] {
        for requires_leader in [false, true] {
            let mut node = Follower::new();
            node.is_readable = false;
            node.leaderless_since = Some(node.now);
            let stream = node.begin_with(CallOptions { requires_leader, ..options }, WATCH, &create_request());
            let (error, _) = await_error(&mut node, stream);
            assert_eq!(error.code, Code::Unavailable);
            assert_eq!(error.message == NO_LEADER, requires_leader, "{options:?}: {error:?}");
        }
    }
}
