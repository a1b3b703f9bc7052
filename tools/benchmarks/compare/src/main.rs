//! Measures raftkv beside other stores and beside the machine's limit. Figures of two runs are not comparable.
//!
//! Each [`Command`] has a module of its name, and `loads` runs without a command. These modules serve all commands:
//!
//! | module | job |
//! |---|---|
//! | `options`, `setup` | the shared options; the programs, the directory and the report of a run |
//! | `turns` | lets the systems take turns, and repeats a round that the host has disturbed |
//! | `quiet_disk` | waits until the last turn no longer disturbs the disk |
//! | `programs`, `systems`, `cluster` | find the programs; start a system; start three nodes that serve etcd's clients |
//! | `conditions`, `proxy`, `beside` | imitate a rented machine; delay the links between nodes; run a second load |
//! | `generator`, `grpc`, `gateway`, `commands` | the clients: loadgen's loop, watches in gRPC, etcd's JSON gateway, raftkv's commands |
//! | `machine`, `table` | read /proc; turn rounds into the cells of a table |

use std::io;
use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

mod beside;
mod cluster;
mod commands;
mod conditions;
mod embedded;
mod failover;
mod gateway;
mod generator;
mod grpc;
mod large;
mod leader;
mod loads;
mod machine;
mod options;
mod overload;
mod page;
mod programs;
mod proxy;
mod quiet_disk;
mod redis;
mod restart;
mod setup;
mod size;
mod soak;
mod storage;
mod systems;
mod table;
mod turns;
mod watch;

/// Compares raftkv with the machine's limit, and with etcd, Redis, NATS and ZooKeeper if they are installed
#[derive(Parser, Debug)]
#[command(name = "compare", version, max_term_width = 120, args_conflicts_with_subcommands = true)]
#[command(args_override_self = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    loads: loads::LoadArguments,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// The latency and the rate of a cluster in one process
    Embedded(embedded::Arguments),
    /// The delay from a write to its events, on raftkv and on etcd
    Watch(watch::Arguments),
    /// redis-benchmark, a limiter, a lock and a shared connection, on raftkv and on Redis
    Redis(redis::Arguments),
    /// A polite client beside a greedy client, and beside a slow leader, on raftkv and on etcd
    Overload(overload::Arguments),
    /// The longest wait of a polite client beside a large delete, compaction or revocation, on raftkv and on etcd
    Large(large::Arguments),
    /// The pause after an idle leader is killed or freezes, on raftkv and on etcd
    Failover(options::Comparison),
    /// What busy clients notice when raftkv's leader is killed or hands over
    Leader(leader::Arguments),
    /// The memory of many keys, and a restart with them, on raftkv, etcd and Redis
    Restart(restart::Arguments),
    /// The memory of data, connections and watches, and the duration of backups and replacements
    Size(size::Arguments),
    /// One node with pods and their history: memory, disk, written bytes, and the time of a restart
    Storage(storage::Arguments),
    /// A long run with kills, replacements and renewals: finds lost writes, clients that stop working, and leaks
    Soak(soak::Arguments),
    /// Measures every figure of bench/README.md, and rewrites its tables and plots
    Page(page::Arguments),
}

fn main() -> ExitCode {
    match dispatch(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::from(1)
        }
    }
}

fn dispatch(arguments: &Arguments) -> io::Result<()> {
    match &arguments.command {
        None => loads::run(&arguments.loads),
        Some(Command::Embedded(arguments)) => embedded::run(arguments),
        Some(Command::Watch(arguments)) => watch::run(arguments),
        Some(Command::Redis(arguments)) => redis::run(arguments),
        Some(Command::Overload(arguments)) => overload::run(arguments),
        Some(Command::Large(arguments)) => large::run(arguments),
        Some(Command::Failover(arguments)) => failover::run(arguments),
        Some(Command::Leader(arguments)) => leader::run(arguments),
        Some(Command::Restart(arguments)) => restart::run(arguments),
        Some(Command::Size(arguments)) => size::run(arguments),
        Some(Command::Storage(arguments)) => storage::run(arguments),
        Some(Command::Soak(arguments)) => soak::run(arguments),
        Some(Command::Page(arguments)) => page::run(arguments),
    }
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, text).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }
}
