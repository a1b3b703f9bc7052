//! `--rehearse` beside the running etcd.

use std::process::{Command, Output};

use super::programs::{as_etcd, as_raftkv, lacks_etcd, put, shell, start_etcd, start_raftkv, stop_all};
use super::{Member, members, tls};
use crate::common::{eventually, require};

fn rehearse(member: &mut Member, words: &[&str]) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } = as_raftkv(member).command_with_flags().args(words).output().unwrap();
    (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
}

fn files(member: &Member) -> Vec<u8> {
    Command::new("sh").args(["-c", "find . | sort"]).current_dir(member.dir()).output().unwrap().stdout
}

fn running_etcd(mut member: Member) -> Member {
    as_etcd(&mut member).flag("--heartbeat-interval=20").flag("--election-timeout=100").start();
    member
}

#[test]
fn a_rehearsal_reports_the_data_and_the_differences_and_changes_nothing() {
    if lacks_etcd() {
        return;
    }
    let mut member = running_etcd(Member::new("one"));
    put(&member, "a");
    member.etcdctl(&["lease", "grant", "900"]);
    member.etcdctl(&["snapshot", "save", "snapshot"]);
    let before = files(&member);
    let writing =
        ["--auto-tls", "--listen-metrics-urls=https://127.0.0.1:1", "--log-outputs=written", "--snapshot-count=5"];
    member.variable("RAFTKV_NODE_AUDIT_LOG", "audit");
    let (status, said) = rehearse(&mut member, &[&["--rehearse=snapshot"], &writing[..]].concat());
    assert_eq!(status, Some(0), "{said}");
    for part in
        ["revision 2, 1 key, 1 lease, 0 users, 1 member", "has etcd's database", "--snapshot-count is ignored", "TTL"]
    {
        assert!(said.contains(part), "{part:?} is missing: {said}");
    }
    assert!(!said.contains("rolling update") && !said.contains("log in again"), "{said}");
    let last_lines = Vec::from_iter(said.lines().rev().take(2));
    assert!(last_lines[1].starts_with("memory: ") && last_lines[0].starts_with("pause: "), "{said}");

    let (status, said) =
        rehearse(&mut member, &["--rehearse", "snapshot", "--data-dir=mistyped", "--rehearse-client=a"]);
    assert!(status == Some(0) && said.contains("would start EMPTY") && said.contains("not tried"), "{said}");
    assert_eq!(files(&member), before);
    put(&member, "etcd still serves");
}

#[test]
fn a_rehearsal_refuses_with_the_reason_of_the_real_start() {
    if lacks_etcd() {
        return;
    }
    let mut member = running_etcd(Member::new("one"));
    member.etcdctl(&["put", "large", &"x".repeat(50_000)]);
    member.etcdctl(&["snapshot", "save", "snapshot"]);
    let faults = [
        ("--quota-backend-bytes=40000", "raise that limit"),
        ("--wal-dir=wrong", "holds no log"),
        ("--bcrypt-cost=12", "can't take effect"),
        ("--log-outputs=absent/log", "can't be opened"),
        ("--listen-metrics-urls=https://127.0.0.1:1", "--cert-file"),
    ];
    for (flag, reason) in faults {
        let (status, said) = rehearse(&mut member, &["--rehearse=snapshot", flag]);
        assert!(status == Some(1) && said.contains(reason), "{flag}: {said}");
    }
    shell(&member, "head -c 9000 snapshot > cut");
    for (word, expected) in [("--rehearse=cut", 1), ("--rehearse=absent", 1), ("--rehearse=.", 1), ("--rehearse=", 2)] {
        assert_eq!(rehearse(&mut member, &[word]).0, Some(expected), "{word}");
    }
    member.stop();
    for (flag, reason) in faults {
        assert!(member.flag(flag).refusal().contains(reason), "{flag}");
        member.flags.pop();
    }
    assert!(member.variable("ETCD_REHEARSE", "snapshot").refusal().contains("on the command line"));
}

#[test]
fn a_rehearsal_and_a_waiting_member_advise_to_remove_a_founder_that_has_never_started() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(3);
    let running = &mut all[..2];
    start_etcd(running);
    put(&running[0], "a");
    running[0].etcdctl(&["snapshot", "save", "snapshot"]);
    let (status, said) = rehearse(&mut running[0], &["--rehearse=snapshot"]);
    assert!(status == Some(0) && said.contains("the takeover would WAIT for m3\n"), "{said}");
    let advice = said.lines().find_map(|line| line.split_once("in etcd first, with etcdctl ")).unwrap().1;
    stop_all(running);
    as_raftkv(&mut running[0]).spawn();
    running[0].wait_for_log(advice);
    running[0].kill();

    start_etcd(running);
    running[0].etcdctl(&Vec::from_iter(advice.split(' ')));
    put(&running[0], "b");
    eventually("both members have the removal", || running[1].etcdctl(&["get", "b"]).contains("value"));
    stop_all(running);
    start_raftkv(running);
}

#[test]
fn a_rehearsal_names_the_unchecked_source_address_only_where_etcd_checks_it() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let authority = tls::Authority::new();
    let mut member = running_etcd(tls::member("one", Some(&authority.server("one")), None));
    member.etcdctl(&["snapshot", "save", "snapshot"]);
    for is_skipped in [false, true] {
        let flag = format!("--peer-skip-client-san-verification={is_skipped}");
        let (status, said) = rehearse(&mut member, &["--rehearse=snapshot", &flag]);
        assert!(status == Some(0) && said.contains("source address") != is_skipped, "{said}");
    }
}

#[test]
fn a_rehearsal_tries_each_named_certificate() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let (authority, other) = (tls::Authority::new(), tls::Authority::new());
    let (known, stranger) = (authority.server("known"), other.server("stranger"));
    let mut member = running_etcd(tls::member("one", None, Some(&known)));
    let files = ["--cacert=ca.pem", "--cert=cert.pem", "--key=key.pem"]
        .map(|flag| flag.replace('=', &format!("={}/", known.display())));
    member.etcdctl(&[&files[0], &files[1], &files[2], "snapshot", "save", "snapshot"]);
    let clients = [known, stranger].map(|folder| format!("--rehearse-client={}/cert.pem", folder.display()));
    let (status, said) = rehearse(&mut member, &["--rehearse=snapshot", &clients[0], &clients[1]]);
    assert_eq!(status, Some(0), "{said}");
    assert!(said.contains("known/cert.pem: admitted") && said.contains("stranger/cert.pem: REFUSED"), "{said}");
    assert_eq!(rehearse(&mut member, &["--rehearse=snapshot", "--rehearse-client=snapshot"]).0, Some(1));
}
