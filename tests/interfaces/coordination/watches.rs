//! Watches on a line, in the library, on the command line and at the prompt.

use std::net::Shutdown;
use std::time::Duration;

use raftkv::api::{Action, KeyRange, Transaction, Watch};
use raftkv::client::Watcher;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::{Value, json};

use crate::common::commands::succeed;
use crate::common::talk::{Running, netcat, netcat_with_small_buffers};
use crate::common::terminal::Terminal;
use crate::common::{Processes, WAIT_MAX, require};

fn next_revisions(watcher: &mut Watcher) -> Vec<u64> {
    watcher.next_within(WAIT_MAX).unwrap().expect("a change comes").iter().map(|change| change.revision.0).collect()
}

#[test]
fn a_line_selects_the_changes_and_the_next_command_ends_the_watch() {
    let cluster = Processes::start(1);
    let mut talk = netcat(&cluster, 1);
    talk.say("PUT a 1\nPUT ab \"x\\ny\"\nPUT b 3\nPREFIX DELETE a").hear("OK\nOK\nOK\n2");
    talk.say("WATCH a FROM 2").hear("2 PUT ab \"x\\ny\"\n4 DELETE a\n4 DELETE ab");
    talk.say("previous key watch a from 0\r").hear("END\n1 PUT a 1\n4 WAS a 1\n4 DELETE a");
    talk.say("RANGE WATCH b c FROM 1\nWATCH\nPING").hear("END\n3 PUT b 3\nEND\nEND\nPONG");
    for wrong in ["WATCH a b", "WATCH FROM x", "KEY WATCH", "RANGE WATCH b a", "AT 1 WATCH", "TXN\nWATCH\nCOMMIT"] {
        assert!(talk.say(wrong).line().starts_with("ERR bad_arguments"), "{wrong}");
    }
    talk.say("WATCH b FROM 3").0.get_ref().shutdown(Shutdown::Write).unwrap();
    talk.hear("3 PUT b 3");
    cluster.client().put("b", "5").unwrap();
    talk.hear("5 PUT b 5");
}

#[test]
fn a_node_that_stops_tells_its_watchers_where_to_resume() {
    let mut cluster = Processes::start(1);
    let mut talk = netcat(&cluster, 1);
    talk.say("PUT a 1\nWATCH FROM 1").hear("OK\n1 PUT a 1");
    assert_eq!(cluster.stop(1), Some(0));
    let last = talk.line();
    assert!(last.starts_with("ERR shutting_down") && last.ends_with("from revision 2"), "{last}");
}

#[test]
fn a_thousand_watchers_get_every_transaction_once_although_the_leader_is_killed() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let mut cluster = Processes::start(3);
    let (mut client, leader) = (cluster.client(), cluster.leader());
    let mut watchers: Vec<_> = (0..500).map(|_| client.watch(Watch::prefix("w/")).unwrap()).collect();
    let mut lines: Vec<_> = (0..500).map(|at| netcat(&cluster, (leader + at % 2) % 3 + 1)).collect();
    for talk in &mut lines {
        talk.say("WATCH w/ FROM 1");
    }
    for revision in 1..=10 {
        if revision == 5 {
            cluster.kill(leader);
        }
        let puts = ["w/b", "other", "w/a"].map(|key| Action::put(key, "v"));
        assert!(client.transact(puts.into_iter().fold(Transaction::new(), Transaction::then)).unwrap().is_committed());
        lines.iter_mut().for_each(|talk| talk.hear(&format!("{revision} PUT w/a v\n{revision} PUT w/b v")));
        watchers.iter_mut().for_each(|watcher| assert_eq!(next_revisions(watcher), [revision; 2]));
    }
}

#[test]
fn idle_watchers_leave_space_for_requests() {
    let cluster = Processes::start_with(1, &["--requests-max", "16", "--connection-requests-max", "16"]);
    let mut lines: Vec<_> = (0..40).map(|_| netcat(&cluster, 1)).collect();
    cluster.client().put("k", "v").unwrap();
    lines.iter_mut().for_each(|talk| talk.say("WATCH FROM 1").hear("1 PUT k v"));
}

#[test]
fn all_watchers_get_a_value_although_their_pages_exceed_the_buffers() {
    let (cluster, value) = (Processes::start_with(1, &["--buffered-mib", "64"]), "v".repeat(1 << 20));
    let (mut client, event) = (cluster.client(), &format!("2 PUT k {value}"));
    client.put("k", "v").unwrap();
    std::thread::scope(|scope| {
        for _ in 0..400 {
            let mut talk = netcat(&cluster, 1);
            talk.say("WATCH FROM 1").hear("1 PUT k v");
            scope.spawn(move || assert!(talk.line() == *event && talk.line() == "3 DELETE k"));
        }
        assert!(client.put("k", value).is_ok() && client.delete("k").is_ok());
    });
}

#[test]
fn a_watcher_that_is_closed_for_full_buffers_learns_where_to_resume() {
    let (cluster, value) =
        (Processes::start_with(1, &["--memory-mib", "256", "--data-mib", "230"]), "v".repeat(10_000));
    let mut client = cluster.client();
    let puts =
        (0..100).fold(Transaction::new(), |puts, key| puts.then(Action::put(format!("k{key:02}"), value.clone())));
    (0..30).for_each(|_| assert!(client.call(&puts.clone().into()).is_ok()));
    // These data take the spare memory, which the port would borrow.
    (0..104).for_each(|key| assert!(client.put(format!("other{key}"), vec![b'v'; 1 << 20]).is_ok()));
    // The node serves the watchers in turns, so its own buffers fill only after nearly all sockets have. On a busy machine, filling
    // large sockets can take longer than the node waits for a client that does not read.
    let mut watchers: Vec<_> = (1..=30).map(|first| (first, netcat_with_small_buffers(&cluster, 1))).collect();
    // Watchers at the same revision would share the memory of their page.
    watchers.iter_mut().for_each(|(first, talk)| _ = talk.say(&format!("WATCH FROM {first}")));
    cluster.await_log(1, "connections that hold it are closed", 1);
    // The node resets this watcher after 30 s. On a busy machine, reading the other watchers first can take longer.
    let log = cluster.log(1);
    let (first, mut talk) = watchers
        .into_iter()
        .find(|(_, talk)| log.contains(&format!("the first is {},", talk.0.get_ref().local_addr().unwrap())))
        .expect("the log names a watcher");
    let mut lines = (first * 100..3100).map(|at| (at / 100, at % 100, talk.line()));
    let ended = lines.find(|(revision, key, line)| *line != format!("{revision} PUT k{key:02} {value}"));
    let (revision, _, line) = ended.expect("the watcher gets an error");
    assert!(line.starts_with("ERR busy") && line.ends_with(&format!("resume from revision {revision}")), "{line}");
}

#[test]
fn a_watcher_leaves_a_frozen_node() {
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    let mut watcher = cluster.client_of(&[leader], WAIT_MAX).watch(Watch::key("k")).unwrap();
    cluster.signal(leader, Signal::STOP);
    cluster.client().put("k", "v").unwrap();
    assert_eq!(next_revisions(&mut watcher), [1]);
}

#[test]
fn a_revision_of_many_pages_arrives_whole_and_once() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    (0..7).for_each(|key| assert!(client.put(vec![key], vec![0; 1 << 20]).is_ok()));
    let mut watcher = client.watch(Watch::default().with_previous()).unwrap();
    assert!(watcher.next_within(Duration::from_millis(1)) == Ok(None));
    client.delete_range(KeyRange::default()).unwrap();
    assert_eq!(next_revisions(&mut watcher), [8; 7]);
    assert!(watcher.next_within(Duration::ZERO) == Ok(None));
}

#[test]
fn a_slow_watcher_gets_no_gap_but_the_revision_from_which_to_resume() {
    let cluster = Processes::start_with(1, &["--history-mib", "4"]);
    let (mut client, mut talk) = (cluster.client(), netcat(&cluster, 1));
    talk.say("PUT k v\nWATCH FROM 1").hear("OK\n1 PUT k v");
    (0..200).for_each(|_| assert!(client.put("k", vec![b'v'; 200_000]).is_ok()));
    let mut lines = (2..).map(|revision| (format!("{revision} PUT k v"), talk.line()));
    let (_, last) = lines.find(|(start, line)| !line.starts_with(start)).unwrap();
    assert!(last.starts_with("ERR revision_compacted") && last.contains("resume from revision"), "{last:.200}");
    let resumed: u64 = last.rsplit(' ').next().unwrap().parse().unwrap();
    assert!((3..=202).contains(&resumed), "{last}");
}

#[test]
fn the_command_waits_through_an_outage() {
    let mut cluster = Processes::start(1);
    cluster.client().put("k", "1").unwrap();
    let mut watch = Running::start(&cluster, "watch --from 1 --json --previous --limit 2 --timeout-ms 3000", "");
    assert!(watch.talk.line().contains("\"event\":\"PUT\""));
    cluster.kill(1);
    assert!(watch.talk.line().ends_with("the watch waits at revision 2"));
    cluster.start_all();
    cluster.client().delete("k").unwrap();
    watch.talk.hear("raftkv: the watch goes on, without a gap");
    let previous = json!({ "value": "1", "version": 1, "create_revision": 1, "mod_revision": 1 });
    let expected = json!({ "revision": 2, "event": "DELETE", "key": "k", "more": false, "previous": previous });
    assert_eq!(serde_json::from_str::<Value>(&watch.talk.line()).unwrap(), expected);
    assert_eq!(watch.end(), (Some(0), String::new()));
}

#[test]
fn the_iterator_of_a_watch_outlasts_an_outage_and_ends_after_a_final_error() {
    let mut cluster = Processes::start(1);
    let mut watcher = cluster.client_of(&[1], std::time::Duration::from_secs(5)).watch(Watch::default()).unwrap();
    cluster.kill(1);
    assert!(watcher.next().unwrap().is_err());
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    assert_eq!(watcher.by_ref().take(10).find_map(Result::ok).unwrap()[0].key, "k");
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.start_all();
    let last = watcher.by_ref().take(10).last().unwrap();
    assert!(last.unwrap_err().is(raftkv::api::ErrorCode::BadArguments) && watcher.next().is_none());
}

#[test]
fn another_cluster_at_the_same_address_ends_a_watch() {
    let mut cluster = Processes::start(1);
    let [mut early, mut late] = [0; 2].map(|_| cluster.client().watch(Watch::default()).unwrap());
    let (backup, data_dir) = (cluster.directory.path().join("old.backup"), cluster.data_dir(1));
    succeed(&cluster, &["backup", backup.to_str().unwrap()], "");
    cluster.kill(1);
    std::fs::remove_dir_all(&data_dir).unwrap();
    cluster.start_all();
    cluster.client().put("k", "v").unwrap();
    let error = early.next_within(WAIT_MAX).unwrap_err();
    assert!(error.is(raftkv::api::ErrorCode::BadArguments) && error.message().contains("another cluster"), "{error}");

    // The client follows a restore, but the revisions of the watch have no meaning there.
    cluster.kill(1);
    std::fs::remove_dir_all(&data_dir).unwrap();
    let mut restore = std::process::Command::new(crate::common::RAFTKV);
    restore.arg("restore").arg(backup).arg("--data-dir").arg(data_dir).args(["--address", &cluster.address(1)]);
    assert!(restore.output().unwrap().status.success());
    cluster.start_all();
    let error = late.next_within(WAIT_MAX).unwrap_err();
    assert!(error.is(raftkv::api::ErrorCode::RevisionCompacted), "{error}");
}

#[test]
fn a_command_runs_for_each_change_until_it_fails() {
    let cluster = Processes::start(1);
    netcat(&cluster, 1).say("PUT $(x) a b\nPUT \"\\x00\" c\nDELETE $(x)\nPUT k v").hear("OK\nOK\nOK\nOK");
    let script = r#"echo "$RAFTKV_REVISION ${RAFTKV_KEY-$RAFTKV_KEY_HEX} [$(cat)]"; [ $RAFTKV_EVENT = PUT ] || exit 9"#;
    let (status, output) = Running::start(&cluster, "watch --from 1", script).end();
    assert!(
        output.starts_with("1 $(x) [a b]\n2 00 [c]\n3 $(x) []\nraftkv: ") && output.contains("--from 3"),
        "{output}"
    );
    assert_eq!(status, Some(9));
}

#[test]
fn ctrl_c_ends_a_watch_and_not_the_prompt() {
    require!("script");
    let cluster = Processes::start(1);
    let mut terminal = Terminal::open(&cluster, cluster.directory.path());
    terminal.type_in("WATCH\r");
    terminal.expect("watching from revision 1");
    cluster.client().put("k", "v").unwrap();
    terminal.expect("1 PUT k v");
    terminal.type_in("\x03");
    terminal.expect("FROM 2 resumes it");
    terminal.expect("raftkv> ");
    terminal.type_in("PING\r");
    terminal.expect("PONG");
}
