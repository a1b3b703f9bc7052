//! `raftkv client` runs the lines of a file or a program on real nodes. The answers are the same as for single lines.
//! Each line gets its answer even if the leader dies in the middle of the script.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use bytes::BytesMut;
use raftkv::api::{Error, ErrorCode, Found, Leader, Outcome, Reply, Request, Status};
use raftkv::base::{LogIndex, Operation, Revision, Role, Term};
use raftkv::wire;

use crate::common;
use crate::common::{Processes, RAFTKV, WAIT_MAX};

fn client(cluster: &Processes, options: &[&str]) -> Child {
    client_of(&cluster.addresses(), options)
}

fn client_of(addresses: &[String], options: &[&str]) -> Child {
    Command::new(RAFTKV)
        .arg("client")
        .args(addresses)
        .args(options)
        .env_remove("RAFTKV_SERVERS")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the client starts")
}

/// Runs a whole script, like a file.
fn run(cluster: &Processes, options: &[&str], script: impl AsRef<[u8]>) -> Output {
    finish(client(cluster, options), script.as_ref())
}

fn finish(mut child: Child, script: &[u8]) -> Output {
    let mut input = child.stdin.take().expect("it is piped");
    std::thread::scope(|scope| {
        // Ignores an error, because the client may end before it has read the whole script.
        scope.spawn(move || drop(input.write_all(script)));
        child.wait_with_output().expect("it ends")
    })
}

fn lines(bytes: &[u8]) -> Vec<&str> {
    str::from_utf8(bytes).expect("answers are text").lines().collect()
}

/// A script with every change between writes, reads and listings, and the answers that a map would give.
fn script_and_answers(count: u32) -> (String, Vec<String>) {
    let (mut keys, mut script, mut answers) = (BTreeMap::new(), String::new(), Vec::new());
    for number in 0..count {
        let key = format!("k{}", number % 7);
        let (line, answer) = match (number / 5) % 3 {
            0 => {
                keys.insert(key.clone(), number);
                (format!("PUT {key} {number}"), "OK".to_string())
            }
            1 if number % 5 == 0 => {
                let answer = keys.remove(&key).map_or("(nil)", |_| "OK");
                (format!("DELETE {key}"), answer.to_string())
            }
            1 => {
                let listed: Vec<&str> = keys.keys().map(String::as_str).collect();
                let answer = if listed.is_empty() { "(empty)".to_string() } else { listed.join("\n") };
                ("LIST k".to_string(), answer)
            }
            _ => (format!("GET {key}"), keys.get(&key).map_or("(nil)".to_string(), u32::to_string)),
        };
        script += &format!("{line}\n");
        answers.extend(answer.lines().map(str::to_string));
    }
    (script, answers)
}

#[test]
fn a_script_is_answered_as_its_lines_one_by_one() {
    let cluster = Processes::start(3);
    let (script, answers) = script_and_answers(3000);
    let output = run(&cluster, &[], &script);
    assert_eq!(lines(&output.stdout), answers);
    assert_eq!((output.status.code(), lines(&output.stderr)), (Some(0), vec![]));

    // Each write has a revision of its own.
    let output = run(&cluster, &["--json"], "DELETE j\nPUT j 1\nPUT j 2\nDELETE j\nGET j\n");
    let said = |line: &&str| serde_json::from_str::<serde_json::Value>(line).expect("a line is an object");
    let said: Vec<_> = lines(&output.stdout).iter().map(said).collect();
    let revisions: Vec<u64> = said.iter().map(|answer| answer["revision"].as_u64().unwrap()).collect();
    let first = revisions[0];
    assert_eq!(revisions, [first, first + 1, first + 2, first + 3, first + 3]);
    assert_eq!((&said[0]["existed"], &said[3]["existed"]), (&false.into(), &true.into()));
}

/// One entry of the log for each line would be one round trip and one fsync for each line.
#[test]
fn a_file_of_writes_takes_a_few_entries_of_the_log() {
    let cluster = Processes::start(1);
    let file = cluster.directory.path().join("writes");
    std::fs::write(&file, (0..10_000).map(|line| format!("PUT key{line} value\n")).collect::<String>()).unwrap();
    let entries = || cluster.client().cluster_status().nodes.remove(0).status.unwrap().last.0;
    let before = entries();
    let output = Command::new(RAFTKV)
        .args(["client", &cluster.address(1)])
        .stdin(File::open(file).unwrap())
        .output()
        .expect("the client runs");
    assert_eq!(lines(&output.stdout), vec!["OK"; 10_000]);
    let entries = entries() - before;
    assert!(entries < 100, "{entries} entries");

    // Long listings come in pages, also between other reads.
    let output = run(&cluster, &[], "GET key1\nLIST key1 LIMIT 1100\nGET key2\nLIST\nGET key3\n");
    let answers = lines(&output.stdout);
    assert_eq!(answers.len(), 1100 + 10_000 + 3);
    assert_eq!((answers[0], answers[1], answers[1101], answers[11_102]), ("value", "key1", "value", "value"));
}

#[test]
fn files_are_read_as_editors_save_them() {
    let cluster = Processes::start(1);
    let ask = |script: &[u8]| run(&cluster, &[], script);
    let utf_16: Vec<u8> = "\u{feff}PUT k né\r\nGET k\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(lines(&ask(&utf_16).stdout), ["OK", "né"]);
    assert_eq!(lines(&ask("\u{feff}PUT k 1\nGET k\n".as_bytes()).stdout), ["OK", "1"]);
    let output = ask(b"PUT k 2\rPUT k 3\rGET k\r");
    assert!(lines(&output.stdout)[0].starts_with("ERR bad_arguments the lines end in CR alone"));
    assert_eq!((lines(&output.stdout).len(), output.status.code()), (1, Some(1)));
    assert_eq!(lines(&ask(b"GET k\nPUT k one\rtwo\nGET k").stdout), ["1", "OK", "\"one\\rtwo\""]);
}

/// A server that answers status requests by itself. `answer` gets the number of each other request, and answers it.
fn scripted(mut answer: impl FnMut(u64, Request) -> Result<Outcome, ErrorCode> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (mut number, own) = (0, address.clone());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let (mut incoming, mut buffer) = (BytesMut::new(), [0; 4096]);
            while let Ok(read @ 1..) = stream.read(&mut buffer) {
                incoming.extend_from_slice(&buffer[..read]);
                while let Some(asked) = wire::take_request(&mut incoming).unwrap() {
                    let result = match asked.request.unwrap() {
                        Request::Status => Ok(status(&own)),
                        request => {
                            number += 1;
                            answer(number, request).map_err(|code| Error::new(code, "as the test says"))
                        }
                    };
                    let mut out = BytesMut::new();
                    wire::encode_reply(asked.id, asked.style, &Reply { result, leader: None }, common::id(1), &mut out);
                    stream.write_all(&out).unwrap();
                }
            }
        }
    });
    address
}

/// The greeting of a leader.
fn status(address: &str) -> Outcome {
    let leader = Some(Leader { id: common::id(1), address: address.into() });
    Outcome::Status(Box::new(Status {
        id: common::id(1),
        cluster: "test".into(),
        role: Role::Leader,
        term: Term(1),
        leader,
        commit: LogIndex(1),
        applied: LogIndex(1),
        last: LogIndex(1),
        revision: Revision(1),
        keys: 0,
        digest: 0,
        peers: vec![],
        problems: vec![],
        scrub: Default::default(),
        version: "test".into(),
        uptime: Duration::ZERO,
        holds_lease: false,
    }))
}

fn ask_scripted(address: &str, script: &str) -> Output {
    finish(client_of(&[address.to_string()], &["--timeout-ms", "300"]), script.as_bytes())
}

/// A node with a full disk refuses the whole list, but accepts the deletes in it.
#[test]
fn a_list_that_is_refused_for_some_of_its_writes_is_done_line_by_line() {
    let address = scripted(|_, request| match request {
        Request::Write(Operation::Delete { .. }) => Ok(Outcome::Deleted { revision: Revision(1), existed: true }),
        Request::OpenSession => Err(ErrorCode::UpgradeNeeded),
        _ => Err(ErrorCode::NoSpace),
    });
    let output = ask_scripted(&address, "DELETE a\nPUT b 1\nDELETE c\n");
    let answers = lines(&output.stdout);
    assert!(matches!(answers[..], ["OK", refused, "OK"] if refused.starts_with("ERR no_space ")), "{answers:?}");
}

/// The answers count the reads. A later line must never show an earlier state.
#[test]
fn a_refused_read_is_asked_again_with_all_reads_after_it() {
    let address = scripted(|number, _| {
        let revision = Revision(number);
        let value = number.to_string().into();
        let found = Some(Found { value, create_revision: revision, mod_revision: revision, version: 1 });
        if number == 3 { Err(ErrorCode::NoLeader) } else { Ok(Outcome::Value { revision, found }) }
    });
    let output = ask_scripted(&address, &"GET a\n".repeat(6));
    let answers: Vec<u64> = lines(&output.stdout).iter().map(|answer| answer.parse().unwrap()).collect();
    assert!(answers.len() == 6 && answers.is_sorted_by(|one, next| one < next), "{answers:?}");
}

#[test]
fn errors_name_their_lines_and_stop_a_script_if_that_is_wanted() {
    let cluster = Processes::start(1);
    let script = "PUT a 1\nPUTT a 2\n\nPUT a 3\nPUT a\nGET a\n";
    let output = run(&cluster, &[], script);
    let answers = lines(&output.stdout);
    assert_eq!((answers[0], answers[2], answers[4]), ("OK", "OK", "3"));
    assert!(answers[1].starts_with("ERR unknown_command ") && answers[3].starts_with("ERR bad_arguments "));
    let errors = lines(&output.stderr);
    assert!(errors[0].starts_with("raftkv: line 2: unknown_command "), "{errors:?}");
    assert!(errors[1].starts_with("raftkv: line 5: bad_arguments ") && errors.len() == 2, "{errors:?}");
    assert_eq!(output.status.code(), Some(1));

    let output = run(&cluster, &["--stop-on-error"], "PUT a 4\nPUTT a 5\nPUT a 6\n");
    assert_eq!((lines(&output.stdout).len(), output.status.code()), (2, Some(1)));
    let errors = lines(&output.stderr);
    assert!(errors[0].starts_with("raftkv: line 2: ") && errors[1].contains("stopped at line 2"), "{errors:?}");
    assert_eq!(lines(&run(&cluster, &[], "GET a").stdout), ["4"]);
}

#[test]
fn a_program_that_waits_for_each_answer_gets_it_at_once() {
    let cluster = Processes::start(1);
    let mut child = client(&cluster, &[]);
    let mut input = child.stdin.take().expect("it is piped");
    let mut answers = BufReader::new(child.stdout.take().expect("it is piped"));
    let mut ask = |text: &str| {
        input.write_all(text.as_bytes()).unwrap();
        let mut answer = String::new();
        answers.read_line(&mut answer).unwrap();
        answer
    };
    assert_eq!(ask("PUT a 1\n"), "OK\n");
    assert_eq!(ask("GET a\nGE"), "1\n", "an incomplete line delays no answer");
    assert_eq!(ask("T a\n"), "1\n");
    assert_eq!(ask("PING\n"), "PONG\n");
    drop(input);
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

/// The last list before the leader's death may have an unknown outcome. The final state must match all other answers.
#[test]
fn every_line_has_one_answer_although_the_leader_is_killed_in_the_middle() {
    const COUNT: usize = 10_000;
    let mut cluster = Processes::start(3);
    for round in 0..3 {
        // Ten lines write each key. Each value is the number of its line.
        let script: String = (0..COUNT).map(|line| format!("PUT r{round}/{} {line}\n", line % (COUNT / 10))).collect();
        let mut child = client(&cluster, &[]);
        let (mut input, mut output) =
            (child.stdin.take().expect("it is piped"), child.stdout.take().expect("it is piped"));
        let mut errors = child.stderr.take().expect("it is piped");
        let leader = cluster.leader();
        let mut answers = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(move || input.write_all(script.as_bytes()).expect("it reads all"));
            scope.spawn(move || errors.read_to_end(&mut Vec::new()).expect("they are read"));
            // The first answers have arrived, and most lines have not run yet.
            let mut first = [0; 300];
            output.read_exact(&mut first).unwrap();
            cluster.kill(leader);
            answers.extend_from_slice(&first);
            output.read_to_end(&mut answers).unwrap();
        });
        let status = child.wait().unwrap().code();
        cluster.spawn(leader);
        cluster.leader();
        let answers = lines(&answers);
        assert_eq!(answers.len(), COUNT, "round {round}");
        let is_uncertain = |answer: &&str| answer.starts_with("ERR outcome_unknown ");
        let uncertain = answers.iter().copied().filter(is_uncertain).count();
        assert!(answers.iter().all(|answer| *answer == "OK" || is_uncertain(answer)), "round {round}");
        assert_eq!(status, Some(if uncertain > 0 { 4 } else { 0 }));
        common::report(&format!("a leader killed in a script of {COUNT} lines: {uncertain} uncertain"));

        let mut reader = cluster.client_of(&[1, 2, 3], WAIT_MAX);
        for key in 0..COUNT / 10 {
            let found = reader.get(format!("r{round}/{key}")).unwrap();
            let found: Option<usize> = found.map(|found| str::from_utf8(&found.value).unwrap().parse().unwrap());
            let of_key = |line: &usize| line % (COUNT / 10) == key;
            let last_certain = (0..COUNT).filter(of_key).rfind(|line| answers[*line] == "OK");
            // A later write with an unknown outcome may have taken effect.
            let is_uncertain = found.filter(of_key).is_some_and(|line| is_uncertain(&answers[line]));
            let is_right = found == last_certain || (found > last_certain && is_uncertain);
            assert!(is_right, "round {round}: key {key} has the value of line {found:?}, not {last_certain:?}");
        }
    }
}

#[test]
fn scripts_that_overload_a_node_lose_no_line() {
    const LINES: usize = 1000;
    let cluster = crate::common::Processes::start_with(1, &["--requests-max", "2", "--connection-requests-max", "2"]);
    let sums: String = (1..=LINES).map(|sum| format!("{sum}\n")).collect();
    std::thread::scope(|scope| {
        for script in 0..4 {
            let (cluster, sums) = (&cluster, &sums);
            scope.spawn(move || {
                let lines = format!("ADD counter{script} 1\n").repeat(LINES);
                let output = crate::common::commands::run(cluster, &["client", "--timeout-ms", "60000"], &lines);
                assert_eq!(crate::common::commands::text(&output.stdout), sums, "{output:?}");
            });
        }
    });
}
