//! A load on one address, for measurements in which requests may fail. loadgen's loop drives it on the caller's thread.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use loadgen::arrivals::Arrivals;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::Mixer;
use loadgen::report::Report;
use serde_json::{Value, json};

use crate::workload::failed;

/// The destination of a load.
pub struct Endpoint {
    pub address: String,
    pub protocol: Protocol,
    /// The connections move to each new leader, like those of the client library.
    pub follows_leader: bool,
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
            .arriving(self.arrivals)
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
        "count": answered["count"],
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
