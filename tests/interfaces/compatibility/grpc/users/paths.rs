//! The indirect ways to a key, and the end of a right.

use request_op::Request::*;

use super::*;

const CANCELED: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

/// `ada` may use `own/`, and only write `drop/`.
fn with_ada(nodes: usize) -> Guarded {
    let mut guarded = Guarded::start(nodes, AccessMode::On);
    guarded.add_with_rules("ada", &[(Permission::ReadWrite, "own/"), (Permission::Write, "drop/")]);
    guarded
}

fn txn_of(success: Vec<request_op::Request>) -> TxnRequest {
    TxnRequest { success: success.into_iter().map(operation).collect(), ..Default::default() }
}

fn to_the_end(key: &str) -> RangeRequest {
    RangeRequest { range_end: bytes("\0"), ..range_of(key) }
}

#[test]
fn no_kind_of_read_passes_the_rules() {
    let mut guarded = with_ada(3);
    let past = guarded.log_in("root", 1).put("secret", "1");
    for node in guarded.leader_and_follower() {
        let mut ada = guarded.log_in("ada", node);
        for range in [
            RangeRequest { serializable: true, ..range_of("secret") },
            RangeRequest { revision: past, ..range_of("secret") },
            RangeRequest { count_only: true, ..range_below("drop") },
            RangeRequest { keys_only: true, limit: 1, ..to_the_end("own/") },
        ] {
            assert_eq!(ada.refusal(RANGE, &range), denied(), "{range:?}");
            assert_eq!(ada.refusal(TXN, &txn_of(vec![RequestRange(range)])), denied());
        }
        assert_eq!(ada.range(RangeRequest { serializable: true, ..range_below("own") }).count, 0);

        let stream = ada.open(WATCH);
        let watches = [range_below("own"), to_the_end("own/"), range_of("own/a")];
        ada.send_all(stream, &watches.map(|range| create(watch_of(range))));
        for reason in ["", CANCELED, ""] {
            let answer: WatchResponse = ada.receive(stream);
            assert_eq!(
                (answer.created, answer.canceled, &answer.cancel_reason[..]),
                (true, !reason.is_empty(), reason)
            );
        }
    }
}

#[test]
fn a_refused_read_refuses_the_write_of_the_same_call() {
    let mut guarded = with_ada(3);
    let mut root = guarded.log_in("root", 1);
    let before = root.put("drop/a", "secret");
    let put = || RequestPut(put_of("own/a", "v"));
    let replace = PutRequest { prev_kv: true, ..put_of("drop/a", "v") };
    let take = DeleteRangeRequest { key: bytes("drop/a"), prev_kv: true, ..Default::default() };
    let is_new = |key| vec![Compare { key: bytes(key), ..Default::default() }];
    for node in guarded.leader_and_follower() {
        let mut ada = guarded.log_in("ada", node);
        assert_eq!(ada.refusal(PUT, &replace), denied());
        assert_eq!(ada.refusal("/etcdserverpb.KV/DeleteRange", &take), denied());
        let failure = vec![operation(RequestRange(range_of("drop/a")))];
        for txn in [
            txn_of(vec![RequestPut(replace.clone())]),
            txn_of(vec![RequestDeleteRange(take.clone())]),
            txn_of(vec![put(), RequestTxn(txn_of(vec![RequestRange(range_of("drop/a"))]))]),
            txn_of(vec![put(), RequestTxn(txn_of(vec![RequestPut(put_of("other", "v"))]))]),
            TxnRequest { compare: is_new("drop/a"), ..txn_of(vec![put()]) },
            TxnRequest { compare: is_new("own/a"), failure, ..txn_of(vec![put()]) },
        ] {
            assert_eq!(ada.refusal(TXN, &txn), denied(), "{txn:?}");
        }
        let lock = raftkv_etcd::messages::v3lockpb::LockRequest { name: bytes("drop"), lease: 0 };
        assert_eq!(ada.refusal("/v3lockpb.Lock/Lock", &lock), denied());
    }
    assert_eq!(revision(&root.range(range_of("own/a")).header), before);
}

#[test]
fn the_lease_of_another_user_is_out_of_reach() {
    let guarded = with_ada(1);
    let (mut root, mut ada) = (guarded.log_in("root", 1), guarded.log_in("ada", 1));
    root.grant(1);
    ada.grant(2);
    assert_eq!(ada.refusal(PUT, &PutRequest { lease: 1, ..put_of("own/a", "v") }), denied());
    let listed: LeaseLeasesResponse = ada.call("/etcdserverpb.Lease/LeaseLeases", &());
    assert_eq!(listed.leases, [LeaseStatus { id: 2 }]);
    root.call::<()>(PUT, &PutRequest { lease: 2, ..put_of("secret", "v") });
    for id in [1, 2] {
        let keys = LeaseTimeToLiveRequest { id, keys: true };
        assert_eq!(ada.refusal("/etcdserverpb.Lease/LeaseTimeToLive", &keys), denied());
        assert_eq!(ada.refusal("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id }), denied());
    }
}

#[test]
fn a_removed_right_cancels_only_its_watch_and_a_removed_user_ends_the_stream() {
    for at in 0..2 {
        let mut guarded = Guarded::start(3, AccessMode::On);
        guarded.add_with_rules("ada", &[(Permission::Read, "a/"), (Permission::Read, "b/")]);
        let node = guarded.leader_and_follower()[at];
        let (mut root, mut ada) = (guarded.log_in("root", node), guarded.log_in("ada", node));
        let stream = ada.watch(watch_of(range_below("a")));
        ada.send(stream, &create(watch_of(range_below("b"))));
        assert!(ada.receive::<WatchResponse>(stream).created);
        root.put("a/leader", "first");
        assert_eq!(ada.receive::<WatchResponse>(stream).events.len(), 1);
        let election = raftkv_etcd::messages::v3electionpb::LeaderRequest { name: bytes("a") };
        let observer = ada.begin("/v3electionpb.Election/Observe", &election);
        ada.receive::<()>(observer);

        guarded.change(AccessChange::RemoveRule { role: "ada".into(), range: KeyRange::prefix("a/") });
        root.put("a/leader", "secret");
        root.put("b/key", "v");
        let canceled: WatchResponse = ada.receive(stream);
        assert_eq!((canceled.watch_id, canceled.canceled, &canceled.cancel_reason[..]), (0, true, CANCELED));
        assert_eq!(ada.receive::<WatchResponse>(stream).watch_id, 1);
        assert_eq!(ada.end_of(observer), denied());

        guarded.change(AccessChange::RemoveUser { user: "ada".into() });
        assert_eq!(ada.end_of(stream), invalid_token());
    }
}

#[test]
fn a_rate_counts_serializable_reads_too() {
    let mut guarded = with_ada(1);
    guarded.change(AccessChange::SetRate { user: "ada".into(), requests_per_second: 1 });
    let mut ada = guarded.log_in("ada", 1);
    let range = RangeRequest { serializable: true, ..range_of("own/a") };
    let refusal = (0..100).find_map(|_| ada.try_call::<()>(RANGE, &range).err());
    assert_eq!(refusal, Some(ended(8, "etcdserver: too many requests")));
}
