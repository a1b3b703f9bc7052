//! A report of the same form as loadgen's, for comparisons: latencies by kind of operation, and failures by code. The
//! text has one line for each second and a summary. The JSON has the whole run.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

/// The longest latency that is recorded. Longer ones count as this one.
const LATENCY_NANOS_MAX: u64 = 120_000_000_000;
const PERCENTILES: [(&str, f64); 4] = [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99_9", 99.9)];

/// Latencies in nanoseconds, to three digits.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NANOS_MAX, 3).expect("the bounds are constants and in order")
}

#[derive(Debug)]
pub struct Report {
    second: Histogram<u64>,
    writes: Histogram<u64>,
    reads: Histogram<u64>,
    /// Failures by gRPC status, or `unmet`. etcd does not tell which of these requests may have been applied.
    errors: BTreeMap<String, u64>,
    seconds: u64,
    /// The successful requests of the warm-up.
    warmup_count: u64,
}

impl Default for Report {
    fn default() -> Report {
        let (second, writes, reads) = (histogram(), histogram(), histogram());
        Report { second, writes, reads, errors: BTreeMap::new(), seconds: 0, warmup_count: 0 }
    }
}

impl Report {
    pub fn on_done(&mut self, is_write: bool, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.second.saturating_record(nanos);
        if is_write { &mut self.writes } else { &mut self.reads }.saturating_record(nanos);
    }

    pub fn on_warmed_up(&mut self) {
        self.warmup_count += 1;
    }

    pub fn on_failed(&mut self, code: &str) {
        *self.errors.entry(code.to_string()).or_default() += 1;
    }

    /// Whether every request succeeded.
    pub fn is_clean(&self) -> bool {
        self.errors.is_empty()
    }

    /// Ends the current second, which took `elapsed`, and returns its line.
    pub fn second(&mut self, elapsed: Duration) -> String {
        self.seconds += 1;
        let rate = self.second.len() as f64 / elapsed.as_secs_f64();
        let line = format!("{:>5} s  {rate:>9.0} /s  {}{}", self.seconds, percentiles(&self.second), self.failures());
        self.second.reset();
        line
    }

    /// The summary of a run that took `elapsed`.
    pub fn summary(&self, elapsed: Duration) -> String {
        let mut out = String::new();
        for (name, latencies) in [("writes", &self.writes), ("reads", &self.reads)] {
            if !latencies.is_empty() {
                let (count, rate) = (latencies.len(), latencies.len() as f64 / elapsed.as_secs_f64());
                out.push_str(&format!("{name:<7}  {rate:>9.0} /s  {}  ({count} in all)\n", percentiles(latencies)));
            }
        }
        let failures = self.failures();
        out.push_str(if failures.is_empty() { "no errors" } else { failures.trim_start() });
        out.push('\n');
        out
    }

    fn failures(&self) -> String {
        let counts: Vec<String> = self.errors.iter().map(|(code, count)| format!("{code} {count}")).collect();
        if counts.is_empty() { String::new() } else { format!("  errors: {}", counts.join(", ")) }
    }

    /// `plan`: the settings of the run, which become part of the report.
    pub fn json(&self, plan: Value, elapsed: Duration) -> Value {
        json!({
            "plan": plan,
            "seconds": elapsed.as_secs_f64(),
            "writes": latencies_json(&self.writes, elapsed),
            "reads": latencies_json(&self.reads, elapsed),
            "answered": self.warmup_count + self.writes.len() + self.reads.len(),
            "processor_us": processor_us(),
            "errors": self.errors,
            "unknown": {},
        })
    }
}

/// The processor time of the thread that drives the load. `None`: the system does not report it.
fn processor_us() -> Option<f64> {
    let nanos: f64 = std::fs::read_to_string("/proc/self/schedstat").ok()?.split(' ').next()?.parse().ok()?;
    Some(nanos / 1000.0)
}

fn latencies_json(latencies: &Histogram<u64>, elapsed: Duration) -> Value {
    let mut value = json!({
        "count": latencies.len(),
        "per_second": latencies.len() as f64 / elapsed.as_secs_f64(),
        "mean_us": latencies.mean() / 1000.0,
        "max_us": latencies.max() as f64 / 1000.0,
    });
    for (name, percentile) in PERCENTILES {
        value[format!("{name}_us")] = json!(latencies.value_at_percentile(percentile) as f64 / 1000.0);
    }
    value
}

fn percentiles(latencies: &Histogram<u64>) -> String {
    let shown = |name: &str, nanos: u64| format!("{name} {:>8}", duration(nanos));
    let mut parts: Vec<String> = PERCENTILES
        .iter()
        .map(|(name, percentile)| shown(&name.replace('_', "."), latencies.value_at_percentile(*percentile)))
        .collect();
    parts.push(shown("max", latencies.max()));
    parts.join("  ")
}

/// Three digits and a unit.
fn duration(nanos: u64) -> String {
    match nanos as f64 {
        us if nanos < 1_000_000 => format!("{:.0} us", us / 1e3),
        ms if nanos < 10_000_000 => format!("{:.2} ms", ms / 1e6),
        ms if nanos < 1_000_000_000 => format!("{:.1} ms", ms / 1e6),
        s => format!("{:.2} s", s / 1e9),
    }
}
