//! The sender of a snapshot dies, and the next leader has only older snapshots.

use std::collections::BTreeSet;

use crate::common::commands::{run, text};
use crate::common::{Processes, WAIT_MAX, eventually, repeat_until};

const SENDER: usize = 1;
const OTHER: usize = 2;
const LAGGARD: usize = 3;

fn write_mebibytes(cluster: &Processes, count: usize) {
    let mut client = cluster.client_of(&[SENDER], WAIT_MAX);
    for key in 0..count {
        client.put(format!("k{key}"), vec![key as u8; 1 << 20]).expect("the cluster works");
    }
}

/// The names of snapshots sort by their last entries.
fn snapshot_files(cluster: &Processes, node: usize, ending: &str) -> BTreeSet<String> {
    let files = std::fs::read_dir(cluster.data_dir(node).join("snapshot")).into_iter().flatten().flatten();
    files.map(|file| file.file_name().to_string_lossy().into_owned()).filter(|name| name.ends_with(ending)).collect()
}

/// The other node can take no newer snapshot, because it commits nothing without the laggard.
#[test]
fn a_majority_writes_after_the_sender_of_a_snapshot_has_died() {
    let mut cluster = Processes::prepare(3);
    cluster.add_options(SENDER, &["--snapshot-log-mib", "4"]);
    cluster.start_all();
    cluster.make_leader(SENDER);
    assert_eq!(cluster.stop(LAGGARD), Some(0));
    for _ in 0..3 {
        write_mebibytes(&cluster, 4);
        let said = run(&cluster, &["snapshot"], "").stdout;
        assert_eq!(text(&said).lines().count(), 2, "both running nodes take one: {}", text(&said));
    }
    let newest_of_other = snapshot_files(&cluster, OTHER, ".snap").pop_last();
    repeat_until("the sender's log begins after the other node's snapshots", WAIT_MAX, || {
        write_mebibytes(&cluster, 16);
        snapshot_files(&cluster, SENDER, ".snap").pop_first() > newest_of_other
    });
    cluster.kill(OTHER);

    cluster.spawn(LAGGARD);
    eventually("the transfer has begun", || !snapshot_files(&cluster, LAGGARD, ".received.new").is_empty());
    cluster.kill(SENDER);
    cluster.spawn(OTHER);
    cluster.client_of(&[OTHER, LAGGARD], WAIT_MAX).put("k", "v").expect("two intact nodes are a majority");
}
