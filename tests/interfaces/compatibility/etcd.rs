//! etcd's gateway where a comparison can't judge it: large ranges, several watches, faults, and wrong input.

use raftkv::api::Request;
use raftkv::base::Operation;
use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::compatibility::resp::Redis;
use crate::compatibility::rest::{Gateway, revision};

const ALL: &str = r#""key":"AA==","range_end":"AA==""#;

fn create(fields: &str) -> String {
    format!(r#"{{"create_request":{{{fields}}}}}"#)
}

/// The id of the watch, and the revisions of the events.
fn events(message: Option<Value>) -> Value {
    let message = message.unwrap();
    let revisions = message["events"].as_array().into_iter().flatten().map(|event| event["kv"]["mod_revision"].clone());
    json!([message["watch_id"], revisions.collect::<Value>()])
}

#[test]
fn a_range_and_a_compaction_cover_many_pages() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let (mut client, mut gateway) = (site.cluster.client(), Gateway::to(&site.http(1)));
    for first in (0..10_000).step_by(500) {
        let put = |at| Operation::Put { key: format!("{at:04}").into(), value: vec![0; 1800].into() };
        client.call(&Request::Writes((first..first + 500).map(put).collect())).unwrap();
    }
    for (fields, count, first) in [
        (r#""keys_only":true"#, 10_000, "1"),
        (r#""limit":300,"sort_order":"DESCEND""#, 300, "10000"),
        (r#""limit":2,"sort_order":"DESCEND","sort_target":"MOD","max_mod_revision":7000"#, 2, "7000"),
    ] {
        let answer = gateway.succeed(&format!("kv/range {{{ALL},{fields}}}"));
        let found = json!([answer["kvs"].as_array().unwrap().len(), answer["kvs"][0]["mod_revision"], answer["count"]]);
        assert_eq!((found, answer["more"] == true), (json!([count, first, "10000"]), count < 10_000), "{fields}");
    }
    let whole = site.succeed(&format!("curl -f $HTTP/v3/kv/range -d '{{{ALL}}}' | tail -c 20"));
    assert!(whole.ends_with("],\"count\":\"10000\"}\n"), "{whole}");
    gateway.succeed(r#"kv/compaction {"revision":9999}"#);
    let messages: Vec<_> = Gateway::watch(&site.http(1), &create(&format!(r#"{ALL},"start_revision":9998"#))).collect();
    assert_eq!(
        json!([messages.len(), messages[1]["canceled"], messages[1]["compact_revision"]]),
        json!([2, true, "9999"])
    );
    let mut resumed = Gateway::watch(&site.http(1), &create(&format!(r#"{ALL},"start_revision":9999"#)));
    assert_eq!(events(resumed.nth(1)), json!([null, ["9999", "10000"]]));
    let deleted = gateway.succeed(&format!("kv/deleterange {{{ALL}}}"));
    assert_eq!((&deleted["deleted"], revision(&deleted)), (&json!("10000"), Some(10_001)));
}

#[test]
fn the_age_that_the_operator_has_set_applies_again_after_one_compaction() {
    let site = Site::prepare(1).start(&["--history-seconds", "1"]);
    site.succeed("raftkv put password first");
    Gateway::to(&site.http(1)).succeed(r#"kv/compaction {"revision":1}"#);
    site.succeed("raftkv put password leaked; raftkv put password new; raftkv put other 1");
    eventually("the leader trims", || !site.succeed("raftkv history password").contains("leaked"));
    site.expect("raftkv status", 0, "(--history-seconds)");
}

#[test]
fn the_history_reaches_back_to_a_compaction_within_the_space_that_the_data_leave() {
    let site = Site::prepare(1).start(&["--history-mib", "1", "--data-mib", "13"]);
    let (mut client, mut gateway) = (site.cluster.client(), Gateway::to(&site.http(1)));
    let mut random = raftkv::base::Random::new(1);
    let mut incompressible = || Vec::from_iter((0..16 * 1024).flat_map(|_| random.next().to_le_bytes()));
    let mut write = |count: usize| (0..count).for_each(|_| _ = client.put("k", incompressible()).unwrap());
    let mut has =
        |at: u64| gateway.ask(&format!(r#"kv/range {{"key":"aw==","keys_only":true,"revision":{at}}}"#)).0 == 200;
    write(16);
    eventually("the leader trims", || !has(1));
    Gateway::to(&site.http(1)).succeed(r#"kv/compaction {"revision":16}"#);
    let is_warned =
        || site.cluster.client().status(&site.cluster.address(1)).unwrap().problems.concat().contains("compact more");
    let written = (1..200).find(|_| {
        write(1);
        is_warned()
    });
    assert!(written.is_some_and(|count| count > 64), "the warning has come after {written:?} writes");
    site.cluster.await_log(1, "compact more often", 1);
    assert_eq!([15, 16, 17].map(&mut has), [false, true, true]);
    write(40);
    eventually("the leader trims beyond the room", || !has(16));
}

#[test]
fn a_burst_of_transactions_with_large_answers_closes_no_connection() {
    let site = Site::prepare(1).start(&["--request-timeout-ms", "60000"]);
    let mut idle = Redis::to(&site.cluster.address(1));
    (0..7).for_each(|key| idle.expect(&format!("SETRANGE {key} 1048575 x"), ":1048576"));
    let request = format!(r#"kv/txn {{"success":[{{"request_range":{{{ALL}}}}},{{"request_put":{{"key":"YQ=="}}}}]}}"#);
    std::thread::scope(|scope| {
        for mut gateway in (0..40).map(|_| Gateway::to(&site.http(1))) {
            let request = &request;
            scope.spawn(move || assert_eq!(gateway.succeed(request)["succeeded"], true));
        }
    });
    idle.expect("PING", "+PONG");
}

#[test]
fn a_transaction_gets_its_large_answer_although_other_clients_read_nothing() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let mut redis = Redis::to(&site.cluster.address(1));
    (0..7).for_each(|key| redis.expect(&format!("SETRANGE {key} 1048575 x"), ":1048576"));
    let txn = format!(r#"{{"success":[{{"request_range":{{{ALL}}}}},{{"request_put":{{"key":"YQ=="}}}}]}}"#);
    let mut deaf: Vec<_> = (0..7).map(|_| Gateway::to(&site.http(1))).collect();
    for gateway in &mut deaf {
        assert_eq!(gateway.status_of(&format!("kv/txn {txn}")), 200);
    }
    let answer: Value = site.succeed(&format!("curl -f $HTTP/v3/kv/txn -d '{txn}'")).parse().unwrap();
    assert_eq!(answer["responses"][0]["response_range"]["kvs"].as_array().unwrap().len(), 8);
}

#[test]
fn a_removed_node_ends_its_watches() {
    let site = Site::prepare(3).start(&[]);
    site.succeed("raftkv put a 1");
    let watch = Gateway::watch(&site.http(3), &create(ALL));
    site.succeed("raftkv member remove 3 --force");
    assert_eq!(watch.last().unwrap()["error"]["grpc_code"], 14);
}

#[test]
fn a_watch_can_begin_at_the_revision_of_a_read_in_a_restored_cluster() {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put a 1");
    crate::common::talk::back_up(&site.cluster);
    crate::common::talk::restore(&mut site.cluster);
    let read_at = revision(&Gateway::to(&site.http(1)).succeed(&format!("kv/range {{{ALL}}}"))).unwrap();
    site.succeed("raftkv put a 2");
    let mut watch = Gateway::watch(&site.http(1), &create(&format!(r#"{ALL},"start_revision":{read_at}"#)));
    assert_eq!(events(watch.nth(1)), json!([null, [(read_at + 1).to_string()]]));
}

#[test]
fn the_watches_of_one_stream_outlast_a_leader_and_a_lost_majority() {
    let mut site = Site::prepare(3).start(&[]);
    let leader = site.cluster.leader();
    let follower = leader % 3 + 1;
    site.succeed("raftkv put a 1; raftkv put c 1; raftkv delete c");
    let body =
        create(r#""key":"YQ==","start_revision":1,"watch_id":7"#) + &create(r#""key":"Yw==","filters":["NOPUT"]"#);
    let mut watch = Gateway::watch(&site.http(follower), &body);
    assert_eq!(events(watch.nth(2)), json!(["7", ["1"]]));
    site.cluster.kill(leader);
    site.succeed("raftkv put b 1; raftkv put c 1; raftkv delete c");
    assert_eq!(events(watch.next()), json!([null, ["6"]]));
    let strict = Gateway::watch_with(&site.http(follower), &create(ALL), "Grpc-Metadata-Hasleader: true\r\n");
    site.cluster.kill(follower % 3 + 1);
    assert_eq!(strict.last().unwrap()["error"]["grpc_code"], 14);
    let mut gateway = Gateway::to(&site.http(follower));
    assert_eq!(gateway.ask(r#"kv/put {"key":"YQ=="}"#).1["error"], "etcdserver: no leader");
    assert_eq!(gateway.succeed("maintenance/status")["errors"][0], "etcdserver: no leader");
    site.cluster.spawn(leader);
    site.succeed("raftkv put a 2 --timeout-ms 60000");
    assert_eq!(events(watch.next()), json!(["7", ["7"]]));
}

#[test]
fn the_messages_of_a_body_get_their_answers_and_a_quiet_watch_shows_progress() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put a 1");
    let body = [
        r#""watch_id":4"#,
        r#""watch_id":4"#,
        r#""key":"Yg==","range_end":"YQ==""#,
        r#""watch_id":5,"progress_notify":true"#,
    ]
    .map(create)
    .concat();
    let mut watch =
        Gateway::watch(&site.http(1), &(body + r#"{"cancel_request":{"watch_id":4}} {"progress_request":{}}"#));
    let brief = |message: Value| {
        format!("{} {} {}", message["watch_id"].as_str().unwrap(), message["created"], message["canceled"])
    };
    let answers: Vec<_> = watch.by_ref().take(6).map(brief).collect();
    assert_eq!(answers, ["4 true null", "-1 true true", "-1 true true", "5 true null", "4 null true", "-1 null null"]);
    site.succeed("raftkv put a 2");
    assert_eq!(revision(&watch.next().unwrap()), Some(2));
}

#[test]
fn each_watch_gets_a_large_revision_once_and_the_end_of_its_fragments() {
    let site = Site::prepare(1).start(&[]);
    let watch = Gateway::watch(&site.http(1), &(create(r#""key":"YQ==""#) + &create(ALL)));
    let writes = ["a", "b", "c", "d", "e"].map(|key| format!("SETRANGE {key} 1000000 x;")).concat();
    Redis::to(&site.cluster.address(1)).expect(&format!("MULTI;{writes}EXEC"), "*5");
    let brief =
        |message: Value| json!([message["watch_id"], message["events"].as_array().map(Vec::len), message["fragment"]]);
    assert_eq!(
        watch.skip(2).take(4).map(brief).collect::<Value>(),
        json!([[null, 1, null], ["1", 2, true], ["1", 2, true], ["1", 1, null]])
    );
}

#[test]
fn a_compaction_cancels_a_slow_watch_without_a_gap() {
    let site = Site::prepare(1).start(&[]);
    let (watch, mut client) = (Gateway::watch(&site.http(1), &create(ALL)), site.cluster.client());
    (0..30).for_each(|_| assert!(client.put("k", vec![0; 1 << 20]).is_ok()));
    Gateway::to(&site.http(1)).succeed(r#"kv/compaction {"revision":30}"#);
    let (_, last) = (1..).zip(watch).skip(1).find(|(at, message)| revision(message) != Some(*at)).unwrap();
    assert_eq!(last["compact_revision"], "30");
}

#[test]
fn each_node_names_the_http_ports_of_all_members() {
    require!("curl");
    let mut site = Site::prepare(3).secured();
    site.cluster.add_options(2, &["--http-advertise", "localhost:443"]);
    let site = site.start(&[]);
    let expected =
        [site.http(1), "localhost:443".into(), site.http(3)].map(|address| json!([format!("https://{address}")]));
    for node in 1..=3 {
        eventually("the node knows all ports", || {
            let list =
                site.succeed(&format!("curl $AS_CLIENT -d '' https://{}/v3/cluster/member/list", site.http(node)));
            let list: Value = list.parse().unwrap();
            list["members"].as_array().unwrap().iter().map(|member| &member["clientURLs"]).eq(&expected)
        });
    }
    site.expect("curl -d '' $HTTP/v3/cluster/member/list", 0, "tls_required");
}

#[test]
fn wrong_requests_get_their_cause_and_other_sites_stay_out() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let nested = format!("{}{{}}{}", r#"{"success":[{"request_txn":"#.repeat(20), "}]}".repeat(20));
    for (options, part) in [
        (r#"kv/put -d '{"key":"YQ=="}' -H 'Origin: http://other.test'"#, "other sites"),
        (r#"kv/put -d '{"key":"YQ=="}' -H 'Origin: null'"#, "other sites"),
        (r#"kv/put -d '{"key":"a"}'"#, "'key' needs a string in base64"),
        (r#"kv/put -d '{"key":"YQ==","lease":1.5}'"#, "'lease' needs a whole number"),
        (r#"kv/range -d '{"key":"YQ==","sort_order":"up"}'"#, "NONE, ASCEND, DESCEND"),
        ("kv/put -d key=a", "no JSON object"),
        ("kv/put", "only POST"),
        (&format!("kv/txn -d '{nested}'"), "nested levels"),
        ("watch -d '{}'", "create_request"),
        ("auth/authenticate -d '{}'", "authentication is not enabled"),
        ("maintenance/snapshot -d '{}'", "\"code\":12"),
    ] {
        site.expect(&format!("curl $HTTP/v3/{options}"), 0, part);
    }
    assert_eq!(site.succeed("raftkv list"), "");
    site.expect(
        "curl $HTTP/v3beta/kv/put -d '\u{feff}{\r\n\"key\":\"YQ==\",\"value\":\"aGVs\\nbG8=\"}'; raftkv get a",
        0,
        "hello",
    );
}
