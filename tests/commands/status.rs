//! The headline, the history's limit and the quotas in `raftkv status`, and `--check`.

use serde_json::Value;

use crate::common::commands::{run, text};
use crate::common::site::Site;
use crate::common::{RAFTKV, eventually, require};

#[test]
fn status_begins_with_a_headline_only_at_a_terminal() {
    require!("script");
    let mut site = Site::prepare(3).start(&[]);
    let await_headline = |site: &Site, exit: i32, headline: &str| {
        eventually(headline, || {
            let (code, shown) = site.shell(&format!("script -qec '{RAFTKV} status' /dev/null </dev/null"));
            if code == exit && shown.starts_with(&format!("{headline}\r\n\r\nID ")) { Ok(()) } else { Err(shown) }
        });
        let piped = run(&site.cluster, &["status"], "");
        assert!(text(&piped.stdout).starts_with("ID ") && !format!("{piped:?}").contains(headline), "{piped:?}");
    };
    await_headline(&site, 0, "Serving; all 3 voters are up");
    site.cluster.kill(1);
    await_headline(&site, 0, "Serving; one more failure stops the cluster");
    site.cluster.kill(2);
    await_headline(&site, 1, "Not serving at node 3; it reaches only 1 of 3 voters");
    site.cluster.kill(3);
    await_headline(&site, 3, "Unknown whether clients are served; no node has sent its status");
}

#[test]
fn status_and_the_metrics_show_the_history_limit_that_applies_and_a_nearly_full_quota() {
    require!("curl");
    let site = Site::prepare(1).start(&["--history-mib", "1"]);
    site.succeed("raftkv quota set shop/ --keys 1 --timeout-ms 60000; raftkv put shop/a 1 --timeout-ms 60000");
    let mut client = site.cluster.client();
    eventually("the oldest revision has moved", || {
        client.put("large", vec![0; 400_000]).unwrap();
        let status: Value = serde_json::from_slice(&run(&site.cluster, &["status", "--json"], "").stdout).unwrap();
        status["nodes"][0]["storage"]["history_retention"]["oldest_revision"].as_u64() > Some(1)
    });
    let in_status = [" of 1 MiB ", "limit: 1 MiB (--history-mib)", "undo reaches back", "quota change shop/ --keys"];
    let in_metrics = [
        "\nraftkv_history_plain_limit_bytes 1048576\n",
        "\nraftkv_history_oldest_timestamp_seconds 1",
        "\nraftkv_quota_used_ratio{prefix=\"shop/\",bound=\"keys\"} 1\n",
    ];
    for (command, parts) in [("raftkv status", &in_status[..]), ("curl -f $HTTP/metrics", &in_metrics[..])] {
        eventually(&format!("{command} shows {parts:?}"), || {
            let (_, shown) = site.shell(command);
            parts.iter().all(|part| shown.contains(part))
        });
    }
}

#[test]
fn the_check_fails_for_one_dead_node_although_the_cluster_has_a_leader() {
    let mut site = Site::prepare(3).start(&[]);
    site.expect("raftkv status --check --wait --timeout-ms 60000", 0, "3 nodes are well");
    site.cluster.kill(3);
    site.succeed("raftkv status --wait --timeout-ms 60000");
    eventually("only node 3 is named", || {
        let output = run(&site.cluster, &["status", "--check"], "");
        let said = text(&output.stderr);
        assert_ne!(output.status.code(), Some(0), "{output:?}");
        output.status.code() == Some(1) && said.starts_with("raftkv: node 3: no status") && said.lines().count() == 1
    });
    (1..=2).for_each(|node| site.cluster.kill(node));
    site.expect("raftkv status --check --json", 3, "\"well\":false");
}
