//! The services Lease, Lock and Election.

use raftkv_etcd::messages::v3electionpb::*;
use raftkv_etcd::messages::v3lockpb::*;

use super::client::ended;
use super::*;
use crate::common::{eventually, require};

#[test]
fn a_lost_lease_has_no_time_to_live_and_causes_no_error() {
    let (_site, mut client) = single_node();
    client.grant(7);
    client.grant(8);
    client.call::<()>(PUT, &PutRequest { lease: 8, ..put_of("a", "v") });
    client.call::<()>("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id: 8 });
    assert_eq!(client.range(range_of("a")).count, 0);

    let stream = client.open("/etcdserverpb.Lease/LeaseKeepAlive");
    for _ in 0..2 {
        client.send_all(stream, &[7, 8, 9, 7].map(|id| LeaseKeepAliveRequest { id }));
        for expected in [(7, 3600), (8, 0), (9, 0), (7, 3600)] {
            let answer: LeaseKeepAliveResponse = client.receive(stream);
            assert_eq!((answer.id, answer.ttl), expected);
        }
    }
    client.end_input(stream);
    assert_eq!(client.end_of(stream), ended(0, ""));

    let [kept, lost]: [LeaseTimeToLiveResponse; 2] = [7, 8]
        .map(|id| client.call("/etcdserverpb.Lease/LeaseTimeToLive", &LeaseTimeToLiveRequest { id, keys: false }));
    assert!(kept.ttl > 0 && kept.granted_ttl == 3600, "{kept:?}");
    assert_eq!(lost.ttl, -1);
    let refusal = client.refusal(PUT, &PutRequest { lease: 8, ..put_of("a", "v") });
    assert_eq!(refusal, ended(5, "etcdserver: requested lease not found"));
}

#[test]
fn a_lock_passes_to_its_waiters_in_order_and_skips_a_canceled_one() {
    let (_site, mut client) = single_node();
    let queue = client.watch(watch_of(range_below("l")));
    let [first, canceled, last] = [1, 2, 3].map(|lease| {
        client.grant(lease);
        let stream = client.begin("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("l"), lease });
        client.receive::<WatchResponse>(queue);
        stream
    });
    let held: LockResponse = client.receive(first);
    assert_eq!(held.key, "l/1");
    // The node answers in the order of its log. After this write, each waiter knows its place.
    client.put("other", "v");
    client.cancel(canceled);
    let left: WatchResponse = client.receive(queue);
    assert_eq!(left.events[0].kv.as_ref().unwrap().key, "l/2");

    let released: UnlockResponse = client.call("/v3lockpb.Lock/Unlock", &UnlockRequest { key: held.key });
    let held: LockResponse = client.receive(last);
    assert_eq!((held.key, revision(&held.header)), (bytes("l/3"), revision(&released.header)));
}

#[test]
fn the_cancel_of_an_earlier_call_leaves_the_key_of_a_later_one() {
    let (_site, mut client) = single_node();
    let queue = client.watch(watch_of(range_below("l")));
    (1..=2).for_each(|lease| client.grant(lease));
    let [holder, earlier, later] = [1, 2, 2].map(|lease| {
        let stream = client.begin("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("l"), lease });
        client.receive::<WatchResponse>(queue);
        stream
    });
    let held: LockResponse = client.receive(holder);
    client.put("other", "v");
    client.cancel(earlier);
    client.put("other", "v");
    client.call::<UnlockResponse>("/v3lockpb.Lock/Unlock", &UnlockRequest { key: held.key });
    assert_eq!(client.receive::<LockResponse>(later).key, "l/2");
}

#[test]
fn an_observer_sees_each_value_of_each_leader() {
    const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
    const PROCLAIM: &str = "/v3electionpb.Election/Proclaim";
    const LEADER: &str = "/v3electionpb.Election/Leader";
    let (_site, mut client) = single_node();
    client.grant(1);
    client.grant(2);
    let election = LeaderRequest { name: bytes("e") };
    let candidate = |lease, value| CampaignRequest { name: bytes("e"), lease, value: bytes(value) };
    assert_eq!(client.refusal(LEADER, &election), ended(2, "election: no leader"));
    let observer = client.begin("/v3electionpb.Election/Observe", &election);
    let observed = |client: &mut GrpcClient| client.receive::<LeaderResponse>(observer).kv.unwrap().value;

    let CampaignResponse { leader, .. } = client.call(CAMPAIGN, &candidate(1, "first"));
    assert_eq!(observed(&mut client), "first");
    let rival = client.begin(CAMPAIGN, &candidate(2, "rival"));
    let proclamation = ProclaimRequest { leader: leader.clone(), value: bytes("second") };
    client.call::<()>(PROCLAIM, &proclamation);
    assert_eq!(observed(&mut client), "second");

    client.call::<()>("/v3electionpb.Election/Resign", &ResignRequest { leader });
    assert_eq!(client.receive::<CampaignResponse>(rival).leader.unwrap().lease, 2);
    assert_eq!(observed(&mut client), "rival");
    assert_eq!(client.call::<LeaderResponse>(LEADER, &election).kv.unwrap().value, "rival");
    assert_eq!(client.refusal(PROCLAIM, &proclamation), ended(2, "election: not leader"));
}

#[test]
fn a_member_that_stops_removes_its_waiters_and_no_holder() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.client().put("ready", "").unwrap();
    for (round, stops_leader) in [(1, false), (2, true)] {
        let leader = site.cluster.leader();
        let node = if stops_leader { leader } else { leader % 3 + 1 };
        let (mut client, mut other) = (GrpcClient::to(&site.http(node)), GrpcClient::to(&site.http(node % 3 + 1)));
        let [holder, locking, campaigning, by_http1, by_http2] = [1, 2, 3, 4, 5].map(|lease| 10 * round + lease);
        (holder..=by_http2).for_each(|lease| client.grant(lease));
        client.call::<()>("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("job"), lease: holder });
        let waiting = [
            client.begin("/v3lockpb.Lock/Lock", &LockRequest { name: bytes("job"), lease: locking }),
            client.begin(
                "/v3electionpb.Election/Campaign",
                &CampaignRequest { name: bytes("job"), lease: campaigning, value: bytes("v") },
            ),
        ];
        let http = site.http(node);
        let post =
            |lease, path| format!("-d '{{\"name\": \"am9i\", \"lease\": {lease}}}' {http}/v3/{path} >/dev/null 2>&1");
        site.succeed(&format!("(exec >/dev/null 2>&1; curl {}) &", post(by_http1, "lock/lock")));
        site.succeed(&format!(
            "(exec >/dev/null 2>&1; curl --http2-prior-knowledge {}) &",
            post(by_http2, "election/campaign")
        ));
        eventually("all calls wait", || client.range(range_below("job")).count == 5);

        assert_eq!(site.cluster.stop(node), Some(0));
        assert!(waiting.into_iter().all(|stream| client.try_receive::<()>(stream).is_err()));
        eventually("only the holder is left", || other.range(range_below("job")).count == 1);
        assert_eq!(other.range(range_below("job")).kvs[0].lease, holder);
        site.cluster.spawn(node);
        site.cluster.client().end_lease(raftkv::base::LeaseId(holder.cast_unsigned())).unwrap();
        site.cluster.converge();
    }
}
