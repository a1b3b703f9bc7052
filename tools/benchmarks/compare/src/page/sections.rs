//! Runs the other commands of `compare` in this process, and selects the page's rows from their reports.
//!
//! A report often repeats a load of the main comparison as its control. The page shows only the ratios of such a report,
//! so that no load has two figures.

use std::ffi::{OsStr, OsString};
use std::{fs, io};

use clap::Parser;
use tempfile::TempDir;

use super::markdown::{below, relabel, select, select_with_gaps, table};
use super::{PLOTS, Setup, Sizes};
use crate::large::requests::LargeRequest;
use crate::table::number;

pub const OVERLOAD_PLOT: &str = "overload.svg";

// The headline finds its rows by these starts of their labels.
pub const GRPC_PUTS: &str = "puts of 2 KiB per second";
pub const GRPC_GETS: &str = "linearizable gets per second";
pub const GRPC_LIST: &str = "list of";

/// Runs `compare COMMAND`, and returns the directory with its results.
fn run(setup: &Setup<'_>, command: &str) -> io::Result<TempDir> {
    run_with(setup, command, &[])
}

/// Like [`run`], with further `options`, which may contain spaces.
pub fn run_with(setup: &Setup<'_>, command: &str, options: &[&OsStr]) -> io::Result<TempDir> {
    let out = limit::leftovers::directory_in(&std::env::temp_dir())?;
    let mut words: Vec<OsString> = ["compare"].into_iter().chain(command.split(' ')).map(OsString::from).collect();
    words.extend(options.iter().map(OsString::from));
    words.extend(["--directory".into(), setup.arguments.directory.clone().into(), "--out".into(), out.path().into()]);
    if let Some(programs) = &setup.arguments.programs {
        words.extend(["--programs".into(), programs.into()]);
    }
    crate::dispatch(&crate::Arguments::try_parse_from(words).map_err(io::Error::other)?)?;
    Ok(out)
}

/// Runs `compare COMMAND`, and returns the report that it writes to `file`.
fn report(setup: &Setup<'_>, command: &str, file: &str) -> io::Result<String> {
    fs::read_to_string(run(setup, command)?.path().join(file))
}

fn report_in_rounds(setup: &Setup<'_>, command: &str, file: &str) -> io::Result<String> {
    report(setup, &format!("{command} --rounds {} --seconds 1", setup.sizes.rounds), file)
}

/// `names`: each row's name in the report, and its label on the page.
fn rows(report: &str, columns: &[usize], names: &[(&str, &str)]) -> io::Result<Vec<String>> {
    names.iter().map(|(name, label)| relabel(report, name, label, columns)).collect()
}

/// Runs `compare grpc OPTIONS`. Each row has the figures of raftkv and of etcd.
fn grpc_rows(setup: &Setup<'_>, options: &str, names: &[(&str, &str)]) -> io::Result<Vec<String>> {
    rows(&report(setup, &format!("grpc {options}"), "grpc.md")?, &[2, 3], names)
}

pub fn grpc(setup: &Setup<'_>) -> io::Result<String> {
    let Sizes { headline_rounds, headline_seconds, objects, .. } = setup.sizes;
    let options =
        format!("--only puts --only updates --only gets --rounds {headline_rounds} --seconds {headline_seconds}");
    let names = [
        ("puts | rate/s", GRPC_PUTS),
        ("puts | p99 us", "p99 of a put, us"),
        ("puts | servers' processor time for a request, us", "CPU time of all nodes for a put, us"),
        ("updates | rate/s", "Kubernetes' updates per second"),
        ("gets | rate/s", GRPC_GETS),
        ("gets | p99 us", "p99 of a get, us"),
    ];
    let mut rows = grpc_rows(setup, &options, &names)?;
    let list = format!("{GRPC_LIST} {} objects, ms", number(objects as f64));
    let names = [("list | time, ms", &*list), ("list | leader's extra memory, MiB", "extra memory for the list, MiB")];
    rows.extend(grpc_rows(setup, &format!("--only list --objects {objects} --rounds 1"), &names)?);
    Ok(table("figure | raftkv | etcd", &rows))
}

pub fn redis(setup: &Setup<'_>) -> io::Result<String> {
    let commands = [
        ("SET, 50 clients, 1 deep", "rate of `SET`"),
        ("SET, 50 clients, 16 deep", "rate of `SET`, 16 deep"),
        ("GET, 50 clients, 1 deep", "rate of `GET`"),
        ("GET, 50 clients, 16 deep", "rate of `GET`, 16 deep"),
    ];
    let commands = rows(&report_in_rounds(setup, "foreign", "foreign.md")?, &[3], &commands)?;
    let scripts = [
        ("limiter on one key, 64 clients, rate/s", "rate limiter, 64 clients: calls per second"),
        ("acquire and release of a lock, 1 client, p50 us", "lock and unlock, 1 client: p50, us"),
    ];
    let scripts =
        rows(&report_in_rounds(setup, "scripts --only limiter --only lock", "scripts.md")?, &[2, 1], &scripts)?;
    let commands = table("`redis-benchmark`, 50 clients | raftkv relative to Redis", &commands);
    Ok(format!("{commands}\n{}", table("Lua script | raftkv | Redis", &scripts)))
}

pub fn watch(setup: &Setup<'_>) -> io::Result<String> {
    let watchers = setup.sizes.watchers;
    let report = report_in_rounds(setup, &format!("watch --only events --watchers {watchers} --rate 10"), "watch.md")?;
    let mut delays = Vec::new();
    for name in ["1 | leader", "100", &number(watchers as f64)] {
        delays.extend(select(&report, name, &[0, 3, 6, 7])?);
    }
    let names = [
        ("fan-out", "from a put to the last of 10,000 events, us"),
        ("idle watches | memory of a watch, bytes", "memory of an idle watch, bytes"),
    ];
    let streams = grpc_rows(setup, "--only fan-out --only idle --rounds 1 --seconds 1", &names)?;
    let delays = table("watchers, each with its own connection | system | p50, us | p99, us", &delays);
    Ok(format!("{delays}\n{}", table("watches on 100 gRPC connections, one round | raftkv | etcd", &streams)))
}

pub fn overload(setup: &Setup<'_>) -> io::Result<String> {
    let cases = "--only nothing/leader --only 1KiB/leader --only 1MB/leader --only slow-leader";
    let (rounds, seconds) = (setup.sizes.rounds, setup.sizes.long_seconds);
    let out = run(setup, &format!("overload {cases} --rounds {rounds} --seconds {seconds}"))?;
    let report = fs::read_to_string(out.path().join("overload.md"))?;
    let mut rows = Vec::new();
    for (flood, size) in [("1KiB", "1 KiB"), ("1MB", "1 MB")] {
        for (target, system) in [("grpc", "raftkv"), ("etcd", "etcd")] {
            // A flooded system may answer no request at all, and then has no latency.
            let cells = select_with_gaps(&report, &format!("greedy/{flood}/leader/{target}"), &[4, 5, 13, 6])?;
            rows.push(format!("{size} | {system} | {}", cells[0]));
        }
    }
    fs::copy(out.path().join(OVERLOAD_PLOT), setup.root.join(PLOTS).join(OVERLOAD_PLOT))?;
    let header = "flood in gRPC | system | polite reads: p99, ms | failed polite requests | leases lost | flood's puts per second";
    Ok(format!("![p99 of the polite client's writes](plots/{OVERLOAD_PLOT})\n\n{}", table(header, &rows)))
}

pub fn large(setup: &Setup<'_>) -> io::Result<String> {
    let keys = setup.sizes.keys;
    let report = report(setup, &format!("large --keys {keys} --rounds 1"), "large.md")?;
    let mut rows = Vec::new();
    for request in LargeRequest::ALL {
        rows.extend(select_with_gaps(&report, &request.label(keys), &[0, 1, 2])?);
    }
    Ok(table("longest wait in ms, one round, beside | raftkv | etcd", &rows))
}

pub fn tls(setup: &Setup<'_>) -> io::Result<String> {
    // The page omits the memory of idle connections: their handshakes take too long.
    let report = report_in_rounds(setup, "tls --connections 1", "tls.md")?;
    let mut rows = Vec::new();
    for load in ["write, 1 client", "write, 64 clients", "read, 1 client", "read, 64 clients"] {
        rows.push(relabel(&report, &format!("TLS: {load}, per second"), load, &[3])?);
    }
    rows.push(relabel(&report, "TLS: resumed connections per second, 1 client", "new connections, resumed", &[3])?);
    Ok(table("load | rate relative to plain TCP", &rows))
}

pub fn growth(setup: &Setup<'_>) -> io::Result<String> {
    let keys = setup.sizes.keys;
    let report = report_in_rounds(setup, &format!("grow --only keys --only nodes --many-keys {keys}"), "growth.md")?;
    let many_keys = format!("{} keys", number(keys as f64));
    let (mut rows, mut troubles) = (Vec::new(), "");
    for (growth, variant) in [("nodes", "5 nodes"), ("nodes", "7 nodes"), ("keys", &*many_keys)] {
        let mut row = variant.to_string();
        for (load, columns) in [("write, 1 client", &[7][..]), ("write, 64 clients", &[6, 8])] {
            let part = below(&report, &format!("{growth}: {load}"))?;
            row = relabel(part, variant, &row, columns)?;
            if part.contains("requests failed") || part.contains("terms begun") {
                troubles = "\nSome rounds had an election or failed requests.\n";
            }
        }
        rows.push(row);
    }
    Ok(table("cluster | 1 writer: p50 | 64 writers: rate | 64 writers: p99", &rows) + troubles)
}

/// The round trip decides these figures, so one round is enough.
pub fn distance(setup: &Setup<'_>) -> io::Result<String> {
    let options =
        format!("--only puts --only gets --round-trip-ms 30 --rounds 1 --seconds {}", setup.sizes.headline_seconds);
    let names = [
        ("puts | rate/s", "puts per second"),
        ("puts | p99 us", "p99 of a put, us"),
        ("gets | p99 us", "p99 of a linearizable get, us"),
    ];
    Ok(table("round trip of 30 ms, one round | raftkv | etcd", &grpc_rows(setup, &options, &names)?))
}

pub fn disk(setup: &Setup<'_>) -> io::Result<String> {
    let Sizes { overwritten_mib, long_seconds, .. } = setup.sizes;
    let command = format!(
        "storage --only steady-random --only small-keys --steady-mib {overwritten_mib} --seconds {long_seconds}"
    );
    let peak = format!("peak disk space for {overwritten_mib} MiB of random 1 KiB values");
    let names = [
        ("most disk at any time", &*peak),
        ("bytes written for a byte", "write amplification for these values"),
        ("directory", "disk space for 10,000 small values"),
    ];
    Ok(table(
        "one node under constant overwrites, one round | raftkv",
        &rows(&report(setup, &command, "storage.md")?, &[1], &names)?,
    ))
}

pub fn interference(setup: &Setup<'_>) -> io::Result<String> {
    let Sizes { copied_mib, headline_seconds, .. } = setup.sizes;
    let command = format!("size --only operations --data-mib {copied_mib} --rounds 1 --seconds {headline_seconds}");
    let names = ["snapshot of the leader", "backup", "replacement of a follower"].map(|name| (name, name));
    let header = format!("{copied_mib} MiB of 1 KiB values, one round | time, ms | writers' p99, relative to before");
    Ok(table(&header, &rows(&report(setup, &command, "size.md")?, &[1, 2], &names)?))
}

pub fn failover(setup: &Setup<'_>) -> io::Result<String> {
    let times = setup.sizes.leader_changes;
    let sentinel = report(setup, &format!("scripts --only failover --times {times}"), "scripts.md")?;
    let names = ["leader hands over", "leader killed"].map(|name| (name, name));
    let mut rows = rows(&report(setup, &format!("leader --times {times}"), "leader.md")?, &[1, 3], &names)?;
    let label = "leader killed, one Redis client with Sentinel";
    rows.push(relabel(&sentinel, &crate::scripts::failover_name(times), label, &[2])? + " | ");
    Ok(table(
        &format!("raftkv under load, {times} times | until the next acknowledged write, ms | failed writes"),
        &rows,
    ))
}
