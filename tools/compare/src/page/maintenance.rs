//! Times an operator's commands on a cluster with many keys and no other load: backup, verify, restore, export, import,
//! and the replacement of a follower.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

use limit::leftovers::{Process, directory_in};

use super::Setup;
use super::markdown::table;
use crate::programs::Programs;
use crate::systems::{Running, free_ports};
use crate::table::{Spread, number};

const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two looks at the members. The time of a replacement is as precise as this.
const LOOK: Duration = Duration::from_millis(20);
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
    rows.push(format!("`raftkv import`, measured once | {}", number(import_ms)));
    let megabytes = fs::metadata(directory.join("0.backup"))?.len() as f64 / 1e6;
    let header = format!("with {} keys | time, ms", number(sizes.keys as f64));
    Ok(format!("Rounds: {}. The backup has {megabytes:.0} MB.\n\n{}", sizes.rounds, table(&header, &rows)))
}

/// Runs `raftkv ARGUMENTS` in `directory`.
fn time_ms(programs: &Programs, directory: &Path, arguments: &str) -> io::Result<f64> {
    eprintln!("raftkv {arguments}");
    let begun = Instant::now();
    let output = Process::output(Command::new(&programs.raftkv).args(arguments.split(' ')).current_dir(directory))?;
    if !output.status.success() {
        return Err(io::Error::other(format!("raftkv {arguments}: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(begun.elapsed().as_secs_f64() * 1000.0)
}

fn leader_address(cluster: &Running) -> io::Result<String> {
    let census = cluster.client().census();
    Ok(census.leader().ok_or_else(|| io::Error::other("no node leads"))?.address.clone())
}

/// Returns the milliseconds until the new node `id` votes. The old node leaves the members in the same moment.
fn replace_follower(cluster: &mut Running, programs: &Programs, directory: &Path, id: u32) -> io::Result<f64> {
    let leader = leader_address(cluster)?;
    let at = cluster.addresses.iter().position(|address| *address != leader).expect("the cluster has three nodes");
    let mut client = cluster.client();
    let old = client.status(&cluster.addresses[at]).map_err(io::Error::other)?.id;
    let address = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let begun = Instant::now();
    time_ms(programs, directory, &format!("member replace {} {id}={address} --no-wait --server {leader}", old.get()))?;
    let mut command = Command::new(&programs.raftkv);
    command.args(["node", "--id", &id.to_string(), "--listen", &address, "--join", &leader, "--data-dir"]);
    command.arg(directory.join(format!("node-{id}")));
    cluster.add(command, address, directory.join(format!("node-{id}.log")))?;
    while client.members().map_err(io::Error::other)?.members.iter().any(|member| member.id == old) {
        if begun.elapsed() > PATIENCE {
            return Err(io::Error::other(format!("node {id} does not vote after {} s", PATIENCE.as_secs())));
        }
        std::thread::sleep(LOOK);
    }
    let elapsed_ms = begun.elapsed().as_secs_f64() * 1000.0;
    cluster.remove(at);
    Ok(elapsed_ms)
}
