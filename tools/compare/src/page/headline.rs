//! Makes the table of README.md from the tables of bench/README.md, so that both pages always agree. Touches no file.

use std::io;

use super::Section;
use super::comparison::{READS, WRITES};
use super::markdown::{region, relabel, select, table};
use super::recovery::MEMORY;
use super::sections::{GRPC_GETS, GRPC_LIST, GRPC_PUTS};

pub const SOURCES: [Section; 3] = [Section::Comparison, Section::Grpc, Section::Memory];
const READS_NOTE: &str = "raftkv serves linearizable reads under a leader lease, while etcd asks a quorum.";

pub fn from_page(page: &str) -> io::Result<String> {
    let [comparison, grpc, memory] = SOURCES.map(|section| region(page, &section.name()));
    let (comparison, grpc, memory) = (comparison?, grpc?, memory?);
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
    let [label, raftkv, etcd, redis] = cells(memory, MEMORY)?;
    rows.push(format!("{label} | {raftkv} | {etcd} | {redis}"));
    let header = relabel(comparison, "per second", "figure", &[1, 2, 3])?;
    Ok(table(&header, &rows.iter().map(|row| without_ranges(row)).collect::<Vec<_>>()) + "\n" + READS_NOTE)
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
    use super::*;

    #[test]
    fn the_headline_repeats_the_medians_of_the_page_below_their_systems() {
        let page = format!(
            "<!-- begin comparison -->\n| per second | raftkv | etcd 3 | Redis 7 | limit |\n\
             | {WRITES} | 2 (1-3) | 4 | 5 | 6 |\n| {READS} | 7 | 8 | 9 | 10 |\n| {WRITES} | a | b | c |\n<!-- end comparison -->\
             <!-- begin grpc -->\n| {GRPC_PUTS} | 1 | 2 |\n| {GRPC_GETS} | 3 | 4 |\n| {GRPC_LIST} 9 | 5 | 6 |\n<!-- end grpc -->\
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
        ] {
            assert!(headline.contains(row), "{row}{headline}");
        }
        assert!(from_page(&page.replace(GRPC_GETS, "")).is_err());
    }
}
