//! The slots and the buffers of the HTTP port.

use std::io::{BufReader, Write};
use std::net::TcpStream;

use raftkv::base::limits::{DESCRIPTORS_RESERVED, HTTP_BODY_BYTES_MAX, HTTP_BUFFERED_BYTES_MAX};
use rustix::process::Signal;

use crate::common::site::{Site, connect};
use crate::common::talk::Talk;
use crate::common::{eventually, require};

const SLOTS: u64 = 8;

fn small_site() -> Site {
    let mut site = Site::prepare(1);
    site.cluster.put_before(1, &["prlimit", &format!("--nofile={}", DESCRIPTORS_RESERVED + 6 * SLOTS)]);
    site.start(&[])
}

/// Reads the head of the answer, and returns its first line.
fn ask(talk: &mut Talk<TcpStream>, request: &str) -> String {
    let status = talk.say(&format!("{request} HTTP/1.1\n")).line();
    while !talk.line().is_empty() {}
    status
}

fn open(site: &Site, request: &str) -> Talk<TcpStream> {
    let mut talk = Talk(BufReader::new(connect(&site.http(1))));
    assert_eq!(ask(&mut talk, request), "HTTP/1.1 200 OK");
    talk
}

#[track_caller]
fn assert_reported(site: &Site, limit: &str, subject: &str) {
    let sentence = format!("refused clients at its limit on {subject}");
    site.cluster.await_log(1, &sentence, 1);
    eventually("the status shows it", || site.shell("raftkv status").1.contains(&sentence));
    eventually("a refusal is no damage", || site.shell("raftkv scrub").0 == 0);
    let sample = format!("raftkv_limit_refusals_total{{limit=\"{limit}\"}} ");
    assert!(!site.expect("curl $HTTP/metrics", 0, &sample).contains(&format!("{sample}0")));
}

#[test]
fn a_client_that_a_full_port_refuses_or_keeps_waiting_is_reported() {
    require!("curl");
    let site = Site::prepare(1).start(&["--connections-max", "4", "--http-connections-max", "4"]);
    for (address, limit, subject) in [
        (site.cluster.address(1), "connections", "connections,"),
        (site.http(1), "http_connections", "connections of the HTTP port"),
    ] {
        eventually("the port is open", || TcpStream::connect(&address).is_ok());
        let silent = [(); 6].map(|()| connect(&address));
        site.cluster.await_log(1, &format!("limit on {subject}"), 1);
        drop(silent);
        assert_reported(&site, limit, subject);
    }
}

#[test]
fn a_new_connection_displaces_only_the_longest_idle_one() {
    let site = small_site();
    let mut talks: Vec<_> = (0..=SLOTS).map(|_| open(&site, "HEAD /health")).collect();
    assert_eq!(talks.remove(0).line(), "");
    assert!(talks.iter_mut().all(|talk| ask(talk, "HEAD /health").ends_with("OK")));
}

#[test]
fn watches_leave_a_slot_for_probes() {
    require!("curl");
    let site = small_site();
    // The node finds all requests at once, as after a restart.
    site.cluster.signal(1, Signal::STOP);
    let mut watches: Vec<_> = (0..SLOTS).map(|_| Talk(BufReader::new(connect(&site.http(1))))).collect();
    watches.iter_mut().for_each(|talk| _ = talk.say("GET /v1/watch HTTP/1.1\nConnection: close\n"));
    site.cluster.signal(1, Signal::CONT);
    watches.retain_mut(|talk| talk.line().ends_with("OK"));
    assert_eq!(watches.len() as u64, SLOTS - 1);
    site.expect("curl $HTTP/v1/watch", 0, "no room for a further watch");
    site.succeed("curl -f $HTTP/health");
    assert_reported(&site, "http_watches", "connections with watches");
}

#[test]
fn incomplete_bodies_fill_only_the_budget() {
    require!("curl");
    let site = Site::prepare(1).start(&["--memory-mib", "256"]);
    let mut small = open(&site, "HEAD /health");
    let request = format!(
        "PUT /v1/kv/k HTTP/1.1\nContent-Length: {HTTP_BODY_BYTES_MAX}\n\n{}",
        "v".repeat(HTTP_BODY_BYTES_MAX - 1)
    );
    let mut large: Vec<_> =
        (0..HTTP_BUFFERED_BYTES_MAX / HTTP_BODY_BYTES_MAX + 2).map(|_| connect(&site.http(1))).collect();
    // The node may close a connection during its write.
    large.iter_mut().for_each(|stream| _ = stream.write_all(request.as_bytes()));
    site.cluster.await_log(1, "connections that hold it are closed", 1);
    assert!(ask(&mut small, "HEAD /health").ends_with("OK"));
    assert_reported(&site, "buffers", "buffers");
}

#[test]
fn an_option_sets_the_connections_of_the_port_and_a_full_port_logs_a_warning() {
    let site = Site::prepare(1).start(&["--http-connections-max", "2"]);
    let probed = |_| {
        let mut talk = Talk(BufReader::new(connect(&site.http(1))));
        assert_eq!(talk.say("HEAD /health HTTP/1.1\n").line(), "HTTP/1.1 200 OK");
        while !talk.line().is_empty() {}
        talk
    };
    let [mut oldest, _second, _third] = [(); 3].map(probed);
    assert_eq!(oldest.line(), "", "the third connection displaces it");
    site.cluster.await_log(1, "all 2 connections of the HTTP port are taken", 1);
}

#[test]
fn a_node_warns_of_too_few_open_files_for_the_connections_of_the_port() {
    let mut site = Site::prepare(1);
    site.cluster.put_before(1, &["prlimit", "--nofile=1024"]);
    let site = site.start(&["--http-connections-max", "2000"]);
    site.cluster.await_log(1, "of the 2000 connections in --http-connections-max", 1);
}
