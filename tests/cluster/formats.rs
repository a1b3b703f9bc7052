//! Data directories and backups of every released format still open, with all that they held.
//!
//! `tests/golden/format-N` has directories that an early version with format N made. Nodes of this version start on them
//! and are asked for every key. Never make these files again with a newer version.
//!
//! A new format needs directories that its first release has made: with two snapshots, one of them from another node, and a
//! log that no longer goes back to the first entry. Stop the nodes, remove the prepared segments, and run
//! `RAFTKV_GOLDEN=DIR cargo test --test cluster formats:: -- --ignored --nocapture`. Give the nodes ports from 26000 to 26999,
//! which `free_ports` leaves to golden directories.
//!
//! | file | content |
//! |---|---|
//! | `directory.txt`, or one for each node | the files. After a line `file NAME BYTES`, each line has an offset and the bytes there, both in hexadecimal. All other bytes are zero. A line `folder NAME` is an empty folder, and `link NAME DESTINATION` is a symbolic link |
//! | `backup-N.txt` | a backup of version N, in the same form |
//! | `contents.jsonl` | each key, and what `raftkv get --json` of that version answered for it |
//! | `questions.txt`, `answers.jsonl` | commands that change nothing, and what `raftkv client --json` of that version answered |

use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use raftkv::api::{Credentials, ErrorCode, LeaseCommand, Outcome, Request, WriteId};
use raftkv::base::limits::RESTORE_REVISION_GAP;
use raftkv::base::{
    Expiry, Instruction, InstructionFault, InstructionResult, LeaseId, Revision, RoutineCondition, RoutineResult,
    SessionId,
};
use raftkv::client::{Client, Error};
use raftkv::disk::{DataDir, Wal, WalSettings, Wanted};
use serde_json::{Value, json};

use crate::common::commands::{command, run, text};
use crate::common::golden::{expand, from_hex};
use crate::common::site::connect;
use crate::common::{Processes, RAFTKV, eventually, free_ports, id};

const ROW_BYTES: usize = 48;
const GRPC_UNAVAILABLE: u64 = 14;
/// Only two of the three nodes run, so a stall of either node costs the leader. Long election timeouts outlast such stalls.
const LONG_TIMEOUT: [&str; 4] = ["--election-timeout-min-ms", "1500", "--election-timeout-max-ms", "2000"];

/// The text for [`expand`] of one file.
fn shrink(directory: &Path, name: &Path) -> String {
    let content = fs::read(directory.join(name)).expect("the file is readable");
    let mut text = format!("file {} {}\n", name.display(), content.len());
    for (at, piece) in (0..).step_by(ROW_BYTES).zip(content.chunks(ROW_BYTES)) {
        let is_set = |byte: &u8| *byte != 0;
        if let (Some(first), Some(last)) = (piece.iter().position(is_set), piece.iter().rposition(is_set)) {
            let digits: String = piece[first..=last].iter().map(|byte| format!("{byte:02x}")).collect();
            text += &format!("{:x} {digits}\n", at + first);
        }
    }
    text
}

/// Every file below `folder`, by its name in `directory`.
fn files_below(directory: &Path, folder: &Path) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).expect("the folder is readable").map(|entry| entry.expect("it is readable").path());
    let mut paths: Vec<PathBuf> = entries.collect();
    paths.sort();
    let names = paths.iter().flat_map(|path| match path.is_dir() {
        true => files_below(directory, path),
        false => vec![path.strip_prefix(directory).expect("it is below").to_path_buf()],
    });
    names.collect()
}

#[test]
#[ignore = "prints the data directory that RAFTKV_GOLDEN names, for a new golden directory"]
fn print_a_directory() {
    let directory = PathBuf::from(std::env::var("RAFTKV_GOLDEN").expect("RAFTKV_GOLDEN names a data directory"));
    for name in files_below(&directory, &directory).iter().filter(|name| !name.ends_with("lock")) {
        print!("{}", shrink(&directory, name));
    }
}

#[test]
fn the_text_of_a_directory_makes_the_same_directory() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut content = vec![0; 200];
    (content[47], content[48], content[130]) = (1, 2, 0xf0);
    fs::create_dir(from.path().join("wal")).unwrap();
    fs::write(from.path().join("wal/1.seg"), &content).unwrap();
    let names = files_below(from.path(), from.path());
    assert_eq!(names, [Path::new("wal/1.seg")]);
    expand(&shrink(from.path(), &names[0]), to.path());
    assert_eq!(fs::read(to.path().join("wal/1.seg")).unwrap(), content);
}

/// Bytes as `--json` prints them: a string, or `{"hex": "..."}`.
fn bytes_of(value: &Value) -> Bytes {
    match value.as_str() {
        Some(text) => text.to_string().into(),
        None => from_hex(value["hex"].as_str().expect("a string or hex")).into(),
    }
}

pub fn check_contents(cluster: &Processes, contents: &str) {
    let mut client = cluster.client();
    let lines = contents.lines().map(|line| serde_json::from_str::<Value>(line).expect("each line is an object"));
    let expected: Vec<(Bytes, Value)> = lines.map(|line| (bytes_of(&line["key"]), line)).collect();
    let keys: Vec<Bytes> =
        client.list_all("", None, None).flat_map(|page| page.expect("the node answers").keys).collect();
    assert_eq!(keys, expected.iter().map(|(key, _)| key.clone()).collect::<Vec<_>>());
    for (key, line) in expected {
        let answer = client.call(&Request::Get { key: key.clone(), revision: None }).expect("the node answers");
        let Outcome::Value { revision, found: Some(found) } = answer else { panic!("{key:?} is missing: {answer:?}") };
        let numbers = [revision.0, found.create_revision.0, found.mod_revision.0, found.version];
        let names = ["revision", "create_revision", "mod_revision", "version"];
        assert_eq!(numbers, names.map(|name| line[name].as_u64().expect("a number")), "{key:?}");
        assert_eq!(Bytes::from(found.value), bytes_of(&line["value"]), "{key:?}");
    }
}

#[test]
fn a_directory_of_format_2_opens_with_every_key_and_revision_and_gets_the_new_format() {
    let (directory, contents) =
        (include_str!("../golden/format-2/directory.txt"), include_str!("../golden/format-2/contents.jsonl"));
    let mut cluster = Processes::prepare(1);
    expand(directory, &cluster.data_dir(1));
    cluster.start_all();
    check_contents(&cluster, contents);
    // All members of this cluster run the new version, so its next start finds the new format.
    cluster.await_log(1, "feature level 22", 1);
    assert_eq!(cluster.stop(1), Some(0));
    let identity = fs::read_to_string(cluster.data_dir(1).join("identity")).expect("the identity is text");
    assert!(identity.contains("\nformat: 20 ("), "{identity}");
    cluster.start_all();
    check_contents(&cluster, contents);
}

/// Damages the last snapshot of a node, so that the node needs the one before and the log after it.
fn damage_last_snapshot(data_dir: &Path) {
    let files = fs::read_dir(data_dir.join("snapshot")).expect("the node has snapshots");
    let paths = files.map(|file| file.expect("the folder is readable").path());
    let last = paths.filter(|path| path.extension() == Some("snap".as_ref())).max().expect("it has a snapshot");
    let file = OpenOptions::new().write(true).open(last).expect("the snapshot is writable");
    file.write_all_at(b"damage", 3 * 4096 + 100).expect("it is written");
}

/// Node 1 has dropped the beginning of its log. Node 3 was away meanwhile, and got the first of its snapshots from
/// another node. Both took their second snapshot themselves. Node 2 does not run.
/// `snapshots` are the last entries of the two snapshots.
fn open_from_either_snapshot(nodes: [(usize, &str); 2], snapshots: [u64; 2], check: impl Fn(&Processes)) {
    open_prepared(nodes, snapshots, |_| {}, check);
}

/// The same, with a call of `prepare` before the nodes start.
fn open_prepared(
    nodes: [(usize, &str); 2],
    snapshots: [u64; 2],
    prepare: impl Fn(&mut Processes),
    check: impl Fn(&Processes),
) {
    for (is_damaged, used) in [true, false].into_iter().zip(snapshots) {
        let mut cluster = Processes::prepare(3);
        prepare(&mut cluster);
        for (node, directory) in nodes {
            expand(directory, &cluster.data_dir(node));
            if is_damaged {
                damage_last_snapshot(&cluster.data_dir(node));
            }
            cluster.add_options(node, &LONG_TIMEOUT);
            cluster.spawn(node);
        }
        cluster.leader();
        check(&cluster);
        for (node, _) in nodes {
            cluster.await_log(node, &format!("a snapshot after entry {used}\n"), 1);
        }
    }
}

#[test]
fn two_of_three_directories_of_format_3_open_from_either_of_their_snapshots() {
    let nodes = [(1, include_str!("../golden/format-3/node1.txt")), (3, include_str!("../golden/format-3/node3.txt"))];
    let contents = include_str!("../golden/format-3/contents.jsonl");
    open_from_either_snapshot(nodes, [41, 44], |cluster| check_contents(cluster, contents));
}

/// Compares the answers without their sentences, and the times that are left in whole hours.
fn check_answers(cluster: &Processes, questions: &str, expected: &str) {
    let comparable = |line: &str| {
        let mut answer: Value = serde_json::from_str(line).expect("each line is an object");
        for part in ["error", "unmet"] {
            answer.get_mut(part).and_then(Value::as_object_mut).map(|part| part.remove("message"));
        }
        answer["left_ms"] = answer["left_ms"].as_u64().map(|left_ms| left_ms.div_ceil(3_600_000)).into();
        answer
    };
    let objects = |lines: &str| lines.lines().map(comparable).collect::<Vec<_>>();
    assert_eq!(objects(text(&run(cluster, &["client", "--json"], questions).stdout)), objects(expected));
}

/// The questions repeat writes of a session, and read past revisions.
#[test]
fn directories_of_format_4_open_with_their_sessions_and_their_history() {
    let nodes = [(1, include_str!("../golden/format-4/node1.txt")), (3, include_str!("../golden/format-4/node3.txt"))];
    let (questions, answers) =
        (include_str!("../golden/format-4/questions.txt"), include_str!("../golden/format-4/answers.jsonl"));
    open_from_either_snapshot(nodes, [79, 89], |cluster| check_answers(cluster, questions, answers));
}

#[test]
fn directories_of_format_5_open_with_their_leases_and_lifetimes() {
    let nodes = [(1, include_str!("../golden/format-5/node1.txt")), (3, include_str!("../golden/format-5/node3.txt"))];
    let (questions, answers) =
        (include_str!("../golden/format-5/questions.txt"), include_str!("../golden/format-5/answers.jsonl"));
    open_from_either_snapshot(nodes, [89, 110], |cluster| check_answers(cluster, questions, answers));
}

#[test]
fn directories_of_format_6_open_with_their_routines_and_their_retired_id() {
    let nodes = [(1, include_str!("../golden/format-6/node1.txt")), (3, include_str!("../golden/format-6/node3.txt"))];
    let (questions, answers) =
        (include_str!("../golden/format-6/questions.txt"), include_str!("../golden/format-6/answers.jsonl"));
    open_from_either_snapshot(nodes, [87, 98], |cluster| {
        check_answers(cluster, questions, answers);
        let refused = run(cluster, &["member", "add", "4=127.0.0.1:4"], "");
        assert!(text(&refused.stderr).contains("never uses an id again"), "{refused:?}");
    });
}

/// Sends the numbered routines of one round of format 7 again, and expects their first results. Each would have another
/// result if it ran again, because the round has afterwards put a number into `wordN`, and has created `laterN`.
fn repeat_routines(client: &mut Client, round: u64) {
    let mut repeat = |position: u64, instruction: Instruction| {
        let id = WriteId { session: SessionId(298_596_489_115_986_697), number: 10 * round + position, confirmed: 0 };
        client.call(&Request::from(instruction).numbered(Some(id)))
    };
    let outcome = |began: u64, revision: u64, returned: InstructionResult| {
        let result =
            RoutineResult { began: Revision(began), revision: Revision(revision), oldest: Revision(9), returned };
        Outcome::Routine(Box::new(result))
    };
    // Each round has made 13 revisions.
    let began = 10 + 13 * (round - 1);

    let add = Instruction::Add { key: "count".into(), amount: 5 };
    let sum = InstructionResult::Number(5 * round as i64);
    assert_eq!(repeat(1, add), Ok(outcome(began, began + 1, sum)));

    let append = Instruction::Splice { key: "text".into(), offset: None, bytes: "ab".into() };
    let append_and_get = Instruction::when(Vec::new(), vec![append, Instruction::Get("text".into())]);
    let value = "ab".repeat(round as usize);
    let results = vec![InstructionResult::Number(value.len() as i64), InstructionResult::Value(value.into())];
    let branch = InstructionResult::Branch { held: true, results };
    assert_eq!(repeat(2, append_and_get), Ok(outcome(began + 1, began + 2, branch)));

    let add_to_word = Instruction::Add { key: format!("word{round}").into(), amount: 1 };
    let fault = InstructionResult::Fault(InstructionFault::NoInteger);
    assert_eq!(repeat(3, add_to_word), Ok(outcome(began + 2, began + 2, fault)));

    let if_early = |then| Instruction::when(vec![RoutineCondition::Absent(format!("later{round}").into())], then);
    let refuse = if_early(vec![Instruction::Delete("count".into()), Instruction::Refuse("too early".into())]);
    let error = repeat(4, refuse).expect_err("the routine has refused");
    assert!(error.is(ErrorCode::BadArguments) && error.to_string().ends_with("too early"), "{error}");

    let put = Instruction::Put { key: "leased".into(), value: "v".into(), expiry: Expiry::Lease(LeaseId(7)) };
    let error = repeat(5, if_early(vec![put])).expect_err("the lease has never existed");
    assert!(error.is(ErrorCode::LeaseExpired), "{error}");
}

/// Three rounds have written routines in a session, plain puts, and pipelines with Redis's `SET EX` and `INCR`. A snapshot
/// follows each of the first two rounds. The answers show that no repeated routine has made a revision.
#[test]
fn directories_of_format_7_open_with_their_runs_and_the_results_of_their_numbered_routines() {
    let nodes = [(1, include_str!("../golden/format-7/node1.txt")), (3, include_str!("../golden/format-7/node3.txt"))];
    let (questions, answers) =
        (include_str!("../golden/format-7/questions.txt"), include_str!("../golden/format-7/answers.jsonl"));
    open_from_either_snapshot(nodes, [23, 34], |cluster| {
        let mut client = cluster.client();
        for round in 1..=3 {
            repeat_routines(&mut client, round);
        }
        check_answers(cluster, questions, answers);
    });
}

/// A value has 1,400,000 bytes. Then each of three rounds has used etcd's gateway: it has granted the lease with its number, has
/// replaced a key of that lease, and has deleted a prefix. The last compaction is at revision 3.
#[test]
fn directories_of_format_8_open_with_their_compaction_their_addresses_and_the_leases_of_past_versions() {
    let nodes = [(1, include_str!("../golden/format-8/node1.txt")), (3, include_str!("../golden/format-8/node3.txt"))];
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    let ask_once = |method: &str, body: &Value| {
        let mut stream = connect(&http);
        let body = body.to_string();
        write!(stream, "POST /v3/{method} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        std::io::read_to_string(stream).unwrap().split_once("\r\n\r\n").unwrap().1.parse::<Value>().unwrap()
    };
    // etcd's clients repeat their calls in the same case.
    let ask = |method: &str, body: Value| {
        let mut answer = Value::Null;
        eventually("the cluster is available", || {
            answer = ask_once(method, &body);
            answer["code"] != GRPC_UNAVAILABLE
        });
        answer
    };
    let with_http = |cluster: &mut Processes| {
        cluster.add_options(1, &["--http", &http]);
        // With new peers in its options, a node would take its directory for a copy, and hide the stored URLs.
        for (node, peers) in [(1, [2, 3]), (3, [1, 2])] {
            let mut named = peers.map(|peer| cluster.address(peer)).to_vec();
            named.sort();
            std::fs::create_dir_all(cluster.data_dir(node)).unwrap();
            let disk = raftkv::disk::RealDisk::open(cluster.data_dir(node)).unwrap();
            raftkv::disk::AddressRecord { named, inherited: Vec::new() }.write(&disk).unwrap();
        }
    };
    open_prepared(nodes, [15, 23], with_http, |cluster| {
        assert_eq!(cluster.client().get("large").unwrap().unwrap().value.len(), 1_400_000);
        cluster.await_log(1, "the page is at", 1);
        let all_at =
            |at: u64| ask("kv/range", json!({ "key": "AA==", "range_end": "AA==", "keys_only": true, "revision": at }));
        for (round, before_delete) in [("1", 7), ("2", 14), ("3", 20)] {
            let of_round = |at| {
                let answer = all_at(at);
                let pairs = answer["kvs"].as_array().unwrap_or_else(|| panic!("revision {at}: {answer}"));
                pairs.iter().filter(|pair| pair["lease"] == round).count()
            };
            assert_eq!(
                [before_delete - 4, before_delete - 3, before_delete, before_delete + 1].map(of_round),
                [1, 0, 3, 0]
            );
        }
        assert_eq!((&all_at(2)["code"], &all_at(0)["header"]["revision"]), (&json!(11), &json!("21")));
        assert_eq!(
            ask("cluster/member/list", json!({}))["members"][1]["clientURLs"],
            json!(["http://127.0.0.1:24212"])
        );
    });
}

fn as_user(cluster: &Processes, round: u64) -> Client {
    cluster.client().with_credentials(Credentials::password(format!("user{round}"), format!("password{round}")))
}

/// Each of three rounds has added a user with a home, a role for the prefix `a` in that home, two tokens and a quota of 3 keys. Root
/// has removed the second token. The user has taken the lease with the round's number, and has filled its quota.
/// Repeats a write that is safe to repeat. The nodes have moved, so they connect anew when the log notes their addresses. That
/// can lose the answer to a forwarded write.
fn call_until_answered(client: &mut Client, write: &Request) -> Result<Outcome, Error> {
    let mut answer = None;
    eventually("the write has a certain outcome", || {
        !matches!(answer.insert(client.call(write)), Err(Error::OutcomeUnknown { .. }))
    });
    answer.expect("the write was sent")
}

fn check_users(cluster: &Processes) {
    let by_token =
        |digits: String| cluster.client().with_credentials(Credentials::token(format!("rkv_{}", digits.repeat(32))));
    let anonymous = Client::new(cluster.addresses(), Default::default()).get("home1/a-plain");
    assert!(anonymous.unwrap_err().is(ErrorCode::LoginRequired));
    for round in 1..=3 {
        let mut user = as_user(cluster, round);
        let keys = Vec::from_iter(user.list_all("a", None, None).flat_map(|page| page.unwrap().keys));
        assert_eq!(keys, ["a-count", "a-leased", "a-plain"]);
        assert!(user.put("b", "v").unwrap_err().is(ErrorCode::PermissionDenied));
        assert!(user.put("a-more", "v").unwrap_err().is(ErrorCode::QuotaExceeded));
        assert!(by_token(format!("{round}a")).get("a-plain").unwrap().is_some());
        assert!(by_token(format!("{round}b")).get("a-plain").unwrap_err().is(ErrorCode::LoginFailed));
        let keep = Request::Lease(LeaseCommand::Keep(LeaseId(round)));
        call_until_answered(&mut user, &keep).unwrap();
        let refusal = call_until_answered(&mut as_user(cluster, round % 3 + 1), &keep).unwrap_err();
        assert!(refusal.to_string().contains("belongs to another user"), "{refusal}");
    }
}

/// A snapshot follows each of the first two rounds. Each user has added 5 to a key in a session of its own. The log also has writes
/// that the nodes have refused for a missing right and for a quota.
#[test]
fn directories_of_format_9_open_with_their_users_their_quotas_and_the_owners_of_leases_and_sessions() {
    let nodes = [(1, include_str!("../golden/format-9/node1.txt")), (3, include_str!("../golden/format-9/node3.txt"))];
    let as_root = |cluster: &mut Processes| cluster.credentials = Some(Credentials::password("root", "root"));
    open_prepared(nodes, [24, 37], as_root, |cluster| {
        check_users(cluster);
        for (round, session) in (1..).zip([175_262_539_846_725_763, 175_262_539_846_725_765, 175_262_539_846_725_766]) {
            let id = WriteId { session: SessionId(session), number: 1, confirmed: 0 };
            let add = Request::from(Instruction::Add { key: "a-count".into(), amount: 5 }).numbered(Some(id));
            let answer = call_until_answered(&mut as_user(cluster, round), &add);
            let Ok(Outcome::Routine(first)) = answer else { panic!("round {round}: {answer:?}") };
            assert_eq!(first.returned, InstructionResult::Number(5));
            let refusal = call_until_answered(&mut cluster.client(), &add).unwrap_err();
            assert!(refusal.is(ErrorCode::SessionExpired), "{refusal}");
        }
    });
}

/// Sends a login and commands in Redis's protocol. Returns the last line of their answers.
pub fn ask_redis(cluster: &Processes, user: &str, password: &str, commands: &[&[&str]]) -> String {
    let mut stream = connect(&cluster.address(1));
    let login: &[&str] = &["AUTH", user, password];
    for words in [login].iter().chain(commands).chain([&&["QUIT"][..]]) {
        let encoded: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        write!(stream, "*{}\r\n{encoded}", words.len()).unwrap();
    }
    let answers = std::io::read_to_string(stream).unwrap();
    answers.lines().nth_back(1).expect("each command has an answer").to_string()
}

/// Each of two rounds has set the prefix `redisN/`, and has added a user with the role `scripts`. The first snapshot follows the
/// first round, and the second one follows the second prefix. The clients of each round have done this:
///
/// - They have flushed database 1, and have then put the key `other` there.
/// - A script has changed a permanent key, an expiring one and a leased one. It has listed and counted the keys into `seen`.
/// - That script and a plain command have published a message. A transaction has scanned from a known cursor and from a foreign one.
/// - A script has appended `raced` to `copies`. A plain write to `raced` has voided its first effects.
/// - The user has added 5 to a key by a script.
///
/// So a wrong verdict on any logged condition changes a value.
#[test]
fn directories_of_format_10_open_with_the_effects_of_scripts_their_databases_and_their_prefix() {
    let nodes =
        [(1, include_str!("../golden/format-10/node1.txt")), (3, include_str!("../golden/format-10/node3.txt"))];
    let as_root = |cluster: &mut Processes| cluster.credentials = Some(Credentials::password("root", "root"));
    open_prepared(nodes, [27, 31], as_root, |cluster| {
        let mut client = cluster.client();
        for round in 1..=2 {
            let key = |name: &str| format!("redis{round}/{name}");
            let mut value = |name| client.get(key(name)).unwrap().map(|found| text(&found.value).to_string());
            let (count, seen) = ((round + 1).to_string(), "count,leased,raced,timed 4");
            let values = ["count", "timed", "leased", "seen", "copies"].map(&mut value);
            assert_eq!(values, [&count, "t+", "l+", seen, "new"].map(|value| Some(value.to_string())));
            assert_eq!(["gone", "scanned"].map(value), [None, Some(round.to_string())]);
            let lives = ["timed", "seen", "leased"].map(|name| client.key_time_left(key(name)).unwrap().unwrap());
            assert_eq!(lives.each_ref().map(|left| left.time.as_secs().div_ceil(3600)), [2400; 3]);
            assert_eq!(lives.map(|left| left.lease.is_some()), [false, false, true]);
            let (user, password) = (format!("user{round}"), format!("password{round}"));
            assert_eq!(
                ask_redis(cluster, &user, &password, &[&["EVAL", "return redis.call('get', 'count')", "0"]]),
                "5"
            );
        }
        let in_database_1 = |command| ask_redis(cluster, "root", "root", &[&["SELECT", "1"], command]);
        assert_eq!([in_database_1(&["GET", "other"]), in_database_1(&["DBSIZE"])], ["2", ":1"]);
    });
}

/// A user has put each key, which has then expired once, and was deleted with a deadline. The snapshots have the first key, and
/// only the logs have the second.
#[test]
fn directories_of_format_11_open_with_the_dates_the_users_and_the_deadlines_of_past_versions() {
    let mut cluster = Processes::prepare(3);
    cluster.credentials = Some(Credentials::password("root", "root"));
    for (node, directory) in
        [(1, include_str!("../golden/format-11/node1.txt")), (3, include_str!("../golden/format-11/node3.txt"))]
    {
        expand(directory, &cluster.data_dir(node));
        cluster.spawn(node);
    }
    cluster.leader();
    let ask = |line: &str| {
        let mut command = command(&cluster.addresses(), &line.split(' ').collect::<Vec<_>>());
        let command =
            command.args(["--json", "--user", "root", "--timeout-ms", "60000"]).env("RAFTKV_PASSWORD", "root");
        text(&command.output().unwrap().stdout).to_string()
    };
    assert_eq!(ask("history key1") + &ask("history key2"), include_str!("../golden/format-11/versions.jsonl"));
    for line in ["diff key1 --from 4", "diff key2 --from 10"] {
        assert!(ask(line).contains(r#""old":{"expires":true,"lease":null,"value":"timed"}"#), "{line}");
    }
}

/// The backup is of the cluster whose directories have format 9.
#[test]
fn a_backup_is_restored_with_its_users_and_stays_protected() {
    check_users(
        &restored_for(Some(Credentials::password("root", "root")), include_str!("../golden/backup-1-users.txt")).0,
    );
}

/// A list in three parts has deleted five keys. A snapshot follows each of the first two parts. Another list has no last part.
#[test]
fn directories_of_format_12_open_with_the_staged_parts_of_their_lists() {
    let nodes =
        [(1, include_str!("../golden/format-12/node1.txt")), (3, include_str!("../golden/format-12/node3.txt"))];
    open_from_either_snapshot(nodes, [7, 8], |cluster| {
        let keys: Vec<Bytes> = cluster.client().list_all("", None, None).flat_map(|page| page.unwrap().keys).collect();
        assert_eq!(keys, ["kept", "unfinished"]);
    });
}

/// The history has deltas, a plain version and a delete. Node 3 has received its older snapshot. The segment of node 1 is reused;
/// only 32 sectors of its earlier life are kept here.
#[test]
fn directories_of_format_13_open_with_their_history_files_and_a_reused_segment() {
    const FIRST: u64 = 1367;
    let nodes =
        [(1, include_str!("../golden/format-13/node1.txt")), (3, include_str!("../golden/format-13/node3.txt"))];
    open_from_either_snapshot(nodes, [1377, 1378], |cluster| {
        for (revision, version) in (FIRST..).zip([1, 2, 3, 3, 4, 5, 6, 7]) {
            let found = cluster.client().get_at("doc", Revision(revision)).unwrap().expect("the key has existed");
            assert_eq!(&found.value[..], format!("version {version}{}", ", the same text".repeat(70)).as_bytes());
        }
    });
}

/// Three of etcd's transactions have compared 40 keys 105 times. Each has two entries: one that was refused for its 4,200 keys, and
/// one that compares in slices. Each node has taken a snapshot before the first transaction, and one after it.
#[test]
fn directories_of_format_15_open_with_their_large_comparisons() {
    let nodes =
        [(1, include_str!("../golden/format-15/node1.txt")), (3, include_str!("../golden/format-15/node3.txt"))];
    open_from_either_snapshot(nodes, [5, 7], |cluster| {
        for (key, value, revision) in [("first", "held", 3), ("second", "failed", 4), ("third", "held", 5)] {
            let found = cluster.client().get(key).unwrap().expect("a branch has put the key");
            assert_eq!(
                (&found.value[..], found.mod_revision, found.version),
                (value.as_bytes(), Revision(revision), 1)
            );
        }
    });
}

/// Node 3 has rejoined between the two snapshots. Its vote must count after either of them, because node 2 does not run.
#[test]
fn directories_of_format_16_open_with_their_rejoined_member() {
    let nodes =
        [(1, include_str!("../golden/format-16/node1.txt")), (3, include_str!("../golden/format-16/node3.txt"))];
    open_from_either_snapshot(nodes, [8, 13], |cluster| {
        for (key, value, revision) in [("first", "before", 3), ("second", "after", 4)] {
            let found = cluster.client().get(key).unwrap().expect("the key is there");
            assert_eq!((&found.value[..], found.mod_revision), (value.as_bytes(), Revision(revision)));
        }
    });
}

/// Both snapshots have two marked leases. One of them is past its deadline there, and a put after each snapshot still uses it. Then
/// the leader has removed its mark, and it has ended with both keys. The next leader has removed the mark of the other lease.
#[test]
fn directories_of_format_17_open_with_their_marked_leases() {
    let nodes =
        [(1, include_str!("../golden/format-17/node1.txt")), (3, include_str!("../golden/format-17/node3.txt"))];
    open_from_either_snapshot(nodes, [59, 62], |cluster| {
        let mut client = cluster.client();
        let keys: Vec<Bytes> = client.list_all("", None, None).flat_map(|page| page.unwrap().keys).collect();
        assert_eq!(keys, ["held", "last"]);
        assert_eq!(client.get("last").unwrap().expect("the key is there").mod_revision, Revision(27));
        let left = client.key_time_left("held").unwrap().expect("it expires");
        assert_eq!(left.time.as_secs().div_ceil(3600), 24);
    });
}

/// Three Txns have each put a record before its pointer, and a snapshot follows each of the first two. Then the leader has logged the
/// renewal of a lease before a `PEXPIRE GT`. Without that renewal, the command would have taken the key `held` from its lease.
#[test]
fn directories_of_format_18_open_with_the_order_of_their_txns_and_a_logged_renewal() {
    let nodes =
        [(1, include_str!("../golden/format-18/node1.txt")), (3, include_str!("../golden/format-18/node3.txt"))];
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    let with_http = |cluster: &mut Processes| cluster.add_options(1, &["--http", &http]);
    let watched_keys = || -> Option<Vec<Vec<u8>>> {
        let mut stream = connect(&http);
        let body = json!({ "create_request": { "key": BASE64.encode("1"), "range_end": BASE64.encode("4"), "start_revision": 2 } });
        let body = body.to_string();
        write!(stream, "POST /v3/watch HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        let mut messages = BufReader::new(stream).lines().map(Result::unwrap).filter(|line| line.starts_with('{'));
        let mut keys = Vec::new();
        while keys.len() < 6 {
            let message: Value = messages.next()?.parse().unwrap();
            let events = message.get("result")?["events"].as_array().into_iter().flatten();
            keys.extend(events.map(|event| BASE64.decode(event["kv"]["key"].as_str().unwrap()).unwrap()));
        }
        Some(keys)
    };
    open_prepared(nodes, [5, 6], with_http, |cluster| {
        let mut client = cluster.client();
        assert_eq!(client.get("last").unwrap().expect("the key is there").mod_revision, Revision(6));
        assert!(client.key_time_left("held").unwrap().expect("it expires").lease.is_some());
        cluster.await_log(1, "the page is at", 1);
        let mut keys = None;
        eventually("node 1 serves watches", || {
            keys = watched_keys();
            keys.is_some()
        });
        let expected = ["1/record", "1/pointer", "2/record", "2/pointer", "3/record", "3/pointer"];
        assert_eq!(keys.unwrap(), expected.map(str::as_bytes));
    });
}

/// After the snapshots, a pipeline of scripts has raised `before`, `hot` and `after`. A put of `hot` has made the second script fail, and so the
/// third one too. Both have run again in the next entry.
#[test]
fn directories_of_format_19_open_with_a_pipeline_of_scripts_that_has_failed_halfway() {
    let nodes =
        [(1, include_str!("../golden/format-19/node1.txt")), (3, include_str!("../golden/format-19/node3.txt"))];
    open_from_either_snapshot(nodes, [3, 4], |cluster| {
        let mut client = cluster.client();
        for (key, value, revision) in
            [("n", "2", 2), ("before", "1", 4), ("hot", "11", 5), ("after", "1", 6), ("last", "1", 7)]
        {
            let found = client.get(key).unwrap().expect("the key is there");
            assert_eq!((&found.value[..], found.mod_revision), (value.as_bytes(), Revision(revision)), "{key}");
        }
    });
}

/// Only Redis's clients have put keys, as both snapshots record. The later log has a flush of the key `flushed`, a transaction with a
/// scan that raises `a`, and a delete of each of `large` and `small` if its number is below 50.
#[test]
fn directories_of_format_20_open_with_a_flush_and_conditions_on_numbers() {
    let nodes =
        [(1, include_str!("../golden/format-20/node1.txt")), (3, include_str!("../golden/format-20/node3.txt"))];
    open_from_either_snapshot(nodes, [18, 19], |cluster| {
        let mut client = cluster.client();
        let values =
            ["flushed", "a", "large", "small"].map(|key| client.get(key).unwrap().map(|found| found.value.to_vec()));
        assert_eq!(values, [None, Some(b"2".to_vec()), Some(b"100".to_vec()), None]);
        let is_redis_only = Instruction::when(vec![RoutineCondition::RedisOnly], Vec::new());
        let Ok(Outcome::Routine(result)) = client.call(&is_redis_only.into()) else { panic!("the routine has failed") };
        assert!(result.returned.has_held());
    });
}

/// Starts a cluster from a golden backup. Returns it with its first revision.
fn restored(backup: &str) -> (Processes, u64) {
    restored_for(None, backup)
}

fn restored_for(credentials: Option<Credentials>, backup: &str) -> (Processes, u64) {
    let mut cluster = Processes::prepare(1);
    cluster.credentials = credentials;
    expand(backup, cluster.directory.path());
    let (backup, data_dir) = (cluster.directory.path().join("golden.backup"), cluster.data_dir(1));
    // The TTLs of a golden backup have ended long ago.
    crate::common::golden::change_date_of_backup(&backup, |_| {
        std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
    });
    let mut restore = Command::new(RAFTKV);
    restore.arg("restore").arg(backup).arg("--data-dir").arg(data_dir).args(["--address", &cluster.address(1)]);
    let restored = restore.arg("--json").output().expect("raftkv runs");
    let restored: Value = serde_json::from_slice(&restored.stdout).expect("it prints an object");
    let first = restored["revision"].as_u64().expect("the new cluster begins with a revision");
    cluster.start_all();
    (cluster, first)
}

/// The backup is of the cluster whose directories have format 5.
#[test]
fn a_backup_is_restored_with_its_leases_and_lifetimes() {
    let (cluster, _) = restored(include_str!("../golden/backup-1-leases.txt"));
    let mut client = cluster.client();
    let [timed, leased] = ["timed1", "leased3"].map(|key| client.key_time_left(key).unwrap().expect("it expires"));
    assert_eq!(timed.time.as_secs().div_ceil(3600), 36);
    assert_eq!(client.end_lease(leased.lease.unwrap()), Ok(1));
}

/// The backup is of the cluster whose directories have format 3.
#[test]
fn a_backup_of_version_1_is_restored_with_every_key() {
    let (cluster, first) = restored(include_str!("../golden/backup-1.txt"));
    assert!(first >= 1047 + RESTORE_REVISION_GAP, "{first}");
    let revision = |revision: u64| format!("\"revision\": {revision},");
    let contents = include_str!("../golden/format-3/contents.jsonl");
    check_contents(&cluster, &contents.replace(&revision(1047), &revision(first)));
}

/// The snapshots of a directory are emptied. Nothing names the members, and neither do the options.
#[test]
fn a_node_without_a_snapshot_and_without_peers_names_its_need() {
    let mut cluster = Processes::prepare(1);
    expand(include_str!("../golden/format-3/node1.txt"), &cluster.data_dir(1));
    let recover = |data_dir: &Path| {
        let wanted = Wanted { node: id(1), cluster_name: "raftkv".to_string() };
        let data_dir = DataDir::open(data_dir, &wanted).expect("the directory opens");
        Wal::open(data_dir.disk(), WalSettings::default(), data_dir.cluster_id()).expect("the log opens").recovered
    };
    assert!(!recover(&cluster.data_dir(1)).lacks_state());
    for file in fs::read_dir(cluster.data_dir(1).join("snapshot")).expect("the node has snapshots") {
        fs::write(file.expect("the folder is readable").path(), "").expect("the snapshot is writable");
    }
    let recovered = recover(&cluster.data_dir(1));
    assert!(recovered.lacks_state() && recovered.members.is_empty());
    cluster.spawn(1);
    assert_eq!(cluster.end(1), Some(11));
    let log = cluster.log(1);
    assert!(log.contains("no snapshot is sound: snapshot/") && log.contains("name them with --peer"), "{log}");
}
