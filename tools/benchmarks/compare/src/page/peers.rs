//! Measures the page's section on the other replicated stores: durable writes on etcd, NATS JetStream and ZooKeeper.

use std::io;
use std::time::Duration;

use super::comparison::position;
use super::markdown::table;
use super::{Setup, Sizes, origin};
use crate::everyday::results::{P50, P99};
use crate::systems::{Running, System, zookeeper};
use crate::table::{Rounds, number, spread};
use crate::workload::{self, WORKLOADS, Workload};

const SYSTEMS: [System; 4] = [System::Raftkv, System::Etcd, System::Nats, System::ZooKeeper];
/// Each load's name in `WORKLOADS`, and its name on the page.
const LOADS: [(&str, &str); 3] = [
    ("write, 1 client", "1 writer"),
    ("write, 64 clients", "64 writers"),
    ("write, 500/s (open loop)", "500 writes a second"),
];

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let directory = limit::leftovers::directory_in(&setup.arguments.directory)?;
    let mut running = Vec::new();
    for system in SYSTEMS {
        let started = Running::start(system, &setup.programs, directory.path())?;
        workload::fill(&started, &setup.programs)?;
        running.push(started);
    }
    let Sizes { headline_rounds, everyday_seconds, .. } = setup.sizes;
    let rounds_of =
        |load: &Workload| if LOADS.iter().any(|(name, _)| *name == load.name) { headline_rounds } else { 0 };
    let duration = Duration::from_secs(everyday_seconds);
    let rounds = crate::measure(rounds_of, &running, |load, on| workload::run(load, on, &setup.programs, duration))?;
    let names = [origin::name_of_etcd(None)?, origin::name_of_nats()?, zookeeper::name_of(&running[3])?];
    Ok(table(&format!("{} | raftkv | {}", super::everyday::HEADER, names.join(" | ")), &rows(&rounds)))
}

fn rows(rounds: &Rounds) -> Vec<String> {
    let mut rows = Vec::new();
    for (name, label) in LOADS {
        let at = position(name);
        let mut add_row = |figure: &str, key: &str, text: fn(f64) -> String| {
            let cell = |system| Some(spread(rounds.get(&(at, system))?, "writes", key)?.text_with(text));
            let cells = SYSTEMS.map(|system| cell(system).unwrap_or_default());
            rows.push(format!("{label} | {figure} | {}", cells.join(" | ")));
        };
        if WORKLOADS[at].rate.is_none() {
            add_row("writes a second", "per_second", number);
        }
        add_row(P50.label, "p50_us", milliseconds);
        add_row(P99.label, "p99_us", milliseconds);
    }
    rows
}

fn milliseconds(us: f64) -> String {
    format!("{:.2}", us / 1000.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_system_takes_each_load_and_has_a_column() {
        let mut rounds = Rounds::new();
        for (at, system) in LOADS.iter().flat_map(|(name, _)| SYSTEMS.map(|system| (position(name), system))) {
            assert!(WORKLOADS[at].systems.contains(&system));
            let us = if system == System::Nats { 2500 } else { 1000 };
            rounds.insert((at, system), vec![json!({"writes": {"per_second": 1234, "p50_us": us, "p99_us": us}})]);
        }
        let rows = rows(&rounds);
        assert_eq!(rows[0], "1 writer | writes a second | 1,234 | 1,234 | 1,234 | 1,234");
        assert_eq!(
            rows[6..],
            ["p50", "p99"].map(|figure| format!("500 writes a second | {figure}, ms | 1.00 | 1.00 | 2.50 | 1.00"))
        );
    }
}
