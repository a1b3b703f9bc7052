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
//! | `chart` | the plot |

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use clap::Args;
use loadgen::descriptors::allow_connections;
use serde_json::{Value, json};

use crate::grpc::Cluster;
use crate::heading::heading;
use crate::programs::{Programs, existing, installed};
use crate::systems::System;
use crate::{Common, Without, write_file};

mod cases;
mod chart;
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
  steady/{all-starved,flood,one-starved}/native; these run once, at the same time

The directory of --programs needs only raftkv.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// The etcd to compare with [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// Leave a system out
    #[arg(long, value_enum, value_name = "SYSTEM", ignore_case = true)]
    without: Vec<Without>,
    /// Duration of the lasting flood [default: --seconds]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    lasting_seconds: Option<u64>,
    /// Duration of the steady cases [default: --seconds]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    steady_seconds: Option<u64>,
}

impl Arguments {
    fn programs(&self) -> io::Result<Programs> {
        let environment = &self.common.environment;
        let etcd = self.etcd.clone().or_else(|| installed("etcd")).filter(|_| !self.without.contains(&Without::Etcd));
        let etcd = etcd.as_deref().map(existing).transpose()?;
        Ok(Programs { etcd, ..Programs::find_raftkv(environment.programs.as_deref(), environment.raftkv.clone())? })
    }

    fn duration_of(&self, scenario: Scenario) -> Duration {
        let seconds = match scenario {
            Scenario::Lasting => self.lasting_seconds,
            Scenario::Steady(_) => self.steady_seconds,
            _ => None,
        };
        Duration::from_secs(seconds.unwrap_or(self.common.seconds))
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    let mut cases = cases::all();
    common.check(&cases.iter().map(|case| &*case.name).collect::<Vec<_>>())?;
    let programs = arguments.programs()?;
    if programs.etcd.is_none() {
        eprintln!("compare: etcd is left out");
        cases.retain(|case| case.target.system() == System::Raftkv);
    }
    cases.retain(|case| common.wants(&case.name));
    allow_connections(floods::TENANT_CONNECTIONS as u64, "--only")?;
    let directory = common.environment.data_directory()?;
    let (figures, failed) =
        measure_all(&cases, common.rounds, |case| measure(case, arguments, &programs, directory.path()));
    let versions: Vec<_> = [programs.raftkv.as_path()].into_iter().chain(programs.etcd.as_deref()).collect();
    let settings = "3 new nodes for each measurement, defaults except etcd's quota of 8 GiB; loopback";
    let text = heading(common, &versions, directory.path(), settings) + &results::markdown(&cases, &figures);
    println!("{text}");
    if let Some(out) = &common.environment.out {
        write_file(&out.join("overload.md"), &text)?;
        write_file(&out.join("overload.json"), &format!("{:#}\n", json!(figures)))?;
        chart::draw(&figures, &out.join("overload.svg")).map_err(|error| io::Error::other(error.to_string()))?;
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(io::Error::other(format!("these cases have failed: {}", failed.join(", "))))
    }
}

/// Goes on after a failure. Also returns the names of the failed cases.
fn measure_all(
    cases: &[Case],
    rounds: u32,
    measure: impl Fn(&Case) -> io::Result<Value> + Sync,
) -> (Figures, Vec<String>) {
    let mut figures = Figures::new();
    let mut failed = Vec::new();
    let mut record = |case: &Case, result: io::Result<Value>| match result {
        Ok(round) => {
            eprintln!("{}", results::progress(case, &round));
            figures.entry(case.name.clone()).or_default().push(round);
        }
        Err(error) => {
            eprintln!("{}: failed: {error}", case.name);
            failed.push(case.name.clone());
        }
    };
    let (together, mut in_turns): (Vec<&Case>, Vec<&Case>) =
        cases.iter().partition(|case| matches!(case.scenario, Scenario::Steady(_)));
    for _ in 0..rounds {
        for case in &in_turns {
            record(case, measure(case));
        }
        // The disk may still work for the last case, so no system always follows the same one.
        in_turns.reverse();
    }
    thread::scope(|scope| {
        let threads: Vec<_> = together.iter().map(|case| (case, scope.spawn(|| measure(case)))).collect();
        for (case, thread) in threads {
            record(case, thread.join().expect("a measurement does not panic"));
        }
    });
    (figures, failed)
}

fn measure(case: &Case, arguments: &Arguments, programs: &Programs, directory: &Path) -> io::Result<Value> {
    let Case { scenario, target, .. } = *case;
    let round_trip = matches!(scenario, Scenario::Distant).then_some(DISTANT_ROUND_TRIP);
    let cluster = Cluster::with_round_trip(target.system(), programs, directory, round_trip)?;
    let duration = arguments.duration_of(scenario);
    let first_term = cluster.term()?;
    let figures = match scenario {
        Scenario::Greedy(flood, role) => floods::greedy(&target.endpoint(&cluster, role)?, flood, duration),
        Scenario::Tenants(work) => floods::tenants(&cluster, target, work, duration),
        Scenario::Lasting | Scenario::Distant => floods::alone(&cluster, target, duration),
        Scenario::SlowLeader => slow::slow_leader(&cluster, target, duration),
        Scenario::Steady(stress) => slow::steady(&cluster, stress, duration),
    };
    if let Some(out) = &arguments.common.environment.out {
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
    fn steady_cases_run_once_and_a_failure_ends_no_other_case() {
        let measure =
            |case: &Case| if case.name == "lasting/etcd" { Err(io::Error::other("no leader")) } else { Ok(json!({})) };
        let (figures, failed) = measure_all(&cases::all(), 2, measure);
        assert_eq!(failed, ["lasting/etcd"; 2]);
        assert_eq!(figures["distant/etcd"].len(), 2);
        assert_eq!(figures["steady/flood/native"].len(), 1);
    }
}
