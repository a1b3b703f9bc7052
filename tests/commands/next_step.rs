//! `raftkv status` and the live page's route in a cluster without a quorum.

use serde_json::{Value, json};

use crate::common::commands::{run, text};
use crate::common::site::{Site, eventually};

#[test]
fn status_names_the_missing_nodes_and_then_the_restarted_survivor() {
    let mut site = Site::prepare(3).start(&["--auto-rejoin"]);
    site.cluster.client().put("k", "v").unwrap();
    site.cluster.converge();
    (1..=3).for_each(|node| site.cluster.kill(node));
    let await_step = |site: &Site, action: &str, nodes: Value| {
        eventually(&format!("the next step is {action}"), || {
            let of_command = run(&site.cluster, &["status", "--json"], "").stdout;
            let of_page = site.succeed(&format!("curl -s {}/v1/next-step || true", site.http(3))).into_bytes();
            [of_command, of_page].iter().all(|answer| {
                let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
                answer["next_step"]["action"] == action && answer["next_step"]["nodes"] == nodes
            })
        });
    };
    site.cluster.spawn(3);
    await_step(&site, "start", json!([1, 2]));

    for node in [1, 2] {
        std::fs::remove_dir_all(site.cluster.data_dir(node)).unwrap();
        site.cluster.spawn(node);
    }
    await_step(&site, "recover", json!([3]));
    let output = run(&site.cluster, &["status"], "");
    let rows: Vec<&str> = text(&output.stdout).lines().collect();
    assert!(rows[1].contains("empty") && rows[3].contains(" ? ") && rows[3].contains("has data"), "{rows:?}");
    assert!(text(&output.stderr).contains("raftkv recover --new-cluster"), "{output:?}");
    let status: Value = serde_json::from_slice(&run(&site.cluster, &["status", "--json"], "").stdout).unwrap();
    assert_eq!([0, 2].map(|node| status["nodes"][node]["has_data"].as_bool()), [Some(false), Some(true)]);
    assert!(status["nodes"][2]["storage"]["last_term"].as_u64() > Some(0));
}
