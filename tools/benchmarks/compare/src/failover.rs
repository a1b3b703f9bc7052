//! Measures the pause after an idle cluster has lost its leader. raftkv and etcd get the same puts through their JSON gateways.

use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;
use crate::gateway::{KeySet, PROBE_INTERVAL, await_key, call};
use crate::options::Comparison;
use crate::setup::Setup;
use crate::systems::System;
use crate::table::{cell_of, row, table};

const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// A node that has just started may refuse to vote, which would prolong the next failover.
const SETTLING: Duration = Duration::from_secs(1);

pub fn run(comparison: &Comparison) -> io::Result<()> {
    let setup = Setup::new(comparison, &[System::Raftkv, System::Etcd])?;
    let mut clusters = Vec::new();
    for system in &setup.systems {
        let cluster = Cluster::start(*system, &setup.programs, setup.directory(), None)?;
        KeySet::LOAD.fill(&cluster.http_addresses[cluster.leader()?], 1)?;
        clusters.push(cluster);
    }
    let mut rows = Vec::new();
    for (name, signal) in [("leader killed", Signal::KILL), ("leader frozen", Signal::STOP)] {
        let rounds = setup.turns.measure(name, &mut clusters, |cluster, _| failover_ms(cluster, signal))?;
        rows.push(row(name, rounds.into_iter().map(cell_of)));
    }
    setup.report(&table(&format!("until the next acknowledged write, ms | {}", setup.system_names()), &rows))
}

/// Measures from the signal to the leader until a follower acknowledges a write. Then restarts the old leader.
fn failover_ms(cluster: &mut Cluster, signal: Signal) -> io::Result<f64> {
    cluster.http_addresses.iter().try_for_each(|gateway| await_key(gateway, 0))?;
    thread::sleep(SETTLING);
    let leader = cluster.leader()?;
    let process = cluster.running.process_ids().nth(leader).and_then(|id| Pid::from_raw(id.cast_signed()));
    let begun = Instant::now();
    kill_process(process.expect("each endpoint has a process"), signal)?;
    let acknowledged = first_write(&cluster.http_addresses[(leader + 1) % cluster.http_addresses.len()]);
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
