//! Makes the table and the claim of README.md from the tables of bench/README.md, so that both pages always agree. Pure.

use std::io;

use super::NOT_MEASURED;
use super::markdown::{region, replace_region};
use crate::loads::cases::{Case, ONE_WRITER, PRODUCTION, RARE_PUTS, SMALL_VOLUME, USUAL_PUTS, WRITERS};
use crate::loads::figures::{Figure, GET_P50, GET_P99, P50, P99, PUT_P50, PUT_P99, RATE};
use crate::loads::results::row_name;
use crate::table::{Spread, table};

/// The sections with the rows.
pub const SOURCES: [&str; 3] = ["saturated", "everyday", "rented"];
/// The claim is the line that begins with these words.
const CLAIM_START: &str = "- **Its latency tail is short.**";
/// Each row's label, its load, and its p50 and p99.
const ROWS: [(&str, Case, [Figure; 2]); 7] = [
    ("1 writer at full speed", ONE_WRITER, [P50, P99]),
    ("64 writers at full speed", WRITERS, [P50, P99]),
    ("50 puts a second", RARE_PUTS, [P50, P99]),
    ("500 puts a second", USUAL_PUTS, [P50, P99]),
    ("the same on volumes with 500 IOPS", SMALL_VOLUME, [P50, P99]),
    ("production: 500 puts a second", PRODUCTION, [PUT_P50, PUT_P99]),
    ("production: 500 gets a second, beside these puts", PRODUCTION, [GET_P50, GET_P99]),
];

/// Returns `readme` with the figures of `page`.
pub fn update(readme: &str, page: &str) -> io::Result<String> {
    if SOURCES.iter().any(|name| region(page, name).is_ok_and(|text| text == NOT_MEASURED)) {
        return replace(readme, NOT_MEASURED, NOT_MEASURED);
    }
    let mut rows = Vec::new();
    let mut ratios = Vec::new();
    for (label, case, [p50, p99]) in ROWS {
        let (p50, p99) = (medians(page, &case, p50)?, medians(page, &case, p99)?);
        let rates = case.figures.contains(&RATE).then(|| medians(page, &case, RATE)).transpose()?;
        let [raftkv, etcd] = [0, 1].map(|at| {
            let rate = rates.map_or(String::new(), |rates| format!(" at {} a second", rates[at]));
            format!("{} / {}{rate}", p50[at], p99[at])
        });
        let ratio = parse(p99[0])? / parse(p99[1])?;
        rows.push(format!("{label} | {raftkv} | {etcd} | {ratio:.2}"));
        ratios.push(ratio);
    }
    let etcd = region(page, "origin")?.split([':', ',']).map(str::trim).find(|part| part.starts_with("etcd "));
    let etcd = etcd.ok_or_else(|| io::Error::other("the page's origin names no etcd"))?;
    let table = table(&format!("p50 / p99, in ms | raftkv | {etcd} | ratio of the p99"), &rows);
    let Spread { low, high, .. } = Spread::from_values(ratios).expect("the table has rows");
    let claim = format!("Under [the loads below](#figures), its p99 is {low:.2} to {high:.2} times etcd's.");
    replace(readme, &claim, &table)
}

fn replace(readme: &str, claim: &str, table: &str) -> io::Result<String> {
    let old_line = readme.lines().find(|line| line.starts_with(CLAIM_START));
    let old_line = old_line.ok_or_else(|| io::Error::other(format!("README.md needs a line {CLAIM_START:?}")))?;
    replace_region(&readme.replace(old_line, &format!("{CLAIM_START} {claim}")), "headline", table)
}

/// The medians of raftkv and of etcd, which have the first two columns of figures.
fn medians<'a>(page: &'a str, case: &Case, figure: Figure) -> io::Result<[&'a str; 2]> {
    let start = format!("| {} |", row_name(case, figure));
    let in_row = |line: &'a str| {
        let mut medians = line.strip_prefix(&start)?.split('|').map(|cell| cell.split_whitespace().next());
        Some([medians.next()??, medians.next()??])
    };
    page.lines().find_map(in_row).ok_or_else(|| io::Error::other(format!("the page lacks the figures of {start}")))
}

fn parse(median: &str) -> io::Result<f64> {
    median.replace(',', "").parse().map_err(|_| io::Error::other(format!("{median:?} is no figure")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::loads::cases::CASES;
    use crate::loads::results::{self, Column, MeasuredCase};
    use crate::systems::System;

    #[test]
    fn the_table_repeats_the_medians_and_the_claim_quotes_the_best_and_the_worst_row() {
        let column = |system, write_ms: f64, read_ms: f64| {
            let reads = json!({"p50_ms": 1, "p99_ms": read_ms});
            let round =
                |scale| json!({"load": {"per_second": 7, "p50_ms": 2, "p99_ms": scale * write_ms, "reads": reads}});
            (Column::System(system), vec![round(0.5), round(1.5)])
        };
        let rounds =
            [column(System::Nats, 1.0, 1.0), column(System::Raftkv, 500.0, 6.0), column(System::Etcd, 2000.0, 4.0)];
        let tables = results::brief(&CASES.map(|case| MeasuredCase { case, rounds: rounds.clone().into() }));
        let page = format!("<!-- begin origin -->- compared with: etcd 3.5, NATS 2<!-- end origin -->\n{tables}");
        let old = format!("{CLAIM_START} Old.\n<!-- begin headline --><!-- end headline -->");
        let readme = update(&old, &page).unwrap();
        for text in [
            "is 0.25 to 1.50 times etcd's.\n",
            "| raftkv | etcd 3.5 |",
            "| 1 writer at full speed | 2 / 500 at 7 a second | 2 / 2,000 at 7 a second | 0.25 |",
            "these puts | 1 / 6 | 1 / 4 | 1.50 |",
        ] {
            assert!(readme.contains(text), "{text}\n{readme}");
        }
        assert!(update(&old, &page.replace(GET_P99.label, "")).is_err());
    }
}
