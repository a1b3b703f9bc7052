//! Measures the delay from a write to its events. One client writes one key at the leader, and all watchers watch that key.
//!
//! `watchers` drives the watchers of both systems, and `trace` checks the events.

use std::time::{Duration, Instant};
use std::{io, thread};

use clap::Args;
use loadgen::descriptors::allow_connections;
use loadgen::link::Protocol;
use raftkv_base::Random;
use raftkv_client::{Client, ClientSettings};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::conditions::Conditions;
use crate::generator::VALUE_BYTES;
use crate::grpc::{GrpcConnection, connect};
use crate::options::{Comparison, TurnLength};
use crate::setup::Setup;
use crate::systems::System;
use crate::table::{cell, number, row, table};
use crate::turns::Turn;

mod trace;
mod watchers;

use trace::Written;
use watchers::Watchers;

const KEY: &str = "watched";
const VARIANTS: [(&str, System, Protocol); 3] = [
    ("raftkv, frames", System::Raftkv, Protocol::Frames),
    ("raftkv, gRPC", System::Raftkv, Protocol::Grpc),
    ("etcd", System::Etcd, Protocol::Grpc),
];

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare watch --watchers 1 --rate 200")]
pub struct Arguments {
    /// Number of watchers; each has its own connection, and they are spread over all nodes
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    watchers: u32,
    /// Writes per second
    #[arg(long, value_name = "PER_SECOND", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    #[command(flatten)]
    length: TurnLength,
    #[command(flatten)]
    comparison: Comparison,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    allow_connections(arguments.watchers.into(), "--watchers")?;
    let setup = Setup::new(&arguments.comparison, &[System::Raftkv, System::Etcd])?;
    let mut variants = Vec::from_iter(VARIANTS.into_iter().filter(|(_, system, _)| setup.systems.contains(system)));
    let rounds = setup.turns.measure("watch", &mut variants, |&mut (name, system, protocol), turn| {
        let cluster = match protocol {
            Protocol::Grpc => Cluster::as_etcd(system, &setup.programs, setup.directory(), Conditions::Plain)?,
            _ => Cluster::start(system, &setup.programs, setup.directory(), None)?,
        };
        measure(arguments, &cluster, protocol, turn).inspect(|figures| eprintln!("  {name}: {figures}"))
    })?;
    let load = format!("{} watchers, {} writes a second", number(arguments.watchers.into()), arguments.rate);
    let rows = [("p50, ms", "/p50_ms"), ("p99, ms", "/p99_ms")]
        .map(|(label, pointer)| row(label, rounds.iter().map(|rounds| cell(rounds, pointer))));
    setup.report(&table(&row(&load, variants.iter().map(|(name, ..)| name.to_string())), &rows))
}

fn measure(arguments: &Arguments, cluster: &Cluster, protocol: Protocol, turn: &mut Turn) -> io::Result<Value> {
    let Arguments { rate, length, .. } = *arguments;
    let leader = cluster.leader_endpoint(protocol)?.address;
    cluster.running.wait_until_quiet()?;
    let mut watchers = Watchers::begin(cluster.addresses(protocol), protocol, arguments.watchers as usize, KEY)?;
    let warmup = rate as usize;
    let measured = rate as usize * length.duration_at(rate.into()).as_secs() as usize;
    // One further write exposes a repeat of the last measured event.
    let count = warmup + measured + 1;
    let schedule = WriteSchedule { begun: Instant::now(), rate, count, seed: turn.round.into() };
    turn.end_preparation();
    let trace = watchers.during(schedule.begun, count, || schedule.write_to(leader, protocol))?;
    let [p50_ms, p99_ms] = trace::p50_and_p99_ms(&trace, warmup, measured)?;
    Ok(json!({"p50_ms": p50_ms, "p99_ms": p99_ms}))
}

struct WriteSchedule {
    begun: Instant,
    rate: u32,
    count: usize,
    seed: u64,
}

impl WriteSchedule {
    fn write_to(&self, leader: String, protocol: Protocol) -> io::Result<Vec<Written>> {
        if protocol == Protocol::Grpc {
            let mut socket = connect(&leader)?;
            let mut connection = GrpcConnection::default();
            return self.follow(|value| connection.put(&mut socket, KEY, value));
        }
        let mut client = Client::new(vec![leader], ClientSettings::default()).without_session();
        self.follow(|value| Ok(client.put(KEY, value).map_err(io::Error::other)?.0))
    }

    /// `put` returns the revision.
    fn follow(&self, mut put: impl FnMut(Vec<u8>) -> io::Result<u64>) -> io::Result<Vec<Written>> {
        let mut random = Random::new(self.seed);
        let interval_us = 1_000_000 / u64::from(self.rate);
        let write = |number: u64| {
            // With even gaps, a timer of the server would hit either many writes or none.
            let due = Duration::from_micros(number * interval_us + random.below(interval_us));
            thread::sleep(due.saturating_sub(self.begun.elapsed()));
            // The delay counts from the planned moment, so a stall counts for each write that it holds up.
            Ok((put(vec![b'v'; VALUE_BYTES])?, due.as_micros() as u64))
        };
        (0..self.count as u64).map(write).collect()
    }
}
