//! The kinds of client certificates on which webpki and Go's verifier differ. The real etcd is the control.

use super::pki::{AUTHORITY, CLIENT, Pki, SERVER, Shape, by};
use super::{etcdctl, text};
use crate::swap::Member;
use crate::swap::programs::lacks_etcd;

#[derive(Clone, Copy, Debug, PartialEq)]
enum AdmittedBy {
    Both,
    /// The manual lists these kinds.
    OnlyEtcd,
    Neither,
}
use AdmittedBy::{Both, Neither, OnlyEtcd};

use crate::common::require;

const ANY_PURPOSE: &str = "extendedKeyUsage=anyExtendedKeyUsage";
const NO_AUTHORITY: &str = "basicConstraints=CA:FALSE";

/// The trusted authorities beside `root`, with their extensions.
const ROOTS: &[(&str, &str)] = &[
    ("root-v1", ""),
    ("root-any", "basicConstraints=CA:TRUE\nextendedKeyUsage=anyExtendedKeyUsage"),
    ("root-servers", "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth"),
    ("root-leaf", NO_AUTHORITY),
    ("root-unmarked", "keyUsage=keyCertSign"),
    ("root-unsigning", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"),
    ("root-short", "basicConstraints=CA:TRUE,pathlen:0"),
    ("root-critical", "basicConstraints=CA:TRUE\n1.2.3.4=critical,ASN1:NULL"),
    ("root-domain", "basicConstraints=CA:TRUE\nnameConstraints=critical,permitted;DNS:etcd"),
    ("root-mail", "basicConstraints=CA:TRUE\nnameConstraints=critical,permitted;email:a.test"),
];

/// The intermediate authorities that clients show, with their issuers and extensions.
const INTERMEDIATES: &[(&str, &str, &str)] = &[
    ("middle", "root", AUTHORITY),
    ("middle-any", "root", "basicConstraints=CA:TRUE\nextendedKeyUsage=anyExtendedKeyUsage"),
    ("middle-servers", "root", "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth"),
    ("middle-unsigning", "root", "basicConstraints=CA:TRUE\nkeyUsage=digitalSignature"),
    ("middle-leaf", "root", NO_AUTHORITY),
    ("middle-too-deep", "root-short", AUTHORITY),
];

/// A client whose name begins with `trusted` is itself in the file of the authorities.
fn clients() -> Vec<(&'static str, Shape<'static>, AdmittedBy)> {
    let with_key = |key| Shape { key, ..by("root", CLIENT) };
    let with_options = |options| Shape { options, ..by("root", CLIENT) };
    vec![
        ("ordinary", by("root", CLIENT), Both),
        ("any-purpose", by("root", ANY_PURPOSE), Both),
        ("any-and-server", by("root", "extendedKeyUsage=serverAuth,anyExtendedKeyUsage"), Both),
        ("no-purpose", by("root", NO_AUTHORITY), Both),
        ("server-purpose", by("root", "extendedKeyUsage=serverAuth"), Neither),
        ("unknown-purpose", by("root", "extendedKeyUsage=1.2.3.4"), Neither),
        ("other-key-usage", by("root", "keyUsage=critical,keyEncipherment"), Both),
        ("unknown-extension", by("root", "1.2.3.4=ASN1:NULL"), Both),
        ("critical-extension", by("root", "1.2.3.4=critical,ASN1:NULL"), Neither),
        ("critical-policy", by("root", "certificatePolicies=critical,1.2.3.4"), OnlyEtcd),
        ("critical-uri", by("root", "subjectAltName=critical,URI:spiffe://a.test/b"), Both),
        ("critical-other-name", by("root", "subjectAltName=critical,otherName:1.2.3.4;UTF8:a"), Neither),
        ("malformed-address", by("root", "subjectAltName=DER:30:05:87:03:01:02:03"), Neither),
        ("malformed-name", by("root", "subjectAltName=DER:30:04:82:02:c3:a4"), Neither),
        ("malformed-policy", by("root", "2.5.29.32=DER:05:00"), Neither),
        ("odd-names", by("root", "subjectAltName=DNS:*.etcd,DNS:a_b.,DNS:etcd.1"), Both),
        ("version-1", by("root", ""), OnlyEtcd),
        ("authority", by("root", AUTHORITY), OnlyEtcd),
        ("p384", with_key("ec -pkeyopt ec_paramgen_curve:P-384"), Both),
        ("p521", with_key("ec -pkeyopt ec_paramgen_curve:P-521"), Both),
        ("ed25519", with_key("ed25519"), Both),
        ("rsa2048", with_key("rsa:2048"), Both),
        ("rsa1024", with_key("rsa:1024"), OnlyEtcd),
        ("sha512", with_options("-sha512"), Both),
        ("sha1", with_options("-sha1"), Neither),
        ("serial-0", with_options("-set_serial 0"), Both),
        ("expired", with_options("-days -1"), Neither),
        ("self-signed", by("", NO_AUTHORITY), Neither),
        ("trusted-authority", by("", AUTHORITY), Both),
        ("trusted-self-signed", by("", NO_AUTHORITY), Both),
        ("trusted-foreign", by("foreign", CLIENT), Both),
        ("trusted-version-1", by("", ""), OnlyEtcd),
        ("trusted-for-servers", by("", "basicConstraints=CA:TRUE\nextendedKeyUsage=serverAuth"), Neither),
        ("trusted-expired", Shape { options: "-days -1", ..by("foreign", CLIENT) }, Neither),
        ("of-foreign", by("foreign", CLIENT), Neither),
        ("of-root-v1", by("root-v1", CLIENT), Both),
        ("of-root-any", by("root-any", CLIENT), Both),
        ("of-root-servers", by("root-servers", CLIENT), Neither),
        ("of-root-leaf", by("root-leaf", CLIENT), Neither),
        ("of-root-unmarked", by("root-unmarked", CLIENT), Neither),
        ("of-root-unsigning", by("root-unsigning", CLIENT), Neither),
        ("of-root-short", by("root-short", CLIENT), Both),
        ("of-root-critical", by("root-critical", CLIENT), Neither),
        ("in-domain", by("root-domain", "subjectAltName=DNS:a.etcd"), Both),
        ("outside-domain", by("root-domain", "subjectAltName=DNS:a.test"), Neither),
        ("wildcard-in-domain", by("root-domain", "subjectAltName=DNS:*.etcd"), OnlyEtcd),
        ("mail-in-domain", by("root-mail", "subjectAltName=email:b@a.test"), OnlyEtcd),
        ("of-middle", by("middle", CLIENT), Both),
        ("of-middle-any", by("middle-any", CLIENT), Both),
        ("of-middle-servers", by("middle-servers", CLIENT), Neither),
        ("of-middle-unsigning", by("middle-unsigning", CLIENT), Neither),
        ("of-middle-leaf", by("middle-leaf", CLIENT), Neither),
        ("of-middle-too-deep", by("middle-too-deep", CLIENT), Neither),
        ("of-heir", by("heir", CLIENT), Both),
    ]
}

fn issue_all() -> Pki {
    let pki = Pki::new();
    let mut trusted = vec!["root", "expired-root", "heir"];
    pki.issue("server", by("root", SERVER));
    pki.issue("foreign", by("", AUTHORITY));
    pki.issue("expired-root", Shape { options: "-days -1", ..by("", AUTHORITY) });
    pki.issue("heir", by("expired-root", AUTHORITY));
    for (name, extensions) in ROOTS {
        pki.issue(name, by("", extensions));
        trusted.push(name);
    }
    for (name, issuer, extensions) in INTERMEDIATES {
        pki.issue(name, by(issuer, extensions));
    }
    for (name, shape, _) in clients() {
        pki.issue(name, shape);
        trusted.extend(name.starts_with("trusted").then_some(name));
        if shape.issuer.starts_with("middle") {
            pki.show(name, &[shape.issuer]);
        }
    }
    pki.trust("server", &trusted);
    pki
}

fn assert_admits(pki: &Pki, member: &Member, admitted: &[AdmittedBy]) {
    let mut wrong = clients();
    wrong.retain(|(name, _, expected)| pki.is_admitted(member, name, &[]) != admitted.contains(expected));
    assert_eq!(Vec::from_iter(wrong.iter().map(|(name, ..)| *name)), [""; 0], "{}", member.program.display());
}

#[test]
fn a_client_is_admitted_only_if_etcd_admits_it_and_the_exceptions_are_known() {
    require!("openssl");
    let pki = issue_all();
    let mut member = pki.member("server");
    member.start();
    assert_admits(&pki, &member, &[Both]);

    let files = raftkv::tls::TlsFiles::in_directory(pki.path("server"));
    let rules = raftkv::tls::TlsRules::new(raftkv::tls::Counterpart::Users);
    let trust = raftkv::tls::Certificates::load(files.with_rules(rules)).unwrap().trust();
    for (name, _, expected) in clients().into_iter().filter(|(_, shape, _)| !shape.issuer.starts_with("middle")) {
        let verdict = trust.judge_client(&pki.path(name).join("cert.pem")).unwrap();
        assert_eq!(
            (verdict.common_name.as_deref(), verdict.refusal.is_none()),
            (Some(name), expected == Both),
            "{verdict:?}"
        );
    }

    if lacks_etcd() {
        return;
    }
    let mut control = pki.member("server");
    control.program = "etcd".into();
    let cluster = format!("--initial-cluster=a={}", control.peer_url);
    control.flag(cluster).start();
    assert_admits(&pki, &control, &[Both, OnlyEtcd]);
}

#[test]
fn the_last_common_name_is_the_user_in_each_encoding() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("server", by("root", SERVER));
    let root = pki.issue("first", Shape { options: "-subj /CN=first/CN=root", ..by("root", CLIENT) });
    let other = pki.issue("second", Shape { options: "-subj /CN=root/CN=second", ..by("root", CLIENT) });
    let mut member = pki.member("server");
    member.flag("--client-cert-auth").start();
    for words in ["user add root --no-password", "user add old_tool --no-password", "user grant-role root root"] {
        assert!(etcdctl(&member, &other, words).status.success());
    }
    for words in ["user grant-role old_tool root", "auth enable"] {
        let output = etcdctl(&member, &other, words);
        assert!(output.status.success(), "{}", text(&output));
    }
    assert_eq!([&root, &other].map(|own| etcdctl(&member, own, "put a 1").status.success()), [true, false]);

    // The masks select T61String and BMPString.
    for mask in ["MASK:0x4", "MASK:0x800"] {
        pki.replace("old", format!("[req]\nstring_mask={mask}\ndistinguished_name=req\n").as_bytes());
        let key = format!("{} -config old", by("", "").key);
        let folder = pki.issue("old_tool", Shape { key: &key, ..by("root", CLIENT) });
        assert!(etcdctl(&member, &folder, "put a 1").status.success(), "{mask}");
        std::fs::remove_dir_all(folder).unwrap();
    }
}

#[test]
fn an_allowed_host_matches_the_names_that_go_matches() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("server", by("root", SERVER));
    let mut member = pki.member("server");
    member.flag("--client-cert-allowed-hostname=app.etcd,127.0.0.7").start();
    for (number, (names, expected)) in [
        ("DNS:*.etcd", true),
        ("DNS:*.ETCD", true),
        ("IP:127.0.0.7", true),
        ("DNS:*.app.etcd,DNS:etcd,DNS:*,DNS:a*.etcd,DNS:*.*,DNS:*.etcd.,DNS:app.etcd.", false),
        ("DNS:127.0.0.7,DNS:*.0.0.7", false),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("client{number}");
        pki.issue(&name, by("root", &format!("subjectAltName={names}")));
        assert_eq!(pki.is_admitted(&member, &name, &[]), expected, "{names}");
    }
}
