//! The loads. Each load is the same for every system that can take it.

use std::io;
use std::process::Command;
use std::time::Duration;

use limit::leftovers::Process;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use loadgen::shape::WriteShape;
use serde_json::{Value, json};

use crate::cost::Meter;
use crate::programs::Programs;
use crate::system_calls::{COUNTED_PASS, SystemCallCounter};
use crate::systems::{Running, System, zookeeper};

pub const KEYS: u64 = 10_000;
pub const VALUE_BYTES: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Workload {
    pub name: &'static str,
    pub clients: usize,
    pub depth: usize,
    pub read_share: f64,
    pub shape: WriteShape,
    pub keys: u64,
    pub value_bytes: usize,
    /// Operations per second; `None`: closed loop.
    pub rate: Option<f64>,
    pub systems: &'static [System],
}

impl Workload {
    /// Whether each client sends one plain put after the other.
    pub fn is_plain_write(&self) -> bool {
        self.shape == WriteShape::PUT && self.read_share == 0.0 && self.depth == 1 && self.rate.is_none()
    }
}

const WRITERS: &[System] = &[System::Relay, System::ThreadedRelay, System::Raftkv, System::Etcd, System::Redis];
const ALL_WRITERS: &[System] = &[
    System::Relay,
    System::ThreadedRelay,
    System::Raftkv,
    System::Etcd,
    System::Redis,
    System::Nats,
    System::ZooKeeper,
];
const READERS: &[System] = &[System::Echo, System::Raftkv, System::Etcd, System::Redis];
/// etcd's clients multiplex their requests over HTTP/2, and do not pipeline them on a connection.
const DEEP_WRITERS: &[System] = &[System::Relay, System::ThreadedRelay, System::Raftkv, System::Redis];
const DEEP_READERS: &[System] = &[System::Echo, System::Raftkv, System::Redis];

/// A closed loop on 10,000 keys of 128 bytes.
pub const fn closed(
    name: &'static str,
    clients: usize,
    depth: usize,
    read_share: f64,
    systems: &'static [System],
) -> Workload {
    let shape = WriteShape::PUT;
    Workload { name, clients, depth, read_share, shape, keys: KEYS, value_bytes: VALUE_BYTES, rate: None, systems }
}

const fn with_condition(name: &'static str, clients: usize, shape: WriteShape) -> Workload {
    Workload { shape, ..closed(name, clients, 1, 0.0, &[System::Raftkv, System::Etcd]) }
}

const BUSY_WRITES: Workload = closed("write, 64 clients", 64, 1, 0.0, ALL_WRITERS);
/// Java compiles ZooKeeper's code only after a long load. NATS gets the same time.
const WARMUP: Duration = Duration::from_secs(15);

pub const WORKLOADS: [Workload; 17] = [
    closed("write, 1 client", 1, 1, 0.0, ALL_WRITERS),
    closed("write, 16 clients", 16, 1, 0.0, WRITERS),
    BUSY_WRITES,
    closed("write, 256 clients", 256, 1, 0.0, WRITERS),
    closed("write, 16 clients, 32 deep", 16, 32, 0.0, DEEP_WRITERS),
    Workload { rate: Some(4000.0), ..closed("write, 64 clients, 4000/s (open loop)", 64, 1, 0.0, WRITERS) },
    closed("read, 1 client", 1, 1, 1.0, READERS),
    closed("read, 64 clients", 64, 1, 1.0, READERS),
    closed("read, 16 clients, 32 deep", 16, 32, 1.0, DEEP_READERS),
    closed("mixed 80R/20W, 64 clients", 64, 1, 0.8, &[System::Raftkv, System::Etcd, System::Redis]),
    with_condition("conditional write, 1 client", 1, WriteShape::CONDITIONAL),
    with_condition("conditional write, 64 clients", 64, WriteShape::CONDITIONAL),
    with_condition("transaction of 1, 1 client", 1, WriteShape::transaction(1)),
    with_condition("transaction of 1, 64 clients", 64, WriteShape::transaction(1)),
    with_condition("transaction of 10, 1 client", 1, WriteShape::transaction(10)),
    with_condition("transaction of 10, 64 clients", 64, WriteShape::transaction(10)),
    Workload { rate: Some(500.0), ..closed("write, 500/s (open loop)", 64, 1, 0.0, ALL_WRITERS) },
];

/// Runs a load on a system. Returns loadgen's report, with its fields "writes" and "reads", and the cost of an operation.
/// The cost covers the warm-up too.
pub fn run(workload: &Workload, on: &Running, programs: &Programs, duration: Duration) -> io::Result<Value> {
    let meter = Meter::start(on);
    let mut figures = run_unmetered(workload, on, programs, duration)?;
    if let Some((reading, operations)) = meter.stop().zip(answered(&figures)) {
        figures["cost"] = reading.per(operations);
        if on.system == System::Etcd {
            // etcd's load generator is another process, which reports its own time.
            figures["cost"]["generator_us"] = json!(figures["processor_us"].as_f64().map(|us| us / operations));
        }
    }
    Ok(figures)
}

/// Like [`run`], but then repeats the load briefly to count the servers' system calls.
pub fn run_and_count(workload: &Workload, on: &Running, programs: &Programs, duration: Duration) -> io::Result<Value> {
    let mut figures = run(workload, on, programs, duration)?;
    if let Some(counter) = SystemCallCounter::start(on.process_ids()) {
        let operations = answered(&run_unmetered(workload, on, programs, COUNTED_PASS)?);
        figures["cost"]["system_calls"] = json!(counter.stop().zip(operations).map(|(calls, count)| calls / count));
    }
    Ok(figures)
}

/// The successful requests in a report, including those of the warm-up. `None`: no request has succeeded.
fn answered(report: &Value) -> Option<f64> {
    report["answered"].as_f64().filter(|count| *count > 0.0)
}

fn run_unmetered(workload: &Workload, on: &Running, programs: &Programs, duration: Duration) -> io::Result<Value> {
    match on.system {
        System::Etcd => run_etcd(workload, on, programs, duration),
        System::Echo | System::Relay | System::ThreadedRelay => drive(workload, on, Protocol::Lines, duration),
        System::Raftkv => drive(workload, on, Protocol::Frames, duration),
        System::Redis => drive(workload, on, Protocol::Resp, duration),
        System::Nats => drive(workload, on, Protocol::Nats, duration),
        // ZooKeeper 3.8.0 can miss a commit until another request comes (ZOOKEEPER-4537). A closed loop then stops for good.
        System::ZooKeeper => drive(workload, on, Protocol::ZooKeeper, duration).or_else(|error| {
            eprintln!("repeating the load once, after {error}");
            drive(workload, on, Protocol::ZooKeeper, duration)
        }),
    }
}

fn settings(on: &Running, protocol: Protocol, clients: usize, depth: usize, rate: Option<f64>) -> Settings {
    // raftkv's answers name the leader, and the connections move there.
    let leader = (on.system == System::Raftkv).then(|| on.addresses[0].clone());
    let (addresses, timeout) = (on.addresses.clone(), Duration::from_secs(10));
    Settings {
        addresses,
        leader,
        connections: clients,
        depth,
        rate,
        protocol,
        timeout,
        certificates: on.certificates.clone(),
    }
}

/// Runs loadgen's loop. Returns its report, even if requests failed, and the measured time.
pub fn load(
    workload: &Workload,
    on: &Running,
    protocol: Protocol,
    duration: Duration,
) -> io::Result<(Report, Duration)> {
    let Workload { clients, depth, read_share, keys, value_bytes, rate, .. } = *workload;
    let settings = settings(on, protocol, clients, depth, rate);
    let until = Until::Time { warmup: duration / 10, measured: duration };
    let plan = Plan { keys, value_bytes, distribution: Distribution::Uniform, read_share, seed: 1, run: None };
    let (mut mixer, mut report) = (Mixer::new(plan).writing(workload.shape), Report::default());
    let elapsed = Driver::new(settings, &mut mixer, &mut report, until)?.run(|_| ())?;
    Ok((report, elapsed))
}

/// The requests in loadgen's report that got an error or no answer.
pub fn failed(report: &Value) -> f64 {
    let counts = ["errors", "unknown"].into_iter().filter_map(|part| report[part].as_object()).flatten();
    counts.filter_map(|(_, count)| count.as_f64()).fold(0.0, |sum, count| sum + count)
}

fn drive(workload: &Workload, on: &Running, protocol: Protocol, duration: Duration) -> io::Result<Value> {
    let (report, elapsed) = load(workload, on, protocol, duration)?;
    if !report.is_clean() {
        return Err(io::Error::other(format!("{}: {}", on.system.name(), report.summary(elapsed).trim_end())));
    }
    Ok(report.json(Value::Null, elapsed))
}

fn run_etcd(workload: &Workload, on: &Running, programs: &Programs, duration: Duration) -> io::Result<Value> {
    let mut command = Command::new(&programs.compare_etcd);
    command.args(["--endpoints", &on.addresses.join(","), "--clients", &workload.clients.to_string(), "--json", "-"]);
    // etcd's clients multiplex. etcd is much slower with a connection for each client, and no faster with four connections.
    command.args(["--connections", "1"]);
    command.args(["--keys", &KEYS.to_string(), "--value-bytes", &VALUE_BYTES.to_string()]);
    command.args(["--read-share", &workload.read_share.to_string()]);
    command.args(["--write", &workload.shape.name(), "--operations", &workload.shape.operations.to_string()]);
    command.args(workload.rate.iter().flat_map(|rate| ["--rate".to_string(), rate.to_string()]));
    command.args(["--duration-s", &duration.as_secs().max(1).to_string(), "--warmup-s", "1"]);
    let output = Process::output(&mut command)?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn warm_up(on: &Running, programs: &Programs) -> io::Result<()> {
    eprintln!("warming up {} for {} s", on.system.name(), WARMUP.as_secs());
    run_unmetered(&BUSY_WRITES, on, programs, WARMUP).map(drop)
}

/// Writes every key once, so that reads find values. Also warms up the systems that need it.
pub fn fill(on: &Running, programs: &Programs) -> io::Result<()> {
    let protocol = match on.system {
        System::Echo | System::Relay | System::ThreadedRelay => return Ok(()),
        System::Raftkv => Protocol::Frames,
        System::Redis => Protocol::Resp,
        System::Nats => return warm_up(on, programs),
        System::ZooKeeper => {
            zookeeper::create_nodes(on, each_key(KEYS, VALUE_BYTES), KEYS)?;
            return warm_up(on, programs);
        }
        System::Etcd => {
            let preload = ["--preload", "--duration-s", "1", "--warmup-s", "0", "--clients", "16", "--value-bytes"];
            let mut command = Command::new(&programs.compare_etcd);
            command.args(["--endpoints", &on.addresses.join(",")]).args(preload).arg(VALUE_BYTES.to_string());
            return if Process::output(&mut command)?.status.success() {
                Ok(())
            } else {
                Err(io::Error::other("etcd accepts no writes"))
            };
        }
    };
    write_each_key(on, protocol, KEYS, VALUE_BYTES, 4)
}

/// Writes every key once, over 16 connections with `depth` requests in flight on each.
pub fn write_each_key(on: &Running, protocol: Protocol, keys: u64, value_bytes: usize, depth: usize) -> io::Result<()> {
    let (mut mixer, mut report) = (each_key(keys, value_bytes), Report::default());
    let settings = settings(on, protocol, 16, depth, None);
    let elapsed = Driver::new(settings, &mut mixer, &mut report, Until::Count(keys))?.run(|_| ())?;
    if report.is_clean() { Ok(()) } else { Err(io::Error::other(report.summary(elapsed))) }
}

/// Writes one key after the other. All keys begin with `load/`.
pub fn each_key(keys: u64, value_bytes: usize) -> Mixer {
    Mixer::new(Plan { keys, value_bytes, distribution: Distribution::Sequential, read_share: 0.0, seed: 1, run: None })
}
