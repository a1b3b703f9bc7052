//! The words `(nil)` and `(empty)`: a person sees them, and a script must not take them for data.

use crate::common::commands::{run, succeed, text};
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, require, temporary_directory};

/// Commands that find nothing in an empty cluster, and their words at a terminal.
const COMMANDS: [(&str, &str); 12] = [
    ("get k", "(nil)"),
    ("get --revision 0 k", "(nil)"),
    ("delete k", "(nil)"),
    ("delete --if-absent k", "(nil)"),
    ("expiry k", "(nil)"),
    ("lease show 7", "(nil)"),
    ("lock a --holder", "(nil)"),
    ("elect a --holder", "(nil)"),
    ("list", "(empty)"),
    ("list --values", "(empty)"),
    ("lease list", "(empty)"),
    ("history k", "(empty)"),
];

#[test]
fn a_command_that_finds_nothing_prints_nothing_into_a_pipe() {
    let cluster = Processes::start(1);
    for (command, _) in COMMANDS {
        let output = run(&cluster, &Vec::from_iter(command.split(' ')), "");
        assert_eq!((output.status.code(), text(&output.stdout)), (Some(0), ""), "{command}");
    }
    assert_eq!(text(&succeed(&cluster, &["list", "--count"], "")), "0\n");
}

#[test]
fn a_terminal_shows_that_a_command_has_found_nothing() {
    require!("script");
    let (cluster, state) = (Processes::start(1), temporary_directory());
    for (command, word) in COMMANDS {
        Terminal::run(&format!("{RAFTKV} {command} --server {}", cluster.address(1)), state.path()).expect(word);
    }
}

#[test]
fn each_line_of_a_script_or_a_transaction_keeps_its_answer() {
    let cluster = Processes::start(1);
    let answers = succeed(&cluster, &["client"], "GET k\nDELETE k\nEXPIRY k\nLIST\nSCAN\nHISTORY k\n");
    assert_eq!(text(&answers), "(nil)\n(nil)\n(nil)\n(empty)\n(empty)\n(empty)\n");
    assert_eq!(text(&succeed(&cluster, &["txn"], "DELETE k\n")), "committed\n(nil)\nEND\n");
}
