//! `--client-crl-file` and `--peer-crl-file` revoke by serial number alone, and each new list takes effect.

use std::fs;
use std::path::Path;

use super::pki::{AUTHORITY, CLIENT, Pki, SERVER, Shape, by};
use super::{by_tls, cluster, etcdctl, member, raftkv, text};
use crate::common::{eventually, require};
use crate::swap::{Member, start_all};

fn issue_numbered(pki: &Pki, name: &str, shape: Shape<'_>, serial: &str) {
    pki.issue(name, Shape { options: &format!("-set_serial {serial}"), ..shape });
}

/// The clients `one` and `two` have the serial numbers 1 and 2.
fn start_with_list(pki: &Pki, list: &[u8]) -> Member {
    if !pki.path("server").exists() {
        pki.issue("server", by("root", SERVER));
    }
    issue_numbered(pki, "one", by("root", CLIENT), "1");
    issue_numbered(pki, "two", by("root", CLIENT), "2");
    pki.replace("list", list);
    let mut member = pki.member("server");
    member.flag(format!("--client-crl-file={}", pki.path("list").display())).start();
    member
}

fn wait_for_verdicts(pki: &Pki, member: &Member, what: &str, expected: [bool; 2]) {
    eventually(what, || ["one", "two"].map(|name| pki.is_admitted(member, name, &[])) == expected);
}

#[test]
fn each_shown_certificate_with_a_listed_serial_number_is_refused_whoever_has_signed_the_list() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("server", by("root", SERVER));
    pki.issue("stranger", by("", AUTHORITY));
    pki.issue("middle", by("root", AUTHORITY));
    issue_numbered(&pki, "second-root", by("", AUTHORITY), "0x15");
    issue_numbered(&pki, "listed-middle", by("root", AUTHORITY), "0x11");
    pki.trust("server", &["root", "second-root"]);
    let clients: [(_, _, _, &[&str], _); 8] = [
        ("of-middle", "middle", "0x12", &["middle"], false),
        ("of-second-root", "second-root", "0x13", &[], false),
        ("negative", "root", "-0x14", &[], false),
        ("of-listed-middle", "listed-middle", "0x20", &["listed-middle"], false),
        ("with-needless", "root", "0x21", &["listed-middle"], false),
        ("with-listed-root", "second-root", "0x22", &["second-root"], false),
        ("without-listed-root", "second-root", "0x23", &[], true),
        ("sound", "middle", "0x24", &["middle", "root"], true),
    ];
    let member = start_with_list(&pki, &pki.list_in_der("stranger", &["01", "11", "12", "13", "14", "15"], ""));
    wait_for_verdicts(&pki, &member, "the list counts", [false, true]);
    for (name, issuer, serial, chain, expected) in clients {
        issue_numbered(&pki, name, by(issuer, CLIENT), serial);
        if !chain.is_empty() {
            pki.show(name, chain);
        }
        assert_eq!(pki.is_admitted(&member, name, &[]), expected, "{name}");
        assert_eq!(pki.ask(&member.peer_address(), name, &[], super::PING).contains("+PONG"), expected, "{name}");
    }
}

#[test]
fn each_new_list_replaces_the_list_in_use() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("stranger", by("", AUTHORITY));
    pki.issue("namesake", Shape { options: "-subj /CN=root", ..by("", AUTHORITY) });
    let member = start_with_list(&pki, &pki.list("root", &["01"], "-crlexts own"));
    let past = "-crlexts own -crl_lastupdate 200101000000Z -crl_nextupdate 200102000000Z";
    for (what, list, expected) in [
        ("an older, expired list", pki.list_in_der("root", &["02"], past), [true, false]),
        ("a list of version 1 from another issuer", pki.list("stranger", &["01"], ""), [false, true]),
        (
            "a delta list of another key with the same name",
            pki.list("namesake", &["02"], "-crlexts delta -md sha1"),
            [true, false],
        ),
        ("an empty list", pki.list_in_der("root", &[], ""), [true, true]),
    ] {
        pki.replace("list", &list);
        wait_for_verdicts(&pki, &member, what, expected);
    }

    pki.replace("server/ca.pem", b"half copied");
    pki.replace("list", &pki.list("root", &["01"], ""));
    wait_for_verdicts(&pki, &member, "a list beside a faulty file", [false, true]);
}

#[test]
fn an_unreadable_list_refuses_new_and_resumed_sessions_and_keeps_the_open_ones() {
    require!("openssl");
    let pki = Pki::new();
    let list = pki.list_in_der("root", &["01"], "");
    let mut member = start_with_list(&pki, &list);
    let (address, two) = (member.peer_address(), pki.path("two"));
    let resume = || pki.ask(&address, "two", &["-sess_in", "session"], super::PING);
    assert!(pki.ask(&address, "two", &["-sess_out", "session"], super::PING).contains("+PONG"));
    assert!(resume().contains("+PONG"));
    std::thread::scope(|scope| {
        let open = scope.spawn(|| by_tls(&address, Some(&two), &[], "PUT open 1\n"));
        eventually("the connection is open", || !etcdctl(&member, &two, "get open").stdout.is_empty());
        let faults: [&dyn Fn(); 2] =
            [&|| pki.replace("list", &list[..list.len() / 2]), &|| fs::remove_file(pki.path("list")).unwrap()];
        let mut is_resumed = false;
        for fault in faults {
            fault();
            wait_for_verdicts(&pki, &member, "nobody is admitted", [false, false]);
            is_resumed |= resume().contains("+PONG");
            pki.replace("list", &list);
            wait_for_verdicts(&pki, &member, "the list counts again", [false, true]);
        }
        let is_open = !open.is_finished();
        // The scope ends only with the connection.
        pki.replace("list", &pki.list("root", &["02"], ""));
        eventually("the connection ends", || open.is_finished());
        assert!(is_open && !is_resumed);
    });
    assert!(!resume().contains("+PONG"));
    member.kill();
    pki.replace("list", b"");
    assert!(member.refusal().contains("no revocation list"));
}

#[test]
fn the_list_for_peers_cuts_off_a_member_until_a_later_list_drops_it() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("stranger", by("", AUTHORITY));
    issue_numbered(&pki, "a", by("root", SERVER), "1");
    issue_numbered(&pki, "b", by("root", SERVER), "2");
    let empty = pki.list_in_der("root", &[], "");
    pki.replace("list", &empty);
    let mut members = cluster(["a", "b"].map(|name| member(name, Some(&pki.path(name)), None)));
    members[0].flag(format!("--peer-crl-file={}", pki.path("list").display()));
    start_all(&mut members);
    pki.replace("list", &pki.list("stranger", &["02"], ""));
    members[0].wait_for_log("its certificate is revoked");
    pki.replace("list", &empty);
    let put = |own: &Path| text(&raftkv(&members[0], Some(own), "put a 1"));
    eventually("the members have a quorum again", || put(&pki.path("b")).starts_with("OK"));
}
