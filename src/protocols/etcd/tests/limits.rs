//! The operator's limits for calls.

use raftkv_base::limits::TRANSACTION_KEYS_MAX;

use super::*;
use crate::messages::etcdserverpb::request_op::Request::{self, RequestDeleteRange, RequestPut, RequestRange};
use crate::messages::etcdserverpb::response_op::Response::ResponseRange;

const TXN: &str = "/etcdserverpb.KV/Txn";

fn txn(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..Default::default() }
}

fn put_of(key: usize) -> Request {
    RequestPut(PutRequest { key: key.to_string().into(), ..Default::default() })
}

fn refusal(node: &mut Follower, request: &TxnRequest) -> String {
    node.begin(TXN, request).end.unwrap().unwrap_err().message
}

#[test]
fn a_txn_takes_as_many_operations_as_the_operator_allows() {
    let mut node = Follower::new();
    for count in [2, TRANSACTION_KEYS_MAX] {
        node.limits.txn_operations_max = count;
        assert_eq!(node.call::<TxnResponse>(TXN, &txn((0..count).map(put_of))).responses.len(), count);
        assert!(refusal(&mut node, &txn((0..=count).map(put_of))).contains("too many operations"));
    }
}

#[test]
fn each_read_of_a_long_txn_shows_only_the_earlier_writes() {
    let mut node = Follower::new();
    node.limits.txn_operations_max = 600;
    let get = |key: usize| RequestRange(RangeRequest { key: key.to_string().into(), ..Default::default() });
    let answer: TxnResponse = node.call(TXN, &txn((0..200).flat_map(|key| [get(key), put_of(key), get(key)])));
    let counts = answer.responses.into_iter().filter_map(|operation| match operation.response {
        Some(ResponseRange(range)) => Some(range.count),
        _ => None,
    });
    assert_eq!(counts.collect::<Vec<_>>(), [0, 1].repeat(200));
}

#[test]
fn a_txn_must_not_put_and_delete_one_key() {
    for end in ["", "2"] {
        let delete =
            || RequestDeleteRange(DeleteRangeRequest { key: "1".into(), range_end: end.into(), prev_kv: false });
        for operations in [[put_of(1), delete()], [delete(), put_of(1)]] {
            assert!(refusal(&mut Follower::new(), &txn(operations)).contains("duplicate key"));
        }
    }
}

#[test]
fn a_small_limit_on_requests_refuses_writes_but_no_ranges() {
    let mut node = Follower::new();
    node.limits.write_bytes_max = 20;
    put(&mut node, "short");
    assert_eq!(refusal(&mut node, &txn((0..9).map(put_of))), "etcdserver: request is too large");
    assert_eq!(serializable_count(&mut node, vec![b'k'; 100].into()), 0);
}

#[test]
fn a_quiet_watch_gets_progress_at_the_operators_interval() {
    for interval in [Duration::from_millis(100), Duration::from_secs(600)] {
        let mut node = Follower::new();
        node.limits.progress_interval = interval;
        let create = WatchCreateRequest { key: "a".into(), progress_notify: true, ..Default::default() };
        let mut caller = node.begin(WATCH, &watch_request(RequestUnion::CreateRequest(create)));
        assert!(caller.receive::<WatchResponse>().unwrap().created);
        for is_due in [false, true, false, true] {
            node.end_wait();
            node.pass(interval / 2, &mut caller);
            assert_eq!(caller.receive::<WatchResponse>().is_some(), is_due);
        }
    }
}
