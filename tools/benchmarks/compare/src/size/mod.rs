//! Measures the figures for sizing: the memory of data, connections and watches, and the duration of long operations.

mod clients;
mod memory;
mod operations;

use std::io;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use clap::Args;

use crate::generator;
use crate::options::{Comparison, Selection};
use crate::setup::Setup;
use crate::systems::{Running, System};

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
  compare size --only operations --nodes 1 --data-mib 10240 --rounds 1

Names for --only: memory, deletes, clients, operations. Each node needs twice --data-mib of memory, and 6 times that of disk.")]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    comparison: Comparison,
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
    let selection = &arguments.selection;
    selection.check(&["memory", "deletes", "clients", "operations"])?;
    let systems: &[System] =
        if selection.wants("memory") { &[System::Raftkv, System::Redis] } else { &[System::Raftkv] };
    let setup = Setup::new(&arguments.comparison, systems)?;
    let mut text = String::new();
    if selection.wants("memory") {
        text += &memory::beside_redis(arguments, &setup)?;
    }
    if selection.wants("deletes") {
        text += &memory::after_deletes(arguments, &setup.programs, setup.directory())?;
    }
    if selection.wants("clients") {
        text += &clients::measure(&setup.programs, setup.directory())?;
    }
    if selection.wants("operations") {
        text += &operations::measure(arguments, &setup)?;
    }
    setup.report(&text)
}

/// Writes each key once, and waits until no node writes a snapshot.
fn fill(running: &Running, keys: u64, value_bytes: usize) -> io::Result<()> {
    eprintln!("{}: writing {keys} values of {value_bytes} bytes", running.system.name());
    generator::fill(&running.endpoint(), keys, value_bytes)?;
    if running.system == System::Redis { Ok(()) } else { await_snapshots(running) }
}

/// Kills all nodes of raftkv. Measures from their start to the answer to a linearizable read.
pub fn restart_ms(cluster: &mut Running) -> io::Result<f64> {
    cluster.kill_all();
    let begun = Instant::now();
    cluster.start_all_again()?;
    // The client's own pauses between its attempts would grow, and prolong the time.
    wait_until("the first answer", || {
        TcpStream::connect(&cluster.addresses[0]).is_ok() && cluster.client().get("ready").is_ok()
    })?;
    Ok(begun.elapsed().as_secs_f64() * 1000.0)
}

pub fn await_snapshots(cluster: &Running) -> io::Result<()> {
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
