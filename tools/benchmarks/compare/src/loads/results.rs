//! Turns the rounds of the loads into a table with a column for each system. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use serde_json::Value;

use super::cases::Case;
use super::cost;
use super::figures::{DETAILS, Figure};
use crate::systems::System;
use crate::table::{cell, row, table};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Column {
    /// The program of --old.
    OldRaftkv,
    System(System),
}

impl Column {
    pub fn system(self) -> System {
        match self {
            Column::OldRaftkv => System::Raftkv,
            Column::System(system) => system,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Column::OldRaftkv => "old raftkv",
            Column::System(system) => system.name(),
        }
    }
}

pub struct MeasuredCase {
    pub case: Case,
    pub rounds: BTreeMap<Column, Vec<Value>>,
}

/// Shows the figures that each case names.
pub fn brief(measured: &[MeasuredCase]) -> String {
    figures_table(measured, &[])
}

pub fn detailed(measured: &[MeasuredCase]) -> String {
    let mut costs = Vec::new();
    for MeasuredCase { case, rounds } in measured {
        for (column, rounds) in rounds {
            costs.extend(cost::cells(rounds).map(|cells| format!("{} | {} | {cells}", case.label, column.name())));
        }
    }
    let header = format!("for each operation | system | {}", cost::FIGURES);
    format!("{}\n{}", figures_table(measured, &DETAILS), table(&header, &costs))
}

/// The first two cells of a row.
pub fn row_name(case: &Case, figure: Figure) -> String {
    format!("{} | {}", case.label, figure.label)
}

/// The cell of a system that does not take a load is empty.
fn figures_table(measured: &[MeasuredCase], further: &[Figure]) -> String {
    let columns: BTreeSet<Column> = measured.iter().flat_map(|measured| measured.rounds.keys()).copied().collect();
    let mut rows = Vec::new();
    let mut disturbances = String::new();
    for MeasuredCase { case, rounds } in measured {
        let is_new = |figure: &&Figure| case.figures.iter().all(|shown| shown.pointer != figure.pointer);
        for figure in case.figures.iter().chain(further.iter().filter(is_new)) {
            let cell = |column| rounds.get(column).map_or(String::new(), |rounds| cell(rounds, figure.pointer));
            rows.push(row(&row_name(case, *figure), columns.iter().map(cell)));
        }
        disturbances.extend(rounds.iter().filter_map(|(column, rounds)| disturbance(case, *column, rounds)));
    }
    let header = row("load | figure", columns.iter().map(|column| column.name().to_string()));
    table(&header, &rows) + &disturbances
}

/// The latencies omit failed requests, and after an election the load may reach a follower. So the reader must know both.
fn disturbance(case: &Case, column: Column, rounds: &[Value]) -> Option<String> {
    let sum = |pointer| rounds.iter().filter_map(|round| round.pointer(pointer)?.as_f64()).sum::<f64>() as u64;
    let (failed, elections) = (sum("/load/failed"), sum("/elections"));
    let (label, name) = (case.label, column.name());
    (failed + elections > 0)
        .then(|| format!("\n- {label}, {name}: failed requests: {failed}; elections: {elections}\n"))
}

/// The figures of one turn in a line.
pub fn progress(case: &Case, turn: &Value) -> String {
    let shown = |figure: &Figure| format!("{}: {}", figure.label, cell(slice::from_ref(turn), figure.pointer));
    Vec::from_iter(case.figures.iter().map(shown)).join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::loads::cases::{ONE_WRITER, WRITERS};

    #[test]
    fn each_figure_stands_below_its_system_and_failures_are_named() {
        let measured = |case, system, rounds: &[Value]| MeasuredCase {
            case,
            rounds: [(Column::System(system), rounds.to_vec())].into(),
        };
        let text = brief(&[
            measured(
                ONE_WRITER,
                System::Redis,
                &[1.5, 9.5, 2.5].map(|ms| json!({"load": {"p99_ms": ms, "failed": 0.0}})),
            ),
            measured(WRITERS, System::Raftkv, &[json!({"load": {"failed": 3.0}, "elections": 1})]),
        ]);
        assert!(text.starts_with("| load | figure | raftkv | Redis |\n"), "{text}");
        assert!(text.contains("| 1 writer | p99, ms |  | 2.50 (1.50-9.50) |\n"), "{text}");
        assert!(text.ends_with("| - |  |\n\n- 64 writers, raftkv: failed requests: 3; elections: 1\n"), "{text}");
    }
}
