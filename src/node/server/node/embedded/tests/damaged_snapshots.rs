//! The scrub finds damage in snapshots, and the node replaces them.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const BLOCK: usize = 4096;

/// A cluster of one node, which has two snapshots.
struct Rig {
    cluster: EmbeddedCluster,
    disk: MemoryDisk,
    node: NodeId,
    puts: u64,
}

impl Rig {
    fn start() -> Rig {
        let disk = MemoryDisk::new();
        let attached = disk.clone();
        let tuning = Tuning { scrub_interval: None, ..Tuning::default() };
        let cluster = started(1, Storage::Disks(Arc::new(move |_| attached.attach())), tuning);
        let node = cluster.wait_for_leader(MINUTE).unwrap();
        let mut rig = Rig { cluster, disk, node, puts: 0 };
        rig.change();
        rig.change();
        rig
    }

    /// Writes, and takes a snapshot.
    fn change(&mut self) {
        self.puts += 1;
        let mut client = self.cluster.connect(ClientSettings { timeout: MINUTE, ..ClientSettings::default() });
        client.put(format!("key{}", self.puts), vec![7; 10_000]).unwrap();
        assert_eq!(self.cluster.snapshot(self.node, MINUTE).map(|taken| taken.keys), Ok(self.puts));
    }

    /// Ascending.
    fn snapshots(&self) -> Vec<String> {
        self.disk.files().into_iter().filter(|name| name.ends_with(".snap")).collect()
    }

    /// Waits until the condition holds for the node's status.
    fn wait_for(&self, what: &str, condition: impl Fn(&Status) -> bool) -> Status {
        eventually(what, || {
            let status = self.cluster.status(self.node, MINUTE).expect("the node answers");
            if condition(&status) { Ok(status) } else { Err(format!("{status:?}; {:?}", self.snapshots())) }
        })
    }

    /// The number of damaged locations that one pass finds.
    fn scrub(&self) -> u64 {
        self.pass().0
    }

    /// Also returns the first status after the pass.
    fn pass(&self) -> (u64, Status) {
        let before = self.cluster.scrub(self.node, MINUTE).expect("the node answers");
        let done = self.wait_for("the end of the pass", |status| status.scrub.passes > before.scrub.passes);
        assert_eq!(done.scrub.bytes_done, done.scrub.bytes_total);
        (done.scrub.damaged - before.scrub.damaged, done)
    }

    /// Checks that both snapshots are intact, and that a start finds all data.
    fn check(&mut self, case: &str) {
        self.wait_for("a replacement", |status| status.problems.is_empty() && self.snapshots().len() == 2);
        assert_eq!(self.scrub(), 0, "{case}");
        self.cluster.restart(self.node).unwrap();
        self.cluster.wait_for_leader(MINUTE).unwrap();
        let keys = self.cluster.status(self.node, MINUTE).map(|status| status.keys);
        assert_eq!(keys, Some(self.puts), "{case}");
    }
}

/// The parts of a snapshot file, each with its name and its offset. The file has `length` bytes.
fn chunks(length: usize) -> [(&'static str, usize); 3] {
    [
        ("the first chunk", 2 * BLOCK + 20),
        ("a chunk with records", 3 * BLOCK + 5000),
        ("the footer", length - BLOCK + 17),
    ]
}

fn damage(disk: &MemoryDisk, name: &str, offset: usize) {
    let byte = disk.contents(name).expect("the file is there")[offset];
    disk.alter(name, offset, &[byte ^ 1]);
}

#[test]
fn a_damaged_newest_snapshot_is_replaced_at_once() {
    let mut rig = Rig::start();
    let [older, newer] = &rig.snapshots()[..] else { panic!("{:?}", rig.snapshots()) };
    let (older, newer) = (older.clone(), newer.clone());
    for (part, offset) in chunks(rig.disk.contents(&newer).unwrap().len()) {
        damage(&rig.disk, &newer, offset);
        assert_eq!(rig.scrub(), 1, "{part}");
        rig.wait_for("a replacement", |status| status.problems.is_empty());
        assert_eq!(rig.snapshots(), [older.clone(), newer.clone()], "{part}: nothing has changed since");
        assert_eq!(rig.scrub(), 0, "{part}");
    }
    rig.check("the newest one");
}

#[test]
fn a_requested_snapshot_is_intact_though_nothing_has_changed() {
    let mut rig = Rig::start();
    let newest = rig.snapshots()[1].clone();
    for (part, offset) in chunks(rig.disk.contents(&newest).unwrap().len()) {
        damage(&rig.disk, &newest, offset);
        assert_eq!(rig.cluster.snapshot(rig.node, MINUTE).map(|taken| taken.keys), Ok(rig.puts), "{part}");
        assert_eq!(rig.scrub(), 0, "{part}");
    }
    rig.check("the newest one");
}

#[test]
fn a_damaged_older_snapshot_is_removed_after_the_next_snapshot() {
    let length = |rig: &Rig| rig.disk.contents(&rig.snapshots()[0]).unwrap().len();
    let mut rig = Rig::start();
    for case in 0..3 {
        // A start adds an entry to the log. Without this snapshot, the node could replace the damaged one before it is asked.
        rig.cluster.snapshot(rig.node, MINUTE).expect("the disk has space");
        rig.wait_for("the end of the oldest snapshot", |_| rig.snapshots().len() == 2);
        let (part, offset) = chunks(length(&rig))[case];
        damage(&rig.disk, &rig.snapshots()[0], offset);
        let (found, status) = rig.pass();
        assert_eq!(found, 1, "{part}");
        let [problem] = &status.problems[..] else { panic!("{part}: {status:?}") };
        assert!(problem.contains("30 s after the next write"), "{part}: {problem}");
        assert_eq!(rig.scrub(), 0, "{part}: it is known");
        rig.change();
        rig.check(part);
    }
}

#[test]
fn a_damaged_head_is_written_again() {
    let mut rig = Rig::start();
    for name in rig.snapshots() {
        for copies in [&[0][..], &[BLOCK], &[0, BLOCK]] {
            let intact = rig.disk.contents(&name);
            copies.iter().for_each(|copy| damage(&rig.disk, &name, copy + 33));
            assert_eq!((rig.scrub(), rig.disk.contents(&name) == intact), (1, true), "{name} {copies:?}");
        }
    }
    rig.check("the head");
}

#[test]
fn two_damaged_snapshots_and_a_missing_snapshot_are_replaced() {
    let mut rig = Rig::start();
    for name in rig.snapshots() {
        damage(&rig.disk, &name, 2 * BLOCK + 20);
    }
    assert_eq!(rig.scrub(), 2);
    rig.change();
    rig.change();
    rig.check("both");
    rig.disk.lose(&rig.snapshots()[1]);
    assert_eq!(rig.scrub(), 1);
    rig.check("it is gone");
}
