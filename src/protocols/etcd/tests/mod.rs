//! Calls in situations that real nodes can't be brought into on purpose. `tests/interfaces` has the others.

mod health;
mod keep_alives;
mod leaderless;
mod limits;
mod list_memory;
mod node;
mod overload;
mod port_memory;
mod range_stream;
mod redirection;
mod resuming;
mod retries;
mod txn;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use node::Follower;
use raftkv_api::{Action, ErrorCode, Transaction};

use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::*;
use crate::messages::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest,
};
use crate::messages::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use crate::{CallError, CallHost};

const LOCK: &str = "/v3lockpb.Lock/Lock";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const LEASE: i64 = 7;

fn put(node: &mut Follower, key: &'static str) -> i64 {
    let answer: PutResponse = node.call("/etcdserverpb.KV/Put", &PutRequest { key: key.into(), ..Default::default() });
    answer.header.unwrap().revision
}

fn node_with_lease() -> Follower {
    let mut node = Follower::new();
    node.call::<()>("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id: LEASE, ttl: 600 });
    node
}

fn lock_request() -> LockRequest {
    LockRequest { name: "lock".into(), lease: LEASE }
}

fn watch_request(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

fn create_request() -> WatchRequest {
    watch_request(RequestUnion::CreateRequest(WatchCreateRequest { key: "a".into(), ..Default::default() }))
}

fn serializable_count(node: &mut Follower, key: bytes::Bytes) -> i64 {
    let range = RangeRequest { key, serializable: true, ..Default::default() };
    node.call::<RangeResponse>("/etcdserverpb.KV/Range", &range).count
}

#[test]
fn a_failed_lock_withdraws_its_key() {
    let mut node = node_with_lease();
    node.is_readable = false;
    let mut caller = node.begin(LOCK, &lock_request());
    assert!(node.leader.view().get(b"lock/7").is_some());
    node.pass(Duration::from_secs(11), &mut caller);
    assert!(matches!(&caller.end, Some(Err(status)) if status.cause.contains("lacks the data")), "{:?}", caller.end);
    assert!(node.leader.view().get(b"lock/7").is_none());
}

#[test]
fn a_serializable_read_sees_an_unlock_through_the_same_node() {
    let mut node = node_with_lease();
    let LockResponse { key, .. } = node.call(LOCK, &lock_request());
    assert_eq!(serializable_count(&mut node, key.clone()), 1);
    node.call::<()>("/v3lockpb.Lock/Unlock", &UnlockRequest { key: key.clone() });
    assert_eq!(serializable_count(&mut node, key), 0);
}

#[test]
fn a_serializable_read_sees_the_revocation_of_a_lease_through_the_same_node() {
    let mut node = node_with_lease();
    let LockResponse { key, .. } = node.call(LOCK, &lock_request());
    node.call::<()>("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id: LEASE });
    assert_eq!(serializable_count(&mut node, key), 0);
}

#[test]
fn a_node_without_a_leader_sends_no_progress() {
    let mut node = node_with_lease();
    let mut caller = node.begin(WATCH, &create_request());
    assert!(caller.receive::<WatchResponse>().unwrap().created);
    let progress = watch_request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    node.leaderless_since = Some(node.now());
    node.send(&mut caller, &progress);
    assert_eq!(caller.receive::<WatchResponse>(), None);
    node.leaderless_since = None;
    node.send(&mut caller, &progress);
    assert_eq!(caller.receive::<WatchResponse>().unwrap().watch_id, -1);
}

#[test]
fn a_progress_request_is_answered_at_a_revision_that_changes_no_key() {
    let mut node = node_with_lease();
    let mut caller = node.begin(WATCH, &create_request());
    assert!(caller.receive::<WatchResponse>().unwrap().created);
    node.lags = true;
    node.write(Transaction::new().then(Action::put("b", "")).then(Action::delete("b")).into());
    node.send(&mut caller, &watch_request(RequestUnion::ProgressRequest(WatchProgressRequest {})));
    assert_eq!(caller.receive::<WatchResponse>(), None);
    node.meanwhile(|node| node.lags = false);
    node.run(&mut caller);
    let progress: WatchResponse = caller.receive().expect("the node has reached the confirmed revision");
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, 2));
}

#[test]
fn events_do_not_wait_until_the_client_stops_sending_messages() {
    const OTHER_WATCHES: usize = 3000;
    let mut node = node_with_lease();
    let mut caller = node.begin(WATCH, &create_request());
    node.meanwhile(|node| _ = put(node, "a"));
    let other = WatchCreateRequest { key: "b".into(), ..Default::default() };
    let message = prost::Message::encode_to_vec(&watch_request(RequestUnion::CreateRequest(other)));
    (0..OTHER_WATCHES).for_each(|_| caller.call.on_message(message.clone().into()));
    let responses = Vec::from_iter(std::iter::from_fn(|| {
        node.run(&mut caller);
        caller.receive::<WatchResponse>()
    }));
    assert_eq!(responses.iter().filter(|response| response.created).count(), 1 + OTHER_WATCHES);
    let event_position = responses.iter().position(|response| !response.events.is_empty()).unwrap();
    assert!(event_position < OTHER_WATCHES / 2, "{event_position}");
}

#[test]
fn a_watch_ends_if_its_node_stays_unreadable() {
    let mut node = node_with_lease();
    node.is_readable = false;
    let mut caller = node.begin(WATCH, &create_request());
    node.pass(Duration::from_secs(29), &mut caller);
    assert_eq!(caller.end, None);
    node.pass(Duration::from_secs(1), &mut caller);
    let stalled = CallError::from_code(ErrorCode::Timeout, "this node can't read its data; ask another node");
    assert_eq!(caller.end, Some(Err(stalled)));
}

#[test]
fn an_observer_sees_the_value_of_the_oldest_revision() {
    let mut node = node_with_lease();
    let campaign = CampaignRequest { name: "vote".into(), lease: LEASE, value: "first".into() };
    let CampaignResponse { leader, .. } = node.call("/v3electionpb.Election/Campaign", &campaign);
    let mut caller = node.begin("/v3electionpb.Election/Observe", &LeaderRequest { name: "vote".into() });
    assert_eq!(caller.receive::<LeaderResponse>().unwrap().kv.unwrap().value, "first");
    node.meanwhile(|node| {
        node.call::<()>("/v3electionpb.Election/Proclaim", &ProclaimRequest { leader, value: "second".into() });
        node.trim(node.known_revision());
    });
    node.run(&mut caller);
    assert_eq!(caller.receive::<LeaderResponse>().unwrap().kv.unwrap().value, "second");
}

#[test]
fn a_diverged_node_lists_the_alarm_of_its_probes() {
    let mut node = node_with_lease();
    node.is_readable = false;
    let AlarmResponse { alarms, .. } = node.call("/etcdserverpb.Maintenance/Alarm", &AlarmRequest::default());
    assert_eq!(Vec::from_iter(alarms.iter().map(AlarmMember::alarm)), [AlarmType::Corrupt]);
}

#[test]
fn a_follower_that_applies_nothing_acknowledges_no_write_and_keeps_no_lock() {
    let mut node = node_with_lease();
    node.is_stalled = true;
    let caller = node.begin("/etcdserverpb.KV/Put", &PutRequest { key: "a".into(), ..Default::default() });
    assert!(matches!(&caller.end, Some(Err(status)) if status.cause.contains("was applied")), "{:?}", caller.end);
    let mut caller = node.begin(LOCK, &lock_request());
    node.pass(Duration::from_secs(11), &mut caller);
    assert!(matches!(caller.end, Some(Err(_))) && node.leader.view().get(b"lock/7").is_none());
}

#[test]
fn a_plain_get_has_the_answer_of_a_range_with_its_key() {
    let mut node = node_with_lease();
    for (key, bytes, lease) in [("a", 0, 0), ("b", 200, LEASE), ("c", 5000, 0)] {
        let put = PutRequest { key: key.into(), value: vec![1; bytes].into(), lease, ..Default::default() };
        node.call::<()>("/etcdserverpb.KV/Put", &put);
    }
    for key in ["a", "b", "c", "d"] {
        let [get, range] = [String::new(), format!("{key}z")].map(|end| {
            let asked = RangeRequest { key: key.into(), range_end: end.into(), limit: 1, ..Default::default() };
            node.call::<RangeResponse>("/etcdserverpb.KV/Range", &asked)
        });
        assert_eq!(get, range);
        assert_eq!(get.kvs.len(), usize::from(key != "d"));
    }
}

#[test]
fn an_observer_passes_revisions_that_only_the_leader_has_lost() {
    let mut node = node_with_lease();
    let campaign = CampaignRequest { name: "vote".into(), lease: LEASE, value: "first".into() };
    let CampaignResponse { leader, .. } = node.call("/v3electionpb.Election/Campaign", &campaign);
    let mut caller = node.begin("/v3electionpb.Election/Observe", &LeaderRequest { name: "vote".into() });
    assert_eq!(caller.receive::<LeaderResponse>().unwrap().kv.unwrap().value, "first");
    node.meanwhile(|node| {
        node.call::<()>("/v3electionpb.Election/Proclaim", &ProclaimRequest { leader, value: "second".into() });
        node.call::<()>("/etcdserverpb.KV/Put", &PutRequest { key: "a".into(), ..Default::default() });
        node.lost_before = node.known_revision().next();
    });
    node.run(&mut caller);
    assert_eq!(caller.receive::<LeaderResponse>().unwrap().kv.unwrap().value, "second");
}

#[test]
fn a_watch_is_slow_until_its_client_has_taken_its_events_and_each_event_counts_once() {
    for fragment in [false, true] {
        let mut node = node_with_lease();
        let create = |prev_kv| {
            let asked =
                WatchCreateRequest { key: "a".into(), range_end: "b".into(), prev_kv, fragment, ..Default::default() };
            watch_request(RequestUnion::CreateRequest(asked))
        };
        let mut caller = node.begin(WATCH, &create(false));
        node.send(&mut caller, &create(true));
        let large_put = |key: &'static str| RequestOp {
            request: Some(request_op::Request::RequestPut(PutRequest {
                key: key.into(),
                value: vec![1; 700_000].into(),
                ..Default::default()
            })),
        };
        let txn = TxnRequest { success: vec![large_put("a1"), large_put("a2")], ..Default::default() };
        // With the previous values, the second revision is too large for one buffer.
        node.meanwhile(|node| (0..2).for_each(|_| node.call::<()>("/etcdserverpb.KV/Txn", &txn)));
        node.run(&mut caller);
        let counters = node.watch_counters();
        assert_eq!(counters.slow_watches.load(Relaxed), 2);
        while !std::mem::take(caller.call.output()).is_empty() {
            node.run(&mut caller);
        }
        assert_eq!([&counters.slow_watches, &counters.sent_events].map(|count| count.load(Relaxed)), [0, 8]);
    }
}
