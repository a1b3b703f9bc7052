//! Measures the cost of TLS, of metrics and open pages, of a continuous backup, and of wrong passwords. The variants take turns in
//! each round.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use limit::leftovers::Process;
use loadgen::descriptors::allow_connections;
use raftkv_client::Client;
use raftkv_tls::{Certificates, TlsFiles};

use crate::Common;
use crate::programs::Programs;
use crate::systems::{Running, free_ports};
use crate::table::{Spread, part};
use crate::workload::{self, Workload, closed};

const LOADS: [Workload; 4] = [
    closed("write, 1 client", 1, 1, 0.0, &[]),
    closed("write, 64 clients", 64, 1, 0.0, &[]),
    closed("read, 1 client", 1, 1, 1.0, &[]),
    closed("read, 64 clients", 64, 1, 1.0, &[]),
];
const NEW_CONNECTIONS: u32 = 1000;
const PAGES: usize = 10;
/// The requests of a page in each second, while its keys change. A real page asks for the nodes and the prefixes less often.
const PAGE: [&str; 7] = [
    "/v1/user",
    "/v1/status",
    "/v1/activity",
    "/v1/node?id=2",
    "/v1/prefixes",
    "/v1/folder?prefix=load/&limit=20",
    "/v1/watch?before=load/00000000020",
];

#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  compare operation --rounds 7 --seconds 2\n\nNames for --only: tls, http, backup, passwords."
)]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// Number of idle connections whose memory is measured
    #[arg(long, value_name = "COUNT", default_value_t = 5000, value_parser = clap::value_parser!(u64).range(1..=5000))]
    connections: u64,
}

pub fn run(Arguments { common, connections }: &Arguments) -> io::Result<()> {
    common.check(&["tls", "http", "backup", "passwords"])?;
    allow_connections(*connections, "the idle connections")?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let ports: Vec<String> = free_ports(3)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let options: Vec<_> = ports.iter().map(|port| vec![format!("--http={port}")]).collect();
    let clusters = [
        Running::cluster_of(&programs, &directory.path().join("plain"), &options, None)?,
        with_tls(&programs, directory.path(), &[])?,
    ];
    let mut text = crate::heading(common, &[&programs.raftkv], directory.path(), "3 nodes; loopback; 128-byte values");
    text += "\n| figure | without | with | ratio in the same round |\n|---|---|---|---|\n";
    text += &row("TLS: bytes of an idle connection", 1, |variant| idle_bytes(&clusters[variant], *connections))?;
    clusters.iter().try_for_each(|on| workload::fill(on, &programs))?;
    let figure = |load: &Workload, on: &Running, name: &str| {
        let report = workload::run(load, on, &programs, Duration::from_secs(common.seconds))?;
        report[part(load)][name].as_f64().ok_or_else(|| io::Error::other("no request was answered"))
    };
    if common.wants("tls") {
        for load in &LOADS {
            text += &row(&format!("TLS: {}, per second", load.name), common.rounds, |variant| {
                figure(load, &clusters[variant], "per_second")
            })?;
        }
        text += &row("TLS: resumed connections per second, 1 client", common.rounds, |variant| {
            connection_rate(&clusters[variant])
        })?;
    }
    for load in LOADS[..2].iter().filter(|_| common.wants("http")) {
        let p99 = || figure(load, &clusters[0], "p99_us");
        let name = format!("metrics and {PAGES} pages: {}, p99 us", load.name);
        text += &row(&name, common.rounds, |variant| if variant == 0 { p99() } else { observed(&ports, p99) })?;
    }
    if common.wants("backup") {
        text += &crate::following::measure(&clusters[0], &ports, &programs, directory.path(), common)?;
    }
    if common.wants("passwords") {
        text += &crate::guesses::measure(&clusters[0], common)?;
    }
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("operation.md"), &text))
}

/// Three nodes with the certificates in `directory`/certs, and with `further` options.
pub fn with_tls(programs: &Programs, directory: &Path, further: &[String]) -> io::Result<Running> {
    let folder = directory.join("certs");
    Process::output(
        Command::new(&programs.raftkv)
            .args(["certs", "new-cluster", "--nodes=1=localhost,2=localhost,3=localhost"])
            .arg(&folder),
    )?;
    let certificates = Certificates::load(TlsFiles::in_directory(folder.join("client"))).map_err(io::Error::other)?;
    let options = [1, 2, 3].map(|id| [&[format!("--certs={}/node{id}", folder.display())], further].concat());
    Running::cluster_of(programs, &directory.join("tls"), &options, Some(certificates))
}

/// The figures of the variants 0 and 1.
pub struct Turns {
    figures: [Spread; 2],
    /// Variant 1 divided by variant 0, round by round.
    ratio: Spread,
}

impl Turns {
    /// Measures the variants in turns.
    pub fn measure(name: &str, rounds: u32, measure: impl Fn(usize) -> io::Result<f64>) -> io::Result<Turns> {
        eprintln!("{name}");
        let mut figures = [Vec::new(), Vec::new()];
        for variant in (0..rounds as usize).flat_map(|round| [round % 2, 1 - round % 2]) {
            figures[variant].push(measure(variant)?);
        }
        let spread = |values| Spread::of(values).expect("at least one round has run");
        let ratio = spread(figures[0].iter().zip(&figures[1]).map(|(without, with)| with / without).collect());
        Ok(Turns { figures: figures.map(spread), ratio })
    }

    pub fn cells(&self) -> String {
        let [without, with] = self.figures.map(Spread::text);
        format!("{without} | {with} | {}", self.ratio.ratio_text())
    }
}

/// Measures the variants 0 and 1 in turns, and returns their row of a table.
pub fn row(name: &str, rounds: u32, measure: impl Fn(usize) -> io::Result<f64>) -> io::Result<String> {
    Ok(format!("| {name} | {} |\n", Turns::measure(name, rounds, measure)?.cells()))
}

/// A client with a greeted connection to the first node.
fn connected(on: &Running) -> io::Result<Client> {
    let mut client = on.client();
    client.connect().map_err(io::Error::other).map(|()| client)
}

fn idle_bytes(on: &Running, connections: u64) -> io::Result<f64> {
    let resident = || on.resident_bytes_of(0).ok_or_else(|| io::Error::other("the memory of a process is unknown"));
    let before = resident()?;
    let _idle = (0..connections).map(|_| connected(on)).collect::<io::Result<Vec<_>>>()?;
    Ok((resident()? - before) / connections as f64)
}

fn connection_rate(on: &Running) -> io::Result<f64> {
    let begun = Instant::now();
    (0..NEW_CONNECTIONS).try_for_each(|_| connected(on).map(drop))?;
    Ok(f64::from(NEW_CONNECTIONS) / begun.elapsed().as_secs_f64())
}

/// Runs `measure` while each node's metrics are collected, and while the pages ask all nodes.
fn observed(ports: &[String], measure: impl Fn() -> io::Result<f64>) -> io::Result<f64> {
    let collectors = ports.iter().map(|port| (port, &["/metrics"][..]));
    let visitors: Vec<_> = collectors.chain(ports.iter().cycle().take(PAGES).map(|port| (port, &PAGE[..]))).collect();
    let (is_done, begun) = (AtomicBool::new(false), Instant::now());
    let visit = || {
        // Each page keeps its watch until its next visit.
        let mut watches = std::collections::VecDeque::new();
        for (turn, (port, paths)) in (0..).zip(visitors.iter().cycle()).take_while(|_| !is_done.load(Ordering::Relaxed))
        {
            std::thread::sleep((Duration::from_secs(turn) / visitors.len() as u32).saturating_sub(begun.elapsed()));
            watches.push_front(paths.iter().map(|path| get(port, path)).collect::<io::Result<Vec<_>>>()?.pop());
            watches.truncate(visitors.len());
        }
        io::Result::Ok(())
    };
    std::thread::scope(|scope| {
        let (visiting, figure) = (scope.spawn(visit), measure());
        is_done.store(true, Ordering::Relaxed);
        visiting.join().expect("the visits do not panic").and(figure)
    })
}

fn get(port: &str, path: &str) -> io::Result<TcpStream> {
    let (mut stream, mut status) = (TcpStream::connect(port)?, String::new());
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    BufReader::new(&stream).read_line(&mut status)?;
    if status.contains(" 200 ") { Ok(stream) } else { Err(io::Error::other(format!("{path}: {status}"))) }
}
