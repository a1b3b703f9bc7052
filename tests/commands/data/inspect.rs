//! `raftkv inspect` on real directories: what it prints, what it refuses, and that it leaves no trace.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::golden::expand;
use crate::common::{Processes, RAFTKV, skip};

const FORMAT_2: &str = include_str!("../../golden/format-2/directory.txt");
const FORMAT_3: &str = include_str!("../../golden/format-3/node1.txt");
const BLOCK: u64 = 4096;

fn golden(text: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    expand(text, directory.path());
    directory
}

fn command(directory: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(RAFTKV);
    command.arg("inspect").arg(directory).args(options);
    command
}

fn run(directory: &Path, options: &[&str]) -> Output {
    command(directory, options).output().expect("raftkv runs")
}

#[track_caller]
fn printed(output: &Output, status: i32) -> String {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(status), "stdout: {out}\nstderr: {err}");
    if status == 2 { err.into_owned() } else { out.into_owned() }
}

#[track_caller]
fn json_of(directory: &Path, status: i32) -> Value {
    serde_json::from_str(&printed(&run(directory, &["--json"]), status)).expect("one object")
}

/// Everything about the files that a user could see: names, modes, times and contents.
fn picture(path: &Path) -> Vec<(PathBuf, u32, i64, i64, Vec<u8>)> {
    let about = path.metadata().unwrap();
    let content = if about.is_dir() { Vec::new() } else { fs::read(path).unwrap() };
    let (changed, nanos) = (about.mtime(), about.mtime_nsec());
    let mut picture = vec![(path.to_path_buf(), about.mode(), changed, nanos, content)];
    if about.is_dir() {
        let mut inside: Vec<PathBuf> = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect();
        inside.sort();
        picture.extend(inside.iter().flat_map(|path| self::picture(path)));
    }
    picture
}

fn flip(directory: &Path, name: &str, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(directory.join(name)).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
}

#[test]
fn directories_of_all_formats_are_described_as_text_and_as_json() {
    for (text, format, snapshots) in [(FORMAT_2, 2, vec![]), (FORMAT_3, 3, vec![41, 44])] {
        let directory = golden(text);
        let found = json_of(directory.path(), 0);
        assert_eq!(
            (&found["node"], &found["format"], &found["cluster"]),
            (&json!(1), &json!(format), &json!("raftkv"))
        );
        let last = |snapshot: &Value| snapshot["last"]["index"].as_u64().unwrap();
        let found_snapshots = found["snapshots"].as_array().unwrap();
        assert_eq!(found_snapshots.iter().map(last).collect::<Vec<_>>(), snapshots);
        assert!(found_snapshots.iter().all(|snapshot| snapshot["sound"] == json!(true)));
        assert_eq!((&found["damage"], &found["refusal"], &found["mark"]), (&json!([]), &Value::Null, &Value::Null));
        assert_eq!(found["level"], if format == 2 { Value::Null } else { json!(4) });
        assert!(!found["members"].as_array().unwrap().is_empty());
        let log = &found["log"];
        assert!(log["last"]["index"].as_u64() > log["after"]["index"].as_u64(), "{log}");

        let text = printed(&run(directory.path(), &[]), 0);
        let identity = fs::read_to_string(directory.path().join("identity")).unwrap();
        let instance = identity.lines().find_map(|line| line.strip_prefix("instance: ")).unwrap();
        for part in [instance, "members        1 127.0.0.1:", "wal/", &format!("data format    {format}\n")] {
            assert!(text.contains(part), "{part:?} is missing:\n{text}");
        }
        assert!(text.ends_with("\nno damage\n"), "{text}");
    }
}

#[test]
fn entries_are_listed_with_their_data_only_on_request() {
    let directory = golden(FORMAT_2);
    let all = printed(&run(directory.path(), &["--entries"]), 0);
    let last = json_of(directory.path(), 0)["log"]["last"]["index"].as_u64().unwrap();
    assert_eq!(all.lines().count() as u64, last + 1, "a heading, and a line for each entry");
    assert!(
        all.lines().nth(1).unwrap().starts_with("1 ") && all.contains(" members ") && !all.contains("PUT"),
        "{all}"
    );

    let some = printed(&run(directory.path(), &["--entries", "3..4", "--json"]), 0);
    let indexes = some.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["index"].clone());
    assert_eq!(indexes.collect::<Vec<_>>(), [3, 4]);

    let shown = printed(&run(directory.path(), &["--entries", "--show-data"]), 0);
    assert!(shown.lines().any(|line| line.starts_with("  PUT ")), "{shown}");
    assert!(shown.lines().all(|line| line.chars().all(|character| !character.is_control())), "bytes are not quoted");
    let shown = printed(&run(directory.path(), &["--entries", "--show-data", "--json"]), 0);
    assert!(shown.contains(r#""put":"#), "{shown}");
}

#[test]
fn damage_in_each_kind_of_file_is_named_with_its_location() {
    let snapshot = "snapshot/000000000000002c-0000000000000001.snap";
    let segment = "wal/0000000000000006.seg";
    for (name, offset, location, starts) in [
        ("identity", 30, None, false),
        ("term", 20, Some(0), true),
        ("term", BLOCK + 20, Some(BLOCK), true),
        (snapshot, 17, Some(0), true),
        (snapshot, BLOCK + 17, Some(BLOCK), true),
        (snapshot, 2 * BLOCK + 20, Some(2 * BLOCK), true),
        (snapshot, 3 * BLOCK + 20, Some(3 * BLOCK), true),
        (segment, 13, Some(0), true),
        (segment, BLOCK + 600, Some(BLOCK), true),
    ] {
        let directory = golden(FORMAT_3);
        flip(directory.path(), name, offset);
        let found = json_of(directory.path(), 1);
        let damage = found["damage"].as_array().unwrap();
        let is_it = |damage: &Value| damage["file"] == json!(name) && damage["byte"] == json!(location);
        assert!(damage.iter().any(is_it), "{name}, byte {offset}: {damage:?}");
        assert_eq!(found["refusal"].is_null(), starts, "{name}, byte {offset}: {}", found["refusal"]);
        let text = printed(&run(directory.path(), &[]), 1);
        assert!(text.contains(&format!("damaged: {name}")), "{text}");
    }
}

#[test]
fn small_files_that_are_damaged_or_unfinished_are_named() {
    let directory = golden(FORMAT_3);
    fs::write(directory.path().join("wal/0000000000000009.seg.new"), [0; 5000]).unwrap();
    let found = json_of(directory.path(), 0);
    assert_eq!(found["unfinished"], json!([{ "file": "wal/0000000000000009.seg.new", "bytes": 5000 }]));
    for name in ["suspect", "backup"] {
        fs::write(directory.path().join(name), "what is this").unwrap();
        let damage = json_of(directory.path(), 1)["damage"].clone();
        assert!(damage.as_array().unwrap().iter().any(|damage| damage["file"] == json!(name)), "{damage}");
    }
    fs::write(directory.path().join("snapshot/notes.txt"), "").unwrap();
    let refusal = json_of(directory.path(), 1)["refusal"].to_string();
    assert!(refusal.contains("notes.txt") && refusal.contains("remove it"), "{refusal}");
}

#[test]
fn an_inspection_leaves_no_trace() {
    let (intact, damaged) = (golden(FORMAT_3), golden(FORMAT_3));
    flip(damaged.path(), "wal/0000000000000006.seg", 2 * BLOCK + 60);
    flip(damaged.path(), "term", 20);
    for directory in [&intact, &damaged] {
        // A node leaves this file behind.
        fs::write(directory.path().join("lock"), "17\n").unwrap();
        let before = picture(directory.path());
        for options in [&[][..], &["--json"], &["--entries", "--show-data"]] {
            run(directory.path(), options);
            assert!(picture(directory.path()) == before, "{options:?} has changed something");
        }
    }
}

/// Another user than the owner, or the owner without the right to write.
#[test]
fn a_user_who_may_only_read_can_inspect() {
    const NOBODY: u32 = 65534;
    let directory = golden(FORMAT_3);
    fs::write(directory.path().join("lock"), "17\n").unwrap();
    for (path, ..) in picture(directory.path()) {
        let mode = if path.is_dir() { 0o555 } else { 0o444 };
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let mut inspect = command(directory.path(), &[]);
    if rustix::process::geteuid().is_root() {
        inspect.uid(NOBODY).gid(NOBODY);
    }
    match inspect.output() {
        Ok(output) => assert!(printed(&output, 0).ends_with("\nno damage\n")),
        Err(error) => skip(&format!("another user can't run {RAFTKV}: {error}")),
    }
    // Otherwise a user without rights could not remove the directory.
    for folder in ["", "wal", "snapshot"] {
        fs::set_permissions(directory.path().join(folder), fs::Permissions::from_mode(0o700)).unwrap();
    }
}

#[test]
fn a_running_node_is_left_alone_and_named() {
    let mut cluster = Processes::start(1);
    cluster.client().put("greeting", "hello").expect("the node works");
    let refused = printed(&run(&cluster.data_dir(1), &[]), 2);
    let pid = cluster.pid(1).as_raw_nonzero().to_string();
    assert!(refused.contains(&format!("process {pid};")) && refused.contains("stop it first"), "{refused}");
    assert_eq!(cluster.stop(1), Some(0));
    let text = printed(&run(&cluster.data_dir(1), &["--entries", "--show-data"]), 0);
    assert!(text.contains("\n  PUT greeting hello\n"), "{text}");
    cluster.start_all();
}

#[test]
fn a_newer_format_is_left_to_the_version_that_wrote_it() {
    let directory = golden(FORMAT_2);
    let path = directory.path().join("identity");
    let text = fs::read_to_string(&path).unwrap().replace("format: 2\n", "format: 9\n");
    let body = &text[..text.find("checksum").unwrap()];
    fs::write(&path, format!("{body}checksum: {:08x}\n", crc32fast::hash(body.as_bytes()))).unwrap();
    let said = printed(&run(directory.path(), &[]), 2);
    assert!(said.contains("format version 9") && said.contains("start the version of raftkv"), "{said}");
}
