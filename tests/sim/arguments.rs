//! The command line. An option that can't apply is refused, because it must not start another run than the user wants.

use clap::builder::RangedU64ValueParser;
use clap::{ArgGroup, Args, Parser};
use raftkv_base::guard::{self, Guard};

use crate::plan::Load;

/// No sum of a first seed and a number of seeds overflows below this limit.
const SEED_MAX: u64 = u64::MAX / 4;

/// Runs simulated clusters. Without options, it runs the seeds of tools/check --all.
#[derive(Parser)]
#[command(name = "tools/sim", bin_name = "tools/sim", allow_negative_numbers = true)]
#[command(group(ArgGroup::new("series").args(["seeds", "mutants"]).multiple(true).conflicts_with("seed")))]
#[command(group(ArgGroup::new("takes_guard").args(["seed", "mutants"])))]
pub struct Arguments {
    /// Runs one seed, and prints all its events
    #[arg(long, value_name = "S", value_parser = from_to(0, SEED_MAX))]
    pub seed: Option<u64>,
    /// Leaves these faults, features and lowered limits out of the seed's plan; a feature stays if another one needs it
    #[arg(long, value_name = "NAME,...", requires = "seed", conflicts_with = "series")]
    pub without: Vec<String>,
    /// Runs the seed with at most so many clients
    #[arg(long, value_name = "N", requires = "seed", conflicts_with = "series", value_parser = from_to(1, 1000))]
    pub clients: Option<u64>,

    /// Runs so many seeds, on all cores
    #[arg(long, value_name = "N", value_parser = from_to(1, SEED_MAX))]
    pub seeds: Option<u64>,
    /// The first of these seeds
    #[arg(long, value_name = "S", default_value_t = 0, conflicts_with = "seed", value_parser = from_to(0, SEED_MAX))]
    pub from: u64,
    /// Only names the failing seeds, and does not shrink them
    #[arg(long, requires = "seeds", conflicts_with_all = ["seed", "mutants"])]
    pub brief: bool,

    /// Removes each guard in turn, and counts the seeds until one fails
    #[arg(long)]
    pub mutants: bool,
    /// Removes only this guard
    #[arg(long, value_name = "NAME", requires = "takes_guard", value_parser = guard_named)]
    pub guard: Option<Guard>,

    /// The clients send more requests
    #[arg(long, conflicts_with = "users")]
    busy: bool,
    /// Each seed has users, and root changes their rights often
    #[arg(long)]
    users: bool,
    /// Runs one node under memory pressure instead of a cluster
    #[arg(long, conflicts_with_all = ["busy", "users", "mutants", "guard", "without", "clients", "brief"])]
    pub pressure: bool,

    #[command(flatten)]
    pub of_any_test: TestArguments,
}

// Cargo and other test runners pass these to every test program.
#[derive(Args)]
pub struct TestArguments {
    #[arg(long, hide = true)]
    pub list: bool,
    #[arg(short, long, hide = true, action = clap::ArgAction::Count)]
    #[arg(aliases = ["nocapture", "no-capture", "show-output", "ignored", "include-ignored", "exact"])]
    quiet: u8,
    #[arg(long, hide = true)]
    test_threads: Option<String>,
    #[arg(hide = true, conflicts_with_all = ["seed", "series"], value_parser = name_of_test)]
    names: Vec<String>,
}

impl Arguments {
    pub fn load(&self) -> Load {
        match (self.busy, self.users) {
            (true, _) => Load::Busy,
            (_, true) => Load::Users,
            _ => Load::Light,
        }
    }
}

fn from_to(least: u64, most: u64) -> RangedU64ValueParser {
    RangedU64ValueParser::new().range(least..=most)
}

fn guard_named(name: &str) -> Result<Guard, &'static str> {
    let named = guard::ALL.iter().find(|guard| format!("{guard:?}").eq_ignore_ascii_case(name));
    named.copied().ok_or("there is no such guard; tests/MUTANTS.md lists them")
}

fn name_of_test(word: &str) -> Result<String, String> {
    match word.parse::<u64>() {
        Ok(seed) => Err(format!("for one seed, write --seed {seed}")),
        Err(_) => Ok(word.to_string()),
    }
}
