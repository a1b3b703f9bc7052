//! The options that several commands share.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use limit::leftovers;

use crate::programs::Programs;
use crate::systems::System;

/// Fifty of these requests lie above the p99, so a single slow batch does not decide it.
const REQUESTS_MIN: u64 = 5000;
/// At a low rate, a stall hits fewer requests, and 5,000 requests would take minutes.
const LOW_RATE_REQUESTS_MIN: u64 = 2000;
const LOW_RATE: f64 = 50.0;

// The structs have no doc comments, because clap would show them as the description of the command.

#[derive(Args, Debug)]
pub struct Environment {
    /// A further option of each node of raftkv, such as --raftkv=--spin-us=0
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    pub raftkv: Vec<String>,
    /// Build nothing: take raftkv and, for the relays and the echo, limit from this directory
    #[arg(long, value_name = "PATH")]
    pub programs: Option<PathBuf>,
    /// Directory for the data; it decides which disk is measured, so never choose a tmpfs
    #[arg(long, value_name = "PATH", default_value = ".")]
    pub directory: PathBuf,
    /// Directory for the results
    #[arg(long, value_name = "PATH")]
    pub out: Option<PathBuf>,
}

impl Environment {
    /// Finds an unusable --out before the measurement.
    pub fn check(&self) -> io::Result<()> {
        self.out.as_ref().map_or(Ok(()), |out| {
            let failed = |error| io::Error::other(format!("--out {}: can't be created: {error}", out.display()));
            std::fs::create_dir_all(out).map_err(failed)
        })
    }

    pub fn programs(&self) -> io::Result<Programs> {
        Programs::find(self.programs.as_deref(), self.raftkv.clone())
    }

    pub fn data_directory(&self) -> io::Result<tempfile::TempDir> {
        let failed = |error| io::Error::other(format!("--directory {}: {error}", self.directory.display()));
        self.directory.canonicalize().and_then(|parent| leftovers::directory_in(&parent)).map_err(failed)
    }
}

#[derive(Args, Debug)]
pub struct Comparison {
    /// Number of rounds; each system has one turn in a round
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Repeat a round for all systems if the host took more than this share of the processor time in any turn
    #[arg(long, value_name = "PERCENT", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub steal_percent: u8,
    /// Leave a system out
    #[arg(long, value_enum, value_name = "SYSTEM", ignore_case = true)]
    pub without: Vec<System>,
    /// The etcd to compare with [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    pub etcd: Option<PathBuf>,
    #[command(flatten)]
    pub environment: Environment,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct TurnLength {
    /// Shortest duration of a load on one system, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// A load goes on until its p99 rests on this many requests [default: 5000, or 2000 at up to 50 a second]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    requests: Option<u64>,
}

impl TurnLength {
    /// `rate`: the requests in a second, or `None` in a closed loop.
    pub fn requests_min(self, rate: Option<f64>) -> u64 {
        let is_low = rate.is_some_and(|rate| rate <= LOW_RATE);
        self.requests.unwrap_or(if is_low { LOW_RATE_REQUESTS_MIN } else { REQUESTS_MIN })
    }

    /// The duration in which an open loop with even gaps sends enough requests.
    pub fn duration_at(self, rate: f64) -> Duration {
        Duration::from_secs(self.seconds.max((self.requests_min(Some(rate)) as f64 / rate).ceil() as u64))
    }
}

#[derive(Args, Debug)]
pub struct Selection {
    /// Run only the cases whose names contain one of these
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
}

impl Selection {
    pub fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|words| contains_words(name, words))
    }

    /// Fails unless each --only matches one of `names`.
    pub fn check(&self, names: &[&str]) -> io::Result<()> {
        let unknown = self.only.iter().find(|words| !names.iter().any(|name| contains_words(name, words)));
        unknown.map_or(Ok(()), |words| {
            let all = names.join("; ");
            Err(io::Error::other(format!("--only {words:?}: no name contains that; the names are: {all}")))
        })
    }
}

fn contains_words(name: &str, words: &str) -> bool {
    name.to_lowercase().contains(&words.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_that_no_name_contains_are_refused_with_the_names_there_are() {
        let check = |only: [&str; 2]| Selection { only: only.map(String::from).into() }.check(&["write-1", "read-64"]);
        assert!(check(["WRITE", "64"]).is_ok());
        let error = check(["write", "wirte"]).unwrap_err().to_string();
        assert!(error.contains("\"wirte\"") && error.contains("write-1; read-64"), "{error}");
    }

    #[test]
    fn an_open_loop_lasts_until_it_has_enough_requests() {
        let length = TurnLength { seconds: 5, requests: None };
        assert_eq!([50.0, 200.0, 300.0, 9000.0].map(|rate| length.duration_at(rate).as_secs()), [40, 25, 17, 5]);
    }
}
