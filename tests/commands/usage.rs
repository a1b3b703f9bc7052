//! The command line from outside: arguments, exit statuses and JSON. Some commands find no server. The others ask a
//! small server that answers like a node.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv::api::{Error, ErrorCode, Found, Leader, Outcome, Reply, Request, Status};
use raftkv::base::{LogIndex, NodeId, Operation, Revision, Role, Term};
use raftkv::wire;

use crate::common::free_ports;

type Keys = Arc<Mutex<BTreeMap<Bytes, Bytes>>>;

/// Starts a server that stores keys in a map and uses the real encoding. A put of the key `drop` closes the connection.
fn server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (keys, own) = (Keys::default(), address.clone());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (keys, own) = (keys.clone(), own.clone());
            std::thread::spawn(move || serve(stream.unwrap(), &keys, &own));
        }
    });
    address
}

fn serve(mut stream: TcpStream, keys: &Keys, own: &str) -> Option<()> {
    let (mut incoming, mut buffer) = (BytesMut::new(), [0; 4096]);
    let id = NodeId::new(1).unwrap();
    loop {
        while let Some(asked) = wire::take_request(&mut incoming).unwrap() {
            let leader = Some(Leader { id, address: own.into() });
            let result = match asked.request {
                // A node of an older version does not know these requests, and gives this answer.
                Ok(
                    Request::Latency
                    | Request::Writes(_)
                    | Request::Snapshot { .. }
                    | Request::Image { .. }
                    | Request::ExportImage { .. }
                    | Request::ImageChunk { .. }
                    | Request::WholeImage
                    | Request::EtcdImage { .. }
                    | Request::OfMember { .. }
                    | Request::Log(_)
                    | Request::Storage
                    | Request::Report
                    | Request::Slow(_)
                    | Request::Trace(_)
                    | Request::ChangeMembers { .. }
                    | Request::Members,
                ) => Err(Error::new(ErrorCode::BadFrame, "no operation that this version knows")),
                Ok(request) => Ok(answer(request, keys, leader.clone())?),
                Err(error) => Err(error),
            };
            let mut out = BytesMut::new();
            wire::encode_reply(asked.id, asked.style, &Reply { result, leader }, id, &mut out);
            stream.write_all(&out).ok()?;
        }
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return None,
            Ok(read) => incoming.extend_from_slice(&buffer[..read]),
        }
    }
}

/// `None` closes the connection.
fn answer(request: Request, keys: &Keys, leader: Option<Leader>) -> Option<Outcome> {
    let mut keys = keys.lock().unwrap();
    let revision = Revision(7);
    Some(match request {
        Request::Write(Operation::Put { key, .. }) if key == "drop" => return None,
        Request::Write(Operation::Put { key, value }) => {
            keys.insert(key, value);
            Outcome::Put { revision }
        }
        Request::Write(Operation::Delete { key }) => {
            Outcome::Deleted { revision, existed: keys.remove(&key).is_some() }
        }
        Request::Get { key, .. } => {
            let found = |value: &Bytes| Found {
                value: value.clone().into(),
                create_revision: Revision(1),
                mod_revision: Revision(2),
                version: 3,
            };
            Outcome::Value { revision, found: keys.get(&key).map(found) }
        }
        Request::List { prefix, .. } => {
            let keys = keys.keys().filter(|key| key.starts_with(&prefix)).cloned().collect();
            Outcome::Keys { revision, keys, more: false }
        }
        _ => Outcome::Status(Box::new(Status {
            id: NodeId::new(1).unwrap(),
            cluster: "test".into(),
            role: Role::Leader,
            term: Term(2),
            leader,
            commit: LogIndex(5),
            applied: LogIndex(5),
            last: LogIndex(5),
            revision,
            keys: 0,
            digest: 0,
            peers: vec![],
            version: "test".into(),
            problems: Vec::new(),
            scrub: Default::default(),
            uptime: Duration::from_secs(61),
            holds_lease: false,
        })),
    })
}

/// An address at which nobody listens.
fn nobody() -> String {
    format!("127.0.0.1:{}", free_ports(1)[0])
}

fn raftkv(servers: &str, arguments: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_raftkv"))
        .args(arguments)
        .env("RAFTKV_SERVERS", servers)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Ignores an error, because the program may end without reading its input.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

/// Runs a command. Returns its exit status and its standard output.
fn run(servers: &str, arguments: &[&str]) -> (i32, String) {
    piped(servers, arguments, b"")
}

fn piped(servers: &str, arguments: &[&str], input: &[u8]) -> (i32, String) {
    let output = raftkv(servers, arguments, input);
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

fn done(text: &str) -> (i32, String) {
    (0, text.to_string())
}

#[test]
fn one_command_puts_reads_lists_and_deletes() {
    let server = server();
    assert_eq!(run(&server, &["put", "greeting", "hello world"]), done("OK\n"));
    assert_eq!(run(&server, &["get", "greeting"]), done("hello world\n"));
    assert_eq!(run(&server, &["list"]), done("greeting\n"));
    assert_eq!(run(&server, &["delete", "greeting"]), done("OK\n"));
    assert_eq!(run(&server, &["delete", "greeting"]), done(""));
    assert_eq!(run(&server, &["get", "greeting"]), done(""));
    assert_eq!(run(&server, &["list"]), done(""));
}

#[test]
fn a_script_tells_an_absent_key_by_the_exit_status() {
    let server = server();
    let absent = (5, String::new());
    for arguments in [
        &["get", "-e", "a"][..],
        &["get", "--exit-status", "--raw", "a"],
        &["get", "-e", "--json", "a"],
        &["delete", "-e", "a"],
        &["delete", "--exit-status", "--json", "a"],
        &["list", "-e"],
        &["list", "-e", "--raw"],
        &["list", "-e", "--json", "none/"],
    ] {
        assert_eq!(run(&server, arguments), absent, "{arguments:?}");
        assert!(raftkv(&server, arguments, b"").stderr.is_empty(), "{arguments:?}");
    }
    assert_eq!(run(&server, &["put", "a", ""]), done("OK\n"));
    assert_eq!(run(&server, &["get", "-e", "--raw", "a"]), done(""));
    assert_eq!(run(&server, &["get", "-e", "a"]), done("\"\"\n"));
    assert_eq!(run(&server, &["list", "-e"]), done("a\n"));
    assert_eq!(run(&server, &["delete", "-e", "a"]), done("OK\n"));
    assert_eq!(run(&nobody(), &["get", "-e", "--timeout-ms", "50", "a"]).0, 3, "unreachable is not absent");
}

#[test]
fn a_raw_listing_holds_keys_and_nothing_else() {
    let server = server();
    assert_eq!(run(&server, &["list", "--raw"]), done(""));
    assert_eq!(run(&server, &["list", "--null"]), done(""));
    assert_eq!(piped(&server, &["client", "--raw"], b"LIST\n"), done("(empty)\n"), "each line has an answer");
    for key in ["(empty)", "two\nlines"] {
        assert_eq!(run(&server, &["put", key, "1"]), done("OK\n"));
    }
    assert_eq!(run(&server, &["list", "--null"]), done("(empty)\0two\nlines\0"));
    let ambiguous = raftkv(&server, &["list", "--raw"], b"");
    assert_eq!(ambiguous.stdout, b"(empty)\ntwo\nlines\n");
    assert!(String::from_utf8_lossy(&ambiguous.stderr).contains("--null"), "{ambiguous:?}");
}

#[test]
fn numbers_below_zero_are_keys_and_values() {
    let server = server();
    assert_eq!(run(&server, &["put", "temperature", "-5"]), done("OK\n"));
    assert_eq!(run(&server, &["put", "-1.5", "-2"]), done("OK\n"));
    assert_eq!(run(&server, &["get", "-e", "temperature"]), done("-5\n"));
    assert_eq!(run(&server, &["delete", "-1.5"]), done("OK\n"));
}

#[test]
fn servers_may_be_written_as_for_other_stores() {
    let server = server();
    let port = server.rsplit_once(':').unwrap().1;
    for form in [
        format!("http://{server}"),
        format!("http://{server}/"),
        format!("HTTP://localhost:{port}"),
        format!("tcp://{server}"),
        format!("redis://{server}"),
        format!("raftkv://{server}"),
        format!("etcd://{server}/"),
        format!(" {server} , {server} ,"),
        format!("{server} {server}\r\n"),
        format!("LocalHost:{port}"),
        format!("127.0.0.1:0{port}"),
        format!("0.0.0.0:{port}"),
    ] {
        assert_eq!(run(&form, &["get", "a"]), done(""), "{form:?}");
        assert_eq!(run("", &["get", "a", "--server", &form]), done(""), "{form:?}");
        assert_eq!(piped("", &["client", &form], b"GET a\n"), done("(nil)\n"), "{form:?}");
    }
}

#[test]
fn different_keys_look_different_and_can_be_typed_back() {
    let server = server();
    let keys = [
        "pump1",
        "pump\u{200b}1",
        "pump\u{ad}1",
        "pump1\u{feff}",
        "pump1\u{fe0f}",
        "pump\u{34f}1",
        "pump\u{a0}1",
        "pump\u{2003}1",
        "pump\u{3000}1",
        "pump\u{2800}1",
        "pump\u{3164}1",
        "pump\u{202e}1",
        "pump\u{2066}1",
        "pump\u{e0031}1",
        "pump\u{e000}1",
        "pump\u{2028}1",
        "pump\u{9b}1",
        "caf\u{e9}",
        "cafe\u{301}",
        "\u{2764}",
        "\u{2764}\u{fe0f}",
        "\u{301}",
    ];
    for (value, key) in (0..).zip(keys) {
        assert_eq!(run(&server, &["put", key, &value.to_string()]), done("OK\n"));
    }
    let (_, listed) = run(&server, &["list"]);
    let hidden = |c: &char| !c.is_ascii() && !['\u{e9}', '\u{2764}'].contains(c);
    assert_eq!(listed.chars().find(hidden), None, "{listed}");
    assert!(listed.contains("\npump1\n") && listed.contains("\n\"pump\\xe2\\x80\\x8b1\"\n"), "{listed}");
    let gets: String = listed.lines().map(|key| format!("GET {key}\n")).collect();
    let (_, values) = piped(&server, &["client"], gets.as_bytes());
    let mut values: Vec<usize> = values.lines().map(|value| value.parse().unwrap()).collect();
    values.sort();
    assert_eq!(values, (0..keys.len()).collect::<Vec<_>>());

    // In JSON such characters are escaped too, and a program reads the same strings.
    let (_, json) = run(&server, &["list", "--json"]);
    assert_eq!(json.chars().find(hidden), None, "{json}");
    let read: serde_json::Value = serde_json::from_str(&json).unwrap();
    let read: std::collections::BTreeSet<&str> =
        read["keys"].as_array().unwrap().iter().filter_map(|key| key.as_str()).collect();
    assert_eq!(read, keys.into());
}

#[test]
fn a_value_that_hides_nothing_is_printed_as_it_is() {
    let server = server();
    for value in
        ["\u{26a0}\u{fe0f} disk full", "\u{645}\u{6cc}\u{200c}\u{62e}\u{648}\u{627}\u{647}\u{645}", "cafe\u{301}"]
    {
        assert_eq!(run(&server, &["put", "a", value]), done("OK\n"));
        assert_eq!(run(&server, &["get", "a"]), done(&format!("{value}\n")));
    }
    assert_eq!(run(&server, &["put", "a", "no\u{200b}thing"]), done("OK\n"));
    assert_eq!(run(&server, &["get", "a"]), done("\"no\\xe2\\x80\\x8bthing\"\n"));
}

/// Runs `script`, in which `$RAFTKV` is the program. Returns the exit status and the standard error.
fn shell(server: &str, script: &str) -> (i32, String) {
    let output = Command::new("bash")
        .args(["-c", script])
        .env("RAFTKV_SERVERS", server)
        .env("RAFTKV", env!("CARGO_BIN_EXE_raftkv"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn output_that_nobody_takes_changes_no_failure_into_success() {
    let server = server();
    let unread = |arguments: &[&str]| {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftkv"));
        command.args(arguments).env("RAFTKV_SERVERS", &server).stdin(Stdio::null()).stdout(writer);
        command.status().unwrap().code().unwrap()
    };
    assert_eq!(unread(&["get", "--json", "a"]), 0);
    assert_eq!(unread(&["get", "--json", ""]), 1, "refused");
    assert_eq!(unread(&["put", "--json", "drop", "1"]), 4, "outcome unknown");
    if std::path::Path::new("/dev/full").exists() {
        let (status, error) = shell(&server, "$RAFTKV get --json a > /dev/full");
        assert!(status == 1 && error.contains("standard output: No space left"), "{error}");
        let (status, error) = shell(&server, "$RAFTKV put a 1 > /dev/full");
        assert!(status == 1 && error.contains("the write has taken effect"), "{error}");
        assert_eq!(shell(&server, "$RAFTKV list > /dev/full").0, 1);
    }
    // A script that closes standard output wants only the exit status.
    assert_eq!(shell(&server, "$RAFTKV get -e a >&-"), (0, String::new()));
    assert_eq!(shell(&server, "$RAFTKV get -e b >&-"), (5, String::new()));
}

#[test]
fn an_unset_variable_is_no_key() {
    let server = server();
    for (script, status) in [
        ("$RAFTKV get \"$KEY\"", 1),
        ("$RAFTKV put \"$KEY\" 1", 1),
        ("$RAFTKV delete -e \"$KEY\"", 1),
        ("$RAFTKV get $KEY", 2),
        ("$RAFTKV put $KEY 1", 2),
    ] {
        let (ended, error) = shell(&server, script);
        assert!(ended == status && !error.is_empty(), "{script} ends with {ended}: {error}");
    }
}

#[test]
fn a_value_from_standard_input_survives_as_it_is() {
    let server = server();
    let value: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    assert_eq!(piped(&server, &["put", "bytes", "-"], &value), done("OK\n"));
    assert_eq!(raftkv(&server, &["get", "--raw", "bytes"], b"").stdout, value);
    let too_large = vec![b'a'; 1536 * 1024 + 1];
    assert_eq!(piped(&server, &["put", "bytes", "-"], &too_large).0, 1);
}

#[test]
fn json_answers_are_objects_also_when_they_are_errors() {
    let server = server();
    assert_eq!(run(&server, &["put", "--json", "a", "1"]), done("{\"ok\":true,\"revision\":7}\n"));
    let (_, found) = run(&server, &["get", "--json", "a"]);
    let found: serde_json::Value = serde_json::from_str(&found).unwrap();
    assert_eq!((&found["value"], &found["version"]), (&"1".into(), &3.into()));
    assert_eq!(run(&server, &["get", "--json", "b"]), done("{\"found\":false,\"revision\":7}\n"));
    let (status, error) = run(&server, &["get", "--json", ""]);
    let error: serde_json::Value = serde_json::from_str(&error).unwrap();
    assert_eq!((status, &error["error"]["code"]), (1, &"bad_arguments".into()));
    let (_, help) = piped(&server, &["client", "--json"], b"HELP\n");
    let help: serde_json::Value = serde_json::from_str(&help).unwrap();
    assert!(help["help"].as_str().unwrap().contains("PUT key value"), "{help}");
    let (status, cluster_status) = run(&server, &["status", "--json"]);
    let cluster_status: serde_json::Value = serde_json::from_str(&cluster_status).unwrap();
    assert_eq!(
        (status, &cluster_status["leader"]["id"], &cluster_status["nodes"][0]["term"]),
        (0, &1.into(), &2.into())
    );
    assert!(
        cluster_status["nodes"][0]["storage"].is_null() && cluster_status["last_backup"].is_null(),
        "an older node says nothing"
    );
}

#[test]
fn each_kind_of_failure_has_its_exit_status() {
    let server = server();
    assert_eq!(run(&server, &["get", ""]).0, 1, "refused");
    assert_eq!(run(&server, &["frobnicate"]).0, 2, "usage");
    assert_eq!(run(&server, &["get", "--server", "non sense:x", "a"]).0, 2, "usage");
    assert_eq!(run(&nobody(), &["get", "--timeout-ms", "50", "a"]).0, 3, "unreachable");
    assert_eq!(run(&nobody(), &["status", "--timeout-ms", "50"]).0, 3, "unreachable");
    assert_eq!(run(&server, &["put", "drop", "1"]).0, 4, "outcome unknown");
    assert_eq!(piped(&nobody(), &["client"], b"scrub\n").0, 3, "unreachable, from the prompt");
    assert_eq!(run(&server, &["node", "--id", "1", "--peer", "1=localhost:5002"]).0, 10, "configuration");
}

#[test]
fn piped_lines_are_answered_in_order_and_the_worst_status_is_given() {
    let server = server();
    let lines = b"PUT a b c\r\nget a\nGET none\n\nLIST\nPING\nDELETE a\nLIST";
    assert_eq!(piped(&server, &["client"], lines), done("OK\nb c\n(nil)\na\nPONG\nOK\n(empty)\n"));
    let (status, answers) = piped(&server, &["client", &server], b"NONSENSE\nPUT a 1\n");
    assert!(answers.starts_with("ERR unknown_command ") && answers.ends_with("\nOK\n"), "{answers}");
    assert_eq!(status, 1);
    let (status, answers) = piped(&server, &["client"], b"PUT drop 1\nNONSENSE\nexit\nPUT never 1\n");
    assert!(answers.starts_with("ERR outcome_unknown ") && answers.lines().count() == 2, "{answers}");
    assert_eq!(status, 4);
    assert_eq!(run(&server, &["get", "never"]), done(""));
}

#[test]
fn status_shows_a_row_for_each_node() {
    let server = server();
    let (status, table) = run(&format!("{server},{}", nobody()), &["status"]);
    let rows: Vec<&str> = table.lines().collect();
    assert_eq!((status, rows.len()), (0, 3), "{table}");
    assert!(rows[1].contains("leader") && rows[1].contains("1m1s"), "{table}");
    assert!(rows[2].contains("unreachable") && rows[2].contains("connection refused"), "{table}");
}

#[test]
fn a_node_that_refuses_its_latencies_is_named_with_its_reason() {
    let server = server();
    let output = raftkv(&server, &["status", "--latency"], b"");
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{said}");
    assert!(said.contains("node 1 at 127.0.0.1:") && said.contains("sent no latencies: no operation"), "{said}");
    let (status, json) = run(&server, &["status", "--latency", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let node = &json["nodes"][0];
    assert_eq!((status, &node["role"], &node["error"]["code"]), (1, &"leader".into(), &"bad_frame".into()));
    assert!(node["why_silent"].as_str().unwrap().contains("sent no latencies"), "{node}");
    let one = ["status", "--latency", "--only", "--timeout-ms", "50", "--server"];
    assert_eq!(run("", &[&one[..], &[&nobody()]].concat()).0, 3, "unreachable");
    assert_eq!(run(&server, &["status", "--only"]).0, 2, "usage");
}

#[test]
fn a_refusal_of_slow_requests_fails_but_a_refused_trace_does_not_fail_the_write() {
    let server = server();
    let slow = raftkv(&server, &["slow"], b"");
    let said = String::from_utf8(slow.stderr).unwrap();
    assert!(slow.status.code() == Some(1) && said.contains("sent no slow requests: no operation"), "{said}");
    let traced = raftkv(&server, &["put", "--trace", "a", "1"], b"");
    let said = String::from_utf8(traced.stderr).unwrap();
    assert!(traced.status.success() && traced.stdout.starts_with(b"OK\n") && said.contains("sent no trace"), "{said}");
}

#[test]
fn a_node_that_refuses_a_snapshot_is_named_with_its_reason() {
    let server = server();
    let output = raftkv(&server, &["snapshot"], b"");
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{said}");
    assert!(said.contains("node 1 took no snapshot: no operation"), "{said}");
    let (status, json) = piped(&server, &["client", "--json"], b"snapshot\n");
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((status, &json["id"], &json["error"]["code"]), (1, &1.into(), &"bad_frame".into()));
    assert_eq!(run(&nobody(), &["snapshot", "--timeout-ms", "50"]).0, 3, "unreachable");
}

#[test]
fn a_command_that_the_nodes_do_not_know_asks_for_an_upgrade() {
    let server = server();
    for arguments in [&["member", "list"][..], &["member", "remove", "1"], &["member", "add", "2=localhost:5002"]] {
        let output = raftkv(&server, arguments, b"");
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{said}");
        assert!(said.contains("bad_frame: ") && said.contains("upgrade all nodes"), "{said}");
    }
    let (status, json) = run(&server, &["member", "list", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!((status, &json["error"]["code"]), (1, &"bad_frame".into()));
    assert_eq!(run(&nobody(), &["member", "list", "--timeout-ms", "50"]).0, 3, "unreachable");
}

#[test]
fn the_version_names_the_commit_and_the_data_format() {
    let (status, version) = run("", &["--version"]);
    assert_eq!(status, 0);
    assert!(
        version.starts_with("raftkv ") && version.contains("commit ") && version.contains("data format 20"),
        "{version}"
    );
}

#[test]
fn every_shell_gets_its_completions() {
    for shell in ["bash", "zsh", "fish"] {
        let (status, script) = run("", &["completions", shell]);
        assert!(status == 0 && script.contains("raftkv"), "{shell}");
    }
}
