//! Measures what one node needs for its data and their history: memory, disk, written bytes, and the time of a restart.
//!
//! `history` and `steady` hold the cases. `pods` makes the values, and `node` writes them and observes the node.

mod history;
mod node;
mod pods;
mod steady;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};

use crate::options::Environment;
use crate::programs::Programs;
use crate::setup::{facts, report};
use crate::systems::System;
use crate::table::number;
use node::MeasuredNode;
use pods::{COPIES_MAX, RecordedPods};

const MIB: usize = 1024 * 1024;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare storage --pods pods.bin
  compare storage --pods pods.bin --only history --count 100000 --versions 20 --raftkv=--memory-mib=4096
  compare storage --only steady-random --only small-keys")]
pub struct Arguments {
    /// A file of tools/benchmarks/record-pods
    #[arg(long, value_name = "FILE")]
    pods: Option<PathBuf>,
    /// Run only these cases
    #[arg(long, value_enum, value_name = "CASE")]
    only: Vec<Case>,
    /// Number of pods in the case history
    #[arg(long, value_name = "COUNT", default_value_t = 30_000, value_parser = up_to(COPIES_MAX))]
    count: usize,
    /// Number of versions of each of these pods, including the current one
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = up_to(100_000))]
    versions: usize,
    /// Pace of the case history [default: full rate]
    #[arg(long, value_name = "MIB", value_parser = up_to(100_000))]
    mib_per_second: Option<usize>,
    /// Size of all current values in the steady cases, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 64, value_parser = up_to(16 * 1024))]
    steady_mib: usize,
    /// Duration of the case small-keys, and of its warm-up
    #[arg(long, value_name = "SECONDS", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    #[command(flatten)]
    environment: Environment,
}

fn up_to(max: u64) -> RangedU64ValueParser<usize> {
    (1..=max).into()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Pods with their whole history, from an empty node on
    History,
    /// Changes of pods, with the default history
    SteadyPods,
    /// Random values of 1 KiB, with the default history
    SteadyRandom,
    /// 10,000 small keys, overwritten at full rate
    SmallKeys,
}

/// The lines of the report.
struct Rows(Vec<String>);

impl Rows {
    fn begin(&mut self, case: Case) {
        let name = case.to_possible_value().expect("no case is hidden");
        eprintln!("measuring {}", name.get_name());
        self.0.push(format!("\n| {} | raftkv |\n|---|---|", name.get_help().expect("each case has a comment")));
    }

    fn add(&mut self, figure: &str, value: String) {
        self.0.push(format!("| {figure} | {value} |"));
    }

    fn add_size(&mut self, figure: &str, bytes: f64) {
        self.add(figure, format!("{} MiB", number(bytes / MIB as f64)));
    }

    fn add_amplification(&mut self, written_bytes: f64, received_bytes: usize) {
        self.add("bytes written for a byte", format!("{:.2}", written_bytes / received_bytes as f64));
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let Arguments { environment, only, .. } = arguments;
    environment.check()?;
    let cases = if only.is_empty() { Case::value_variants() } else { only };
    let pods = arguments.pods.as_deref().map(RecordedPods::read).transpose()?;
    if pods.is_none() && cases.iter().any(|case| matches!(case, Case::History | Case::SteadyPods)) {
        return Err(io::Error::other(
            "history and steady-pods need --pods FILE; tools/benchmarks/record-pods makes the file",
        ));
    }
    let programs = environment.programs()?;
    let mut rows = Rows(Vec::new());
    // The figures before a failure may explain it, so the report appears in any case.
    let result = cases.iter().try_for_each(|case| measure(*case, arguments, &programs, pods.as_ref(), &mut rows));
    let facts = facts(&programs, &[System::Raftkv], &environment.directory);
    result.and(report(environment, &facts, &rows.0.join("\n")))
}

fn measure(
    case: Case,
    arguments: &Arguments,
    programs: &Programs,
    pods: Option<&RecordedPods>,
    rows: &mut Rows,
) -> io::Result<()> {
    rows.begin(case);
    let pods = || pods.expect("`run` has checked --pods");
    let start = |options: &[String]| MeasuredNode::start(programs, &arguments.environment.directory, options);
    let data_bytes = arguments.steady_mib * MIB;
    match case {
        Case::History => {
            let mut node = start(&history::node_arguments(arguments))?;
            history::measure(&mut node, pods(), arguments, rows)
        }
        Case::SteadyPods => steady::pods(&mut start(&[])?, pods(), data_bytes, rows),
        Case::SteadyRandom => steady::random_values(&mut start(&[])?, data_bytes, rows),
        Case::SmallKeys => steady::small_keys(&mut start(&[])?, Duration::from_secs(arguments.seconds), rows),
    }
}
