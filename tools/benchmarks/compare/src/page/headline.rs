//! Makes the table of README.md from the tables of bench/README.md, so that both pages always agree. Touches no file.

use std::io;
use std::ops::Range;

use super::Section;
use super::comparison::{READS, WRITES};
use super::everyday::{HEADER, row_name};
use super::markdown::{region, relabel, select, table};
use super::recovery::MEMORY;
use super::sections::{GRPC_GETS, GRPC_LIST, GRPC_PUTS};
use crate::everyday::cases::{IDLE, USUAL_PUTS};
use crate::everyday::results::{CORE_SHARE, P50, P99, PUT_TIME};

pub const SOURCES: [Section; 5] =
    [Section::Comparison, Section::Peers, Section::Grpc, Section::Everyday, Section::Memory];
const READS_NOTE: &str = "`raftkv node` serves linearizable reads under a leader lease, while etcd asks a quorum.";

pub fn from_page(page: &str) -> io::Result<String> {
    let [comparison, peers, grpc, everyday, memory] = SOURCES.map(|section| region(page, &section.name()));
    let (comparison, peers, grpc, everyday, memory) = (comparison?, peers?, grpc?, everyday?, memory?);
    let mut rows = Vec::new();
    for load in [WRITES, READS] {
        // The load has one row in the table of rates, and one in the table of latencies.
        for (cells, figure) in select(comparison, load, &[1, 2, 3])?.iter().zip(["per second", "p50, p99"]) {
            rows.push(format!("{load}: {figure} | {cells}"));
        }
    }
    for start in [GRPC_PUTS, GRPC_GETS, GRPC_LIST] {
        let [label, raftkv, etcd] = cells(grpc, start)?;
        rows.push(format!("etcd's gRPC: {label} | {raftkv} | {etcd} | "));
    }
    rows.extend(everyday_rows(everyday)?);
    rows.push(worst_ratio_row(peers, everyday)?);
    let [label, raftkv, etcd, redis] = cells(memory, MEMORY)?;
    rows.push(format!("{label} | {raftkv} | {etcd} | {redis}"));
    let header = relabel(comparison, "per second", "figure", &[1, 2, 3])?;
    let table = table(&header, &rows.iter().map(|row| without_ranges(row)).collect::<Vec<_>>());
    let everyday_etcd = &select(everyday, HEADER, &[3])?[0];
    Ok(format!(
        "{table}\n{READS_NOTE}\nThe everyday rows compare with {everyday_etcd}. In these rows, a client sends puts of \
         1 KiB over gRPC, at random intervals."
    ))
}

fn everyday_rows(section: &str) -> io::Result<[String; 3]> {
    let median = |case, figure, column| -> io::Result<String> {
        Ok(without_ranges(&select(section, &row_name(case, figure), &[column])?[0]))
    };
    let latencies = |column| -> io::Result<String> {
        Ok(format!("{} ms, {} ms", median(USUAL_PUTS, P50, column)?, median(USUAL_PUTS, P99, column)?))
    };
    let row = |label: &str, case, figure| -> io::Result<String> {
        Ok(format!("everyday, {label} | {} | {} | ", median(case, figure, 2)?, median(case, figure, 3)?))
    };
    let puts = USUAL_PUTS.label;
    Ok([
        format!("everyday, {puts}: p50, p99 | {} | {} | ", latencies(2)?, latencies(3)?),
        row(&format!("{puts}: CPU time of all nodes for a put, us"), USUAL_PUTS, PUT_TIME)?,
        row("idle: CPU time of all nodes, % of a core", IDLE, CORE_SHARE)?,
    ])
}

/// The p99 of writes under one load, on raftkv and on one other replicated store.
struct P99Pair<'a> {
    load: &'a str,
    other: &'a str,
    own_ms: f64,
    other_ms: f64,
}

/// The row for the load at which raftkv's p99 compares worst with that of any replicated store.
fn worst_ratio_row(peers: &str, everyday: &str) -> io::Result<String> {
    let ratio = |pair: &P99Pair<'_>| pair.own_ms / pair.other_ms;
    let all = pairs(peers, 3..6).into_iter().chain(pairs(everyday, 3..4));
    let worst = all.max_by(|one, other| ratio(one).total_cmp(&ratio(other)));
    let P99Pair { load, other, own_ms, other_ms } =
        worst.ok_or_else(|| io::Error::other("the page has no p99 of writes"))?;
    // The column belongs to etcd.
    let name = if other.starts_with("etcd") { String::new() } else { format!("{other}: ") };
    Ok(format!("the load with raftkv's worst ratio, {load}: p99 | {own_ms:.2} ms | {name}{other_ms:.2} ms | "))
}

/// The rows of `table` have the load, the figure and raftkv's value. The `columns` have the values of other stores.
fn pairs(table: &str, columns: Range<usize>) -> Vec<P99Pair<'_>> {
    let mut rows =
        table.lines().filter_map(|line| Some(Vec::from_iter(line.strip_prefix('|')?.split('|').map(str::trim))));
    let header = rows.next().unwrap_or_default();
    let mut pairs = Vec::new();
    for cells in rows.filter(|cells| cells.get(1) == Some(&P99.label)) {
        let median = |column: usize| without_ranges(cells.get(column)?).parse().ok();
        let pair = |column| {
            Some(P99Pair {
                load: cells[0],
                other: header.get(column).copied()?,
                own_ms: median(2)?,
                other_ms: median(column)?,
            })
        };
        pairs.extend(columns.clone().filter_map(pair));
    }
    pairs
}

/// The row whose label begins with `start`. The rest of a label may name a size of the run.
fn cells<'a, const COUNT: usize>(table: &'a str, start: &str) -> io::Result<[&'a str; COUNT]> {
    let mut rows = table.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |"));
    let cells: Vec<&str> = rows.find(|row| row.starts_with(start)).unwrap_or_default().split(" | ").collect();
    cells.try_into().map_err(|_| io::Error::other(format!("no row {start:?}")))
}

fn without_ranges(row: &str) -> String {
    let medians = row.split(" | ").map(|cell| cell.split_once(" (").map_or(cell, |(median, _)| median));
    medians.collect::<Vec<_>>().join(" | ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::everyday::cases::CASES;
    use crate::everyday::results::{self, Rounds};
    use crate::systems::System;

    /// The section from two rounds. Each figure of etcd is twice that of raftkv.
    fn everyday_section() -> String {
        let round = |scale: f64| {
            let load = json!({"p50_ms": scale, "p99_ms": 3.0 * scale});
            json!({"load": load, "cost": {"servers_us": 1000.0 * scale}, "second": {"servers_us": 20_000.0 * scale}})
        };
        let mut rounds = Rounds::new();
        for case in CASES {
            rounds.insert(case.name_on(System::Raftkv), vec![round(0.5), round(1.5)]);
            rounds.insert(case.name_on(System::Etcd), vec![round(1.0), round(3.0)]);
        }
        crate::page::everyday::from_reports(&[results::markdown(&rounds)], "etcd 4").unwrap()
    }

    #[test]
    fn the_headline_repeats_the_medians_of_the_page_below_their_systems() {
        let everyday = everyday_section();
        let page = format!(
            "<!-- begin comparison -->\n| per second | raftkv | etcd 3 | Redis 7 | limit |\n\
             | {WRITES} | 2 (1-3) | 4 | 5 | 6 |\n| {READS} | 7 | 8 | 9 | 10 |\n| {WRITES} | a | b | c |\n<!-- end comparison -->\
             <!-- begin peers -->\n| load | figure | raftkv | etcd 3 | NATS 2 | ZooKeeper 3 |\n\
             | 1 writer | p99, ms | 3.00 (2.00-9.00) | 8.00 | 4.00 | 7.00 |\n<!-- end peers -->\
             <!-- begin grpc -->\n| {GRPC_PUTS} | 1 | 2 |\n| {GRPC_GETS} | 3 | 4 |\n| {GRPC_LIST} 9 | 5 | 6 |\n<!-- end grpc -->\
             <!-- begin everyday -->\n{everyday}<!-- end everyday -->\
             <!-- begin memory -->\n| {MEMORY} 9 | 11 | 12 | 13 |\n<!-- end memory -->"
        );
        let headline = from_page(&page).unwrap();
        for row in [
            READS_NOTE,
            "| etcd 3 | Redis 7 |\n",
            "second | 2 | 4 | 5 |\n",
            "p99 | a | b | c |\n",
            "| 5 | 6 |  |\n",
            "| 11 | 12 | 13 |\n",
            "500 puts a second: p50, p99 | 1.00 ms, 3.00 ms | 2.00 ms, 6.00 ms |  |\n",
            "for a put, us | 1,000 | 2,000 |  |\n",
            "% of a core | 2.00 | 4.00 |  |\n",
            "compare with etcd 4.",
            "| the load with raftkv's worst ratio, 1 writer: p99 | 3.00 ms | NATS 2: 4.00 ms |  |\n",
        ] {
            assert!(headline.contains(row), "{row}{headline}");
        }
        let beside_etcd = from_page(&page.replace("| 4.00 | 7.00 |", "| 9.00 | 7.00 |")).unwrap();
        assert!(beside_etcd.contains("puts a second: p99 | 3.00 ms | 6.00 ms |  |\n"), "{beside_etcd}");
        assert!(from_page(&page.replace(GRPC_GETS, "")).is_err());
    }
}
