//! Measures how long a large request makes another client wait, on raftkv and on etcd. Both run with etcd's flags. In each round,
//! each system gets a new cluster. The tool fills that cluster, and then sends the large requests one at a time.
//!
//! | file | job |
//! |---|---|
//! | `requests` | the requests, and their order |
//! | `bystander` | the polite client and the lease beside one request |

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use crate::gateway::KeySet;
use crate::grpc::Cluster;
use crate::heading::facts;
use crate::page::markdown::table;
use crate::programs::{Programs, existing, installed};
use crate::systems::System;
use crate::table::{Spread, spread};
use crate::{Environment, Without, write_file};

mod bystander;
pub mod requests;

use requests::{LargeRequest, Requester};

const SYSTEMS: [System; 2] = [System::Raftkv, System::Etcd];

/// The figures of each round, by the request and the system.
type Rounds = BTreeMap<(LargeRequest, System), Vec<Value>>;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  compare large --rounds 3 --out results
  compare large --rounds 1 --without etcd --starved

A round takes about one minute on raftkv, and five minutes on etcd. The directory of --programs needs only raftkv.")]
pub struct Arguments {
    /// Number of rounds; each round starts a new cluster of each system
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Number of keys, from 10 to 4,000,000; the leases have a tenth as many further keys
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(10..=4_000_000))]
    keys: u64,
    /// Let all nodes run for only 10 of each 50 ms during the requests
    #[arg(long)]
    starved: bool,
    /// The etcd to compare with [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// Leave a system out
    #[arg(long, value_enum, value_name = "SYSTEM", ignore_case = true)]
    without: Vec<Without>,
    #[command(flatten)]
    environment: Environment,
}

impl Arguments {
    fn programs(&self) -> io::Result<Programs> {
        let missing = || io::Error::other("etcd is not installed; name it with --etcd, or add --without etcd");
        let find_etcd = || existing(&self.etcd.clone().or_else(|| installed("etcd")).ok_or_else(missing)?);
        let etcd = (!self.without.contains(&Without::Etcd)).then(find_etcd).transpose()?;
        if !self.environment.raftkv.is_empty() {
            return Err(io::Error::other("--raftkv: the members run as etcd here, and take no options of raftkv node"));
        }
        Ok(Programs { etcd, ..Programs::find_raftkv(self.environment.programs.as_deref(), Vec::new())? })
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    arguments.environment.check()?;
    let programs = arguments.programs()?;
    let directory = arguments.environment.data_directory()?;
    let mut rounds = Rounds::new();
    for round in 1..=arguments.rounds {
        for system in SYSTEMS.into_iter().filter(|system| *system == System::Raftkv || programs.etcd.is_some()) {
            eprintln!("round {round} of {}: {}", arguments.rounds, system.name());
            measure(system, arguments, &programs, directory.path(), &mut rounds)?;
        }
    }
    let versions: Vec<_> = [programs.raftkv.as_path()].into_iter().chain(programs.etcd.as_deref()).collect();
    let settings = "3 new members for each round, with etcd's default flags except a quota of 8 GiB; loopback; values of 128 bytes";
    let facts = facts(&versions, directory.path(), settings).join("\n");
    let text = format!("{facts}\n\n{}", markdown(&rounds, arguments.keys));
    println!("{text}");
    arguments.environment.out.as_ref().map_or(Ok(()), |out| write_file(&out.join("large.md"), &text))
}

fn measure(
    system: System,
    arguments: &Arguments,
    programs: &Programs,
    directory: &Path,
    rounds: &mut Rounds,
) -> io::Result<()> {
    let cluster = Cluster::as_etcd(system, programs, directory, None)?;
    KeySet::LOAD.fill(&cluster.endpoints[cluster.leader()?], arguments.keys)?;
    for request in LargeRequest::ALL.into_iter().filter(|request| request.is_known_to(system)) {
        let requester = Requester::prepare(request, &cluster, programs, arguments.keys)?;
        let figures = bystander::observe(&cluster, arguments.starved, || requester.send())?;
        let wait_ms = figures["longest_wait_ms"].as_f64().unwrap_or_default();
        eprintln!("{}: the longest wait is {wait_ms:.0} ms", request.label(arguments.keys));
        rounds.entry((request, system)).or_default().push(json!({ "request": figures }));
    }
    Ok(())
}

fn markdown(rounds: &Rounds, keys: u64) -> String {
    let row = |request: LargeRequest| {
        let cells = |key| {
            let of = |system| spread(rounds.get(&(request, system))?, "request", key).map(Spread::text);
            SYSTEMS.map(|system| of(system).unwrap_or_default()).join(" | ")
        };
        let figures = ["longest_wait_ms", "duration_ms", "failed", "elections", "leases_lost"].map(cells);
        format!("{} | {}", request.label(keys), figures.join(" | "))
    };
    let columns = ["longest wait, ms", "duration, ms", "failed polite writes", "elections", "leases lost"];
    let header = columns.map(|column| format!("{column}: raftkv | etcd")).join(" | ");
    table(&format!("beside | {header}"), &LargeRequest::ALL.map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_has_a_row_with_both_systems_side_by_side() {
        let round = |wait_ms| json!({"request": {"longest_wait_ms": wait_ms, "duration_ms": 9, "elections": 0}});
        let rounds = Rounds::from([
            ((LargeRequest::Delete, System::Raftkv), vec![round(1), round(3)]),
            ((LargeRequest::Delete, System::Etcd), vec![round(7000)]),
        ]);
        let text = markdown(&rounds, 1000);
        assert!(
            text.contains("| one atomic delete of 1,000 keys | 2 (1-3) | 7,000 | 9 | 9 |  |  | 0 | 0 |  |  |\n"),
            "{text}"
        );
    }
}
