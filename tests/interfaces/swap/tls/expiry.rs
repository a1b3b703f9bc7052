//! The reports about the end of a member's certificates.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::pki::{Pki, SERVER, Shape, by};
use super::{cluster, member, text};
use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::swap::{free_address, start_all};

fn metric(address: &str, name: &str) -> Option<f64> {
    let output = Command::new("curl").args(["-qs", "--noproxy", "*", &format!("{address}/metrics")]).output().unwrap();
    text(&output).lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn expiry(address: &str) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs_f64(metric(address, "raftkv_certificate_expiry_timestamp_seconds").unwrap())
}

#[test]
fn the_metrics_show_the_first_expiry_among_the_certificates_for_peers_and_clients() {
    require!("openssl");
    require!("curl");
    let pki = Pki::new();
    let short = pki.issue("short", Shape { options: "-days 2", ..by("root", SERVER) });
    let long = pki.issue("long", by("root", SERVER));
    for (peers, clients) in [(&short, None), (&short, Some(&*long)), (&long, Some(&*short))] {
        let [mut member] = cluster([member("a", Some(peers), clients)]);
        let metrics = free_address();
        member.flag(format!("--listen-metrics-urls=http://{metrics}")).start();
        assert!(expiry(&metrics) < SystemTime::now() + Duration::from_secs(3 * 86_400));
    }
}

#[test]
fn a_node_shows_the_certificate_of_another_member() {
    require!("curl");
    let site = Site::prepare(2).secured().start(&[]);
    eventually("node 1 shows the expiry of node 2", || {
        let answer = site.shell("curl $AS_CLIENT \"https://$HTTP/v1/node?id=2\"").1;
        let json: serde_json::Value = serde_json::from_str(&answer).unwrap_or_default();
        json["storage"]["certificate_expires_ms"].as_u64().ok_or(answer)
    });
}

#[test]
fn only_a_certificate_without_a_renewal_is_logged_as_expired() {
    require!("openssl");
    require!("curl");
    let pki = Pki::new();
    let run = |script: &str| {
        let script = [include_str!("../../operation/authority.sh"), script].concat();
        let output = Command::new("sh").current_dir(pki.path("")).args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
    };
    // With the name of a node, the certificate would be valid for only one member.
    let issue = |name: &str, lifetime: &str| {
        run(&format!(
            "issue default {name} root 11 -extfile peer.cnf -enddate $(date -u -d '{lifetime}' +%Y%m%d%H%M%SZ)"
        ));
        pki.trust(name, &["root"]);
    };
    fs::write(pki.path("peer.cnf"), SERVER).unwrap();
    let start = |name: &str| {
        issue(name, "20 seconds");
        let mut members = cluster(["a", "b"].map(|id| member(id, Some(&pki.path(name)), None)));
        start_all(&mut members);
        members
    };
    let mut renewed = start("renewed");
    issue("renewed", "100 days");
    // This certificate ends last, so its expiry shows that the replaced one has ended too.
    let mut neglected = start("neglected");
    neglected[0].wait_for_log("its certificate for peers has expired");
    assert!(metric(&neglected[0].client_address(), "raftkv_problems") > Some(0.0));

    // A change of the files makes the members check their open links at once.
    pki.trust("neglected", &["root", "root"]);
    eventually("a handshake fails", || {
        neglected.iter().any(|member| member.log().contains("TLS: its certificate has expired"))
    });
    pki.trust("renewed", &["root", "root"]);
    eventually("a link ends", || renewed.iter().any(|member| member.log().contains("needs a new TLS handshake")));
    for member in &mut renewed {
        let certificates = pki.path("renewed");
        eventually("the member writes", || super::raftkv(member, Some(&certificates), "put k v").status.success());
        assert!(!member.log().contains("expired"), "{}", member.log());
    }
}
