//! `etcdctl snapshot save` at the survivor of a lost quorum.

use std::process::{Command, Output};

use rustix::process::Signal;

use super::{PUT_A, gateway, leader_of, metric, running, signal};
use crate::common::{RAFTKV, eventually, require};
use crate::swap::programs::lacks_etcd;
use crate::swap::tls::{self, Authority};
use crate::swap::{Member, start_all};

const WARNING: &str = "saves a snapshot without a quorum";
const LAST_BACKUP: &str = "raftkv_backup_timestamp_seconds";

/// The deadline is shorter than the usual wait for a leader.
fn save(member: &Member, options: &[&str], file: &str) -> Output {
    member.try_etcdctl(&[options, &["--command-timeout=6s", "snapshot", "save", file]].concat())
}

#[track_caller]
fn assert_saved(output: Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[track_caller]
fn assert_refused(output: Output, parts: &[&str]) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && parts.iter().all(|part| error.contains(part)), "{error}");
}

fn raftkv(member: &Member, arguments: &[&str]) -> Output {
    Command::new(RAFTKV).current_dir(member.dir()).args(arguments).output().unwrap()
}

#[test]
fn the_snapshot_of_a_surviving_leader_restores_in_both_programs_but_is_no_backup() {
    if lacks_etcd() {
        return;
    }
    let mut all = running(3, &[]);
    let survivor = all.remove(leader_of(&all));
    gateway(&survivor).succeed(PUT_A);
    all.iter().for_each(|other| signal(other, Signal::STOP));
    assert_saved(save(&survivor, &[], "saved.db"));
    eventually("the log warns", || survivor.log().contains(WARNING));
    assert_eq!(metric(&survivor, LAST_BACKUP), None);
    let backup = raftkv(&survivor, &["backup", "own.backup", "--server", &survivor.peer_address(), "--timeout-ms=500"]);
    assert!(!backup.status.success());

    let file = survivor.dir().join("saved.db").display().to_string();
    for program in ["etcd", RAFTKV] {
        let mut restored = Member::new("restored");
        let cluster = format!("--initial-cluster=restored={}", restored.peer_url);
        let url = format!("--initial-advertise-peer-urls={}", restored.peer_url);
        restored.etcdctl(&["snapshot", "restore", &file, "--data-dir=data", "--name=restored", &url, &cluster]);
        if program == "etcd" {
            restored.program = program.into();
        }
        restored.flag(cluster).start();
        assert_eq!(restored.etcdctl(&["get", "a", "--print-value-only"]), "1\n", "{program}");
    }

    all.iter().for_each(|other| signal(other, Signal::CONT));
    survivor.etcdctl(&["put", "b", "2"]);
    survivor.etcdctl(&["snapshot", "save", "confirmed.db"]);
    assert!(metric(&survivor, LAST_BACKUP).is_some());
    assert_eq!(survivor.log().matches(WARNING).count(), 1);
}

#[test]
fn a_learner_saves_a_snapshot_through_the_gateway_while_its_leader_is_stopped() {
    if lacks_etcd() {
        return;
    }
    let leader = running(1, &[]).remove(0);
    let mut learner = Member::new("learner");
    leader.etcdctl(&["member", "add", "learner", "--learner", "--peer-urls", &learner.peer_url]);
    learner.flag(format!("--initial-cluster=m1={},learner={}", leader.peer_url, learner.peer_url));
    learner.flag("--initial-cluster-state=existing").start();
    signal(&leader, Signal::STOP);
    assert_eq!(gateway(&learner).code_of("maintenance/snapshot {}", "Grpc-Timeout: 6S\r\n"), 0);
    eventually("the log warns", || learner.log().contains(WARNING));
}

#[test]
fn a_member_that_has_started_alone_refuses_and_names_recover() {
    if lacks_etcd() {
        return;
    }
    let mut all = running(2, &[]);
    gateway(&all[0]).succeed(PUT_A);
    all.iter_mut().for_each(Member::kill);
    all[0].spawn();
    all[0].wait_for_log("the client URLs take");
    assert_refused(
        save(&all[0], &[], "saved.db"),
        &["FailedPrecondition", "has not caught up with a leader", "raftkv recover"],
    );
}

#[test]
fn a_surviving_follower_checks_passwords_certificates_and_rights() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let authority = Authority::new();
    let folder = authority.server("member");
    let mut all = tls::cluster(["a", "b"].map(|name| tls::member(name, Some(&folder), Some(&folder))));
    all.iter_mut().for_each(|member| _ = member.flag("--client-cert-auth"));
    start_all(&mut all);
    let flags_of = |name: &str| {
        let folder = authority.server(name);
        [("cert", "cert.pem"), ("key", "key.pem"), ("cacert", "ca.pem")]
            .map(|(flag, file)| format!("--{flag}={}", folder.join(file).display()))
    };
    let flags = ["root", "reader", "stranger"].map(flags_of);
    let [root, reader, stranger] = flags.each_ref().map(|flags| flags.each_ref().map(String::as_str));
    for words in ["user add root:secret-password", "user add reader --no-password", "auth enable"] {
        all[0].etcdctl(&[&root[..], &Vec::from_iter(words.split(' '))].concat());
    }
    let with_password = [&stranger[..], &["--user=root:secret-password"]].concat();
    let status = all[1].etcdctl(&[&with_password[..], &["endpoint", "status"]].concat());
    // The fifth column tells whether the member leads.
    if status.split(", ").nth(4) == Some("true") {
        all.swap(0, 1);
    }
    all[1].etcdctl(&[&with_password[..], &["get", "a"]].concat());
    all[0].kill();
    let survivor = &all[1];
    std::thread::scope(|scope| {
        scope.spawn(|| assert_refused(save(survivor, &reader, "reader.db"), &["permission denied"]));
        scope.spawn(|| assert_refused(save(survivor, &stranger, "stranger.db"), &["none for the certificate"]));
        scope.spawn(|| assert_saved(save(survivor, &root, "certified.db")));
        scope.spawn(|| assert_saved(save(survivor, &with_password, "password.db")));
    });
    eventually("only the two permitted calls have begun an image", || survivor.log().matches(WARNING).count() == 2);
}
