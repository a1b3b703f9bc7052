//! Measures the page's main comparison. Returns its tables, and writes its plots.

use std::io;
use std::time::Duration;

use super::markdown::table;
use super::{PLOTS, Setup, Sizes};
use crate::plot;
use crate::systems::{Running, System};
use crate::table::{Rounds, Spread, part, spread};
use crate::workload::{self, WORKLOADS, Workload};

pub const WRITES: &str = "durable write, 64 clients";
pub const READS: &str = "linearizable read, 64 clients";
const STORES: [System; 3] = [System::Raftkv, System::Etcd, System::Redis];
/// Each load's name in `WORKLOADS`, and its name on the page.
const LOADS: [(&str, &str); 9] = [
    ("write, 1 client", "durable write, 1 client"),
    ("write, 64 clients", WRITES),
    ("write, 256 clients", "durable write, 256 clients"),
    ("write, 16 clients, 32 deep", "durable write, 16 clients, 32 deep"),
    ("conditional write, 64 clients", "conditional write, 64 clients"),
    ("transaction of 10, 64 clients", "transaction of 10 puts, 64 clients"),
    ("read, 1 client", "linearizable read, 1 client"),
    ("read, 64 clients", READS),
    ("read, 16 clients, 32 deep", "linearizable read, 16 clients, 32 deep"),
];
const HEADLINES: [&str; 2] = ["write, 64 clients", "read, 64 clients"];
/// Each file, and the load whose latencies it shows. `None`: the rates of writes by clients.
pub const PLOT_FILES: [(&str, Option<&str>); 3] =
    [("write-rate.svg", None), ("write-64.svg", Some(HEADLINES[0])), ("read-64.svg", Some(HEADLINES[1]))];

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let origin = setup.origin()?;
    let rounds = run(setup)?;
    let (mut rates, mut latencies) = (Vec::new(), Vec::new());
    for (name, label) in LOADS {
        let load = Load { rounds: &rounds, at: position(name) };
        let rate = |system| load.figure(system, "per_second").map(Spread::text).unwrap_or_default();
        let limit = if WORKLOADS[load.at].read_share > 0.0 { System::Echo } else { System::Relay };
        rates.push(format!("{label} | {} | {}", STORES.map(rate).join(" | "), rate(limit)));
        if HEADLINES.contains(&name) || WORKLOADS[load.at].clients == 1 {
            let cells = STORES.map(|system| load.latencies(system).unwrap_or_default());
            latencies.push(format!("{label} | {}", cells.join(" | ")));
        }
    }
    let header = format!("per second | raftkv | {} | one {} | bare relay or echo", origin.etcd, origin.redis);
    Ok([table(&header, &rates), table("p50, p99 | raftkv | etcd | Redis", &latencies), draw(setup, &rounds)?]
        .join("\n"))
}

fn run(setup: &Setup<'_>) -> io::Result<Rounds> {
    let directory = limit::leftovers::directory_in(&setup.arguments.directory)?;
    let mut running = Vec::new();
    for system in [System::Echo, System::Relay].into_iter().chain(STORES) {
        let started = Running::start(system, &setup.programs, directory.path())?;
        workload::fill(&started, &setup.programs)?;
        running.push(started);
    }
    let Sizes { headline_rounds, headline_seconds, .. } = setup.sizes;
    let headlines = |load: &Workload| if HEADLINES.contains(&load.name) { headline_rounds } else { 0 };
    let others = |load: &Workload| {
        let is_wanted = LOADS.iter().any(|(name, _)| *name == load.name) && !HEADLINES.contains(&load.name);
        if is_wanted { setup.sizes.rounds } else { 0 }
    };
    let run_for = |seconds| {
        move |load: &Workload, on: &Running| workload::run(load, on, &setup.programs, Duration::from_secs(seconds))
    };
    let mut rounds = crate::measure(headlines, &running, run_for(headline_seconds))?;
    rounds.extend(crate::measure(others, &running, run_for(1))?);
    Ok(rounds)
}

/// Returns the links to the plots.
fn draw(setup: &Setup<'_>, rounds: &Rounds) -> io::Result<String> {
    let mut links = String::new();
    for (file, load) in PLOT_FILES {
        let path = setup.root.join(PLOTS).join(file);
        let (drawn, title) = match load {
            Some(name) => {
                (plot::by_percentile(rounds, position(name), &path), format!("{name}: latency by percentile"))
            }
            None => (plot::by_clients(rounds, &path), "durable writes a second, by clients".to_string()),
        };
        drawn.map_err(|error| io::Error::other(format!("{file}: {error}")))?;
        links += &format!("![{title}](plots/{file})\n");
    }
    Ok(links)
}

pub fn position(name: &str) -> usize {
    WORKLOADS.iter().position(|load| load.name == name).expect("the page names only known loads")
}

/// The figures of the load `WORKLOADS[at]`.
struct Load<'a> {
    rounds: &'a Rounds,
    at: usize,
}

impl Load<'_> {
    /// `None`: the system does not take the load.
    fn figure(&self, system: System, key: &str) -> Option<Spread> {
        spread(self.rounds.get(&(self.at, system))?, part(&WORKLOADS[self.at]), key)
    }

    fn latencies(&self, system: System) -> Option<String> {
        let text = |us: f64| if us < 1000.0 { format!("{us:.0} us") } else { format!("{:.1} ms", us / 1000.0) };
        Some(format!(
            "{}, {}",
            text(self.figure(system, "p50_us")?.median),
            text(self.figure(system, "p99_us")?.median)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_load_of_the_page_exists() {
        for name in LOADS.map(|(name, _)| name).into_iter().chain(HEADLINES) {
            assert_eq!(WORKLOADS[position(name)].name, name);
        }
    }
}
