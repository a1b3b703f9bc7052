//! `raftkv watch` with `--initial` and `--batch`.

use raftkv::base::Revision;

use crate::common::talk::Running;
use crate::common::{Processes, eventually};

/// Each run lasts until the test says a line. The command's standard error is the test's socket.
const SCRIPT: &str = "echo $RAFTKV_EVENT $RAFTKV_REVISION $(wc -l); read line <&2";

#[test]
fn all_changes_during_a_run_cause_one_further_run() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let mut watch = Running::start(&cluster, "watch c/ --initial --batch --limit 41", SCRIPT);
    watch.talk.hear("START 0 0");
    // These changes fill several pages.
    for number in 0..40 {
        client.put(format!("c/{number}"), "x".repeat(100_000)).unwrap();
    }
    watch.talk.say("go on").hear("BATCH 40 40");
    client.delete("c/1").unwrap();
    client.delete("c/2").unwrap();
    watch.talk.say("go on").hear("BATCH 41 1");
    watch.talk.say("go on");
    assert_eq!(watch.end().0, Some(0));
    let (status, said) = Running::start(&cluster, "watch c/ --batch --from 39", "exit 9").end();
    assert!(status == Some(9) && said.contains("--from 39 resumes"), "{said}");
}

#[test]
fn the_initial_run_for_one_key_gets_its_state() {
    let cluster = Processes::start(1);
    let start = || Running::start(&cluster, "watch --key k --initial", "echo $RAFTKV_EVENT $RAFTKV_KEY $(cat)");
    let mut early = start();
    early.talk.hear("DELETE k");
    cluster.client().put("k", "v").unwrap();
    early.talk.hear("PUT k v");
    start().talk.hear("PUT k v");
}

#[test]
fn a_watch_that_falls_behind_the_history_repeats_its_initial_run() {
    let cluster = Processes::start_with(1, &["--history-seconds", "1"]);
    let mut client = cluster.client();
    let mut watch = Running::start(&cluster, "watch --initial --batch", SCRIPT);
    watch.talk.hear("START 0 0");
    let newest = eventually("the history drops the first change", || {
        let revision = client.put("k", "v").unwrap();
        client.get_at("k", Revision(1)).is_err().then_some(revision)
    });
    assert!(watch.talk.say("go on").line().contains("the history has dropped"));
    watch.talk.hear(&format!("START {newest} 0"));
}

#[test]
fn another_cluster_at_the_same_address_causes_no_further_initial_run() {
    let mut cluster = Processes::start(1);
    let mut watch = Running::start(&cluster, "watch --initial --batch", "echo $RAFTKV_EVENT");
    watch.talk.hear("START");
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.directory.path().join("node1")).unwrap();
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    let (status, said) = watch.end();
    assert!(status != Some(0) && said.contains("another cluster") && !said.contains("START"), "{said}");
}
