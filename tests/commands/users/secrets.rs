//! A password or a token appears nowhere.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};

use serde_json::json;

use super::*;
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::terminal::Terminal;
use crate::common::{RAFTKV, require};

/// Logs in by Redis, HTTP and etcd's gateway, with right and wrong secrets. Returns the answers, the metrics and the status.
fn answers_of_other_protocols(site: &Site, token: &str) -> Vec<String> {
    let mut answers = Vec::new();
    for (secret, is_right) in [(password_of("root").as_str(), true), (token, true), (MARK, false)] {
        let command = format!("*3\r\n$4\r\nAUTH\r\n$4\r\nroot\r\n${}\r\n{secret}\r", secret.len());
        let of_redis = netcat(&site.cluster, 1).say(&command).line();
        let of_basic = site.succeed(&format!("curl -i --user 'root:{secret}' $HTTP/v1/keys"));
        let login = json!({ "name": "root", "password": secret });
        let of_gateway = site.succeed(&format!("curl -i -d '{login}' $HTTP/v3/auth/authenticate"));
        for answer in [of_redis, of_basic, of_gateway] {
            assert_eq!(answer == "+OK" || answer.contains(" 200 OK"), is_right, "{answer}");
            answers.push(answer);
        }
    }
    for request in ["/v3/auth/user/list -d {}", "/metrics", "/v1/status"] {
        answers.push(site.succeed(&format!("curl -f --oauth2-bearer {token} $HTTP{request}")));
    }
    answers
}

#[test]
fn no_log_report_file_or_child_has_a_secret() {
    require!("curl");
    let mut site = Site::prepare(1);
    site.cluster.put_before(1, &["env", "RUST_LOG=trace"]);
    site.cluster.start_all();
    let root = protect(&site.cluster).with("RUST_LOG", "trace");
    let token = root.succeed("user token add root marked").trim().to_string();
    let mut outputs = answers_of_other_protocols(&site, &token);
    let mut cluster = site.cluster;
    let by_token = Shell::anonymous(&cluster).with("RAFTKV_TOKEN", &token);
    outputs.extend([root.succeed("status --json"), by_token.succeed("user list --json")]);

    let faulty = ["LOGIN root", "LGOIN root", "LOGIN\troot", "ANY LOGIN root", "TXN\nLOGIN root", "COMMIT\nLOGIN"];
    let script: String = faulty.iter().map(|start| format!("{start} {MARK}\n")).collect();
    outputs.push(said(&root.run("client", &format!("{script}{token}\nLOGIN root \"{MARK}\n"))));

    let mut lock = root.command("lock name");
    let child = lock.env("RAFTKV_TOKEN", &token).args(["--", "env"]).output().unwrap();
    assert!(said(&child).contains("RAFTKV_USER=root"), "{}", said(&child));
    outputs.push(said(&child));

    let mut running = root.command("client").spawn().unwrap();
    running.stdin.as_mut().unwrap().write_all(b"PING\n").unwrap();
    BufReader::new(running.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    let arguments = fs::read_to_string(format!("/proc/{}/cmdline", running.id())).unwrap();
    assert!(arguments.contains("client"), "{arguments}");
    outputs.push(arguments);
    finish(running, b"");

    let archive = path(&cluster, "support.tar.gz");
    root.succeed(&format!("support {archive}"));
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(fs::File::open(archive).unwrap()).read_to_end(&mut unpacked).unwrap();
    outputs.push(String::from_utf8_lossy(&unpacked).into_owned());

    cluster.stop(1);
    let inspected = Command::new(RAFTKV)
        .args(["inspect", "--entries", "1..100", "--show-data"])
        .arg(cluster.data_dir(1))
        .output()
        .unwrap();
    assert!(inspected.status.success(), "{}", said(&inspected));
    outputs.extend([said(&inspected), cluster.log(1)]);
    for output in outputs {
        assert!([MARK, &token, "$2a$"].iter().all(|secret| !output.contains(secret)), "{output}");
    }
}

#[test]
fn a_terminal_asks_for_passwords_and_its_history_has_none() {
    require!("script");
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
    terminal.type_in("GET fruit\r");
    terminal.expect("(nil)");
    terminal.type_in(&format!("LOGN ada {MARK}\rTXN\rLOGIN ada {MARK}\rABORT\r"));
    terminal.expect("aborted");
    terminal.type_in("QUIT\r");
    assert_eq!(terminal.end(), Some(0));
    let history = fs::read_to_string(state.join("raftkv/history")).unwrap();
    assert!(history.contains("GET fruit") && !history.contains(MARK), "{history}");
}
