//! The routes behind the live page: folders, TTLs, the activity and the events.

use raftkv::api::Request;
use raftkv::base::Operation;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};

/// Repeats a request that an election has failed, unless it may have written.
#[track_caller]
pub fn fetch(site: &Site, node: usize, target: &str, options: &str) -> Value {
    let curl = format!("curl -H X-Raftkv:1 -w '%{{http_code}}' {options} '{}{target}'", site.http(node));
    let mut answer = Value::Null;
    eventually(&curl, || {
        let output = site.succeed(&curl);
        let (body, status) = output.split_at(output.len() - 3);
        answer = serde_json::from_str(body).unwrap();
        !(matches!(status, "503" | "504") && answer["error"]["applied"] == "no")
    });
    answer
}

/// One field of each object in a list.
#[track_caller]
pub fn column(answer: &Value, list: &str, field: &str) -> Value {
    let objects = answer[list].as_array().unwrap_or_else(|| panic!("{answer}"));
    objects.iter().map(|object| object[field].clone()).collect()
}

fn put_all(site: &Site, keys: impl IntoIterator<Item = String>) {
    let puts = keys.into_iter().map(|key| Operation::Put { key: key.into(), value: "v".into() });
    site.cluster.client().call(&Request::Writes(puts.collect())).unwrap();
}

/// A new cluster needs a moment to reach the feature level of the routes.
fn start(nodes: usize) -> Site {
    let site = Site::prepare(nodes).start(&[]);
    site.succeed("raftkv status --wait --timeout-ms 60000");
    for node in 1..=nodes {
        eventually("a listing", || fetch(&site, node, "/v1/folder", "")["entries"] == json!([]));
    }
    site
}

#[test]
fn a_follower_lists_folders_keys_and_databases_in_pages() {
    require!("curl");
    let mut site = start(2);
    let leader = site.cluster.leader();
    let get = |target: &str| fetch(&site, 3 - leader, target, "");
    put_all(&site, ["a", "a/", "a//x", "a/c", "a0"].map(String::from));
    put_all(&site, (0..50).map(|number| format!("a/b/{number:04000}")));
    let select = "*2\r\n$6\r\nSELECT\r\n$2\r\n12\r\n*3\r\n$3\r\nSET\r\n$3\r\nk/1\r\n$1\r\nv\r";
    eventually("a key in database 12", || {
        let mut redis = netcat(&site.cluster, leader);
        redis.say(select).line().starts_with("+OK") && redis.line().starts_with("+OK")
    });

    let root = get("/v1/folder");
    assert_eq!(column(&root, "entries", "key"), json!(["a", null, "a0", null]));
    assert_eq!(column(&root, "entries", "keys"), json!([null, 53, null, 1]));
    assert_eq!(column(&root, "entries", "database"), json!([null, null, null, 12]));
    let databases = get("/v1/databases");
    assert_eq!(column(&databases, "databases", "keys"), json!([55, 1]));
    assert_eq!(databases["databases"][1]["prefix"], root["entries"][3]["folder"]);

    let first = get("/v1/folder?prefix=a/&limit=2");
    let second = get(first["next"].as_str().unwrap());
    assert_eq!(column(&first, "entries", "folder"), json!([null, "a//"]));
    assert_eq!(column(&second, "entries", "folder"), json!(["a/b/", null]));
    assert!(second["next"].is_null());
    let previewed = get(get("/v1/folder?prefix=a/&limit=2&previews")["next"].as_str().unwrap());
    assert_eq!(column(&previewed, "entries", "preview"), json!([null, "v"]));
    let long = get("/v1/folder?prefix=a/b/");
    let lengths = [&long, &get(long["next"].as_str().unwrap())].map(|page| page["entries"].as_array().unwrap().len());
    assert_eq!(lengths, [32, 18]);
    for query in ["prefix=a/&from=z", "key=absent", "prefix=%FF%00"] {
        assert_eq!(get(&format!("/v1/folder?{query}"))["entries"], json!([]), "{query}");
    }
    for target in [
        "folder?limit=0",
        "folder?limit=201",
        "folder?key=",
        "folder?key=a&prefix=a",
        "folder?prefix=%",
        "databases?x",
        "access?x",
        "activity?after=-1",
        "load",
        "load?id=9",
        "user?key=a&prefix=a",
    ] {
        assert_eq!(get(&format!("/v1/{target}"))["error"]["code"], "bad_arguments", "{target}");
    }
}

#[test]
fn keys_that_resemble_those_of_redis_are_listed_once() {
    require!("curl");
    let site = start(1);
    let mut client = site.cluster.client();
    for end in ["\0redis", "redis/", "redis/1/k", "redis/1x/k", "redis/2/k", "redis/a"] {
        client.put([b"f/", &[0xff; 12][..], end.as_bytes()].concat(), "v").unwrap();
    }
    let listing = fetch(&site, 1, "/v1/folder?prefix=f/", "");
    assert_eq!(column(&listing, "entries", "keys"), json!([null, null, 1, 1, 1, null]));
    assert_eq!(column(&listing, "entries", "database"), json!([null, null, 1, null, 2, null]));
}

#[test]
fn a_put_keeps_the_ttl_or_the_lease_under_its_conditions() {
    require!("curl");
    let site = start(1);
    let put =
        |target: &str, header: &str| fetch(&site, 1, &format!("/v1/kv/{target}"), &format!("-X PUT -d new {header}"));
    let lease = fetch(&site, 1, "/v3/lease/grant", r#"-d '{"TTL":3600}'"#)["ID"].take();
    put(&format!("leased?lease={}", lease.as_str().unwrap()), "");
    let unchanged = format!("-H If-Match:{}", put("timed?ttl=1h", "")["revision"]);
    let revisions = [("leased", "-H 'If-Match: *'"), ("new", "-H 'If-None-Match: *'"), ("timed", &unchanged)]
        .map(|(key, header)| put(&format!("{key}?ttl=keep"), header)["revision"].take());
    for (key, header) in [("absent", "-H 'If-Match: *'"), ("new", "-H 'If-None-Match: *'"), ("timed", &unchanged)] {
        assert_eq!(put(&format!("{key}?ttl=keep"), header)["error"]["code"], "unmet", "{key}");
    }
    for target in ["new?ttl=keep&lease=1", "?key=&ttl=keep"] {
        assert_eq!(put(target, "")["error"]["code"], "bad_arguments", "{target}");
    }
    let listing = fetch(&site, 1, "/v1/folder", "");
    assert_eq!(column(&listing, "entries", "mod_revision"), json!(revisions));
    assert_eq!(column(&listing, "entries", "lease"), json!([lease, null, null]));
    assert_eq!([0, 1, 2].map(|entry| listing["entries"][entry]["ttl_ms"].is_u64()), [true, false, true]);
}

#[test]
fn a_node_keeps_the_rates_and_latencies_of_both_ports() {
    require!("curl");
    let site = start(1);
    let mut lines = netcat(&site.cluster, 1);
    let mut activity = Value::Null;
    eventually("a sample with reads and writes", || {
        lines.say("PUT k v").line();
        site.succeed("curl $HTTP/v1/kv/k");
        activity = fetch(&site, 1, "/v1/activity", "");
        let fields = ["reads_per_second", "writes_per_second", "read_p50_us", "write_p99_us"];
        activity["samples"]
            .as_array()
            .unwrap()
            .iter()
            .any(|sample| fields.iter().all(|field| sample[field].as_f64() > Some(0.0)))
    });
    let later = fetch(&site, 1, &format!("/v1/activity?after={}", activity["cursor"]), "");
    assert_eq!(later["samples"] == json!([]), later["cursor"] == activity["cursor"]);
}

#[test]
fn a_node_reports_the_load_of_another_member_with_the_requests_of_pages_apart() {
    require!("curl");
    let site = start(2);
    let total = |field: &str| {
        let load = fetch(&site, 1, "/v1/load?id=2", "");
        let samples = load["samples"].as_array().cloned().unwrap_or_default();
        // The listings of `start` come before the first request of a page.
        let later = samples.iter().skip_while(|sample| sample["page_requests"] == 0).skip(1);
        later.map(|sample| sample[field].as_u64().unwrap()).sum::<u64>()
    };
    let mut lines = netcat(&site.cluster, 2);
    eventually("samples with a page's reads and a client's writes", || {
        site.succeed(&format!("curl -H 'X-Raftkv: page' {}/v1/kv/k", site.http(2)));
        lines.say("PUT k v").line();
        total("page_requests") >= 10 && total("writes") > 0
    });
    // A sample can end between the two counts of one request.
    assert!(total("reads") < total("page_requests") / 2);
}

#[test]
fn a_follower_reports_elections_outages_restarts_and_changes_of_members() {
    require!("curl");
    let mut site = start(3);
    let await_event = |site: &Site, kind: &str, node: usize| {
        eventually(kind, || {
            let activity = fetch(site, 1, "/v1/activity", "");
            activity["events"].as_array().unwrap().iter().any(|event| event["kind"] == kind && event["node"] == node)
        })
    };
    let await_down = |site: &Site, ids: Value| {
        eventually(&format!("down: {ids}"), || column(&fetch(site, 1, "/v1/activity", ""), "down", "id") == ids)
    };
    site.cluster.make_leader(2);
    await_event(&site, "started", 1);
    await_event(&site, "leader_elected", 2);
    // A follower notices that another follower hangs when its fitness reports stop. The first report shows as a round trip.
    eventually("a report of node 3", || {
        let metrics = site.succeed(&format!("curl '{}/metrics'", site.http(1)));
        let count = "etcd_network_peer_round_trip_time_seconds_count{To=\"3\"} ";
        metrics.lines().filter_map(|line| line.strip_prefix(count)).any(|round_trips| round_trips != "0")
    });
    site.cluster.signal(3, Signal::STOP);
    await_down(&site, json!([3]));
    site.cluster.kill(3);
    site.cluster.spawn(3);
    await_event(&site, "restarted", 3);
    await_event(&site, "node_up", 3);
    site.cluster.kill(3);
    await_down(&site, json!([3]));
    site.succeed("raftkv member remove 3 --timeout-ms 60000");
    await_event(&site, "member_removed", 3);
    await_down(&site, json!([]));
    site.cluster.kill(2);
    await_event(&site, "leader_lost", 1);
}
