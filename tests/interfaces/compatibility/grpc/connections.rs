//! The limits on the connections of gRPC, and their ends.

use std::io::{Read, Write};

use raftkv::base::limits::{HTTP_BUFFERED_BYTES_MAX, HTTP_CONNECTIONS_MAX};
use raftkv_etcd::messages::v3lockpb::LockRequest;

use super::client::ended;
use super::*;
use crate::common::site::connect;
use crate::common::{eventually, require};

fn watcher(address: &str) -> GrpcClient {
    let mut client = GrpcClient::to(address);
    client.watch(watch_of(range_of("k")));
    client
}

#[test]
fn a_displaced_connection_gets_a_goaway_that_names_its_last_call() {
    require!("curl");
    let site = Site::prepare(1).start(&["--http-connections-max", "1"]);
    let mut first = GrpcClient::to(&site.http(1));
    first.put("k", "v");
    site.succeed("curl -f $HTTP/livez");
    assert_eq!(first.await_goaway(), (1, 0));
}

#[test]
fn a_lease_is_kept_alive_at_a_port_that_is_full_of_watches() {
    let site = Site::prepare(1).start(&["--http-connections-max", "8"]);
    let _watchers = [(); 7].map(|()| watcher(&site.http(1)));
    let mut client = GrpcClient::to(&site.http(1));
    client.grant(7);
    assert_eq!(client.refusal(WATCH, &create(watch_of(range_of("k")))), ended(8, "etcdserver: too many requests"));
    let stream = client.begin("/etcdserverpb.Lease/LeaseKeepAlive", &LeaseKeepAliveRequest { id: 7 });
    assert_eq!(client.receive::<LeaseKeepAliveResponse>(stream).ttl, 3600);
}

#[test]
fn quiet_watchers_leave_the_buffers_free_at_the_default_limit() {
    require!("curl");
    const WATCHERS: usize = 50;
    let (site, _) = single_node();
    let _watchers = [(); WATCHERS].map(|()| watcher(&site.http(1)));
    let sample = site.succeed("curl $HTTP/metrics | sed -n 's/^raftkv_buffered_bytes //p'");
    let each_bytes = sample.trim().parse::<usize>().unwrap() / WATCHERS;
    assert!(each_bytes * HTTP_CONNECTIONS_MAX < HTTP_BUFFERED_BYTES_MAX / 3, "{each_bytes}");
}

#[test]
fn a_removed_node_sends_its_clients_away_and_completes_no_handshake_without_a_request() {
    require!("curl");
    let site = Site::prepare(2).start(LONG_TIMEOUT);
    let mut client = watcher(&site.http(1));
    let [holder, waiter] = [1, 2].map(|lease| {
        client.grant(lease);
        LockRequest { name: bytes("l"), lease }
    });
    client.call::<()>("/v3lockpb.Lock/Lock", &holder);
    let waiting = client.begin("/v3lockpb.Lock/Lock", &waiter);
    eventually("the second call waits", || client.range(range_below("l")).count == 2);
    site.succeed("raftkv member remove 1");
    assert!(client.try_receive::<()>(waiting).is_err());
    client.await_goaway();
    let mut balancer = connect(&site.http(1));
    balancer.write_all(&frames::greeting(1 << 20)).unwrap();
    assert_eq!(balancer.read(&mut [0]).unwrap(), 0);
    site.succeed("curl -f --http2-prior-knowledge $HTTP/metrics");
}
