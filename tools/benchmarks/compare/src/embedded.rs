//! Runs the benchmarks of a cluster in one process, `bench/latency.rs` and `bench/embedded.rs`, and turns their lines into tables.

use std::io;
use std::process::Command;

use clap::Args;

use crate::commands::output_of;
use crate::options::Comparison;
use crate::programs::repository;
use crate::setup::Setup;
use crate::systems::System;
use crate::table::{Spread, rounded, row, table};

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare embedded --rounds 5\n\n\
                        It builds the benchmarks even with --programs. They keep their data in Cargo's target directory.")]
pub struct Arguments {
    /// Duration of each load and of each benchmark, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    #[command(flatten)]
    comparison: Comparison,
}

/// The name and the figures of one line of a benchmark.
type Line = (String, Vec<f64>);

pub fn run(Arguments { seconds, comparison }: &Arguments) -> io::Result<()> {
    let setup = Setup::new(comparison, &[System::Raftkv])?;
    let measure = |name: &str, options: String, parse: fn(&str) -> Option<Line>| {
        cargo_bench(&format!("{name} --no-run"))?;
        let rounds = setup.turns.measure_alone(name, |_| cargo_bench(&format!("{name} -- {options}")))?;
        rows(&Vec::from_iter(rounds.iter().map(|output| output.lines().filter_map(parse).collect())))
    };
    let latencies = measure(
        "latency",
        format!("--output-format bencher --warm-up-time 1 --measurement-time {seconds}"),
        parse_latency,
    )?;
    let loads = measure("embedded", format!("--rounds 1 --seconds {seconds}"), parse_load)?;
    let tables = [table("criterion | latency, us", &latencies), table("load | per second | p50, us | p99, us", &loads)];
    setup.report(&tables.join("\n"))
}

fn cargo_bench(words: &str) -> io::Result<String> {
    let words = format!("bench --locked -p benchmarks --bench {words}");
    output_of(Command::new("cargo").args(words.split(' ')).current_dir(repository()))
}

/// Reads a line such as `test memory/put ... bench: 12,500 ns/iter (+/- 300)`.
fn parse_latency(line: &str) -> Option<Line> {
    let (name, figures) = line.strip_prefix("test ")?.split_once(" ... bench:")?;
    let time_ns: f64 = figures.split_whitespace().next()?.replace(',', "").parse().ok()?;
    Some((name.replacen('/', ": ", 1), vec![time_ns / 1000.0]))
}

/// Reads a line such as `memory write  70000/s  p50  12.0 us  p99  40.0 us`.
fn parse_load(line: &str) -> Option<Line> {
    let words = Vec::from_iter(line.split_whitespace());
    let [storage, name @ .., rate, "p50", p50, "us", "p99", p99, "us"] = &words[..] else { return None };
    let figures = [rate.strip_suffix("/s")?, p50, p99].map(|figure| figure.parse().ok());
    Some((format!("{storage}: {}", name.join(" ")), figures.into_iter().collect::<Option<_>>()?))
}

/// Each round must have the same lines.
fn rows(rounds: &[Vec<Line>]) -> io::Result<Vec<String>> {
    if rounds.iter().any(|lines| lines.is_empty() || lines.len() != rounds[0].len()) {
        return Err(io::Error::other("a benchmark has not printed all its figures"));
    }
    let row_at = |(at, (name, figures)): (usize, &Line)| {
        let spread = |column| Spread::from_values(rounds.iter().map(|lines: &Vec<Line>| lines[at].1[column]).collect());
        row(name, (0..figures.len()).filter_map(spread).map(|spread| spread.text_with(rounded)))
    };
    Ok(rounds[0].iter().enumerate().map(row_at).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_both_benchmarks_become_rows_with_their_ranges() {
        let latency =
            |time: &str| vec![parse_latency(&format!("test disk/put ... bench:  {time} ns/iter (+/- 9)")).unwrap()];
        assert_eq!(rows(&["12,000", "15,000", "14,000"].map(latency)).unwrap(), ["disk: put | 14 (12-15)"]);
        let load = parse_load("memory write, 4 threads   70000/s  p50     12.5 us  p99     40.0 us").unwrap();
        assert_eq!(rows(&[vec![load]]).unwrap(), ["memory: write, 4 threads | 70,000 | 12.5 | 40"]);
        assert!(parse_load("").is_none() && rows(&[Vec::new()]).is_err());
    }
}
