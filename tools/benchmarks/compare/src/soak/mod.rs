//! Runs a cluster at full rate for a long time, and kills a random node now and then. Each minute shows what the cluster
//! did, and what it took in memory and on disk. At the end, every acknowledged write must be there, and all nodes must
//! have the same data.
//!
//! `load` sends the requests on a thread of its own, and checks the data. `features` adds leases, watches and gRPC. `kills`
//! draws the kills. `minutes` makes the table, and `chart` the picture.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use clap::Args;
use loadgen::ledger::Ledger;

use crate::Environment;
use crate::heading::facts;
use crate::machine::disk_bytes;
use crate::programs::Programs;
use crate::systems::{Running, free_ports};

mod chart;
mod features;
mod kills;
mod load;
mod minutes;

use kills::{Event, Kill};
use load::Load;
use minutes::{Minute, Minutes};

const NODES: usize = 3;
/// Time between two looks at the nodes' memory and disk.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare soak --minutes 60 --out results     an hour at full rate, with a kill every 5 minutes
  compare soak --minutes 3 --kill-every 1 --out results
                                              a first look

The results are soak.md, soak.svg and the log of each node. The first two grow with each minute. The exit status is 1 if
a write or an event is lost, or if the nodes have different data.")]
pub struct Arguments {
    #[command(flatten)]
    environment: Environment,
    /// Duration of the load, in minutes
    #[arg(long, value_name = "COUNT", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    minutes: u32,
    /// Minutes from one kill to the next; 0 kills nobody
    #[arg(long, value_name = "MINUTES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=10_080))]
    kill_every: u32,
    /// Number of keys
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    keys: u64,
    /// Size of a value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
    value_bytes: u64,
    /// Number of connections, with one request in progress on each
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    connections: u64,
    /// Seed for the choice of the keys and of the kills
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let environment = &arguments.environment;
    environment.check()?;
    let programs = environment.programs()?.with_grpc_client()?;
    let directory = environment.data_directory()?;
    let endpoints: Vec<String> = free_ports(NODES)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let options: Vec<_> = endpoints.iter().map(|endpoint| vec![format!("--http={endpoint}")]).collect();
    let mut cluster = Running::cluster_of(&programs, directory.path(), &options, None)?;
    let kills = kills::draw(arguments.seed, arguments.minutes, arguments.kill_every, NODES);
    let settings = format!(
        "{NODES} nodes; loopback; {} keys, values of {} bytes; {} connections at full rate; beside them leases, watches and gRPC",
        crate::table::number(arguments.keys as f64),
        arguments.value_bytes,
        arguments.connections
    );
    let heading = facts(&[&programs.raftkv], directory.path(), &settings).join("\n");
    let minutes = Minutes::new(heading, kills);
    let done = soak(arguments, (&programs, &endpoints), &mut cluster, directory.path(), minutes);
    save_logs(directory.path(), environment.out.as_deref())?;
    done
}

fn happen(event: Event, cluster: &mut Running) -> io::Result<()> {
    match event {
        Event::Kill(node) => cluster.kill(node),
        Event::StartAgain(node) => cluster.start_again(node)?,
    }
    Ok(())
}

/// Runs all loads to their end, and checks the data. `endpoints` serve gRPC.
fn soak(
    arguments: &Arguments,
    (programs, endpoints): (&Programs, &[String]),
    cluster: &mut Running,
    directory: &Path,
    mut minutes: Minutes,
) -> io::Result<()> {
    let (addresses, is_over) = (cluster.addresses.clone(), AtomicBool::new(false));
    let (ledger, features) = std::thread::scope(|scope| {
        let leases = scope.spawn(|| features::cycle_leases(&addresses, &is_over));
        let grpc = scope.spawn(|| features::repeat_grpc(&programs.compare_etcd, endpoints, &is_over));
        let ledger = load_and_kill(arguments, cluster, directory, &mut minutes);
        is_over.store(true, Ordering::Relaxed);
        (ledger, [leases, grpc].map(|thread| thread.join().expect("no load panics").map_err(|why| why.to_string())))
    });
    let results = [load::check(&addresses, &ledger?)].into_iter().chain(features);
    let result = results.collect::<Result<Vec<_>, _>>().map(|sentences| sentences.join("; "));
    minutes.end(&result);
    minutes.write(arguments.environment.out.as_deref())?;
    println!("{}", minutes.markdown());
    result.map(drop).map_err(io::Error::other)
}

/// Runs the main load and the kills, and records each minute.
fn load_and_kill(
    arguments: &Arguments,
    cluster: &mut Running,
    directory: &Path,
    minutes: &mut Minutes,
) -> io::Result<Ledger> {
    let out = arguments.environment.out.as_deref();
    let load = Load::new(arguments, cluster.addresses.clone());
    let (to_here, from_load) = mpsc::channel();
    let load = std::thread::spawn(move || load.run(&to_here));
    let begun = Instant::now();
    let mut pending = minutes.kills().to_vec().into_iter().flat_map(Kill::events).peekable();
    let mut minute = Minute::default();
    loop {
        match from_load.recv_timeout(LOOK) {
            Ok(figures) => {
                minutes.add(Minute { figures, ..std::mem::take(&mut minute) });
                minutes.write(out)?;
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        while let Some((_, event)) = pending.next_if(|(at, _)| *at <= begun.elapsed()) {
            happen(event, cluster)?;
        }
        minute.look(cluster, directory);
    }
    for (_, event) in pending {
        happen(event, cluster)?;
    }
    load.join().expect("the load does not panic")
}

/// The data are removed with their directory, but the logs may explain the figures.
fn save_logs(directory: &Path, out: Option<&Path>) -> io::Result<()> {
    let Some(out) = out else { return Ok(()) };
    for node in 1..=NODES {
        std::fs::copy(directory.join(format!("{node}.log")), out.join(format!("node{node}.log")))?;
    }
    Ok(())
}

impl Minute {
    /// Takes note of the nodes' memory and disk use, if they are higher than before.
    fn look(&mut self, cluster: &Running, directory: &Path) {
        for node in 0..NODES {
            let resident = cluster.resident_bytes_of(node).unwrap_or(0.0);
            self.resident_bytes[node] = self.resident_bytes[node].max(resident);
            let disk: PathBuf = directory.join((node + 1).to_string());
            self.disk_bytes[node] = self.disk_bytes[node].max(disk_bytes(&disk));
        }
    }
}
