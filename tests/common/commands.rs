//! Runs a command of `raftkv` against a cluster, with a text as its input.

use std::io::Write;
use std::process::{Child, Command, Output, Stdio};

use super::{Processes, RAFTKV};

pub fn command(servers: &[String], arguments: &[&str]) -> Command {
    let mut command = Command::new(RAFTKV);
    command.args(arguments).env_remove("RAFTKV_SERVERS").arg("--server").arg(servers.join(","));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a command whose standard input is a pipe.
pub fn run(cluster: &Processes, arguments: &[&str], input: impl AsRef<[u8]>) -> Output {
    finish(command(&cluster.addresses(), arguments).spawn().expect("it starts"), input.as_ref())
}

pub fn finish(mut child: Child, input: &[u8]) -> Output {
    let mut stdin = child.stdin.take().expect("it is piped");
    std::thread::scope(|scope| {
        // Ignores an error, because the command may end before it has read everything.
        scope.spawn(move || drop(stdin.write_all(input)));
        child.wait_with_output().expect("it ends")
    })
}

/// The output of a command that succeeds and reports nothing.
pub fn succeed(cluster: &Processes, arguments: &[&str], input: impl AsRef<[u8]>) -> Vec<u8> {
    let output = run(cluster, arguments, input);
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), ""), "{arguments:?}");
    output.stdout
}

pub fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("it is text")
}

/// The lines of an export without the white space that marks its start and its end.
pub fn without_marks(export: impl AsRef<[u8]>) -> String {
    let lines = text(export.as_ref()).lines().filter(|line| !line.trim().is_empty());
    lines.map(|line| format!("{}\n", if line.trim_start().starts_with('{') { line.trim() } else { line })).collect()
}
