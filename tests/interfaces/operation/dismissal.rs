//! A node that can't serve lets its clients go.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use crate::common::site::{Site, connect};
use crate::common::talk::Talk;
use crate::common::{eventually, require};

const PING: &str = "*1\r\n$4\r\nPING\r\n";
const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

fn send(address: &str, request: &str) -> Talk<TcpStream> {
    let mut stream = connect(address);
    stream.write_all(request.as_bytes()).unwrap();
    Talk(BufReader::new(stream))
}

/// A connection after the first line of its answer.
fn used(address: &str, request: &str) -> Talk<TcpStream> {
    let mut talk = send(address, request);
    let line = talk.line();
    assert!(!line.is_empty() && !line.contains("ERR"), "{line}");
    talk
}

fn rest(mut talk: Talk<TcpStream>) -> String {
    let mut bytes = Vec::new();
    talk.0.read_to_end(&mut bytes).expect("the node closes the connection");
    String::from_utf8_lossy(&bytes).into_owned()
}

fn assert_serves_only_operators(site: &Site, node: usize) {
    let (address, http) = (site.cluster.address(node), site.http(node));
    eventually("it knows of its removal", || send(&address, PING).line().starts_with("-ERR no_leader"));
    assert!(rest(send(&address, "GET k\n")).starts_with("ERR no_leader"));
    let stale_read = format!(r#"curl {http}/v3/kv/range -d '{{"key": "aw==", "serializable": true}}'"#);
    site.expect(&stale_read, 0, "no leader");
    site.expect(&format!("curl -f {http}/livez {http}/metrics {http}/v1/status"), 0, "has removed");
    site.expect(&format!("raftkv status --server {address}"), 0, "has removed");
}

#[test]
fn a_removed_follower_or_leader_closes_all_connections_and_serves_only_operators() {
    require!("curl");
    let mut site = Site::prepare(3);
    site.cluster.add_options(2, &["--net-threads", "2"]);
    let mut site = site.start(&[]);
    eventually("node 2 leads", || site.shell("raftkv put k v; raftkv transfer 2").0 == 0);
    for node in [3, 2] {
        let (address, http) = (site.cluster.address(node), site.http(node));
        let watch = "POST /v3/watch HTTP/1.1\nContent-Length: 33\n\n{\"create_request\":{\"key\":\"aw==\"}}";
        let own = [PING, "PING\n", "WATCH k FROM 1\n"].map(|request| used(&address, request));
        let of_http =
            ["GET /health HTTP/1.1\n\n", "GET /v1/watch HTTP/1.1\n\n", watch].map(|request| used(&http, request));
        site.succeed(&format!("raftkv member remove {node}"));
        own.into_iter().chain(of_http).for_each(|talk| _ = rest(talk));
        assert_serves_only_operators(&site, node);
        site.cluster.kill(node);
        site.cluster.spawn(node);
        eventually("it has started", || site.shell(&format!("curl -f {http}/livez")).0 == 0);
        assert_serves_only_operators(&site, node);
    }
}

#[test]
fn a_node_without_a_leader_closes_only_the_connections_of_redis_and_only_after_their_answers() {
    let mut site = Site::prepare(2).start(&["--request-timeout-ms", "6500"]);
    let leader = site.cluster.leader();
    let address = site.cluster.address(leader);
    let subscribe = "*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\nc\r\n";
    let [idle, mut lines] = [PING, "PING\n"].map(|request| used(&address, request));
    let mut writers = [SET, subscribe].map(|request| used(&address, request));
    site.cluster.kill(3 - leader);
    writers.iter_mut().for_each(|talk| talk.0.get_mut().write_all(SET.as_bytes()).unwrap());
    assert_eq!(rest(idle), "");
    for answers in writers.map(rest) {
        assert!(answers.contains("-ERR "), "{answers}");
    }
    assert!(lines.say("GET k").line().starts_with("ERR no_leader"));
    assert_eq!(lines.say("PING").line(), "PONG");
}
