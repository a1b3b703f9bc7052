//! Measures large data: their memory beside Redis, the memory after deletes, and long operations beside writers.

mod memory;
mod operations;

use std::io;
use std::time::{Duration, Instant};

use clap::Args;
use loadgen::link::Protocol;

use crate::Common;
use crate::heading::heading;
use crate::systems::{Running, System};
use crate::workload::write_each_key;

const MIB: u64 = 1024 * 1024;
const VALUE_BYTES: usize = 1024;
/// The longest wait for any state of a node.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The pause between two looks at a node, which reports no event to this program.
const LOOK: Duration = Duration::from_millis(20);
/// Allocators return free memory after a delay, and report no event for it.
pub const SETTLING: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare size --only memory --only deletes
  compare size --only operations --nodes 1 --data-mib 10240 --rounds 1 --seconds 5

Names for --only: memory, deletes, operations. Each node needs twice --data-mib of memory, and 6 times that of disk.
--seconds is the length of the writers' run without an operation.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Size of all values on each node, in MiB [default: 1,000,000 values of 1 KiB]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(16..=1024 * 1024))]
    data_mib: Option<u64>,
    /// Number of nodes for the operations
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=7))]
    nodes: u32,
}

impl Arguments {
    fn data_bytes(&self) -> u64 {
        self.data_mib.map_or(1_000_000 * VALUE_BYTES as u64, |mib| mib * MIB)
    }

    fn keys(&self) -> u64 {
        self.data_bytes() / VALUE_BYTES as u64
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    common.check(&["memory", "deletes", "operations"])?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let directory = &directory.path().canonicalize()?;
    let mut text = heading(common, &[&programs.raftkv], directory, "loopback; keys of 16 bytes");
    if common.wants("memory") {
        text += &memory::beside_redis(arguments, &programs, directory)?;
    }
    if common.wants("deletes") {
        text += &memory::after_deletes(arguments, &programs, directory)?;
    }
    if common.wants("operations") {
        text += &operations::measure(arguments, &programs, directory)?;
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("size.md"), &text))
}

/// Writes each key once, and waits until no node writes a snapshot.
fn fill(running: &Running, keys: u64, value_bytes: usize) -> io::Result<()> {
    eprintln!("{}: writing {keys} values of {value_bytes} bytes", running.system.name());
    let depth = (16 * 1024 / value_bytes).clamp(1, 32);
    if running.system == System::Redis {
        return write_each_key(running, Protocol::Resp, keys, value_bytes, depth);
    }
    write_each_key(running, Protocol::Frames, keys, value_bytes, depth)?;
    await_quiet(running)
}

pub fn await_quiet(cluster: &Running) -> io::Result<()> {
    let client = cluster.client();
    let is_quiet = |node: &String| client.storage(node).is_ok_and(|stored| stored.progress.snapshot.is_none());
    wait_until("the end of all snapshots", || cluster.addresses.iter().all(is_quiet))
}

fn wait_until(awaited: &str, mut has_come: impl FnMut() -> bool) -> io::Result<()> {
    let begun = Instant::now();
    while !has_come() {
        if begun.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!("waited {} s for {awaited}", TIMEOUT.as_secs())));
        }
        std::thread::sleep(LOOK);
    }
    Ok(())
}
