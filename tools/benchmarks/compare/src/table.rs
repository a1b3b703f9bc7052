//! Turns the figures of all rounds into medians and ranges, and these into tables in Markdown.

use std::collections::BTreeMap;
use std::fmt::Write;

use loadgen::shape::WriteShape;
use serde_json::Value;

use crate::cost;
use crate::page::markdown::table;
use crate::systems::System;
use crate::workload::{WORKLOADS, Workload};

/// The figures of each round, by the load's index in `WORKLOADS` and by system.
pub type Rounds = BTreeMap<(usize, System), Vec<Value>>;

/// The range and the median of one figure over all rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    pub low: f64,
    pub median: f64,
    pub high: f64,
}

impl Spread {
    /// `None`: there are no values.
    pub fn of(mut values: Vec<f64>) -> Option<Spread> {
        values.sort_by(f64::total_cmp);
        let (low, high) = (*values.first()?, *values.last()?);
        let middle = values.len() / 2;
        let median = match values.len() % 2 {
            1 => values[middle],
            _ => (values[middle - 1] + values[middle]) / 2.0,
        };
        Some(Spread { low, median, high })
    }

    /// Numbers with separated thousands and without fractions.
    pub fn text(self) -> String {
        self.text_with(number)
    }

    /// The text for ratios, such as `1.20 x (1.10-1.35)`.
    pub fn ratio_text(self) -> String {
        let Spread { low, median, high } = self;
        if low < high { format!("{median:.2} x ({low:.2}-{high:.2})") } else { format!("{median:.2} x") }
    }

    pub fn text_with(self, number: fn(f64) -> String) -> String {
        let (low, median, high) = (number(self.low), number(self.median), number(self.high));
        if low == high { median } else { format!("{median} ({low}-{high})") }
    }
}

pub fn number(value: f64) -> String {
    let digits = format!("{value:.0}");
    let groups: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|group| std::str::from_utf8(group).ok()).collect();
    groups.join(",")
}

/// `key` of a load's reads or writes, in all rounds.
pub fn spread(rounds: &[Value], part: &str, key: &str) -> Option<Spread> {
    Spread::of(rounds.iter().filter_map(|round| round[part][key].as_f64()).filter(|value| value.is_finite()).collect())
}

/// The part of the report that a load's section shows: the reads, if there are any.
pub fn part(workload: &Workload) -> &'static str {
    if workload.read_share > 0.0 { "reads" } else { "writes" }
}

/// The column headings for [`figures`].
pub const FIGURES: &str = "rate/s | p50 us | p99 us | p99.9 us | max us";

/// The cells of one row: rate and latencies.
pub fn figures(part: &str, rounds: &[Value]) -> String {
    let cell = |key| spread(rounds, part, key).map_or("-".to_string(), Spread::text);
    ["per_second", "p50_us", "p99_us", "p99_9_us", "max_us"].map(cell).join(" | ")
}

/// The median of `ours` divided by the median of `theirs`.
pub fn ratio(part: &str, key: &str, ours: &[Value], theirs: &[Value]) -> Option<f64> {
    Some(spread(ours, part, key)?.median / spread(theirs, part, key)?.median)
}

/// Cells with the ratios of rate, p50 and p99, `ours` to `theirs`. They are empty if one side is missing.
pub fn ratios(part: &str, ours: Option<&Vec<Value>>, theirs: Option<&Vec<Value>>) -> String {
    let cell = |key| {
        let ratio = ratio(part, key, ours?, theirs?)?;
        Some(format!("{ratio:.2} x"))
    };
    ["per_second", "p50_us", "p99_us"].map(|key| cell(key).unwrap_or_default()).join(" | ")
}

/// Relates raftkv's rate under load `at` to its plain writes with as many clients, round by round. `None`: the load has
/// no condition, or the plain writes did not run.
fn relative_to_plain(rounds: &Rounds, at: usize) -> Option<String> {
    let workload = WORKLOADS.get(at).filter(|workload| workload.shape != WriteShape::PUT)?;
    let plain = WORKLOADS.iter().position(|plain| plain.is_plain_write() && plain.clients == workload.clients)?;
    let pairs = rounds.get(&(at, System::Raftkv))?.iter().zip(rounds.get(&(plain, System::Raftkv))?);
    let rate = |round: &Value| round["writes"]["per_second"].as_f64();
    let ratios = pairs.filter_map(|(ours, plain)| Some(rate(ours)? / rate(plain)?));
    let Spread { low, median, high } = Spread::of(ratios.filter(|ratio| ratio.is_finite()).collect())?;
    let name = WORKLOADS[plain].name;
    Some(format!("raftkv's rate relative to \"{name}\" in the same round: {median:.2} x ({low:.2}-{high:.2})"))
}

/// One section for each load that was run: rates, latencies, and raftkv's ratios to the other systems.
pub fn markdown(rounds: &Rounds) -> String {
    let mut out = String::new();
    for (at, workload) in WORKLOADS.iter().enumerate() {
        let of = |system: System| rounds.get(&(at, system)).map(|rounds| (part(workload), rounds));
        if !System::ALL.iter().any(|system| of(*system).is_some()) {
            continue;
        }
        let _ = writeln!(out, "\n### {}\n", workload.name);
        let _ = writeln!(out, "| | {FIGURES} | raftkv's rate | raftkv's p50 | raftkv's p99 |");
        out.push_str("|---|---|---|---|---|---|---|---|---|\n");
        for system in System::ALL {
            let Some((part, rounds)) = of(system) else { continue };
            let raftkv = of(System::Raftkv).filter(|_| system != System::Raftkv);
            let ratios = ratios(part, raftkv.map(|(_, raftkv)| raftkv), Some(rounds));
            let _ = writeln!(out, "| {} | {} | {ratios} |", system.name(), figures(part, rounds));
        }
        if let Some(line) = relative_to_plain(rounds, at) {
            let _ = writeln!(out, "\n{line}");
        }
        let row = |system: System| Some(format!("{} | {}", system.name(), cost::cells(of(system)?.1)?));
        let costs: Vec<String> = System::ALL.into_iter().filter_map(row).collect();
        if !costs.is_empty() {
            let _ = write!(out, "\n{}", table(&format!("for each operation | {}", cost::FIGURES), &costs));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_median_of_an_even_count_lies_between_the_middle_two() {
        assert_eq!(Spread::of(vec![4.0, 1.0, 3.0, 2.0]), Some(Spread { low: 1.0, median: 2.5, high: 4.0 }));
        assert_eq!(Spread::of(vec![7.0]), Some(Spread { low: 7.0, median: 7.0, high: 7.0 }));
        assert_eq!(Spread::of(Vec::new()), None);
    }

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!([0.4, 999.6, 1_234_567.0].map(number), ["0", "1,000", "1,234,567"]);
    }

    #[test]
    fn a_row_has_its_ratios_to_raftkv() {
        let at = |rate: f64| {
            vec![
                json!({"writes": {"per_second": rate, "p50_us": 10.0, "p99_us": 20.0, "p99_9_us": 30.0, "max_us": 40.0}}),
            ]
        };
        let rounds = Rounds::from([((0, System::Relay), at(1000.0)), ((0, System::Raftkv), at(800.0))]);
        let table = markdown(&rounds);
        assert!(table.contains("### write, 1 client\n"), "{table}");
        assert!(table.contains("| bare relay | 1,000 | 10 | 20 | 30 | 40 | 0.80 x | 1.00 x | 1.00 x |"), "{table}");
        assert!(table.contains("| raftkv | 800 | 10 | 20 | 30 | 40 |  |  |  |"), "{table}");
        assert!(!table.contains("read, 1 client"), "{table}");
    }

    #[test]
    fn a_conditional_load_is_related_to_the_plain_writes_of_each_round() {
        let load = |name: &str, rates: [f64; 3]| {
            let at = WORKLOADS.iter().position(|workload| workload.name == name).unwrap();
            ((at, System::Raftkv), rates.map(|rate| json!({"writes": {"per_second": rate}})).to_vec())
        };
        let table = markdown(&Rounds::from([
            load("write, 64 clients", [100.0, 200.0, 400.0]),
            load("conditional write, 64 clients", [90.0, 100.0, 400.0]),
            load("conditional write, 1 client", [1.0, 2.0, 3.0]),
        ]));
        assert!(table.contains("\"write, 64 clients\" in the same round: 0.90 x (0.50-1.00)"), "{table}");
        assert_eq!(table.matches("relative to").count(), 1, "{table}");
    }
}
