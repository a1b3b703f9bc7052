//! The same commands on a line, in a script, at the prompt and on the command line.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use raftkv::api::{Action, Condition, KeyRange, Scan, Transaction};
use raftkv::base::Revision;
use raftkv::base::limits::{TRANSACTION_BYTES_MAX, VALUE_BYTES_MAX};
use serde_json::{Value, json};

use crate::common::commands::{run, succeed, text};
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, require};

fn netcat(cluster: &Processes, node: usize, lines: &str) -> String {
    let mut stream = TcpStream::connect(cluster.address(node)).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.write_all(lines.as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).unwrap();
    answers
}

/// In the conversation, `>` marks a command, an error is cut short, and `(END)` stands for `end_of_listing`.
fn converse(end_of_listing: &str, ask: impl Fn(&str) -> String) {
    let conversation = include_str!("conversation.txt").replace("SESSION", ask("SESSION\n").trim());
    let conversation = conversation.replace("(END)\n", end_of_listing);
    let (commands, expected): (Vec<_>, Vec<_>) = conversation.lines().partition(|line| line.starts_with("> "));
    let answers = ask(&commands.iter().map(|line| format!("{}\r\n", &line[2..])).collect::<String>());
    for (answer, expected) in answers.lines().zip(&expected) {
        let is_right = answer == *expected || (expected.starts_with("ERR") && answer.starts_with(expected));
        assert!(is_right, "{answer:?} in place of {expected:?}:\n{answers}");
    }
    assert_eq!(answers.lines().count(), expected.len(), "{answers}");
    assert_eq!(ask("COUNT\n"), "1\n");
}

#[test]
fn a_follower_answers_all_lines() {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    converse("END\n", |lines| netcat(&cluster, follower, lines));
}

#[test]
fn a_script_gets_the_same_answers() {
    let cluster = Processes::start(1);
    converse("", |lines| text(&run(&cluster, &["client"], lines).stdout).to_string());
}

#[test]
fn the_prompt_shows_an_open_transaction_and_its_faulty_line() {
    require!("script");
    let cluster = Processes::start(1);
    let mut terminal = Terminal::open(&cluster, cluster.directory.path());
    for (line, answer, prompt) in [
        ("TXN\r", "", "txn> "),
        ("PUTT k v\r", "this transaction will not run", "txn> "),
        ("COMMIT\r", "ERR unknown_command", "raftkv> "),
        ("IF EXISTS PUT k v\r", "IF EXISTS k does not hold: the key is absent", "raftkv> "),
    ] {
        terminal.type_in(line);
        terminal.expect(answer);
        terminal.expect(prompt);
    }
}

#[test]
fn commands_print_results_and_explain_unmet_conditions() {
    let cluster = Processes::start(1);
    let session = text(&succeed(&cluster, &["session"], "")).trim().to_string();
    let once = format!("add --once {session}:1 n -5");
    for (command, input, status, stdout, stderr) in [
        ("put --if-absent k one", "", 0, "OK\n", ""),
        ("put --if-absent k two", "", 6, "(unmet)\n", "IF ABSENT k does not hold: the key has revision 1"),
        ("put --if-revision 1 --if-version 1 k two", "", 0, "OK\n", ""),
        ("delete --if-value one k", "", 6, "(unmet)\n", "IF VALUE ... k does not hold: the key has revision 2"),
        ("get --revision 1 k", "", 0, "one\n", ""),
        ("get --revision 9 k", "", 1, "", "revision_future"),
        (&once, "", 0, "-5\n", ""),
        (&once, "", 0, "-5\n", ""),
        ("add k 1", "", 1, "", "not_a_number"),
        ("list --values --reverse", "", 0, "n -5\nk two\n", ""),
        ("list --values --null --revision 1", "", 0, "k\0one\0", ""),
        ("list --count --before n", "", 0, "1\n", ""),
        ("list --values -e x", "", 5, "", ""),
        ("txn", "\u{feff}IF EXISTS k\r\n\tADD n 6\r\nGET k", 0, "committed\n1\ntwo\nEND\n", ""),
        ("txn", "TXN\nIF ABSENT k\nELSE\nGET n\nCOMMIT\n", 6, "unmet\n1\nEND\n", "IF ABSENT k does not hold"),
        ("txn", "TXN\nDELETE k\n", 1, "", "no COMMIT"),
        ("txn", "DELETE k\n\nPUT n\n", 1, "", "line 3: PUT requires a value"),
        ("txn", "DELETE k\nCOMMIT\nDELETE n\n", 1, "", "line 3"),
        ("txn", "", 1, "", "empty"),
        ("delete --prefix --if-exists k", "", 2, "", "cannot be used with"),
        ("delete --prefix k", "", 0, "1\n", ""),
        ("delete -e a --before n", "", 5, "", ""),
    ] {
        let output = run(&cluster, &command.split(' ').collect::<Vec<_>>(), input);
        let said = text(&output.stderr);
        assert_eq!((output.status.code(), text(&output.stdout)), (Some(status), stdout), "{command} {input}: {said}");
        assert!(said.contains(stderr) && said.is_empty() == stderr.is_empty(), "{command} {input}: {said}");
    }
    let output = run(&cluster, &["txn", "--json"], "IF VERSION 9 n\nELSE\nADD n 1\n");
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    let fields = json!([answer["committed"], answer["unmet"]["value"], answer["results"][0]["number"]]);
    assert_eq!(fields, json!([false, "1", 2]), "{answer}");
}

#[test]
fn an_inspection_shows_a_transaction_as_its_lines() {
    let mut cluster = Processes::start(1);
    let lines = "IF VALUE != \"a b\" k\nIF CREATED 3 k\nPUT k v\nADD n -1\nELSE\nRANGE DELETE a b\nGET k\n";
    run(&cluster, &["txn"], lines);
    cluster.stop(1);
    let mut inspect = std::process::Command::new(RAFTKV);
    let shown = inspect.arg("inspect").arg(cluster.data_dir(1)).args(["--entries", "--show-data"]).output().unwrap();
    let shown = text(&shown.stdout).replace("  ", "");
    assert!(shown.contains(&format!("TXN\n{lines}COMMIT\n(write 1 of session ")), "{shown}");
}

#[test]
fn all_pages_of_a_scan_show_one_revision() {
    let cluster = Processes::start(1);
    let pairs: String = (0..10_000).map(|number| format!("k{number:04} {number:0100}\n")).collect();
    succeed(&cluster, &["client"], pairs.replace('k', "PUT k"));
    assert!(netcat(&cluster, 1, "SCAN k\nCOUNT k\n") == format!("{pairs}END\n10000\n"));
    let (mut reader, mut writer, mut keys) = (cluster.client(), cluster.client(), 0);
    let with_condition =
        Transaction::new().when(Condition::absent("a")).then(Action::DeleteRange(KeyRange::prefix("k")));
    let refusal = writer.transact(with_condition).unwrap_err();
    assert!(refusal.code() == "too_many_keys" && refusal.message().contains("without conditions"), "{refusal}");
    for (digit, page) in (0..10).rev().zip(reader.scan(Scan::pairs(KeyRange::default()), None)) {
        keys += page.unwrap().1.count;
        assert_eq!(writer.delete_range(KeyRange::prefix(format!("k{digit}"))), Ok(1000));
    }
    assert_eq!((keys, reader.count(KeyRange::default(), Some(Revision(10_002)))), (10_000, Ok(8000)));
    assert!(text(&succeed(&cluster, &["list", "--values", "--revision", "10000"], "")) == pairs);
}

#[test]
fn the_largest_transaction_fits_an_entry_and_a_larger_one_is_refused() {
    let cluster = Processes::start(1);
    let with = |bytes| {
        Transaction::new()
            .when(Condition::value("k", vec![1; bytes]))
            .otherwise(Action::put("k", vec![2; VALUE_BYTES_MAX]))
    };
    let space = TRANSACTION_BYTES_MAX - with(0).cost_bytes();
    assert_eq!(cluster.client().transact(with(space)).unwrap().revision, Revision(1));
    assert_eq!(cluster.client().transact(with(space + 1)).unwrap_err().code(), "transaction_too_large");
    let half = "v".repeat(TRANSACTION_BYTES_MAX / 2);
    let answer = netcat(&cluster, 1, &format!("TXN\nIF VALUE != {half} k\nPUT a {half}\nPUT b 1\nCOMMIT\nCOUNT\n"));
    assert!(answer.starts_with("ERR transaction_too_large") && answer.ends_with("\n1\n"), "{answer}");
}

#[test]
fn pipelined_transactions_get_all_their_large_answers() {
    let cluster = Processes::start(1);
    cluster.client().put("large", vec![b'v'; VALUE_BYTES_MAX]).unwrap();
    let lines = "GET absent\n".repeat(20) + &"TXN\nADD n 1\nGET large\nCOMMIT\n".repeat(80);
    assert_eq!(netcat(&cluster, 1, &lines).lines().filter(|line| *line == "END").count(), 80);
}

#[test]
fn each_budget_trims_the_history_and_the_error_names_the_oldest_revision() {
    for option in ["--history-mib", "--history-seconds"] {
        let cluster = Processes::start_with(1, &[option, "1"]);
        let mut client = cluster.client();
        client.put("unchanged", "v").unwrap();
        (0..2).for_each(|_| assert!(client.put("k", vec![0; VALUE_BYTES_MAX]).is_ok()));
        eventually(&format!("{option} trims the history"), || client.get_at("unchanged", Revision(2)).is_err());
        let error = client.get_at("k", Revision(2)).unwrap_err();
        assert!(error.code() == "revision_compacted" && error.message().ends_with("left is 3"), "{error}");
    }
}
