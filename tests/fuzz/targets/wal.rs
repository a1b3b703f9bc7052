//! Targets for recovery from an edited data directory.

use std::sync::OnceLock;

use raftkv::base::limits::LOG_FORMAT_VERSION;
use raftkv::base::{ClusterId, Entry, EntryKind, HardState, LogIndex, Member, Members, NodeId, Term};
use raftkv::disk::{MemoryDisk, OpenError, OpenedLog, Wal, WalSettings};
use raftkv::raft::Persist;

use super::edits::{self, Files};
use super::peak_bytes;
use super::storage::COUNTER_MAX;

/// Recovery's memory limit for these small logs. It covers windows, a batch, and the simulated disk's own memory.
const OPEN_BYTES_MAX: usize = 4 * 1024 * 1024;

// `edits::seal` writes checksums in the format of this version.
const _: () = assert!(LOG_FORMAT_VERSION == 2);

/// A data directory whose entries were all acknowledged. It has replaced entries, members, and several batches in three
/// segments.
pub struct Truth {
    disk: MemoryDisk,
    pub files: Files,
    /// All entries that were ever written, including replaced ones.
    written: Vec<Entry>,
    /// The log after all writes.
    pub log: Vec<Entry>,
    pub hard_state: HardState,
}

pub fn truth() -> &'static Truth {
    static TRUTH: OnceLock<Truth> = OnceLock::new();
    TRUTH.get_or_init(Truth::make)
}

fn settings() -> WalSettings {
    WalSettings { segment_bytes: 16 * 1024, log_memory_bytes_max: 2048, entry_bytes_max: 3 * 1024, load_budget: None }
}

fn entry(index: u64, term: u64, bytes: usize) -> Entry {
    let seed = index.wrapping_mul(31).wrapping_add(term.wrapping_mul(101));
    let data = (0..bytes as u64).map(|i| seed.wrapping_add(i * 7) as u8 | 1).collect();
    Entry { index: LogIndex(index), term: Term(term), kind: EntryKind::Commands, data }
}

fn members(index: u64, term: u64) -> Entry {
    let member = Member { id: NodeId::new(1).unwrap(), instance: None, address: "a:1".into() };
    let members = Members::new(ClusterId(77), vec![member]);
    Entry { kind: EntryKind::Members, data: members.encode(), ..entry(index, term, 0) }
}

fn persist(hard_state: HardState, entries: Vec<Entry>) -> Persist {
    Persist { hard_state: Some(hard_state), entries, ..Persist::default() }
}

fn voted(term: Term) -> HardState {
    HardState { term, vote: NodeId::new(1) }
}

/// Runs recovery, and checks its memory.
pub fn open(disk: &MemoryDisk) -> Result<OpenedLog, OpenError> {
    let (opened, peak) = peak_bytes(|| Wal::open(disk.attach(), settings(), None));
    assert!(peak <= OPEN_BYTES_MAX, "recovery held {peak} bytes, but the limit is {OPEN_BYTES_MAX}");
    opened
}

pub fn files_of(disk: &MemoryDisk) -> Files {
    disk.files().into_iter().filter_map(|name| Some((name.clone(), disk.contents(&name)?))).collect()
}

impl Truth {
    fn make() -> Truth {
        let disk = MemoryDisk::new();
        let mut wal = open(&disk).expect("an empty directory gets a log").wal;
        let (mut written, mut log) = (Vec::new(), Vec::<Entry>::new());
        let noop = |index, term| Entry { kind: EntryKind::Noop, ..entry(index, term, 0) };
        for (term, entries) in [
            (1, vec![members(1, 1), noop(2, 1), entry(3, 1, 700)]),
            (1, vec![entry(4, 1, 40), entry(5, 1, 300)]),
            (2, vec![entry(4, 2, 60), members(5, 2), entry(6, 2, 1200)]),
            (2, vec![entry(7, 2, 90)]),
            (4, vec![noop(7, 4), entry(8, 4, 2000)]),
            (4, vec![entry(9, 4, 33), entry(10, 4, 0), entry(11, 4, 500)]),
            (4, vec![entry(12, 4, 1000)]),
        ] {
            written.extend_from_slice(&entries);
            log.truncate(entries[0].index.0 as usize - 1);
            log.extend_from_slice(&entries);
            wal.persist(&[persist(voted(Term(term)), entries)]).expect("the disk does not fail");
        }
        disk.kill();
        assert!(files_of(&disk).len() == 4, "the directory has a term file and three segments");
        Truth { files: files_of(&disk), disk, written, log, hard_state: voted(Term(4)) }
    }

    /// Returns a disk with `files` instead, all of them durable.
    pub fn disk_with(&self, files: &Files) -> MemoryDisk {
        let disk = self.disk.fork();
        let attached = disk.attach();
        for (name, bytes) in files.iter().filter(|(name, bytes)| self.files.get(*name) != Some(bytes)) {
            let file = attached.create(name).expect("the name is valid");
            file.write_at(0, bytes).expect("the disk does not fail");
            file.sync_data().expect("the disk does not fail");
        }
        for folder in ["", "wal"] {
            attached.sync_dir(folder).expect("the disk does not fail");
        }
        self.files.keys().filter(|name| !files.contains_key(*name)).for_each(|name| disk.lose(name));
        disk
    }

    /// Checks that every entry that can be read, or that is reported as missing, was once written.
    fn check_nothing_is_invented(&self, opened: &OpenedLog) {
        let (log, damage) = (&opened.recovered.log, &opened.recovered.damage);
        assert_eq!(opened.recovered.hard_state, self.hard_state);
        for entry in &log.entries {
            assert!(self.written.contains(entry), "entry {} in memory was never written", entry.index);
        }
        for index in (1..=log.last_index.0).map(LogIndex) {
            let read = opened.reader.read(index, index, 0).expect("what was recovered can be read");
            let Some(missing) = damage.missing.iter().find(|missing| missing.index == index) else {
                assert!(self.written.contains(&read[0]), "entry {index} was never written");
                continue;
            };
            let is_it = |entry: &&Entry| (entry.index, entry.term) == (missing.index, missing.term);
            let lost = self.written.iter().find(is_it).expect("a missing entry was once written");
            assert_eq!(missing.checksum.unwrap_or(crc32fast::hash(&lost.data)), crc32fast::hash(&lost.data));
            assert_eq!(read, [], "entry {index} is missing, but was read");
        }
    }
}

/// The edits leave wrong checksums. So recovery reads only entries that were written, or refuses the log without a
/// change.
pub fn wal_damaged(program: &[u8]) -> bool {
    let truth = truth();
    let mut files = truth.files.clone();
    edits::apply(&mut files, program);
    let disk = truth.disk_with(&files);
    let Some(opened) = accepted(&disk, &files) else { return false };
    truth.check_nothing_is_invented(&opened);
    append_and_recover(opened, &disk).unwrap_or_else(|error| panic!("the next start is refused: {error}"));
    true
}

/// The edits include correct checksums, so recovery may read any data. But nothing panics, and the log keeps an entry
/// that is acknowledged afterwards, unless the next start refuses the log.
pub fn wal_forged(program: &[u8]) -> bool {
    let truth = truth();
    let mut files = truth.files.clone();
    let touched = edits::apply(&mut files, program);
    edits::seal(&mut files, &touched);
    let disk = truth.disk_with(&files);
    let Some(mut opened) = accepted(&disk, &files) else { return false };
    for missing in opened.repairer.missing() {
        for entry in truth.written.iter().filter(|entry| entry.index == missing.index) {
            let _ = opened.repairer.offer(entry);
        }
    }
    let mut scrub = opened.reader.scrub();
    while scrub.step(&mut opened.repairer, 4096).is_ok_and(|step| !step.is_finished) {}
    let _ = opened.reader.read(LogIndex(1), opened.recovered.log.last_index, usize::MAX);
    // Sectors that contradict each other, but have correct checksums, may be noticed only in this step.
    let _ = append_and_recover(opened, &disk);
    true
}

/// Returns `None` if recovery refuses the log without a change, or if the edits have removed all log files.
fn accepted(disk: &MemoryDisk, files: &Files) -> Option<OpenedLog> {
    match open(disk) {
        Ok(opened) if opened.report.created => {
            let is_left = |name: &String| name == "term" || name.ends_with(".seg");
            assert!(!files.keys().any(is_left), "recovery ignored an existing log");
            None
        }
        Ok(opened) => Some(opened),
        Err(OpenError::Io(_)) => None,
        Err(OpenError::Damaged(_) | OpenError::Configuration(_)) => {
            assert!(files_of(disk) == *files, "a start that was refused changed the disk");
            None
        }
    }
}

/// The number of writes to the term file, from its first slot.
fn term_writes(disk: &MemoryDisk) -> u64 {
    let slot = disk.contents("term").expect("an accepted log has a term file");
    u64::from_be_bytes(slot[12..20].try_into().expect("the counter has eight bytes"))
}

/// An accepted log takes another entry. After a power loss, recovery returns this entry or refuses the log.
fn append_and_recover(mut opened: OpenedLog, disk: &MemoryDisk) -> Result<(), OpenError> {
    let recovered = &opened.recovered;
    if recovered.hard_state.term.0 >= COUNTER_MAX || term_writes(disk) >= COUNTER_MAX {
        return Ok(());
    }
    let state = voted(recovered.hard_state.term.next());
    let next = entry(recovered.log.last_index.0 + 1, state.term.0, 100);
    opened.wal.persist(&[persist(state, vec![next.clone()])]).expect("the disk does not fail");
    drop(opened);
    disk.crash();
    let again = open(disk)?;
    assert_eq!(again.recovered.hard_state, state);
    assert_eq!(again.recovered.log.last_index, next.index, "an acknowledged entry is lost");
    assert_eq!(again.reader.read(next.index, next.index, 0).expect("it can be read"), [next]);
    Ok(())
}
