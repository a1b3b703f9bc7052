//! Times the long operations of a cluster with large data, and measures how they delay 64 writers.
//!
//! The writers overwrite a few keys as fast as they can. Their run without an operation comes directly before each operation.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use raftkv_base::LogIndex;
use serde_json::Value;

use super::{Arguments, TIMEOUT, VALUE_BYTES, await_quiet, fill, wait_until};
use crate::commands::{leader_address, replace_follower, time_ms};
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::{Spread, number};
use crate::workload;

const WRITERS: usize = 64;
/// The writers notice the end of an operation after this time at most.
const SLICE: Duration = Duration::from_millis(500);

/// The figures of one operation in all rounds.
#[derive(Default)]
struct Figures {
    times_ms: Vec<f64>,
    /// The writers' p99, divided by that without the operation.
    p99_ratios: Vec<f64>,
}

struct Run<'a> {
    arguments: &'a Arguments,
    programs: &'a Programs,
    directory: &'a Path,
    cluster: Running,
    figures: BTreeMap<&'static str, Figures>,
}

pub fn measure(arguments: &Arguments, programs: &Programs, directory: &Path) -> io::Result<String> {
    let cluster = Running::cluster(programs, &directory.join("operations"), arguments.nodes as usize, &[])?;
    fill(&cluster, arguments.keys(), VALUE_BYTES)?;
    let mut run = Run { arguments, programs, directory, cluster, figures: BTreeMap::new() };
    let resident = run.cluster.resident_bytes().into_iter().fold(0.0, f64::max);
    for round in 0..arguments.common.rounds {
        run.round(round)?;
    }
    let [keys, megabytes] = [arguments.keys() as f64, resident / 1e6].map(number);
    let mut table = format!(
        "\nNodes: {}, each with {keys} values of 1 KiB in at most {megabytes} MB.\n\n\
         | operation | time, ms | p99 of the writers meanwhile |\n|---|---|---|\n",
        arguments.nodes
    );
    for (name, Figures { times_ms, p99_ratios }) in run.figures {
        let time = Spread::of(times_ms).map_or_else(String::new, Spread::text);
        table +=
            &format!("| {name} | {time} | {} |\n", Spread::of(p99_ratios).map_or_else(String::new, Spread::ratio_text));
    }
    Ok(table)
}

impl Run<'_> {
    fn round(&mut self, round: u32) -> io::Result<()> {
        let (programs, directory) = (self.programs, self.directory);
        if round == 0 {
            self.alone("restart after the first writes, to the first answer", restart)?;
        }
        self.beside_writers("snapshot of the leader", |cluster| {
            let taken = cluster.client().snapshot(&leader_address(cluster)?, LogIndex::ZERO, TIMEOUT);
            taken.map(drop).map_err(io::Error::other)
        })?;
        self.alone("restart after that snapshot, to the first answer", restart)?;
        self.beside_writers("backup", |cluster| {
            time_ms(programs, directory, &format!("backup --server {} all.backup", leader_address(cluster)?)).map(drop)
        })?;
        self.alone("restore", |_| time_ms(programs, directory, "restore all.backup --data-dir restored").map(drop))?;
        fs::remove_file(directory.join("all.backup"))?;
        fs::remove_dir_all(directory.join("restored"))?;
        if self.arguments.nodes >= 3 {
            let id = self.arguments.nodes + 1 + round;
            self.beside_writers("replacement of a follower", |cluster| {
                replace_follower(cluster, programs, directory, id).map(drop)
            })?;
        }
        Ok(())
    }

    fn alone(&mut self, name: &'static str, operation: impl FnOnce(&mut Running) -> io::Result<()>) -> io::Result<()> {
        let begun = Instant::now();
        operation(&mut self.cluster)?;
        let time_ms = begun.elapsed().as_secs_f64() * 1000.0;
        eprintln!("{name}: {time_ms:.0} ms");
        self.figures.entry(name).or_default().times_ms.push(time_ms);
        Ok(())
    }

    fn beside_writers(
        &mut self,
        name: &'static str,
        operation: impl FnOnce(&mut Running) -> io::Result<()>,
    ) -> io::Result<()> {
        await_quiet(&self.cluster)?;
        let (leader, begun) = (leader_address(&self.cluster)?, Instant::now());
        let without = p99_of_writers(&leader, || begun.elapsed() >= self.arguments.common.duration())?;
        let is_over = AtomicBool::new(false);
        let with = thread::scope(|scope| {
            let writers = scope.spawn(|| p99_of_writers(&leader, || is_over.load(Ordering::Relaxed)));
            let done = self.alone(name, operation);
            is_over.store(true, Ordering::Relaxed);
            done.and(writers.join().expect("the writers don't panic"))
        })?;
        eprintln!("{name}: p99 {without:.0} us without it, {with:.0} us with it");
        self.figures.entry(name).or_default().p99_ratios.push(with / without);
        Ok(())
    }
}

/// Kills all nodes, starts them again, and waits for the answer to a linearizable read.
fn restart(cluster: &mut Running) -> io::Result<()> {
    (0..cluster.processes()).for_each(|at| cluster.kill(at));
    (0..cluster.processes()).try_for_each(|at| cluster.start_again(at))?;
    let mut client = cluster.client();
    wait_until("the first answer", || client.get("ready").is_ok())
}

/// Writes until `is_over`. Returns the p99 in microseconds.
fn p99_of_writers(leader: &str, is_over: impl Fn() -> bool) -> io::Result<f64> {
    let (keys, value_bytes, distribution) = (10_000, workload::VALUE_BYTES, Distribution::Uniform);
    let mut mixer = Mixer::new(Plan { keys, value_bytes, distribution, read_share: 0.0, seed: 1, run: None });
    let (mut report, mut elapsed) = (Report::default(), Duration::ZERO);
    while elapsed.is_zero() || !is_over() {
        let settings = Settings {
            addresses: vec![leader.to_string()],
            leader: Some(leader.to_string()),
            connections: WRITERS,
            depth: 1,
            rate: None,
            protocol: Protocol::Frames,
            timeout: Duration::from_secs(10),
            certificates: None,
        };
        // The warm-up leaves out the time for new connections.
        let until = Until::Time { warmup: SLICE / 25, measured: SLICE };
        elapsed += Driver::new(settings, &mut mixer, &mut report, until)?.run(|_| ())?;
    }
    if !report.is_clean() {
        return Err(io::Error::other(report.summary(elapsed)));
    }
    let p99_us = report.json(Value::Null, elapsed)["writes"]["p99_us"].as_f64();
    p99_us.ok_or_else(|| io::Error::other("no write was answered"))
}
