//! Measures what `--net-threads` costs and gains on one node, and how a storm of TLS handshakes delays other clients.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use raftkv_client::{Client, ClientSettings};
use raftkv_tls::{Certificates, TlsFiles};

use crate::Common;
use crate::operation::{row, with_tls};
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::part;
use crate::workload::{self, Workload, closed};

const LOADS: [Workload; 3] = [
    closed("read, 64 clients", 64, 1, 1.0, &[]),
    closed("read, 16 clients, 32 deep", 16, 32, 1.0, &[]),
    closed("write, 64 clients", 64, 1, 0.0, &[]),
];
const BESIDE_STORM: [Workload; 2] =
    [closed("read, 16 clients", 16, 1, 1.0, &[]), closed("write, 16 clients", 16, 1, 0.0, &[])];

const PIPELINES: usize = 16;
const PIPELINE_READS: usize = 1000;
const PIPELINE_VALUE: &str = "0123456789abcdef";

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare threads --rounds 5 --seconds 2\n\nNames for --only: loops, storm.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
}

pub fn run(Arguments { common }: &Arguments) -> io::Result<()> {
    common.check(&["loops", "storm"])?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let mut text = crate::heading(common, &[&programs.raftkv], directory.path(), "loopback; 128-byte values");
    text += "\n| figure | without | with | ratio in the same round |\n|---|---|---|---|\n";
    if common.wants("loops") {
        text += &compare_loops(&programs, directory.path(), common)?;
    }
    for loops in [1, 2].into_iter().filter(|_| common.wants("storm")) {
        text += &compare_storm(&programs, &directory.path().join(format!("storm{loops}")), loops, common)?;
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("threads.md"), &text))
}

fn figure(report: &serde_json::Value, load: &Workload, name: &str) -> io::Result<f64> {
    report[part(load)][name].as_f64().ok_or_else(|| io::Error::other("no request was answered"))
}

fn compare_loops(programs: &Programs, directory: &Path, common: &Common) -> io::Result<String> {
    let start = |loops: u32| {
        let options = [format!("--net-threads={loops}")];
        let node = Running::cluster(programs, &directory.join(format!("loops{loops}")), 1, &options)?;
        workload::fill(&node, programs).map(|()| node)
    };
    let (one, mut rows) = (start(1)?, String::new());
    for loops in [2, 4] {
        let nodes = [&one, &start(loops)?];
        let name = format!("1 node, {loops} loops: read, {PIPELINES} clients, {PIPELINE_READS} deep, per second");
        rows += &row(&name, common.rounds, |at| pipelined_rate(&nodes[at].addresses[0], common.duration()))?;
        for load in &LOADS {
            let run = |variant: usize| workload::run(load, nodes[variant], programs, common.duration());
            let name = format!("1 node, {loops} loops: {}", load.name);
            rows += &row(&format!("{name}, per second"), common.rounds, |at| figure(&run(at)?, load, "per_second"))?;
            rows += &row(&format!("{name}, processor ns"), common.rounds, |at| processor_ns(&run(at)?))?;
        }
    }
    Ok(rows)
}

/// Sends prepared lines, and only compares the bytes of the answers. The usual generator needs a whole core for the rate of one loop.
fn pipelined_rate(node: &str, duration: Duration) -> io::Result<f64> {
    let lines = |line: &dyn Fn(usize) -> String| (0..PIPELINE_READS).map(line).collect::<String>();
    let mut writer = TcpStream::connect(node)?;
    writer.write_all(lines(&|key| format!("PUT k{key:04} {PIPELINE_VALUE}\n")).as_bytes())?;
    writer.read_exact(&mut [0; "OK\n".len() * PIPELINE_READS])?;
    let (gets, expected) = (lines(&|key| format!("GET k{key:04}\n")), lines(&|_| format!("{PIPELINE_VALUE}\n")));
    let mut sockets = (0..PIPELINES).map(|_| TcpStream::connect(node)).collect::<io::Result<Vec<_>>>()?;
    for socket in &mut sockets {
        socket.set_read_timeout(Some(Duration::from_secs(10)))?;
        socket.write_all(gets.as_bytes())?;
    }
    let (begun, mut answers, mut reads) = (Instant::now(), vec![0; expected.len()], 0);
    while begun.elapsed() < duration {
        for socket in &mut sockets {
            socket.read_exact(&mut answers)?;
            if answers != expected.as_bytes() {
                return Err(io::Error::other("a read got another answer than its value"));
            }
            socket.write_all(gets.as_bytes())?;
            reads += PIPELINE_READS;
        }
    }
    Ok(reads as f64 / begun.elapsed().as_secs_f64())
}

/// The processor time of the node for one request.
fn processor_ns(report: &serde_json::Value) -> io::Result<f64> {
    let us = report["cost"]["leader_us"].as_f64();
    us.map(|us| 1000.0 * us).ok_or_else(|| io::Error::other("the processor time needs --seconds 2 or more"))
}

fn compare_storm(programs: &Programs, directory: &Path, loops: u32, common: &Common) -> io::Result<String> {
    std::fs::create_dir_all(directory)?;
    let cluster = with_tls(programs, directory, &[format!("--net-threads={loops}")])?;
    workload::fill(&cluster, programs)?;
    let leader = cluster.client().cluster_status().leader().map(|leader| leader.address.clone());
    let leader = leader.ok_or_else(|| io::Error::other("no node leads"))?;
    let rows = BESIDE_STORM.iter().map(|load| {
        row(
            &format!("3 nodes, {loops} loops, a storm of handshakes: {}, p99 us", load.name),
            common.rounds,
            |variant| {
                let p99 = || figure(&workload::run(load, &cluster, programs, common.duration())?, load, "p99_us");
                if variant == 0 { p99() } else { beside_storm(&leader, &directory.join("certs/client"), p99) }
            },
        )
    });
    rows.collect()
}

/// A starved storm would look like good isolation.
const STORM_RATE_MIN: f64 = 20.0;

/// Runs `measure` while one thread opens connections without a pause. Each has new certificates, and so a full handshake. A real
/// storm comes from other machines, so the thread has a low priority.
fn beside_storm(node: &str, folder: &Path, measure: impl Fn() -> io::Result<f64>) -> io::Result<f64> {
    let is_done = AtomicBool::new(false);
    let storm = || {
        rustix::process::nice(10)?;
        let (mut handshakes, begun) = (0_u32, std::time::Instant::now());
        while !is_done.load(Ordering::Relaxed) {
            let certificates = Certificates::load(TlsFiles::in_directory(folder)).map_err(io::Error::other)?;
            let mut client = Client::with_tls(vec![node.to_string()], ClientSettings::default(), certificates);
            client.connect().map_err(io::Error::other)?;
            handshakes += 1;
        }
        let per_second = f64::from(handshakes) / begun.elapsed().as_secs_f64();
        eprintln!("  {per_second:.0} handshakes a second");
        if per_second < STORM_RATE_MIN {
            return Err(io::Error::other(format!("{per_second:.0} handshakes a second are no storm")));
        }
        io::Result::Ok(())
    };
    std::thread::scope(|scope| {
        let (storming, figure) = (scope.spawn(storm), measure());
        is_done.store(true, Ordering::Relaxed);
        storming.join().expect("the storm does not panic").and(figure)
    })
}
