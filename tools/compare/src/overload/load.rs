//! The loads of all cases. loadgen's loop drives each load on a thread of its own.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use raftkv_api::{Operation, Request};
use serde_json::{Value, json};

use super::both;
use crate::workload::{VALUE_BYTES, failed};

/// A flood fills the queues in this time.
pub const WARMUP: Duration = Duration::from_secs(2);
pub const POLITE_PER_SECOND: f64 = 200.0;
/// The polite client keeps its rate while answers are up to 5 s late, so a stall counts for its whole duration.
const POLITE_DEPTH: usize = 1000;

/// The destination of a load.
pub struct Endpoint {
    pub address: String,
    pub protocol: Protocol,
    /// The connections move to each new leader, like those of the client library.
    pub follows_leader: bool,
}

/// Puts in a closed loop.
#[derive(Clone, Copy)]
pub struct Flood {
    connections: usize,
    depth: usize,
    keys: u64,
    value_bytes: usize,
}

impl Flood {
    pub const SMALL_VALUES: Flood = Flood { connections: 64, depth: 256, keys: 10_000, value_bytes: 1024 };
    pub const LARGE_VALUES: Flood = Flood { connections: 32, depth: 4, keys: 64, value_bytes: 1_000_000 };

    pub fn load(self) -> Load {
        Load::closed(puts(self.keys, self.value_bytes), self.connections, self.depth)
    }
}

/// Writes one key after the other. All keys begin with `load/`.
pub fn puts(keys: u64, value_bytes: usize) -> Mixer {
    Mixer::new(Plan { keys, value_bytes, distribution: Distribution::Sequential, read_share: 0.0, seed: 1, run: None })
}

pub struct Load {
    pub mixer: Mixer,
    pub connections: usize,
    pub depth: usize,
    /// `None`: a closed loop.
    pub rate: Option<f64>,
    pub source: Option<Ipv4Addr>,
}

impl Load {
    pub fn closed(mixer: Mixer, connections: usize, depth: usize) -> Load {
        Load { mixer, connections, depth, rate: None, source: None }
    }

    /// Returns the load's figures, even if requests have failed. The failures include those of the warm-up.
    pub fn run(mut self, endpoint: &Endpoint, until: Until) -> io::Result<Value> {
        let settings = Settings {
            addresses: vec![endpoint.address.clone()],
            leader: endpoint.follows_leader.then(|| endpoint.address.clone()),
            connections: self.connections,
            depth: self.depth,
            rate: self.rate,
            protocol: endpoint.protocol,
            certificates: None,
            // Backpressure is no failure. The driver limits the wait for the last answers.
            timeout: Duration::MAX,
        };
        let mut report = Report::default();
        let mut each_second = Vec::new();
        let elapsed = Driver::new(settings, &mut self.mixer, &mut report, until)?
            .connecting_from(self.source.map(IpAddr::V4))
            .run(|second| each_second.push(second.json["operations"]["count"].clone()))?;
        let mut figures = summarize(&report.json(Value::Null, elapsed));
        figures["each_second"] = json!(each_second);
        Ok(figures)
    }
}

/// A load either writes or reads.
fn summarize(report: &Value) -> Value {
    let answered = if report["writes"]["count"] == 0 { &report["reads"] } else { &report["writes"] };
    let ms = |key: &str| answered[key].as_f64().filter(|_| answered["count"] != 0).map(|us| us / 1000.0);
    json!({
        "per_second": answered["per_second"],
        "p50_ms": ms("p50_us"),
        "p90_ms": ms("p90_us"),
        "p99_ms": ms("p99_us"),
        "max_ms": ms("max_us"),
        "failed": failed(report),
        "errors": report["errors"],
        "unknown": report["unknown"],
    })
}

/// Writes a small value on one connection, and reads it on another, each in an open loop.
pub fn polite(endpoint: &Endpoint, until: Until) -> io::Result<Value> {
    let run = |request| {
        Load { rate: Some(POLITE_PER_SECOND), ..Load::closed(Mixer::repeating(request), 1, POLITE_DEPTH) }
            .run(endpoint, until)
    };
    let put = Request::Write(Operation::Put { key: "polite".into(), value: vec![b'v'; VALUE_BYTES].into() });
    let get = Request::Get { key: "polite".into(), revision: None };
    let (write, read) = both(|| run(put), || run(get))?;
    Ok(json!({"failed": failed(&write) + failed(&read), "write": write, "read": read}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_without_answers_has_no_latency() {
        let figures = summarize(&Report::default().json(Value::Null, WARMUP));
        assert_eq!(figures["per_second"], 0.0);
        assert!(figures["p99_ms"].is_null());
    }
}
