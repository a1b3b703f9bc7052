//! `raftkv status` and the live page's route in a cluster without a quorum.

use std::fs;

use serde_json::{Value, json};

use crate::common::commands::{run, text};
use crate::common::site::Site;
use crate::common::{eventually, require};

/// Asks the command, and the page of node 3.
fn await_step(site: &Site, action: &str, nodes: Value) {
    eventually(&format!("the next step is {action}"), || {
        let of_command = run(&site.cluster, &["status", "--json"], "").stdout;
        let of_page = site.succeed(&format!("curl -s {}/v1/next-step || true", site.http(3))).into_bytes();
        [of_command, of_page].iter().all(|answer| {
            let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
            answer["next_step"]["action"] == action && answer["next_step"]["nodes"] == nodes
        })
    });
}

fn lose_volume(site: &mut Site, node: usize) {
    site.cluster.kill(node);
    fs::remove_dir_all(site.cluster.data_dir(node)).unwrap();
}

#[test]
fn status_names_the_missing_nodes_and_then_the_restarted_survivor() {
    require!("curl");
    let mut site = Site::prepare(3).start(&["--auto-rejoin"]);
    site.cluster.client().put("k", "v").unwrap();
    site.cluster.converge();
    (1..=3).for_each(|node| site.cluster.kill(node));
    site.cluster.spawn(3);
    await_step(&site, "start", json!([1, 2]));

    for node in [1, 2] {
        lose_volume(&mut site, node);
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

#[test]
fn the_only_copy_at_an_uncounted_node_is_recovered() {
    require!("curl");
    for has_snapshot in [false, true] {
        let mut site = Site::prepare(3).start(&[]);
        site.cluster.client().put("k", "v").unwrap();
        site.cluster.converge();
        lose_volume(&mut site, 3);
        site.cluster.spawn(3);
        site.cluster.converge();
        if has_snapshot {
            site.succeed("raftkv snapshot");
        }
        site.cluster.kill(3);
        let recover = "raftkv recover --new-cluster --yes --data-dir node3";
        site.expect(recover, 1, "they are a majority");
        [1, 2].into_iter().for_each(|node| lose_volume(&mut site, node));
        (1..=3).for_each(|node| site.cluster.spawn(node));
        await_step(&site, "recover", json!([3]));
        (1..=3).for_each(|node| site.cluster.kill(node));
        site.expect("raftkv recover --new-cluster --yes --data-dir node1", 1, "no data to recover");
        site.expect(recover, 0, "1 key recovered");
    }
}

/// The rejoin waits 20 s for the old directory.
#[test]
fn status_names_the_successor_of_a_replaced_directory_after_a_restart_of_all_nodes() {
    require!("curl");
    let mut site = Site::prepare(3).start(&["--auto-rejoin"]);
    site.cluster.client().put("k", "v").unwrap();
    site.cluster.converge();
    site.cluster.kill(3);
    site.succeed("mv node3 old");
    site.cluster.spawn(3);
    site.cluster.await_log(1, "node 3 has rejoined", 1);
    site.cluster.client().put("k", "after").unwrap();
    site.cluster.converge();
    (1..=3).for_each(|node| site.cluster.kill(node));
    site.succeed("mv node3 new && mv old node3 && rm -r node2");
    (1..=3).for_each(|node| site.cluster.spawn(node));
    await_step(&site, "change_directory", json!([3]));
    let new: Value = serde_json::from_str(&site.succeed("raftkv inspect new --json")).unwrap();
    let advice = format!("restart node 3 with data directory {}", new["instance"].as_str().unwrap());
    assert!(text(&run(&site.cluster, &["status"], "").stderr).contains(&advice));

    site.cluster.kill(3);
    site.succeed("mv node3 old && mv new node3");
    site.cluster.spawn(3);
    assert_eq!(site.cluster.client().get("k").unwrap().expect("the key is there").value, "after");
}
