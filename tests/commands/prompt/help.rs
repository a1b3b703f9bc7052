//! Help at the prompt: Tab completes keys, and hints explain likely mistakes.

use rustix::process::Signal;
use tempfile::TempDir;

use crate::common::terminal::Terminal;
use crate::common::{Processes, lacks, temporary_directory};

/// Starts a cluster of one node, and a prompt for it.
fn prompt() -> Option<(Processes, TempDir, Terminal)> {
    if lacks(&["script"]) {
        return None;
    }
    let cluster = Processes::start(1);
    let state = temporary_directory();
    let terminal = Terminal::open(&cluster, state.path());
    Some((cluster, state, terminal))
}

/// Types `line`, then Tab until `completed` appears. On a busy machine, the cluster may answer too late for the first
/// Tab.
#[track_caller]
fn complete(terminal: &mut Terminal, line: &str, completed: &str) {
    terminal.type_in(line);
    terminal.expect(line);
    (0..100).find(|_| terminal.shows_after("\t", completed)).expect("Tab completes it");
}

#[test]
fn tab_completes_keys() {
    let Some((cluster, _state, mut terminal)) = prompt() else { return };
    let mut client = cluster.client();
    for (key, value) in [("user:alice", "first"), ("user:bob", "second"), ("two words", "third"), ("two\nlines", "4th")]
    {
        client.put(key, value).unwrap();
    }
    for number in 0..150 {
        client.put(format!("item:{number:03}"), "many").unwrap();
    }

    complete(&mut terminal, "GET us", "er:");
    complete(&mut terminal, "b", "ob");
    terminal.type_in("\r");
    terminal.expect("second");
    // Tab adds quotes if a key needs them and the user has not typed the first one.
    complete(&mut terminal, "GET two", "\"two");
    complete(&mut terminal, " ", "words\"");
    terminal.type_in("\r");
    terminal.expect("third");
    complete(&mut terminal, "delete \"two\\n", "lines\"");
    terminal.type_in("\r");
    terminal.expect("OK");
    // The completed text fits all keys, even those that Tab does not show: the first hundred all begin with item:0.
    complete(&mut terminal, "LIST it", "em:");
    terminal.type_in("149\r");
    terminal.expect("\nitem:149\r\n");
    complete(&mut terminal, "PUT user:a", "lice ");
    terminal.type_in("changed\r");
    terminal.expect("OK");
    assert_eq!(&client.get("user:alice").unwrap().unwrap().value[..], b"changed");
}

#[test]
fn a_cluster_that_does_not_answer_leaves_the_prompt_usable() {
    let Some((cluster, _state, mut terminal)) = prompt() else {
        return;
    };
    cluster.client().put("fruit", "apple").unwrap();
    cluster.signal(1, Signal::STOP);
    terminal.type_in("GET fr\tuit");
    terminal.expect("uit");
    cluster.signal(1, Signal::CONT);
    terminal.type_in("\r");
    terminal.expect("apple");
}

#[test]
fn commands_of_other_stores_get_a_hint() {
    let Some((cluster, _state, mut terminal)) = prompt() else { return };
    for (line, hint) in [
        ("SET a 1", "ERR unknown_command SET is not a command; use PUT key value"),
        ("del a", "del is not a command; use DELETE key"),
        ("KEYS *", "use LIST prefix"),
        ("EXISTS a", "use GET key"),
        ("PUT 'a b' c", "the key begins with '"),
        ("PUT greeting 'hello world'", "the value keeps its quotes"),
        ("LIST user*", "LIST user takes all keys that begin with user"),
    ] {
        terminal.type_in(&format!("{line}\r"));
        terminal.expect(hint);
        terminal.expect("> ");
    }
    // The commands ran exactly as they were typed.
    let mut client = cluster.client();
    assert_eq!(&client.get("'a").unwrap().unwrap().value[..], b"b' c");
    assert_eq!(&client.get("greeting").unwrap().unwrap().value[..], b"'hello world'");
}
