//! Measures etcd's gRPC on raftkv and on etcd, with the same client. The systems take turns. Each turn starts a new
//! cluster, so neither system pays for the other's background work or for the history of earlier rounds.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use limit::leftovers::{self, Process};
use serde_json::{Value, json};

use crate::heading::heading;
use crate::programs::{Programs, existing, installed};
use crate::systems::{Running, System, free_ports};
use crate::table::Spread;
use crate::{Common, foreign, machine};

mod results;
mod watches;

const SYSTEMS: [System; 2] = [System::Raftkv, System::Etcd];
/// The name of a load, its options for the client, and its part of the client's report.
const LOADS: [(&str, &str, &str); 3] =
    [("puts", "--write=put", "writes"), ("updates", "--write=update", "writes"), ("gets", "--read-share=1", "reads")];
const LIST: &str = "list";
const CHECK: &str = "check perf";
const CLIENT_OPTIONS: [&str; 3] = ["--clients=64", "--connections=4", "--value-bytes=2048"];
const KEYS: u64 = 10_000;
const LISTS_PER_TURN: usize = 3;
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// `etcdctl check perf` writes for 60 s, and then deletes its keys.
const CHECK_TIMEOUT: Duration = Duration::from_secs(150);
/// The followers apply the last writes in this time.
const SETTLING: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MIB: f64 = 1024.0 * 1024.0;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  compare grpc --rounds 5 --seconds 5
  compare grpc --rounds 1 --seconds 3 --only puts --only updates --only gets --only list
  compare grpc --only check

Names for --only: puts, updates, gets, list, fan-out, idle watches, unread watchers, check perf.
The check runs once, for 60 s on each system.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// The etcd to compare with; an etcdctl beside it runs the check [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// Number of objects in the list
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    objects: u64,
    /// Number of objects on each page of the list
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    page_objects: u32,
    /// Add this round trip between the nodes, through TCP proxies
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=1000))]
    round_trip_ms: Option<u64>,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let Arguments { common, objects, page_objects, .. } = arguments;
    common.check(&[&LOADS.map(|(name, ..)| name)[..], &[LIST, CHECK], &watches::NAMES].concat())?;
    let etcd = arguments.etcd.clone().or_else(|| installed("etcd"));
    let etcd = existing(&etcd.ok_or_else(|| io::Error::other("etcd is not installed; name it with --etcd"))?)?;
    let etcdctl = common.wants(CHECK).then(|| find_etcdctl(&etcd)).transpose()?;
    let programs = common.environment.programs()?.with_etcd_at(etcd.clone())?;
    let directory = common.environment.data_directory()?;
    let mut rounds = [Vec::new(), Vec::new()];
    for round in 0..common.rounds as usize {
        for at in [round % 2, (round + 1) % 2] {
            let figures = take_turn(SYSTEMS[at], arguments, &programs, directory.path())?;
            eprintln!("round {} of {}: {}: {figures}", round + 1, common.rounds, SYSTEMS[at].name());
            rounds[at].push(figures);
        }
    }
    let settings = format!(
        "3 new nodes for each turn, defaults except etcd's quota of 8 GiB; loopback; 64 clients on 4 connections to the \
         leader; 10,000 keys, values of 2 KiB; a list of {objects} objects in pages of {page_objects}"
    );
    let mut text = heading(common, &[&programs.raftkv, &etcd], directory.path(), &settings);
    text += &results::markdown(&rounds[0], &rounds[1]);
    if let Some(etcdctl) = etcdctl {
        text += "\n| `etcdctl check perf --load=l` | result | report |\n|---|---|---|\n";
        for system in SYSTEMS {
            let cells = Cluster::start(system, arguments, &programs, directory.path())?.check_performance(&etcdctl)?;
            text += &format!("| {} | {cells} |\n", system.name());
        }
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("grpc.md"), &text))
}

fn find_etcdctl(etcd: &Path) -> io::Result<PathBuf> {
    let etcdctl = existing(&etcd.with_file_name("etcdctl")).ok().or_else(|| installed("etcdctl"));
    etcdctl.ok_or_else(|| io::Error::other("etcdctl is neither beside etcd nor in the search path"))
}

/// The figures of one system in one round, by the name of the load.
fn take_turn(system: System, arguments: &Arguments, programs: &Programs, directory: &Path) -> io::Result<Value> {
    let common = &arguments.common;
    let mut figures = json!({});
    if LOADS.iter().any(|(name, ..)| common.wants(name)) {
        let cluster = Cluster::start(system, arguments, programs, directory)?;
        cluster.fill(KEYS)?;
        for (name, option, part) in LOADS.into_iter().filter(|(name, ..)| common.wants(name)) {
            figures[name] = cluster.load(option, part, common.seconds)?;
        }
    }
    if common.wants(LIST) {
        let cluster = Cluster::start(system, arguments, programs, directory)?;
        cluster.fill(arguments.objects)?;
        figures[LIST] = cluster.list(arguments.objects, arguments.page_objects)?;
    }
    for name in watches::NAMES.into_iter().filter(|name| common.wants(name)) {
        figures[name] =
            Cluster::start(system, arguments, programs, directory)?.measure_watches(name, common.seconds)?;
    }
    Ok(figures)
}

#[derive(Clone, Copy)]
struct LeaderMemory {
    before_bytes: f64,
    /// The resident peak above `before_bytes`.
    extra_bytes: f64,
}

/// Three nodes that serve gRPC. Dropping the cluster stops the nodes, and then removes their data.
pub struct Cluster<'a> {
    pub running: Running,
    pub endpoints: Vec<String>,
    programs: &'a Programs,
    pub directory: tempfile::TempDir,
}

impl<'a> Cluster<'a> {
    fn start(system: System, arguments: &Arguments, programs: &'a Programs, parent: &Path) -> io::Result<Cluster<'a>> {
        Cluster::with_round_trip(system, programs, parent, arguments.round_trip_ms.map(Duration::from_millis))
    }

    /// `round_trip`: an added delay between the nodes.
    pub fn with_round_trip(
        system: System,
        programs: &'a Programs,
        parent: &Path,
        round_trip: Option<Duration>,
    ) -> io::Result<Cluster<'a>> {
        if system == System::Etcd {
            return Cluster::as_etcd(system, programs, parent, round_trip);
        }
        let directory = leftovers::directory_in(parent)?;
        let mut running = Running::new(system, round_trip);
        let endpoints: Vec<String> = free_ports(3)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let options: Vec<_> = endpoints
            .iter()
            .map(|endpoint| vec![format!("--http={endpoint}"), watches::CONNECTIONS_OPTION.into()])
            .collect();
        running.start_raftkv(programs, directory.path(), &options)?;
        Ok(Cluster { running, endpoints, programs, directory })
    }

    /// Starts etcd, or members of raftkv that run as etcd.
    pub fn as_etcd(
        system: System,
        programs: &'a Programs,
        parent: &Path,
        round_trip: Option<Duration>,
    ) -> io::Result<Cluster<'a>> {
        let directory = leftovers::directory_in(parent)?;
        let mut running = Running::new(system, round_trip);
        running.start_etcd(programs, directory.path())?;
        Ok(Cluster { endpoints: running.addresses.clone(), running, programs, directory })
    }

    /// Waits for a leader, and returns its position.
    pub fn leader(&self) -> io::Result<usize> {
        let begun = Instant::now();
        loop {
            match foreign::leader(&self.endpoints) {
                Err(_) if begun.elapsed() < ELECTION_TIMEOUT => std::thread::sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    }

    /// The leader's term. Its rise counts the elections.
    pub fn term(&self) -> io::Result<u64> {
        let status = foreign::status(&self.endpoints[self.leader()?])?;
        let term = status["raftTerm"].as_str().and_then(|term| term.parse().ok());
        term.ok_or_else(|| io::Error::other(format!("the status has no term: {status}")))
    }

    /// Runs the client against the leader, and returns its report.
    fn run_client(&self, keys: u64, options: &[&str]) -> io::Result<Value> {
        let mut command = Command::new(&self.programs.compare_etcd);
        command.args(["--endpoints", &self.endpoints[self.leader()?], "--keys", &keys.to_string(), "--json", "-"]);
        let output = Process::output(command.args(CLIENT_OPTIONS).args(options))?;
        if !output.status.success() {
            let (name, why) = (self.running.system.name(), String::from_utf8_lossy(&output.stderr));
            return Err(io::Error::other(format!("{name}: {}: {why}", options.join(" "))));
        }
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    fn fill(&self, keys: u64) -> io::Result<()> {
        self.run_client(keys, &["--preload", "--duration-s=0", "--warmup-s=0"])?;
        std::thread::sleep(SETTLING);
        Ok(())
    }

    /// The processor times cover the warm-up, too.
    fn load(&self, option: &str, part: &str, seconds: u64) -> io::Result<Value> {
        let servers_us = || self.running.process_ids().map(machine::processor_us).sum::<Option<f64>>();
        let before_us = servers_us();
        let report = self.run_client(KEYS, &[option, "--warmup-s=1", &format!("--duration-s={seconds}")])?;
        let used_us = servers_us().zip(before_us).map(|(after, before)| after - before);
        let each = |us: Option<f64>| Some(us? / report["answered"].as_f64()?);
        Ok(json!({
            "per_second": report[part]["per_second"],
            "p99_us": report[part]["p99_us"],
            "servers_us": each(used_us),
            "client_us": each(report["processor_us"].as_f64()),
        }))
    }

    /// The median time of a list, and the peak of the leader's memory above its level before the first list.
    fn list(&self, objects: u64, page_objects: u32) -> io::Result<Value> {
        let time_ms = |_| Ok(self.run_client(objects, &[&format!("--list={page_objects}")])?["elapsed_ms"].as_f64());
        let (times_ms, memory) = self.weigh(|| (0..LISTS_PER_TURN).map(time_ms).collect::<io::Result<Vec<_>>>())?;
        Ok(json!({
            "elapsed_ms": Spread::of(times_ms.into_iter().flatten().collect()).map(|times| times.median),
            "extra_mib": memory.map(|memory| memory.extra_bytes / MIB),
            "before_mib": memory.map(|memory| memory.before_bytes / MIB),
        }))
    }

    /// Runs `work`, and measures the leader's memory meanwhile. `None`: the system does not report it.
    fn weigh<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<(T, Option<LeaderMemory>)> {
        let leader = self.running.process_ids().nth(self.leader()?).expect("each endpoint has a process");
        machine::reset_resident_peak(leader)?;
        let before_bytes = machine::resident_bytes(leader);
        let result = work()?;
        let memory = before_bytes.zip(machine::resident_peak_bytes(leader)).map(|(before_bytes, peak_bytes)| {
            LeaderMemory { before_bytes, extra_bytes: (peak_bytes - before_bytes).max(0.0) }
        });
        Ok((result, memory))
    }

    /// Returns two cells: the result, and etcdctl's reasons.
    fn check_performance(&self, etcdctl: &Path) -> io::Result<String> {
        self.leader()?;
        let path = self.directory.path().join("etcdctl.log");
        let log = File::create(&path)?;
        let mut command = Command::new(etcdctl);
        command.args(["--endpoints", &self.endpoints.join(","), "check", "perf", "--load=l"]);
        let process = Process::start(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))?;
        let begun = Instant::now();
        while process.ended().is_none() && begun.elapsed() < CHECK_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
        }
        let result = match process.ended() {
            Some(status) if status.success() => "passes",
            Some(_) => "fails",
            None => "does not end",
        };
        let log = fs::read_to_string(path)?;
        let is_verdict = |line: &&str| ["PASS:", "FAIL:", " too ", "Error:"].iter().any(|word| line.contains(word));
        Ok(format!("{result} | {}", log.split(['\r', '\n']).filter(is_verdict).collect::<Vec<_>>().join("; ")))
    }
}
