//! Input that would do something else than its author thinks.

use rustix::process::Signal;

use crate::common::commands::succeed;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, has, skip, temporary_directory};

const REFUSAL: &str = "the terminal truncates a line after 4095 bytes";

fn stored_bytes(cluster: &Processes, key: &str) -> usize {
    succeed(cluster, &["get", "--raw", key], "").len()
}

#[test]
fn a_line_that_the_terminal_has_truncated_is_refused() {
    if !cfg!(target_os = "linux") || !has("script") {
        return skip("script (util-linux) is not installed");
    }
    let cluster = Processes::start(1);
    let state = temporary_directory();
    let start = |before: &str, command: &str| {
        let line = format!("stty -echo; echo ready; {before} {RAFTKV} {command} --server {}", cluster.address(1));
        let mut terminal = Terminal::run(&line, state.path());
        terminal.expect("ready");
        terminal
    };
    let long = format!("PUT long {}\n", "x".repeat(6000));

    for term in ["dumb", "EMACS"] {
        let mut terminal = start(&format!("TERM={term}"), "client");
        terminal.type_in(&long);
        terminal.expect(REFUSAL);
        // Ctrl-D passes on a part of a line. Its rest must not run as a command.
        terminal.type_in(&format!("{}\x04PUT long rest\n", long.trim_end()));
        terminal.expect(REFUSAL);
        terminal.type_in(&format!("TXN\nPUT long short\n{long}COMMIT\n"));
        terminal.expect("this transaction will not run");
        terminal.type_in(&format!("PUT fits {}\n", "x".repeat(4085)));
        terminal.expect("OK");
        assert_eq!([stored_bytes(&cluster, "long"), stored_bytes(&cluster, "fits")], [0, 4085]);
    }
    for command in ["put long -", "txn", "import"] {
        let mut terminal = start("", command);
        terminal.type_in(&format!("{long}PUT long short\n\x04"));
        terminal.expect(REFUSAL);
        assert_eq!((terminal.end(), stored_bytes(&cluster, "long")), (Some(1), 0), "{command}");
    }

    // With the line editor, a line arrives whole, even if it is typed while a command runs.
    let mut terminal = start("", "client --timeout-ms 60000");
    terminal.expect("> ");
    cluster.signal(1, Signal::STOP);
    terminal.type_in("GET fits\r");
    terminal.expect("\n");
    terminal.type_in(&long);
    // The terminal needs a moment to take the line.
    assert!(!terminal.shows_after("", "OK"));
    cluster.signal(1, Signal::CONT);
    terminal.expect("OK");
    assert_eq!(stored_bytes(&cluster, "long"), 6000);
}
