//! Measures one case on one system, which starts anew and runs alone. A measurement has three passes of the same work: the
//! warm-up, the count of system calls, and the measurement of all other figures.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

use limit::leftovers;
use loadgen::arrivals::Arrivals;
use loadgen::driver::Until;
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use serde_json::{Value, json};

use super::cases::{Work, is_relay};
use super::{busy, leases};
use crate::cost::Meter;
use crate::grpc::Cluster;
use crate::load::{Endpoint, Load};
use crate::machine;
use crate::programs::Programs;
use crate::system_calls::{COUNTED_PASS, SystemCallCounter};
use crate::systems::{Running, System};
use crate::workload::KEYS;

const WARMUP: Duration = Duration::from_millis(500);
/// A cluster has finished its start when it has written nothing for this long.
const QUIET: Duration = Duration::from_millis(300);
const QUIET_TIMEOUT: Duration = Duration::from_secs(60);
const VALUE_BYTES: usize = 1024;
/// The load keeps its highest rate through a stall of 3 s. raftkv allows 16,384 streams on a connection.
const STREAMS_MAX: usize = 10_000;

pub struct Measurement {
    pub work: Work,
    pub system: System,
    pub duration: Duration,
    /// The same seed gives each system the same puts at the same moments.
    pub seed: u64,
}

impl Measurement {
    /// The figures have these parts:
    ///
    /// - `load`: the rate, the latencies and the failures
    /// - `cost`: the cost of a request; it is missing without requests
    /// - `second`: the cost of a second
    /// - `elections`: the rise of the term
    pub fn take(&self, programs: &Programs, parent: &Path) -> io::Result<Value> {
        // The file system frees the last measurement's files with its next commit, which can stall the disk for 0.4 s.
        File::open(parent)?.sync_all()?;
        if is_relay(self.system) {
            let directory = leftovers::directory_in(parent)?;
            let relay = Running::start(self.system, programs, directory.path())?;
            return self.work_on(&relay, &relay.addresses[0], Protocol::Lines);
        }
        let cluster = Cluster::with_round_trip(self.system, programs, parent, None)?;
        let first_term = cluster.term()?;
        wait_until_quiet(&cluster.running)?;
        let mut figures = self.work_on(&cluster.running, &cluster.endpoints[cluster.leader()?], Protocol::Grpc)?;
        figures["elections"] = json!(cluster.term()?.saturating_sub(first_term));
        Ok(figures)
    }

    fn work_on(&self, running: &Running, leader: &str, protocol: Protocol) -> io::Result<Value> {
        let endpoint = Endpoint { address: leader.to_string(), protocol, follows_leader: false };
        let run = |load: &mut Load, measured| load.run(&endpoint, Until::Time { warmup: Duration::ZERO, measured });
        match self.work {
            Work::Idle => self.run_passes(running, WARMUP, |duration| {
                thread::sleep(duration);
                Ok(Value::Null)
            }),
            Work::Puts { per_second, busy_processes } => {
                let _busy = busy::start(busy_processes)?;
                let mut load = open_loop(self.puts(), per_second, Arrivals::Poisson { seed: self.seed });
                self.run_passes(running, WARMUP, |duration| run(&mut load, duration))
            }
            Work::KeepAlives => {
                let mut load = open_loop(leases::grant(leader)?, leases::KEEP_ALIVES_PER_SECOND, Arrivals::Even);
                let figures = self.run_passes(running, leases::WARMUP, |duration| run(&mut load, duration))?;
                leases::check_all_exist(leader)?;
                Ok(figures)
            }
        }
    }

    fn puts(&self) -> Mixer {
        Mixer::new(Plan {
            keys: KEYS,
            value_bytes: VALUE_BYTES,
            distribution: Distribution::Uniform,
            read_share: 0.0,
            seed: self.seed,
            run: None,
        })
    }

    /// `pass` works for the given time, and returns the figures of its load.
    fn run_passes(
        &self,
        running: &Running,
        warmup: Duration,
        mut pass: impl FnMut(Duration) -> io::Result<Value>,
    ) -> io::Result<Value> {
        pass(warmup)?;
        let counter = SystemCallCounter::start(running.process_ids());
        let counted = pass(COUNTED_PASS)?;
        let calls = counter.and_then(SystemCallCounter::stop);
        let meter = Meter::start(running);
        let load = pass(self.duration)?;
        let reading = meter.stop();
        let answered = |load: &Value| load["count"].as_f64().filter(|count| *count > 0.0);
        let mut figures = json!({"second": reading.as_ref().map(|reading| reading.per_second())});
        figures["second"]["system_calls"] = json!(calls.map(|calls| calls / COUNTED_PASS.as_secs_f64()));
        if let Some((reading, requests)) = reading.zip(answered(&load)) {
            figures["cost"] = reading.per(requests);
            figures["cost"]["system_calls"] = json!(calls.zip(answered(&counted)).map(|(calls, count)| calls / count));
        }
        figures["load"] = load;
        Ok(figures)
    }
}

/// A new node of raftkv fills its spare log segments for some seconds. That work belongs to no case.
fn wait_until_quiet(running: &Running) -> io::Result<()> {
    let written_bytes = || running.process_ids().map(machine::written_bytes).sum::<Option<f64>>();
    let begun = Instant::now();
    while begun.elapsed() < QUIET_TIMEOUT {
        let before = written_bytes();
        thread::sleep(QUIET);
        if written_bytes() == before {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("the idle nodes still write {} s after their start", QUIET_TIMEOUT.as_secs())))
}

/// All requests share one connection, as those of etcd's client do.
fn open_loop(mixer: Mixer, per_second: f64, arrivals: Arrivals) -> Load {
    Load { rate: Some(per_second), arrivals, ..Load::closed(mixer, 1, STREAMS_MAX) }
}
