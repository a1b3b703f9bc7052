//! Nodes that take snapshots, drop the beginning of their logs, and get the data from each other.

use std::fs::{self, Metadata};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use raftkv::base::Operation;

use crate::common::{self, Processes, WAIT_MAX, repeat_until, require, secluded};
use crate::load::{Load, Progress, applied, await_caught_up, report_rounds, under_load_without_logs};
use crate::network::{Network, others};

/// The nodes take a snapshot whenever the log after the last one is larger than that.
const OFTEN: [&str; 2] = ["--snapshot-log-mib", "1"];
pub const MIB: u64 = 1024 * 1024;

/// Data that the load does not touch, so that snapshots take a while.
pub struct Ballast {
    keys: usize,
}

impl Ballast {
    const VALUE_BYTES: usize = 64 * 1024;

    pub fn put(cluster: &Processes, mib: u64) -> Ballast {
        let ballast = Ballast { keys: (mib * MIB) as usize / Ballast::VALUE_BYTES };
        ballast.put_again(cluster, 0..ballast.keys);
        ballast
    }

    fn value(key: usize) -> Vec<u8> {
        format!("{key:07} ").repeat(Ballast::VALUE_BYTES / 8).into_bytes()
    }

    /// Puts the same values again.
    fn put_again(&self, cluster: &Processes, keys: Range<usize>) {
        let mut client = cluster.client();
        let operation = |key| Operation::Put { key: format!("ballast{key}").into(), value: Ballast::value(key).into() };
        let operations: Vec<Operation> = keys.map(operation).collect();
        for list in operations.chunks(8) {
            client.write_all(list).expect("a majority runs");
        }
    }

    pub fn check(&self, cluster: &Processes) {
        let mut client = cluster.client();
        for key in 0..self.keys {
            let found = client.get(format!("ballast{key}")).expect("a majority runs").expect("it was put");
            assert!(found.value == Ballast::value(key), "ballast{key} has another value");
        }
    }
}

/// The files in a node's folder of snapshots whose names end with `suffix`, ascending.
fn snapshots(cluster: &Processes, node: usize, suffix: &str) -> Vec<(PathBuf, Metadata)> {
    let files = fs::read_dir(cluster.data_dir(node).join("snapshot")).into_iter().flatten();
    let paths = files.map(|file| file.expect("the folder is readable").path());
    let mut found: Vec<PathBuf> = paths.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
    found.sort();
    // A file may be renamed or removed at any time.
    found.into_iter().filter_map(|path| Some((path.clone(), fs::metadata(path).ok()?))).collect()
}

/// Waits until `find` finds something. Meanwhile, the clients make progress.
fn await_found<T>(progress: &Progress, wait_max: Duration, what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    repeat_until(what, wait_max, || {
        let found = find();
        if found.is_none() {
            progress.await_acknowledged(1);
        }
        found
    })
}

// ---- killed ------------------------------------------------------------------------------------------------

const UNFINISHED: u64 = 4;

/// Kills all nodes while at least one of them writes a snapshot, each time in a later part of it. Returns the number of
/// snapshots that were never finished.
fn kill_writers(cluster: &mut Processes, progress: &Progress) -> u64 {
    let mib = 4;
    let ballast = Ballast::put(cluster, mib);
    let mut unfinished = 0;
    while unfinished < UNFINISHED {
        let least = mib * MIB * unfinished / UNFINISHED;
        let writes = |node: &usize| snapshots(cluster, *node, ".snap.new").iter().any(|(_, file)| file.len() > least);
        let first = await_found(progress, WAIT_MAX, "a node writes a snapshot", || (1..=3).find(writes));
        cluster.kill(first);
        others(first).for_each(|node| cluster.kill(node));
        unfinished += (1..=3).map(|node| snapshots(cluster, node, ".snap.new").len() as u64).sum::<u64>();
        cluster.start_all();
    }
    progress.await_acknowledged(100);
    ballast.check(cluster);
    unfinished
}

#[test]
fn all_nodes_are_killed_while_they_write_snapshots_and_nothing_is_lost() {
    let _alone = crate::alone();
    let load = Load { value_bytes: 32 * 1024, ..Load::default() };
    report_rounds("kill -9 of all nodes", "snapshots interrupted", || {
        under_load_without_logs(load, Processes::start_with(3, &OFTEN), kill_writers)
    });
}

// ---- away --------------------------------------------------------------------------------------------------

/// Kills a follower, and starts it again when the other nodes have dropped the log that it lacks. At last, kills all
/// nodes. Returns the number of snapshots that the follower got.
fn be_away(cluster: &mut Processes, progress: &Progress) -> u64 {
    let ballast = Ballast::put(cluster, 1);
    let leader = cluster.leader();
    let [away, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.kill(away);
    let staying = [leader, other];
    let before = staying.map(|node| cluster.last_segment(node));
    await_found(progress, WAIT_MAX, "the log is dropped", || {
        let dropped = |at: usize| cluster.first_segment(staying[at]) > before[at];
        (dropped(0) && dropped(1)).then_some(())
    });
    cluster.spawn(away);
    let installed = || cluster.log(away).contains("another node's snapshot").then_some(());
    await_found(progress, WAIT_MAX, "the follower gets a snapshot", installed);
    progress.await_acknowledged(100);
    await_caught_up(cluster, away);
    let installed = cluster.log(away).matches("another node's snapshot").count() as u64;
    (1..=3).for_each(|node| cluster.kill(node));
    cluster.start_all();
    progress.await_acknowledged(100);
    ballast.check(cluster);
    installed
}

#[test]
fn a_follower_that_was_away_while_the_log_was_dropped_comes_back_under_load() {
    let _alone = crate::alone();
    let load = Load { value_bytes: 32 * 1024, ..Load::default() };
    report_rounds("a follower away", "snapshots installed", || {
        under_load_without_logs(load, Processes::start_with(3, &OFTEN), be_away)
    });
}

// ---- cut off -----------------------------------------------------------------------------------------------

/// The size of the data in MiB, unless `RAFTKV_INSTALL_MIB` says otherwise. It is larger than the memory that an install or
/// a backup may take, so that a process that holds all data in memory twice fails the test.
const DATA_MIB: u64 = 80;
/// The most memory that an install or a backup may take on either side.
pub const EXTRA_MEMORY_BYTES_MAX: u64 = 64 * MIB;

pub fn data_mib() -> u64 {
    let mib = std::env::var("RAFTKV_INSTALL_MIB").ok();
    mib.map_or(DATA_MIB, |mib| mib.parse().expect("RAFTKV_INSTALL_MIB is a number of MiB"))
}

/// Makes `VmHWM`, the peak of `VmRSS`, begin anew.
pub fn forget_peak(cluster: &Processes, node: usize) {
    fs::write(format!("/proc/{}/clear_refs", cluster.pid(node).as_raw_nonzero()), "5").expect("Linux allows it");
}

/// Puts `mib` MiB of data, and waits until each of `nodes` has a snapshot with most of them.
fn fill(cluster: &Processes, progress: &Progress, nodes: [usize; 2], mib: u64) -> Ballast {
    let ballast = Ballast::put(cluster, mib);
    let is_large =
        |node: &usize| snapshots(cluster, *node, ".snap").last().is_some_and(|it| it.1.len() >= mib * MIB * 5 / 6);
    let writes = |node: &usize| !snapshots(cluster, *node, ".snap.new").is_empty();
    let mut parts = (0..ballast.keys).step_by(ballast.keys / 16).cycle();
    await_found(progress, wait_max(mib), "a snapshot has most of the data", || {
        if !nodes.iter().any(writes) {
            let from = parts.next()?;
            ballast.put_again(cluster, from..ballast.keys.min(from + ballast.keys / 16));
        }
        nodes.iter().all(is_large).then_some(())
    });
    ballast
}

/// The time for any step of an install of `mib` MiB. A step may need several snapshots, which the nodes write in turns.
fn wait_max(mib: u64) -> Duration {
    WAIT_MAX + Duration::from_millis(400) * mib as u32
}

/// Like [`await_caught_up`], but the log after the snapshot may hold twice `mib` MiB.
fn await_log_replayed(cluster: &mut Processes, progress: &Progress, node: usize, mib: u64) {
    let leader = cluster.leader();
    let goal = applied(cluster, leader).expect("the leader answers");
    await_found(progress, wait_max(mib), "the follower catches up", || {
        progress.await_acknowledged(20);
        applied(cluster, node).filter(|applied| *applied >= goal)
    });
}

/// Does something, and waits until the node has logged `what` about each of `peers` once more.
fn await_each<const N: usize>(cluster: &Processes, node: usize, peers: [usize; N], what: &str, act: impl FnOnce()) {
    let lines = peers.map(|peer| format!("{what} {peer}"));
    let before = cluster.log(node);
    act();
    lines.iter().for_each(|line| cluster.await_log(node, line, before.matches(line).count() + 1));
}

/// Checks how much memory the install has taken at most. `grown` is that of the leader.
fn check_memory(cluster: &mut Processes, progress: &Progress, away: usize, mib: u64, grown: u64) {
    let peak = cluster.memory_bytes(away, "VmHWM");
    // After a restart, the node has the data and nothing else in memory.
    cluster.kill(away);
    cluster.spawn(away);
    await_log_replayed(cluster, progress, away, mib);
    let extra = peak.saturating_sub(cluster.memory_bytes(away, "VmRSS"));
    common::report(&format!(
        "an install of {mib} MiB took {} MiB of memory on the leader, and {} MiB on the follower",
        grown / MIB,
        extra / MIB
    ));
    assert!(grown <= EXTRA_MEMORY_BYTES_MAX && extra <= EXTRA_MEMORY_BYTES_MAX, "an install takes too much memory");
}

/// Cuts a follower off in the middle of a snapshot that it gets. Returns 1, the number of cuts.
fn cut_off(network: &Network, cluster: &mut Processes, progress: &Progress, mib: u64) -> u64 {
    let leader = cluster.leader();
    let [away, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.kill(away);
    let ballast = fill(cluster, progress, [leader, other], mib);
    let before = cluster.memory_bytes(leader, "VmRSS");
    forget_peak(cluster, leader);

    cluster.spawn(away);
    let received = || snapshots(cluster, away, ".received.new").pop().filter(|(_, file)| file.len() > mib * MIB / 4);
    let (_, begun) = await_found(progress, wait_max(mib), "the follower gets a snapshot", received);
    // Both links end, and the follower finds the other node before the one that sends the snapshot.
    await_each(cluster, away, [leader, other], "no connection to node", || network.isolate(away));
    progress.await_acknowledged(100);
    let (_, stopped) = received().expect("the follower keeps the parts that it has");
    assert!(stopped.len() < mib * MIB * 3 / 4, "the cut came too late");
    await_each(cluster, away, [other], "connected to node", || network.join(away, other));
    network.heal();
    let installed = || cluster.log(away).contains("another node's snapshot").then_some(());
    await_found(progress, wait_max(mib), "the follower gets a whole snapshot", installed);
    let (_, whole) = snapshots(cluster, away, ".snap").pop().expect("it was installed");
    assert_eq!(whole.ino(), begun.ino(), "the transfer began anew");
    await_log_replayed(cluster, progress, away, mib);

    let grown = cluster.memory_bytes(leader, "VmHWM").saturating_sub(before);
    check_memory(cluster, progress, away, mib, grown);
    ballast.check(cluster);
    1
}

#[test]
fn a_follower_that_is_cut_off_in_the_middle_of_a_snapshot_gets_the_rest_later() {
    let _alone = crate::alone();
    require!("ip");
    let mib = data_mib();
    secluded::run(secluded::NETWORK, || {
        let network = Network::lay();
        under_load_without_logs(Load::default(), network.cluster(&OFTEN), |cluster, progress| {
            cut_off(&network, cluster, progress, mib)
        });
    });
}
