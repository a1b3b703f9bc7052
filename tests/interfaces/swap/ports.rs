//! etcd's URLs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use raftkv::net::listening::{MONITORING_BUFFERED_BYTES_MAX, MONITORING_CONNECTIONS_MAX};

use super::{Member, free_address, members};
use crate::common::site::connect;
use crate::common::{RAFTKV, require};

const HEALTHY: &str = r#"{"health":"true","reason":""} 200"#;
const RANGE: &str = r#"/v3/kv/range -d {"key":"YQ=="}"#;

/// curl's output, then a space and the status.
fn curl(member: &Member, arguments: &str) -> String {
    let mut command = Command::new("curl");
    command.current_dir(member.dir()).args(["-qs", "-m", "60", "--noproxy", "*", "-w", " %{http_code}"]);
    String::from_utf8(command.args(arguments.split(' ')).output().unwrap().stdout).unwrap()
}

fn status(member: &Member, arguments: &str) -> u16 {
    curl(member, arguments).rsplit(' ').next().unwrap().parse().unwrap()
}

fn serves_grpc(member: &Member, url: &str) -> bool {
    std::fs::write(member.dir().join("empty-message"), [0; 5]).unwrap();
    let options = "--http2-prior-knowledge -H content-type:application/grpc --data-binary @empty-message";
    let serving = "\0\0\0\0\x02\x08\x01";
    curl(member, &format!("{options} {url}/grpc.health.v1.Health/Check")).starts_with(serving)
}

/// The connection stays open.
fn probe(mut stream: &TcpStream) {
    stream.write_all(b"GET /livez HTTP/1.1\r\n\r\n").unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\nok\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        answer.extend(byte);
    }
}

fn enable_authentication(member: &Member) {
    member.etcdctl(&["user", "add", "root:a long password"]);
    member.etcdctl(&["auth", "enable"]);
}

#[test]
fn each_url_has_its_own_services_and_metrics_need_no_login() {
    require!("curl");
    let mut member = Member::new("a");
    let [http, metrics, peer] = [(); 3].map(|()| free_address());
    let peer_urls = format!("--listen-peer-urls={},http://{peer}", member.peer_url);
    member.flag(format!("--listen-client-http-urls=http://{http}")).flag(peer_urls);
    member.flag(format!("--listen-metrics-urls=http://{metrics}")).start();
    for address in [peer, member.peer_address()] {
        assert!(Command::new(RAFTKV).args(["status", "--server", &address]).output().unwrap().status.success());
    }
    let addresses = [&member.client_address(), &http, &metrics];
    assert_eq!(addresses.map(|address| serves_grpc(&member, address)), [true, false, false]);
    let statuses = |path| addresses.map(|address| status(&member, &format!("{address}{path}")));
    assert_eq!(statuses(RANGE), [404, 200, 404]);
    std::fs::write(member.dir().join("large"), vec![0; 2 * MONITORING_BUFFERED_BYTES_MAX]).unwrap();
    // Status 0: the connection has closed before the end of the body.
    assert_eq!(statuses("/health -H Expect: --data-binary @large"), [404, 405, 0]);

    enable_authentication(&member);
    assert_eq!(statuses("/version"), [404, 200, 404]);
    assert_eq!(curl(&member, &format!("{metrics}/health")), HEALTHY);
    let text = curl(&member, &format!("{metrics}/metrics -H Host:other.test"));
    assert!(text.ends_with(" 200") && !text.contains("client_share"), "{text}");
    // The next request of a connection does not inherit the rights of a scrape.
    let both = curl(&member, &format!("{http}/metrics {http}/v1/keys"));
    assert!(both.contains("\n 200") && both.ends_with(" 401"), "{both}");
}

#[test]
fn clients_and_monitoring_cannot_take_each_others_connections() {
    require!("curl");
    for threads in ["1", "2"] {
        let (mut member, metrics) = (Member::new("a"), free_address());
        member.variable("RAFTKV_NODE_HTTP_CONNECTIONS_MAX", "2").variable("RAFTKV_NODE_NET_THREADS", threads);
        member.flag(format!("--listen-metrics-urls=http://{metrics}")).start();
        let clients = [(); 2].map(|()| connect(&member.client_address()));
        probe(&clients[0]);
        let mut silent: Vec<_> = (0..MONITORING_CONNECTIONS_MAX).map(|_| connect(&metrics)).collect();
        probe(&connect(&metrics));
        assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
        clients.iter().for_each(probe);
        assert_eq!(status(&member, &format!("{metrics}/readyz")), 200);
    }
}

#[test]
fn a_unix_socket_replaces_only_an_abandoned_socket() {
    require!("curl");
    let mut member = Member::new("a");
    member.client_url = "unix://localhost:1".to_string();
    let path = member.dir().join("localhost:1");
    std::fs::write(&path, "data").unwrap();
    assert!(member.refusal().contains("can't listen on the socket"));
    std::fs::remove_file(&path).unwrap();
    member.start();
    member.etcdctl(&["put", "a", "1"]);
    member.kill();
    member.start();
    assert!(curl(&member, &format!("--unix-socket localhost:1 other.test{RANGE}")).contains("MQ=="));
    assert!(member.stop().success() && !path.exists());
}

#[test]
fn the_url_of_a_unix_socket_may_have_one_slash() {
    require!("curl");
    let mut member = Member::new("a");
    // The path of a socket has at most 107 bytes.
    member.client_url = "unix:/proc/self/cwd/socket".to_string();
    member.start();
    assert!(curl(&member, "--unix-socket socket localhost/health").contains("true"));
}

#[test]
fn health_fails_without_a_leader_unless_it_is_serializable() {
    require!("curl");
    let mut cluster = members(2);
    let member = &mut cluster[0];
    member.spawn();
    member.wait_for_log("the client URLs take");
    let ask = |path| curl(member, &format!("{}{path}", member.client_url));
    assert_eq!(ask("/health"), "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n 503");
    assert_eq!(ask("/health?serializable=true"), HEALTHY);
}

#[test]
fn the_gateway_follows_its_flags_and_streams_a_snapshot() {
    require!("curl");
    let mut member = Member::new("a");
    let url = member.client_url.clone();
    member.flag("--cors=http://page.test").flag("--host-whitelist=db.test").start();
    let hosts = ["db.test", "127.0.0.1", "other.test"];
    assert_eq!(hosts.map(|host| status(&member, &format!("{url}{RANGE} -H Host:{host}"))), [200, 200, 421]);
    for (path, part) in
        [("/version", "etcdserver"), (RANGE, "revision"), ("/v3/maintenance/snapshot -d {}", "\"blob\"")]
    {
        let answer = curl(&member, &format!("{url}{path} -i -H Origin:http://page.test"));
        assert!(answer.contains("Allow-Origin: http://page.test\r\n") && answer.contains(part), "{answer}");
    }
    member.stop();
    member.flag("--enable-grpc-gateway=false").start();
    assert_eq!([RANGE, "/v1/keys", "/version"].map(|path| status(&member, &format!("{url}{path}"))), [404, 404, 200]);
}

#[test]
fn a_url_that_requires_a_certificate_has_no_open_path_and_takes_any_host() {
    require!("curl");
    let mut member = Member::new("a");
    let mut certs = Command::new(RAFTKV);
    certs.current_dir(member.dir()).args(["certs", "new-cluster", "certs", "--nodes", "1=one.test"]);
    assert!(certs.output().unwrap().status.success());
    let [both, secure, metrics] = [member.client_address(), free_address(), free_address()];
    member.flag(format!("--listen-client-urls=http://{both},https://{both},https://{secure}"));
    member.flag(format!("--listen-metrics-urls=https://{metrics}")).variable("RAFTKV_NODE_NET_THREADS", "2");
    member.flag("--cert-file=certs/node1/cert.pem").flag("--key-file=certs/node1/key.pem");
    member.flag("--trusted-ca-file=certs/node1/ca.pem").flag("--client-cert-auth").start();
    let anonymous = "--cacert certs/client/ca.pem";
    let certified = format!("{anonymous} --cert certs/client/cert.pem --key certs/client/key.pem");
    for address in [&both, &secure, &metrics] {
        assert_eq!(curl(&member, &format!("{certified} https://{address}/health")), HEALTHY);
        assert_eq!(status(&member, &format!("http://{address}/health")) == 200, *address == both);
        assert_eq!(serves_grpc(&member, address), *address == both);
    }
    for address in [&secure, &metrics] {
        assert_ne!(status(&member, &format!("{anonymous} https://{address}/health")), 200);
    }
    assert_eq!(status(&member, &format!("{certified} https://{metrics}/metrics")), 200);
    let range = format!("{certified} https://{secure}{RANGE} -H Host:other.test");
    assert_eq!(status(&member, &range), 200);
    enable_authentication(&member);
    assert!(curl(&member, &range).contains("takes no certificate with a CommonName"));
}
