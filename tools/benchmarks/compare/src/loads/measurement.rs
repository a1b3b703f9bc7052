//! Measures one load on one system, which starts anew and runs alone. An idle cluster beside it would cost processor time.

use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use loadgen::arrivals::Arrivals;
use loadgen::driver::Until;
use loadgen::link::Protocol;
use loadgen::plan::{Mixer, Plan};
use serde_json::{Value, json};

use super::cases::{AskedNode, Case, Clients, Mode};
use super::cost::Meter;
use super::system_calls::{COUNTED_PASS, SystemCallCounter};
use crate::cluster::Cluster;
use crate::generator::{self, Endpoint, Load, each_key, random_puts};
use crate::options::TurnLength;
use crate::programs::Programs;
use crate::systems::{Running, System, new_directory, zookeeper};
use crate::turns::Turn;

const WARMUP: Duration = Duration::from_secs(1);
/// Java compiles ZooKeeper's code only after a long load at full rate.
const JAVA_WARMUP: Duration = Duration::from_secs(15);
/// A system fails if it answers fewer requests in a second, on average.
const RATE_MIN: u64 = 20;
/// An open loop keeps its rate through a stall of 10 s. raftkv allows 16,384 streams on a connection.
const STREAMS_MAX: usize = 10_000;
/// The connections of an open loop in protocols without streams, and of Java's warm-up.
const CONNECTIONS: usize = 64;

pub struct Measurement<'a> {
    pub case: &'a Case,
    pub system: System,
    pub programs: &'a Programs,
    pub length: TurnLength,
    pub counts_system_calls: bool,
}

impl Measurement<'_> {
    /// The figures have these parts:
    ///
    /// - `load`: the rate, the latencies and the failures
    /// - `cost`: the cost of a request; it is missing without requests
    /// - `second`, `percent_of_core`: the cost of a second
    /// - `elections`: the rise of the term, for raftkv and etcd
    pub fn take(&self, parent: &Path, turn: &mut Turn) -> io::Result<Value> {
        if !matches!(self.system, System::Raftkv | System::Etcd) {
            let directory = new_directory(parent)?;
            let running = Running::start(self.system, self.programs, directory.path())?;
            return match self.system {
                System::ZooKeeper => self.measure_zookeeper(&running, turn),
                _ => self.measure(&running, &running.endpoint(), turn),
            };
        }
        let (cluster, protocol) = match self.case.mode {
            Mode::Native => (Cluster::start(self.system, self.programs, parent, None)?, self.system.protocol()),
            Mode::AsEtcd(conditions) => {
                (Cluster::as_etcd(self.system, self.programs, parent, conditions)?, Protocol::Grpc)
            }
        };
        let first_term = cluster.term()?;
        cluster.running.wait_until_quiet()?;
        let endpoint = match self.case.asked {
            AskedNode::Leader => cluster.leader_endpoint(protocol)?,
            AskedNode::Follower => cluster.follower_endpoint(protocol)?,
        };
        let mut figures = self.measure(&cluster.running, &endpoint, turn)?;
        figures["elections"] = json!(cluster.term()?.saturating_sub(first_term));
        Ok(figures)
    }

    fn measure_zookeeper(&self, running: &Running, turn: &mut Turn) -> io::Result<Value> {
        let Case { keys, value_bytes, .. } = *self.case;
        let endpoint = running.endpoint();
        zookeeper::create_nodes(running, each_key(keys, value_bytes), keys)?;
        let until = Until::Time { warmup: Duration::ZERO, measured: JAVA_WARMUP };
        Load::closed(each_key(keys, value_bytes), CONNECTIONS, 1).run(&endpoint, until)?;
        // ZooKeeper 3.8.0 can miss a commit until another request comes (ZOOKEEPER-4537). A closed loop then stops for good.
        let figures = self.measure(running, &endpoint, turn);
        let checked = figures.and_then(|figures| generator::without_failures(figures["load"].clone()).map(|_| figures));
        checked.or_else(|error| {
            eprintln!("  ZooKeeper gets the load once more: {error}");
            self.measure(running, &endpoint, turn)
        })
    }

    fn measure(&self, running: &Running, endpoint: &Endpoint, turn: &mut Turn) -> io::Result<Value> {
        if self.case.read_share > 0.0 && self.system != System::Echo {
            generator::fill(endpoint, self.case.keys, self.case.value_bytes)?;
        }
        // In one round, all systems get the same requests at the same moments.
        let Some(mut load) = self.load(endpoint.protocol, u64::from(turn.round) + 1) else {
            return Ok(self.measure_idle(running, turn));
        };
        turn.end_preparation();
        let meter = Meter::start(running);
        let measured = self.run_long_enough(&mut load, endpoint)?;
        let mut figures = json!({});
        if let Some((reading, answered)) = meter.stop().zip(measured["answered"].as_f64()) {
            figures = reading.per_second();
            figures["cost"] = reading.per(answered);
        }
        figures["load"] = measured;
        if self.counts_system_calls
            && let Some(counter) = SystemCallCounter::start(running.process_ids())
        {
            let counted = load.run(endpoint, Until::Time { warmup: Duration::ZERO, measured: COUNTED_PASS })?;
            let calls = counter.stop().zip(counted["answered"].as_f64()).map(|(calls, answered)| calls / answered);
            figures["cost"]["system_calls"] = json!(calls);
        }
        Ok(figures)
    }

    fn measure_idle(&self, running: &Running, turn: &mut Turn) -> Value {
        thread::sleep(WARMUP);
        turn.end_preparation();
        let meter = Meter::start(running);
        thread::sleep(Duration::from_secs(self.length.seconds));
        meter.stop().map_or(Value::Null, |reading| reading.per_second())
    }

    /// Runs for the turn's seconds, and then until the writes and the reads each have enough answers.
    fn run_long_enough(&self, load: &mut Load, endpoint: &Endpoint) -> io::Result<Value> {
        let requests_min = self.length.requests_min(load.rate);
        let answers_min = answers_for(requests_min, self.case.read_share);
        let seconds_min = self.length.seconds * self.case.duration_factor;
        let measured = Duration::from_secs(seconds_min + answers_min / RATE_MIN);
        let is_enough = |seconds, answers| seconds >= seconds_min && answers >= answers_min;
        let figures = load.run_until(endpoint, Until::Time { warmup: WARMUP, measured }, is_enough)?;
        let lacks_answers = |part: &Value| part["count"].as_u64() < Some(requests_min);
        if lacks_answers(&figures) || (self.case.read_share > 0.0 && lacks_answers(&figures["reads"])) {
            generator::without_failures(figures)?;
            return Err(io::Error::other(format!("fewer than {requests_min} requests were answered in {measured:?}")));
        }
        Ok(figures)
    }

    /// `None`: the case has no clients.
    fn load(&self, protocol: Protocol, seed: u64) -> Option<Load> {
        let Case { keys, value_bytes, read_share, clients, .. } = *self.case;
        let mixer = Mixer::new(Plan { keys, value_bytes, read_share, seed, ..random_puts() });
        // etcd's clients multiplex. etcd is much slower with a connection for each client, and no faster with four connections.
        let shares_connection = protocol == Protocol::Grpc;
        match clients {
            Clients::None => None,
            Clients::ClosedLoop { count, depth } if shares_connection => Some(Load::closed(mixer, 1, count * depth)),
            Clients::ClosedLoop { count, depth } => Some(Load::closed(mixer, count, depth)),
            Clients::OpenLoop { per_second } => {
                let (connections, depth) = if shares_connection { (1, STREAMS_MAX) } else { (CONNECTIONS, 1) };
                let arrivals = Arrivals::Poisson { seed };
                Some(Load { rate: Some(per_second), arrivals, ..Load::closed(mixer, connections, depth) })
            }
        }
    }
}

/// The answers of a load after which even its rarer kind of request has `requests_min` answers. Chance decides the kind,
/// so a mixed load has a margin of five standard deviations.
fn answers_for(requests_min: u64, read_share: f64) -> u64 {
    let rarer_share = read_share.min(1.0 - read_share);
    if rarer_share == 0.0 {
        return requests_min;
    }
    let requests = requests_min as f64;
    ((requests + 5.0 * requests.sqrt()) / rarer_share) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mixed_load_gets_enough_writes_and_enough_reads() {
        assert_eq!([0.0, 1.0].map(|read_share| answers_for(5000, read_share)), [5000; 2]);
        for seed in 1..=10 {
            let mut mixer = Mixer::new(Plan { read_share: 0.5, seed, ..random_puts() });
            let answers = answers_for(5000, 0.5);
            let writes = (0..answers).filter(|_| mixer.draw().is_write()).count() as u64;
            assert!(writes.min(answers - writes) >= 5000, "seed {seed}: {writes} writes of {answers}");
        }
    }
}
