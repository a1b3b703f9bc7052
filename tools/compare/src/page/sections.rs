//! Runs the other commands of `compare` in this process, and selects the page's rows from their reports.
//!
//! A report often repeats a load of the main comparison as its control. The page shows only the ratios of such a report,
//! so that no load has two figures.

use std::ffi::OsString;
use std::process::Command;
use std::{fs, io};

use clap::Parser;
use limit::leftovers::Process;

use super::Setup;
use super::markdown::{below, relabel, select, table};
use crate::table::number;

/// Runs `compare COMMAND`, and returns the report that it writes to `file`.
fn report(setup: &Setup<'_>, command: &str, file: &str) -> io::Result<String> {
    let out = limit::leftovers::directory_in(&std::env::temp_dir())?;
    let mut words: Vec<OsString> = ["compare"].into_iter().chain(command.split(' ')).map(OsString::from).collect();
    words.extend(["--directory".into(), setup.arguments.directory.clone().into(), "--out".into(), out.path().into()]);
    crate::dispatch(&crate::Arguments::try_parse_from(words).map_err(io::Error::other)?)?;
    fs::read_to_string(out.path().join(file))
}

fn report_in_rounds(setup: &Setup<'_>, command: &str, file: &str) -> io::Result<String> {
    report(setup, &format!("{command} --rounds {} --seconds 1", setup.sizes.rounds), file)
}

fn table_of_rounds(setup: &Setup<'_>, header: &str, rows: &[String]) -> String {
    format!("Rounds: {}.\n\n{}", setup.sizes.rounds, table(header, rows))
}

pub fn watch(setup: &Setup<'_>) -> io::Result<String> {
    const COLUMNS: [usize; 8] = [0, 1, 2, 3, 4, 5, 6, 7];
    let watchers = setup.sizes.watchers;
    let report = report_in_rounds(setup, &format!("watch --only events --watchers {watchers} --rate 10"), "watch.md")?;
    let mut rows = Vec::new();
    for count in [1, 100, watchers] {
        rows.extend(select(&report, &number(count as f64), &COLUMNS)?);
    }
    rows.extend(select(&report, &format!("{}, on lines", number(watchers as f64)), &COLUMNS)?);
    Ok(table_of_rounds(setup, &select(&report, "watchers", &COLUMNS)?[0], &rows))
}

pub fn foreign(setup: &Setup<'_>) -> io::Result<String> {
    let report = report_in_rounds(setup, "foreign --only redis --only gateway", "foreign.md")?;
    let mut rows = Vec::new();
    for command in ["SET", "GET"] {
        for name in [1, 16].map(|depth| format!("{command}, 50 clients, {depth} deep")) {
            rows.push(relabel(&report, &name, &format!("{name} | Redis"), &[3])?);
        }
    }
    for name in ["kv/put, 1 client", "kv/put, 64 clients"] {
        rows.push(relabel(&report, name, &format!("{name} | etcd"), &[3])?);
    }
    Ok(table_of_rounds(setup, "load | beside | raftkv's rate", &rows))
}

pub fn tls(setup: &Setup<'_>) -> io::Result<String> {
    // The page omits the memory of idle connections: their handshakes take too long.
    let report = report_in_rounds(setup, "operation --only tls --connections 1", "operation.md")?;
    let mut rows = Vec::new();
    for load in ["write, 1 client", "write, 64 clients", "read, 1 client", "read, 64 clients"] {
        rows.push(relabel(&report, &format!("TLS: {load}, per second"), load, &[3])?);
    }
    rows.push(relabel(
        &report,
        "TLS: resumed connections per second, 1 client",
        "resumed connections, 1 client",
        &[3],
    )?);
    Ok(table_of_rounds(setup, "load | rate with TLS, beside the rate without", &rows))
}

pub fn embedded(setup: &Setup<'_>) -> io::Result<String> {
    let program = setup.embedded.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
    let options = format!("--only memory --seconds 1 --rounds {}", setup.sizes.rounds);
    let output = Process::output(Command::new(program).args(options.split(' ')))?;
    let rows: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().filter_map(embedded_row).collect();
    if !output.status.success() || rows.is_empty() {
        return Err(io::Error::other(format!("the benchmark has failed: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(table_of_rounds(setup, "load in one process | per second | p50 | p99", &rows))
}

fn embedded_row(line: &str) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let ["memory", name @ .., rate, "p50", p50, "us", "p99", p99, "us"] = &words[..] else { return None };
    let rate = number(rate.strip_suffix("/s")?.parse().ok()?);
    Some(format!("{} | {rate} | {p50} us | {p99} us", name.join(" ")))
}

pub fn growth(setup: &Setup<'_>) -> io::Result<String> {
    let keys = setup.sizes.keys;
    let report = report_in_rounds(setup, &format!("grow --only keys --only nodes --many-keys {keys}"), "growth.md")?;
    let many_keys = format!("{} keys", number(keys as f64));
    let (mut rows, mut troubles) = (Vec::new(), String::new());
    for (growth, variant, control) in
        [("keys", &*many_keys, "10,000"), ("nodes", "5 nodes", "3"), ("nodes", "7 nodes", "3")]
    {
        for load in ["write, 1 client", "write, 64 clients"] {
            let part = below(&report, &format!("{growth}: {load}"))?;
            rows.push(relabel(part, variant, &format!("{variant} instead of {control} | {load}"), &[6, 7, 8])?);
            if part.contains("requests failed") || part.contains("terms begun") {
                troubles = "\nSome rounds had an election or failed requests.\n".to_string();
            }
        }
    }
    Ok(table_of_rounds(setup, "what grows | load | rate | p50 | p99", &rows) + &troubles)
}

pub fn restart(setup: &Setup<'_>) -> io::Result<String> {
    let keys = setup.sizes.keys;
    let report = report_in_rounds(setup, &format!("grow --only restart --stored-keys {keys}"), "growth.md")?;
    let keys = format!("{} keys", number(keys as f64));
    let row = |name: &str, label: &str| relabel(&report, &format!("{keys}: {name}"), label, &[1, 3]);
    let rows = [
        row(crate::grow::RESIDENT, "resident memory of the largest node, measured once, MB")?,
        row(crate::grow::FIRST_ANSWER, "first answer after all nodes were killed and started again, ms")?,
    ];
    Ok(table_of_rounds(setup, &format!("with {keys} | raftkv | beside Redis"), &rows))
}

pub fn leader(setup: &Setup<'_>) -> io::Result<String> {
    let times = setup.sizes.leader_changes;
    let report = report(setup, &format!("leader --times {times}"), "leader.md")?;
    let mut rows = select(&report, "leader killed", &[0, 1, 2, 3])?;
    rows.extend(select(&report, "leader hands over", &[0, 1, 2, 3])?);
    let header = "change | next write acknowledged after, ms | longest wait of a client, ms | failed writes";
    Ok(format!("Rounds: {times}.\n\n{}", table(header, &rows)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_embedded_benchmark_becomes_a_row() {
        let line = "memory write, 4 threads       113871/s  p50     32.0 us  p99     85.1 us";
        assert_eq!(embedded_row(line).unwrap(), "write, 4 threads | 113,871 | 32.0 us | 85.1 us");
        assert_eq!(embedded_row(&line.replace("memory", "disk")), None);
    }
}
