//! Members with names and URLs.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::{Member, free_address, initial_cluster, members, start_all};
use crate::common::{RAFTKV, eventually, require};

const REMOVED: &str = "the member has been permanently removed from the cluster";
const WRONG_CLUSTER: &str = "is the wrong cluster";

fn list(via: &Member) -> Vec<Value> {
    // After a read, the member's log has all earlier changes.
    via.etcdctl(&["get", "k"]);
    let answer: Value = serde_json::from_str(&via.etcdctl(&["member", "list", "-w", "json"])).unwrap();
    answer["members"].as_array().unwrap().clone()
}

fn entry(via: &Member, of: &Member) -> Value {
    let has_url = |entry: &Value| entry["peerURLs"].as_array().unwrap().contains(&json!(of.peer_url));
    list(via).into_iter().find(has_url).expect("the member is listed")
}

fn id(via: &Member, of: &Member) -> String {
    format!("{:x}", entry(via, of)["ID"].as_u64().unwrap())
}

/// Adds `new`, and gives it the flags that `etcdctl` prints.
fn add(via: &Member, new: &mut Member, options: &[&str]) {
    let printed = via.etcdctl(&[&["member", "add", &new.name, "--peer-urls", &new.peer_url], options].concat());
    let cluster = printed.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER=")).unwrap();
    new.flag(format!("--initial-cluster={}", cluster.trim_matches('"'))).flag("--initial-cluster-state=existing");
}

#[track_caller]
fn assert_refused(via: &Member, command: &str, sentence: &str) {
    let output = via.try_etcdctl(&command.split(' ').collect::<Vec<_>>());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains(&format!("Error: etcdserver: {sentence}\n")), "{command}: {error}");
}

fn raftkv(via: &Member, command: &str) -> String {
    let mut program = Command::new(RAFTKV);
    program.current_dir(via.dir()).env("RAFTKV_SERVERS", via.peer_address());
    let output = program.args(command.split(' ')).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn running<const COUNT: usize>() -> [Member; COUNT] {
    let mut all = members(COUNT);
    start_all(&mut all);
    all[0].etcdctl(&["put", "k", "v"]);
    all.try_into().ok().unwrap()
}

fn lose_volume(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(member.data_dir()).unwrap();
}

#[test]
fn names_and_urls_outlast_their_members_and_the_initial_flags_count_only_once() {
    require!("etcdctl");
    let [mut one, mut two, mut three] = running();
    let before = entry(&one, &three);
    assert_eq!((&before["name"], &before["clientURLs"]), (&json!("m3"), &json!([three.client_url])));
    for member in [&mut one, &mut two, &mut three] {
        member.kill();
        member.flags = vec![format!("--initial-advertise-peer-urls=http://{}", free_address())];
    }
    two.name = "renamed".into();
    two.flag("--advertise-client-urls=http://a.test:1,https://b.test:2");
    one.spawn();
    two.start();
    assert_eq!(entry(&one, &three), before);
    assert_eq!(entry(&one, &two)["clientURLs"], json!(["http://a.test:1", "https://b.test:2"]));
    assert!(raftkv(&one, "member list").contains(" renamed "));
    assert!(!two.log().contains("moved") && !two.log().contains("the options name"));
    assert_refused(&one, &format!("member remove {}", id(&one, &two)), "unhealthy cluster");
    assert_refused(&one, &format!("member add m4 --peer-urls http://{}", free_address()), "unhealthy cluster");
}

#[test]
fn a_learner_waits_for_its_promotion_and_other_added_members_vote_by_themselves() {
    require!("etcdctl");
    let [one] = running();
    let [mut learner, mut voter] = ["learner", "voter"].map(Member::new);
    add(&one, &mut learner, &["--learner"]);
    add(&one, &mut voter, &[]);
    let unstarted = entry(&one, &voter);
    assert_eq!(unstarted, json!({ "ID": unstarted["ID"], "peerURLs": [voter.peer_url] }));
    let learner_id = id(&one, &learner);
    for (command, sentence) in [
        (format!("promote {learner_id}"), "can only promote a learner member which is in sync with leader"),
        (format!("promote {}", id(&one, &voter)), "can only promote a learner member"),
        (format!("add x --learner --peer-urls http://{}", free_address()), "too many learner members in cluster"),
        (format!("add x --peer-urls {}", voter.peer_url), "Peer URLs already exists"),
        (format!("update {learner_id} --peer-urls {}", one.peer_url), "Peer URLs already exists"),
        (format!("update 1 --peer-urls {}", one.peer_url), "member not found"),
        ("add x --peer-urls unix://socket:1".to_string(), "given member URLs are invalid"),
        (format!("remove {}", id(&one, &one)), "re-configuration failed due to not enough started members"),
    ] {
        assert_refused(&one, &format!("member {command}"), sentence);
    }
    learner.start();
    voter.start();
    assert_eq!(entry(&voter, &learner)["isLearner"], true);
    assert!(learner.etcdctl(&["endpoint", "status", "-w", "json"]).contains("\"isLearner\":true"));
    eventually("the learner is in sync", || voter.try_etcdctl(&["member", "promote", &learner_id]).status.success());
    eventually("all members vote", || raftkv(&one, "member list --json").matches("\"role\":\"voter\"").count() == 3);
    assert_eq!(learner.etcdctl(&["get", "k"]), "k\nv\n");
}

#[test]
fn a_removed_member_answers_and_ends_also_at_its_next_start() {
    require!("etcdctl");
    let mut all = running::<4>();
    // A follower removes itself, a follower removes the leader, and the leader removes itself.
    for (leader, via, removed) in [(0, 3, 3), (2, 0, 2), (1, 1, 1)] {
        raftkv(&all[0], &format!("transfer {}", entry(&all[0], &all[leader])["ID"]));
        all[via].etcdctl(&["member", "remove", &id(&all[via], &all[removed])]);
        let member = &mut all[removed];
        assert!(member.wait().success() && member.log().contains(REMOVED));
        member.spawn();
        assert!(member.wait().success() && member.log().contains(REMOVED));
    }
    assert_eq!(list(&all[0]).len(), 1);
}

#[test]
fn a_member_moves_to_updated_urls_whether_it_ran_during_the_update_or_not() {
    require!("etcdctl");
    let [one, mut two, mut three] = running();
    three.stop();
    for member in [&mut three, &mut two] {
        let id = id(&one, member);
        // Nobody listens at the first URL.
        let mut urls = [free_address(), free_address()].map(|address| format!("http://{address}"));
        urls.sort();
        one.etcdctl(&["member", "update", &id, "--peer-urls", &urls.join(",")]);
        one.etcdctl(&["put", "k", &id]);
        member.kill();
        member.peer_url.clone_from(&urls[1]);
        member.start();
        assert_eq!(entry(member, member)["peerURLs"], json!(urls));
    }
}

/// The new member gets the entry with the old URL long before the update.
#[test]
fn a_new_member_joins_after_an_update_although_the_log_begins_with_a_dead_url_of_another_scheme() {
    require!("etcdctl");
    let mut one = Member::new("one");
    one.flag("--peer-auto-tls").start();
    fs::write(one.dir().join("large"), format!("PUT large {}\n", "v".repeat(1 << 20)).repeat(12)).unwrap();
    raftkv(&one, "import large");
    let (id, url) = (id(&one, &one), format!("https://{}", free_address()));
    one.etcdctl(&["member", "update", &id, "--peer-urls", &url]);
    one.stop();
    one.peer_url = url;
    one.start();
    for is_interrupted in [false, true] {
        let mut new = Member::new("new");
        new.peer_url = format!("https://{}", new.peer_address());
        add(&one, new.flag("--peer-auto-tls"), &["--learner"]);
        if is_interrupted {
            new.spawn();
            new.wait_for_log(" of nodes ");
            new.stop();
        }
        new.start();
        one.etcdctl(&["member", "remove", &self::id(&one, &new)]);
    }
}

#[test]
fn a_new_member_joins_after_the_only_member_has_moved_and_was_updated_afterwards() {
    require!("etcdctl");
    let [source] = running();
    raftkv(&source, "backup ./file");
    let mut restored = Member::new("restored");
    fs::copy(source.dir().join("file"), restored.dir().join("file")).unwrap();
    raftkv(&restored, &format!("restore file --data-dir data --address {}", free_address()));
    // Without this flag, the member keeps the address of the restore.
    let mut command = restored.command();
    command.args(["--data-dir=data", "--name=restored", "--listen-peer-urls", &restored.peer_url]);
    command.args(["--listen-client-urls", &restored.client_url, "--advertise-client-urls", &restored.client_url]);
    restored.spawn_command(command);
    restored.wait_until_ready();
    restored.etcdctl(&["member", "update", "1", "--peer-urls", &restored.peer_url]);

    let mut moved = source;
    let id = entry(&moved, &moved)["ID"].to_string();
    moved.stop();
    moved.peer_url = format!("http://{}", free_address());
    moved.start();
    raftkv(&moved, &format!("member move {id} {}", moved.peer_address()));

    for first in [restored, moved] {
        let mut new = Member::new("new");
        add(&first, &mut new, &[]);
        new.start();
        assert_eq!(new.etcdctl(&["get", "k"]), "k\nv\n");
    }
}

#[test]
fn a_new_cluster_starts_without_a_missing_member_in_the_way_that_its_log_names() {
    require!("etcdctl");
    let mut all = members(3);
    let mut missing = all.pop().unwrap();
    all.iter_mut().for_each(Member::spawn);
    all[0].wait_for_log("To start without a member, restart all others without it in --initial-cluster");
    let smaller = format!("--initial-cluster={}", initial_cluster(&all));
    for member in &mut all {
        member.stop();
        member.flag(&smaller).spawn();
    }
    all.iter_mut().for_each(Member::wait_until_ready);
    all[0].etcdctl(&["put", "k", "v"]);
    add(&all[0], &mut missing, &[]);
    missing.start();
    assert_eq!(missing.etcdctl(&["get", "k"]), "k\nv\n");
}

#[test]
fn a_restored_cluster_starts_without_a_missing_member_in_the_way_that_its_log_names() {
    require!("etcdctl");
    let [source] = running();
    let snapshot = source.dir().join("snapshot").display().to_string();
    source.etcdctl(&["snapshot", "save", &snapshot]);
    let restore_and_spawn = |member: &mut Member, cluster: &str| {
        let identity = ["--data-dir=data", "--name", &member.name, "--initial-advertise-peer-urls", &member.peer_url];
        member.etcdctl(&[&["snapshot", "restore", &snapshot, "--initial-cluster", cluster], &identity[..]].concat());
        member.spawn();
    };
    let mut all = members(3);
    let whole = initial_cluster(&all);
    all.pop();
    all.iter_mut().for_each(|member| restore_and_spawn(member, &whole));
    all[0].wait_for_log("To start without a lost member");
    all.iter_mut().for_each(lose_volume);
    let smaller = initial_cluster(&all);
    all.iter_mut().for_each(|member| restore_and_spawn(member, &smaller));
    all[0].wait_until_ready();
    assert_eq!(all[0].etcdctl(&["get", "k"]), "k\nv\n");
}

#[test]
fn a_member_that_has_lost_its_volume_serves_nothing_until_it_is_added_again() {
    require!("etcdctl");
    let [one, _two, mut three] = running();
    let old_id = id(&one, &three);
    lose_volume(&mut three);
    let bootstrapped = format!("member {old_id} has already been bootstrapped");
    assert!(three.refusal().contains(&bootstrapped));
    assert!(three.flag("--initial-cluster-state=existing").refusal().contains(&bootstrapped));
    eventually("a leader runs", || one.try_etcdctl(&["get", "k"]).status.success());
    one.etcdctl(&["member", "remove", &old_id]);
    assert!(three.refusal().contains("error validating peerURLs"));
    add(&one, &mut three, &[]);
    three.start();
    assert_ne!(id(&one, &three), old_id);

    lose_volume(&mut three);
    three.flags.clear();
    three.spawn();
    three.wait_for_log(WRONG_CLUSTER);
}

#[test]
fn with_its_variable_a_member_that_has_lost_its_volume_rejoins_under_its_id() {
    require!("etcdctl");
    let [mut one, two, mut three] = running();
    let before = entry(&one, &three);
    lose_volume(&mut three);
    three.variable("RAFTKV_NODE_AUTO_REJOIN", "on").spawn();
    three.wait_for_log("it rejoins by itself");
    three.kill();
    three.flag("--initial-cluster-state=existing").spawn();
    one.wait_for_log("has rejoined with the new data directory");
    one.kill();
    eventually("the two others form a quorum", || three.try_etcdctl(&["put", "k", "after"]).status.success());
    assert_eq!(entry(&two, &three), before);
}

#[test]
fn a_first_start_with_wrong_flags_pins_no_id() {
    require!("etcdctl");
    let [one] = running();
    let mut two = Member::new("two");
    two.flag(format!("--initial-cluster=two={},absent=http://{}", two.peer_url, free_address())).spawn();
    two.wait_for_log("the cluster forms once all its 2 members run");
    two.kill();
    add(&one, &mut two, &[]);
    two.start();
    assert_eq!(two.etcdctl(&["get", "k"]), "k\nv\n");
}

#[test]
fn a_forced_cluster_forms_once_and_only_after_the_other_voters_have_stopped() {
    require!("etcdctl");
    let [mut one, mut two] = running();
    one.stop();
    assert!(one.flag("--force-new-cluster").refusal().contains("still runs"));
    two.kill();
    one.start();
    assert_eq!((list(&one).len(), &entry(&one, &one)["name"]), (1, &json!("m1")));
    two.spawn();
    two.wait_for_log("is a cluster of its own");
    one.stop();
    one.start();
    assert!(one.log().contains("changes nothing in a cluster of one"));
    assert_eq!(one.etcdctl(&["get", "k"]), "k\nv\n");
}

#[test]
fn a_restored_directory_keeps_its_id_and_a_second_copy_in_the_same_initial_cluster_serves_nothing() {
    require!("etcdctl");
    let [source] = running();
    raftkv(&source, "backup ./file");
    let mut copies = members(2);
    for copy in &copies {
        fs::copy(source.dir().join("file"), copy.dir().join("file")).unwrap();
        raftkv(copy, "restore file --data-dir data --cluster other");
    }
    copies[0].start();
    assert_eq!(id(&copies[0], &copies[0]), "1");
    let mut added = Member::new("added");
    add(&copies[0], &mut added, &[]);
    added.start();
    copies[1].spawn();
    copies[1].wait_for_log(WRONG_CLUSTER);
}

#[test]
fn members_change_to_https_one_at_a_time_and_a_new_member_then_joins_by_tls() {
    require!("etcdctl");
    let mut all = members(2);
    for member in &mut all {
        member.flag("--peer-auto-tls");
    }
    start_all(&mut all);
    for member in &mut all {
        let url = format!("https://{}", member.peer_address());
        member.etcdctl(&["member", "update", &id(member, member), "--peer-urls", &url]);
        member.stop();
        member.peer_url = url;
        member.start();
    }
    let mut new = Member::new("new");
    new.peer_url = format!("https://{}", new.peer_address());
    add(&all[0], new.flag("--peer-auto-tls"), &["--learner"]);
    new.start();
    assert_eq!(entry(&all[1], &new)["name"], "new");

    lose_volume(&mut new);
    new.flags = vec!["--peer-auto-tls".into()];
    new.spawn();
    new.wait_for_log(WRONG_CLUSTER);
}

#[test]
fn a_cluster_with_a_new_token_replaces_the_old_one_member_by_member() {
    require!("etcdctl");
    let [mut one, mut two] = running();
    one.etcdctl(&["put", "old", "1"]);
    lose_volume(&mut one);
    one.flag("--initial-cluster-token=successor").spawn();
    one.wait_for_log("a running cluster lists member");
    lose_volume(&mut two);
    two.flag("--initial-cluster-token=successor").start();
    assert_eq!(two.etcdctl(&["get", "old"]), "");
}

/// The snapshot names a voter and an unstarted learner. An entry after it changes the learner's URLs.
#[test]
fn a_directory_of_format_14_opens_with_the_names_and_urls_of_its_members() {
    require!("etcdctl");
    let mut member = Member::new("golden");
    crate::common::golden::expand(include_str!("../../golden/format-14/directory.txt"), &member.data_dir());
    member.start();
    assert_eq!(member.etcdctl(&["get", "", "--prefix"]), "logged\n2\nsaved\n1\n");
    let list = member.etcdctl(&["member", "list"]);
    assert!(list.contains("started, golden, http://127.0.14.1:1,"), "{list}");
    assert!(list.contains("unstarted, , http://127.0.14.3:1,http://127.0.14.4:1, , true"), "{list}");
}
