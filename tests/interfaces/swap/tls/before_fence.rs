//! A takeover refuses each certificate with which the nodes could not link, while etcd can still start.

use super::pki::{Pki, SERVER, by};
use super::{cluster, file_flags, member, text};
use crate::common::require;
use crate::swap::programs::lacks_etcd;
use crate::swap::{Member, start_all};

/// Stops the members after they have run as the real etcd.
fn run_as_etcd(members: &mut [Member], prepare: impl FnOnce(&[Member])) {
    members.iter_mut().for_each(|member| member.program = "etcd".into());
    start_all(members);
    prepare(members);
    for member in members {
        member.stop();
        member.program = member.dir().join("etcd");
    }
}

#[test]
fn a_fault_that_only_the_links_of_the_nodes_would_show_stops_the_takeover() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let pki = Pki::new();
    let both = pki.issue("both", by("root", &format!("{SERVER},IP:127.0.0.2")));
    let first = pki.issue("first", by("root", SERVER));
    let mut members = ["a", "b"].map(|name| member(name, Some(&both), None));
    members[1].peer_url = members[1].peer_url.replace("127.0.0.1", "127.0.0.2");
    let mut members = cluster(members);
    run_as_etcd(&mut members, |members| _ = members[0].etcdctl(&["snapshot", "save", "snapshot"]));
    let stranger = ["--rehearse=snapshot", "--name=c", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
    let rehearsal = members[0].command_with_flags().args(stranger).output().unwrap();
    assert!(text(&rehearsal).contains("are not checked"), "{}", text(&rehearsal));

    let intact = members[1].flags.clone();
    let dialing = file_flags(["peer-client-cert-file", "peer-client-key-file", "peer-trusted-ca-file"], &first);
    let accepting = file_flags(["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"], &first);
    let without_authority = ["--peer-trusted-ca-file=", "--initial-cluster="].map(String::from).to_vec();
    for (flags, expected) in [
        (dialing, "dials its peers lacks the name 127.0.0.2"),
        (accepting, "--peer-cert-file lacks the name 127.0.0.2, and peers dial"),
        (without_authority, "need --peer-trusted-ca-file"),
    ] {
        members[1].flags = [intact.clone(), flags].concat();
        assert!(members[1].refusal().contains(expected), "{expected}");
    }
    members[1].flags = intact;

    // etcd tries each URL of a member, and a node dials only the first one.
    let urls = format!("http://{},{}", members[1].peer_address(), members[1].peer_url);
    run_as_etcd(&mut members, |members| {
        let list = members[0].etcdctl(&["member", "list"]);
        let id = list.lines().find(|line| line.contains("127.0.0.2")).unwrap().split(',').next().unwrap();
        members[1].etcdctl(&["member", "update", id, "--peer-urls", &urls]);
    });
    assert!(members[1].refusal().contains("--listen-peer-urls needs TLS"));
}

#[test]
fn a_single_member_needs_no_host_in_its_certificate_and_gets_a_warning() {
    require!("openssl");
    if lacks_etcd() {
        return;
    }
    let pki = Pki::new();
    let other = pki.issue("other", by("root", "subjectAltName=IP:127.0.0.9"));
    let mut members = cluster([member("a", Some(&other), None)]);
    run_as_etcd(&mut members, |_| {});
    members[0].start();
    assert!(members[0].log().contains("no member can be added"));
}
