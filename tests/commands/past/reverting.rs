//! `revert`.

use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use raftkv::api::{KeyRange, Lifetime, Request, Watch};
use raftkv::base::Operation;
use raftkv::client::Client;
use rustix::process::Signal;
use serde_json::json;

use super::{assert_has, expect, objects, raftkv, said, write};
use crate::common::commands::{succeed, text};
use crate::common::site::connect;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, repeat_until, signal};

fn plans(cluster: &Processes) -> Vec<String> {
    let names =
        cluster.directory.path().read_dir().unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.contains(".plan")).collect()
}

fn revision(client: &mut Client) -> u64 {
    client.put("marker", "").unwrap().0
}

#[test]
fn a_revert_shows_its_plan_and_then_makes_ordinary_changes() {
    let cluster = Processes::start(1);
    write(&cluster, "PUT p/changed old\nPUT p/deleted old\nPUT p/same old\nPUT q old\n");
    let before = expect(&cluster, "list p/ --values", 0);
    write(&cluster, "PUT p/changed new\nDELETE p/deleted\nPUT p/added new\nPUT q new\n");
    let after = expect(&cluster, "export", 0);

    let plan = "delete p/added\nput    p/changed\nput    p/deleted\n\
                Back to revision 4: 1 to bring back, 1 to change, 1 to delete, 0 to leave alone.\n";
    assert_has(&expect(&cluster, "revert p/ --to 4 --dry-run", 0), &[plan, "dry run"]);
    assert_has(&expect(&cluster, "revert p/ --to 4", 1), &[plan, "go on with --yes"]);
    assert_eq!((expect(&cluster, "export", 0), plans(&cluster)), (after, Vec::new()));

    let mut watcher = cluster.client().watch(Watch::prefix("p/")).unwrap();
    assert_eq!(expect(&cluster, "revert p/ --to 4 --yes", 0), format!("{plan}Reverted 3 keys, and left 0 alone.\n"));
    assert_eq!((expect(&cluster, "list p/ --values", 0), plans(&cluster)), (before, Vec::new()));
    assert_eq!(expect(&cluster, "get q", 0), "new\n");
    let changes = watcher.next_within(WAIT_MAX).unwrap().unwrap();
    assert_eq!(changes.iter().map(|change| change.revision.0).collect::<Vec<_>>(), [9; 3]);
    assert_has(&expect(&cluster, "revert p/ --to 4", 0), &["Reverted 0 keys"]);

    write(&cluster, "PUT q2 new\n");
    assert_has(&expect(&cluster, "revert q --exact --to 4 --yes", 0), &["Reverted 1 key"]);
    assert_eq!(expect(&cluster, "list q --values", 0), "q old\nq2 new\n");
}

#[test]
fn only_deleted_keys_come_back_unless_their_lease_has_ended() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let lease = client.grant_lease(Duration::from_secs(3600)).unwrap();
    client.put_expiring("p/session", "old", Lifetime::Lease(lease)).unwrap();
    client.put_expiring("p/timed", "old", Lifetime::Ttl(Duration::from_secs(3600))).unwrap();
    write(&cluster, "PUT p/changed old\nPUT p/deleted old\n");
    write(&cluster, "PUT p/changed new\nDELETE p/deleted\nDELETE p/timed\nPUT p/added new\n");
    client.end_lease(lease).unwrap();
    let said = expect(&cluster, "revert p/ --only-deleted --with-ttls --to 4 --yes", 6);
    assert_has(&said, &["leave  p/session: its lease has ended", "2 to bring back, 0 to change, 0 to delete"]);
    assert_eq!(expect(&cluster, "list --values", 0), "p/added new\np/changed new\np/deleted old\np/timed old\n");
    assert!(client.key_time_left("p/timed").unwrap().is_some());
}

#[test]
fn the_history_of_a_backup_names_the_stored_key_that_it_shows() {
    let cluster = Processes::start(1);
    write(&cluster, "PUT cart other\nPUT shop/cart own\n");
    expect(&cluster, "backup one.backup", 0);
    assert_has(&expect(&cluster, "history cart --from-backup one.backup", 0), &["the stored key cart;", "home"]);
}

#[test]
fn a_range_of_any_size_is_deleted_once_at_one_revision_and_can_be_reverted() {
    const KEYS: u64 = 5000;
    let cluster = Processes::start_with(1, &["--request-timeout-ms", "60000"]);
    write(&cluster, &(0..KEYS).map(|key| format!("PUT p/{key} v\n")).collect::<String>());
    expect(&cluster, "quota set p/ --keys 5000", 0);
    let revert = || assert_has(&expect(&cluster, &format!("revert p/ --to {KEYS} --yes"), 0), &["Reverted 5000 keys"]);

    let once = format!("delete --prefix p/ --json --once {}:1", expect(&cluster, "session", 0).trim());
    let answer = [json!({ "ok": true, "deleted": KEYS, "revision": KEYS + 1 })];
    assert_eq!(objects(&expect(&cluster, &once, 0)), answer);
    revert();
    assert_eq!(objects(&expect(&cluster, &once, 0)), answer);
    assert_eq!(expect(&cluster, "list p/ --count", 0), "5000\n");

    // Both the client and the node join consecutive writes.
    let lines = "PUT a 1\nPUT a 2\nRANGE DELETE p/ p0\nPUT a 3\nQUIT\n";
    assert_eq!(text(&succeed(&cluster, &["client", "--timeout-ms", "60000"], lines)), "OK\nOK\n5000\nOK\n");
    revert();
    let mut stream = connect(&cluster.address(1));
    stream.write_all(lines.as_bytes()).unwrap();
    assert_eq!(std::io::read_to_string(stream).unwrap(), "OK\nOK\n5000\nOK\n");
}

#[test]
fn a_large_delete_names_its_revert_on_a_terminal() {
    let cluster = Processes::start(1);
    write(&cluster, &(0..100).map(|key| format!("PUT p/{key} v\n")).collect::<String>());
    let line = format!("{RAFTKV} delete --prefix p/ --timeout-ms 60000 --server {}", cluster.address(1));
    Terminal::run(&line, cluster.directory.path()).expect("raftkv revert p/ --to 100 ");
}

#[test]
fn a_revert_keeps_lifetimes_and_names_the_keys_that_it_cannot_bring_back() {
    let cluster = Processes::start(1);
    let (mut client, hour) = (cluster.client(), Duration::from_secs(3600));
    let [live, ended] = [0; 2].map(|_| client.grant_lease(hour).unwrap());
    let lifetimes =
        [("live", Lifetime::Lease(live)), ("ended", Lifetime::Lease(ended)), ("timed", Lifetime::Ttl(hour))];
    for (key, lifetime) in lifetimes {
        client.put_expiring(key, "v", lifetime).unwrap();
    }
    let to = client.put_expiring("over", "v", Lifetime::Ttl(Duration::from_millis(100))).unwrap();
    eventually("the key expires", || client.get("over").unwrap().is_none());
    client.delete_range(KeyRange::default()).unwrap();
    client.end_lease(ended).unwrap();

    let said = expect(&cluster, &format!("revert  --to {to} --with-ttls --yes"), 6);
    assert_has(
        &said,
        &["leave  ended: its lease has ended", "leave  over: its lifetime is over", "Reverted 1 key, and left 3"],
    );
    expect(&cluster, &format!("revert live --exact --to {to} --yes"), 0);
    assert_eq!(expect(&cluster, "list", 0), "live\ntimed\n");
    assert_eq!(client.key_time_left("live").unwrap().unwrap().lease, Some(live));
    assert!(client.key_time_left("timed").unwrap().unwrap().time < hour);
}

#[test]
fn a_revert_neither_gives_nor_takes_a_key_of_a_live_lease_unless_the_user_names_it() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let [one, two] = [0; 2].map(|_| client.grant_lease(Duration::from_secs(3600)).unwrap());
    let leased = |lease, key: &str, value: &str| format!("LEASE {lease} PUT p/{key} {value}\n");
    write(&cluster, &["released", "passed", "kept"].map(|key| leased(one, key, "old")).concat());
    write(&cluster, "PUT p/attached old\n");
    let to = revision(&mut client);
    expect(&cluster, "backup old.backup", 0);
    write(&cluster, &["acquired", "passed", "attached"].map(|key| leased(two, key, "new")).concat());
    write(&cluster, &format!("DELETE p/released\n{}", leased(one, "kept", "new")));

    for source in [format!("--to {to}"), "--from-backup old.backup".to_string()] {
        let said = objects(&expect(&cluster, &format!("revert p/ {source} --yes --json"), 6));
        let skipped =
            Vec::from_iter(said.iter().filter(|line| line["left_alone"] == "live_lease").map(|line| &line["key"]));
        assert_eq!(skipped, ["p/acquired", "p/attached", "p/passed", "p/released"]);
        let values = "p/acquired new\np/attached new\np/kept old\np/passed new\n";
        assert_eq!(expect(&cluster, "list p/ --values", 0), values);
    }
    expect(&cluster, &format!("revert p/acquired --exact --to {to} --yes"), 0);
    assert_eq!(client.get("p/acquired").unwrap(), None);
}

#[test]
fn a_revert_asks_at_a_terminal_and_overwrites_nothing_that_changes_meanwhile() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let lease = client.grant_lease(Duration::from_secs(3600)).unwrap();
    write(&cluster, &format!("PUT a old\nPUT b old\nPUT c old\nPUT d old\nLEASE {lease} PUT e old\nPUT f old\n"));
    write(&cluster, "PUT a new\nDELETE b\nDELETE c\nPUT d new\nDELETE e\nDELETE f\nPUT g new\n");
    let folder = cluster.directory.path();
    let line = format!("cd {} && exec {RAFTKV} revert '' --to 6 --server {}", folder.display(), cluster.address(1));
    let ask = || {
        let mut terminal = Terminal::run(&line, folder);
        terminal.expect("Change 6 keys? Type yes");
        terminal
    };
    for refusal in ["no\r", "\x03"] {
        let mut terminal = ask();
        terminal.type_in(refusal);
        terminal.expect("nothing has changed");
        assert_ne!(terminal.end(), Some(0));
        assert_eq!(plans(&cluster), Vec::<String>::new());
    }

    let mut terminal = ask();
    write(
        &cluster,
        &format!("PUT a later\nPUT b later\nPUT c later\nDELETE c\nDELETE d\nLEASE END {lease}\nPUT g later\n"),
    );
    terminal.type_in("YES\r");
    terminal.expect("Reverted 1 key, and left 6 alone");
    assert_eq!(terminal.end(), Some(6));
    assert_eq!(expect(&cluster, "list --values", 0), "a later\nb later\nf old\ng later\n");
}

#[test]
fn a_lease_that_ends_after_the_plan_leaves_its_key_alone() {
    let cluster = Processes::start(1);
    let lease = cluster.client().grant_lease(Duration::from_secs(3600)).unwrap();
    write(&cluster, &format!("LEASE {lease} PUT e old\nDELETE e\n"));
    let folder = cluster.directory.path();
    let line =
        format!("cd {} && exec {RAFTKV} revert e --exact --to 1 --server {}", folder.display(), cluster.address(1));
    let mut terminal = Terminal::run(&line, folder);
    terminal.expect("Change 1 key? Type yes");
    write(&cluster, &format!("LEASE END {lease}\n"));
    terminal.type_in("yes\r");
    terminal.expect("leave  e: its lease has ended");
    assert_eq!(terminal.end(), Some(6));
}

#[test]
fn an_interrupted_revert_goes_on_after_the_history_has_lost_the_old_versions() {
    const KEYS: usize = 3000;
    let cluster = Processes::start_with(1, &["--history-mib", "1"]);
    let mut client = cluster.client();
    let put = |at: usize| Operation::Put { key: format!("p/{at:04}").into(), value: at.to_string().into() };
    for first in (0..KEYS).step_by(1000) {
        client.call(&Request::Writes((first..first + 1000).map(put).collect())).unwrap();
    }
    let (before, to) = (expect(&cluster, "export p/", 0), revision(&mut client));
    client.delete_range(KeyRange::prefix("p/")).unwrap();

    expect(&cluster, "quota set p/ --keys 1200", 0);
    let stopped = expect(&cluster, &format!("revert p/ --to {to} --yes --plan my.plan"), 1);
    assert_has(&stopped, &["quota_exceeded", "1000 of 3000 steps are done; go on with raftkv revert --resume my.plan"]);
    assert_has(&expect(&cluster, &format!("revert p/ --to {to} --yes --plan my.plan"), 1), &["the file exists"]);
    expect(&cluster, "quota remove p/", 0);
    eventually("the history drops the old versions", || {
        client.put("large", vec![0; 1 << 20]).unwrap();
        client.get_at("p/0000", raftkv::base::Revision(to + 1)).is_err()
    });
    assert_has(&expect(&cluster, &format!("revert p/ --to {to} --yes"), 1), &["revision_compacted", "--from-backup"]);

    let (other, path) = (Processes::start(1), cluster.directory.path().join("my.plan"));
    std::fs::copy(&path, other.directory.path().join("my.plan")).unwrap();
    assert_has(&expect(&other, "revert --resume my.plan", 1), &["is a plan for cluster"]);
    // A power failure can lose the progress.
    let mut plan = std::fs::read(&path).unwrap();
    plan[12..32].fill(0);
    std::fs::write(&path, plan).unwrap();
    assert_has(&expect(&cluster, "revert --resume my.plan", 1), &["no longer reaches the plan", "go on with --yes"]);
    assert_eq!(expect(&cluster, "list p/ --count", 0), "1000\n");
    let resumed = objects(&expect(&cluster, "revert --resume my.plan --json --yes", 0));
    assert_eq!(resumed, [json!({ "result": { "reverted": KEYS, "left_alone": 0 } })]);
    assert_eq!((expect(&cluster, "export p/", 0), plans(&cluster)), (before, Vec::new()));
}

#[test]
fn a_late_step_notices_a_past_deadline_and_a_changed_lifetime() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    client.put("p/lasting", "old").unwrap();
    // The plan must be made before this lifetime ends. Otherwise it leaves the key out, with the same result.
    let lifetime = Lifetime::Ttl(Duration::from_secs(2));
    let to = client.put_expiring("p/timed", "old", lifetime).unwrap();
    client.put_expiring("twin", "old", lifetime).unwrap();
    write(&cluster, "DELETE p/lasting\nPUT p/timed new\n");
    expect(&cluster, "quota set p/ --keys 1", 0);
    assert_has(
        &expect(&cluster, &format!("revert p/ --to {to} --with-ttls --yes --plan my.plan"), 1),
        &["quota_exceeded"],
    );
    expect(&cluster, "quota remove p/", 0);
    write(&cluster, "TTL 1h PUT p/lasting old\n");
    eventually("the lifetime is over", || client.get("twin").unwrap().is_none());

    let said = objects(&expect(&cluster, "revert --resume my.plan --json --show-values", 6));
    let changed = said.iter().find(|line| line["left_alone"] == "changed").unwrap();
    assert_eq!((&changed["key"], &changed["old"]["value"]), (&json!("p/lasting"), &json!("old")));
    assert_eq!(said.last(), Some(&json!({ "result": { "reverted": 0, "left_alone": 2 } })));
    assert_eq!(expect(&cluster, "get p/timed", 0), "new\n");
}

#[test]
fn a_revert_outlasts_its_leader() {
    let mut cluster = Processes::start(3);
    let mut client = cluster.client();
    let put = |at: usize| Operation::Put { key: format!("p/{at:04}").into(), value: vec![b'v'; 500].into() };
    for first in (0..4000).step_by(1000) {
        client.call(&Request::Writes((first..first + 1000).map(put).collect())).unwrap();
    }
    let to = revision(&mut client);
    client.delete_range(KeyRange::prefix("p/")).unwrap();
    let (leader, mut watcher) = (cluster.leader(), client.watch(Watch::prefix("p/")).unwrap());
    let mut revert = raftkv(&cluster, &format!("revert p/ --to {to} --yes")).spawn().unwrap();
    watcher.next_within(WAIT_MAX).unwrap().unwrap();
    signal(&revert, Signal::STOP);
    cluster.kill(leader);
    signal(&revert, Signal::CONT);
    let last = BufReader::new(revert.stdout.take().unwrap()).lines().last().unwrap().unwrap();
    assert_eq!((revert.wait().unwrap().code(), &*last), (Some(0), "Reverted 4000 keys, and left 0 alone."));
    assert_eq!(expect(&cluster, "list p/ --count", 0), "4000\n");
}

#[test]
fn a_revert_from_a_backup_needs_no_history_beside_other_writes() {
    let cluster = Processes::start_with(1, &["--history-mib", "0"]);
    let mut client = cluster.client();
    let put = |at: usize| Operation::Put { key: format!("p/{at:05}").into(), value: "v".into() };
    for first in (0..20_000).step_by(1000) {
        client.call(&Request::Writes((first..first + 1000).map(put).collect())).unwrap();
    }
    expect(&cluster, "backup old.backup", 0);
    client.delete_range(KeyRange::prefix("p/1999")).unwrap();
    let mut revert = raftkv(&cluster, "revert p/ --from-backup old.backup --yes").spawn().unwrap();
    repeat_until("the revert ends beside other writes", WAIT_MAX, || {
        client.put("other", "v").unwrap();
        revert.try_wait().unwrap().is_some()
    });
    assert_has(&said(&revert.wait_with_output().unwrap()), &["Reverted 10 keys, and left 0 alone"]);
}

#[test]
fn a_backup_gives_the_old_state_and_only_its_own_cluster_gets_its_lifetimes() {
    let (cluster, other) = (Processes::start(1), Processes::start(1));
    write(&cluster, "PUT p/a old\nPUT p/c old\nTTL 1h PUT p/timed old\nPUT p/same old\nPUT q old\n");
    let before = expect(&cluster, "list --values p/", 0);
    std::fs::write(cluster.directory.path().join("key"), "0123456789abcdef".repeat(4)).unwrap();
    expect(&cluster, "backup old.backup --key-file key", 0);
    write(&cluster, "DELETE p/a\nPUT p/b new\nPUT p/c new\nDELETE p/timed\nDELETE q\n");

    let from = "p/ --from-backup old.backup --key-file key";
    assert_has(
        &expect(&cluster, &format!("diff {from}"), 0),
        &["- p/a old\n+ p/b new\n- p/c old\n+ p/c new\n- p/timed old\nraftkv"],
    );
    assert_has(&expect(&cluster, &format!("revert {from} --to 3"), 1), &["only one moment"]);
    assert_has(&expect(&cluster, &format!("revert {from} --with-ttls --yes"), 0), &["Reverted 4 keys"]);
    assert_eq!(expect(&cluster, "list --values", 0), before);
    assert!(cluster.client().key_time_left("p/timed").unwrap().is_some());

    for file in ["key", "old.backup"] {
        std::fs::copy(cluster.directory.path().join(file), other.directory.path().join(file)).unwrap();
    }
    let said = expect(&other, &format!("revert {from} --yes"), 6);
    assert_has(&said, &["which another cluster has made", "leave  p/timed: it had a lifetime", "Reverted 3 keys"]);
}
