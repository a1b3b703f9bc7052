//! Overwrites the keys of a node with the default history. Measures the written bytes, or the size of the directory.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use loadgen::driver::Until;
use loadgen::plan::Mixer;
use raftkv_api::StoredData;
use raftkv_base::Random;

use super::node::MeasuredNode;
use super::pods::{RecordedPods, interleave};
use super::{MIB, Rows};
use crate::generator::{Load, random_puts, without_failures};
use crate::machine;
use crate::size::await_snapshots;
use crate::table::number;

const RANDOM_VALUE_BYTES: usize = 1024;
/// The warm-up writes this multiple of the data, and then goes on for `WARMUP_SNAPSHOTS`.
const WARMUP_PASSES: usize = 4;
const WARMUP_SNAPSHOTS: usize = 2;
const MEASURED_SNAPSHOTS: usize = 3;

pub fn pods(node: &mut MeasuredNode, pods: &RecordedPods, data_bytes: usize, rows: &mut Rows) -> io::Result<()> {
    let versions = interleave(data_bytes.div_ceil(pods.mean_value_bytes()), usize::MAX);
    amplification(node, versions.map(|version| pods.pair(version)), data_bytes, rows)
}

/// Each value is new. loadgen repeats one value, which would flatter a compressor.
pub fn random_values(node: &mut MeasuredNode, data_bytes: usize, rows: &mut Rows) -> io::Result<()> {
    let mut random = Random::new(1);
    let pairs = std::iter::repeat_with(|| {
        let key = format!("load/{:011}", random.below((data_bytes / RANDOM_VALUE_BYTES) as u64));
        let mut value = Vec::with_capacity(RANDOM_VALUE_BYTES);
        while value.len() < RANDOM_VALUE_BYTES {
            value.extend_from_slice(&random.next().to_le_bytes());
        }
        (key.into(), value.into())
    });
    amplification(node, pairs, data_bytes, rows)
}

/// Measures from the end of one snapshot to the end of another. Any other window would depend on where it begins.
fn amplification(
    node: &mut MeasuredNode,
    mut pairs: impl Iterator<Item = (Bytes, Bytes)>,
    data_bytes: usize,
    rows: &mut Rows,
) -> io::Result<()> {
    while node.received_bytes < WARMUP_PASSES * data_bytes {
        node.put_list(&mut pairs)?;
    }
    for _ in 0..WARMUP_SNAPSHOTS {
        write_until_snapshot(node, &mut pairs, data_bytes)?;
    }
    let received_before = node.received_bytes;
    let written_before = node.process_figure(machine::written_bytes)?;
    let ((), disk) = node.sample_disk(|node| {
        (0..MEASURED_SNAPSHOTS).try_for_each(|_| write_until_snapshot(node, &mut pairs, data_bytes))
    })?;
    let received_bytes = node.received_bytes - received_before;
    rows.add_size("data in memory", node.storage()?.data_bytes as f64);
    rows.add_size("received between two snapshots", (received_bytes / MEASURED_SNAPSHOTS) as f64);
    rows.add_size("most disk at any time", disk.high);
    rows.add_amplification(node.process_figure(machine::written_bytes)? - written_before, received_bytes);
    Ok(())
}

/// Pauses during the snapshot. Writes that outrun the snapshots would make them rarer, and so lower the written bytes.
fn write_until_snapshot(
    node: &mut MeasuredNode,
    pairs: &mut impl Iterator<Item = (Bytes, Bytes)>,
    data_bytes: usize,
) -> io::Result<()> {
    let newest = |stored: &StoredData| stored.snapshot.as_ref().map(|snapshot| snapshot.index);
    let before = newest(&node.storage()?);
    // A node without snapshots must not fill the disk.
    let interval_bytes_max = 16 * data_bytes + 2048 * MIB;
    let received_before = node.received_bytes;
    while node.received_bytes - received_before < interval_bytes_max {
        let stored = node.storage()?;
        if newest(&stored) != before {
            return Ok(());
        }
        if stored.progress.snapshot.is_some() {
            await_snapshots(&node.running)?;
        }
        node.put_list(pairs)?;
    }
    Err(io::Error::other(format!("the node has taken no snapshot during {} MiB of writes", interval_bytes_max / MIB)))
}

/// The warm-up is as long as the measurement.
pub fn small_keys(node: &mut MeasuredNode, duration: Duration, rows: &mut Rows) -> io::Result<()> {
    let overwrite = |node: &mut MeasuredNode| {
        let until = Until::Time { warmup: Duration::ZERO, measured: duration };
        without_failures(Load::closed(Mixer::new(random_puts()), 16, 32).run(&node.running.endpoint(), until)?)
    };
    overwrite(node)?;
    let (_, disk) = node.sample_disk(overwrite)?;
    rows.add("directory", format!("{} MiB", disk.text_with(|bytes| number(bytes / MIB as f64))));
    Ok(())
}
