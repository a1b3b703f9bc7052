//! The prompt in a pseudo-terminal, from the first line to the history of the next session.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::common::terminal::Terminal;
use crate::common::{Processes, require, temporary_directory};

#[test]
fn the_prompt_edits_remembers_completes_and_follows_the_leader() {
    require!("script");
    let mut cluster = Processes::start(3);
    let state = temporary_directory();

    let mut terminal = Terminal::open(&cluster, state.path());
    terminal.type_in("PUT fruit ripe apple\r");
    terminal.expect("OK");
    terminal.type_in("GET fruit\r");
    terminal.expect("ripe apple");
    terminal.type_in("GET nothing\r");
    terminal.expect("(nil)");
    terminal.type_in("STATUS\r");
    terminal.expect("Serving; ");

    // Tab completes commands.
    terminal.type_in("DEL\t");
    terminal.expect("DELETE ");
    // Ctrl-C discards the line, and the prompt continues.
    terminal.type_in("\x03");
    terminal.expect("> ");
    terminal.type_in("GET fruit\r");
    terminal.expect("ripe apple");

    // Each pasted line is a command. Some terminals mark pasted text, others don't.
    terminal.type_in("\x1b[200~PUT pasted one\nGET pasted\n\x1b[201~\r");
    terminal.expect("OK\r\none\r\n");
    terminal.type_in("PUT pasted two\rGET pasted\rPUT pasted three\rGET pasted\r");
    for answer in ["OK\r\n", "\ntwo\r\n", "OK\r\n", "\nthree\r\n"] {
        terminal.expect(answer);
    }

    // Control characters are printed in quotes, so that they have no effect on the terminal.
    terminal.type_in("PUT bell \"\\x07\\x1b[2J\"\r");
    terminal.expect("OK");
    terminal.type_in("GET bell\r");
    terminal.expect("\"\\x07\\x1b[2J\"");

    // A line that is not UTF-8 is discarded as a whole, and the session continues. The last of these lines is longer
    // than one read.
    let long = [b"PUT caf\xe9", &[b' '; 2000][..], b"DELETE fruit\r"].concat();
    for line in [&b"GET \xe9\r"[..], b"PUT fruit \xff\r", &long] {
        terminal.send(line);
        terminal.expect("not UTF-8");
        terminal.expect("> ");
    }
    terminal.type_in("GET fruit\r");
    terminal.expect("ripe apple");

    // The leader is killed during the session. Another node answers the next commands.
    let leader = cluster.leader();
    cluster.kill(leader);
    terminal.type_in("GET fruit\r");
    terminal.expect("ripe apple");
    terminal.type_in("PUT fruit pear\r");
    terminal.expect("OK");
    cluster.spawn(leader);

    // The session remembers a write, although the file lacks it.
    terminal.type_in("\x1b[A");
    terminal.expect("PUT fruit pear");
    terminal.type_in("\r");
    terminal.expect("OK");

    // Ctrl-D ends the session with exit status 0.
    terminal.type_in("\x04");
    assert_eq!(terminal.end(), Some(0));

    // The next session has the history, and only the owner can read the file.
    let history = state.path().join("raftkv/history");
    let mode = fs::metadata(&history).expect("the history is kept").permissions().mode() & 0o777;
    assert_eq!(mode, 0o600, "the history has mode {mode:o}");
    let saved = fs::read_to_string(&history).unwrap();
    assert!(!saved.contains("apple") && !saved.contains("pear"), "{saved}");
    let mut terminal = Terminal::open(&cluster, state.path());
    terminal.type_in("\x1b[A");
    terminal.expect("GET fruit");
    terminal.type_in("\x03");
    terminal.expect("> ");
    terminal.type_in("QUIT\r");
    assert_eq!(terminal.end(), Some(0));
}
