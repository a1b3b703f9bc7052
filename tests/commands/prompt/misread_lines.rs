//! Lines that could be misread: misplaced options, refused conditions, other protocols, and pasted blocks with an error. None may write.

use crate::common::commands::{run, succeed, text, without_marks};
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, require, temporary_directory};

/// The manual's transaction for `raftkv txn`, which has no line `TXN`.
const BARE_TRANSACTION: &str = "IF VALUE bob owner\rPUT owner eve\rADD handovers 1\rELSE\rGET owner\r";

fn owned_by_ada() -> Processes {
    let cluster = Processes::start(1);
    succeed(&cluster, &["put", "owner", "ada"], "");
    cluster
}

fn all_keys(cluster: &Processes) -> String {
    without_marks(succeed(cluster, &["export"], ""))
}

fn pasted(block: &str) -> String {
    format!("\x1b[200~{block}\x1b[201~\r")
}

#[test]
fn a_terminal_sends_no_line_with_a_misplaced_option() {
    require!("script");
    let (cluster, state) = (owned_by_ada(), temporary_directory());
    let mut terminal = Terminal::open(&cluster, state.path());
    for (line, right_form) in [
        ("put owner bob --if-absent", "IF ABSENT PUT key value"),
        ("put --if-absent owner bob", "IF ABSENT PUT key value"),
        ("TTL 1h PUT owner bob IF ABSENT", "IF ABSENT PUT key value"),
        ("TRACE PUT owner bob EX 30", "TTL 30s PUT key value"),
    ] {
        terminal.type_in(&format!("{line}\r"));
        terminal.expect("ERR bad_arguments the line was not sent");
        terminal.expect(right_form);
    }
    terminal.type_in("TXN\rPUT other 1\rPUT owner bob TTL 30s\rCOMMIT\r");
    terminal.expect("nothing was done, because line 2 after TXN is refused");
    assert_eq!(all_keys(&cluster), "PUT owner ada\n");

    terminal.type_in("PUT owner \"bob --if-absent\"\r");
    terminal.expect("OK");
    terminal.type_in("IF EXISTS PUT owner 'eve'\r");
    terminal.expect("the value keeps its quotes");
    terminal.expect("OK");

    let mut terminal = Terminal::run(&format!("{RAFTKV} txn --server {}", cluster.address(1)), state.path());
    terminal.expect("Ctrl-D");
    terminal.type_in("PUT owner bob --ttl 30s\n\x04");
    terminal.expect("TTL 30s PUT key value");
    assert_eq!(terminal.end(), Some(1));
    assert_eq!(text(&succeed(&cluster, &["get", "--raw", "owner"], "")), "'eve'");
}

#[test]
fn a_script_refuses_a_misplaced_option_without_showing_its_value() {
    let cluster = owned_by_ada();
    let line = "PUT owner secret --if-absent\n";
    for (command, script) in [
        ("client", format!("GET owner\n{line}")),
        ("client", format!("TXN\n{line}PUT other 1\nCOMMIT\n")),
        ("txn", format!("PUT other 1\n{line}")),
    ] {
        let done = run(&cluster, &[command], script);
        let said = text(&done.stderr);
        assert!(done.status.code() == Some(1) && said.contains("line 2") && said.contains("IF ABSENT PUT"), "{done:?}");
        assert!(!said.contains("secret"), "{said}");
        assert_eq!(all_keys(&cluster), "PUT owner ada\n");
    }
}

#[test]
fn exported_words_of_options_are_stored_again() {
    // An older version has written these lines without quotes.
    let cluster = Processes::start(1);
    succeed(&cluster, &["import"], "PUT --ttl 1\nPUT nx a b\nPUT owner bob --if-absent\nPUT session v EX 30\n");
    let exported = all_keys(&cluster);
    assert!(exported.contains("PUT owner \"bob --if-absent\"\n"), "{exported}");
    for command in ["client", "txn"] {
        let target = Processes::start(1);
        succeed(&target, &[command], &exported);
        assert_eq!(all_keys(&target), exported, "{command}");
    }
}

#[test]
fn a_script_runs_no_write_after_a_refused_line_that_it_depends_on() {
    let cluster = owned_by_ada();
    let etcdctl = "value(\"owner\") = \"bob\"\n\nput owner eve\n\nput owner nobody\n\n";
    for script in [
        &BARE_TRANSACTION.replace('\r', "\n"),
        "BEGIN\nDELETE owner\nPUTT a 1\nCOMMIT\n",
        etcdctl,
        "IF BYTES put mode\nDELETE owner\n",
        "IF EXISTS PUT k v --ttl 1s\nDELETE owner\n",
        "SELECT 1\nDELETE owner\n",
    ] {
        let done = run(&cluster, &["client"], script);
        assert!(done.status.code() == Some(1) && text(&done.stderr).contains("send ABORT"), "{done:?}");
        assert_eq!(all_keys(&cluster), "PUT owner ada\n");
    }
}

#[test]
fn a_file_in_the_protocol_of_redis_runs_no_value() {
    let cluster = owned_by_ada();
    for first_line in ["", "SELECT 0\r\n", "TXN\r\n"] {
        let load = format!("{first_line}*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$20\r\nCOMMIT\r\ndelete owner\r\n");
        let done = run(&cluster, &["client"], load);
        assert!(done.status.code() == Some(1) && text(&done.stderr).contains("redis-cli --pipe"), "{done:?}");
        assert_eq!(all_keys(&cluster), "PUT owner ada\n");
    }
}

#[test]
fn a_script_runs_no_line_of_a_value_with_line_ends() {
    let cluster = owned_by_ada();
    for first_lines in ["PUT note \"first line\n", "SELECT 0\r\nSET k \"a\n", "TXN\nPUT k \"a\n", "set k 0 0 13\r\n"] {
        let done = run(&cluster, &["client"], format!("{first_lines}ABORT\nDELETE owner\nlast\"\n"));
        assert!(done.status.code() == Some(1) && text(&done.stderr).contains("none of them runs"), "{done:?}");
        assert_eq!(all_keys(&cluster), "PUT owner ada\n");
    }
}

#[test]
fn a_terminal_goes_on_after_an_open_quote() {
    require!("script");
    let (cluster, state) = (owned_by_ada(), temporary_directory());
    let mut terminal = Terminal::open(&cluster, state.path());
    terminal.type_in("PUT note \"first line\rDELETE owner\rlast\"\rABORT\rPUT after 1\r");
    for answer in ["never closed", "to go on, send ABORT", "aborted", "OK"] {
        terminal.expect(answer);
    }
    assert_eq!(all_keys(&cluster), "PUT after 1\nPUT owner ada\n");
}

#[test]
fn a_pasted_block_stops_at_its_first_error() {
    require!("script");
    let (cluster, state) = (owned_by_ada(), temporary_directory());
    let mut terminal = Terminal::open(&cluster, state.path());
    terminal.type_in(&pasted(BARE_TRANSACTION));
    terminal.expect("stops at the error in its line 1; skipped 4 later lines");
    terminal.type_in("ABORT\r");
    terminal.expect("aborted");
    // An unmet condition is no error. A refusal of the node is one, and so is a spoiled transaction.
    terminal.type_in(&pasted("IF ABSENT PUT owner bob\nPUT first 1\nADD owner 1\nPUT second 2\n\n"));
    terminal.expect("stops at the error in its line 3; skipped 1 later line\r");
    terminal.type_in(&pasted("TXN\nWRONG\nPUT owner eve\nCOMMIT\nPUT third 3"));
    terminal.expect("stops at the error in its line 4");
    terminal.expect("raftkv> ");
    assert_eq!(all_keys(&cluster), "PUT first 1\nPUT owner ada\n");
}

#[test]
fn an_unmarked_paste_runs_no_write_without_its_condition() {
    require!("script");
    let (cluster, state) = (owned_by_ada(), temporary_directory());
    let mut terminal = Terminal::open(&cluster, state.path());
    terminal.type_in(&format!("{BARE_TRANSACTION}ABORT\rPUT after 1\r"));
    for answer in ["a condition stands alone only after TXN", "aborted", "OK"] {
        terminal.expect(answer);
    }
    let unfinished = pasted("GTE x\nTXN\nIF VALUE bob owner");
    for condition in ["IF VALUE bob owner # check\r", "IF owner = bob\r", "value(\"owner\") = \"bob\"\r", &unfinished] {
        terminal.type_in(&format!("{condition}PUT owner eve\rABORT\r"));
        terminal.expect("aborted");
    }
    assert_eq!(all_keys(&cluster), "PUT after 1\nPUT owner ada\n");
}
