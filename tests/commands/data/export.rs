//! `raftkv export` and `raftkv import` on real nodes. Every byte survives on each way into another cluster. An import that
//! ends early says where it stands, and an export leaves no half-written file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use raftkv::base::limits::{IMAGES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv::base::{Operation, Random};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::common;
use crate::common::commands::{command, finish, run, succeed, text, without_marks};
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, repeat_until, signal};

type Records = BTreeMap<Vec<u8>, Vec<u8>>;

fn keys(cluster: &Processes) -> Vec<Vec<u8>> {
    let mut client = cluster.client();
    client.list_all("", None, None).flat_map(|page| page.unwrap().keys).map(|key| key.to_vec()).collect()
}

fn records(cluster: &Processes) -> Records {
    let mut client = cluster.client();
    let mut value = |key: &Vec<u8>| client.get(key).unwrap().expect("it was listed").value.to_vec();
    keys(cluster).into_iter().map(|key| (key.clone(), value(&key))).collect()
}

/// Does the writes in short lists.
fn write(cluster: &Processes, operations: &[Operation]) {
    let mut client = cluster.client();
    for list in operations.chunk_by(|one, next| one.cost_bytes() + next.cost_bytes() < 10_000) {
        list.chunks(100).for_each(|list| assert_eq!(client.write_all(list).unwrap().len(), list.len()));
    }
}

fn fill(cluster: &Processes, records: &Records) {
    let put =
        |(key, value): (&Vec<u8>, &Vec<u8>)| Operation::Put { key: key.clone().into(), value: value.clone().into() };
    write(cluster, &records.iter().map(put).collect::<Vec<_>>());
}

fn clear(cluster: &Processes) {
    let delete = |key: Vec<u8>| Operation::Delete { key: key.into() };
    write(cluster, &keys(cluster).into_iter().map(delete).collect::<Vec<_>>());
}

/// Keys and values that are hard to write on a line.
fn hard_records() -> Records {
    let mut records = Records::new();
    let mut add = |key: &[u8], value: &[u8]| drop(records.insert(key.to_vec(), value.to_vec()));
    for byte in 0..=u8::MAX {
        add(&[byte], &[byte]);
        add(&[b'k', byte, b'k'], &[b'v', byte, b'v']);
    }
    add(b"empty", b"");
    add(b"every byte", &(0..=u8::MAX).collect::<Vec<_>>());
    for (key, byte) in [("large/text", b'a'), ("large/control", 1), ("large/binary", 0xff)] {
        add(key.as_bytes(), &vec![byte; VALUE_BYTES_MAX]);
    }
    add(&[b'k'; KEY_BYTES_MAX], b"a long key");
    add(&[0xff; KEY_BYTES_MAX], &[0xff; 3]);
    for value in
        ["HTTP/1.1", "GET / HTTP/1.0", "POST / HTTP/1.1\r\nHost: a", "\0\0\0\u{5}frame", "*1\r\n$4\r\nPING\r\n"]
    {
        add(format!("http/{value}").as_bytes(), value.as_bytes());
    }
    for answer in
        ["OK", "(nil)", "END", "ERR busy", "\"", "\\", "{\"hex\":\"00\"}", "\u{feff}", "e\u{301}", "⚠\u{fe0f}"]
    {
        add(answer.as_bytes(), answer.as_bytes());
    }
    let mut random = Random::new(1);
    for _ in 0..200 {
        let mut bytes = |length_max| (0..random.below(length_max)).map(|_| random.next() as u8).collect::<Vec<_>>();
        add(&[b"random/", &bytes(20)[..]].concat(), &bytes(300));
    }
    records
}

/// Sends the lines of an export over a plain connection, and checks that each of them is answered with OK.
fn send_lines(address: &str, lines: &[u8]) {
    let mut stream = TcpStream::connect(address).unwrap();
    let answers = BufReader::new(stream.try_clone().unwrap());
    std::thread::scope(|scope| {
        scope.spawn(move || stream.write_all(&[lines, b"QUIT\n"].concat()).expect("the node reads all lines"));
        let answers: Vec<String> = answers.lines().map(Result::unwrap).collect();
        let count = without_marks(lines).lines().count();
        assert!(answers.iter().all(|answer| answer == "OK") && answers.len() == count, "{answers:?}");
    });
}

#[test]
fn all_bytes_survive_on_each_way_into_another_cluster() {
    let (source, target) = (Processes::start(1), Processes::start(1));
    let all = hard_records();
    fill(&source, &all);

    let lines = succeed(&source, &["export"], "");
    let json = succeed(&source, &["export", "--json"], "");
    for exported in [&lines, &json] {
        assert_eq!(without_marks(exported).lines().count(), all.len());
        assert!(without_marks(exported).chars().all(|character| character == '\n' || !character.is_control()));
    }
    let written = format!("{} keys written\n", all.len());
    let check = |way: &str| {
        let arrived = records(&target);
        let differs = all.iter().find(|(key, value)| arrived.get(*key) != Some(*value)).map(|(key, _)| key);
        assert!(arrived == all, "{way}: {differs:?} is the first of {} keys that differs", arrived.len());
        clear(&target);
    };
    for (way, input) in [("lines", &lines), ("JSON", &json)] {
        let imported = run(&target, &["import"], input);
        // On a busy machine, the import takes long enough to report its progress.
        let reports_only_progress = text(&imported.stderr).lines().all(|line| line.starts_with("raftkv: import: "));
        assert!(imported.status.success() && reports_only_progress, "{way}: {}", text(&imported.stderr));
        assert_eq!(text(&imported.stdout), written);
        check(way);
    }
    succeed(&target, &["client"], &lines);
    check("raftkv client");
    send_lines(&target.address(1), &lines);
    check("a plain connection");

    // The first line of a connection must not look like HTTP.
    let lines = succeed(&source, &["export", "http/"], "");
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        send_lines(&target.address(1), line);
    }
    assert_eq!(keys(&target).len(), 5);
}

#[test]
fn an_export_shows_one_moment() {
    let cluster = Processes::start(3);
    let mut client = cluster.client();
    let put = |key: &'static str, value: u32| Operation::Put { key: key.into(), value: value.to_string().into() };
    client.write_all(&[put("pair/a", 0), put("pair/z", 0)]).unwrap();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // The bound ends the test if the other thread panics.
            for number in (1..100_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                client.write_all(&[put("pair/a", number), put("pair/z", number)]).unwrap();
            }
        });
        let mut before = 0;
        for _ in 0..10 {
            let lines = succeed(&cluster, &["export", "pair/"], "");
            let values: Vec<u32> =
                without_marks(&lines).lines().map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect();
            assert!(values.len() == 2 && values[0] == values[1] && values[0] >= before, "{values:?} after {before}");
            before = values[0];
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_large_export_of_a_cluster_needs_no_temporary_file() {
    let cluster = Processes::start(1);
    fill(&cluster, &(0..34).map(|key| (format!("k{key:02}").into(), vec![b'v'; 1_000_000])).collect());
    succeed(&cluster, &["put", "last", "v", "--ttl", "1h"], "");
    let exported = command(&cluster.addresses(), &["export"]).env("TMPDIR", "/absent").output().unwrap();
    assert!(exported.status.success(), "{}", text(&exported.stderr));
    let lines = without_marks(exported.stdout);
    let verbs = Vec::from_iter(lines.lines().map(|line| &line[..3]));
    assert_eq!(verbs, [["PUT"; 34].as_slice(), &["TTL"]].concat());
}

#[test]
fn a_file_is_complete_or_absent_and_replaces_no_other() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    client.put("users/ada", "Ada").unwrap();
    let revision = client.put("x", "y").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data.txt");
    let name = path.to_str().unwrap();
    let said = succeed(&cluster, &["export", "users/", "--output", name], "");
    assert!(text(&said).starts_with(&format!("{name}: 1 key as of revision {revision}, ")), "{}", text(&said));
    assert_eq!(without_marks(std::fs::read(&path).unwrap()), "PUT users/ada Ada\n");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let refused = run(&cluster, &["export", "--output", name], "");
    assert!(refused.status.code() == Some(1) && text(&refused.stderr).contains("--force"), "{}", text(&refused.stderr));
    let said = succeed(&cluster, &["export", "--output", name, "--force", "--json"], "");
    let said: serde_json::Value = serde_json::from_slice(&said).unwrap();
    assert_eq!((&said["keys"], &said["revision"]), (&2.into(), &revision.0.into()));
    assert_eq!(std::fs::read_to_string(&path).unwrap().lines().count(), 2);

    // Nobody listens there.
    let nowhere = format!("127.0.0.1:{}", common::free_ports(1)[0]);
    let other = folder.path().join("other");
    let arguments = ["export", "--timeout-ms", "100", "--output", other.to_str().unwrap()];
    let failed = finish(command(std::slice::from_ref(&nowhere), &arguments).spawn().unwrap(), b"");
    assert!(failed.status.code() == Some(3) && text(&failed.stderr).contains("no file was written"));
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);

    // A pipe gets an error that no import accepts.
    let failed = finish(command(&[nowhere], &arguments[..3]).spawn().unwrap(), b"");
    assert_eq!(failed.status.code(), Some(3));
    let refused = run(&cluster, &["import"], &failed.stdout);
    assert!(
        text(&refused.stderr).contains("line 2: bad_arguments: the export that wrote"),
        "{}",
        text(&refused.stderr)
    );
}

#[test]
fn an_export_that_is_killed_before_its_first_key_is_no_empty_export() {
    let cluster = Processes::start(1);
    for arguments in [&["export"][..], &["export", "--json"]] {
        let empty = succeed(&cluster, arguments, "");
        assert_eq!(text(&succeed(&cluster, &["import"], empty)), "0 keys written\n");

        // This server never answers.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut export = command(&[silent.local_addr().unwrap().to_string()], arguments).spawn().unwrap();
        let _connection = silent.accept().unwrap();
        export.kill().unwrap();
        let refused = run(&cluster, &["import"], export.wait_with_output().unwrap().stdout);
        assert!(refused.status.code() == Some(1) && text(&refused.stderr).contains("lacks its end"), "{refused:?}");
    }
}

/// A node holds only a few images at the same time.
#[test]
fn one_export_can_follow_the_other() {
    let cluster = Processes::start(1);
    cluster.client().put("a", "1").unwrap();
    for _ in 0..2 * IMAGES_MAX {
        assert_eq!(without_marks(succeed(&cluster, &["export", "--timeout-ms", "5000"], "")), "PUT a 1\n");
    }
}

#[test]
fn a_reader_that_closes_the_pipe_ends_an_export_quietly_and_a_missing_output_is_an_error() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    for key in ["a", "b", "c"] {
        client.put(key, vec![b'v'; VALUE_BYTES_MAX]).unwrap();
    }
    let mut child = command(&cluster.addresses(), &["export"]).spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut [0; 10]).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), ""));
    // A full disk is an error.
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = command(&cluster.addresses(), &["export"]).stdout(full).output().unwrap();
    assert!(output.status.code() == Some(1) && text(&output.stderr).contains("standard output: "));
    let into = |redirection: &str, arguments: &[&str]| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec \"$0\" \"$@\" {redirection}"), RAFTKV]).args(arguments);
        shell.env("RAFTKV_SERVERS", cluster.address(1)).output().unwrap()
    };
    for arguments in [&["export"][..], &["backup", "-"], &["support", "-"]] {
        let output = into(">&-", arguments);
        let said = text(&output.stderr);
        assert!(output.status.code() == Some(1) && said.contains("standard output is closed"), "{arguments:?}: {said}");
        assert_eq!(into("> /dev/null", arguments).status.code(), Some(0), "{arguments:?}");
    }
}

#[test]
fn a_backup_file_becomes_the_same_text_as_the_cluster() {
    let cluster = Processes::start(1);
    fill(&cluster, &(0..3000).map(|number| (format!("key/{number}").into(), vec![number as u8; 200])).collect());
    let folder = tempfile::tempdir().unwrap();
    let paths = ["secret", "plain", "sealed"].map(|name| folder.path().join(name).to_str().unwrap().to_string());
    let [secret, plain, sealed] = paths.each_ref().map(String::as_str);
    std::fs::write(secret, "a passphrase\n").unwrap();
    succeed(&cluster, &["backup", plain], "");
    succeed(&cluster, &["backup", "--passphrase-file", secret, sealed], "");
    for prefix in ["", "key/1"] {
        let expected = succeed(&cluster, &["export", prefix], "");
        assert!(!expected.is_empty());
        assert_eq!(succeed(&cluster, &["export", prefix, "--from", plain], ""), expected);
        if prefix.is_empty() {
            let decrypted = succeed(&cluster, &["export", "--from", sealed, "--passphrase-file", secret], "");
            assert_eq!(decrypted, expected);
        }
    }
    let refused = run(&cluster, &["export", "--from", secret], "");
    assert!(
        refused.status.code() == Some(1) && without_marks(&refused.stdout).starts_with("ERR "),
        "{}",
        text(&refused.stderr)
    );
    // Without a backup, there is nothing to decrypt. The user may expect an encrypted export.
    for options in [&["--passphrase-file", secret][..], &["--key-file", secret], &["--passphrase"]] {
        let refused = run(&cluster, &[&["export"], options].concat(), "");
        assert_eq!((refused.status.code(), text(&refused.stdout)), (Some(2), ""), "{options:?}");
    }
    for backup in [plain, sealed] {
        assert!(text(&run(&cluster, &["import", backup], "").stderr).contains("raftkv export --from"));
    }
}

#[test]
fn an_import_reads_files_as_editors_and_other_systems_save_them() {
    let cluster = Processes::start(1);
    let utf_16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    for input in [
        b"PUT a 1\nPUT b two words\n".to_vec(),
        b"\xef\xbb\xbfput a 1\r\n\r\nput b \"two words\"".to_vec(),
        utf_16("\u{feff}PUT a 1\r\nPUT b two words\r\n"),
        b"{\"key\":\"a\",\"value\":1,\"ttl_ms\":null}\n{\"value\":\"two words\",\"key\":\"b\"}\n".to_vec(),
        utf_16("\u{feff}{\"key\":\"a\",\"value\":\"1\"}\r\n{\"key\":\"b\",\"value\":\"two words\"}"),
        b"PUT b 1\nPUT a 1\n{\"key\":{\"base64\":\"Yg==\"},\"value\":{\"hex\":\"74776f20776f726473\"}}\n".to_vec(),
    ] {
        std::fs::write(&path, &input).unwrap();
        let expected = Records::from([(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), b"two words".to_vec())]);
        succeed(&cluster, &["import"], &input);
        assert_eq!(records(&cluster), expected, "{}", String::from_utf8_lossy(&input));
        clear(&cluster);
        succeed(&cluster, &["import", path.to_str().unwrap()], "");
        assert_eq!(records(&cluster), expected, "{}", String::from_utf8_lossy(&input));
        clear(&cluster);
    }
    succeed(&cluster, &["import", "--prefix", "old/"], "PUT a 1\nPUT b 2\n");
    let moved = succeed(&cluster, &["export", "old/"], "");
    succeed(&cluster, &["import", "--strip", "old/", "--prefix", "new/"], moved);
    assert_eq!(keys(&cluster), [b"new/a", b"new/b", b"old/a", b"old/b"]);
}

#[test]
fn a_wrong_line_in_a_file_changes_nothing_and_in_a_pipe_nothing_after_it() {
    let cluster = Processes::start(1);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    let input = "PUT a 1\n\nPUT b 2\nDELETE a\nPUT c 3\n";
    std::fs::write(&path, input).unwrap();

    let named = run(&cluster, &["import", path.to_str().unwrap()], "");
    let redirected = command(&cluster.addresses(), &["import"]).stdin(File::open(&path).unwrap()).output().unwrap();
    for output in [named, redirected] {
        let said = text(&output.stderr);
        assert!(
            said.starts_with("raftkv: line 4: bad_arguments: ") && said.ends_with("; nothing was written\n"),
            "{said}"
        );
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    }
    assert_eq!(keys(&cluster), [b""; 0]);

    let output = run(&cluster, &["import"], input);
    let said = text(&output.stderr);
    assert!(said.contains("; 2 keys were written, up to line 3; go on with --skip 3"), "{said}");
    assert_eq!(keys(&cluster), [b"a", b"b"]);
    assert_eq!(succeed(&cluster, &["import", "--skip", "4"], input), b"1 key written\n");
    assert_eq!(keys(&cluster), [b"a", b"b", b"c"]);

    let output = run(&cluster, &["import", "--json"], input);
    let said: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&said["line"], &said["keys"], &said["skip"]), (&4.into(), &2.into(), &3.into()), "{said}");
    assert_eq!(said["error"]["code"], "bad_arguments");
}

/// One entry of the log for each line would be one round trip and one fsync for each line.
#[test]
fn an_import_takes_a_few_entries_of_the_log() {
    let cluster = Processes::start(1);
    let lines: String = (0..10_000).map(|line| format!("PUT key{line} value\n")).collect();
    let entries = || cluster.client().cluster_status().nodes.remove(0).status.unwrap().last.0;
    let before = entries();
    assert_eq!(succeed(&cluster, &["import"], lines), b"10000 keys written\n");
    let entries = entries() - before;
    assert!(entries < 100, "{entries} entries");
}

/// The last list before the leader's death may have an unknown outcome. The next import then writes it again.
#[test]
fn an_import_goes_on_after_the_death_of_the_leader() {
    let mut cluster = Processes::start(3);
    let lines: String = (0..20_000).map(|number| format!("PUT key/{number:05} {number}\n")).collect();
    let path = cluster.directory.path().join("lines");
    std::fs::write(&path, &lines).unwrap();
    let path = path.to_str().unwrap();
    let leader = cluster.leader();
    let import = command(&cluster.addresses(), &["import", path, "--json"]).spawn().unwrap();
    let mut client = cluster.client();
    // A pause could let the import end before the kill.
    repeat_until("the import begins", WAIT_MAX, || client.get("key/00000").unwrap().is_some());
    cluster.kill(leader);
    let output = finish(import, b"");
    assert!(output.status.success(), "{}", text(&output.stdout));
    assert!(without_marks(succeed(&cluster, &["export"], "")) == lines, "a key is missing or has another value");
}

/// The signal is SIGTERM, because a shell without job control starts its background processes with SIGINT ignored.
#[test]
fn a_signal_ends_an_import_with_a_count_and_an_export_without_a_file() {
    let cluster = Processes::start(1);
    let mut import = command(&cluster.addresses(), &["import"]).spawn().unwrap();
    let mut input = import.stdin.take().unwrap();
    let mut client = cluster.client();
    for (lines, last_key) in [("PUT a 1\nPUT b 2\n", "b"), ("PUT c 3\nPUT incomplete", "c")] {
        input.write_all(lines.as_bytes()).unwrap();
        eventually("whole lines are imported without more input", || client.get(last_key).unwrap().is_some());
    }
    signal(&import, Signal::TERM);
    let output = import.wait_with_output().unwrap();
    assert_eq!(output.status.signal(), Some(Signal::TERM.as_raw()));
    // The import sent the third line after the answer to the second. The last answer may arrive after the signal.
    let endings = [
        "interrupted; 3 keys were written, up to line 3; go on with --skip 3\n",
        "before its answer came; 2 keys were written, up to line 2, and perhaps 1 more; go on with --skip 2\n",
    ];
    assert!(endings.iter().any(|ending| text(&output.stderr).ends_with(ending)), "{}", text(&output.stderr));
    drop(input);

    // This server never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    let arguments = ["export", "--output", path.to_str().unwrap()];
    let export = command(&[silent.local_addr().unwrap().to_string()], &arguments).spawn().unwrap();
    let connection = silent.accept().unwrap();
    assert_eq!(names(folder.path()).len(), 1, "the temporary file");
    signal(&export, Signal::TERM);
    let output = export.wait_with_output().unwrap();
    assert_eq!(output.status.signal(), Some(Signal::TERM.as_raw()));
    assert_eq!(text(&output.stderr), "raftkv: interrupted; no file was written\n");
    assert_eq!(names(folder.path()), [""; 0]);
    drop(connection);
}

fn names(folder: &Path) -> Vec<String> {
    folder.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

// ---- on a terminal -----------------------------------------------------------------------------------------

#[test]
fn a_terminal_shows_that_no_node_answers() {
    let folder = tempfile::tempdir().unwrap();
    let nobody = format!("127.0.0.1:{}", common::free_ports(1)[0]);
    let (lines, backup) = (folder.path().join("lines"), folder.path().join("backup"));
    std::fs::write(&lines, "PUT a 1\n").unwrap();
    let commands =
        ["export".to_string(), format!("import {}", lines.display()), format!("backup {}", backup.display())];
    let run = |command: String| Terminal::run(&format!("exec {RAFTKV} {command} --server {nobody}"), folder.path());
    // At the same time, because each of them takes 2 s.
    for mut terminal in commands.map(run) {
        terminal.expect(&format!("no answer yet from {nobody}; the command gives up after 30 s"));
    }
}

#[test]
fn an_import_leaves_the_typed_line_alone_and_ends_although_the_terminal_is_paused() {
    let cluster = Processes::start(1);
    let folder = tempfile::tempdir().unwrap();
    let pid = folder.path().join("pid");
    let import = || {
        let command = format!("echo $$ > {}; exec {RAFTKV} import --server {}", pid.display(), cluster.address(1));
        let mut terminal = Terminal::run(&command, folder.path());
        terminal.expect("end with Ctrl-D");
        terminal
    };
    let mut terminal = import();
    assert!(!terminal.shows_after("PUT a", "import "), "a bar has overwritten the line");
    terminal.type_in(" 1\n\u{4}");
    terminal.expect("1 key written");
    assert_eq!(terminal.end(), Some(0));

    let mut terminal = import();
    assert!(!terminal.shows_after("\u{13}typed", "typed"), "Ctrl-S has not paused the terminal");
    let pid = Pid::from_raw(std::fs::read_to_string(pid).unwrap().trim().parse().unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    eventually("the first signal ends the import", || test_kill_process(pid).is_err());
    assert_eq!(terminal.end(), Some(128 + Signal::TERM.as_raw()));
}
