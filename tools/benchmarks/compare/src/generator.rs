//! Generates a load on one address. loadgen's loop drives it on the caller's thread.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loadgen::arrivals::Arrivals;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use raftkv_tls::Certificates;
use serde_json::{Value, json};

pub const KEYS: u64 = 10_000;
pub const VALUE_BYTES: usize = 128;

/// The destination of a load.
pub struct Endpoint {
    pub address: String,
    pub protocol: Protocol,
    /// The connections move to each new leader, like those of the client library.
    pub follows_leader: bool,
    /// `None`: no TLS.
    pub certificates: Option<Certificates>,
}

impl Endpoint {
    /// The connections stay at `address`, and use no TLS.
    pub fn new(address: &str, protocol: Protocol) -> Endpoint {
        Endpoint { address: address.to_string(), protocol, follows_leader: false, certificates: None }
    }
}

pub struct Load {
    pub mixer: Mixer,
    pub connections: usize,
    pub depth: usize,
    /// `None`: a closed loop.
    pub rate: Option<f64>,
    pub arrivals: Arrivals,
    pub source: Option<Ipv4Addr>,
}

impl Load {
    pub fn closed(mixer: Mixer, connections: usize, depth: usize) -> Load {
        Load { mixer, connections, depth, rate: None, arrivals: Arrivals::Even, source: None }
    }

    /// Returns the load's figures, even if requests have failed. The failures include those of the warm-up.
    pub fn run(&mut self, endpoint: &Endpoint, until: Until) -> io::Result<Value> {
        self.run_until(endpoint, until, |_, _| false)
    }

    /// Like [`Load::run`], but ends early if `is_enough`. After each measured second, it gets the seconds and the answers so far.
    pub fn run_until(
        &mut self,
        endpoint: &Endpoint,
        until: Until,
        is_enough: impl Fn(u64, u64) -> bool,
    ) -> io::Result<Value> {
        let settings = Settings {
            addresses: vec![endpoint.address.clone()],
            leader: endpoint.follows_leader.then(|| endpoint.address.clone()),
            connections: self.connections,
            depth: self.depth,
            rate: self.rate,
            protocol: endpoint.protocol,
            certificates: endpoint.certificates.clone(),
            // Backpressure is no failure. The driver limits the wait for the last answers.
            timeout: Duration::MAX,
        };
        let mut report = Report::default();
        let mut each_second = Vec::new();
        let mut answers = 0;
        let stop = AtomicBool::new(false);
        let elapsed = Driver::new(settings, &mut self.mixer, &mut report, until)?
            .arriving(self.arrivals)
            .connecting_from(self.source.map(IpAddr::V4))
            .stopped_by(&stop)
            .run(|second| {
                let count = second.json["operations"]["count"].as_u64().unwrap_or(0);
                each_second.push(count);
                answers += count;
                stop.store(is_enough(each_second.len() as u64, answers), Ordering::Relaxed);
            })?;
        let mut figures = summarize(&report.json(Value::Null, elapsed));
        figures["each_second"] = json!(each_second);
        Ok(figures)
    }
}

/// The rate and the latencies are those of the writes, if the load has any. The field `reads` has those of the reads.
fn summarize(report: &Value) -> Value {
    let mut figures = latencies(&report[if report["writes"]["count"] == 0 { "reads" } else { "writes" }]);
    figures["reads"] = latencies(&report["reads"]);
    figures["failed"] = json!(failed(report));
    for field in ["answered", "errors", "unknown"] {
        figures[field] = report[field].clone();
    }
    figures
}

fn latencies(answered: &Value) -> Value {
    let mut figures = json!({"count": answered["count"], "per_second": answered["per_second"]});
    for name in ["p50", "p90", "p99", "p99_9", "max"] {
        let us = answered[format!("{name}_us")].as_f64().filter(|_| answered["count"] != 0);
        figures[format!("{name}_ms")] = json!(us.map(|us| us / 1000.0));
    }
    figures
}

/// The requests in loadgen's report that got an error or no answer.
pub fn failed(report: &Value) -> f64 {
    let counts = ["errors", "unknown"].into_iter().filter_map(|part| report[part].as_object()).flatten();
    counts.filter_map(|(_, count)| count.as_f64()).fold(0.0, |sum, count| sum + count)
}

/// Turns a failed request in the figures of a load into an error.
pub fn without_failures(figures: Value) -> io::Result<Value> {
    if failed(&figures) > 0.0 {
        let (errors, unknown) = (&figures["errors"], &figures["unknown"]);
        return Err(io::Error::other(format!("requests have failed: {errors}; with an unknown outcome: {unknown}")));
    }
    Ok(figures)
}

/// Writes each key once.
pub fn fill(endpoint: &Endpoint, keys: u64, value_bytes: usize) -> io::Result<()> {
    let depth = (16 * 1024 / value_bytes).clamp(1, 32);
    let figures = Load::closed(each_key(keys, value_bytes), 16, depth).run(endpoint, Until::Count(keys))?;
    without_failures(figures).map(drop)
}

/// Puts small values on random keys.
pub fn random_puts() -> Plan {
    Plan {
        keys: KEYS,
        value_bytes: VALUE_BYTES,
        distribution: Distribution::Uniform,
        read_share: 0.0,
        seed: 1,
        run: None,
    }
}

/// Writes one key after the other. All keys begin with `load/`.
pub fn each_key(keys: u64, value_bytes: usize) -> Mixer {
    Mixer::new(Plan { keys, value_bytes, distribution: Distribution::Sequential, ..random_puts() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_without_answers_has_no_latency() {
        let figures = summarize(&Report::default().json(Value::Null, Duration::from_secs(1)));
        assert_eq!(figures["per_second"], 0.0);
        assert!(figures["p99_ms"].is_null());
    }
}
