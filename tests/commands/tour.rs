//! A new user's first steps: the demo, its line for another terminal, and the tour of the page `start`.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::{RAFTKV, temporary_directory};

const START: &str = include_str!("../../src/manual/start.md");
/// Other tests load the machine, so each command gets more than its default time.
const WITH_LONG_TIMEOUT: &str = r#"raftkv() { name=$1; shift; command raftkv "$name" --timeout-ms 60000 "$@"; }"#;

/// The tour's blocks of code in this language.
fn blocks(language: &str) -> Vec<&'static str> {
    let (_, rest) = START.split_once("## A tour of the commands\n").expect("the page has the tour");
    let (tour, _) = rest.split_once("\n## ").expect("a section follows the tour");
    let blocks = tour.split("```").skip(1).step_by(2);
    let blocks = Vec::from_iter(blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')));
    assert!(!blocks.is_empty(), "the tour has no block of {language}");
    blocks
}

/// Runs `script` after the demo's line `export`, and returns its output. Each of its commands must succeed.
fn run_in_another_terminal(export: &str, script: &str, folder: &Path) -> String {
    let whole_script = [export, WITH_LONG_TIMEOUT, script].join("\n");
    let output = Command::new("sh").args(["-ec", &whole_script]).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{script}\n{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn take_the_tour(export: &str, folder: &Path) {
    for step in blocks("console").iter().flat_map(|block| block.split("$ ").skip(1)) {
        let (command, shown) = step.split_once('\n').unwrap();
        let output = run_in_another_terminal(export, command, folder);
        match shown.strip_suffix("...\n") {
            Some(beginning) => assert!(output.starts_with(beginning), "{command}: {output}"),
            None => assert_eq!(output, shown, "{command}"),
        }
    }
    for block in blocks("sh") {
        // No person ends the watch, or answers the question of `revert`.
        let commands = Vec::from_iter(block.lines().filter(|line| !line.starts_with("raftkv watch ")));
        run_in_another_terminal(export, &commands.join("\n").replace("raftkv revert ", "raftkv revert --yes "), folder);
    }
    assert_eq!(run_in_another_terminal(export, "raftkv get owner", folder), "bob\n", "the tour undoes its mistake");
}

#[test]
fn the_tour_runs_at_the_demo_after_its_line_export() {
    let directory = temporary_directory();
    let introduction = directory.path().join("introduction");
    let mut demo = Command::new(RAFTKV)
        .args(["demo", "--timeout-ms", "60000", "--data-dir", &directory.path().display().to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(&introduction).unwrap())
        .spawn()
        .unwrap();
    demo.stdin.as_mut().unwrap().write_all(b"PUT greeting hello\n").unwrap();
    demo.stdout.as_mut().unwrap().read_exact(&mut [0; 3]).expect("the demo answers");

    let introduction = fs::read_to_string(introduction).unwrap();
    let export = introduction.lines().find(|line| line.starts_with("  export RAFTKV_SERVERS=")).expect(&introduction);
    assert_eq!(run_in_another_terminal(export, "raftkv get greeting", directory.path()), "hello\n");
    take_the_tour(export, directory.path());
    drop(demo.stdin.take());
    assert_eq!(demo.wait().unwrap().code(), Some(0));

    for text in [introduction, fs::read_to_string(directory.path().join("node1.log")).unwrap()] {
        let notes = text.lines().filter(|line| line.contains("unoptimised") && line.contains("--release"));
        assert_eq!(notes.count(), usize::from(cfg!(debug_assertions)), "{text}");
    }
}
