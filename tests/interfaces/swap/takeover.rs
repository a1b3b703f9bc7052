//! The takeover of directories that the real etcd has written.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use super::layout::wait_for_newest_level;
use super::programs::{
    UNDO_TAKEOVER, as_etcd, as_raftkv, assert_etcd_fails, content, lacks_etcd, lacks_strace, put, run, shell,
    spawn_until_call, spawn_with_fault_at, start_etcd, start_raftkv, stop_all,
};
use super::{Member, initial_cluster, members, start_all, tls};
use crate::common::{RAFTKV, eventually, require};

const FINISHED: &str = "takeover: finished";
const FENCED: &str = "etcd can no longer start";

fn grant(member: &Member) -> String {
    member.etcdctl(&["lease", "grant", "900"]).split(' ').nth(1).unwrap().to_string()
}

fn names(folder: &Path) -> Vec<String> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// The members without their ids.
fn listed(member: &Member) -> Vec<String> {
    let list = member.etcdctl(&["member", "list"]);
    let mut rows = Vec::from_iter(list.lines().map(|row| row.split_once(',').unwrap().1.to_string()));
    rows.sort();
    rows
}

fn assert_unchanged(member: &Member) {
    // A member that is still starting has its trial folders there for a moment.
    eventually("the directory has only etcd's folders", || {
        names(&member.data_dir()) == ["member"]
            && names(&member.data_dir().join("member")).iter().all(|name| name == "snap" || name == "wal")
    });
    assert!(member.data_dir().join("member/snap/db").is_file());
}

fn has_published(member: &Member) -> bool {
    member.data_dir().join("member/raftkv").exists()
}

fn assert_refused(member: &mut Member, reason: &str) {
    assert!(as_raftkv(member).refusal().contains(reason), "{reason}");
    assert_unchanged(member);
}

#[test]
fn three_members_keep_their_revisions_leases_and_users() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(3);
    all[1].flag("--snapshot-count=5");
    all[2].flag("--wal-dir=elsewhere");
    start_etcd(&mut all);
    all[0].stop();
    as_raftkv(&mut all[0]).spawn();
    all[0].wait_for_log("etcd still runs there");
    assert_unchanged(&all[0]);

    put(&all[2], "missed by the first member");
    all[2].etcdctl(&["put", "leased", "1", "--lease", &grant(&all[2])]);
    all[2].etcdctl(&["user", "add", "root:secret"]);
    all[2].etcdctl(&["user", "grant-role", "root", "root"]);
    all[2].etcdctl(&["auth", "enable"]);
    let root = "--user=root:secret";
    let before = content(&all[2], &[root]);
    stop_all(&mut all[1..]);
    let database = fs::read(all[2].data_dir().join("member/snap/db")).unwrap();
    for member in &mut all[1..] {
        member.flag(format!("--initial-cluster={}={}", member.name, member.peer_url));
    }
    start_raftkv(&mut all[1..]);
    all[0].wait_until_ready();

    for member in &all {
        assert_eq!(content(member, &[root]), before);
    }
    assert!(!all[0].try_etcdctl(&["get", "leased"]).status.success());
    all[0].etcdctl(&["auth", "disable", root]);
    assert_eq!(listed(&all[0]).len(), 3);
    assert_eq!(fs::read(all[2].data_dir().join("member/before-raftkv/snap/db")).unwrap(), database);
    stop_all(&mut all);
    all.iter_mut().for_each(assert_etcd_fails);
    start_raftkv(&mut all);
    assert_eq!(content(&all[1], &[]).1, before.1);
}

#[test]
fn requests_without_an_effect_are_no_obstacle_and_the_revisions_go_on() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    as_etcd(&mut member).start();
    put(&member, "a");
    let lease = grant(&member);
    member.etcdctl(&["lease", "revoke", &grant(&member)]);
    member.etcdctl(&["del", "missing"]);
    member.etcdctl(&["compact", "2"]);
    member.etcdctl(&["alarm", "list"]);
    let failed_create =
        r#"printf 'mod("a") = "0"\n\nput a 2\n\nget a\n\n' | etcdctl --endpoints "$0" txn | grep -q FAILURE"#;
    run(Command::new("sh").args(["-c", failed_create, &member.client_url]));

    let mut second = Member::new("two");
    assert!(second.flag(format!("--data-dir={}", member.data_dir().display())).refusal().contains("is locked"));
    member.stop();
    let mut node = Command::new(RAFTKV);
    node.args(["node", "--id=1", "--listen", &member.peer_address(), "--data-dir"]).arg(member.data_dir());
    assert!(String::from_utf8_lossy(&node.output().unwrap().stderr).contains("holds data of etcd"));

    as_raftkv(&mut member).start();
    member.etcdctl(&["put", "next", "1", "--lease", &lease]);
    assert_eq!(content(&member, &[]).0, 3);
    // The failing command ends the watch after its first event.
    let watched = member.try_etcdctl(&["watch", "next", "--rev=3", "--", "false"]);
    assert!(watched.stdout.starts_with(b"PUT\nnext\n"), "{watched:?}");
}

#[test]
fn unfit_data_are_refused_without_a_change() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    let database = member.data_dir().join("member/snap/db");
    as_etcd(&mut member).start();
    member.etcdctl(&["put", "large", &"x".repeat(50_000)]);
    member.stop();
    let older = fs::read(&database).unwrap();
    member.start();
    put(&member, "acknowledged");
    member.stop();
    for (flag, reason) in [("--quota-backend-bytes=40000", "raise that limit"), ("--wal-dir=wrong", "holds no log")] {
        assert_refused(member.flag(flag), reason);
        member.flags.pop();
    }

    // A kill can leave the database like this.
    fs::write(&database, older).unwrap();
    assert_refused(&mut member, "may be committed up to entry");
    as_etcd(&mut member).start();
    let before = content(&member, &[]);
    member.stop();

    let log = member.data_dir().join("member/wal/0000000000000000-0000000000000000.wal");
    let log = fs::File::options().write(true).open(log).unwrap();
    log.write_all_at(b"y", 20_000).unwrap();
    assert_refused(&mut member, "fails its checksum");
    log.write_all_at(b"x", 20_000).unwrap();
    log.write_all_at(b"a sector of a torn write", 102_400).unwrap();
    member.start();
    assert_eq!(content(&member, &[]), before);
}

#[test]
fn keys_of_the_v2_api_are_not_dropped_in_silence() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    for (flag, request) in
        [("--snapshot-count=999", "set a/b 1"), ("--snapshot-count=1", "ls"), ("--snapshot-count=999", "rm -r a")]
    {
        as_etcd(&mut member).flag("--enable-v2").flag(flag).start();
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.env("ETCDCTL_API", "2").args(["--total-timeout=60s", "--endpoints", &member.client_url]);
        assert!(etcdctl.args(request.split(' ')).output().unwrap().status.success());
        // This makes the commit index durable.
        put(&member, "v3");
        member.stop();
        member.flags.clear();
        if !request.starts_with("rm") {
            assert_refused(&mut member, "keys of the v2 API");
        }
    }
    as_raftkv(&mut member).start();
}

#[test]
fn learners_and_unstarted_members_stay_and_removed_members_are_gone() {
    if lacks_etcd() {
        return;
    }
    let mut all = vec![Member::new("voter"), Member::new("learner")];
    as_etcd(&mut all[0]).flag("--strict-reconfig-check=false").start();
    let added = all[0].etcdctl(&["member", "add", "gone", "--learner", "--peer-urls", &Member::new("gone").peer_url]);
    all[0].etcdctl(&["member", "remove", added.split_whitespace().nth(1).unwrap()]);
    all[0].etcdctl(&["member", "add", "learner", "--learner", "--peer-urls", &all[1].peer_url]);
    let join = |all: &mut [Member]| {
        let cluster = format!("--initial-cluster={}", initial_cluster(all));
        all.last_mut().unwrap().flag(cluster).flag("--initial-cluster-state=existing").start();
    };
    as_etcd(&mut all[1]);
    join(&mut all);
    put(&all[0], "a");
    let late = Member::new("late");
    all[0].etcdctl(&["member", "add", "late", "--peer-urls", &late.peer_url, "--write-out=json"]);
    all[1].wait_for_log(&late.peer_url);
    stop_all(&mut all);

    start_raftkv(&mut all);
    let rows = listed(&all[0]);
    assert_eq!(rows.len(), 3, "{rows:?}");
    assert!(rows[0].ends_with("true") && rows[1].ends_with("false") && rows[2].contains("unstarted"), "{rows:?}");
    all.push(late);
    join(&mut all);
    assert_eq!(content(&all[2], &[]), content(&all[0], &[]));
    assert!(
        all[2].data_dir().join("member/raftkv/identity").is_file(),
        "a member that joins begins in the folder member"
    );
    wait_for_newest_level(&mut all[2]);
}

#[test]
fn restored_directories_are_taken_over_only_if_they_come_from_one_snapshot() {
    if lacks_etcd() {
        return;
    }
    let mut old = Member::new("old");
    as_etcd(&mut old).start();
    for name in ["first", "second"] {
        put(&old, name);
        old.etcdctl(&["snapshot", "save", name]);
    }
    let restore = |member: &Member, name: &str| {
        let file = old.dir().join(name).display().to_string();
        let url = format!("--initial-advertise-peer-urls={}", member.peer_url);
        member.etcdctl(&[
            "snapshot",
            "restore",
            &file,
            "--data-dir=data",
            "--name",
            &member.name,
            &url,
            &member.flags[0],
        ]);
    };
    let mut all = members(2);
    restore(&all[0], "first");
    restore(&all[1], "second");
    all.iter_mut().for_each(Member::spawn);
    eventually("a member refuses", || all.iter().any(|member| member.log().contains("their logs don't explain it")));
    all.iter_mut().for_each(Member::kill);
    fs::remove_dir_all(all[0].data_dir()).unwrap();
    restore(&all[0], "second");
    start_all(&mut all);
    assert_eq!(content(&all[0], &[]), content(&old, &[]));
}

#[test]
fn writes_of_an_etcd_that_ran_again_reach_a_member_that_was_already_fenced() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(3);
    start_etcd(&mut all);
    put(&all[2], "early");
    stop_all(&mut all);
    // A pipe with the name of the unfinished fence halts a member just before that step.
    for member in &all[1..] {
        run(Command::new("mkfifo").arg(member.data_dir().join("proxy")));
    }
    all.iter_mut().for_each(|member| as_raftkv(member).spawn());
    all[0].wait_for_log("to fence its directory");
    assert!(all[0].log().contains(FENCED) && !has_published(&all[0]));
    all.iter_mut().for_each(Member::kill);
    for member in &all[1..] {
        fs::remove_file(member.data_dir().join("proxy")).unwrap();
    }
    start_etcd(&mut all[1..]);
    put(&all[2], "late");
    let before = content(&all[2], &[]);
    stop_all(&mut all[1..]);
    start_raftkv(&mut all);
    assert_eq!(content(&all[0], &["--consistency=s"]), before);
}

#[test]
fn no_member_is_fenced_until_all_have_staged_their_files() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    let mut all = members(2);
    start_etcd(&mut all);
    put(&all[0], "a");
    stop_all(&mut all);
    // The staging begins with a new folder. Another thread still answers the first member.
    spawn_with_fault_at(&mut all[1], "member/takeover.unfinished", "/^mkdir", "delay_enter=20s");
    as_raftkv(&mut all[0]).spawn();
    all[0].wait_for_log("to stage its files");
    assert!(!all[0].log().contains(FENCED));
}

#[test]
fn a_kill_at_any_step_loses_nothing_and_never_lets_etcd_start_beside_a_node() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    let mut all = members(3);
    start_etcd(&mut all);
    all[0].stop();
    put(&all[2], "missed by the first member");
    let before = content(&all[2], &[]);
    stop_all(&mut all[1..]);
    for number in 1.. {
        all.rotate_left(1);
        all[1..].iter_mut().for_each(|member| as_raftkv(member).spawn());
        spawn_until_call(&mut all[0], "/^rename", number);
        eventually("the member ends or finishes", || !all[0].is_running() || all[0].log().contains(FINISHED));
        all[0].kill();
        let is_last = all[0].log().contains(FINISHED);
        let data_dir = all[0].data_dir();
        if data_dir.join("member/snap").is_dir() && !data_dir.join("proxy").exists() {
            assert!(all.iter().all(|member| !has_published(member)), "rename {number}");
        } else {
            assert_etcd_fails(&mut all[0]);
        }
        as_raftkv(&mut all[0]).spawn();
        all.iter_mut().for_each(Member::wait_until_ready);
        assert_eq!(content(&all[0], &["--consistency=s"]), before, "rename {number}");
        if is_last {
            return assert!(number > 3, "the staging, the fence and the publication each have a rename");
        }
        for member in &mut all {
            member.kill();
            shell(member, &format!("cd data; mv member/raftkv member/takeover.unfinished; {UNDO_TAKEOVER}"));
        }
    }
}

#[test]
fn etcd_does_not_start_on_a_directory_that_raftkv_has_begun() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    member.start();
    member.stop();
    assert_etcd_fails(&mut member);
}

#[test]
fn nothing_changes_until_all_members_accept_each_others_certificates() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let authority = tls::Authority::new();
    let mut all = tls::cluster(["a", "b", "c"].map(|name| tls::member(name, Some(&authority.server(name)), None)));
    start_etcd(&mut all);
    all[0].stop();
    as_raftkv(&mut all[0]).spawn();
    all[0].wait_for_log("etcd still runs there");
    put(&all[2], "missed by the first member");
    all[2].etcdctl(&["put", "large", &"x".repeat(100_000)]);
    let before = content(&all[2], &[]);
    stop_all(&mut all[1..]);

    as_raftkv(&mut all[2]).flag("--peer-cert-allowed-cn=c").spawn();
    as_raftkv(&mut all[1]).spawn();
    all[2].wait_for_log("takeover: a connection from");
    all[2].kill();
    for member in &all[..2] {
        assert_unchanged(member);
    }
    all[2].flags.pop();
    all[2].start();
    all[0].wait_until_ready();
    assert_eq!(content(&all[0], &["--consistency=s"]), before);
}

#[test]
fn members_that_take_over_separate_clusters_and_name_each_other_stop_serving() {
    if lacks_etcd() {
        return;
    }
    let mut all = [Member::new("one"), Member::new("two")];
    start_etcd(&mut all);
    stop_all(&mut all);
    let flag = format!("--initial-cluster={}", initial_cluster(&all));
    all.iter_mut().for_each(|member| as_raftkv(member).flag(&flag).spawn());
    all.iter_mut().for_each(|member| member.wait_for_log("is the wrong cluster"));
}

#[test]
fn a_waiting_member_stops_a_member_that_has_started_without_its_volume() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(2);
    start_etcd(&mut all);
    stop_all(&mut all);
    fs::remove_dir_all(all[0].data_dir()).unwrap();
    all[0].flags.clear();
    all.iter_mut().for_each(|member| as_raftkv(member).spawn());
    all[0].wait_for_log("is the wrong cluster");
    all[1].wait_for_log("check that its volume is mounted");
}

#[test]
fn a_start_that_fails_by_its_settings_leaves_the_directory_to_etcd() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(2);
    all[0].flags.clear();
    as_etcd(&mut all[0]).start();
    assert!(all[1].flag("--initial-cluster-state=existing").refusal().contains("can't join members of etcd"));
    assert!(names(&all[1].data_dir()).is_empty());

    let member = &mut all[0];
    member.stop();
    assert_refused(member.variable("RAFTKV_NODE_AUDIT_LOG", "absent/audit"), "can't be opened");
}

/// The first line of a watch from `revision`, or its error. The failing command ends the watch after its first event.
fn first_event(member: &Member, key: &str, revision: u64) -> String {
    let watched = member.try_etcdctl(&["watch", key, "--prefix", &format!("--rev={revision}"), "--", "false"]);
    let text = String::from_utf8_lossy(if watched.stdout.is_empty() { &watched.stderr } else { &watched.stdout });
    text.lines().take(2).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_watch_from_the_last_revision_of_etcd_gets_its_changes_or_an_error() {
    if lacks_etcd() {
        return;
    }
    for is_compacted in [false, true] {
        let mut member = Member::new("one");
        as_etcd(&mut member).start();
        put(&member, "deleted");
        let transaction =
            r#"printf '\ndel deleted\nput created 1\n\n\n' | etcdctl --endpoints "$0" txn | grep -q SUCCESS"#;
        run(Command::new("sh").args(["-c", transaction, &member.client_url]));
        if is_compacted {
            member.etcdctl(&["compact", "3", "--physical"]);
        }
        member.stop();
        as_raftkv(&mut member).start();
        put(&member, "deleted");
        put(&member, "created");
        member.stop();
        member.start();
        for (key, event) in [("deleted", "DELETE deleted"), ("created", "PUT created")] {
            let first = first_event(&member, key, 3);
            assert!(first.contains(if is_compacted { "compacted" } else { event }), "{first}");
        }
        assert_eq!(first_event(&member, "", 4), "PUT deleted");
        assert_eq!(member.etcdctl(&["get", "", "--prefix", "--rev=3"]), "created\n1\n");
    }
}

#[test]
fn a_learner_whose_peer_url_was_updated_gets_no_vote() {
    if lacks_etcd() {
        return;
    }
    let mut all = [Member::new("voter"), Member::new("learner")];
    // The voter has the update in a snapshot, and the learner in its log.
    as_etcd(&mut all[0]).flag("--strict-reconfig-check=false").start();
    let added = all[0].etcdctl(&["member", "add", "learner", "--learner", "--peer-urls", &Member::new("old").peer_url]);
    let id = added.split_whitespace().nth(1).unwrap();
    all[0].etcdctl(&["member", "update", id, "--peer-urls", &all[1].peer_url]);
    all[0].stop();
    all[0].flag("--snapshot-count=1").start();
    let cluster = format!("--initial-cluster={}", initial_cluster(&all));
    as_etcd(&mut all[1]).flag(cluster).flag("--initial-cluster-state=existing").start();
    put(&all[0], "a");
    eventually("the learner has the write", || all[1].etcdctl(&["get", "a", "--consistency=s"]).contains("value"));
    stop_all(&mut all);

    start_raftkv(&mut all);
    let rows = listed(&all[0]);
    assert!(rows[0].ends_with("true") && rows[1].ends_with("false"), "{rows:?}");
}

#[test]
fn an_outdated_member_names_itself_and_leaves_the_cluster_alone() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(3);
    all.iter_mut().for_each(|member| _ = member.flag("--strict-reconfig-check=false"));
    start_etcd(&mut all);
    put(&all[0], "a");
    all[2].stop();
    put(&all[0], "b");
    let list = all[0].etcdctl(&["member", "list"]);
    let lost = list.lines().find(|row| row.contains(", m3,")).unwrap().split(',').next().unwrap();
    all[0].etcdctl(&["member", "remove", lost]);
    put(&all[0], "c");
    stop_all(&mut all[..2]);
    run(Command::new("cp").args(["-a", "data", "copy"]).current_dir(all[1].dir()));

    as_raftkv(&mut all[0]).spawn();
    assert_refused(&mut all[2], "this member's data are outdated: the newer log of m1");
    as_raftkv(&mut all[1]).start();
    assert_refused(&mut all[2], "this member's data are outdated: the cluster of");
    put(&all[0], "d");
    all[1].stop();
    run(Command::new("sh").args(["-c", "rm -r data && mv copy data"]).current_dir(all[1].dir()));
    assert_refused(&mut all[1], "this member's data are outdated: the cluster of m1");
}

#[test]
fn a_rehearsal_describes_a_snapshot_and_refuses_a_damaged_one() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    as_etcd(&mut member).start();
    member.etcdctl(&["put", "leased", "1", "--lease", &grant(&member)]);
    member.etcdctl(&["member", "add", "late", "--learner", "--peer-urls", &Member::new("late").peer_url]);
    for words in ["user add root:secret", "user grant-role root root", "role add r", "role grant-permission r read z a"]
    {
        member.etcdctl(&Vec::from_iter(words.split(' ')));
    }
    member.etcdctl(&["snapshot", "save", "saved"]);
    let snapshot = member.dir().join("saved");
    let settings = raftkv_takeover::RehearsalSettings {
        snapshot: &snapshot,
        temporary_folder: member.dir(),
        name: "one",
        peer_urls: &[],
        segment_bytes: 0,
    };
    let found = raftkv_takeover::rehearse(&settings).unwrap();
    assert_eq!(
        (found.revision, found.keys, found.leases, found.user_names.len(), found.members.len()),
        (2, 1, 1, 1, 2)
    );
    assert!(found.own_member.is_some() && found.requirements.peer_urls.is_empty());
    let warnings = found.warnings.join("\n");
    assert!(warnings.contains("grants nothing") && warnings.contains("is not awaited"), "{warnings}");

    fs::File::options().write(true).open(&snapshot).unwrap().write_all_at(b"damage", 2000).unwrap();
    assert!(raftkv_takeover::rehearse(&settings).err().unwrap().to_string().contains("SHA-256"));
}
