//! Calls without a quorum, during an election and after a pause.

mod pauses;
mod snapshots;

use std::io::{Write, read_to_string};

use rustix::process::Signal;

use super::{Member, members, start_all};
use crate::common::eventually;
use crate::common::site::connect;
use crate::compatibility::rest::Gateway;

const PUT_A: &str = r#"kv/put {"key":"YQ==","value":"MQ=="}"#;

fn running(count: usize, flags: &[&str]) -> Vec<Member> {
    let mut all = members(count);
    for member in &mut all {
        member.flags.extend(flags.iter().map(|flag| flag.to_string()));
    }
    start_all(&mut all);
    all
}

fn signal(member: &Member, signal: Signal) {
    crate::common::signal_process(member.pid(), signal);
}

fn gateway(member: &Member) -> Gateway {
    Gateway::to(&member.client_address())
}

/// Sends a request in HTTP/1.0, and returns the whole answer. Each of the `headers` ends with CRLF.
fn ask(member: &Member, target: &str, headers: &str) -> String {
    let mut stream = connect(&member.client_address());
    write!(stream, "{target} HTTP/1.0\r\n{headers}\r\n").unwrap();
    read_to_string(stream).unwrap()
}

/// `name` is the start of a series.
fn metric(member: &Member, name: &str) -> Option<u64> {
    let text = ask(member, "GET /metrics", "");
    text.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.parse().ok()
}

fn leader_of(all: &[Member]) -> usize {
    let mut leader = None;
    eventually("a member leads", || {
        leader = all.iter().position(|member| metric(member, "etcd_server_is_leader") == Some(1));
        leader.is_some()
    });
    leader.unwrap()
}

#[test]
fn a_call_of_the_gateway_waits_for_an_election() {
    let mut all = running(2, &[]);
    all[1].kill();
    eventually("the survivor gives up on a leader", || {
        ask(&all[0], "GET /v1/keys", "").contains("no_leader") && metric(&all[0], "etcd_server_has_leader") == Some(0)
    });
    let refusals = |member: &Member| metric(member, r#"raftkv_request_errors_total{code="no_leader"}"#).unwrap();
    let before = refusals(&all[0]);
    let mut client = gateway(&all[0]);
    let call = std::thread::spawn(move || client.ask(PUT_A));
    eventually("the call has found no leader", || refusals(&all[0]) > before);
    all[1].spawn();
    let (status, answer) = call.join().unwrap();
    assert_eq!(status, 200, "{answer}");
}

#[test]
fn the_log_shows_the_first_refusal_of_each_kind() {
    let all = running(1, &[]);
    for host in ["first.test", "second.test"] {
        for (target, headers) in [
            ("GET /v1/keys", format!("Host: {host}\r\n")),
            ("POST /v3/kv/range", format!("Origin: http://{host}\r\n")),
            ("PUT /v1/kv/a", String::new()),
        ] {
            assert!(ask(&all[0], target, &headers).starts_with("HTTP/1.1 403"), "{target}");
        }
    }
    eventually("the last kind is logged", || all[0].log().contains("needs the header X-Raftkv"));
    let log = all[0].log();
    assert_eq!(log.matches("further refusals of this kind").count(), 3, "{log}");
    assert!(log.contains("first.test is no name") && log.contains("from http://first.test"), "{log}");
}

#[test]
fn etcds_paths_take_any_host_without_an_origin_but_the_page_does_not() {
    let all = running(1, &[]);
    let status = |target, headers| ask(&all[0], target, headers)["HTTP/1.1 ".len()..][..3].to_string();
    let targets = ["POST /v3/maintenance/status", "GET /version", "GET /v1/keys", "GET /"];
    assert_eq!(targets.map(|target| status(target, "Host: store:2379\r\n")), ["200", "200", "403", "403"]);
    let of_rebound_page = "Host: store:2379\r\nOrigin: http://store:2379\r\n";
    assert_eq!(targets.map(|target| status(target, of_rebound_page)), ["403"; 4]);
}
