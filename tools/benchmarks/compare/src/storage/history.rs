//! Replays pods into an empty node that keeps their whole history. Then restarts the node, and checks past versions.

use std::time::{Duration, Instant};
use std::{io, thread};

use raftkv_base::Revision;

use super::node::MeasuredNode;
use super::pods::{PodVersion, RecordedPods, interleave};
use super::{Arguments, MIB, Rows};
use crate::machine;
use crate::size::{SETTLING, await_snapshots, restart_ms};
use crate::table::{Spread, number};

const RESTARTS: usize = 3;
const CHECKED_VERSIONS_MAX: usize = 2000;

pub fn measure(node: &mut MeasuredNode, pods: &RecordedPods, arguments: &Arguments, rows: &mut Rows) -> io::Result<()> {
    let (revisions, disk) = node.sample_disk(|node| {
        let revisions = replay(node, pods, arguments, rows)?;
        await_snapshots(&node.running)?;
        thread::sleep(SETTLING);
        // The end of one snapshot can start the next one.
        await_snapshots(&node.running)?;
        Ok(revisions)
    })?;
    rows.add_size("resident memory at the end", node.process_figure(machine::resident_bytes)?);
    rows.add_size("resident memory, peak", node.process_figure(machine::resident_peak_bytes)?);
    rows.add_size("most disk at any time", disk.high);
    rows.add_amplification(node.process_figure(machine::written_bytes)?, node.received_bytes);

    let times_ms = (0..RESTARTS).map(|_| restart_ms(&mut node.running));
    let times_ms = Spread::from_values(times_ms.collect::<io::Result<_>>()?).expect("the node has restarted");
    rows.add("restart, to the first answer", format!("{} ms", times_ms.text()));
    let checked = check(node, pods, arguments, &revisions)?;
    rows.add_size("resident memory after a restart, peak", node.process_figure(machine::resident_peak_bytes)?);
    rows.add("versions that were read back intact", number(checked as f64));
    Ok(())
}

/// Keeps the whole history for a week. Older programs refuse more than 16 GiB, so the size follows the load.
pub fn node_arguments(arguments: &Arguments) -> [String; 2] {
    const VERSION_BYTES_MAX: usize = 32 * 1024;
    let history_mib = (arguments.count * arguments.versions * VERSION_BYTES_MAX).div_ceil(MIB);
    [format!("--history-mib={history_mib}"), "--history-seconds=604800".to_string()]
}

/// Returns the revision of each write.
fn replay(
    node: &mut MeasuredNode,
    pods: &RecordedPods,
    arguments: &Arguments,
    rows: &mut Rows,
) -> io::Result<Vec<Revision>> {
    let Arguments { count, versions, mib_per_second, .. } = *arguments;
    let mut pairs = interleave(count, versions).map(|version| pods.pair(version));
    let mut revisions = Vec::new();
    let begun = Instant::now();
    while revisions.len() < count * versions {
        revisions.extend(node.put_list(&mut pairs)?);
        if let Some(rate) = mib_per_second {
            let due = Duration::from_secs_f64(node.received_bytes as f64 / MIB as f64 / rate as f64);
            thread::sleep(due.saturating_sub(begun.elapsed()));
        }
    }
    let rate = node.received_bytes as f64 / begun.elapsed().as_secs_f64();
    let current = (0..count).map(|copy| pods.pair(PodVersion { copy, version: versions - 1 }));
    let data_bytes: usize = current.map(|(key, value)| key.len() + value.len()).sum();
    rows.add("pods x versions", format!("{} x {versions}", number(count as f64)));
    rows.add_size("data", data_bytes as f64);
    rows.add_size("plain history", (node.received_bytes - data_bytes) as f64);
    rows.add_size("received in a second", rate);
    Ok(revisions)
}

/// Returns the number of checked versions. The sample begins with the first write, so any trim of the history shows.
fn check(
    node: &mut MeasuredNode,
    pods: &RecordedPods,
    arguments: &Arguments,
    revisions: &[Revision],
) -> io::Result<usize> {
    let step = revisions.len().div_ceil(CHECKED_VERSIONS_MAX);
    for (version, revision) in interleave(arguments.count, arguments.versions).zip(revisions).step_by(step) {
        let (key, value) = pods.pair(version);
        let failed =
            |reason: &str| io::Error::other(format!("{} at revision {revision}: {reason}", key.escape_ascii()));
        let found = node.client.get_at(key.clone(), *revision).map_err(|error| failed(&error.to_string()))?;
        if found.is_none_or(|found| found.value[..] != value[..]) {
            return Err(failed("the node does not return the value that was written"));
        }
    }
    Ok(revisions.len().div_ceil(step))
}
