//! Streams of a process that was stopped, as with its virtual machine.

use std::time::Duration;

use raftkv_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use raftkv_etcd::messages::etcdserverpb::*;
use rustix::process::Signal;

use super::{PUT_A, gateway, leader_of, signal};
use crate::common::eventually;
use crate::compatibility::grpc::client::GrpcClient;
use crate::compatibility::rest::Gateway;
use crate::swap::{members, start_all};

/// With the settings of [`streams_outlast_a_pause`], a node that is silent for this long seems to hang.
const PAUSE: Duration = Duration::from_secs(4);
const KEEP: LeaseKeepAliveRequest = LeaseKeepAliveRequest { id: 7 };

/// Stops the leader, and as many other members as `stopped` has beyond one.
fn streams_outlast_a_pause(count: usize, stopped: usize) {
    let mut all = members(count);
    for member in &mut all {
        member.flag("--watch-progress-notify-interval=200ms").variable("RAFTKV_NODE_REQUEST_TIMEOUT_MS", "1500");
    }
    start_all(&mut all);
    let leader = leader_of(&all);
    all.swap(0, leader);
    let member = &all[0];
    let mut client = GrpcClient::to(&member.client_address());
    let grant = LeaseGrantRequest { id: KEEP.id, ttl: 600 };
    // A write may time out on a loaded machine.
    eventually("the lease exists", || {
        client.try_call::<()>("/etcdserverpb.Lease/LeaseGrant", &grant).map_or_else(|end| end.0 == 9, |()| true)
    });
    let create = WatchCreateRequest { key: "a".into(), ..Default::default() };
    let watch = client.open("/etcdserverpb.Watch/Watch");
    client.send(watch, &WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    assert!(client.receive::<WatchResponse>(watch).created);
    let mut in_gateway = Gateway::watch(&member.client_address(), r#"{"create_request":{"key":"YQ=="}}"#);
    assert_eq!(in_gateway.next().unwrap()["created"], true);
    let keep_alive = client.open("/etcdserverpb.Lease/LeaseKeepAlive");
    client.send(keep_alive, &KEEP);

    all[..stopped].iter().for_each(|member| signal(member, Signal::STOP));
    std::thread::sleep(PAUSE);
    all[..stopped].iter().for_each(|member| signal(member, Signal::CONT));

    assert_eq!(client.receive::<LeaseKeepAliveResponse>(keep_alive).ttl, 600);
    eventually("a put succeeds", || gateway(member).ask(PUT_A).0 == 200);
    assert_eq!(client.receive::<WatchResponse>(watch).events[0].kv.as_ref().unwrap().value, "1");
    assert_eq!(in_gateway.next().unwrap()["events"][0]["kv"]["value"], "MQ==");
}

#[test]
fn streams_outlast_a_pause_of_the_only_member() {
    streams_outlast_a_pause(1, 1);
}

#[test]
fn streams_outlast_a_pause_of_their_leader() {
    streams_outlast_a_pause(3, 1);
}

#[test]
fn streams_outlast_a_pause_of_all_members() {
    streams_outlast_a_pause(3, 3);
}
