//! HTTP/2 on real nodes: compression, deadlines, and the paths that are no gRPC.

use raftkv_etcd::messages::v3lockpb::{LockRequest, LockResponse};

use super::client::ended;
use super::*;
use crate::common::{eventually, require};

#[test]
fn compressed_messages_work_in_calls_and_streams() {
    let (_site, mut client) = single_node();
    client.metadata.push(("grpc-encoding", "gzip"));
    let watch = client.watch(watch_of(range_of("k")));
    for count in [1, 50_000] {
        let value: String = (0..count).map(|number| number.to_string()).collect();
        client.put("k", &value);
        assert_eq!(client.receive::<WatchResponse>(watch).events[0].kv.as_ref().unwrap().value, value);
    }
}

#[test]
fn a_waiter_leaves_its_queue_at_its_deadline_with_a_status_that_no_client_repeats() {
    require!("curl");
    const LOCK: &str = "/v3lockpb.Lock/Lock";
    let (site, mut client) = single_node();
    client.grant(1);
    client.grant(2);
    client.call::<LockResponse>(LOCK, &LockRequest { name: bytes("job"), lease: 1 });
    let mut waiter = GrpcClient::to(&site.http(1));
    waiter.metadata.push(("grpc-timeout", "300m"));
    // On a loaded machine, the deadline may pass between the headers and the message.
    eventually("the deadline follows the put", || {
        let end = waiter.refusal(LOCK, &LockRequest { name: bytes("job"), lease: 2 });
        end == ended(UNAVAILABLE, "etcdserver: request timed out")
    });
    site.expect(
        r#"curl $HTTP/v3/election/campaign -H 'Grpc-Timeout: 1m' -d '{"name":"am9i","lease":2}'"#,
        0,
        "request timed out",
    );
    eventually("only the holder is left", || client.range(range_below("job")).count == 1);
}

#[test]
fn a_client_that_offers_both_versions_gets_each_path_in_http2() {
    require!("curl");
    let site = Site::prepare(1).secured().start(LONG_TIMEOUT);
    site.succeed("head -c 1048576 /dev/urandom > large");
    let cases = [
        ("/", 200, "content-security-policy"),
        ("/metrics", 200, "raftkv_"),
        ("/ready", 200, "x-content-type-options: nosniff"),
        ("/v1/kv/k -X PUT -H X-Raftkv:1 -d one", 200, "etag: \"1\""),
        ("/v1/kv/k -I", 200, "content-length: 3"),
        ("/v1/kv/k -H 'If-None-Match: \"1\"'", 304, "date: "),
        ("/v1/kv/k -X DELETE", 403, "X-Raftkv"),
        ("/v1/kv/k -H 'Host: other.test'", 403, "no name of this node"),
        ("/v1/kv/large -H X-Raftkv:1 -T large", 200, "etag"),
        ("/v1/kv/piped -H X-Raftkv:1 -T - < large", 200, "etag"),
        (r#"/v3/kv/range -d '{"key":"aw=="}'"#, 200, "b25l"),
        (r#"/v3/lease/keepalive -d '{"ID":7}'"#, 200, "result"),
        ("/nothing", 404, "unknown"),
    ];
    for (arguments, status, part) in cases {
        let answer = site.expect(&format!("curl -i $AS_CLIENT https://$HTTP{arguments}"), 0, part);
        assert!(answer.contains(&format!("HTTP/2 {status}")), "{arguments}: {answer}");
    }
    site.succeed("curl $AS_CLIENT https://$HTTP/v1/kv/piped | cmp - large");
    site.expect("curl -i --cacert certs/client/ca.pem https://$HTTP/v1/kv/k", 0, "HTTP/2 403");
    // The large values follow the first event, so curl notices the closed pipe.
    site.expect("curl -N $AS_CLIENT https://$HTTP/v1/watch?from=1 | head -c 500", 0, "\"one\"");
    let watch = r#"{"create_request":{"key":"aw==","range_end":"AA==","start_revision":1}}"#;
    site.expect(&format!("curl -N $AS_CLIENT https://$HTTP/v3/watch -d '{watch}' | head -c 900"), 0, "b25l");
}

#[test]
fn a_login_holds_only_for_the_streams_that_have_its_header() {
    require!("curl");
    let site = Site::prepare(1).secured().start(LONG_TIMEOUT);
    site.succeed(
        "export RAFTKV_CERTS=certs/client RAFTKV_NEW_PASSWORD=long-password
         raftkv put k v; raftkv user add root --role root; raftkv auth enable",
    );
    let requests = ["-u root:long-password", "", "-u root:long-password", "-u root:wrong"].map(|login| {
        let report = "-o /dev/null -w '%{http_version} %{num_connects} %{http_code},'";
        format!("--noproxy '*' $AS_CLIENT {login} {report} https://$HTTP/v1/kv/k")
    });
    assert_eq!(site.succeed(&format!("curl {}", requests.join(" --next "))), "2 1 200,2 0 401,2 0 200,2 0 401,");
}
