//! The state of a log before it was damaged. All tests on damage ask one question: does a start ever deviate from this
//! state without saying so?

use std::collections::BTreeMap;

use raftkv_base::{Entry, LogIndex};
use raftkv_disk::{MemoryDisk, Offered, OpenError, OpenedLog};

use crate::support::*;

/// A directory in which everything was acknowledged.
pub struct Truth {
    pub disk: MemoryDisk,
    pub model: Model,
    files: BTreeMap<String, Vec<u8>>,
}

/// How often a start had each result.
#[derive(Debug, Default)]
pub struct Tally {
    /// Everything is there, and the node is not suspect.
    pub intact: usize,
    /// Entries were missing, or bytes were wrong. The repair restored every bit.
    pub repaired: usize,
    /// The same, but the log may have continued after its end.
    pub uncertain: usize,
    pub refused: usize,
}

impl Tally {
    pub fn total(&self) -> usize {
        self.intact + self.repaired + self.uncertain + self.refused
    }
}

fn files(disk: &MemoryDisk) -> BTreeMap<String, Vec<u8>> {
    disk.files().into_iter().filter_map(|name| Some((name.clone(), disk.contents(&name)?))).collect()
}

impl Truth {
    /// Takes the content of `disk` as the truth.
    pub fn from_disk(disk: MemoryDisk) -> Truth {
        let model = model_of(&open_intact(&disk));
        disk.kill();
        Truth { model, files: files(&disk), disk }
    }

    /// A log over two segments, with several terms and with batches of several records. The first segment has three
    /// batches of one block each.
    pub fn with_two_segments() -> Truth {
        let disk = disk_with(0, 0);
        let mut wal = open_intact(&disk).wal;
        for (term, entries) in [
            (1, vec![(1, 40), (2, 700), (3, 30)]),
            (2, vec![(4, 600)]),
            (2, vec![(5, 0), (6, 450)]),
            (2, vec![(7, 300)]),
            (3, vec![(8, 900), (9, 20)]),
        ] {
            let entries = entries.into_iter().map(|(index, bytes)| entry(index, term, bytes)).collect();
            wal.persist(&[persist(Some(hard_state(term, 1)), entries)]).unwrap();
        }
        disk.kill();
        Truth::from_disk(disk)
    }

    pub fn bytes(&self, file: &str) -> &[u8] {
        &self.files[file]
    }

    pub fn entry(&self, index: LogIndex) -> &Entry {
        &self.model.log[index.0 as usize - 1]
    }

    /// Starts on a damaged copy of the directory. Whatever the start reports, it must read nothing wrong, and lose
    /// nothing silently. A suspect node gets its missing entries back. After that, nothing of the damage may be left.
    pub fn check(&self, disk: &MemoryDisk, what: &str, tally: &mut Tally) {
        let before = files(disk);
        let opened = match open(disk) {
            Err(OpenError::Damaged(_)) => {
                assert!(files(disk) == before, "{what}: a start that was refused changed the disk");
                tally.refused += 1;
                return;
            }
            Err(other) => panic!("{what}: {other}"),
            Ok(opened) => opened,
        };
        self.check_log(&opened, what);
        let damage = opened.recovered.damage.clone();
        assert_eq!(disk.contents("suspect").is_some(), damage.suspect, "{what}: the mark");
        if !damage.suspect {
            assert!(files(disk) == self.files, "{what}: the node calls itself sound, but its files differ");
            tally.intact += 1;
            return;
        }
        self.refill(opened, disk, what);
        if damage.end_uncertain {
            tally.uncertain += 1;
        } else {
            assert!(files(disk) == self.files, "{what}: the repaired files differ from the original ones");
            tally.repaired += 1;
        }
    }

    /// The recovered log must agree with the truth, except for the entries that it reports as missing and for an
    /// uncertain end.
    pub fn check_log(&self, opened: &OpenedLog, what: &str) {
        let (log, damage) = (&opened.recovered.log, &opened.recovered.damage);
        assert_eq!(opened.recovered.hard_state, self.model.hard_state, "{what}");
        let last = self.model.log.len() as u64;
        assert!(
            damage.end_uncertain || log.last_index.0 == last,
            "{what}: the log ends at {}, and the node does not say so",
            log.last_index
        );
        assert!(log.last_index.0 <= last, "{what}: the log has entries that nobody wrote");
        assert!(damage.suspect || damage.missing.is_empty() && !damage.end_uncertain, "{what}: {damage:?}");
        assert!(damage.missing.is_sorted_by(|a, b| a.index < b.index), "{what}: {damage:?}");
        for index in (1..=log.last_index.0).map(LogIndex) {
            let truth = self.entry(index);
            let run = log.term_runs.iter().rfind(|(first, _)| *first <= index);
            assert_eq!(run.map(|(_, term)| *term), Some(truth.term), "{what}: the term of entry {index}");
            let read = opened.reader.read(index, index, 0).unwrap_or_else(|error| panic!("{what}: {error}"));
            match damage.missing.iter().find(|missing| missing.index == index) {
                Some(missing) => {
                    assert_eq!(missing.term, truth.term, "{what}");
                    let checksum = missing.checksum.unwrap_or(crc32fast::hash(&truth.data));
                    assert_eq!(checksum, crc32fast::hash(&truth.data), "{what}");
                    assert_eq!(read, [], "{what}: entry {index} is missing");
                }
                None => assert_eq!(read, std::slice::from_ref(truth), "{what}"),
            }
        }
        let held = log.last_index.0 - log.entries.len() as u64;
        let missing = damage.missing.last().map_or(0, |missing| missing.index.0);
        assert!(log.entries[..] == self.model.log[held as usize..log.last_index.0 as usize], "{what}: in memory");
        assert!(held >= missing, "{what}: memory holds entries before entry {missing}, which is missing");
    }

    /// Gives a suspect node its missing entries. Restarts the node before and after the suspect file is removed.
    pub fn refill(&self, mut opened: OpenedLog, disk: &MemoryDisk, what: &str) {
        for missing in opened.repairer.missing() {
            let mut wrong = self.entry(missing.index).clone();
            wrong.term = wrong.term.next();
            assert_eq!(opened.repairer.offer(&wrong).unwrap(), Offered::Other, "{what}");
            let offered =
                opened.repairer.offer(self.entry(missing.index)).unwrap_or_else(|error| panic!("{what}: {error}"));
            assert!(matches!(offered, Offered::Kept | Offered::Repaired(_)), "{what}");
        }
        assert_eq!(opened.repairer.missing(), [], "{what}");
        disk.crash();
        let mut again = open(disk).unwrap_or_else(|error| panic!("{what}: refused after the repair: {error}"));
        self.check_log(&again, what);
        let damage = &again.recovered.damage;
        assert!(damage.suspect && damage.missing.is_empty(), "{what}: before the mark is cleared: {damage:?}");
        again.repairer.remove_suspect_file().unwrap();
        disk.crash();
        let intact = open(disk).unwrap_or_else(|error| panic!("{what}: refused after the mark was cleared: {error}"));
        assert_eq!(intact.recovered.damage, raftkv_raft::LogDamage::default(), "{what}");
        let found = model_of(&intact);
        assert!(self.model.log.starts_with(&found.log), "{what}");
    }
}
