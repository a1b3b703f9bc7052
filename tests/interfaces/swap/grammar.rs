//! The forms of flags and of the YAML file that etcd accepts.

use std::fs;
use std::process::Command;

use super::tls::Authority;
use super::{Member, READY};
use crate::common::require;

/// Starts the member from a file with its URLs and `more`.
fn spawn_from_file(member: &mut Member, more: &str) {
    let (peers, clients) = (&member.peer_url, &member.client_url);
    let content = format!(
        "name: a\ndata-dir: data\nlisten-peer-urls: {peers}\ninitial-advertise-peer-urls: {peers}\n\
         listen-client-urls: {clients}\nadvertise-client-urls: {clients}\n{more}\n"
    );
    fs::write(member.dir().join("etcd.yaml"), content).unwrap();
    let mut command = member.command();
    command.arg("--config-file=etcd.yaml");
    member.spawn_command(command);
}

#[test]
fn the_unset_variables_of_a_unit_leave_the_urls_as_they_are() {
    require!("etcdctl");
    let mut member = Member::new("a");
    for name in ["listen-client", "listen-peer", "advertise-client", "initial-advertise-peer", "listen-metrics"] {
        member.flag(format!("--{name}-urls="));
    }
    member.variable("ETCD_AUTH_TOKEN", "").flag("--initial-cluster=default=http://localhost:2380").start();
    let list = member.etcdctl(&["member", "list"]);
    assert!(list.contains(&format!("a, {}, {},", member.peer_url, member.client_url)), "{list}");
}

#[test]
fn an_empty_kind_of_token_stops_the_start_and_null_does_not() {
    let mut member = Member::new("a");
    assert!(member.flag("--auth-token=").refusal().contains("logins by password"));
    spawn_from_file(&mut member, "auth-token: \"\"");
    assert!(!member.wait().success() && member.log().contains("logins by password"));
    spawn_from_file(&mut member, "auth-token:");
    member.wait_for_log(READY);
}

#[test]
fn an_empty_whitelist_admits_no_host_by_http_and_leaves_grpc_alone() {
    require!("curl");
    let mut member = Member::new("a");
    member.flag("--host-whitelist=").start();
    member.etcdctl(&["put", "k", "v"]);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}", "--data", "{}"]);
    curl.args(["--header", "Host: other.test"]).arg(format!("{}/v3/maintenance/status", member.client_url));
    assert_eq!(String::from_utf8(curl.output().unwrap().stdout).unwrap(), "421");
}

#[test]
fn the_file_restricts_the_common_names_of_clients() {
    require!("curl", "openssl");
    let authority = Authority::new();
    let [allowed, other] = ["allowed", "other"].map(|name| authority.server(name).display().to_string());
    let mut member = Member::new("a");
    member.client_url = format!("https://{}", member.client_address());
    let files = format!("cert-file: {other}/cert.pem, key-file: {other}/key.pem, trusted-ca-file: {other}/ca.pem");
    spawn_from_file(&mut member, &format!("client-transport-security: {{{files}, allowed-cn: [allowed, 'x,other']}}"));
    member.wait_until_ready();
    let admits = |folder: &str| {
        let mut curl = Command::new("curl");
        curl.current_dir(folder).args("--fail --noproxy * --cacert ca.pem --cert cert.pem --key key.pem".split(' '));
        curl.arg(format!("{}/version", member.client_url)).output().unwrap().status.success()
    };
    assert_eq!([admits(&allowed), admits(&other)], [true, false]);
}
