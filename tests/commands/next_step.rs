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

/// The setup and the login are those of the manual's pages `production` and `on-call`.
#[test]
fn a_personal_certificate_leads_through_the_recovery_from_two_lost_disks() {
    let mut site = Site::prepare(3).secured();
    site.succeed(
        "raftkv certs add-user certs root; raftkv certs add-user certs ada; umask 077; echo secret-of-root >password",
    );
    site.cluster.certificates = Some(site.certificates("certs/root"));
    let password = site.path("password");
    let mut site =
        site.start(&["--auto-rejoin", "--snapshot-log-mib", "64", "--root-password-file", password.to_str().unwrap()]);
    let await_output = |site: &Site, user: &str, command: &str, part: &str| {
        eventually(&format!("{command} tells {user}: {part}"), || {
            let (_, said) = site.shell(&format!("raftkv {command} --certs certs/{user}"));
            if said.contains(part) { Ok(said) } else { Err(said) }
        })
    };
    // A restarted node knows only the users in its snapshot.
    eventually("node 1 has a snapshot without the user", || {
        site.cluster.client().storage(&site.cluster.address(1)).is_ok_and(|stored| stored.snapshot.is_some())
    });
    site.succeed("raftkv user add ada --role root --no-password --certs certs/root --timeout-ms 60000");
    site.succeed("raftkv put k kept --certs certs/ada --timeout-ms 60000");
    site.cluster.converge();

    [2, 3].into_iter().for_each(|node| lose_volume(&mut site, node));
    await_output(&site, "ada", "status", "next step: start nodes 2 and 3");
    site.cluster.spawn(2);
    await_output(&site, "ada", "status", "The original data directory is missing at node 2.");
    site.cluster.spawn(3);
    let said = await_output(&site, "ada", "status", "raftkv recover --new-cluster");
    assert!(
        said.contains("go to node 1") && said.contains("3 of 3 known nodes") && !said.contains("unreachable"),
        "{said}"
    );

    site.cluster.kill(1);
    site.cluster.spawn(1);
    await_output(&site, "root", "status", "raftkv recover --new-cluster");
    await_output(&site, "ada", "status", "--certs certs/root");

    (1..=3).for_each(|node| site.cluster.kill(node));
    site.succeed("raftkv recover --new-cluster --yes --data-dir node1; rm -r node2 node3");
    site.cluster.spawn(1);
    for node in [2, 3] {
        site.cluster.spawn(node);
        let address = site.cluster.address(node);
        site.succeed(&format!("raftkv member add {node}={address} --certs certs/ada --timeout-ms 60000"));
    }
    await_output(&site, "ada", "status --check", "3 nodes are well");
    await_output(&site, "ada", "get k", "kept");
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
