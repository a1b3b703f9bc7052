//! `history`, `diff` and `revert`.

mod looking;
mod reverting;
mod reverting_ttls;

use std::process::{Command, Output};

use crate::common::Processes;
use crate::common::commands::{command, finish, text};

/// The words of `line` are separated by spaces, and `_` stands for a space within a word.
fn raftkv(cluster: &Processes, line: &str) -> Command {
    let words: Vec<String> = line.split(' ').map(|word| word.replace('_', " ")).collect();
    let mut command = command(&cluster.addresses(), &words.iter().map(String::as_str).collect::<Vec<_>>());
    command.args(["--timeout-ms", "60000"]).current_dir(cluster.directory.path()).env("TZ", "IST-5:30");
    command
}

fn said(output: &Output) -> String {
    format!("{}{}", text(&output.stdout), text(&output.stderr))
}

/// Returns both outputs.
#[track_caller]
fn expect(cluster: &Processes, line: &str, status: i32) -> String {
    let output = finish(raftkv(cluster, line).spawn().unwrap(), b"");
    assert_eq!(output.status.code(), Some(status), "{line}: {}", said(&output));
    said(&output)
}

#[track_caller]
fn assert_has(said: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(said.contains(part), "{part:?} is missing in:\n{said}"));
}

#[track_caller]
fn write(cluster: &Processes, lines: &str) {
    let output = finish(raftkv(cluster, "client").spawn().unwrap(), lines.as_bytes());
    assert!(output.status.success(), "{}", said(&output));
}

fn objects(said: &str) -> Vec<serde_json::Value> {
    said.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap()).collect()
}
