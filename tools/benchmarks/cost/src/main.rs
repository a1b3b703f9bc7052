//! Counts the instructions that a node spends on one request, and compares them with another program's, or with
//! `bench/instructions.md`. That page describes the method. `tools/cost` builds and runs this program.

mod grpc;
mod kubernetes;
mod loads;
mod nodes;
mod record;
mod talk;
mod users;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use clap::Parser;
use raftkv_api::IfNotLeading;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::loads::{DEPTH, KEYS, Kind, Load, Setting};
use crate::nodes::{Nodes, Profiler};
use crate::record::{RISE_PERCENT_MAX, grouped, has_risen};
use crate::talk::Talk;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../bench/instructions.md");
/// A busy machine splits batches, which adds instructions. So a count that has risen is repeated, and the least one counts.
const RUNS_MAX: usize = 3;

/// Counts the instructions of one request under valgrind, and fails if a count has risen by more than 3 %
#[derive(Parser)]
#[command(name = "tools/cost", after_help = "Exit status: 0 no count has risen, 1 a count has risen, 2 an error.")]
struct Arguments {
    /// Counts only the requests whose name contains this text
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,

    /// Writes the counts into bench/instructions.md
    #[arg(long, conflicts_with = "only")]
    record: bool,

    /// The raftkv to measure [default: the one beside this program]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,

    /// Compares with this raftkv in the same run, instead of the recorded counts, which hold only for one processor
    #[arg(long, value_name = "FILE", conflicts_with_all = ["record", "train"])]
    baseline: Option<PathBuf>,

    /// Counts nothing, but runs the loads on an instrumented program, for the profile-guided build of tools/package
    #[arg(long, requires = "program", conflicts_with_all = ["record", "profiles"])]
    train: bool,

    /// Keeps each profile in this folder, for callgrind_annotate
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
}

#[derive(Clone)]
struct Counter {
    program: PathBuf,
    /// The nodes' data lie here, on the disk of the build.
    scratch: PathBuf,
    profiles: Option<PathBuf>,
    is_interrupted: Arc<AtomicBool>,
}

fn main() -> ExitCode {
    run(Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("tools/cost: {error}");
        ExitCode::from(2)
    })
}

fn run(arguments: Arguments) -> io::Result<ExitCode> {
    let chosen = choose(&arguments.only)?;
    let page = fs::read_to_string(PAGE)?;
    let counter = Counter::new(&arguments)?;
    if arguments.train {
        for load in chosen {
            counter.train(load).map_err(|error| io::Error::other(format!("{}: {error}", load.name)))?;
        }
        return Ok(ExitCode::SUCCESS);
    }
    let (mut counts, mut risen) = (Vec::new(), Vec::new());
    let baseline = arguments.baseline.as_deref().map(|program| counter.for_baseline(program)).transpose()?;
    let (column, reference_name) =
        if baseline.is_some() { ("baseline", "the baseline") } else { ("recorded", "the record, or without one") };
    println!("{:<24}{:>13}{column:>10}{:>10}", "request", "instructions", "change");
    for load in chosen {
        let reference = match &baseline {
            Some(baseline) => Some(baseline.count(load)?),
            None => record::recorded(&page, load),
        };
        let is_high = |count: u64| !arguments.record && reference.is_none_or(|reference| has_risen(count, reference));
        let mut count = counter.count(load)?;
        for _ in 1..RUNS_MAX {
            if is_high(count) {
                count = count.min(counter.count(load)?);
            }
        }
        print_row(load, count, reference);
        risen.extend(is_high(count).then_some(load.name));
        counts.push((load, count));
    }
    if arguments.record {
        fs::write(PAGE, record::with_counts(&page, &counts).ok_or_else(|| io::Error::other("the page has no table"))?)?;
    }
    if risen.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("more than {RISE_PERCENT_MAX} % above {reference_name}: {}", risen.join("; "));
    if baseline.is_none() {
        eprintln!("the record holds only for one processor; tools/release/cost compares with the last release instead");
    }
    Ok(ExitCode::FAILURE)
}

fn choose(only: &[String]) -> io::Result<Vec<&'static Load>> {
    let matches = |load: &Load, text: &str| load.name.to_lowercase().contains(&text.to_lowercase());
    if let Some(text) = only.iter().find(|text| !loads::ALL.iter().any(|load| matches(load, text))) {
        let names: Vec<&str> = loads::ALL.iter().map(|load| load.name).collect();
        return Err(io::Error::other(format!("no request has {text:?} in its name; there are: {}", names.join("; "))));
    }
    Ok(loads::ALL.iter().filter(|load| only.is_empty() || only.iter().any(|text| matches(load, text))).collect())
}

fn print_row(load: &Load, count: u64, reference: Option<u64>) {
    let change = reference.map(|reference| format!("{:+.1} %", (count as f64 / reference as f64 - 1.0) * 100.0));
    let [reference, change] = [reference.map(grouped), change].map(Option::unwrap_or_default);
    println!("{:<24}{:>13}{reference:>10}{change:>10}", load.name, grouped(count));
}

fn absolute(program: &Path) -> io::Result<PathBuf> {
    program.canonicalize().map_err(|error| io::Error::other(format!("{}: {error}", program.display())))
}

impl Counter {
    fn new(arguments: &Arguments) -> io::Result<Counter> {
        let own = std::env::current_exe()?;
        let program = arguments.program.clone().unwrap_or_else(|| own.with_file_name("raftkv"));
        let program = absolute(&program)?;
        arguments.profiles.iter().try_for_each(fs::create_dir_all)?;
        let is_interrupted = Arc::<AtomicBool>::default();
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
        }
        Ok(Counter { program, scratch: own.with_file_name(""), profiles: arguments.profiles.clone(), is_interrupted })
    }

    /// It keeps no profiles, because they would have the names of this counter's.
    fn for_baseline(&self, program: &Path) -> io::Result<Counter> {
        Ok(Counter { program: absolute(program)?, profiles: None, ..self.clone() })
    }

    /// The instructions for one request of `load`, on new nodes.
    fn count(&self, load: &Load) -> io::Result<u64> {
        let with_context = |error| io::Error::other(format!("{} on {}: {error}", load.name, self.program.display()));
        let profile = self.profile(load).map_err(with_context)?;
        if let Some(folder) = &self.profiles {
            let words: Vec<&str> = load.name.split([' ', '.', '\'']).filter(|word| !word.is_empty()).collect();
            fs::write(folder.join(words.join("-")), &profile)?;
        }
        let total = profile.lines().find_map(|line| line.strip_prefix("summary: ")?.parse::<u64>().ok());
        let (depth, batches) = load.setting.depth_and_batches();
        Ok(total.ok_or_else(|| io::Error::other("callgrind's file has no summary"))? / (depth * batches))
    }

    fn profile(&self, load: &Load) -> io::Result<String> {
        let nodes = Nodes::start(&self.program, load, Profiler::Callgrind, &self.scratch)?;
        self.send_load(load, &nodes, Nodes::end_count)
    }

    /// The compiler optimises code without a profile for size. So the training also covers snapshots, backups and restarts.
    fn train(&self, load: &Load) -> io::Result<()> {
        let mut nodes = Nodes::start(&self.program, load, Profiler::Instrumentation, &self.scratch)?;
        self.send_load(load, &nodes, |_| Ok(()))?;
        // The commands would need credentials.
        if !matches!(load.setting, Setting::AsUser | Setting::Encrypted) {
            for command in [&["snapshot"][..], &["scrub"], &["backup", "./backup"]] {
                nodes.ask(&self.program, command)?;
            }
            nodes.stop_all()?;
            nodes.spawn_all(&self.program)?;
            nodes.ask(&self.program, &["status", "--wait"])?;
        }
        nodes.stop_all()
    }

    /// Calls `finish` while the connections are still open.
    fn send_load<T>(&self, load: &Load, nodes: &Nodes, finish: impl FnOnce(&Nodes) -> io::Result<T>) -> io::Result<T> {
        let (leader, certificates) = (nodes.leader_address()?, nodes.certificates.as_ref());
        let mut follower = match load.setting {
            Setting::AtFollower => Some(Talk::open(&nodes.addresses[0], certificates)?),
            _ => None,
        };
        let mut send = |talk: &mut Talk, kind: Kind, first: u64, (depth, batches): (u64, u64)| {
            for batch in 0..batches {
                if self.is_interrupted.load(Ordering::Relaxed) {
                    return Err(io::Error::other("interrupted"));
                }
                talk.batch(kind, first + batch * depth..first + (batch + 1) * depth)?;
                // This read waits until the follower has applied the batch. Otherwise its speed would decide the size of its batches.
                if let Some(follower) = &mut follower {
                    follower.frames([loads::get(first + batch * depth)], IfNotLeading::Read)?;
                }
            }
            Ok(())
        };
        let all_keys = (DEPTH, KEYS.div_ceil(DEPTH));
        let (fill, filling, warm_up) = match load.setting {
            Setting::Kubernetes { calls } | Setting::LongHistory { calls } => {
                (Kind::Frame(kubernetes::create), (DEPTH, kubernetes::OBJECTS / DEPTH), (1, calls / 4))
            }
            _ => (Kind::Frame(loads::put), all_keys, all_keys),
        };
        send(&mut Talk::open(&leader, certificates)?, fill, 0, filling)?;
        let mut talk = Talk::open(&leader, certificates)?;
        let protect = || users::protect(&mut Talk::open(&leader, certificates)?);
        let token = (load.setting == Setting::AsUser).then(protect).transpose()?;
        if let Some(address) = &nodes.http_address {
            talk.open_grpc(address, token.as_deref())?;
        } else if let Some(token) = &token {
            talk.log_in(load.kind, token)?;
        } else if let Kind::Event { key_count } = load.kind {
            talk.open_watchers(&leader, key_count)?;
        }
        send(&mut talk, load.kind, 0, warm_up)?;
        nodes.begin_count()?;
        send(&mut talk, load.kind, warm_up.0 * warm_up.1, load.setting.depth_and_batches())?;
        finish(nodes)
    }
}
