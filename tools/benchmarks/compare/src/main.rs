//! Compares raftkv with the machine's limit, etcd, Redis, NATS and ZooKeeper. All systems run at the same time and take
//! turns under the same load, round after round, so that a disturbance of the machine affects all of them. The results are medians,
//! ranges and ratios within one run. Figures of two runs are not comparable.
//!
//! `grow` compares raftkv with itself: it measures what raftkv costs when one thing grows. `size` measures large data.
//! `storage` measures the memory, the disk and the written bytes for a history. `soak` looks for leaks and
//! failing clients in one long run. `leader` measures what clients notice when the leader changes.
//! `watch` measures the delay of events and the cost of watchers. `old` compares raftkv with an older program. `grpc` loads
//! raftkv and etcd with the same client. `scripts` measures Redis's locks, limiters and failover. `overload` measures
//! a polite client beside a greedy client or a slow leader. `distance` measures writes with a round trip between the
//! nodes. `everyday` measures idle nodes and low rates. `tls` measures the cost of TLS, and `foreign` runs redis-benchmark.
//! `large` measures the wait beside a large request.
//! `page` runs a selection and writes bench/README.md.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use limit::leftovers;
use serde_json::{Value, json};

mod beside;
mod commands;
mod cost;
mod distance;
mod everyday;
mod foreign;
mod gateway;
mod grow;
mod grpc;
mod heading;
mod large;
mod leader;
mod load;
mod machine;
mod old;
mod overload;
mod page;
mod plot;
mod programs;
mod proxy;
mod scripts;
mod size;
mod soak;
mod storage;
mod system_calls;
mod systems;
mod table;
mod tls;
mod turns;
mod watch;
mod workload;

use heading::{heading, programs_of, settings_of};
use programs::Programs;
use systems::{Running, System};
use table::Rounds;
use workload::{WORKLOADS, Workload};

/// Compares raftkv with the machine's limit, and with etcd, Redis, NATS and ZooKeeper if they are installed
#[derive(Parser, Debug)]
#[command(
    name = "compare",
    version,
    max_term_width = 120,
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  compare --out results                    all loads, 5 rounds of 30 s each: over two hours
  compare --rounds 3 --seconds 3           a first look
  compare --only write --without redis     only loads with write in their names, without Redis
  compare --only \"write, 500\" --seconds 3  500 writes a second on all stores, also on NATS and ZooKeeper
  compare grow --out results               what raftkv costs when keys, connections, nodes, values grow
  compare size --nodes 3 --data-mib 3072   memory, snapshots, restarts, backups and replacements with large data
  compare storage --pods pods.bin          memory, disk, written bytes and a restart for pods with their history
  compare soak --minutes 60 --out results  an hour of load with kills, replaced machines and renewed tokens
  compare leader --times 100               what clients notice when the leader is killed or hands over
  compare watch --out results              the delay of events, and the cost of idle watchers
  compare grpc --seconds 5                 the same gRPC client on raftkv and on etcd
  compare scripts --seconds 2              a limiter and a lock beside Redis, and a failover
  compare overload --seconds 5             a polite client beside a greedy client, and beside a slow leader
  compare large --rounds 1                 the longest wait of a polite client beside a large request
  compare everyday --seconds 5             idle nodes, and puts at low rates in an open loop, beside etcd
  compare old PROGRAM --seconds 3          small and large writes beside an older raftkv
  compare page                             all figures of bench/README.md, written into that page

Data goes to a new directory in --directory: choose a real disk, never a tmpfs. The table goes to standard output. With
--out, the table also goes to results.md in that directory, with plots and all figures as JSON."
)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    common: Common,
    /// Leave a system out
    #[arg(long, value_enum, value_name = "SYSTEM", ignore_case = true)]
    without: Vec<Without>,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// What raftkv costs when one thing grows: keys, idle connections, nodes, values, a listing beside the writes
    Grow(grow::Arguments),
    /// Large data: memory beside Redis, memory after deletes, and long operations beside writers
    Size(size::Arguments),
    /// One node with pods and their history: memory, disk, written bytes, and the time of a restart
    Storage(storage::Arguments),
    /// A long run with kills, replacements and renewals: finds lost writes, clients that stop working, and leaks
    Soak(soak::Arguments),
    /// What clients notice when the leader is killed or hands over
    Leader(leader::Arguments),
    /// The delay from a write to its events, and the cost of idle watchers
    Watch(watch::Arguments),
    /// The cost of TLS
    Tls(tls::Arguments),
    /// redis-benchmark on raftkv and on Redis
    Foreign(foreign::Arguments),
    /// etcd's gRPC on raftkv and on etcd, with the same client: puts, updates, gets, a paged list, etcdctl's check
    Grpc(grpc::Arguments),
    /// A limiter and a lock with Lua scripts on raftkv and on Redis; the failover of a client of Sentinel
    Scripts(scripts::Arguments),
    /// A polite client beside a greedy client, and beside a slow leader, on raftkv and on etcd
    Overload(overload::Arguments),
    /// The longest wait of a polite client beside a large delete, compaction or revocation, on raftkv and on etcd
    Large(large::Arguments),
    /// Idle nodes, puts at low rates in an open loop, and leases, on raftkv, etcd and the relays
    Everyday(everyday::Arguments),
    /// Writes on three nodes with round trips between them, on raftkv and on etcd
    Distance(distance::Arguments),
    /// Writes of small and large values, beside an older raftkv
    Old(old::Arguments),
    /// Measures every figure of bench/README.md, and rewrites its tables and plots
    Page(page::Arguments),
    /// Holds idle connections for `grow`
    #[command(hide = true)]
    Hold { address: std::net::SocketAddr, count: usize },
    /// Occupies a core for `everyday`
    #[command(hide = true)]
    Compute,
}

/// Duration, environment and subject of the measurements.
#[derive(Args, Debug)]
struct Common {
    /// Number of rounds; each round runs everything once
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Duration of one load on one system, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Run only loads, or things that grow, whose names contain one of these
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
    #[command(flatten)]
    environment: Environment,
}

/// The nodes' arguments, and the directories.
#[derive(Args, Debug)]
struct Environment {
    /// A further argument of each node of raftkv, such as --raftkv=--spin-us=0
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    raftkv: Vec<String>,
    /// Build nothing: take raftkv, limit and, for etcd, compare-etcd from this directory
    #[arg(long, value_name = "PATH")]
    programs: Option<PathBuf>,
    /// Directory for the data; it decides which disk is compared
    #[arg(long, value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    /// Directory for the results
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
}

impl Common {
    fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|words| contains_words(name, words))
    }

    /// Finds errors before hours are spent: --only must match one of `names`, and --out must be a directory.
    fn check(&self, names: &[&str]) -> io::Result<()> {
        if let Some(words) = self.only.iter().find(|words| !names.iter().any(|name| contains_words(name, words))) {
            let all = names.join("; ");
            let message = format!("--only {words:?}: no name contains that; the names are: {all}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.environment.check()
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

fn contains_words(name: &str, words: &str) -> bool {
    name.to_lowercase().contains(&words.to_lowercase())
}

impl Environment {
    /// Finds an unusable --out before the measurement.
    fn check(&self) -> io::Result<()> {
        self.out.as_ref().map_or(Ok(()), |out| {
            let failed = |error| io::Error::other(format!("--out {}: can't be created: {error}", out.display()));
            std::fs::create_dir_all(out).map_err(failed)
        })
    }

    fn programs(&self) -> io::Result<Programs> {
        Programs::find(self.programs.as_deref(), self.raftkv.clone())
    }

    fn data_directory(&self) -> io::Result<tempfile::TempDir> {
        let failed = |error| io::Error::other(format!("--directory {}: {error}", self.directory.display()));
        leftovers::directory_in(&self.directory).map_err(failed)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Without {
    Limit,
    Etcd,
    Redis,
    Nats,
    Zookeeper,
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
        None => run(arguments),
        Some(Command::Grow(grow)) => grow::run(grow),
        Some(Command::Size(size)) => size::run(size),
        Some(Command::Storage(storage)) => storage::run(storage),
        Some(Command::Soak(soak)) => soak::run(soak),
        Some(Command::Leader(leader)) => leader::run(leader),
        Some(Command::Watch(watch)) => watch::run(watch),
        Some(Command::Tls(tls)) => tls::run(tls),
        Some(Command::Foreign(foreign)) => foreign::run(foreign),
        Some(Command::Grpc(grpc)) => grpc::run(grpc),
        Some(Command::Scripts(scripts)) => scripts::run(scripts),
        Some(Command::Overload(overload)) => overload::run(overload),
        Some(Command::Large(large)) => large::run(large),
        Some(Command::Everyday(everyday)) => everyday::run(everyday),
        Some(Command::Distance(distance)) => distance::run(distance),
        Some(Command::Old(old)) => old::run(old),
        Some(Command::Hold { address, count }) => grow::hold(*address, *count),
        Some(Command::Compute) => everyday::busy::compute(),
        Some(Command::Page(page)) => page::run(page),
    }
}

fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    common.check(&WORKLOADS.iter().map(|workload| workload.name).collect::<Vec<_>>())?;
    let programs = common.environment.programs()?;
    let programs = if arguments.without.contains(&Without::Etcd) { programs } else { programs.with_etcd()? };
    let directory = common.environment.data_directory()?;
    let mut running = Vec::new();
    let has_load =
        |system: &System| WORKLOADS.iter().any(|load| common.wants(load.name) && load.systems.contains(system));
    for system in System::ALL.into_iter().filter(has_load).filter(|system| is_wanted(*system, arguments, &programs)) {
        eprintln!("starting {}", system.name());
        let started = Running::start(system, &programs, directory.path())?;
        workload::fill(&started, &programs)?;
        running.push(started);
    }
    let rounds_of = |load: &Workload| if common.wants(load.name) { common.rounds } else { 0 };
    let rounds =
        measure(rounds_of, &running, |load, on| workload::run_and_count(load, on, &programs, common.duration()))?;
    let heading = heading(common, &programs_of(&running, &programs), directory.path(), &settings_of(&running));
    let text = format!("{heading}{}", table::markdown(&rounds));
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| write(out, &text, &rounds))
}

fn is_wanted(system: System, arguments: &Arguments, programs: &Programs) -> bool {
    let (without, is_there) = match system {
        System::Raftkv => return true,
        System::Echo | System::Relay | System::ThreadedRelay => (Without::Limit, true),
        System::Etcd => (Without::Etcd, programs.etcd.is_some()),
        System::Redis => (Without::Redis, programs.redis.is_some()),
        System::Nats => (Without::Nats, programs.nats.is_some()),
        System::ZooKeeper => (Without::Zookeeper, programs.zookeeper.is_some()),
    };
    let is_wanted = !arguments.without.contains(&without);
    if is_wanted && !is_there {
        eprintln!("compare: {} is left out: it is not installed", system.name());
    }
    is_wanted && is_there
}

/// Runs each load on all systems in turns, for as many rounds as `rounds_of` gives it. Each round starts with another
/// system.
fn measure(
    rounds_of: impl Fn(&Workload) -> u32,
    running: &[Running],
    run_load: impl Fn(&Workload, &Running) -> io::Result<Value>,
) -> io::Result<Rounds> {
    let mut rounds = Rounds::new();
    for round in 0..WORKLOADS.iter().map(&rounds_of).max().unwrap_or(0) {
        for (at, workload) in WORKLOADS.iter().enumerate() {
            let mut systems: Vec<&Running> =
                running.iter().filter(|it| workload.systems.contains(&it.system)).collect();
            if round >= rounds_of(workload) || systems.is_empty() {
                continue;
            }
            let first = round as usize % systems.len();
            systems.rotate_left(first);
            for on in systems {
                let figures = run_load(workload, on)?;
                let rate = figures[table::part(workload)]["per_second"].as_f64().unwrap_or(0.0);
                eprintln!(
                    "round {} of {}: {}: {}: {rate:.0}/s",
                    round + 1,
                    rounds_of(workload),
                    workload.name,
                    on.system.name()
                );
                rounds.entry((at, on.system)).or_default().push(figures);
            }
        }
    }
    Ok(rounds)
}

fn write(out: &Path, text: &str, rounds: &Rounds) -> io::Result<()> {
    write_file(&out.join("results.md"), text)?;
    let all: Vec<_> = rounds
        .iter()
        .map(|((at, system), rounds)| json!({"load": WORKLOADS[*at].name, "system": system.name(), "rounds": rounds}))
        .collect();
    write_file(&out.join("results.json"), &format!("{:#}\n", json!(all)))?;
    let drawn =
        |drawn: Result<(), Box<dyn std::error::Error>>| drawn.map_err(|error| io::Error::other(error.to_string()));
    for (at, file) in [(2, "write-64.svg"), (7, "read-64.svg")] {
        drawn(plot::by_percentile(rounds, at, &out.join(file)))?;
    }
    drawn(plot::by_clients(rounds, &out.join("write-rate.svg")))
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

    #[test]
    fn words_that_no_name_contains_are_refused_with_the_names_there_are() {
        let names = ["write, 1 client", "read, 64 clients"];
        let check = |only: &[&str]| {
            let only = only.iter().flat_map(|words| ["--only", words]);
            Arguments::try_parse_from(["compare"].into_iter().chain(only)).unwrap().common.check(&names)
        };
        assert!(check(&[]).is_ok() && check(&["WRITE", "64"]).is_ok());
        let error = check(&["write", "wirte"]).unwrap_err().to_string();
        assert!(error.contains("\"wirte\"") && error.contains("write, 1 client; read, 64 clients"), "{error}");
    }
}
