//! Turns the rounds of `compare grpc` into a table with ratios and goals. Pure.

use serde_json::Value;

use super::watches::{FAN_OUT, IDLE, UNREAD};
use super::{LIST, LOADS};
use crate::page::markdown::table;
use crate::table::{ratio, spread};

/// A bound on raftkv's figure, relative to etcd's.
#[derive(Clone, Copy)]
enum Goal {
    TimesAtLeast(f64),
    /// The goal is one part in this many, or less.
    PartAtMost(f64),
}

impl Goal {
    fn cell(self, ratio: f64) -> String {
        let (text, is_met) = match self {
            Goal::TimesAtLeast(times) => (format!("at least {times} x"), ratio >= times),
            Goal::PartAtMost(parts) => (format!("at most 1/{parts}"), ratio * parts <= 1.0),
        };
        format!("{text}: {}", if is_met { "met" } else { "missed" })
    }
}

/// The key of a figure, its label, and its goal.
type Figure = (&'static str, &'static str, Option<Goal>);

const SERVERS: Figure = ("servers_us", "servers' processor time for a request, us", Some(Goal::PartAtMost(6.0)));
const CLIENT: Figure = ("client_us", "client's processor time for a request, us", None);
const WRITE_FIGURES: &[Figure] = &[
    ("per_second", "rate/s", Some(Goal::TimesAtLeast(5.0))),
    ("p99_us", "p99 us", Some(Goal::PartAtMost(4.0))),
    SERVERS,
    CLIENT,
];
const READ_FIGURES: &[Figure] =
    &[("per_second", "rate/s", Some(Goal::TimesAtLeast(4.0))), ("p99_us", "p99 us", None), SERVERS, CLIENT];
const LIST_FIGURES: &[Figure] = &[
    ("elapsed_ms", "time, ms", Some(Goal::PartAtMost(3.0))),
    ("extra_mib", "leader's extra memory, MiB", Some(Goal::PartAtMost(10.0))),
    ("before_mib", "leader's memory before, MiB", None),
];

const FAN_OUT_FIGURES: &[Figure] = &[("delay_us", "to the last of 10,000 events, us", Some(Goal::PartAtMost(2.0)))];
const IDLE_FIGURES: &[Figure] = &[
    ("bytes_each", "memory of a watch, bytes", Some(Goal::PartAtMost(2.0))),
    ("p99_percent", "p99 of puts, % of that without watches", None),
];
const UNREAD_FIGURES: &[Figure] = &[
    ("delay_percent", "delay of a reader, % of that without them", None),
    ("extra_mib", "leader's extra memory, MiB", None),
];

/// One row for each measured figure. Without any figure, the text is empty.
pub fn markdown(raftkv: &[Value], etcd: &[Value]) -> String {
    let loads = LOADS.map(|(name, _, part)| (name, if part == "writes" { WRITE_FIGURES } else { READ_FIGURES }));
    let mut rows = Vec::new();
    let others = [(LIST, LIST_FIGURES), (FAN_OUT, FAN_OUT_FIGURES), (IDLE, IDLE_FIGURES), (UNREAD, UNREAD_FIGURES)];
    for (load, figures) in loads.into_iter().chain(others) {
        rows.extend(figures.iter().filter_map(|figure| row(load, *figure, raftkv, etcd)));
    }
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", table("load | figure | raftkv | etcd | ratio | goal", &rows))
}

fn row(load: &str, (key, label, goal): Figure, raftkv: &[Value], etcd: &[Value]) -> Option<String> {
    let (ours, theirs) = (spread(raftkv, load, key)?.text(), spread(etcd, load, key)?.text());
    let judged = match ratio(load, key, raftkv, etcd).filter(|ratio| ratio.is_finite()) {
        Some(ratio) => format!("{ratio:.2} x | {}", goal.map(|goal| goal.cell(ratio)).unwrap_or_default()),
        None => "- | -".to_string(),
    };
    Some(format!("{load} | {label} | {ours} | {theirs} | {judged}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rate_must_reach_its_goal_and_a_latency_must_stay_below_its_goal() {
        let round = |rate: u32, p99: u32| [json!({"puts": {"per_second": rate, "p99_us": p99}})];
        let table = markdown(&round(500, 30), &round(100, 100));
        assert!(table.contains("| puts | rate/s | 500 | 100 | 5.00 x | at least 5 x: met |"), "{table}");
        assert!(table.contains("| puts | p99 us | 30 | 100 | 0.30 x | at most 1/4: missed |"), "{table}");
        assert!(!table.contains("gets"), "{table}");
    }
}
