//! Measures memory, restarts and failovers. raftkv and etcd get the same requests through their JSON gateways.
//! Only one system runs at a time.

use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

use loadgen::link::Protocol;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::Setup;
use super::markdown::table;
use crate::gateway::{KeySet, PROBE_INTERVAL, call, retry};
use crate::grow;
use crate::grpc::Cluster;
use crate::systems::{Running, System};
use crate::table::{Spread, number};

/// The headline finds its row by this start of the label.
pub const MEMORY: &str = "memory of a node with";

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that has just started may refuse to vote, which would prolong the next failover.
const SETTLING: Duration = Duration::from_secs(1);

pub fn memory(setup: &Setup<'_>) -> io::Result<String> {
    let columns = [cluster_column(setup, System::Raftkv)?, cluster_column(setup, System::Etcd)?, redis_column(setup)?];
    let row = |label: &str, at: usize| format!("{label} | {}", columns.each_ref().map(|it| &*it[at]).join(" | "));
    let rows = [
        row(&format!("{MEMORY} {} keys, MB", number(setup.sizes.keys as f64)), 0),
        row("restart with these keys, ms", 1),
    ];
    Ok(table("figure | raftkv | etcd | Redis", &rows))
}

/// The cells for memory and restart.
fn cluster_column(setup: &Setup<'_>, system: System) -> io::Result<[String; 2]> {
    let (mut cluster, keys) = (start(setup, system)?, setup.sizes.keys);
    let leader = cluster.leader()?;
    let begun = Instant::now();
    KeySet::LOAD.fill(&cluster.endpoints[leader], keys)?;
    eprintln!("{}: wrote {keys} keys in {:.1?}", system.name(), begun.elapsed());
    await_all_nodes(&cluster, keys - 1)?;
    Ok([largest_megabytes(&cluster.running)?, repeat(setup.sizes.rounds, || restart_ms(&mut cluster, keys - 1))?])
}

fn redis_column(setup: &Setup<'_>) -> io::Result<[String; 2]> {
    let (directory, keys) = (limit::leftovers::directory_in(&setup.arguments.directory)?, setup.sizes.keys);
    let mut redis = Running::start(System::Redis, &setup.programs, directory.path())?;
    grow::fill(&redis, keys)?;
    let memory = largest_megabytes(&redis)?;
    Ok([memory, repeat(setup.sizes.rounds, || grow::first_answer(&mut redis, Protocol::Resp, keys))?])
}

fn largest_megabytes(running: &Running) -> io::Result<String> {
    let bytes = running.resident_bytes().into_iter().reduce(f64::max);
    bytes.map(|bytes| number(bytes / 1e6)).ok_or_else(|| io::Error::other("the servers have ended"))
}

/// Kills all nodes. Measures from their start until the first node answers a linearizable read of the key `rank`.
fn restart_ms(cluster: &mut Cluster<'_>, rank: u64) -> io::Result<f64> {
    let nodes = cluster.running.processes();
    (0..nodes).for_each(|at| cluster.running.kill(at));
    let begun = Instant::now();
    (0..nodes).try_for_each(|at| cluster.running.start_again(at))?;
    await_key(&cluster.endpoints[0], rank)?;
    Ok(begun.elapsed().as_secs_f64() * 1000.0)
}

pub fn failover(setup: &Setup<'_>) -> io::Result<String> {
    let times = setup.sizes.leader_changes;
    let mut rows = ["leader killed", "leader frozen"].map(String::from);
    for system in [System::Raftkv, System::Etcd] {
        let mut cluster = start(setup, system)?;
        KeySet::LOAD.fill(&cluster.endpoints[cluster.leader()?], 1)?;
        for (row, signal) in rows.iter_mut().zip([Signal::KILL, Signal::STOP]) {
            *row += &format!(" | {}", repeat(times, || failover_ms(&mut cluster, signal))?);
        }
    }
    Ok(table(&format!("until the next acknowledged write, ms; {times} times | raftkv | etcd"), &rows))
}

/// Measures from the signal to the leader until a follower acknowledges a write. Then restarts the old leader.
fn failover_ms(cluster: &mut Cluster<'_>, signal: Signal) -> io::Result<f64> {
    await_all_nodes(cluster, 0)?;
    thread::sleep(SETTLING);
    let leader = cluster.leader()?;
    let process = cluster.running.process_ids().nth(leader).and_then(|id| Pid::from_raw(id.cast_signed()));
    let begun = Instant::now();
    kill_process(process.expect("each endpoint has a process"), signal)?;
    let acknowledged = first_write(&cluster.endpoints[(leader + 1) % cluster.endpoints.len()]);
    cluster.running.kill(leader);
    cluster.running.start_again(leader)?;
    Ok((acknowledged? - begun).as_secs_f64() * 1000.0)
}

/// Returns the time of the first acknowledgement. The writes overlap: a write that was forwarded to the lost leader
/// waits for a timeout of several seconds, which must not count as failover time.
fn first_write(gateway: &str) -> io::Result<Instant> {
    let (sender, acknowledgements) = mpsc::channel();
    let begun = Instant::now();
    while begun.elapsed() < FAILOVER_TIMEOUT {
        if let Ok(acknowledged) = acknowledgements.recv_timeout(PROBE_INTERVAL) {
            return Ok(acknowledged);
        }
        let (gateway, sender) = (gateway.to_string(), sender.clone());
        thread::spawn(move || {
            if call(&gateway, "kv/put", &KeySet::LOAD.put(0), "header").is_ok() {
                let _ = sender.send(Instant::now());
            }
        });
    }
    Err(io::Error::other(format!("{gateway} accepts no write {FAILOVER_TIMEOUT:?} after the loss of its leader")))
}

fn start<'a>(setup: &'a Setup<'_>, system: System) -> io::Result<Cluster<'a>> {
    Cluster::with_round_trip(system, &setup.programs, &setup.arguments.directory, None)
}

/// The cell with the median and the range.
fn repeat(times: u32, mut measure: impl FnMut() -> io::Result<f64>) -> io::Result<String> {
    let figures = (0..times).map(|_| measure()).collect::<io::Result<_>>()?;
    Ok(Spread::of(figures).expect("a round has run").text())
}

fn await_all_nodes(cluster: &Cluster<'_>, rank: u64) -> io::Result<()> {
    cluster.endpoints.iter().try_for_each(|gateway| await_key(gateway, rank))
}

fn await_key(gateway: &str, rank: u64) -> io::Result<()> {
    retry(|| call(gateway, "kv/range", &json!({ "key": KeySet::LOAD.key(rank) }), "kvs")).map(drop)
}
