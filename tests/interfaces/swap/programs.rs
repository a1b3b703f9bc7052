//! Runs a member with the real etcd and with raftkv in turns.

use std::process::Command;

use raftkv::disk::LOG_FENCE;
use serde_json::Value;

use super::{Member, start_all};
use crate::common::{eventually, lacks, skip};

pub fn lacks_etcd() -> bool {
    lacks(&["etcd", "etcdctl"])
}

pub fn as_etcd(member: &mut Member) -> &mut Member {
    member.program = "etcd".into();
    member
}

pub fn as_raftkv(member: &mut Member) -> &mut Member {
    member.program = member.dir().join("etcd");
    member
}

pub fn start_etcd(members: &mut [Member]) {
    members.iter_mut().for_each(|member| _ = as_etcd(member));
    start_all(members);
}

pub fn start_raftkv(members: &mut [Member]) {
    members.iter_mut().for_each(|member| _ = as_raftkv(member));
    start_all(members);
}

pub fn stop_all(members: &mut [Member]) {
    members.iter_mut().for_each(|member| _ = member.stop());
}

pub fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// A write can fail while etcd elects a leader.
pub fn put(member: &Member, key: &str) {
    eventually("etcd takes a write", || member.try_etcdctl(&["put", key, "value"]).status.success());
}

/// The revision, and all keys with their revisions and leases.
pub fn content(member: &Member, options: &[&str]) -> (u64, Value) {
    let answer = member.etcdctl(&[&["get", "", "--prefix", "--write-out=json"], options].concat());
    let answer: Value = serde_json::from_str(&answer).unwrap();
    (answer["header"]["revision"].as_u64().unwrap(), answer["kvs"].clone())
}

/// Runs a script in the member's working directory.
pub fn shell(member: &Member, script: &str) {
    run(Command::new("sh").args(["-ec", script]).current_dir(member.dir()));
}

/// The block of shell commands that contains `word` on a page of the manual.
pub fn commands_in(page: &str, word: &str) -> &'static str {
    let page = raftkv::manual::PAGES.iter().find(|known| known.name == page).unwrap();
    let mut blocks = page.text.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    blocks.find(|block| block.contains(word)).unwrap()
}

/// The manual's script that undoes an interrupted takeover. Its argument is the directory of `--wal-dir`.
pub const UNDO_TAKEOVER: &str = include_str!("../../../src/manual/examples/undo-takeover.sh");

pub fn assert_etcd_fails(member: &mut Member) {
    let log = as_etcd(member).refusal();
    let fences = [
        "failed to create snapshot directory",
        "create snapshot directory error",
        "member and proxy",
        "not a directory",
    ];
    let mut last_lines = log.lines().rev().take(3);
    assert!(fences.iter().any(|fence| log.contains(fence)) || last_lines.any(|line| line.contains(LOG_FENCE)), "{log}");
    as_raftkv(member);
}

pub fn lacks_strace() -> bool {
    let traced = Command::new("strace").args(["-D", "-o", "/dev/null", "true"]).status();
    let is_missing = !traced.is_ok_and(|status| status.success());
    if is_missing {
        skip("there is no strace that may trace here");
    }
    is_missing
}

/// Starts raftkv under strace, which kills it just before its main thread makes one of the system `calls` for the `number`th time.
pub fn spawn_until_call(member: &mut Member, calls: &str, number: usize) {
    spawn_under_strace(member, &[], calls, &format!("signal=KILL:when={number}"));
}

/// Starts raftkv under strace, which injects `fault` into the system `calls` of its main thread on `name` in the data directory.
pub fn spawn_with_fault_at(member: &mut Member, name: &str, calls: &str, fault: &str) {
    let path = member.data_dir().join(name).display().to_string();
    spawn_under_strace(member, &["-P", &path], calls, fault);
}

fn spawn_under_strace(member: &mut Member, options: &[&str], calls: &str, fault: &str) {
    let node = as_raftkv(member).command_with_flags();
    let mut command = Command::new("strace");
    command.args(options).args(["-D", "-qq", "-o", "/dev/null", "-e", &format!("trace={calls}"), "-e"]);
    command.arg(format!("inject={calls}:{fault}")).arg(node.get_program()).args(node.get_args());
    command.current_dir(member.dir()).env_remove("RUST_LOG").env("RAFTKV_NODE_SEGMENT_MIB", "4");
    member.spawn_command(command);
}
