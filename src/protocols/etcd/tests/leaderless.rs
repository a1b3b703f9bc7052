//! The answers of a node without a leader.

use std::time::Duration;

use super::node::Follower;
use super::{put, serializable_count};
use crate::messages::etcdserverpb::compare::CompareTarget;
use crate::messages::etcdserverpb::*;
use crate::status::Code;

const TXN: &str = "/etcdserverpb.KV/Txn";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

fn cut_off_after_a_put() -> Follower {
    let mut node = Follower::new();
    put(&mut node, "a");
    node.leaderless_since = Some(node.now);
    node
}

fn read_of_a(serializable: bool) -> RequestOp {
    let range = RangeRequest { key: "a".into(), serializable, ..Default::default() };
    RequestOp { request: Some(request_op::Request::RequestRange(range)) }
}

#[test]
fn a_follower_shows_an_acknowledged_write_after_the_loss_of_its_majority() {
    assert_eq!(serializable_count(&mut cut_off_after_a_put(), "a".into()), 1);
}

#[test]
fn a_transaction_of_serializable_reads_compares_and_reads_without_a_leader() {
    let mut node = cut_off_after_a_put();
    for (version, expected) in [(1, (true, 1)), (2, (false, 2))] {
        let compare = Compare { key: "a".into(), target: CompareTarget::Version.into(), version, ..Default::default() };
        let txn =
            TxnRequest { compare: vec![compare], success: vec![read_of_a(true)], failure: vec![read_of_a(true); 2] };
        let answer: TxnResponse = node.call(TXN, &txn);
        assert_eq!((answer.succeeded, answer.responses.len()), expected);
    }
}

#[test]
fn any_other_transaction_waits_for_a_leader() {
    let mixed = TxnRequest { compare: Vec::new(), success: vec![read_of_a(true)], failure: vec![read_of_a(false)] };
    for txn in [mixed, TxnRequest::default()] {
        assert_eq!(cut_off_after_a_put().begin(TXN, &txn).end, None);
    }
}

#[test]
fn a_node_reports_its_status_only_if_it_knows_its_revision() {
    let mut restarted = Follower::new();
    restarted.is_readable = false;
    restarted.leaderless_since = Some(restarted.now);
    let refusal = restarted.begin(STATUS, &()).end.unwrap().unwrap_err();
    assert_eq!(refusal.code, Code::Unavailable);
    assert!(refusal.cause.contains("does not know its revision"), "{refusal:?}");
}

#[test]
fn the_errors_of_a_status_are_a_missing_leader_and_alarms_but_no_other_problem() {
    let mut node = Follower::new();
    put(&mut node, "a");
    assert_eq!(node.call::<StatusResponse>(STATUS, &()).errors, [""; 0]);
    node.is_readable = false;
    assert_eq!(node.call::<StatusResponse>(STATUS, &()).errors, ["memberID:1 alarm:CORRUPT "]);
    node.leaderless_since = Some(node.now);
    let mut caller = node.begin(STATUS, &());
    node.pass(Duration::from_secs(60), &mut caller);
    let status: StatusResponse = caller.receive().unwrap();
    assert_eq!(status.errors, ["etcdserver: no leader", "memberID:1 alarm:CORRUPT "]);
}
