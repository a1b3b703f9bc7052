//! A log that takes snapshots and reuses its segments, for the tests in `faults`, `pool` and `unused`.

mod faults;
mod pool;
mod unused;

use std::error::Error;
use std::sync::Arc;

use raftkv_base::limits::{LEAN_STORAGE_LEVEL, SNAPSHOTS_LEVEL};
use raftkv_base::{ClusterId, Entry, EntryKind, HardState, InstanceId, LogIndex, Member, Members, NodeId, Term};
use raftkv_kv::Store;
use raftkv_raft::Persist;

use crate::snapshot::segments_on_disk;
use crate::wal::segment::{Segment, WAL_DIR};
use crate::{DataDir, Disk, OBSOLETE_ENDING, OpenedLog, SnapshotAbout, SnapshotStep, WalSettings, Wanted};

const SECTOR: usize = 512;
const BLOCK: usize = 4096;
/// The header, and three batches of one block.
const SEGMENT_BYTES: u64 = 4 * BLOCK as u64;

type Fallible = Result<(), Box<dyn Error>>;

/// An entry whose batch takes exactly `sectors` sectors.
fn entry(index: LogIndex, sectors: usize) -> Entry {
    let data = vec![index.0 as u8; sectors * 492 - 88].into();
    Entry { index, term: Term(1), kind: EntryKind::Commands, data }
}

struct TestLog {
    disk: Arc<dyn Disk>,
    opened: OpenedLog,
}

impl TestLog {
    fn open(disk: Arc<dyn Disk>) -> TestLog {
        TestLog::open_with(disk, SEGMENT_BYTES).unwrap()
    }

    fn open_with(disk: Arc<dyn Disk>, segment_bytes: u64) -> Result<TestLog, Box<dyn Error>> {
        let wanted = Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".into() };
        let settings = WalSettings { segment_bytes, entry_bytes_max: 2 * BLOCK, ..WalSettings::default() };
        let opened = DataDir::on(disk.clone(), &wanted, InstanceId(1))?.open_log(settings, &mut |_| {})?;
        Ok(TestLog { disk, opened })
    }

    /// A new log with one batch.
    fn at_level(disk: Arc<dyn Disk>, level: u32) -> TestLog {
        let mut log = TestLog::open(disk);
        let data = level.to_be_bytes().to_vec().into();
        log.persist(Entry { index: LogIndex(1), term: Term(1), kind: EntryKind::Level, data }).unwrap();
        log.prepare().unwrap();
        log
    }

    /// A log that has taken a snapshot at the first batch of each of `rounds` segments.
    fn after_rounds(disk: Arc<dyn Disk>, rounds: usize) -> TestLog {
        let mut log = TestLog::at_level(disk, LEAN_STORAGE_LEVEL);
        (0..rounds).for_each(|_| log.round(1).unwrap());
        log
    }

    fn last(&self) -> LogIndex {
        self.opened.wal.last_index()
    }

    fn persist(&mut self, entry: Entry) -> Fallible {
        let hard_state = Some(HardState { term: Term(1), vote: None });
        Ok(self.opened.wal.persist(&[Persist { hard_state, entries: vec![entry], ..Persist::default() }])?)
    }

    fn append(&mut self, sectors: usize) -> Fallible {
        self.persist(entry(self.last().next(), sectors))
    }

    fn prepare(&mut self) -> Fallible {
        while let Some(mut job) = self.opened.wal.wants_segment() {
            self.opened.wal.add_segment(job.run(&*self.disk)?);
        }
        Ok(())
    }

    /// Takes a snapshot, and drops the log before the previous one.
    fn snapshot(&mut self) -> Fallible {
        let voter = Member { id: NodeId::new(1).unwrap(), instance: Some(InstanceId(1)), address: "h:1".into() };
        let members = (LogIndex(1), Members::new(ClusterId(1), vec![voter]).into());
        let state = Store::new().freeze();
        let about = SnapshotAbout::new(&state, entry(self.last(), 1).id(), SNAPSHOTS_LEVEL, 0, members);
        let snapshots = &mut self.opened.snapshots;
        let mut job = snapshots.begin(about, state);
        let snapshot = loop {
            if let SnapshotStep::Done(snapshot) = job.step()? {
                break snapshot;
            }
        };
        if let Some(before) = snapshots.add(snapshot)? {
            snapshots.drop_before(before)?;
        }
        while !snapshots.obsolete.is_empty() {
            snapshots.obsolete.step()?;
        }
        Ok(())
    }

    /// Fills this many segments, and takes a snapshot.
    fn round(&mut self, segments: usize) -> Fallible {
        for _ in 0..3 * segments {
            self.append(8)?;
            self.prepare()?;
        }
        self.snapshot()
    }

    fn segments(&self) -> Vec<Segment> {
        let sequences = segments_on_disk(&*self.disk).unwrap();
        sequences.into_iter().map(|sequence| Segment::open(&*self.disk, sequence).unwrap()).collect()
    }

    fn is_last_segment_reused(&self) -> bool {
        self.segments().last().unwrap().previous_use.is_some()
    }

    fn spares(&self) -> Vec<String> {
        let names = self.disk.list(WAL_DIR).unwrap().into_iter();
        names.filter(|name| name.ends_with(OBSOLETE_ENDING)).map(|name| format!("{WAL_DIR}/{name}")).collect()
    }

    fn is_suspect(&self) -> bool {
        self.opened.recovered.damage.suspect
    }

    /// Neither the start nor the scrub finds damage, and the reader reaches the log's end at `last`.
    fn assert_intact(&mut self, last: LogIndex, what: &str) {
        assert!(!self.is_suspect(), "{what}: {:?}", self.opened.report);
        let entries = self.opened.reader.read(LogIndex(1), LogIndex(u64::MAX), usize::MAX).unwrap();
        assert_eq!(entries.last().map(|entry| entry.index), Some(last), "{what}");
        let step = self.opened.reader.scrub().step(&mut self.opened.repairer, u64::MAX).unwrap();
        assert!(step.damaged.is_empty() && step.beyond_repair.is_none(), "{what}: {step:?}");
    }
}
