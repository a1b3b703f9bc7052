//! `TRACE`, `--trace` and `raftkv slow`, with real nodes. `tests/faults/slow/mod.rs` checks the causes.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use serde_json::{Value, json};

use crate::common::commands::{run, succeed, text};
use crate::common::site::connect;
use crate::common::talk::{Talk, netcat};
use crate::common::{Processes, eventually};

/// No election disturbs a timeline, even on a loaded machine.
const STEADY: [&str; 4] = ["--election-timeout-min-ms", "20000", "--election-timeout-max-ms", "30000"];

/// A cluster of two nodes, in which node 1 leads.
fn pair(options: &[&str]) -> Processes {
    let mut cluster = Processes::prepare(2);
    cluster.add_options(1, &["--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "3100"]);
    cluster.add_options(2, &STEADY);
    (1..=2).for_each(|node| cluster.add_options(node, options));
    cluster.start_all();
    cluster.converge();
    cluster
}

/// The heading of a timeline, and each span as `node N: stage`.
fn timeline(talk: &mut Talk<TcpStream>) -> (String, Vec<String>) {
    let heading = talk.line();
    let lines = std::iter::repeat_with(|| talk.line()).take_while(|line| line != "END").take(100);
    let span = |line: String| format!("{}: {}", &line[2..8], line.rsplit("  ").next().unwrap());
    (heading, lines.map(span).collect())
}

#[test]
fn a_traced_line_shows_each_stage_on_each_node() {
    let cluster = pair(&[]);
    let mut talk = netcat(&cluster, 2);
    talk.say("PUT before 1\nTRACE PUT a 1\nGET a").hear("OK\nOK");
    let (heading, mut spans) = timeline(&mut talk);
    assert!(heading.contains(" completed the majority; batch of 1 write, "), "{heading}");
    // A trace lacks the fsync if the wal has finished another one meanwhile. On a loaded machine, a request may be held.
    spans.retain(|span| span != "node 1: fsync" && !span.ends_with("held"));
    spans.sort();
    let expected = [
        "node 1: append to commit",
        "node 1: append to durable",
        "node 1: commit to apply",
        "node 1: send to ack of node 2",
        "node 2: apply to reply",
        "node 2: decode",
        "node 2: forward to node 1",
        "node 2: inbox wait",
    ];
    assert_eq!(spans, expected);
    talk.hear("1");

    talk.say("TRACE TXN\nPUT b 2\nCOMMIT").hear("committed\nOK\nEND");
    assert!(timeline(&mut talk).0.contains("batch of 1 write"));
    talk.say("trace ANY LIST LIMIT 1").hear("a\nEND");
    assert!(timeline(&mut talk).1.contains(&"node 2: consensus".to_string()));
    talk.say("TRACE LOGIN ada secret").line();
    assert!(timeline(&mut talk).0.starts_with("trace: "));
    talk.say("TRACE PING").hear("PONG\ntrace: no request has passed a measured stage\nEND");
    for wrong in ["TRACE", "TRACE WATCH", "TRACE TRACE GET a", "TRACE PUT a"] {
        assert!(talk.say(wrong).line().starts_with("ERR bad_arguments"), "{wrong}");
    }
    talk.say("PING").hear("PONG");
}

#[test]
fn a_traced_write_without_its_line_end_is_not_run() {
    let cluster = Processes::start(1);
    let mut stream = connect(&cluster.address(1));
    stream.write_all(b"TRACE GET a\nTRACE PUT a cut").and_then(|()| stream.shutdown(Shutdown::Write)).unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).unwrap();
    assert!(answers.starts_with("(nil)\ntrace: ") && answers.contains("END\nERR bad_arguments"), "{answers}");
    assert_eq!(cluster.client().get("a").unwrap(), None);
}

#[test]
fn commands_and_the_prompt_print_the_answer_and_then_the_timeline() {
    let cluster = Processes::start(1);
    let said = |arguments: &[&str], input: &str| text(&succeed(&cluster, arguments, input)).to_string();
    let put = said(&["put", "--trace", "a", "1"], "");
    assert!(put.starts_with("OK\ntrace: ") && put.contains("node 1 completed the majority"), "{put}");
    assert!(put.lines().last().unwrap().starts_with("command: "), "{put}");
    assert_eq!(put.matches("trace: ").count(), 1, "the client's own session has no timeline: {put}");
    let added = said(&["add", "--trace", "--json", "a", "1"], "");
    let trace: Value = serde_json::from_str(added.lines().nth(1).unwrap()).unwrap();
    assert_eq!((&trace["trace"][0]["majority_by"], &trace["trace"][0]["batch"]["writes"]), (&json!(1), &json!(1)));
    assert!(said(&["list", "--trace"], "").starts_with("a\ntrace: "));
    let script = said(&["client"], "TRACE GET a\nGET a\n");
    assert!(script.starts_with("2\ntrace: ") && script.ends_with("\n2\n"), "{script}");
    eventually("the node reads by lease", || {
        let raw = run(&cluster, &["get", "--raw", "--trace", "a"], "");
        assert_eq!(raw.stdout, b"2");
        text(&raw.stderr).contains("read by lease")
    });
}

#[test]
fn the_list_has_the_requests_of_all_nodes_without_values_and_names_a_missing_node() {
    let mut cluster = pair(&["--slow-ms", "0"]);
    let long = "k".repeat(100);
    netcat(&cluster, 1).say("PUT \"a\\x1b[2J\" hidden-value\nWATCH\nSTATUS LATENCY").hear("OK");
    netcat(&cluster, 2).say(&format!("DELETE {long}")).hear("(nil)");
    let shown = text(&succeed(&cluster, &["slow"], "")).to_string();
    assert!(shown.contains("  put \"a\\x1b[2J\"  (node 1, client 127.0.0.1:"), "{shown}");
    assert!(shown.contains(&format!("  delete \"{}\"...  (node 2, ", &long[..64])), "{shown}");
    assert!(shown.ends_with("node 1: 1 request of 0 ns or more\nnode 2: 1 request of 0 ns or more\n"), "{shown}");
    assert!(!shown.contains("hidden-value"), "{shown}");

    cluster.kill(2);
    let output = run(&cluster, &["slow"], "");
    assert_eq!(output.status.code(), Some(3));
    assert!(text(&output.stderr).contains(&format!("node 2 at {} sent no slow requests", cluster.address(2))));
    let json: Value = serde_json::from_slice(&run(&cluster, &["slow", "--json"], "").stdout).unwrap();
    assert_eq!(json["nodes"][0]["requests"][0]["key"], "a\x1b[2J");
    assert!(json["nodes"][1]["why_silent"].is_string(), "{json}");
}
