//! The values of the metrics that have etcd's names.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use prost::Message;
use raftkv_etcd::PREFIX_BYTES;

use super::*;
use crate::common::site::connect;
use crate::common::{eventually, require};

fn scrape(site: &Site, node: usize) -> String {
    client::await_port(&site.http(node));
    site.succeed(&format!("curl -f {}/metrics", site.http(node)))
}

#[track_caller]
fn value(text: &str, series: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("{series} is missing in:\n{text}"))
}

fn labels(path: &str) -> String {
    let (service, method) = path[1..].split_once('/').unwrap();
    let kind = if path == WATCH { "bidi_stream" } else { "unary" };
    format!(r#"grpc_method="{method}",grpc_service="{service}",grpc_type="{kind}""#)
}

fn started(text: &str, path: &str) -> u64 {
    value(text, &format!("grpc_server_started_total{{{}}}", labels(path)))
}

fn handled(text: &str, path: &str, code: &str) -> u64 {
    value(text, &format!(r#"grpc_server_handled_total{{grpc_code="{code}",{}}}"#, labels(path)))
}

#[test]
fn each_call_counts_once_with_its_code_in_any_loop_and_in_the_gateway() {
    require!("curl");
    let site = Site::prepare(1).start(&[LONG_TIMEOUT, &["--net-threads", "2"]].concat());
    let mut clients = [1, 1].map(|node| GrpcClient::to(&site.http(node)));
    let put = put_of("a", "1");
    let answer: PutResponse = clients[0].call(PUT, &put);
    let text = scrape(&site, 1);
    for (direction, bytes) in [("received", put.encoded_len()), ("sent", answer.encoded_len())] {
        let counted = value(&text, &format!("etcd_network_client_grpc_{direction}_bytes_total"));
        assert_eq!(counted, (PREFIX_BYTES + bytes) as u64);
    }
    clients[1].refusal(PUT, &PutRequest { lease: 7, ..put_of("a", "2") });
    clients[1].refusal("/etcdserverpb.KV/Unknown", &put);
    site.succeed(r#"curl -f $HTTP/v3/kv/put -d '{"key": "YQ=="}'"#);
    let text = scrape(&site, 1);
    assert_eq!(started(&text, PUT), 3);
    assert_eq!(["OK", "NotFound", "Unimplemented"].map(|code| handled(&text, PUT, code)), [2, 1, 0]);
    assert_eq!(value(&text, &format!("grpc_server_handling_seconds_count{{{}}}", labels(PUT))), 3);
}

#[test]
fn a_watch_whose_client_leaves_counts_as_canceled() {
    require!("curl");
    let (site, mut client) = single_node();
    let [first, _second] = ["a", "b"].map(|key| client.watch(watch_of(range_of(key))));
    let mut gateway = connect(&site.http(1));
    let body = r#"{"create_request": {"key": "YQ=="}}"#;
    write!(gateway, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    eventually("all watches run", || started(&scrape(&site, 1), WATCH) == 3);
    client.cancel(first);
    eventually("the reset counts", || handled(&scrape(&site, 1), WATCH, "Canceled") == 1);
    drop((client, gateway));
    eventually("the closed connections count", || handled(&scrape(&site, 1), WATCH, "Canceled") == 3);
}

#[test]
fn the_metrics_show_the_store_and_are_those_of_the_manual() {
    require!("curl");
    let (site, mut client) = single_node();
    client.put("a", "1");
    client.put("a", "2");
    client.fill("b", 3, "1");
    client.delete(range_below("b"));
    client.delete(range_of("absent"));
    site.succeed("raftkv put a 3; curl -f $HTTP/health");
    let status: StatusResponse = client.call("/etcdserverpb.Maintenance/Status", &StatusRequest {});
    let text = scrape(&site, 1);
    for (series, expected) in [
        ("etcd_mvcc_put_total", 6),
        ("etcd_mvcc_delete_total", 3),
        ("etcd_debugging_mvcc_keys_total", 1),
        ("etcd_mvcc_db_total_size_in_bytes", status.db_size as u64),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", status.db_size_in_use as u64),
        ("etcd_server_quota_backend_bytes", status.db_size_quota as u64),
        ("etcd_server_is_leader", 1),
        ("etcd_server_is_learner", 0),
        ("etcd_server_leader_changes_seen_total", 1),
        ("etcd_server_health_success", 1),
        ("etcd_server_health_failures", 0),
        (&format!(r#"etcd_server_version{{server_version="{}"}}"#, status.version), 1),
    ] {
        assert_eq!(value(&text, series), expected, "{series}");
    }
    assert!(value(&text, r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"}"#) >= 5);

    let is_etcds = |name: &&str| name.starts_with("etcd_") || name.starts_with("grpc_server_");
    let shown = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let rows = include_str!("../../../../src/manual/metrics.md").lines().filter_map(|line| line.split('|').nth(1));
    let listed = rows.flat_map(|cell| cell.split('`'));
    assert_eq!(BTreeSet::from_iter(shown.filter(is_etcds)), BTreeSet::from_iter(listed.filter(is_etcds)));
}

#[test]
fn the_metrics_of_mvcc_follow_reads_compactions_and_watches() {
    require!("curl");
    let (site, mut client) = single_node();
    let of_mvcc = |name: &str| value(&scrape(&site, 1), &format!("etcd_debugging_mvcc_{name}"));
    let stream = client.watch(watch_of(range_below("a")));
    client.send(stream, &create(watch_of(range_below("a"))));
    assert!(client.receive::<WatchResponse>(stream).created);
    client.call::<()>(TXN, &TxnRequest::default());
    client.call::<()>(RANGE, &range_of("a"));
    client.call::<()>(RANGE, &range_below("a"));
    client.call::<()>("/etcdserverpb.Maintenance/HashKV", &());
    let text = scrape(&site, 1);
    let names = ["range_total", "txn_total", "hash_rev_duration_seconds_count"];
    assert_eq!(names.map(|name| value(&text, &format!("etcd_mvcc_{name}"))), [2, 1, 1]);
    assert!(text.contains("\netcd_debugging_mvcc_compact_revision -1\n"), "{text}");

    client.fill("a", 3, "1");
    let mut events = 0;
    while events < 6 {
        events += client.receive::<WatchResponse>(stream).events.len();
    }
    client.compact(2);
    client.put("b", "1");
    let names = ["watch_stream_total", "watcher_total", "slow_watcher_total", "events_total", "compact_revision"];
    assert_eq!(names.map(of_mvcc), [1, 2, 0, 6, 2]);
    assert_eq!(of_mvcc("current_revision"), value(&scrape(&site, 1), "raftkv_revision"));
    drop(client);
    eventually("the watches are gone", || ["watch_stream_total", "watcher_total"].map(of_mvcc) == [0, 0]);
}

#[test]
fn the_metrics_of_the_process_are_those_of_the_system() {
    require!("curl");
    let unix_s = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    let before_s = unix_s();
    let (site, _client) = single_node();
    let of_process = |name: &str| -> f64 {
        let (text, series) = (scrape(&site, 1), format!("process_{name} "));
        text.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect(name)
    };
    // The kernel gives its boot time in whole seconds.
    assert!((before_s - 2.0..unix_s() + 1.0).contains(&of_process("start_time_seconds")));
    assert!(of_process("resident_memory_bytes") < of_process("virtual_memory_bytes"));
    assert!(of_process("virtual_memory_bytes") < of_process("virtual_memory_max_bytes"));
    let (descriptors, processor_s) = (of_process("open_fds"), of_process("cpu_seconds_total"));
    let _connections = [(); 20].map(|()| connect(&site.http(1)));
    eventually("the connections count", || of_process("open_fds") >= descriptors + 15.0);
    assert!(of_process("open_fds") < of_process("max_fds"));
    assert!(of_process("cpu_seconds_total") > processor_s);
}

#[test]
fn promtool_accepts_the_metrics() {
    require!("promtool", "curl");
    let (site, mut client) = single_node();
    client.put("a", "1");
    site.succeed("curl -f $HTTP/metrics >metrics; promtool check metrics <metrics");
}

#[test]
fn a_follower_shows_the_crash_of_its_leader_until_that_member_is_removed() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.cluster.converge();
    let leader = site.cluster.leader();
    let follower = leader % 3 + 1;
    let growing =
        [("sent_bytes_total", "To"), ("received_bytes_total", "From"), ("round_trip_time_seconds_count", "To")];
    for (name, label) in growing {
        let series = format!(r#"etcd_network_peer_{name}{{{label}="{leader}"}}"#);
        eventually(&series, || value(&scrape(&site, follower), &series) > 0);
    }
    let before = scrape(&site, follower);
    site.cluster.kill(leader);
    let failures = format!(r#"etcd_network_peer_sent_failures_total{{To="{leader}"}}"#);
    for (series, growth) in [("etcd_server_leader_changes_seen_total", 1), (&failures, 3)] {
        eventually(series, || value(&scrape(&site, follower), series) >= value(&before, series) + growth);
    }
    site.succeed(&format!("raftkv member remove {leader} --force"));
    eventually("its series are gone", || !scrape(&site, follower).contains(&format!(r#"To="{leader}""#)));
}

#[test]
fn a_learner_shows_its_role_and_the_lack_of_a_leader() {
    require!("curl");
    let mut site = Site::prepare(2).start(&[]);
    site.cluster.converge();
    site.succeed("raftkv member demote 1 --force");
    eventually("it has no vote", || value(&scrape(&site, 1), "etcd_server_is_learner") == 1);
    site.cluster.kill(2);
    eventually("it has no leader", || value(&scrape(&site, 1), "etcd_server_has_leader") == 0);
    site.succeed("curl $HTTP/health");
    assert_eq!(value(&scrape(&site, 1), "etcd_server_health_failures"), 1);
}
