//! How long calls wait for a leader, and which requests they repeat.

use std::time::Duration;

use raftkv_api::{ErrorCode, Operation, Request};

use super::node::GRPC;
use super::{LEASE, node_with_lease};
use crate::messages::etcdserverpb::*;
use crate::{CallOptions, Dialect};

const PUT: &str = "/etcdserverpb.KV/Put";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const KEEP: LeaseKeepAliveRequest = LeaseKeepAliveRequest { id: LEASE };
const MOMENT: Duration = Duration::from_millis(10);
const WITH_LEADER: CallOptions = CallOptions { requires_leader: true, ..GRPC };

fn put() -> PutRequest {
    PutRequest { key: "a".into(), ..Default::default() }
}

#[test]
fn both_dialects_wait_for_a_leader_as_long_as_etcd_does() {
    for dialect in [Dialect::Grpc, Dialect::Gateway] {
        for (election_timeout_ms, wait_s) in [(150, 7), (1000, 7), (5000, 15)] {
            let mut node = node_with_lease();
            node.election_timeout = Duration::from_millis(election_timeout_ms);
            node.leaderless_since = Some(node.now);
            let options = CallOptions { dialect, ..GRPC };
            let [mut served, mut refused] = [(); 2].map(|()| node.begin_with(options, PUT, &put()));
            node.pass(Duration::from_secs(wait_s) - MOMENT, &mut refused);
            assert_eq!(refused.end, None, "{dialect:?}, {election_timeout_ms} ms");
            node.pass(MOMENT, &mut refused);
            assert_eq!(refused.end.unwrap().unwrap_err().message, "etcdserver: no leader");
            node.leaderless_since = None;
            node.pass(Duration::ZERO, &mut served);
            assert_eq!(served.end, Some(Ok(())));
        }
    }
}

#[test]
fn an_open_stream_that_requires_a_leader_outlasts_an_election_but_a_new_call_is_refused() {
    let mut node = node_with_lease();
    let mut stream = node.begin_with(WITH_LEADER, KEEP_ALIVE, &KEEP);
    node.leaderless_since = Some(node.now);
    node.send(&mut stream, &KEEP);
    assert_eq!(stream.end, None);
    for dialect in [Dialect::Grpc, Dialect::Gateway] {
        let new = node.begin_with(CallOptions { dialect, ..WITH_LEADER }, KEEP_ALIVE, &KEEP);
        assert!(matches!(new.end, Some(Err(_))), "{dialect:?}");
    }
    node.has_lost_leader = true;
    node.pass(MOMENT, &mut stream);
    assert_eq!(stream.end.unwrap().unwrap_err().message, "etcdserver: no leader");
}

#[test]
fn a_keep_alive_without_an_answer_is_repeated_but_no_other_write() {
    for code in [ErrorCode::Timeout, ErrorCode::OutcomeUnknown] {
        let mut node = node_with_lease();
        node.failures.push(code);
        let mut stream = node.begin(KEEP_ALIVE, &KEEP);
        node.pass(MOMENT, &mut stream);
        assert_eq!(stream.receive::<LeaseKeepAliveResponse>().map(|answer| answer.ttl), Some(600), "{code:?}");
        node.failures.push(code);
        assert_eq!(node.begin(PUT, &put()).end.unwrap().unwrap_err().message, "etcdserver: request timed out");
    }
}

#[test]
fn a_node_that_lags_denies_a_read_only_after_it_has_caught_up() {
    for is_granted in [true, false] {
        let mut node = node_with_lease();
        node.lags = true;
        node.write(Request::Write(Operation::Put { key: "a".into(), value: "new".into() }));
        let latest = node.leader.view().revision();
        node.denies_before = if is_granted { latest } else { latest.next() };
        let mut reader = node.begin("/etcdserverpb.KV/Range", &RangeRequest { key: "a".into(), ..Default::default() });
        assert_eq!(reader.end, None);
        node.meanwhile(|node| node.lags = false);
        node.pass(MOMENT, &mut reader);
        if is_granted {
            assert_eq!(reader.receive::<RangeResponse>().unwrap().kvs[0].value, "new");
        } else {
            assert_eq!(reader.end.unwrap().unwrap_err().message, "etcdserver: permission denied");
        }
    }
}
