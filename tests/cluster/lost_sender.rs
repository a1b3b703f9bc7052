//! The sender of a snapshot dies, and the next leader has only older snapshots.

use crate::common::commands::{run, text};
use crate::common::{Processes, WAIT_MAX, eventually};

const SENDER: usize = 1;
const OTHER: usize = 2;
const LAGGARD: usize = 3;

fn write_mebibytes(cluster: &Processes, count: usize) {
    let mut client = cluster.client_of(&[SENDER], WAIT_MAX);
    for key in 0..count {
        client.put(format!("k{key}"), vec![key as u8; 1 << 20]).expect("the cluster works");
    }
}

fn is_receiving(cluster: &Processes) -> bool {
    let mut files = std::fs::read_dir(cluster.data_dir(LAGGARD).join("snapshot")).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_string_lossy().ends_with(".received.new"))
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
    (0..4).for_each(|_| write_mebibytes(&cluster, 16));
    cluster.kill(OTHER);

    cluster.spawn(LAGGARD);
    eventually("the transfer has begun", || is_receiving(&cluster));
    cluster.kill(SENDER);
    cluster.spawn(OTHER);
    cluster.client_of(&[OTHER, LAGGARD], WAIT_MAX).put("k", "v").expect("two intact nodes are a majority");
}
