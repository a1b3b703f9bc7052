//! Measures the rates and latencies of writes and reads. Each load runs on raftkv and on all its peers, in turns.
//!
//! | file | job |
//! |---|---|
//! | `cases`, `figures` | the list of the loads; the figures that their rows can show |
//! | `measurement` | measures one load on one system |
//! | `cost`, `system_calls` | the cost of a request |
//! | `results`, `plot` | the tables; the plots |

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::conditions::Conditions;
use crate::conditions::cgroup::Cgroup;
use crate::options::{Comparison, Selection, TurnLength};
use crate::programs::{Programs, existing};
use crate::setup::Setup;
use crate::systems::System;
use crate::{quiet_disk, write_file};

pub mod cases;
mod cost;
pub mod figures;
mod measurement;
pub mod plot;
pub mod results;
mod system_calls;

use cases::{CASES, Case, Mode};
use measurement::Measurement;
use results::{Column, MeasuredCase};

#[derive(Args, Debug)]
#[command(after_help = after_help())]
pub struct LoadArguments {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    length: TurnLength,
    /// Another raftkv that takes each load too, such as an older version
    #[arg(long, value_name = "PROGRAM")]
    old: Option<PathBuf>,
    /// Also show the other percentiles, and the cost of a request
    #[arg(long)]
    details: bool,
    #[command(flatten)]
    comparison: Comparison,
}

fn after_help() -> String {
    let names: String = CASES.iter().map(|case| format!("  {:22} {}\n", case.name, case.label)).collect();
    format!(
        "Without a command, compare measures these loads. Those with IOPS or a part of a core need root.\n{names}
Examples:
  compare --only write-64 --rounds 1          a first look
  compare --only rented/ --out results        also writes results.md, and each round as JSON
  compare --only values/ --old PROGRAM        beside an older raftkv"
    )
}

pub fn run(arguments: &LoadArguments) -> io::Result<()> {
    arguments.selection.check(&CASES.map(|case| case.name))?;
    let old = arguments.old.as_deref().map(existing).transpose()?;
    let cases: Vec<Case> = CASES.into_iter().filter(|case| arguments.selection.wants(case.name)).collect();
    let systems: BTreeSet<System> = cases.iter().flat_map(|case| case.peers).copied().chain([System::Raftkv]).collect();
    let setup = Setup::new(&arguments.comparison, &Vec::from_iter(systems))?;
    check_conditions(&cases, &setup.programs, setup.directory())?;
    let old = old.map(|raftkv| Programs { raftkv, ..setup.programs.clone() });
    let mut measured = Vec::new();
    let result = cases.into_iter().try_for_each(|case| {
        measured.push(measure(case, arguments, &setup, old.as_ref())?);
        Ok(())
    });
    // The earlier loads have taken minutes, so their report appears even after a failure.
    if !measured.is_empty() {
        let mut tables = if arguments.details { results::detailed(&measured) } else { results::brief(&measured) };
        if let Some(version) = old.and_then(|old| old.version(System::Raftkv)) {
            tables = format!("{}\n\nThe old program is {version}.", tables.trim_end());
        }
        setup.report(&tables)?;
        setup.out().map_or(Ok(()), |out| write_rounds_and_plots(&measured, out))?;
    }
    result
}

/// Finds a missing permission or program before the first load.
pub fn check_conditions(cases: &[Case], programs: &Programs, directory: &Path) -> io::Result<()> {
    for case in cases {
        let checked = match case.mode {
            Mode::AsEtcd(Conditions::Limited(limit)) => Cgroup::create(limit, directory).map(drop),
            Mode::AsEtcd(Conditions::Production) => programs.etcdctl().map(drop),
            _ => Ok(()),
        };
        checked.map_err(|error| io::Error::other(format!("{}: {error}; --only chooses other loads", case.name)))?;
    }
    Ok(())
}

fn measure(
    case: Case,
    arguments: &LoadArguments,
    setup: &Setup<'_>,
    old: Option<&Programs>,
) -> io::Result<MeasuredCase> {
    let systems = setup.systems.iter().filter(|system| case.runs_on(**system));
    let mut variants = Vec::from_iter(old.map(|old| (Column::OldRaftkv, old)));
    variants.extend(systems.map(|system| (Column::System(*system), &setup.programs)));
    // Java's three heaps are far larger than the other systems. A wait at the end of ZooKeeper's own turn would hide its steal time.
    let mut follows_java = false;
    let rounds = setup.turns.measure(case.name, &mut variants, |(column, programs), turn| {
        if std::mem::replace(&mut follows_java, column.system() == System::ZooKeeper) {
            quiet_disk::wait_after_large_processes();
        }
        let measurement = Measurement {
            case: &case,
            system: column.system(),
            programs,
            length: arguments.length,
            counts_system_calls: arguments.details,
        };
        let figures = measurement.take(setup.directory(), turn);
        let figures = figures.map_err(|error| io::Error::other(format!("{}: {error}", column.name())))?;
        eprintln!("  {}: {}", column.name(), results::progress(&case, &figures));
        Ok(figures)
    })?;
    if follows_java {
        quiet_disk::wait_after_large_processes();
    }
    Ok(MeasuredCase { case, rounds: variants.iter().map(|(column, _)| *column).zip(rounds).collect() })
}

fn write_rounds_and_plots(measured: &[MeasuredCase], out: &Path) -> io::Result<()> {
    let mut all = BTreeMap::new();
    for MeasuredCase { case, rounds } in measured {
        all.insert(case.name, BTreeMap::from_iter(rounds.iter().map(|(column, rounds)| (column.name(), rounds))));
    }
    write_file(&out.join("results.json"), &format!("{:#}\n", json!(all)))?;
    for (case, file) in plot::PLOTS {
        if let Some(measured) = measured.iter().find(|measured| measured.case.name == case.name) {
            plot::draw(measured, &out.join(file)).map_err(|error| io::Error::other(format!("{file}: {error}")))?;
        }
    }
    Ok(())
}
