//! Measures how long a large request makes another client wait, on raftkv and on etcd. Both run with etcd's flags. In each round,
//! each system gets a new cluster. The tool fills that cluster, and then sends the large requests one at a time.
//!
//! | file | job |
//! |---|---|
//! | `requests` | the requests, and their order |
//! | `bystander` | the polite client and the lease beside one request |

use std::collections::BTreeMap;
use std::io;

use clap::Args;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::conditions::Conditions;
use crate::gateway::KeySet;
use crate::options::Comparison;
use crate::setup::Setup;
use crate::systems::System;
use crate::table::{cell_of, row, table};
use crate::turns::Turn;

mod bystander;
mod requests;

use requests::{LargeRequest, Requester};

/// The figures of one system in one round.
type Round = BTreeMap<LargeRequest, Value>;

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  compare large --rounds 3 --out results
  compare large --rounds 1 --without etcd --starved

A round takes about one minute on raftkv, and five minutes on etcd.")]
pub struct Arguments {
    /// Number of keys, from 10 to 4,000,000; the leases have a tenth as many further keys
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(10..=4_000_000))]
    keys: u64,
    /// Let all nodes run for only 10 of each 50 ms during the requests
    #[arg(long)]
    starved: bool,
    #[command(flatten)]
    comparison: Comparison,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let setup = Setup::new(&arguments.comparison, &[System::Raftkv, System::Etcd])?;
    let rounds = setup
        .turns
        .measure("large", &mut setup.systems.clone(), |system, turn| measure(*system, arguments, &setup, turn))?;
    let rows = LargeRequest::ALL
        .map(|request| row(&request.label(arguments.keys), rounds.iter().map(|rounds| cell(request, rounds))));
    setup.report(&table(&format!("longest wait in ms, beside | {}", setup.system_names()), &rows))
}

fn measure(system: System, arguments: &Arguments, setup: &Setup<'_>, turn: &mut Turn) -> io::Result<Round> {
    let cluster = Cluster::as_etcd(system, &setup.programs, setup.directory(), Conditions::Plain)?;
    KeySet::LOAD.fill(&cluster.http_addresses[cluster.leader()?], arguments.keys)?;
    turn.end_preparation();
    let mut round = Round::new();
    for request in LargeRequest::ALL.into_iter().filter(|request| request.is_known_to(system)) {
        let requester = Requester::prepare(request, &cluster, &setup.programs, arguments.keys)?;
        let figures = bystander::observe(&cluster, arguments.starved, || requester.send())?;
        eprintln!("  {}: {}: {figures}", system.name(), request.label(arguments.keys));
        round.insert(request, figures);
    }
    Ok(round)
}

/// The longest wait covers only successful writes, so the cell also names the other effects.
fn cell(request: LargeRequest, rounds: &[Round]) -> String {
    let figures = |key| rounds.iter().filter_map(move |round| round.get(&request)?[key].as_f64());
    let mut text = cell_of(figures("longest_wait_ms"));
    for (key, label) in [("failed", "failed writes"), ("elections", "elections"), ("leases_lost", "lost leases")] {
        let count: f64 = figures(key).sum();
        if count > 0.0 {
            text += &format!("; {label}: {count}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cell_has_the_longest_wait_and_the_failures_of_all_rounds() {
        let round = |wait_ms| json!({"longest_wait_ms": wait_ms, "failed": 4, "elections": 0});
        let rounds = [1, 3].map(|wait_ms| Round::from([(LargeRequest::Delete, round(wait_ms))]));
        assert_eq!(cell(LargeRequest::Delete, &rounds), "2 (1-3); failed writes: 8");
    }
}
