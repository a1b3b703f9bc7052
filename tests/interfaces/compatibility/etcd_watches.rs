//! The progress of the gateway's watches, and watches on an idle cluster. A real etcd 3.4 is the reference where it can be.

use std::io::{Write, read_to_string};

use raftkv::base::Revision;
use serde_json::{Value, json};

use crate::common::site::{Site, connect};
use crate::common::{eventually, require};
use crate::compatibility::etcd_compared::{has_etcd, start_etcd};
use crate::compatibility::rest::{Gateway, revision};

const ALL: &str = r#""key":"AA==","range_end":"AA==""#;
const PUT_A: &str = r#"kv/put {"key":"YQ==","value":"MQ=="}"#;
const PROGRESS_REQUEST: &str = r#"{"progress_request":{}}"#;

fn create(fields: &str) -> String {
    format!(r#"{{"create_request":{{{fields}}}}}"#)
}

/// Writes a history of several pages, up to revision 9.
fn write_backlog(address: &str) {
    let (mut gateway, put) =
        (Gateway::to(address), format!(r#"kv/put {{"key":"YQ==","value":"{}"}}"#, "A".repeat(1 << 20)));
    gateway.succeed(r#"kv/range {"key":"YQ=="}"#);
    while revision(&gateway.succeed(&put)) < Some(9) {}
}

fn is_progress_of(id: &str, message: &Value) -> bool {
    message["watch_id"] == id && message["created"].is_null() && message["events"].is_null()
}

/// Waits until the history has dropped all revisions before the `current` one.
fn await_idleness(site: &Site, current: u64) {
    let mut client = site.cluster.client();
    eventually("the history is empty", || client.get_at("a", Revision(current - 1)).is_err());
}

#[test]
fn a_new_watch_beside_a_slow_one_gets_the_progress_that_etcd_gives_it() {
    if !has_etcd() {
        return;
    }
    let site = Site::prepare(1).start(&[]);
    let (_etcd, etcd) = start_etcd(&site, &["--experimental-watch-progress-notify-interval", "100ms"]);
    let body =
        create(r#""key":"YQ==","start_revision":2"#) + &create(r#""key":"Yg==","watch_id":5,"progress_notify":true"#);
    for address in [etcd, site.http(1)] {
        write_backlog(&address);
        let progress = Gateway::watch(&address, &body).find(|message| is_progress_of("5", message));
        assert_eq!(revision(&progress.unwrap()), Some(9), "{address}");
    }
}

#[test]
fn requested_progress_follows_the_events_of_the_slowest_watch() {
    let site = Site::prepare(1).start(&[]);
    write_backlog(&site.http(1));
    let body = create(r#""key":"YQ==","start_revision":2"#) + &create(r#""key":"Yg==""#) + PROGRESS_REQUEST;
    let mut watch = Gateway::watch(&site.http(1), &body);
    let mut events = 0;
    let progress = watch.find(|message| {
        events += message["events"].as_array().map_or(0, Vec::len);
        is_progress_of("-1", message)
    });
    assert_eq!((events, revision(&progress.unwrap())), (8, Some(9)));
}

#[test]
fn a_watch_from_a_future_revision_gets_no_progress_before_its_start() {
    let site = Site::prepare(1).start(&[]);
    let mut gateway = Gateway::to(&site.http(1));
    let future = create(r#""key":"Yg==","watch_id":5,"start_revision":6,"progress_notify":true"#);
    let mut watch = Gateway::watch(&site.http(1), &(create(r#""key":"YQ==""#) + &future + PROGRESS_REQUEST)).skip(2);
    for written in 2..=5 {
        gateway.succeed(PUT_A);
        assert_eq!(watch.next().unwrap()["events"][0]["kv"]["mod_revision"], written.to_string());
    }
    assert_eq!(revision(&watch.find(|message| is_progress_of("-1", message)).unwrap()), Some(5));
}

#[test]
fn a_watch_from_the_current_revision_of_an_idle_cluster_gets_the_events_of_etcd() {
    if !has_etcd() {
        return;
    }
    let site = Site::prepare(3).start(&["--history-seconds", "1"]);
    let (_etcd, etcd) = start_etcd(&site, &[]);
    for address in [&etcd, &site.http(1)] {
        let mut gateway = Gateway::to(address);
        for request in [r#"kv/range {"key":"YQ=="}"#, PUT_A, PUT_A] {
            gateway.succeed(request);
        }
    }
    await_idleness(&site, 3);
    Gateway::to(&etcd).succeed(r#"kv/compaction {"revision":3,"physical":true}"#);
    let [theirs, ours] = [etcd, site.http(2)].map(|address| {
        let mut watch = Gateway::watch(&address, &create(&format!(r#"{ALL},"start_revision":3,"prev_kv":true"#)));
        let first = watch.nth(1).unwrap();
        Gateway::to(&address).succeed(PUT_A);
        json!([first["events"], first["canceled"], watch.next().unwrap()["events"]])
    });
    assert_eq!(ours, theirs);
}

#[test]
fn an_idle_cluster_keeps_the_deletes_of_its_current_revision_and_cancels_older_watches() {
    require!("curl");
    let site = Site::prepare(1).start(&["--history-seconds", "1"]);
    site.succeed(
        r#"raftkv put a 1; curl -f -H X-Raftkv:1 $HTTP/v1/txn -d '{"then":[{"delete":"a"},{"put":"b","value":"1"}]}'"#,
    );
    await_idleness(&site, 2);
    let body = [1, 2].map(|start| create(&format!(r#"{ALL},"watch_id":{start},"start_revision":{start}"#))).concat();
    let messages: Vec<_> = Gateway::watch(&site.http(1), &body).skip(2).take(2).collect();
    assert_eq!(json!([messages[0]["watch_id"], messages[0]["canceled"]]), json!(["1", true]));
    let brief = |event: &Value| json!([event["type"], event["kv"]["key"]]);
    let events: Value = messages[1]["events"].as_array().unwrap().iter().map(brief).collect();
    assert_eq!(events, json!([["DELETE", "YQ=="], [null, "Yg=="]]));
}

#[test]
fn a_watch_is_cancelled_if_it_begins_before_the_first_revision_of_a_restored_cluster() {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put a 1; raftkv delete a");
    crate::common::talk::back_up(&site.cluster);
    crate::common::talk::restore(&mut site.cluster);
    let current = revision(&Gateway::to(&site.http(1)).succeed("maintenance/status")).unwrap();
    let watch = Gateway::watch(&site.http(1), &create(&format!(r#"{ALL},"start_revision":{}"#, current - 1)));
    assert_eq!(watch.last().unwrap()["compact_revision"], current.to_string());
}

#[test]
fn a_client_of_http_1_0_gets_the_messages_without_chunks() {
    let site = Site::prepare(1).start(&[]);
    let (mut stream, body) =
        (connect(&site.http(1)), create(r#""watch_id":4"#) + r#"{"cancel_request":{"watch_id":4}}"#);
    write!(stream, "POST /v3/watch HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let answer = read_to_string(stream).unwrap();
    let (head, lines) = answer.split_once("\r\n\r\n").unwrap();
    assert!(!head.contains("Transfer-Encoding") && head.contains("\r\nDate: "), "{head}");
    let canceled: Value =
        lines.lines().map(|line| line.parse::<Value>().unwrap()["result"]["canceled"].take()).collect();
    assert_eq!(canceled, json!([null, true]));
}
