//! Turns the rounds of `compare grpc` into a table with ratios. Pure.

use serde_json::Value;

use super::watches::{FAN_OUT, IDLE, UNREAD};
use super::{LIST, LOADS};
use crate::page::markdown::table;
use crate::table::{ratio, spread};

/// The key of a figure, and its label.
type Figure = (&'static str, &'static str);

const SERVERS: Figure = ("servers_us", "servers' processor time for a request, us");
const CLIENT: Figure = ("client_us", "client's processor time for a request, us");
const LOAD_FIGURES: &[Figure] = &[("per_second", "rate/s"), ("p99_us", "p99 us"), SERVERS, CLIENT];
const LIST_FIGURES: &[Figure] = &[
    ("elapsed_ms", "time, ms"),
    ("extra_mib", "leader's extra memory, MiB"),
    ("before_mib", "leader's memory before, MiB"),
];

const FAN_OUT_FIGURES: &[Figure] = &[("delay_us", "to the last of 10,000 events, us")];
const IDLE_FIGURES: &[Figure] =
    &[("bytes_each", "memory of a watch, bytes"), ("p99_percent", "p99 of puts, % of that without watches")];
const UNREAD_FIGURES: &[Figure] =
    &[("delay_percent", "delay of a reader, % of that without them"), ("extra_mib", "leader's extra memory, MiB")];

/// One row for each measured figure. Without any figure, the text is empty.
pub fn markdown(raftkv: &[Value], etcd: &[Value]) -> String {
    let loads = LOADS.map(|(name, ..)| (name, LOAD_FIGURES));
    let mut rows = Vec::new();
    let others = [(LIST, LIST_FIGURES), (FAN_OUT, FAN_OUT_FIGURES), (IDLE, IDLE_FIGURES), (UNREAD, UNREAD_FIGURES)];
    for (load, figures) in loads.into_iter().chain(others) {
        rows.extend(figures.iter().filter_map(|figure| row(load, *figure, raftkv, etcd)));
    }
    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", table("load | figure | raftkv | etcd | ratio", &rows))
}

fn row(load: &str, (key, label): Figure, raftkv: &[Value], etcd: &[Value]) -> Option<String> {
    let (ours, theirs) = (spread(raftkv, load, key)?.text(), spread(etcd, load, key)?.text());
    let ratio = ratio(load, key, raftkv, etcd).filter(|ratio| ratio.is_finite());
    let ratio = ratio.map_or("-".to_string(), |ratio| format!("{ratio:.2} x"));
    Some(format!("{load} | {label} | {ours} | {theirs} | {ratio}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_measured_figure_has_a_row_with_its_ratio() {
        let round = |rate: u32, p99: u32| [json!({"puts": {"per_second": rate, "p99_us": p99}})];
        let table = markdown(&round(500, 30), &round(100, 100));
        assert!(table.contains("| puts | rate/s | 500 | 100 | 5.00 x |"), "{table}");
        assert!(table.contains("| puts | p99 us | 30 | 100 | 0.30 x |"), "{table}");
        assert!(!table.contains("gets"), "{table}");
    }
}
