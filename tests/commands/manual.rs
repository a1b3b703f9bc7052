//! `raftkv manual` on a terminal and in a pipe.

use crate::common::terminal::Terminal;
use crate::common::{RAFTKV, require};

/// `shown` must appear in the output of a shell's `line`, in which MANUAL prints one section.
fn expect(line: &str, shown: &str) {
    let state = tempfile::tempdir().unwrap();
    let line = line.replace("MANUAL", &format!("'{RAFTKV}' manual Coordination.md#Recipes"));
    let mut terminal = Terminal::run(&format!("unset NO_COLOR CLICOLOR PAGER; {line}"), state.path());
    terminal.expect(shown);
    assert_eq!(terminal.end(), Some(0), "{line}");
}

#[test]
fn a_terminal_gets_styles_and_the_pager_but_a_pipe_gets_markdown() {
    require!("script");
    expect("PAGER=cat MANUAL", "\x1b[1mRecipes");
    expect("NO_COLOR=1 PAGER='sed s/^/paged:/' MANUAL", "paged:## Recipes");
    expect("PAGER=true MANUAL | cat", "```sh");
}

#[test]
fn the_text_appears_without_a_pager() {
    require!("script");
    for line in ["PAGER= MANUAL", "PAGER=false MANUAL", "PATH=/nowhere MANUAL", "PAGER=true MANUAL </dev/null"] {
        expect(line, "raftkv lease register");
    }
}
