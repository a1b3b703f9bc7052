//! Shows the demo's nodes, and commands to try. Prints to standard error, so that standard output contains only answers.

use std::path::Path;

use raftkv_base::NodeId;
use raftkv_base::words::shell_word;

use super::nodes::{Nodes, Plan};
use crate::arguments::client::SERVERS_VARIABLE;

/// `pages` has the address of each node's HTTP port.
pub fn print(program: &Path, plans: &[Plan], pages: &[String], leader: NodeId, nodes: &Nodes) {
    let nodes_run = match plans.len() {
        1 => "1 node runs on this machine and ends".to_string(),
        count => format!("{count} nodes run on this machine and end"),
    };
    eprintln!("{nodes_run} with this demo:");
    for plan in plans {
        let pid = nodes.pid(plan.id).unwrap_or_default();
        let mark = if plan.id == leader.get() { "   leads" } else { "" };
        eprintln!("  node {}   {}   pid {pid}   log {}{mark}", plan.id, plan.address, plan.log.display());
    }
    eprintln!("Each node has a live page: http://{}/", pages.join("/  http://"));
    print_export(program, plans);

    let Some(leading) = plans.iter().find(|plan| plan.id == leader.get()) else { return };
    let port = plans.iter().find(|plan| plan.id != leader.get()).unwrap_or(leading).address.port();
    eprintln!("Then try:");
    eprintln!("  raftkv status");
    eprintln!("  redis-cli -p {port} INCR visits");
    eprintln!("  etcdctl --endpoints {} get visits", pages.join(","));
    eprintln!("  printf 'PUT a 1\\nGET a\\nQUIT\\n' | nc 127.0.0.1 {port}");
    if let Some(pid) = nodes.pid(leading.id) {
        let then = match plans.len() {
            1 => "the only node; nothing acknowledged is lost",
            _ => "the leader; another takes over, nothing acknowledged is lost",
        };
        eprintln!("  kill -9 {pid}        # {then}");
        let command: Vec<String> = leading.options.iter().map(|option| shell_word(option)).collect();
        let program = shell_word(&program.to_string_lossy());
        eprintln!("  {program} node {}    # restarts it; Ctrl-C in that terminal stops it", command.join(" "));
    }
}

/// With authentication, the nodes don't name their leader to the demo.
pub fn print_before_login(program: &Path, plans: &[Plan]) {
    let addresses = addresses(plans).join(", ");
    eprintln!("The nodes run at {addresses}. Authentication is on: begin with LOGIN name password.");
    print_export(program, plans);
}

/// The line also extends `PATH`, because the program of `cargo run` is not installed.
fn print_export(program: &Path, plans: &[Plan]) {
    let mut line = format!("export {SERVERS_VARIABLE}={}", addresses(plans).join(","));
    if let Some(folder) = program.parent().filter(|_| !is_installed(program)) {
        line += &format!(" PATH={}:\"$PATH\"", shell_word(&folder.to_string_lossy()));
    }
    eprintln!("In another terminal, point the commands at these nodes:");
    eprintln!("  {line}");
}

/// Whether the command `raftkv` starts this program.
fn is_installed(program: &Path) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let first = std::env::split_paths(&path).find_map(|folder| folder.join("raftkv").canonicalize().ok());
    first.is_some_and(|first| first == program)
}

fn addresses(plans: &[Plan]) -> Vec<String> {
    plans.iter().map(|plan| plan.address.to_string()).collect()
}
