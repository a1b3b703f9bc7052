//! Real client libraries find the leader by Sentinel, and survive its loss. `tools/release/clients` installs the libraries.

use std::io::BufReader;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use rustix::process::{Signal, WaitId, WaitIdOptions, waitid};

use crate::access::guarded::{Guarded, PASSWORD, tenant};
use crate::common::talk::{Running, Talk};
use crate::common::{Processes, WAIT_MAX};
use crate::compatibility::libraries::installed;

const REDIS_PY: [&str; 2] = ["python/bin/python", "with_sentinel.py"];
const IOREDIS: [&str; 2] = ["node", "with_sentinel.mjs"];

/// Starts a program of `programs/`, which answers each line of its input. Its errors go to the test's output.
fn start(cluster: &mut Processes, [interpreter, program]: [&str; 2], variables: &[(&str, &str)]) -> Running {
    // The leader is the first sentinel, so the client must also give up a sentinel.
    let mut sentinels = cluster.addresses();
    sentinels.rotate_left(cluster.leader() - 1);
    let (own, other) = UnixStream::pair().unwrap();
    own.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let end = || OwnedFd::from(other.try_clone().unwrap());
    // `env` finds a relative interpreter in the new directory.
    let mut command = Command::new("env");
    command.args([interpreter, program]).current_dir(installed());
    command.env("SENTINELS", sentinels.join(",")).envs(variables.iter().copied());
    Running { process: command.stdin(end()).stdout(end()).spawn().unwrap(), talk: Talk(BufReader::new(own)) }
}

#[track_caller]
fn finish(mut program: Running) {
    program.talk.0.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(program.end(), (Some(0), String::new()));
}

/// Lets the program write its key number `count`, and returns the node that it has used.
#[track_caller]
fn write(program: &mut Running, count: usize) -> usize {
    let answer = program.talk.say(&format!("key{count}")).line();
    let node = answer.strip_prefix(&format!("{count} keys at node ")).and_then(|node| node.parse().ok());
    node.unwrap_or_else(|| panic!("write {count} gets {answer:?}"))
}

/// Freezes the master of the program, and later kills its next master.
fn survive(cluster: &mut Processes, program: [&str; 2], variables: &[(&str, &str)]) {
    let mut program = start(cluster, program, variables);
    let frozen = write(&mut program, 1);
    cluster.signal(frozen, Signal::STOP);
    // The node can still answer until all its threads have stopped.
    waitid(WaitId::Pid(cluster.pid(frozen)), WaitIdOptions::STOPPED).unwrap();
    let killed = write(&mut program, 2);
    assert_ne!(killed, frozen);
    cluster.signal(frozen, Signal::CONT);
    cluster.converge();
    cluster.kill(killed);
    assert_ne!(write(&mut program, 3), killed);
    finish(program);
}

fn survive_with_login(program: [&str; 2]) {
    let mut guarded = Guarded::start(3);
    guarded.root.add_user(tenant("shop"));
    survive(&mut guarded.site.cluster, program, &[("LOGIN_NAME", "shop"), ("LOGIN_PASSWORD", PASSWORD)]);
    assert!(guarded.site.cluster.client().get("shop/key3").unwrap().is_some());
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redis_py_survives_a_frozen_and_a_killed_leader() {
    survive(&mut Processes::start(3), REDIS_PY, &[]);
}

#[test]
#[ignore = "needs tools/release/clients"]
fn redis_py_with_a_login_survives_a_frozen_and_a_killed_leader() {
    survive_with_login(REDIS_PY);
}

#[test]
#[ignore = "needs tools/release/clients"]
fn ioredis_survives_a_frozen_and_a_killed_leader() {
    survive(&mut Processes::start(3), IOREDIS, &[]);
}

#[test]
#[ignore = "needs tools/release/clients"]
fn ioredis_with_a_login_survives_a_frozen_and_a_killed_leader() {
    survive_with_login(IOREDIS);
}

#[test]
#[ignore = "needs tools/release/clients"]
fn a_killed_leader_causes_no_second_holder_of_a_lock_and_no_excess_over_a_limit() {
    let mut cluster = Processes::start(3);
    let mut rivals = start(&mut cluster, ["python/bin/python", "with_rivals.py"], &[]);
    rivals.talk.say("before the kill").hear("competing");
    let leader = cluster.leader();
    cluster.kill(leader);
    rivals.talk.say("after the kill").hear("competing");
    finish(rivals);
}
