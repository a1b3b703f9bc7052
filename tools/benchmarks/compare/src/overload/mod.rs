//! Measures a polite client beside a greedy client, and beside a slow leader, on raftkv and on etcd. Each measurement starts
//! a new cluster.
//!
//! | file | job |
//! |---|---|
//! | `cases` | the list of the cases, and their names |
//! | `load` | the loads, which loadgen's loop drives |
//! | `floods` | the cases with a greedy client |
//! | `lease` | keeps a short lease alive |
//! | `slow` | the cases that starve nodes, or count the changes of the leader |
//! | `results` | the tables |

use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use clap::Args;
use loadgen::descriptors::allow_connections;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::options::{Comparison, Selection, TurnLength};
use crate::programs::Programs;
use crate::setup::Setup;
use crate::systems::System;
use crate::turns::{Turn, Turns};
use crate::write_file;

mod cases;
mod floods;
pub mod lease;
pub mod load;
mod results;
mod slow;

use cases::{Case, Scenario};
use results::Figures;

const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(30);

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  compare overload --rounds 3 --seconds 10 --lasting-seconds 60 --steady-seconds 600 --out results
  compare overload --rounds 1 --seconds 5 --only greedy/1KiB/leader --without etcd

Names for --only, where TARGET is native (raftkv), grpc (raftkv) or etcd:
  greedy/{nothing,1KiB,1MB}/{leader,follower}/TARGET
  tenants/{puts,lists}/TARGET, tenants/{scripts,watches}/native
  lasting/TARGET, distant/TARGET, slow-leader/TARGET
  steady/{all-starved,flood,one-starved}/native; these run once, at the same time")]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    length: TurnLength,
    #[command(flatten)]
    comparison: Comparison,
    /// Duration of the lasting flood [default: --seconds]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    lasting_seconds: Option<u64>,
    /// Duration of the steady cases [default: --seconds]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    steady_seconds: Option<u64>,
}

impl Arguments {
    fn duration_of(&self, scenario: Scenario) -> Duration {
        let seconds = match scenario {
            Scenario::Lasting => self.lasting_seconds,
            Scenario::Steady(_) => self.steady_seconds,
            Scenario::Greedy(..) => return self.length.duration_at(load::POLITE_PER_SECOND),
            _ => None,
        };
        Duration::from_secs(seconds.unwrap_or(self.length.seconds))
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let mut cases = cases::all();
    arguments.selection.check(&cases.iter().map(|case| &*case.name).collect::<Vec<_>>())?;
    allow_connections(floods::TENANT_CONNECTIONS as u64, "--only")?;
    let setup = Setup::new(&arguments.comparison, &[System::Raftkv, System::Etcd])?;
    cases.retain(|case| arguments.selection.wants(&case.name) && setup.systems.contains(&case.target.system()));
    let directory = setup.directory();
    let (figures, failed) = measure_all(&cases, &setup.turns, |case, turn| {
        measure(case, arguments, &setup.programs, directory, turn)
            .inspect(|round| eprintln!("  {}", results::progress(case, round)))
    });
    setup.report(&results::markdown(&cases, &figures))?;
    if let Some(out) = setup.out() {
        write_file(&out.join("results.json"), &format!("{:#}\n", json!(figures)))?;
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(io::Error::other(format!("these cases have failed: {}", failed.join(", "))))
    }
}

/// Goes on after a failure. Also returns the names of the failed scenarios. The steady cases run outside any turn.
fn measure_all(
    cases: &[Case],
    turns: &Turns,
    measure: impl Fn(&Case, Option<&mut Turn>) -> io::Result<Value> + Sync,
) -> (Figures, Vec<String>) {
    let mut figures = Figures::new();
    let mut failed = Vec::new();
    let mut record = |targets: &[&Case], result: io::Result<Vec<Vec<Value>>>| match result {
        Ok(rounds) => figures.extend(targets.iter().map(|case| case.name.clone()).zip(rounds)),
        Err(error) => {
            eprintln!("failed: {error}");
            failed.push(targets[0].scenario_name().to_string());
        }
    };
    let (together, mut in_turns): (Vec<&Case>, Vec<&Case>) =
        cases.iter().partition(|case| matches!(case.scenario, Scenario::Steady(_)));
    for targets in in_turns.chunk_by_mut(|one, next| one.scenario_name() == next.scenario_name()) {
        let rounds = turns.measure(targets[0].scenario_name(), targets, |case, turn| measure(case, Some(turn)));
        record(targets, rounds);
    }
    thread::scope(|scope| {
        let threads: Vec<_> = together.iter().map(|case| (case, scope.spawn(|| measure(case, None)))).collect();
        for (case, thread) in threads {
            record(&[case], thread.join().expect("a measurement does not panic").map(|round| vec![vec![round]]));
        }
    });
    (figures, failed)
}

fn measure(
    case: &Case,
    arguments: &Arguments,
    programs: &Programs,
    directory: &Path,
    turn: Option<&mut Turn>,
) -> io::Result<Value> {
    let Case { scenario, target, .. } = *case;
    let round_trip = matches!(scenario, Scenario::Distant).then_some(DISTANT_ROUND_TRIP);
    let cluster = Cluster::start(target.system(), programs, directory, round_trip)?;
    let duration = arguments.duration_of(scenario);
    let first_term = cluster.term()?;
    cluster.running.wait_until_quiet()?;
    if let Some(turn) = turn {
        turn.end_preparation();
    }
    let figures = match scenario {
        Scenario::Greedy(flood, role) => floods::greedy(&target.endpoint(&cluster, role)?, flood, duration),
        Scenario::Tenants(work) => floods::tenants(&cluster, target, work, duration),
        Scenario::Lasting | Scenario::Distant => floods::alone(&cluster, target, duration),
        Scenario::SlowLeader => slow::slow_leader(&cluster, target, duration),
        Scenario::Steady(stress) => slow::steady(&cluster, stress, duration),
    };
    if let Some(out) = &arguments.comparison.environment.out {
        keep_logs(cluster.directory.path(), &out.join("logs").join(&case.name))?;
    }
    let mut figures = figures?;
    figures["elections"] = json!(cluster.term()?.saturating_sub(first_term));
    figures["seconds"] = json!(duration.as_secs());
    Ok(figures)
}

/// The logs give the reason for each change of the leader.
fn keep_logs(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_cases_run_once_and_a_failure_ends_no_other_scenario() {
        let measure = |case: &Case, _: Option<&mut Turn>| {
            if case.name == "lasting/etcd" { Err(io::Error::other("no leader")) } else { Ok(json!({})) }
        };
        let (figures, failed) = measure_all(&cases::all(), &Turns::new(2, 100), measure);
        assert_eq!(failed, ["lasting"]);
        assert_eq!(figures["distant/etcd"].len(), 2);
        assert_eq!(figures["steady/flood/native"].len(), 1);
    }
}
