//! Measures the cost of TLS. A cluster without it and one with it take turns in each round.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use limit::leftovers::Process;
use loadgen::descriptors::allow_connections;
use raftkv_client::Client;
use raftkv_tls::{Certificates, TlsFiles};

use crate::Common;
use crate::heading::heading;
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::part;
use crate::turns::row;
use crate::workload::{self, Workload, closed};

const LOADS: [Workload; 4] = [
    closed("write, 1 client", 1, 1, 0.0, &[]),
    closed("write, 64 clients", 64, 1, 0.0, &[]),
    closed("read, 1 client", 1, 1, 1.0, &[]),
    closed("read, 64 clients", 64, 1, 1.0, &[]),
];
const NEW_CONNECTIONS: u32 = 1000;

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare tls --rounds 7 --seconds 2")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Number of idle connections whose memory is measured
    #[arg(long, value_name = "COUNT", default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..=5000))]
    connections: u64,
}

pub fn run(Arguments { common, connections }: &Arguments) -> io::Result<()> {
    common.check(&["tls"])?;
    allow_connections(*connections, "the idle connections")?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let clusters =
        [Running::cluster(&programs, &directory.path().join("plain"), 3, &[])?, with_tls(&programs, directory.path())?];
    let mut text = heading(common, &[&programs.raftkv], directory.path(), "3 nodes; loopback; 128-byte values");
    text += "\n| figure | without | with | ratio in the same round |\n|---|---|---|---|\n";
    text += &row("TLS: bytes of an idle connection", 1, |variant| idle_bytes(&clusters[variant], *connections))?;
    clusters.iter().try_for_each(|on| workload::fill(on, &programs))?;
    let figure = |load: &Workload, on: &Running, name: &str| {
        let report = workload::run(load, on, &programs, Duration::from_secs(common.seconds))?;
        report[part(load)][name].as_f64().ok_or_else(|| io::Error::other("no request was answered"))
    };
    for load in &LOADS {
        text += &row(&format!("TLS: {}, per second", load.name), common.rounds, |variant| {
            figure(load, &clusters[variant], "per_second")
        })?;
    }
    text += &row("TLS: resumed connections per second, 1 client", common.rounds, |variant| {
        connection_rate(&clusters[variant])
    })?;
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("tls.md"), &text))
}

/// Three nodes with the certificates in `directory`/certs.
fn with_tls(programs: &Programs, directory: &Path) -> io::Result<Running> {
    let folder = directory.join("certs");
    Process::output(
        Command::new(&programs.raftkv)
            .args(["certs", "new-cluster", "--nodes=1=localhost,2=localhost,3=localhost"])
            .arg(&folder),
    )?;
    let certificates = Certificates::load(TlsFiles::in_directory(folder.join("client"))).map_err(io::Error::other)?;
    let options = [1, 2, 3].map(|id| vec![format!("--certs={}/node{id}", folder.display())]);
    Running::cluster_of(programs, &directory.join("tls"), &options, Some(certificates))
}

/// A client with a greeted connection to the first node.
fn connected(on: &Running) -> io::Result<Client> {
    let mut client = on.client();
    client.connect().map_err(io::Error::other).map(|()| client)
}

fn idle_bytes(on: &Running, connections: u64) -> io::Result<f64> {
    let resident = || on.resident_bytes_of(0).ok_or_else(|| io::Error::other("the memory of a process is unknown"));
    let before = resident()?;
    let _idle = (0..connections).map(|_| connected(on)).collect::<io::Result<Vec<_>>>()?;
    Ok((resident()? - before) / connections as f64)
}

fn connection_rate(on: &Running) -> io::Result<f64> {
    let begun = Instant::now();
    (0..NEW_CONNECTIONS).try_for_each(|_| connected(on).map(drop))?;
    Ok(f64::from(NEW_CONNECTIONS) / begun.elapsed().as_secs_f64())
}
