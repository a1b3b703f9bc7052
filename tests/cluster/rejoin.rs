//! `--auto-rejoin` with real nodes. Each rejoin waits 20 s for the old directory.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::common::site::Site;
use crate::common::{Processes, RAFTKV, eventually, free_ports, require};

const REJOINED: &str = "node 3 has rejoined with the new data directory";

#[test]
fn an_empty_node_gets_its_vote_back_under_its_certificate_and_its_old_directory_stays_out() {
    require!("curl");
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

/// An empty process at a new address. It ends when its input is closed.
fn spawn_second_node_3(site: &Site) -> Child {
    let [one, two] = [1, 2].map(|node| site.cluster.address(node));
    let port = free_ports(4).into_iter().find(|port| !site.cluster.ports.contains(port)).unwrap();
    let mut second = Command::new(RAFTKV);
    second.args(["node", "--id=3", "--auto-rejoin", "--segment-mib=4", "--exit-on-stdin-close"]);
    second.arg(format!("--listen=127.0.0.1:{port}")).arg(format!("--peer=1={one}")).arg(format!("--peer=2={two}"));
    second.arg("--data-dir").arg(site.path("second")).stdin(Stdio::piped());
    second.stderr(File::create(site.path("second.log")).unwrap()).spawn().unwrap()
}

#[test]
fn an_empty_second_process_with_a_member_s_id_is_reported_and_takes_no_link() {
    let mut site = Site::prepare(3).start(&["--auto-rejoin"]);
    site.cluster.make_leader(1);
    site.succeed("raftkv put k v");
    let mut second = spawn_second_node_3(&site);
    eventually("the status names the kept directory", || {
        site.shell("raftkv status").1.contains("The cluster keeps directory")
    });
    site.cluster.kill(2);
    site.succeed("raftkv put k written --timeout-ms 60000");
    drop(second.stdin.take());
    second.wait().unwrap();
}

#[test]
fn the_leader_reaches_a_successor_that_has_met_the_old_process_once_that_is_dead_or_hangs() {
    for signal in [Signal::KILL, Signal::STOP] {
        let mut site = Site::prepare(3).start(&[]);
        site.cluster.make_leader(1);
        site.succeed("raftkv put k v --timeout-ms 60000");
        let mut second = spawn_second_node_3(&site);
        (1..=2).for_each(|node| site.cluster.await_log(node, "two processes run as node 3", 1));
        site.cluster.signal(3, signal);
        eventually("the successor follows the leader", || {
            fs::read_to_string(site.path("second.log")).unwrap().contains("it rejoins by itself")
        });
        drop(second.stdin.take());
        second.wait().unwrap();
    }
}

#[test]
fn a_rejoining_member_serves_at_once_but_passes_etcdctl_s_health_check_only_with_its_vote() {
    require!("etcdctl", "curl");
    let etcdctl = |command: &str| format!("ETCDCTL_API=3 etcdctl --endpoints $HTTP --dial-timeout 60s {command}");
    let mut site = Site::prepare(3).start(&[]);
    eventually("a voter is healthy", || site.shell(&etcdctl("endpoint health --cluster")).0 == 0);
    site.cluster.kill(1);
    site.cluster.join_again(1, 2);
    site.cluster.add_options(1, &["--auto-rejoin"]);
    // Without a leader, the rejoin can't begin, and the node learns no members.
    site.cluster.kill(3);
    site.cluster.spawn(1);
    eventually("the node lists itself", || site.shell(&etcdctl("member list")).1.contains(&site.http(1)));
    site.cluster.spawn(3);
    eventually("the node serves", || site.shell(&etcdctl("put k v")).0 == 0);
    eventually("the node reads", || site.shell(&etcdctl("get k")).1.ends_with("k\nv\n"));
    eventually("etcdctl passes", || site.shell(&etcdctl("endpoint health")).0 == 0);
    site.expect("curl $HTTP/health", 0, r#""health":"true""#);
    site.cluster.kill(2);
    site.succeed("raftkv put k w --timeout-ms 60000");
}
