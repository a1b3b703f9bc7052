//! The two translations of a Txn.

use raftkv_api::Request;

use super::{Follower, put};
use crate::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use crate::messages::etcdserverpb::request_op::Request::{RequestDeleteRange, RequestPut, RequestRange};
use crate::messages::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};

/// Runs Kubernetes' update on a new node. Returns the answer, and the write that the node has got.
fn update(compare: Vec<Compare>) -> (TxnResponse, Request) {
    let mut node = Follower::new();
    for key in ["present", "present", "other"] {
        put(&mut node, key);
    }
    let key = compare[0].key.clone();
    let write = RequestPut(PutRequest { key: key.clone(), value: "new".into(), ..Default::default() });
    let read = RequestRange(RangeRequest { key, ..Default::default() });
    let [success, failure] = [write, read].map(|request| vec![RequestOp { request: Some(request) }]);
    let answer = node.call("/etcdserverpb.KV/Txn", &TxnRequest { compare, success, failure });
    (answer, node.last_write.unwrap())
}

fn compares(key: &'static str, target: CompareTarget, result: CompareResult) -> impl Iterator<Item = Compare> {
    (0..5).map(move |number| Compare {
        key: key.into(),
        target: target.into(),
        result: result.into(),
        version: number,
        create_revision: number,
        mod_revision: number,
        ..Default::default()
    })
}

#[test]
fn a_compare_and_swap_needs_no_routine_and_gets_the_same_answer() {
    for target in [CompareTarget::Mod, CompareTarget::Create, CompareTarget::Version] {
        for result in [CompareResult::Equal, CompareResult::NotEqual, CompareResult::Less, CompareResult::Greater] {
            for compare in compares("present", target, result).chain(compares("absent", target, result)) {
                let (answer, write) = update(vec![compare.clone()]);
                // A repeated comparison keeps the meaning, but needs a routine.
                let (expected, routine) = update(vec![compare.clone(); 2]);
                assert!(matches!((write, routine), (Request::Transaction(_), Request::Routine(_))), "{compare:?}");
                assert_eq!(answer, expected, "{compare:?}");
            }
        }
    }
}

/// Runs a Txn that puts these keys, and deletes each range `a..b`. Returns whether its last write has asked the store to keep their order.
fn keeps_order(node: &mut Follower, keys: &[&'static str]) -> bool {
    let operation = |key: &'static str| match key.split_once("..") {
        Some((key, end)) => {
            RequestDeleteRange(DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false })
        }
        None => RequestPut(PutRequest { key: key.into(), ..Default::default() }),
    };
    let success = keys.iter().map(|key| RequestOp { request: Some(operation(key)) }).collect();
    let answer: TxnResponse = node.call("/etcdserverpb.KV/Txn", &TxnRequest { success, ..Default::default() });
    assert_eq!(answer.responses.len(), keys.len());
    matches!(&node.last_write, Some(Request::Routine(routine)) if routine.demands().keeps_write_order)
}

#[test]
fn only_a_txn_with_unsorted_writes_asks_for_its_order() {
    let mut node = Follower::new();
    assert!(!keeps_order(&mut node, &["a", "b", "c"]));
    assert!(keeps_order(&mut node, &["a", "c", "b"]));
}

#[test]
fn the_delete_of_an_inverted_range_hides_no_unsorted_writes() {
    assert!(keeps_order(&mut Follower::new(), &["c", "d..a", "b"]));
}
