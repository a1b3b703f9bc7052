//! Turns the rounds of `compare everyday` into a table with the ratios to etcd. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use super::cases::{CASES, Case, SYSTEMS, Work};
use crate::page::markdown::table;
use crate::system_calls::NOT_COUNTED;
use crate::systems::System;
use crate::table::{number, ratio, spread};

/// The figures of each round, by the name of a case on a system.
pub type Rounds = BTreeMap<String, Vec<Value>>;

/// The title of the list of failed requests and elections.
pub const DISTURBANCES: &str = "Disturbances";

/// One row of a case. `part` and `key` find the figure in a round.
#[derive(Clone, Copy)]
pub struct Figure {
    pub label: &'static str,
    part: &'static str,
    key: &'static str,
    text: fn(f64) -> String,
}

const fn figure(label: &'static str, part: &'static str, key: &'static str, text: fn(f64) -> String) -> Figure {
    Figure { label, part, key, text }
}

const RATE: Figure = figure("answers a second", "load", "per_second", number);
pub const P50: Figure = figure("p50, ms", "load", "p50_ms", hundredths);
pub const P99: Figure = figure("p99, ms", "load", "p99_ms", hundredths);
pub const CORE_SHARE: Figure = figure("CPU time, % of a core", "second", "servers_us", percent_of_a_second);
pub const PUT_TIME: Figure = figure("CPU time for a put, us", "cost", "servers_us", number);
pub const PUT_COUNTS: [Figure; 3] = [
    figure("wakes for a put", "cost", "wakes", tenths),
    figure("system calls for a put", "cost", "system_calls", tenths),
    figure("packets for a put", "cost", "packets", tenths),
];
const PUTS_PER_SYNC: Figure =
    figure("puts for each fdatasync of the leader", "cost", "operations_per_sync", hundredths);
pub const COUNTS_PER_SECOND: [Figure; 3] = [
    figure("wakes a second", "second", "wakes", number),
    figure("system calls a second", "second", "system_calls", number),
    figure("packets a second", "second", "packets", number),
];
pub const WRITTEN: Figure = figure("bytes written a second", "second", "written_bytes", number);

fn tenths(value: f64) -> String {
    format!("{value:.1}")
}

fn hundredths(value: f64) -> String {
    format!("{value:.2}")
}

fn percent_of_a_second(us: f64) -> String {
    hundredths(us / 10_000.0)
}

fn figures_of(work: Work) -> Vec<Figure> {
    match work {
        Work::Idle => [&[CORE_SHARE][..], &COUNTS_PER_SECOND, &[WRITTEN]].concat(),
        Work::Puts { .. } => [&[RATE, P50, P99, PUT_TIME][..], &PUT_COUNTS, &[PUTS_PER_SYNC]].concat(),
        Work::KeepAlives => [&[RATE, P50, P99, CORE_SHARE][..], &COUNTS_PER_SECOND, &[WRITTEN]].concat(),
    }
}

/// The table of all measured cases. The cells of a system that was left out are empty.
pub fn markdown(rounds: &Rounds) -> String {
    let mut rows = Vec::new();
    for case in CASES.into_iter().filter(|case| case.systems().any(|on| rounds.contains_key(&case.name_on(on)))) {
        rows.extend(figures_of(case.work).into_iter().map(|figure| row(case, figure, rounds)));
    }
    let text = table("load | figure | raftkv | etcd | ratio to etcd | threaded relay | bare relay", &rows);
    let disturbances: String = rounds.iter().filter_map(|(name, rounds)| disturbance(name, rounds)).collect();
    if disturbances.is_empty() {
        format!("\n{text}")
    } else {
        format!("\n{text}\n### {DISTURBANCES}\n\n{disturbances}")
    }
}

fn row(case: Case, Figure { label, part, key, text }: Figure, rounds: &Rounds) -> String {
    let of = |system| rounds.get(&case.name_on(system));
    let missing = if key == "system_calls" { NOT_COUNTED } else { "-" };
    let cell = |system| {
        let Some(rounds) = of(system) else { return String::new() };
        spread(rounds, part, key).map_or(missing.to_string(), |spread| spread.text_with(text))
    };
    let [raftkv, etcd, threaded_relay, bare_relay] = SYSTEMS.map(cell);
    let ratio = of(System::Raftkv).zip(of(System::Etcd)).and_then(|(ours, theirs)| ratio(part, key, ours, theirs));
    let ratio = ratio.filter(|ratio| ratio.is_finite()).map_or(String::new(), |ratio| format!("{ratio:.2} x"));
    format!("{} | {label} | {raftkv} | {etcd} | {ratio} | {threaded_relay} | {bare_relay}", case.label)
}

/// The latencies omit failed requests, and after an election the load may reach a follower. So the reader must know both.
fn disturbance(name: &str, rounds: &[Value]) -> Option<String> {
    let failed: u64 =
        rounds.iter().filter_map(|round| round["load"]["failed"].as_f64()).map(|count| count as u64).sum();
    let elections: u64 = rounds.iter().filter_map(|round| round["elections"].as_u64()).sum();
    (failed + elections > 0).then(|| format!("- `{name}`: failed requests: {failed}; elections: {elections}\n"))
}

/// The figures of one round in a line.
pub fn progress(case: Case, round: &Value) -> String {
    let shown = |Figure { label, part, key, text }| Some(format!("{label}: {}", text(round[part][key].as_f64()?)));
    figures_of(case.work).into_iter().filter_map(shown).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn markdown_of<const COUNT: usize>(rounds: [(&str, Value); COUNT]) -> String {
        markdown(&rounds.into_iter().map(|(name, round)| (name.to_string(), vec![round])).collect())
    }

    #[test]
    fn each_figure_has_a_row_with_its_ratio_to_etcd() {
        let text = markdown_of([
            ("500-puts/raftkv", json!({"load": {"p99_ms": 2.0, "failed": 0.0}, "elections": 0})),
            ("500-puts/etcd", json!({"load": {"p99_ms": 8.0}})),
            ("500-puts/bare-relay", json!({"load": {"p99_ms": 1.0}})),
            ("leases/raftkv", json!({"second": {"servers_us": 25_000.0, "written_bytes": 4096.0}})),
            ("leases/etcd", json!({"second": {"servers_us": 50_000.0, "written_bytes": 0.0}})),
        ]);
        for row in [
            "| 500 puts a second | p99, ms | 2.00 | 8.00 | 0.25 x |  | 1.00 |",
            "| 200 leases of 10 s | CPU time, % of a core | 2.50 | 5.00 | 0.50 x |  |  |",
            "| 200 leases of 10 s | bytes written a second | 4,096 | 0 |  |  |  |",
        ] {
            assert!(text.contains(row), "{row}{text}");
        }
        assert!(!text.contains("idle") && !text.contains(DISTURBANCES), "{text}");
    }

    #[test]
    fn missing_counts_failed_requests_and_elections_are_named() {
        let text = markdown_of([("50-puts/raftkv", json!({"load": {"failed": 3.0}, "elections": 1}))]);
        assert!(text.contains(&format!("| system calls for a put | {NOT_COUNTED} |  |")), "{text}");
        assert!(text.ends_with("- `50-puts/raftkv`: failed requests: 3; elections: 1\n"), "{text}");
    }
}
