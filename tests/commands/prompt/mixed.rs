//! Scripts with lines of all kinds, which `raftkv client` sends together, and the messages of faulty scripts.

use std::io::{Read, Write};
use std::process::Stdio;

use crate::common::Processes;
use crate::common::commands::{command, run, text};

/// Runs of writes and of reads, with errors, unmet conditions, and scans of several pages.
fn mixed_script() -> String {
    let mut script: String = (0..1200).map(|key| format!("PUT many/{key} {key}\n")).collect();
    for line in 0..400 {
        let key = format!("k{}", line % 7);
        script += &match (line / 50 % 2, line % 9) {
            (0, 0) => format!("ADD {key} {line}\n"),
            (0, 1) => format!("TTL 1h PUT {key} {line}\n"),
            (0, 2) => format!("IF ABSENT PUT {key} text\n"),
            (0, 3) => format!("DELETE {key}\n"),
            (0, 4) => format!("TXN\nIF EXISTS {key}\nGET {key}\nELSE\nPUT {key} text\nCOMMIT\n"),
            (0, 5) => format!("PREFIX DELETE {key}\n"),
            (0, 6) => "LEASE 7 PUT leased 1\nADD\n".to_string(),
            (0, _) => format!("PUT {key} x\n"),
            (_, 0) => format!("STAT {key}\n"),
            (_, 1) => format!("AT 1210 GET {key}\n"),
            (_, 2) => "AT 99999 GET k\nEXPIRY many/1\n".to_string(),
            (_, 3) => "SCAN k\nCOUNT many/\n".to_string(),
            (_, 4) if line % 2 == 0 => "SCAN many/\n".to_string(),
            (_, 5) => "REVERSE LIST k LIMIT 2\nSCAN absent\n".to_string(),
            _ => format!("GET {key}\n"),
        };
    }
    script
}

/// A line after `PING` joins no earlier line.
#[test]
fn lines_of_all_kinds_get_the_same_answers_together_as_alone() {
    let together = mixed_script();
    let is_in_transaction = |line: &str| ["TXN", "IF EXISTS", "ELSE"].iter().any(|start| line.starts_with(start));
    let (mut alone, mut is_open) = (String::new(), false);
    for line in together.lines() {
        is_open = (is_open || is_in_transaction(line)) && line != "COMMIT";
        alone += &format!("{line}\n{}", if is_open || line.contains("PUT many/") { "" } else { "PING\n" });
    }
    for options in [&["client"][..], &["client", "--json"]] {
        let [together, alone] = [&together, &alone].map(|script| run(&Processes::start(1), options, script));
        let answers = |output: &[u8]| -> Vec<String> {
            text(output).lines().filter(|line| !line.to_lowercase().contains("pong")).map(String::from).collect()
        };
        assert_eq!(answers(&together.stdout), answers(&alone.stdout));
        assert_eq!(text(&together.stderr).lines().count(), text(&alone.stderr).lines().count());
        assert_eq!((together.status.code(), alone.status.code()), (Some(1), Some(1)));
    }
}

#[test]
fn writes_of_all_kinds_share_entries_of_the_log() {
    let cluster = Processes::start(1);
    let entries = || cluster.client().cluster_status().nodes.remove(0).status.unwrap().last.0;
    let before = entries();
    let lines = |line| format!("TTL 1h PUT t{line} v\nADD n 1\nIF ABSENT PUT i{line} v\nPUT p{line} v\n");
    let output = run(&cluster, &["client"], (0..1000).map(lines).collect::<String>());
    assert_eq!(text(&output.stdout), (1..=1000).map(|sum| format!("OK\n{sum}\nOK\nOK\n")).collect::<String>());
    let entries = entries() - before;
    assert!(entries < 400, "{entries} entries");
}

#[test]
fn a_counter_counts_each_line_once_and_in_order_although_the_leader_is_killed() {
    const COUNT: usize = 30_000;
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    let mut client = command(&cluster.addresses(), &["client", "--timeout-ms", "60000"]);
    let mut child = client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let (mut input, mut output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
    let mut answers = vec![0; 5000];
    std::thread::scope(|scope| {
        scope.spawn(move || input.write_all("ADD n 1\n".repeat(COUNT).as_bytes()).unwrap());
        output.read_exact(&mut answers).unwrap();
        cluster.kill(leader);
        output.read_to_end(&mut answers).unwrap();
    });
    assert!(child.wait().unwrap().success());
    assert!(text(&answers).lines().map(|sum| sum.parse::<usize>().unwrap()).eq(1..=COUNT));
}

#[test]
fn no_message_repeats_a_secret() {
    let cluster = Processes::start(1);
    let script = "PASSWORD=hunter2\nhunter2\nPUT\tk\thunter2\nPUT k=hunter2\nADD k hunter2\nPING my hunter2\n\
                  TTL hunter2 PUT k v\nIF hunter2 PUT k v\nABORT\n\"token\":\"a\\nhunter2\"\nPUT k hunter2\n\
                  IF ABSENT PUT k hunter2\nIF VALUE \"hunter22\" PUT k v\nTXN\nhunter2\nCOMMIT\nPUTT k v\nkeys k\n\
                  TXN\nADD k hunter2\n";
    let output = run(&cluster, &["client"], script);
    let said = format!("{}{}", text(&output.stdout), text(&output.stderr));
    assert!(!said.contains("hunter"), "{said}");
    for expected in ["line 2: unknown_command ******* is not", "line 12: IF ABSENT k", "PUTT is", "keys is"] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}
