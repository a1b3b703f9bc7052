//! Uses leases, watches, the history and gRPC beside the main load of a soak, each on a thread of its own.

use std::io;
use std::time::{Duration, Instant};

use loadgen::driver::Until;
use loadgen::link::Protocol;
use loadgen::plan::{Mixer, Plan};
use raftkv_api::{Change, Lifetime, Watch};
use raftkv_client::{Client, ClientSettings, WatchEvent, WatchSet};
use raftkv_tls::Certificates;
use serde_json::Value;

use super::Arguments;
use super::clock::RunClock;
use super::cluster::Cluster;
use super::tls_stream::TlsStream;
use crate::generator::{Endpoint, Load, failed, random_puts};
use crate::grpc::open_idle_watches;
use crate::table::number;

/// Long enough for a client to find the cluster again among the silent addresses of replaced machines.
const LEASE_TTL: Duration = Duration::from_secs(30);
/// One lease in this many expires. The client ends the others, which takes no time.
const LEASES_PER_EXPIRY: u32 = 10;
const KEYS_OF_LEASE: usize = 20;
/// The longest wait for an answer or an event. Each change of the leader can delay an expiry by a whole TTL.
const REPLY_TIMEOUT: Duration = Duration::from_secs(180);
/// Much longer than a run and an election.
const GRPC_OUTAGE_MAX: Duration = Duration::from_secs(120);
const GRPC_RUN: Duration = Duration::from_secs(10);
const GRPC_CLIENTS: usize = 8;
const GRPC_RATE_MAX: u32 = 1000;
const GRPC_KEYS_MAX: u64 = 10_000;

/// Puts keys under a lease, and lets it expire or ends it. A set of watches must report each put and each delete, and the
/// history must have the values in between. Returns a sentence about the result.
pub fn cycle_leases(addresses: Vec<String>, certificates: Certificates, clock: &RunClock) -> io::Result<String> {
    let settings = ClientSettings { timeout: REPLY_TIMEOUT, ..ClientSettings::default() };
    let mut client = Client::with_tls(addresses, settings, certificates);
    let mut set = client.watch_set();
    set.add(Watch::prefix("leased/")).map_err(io::Error::other)?;
    let mut cycles = 0_u32;
    while clock.is_running() {
        cycle(&mut client, &mut set, cycles).map_err(|why| io::Error::other(format!("lease {cycles}: {why}")))?;
        cycles += 1;
    }
    Ok(format!("{} leases ended, and a watch saw each of their keys come and go", number(cycles.into())))
}

fn cycle(client: &mut Client, set: &mut WatchSet, number: u32) -> Result<(), Box<dyn std::error::Error>> {
    let lease = client.grant_lease(LEASE_TTL)?;
    let keys: Vec<String> = (0..KEYS_OF_LEASE).map(|key| format!("leased/{number}/{key:02}")).collect();
    for key in &keys {
        let revision = client.put_expiring(key.clone(), key.clone(), Lifetime::Lease(lease))?;
        let changes = next_changes(set)?;
        if !matches!(&changes[..], [Change { current: Some(found), .. }] if found.mod_revision == revision) {
            return Err(format!("the put of {key} at revision {revision} gave the changes {changes:?}").into());
        }
        if client.get_at(key.clone(), revision)?.is_none_or(|found| found.value != *key) {
            return Err(format!("the history lacks {key} at revision {revision}").into());
        }
        client.keep_lease(lease)?;
    }
    if !number.is_multiple_of(LEASES_PER_EXPIRY) {
        client.end_lease(lease)?;
    }
    let changes = next_changes(set)?;
    let deleted = changes.iter().filter(|change| change.current.is_none()).map(|change| &change.key[..]);
    if !deleted.eq(keys.iter().map(String::as_bytes)) {
        return Err(format!("its end gave the changes {changes:?}").into());
    }
    Ok(())
}

fn next_changes(set: &mut WatchSet) -> Result<Vec<Change>, Box<dyn std::error::Error>> {
    match set.next_within(REPLY_TIMEOUT)? {
        Some(WatchEvent::Changed { changes, .. }) => Ok(changes),
        other => Err(format!("the watch gave {other:?} instead of a change").into()),
    }
}

/// Puts and gets beside idle watches. A low rate of the main load also lowers the calls and the watches of gRPC.
fn run_grpc(arguments: &Arguments, address: &str, certificates: &Certificates) -> io::Result<Value> {
    let rate = arguments.rate.map_or(GRPC_RATE_MAX, |rate| rate.div_ceil(4).min(GRPC_RATE_MAX));
    let _watches = open_idle_watches(10 * rate, || TlsStream::connect(address, certificates))?;
    let mixer = Mixer::new(Plan { keys: arguments.keys.min(GRPC_KEYS_MAX), read_share: 0.5, ..random_puts() });
    let endpoint = Endpoint { certificates: Some(certificates.clone()), ..Endpoint::new(address, Protocol::Grpc) };
    let mut load = Load { rate: Some(rate.into()), ..Load::closed(mixer, GRPC_CLIENTS, 1) };
    load.run(&endpoint, Until::Time { warmup: Duration::ZERO, measured: GRPC_RUN })
}

/// Runs short loads with new connections and watches, at one node after the other. A kill fails the calls of one run, so only
/// a failure of most runs is an error. Returns a sentence about the result.
pub fn repeat_grpc(
    arguments: &Arguments,
    cluster: &Cluster<'_>,
    certificates: &Certificates,
    clock: &RunClock,
) -> io::Result<String> {
    let (mut runs, mut clean_runs, mut answered) = (0, 0, 0.0);
    let mut clean_at = Instant::now();
    let mut position = 0;
    while clock.is_running() {
        if clean_at.elapsed() > GRPC_OUTAGE_MAX {
            return Err(io::Error::other(format!("for {} s, each run of gRPC has failed", GRPC_OUTAGE_MAX.as_secs())));
        }
        let machines = cluster.machines();
        position = (position + 1) % machines.len();
        let report = run_grpc(arguments, &machines[position].http_address, certificates);
        let Ok(report) = report.inspect_err(|error| clock.log(&format!("a run of gRPC does not begin: {error}")))
        else {
            // The node is down or has no leader, and reports its return to nobody.
            clock.pause(Duration::from_secs(1));
            continue;
        };
        runs += 1;
        if failed(&report) == 0.0 {
            clean_runs += 1;
            clean_at = Instant::now();
        }
        answered += report["answered"].as_f64().unwrap_or_default();
    }
    let result = format!("gRPC answered {} calls, and {clean_runs} of its {runs} runs had no error", number(answered));
    if 2 * clean_runs > runs { Ok(result) } else { Err(io::Error::other(result)) }
}
