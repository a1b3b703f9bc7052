//! Measures raftkv's leader with redis-benchmark, beside Redis. Also calls the JSON gateways of raftkv and etcd.

use std::io::{self, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use limit::leftovers::Process;
use raftkv_base::LeaseId;
use serde_json::{Value, json};

use crate::Common;
use crate::heading::heading;
use crate::systems::{Running, System, free_ports};
use crate::turns::row;

const GATEWAY_TIMEOUT: Duration = Duration::from_secs(30);

/// The command, the depth of the pipelines, and the requests for about one second.
const BENCHMARKS: [(&str, u32, u64); 4] =
    [("SET", 1, 30_000), ("SET", 16, 200_000), ("GET", 1, 80_000), ("GET", 16, 500_000)];

#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  compare foreign --rounds 7 --seconds 2\n\nIt needs redis-server and redis-benchmark."
)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
}

pub fn run(Arguments { common }: &Arguments) -> io::Result<()> {
    common.check(&["redis"])?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let ports: Vec<String> = free_ports(3)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let options: Vec<_> = ports.iter().map(|port| vec![format!("--http={port}")]).collect();
    let raftkv = Running::cluster_of(&programs, &directory.path().join("raftkv"), &options, None)?;
    let mut text = heading(common, &[&programs.raftkv], directory.path(), "3 nodes, 1 Redis; loopback");
    text += "\n| per second | Redis | raftkv | ratio in the same round |\n|---|---|---|---|\n";
    let redis = Running::start(System::Redis, &programs, directory.path())?;
    for (command, depth, requests) in BENCHMARKS {
        text += &row(&format!("{command}, 50 clients, {depth} deep"), common.rounds, |variant| {
            let address = [&redis.addresses[0], &raftkv.addresses[leader(&ports)?]][variant];
            benchmark(address, command, depth, requests * common.seconds)
        })?;
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("foreign.md"), &text))
}

/// The position of the leader among these gateways.
pub fn leader(gateways: &[String]) -> io::Result<usize> {
    for (at, address) in gateways.iter().enumerate() {
        let status = status(address)?;
        if status["leader"].is_string() && status["leader"] == status["header"]["member_id"] {
            return Ok(at);
        }
    }
    Err(io::Error::other("the cluster has no leader"))
}

pub fn status(gateway: &str) -> io::Result<Value> {
    post(gateway, "maintenance/status", &json!({}))
}

pub fn grant_lease(gateway: &str, ttl: Duration) -> io::Result<LeaseId> {
    let granted = post(gateway, "lease/grant", &json!({"TTL": ttl.as_secs()}))?;
    let id = granted["ID"].as_str().and_then(|id| id.parse().ok());
    id.map(LeaseId).ok_or_else(|| io::Error::other(format!("a grant gets {granted}")))
}

/// Calls a method of a JSON gateway on a new connection. Returns the last message of the answer, which may be an error.
pub fn post(gateway: &str, method: &str, request: &Value) -> io::Result<Value> {
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(GATEWAY_TIMEOUT))?;
    let body = request.to_string();
    let head = format!("POST /v3/{method} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes())?;
    Ok(io::read_to_string(stream)?.lines().last().unwrap_or_default().parse()?)
}

/// Runs a load generator, and finds the rate in its report.
pub fn rate(command: &mut Command, find: impl Fn(&str) -> Option<&str>) -> io::Result<f64> {
    let output = Process::output(command)?;
    let report = String::from_utf8_lossy(&output.stdout);
    let rate = find(&report).filter(|_| output.status.success()).and_then(|rate| rate.parse().ok());
    rate.ok_or_else(|| {
        io::Error::other(format!("{command:?} has failed: {report}{}", String::from_utf8_lossy(&output.stderr)))
    })
}

fn benchmark(address: &str, name: &str, depth: u32, requests: u64) -> io::Result<f64> {
    let options = format!("-u redis://{address} -t {name} -P {depth} -n {requests} -c 50 -r 10000 -d 128 --csv");
    rate(Command::new("redis-benchmark").args(options.split(' ')), benchmark_rate)
}

/// Finds the rate in a report of `redis-benchmark --csv`.
pub fn benchmark_rate(report: &str) -> Option<&str> {
    report.lines().last()?.split('"').nth(3)
}
