//! The order of the events within the revision of a Txn.

use raftkv::api::Watch;
use raftkv::base::{LogIndex, Revision};

use super::client::await_port;
use super::*;
use crate::common::WAIT_MAX;

fn puts(keys: &[&str]) -> Vec<RequestOp> {
    keys.iter().map(|key| operation(request_op::Request::RequestPut(put_of(key, "v")))).collect()
}

fn delete(range: RangeRequest) -> RequestOp {
    let request = DeleteRangeRequest { key: range.key, range_end: range.range_end, prev_kv: false };
    operation(request_op::Request::RequestDeleteRange(request))
}

fn run(client: &mut GrpcClient, success: Vec<RequestOp>) -> i64 {
    revision(&client.call::<TxnResponse>(TXN, &TxnRequest { success, ..Default::default() }).header)
}

/// The keys of the events of one revision.
fn keys_at(client: &mut GrpcClient, watch: &WatchCreateRequest, start_revision: i64) -> Vec<String> {
    let stream = client.watch(WatchCreateRequest { start_revision, ..watch.clone() });
    let mut keys = Vec::new();
    loop {
        let answer: WatchResponse = client.receive(stream);
        let pairs = answer.events.into_iter().map(|event| event.kv.unwrap());
        let of_revision = pairs.filter(|pair| pair.mod_revision == start_revision);
        keys.extend(of_revision.map(|pair| String::from_utf8(pair.key.to_vec()).unwrap()));
        if !answer.fragment {
            client.cancel(stream);
            return keys;
        }
    }
}

#[test]
fn the_events_of_a_txn_keep_the_order_of_its_operations_through_restarts_and_snapshots() {
    let mut site = Site::prepare(1).start(LONG_TIMEOUT);
    let mut client = GrpcClient::to(&site.http(1));
    let watch = watch_of(range_below("app"));
    let released = run(&mut client, puts(&["app/releases/7", "other", "app/current"]));

    let never = Compare { key: bytes("absent"), version: 1, ..Default::default() };
    let inner = TxnRequest { compare: vec![never.clone()], failure: puts(&["app/z", "app/a"]), ..Default::default() };
    let nested = operation(request_op::Request::RequestTxn(inner));
    let failure = vec![delete(range_below("app/releases")), nested, delete(range_of("app/current"))];
    let txn = TxnRequest { compare: vec![never], success: puts(&["app/unused"]), failure };
    let withdrawn = revision(&client.call::<TxnResponse>(TXN, &txn).header);

    let check = |client: &mut GrpcClient| {
        assert_eq!(keys_at(client, &watch, released), ["app/releases/7", "app/current"]);
        assert_eq!(keys_at(client, &watch, withdrawn), ["app/releases/7", "app/z", "app/a", "app/current"]);
    };
    let restart = |site: &mut Site| {
        site.cluster.kill(1);
        site.cluster.spawn(1);
        site.cluster.leader();
        await_port(&site.http(1));
        GrpcClient::to(&site.http(1))
    };
    check(&mut client);
    client = restart(&mut site);
    check(&mut client);

    site.cluster.client().snapshot(&site.cluster.address(1), LogIndex::ZERO, WAIT_MAX).unwrap();
    check(&mut restart(&mut site));
    site.cluster.await_log(1, "a snapshot after entry", 1);
}

#[test]
fn a_large_revision_keeps_its_order_in_one_response_and_in_fragments() {
    const KEYS: usize = 6400;
    let (_site, mut client) = single_node();
    client.fill("k/old", KEYS, &"v".repeat(300));
    let early = numbered_key("k/old", 5000);
    let deletes = vec![delete(range_of(&early)), delete(range_below("k/old"))];
    let written = run(&mut client, [puts(&["k/z"]), deletes, puts(&["k/a"])].concat());

    let others = (0..KEYS).map(|number| numbered_key("k/old", number)).filter(|key| *key != early);
    let expected = Vec::from_iter(["k/z".into(), early.clone()].into_iter().chain(others).chain(["k/a".into()]));
    for fragment in [false, true] {
        let watch = WatchCreateRequest { prev_kv: true, fragment, ..watch_of(range_below("k")) };
        assert!(keys_at(&mut client, &watch, written) == expected, "with fragments: {fragment}");
    }
}

#[test]
fn a_watch_of_raftkv_gets_the_changes_of_a_txn_in_the_order_of_their_keys() {
    let (site, mut client) = single_node();
    let written = run(&mut client, puts(&["b", "a"]));
    let watch = Watch::prefix("").from_revision(Revision(written.cast_unsigned()));
    let changes = site.cluster.client().watch(watch).unwrap().next_changes().unwrap();
    assert_eq!(Vec::from_iter(changes.into_iter().map(|change| change.key)), ["a", "b"]);
}
