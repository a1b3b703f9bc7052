//! Measures what raftkv costs when one thing grows. Clusters that differ only in that thing take turns under the same
//! load, or one cluster takes turns with and without something beside its load. The variant that has grown is compared
//! with the one that has not, within one run.
//!
//! Failed requests are counted and shown, and do not end the run: a load that causes an election is a result.
//!
//! `stages` starts the clusters for each thing that grows and runs their loads. `idle` holds the idle connections.
//! `restart` compares memory and restarts with Redis. `results` makes the tables.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::Common;
use crate::heading::heading;
use crate::programs::Programs;

mod idle;
mod restart;
mod results;
mod stages;

pub use idle::hold;
use restart::Restart;
pub use restart::first_answer;
use results::Results;
use stages::Stage;
pub use stages::fill;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare grow --out results                              all, 5 rounds of 30 s each: an hour and a half, 15 GB of
                                                          memory and 30 GB of disk with 10 million keys
  compare grow --only nodes --rounds 3 --seconds 3        a first look at one thing
  compare grow --many-keys 100000 --stored-keys 100000 --connections 500 --seconds 2
                                                          a small run

Names for --only: keys, connections, nodes, values, listing; memory and restart (compared with Redis).")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Number of keys in the larger store; the smaller one has 10,000
    #[arg(long, value_name = "COUNT", default_value_t = 10_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(10_000..=1_000_000_000))]
    many_keys: u64,
    /// Number of keys that are listed, and that memory and restart are measured with
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(10_000..=100_000_000))]
    stored_keys: u64,
    /// Number of idle connections to each node
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=25_000))]
    connections: u64,
}

/// One thing that grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    Keys,
    Connections,
    Nodes,
    Values,
    Listing,
}

impl Growth {
    const ALL: [Growth; 5] = [Growth::Keys, Growth::Connections, Growth::Nodes, Growth::Values, Growth::Listing];

    pub fn name(self) -> &'static str {
        match self {
            Growth::Keys => "keys",
            Growth::Connections => "connections",
            Growth::Nodes => "nodes",
            Growth::Values => "values",
            Growth::Listing => "listing",
        }
    }

    /// Whether each round starts with new clusters. The log keeps every write, and these rounds write so much that they
    /// would fill the disk together.
    fn is_renewed(self) -> bool {
        matches!(self, Growth::Nodes | Growth::Values)
    }
}

/// Shared by all measurements.
pub struct Setup<'a> {
    arguments: &'a Arguments,
    programs: &'a Programs,
    /// Directory for all data.
    directory: &'a Path,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    common.check(&Growth::ALL.map(Growth::name).into_iter().chain([restart::NAME]).collect::<Vec<_>>())?;
    let programs = common.environment.programs()?;
    let directory = common.environment.data_directory()?;
    let setup = Setup { arguments, programs: &programs, directory: directory.path() };
    let mut results = Results::default();
    for growth in Growth::ALL.into_iter().filter(|growth| common.wants(growth.name())) {
        measure(growth, &setup, &mut results)?;
    }
    if common.wants(restart::NAME) {
        measure_restarts(&setup, &mut results)?;
    }
    let versions = [Some(&programs.raftkv), programs.redis.as_ref()];
    let versions: Vec<&Path> = versions.into_iter().flatten().map(PathBuf::as_path).collect();
    let settings = "3 nodes of raftkv unless a row says otherwise, defaults; loopback; keys of 16 bytes, values of \
                    128; one thread drives each load";
    let text = format!("{}{}", heading(common, &versions, directory.path(), settings), results.markdown());
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| write(out, &text, &results))
}

fn measure(growth: Growth, setup: &Setup<'_>, results: &mut Results) -> io::Result<()> {
    let mut stage = None;
    for round in 0..setup.arguments.common.rounds {
        let stage = match stage.take().filter(|_| !growth.is_renewed()) {
            Some(ready) => stage.insert(ready),
            None => stage.insert(Stage::prepare(growth, setup)?),
        };
        stage.run(round, setup, results)?;
    }
    Ok(())
}

fn measure_restarts(setup: &Setup<'_>, results: &mut Results) -> io::Result<()> {
    let mut restart = Restart::prepare(setup)?;
    (0..setup.arguments.common.rounds).try_for_each(|_| restart.run(results))
}

fn write(out: &Path, text: &str, results: &Results) -> io::Result<()> {
    crate::write_file(&out.join("growth.md"), text)?;
    crate::write_file(&out.join("growth.json"), &format!("{:#}\n", results.json()))
}
