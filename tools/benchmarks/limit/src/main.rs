//! Measures the best figures that this machine allows, as a yardstick for a store. It measures two relays, a bare
//! echo, and the disk alone. A relay replicates requests, but stores no keys.
//!
//! loadgen's loop drives the relays and the echo over the line protocol. Each server runs in its own process.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use limit::children::{self, Server};
use limit::leftovers;
use loadgen::arrivals::Arrivals;
use loadgen::descriptors::allow_connections;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use serde_json::{Map, Value, json};

mod connection;
mod echo;
mod figures;
mod relay;
mod sync;

use sync::WriteMode;

/// Measures the best figures that a replicated store could reach on this machine
#[derive(Parser, Debug)]
#[command(
    name = "limit",
    version,
    max_term_width = 120,
    after_help = "\
Examples:
  limit relay --clients 64            three processes, each write durable on two of them
  limit threaded-relay --clients 64   the same with raftkv's three threads in each process
  limit relay --rate 500 --poisson    an open loop with random arrivals
  limit echo --clients 16 --depth 32  requests and answers without a disk
  limit sync                          the disk alone: one file, and three at once
  limit all --json -                  all measurements

The files are created in --directory, which decides the disk that is measured. Never use a tmpfs."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Three processes: a leader forwards requests to two followers, and answers when two of the three have synced them
    Relay(LoadArguments),
    /// The relay with raftkv's three threads in each process: net, consensus and fsync
    ThreadedRelay(LoadArguments),
    /// One process that returns every request
    Echo(LoadArguments),
    /// Small writes with an fdatasync each: to one file, and to three files at once
    Sync(MeasureArguments),
    /// Everything; the echo and the relays with 1 and 64 clients, and with 16 clients 32 deep
    All(MeasureArguments),
    /// A server that the other commands start
    #[command(hide = true)]
    Serve {
        #[arg(value_enum)]
        role: Role,
        #[arg(long)]
        file: Option<PathBuf>,
        #[arg(long)]
        follower: Vec<SocketAddr>,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Role {
    Echo,
    RelayFollower,
    RelayLeader,
    ThreadedRelayFollower,
    ThreadedRelayLeader,
}

#[derive(Args, Clone, Debug)]
struct LoadArguments {
    /// Number of connections
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Requests in flight on one connection
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    depth: u32,
    /// Open loop: requests per second over all connections [default: closed loop]
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Send at random moments; --rate is then the mean [default: even gaps]
    #[arg(long, requires = "rate")]
    poisson: bool,
    /// Size of a value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=1_048_576))]
    value_bytes: u32,
    #[command(flatten)]
    measure: MeasureArguments,
}

#[derive(Args, Clone, Debug)]
struct MeasureArguments {
    /// Duration of each measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5.0)]
    duration_s: f64,
    /// Directory for the files that are written and synced
    #[arg(long, value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    /// Write the figures as JSON to a file, or to standard output for -
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
}

impl MeasureArguments {
    fn duration(&self) -> Duration {
        Duration::try_from_secs_f64(self.duration_s).unwrap_or(Duration::from_secs(5))
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match run(&arguments.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("limit: {error}");
            ExitCode::from(1)
        }
    }
}

fn run(command: &Command) -> io::Result<()> {
    let mut figures = Figures::default();
    let measure = match command {
        Command::Serve { role, file, follower } => return serve(*role, file.as_deref(), follower),
        Command::Relay(load) => {
            figures.add(&name_of("relay", load), measure_relay("relay", load)?);
            &load.measure
        }
        Command::ThreadedRelay(load) => {
            figures.add(&name_of("threaded-relay", load), measure_relay("threaded-relay", load)?);
            &load.measure
        }
        Command::Echo(load) => {
            figures.add(&name_of("echo", load), measure_echo(load)?);
            &load.measure
        }
        Command::Sync(measure) => {
            measure_sync(measure, &mut figures)?;
            measure
        }
        Command::All(measure) => {
            measure_all(measure, &mut figures)?;
            measure
        }
    };
    figures.write(measure.json.as_deref())
}

fn measure_all(measure: &MeasureArguments, figures: &mut Figures) -> io::Result<()> {
    measure_sync(measure, figures)?;
    for (clients, depth) in [(1, 1), (64, 1), (16, 32)] {
        let load =
            LoadArguments { clients, depth, rate: None, poisson: false, value_bytes: 128, measure: measure.clone() };
        figures.add(&name_of("echo", &load), measure_echo(&load)?);
        for relay in ["relay", "threaded-relay"] {
            figures.add(&name_of(relay, &load), measure_relay(relay, &load)?);
        }
    }
    Ok(())
}

fn serve(role: Role, file: Option<&Path>, followers: &[SocketAddr]) -> io::Result<()> {
    let file = || file.ok_or_else(|| io::Error::other("--file is missing"));
    match role {
        Role::Echo => echo::serve(children::listen()?),
        Role::RelayFollower => relay::bare::follow(&children::listen()?, file()?),
        Role::RelayLeader => relay::bare::lead(children::listen()?, followers, file()?),
        Role::ThreadedRelayFollower => relay::threaded::follow(&children::listen()?, file()?),
        Role::ThreadedRelayLeader => relay::threaded::lead(children::listen()?, followers, file()?),
    }
}

// ---- measuring -------------------------------------------------------------------------------------------------

/// `relay`: the start of the names of its roles.
fn measure_relay(relay: &str, load: &LoadArguments) -> io::Result<Value> {
    allow_connections(load.clients.into(), "--clients")?;
    let directory = leftovers::directory_in(&load.measure.directory)?;
    let file = |name: &str| directory.path().join(name);
    let followers =
        ["relay-b", "relay-c"].map(|name| Server::start(&format!("{relay}-follower"), Some(&file(name)), &[]));
    let followers = followers.into_iter().collect::<io::Result<Vec<_>>>()?;
    let addresses: Vec<SocketAddr> = followers.iter().map(|follower| follower.address).collect();
    let leader = Server::start(&format!("{relay}-leader"), Some(&file("relay-a")), &addresses)?;
    // The leader answers only after it has filled its file. An open loop would queue its requests meanwhile.
    children::syncs(&leader.address.to_string())?;
    drive(leader.address, load)
}

fn measure_echo(load: &LoadArguments) -> io::Result<Value> {
    allow_connections(load.clients.into(), "--clients")?;
    let server = Server::start("echo", None, &[])?;
    drive(server.address, load)
}

/// Runs loadgen's loop over the line protocol.
fn drive(address: SocketAddr, load: &LoadArguments) -> io::Result<Value> {
    let plan = Plan {
        keys: 10_000,
        value_bytes: load.value_bytes as usize,
        distribution: Distribution::Uniform,
        read_share: 0.0,
        seed: 1,
        run: None,
    };
    let settings = Settings {
        certificates: None,
        addresses: vec![address.to_string()],
        leader: None,
        connections: load.clients as usize,
        depth: load.depth as usize,
        rate: load.rate,
        protocol: Protocol::Lines,
        timeout: Duration::from_secs(10),
    };
    let measured = load.measure.duration();
    let until = Until::Time { warmup: measured / 5, measured };
    let (mut mixer, mut report) = (Mixer::new(plan), Report::default());
    let arrivals = if load.poisson { Arrivals::Poisson { seed: 1 } } else { Arrivals::Even };
    let elapsed = Driver::new(settings, &mut mixer, &mut report, until)?.arriving(arrivals).run(|_| ())?;
    if !report.is_clean() {
        return Err(io::Error::other(report.summary(elapsed)));
    }
    Ok(report.json(Value::Null, elapsed)["writes"].clone())
}

fn measure_sync(measure: &MeasureArguments, figures: &mut Figures) -> io::Result<()> {
    let directory = leftovers::directory_in(&measure.directory)?;
    for (name, files, mode) in [
        ("write and fdatasync, one file", 1, WriteMode::Buffered),
        ("write and fdatasync, three files at once", 3, WriteMode::Buffered),
        ("the same around the page cache, one file", 1, WriteMode::Direct),
        ("the same around the page cache, three files at once", 3, WriteMode::Direct),
    ] {
        figures.add(name, sync::measure(directory.path(), files, mode, measure.duration())?.json());
    }
    Ok(())
}

fn name_of(what: &str, load: &LoadArguments) -> String {
    let rate = load.rate.map_or(String::new(), |rate| format!(", {rate} a second"));
    let arrivals = if load.poisson { " at random moments" } else { "" };
    format!("{what}, {} clients, {} deep{rate}{arrivals}", load.clients, load.depth)
}

/// The figures by name. Each is printed when it is added.
#[derive(Default)]
struct Figures(Map<String, Value>);

impl Figures {
    fn add(&mut self, name: &str, latencies: Value) {
        eprintln!("{}", figures::row(name, &latencies));
        self.0.insert(name.to_string(), latencies);
    }

    fn write(self, to: Option<&str>) -> io::Result<()> {
        let text = format!("{:#}\n", json!(self.0));
        match to {
            None => Ok(()),
            Some("-") => io::Write::write_all(&mut io::stdout(), text.as_bytes()),
            Some(file) => std::fs::write(file, text),
        }
    }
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
