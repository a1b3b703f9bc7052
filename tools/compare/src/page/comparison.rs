//! Measures the page's main comparison. Returns its tables, and writes its plots and the headline figures of README.md.

use std::io;
use std::time::Duration;

use super::markdown::table;
use super::{PLOTS, README, Setup, write_region};
use crate::plot;
use crate::systems::{Running, System};
use crate::table::{Rounds, Spread, number, part, ratio, spread};
use crate::workload::{self, WORKLOADS, Workload};

/// Each load's name in `WORKLOADS`, and its name on the page.
const LOADS: [(&str, &str); 11] = [
    ("write, 1 client", "durable write, 1 client"),
    ("write, 16 clients", "durable write, 16 clients"),
    ("write, 64 clients", "durable write, 64 clients"),
    ("write, 256 clients", "durable write, 256 clients"),
    ("write, 16 clients, 32 deep", "durable write, 16 clients, 32 deep"),
    (OPEN_LOOP, "durable write, 64 clients, open loop of 4,000/s"),
    ("conditional write, 64 clients", "conditional write, 64 clients"),
    ("transaction of 10, 64 clients", "transaction of 10 puts, 64 clients"),
    ("read, 1 client", "linearizable read, 1 client"),
    ("read, 64 clients", "linearizable read, 64 clients"),
    ("read, 16 clients, 32 deep", "linearizable read, 16 clients, 32 deep"),
];
const OPEN_LOOP: &str = "write, 64 clients, 4000/s (open loop)";
const HEADLINES: [&str; 2] = ["write, 64 clients", "read, 64 clients"];
/// Each file, and the load whose latencies it shows. `None`: the rates of writes by clients.
pub const PLOT_FILES: [(&str, Option<&str>); 3] =
    [("write-rate.svg", None), ("write-64.svg", Some(HEADLINES[0])), ("read-64.svg", Some(HEADLINES[1]))];

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let rounds = run(setup)?;
    let (mut rates, mut latencies, mut headlines) = (Vec::new(), Vec::new(), Vec::new());
    for (name, label) in LOADS {
        let load = Load { rounds: &rounds, at: position(name) };
        let Some((rate, latency)) = load.figure("per_second").zip(load.latencies()) else {
            if setup.arguments.quick {
                continue;
            }
            return Err(io::Error::other(format!("the load {name:?} gave no figures")));
        };
        // An open loop sets its own rate.
        if name != OPEN_LOOP {
            rates.push(format!("{label} | {} | {}", rate.text(), load.ratios(&["per_second"])));
        }
        latencies.push(format!("{label} | {latency} | {}", load.ratios(&["p50_us", "p99_us"])));
        if HEADLINES.contains(&name) {
            let [etcd, redis] = [System::Etcd, System::Redis].map(|system| load.beside(system, &["per_second"]));
            headlines.push(format!("{label} | {}/s | {latency} | {etcd} | {redis}", number(rate.median)));
        }
    }
    let others = "beside bare relay or echo | beside threaded relay | beside etcd | beside Redis";
    let text = format!(
        "Rounds of 1 s: {} for the plain writes and reads of 64 clients, {} for the other loads.\n\n{}\n{}\n{}",
        setup.sizes.headline_rounds,
        setup.sizes.rounds,
        table(&format!("load | raftkv, per second | {others}"), &rates),
        table(&format!("load | raftkv, p50 and p99 | {others}"), &latencies),
        draw(setup, &rounds)?
    );
    let header = "load | raftkv | p50, p99 | rate beside etcd | rate beside one Redis";
    write_region(&setup.root.join(README), "headline", &table(header, &headlines))?;
    Ok(text)
}

fn run(setup: &Setup<'_>) -> io::Result<Rounds> {
    let directory = limit::leftovers::directory_in(&setup.arguments.directory)?;
    let mut running = Vec::new();
    for system in System::ALL {
        let started = Running::start(system, &setup.programs, directory.path())?;
        workload::fill(&started, &setup.programs)?;
        running.push(started);
    }
    let rounds_of = |load: &Workload| {
        if HEADLINES.contains(&load.name) {
            setup.sizes.headline_rounds
        } else if !setup.arguments.quick && LOADS.iter().any(|(name, _)| *name == load.name) {
            setup.sizes.rounds
        } else {
            0
        }
    };
    let second = Duration::from_secs(1);
    let closed_loops = |load: &Workload| if load.name == OPEN_LOOP { 0 } else { rounds_of(load) };
    let mut rounds = crate::measure(closed_loops, second, &setup.programs, &running)?;
    // The open loop runs only beside the relays, to keep the page's run short.
    running.retain(|started| ![System::Etcd, System::Redis].contains(&started.system));
    let open_loop = |load: &Workload| if load.name == OPEN_LOOP { rounds_of(load) } else { 0 };
    rounds.extend(crate::measure(open_loop, second, &setup.programs, &running)?);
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

fn position(name: &str) -> usize {
    WORKLOADS.iter().position(|load| load.name == name).expect("the page names only known loads")
}

/// The figures of the load `WORKLOADS[at]`.
struct Load<'a> {
    rounds: &'a Rounds,
    at: usize,
}

impl Load<'_> {
    fn figure(&self, key: &str) -> Option<Spread> {
        spread(self.rounds.get(&(self.at, System::Raftkv))?, part(&WORKLOADS[self.at]), key)
    }

    fn latencies(&self) -> Option<String> {
        let text = |us: f64| if us < 1000.0 { format!("{us:.0} us") } else { format!("{:.1} ms", us / 1000.0) };
        Some(format!("{}, {}", text(self.figure("p50_us")?.median), text(self.figure("p99_us")?.median)))
    }

    /// One cell with raftkv's ratios to `system`. It is empty if that system does not take the load.
    fn beside(&self, system: System, keys: &[&str]) -> String {
        let of = |system| self.rounds.get(&(self.at, system));
        let ratio = |key: &&str| ratio(part(&WORKLOADS[self.at]), key, of(System::Raftkv)?, of(system)?);
        keys.iter().filter_map(ratio).map(|ratio| format!("{ratio:.2} x")).collect::<Vec<_>>().join(", ")
    }

    fn ratios(&self, keys: &[&str]) -> String {
        let limit = if WORKLOADS[self.at].read_share > 0.0 { System::Echo } else { System::Relay };
        [limit, System::ThreadedRelay, System::Etcd, System::Redis].map(|system| self.beside(system, keys)).join(" | ")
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
