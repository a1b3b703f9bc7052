//! Compares raftkv's writes with those of an older program, above all with large values. Each measurement has a new
//! cluster to itself, because the snapshots of large values would disturb the next measurement.

use std::io;
use std::path::PathBuf;

use clap::Args;
use loadgen::link::Protocol;
use serde_json::Value;

use crate::Common;
use crate::heading::heading;
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::{self, FIGURES};
use crate::workload::{self, Workload, closed};

const LOADS: [Workload; 3] = [
    closed("write of 128 bytes, 64 clients", 64, 1, 0.0, &[]),
    Workload { keys: 1000, value_bytes: 64 << 10, ..closed("write of 64 KiB, 16 clients", 16, 1, 0.0, &[]) },
    Workload { keys: 16, value_bytes: 1 << 20, ..closed("write of 1 MiB, 4 clients", 4, 1, 0.0, &[]) },
];

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare old /opt/old/raftkv --seconds 3\n\n\
Names for --only: 128 bytes, 64 KiB, 1 MiB. Both programs get the arguments of --raftkv.")]
pub struct Arguments {
    /// The older raftkv
    program: PathBuf,
    #[command(flatten)]
    common: Common,
}

pub fn run(Arguments { program, common }: &Arguments) -> io::Result<()> {
    common.check(&LOADS.map(|load| load.name))?;
    let old = crate::programs::existing(program)?;
    let current = common.environment.programs()?;
    let versions = [Programs { raftkv: old, ..current.clone() }, current];
    let paths = versions.each_ref().map(|programs| programs.raftkv.as_path());
    let settings = "the old program, then the current one; 3 new nodes for each measurement; loopback; frames";
    let mut text = heading(common, &paths, &common.environment.directory, settings);
    for load in LOADS.iter().filter(|load| common.wants(load.name)) {
        let mut rounds = [Vec::new(), Vec::new()];
        for version in (0..common.rounds as usize).flat_map(|round| [round % 2, 1 - round % 2]) {
            eprintln!("{}: {}", load.name, paths[version].display());
            rounds[version].push(measure(load, &versions[version], common)?);
        }
        text += &section(load.name, &rounds);
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("old.md"), &text))
}

/// Large values can fill the disk's queue. A write that gets `busy` counts as failed, and does not end the run.
fn measure(load: &Workload, programs: &Programs, common: &Common) -> io::Result<Value> {
    let directory = common.environment.data_directory()?;
    let cluster = Running::cluster(programs, directory.path(), 3, &[])?;
    let (report, elapsed) = workload::load(load, &cluster, Protocol::Frames, common.duration())?;
    let figures = report.json(Value::Null, elapsed);
    if figures["writes"]["count"] == 0 {
        return Err(io::Error::other(format!("{}: {}", programs.raftkv.display(), report.summary(elapsed))));
    }
    Ok(figures)
}

fn section(name: &str, [old, current]: &[Vec<Value>; 2]) -> String {
    let cells = |rounds: &[Value]| {
        let failed: f64 = rounds.iter().map(workload::failed).sum();
        format!("{} | {}", table::figures("writes", rounds), table::number(failed))
    };
    format!(
        "\n### {name}\n\n| | {FIGURES} | failed writes | its rate | its p50 | its p99 |\n|{}\n\
         | old | {} | | | |\n| current | {} | {} |\n",
        "---|".repeat(10),
        cells(old),
        cells(current),
        table::ratios("writes", Some(current), Some(old))
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_current_program_is_divided_by_the_old_one() {
        let old = json!({"writes": {"per_second": 100.0, "p50_us": 10.0, "p99_us": 20.0}});
        let current = json!({"writes": {"per_second": 50.0, "p50_us": 20.0, "p99_us": 60.0}, "errors": {"busy": 7}});
        let table = section("load", &[vec![old], vec![current]]);
        assert!(table.contains("| current | 50 | 20 | 60 | - | - | 7 | 0.50 x | 2.00 x | 3.00 x |"), "{table}");
    }
}
