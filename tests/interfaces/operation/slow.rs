//! The slow requests of each protocol, in `SLOWLOG` and at `/v1/slow`, and the largest shares.

use raftkv_etcd::messages::etcdserverpb::{PutRequest, PutResponse, RangeRequest, RangeResponse};
use serde_json::Value;

use super::page_routes::fetch;
use crate::common::commands::{run, text};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};
use crate::compatibility::grpc::client::GrpcClient;
use crate::compatibility::resp::Redis;

#[test]
fn each_protocol_adds_its_requests_and_each_view_shows_them() {
    require!("curl");
    let site = Site::prepare(1).start(&["--slow-ms", "0"]);
    let mut redis = Redis::to(&site.cluster.address(1));
    site.cluster.client().without_session().put("frames", "hidden").unwrap();
    netcat(&site.cluster, 1).say("PUT lines hidden").hear("OK");
    site.succeed("curl -f -X PUT -H 'X-Raftkv: 1' -d hidden $HTTP/v1/kv/http");
    let put = PutRequest { key: "grpc".into(), value: "hidden".into(), ..Default::default() };
    let _: PutResponse = GrpcClient::to(&site.http(1)).call("/etcdserverpb.KV/Put", &put);
    redis.expect("SET redis hidden", "+OK");
    // The node notes a request after it has written the answer.
    redis.expect("PING", "+PONG");

    let body = site.succeed("curl -f $HTTP/v1/slow");
    let list: Value = serde_json::from_str(&body).unwrap();
    let requests = list["requests"].as_array().unwrap();
    let mut keys: Vec<&str> = requests.iter().filter_map(|slow| slow["key"].as_str()).collect();
    keys.sort_unstable();
    assert_eq!(keys, ["frames", "grpc", "http", "lines", "redis"]);
    assert!(requests.iter().all(|slow| slow["client"].as_str().unwrap().starts_with("127.0.0.1:")), "{body}");
    assert!(!body.contains("hidden"), "{body}");

    redis.expect("SLOWLOG LEN", &format!(":{}", requests.len()));
    let newest = redis.ask("SLOWLOG GET 1");
    let [entry] = &newest.items[..] else { panic!("{}", newest.flat()) };
    let kinds: String = entry.items.iter().map(|item| &item.text[..1]).collect();
    assert_eq!(kinds, ":::*$$");
    assert_eq!(redis.ask("SLOWLOG GET -1").items.len(), requests.len());
    assert!(redis.ask("SLOWLOG GET").flat().contains("redis"));
    redis.expect("SLOWLOG GET -2", "-ERR count should be");
    redis.expect("SLOWLOG RESET now", "-ERR wrong number of arguments");
    assert!(redis.ask("SLOWLOG HELP").flat().contains("RESET"));
    redis.expect("SLOWLOG LEN", &format!(":{}", requests.len()));
    redis.expect("SLOWLOG RESET;SLOWLOG LEN", ":0");
}

#[test]
fn each_view_names_a_client_with_many_short_connections() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let put = format!("PUT a {}", "v".repeat(4000));
    for _ in 0..20 {
        netcat(&site.cluster, 1).say(&put).hear("OK");
    }
    let list = fetch(&site, 1, "/v1/slow", "");
    assert_eq!(list["shares"][0]["address"], "127.0.0.1");
    site.expect(
        "curl -f $HTTP/metrics",
        0,
        "raftkv_client_share_ratio{rank=\"1\",user=\"\",address=\"127.0.0.1\"} 1\n",
    );
    eventually("raftkv slow names the client", || {
        text(&run(&site.cluster, &["slow"], "").stdout).contains("node 1:\n  100.0 %  client 127.0.0.1  (cost: ")
    });
}

#[test]
fn a_greedy_client_is_named_with_its_protocol_and_its_usual_request() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let value = "v".repeat(100_000);
    let is_named = |protocol: &str, request: &str| {
        let list = fetch(&site, 1, "/v1/slow", "");
        list["shares"][0]["protocol"] == protocol && list["shares"][0]["usual_request"] == request
    };
    let mut talk = netcat(&site.cluster, 1);
    eventually("the writer of lines is named", || {
        for _ in 0..10 {
            talk.say(&format!("PUT a {value}")).line();
        }
        is_named("lines", "put")
    });
    eventually("raftkv slow begins with the writer", || {
        let output = run(&site.cluster, &["slow"], "");
        let lines: Vec<&str> = text(&output.stdout).lines().collect();
        matches!(lines[..], ["largest clients of the last hour:", _, first, ..] if first.starts_with("127.0.0.1 "))
    });

    let mut grpc = GrpcClient::to(&site.http(1));
    eventually("the heavier reader of gRPC is named", || {
        for _ in 0..20 {
            let range = RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
            let _: RangeResponse = grpc.call("/etcdserverpb.KV/Range", &range);
        }
        is_named("grpc", "Range")
    });
}
