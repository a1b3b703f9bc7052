//! Turns the figures of all rounds into tables in Markdown.

use std::collections::BTreeMap;
use std::slice;

use serde_json::{Value, json};

use super::cases::{Case, Scenario};
use crate::table::{cell, table};

/// The figures of each round, by the name of the case.
pub type Figures = BTreeMap<String, Vec<Value>>;

/// The heading of a column, and the JSON pointer to its figure.
type Column = (&'static str, &'static str);

const GREEDY: &[Column] = &[
    ("write p99 ms", "/polite/write/p99_ms"),
    ("read p99 ms", "/polite/read/p99_ms"),
    ("errors", "/polite/failed"),
    ("flood rate/s", "/flood/per_second"),
    ("flood errors", "/flood/failed"),
    ("elections", "/elections"),
    ("leases lost", "/leases_lost"),
];
const TENANTS: &[Column] = &[
    ("% of the offered rate", "/share_percent"),
    ("p50 ms", "/modest/p50_ms"),
    ("p99 ms", "/modest/p99_ms"),
    ("errors", "/modest/failed"),
    ("flood rate/s", "/flood/per_second"),
    ("flood p50 ms", "/flood/p50_ms"),
    ("flood errors", "/flood/failed"),
    ("leader, % of a core", "/leader_percent"),
    ("elections", "/elections"),
];
const ALONE: &[Column] = &[
    ("seconds", "/seconds"),
    ("rate/s", "/per_second"),
    ("at first", "/first_per_second"),
    ("at last", "/last_per_second"),
    ("last / first", "/ratio"),
    ("p50 ms", "/flood/p50_ms"),
    ("p99 ms", "/flood/p99_ms"),
    ("errors", "/flood/failed"),
    ("elections", "/elections"),
];
const SLOW_LEADER: &[Column] = &[
    ("write p50 ms, before", "/before/write/p50_ms"),
    ("from 5 s on", "/polite/write/p50_ms"),
    ("ratio", "/write_ratio"),
    ("read p50 ms, before", "/before/read/p50_ms"),
    ("from 5 s on", "/polite/read/p50_ms"),
    ("ratio", "/read_ratio"),
    ("errors", "/polite/failed"),
    ("leader changes", "/changes"),
    ("first change, s", "/changes_s/0"),
];
const STEADY: &[Column] = &[
    ("seconds", "/seconds"),
    ("leader changes", "/changes"),
    ("first change, s", "/changes_s/0"),
    ("elections", "/elections"),
    ("write p50 ms", "/polite/write/p50_ms"),
    ("errors", "/polite/failed"),
    ("flood rate/s", "/flood/per_second"),
    ("flood errors", "/flood/failed"),
];

/// The title and the columns of a case's table.
fn layout(case: &Case) -> (&'static str, &'static [Column]) {
    match case.scenario {
        Scenario::Greedy(..) => ("A polite client beside a flood", GREEDY),
        Scenario::Tenants(_) => ("A modest tenant beside a tenant with 1,000 connections", TENANTS),
        Scenario::Lasting | Scenario::Distant => ("A flood alone", ALONE),
        Scenario::SlowLeader => ("A leader that runs for 10 of each 50 ms", SLOW_LEADER),
        Scenario::Steady(_) => ("Changes of the leader", STEADY),
    }
}

pub fn markdown(cases: &[Case], figures: &Figures) -> String {
    let mut text = String::new();
    for group in cases.chunk_by(|one, next| layout(one) == layout(next)) {
        let (title, columns) = layout(&group[0]);
        let headings: Vec<&str> = columns.iter().map(|(heading, _)| *heading).collect();
        let row = |case: &Case| {
            let rounds = figures.get(&case.name).map_or(&[][..], Vec::as_slice);
            let cells: Vec<String> = columns.iter().map(|(_, pointer)| cell(rounds, pointer)).collect();
            format!("{} | {} | {}", case.name, case.target.system().name(), cells.join(" | "))
        };
        let rows: Vec<String> = group.iter().map(row).collect();
        text += &format!("\n{}", table(&format!("{title} | system | {}", headings.join(" | ")), &rows));
    }
    text
}

/// One line with the figures of one round.
pub fn progress(case: &Case, round: &Value) -> String {
    let (_, columns) = layout(case);
    let figure = |(heading, pointer): &Column| format!("{heading} {}", cell(slice::from_ref(round), pointer));
    format!("{}: {}", case.name, columns.iter().map(figure).collect::<Vec<_>>().join("; "))
}

/// Null if a figure is missing.
pub fn ratio(dividend: &Value, divisor: &Value) -> Value {
    json!(dividend.as_f64().zip(divisor.as_f64()).map(|(dividend, divisor)| dividend / divisor))
}
