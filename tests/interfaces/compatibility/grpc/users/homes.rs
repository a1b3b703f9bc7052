//! A user with a home sees a store of its own.

use raftkv_etcd::messages::mvccpb::KeyValue;
use raftkv_etcd::messages::v3electionpb::*;
use raftkv_etcd::messages::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use request_op::Request::*;
use response_op::Response::*;

use super::*;

/// Returns the client of a user with the home `home/`. Keys lie on both sides of the home.
fn at_home(mode: AccessMode) -> (Guarded, GrpcClient) {
    let mut guarded = Guarded::start(1, mode);
    guarded.add_user(NewUser {
        name: "ada".into(),
        home: bytes("home/"),
        roles: vec!["home".into()],
        ..NewUser::default()
    });
    for key in ["a", "home", "home0"] {
        guarded.root.put(key, "outside").unwrap();
    }
    let ada = guarded.log_in("ada", 1);
    (guarded, ada)
}

fn everything() -> RangeRequest {
    RangeRequest { range_end: bytes("\0"), ..range_of("\0") }
}

fn keys<'a>(pairs: impl IntoIterator<Item = &'a KeyValue>) -> Vec<&'a str> {
    pairs.into_iter().map(|pair| str::from_utf8(&pair.key).unwrap()).collect()
}

#[test]
fn ranges_transactions_and_watches_stay_in_the_home() {
    for mode in [AccessMode::Off, AccessMode::On] {
        let (mut guarded, mut ada) = at_home(mode);
        let stream = ada.watch(WatchCreateRequest { prev_kv: true, ..watch_of(everything()) });
        guarded.root.put("z", "outside").unwrap();
        ada.put("a", "1");
        assert!(guarded.root.get("home/a").unwrap().is_some());
        assert_eq!(ada.refusal(PUT, &put_of("", "v")), ended(3, "etcdserver: key is not provided"));

        let compare = vec![Compare { key: bytes("a"), target: 3, value: bytes("1"), ..Default::default() }];
        let replace = RequestPut(PutRequest { prev_kv: true, ..put_of("a", "2") });
        let success = [replace, RequestPut(put_of("b", "3")), RequestRange(everything())].map(operation).to_vec();
        let answer: TxnResponse = ada.call(TXN, &TxnRequest { compare, success, failure: Vec::new() });
        let answers: Vec<_> = answer.responses.into_iter().filter_map(|one| one.response).collect();
        let [ResponsePut(put), _, ResponseRange(range)] = &answers[..] else { panic!("{answers:?}") };
        assert_eq!((keys(&put.prev_kv), keys(&range.kvs)), (vec!["a"], vec!["a", "b"]));
        let last = ada.range(RangeRequest { limit: 1, sort_order: 2, sort_target: 2, ..everything() });
        assert_eq!((keys(&last.kvs), last.count), (vec!["b"], 2));
        assert_eq!(ada.range(RangeRequest { count_only: true, ..everything() }).count, 2);

        let all = DeleteRangeRequest { key: bytes("\0"), range_end: bytes("\0"), prev_kv: true };
        assert_eq!(keys(&ada.call::<DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", &all).prev_kvs), ["a", "b"]);
        assert!(["a", "home", "home0"].iter().all(|key| guarded.root.get(*key).unwrap().is_some()));
        let mut events = Vec::new();
        while events.len() < 5 {
            events.extend(ada.receive::<WatchResponse>(stream).events);
        }
        assert_eq!(keys(events.iter().flat_map(|event| &event.kv)), ["a", "a", "b", "a", "b"]);
        assert_eq!(keys(events.iter().flat_map(|event| &event.prev_kv)), ["a", "a", "b"]);
    }
}

#[test]
fn leases_locks_and_elections_stay_in_the_home() {
    let (mut guarded, mut ada) = at_home(AccessMode::On);
    ada.grant(7);
    let LockResponse { key, .. } = ada.call("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("lock"), lease: 7 });
    assert!(key == "lock/7" && guarded.root.get("home/lock/7").unwrap().is_some());
    let lease = LeaseTimeToLiveRequest { id: 7, keys: true };
    assert_eq!(ada.call::<LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive", &lease).keys, ["lock/7"]);
    ada.call::<()>("/v3lockpb.Lock/Unlock", &UnlockRequest { key });

    let campaign = CampaignRequest { name: bytes("vote"), lease: 7, value: bytes("first") };
    let CampaignResponse { leader, .. } = ada.call("/v3electionpb.Election/Campaign", &campaign);
    assert_eq!(leader.as_ref().unwrap().key, "vote/7");
    let observer = ada.begin("/v3electionpb.Election/Observe", &LeaderRequest { name: bytes("vote") });
    assert_eq!(keys(&ada.receive::<LeaderResponse>(observer).kv), ["vote/7"]);
    ada.call::<()>(
        "/v3electionpb.Election/Proclaim",
        &ProclaimRequest { leader: leader.clone(), value: bytes("second") },
    );
    assert_eq!(keys(&ada.receive::<LeaderResponse>(observer).kv), ["vote/7"]);
    ada.call::<()>("/v3electionpb.Election/Resign", &ResignRequest { leader });
    assert_eq!(ada.range(everything()).count, 0);
}
