//! A rolling upgrade from the program that `RAFTKV_OLD` names to this version. `tools/release/upgrade` runs these tests.
//! `RAFTKV_NEW` may name another build of this version.

use std::process::Command;

use raftkv::api::{Comparison, Condition, Expected, Transaction};
use raftkv::base::limits::{DATA_FORMAT_VERSION, PEER_PROTOCOL_LEVEL};

use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, old_program};
use crate::load::{Load, Progress, await_caught_up, report_rounds, under_load};

/// The node runs the old program from its next start on.
pub fn use_old_program(cluster: &mut Processes, node: usize) {
    cluster.run_old_program(node, Some(old_program()));
}

/// The node runs the new program from its next start on.
pub fn use_new_program(cluster: &mut Processes, node: usize) {
    cluster.run_old_program(node, std::env::var("RAFTKV_NEW").ok());
}

/// Stops the node, and starts it again once `change` has chosen its program. Waits until it has the whole log.
fn restart(cluster: &mut Processes, node: usize, change: impl FnOnce(&mut Processes)) {
    assert_eq!(cluster.stop(node), Some(0), "node {node} did not stop cleanly:\n{}", cluster.log(node));
    change(cluster);
    cluster.spawn(node);
    await_caught_up(cluster, node);
    // A follower may connect again later than the leader.
    let has_all_links = |node| {
        cluster
            .client()
            .status(&cluster.address(node))
            .is_ok_and(|status| status.peers.iter().all(|peer| peer.down_because.is_empty()))
    };
    eventually("all links are up", || (1..=3).all(has_all_links));
}

/// The log lines about connections of all nodes.
fn link_lines(cluster: &Processes) -> Vec<String> {
    let logs: String = (1..=3).map(|node| cluster.log(node)).collect();
    let is_about_links =
        |line: &&str| ["connect", "ends it again", "is cut off"].iter().any(|part| line.contains(part));
    logs.lines().filter(is_about_links).map(String::from).collect()
}

/// Waits for more writes. No link may end meanwhile.
fn assert_links_stay(cluster: &Processes, progress: &Progress) {
    progress.await_acknowledged(200);
    let before = link_lines(cluster);
    progress.await_acknowledged(1000);
    assert_eq!(link_lines(cluster), before, "a link has changed although no node was restarted");
}

pub fn formats(cluster: &Processes) -> Vec<u32> {
    (1..=cluster.len()).map(|node| cluster.data_format(node)).collect()
}

/// Sends `node` a transaction that the old version lacks. It makes no revision.
fn use_new_feature(cluster: &Processes, node: usize) -> Result<(), &'static str> {
    let transaction = Transaction::new().when(Condition::new("?", Expected::Number(Comparison::Less, 1)));
    cluster.client_of(&[node], WAIT_MAX).transact(transaction).map(drop).map_err(|error| error.code())
}

/// Upgrades all nodes. The first one goes back to the old version once. Returns the number of restarts.
fn upgrade(cluster: &mut Processes, progress: &Progress) -> u64 {
    let level = format!("feature level {PEER_PROTOCOL_LEVEL}");
    let last = cluster.leader();
    let [first, second] = [last % 3 + 1, (last + 1) % 3 + 1];
    let new = |node| move |cluster: &mut Processes| use_new_program(cluster, node);
    progress.await_acknowledged(200);
    let old_formats = formats(cluster);
    restart(cluster, first, new(first));
    assert_links_stay(cluster, progress);
    restart(cluster, first, |cluster| use_old_program(cluster, first));
    progress.await_acknowledged(100);
    restart(cluster, first, new(first));
    restart(cluster, second, new(second));
    // An old leader never raises the level. So a new one must lead the old node, too.
    let mut restarts = 6;
    while cluster.leader() == last {
        restart(cluster, last, |_| {});
        restarts += 1;
    }
    assert_links_stay(cluster, progress);
    assert_eq!(formats(cluster), old_formats, "node {last} still runs the old version");
    assert!((1..=3).all(|node| !cluster.log(node).contains(&level)), "the level has risen too early");
    assert_eq!(use_new_feature(cluster, first), Err("upgrade_needed"));

    restart(cluster, last, new(last));
    (1..=3).for_each(|node| cluster.await_log(node, &level, 1));
    assert_links_stay(cluster, progress);
    assert_eq!(formats(cluster), [DATA_FORMAT_VERSION; 3]);
    assert_eq!(use_new_feature(cluster, first), Ok(()));

    // Now the old program refuses the directory, and names the version to use.
    assert_eq!(cluster.stop(first), Some(0));
    use_old_program(cluster, first);
    cluster.spawn(first);
    assert_eq!(cluster.end(first), Some(10), "{}", cluster.log(first));
    let format = DATA_FORMAT_VERSION;
    let sentence = format!("format version {format} (use a raftkv whose --version shows data format {format})");
    assert!(cluster.log(first).contains(&sentence), "{}", cluster.log(first));
    use_new_program(cluster, first);
    cluster.spawn(first);
    restarts
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn a_cluster_is_upgraded_under_load_one_node_after_the_other() {
    let _alone = crate::alone();
    report_rounds("upgrade", "restarts with another version", || {
        let mut cluster = Processes::prepare(3);
        (1..=3).for_each(|node| use_old_program(&mut cluster, node));
        cluster.start_all();
        under_load(Load::default(), cluster, upgrade)
    });
}

/// Commands, each with a part of its output. `$ROUND` keeps the keys and files of two runs apart.
const COMMANDS: &[(&str, &str)] = &[
    ("raftkv put $ROUND/a first && raftkv get $ROUND/a", "first"),
    ("raftkv list $ROUND/", "/a"),
    ("raftkv put $ROUND/gone 1 && raftkv delete $ROUND/gone && echo GET $ROUND/gone | raftkv client", "(nil)"),
    ("printf 'PUT line typed\\nGET line\\n' | raftkv client", "typed"),
    ("raftkv status", "leader"),
    ("raftkv status --json", "\"leader\""),
    ("raftkv list $ROUND/ --values", "first"),
    ("raftkv get $ROUND/a --read any --trace", "first"),
    ("raftkv add $ROUND/sum 41", "41"),
    ("echo PUT $ROUND/txn whole | raftkv txn && raftkv get $ROUND/txn", "whole"),
    ("raftkv put $ROUND/once 1 --once $(raftkv session):1", "OK"),
    ("raftkv put $ROUND/brief 1 --lease $(raftkv lease grant 1h) && raftkv expiry $ROUND/brief", ""),
    ("raftkv watch $ROUND/a --from 1 --limit 1", "first"),
    ("raftkv lock $ROUND/lock -- echo held", "held"),
    ("raftkv export", "/a first"),
    ("raftkv export $ROUND/ --json", "\"value\":\"first\""),
    ("raftkv backup $ROUND.backup && raftkv verify $ROUND.backup && raftkv export --from $ROUND.backup", "/a first"),
    ("raftkv member demote 3 && raftkv member list && raftkv member promote 3", "learner"),
    ("raftkv transfer && raftkv status --latency && raftkv status --safe-to-stop 1", ""),
    ("raftkv scrub && raftkv snapshot && raftkv support $ROUND.tar.gz", ""),
    ("echo PUT $ROUND/in imported | raftkv import && raftkv get $ROUND/in", "imported"),
    ("raftkv history $ROUND/a", "first"),
    ("raftkv put $ROUND/a second && raftkv diff $ROUND/ --from-backup $ROUND.backup", "second"),
    ("raftkv revert $ROUND/ --from-backup $ROUND.backup --yes && raftkv get $ROUND/a", "first"),
    ("raftkv role add $ROUND && raftkv role list", "round"),
    ("raftkv user add $ROUND --no-password && raftkv user list", "round"),
    ("raftkv auth status && raftkv quota list && raftkv slow", "off"),
    ("raftkv backup $ROUND.db --format etcd && raftkv verify $ROUND.db", ""),
    ("raftkv lease list", "LEASE"),
    ("raftkv status", "data readable by: raftkv 0.3.5"),
];

/// Runs the commands of this version that the old nodes can serve. The old nodes come first in the addresses.
fn assert_commands_work(cluster: &Processes, round: &str) {
    let program = std::env::var("RAFTKV_NEW").unwrap_or(RAFTKV.to_string());
    for (script, part) in COMMANDS {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("raftkv() {{ \"$PROGRAM\" \"$@\"; }}; {script}"));
        shell.current_dir(cluster.directory.path()).env("PROGRAM", &program).env("ROUND", round);
        let output = shell.env("RAFTKV_SERVERS", cluster.addresses().join(",")).output().expect("sh runs");
        let is_right = output.status.success() && String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(is_right, "{round}: {script}: {output:?}");
    }
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn the_new_commands_work_with_old_nodes_and_with_a_mixed_cluster() {
    let _alone = crate::alone();
    let mut cluster = Processes::prepare(3);
    (1..=3).for_each(|node| use_old_program(&mut cluster, node));
    cluster.start_all();
    cluster.leader();
    // The first write follows the entry that raises the feature level.
    cluster.client().put("first", "1").expect("the old nodes serve");
    cluster.converge();
    assert_commands_work(&cluster, "old-round");

    for node in [2, 3] {
        restart(&mut cluster, node, |cluster| use_new_program(cluster, node));
    }
    assert_commands_work(&cluster, "mixed-round");
}
