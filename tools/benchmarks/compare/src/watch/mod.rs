//! Measures the delay from a write to its events, beside etcd's delay. Also measures how idle watchers slow the writes.
//!
//! `watchers` drives raftkv's watchers, and `compare-etcd` drives etcd's watchers. `trace` checks the events of both.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use limit::leftovers::Process;
use loadgen::descriptors::allow_connections;
use raftkv_api::Watch;
use raftkv_client::{Client, ClientSettings};

use crate::heading::heading;
use crate::leader::leader_of;
use crate::programs::Programs;
use crate::systems::{Running, System};
use crate::table::{Spread, number};
use crate::workload::{self, VALUE_BYTES, closed};
use crate::{Common, machine};

pub mod trace;
mod watchers;

use trace::{Trace, Written};
use watchers::Watchers;

const KEY: &str = "watched";
const WRITERS: [usize; 2] = [1, 64];
/// Headroom for the writers' connections.
const OTHER_CONNECTIONS: u64 = 1000;
/// The cases with most watchers have few writes each second, so they run this many times as long.
const LONG_CASE_FACTOR: u64 = 4;

#[derive(Args, Debug)]
#[command(mut_arg("seconds", |seconds| seconds.default_value("2")), after_help = "\
Examples:
  compare watch --out results              all cases, 5 rounds: about 4 minutes
  compare watch --only idle --seconds 10   only the cost of idle watchers

Names for --only: events, idle.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Number of watchers in the largest cases, and number of idle watchers
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=25_000))]
    watchers: u64,
    /// Writes per second in the largest cases
    #[arg(long, value_name = "PER_SECOND", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=1000))]
    rate: u64,
}

/// The nodes that serve the watchers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Nodes {
    Leader,
    Follower,
    All,
}

impl Nodes {
    fn name(self) -> &'static str {
        match self {
            Nodes::Leader => "leader",
            Nodes::Follower => "follower",
            Nodes::All => "all",
        }
    }
}

/// The protocol of raftkv's watchers. etcd's always use gRPC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    Frames,
    Lines,
}

/// One client writes at a fixed pace, and all watchers receive every write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    watchers: u64,
    nodes: Nodes,
    form: Form,
    /// Writes per second.
    rate: u64,
    seconds: u64,
}

impl Case {
    fn measured_writes(self) -> usize {
        (self.rate * self.seconds) as usize
    }

    fn warmup_writes(self) -> usize {
        self.measured_writes().div_ceil(10)
    }

    /// One further write exposes a repeat of the last measured event.
    fn all_writes(self) -> usize {
        self.warmup_writes() + self.measured_writes() + 1
    }
}

/// The figures of each round, by case and system.
type EventRounds = BTreeMap<(Case, System), Vec<Vec<f64>>>;
/// The writes' p99 in one round: without and with watchers, for each of `WRITERS`.
type IdleRound = [Vec<f64>; 2];

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    common.check(&["events", "idle"])?;
    let connections_max = arguments.watchers + OTHER_CONNECTIONS;
    allow_connections(connections_max, "--watchers")?;
    let programs = common.environment.programs()?;
    let programs = if common.wants("events") { programs.with_etcd()? } else { programs };
    let directory = common.environment.data_directory()?;
    let option = format!("--connections-max={connections_max}");
    let settings = format!(
        "3 nodes, raftkv with {option}; loopback; 128-byte values; one connection for each watcher; raftkv's watchers \
         poll in frames unless a row names lines, etcd's use gRPC streams; one thread writes to the leader, another drives all watchers"
    );
    let mut running = vec![Running::cluster(&programs, directory.path(), 3, &[option])?];
    if programs.etcd.is_some() {
        running.push(Running::start(System::Etcd, &programs, directory.path())?);
    }
    running.iter().try_for_each(|on| workload::fill(on, &programs))?;
    let versions: Vec<&Path> = [&programs.raftkv].into_iter().chain(&programs.etcd).map(PathBuf::as_path).collect();
    let mut text = heading(common, &versions, directory.path(), &settings);
    if common.wants("events") {
        text += &events_table(&measure_events(arguments, &running, &programs)?);
    }
    running.truncate(1);
    if common.wants("idle") {
        let rounds = (0..common.rounds).map(|round| measure_idle(arguments, round, &running[0], &programs));
        text += &idle_table(arguments.watchers, &rounds.collect::<io::Result<Vec<_>>>()?);
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("watch.md"), &text))
}

/// `running` begins with raftkv. Each round starts with another turn.
fn measure_events(arguments: &Arguments, running: &[Running], programs: &Programs) -> io::Result<EventRounds> {
    let Arguments { common: Common { rounds, seconds, .. }, watchers, rate } = *arguments;
    let mut turns = Vec::new();
    for (watchers, nodes, rate) in [(1, Nodes::Leader, 200), (1, Nodes::Follower, 200), (100, Nodes::All, 50)] {
        turns.extend(running.iter().map(|on| (Case { watchers, nodes, form: Form::Frames, rate, seconds }, on)));
    }
    for form in [Form::Frames, Form::Lines] {
        turns
            .push((Case { watchers, nodes: Nodes::All, form, rate, seconds: seconds * LONG_CASE_FACTOR }, &running[0]));
    }
    let mut results = EventRounds::new();
    for round in 1..=rounds {
        for &(case, on) in &turns {
            eprintln!("round {round} of {rounds}: {}: {} on {}", on.system.name(), case.watchers, case.nodes.name());
            let (trace, busy_percent) = match on.system {
                System::Etcd => with_busy_percent(|| trace_etcd(case, on, programs))?,
                _ => trace_raftkv(case, on)?,
            };
            let mut figures = trace::delays(&trace, case.warmup_writes(), case.measured_writes())?;
            figures.extend(busy_percent);
            results.entry((case, on.system)).or_default().push(figures);
        }
        turns.rotate_left(1);
    }
    Ok(results)
}

/// Adds the processor time of the whole machine during `run`, in percent of one core.
fn with_busy_percent(run: impl FnOnce() -> io::Result<Trace>) -> io::Result<(Trace, Option<f64>)> {
    let (before, begun) = (machine::usage(), Instant::now());
    let trace = run()?;
    let busy_us = before.zip(machine::usage()).map(|(before, after)| after.busy_us - before.busy_us);
    Ok((trace, busy_us.map(|busy_us| 100.0 * busy_us / begun.elapsed().as_micros() as f64)))
}

fn trace_raftkv(case: Case, on: &Running) -> io::Result<(Trace, Option<f64>)> {
    let mut addresses = on.addresses.clone();
    addresses.swap(0, leader_of(on)?);
    let watched = match case.nodes {
        Nodes::Leader => &addresses[..1],
        Nodes::Follower => &addresses[1..2],
        Nodes::All => &addresses[..],
    };
    let mut writer = Client::new(vec![addresses[0].clone()], ClientSettings::default()).without_session();
    let (count, last) = (case.watchers as usize, writer.put(KEY, "before").map_err(io::Error::other)?);
    let mut watchers = match case.form {
        Form::Frames => Watchers::in_frames(watched, vec![Watch::key(KEY); count])?,
        Form::Lines => Watchers::on_lines(watched, count, KEY, last)?,
    };
    let begun = Instant::now();
    with_busy_percent(|| watchers.during(begun, case.all_writes(), || write_paced(case, writer, begun)))
}

fn write_paced(case: Case, mut client: Client, begun: Instant) -> io::Result<Vec<Written>> {
    let write = |number: usize| {
        std::thread::sleep(Duration::from_secs_f64(number as f64 / case.rate as f64).saturating_sub(begun.elapsed()));
        let sent_us = begun.elapsed().as_micros() as u64;
        let revision = client.put(KEY, vec![b'v'; VALUE_BYTES]).map_err(io::Error::other)?;
        Ok((revision.0, sent_us, begun.elapsed().as_micros() as u64))
    };
    (0..case.all_writes()).map(write).collect()
}

fn trace_etcd(case: Case, on: &Running, programs: &Programs) -> io::Result<Trace> {
    let mut command = Command::new(&programs.compare_etcd);
    command.args(["--endpoints", &on.addresses.join(","), "--value-bytes", &VALUE_BYTES.to_string()]);
    command.args(["--watchers", &case.watchers.to_string(), "--watch-on", case.nodes.name()]);
    command.args(["--rate", &case.rate.to_string(), "--watched-writes", &case.all_writes().to_string()]);
    let output = Process::output(&mut command)?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Every second round starts with the watchers.
fn measure_idle(arguments: &Arguments, round: u32, on: &Running, programs: &Programs) -> io::Result<IdleRound> {
    let common = &arguments.common;
    let p99_us = |clients| -> io::Result<f64> {
        let load = closed("write", clients, 1, 0.0, &[System::Raftkv]);
        let figures = workload::run(&load, on, programs, common.duration())?;
        Ok(figures["writes"]["p99_us"].as_f64().expect("loadgen reports a p99"))
    };
    let mut result = IdleRound::default();
    for variant in [round, round + 1].map(|turn| turn as usize % 2) {
        let count = [0, arguments.watchers][variant];
        eprintln!("round {} of {}: {count} idle watchers", round + 1, common.rounds);
        let watches = (0..count).map(|at| Watch::key(format!("idle/{at}")));
        let mut watchers = Watchers::in_frames(&on.addresses, watches.collect())?;
        let (figures, events) = watchers.during(Instant::now(), 0, || WRITERS.into_iter().map(p99_us).collect())?;
        trace::check(&[], &events)?;
        result[variant] = figures;
    }
    Ok(result)
}

fn cell(values: impl Iterator<Item = f64>) -> String {
    Spread::of(values.collect()).map_or("-".to_string(), Spread::text)
}

fn events_table(results: &EventRounds) -> String {
    let mut out = format!(
        "\n### From a write to its events\n\n\
         | watchers | nodes | writes | system | {} | machine busy, % of a core |\n\
         |---|---|---|---|---|---|---|---|---|---|\n",
        trace::DELAYS
    );
    for ((Case { watchers, nodes, form, rate, seconds }, system), rounds) in results {
        let cells: Vec<_> = (0..6).map(|at| cell(rounds.iter().filter_map(|round| round.get(at).copied()))).collect();
        let watchers = number(*watchers as f64) + if *form == Form::Lines { ", on lines" } else { "" };
        let (nodes, system) = (nodes.name(), system.name());
        out += &format!("| {watchers} | {nodes} | {rate}/s for {seconds} s | {system} | {} |\n", cells.join(" | "));
    }
    out + "\nEach watcher got each write once. An event before the acknowledgement counts as 0.\n\
           With fewer than 100 writes in a round, the writes' p99 is the slowest write.\n"
}

fn idle_table(watchers: u64, rounds: &[IdleRound]) -> String {
    let mut out = format!(
        "\n### Writes beside {} idle watchers, in frames, on distinct keys and all nodes\n\n\
         | clients | p99 us without watchers | p99 us with watchers | ratio in the same round |\n|---|---|---|---|\n",
        number(watchers as f64)
    );
    for (at, clients) in WRITERS.iter().enumerate() {
        let [without, with] = [0, 1].map(|variant| cell(rounds.iter().map(|round| round[variant][at])));
        let ratios = rounds.iter().map(|[without, with]| with[at] / without[at]).collect();
        let Spread { low, median, high } = Spread::of(ratios).expect("at least one round has run");
        out += &format!("| {clients} | {without} | {with} | {median:.2} x ({low:.2}-{high:.2}) |\n");
    }
    out
}
