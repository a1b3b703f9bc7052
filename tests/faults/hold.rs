//! A held upgrade from the program that `RAFTKV_OLD` names, and the way back. `tools/release/upgrade` runs these tests.

use std::process::Command;

use raftkv::api::Credentials;
use raftkv::api::release::Release;
use raftkv::base::limits::{DATA_FORMAT_VERSION, PEER_PROTOCOL_LEVEL};

use crate::common::talk::{Running, netcat};
use crate::common::{Processes, RAFTKV, eventually, old_program, old_release};
use crate::load::{Load, Progress, await_caught_up, report_rounds, under_load_without_logs};
use crate::upgrade::{formats, use_new_program, use_old_program};

const PASSWORD: &str = "a long password";

/// Runs a script as root in the cluster's directory, and returns its output. `old` and `new` are the two programs.
#[track_caller]
fn run(cluster: &Processes, script: &str) -> String {
    let prelude = r#"old() { "$OLD" "$@" --timeout-ms 60000; }; new() { "$NEW" "$@" --timeout-ms 60000; }"#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{prelude}\n{script}")]).current_dir(cluster.directory.path());
    shell.env("OLD", old_program()).env("NEW", RAFTKV).env("RAFTKV_SERVERS", cluster.addresses().join(","));
    shell.env("RAFTKV_NEW_PASSWORD", PASSWORD);
    if cluster.credentials.is_some() {
        shell.env("RAFTKV_USER", "root").env("RAFTKV_PASSWORD", PASSWORD);
    }
    let output = shell.output().expect("sh runs");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A cluster of the old version, with a hold at `release`, authentication and a lease. The file `lease` holds the lease's id.
fn old_cluster(nodes: usize, release: &str) -> Processes {
    let mut cluster = Processes::prepare(nodes);
    for node in 1..=nodes {
        use_old_program(&mut cluster, node);
        cluster.hold_at(node, release);
    }
    cluster.start_all();
    run(&cluster, "old user add root --role root; old auth enable");
    cluster.credentials = Some(Credentials::password("root", PASSWORD));
    run(&cluster, "old lease grant 1h >lease; old put leased/old 1 --lease $(cat lease)");
    cluster.converge();
    cluster
}

/// Kills the nodes in turn, and starts each again once `change` has chosen its program and its hold.
fn kill_each(cluster: &mut Processes, progress: &Progress, change: impl Fn(&mut Processes, usize)) {
    for node in 1..=cluster.len() {
        cluster.kill(node);
        change(cluster, node);
        cluster.spawn(node);
        await_caught_up(cluster, node);
        progress.await_acknowledged(100);
    }
}

/// Uses what the new version would write in a newer form without the hold.
const DURING_THE_HOLD: &str = "
    new lease keep $(cat lease)
    new lease keep $(cat lease)
    new put leased/new 2 --lease $(cat lease)
    new put range/a 1
    new delete --prefix range/
    new user add added --home added/
    new quota set added/ --keys 5
    new snapshot
    new backup held.backup
    new backup held.db --format etcd";

/// Keeps a continuous backup until it has a write that follows its full backup.
fn follow_changes(cluster: &Processes) {
    run(cluster, &format!("mkdir changes; echo '{PASSWORD}' >password"));
    let _follower = Running::start(cluster, "backup --follow changes --user root --password-file password", "");
    let has = |part: &str| run(cluster, "\"$NEW\" export --from changes 2>&1 || true").contains(part);
    eventually("the full backup is complete", || has("leased/new"));
    run(cluster, "new put followed 3");
    eventually("the continuous backup has the write", || has("followed 3"));
}

/// A node of the old version, which that version has restored from `backup` in the directory of `cluster`.
fn restored_by_old_program(cluster: &Processes, backup: &str) -> Processes {
    let mut restored = Processes::prepare(1);
    let (directory, address) = (restored.data_dir(1), restored.address(1));
    run(cluster, &format!("\"$OLD\" restore {backup} --data-dir {} --address {address}", directory.display()));
    use_old_program(&mut restored, 1);
    restored.credentials = cluster.credentials.clone();
    restored.start_all();
    restored
}

/// The old program restores each backup of the held cluster, and serves its keys, its lease and its users.
fn assert_old_program_restores(cluster: &Processes) {
    for backup in ["held.backup", "held.db", "changes"] {
        let restored = restored_by_old_program(cluster, backup);
        let output = run(&restored, "old get leased/new; old expiry leased/new; old user list");
        assert!(
            output.starts_with("2\n") && output.contains("lease") && output.contains("added"),
            "{backup}: {output}"
        );
        // Only the continuous backup has this write, and only in its changes.
        assert_eq!(run(&restored, "old get followed") == "3\n", backup == "changes", "{backup}");
    }
}

/// Upgrades with a hold, goes back, upgrades again, and finishes. Returns the number of kills.
fn go_there_and_back(cluster: &mut Processes, progress: &Progress) -> u64 {
    let old_formats = formats(cluster);
    kill_each(cluster, progress, use_new_program);
    run(cluster, DURING_THE_HOLD);
    follow_changes(cluster);
    kill_each(cluster, progress, |_, _| {});
    assert_eq!(formats(cluster), old_formats);
    // An earlier release may have the same format.
    let oldest = Release::oldest_reader_of(old_formats[0]);
    assert!(run(cluster, "new status").contains(&format!("data readable by: raftkv {oldest} and later")));
    run(cluster, "old status --check --wait; new status --check --wait");
    if cluster.len() > 1 {
        run(cluster, "old status --safe-to-stop 1 --wait");
    }

    kill_each(cluster, progress, use_old_program);
    let kept = run(cluster, "old lease show $(cat lease) --json; old user list; old get followed");
    assert!(kept.contains("\"keys\":2") && kept.contains("added") && kept.ends_with("3\n"), "{kept}");
    assert_old_program_restores(cluster);

    kill_each(cluster, progress, use_new_program);
    assert_eq!(formats(cluster), old_formats);
    kill_each(cluster, progress, |cluster, node| cluster.hold_at(node, ""));
    (1..=cluster.len()).for_each(|node| cluster.await_log(node, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1));
    eventually("all directories have the new format", || {
        formats(cluster).iter().all(|has| *has == DATA_FORMAT_VERSION)
    });
    5 * cluster.len() as u64
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn a_held_cluster_and_a_held_single_node_return_to_the_old_version() {
    let _alone = crate::alone();
    // The old version may itself be held at the floor.
    for (nodes, release) in [(3, old_release()), (1, old_release()), (3, "0.3.4".to_string())] {
        report_rounds(&format!("hold at {release}, cluster of {nodes}"), "kills", || {
            under_load_without_logs(Load::default(), old_cluster(nodes, &release), go_there_and_back)
        });
    }
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn the_old_version_restores_the_backups_of_a_cluster_without_a_hold() {
    let _alone = crate::alone();
    let mut cluster = Processes::start(1);
    cluster.await_log(1, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1);
    // Only Redis's clients have written this store, which the old version can't record.
    assert_eq!(netcat(&cluster, 1).say("*3\r\n$3\r\nSET\r\n$4\r\npage\r\n$6\r\ncached\r").line(), "+OK");
    run(&cluster, "new backup redis.backup");
    assert_eq!(run(&restored_by_old_program(&cluster, "redis.backup"), "old get page"), "cached\n");

    run(&cluster, "new user add root --role root; new auth enable");
    cluster.credentials = Some(Credentials::password("root", PASSWORD));
    run(&cluster, "new user add added --home added/; new quota set added/ --keys 5; new backup users.backup");
    let output = run(&restored_by_old_program(&cluster, "users.backup"), "old get page; old user list");
    assert!(output.starts_with("cached\n") && output.contains("added"), "{output}");
}
