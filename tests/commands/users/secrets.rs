//! A password or a token appears nowhere.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};

use super::*;
use crate::common::terminal::Terminal;
use crate::common::{RAFTKV, has, skip};

#[test]
fn no_log_report_file_or_child_has_a_secret() {
    let mut cluster = Processes::prepare(1);
    cluster.put_before(1, &["env", "RUST_LOG=trace"]);
    cluster.start_all();
    let root = protect(&cluster).with("RUST_LOG", "trace");
    let token = root.succeed("user token add root marked").trim().to_string();
    let by_token = Shell::anonymous(&cluster).with("RAFTKV_TOKEN", &token);
    let mut places = vec![root.succeed("status --json"), by_token.succeed("user list --json")];

    let faulty = ["LOGIN root", "LGOIN root", "LOGIN\troot", "ANY LOGIN root", "TXN\nLOGIN root", "COMMIT\nLOGIN"];
    let script: String = faulty.iter().map(|start| format!("{start} {MARK}\n")).collect();
    places.push(said(&root.run("client", &format!("{script}{token}\nLOGIN root \"{MARK}\n"))));

    let mut lock = root.command("lock name");
    let child = lock.env("RAFTKV_TOKEN", &token).args(["--", "env"]).output().unwrap();
    assert!(said(&child).contains("RAFTKV_USER=root"), "{}", said(&child));
    places.push(said(&child));

    let mut running = root.command("client").spawn().unwrap();
    running.stdin.as_mut().unwrap().write_all(b"PING\n").unwrap();
    BufReader::new(running.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    places.push(fs::read_to_string(format!("/proc/{}/cmdline", running.id())).unwrap_or_default());
    finish(running, b"");

    let archive = path(&cluster, "support.tar.gz");
    root.succeed(&format!("support {archive}"));
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(fs::File::open(archive).unwrap()).read_to_end(&mut unpacked).unwrap();
    places.push(String::from_utf8_lossy(&unpacked).into_owned());

    cluster.stop(1);
    let inspected = Command::new(RAFTKV)
        .args(["inspect", "--entries", "1..100", "--show-data"])
        .arg(cluster.data_dir(1))
        .output()
        .unwrap();
    assert!(inspected.status.success(), "{}", said(&inspected));
    places.extend([said(&inspected), cluster.log(1)]);
    for place in places {
        assert!([MARK, &token, "$2a$"].iter().all(|secret| !place.contains(secret)), "{place}");
    }
}

#[test]
fn a_terminal_asks_for_passwords_and_its_history_has_none() {
    if !has("script", "--version") {
        return skip("a_terminal_asks_for_passwords_and_its_history_has_none", "script (util-linux) is not installed");
    }
    let cluster = Processes::start(1);
    protect(&cluster);
    let state = cluster.directory.path();
    let add =
        format!("{RAFTKV} user add ada --home ada/ --user root --timeout-ms 60000 --server {}", cluster.address(1));
    let mut terminal = Terminal::run(&add, state);
    for (question, user) in [("Password of root: ", "root"), ("New password of ada: ", "ada"), ("again: ", "ada")] {
        terminal.expect(question);
        terminal.type_in(&format!("{}\r", password_of(user)));
    }
    assert_eq!(terminal.end(), Some(0));

    let mut terminal = Terminal::open(&cluster, state);
    terminal.type_in(&format!("LOGIN ada {}\r", password_of("ada")));
    terminal.expect("LOGIN ada ****************");
    terminal.expect("OK");
    terminal.type_in("PUT fruit apple\r");
    terminal.expect("OK");
    terminal.type_in(&format!("LOGN ada {MARK}\rTXN\rLOGIN ada {MARK}\rABORT\r"));
    terminal.expect("aborted");
    terminal.type_in("QUIT\r");
    assert_eq!(terminal.end(), Some(0));
    let history = fs::read_to_string(state.join("raftkv/history")).unwrap();
    assert!(history.contains("PUT fruit") && !history.contains(MARK), "{history}");
}
