//! The file `conflict`. It exists in a directory whose committed entries another node has contradicted: two histories exist.
//!
//! ```text
//! raftkv conflict
//! instance: 8c1f...          the directory's id
//! index: 12                  the histories differ here
//! committed index: 51        the last entry that the node knew to be committed
//! committed term: 2
//! last term: 2               the term of the log's last entry
//! checksum: 5d1e9a07         (crc32 of all before)
//! ```
//!
//! The name alone counts, so an empty or damaged file still protects the data. The file needs no data format, because older versions
//! ignore it. Such a version may follow the other history, or recover the directory, and leave the file behind. The instance and the
//! last term show that.

use std::io;

use raftkv_base::{EntryId, InstanceId, LogIndex, Term};
use raftkv_raft::{HistoryConflict, LogTail};

use super::identity::{field, sealed};
use crate::disk::{Disk, read_small, replace_small};
use crate::wal::window::unreadable;

pub(super) const CONFLICT_FILE: &str = "conflict";
/// A longer file is damaged.
const CONFLICT_BYTES_MAX: u64 = 1024;

pub fn has_conflict_file(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.list("")?.iter().any(|name| name == CONFLICT_FILE))
}

/// Reads the conflict file at a start. Removes it if `log` is no longer the one that it has protected.
pub(crate) fn recover(disk: &dyn Disk, instance: InstanceId, log: &LogTail) -> io::Result<Option<HistoryConflict>> {
    if !has_conflict_file(disk)? {
        return Ok(None);
    }
    // The name may exist only in the cache.
    disk.sync_dir("")?;
    let bytes =
        read_small(disk, CONFLICT_FILE, CONFLICT_BYTES_MAX).or_else(|error| unreadable(error).map(|_| Vec::new()))?;
    let Some((recorded_instance, conflict)) = decode(&bytes) else { return Ok(Some(HistoryConflict::default())) };
    let last_term = log.term_runs.last().map_or(log.start.term, |(_, term)| *term);
    if recorded_instance == instance.to_string() && last_term <= conflict.last_term {
        return Ok(Some(conflict));
    }
    log::warn!("the file {CONFLICT_FILE} is removed, because an older version has replaced the log that it protected");
    disk.remove(CONFLICT_FILE)?;
    Ok(None)
}

/// The name becomes durable first, because a full disk may have no block for the content.
pub(crate) fn write(disk: &dyn Disk, instance: InstanceId, conflict: HistoryConflict) -> io::Result<()> {
    disk.create(CONFLICT_FILE)?;
    disk.sync_dir("")?;
    replace_small(disk, CONFLICT_FILE, encode(&instance.to_string(), conflict).as_bytes())
}

fn encode(instance: &str, HistoryConflict { index, committed, last_term }: HistoryConflict) -> String {
    sealed(&format!(
        "raftkv conflict\ninstance: {instance}\nindex: {index}\ncommitted index: {}\ncommitted term: {}\nlast term: {last_term}\n",
        committed.index, committed.term
    ))
}

/// `None` if the conflict file does not encode to exactly the same bytes.
fn decode(bytes: &[u8]) -> Option<(&str, HistoryConflict)> {
    let text = str::from_utf8(bytes).ok()?;
    let number = |name| field(text, name)?.parse().ok();
    let conflict = HistoryConflict {
        index: LogIndex(number("index")?),
        committed: EntryId { index: LogIndex(number("committed index")?), term: Term(number("committed term")?) },
        last_term: Term(number("last term")?),
    };
    let instance = field(text, "instance")?;
    (encode(instance, conflict) == text).then_some((instance, conflict))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    const OWN: InstanceId = InstanceId(7);
    const CONFLICT: HistoryConflict = HistoryConflict {
        index: LogIndex(12),
        committed: EntryId { index: LogIndex(51), term: Term(2) },
        last_term: Term(3),
    };

    fn log_until_term(term: u64) -> LogTail {
        LogTail { term_runs: vec![(LogIndex(1), Term(term))], ..LogTail::default() }
    }

    #[test]
    fn a_conflict_file_counts_even_without_its_content() {
        let memory = MemoryDisk::new();
        let disk = memory.attach();
        let read = || recover(&*disk, OWN, &log_until_term(3)).unwrap();
        assert_eq!(read(), None);
        write(&*disk, OWN, CONFLICT).unwrap();
        assert_eq!(read(), Some(CONFLICT));
        for content in [&b""[..], b"raftkv conflict\n", &[0xff; 5000]] {
            replace_small(&*disk, CONFLICT_FILE, content).unwrap();
            assert_eq!(read(), Some(HistoryConflict::default()));
        }
    }

    #[test]
    fn a_conflict_file_ends_after_an_older_version_has_replaced_the_log_or_the_directory() {
        for (instance, last_term) in [(OWN, 4), (InstanceId(8), 3)] {
            let memory = MemoryDisk::new();
            let disk = memory.attach();
            write(&*disk, OWN, CONFLICT).unwrap();
            assert_eq!(recover(&*disk, instance, &log_until_term(last_term)).unwrap(), None);
            assert!(!has_conflict_file(&*disk).unwrap());
        }
    }
}
