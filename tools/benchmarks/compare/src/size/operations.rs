//! Times the long operations of a cluster with large data. Each round has a new cluster.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use loadgen::driver::Until;
use loadgen::link::Protocol;
use loadgen::plan::Mixer;
use raftkv_base::LogIndex;

use super::{Arguments, TIMEOUT, VALUE_BYTES, await_snapshots, fill, restart_ms};
use crate::beside::both;
use crate::commands::{leader_address, replace_follower, time_ms};
use crate::generator::{Endpoint, Load, random_puts, without_failures};
use crate::setup::Setup;
use crate::systems::{Running, new_directory};
use crate::table::{cell_of, number, table};
use crate::turns::Turn;

const WRITERS: usize = 64;

pub fn measure(arguments: &Arguments, setup: &Setup<'_>) -> io::Result<String> {
    let rounds = setup.turns.measure_alone("operations", |turn| measure_round(arguments, setup, turn))?;
    let row = |at: usize| format!("{} | {}", rounds[0][at].0, cell_of(rounds.iter().map(|round| round[at].1)));
    let header = format!("{} values of 1 KiB | time, ms", number(arguments.keys() as f64));
    Ok(format!("\n{}", table(&header, &Vec::from_iter((0..rounds[0].len()).map(row)))))
}

/// Returns each operation with its milliseconds.
fn measure_round(arguments: &Arguments, setup: &Setup<'_>, turn: &mut Turn) -> io::Result<Vec<(&'static str, f64)>> {
    let directory = new_directory(setup.directory())?;
    let raftkv = |line: &str| time_ms(&setup.programs, directory.path(), line);
    let mut cluster = Running::cluster(&setup.programs, directory.path(), arguments.nodes as usize, &[])?;
    fill(&cluster, arguments.keys(), VALUE_BYTES)?;
    turn.end_preparation();
    let back_up = |cluster: &mut Running| raftkv(&format!("backup --server {} all.backup", leader_address(cluster)?));
    let mut times_ms = vec![
        ("restart of all nodes", restart_ms(&mut cluster)?),
        ("snapshot of the leader, beside writers", beside_writers(&mut cluster, snapshot_ms)?),
        ("backup, beside writers", beside_writers(&mut cluster, back_up)?),
        ("restore", raftkv("restore all.backup --data-dir restored")?),
    ];
    if arguments.nodes >= 3 {
        let replace =
            |cluster: &mut Running| replace_follower(cluster, &setup.programs, directory.path(), arguments.nodes + 1);
        times_ms.push(("replacement of a follower, beside writers", beside_writers(&mut cluster, replace)?));
    }
    Ok(times_ms)
}

fn snapshot_ms(cluster: &mut Running) -> io::Result<f64> {
    let leader = leader_address(cluster)?;
    let begun = Instant::now();
    cluster.client().snapshot(&leader, LogIndex::ZERO, TIMEOUT).map_err(io::Error::other)?;
    Ok(begun.elapsed().as_secs_f64() * 1000.0)
}

/// The writers overwrite a few keys as fast as they can. A failed write fails the measurement.
fn beside_writers(cluster: &mut Running, operation: impl FnOnce(&mut Running) -> io::Result<f64>) -> io::Result<f64> {
    await_snapshots(cluster)?;
    let endpoint = Endpoint { follows_leader: true, ..Endpoint::new(&leader_address(cluster)?, Protocol::Frames) };
    let is_over = AtomicBool::new(false);
    let write = || {
        let until = Until::Time { warmup: Duration::ZERO, measured: TIMEOUT };
        let mut load = Load::closed(Mixer::new(random_puts()), WRITERS, 1);
        without_failures(load.run_until(&endpoint, until, |_, _| is_over.load(Ordering::Relaxed))?)
    };
    let (_, time_ms) = both(write, || {
        let time_ms = operation(cluster);
        is_over.store(true, Ordering::Relaxed);
        time_ms
    })?;
    Ok(time_ms)
}
