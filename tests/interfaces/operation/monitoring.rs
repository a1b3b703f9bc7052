//! Metrics, health and readiness.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};

fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text
        .split(|letter: char| !letter.is_ascii_lowercase() && letter != '_')
        .filter(|word| word.starts_with("raftkv_"));
    words.map(|name| name.trim_end_matches("_bucket").trim_end_matches("_sum").trim_end_matches("_count")).collect()
}

/// The page `metrics` lists each metric, as in `name{label,label}`. A metric can lack samples, so a scrape may
/// show fewer labels than the page.
fn assert_manual_describes(scrape: &str) {
    let (_, table) = include_str!("../../../src/manual/metrics.md").split_once("| subject | metrics |\n").unwrap();
    let rows = table.lines().take_while(|line| line.starts_with('|'));
    let entries = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let mut listed = BTreeMap::from_iter(entries.map(|entry| entry.split_once('{').unwrap_or((entry, ""))));
    for family in scrape.split("# HELP ").filter(|text| text.starts_with("raftkv_") || text.starts_with("process_")) {
        let mut lines = family.lines();
        let (name, _) = lines.next().unwrap().split_once(' ').unwrap();
        let labels = listed.remove(name).unwrap_or_else(|| panic!("add {name} to the page metrics"));
        let kind_on_page = match name {
            "raftkv_stage_duration_seconds" => "histogram",
            _ if name.ends_with("_total") => "counter",
            _ => "gauge",
        };
        assert_eq!(lines.next().unwrap().rsplit(' ').next(), Some(kind_on_page), "{name}");
        let pairs = lines.flat_map(|sample| sample.split(['{', ','])).filter_map(|pair| pair.split_once("=\""));
        for (label, _) in pairs.filter(|(label, _)| *label != "le") {
            let is_listed = labels.split([',', '}']).any(|listed| listed == label);
            assert!(is_listed, "add the label {label} of {name} to the page metrics");
        }
    }
    assert!(listed.is_empty(), "the node lacks these metrics of the page: {listed:?}");
}

#[test]
fn the_metrics_count_requests_and_are_those_of_the_manual_the_alerts_and_the_dashboard() {
    require!("curl");
    let site = Site::prepare(1).start(&["--connections-max", "1"]);
    let mut only_client = None;
    eventually("the only slot is free", || only_client.insert(netcat(&site.cluster, 1)).say("PING").line() == "PONG");
    only_client.as_mut().unwrap().say("PUT a x\nADD a 1\nGET a").hear("OK");
    only_client.as_mut().map(|talk| [talk.line(), talk.line()]).unwrap();
    let text = site.succeed("curl -f $HTTP/metrics");
    for sample in
        ["{kind=\"write\"} 2", "{kind=\"read\"} 1", "{code=\"not_a_number\"} 1", "{role=\"leader\"} 1", "raftkv_keys 1"]
    {
        assert!(text.lines().any(|line| line.ends_with(sample)), "{sample}: {text}");
    }
    assert_manual_describes(&text);
    for file in
        [include_str!("../../../tools/monitoring/alerts.yml"), include_str!("../../../tools/monitoring/dashboard.json")]
    {
        assert!(metrics_in(file).len() > 8 && metrics_in(file).is_subset(&metrics_in(&text)));
    }
}

#[test]
fn a_node_without_a_majority_is_healthy_but_not_ready() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    eventually("it is ready", || site.shell("curl -f $HTTP/ready").0 == 0);
    site.expect("curl $HTTP/v1/keys", 0, "\"revision\":0");
    [2, 3].into_iter().for_each(|node| site.cluster.kill(node));
    eventually("it is not ready", || site.succeed("curl -i $HTTP/ready").contains(" 503 "));
    site.expect("curl -f $HTTP/health $HTTP/metrics", 0, "raftkv_peer_up{peer=\"2\"} 0");
}

#[test]
fn a_cluster_without_memory_for_data_is_ready_only_for_reads() {
    require!("curl");
    let site = Site::prepare(1).start(&["--data-mib", "1"]);
    let (mut client, mut keys) = (site.cluster.client_of(&[1], std::time::Duration::from_millis(500)), 0..);
    for bytes in [100_000, 3000, 100] {
        while !client
            .put(keys.next().unwrap().to_string(), vec![0; bytes])
            .is_err_and(|error| error.code() == "no_space")
        {}
    }
    site.expect("curl $HTTP/ready?write", 0, "no_space");
    site.expect("curl \"$HTTP/ready?probe=%&write=true\"", 0, "no_space");
    site.succeed("curl -f $HTTP/ready $HTTP/ready?write=false $HTTP/ready?probe=1");
}

#[test]
fn a_node_that_counts_in_no_majority_names_its_problems_only_under_its_own_name() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    site.succeed("raftkv put a 1");
    site.cluster.kill(1);
    std::fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    site.cluster.spawn(1);
    let mut body = String::new();
    eventually("it knows its state", || {
        body = site.shell("curl $HTTP/ready").1;
        assert!(!body.contains("\"ok\""));
        body.contains("\"code\":\"uncounted\"")
    });
    assert!(body.contains("\"problems\":[\""), "{body}");
    site.expect("curl $HTTP/ready -H 'Host: other.test'", 0, "\"problems\":[]");
}

#[test]
fn a_voter_that_has_lost_its_data_is_not_ready_while_it_loads_a_snapshot() {
    require!("curl");
    let mut site = Site::prepare(3).start(&["--snapshot-log-mib", "4"]);
    site.cluster.kill(1);
    std::fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    let (mut client, mut keys) = (site.cluster.client(), 0..);
    let segments = [2, 3].map(|node| (node, site.cluster.first_segment(node)));
    while keys.start < 30 || segments.iter().any(|(node, first)| site.cluster.first_segment(*node) == *first) {
        assert!(keys.start < 300, "the logs keep their start");
        client.put(keys.next().unwrap().to_string(), vec![0; 1 << 20]).unwrap();
    }
    site.cluster.spawn(1);
    eventually("it knows its state", || {
        let body = site.shell("curl $HTTP/ready $HTTP/ready?write").1;
        assert!(!body.contains("\"ok\""), "{body}");
        body.contains("\"code\":\"uncounted\"")
    });
}

#[test]
fn the_metrics_of_a_removed_member_disappear() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    let leader = site.cluster.leader();
    let (removed, http) = (leader % 3 + 1, site.http(leader));
    let is_measured =
        || site.succeed(&format!("curl -f {http}/metrics")).contains(&format!("ack\",peer=\"{removed}\""));
    eventually("the member is measured", || site.shell("raftkv put a 1").0 == 0 && is_measured());
    site.succeed(&format!("raftkv member remove {removed} --force"));
    eventually("its figures are gone", || {
        let text = site.succeed(&format!("curl -f {http}/metrics {http}/v1/status"));
        !text.contains(&format!("peer=\"{removed}\"")) && !text.contains(&format!("\"peer\":{removed}"))
    });
    let latency = site.cluster.client().latency(&site.cluster.address(leader)).unwrap();
    assert!(latency.stages.iter().all(|stage| stage.peer != Some(crate::common::id(removed as u32))));
}

#[test]
fn prometheus_fires_the_alerts_that_their_test_expects() {
    require!("promtool");
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/monitoring/alerts_test.yml");
    let output = std::process::Command::new("promtool").args(["test", "rules", cases]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
