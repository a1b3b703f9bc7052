//! `--auto-rejoin` with real nodes. Each rejoin waits 20 s for the old directory.

use std::fs;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::common::site::{Site, eventually};
use crate::common::{Processes, RAFTKV, free_ports};

const REJOINED: &str = "node 3 has rejoined with the new data directory";

#[test]
fn an_empty_node_gets_its_vote_back_under_its_certificate_and_its_old_directory_stays_out() {
    let mut site = Site::prepare(3).secured().start(&["--auto-rejoin"]);
    let run =
        |site: &Site, command: &str| site.succeed(&format!("raftkv {command} --certs certs/client --timeout-ms 60000"));
    run(&site, "put k before");
    site.cluster.await_log(3, "feature level", 1);
    let (directory, old, new) = (site.cluster.data_dir(3), site.path("old"), site.path("new"));
    site.cluster.stop(3);
    fs::rename(&directory, &old).unwrap();
    site.cluster.spawn(3);
    site.cluster.await_log(3, "it rejoins by itself", 1);
    site.cluster.await_log(1, REJOINED, 1);

    let status: Value = serde_json::from_str(&run(&site, "status --json")).unwrap();
    assert_eq!(status["rejoins"][0]["node"], 3, "{status}");
    assert!(run(&site, "status").contains("node 3 rejoined with a new data directory"));
    site.expect("curl $AS_CLIENT https://$HTTP/metrics", 0, "\nraftkv_member_rejoins_total 1\n");
    site.expect("curl $AS_CLIENT https://$HTTP/v1/activity", 0, "member_rejoined");
    site.cluster.kill(2);
    run(&site, "put k after");
    site.cluster.spawn(2);

    site.cluster.stop(3);
    fs::rename(&directory, &new).unwrap();
    fs::rename(&old, &directory).unwrap();
    site.cluster.spawn(3);
    site.cluster.await_log(3, "this directory never counts again", 1);
    site.cluster.kill(2);
    // This put may apply later, so it has a key of its own.
    let (status, output) = site.shell("raftkv put other stale --certs certs/client --timeout-ms 2000");
    assert_ne!(status, 0, "the old directory has counted: {output}");
    site.cluster.spawn(2);
    site.cluster.stop(3);
    fs::rename(&directory, &old).unwrap();
    fs::rename(&new, &directory).unwrap();
    site.cluster.spawn(3);
    site.cluster.kill(1);
    assert_eq!(run(&site, "get k"), "after\n");
}

#[test]
fn a_node_that_knows_its_cluster_only_by_join_rejoins() {
    let mut cluster = Processes::start_with(3, &["--auto-rejoin"]);
    cluster.client().put("k", "v").unwrap();
    cluster.kill(3);
    cluster.join_again(3, 1);
    cluster.spawn(3);
    cluster.await_log(2, REJOINED, 1);
    cluster.kill(1);
    assert_eq!(cluster.client().get("k").unwrap().expect("the key is there").value, "v");
}

#[test]
fn an_empty_second_process_with_a_member_s_id_is_reported_and_takes_no_link() {
    let mut site = Site::prepare(3).start(&["--auto-rejoin"]);
    site.cluster.make_leader(1);
    site.succeed("raftkv put k v");
    let [one, two] = [1, 2].map(|node| site.cluster.address(node));
    let port = free_ports(4).into_iter().find(|port| !site.cluster.ports.contains(port)).unwrap();
    let mut second = Command::new(RAFTKV);
    second.args(["node", "--id=3", "--auto-rejoin", "--segment-mib=4", "--exit-on-stdin-close"]);
    second.arg(format!("--listen=127.0.0.1:{port}")).arg(format!("--peer=1={one}")).arg(format!("--peer=2={two}"));
    second.arg("--data-dir").arg(site.path("second")).stdin(Stdio::piped());
    let mut second = second.stderr(Stdio::null()).spawn().unwrap();
    eventually("the status names the kept directory", || {
        site.shell("raftkv status").1.contains("The cluster keeps directory")
    });
    site.cluster.kill(2);
    site.succeed("raftkv put k written --timeout-ms 60000");
    drop(second.stdin.take());
    second.wait().unwrap();
}
