//! The log and a state machine together, as the tests of snapshots use them.

use std::sync::Arc;

use raftkv_api::{Command, Operation};
use raftkv_base::{EntryId, InstanceId, LogIndex, Member, Members, NodeId, Term};
use raftkv_disk::{
    DataDir, IncomingStep, MemoryDisk, OpenError, OpenedLog, Snapshot, SnapshotAbout, SnapshotJob, SnapshotStep,
    WalSettings, Wanted,
};
use raftkv_kv::Store;
use raftkv_raft::{Install, Persist, SnapshotPart, SnapshotRead};

use super::support::{entry, hard_state, members_entry, persist};

/// The offset of the first chunk in a snapshot file.
pub const FIRST_CHUNK: usize = 2 * 4096;

pub fn settings() -> WalSettings {
    WalSettings { segment_bytes: 32 * 1024, ..super::support::settings() }
}

pub fn members() -> (LogIndex, Arc<Members>) {
    members_of(0)
}

/// A cluster with as many other nodes.
pub fn members_of(others: u32) -> (LogIndex, Arc<Members>) {
    let mut members = Members::clone(&members_entry(1, 1, "h:1").1);
    let own = members.voters[0].clone();
    members.voters.extend((2..2 + others).map(|id| Member { id: NodeId::new(id).unwrap(), ..own.clone() }));
    (LogIndex(1), Arc::new(members))
}

/// Applies the entry at `index` as this test defines it. Some entries delete.
fn apply(store: &mut Store, index: u64) {
    let key = format!("key{}", index % 17).into();
    let operation = match index % 5 {
        0 => Operation::Delete { key },
        _ => Operation::Put { key, value: format!("value {index} {}", "x".repeat(index as usize % 300)).into() },
    };
    store.apply(&Command { operations: [operation].into_iter().collect(), ..Command::default() });
}

pub fn state_after(index: u64) -> Store {
    let mut store = Store::new();
    (2..=index).for_each(|index| apply(&mut store, index));
    store
}

/// The log, and a state that includes all of it.
pub struct Machine {
    pub opened: OpenedLog,
    pub store: Store,
    pub last: u64,
    /// The term of the next entries.
    pub term: u64,
    /// The members that the snapshots name.
    pub members: (LogIndex, Arc<Members>),
}

impl Machine {
    /// Recovers the state from a snapshot and the log after it.
    pub fn start(disk: &MemoryDisk) -> Result<Machine, OpenError> {
        let wanted = Wanted { node: NodeId::new(1).expect("it is not 0"), cluster_name: "test".into() };
        let data_dir = DataDir::on(disk.attach(), &wanted, InstanceId(1))?;
        let mut opened = data_dir.open_log(settings(), &mut |_| {})?;
        let (store, applied) = match opened.state.take() {
            Some(state) => (state.store, state.about.last.index),
            None => (Store::new(), LogIndex::ZERO),
        };
        assert_eq!(opened.recovered.applied, applied);
        let term = opened.recovered.hard_state.term.0.max(1);
        let mut machine = Machine { opened, store, last: applied.0, term, members: members() };
        let last = machine.opened.recovered.log.last_index;
        for entry in machine.opened.reader.read(applied.next(), last, usize::MAX).unwrap() {
            machine.last += 1;
            assert_eq!(entry.index.0, machine.last, "the log has a gap after the snapshot");
            if machine.last > 1 {
                apply(&mut machine.store, machine.last);
            }
        }
        assert_eq!(machine.last, last.0);
        let expected = state_after(machine.last.max(1));
        assert_eq!(machine.store.view().digest(), expected.view().digest(), "after entry {last}");
        Ok(machine)
    }

    /// Appends entries of one batch each. Returns false if the disk failed.
    pub fn write(&mut self, count: u64) -> bool {
        for _ in 0..count {
            let index = self.last + 1;
            let entry = if index == 1 { members_entry(1, 1, "h:1").0 } else { entry(index, self.term, 1000) };
            if self.opened.wal.persist(&[persist(Some(hard_state(self.term, 1)), vec![entry])]).is_err() {
                return false;
            }
            self.last = index;
            if index > 1 {
                apply(&mut self.store, index);
            }
        }
        true
    }

    pub fn freeze(&self) -> SnapshotJob {
        let records = self.store.freeze();
        let last = EntryId { index: LogIndex(self.last), term: Term(self.term) };
        let about = SnapshotAbout::new(&records, last, 4, 7 * self.last, self.members.clone());
        self.opened.snapshots.begin(about, records)
    }

    /// Takes a snapshot, writes a little meanwhile, and drops the log up to the snapshot before. Returns false if the disk
    /// failed.
    pub fn snapshot(&mut self) -> bool {
        self.snapshot_while(|machine| machine.write(1))
    }

    /// Like [`Machine::snapshot`], but nobody writes meanwhile.
    pub fn snapshot_at_once(&mut self) -> bool {
        self.snapshot_while(|_| true)
    }

    fn snapshot_while(&mut self, meanwhile: impl Fn(&mut Machine) -> bool) -> bool {
        let Some(before) = self.take_snapshot(meanwhile) else { return false };
        let snapshots = &mut self.opened.snapshots;
        before.is_none_or(|before| snapshots.drop_before(before).is_ok() && snapshots.obsolete.remove_all().is_ok())
    }

    /// Takes a snapshot that nobody confirms, so that the log stays. Returns the end of the snapshot before it. `None`: the
    /// disk failed.
    pub fn take_snapshot(&mut self, meanwhile: impl Fn(&mut Machine) -> bool) -> Option<Option<EntryId>> {
        let mut job = self.freeze();
        loop {
            match job.step().ok()? {
                SnapshotStep::More => {}
                SnapshotStep::Done(snapshot) => return self.opened.snapshots.add(snapshot).ok(),
                other => panic!("{other:?}"),
            }
            if !meanwhile(self) {
                return None;
            }
        }
    }

    /// The newest snapshot, as another node gets it.
    pub fn parts(&mut self) -> Vec<SnapshotPart> {
        let mut wanted = first_read(LogIndex::ZERO);
        let mut parts = Vec::new();
        loop {
            let part = self.opened.snapshots.read(&wanted).unwrap().expect("there is a snapshot");
            (wanted.last, wanted.offset) = (part.last, part.offset + part.data.len() as u64);
            let is_last = wanted.offset == part.bytes_total;
            parts.push(part);
            if is_last {
                return parts;
            }
        }
    }

    /// Receives another node's snapshot, and installs it. Returns false if the disk failed.
    pub fn install(&mut self, parts: &[SnapshotPart]) -> bool {
        self.adopt(parts).is_some_and(|installed| self.opened.snapshots.replace(installed).is_ok())
    }

    /// Like [`Machine::install`], but the older snapshots and their log are still there. `None`: the disk failed.
    pub fn adopt(&mut self, parts: &[SnapshotPart]) -> Option<Snapshot> {
        let mut incoming = self.opened.snapshots.receive(&parts[0]).ok()?;
        parts.iter().try_for_each(|part| incoming.put(part)).ok()?;
        loop {
            match incoming.step().ok()? {
                IncomingStep::More => {}
                IncomingStep::Ready(_) => break,
                IncomingStep::Unusable(why) => panic!("{why}"),
            }
        }
        let last = incoming.last();
        incoming.keep();
        let replaces_log = last.index.0 > self.last || last.term.0 > self.term;
        self.term = self.term.max(last.term.0);
        let install = Some(Install { last, replaces_log });
        let install = Persist { install, ..persist(Some(hard_state(self.term, 1)), vec![]) };
        self.opened.wal.persist(&[install]).ok()?;
        if replaces_log {
            self.last = last.index.0;
        }
        self.store = state_after(self.last);
        Some(self.opened.wal.take_installed().expect("the wal has installed it"))
    }

    /// Writes entries and takes snapshots. Returns false if the disk failed.
    pub fn work(&mut self) -> bool {
        (0..4).all(|_| self.write(20) && self.snapshot())
    }
}

/// How another node begins to read a snapshot.
pub fn first_read(at_least: LogIndex) -> SnapshotRead {
    let to = NodeId::new(2).expect("it is not 0");
    SnapshotRead { to, at_least, confirmed: LogIndex::ZERO, last: EntryId::default(), offset: 0 }
}

/// The names of the snapshots, ascending.
pub fn snapshots_of(disk: &MemoryDisk) -> Vec<String> {
    disk.files().into_iter().filter(|name| name.ends_with(".snap")).collect()
}

pub fn flip(disk: &MemoryDisk, name: &str, offset: usize) {
    let byte = disk.contents(name).unwrap()[offset];
    disk.alter(name, offset, &[byte ^ 0x10]);
}

/// A node with two snapshots, whose log has dropped its first segment.
pub fn disk_with_snapshots() -> MemoryDisk {
    let disk = MemoryDisk::new();
    assert!(Machine::start(&disk).unwrap().work());
    disk.kill();
    disk
}

/// Gives a snapshot another content, durably.
pub fn replace(disk: &MemoryDisk, name: &str, content: &[u8]) {
    disk.lose(name);
    let process = disk.attach();
    let file = process.create(name).unwrap();
    file.write_at(0, content).unwrap();
    file.sync_data().unwrap();
    process.sync_dir("snapshot").unwrap();
}

/// Contents without an intact head and first chunk, for a file with this content.
fn ruins(content: &[u8]) -> [Vec<u8>; 4] {
    let mut overwritten = content.to_vec();
    overwritten[..FIRST_CHUNK + 4096].fill(0x55);
    [Vec::new(), content[..4095].to_vec(), vec![0x55; content.len()], overwritten]
}

/// Damages all of them in the same way.
pub fn ruin(disk: &MemoryDisk, names: &[String], way: usize) {
    for name in names {
        let content = disk.contents(name).unwrap();
        replace(disk, name, &ruins(&content)[way]);
    }
}

pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}
