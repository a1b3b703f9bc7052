//! Times an operator's commands on a cluster with many keys and no other load: backup, verify, restore, export, import,
//! and the replacement of a follower.

use std::{fs, io};

use limit::leftovers::directory_in;

use super::Setup;
use super::markdown::table;
use crate::commands::{leader_address, replace_follower, time_ms};
use crate::systems::Running;
use crate::table::{Spread, number};

const STEPS: [&str; 5] =
    ["`raftkv backup`", "`raftkv verify`", "`raftkv restore`", "`raftkv export`", "`raftkv member replace`"];

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let Setup { programs, sizes, .. } = setup;
    let guard = directory_in(&setup.arguments.directory)?;
    let directory = guard.path().canonicalize()?;
    let raftkv = |arguments: String| time_ms(programs, &directory, &arguments);
    let mut cluster = Running::cluster(programs, &directory.join("source"), 3, &[])?;
    crate::grow::fill(&cluster, sizes.keys)?;
    let mut rounds = Vec::new();
    for round in 0..sizes.rounds {
        let leader = leader_address(&cluster)?;
        rounds.push([
            raftkv(format!("backup --server {leader} {round}.backup"))?,
            raftkv(format!("verify {round}.backup"))?,
            raftkv(format!("restore {round}.backup --data-dir restored-{round}"))?,
            raftkv(format!("export --server {leader} --output {round}.txt"))?,
            replace_follower(&mut cluster, programs, &directory, 4 + round)?,
        ]);
    }
    drop(cluster);
    let empty = Running::cluster(programs, &directory.join("empty"), 3, &[])?;
    let import_ms = raftkv(format!("import --server {} 0.txt", leader_address(&empty)?))?;
    let spread = |at: usize| Spread::of(rounds.iter().map(|round| round[at]).collect()).expect("a round has run");
    let mut rows: Vec<_> =
        STEPS.iter().enumerate().map(|(at, step)| format!("{step} | {}", spread(at).text())).collect();
    rows.push(format!("`raftkv import`, one round | {}", number(import_ms)));
    let megabytes = fs::metadata(directory.join("0.backup"))?.len() as f64 / 1e6;
    let header = format!("{} keys, a backup of {megabytes:.0} MB | time, ms", number(sizes.keys as f64));
    Ok(table(&header, &rows))
}
