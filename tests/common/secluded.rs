//! Runs a test in its own namespaces. For this, the test program starts itself again with only this test.
//!
//! In its namespaces, the test has its own network, mounts and processes, and can change them without any effect
//! outside. The kernel removes all of them with the last process, even if the test was killed. This needs root.

use std::process::{Command, Stdio};

use super::skips::{SKIPPED, print_uncaptured, skip, test_name};

const INSIDE: &str = "RAFTKV_TEST_SECLUDED";

/// Separate mounts and processes. All processes end with the first of them.
pub const MOUNTS: &[&str] = &["--mount", "--pid", "--mount-proc", "--kill-child"];

/// Also a separate network. Even its loopback interface is down at first.
pub const NETWORK: &[&str] = &["--net", "--mount", "--pid", "--mount-proc", "--kill-child"];

/// Runs `inside` in the new namespaces that `world` lists.
pub fn run(world: &[&str], inside: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return inside();
    }
    if let Err(why) = possible(world) {
        return skip(&why);
    }
    let name = test_name();
    let test = std::env::current_exe().expect("a test knows its program");
    let output = Command::new("unshare")
        .args(world)
        .arg(test)
        .args(["--exact", &name, "--nocapture"])
        .env(INSIDE, "1")
        .stdin(Stdio::null())
        .output()
        .expect("unshare starts");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{out}");
    err.lines().filter(|line| line.starts_with(SKIPPED)).for_each(print_uncaptured);
    assert!(output.status.success() && out.contains("1 passed"), "{name} failed in its namespaces:\n{out}\n{err}");
}

fn possible(world: &[&str]) -> Result<(), String> {
    let tried = Command::new("unshare").args(world).arg("true").output();
    let tried = tried.map_err(|_| "there is no unshare (apt-get install util-linux)".to_string())?;
    let said = String::from_utf8_lossy(&tried.stderr);
    match tried.status.success() {
        true => Ok(()),
        false => Err(format!("it needs new namespaces, which only root can create: {}", said.trim())),
    }
}

/// Runs a command that must succeed.
pub fn shell(line: &str) {
    if let Err(why) = try_shell(line) {
        panic!("{why}");
    }
}

/// Runs a command. Spaces separate its arguments. If the command fails, the error is its message.
pub fn try_shell(line: &str) -> Result<(), String> {
    let mut words = line.split_whitespace();
    let program = words.next().expect("a command has a first word");
    let output = Command::new(program).args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{line}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{line}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
