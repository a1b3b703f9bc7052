//! Backups, exports and archives in streams: no message gets into the data, and no reader blocks the next one.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output};

use raftkv::base::limits::{IMAGES_MAX, VALUE_BYTES_MAX};

use crate::common::commands::{command, succeed, text};
use crate::common::{Processes, RAFTKV};

/// Each of these ends a command so that its data arrive in the file `got`. `link` leads to `/dev/stdout`.
const WAYS: [&str; 14] = [
    "/dev/stdout | cat > got",
    "/dev/fd/1 | cat > got",
    "/proc/self/fd/1 | cat > got",
    "link | cat > got",
    "/dev/fd/3 3>&1 | cat > got",
    "- 2>&1 | cat > got",
    "/dev/stderr 2>&1 | cat > got",
    "/dev/stderr 2>&1 > /dev/null | cat > got",
    "/dev/stdout > got",
    "link >> got",
    "/dev/stderr 2> got",
    "- > got 2>&1",
    "got --force > got",
    "got --force >> got 2>&1",
];

fn shell(cluster: &Processes, script: &str) -> Output {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, RAFTKV]).current_dir(cluster.directory.path());
    shell.env("RAFTKV_SERVERS", cluster.address(1)).output().expect("sh runs")
}

#[test]
fn no_name_of_a_stream_lets_a_message_into_the_data() {
    let cluster = Processes::start(1);
    cluster.client().put("k", "v").unwrap();
    let folder = cluster.directory.path();
    std::os::unix::fs::symlink("/dev/stdout", folder.join("link")).unwrap();
    std::fs::write(folder.join("key"), "0f".repeat(32)).unwrap();
    for (command, check) in [
        ("backup", r#""$0" verify got"#),
        ("backup --json --key-file key", r#""$0" verify --key-file key got"#),
        ("export --output", r#"printf '%11s\nPUT k v\n%13s\n' '' '' | cmp - got"#),
        ("export --json --output", r#"printf '\t \t{"key":"k","value":"v"}\t  \t\n' | cmp - got"#),
        ("support", "gzip --test < got"),
    ] {
        for way in WAYS {
            let output = shell(&cluster, &format!("rm -f got; \"$0\" {command} {way}; {check}"));
            assert!(output.status.success(), "{command} {way}: {output:?}");
        }
    }
    let failed = shell(&cluster, r#""$0" backup --key-file none - 2>&1"#);
    assert!(text(&failed.stdout).contains("none: "), "a failure keeps its reason: {failed:?}");
}

#[test]
fn readers_that_leave_or_are_killed_block_no_backup() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    for key in ["a", "b", "c", "d"] {
        client.put(key, vec![b'v'; VALUE_BYTES_MAX]).unwrap();
    }
    let begin = || {
        let mut export = command(&cluster.addresses(), &["export"]).spawn().unwrap();
        let mut text = BufReader::new(export.stdout.take().unwrap());
        text.skip_until(b'\n').expect("the start mark is a line");
        assert!(text.fill_buf().unwrap().starts_with(b"PUT a "));
        (export, text)
    };
    // This image is the oldest, so it would give way if the exports did not release theirs.
    let mut paused = client.image("").unwrap();
    let progress_of_backup = || client.storage(&cluster.address(1)).unwrap().progress.backup;
    assert!(progress_of_backup().is_some_and(|percent| percent < 100));
    for _ in 0..2 * IMAGES_MAX {
        let (mut export, text) = begin();
        drop(text);
        assert!(export.wait().unwrap().success());
    }
    while paused.next_chunk().unwrap().is_some() {}
    assert_eq!(progress_of_backup(), None);

    for _ in 0..IMAGES_MAX {
        let (mut export, _text) = begin();
        export.kill().unwrap();
        export.wait().unwrap();
    }
    succeed(&cluster, &["backup", "/dev/null"], "");
}
