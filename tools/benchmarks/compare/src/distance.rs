//! Measures writes on three distant nodes of raftkv and of etcd, with their default timeouts. Prints one row for each round
//! trip and system. `tools/benchmarks/distance` runs this command.
//!
//! Proxies (`proxy.rs`) delay the traffic between the nodes. The writers connect directly to the leader, without a delay.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use limit::leftovers::Process;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use serde_json::Value;

use crate::grpc::Cluster;
use crate::programs::{Programs, existing};
use crate::systems::System;
use crate::table::number;
use crate::workload::{KEYS, VALUE_BYTES};

const MANY_WRITERS: usize = 64;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const HEADER: &str = "\
| round trip, ms | system | 1 writer: p50, ms | p99, ms | 64 writers: per second | p99, ms | bytes between the nodes for a write | elections |
|---|---|---|---|---|---|---|---|";

#[derive(Args, Debug)]
pub struct Arguments {
    /// Folder with raftkv; for --etcd also compare-etcd
    programs: PathBuf,
    /// Compare with this etcd
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// The round trips between the nodes
    #[arg(long, value_name = "MS", num_args = 1.., default_values = ["0", "1", "30"], value_parser = round_trip_ms)]
    round_trips_ms: Vec<f64>,
    /// Length of each load
    #[arg(long, default_value_t = 10, value_parser = seconds)]
    seconds: u64,
    /// Where the data go
    #[arg(long, default_value = ".")]
    directory: PathBuf,
}

fn round_trip_ms(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|ms| (0.0..=1000.0).contains(ms)).ok_or("--round-trips-ms must be 0 to 1000")
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|seconds| (1..=3600).contains(seconds)).ok_or("--seconds must be 1 to 3600")
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let mut programs = Programs::find_raftkv(Some(&arguments.programs), Vec::new())?;
    let mut systems = vec![System::Raftkv];
    if let Some(etcd) = &arguments.etcd {
        programs = programs.with_etcd_at(existing(etcd)?)?;
        systems.push(System::Etcd);
    }
    println!("{HEADER}");
    for &round_trip_ms in &arguments.round_trips_ms {
        let round_trip = Duration::from_secs_f64(round_trip_ms / 1000.0);
        for &system in &systems {
            let cluster = Cluster::with_round_trip(system, &programs, &arguments.directory, Some(round_trip))?;
            let cells = measure(&cluster, &programs, arguments.seconds)?;
            println!("| {round_trip_ms} | {} | {} |", system.name(), cells.join(" | "));
        }
    }
    Ok(())
}

/// The cells of one row, after the cells of the round trip and the system.
fn measure(cluster: &Cluster<'_>, programs: &Programs, seconds: u64) -> io::Result<[String; 6]> {
    let first_term = cluster.term()?;
    let leader = &cluster.running.addresses[cluster.leader()?];
    let write = |writers| match cluster.running.system {
        System::Etcd => write_to_etcd(programs, leader, writers, seconds),
        _ => write_to_raftkv(leader, writers, seconds),
    };
    let one = write(1)?;
    let bytes_before = cluster.running.bytes_between_nodes();
    let many = write(MANY_WRITERS)?;
    let bytes = cluster.running.bytes_between_nodes() - bytes_before;
    let figure = |report: &Value, name: &str| report["writes"][name].as_f64().unwrap_or(f64::NAN);
    Ok([
        format!("{:.2}", figure(&one, "p50_us") / 1000.0),
        format!("{:.2}", figure(&one, "p99_us") / 1000.0),
        number(figure(&many, "per_second")),
        format!("{:.2}", figure(&many, "p99_us") / 1000.0),
        format!("{:.0}", bytes as f64 / figure(&many, "count")),
        cluster.term()?.saturating_sub(first_term).to_string(),
    ])
}

/// Returns loadgen's report.
fn write_to_raftkv(leader: &str, writers: usize, seconds: u64) -> io::Result<Value> {
    let settings = Settings {
        addresses: vec![leader.to_string()],
        // The writers must not follow the leader's advertised address. It belongs to a proxy, which would delay them.
        leader: None,
        connections: writers,
        depth: 1,
        rate: None,
        protocol: Protocol::Frames,
        certificates: None,
        timeout: REQUEST_TIMEOUT,
    };
    let distribution = Distribution::Uniform;
    let plan = Plan { keys: KEYS, value_bytes: VALUE_BYTES, distribution, read_share: 0.0, seed: 1, run: None };
    let mut mixer = Mixer::new(plan);
    let mut report = Report::default();
    let until = Until::Time { warmup: Duration::ZERO, measured: Duration::from_secs(seconds) };
    let elapsed = Driver::new(settings, &mut mixer, &mut report, until)?.run(|_| ())?;
    if !report.is_clean() {
        return Err(io::Error::other(format!("raftkv: {}", report.summary(elapsed).trim_end())));
    }
    Ok(report.json(Value::Null, elapsed))
}

/// Returns the report of `compare-etcd`, which has the same fields as loadgen's report.
fn write_to_etcd(programs: &Programs, leader: &str, writers: usize, seconds: u64) -> io::Result<Value> {
    let mut command = Command::new(&programs.compare_etcd);
    command.args([format!("--endpoints={leader}"), format!("--clients={writers}")]);
    command.args([format!("--value-bytes={VALUE_BYTES}"), format!("--duration-s={seconds}")]);
    let output = Process::output(command.args(["--warmup-s=0", "--json=-"]))?;
    if !output.status.success() {
        return Err(io::Error::other(format!("etcd: {}", String::from_utf8_lossy(&output.stderr).trim_end())));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
