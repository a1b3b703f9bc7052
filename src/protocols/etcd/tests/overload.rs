//! Calls whose requests wait for the scheduler.

use std::time::Duration;

use prost::Message;
use raftkv_api::{Error, ErrorCode};

use super::node::{Caller, Follower, GRPC};
use super::{LOCK, WATCH, create_request, lock_request, node_with_lease, put};
use crate::messages::etcdserverpb::{PutRequest, RangeRequest};
use crate::{Call, CallOptions, Code, Dialect, Method};

const TIMEOUT: Duration = Duration::from_secs(60);

fn queue(dialect: Dialect, path: &str, request: &impl Message) -> (Follower, Caller) {
    let mut node = node_with_lease();
    node.is_overloaded = true;
    let mut call = Call::new(Method::at(path.as_bytes()).unwrap(), CallOptions { dialect, ..GRPC }, None);
    call.set_deadline(node.now + TIMEOUT);
    let mut caller = Caller { call, end: None };
    node.send(&mut caller, request);
    assert_eq!(node.queued.len(), 1);
    (node, caller)
}

fn queue_put(dialect: Dialect) -> (Follower, Caller) {
    queue(dialect, "/etcdserverpb.KV/Put", &PutRequest { key: "a".into(), ..Default::default() })
}

/// Returns the code with which the call has failed.
fn sweep_after(time: Duration, node: &mut Follower, caller: &mut Caller) -> Option<Code> {
    node.now = node.now + time;
    caller.call.on_sweep(node);
    node.run(caller);
    caller.end.clone().map(|end| end.unwrap_err().code)
}

#[test]
fn a_queued_write_is_dropped_at_its_deadline() {
    for (mut node, mut caller) in [queue_put(Dialect::Grpc), queue(Dialect::Grpc, LOCK, &lock_request())] {
        assert_eq!(sweep_after(TIMEOUT, &mut node, &mut caller), Some(Code::DeadlineExceeded));
        assert!(node.queued.is_empty());
    }
}

#[test]
fn a_write_that_the_scheduler_drops_has_exceeded_its_deadline() {
    let (mut node, mut caller) = queue_put(Dialect::Grpc);
    node.now = node.queued.remove(0).1.unwrap();
    caller.call.on_reply(0, Err(Error::new(ErrorCode::Timeout, "")));
    node.run(&mut caller);
    assert_eq!(caller.end.unwrap().unwrap_err().code, Code::DeadlineExceeded);
}

#[test]
fn an_admitted_write_has_an_unknown_outcome_at_its_deadline() {
    let (mut node, mut caller) = queue_put(Dialect::Grpc);
    node.queued.clear();
    assert_eq!(sweep_after(TIMEOUT, &mut node, &mut caller), Some(Code::Unavailable));
}

#[test]
fn a_cancel_drops_only_a_call_of_grpc() {
    for (dialect, kept) in [(Dialect::Grpc, 0), (Dialect::Gateway, 1)] {
        let (mut node, caller) = queue_put(dialect);
        caller.call.cancel(&mut node);
        assert_eq!(node.queued.len(), kept);
    }
}

#[test]
fn a_contender_of_the_gateway_withdraws_its_queued_put_at_its_cancel_or_deadline() {
    let (mut node, caller) = queue(Dialect::Gateway, LOCK, &lock_request());
    caller.call.cancel(&mut node);
    assert!(node.queued.is_empty());

    let (mut node, mut caller) = queue(Dialect::Gateway, LOCK, &lock_request());
    assert!(sweep_after(TIMEOUT, &mut node, &mut caller).is_some());
    assert!(node.queued.is_empty());
}

#[test]
fn the_time_for_retries_begins_after_the_wait_for_the_scheduler() {
    for (refused_after_s, is_retried) in [(6, true), (7, false)] {
        let (mut node, mut caller) = queue_put(Dialect::Grpc);
        assert_eq!(sweep_after(TIMEOUT / 2, &mut node, &mut caller), None);
        node.queued.clear();
        node.is_overloaded = false;
        caller.call.on_reply(0, Err(Error::new(ErrorCode::NoLeader, "")));
        node.pass(Duration::from_secs(refused_after_s), &mut caller);
        node.pass(Duration::from_millis(10), &mut caller);
        assert_eq!(caller.end.unwrap().is_ok(), is_retried);
    }
}

#[test]
fn the_timeout_of_the_node_begins_after_the_wait_for_the_scheduler() {
    let (mut node, mut caller) = queue_put(Dialect::Grpc);
    assert_eq!(sweep_after(TIMEOUT / 4, &mut node, &mut caller), None);
    node.queued.clear();
    assert_eq!(sweep_after(TIMEOUT / 4, &mut node, &mut caller), None);
    assert_eq!(sweep_after(TIMEOUT / 4, &mut node, &mut caller), Some(Code::Unavailable));
}

#[test]
fn the_clean_up_of_a_lock_follows_its_put_and_is_never_dropped() {
    let (mut node, mut caller) = queue(Dialect::Grpc, LOCK, &lock_request());
    let (admitted, _) = node.queued.remove(0);
    assert_eq!(sweep_after(TIMEOUT, &mut node, &mut caller), None);
    assert!(node.queued.is_empty());
    caller.call.on_reply(0, Ok(node.write(admitted)));
    assert_eq!(sweep_after(TIMEOUT, &mut node, &mut caller), Some(Code::Unavailable));
    caller.call.on_sweep(&mut node);
    caller.call.cancel(&mut node);
    let (clean_up, deadline) = node.queued.remove(0);
    assert_eq!(deadline, None);
    node.write(clean_up);
    assert!(node.leader.view().get(b"lock/7").is_none());
}

#[test]
fn ranges_counts_and_watches_report_their_visits() {
    let mut node = Follower::new();
    for key in ["a", "b", "c"] {
        put(&mut node, key);
    }
    for count_only in [false, true] {
        let all = RangeRequest { key: "a".into(), range_end: "z".into(), count_only, ..Default::default() };
        node.call::<()>("/etcdserverpb.KV/Range", &all);
        assert!(std::mem::take(&mut node.visits) >= 3);
    }
    let mut watcher = node.begin(WATCH, &create_request());
    node.meanwhile(|node| _ = put(node, "a"));
    node.visits = 0;
    node.run(&mut watcher);
    assert!(node.visits > 0);
}
