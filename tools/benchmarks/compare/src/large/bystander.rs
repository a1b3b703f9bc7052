//! Watches what a large request does to the other clients: a polite client writes every 5 ms, and keeps a short lease alive.

use std::time::{Duration, Instant};
use std::{io, thread};

use loadgen::driver::Until;
use loadgen::link::Protocol;
use serde_json::{Value, json};

use crate::beside::{repeat_during, starve};
use crate::cluster::Cluster;
use crate::gateway::retry;
use crate::generator::Endpoint;
use crate::overload::lease;
use crate::overload::load::polite_writes;

/// The work of the filling ends in this time.
const BEFORE: Duration = Duration::from_secs(3);
/// The polite client goes on for this time, and so meets the work that the request has left.
const AFTER: Duration = Duration::from_secs(3);
/// The polite client runs in parts of this length, because the duration of a request is unknown. Each part waits for its answers.
const PART: Duration = Duration::from_millis(500);

/// Returns the polite client's longest wait and its failures, the duration of `request`, the elections, and the lost leases.
pub fn observe(
    cluster: &Cluster,
    is_starved: bool,
    request: impl FnOnce() -> io::Result<()> + Send,
) -> io::Result<Value> {
    let endpoint = cluster.leader_endpoint(Protocol::Grpc)?;
    let first_term = cluster.term()?;
    thread::sleep(BEFORE);
    let starved_nodes: &[usize] = if is_starved { &[0, 1, 2] } else { &[] };
    let work = || starve(cluster, starved_nodes, || write_during(&endpoint, request));
    let (mut figures, has_survived) = lease::keep_during(&endpoint, work)?;
    figures["elections"] = json!(retry(|| cluster.term())?.saturating_sub(first_term));
    figures["leases_lost"] = json!(u8::from(!has_survived));
    Ok(figures)
}

fn write_during(endpoint: &Endpoint, request: impl FnOnce() -> io::Result<()> + Send) -> io::Result<Value> {
    let timed = || {
        // The request must not begin between two parts.
        thread::sleep(PART / 2);
        let begun = Instant::now();
        request()?;
        let duration = begun.elapsed();
        thread::sleep(AFTER);
        Ok(duration)
    };
    let (mut longest_wait_ms, mut failed) = (0.0, 0.0);
    let duration = repeat_during(timed, || {
        let part = polite_writes().run(endpoint, Until::Time { warmup: Duration::ZERO, measured: PART })?;
        longest_wait_ms = part["max_ms"].as_f64().unwrap_or(0.0).max(longest_wait_ms);
        failed += part["failed"].as_f64().unwrap_or(0.0);
        Ok(())
    })?;
    Ok(json!({"longest_wait_ms": longest_wait_ms, "failed": failed, "duration_ms": duration.as_millis()}))
}
