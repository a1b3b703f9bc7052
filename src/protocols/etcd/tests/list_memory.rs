//! Large reads that the node ends, or that wait for memory.

use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{Operation, Request};
use raftkv_interthread::open_lists::{OpenList, StoreTotals};

use super::node::{Caller, Follower, GRPC};
use super::node_with_lease;
use crate::answer::UnsentPairs;
use crate::messages::etcdserverpb::range_request::SortTarget;
use crate::messages::etcdserverpb::*;
use crate::{CallError, CallHost, CallOptions, ClientLibrary, Code, Dialect};

const RANGE: &str = "/etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const TXN: &str = "/etcdserverpb.KV/Txn";
const GO: CallOptions = CallOptions { library: ClientLibrary::Go, ..GRPC };

fn filled_node() -> Follower {
    let mut node = node_with_lease();
    for key in 0..5000 {
        node.write(Request::Write(Operation::Put { key: format!("k{key:0100}").into(), value: vec![1; 1000].into() }));
    }
    node.meanwhile(|_| ());
    node
}

fn all() -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

fn two_ranges() -> TxnRequest {
    let request = RangeRequest { serializable: true, ..all() };
    let range = RequestOp { request: Some(request_op::Request::RequestRange(request)) };
    TxnRequest { success: vec![range; 2], ..Default::default() }
}

/// Leaves all output in the call.
fn read_to_end(node: &mut Follower, caller: &mut Caller) -> Result<(), CallError> {
    let mut received = BytesMut::new();
    while caller.end.is_none() {
        received.extend_from_slice(&caller.call.output().split());
        node.pass(Duration::from_millis(10), caller);
    }
    received.extend_from_slice(caller.call.output());
    *caller.call.output() = received;
    caller.end.clone().unwrap()
}

/// The store drops all records, and the lists may keep 1 MB.
fn run_short(node: &Follower) {
    for allocated_bytes in [0, 1 << 30] {
        node.open_lists().review(node.now, StoreTotals { allocated_bytes, stored_bytes: 0 }, 1_000_000);
    }
}

fn end_for_memory(node: &mut Follower, caller: &mut Caller) -> CallError {
    run_short(node);
    assert!(!node.open_lists().free_ended(1000), "the node has the references, and frees them in steps");
    assert!(node.open_lists().free_ended(10_000) && !node.open_lists().is_in_use());
    let status = read_to_end(node, caller).unwrap_err();
    assert!(status.code == Code::Unavailable && status.cause.contains("memory"), "{status:?}");
    status
}

fn fill_share(node: &Follower) -> [OpenList; 2] {
    [(); 2].map(|()| {
        let mut list = node.open_lists().open();
        list.park(Box::new(UnsentPairs::default()), 1 << 30);
        list.try_grow();
        list
    })
}

#[test]
fn each_kind_of_unread_list_gives_up_its_records_and_may_be_repeated() {
    let mut node = filled_node();
    let sorted = RangeRequest { sort_target: SortTarget::Mod.into(), ..all() };
    for options in [GRPC, GO, CallOptions { dialect: Dialect::Gateway, ..GRPC }] {
        for (path, request) in [
            (RANGE, all()),
            (RANGE, RangeRequest { keys_only: true, ..all() }),
            (RANGE, RangeRequest { revision: 4000, ..all() }),
            (RANGE, sorted.clone()),
            (RANGE_STREAM, sorted.clone()),
        ] {
            let mut caller = node.begin_with(options, path, &request);
            assert!(!end_for_memory(&mut node, &mut caller).is_in_doubt);
        }
    }
}

#[test]
fn a_stream_in_the_order_of_the_keys_keeps_too_little_to_be_ended() {
    let mut node = filled_node();
    let mut caller = node.begin(RANGE_STREAM, &all());
    run_short(&node);
    assert_eq!(read_to_end(&mut node, &mut caller), Ok(()));
    assert!(!node.open_lists().is_in_use());
}

#[test]
fn the_client_for_go_gets_a_whole_message_before_the_status_of_a_unary_call() {
    let mut node = filled_node();
    let mut caller = node.begin_with(GO, TXN, &two_ranges());
    assert!(!end_for_memory(&mut node, &mut caller).is_in_doubt);
    assert_eq!(caller.receive::<TxnResponse>().unwrap().responses.len(), 2);
    assert!(caller.call.output().is_empty());
}

#[test]
fn a_write_that_loses_its_previous_values_must_not_be_repeated() {
    for is_gathering in [false, true] {
        let mut node = filled_node();
        let _others = is_gathering.then(|| fill_share(&node));
        let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
        let mut caller = node.begin_with(GO, "/etcdserverpb.KV/DeleteRange", &delete);
        node.open_lists().end_all();
        let status = read_to_end(&mut node, &mut caller).unwrap_err();
        assert!(status.is_in_doubt && status.cause.matches("was applied").count() == 1, "{status:?}");
    }
}

#[test]
fn only_large_lists_wait_for_the_share_and_not_for_ever() {
    let mut node = filled_node();
    let others = fill_share(&node);
    let page: RangeResponse = node.call(RANGE, &RangeRequest { limit: 500, keys_only: true, ..all() });
    assert_eq!((page.kvs.len(), page.count), (500, 5000));

    node.visits = 0;
    let mut caller = node.begin(RANGE, &all());
    assert_eq!(read_to_end(&mut node, &mut caller).unwrap_err().code, Code::Unavailable);
    assert!(node.visits < 1000, "a waiting list has gathered {} keys", node.visits);

    let mut caller = node.begin(RANGE, &all());
    drop(others);
    assert_eq!(read_to_end(&mut node, &mut caller), Ok(()));
    assert_eq!(caller.receive::<RangeResponse>().unwrap().kvs.len(), 5000);
}
