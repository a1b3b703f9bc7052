//! Metrics, health and readiness.

use std::collections::BTreeSet;

use crate::common::site::{Site, eventually};
use crate::common::talk::netcat;

fn metrics_in(text: &str) -> BTreeSet<&str> {
    let words = text
        .split(|letter: char| !letter.is_ascii_lowercase() && letter != '_')
        .filter(|word| word.starts_with("raftkv_"));
    words.map(|name| name.trim_end_matches("_bucket").trim_end_matches("_sum").trim_end_matches("_count")).collect()
}

#[test]
fn the_metrics_count_requests_and_are_those_of_the_manual_the_alerts_and_the_dashboard() {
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
    assert_eq!(metrics_in(&text), metrics_in(include_str!("../../../src/manual/monitoring.md")));
    for file in
        [include_str!("../../../tools/monitoring/alerts.yml"), include_str!("../../../tools/monitoring/dashboard.json")]
    {
        assert!(metrics_in(file).len() > 8 && metrics_in(file).is_subset(&metrics_in(&text)));
    }
}

#[test]
fn a_node_without_a_majority_is_healthy_but_not_ready() {
    let mut site = Site::prepare(3).start(&[]);
    eventually("it is ready", || site.shell("curl -f $HTTP/ready").0 == 0);
    site.expect("curl $HTTP/v1/keys", 0, "\"revision\":0");
    [2, 3].into_iter().for_each(|node| site.cluster.kill(node));
    eventually("it is not ready", || site.succeed("curl -i $HTTP/ready").contains(" 503 "));
    site.expect("curl -f $HTTP/health $HTTP/metrics", 0, "raftkv_peer_up{peer=\"2\"} 0");
}

#[test]
fn a_cluster_without_memory_for_data_is_not_ready() {
    let site = Site::prepare(1).start(&["--data-mib", "1"]);
    let (mut client, mut keys) = (site.cluster.client_of(&[1], std::time::Duration::from_millis(500)), 0..);
    for bytes in [100_000, 3000, 100] {
        while !client
            .put(keys.next().unwrap().to_string(), vec![0; bytes])
            .is_err_and(|error| error.code() == "no_space")
        {}
    }
    site.expect("curl $HTTP/ready", 0, "no_space");
}
