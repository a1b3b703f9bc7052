//! The file `commit`: how far the node has known its log to be committed. With it, a restarted node notices that two histories exist.
//!
//! ```text
//! raftkv commit
//! instance: 8c1f...                      the directory's id
//! index: 00000000000000000051            a committed entry of the log
//! term: 00000000000000000002
//! leader: 0000000003                     of that term; 0: unknown
//! checksum: 5d1e9a07                     (crc32 of all before)
//! ```
//!
//! The node overwrites the file in place, so all versions of it have the same length, and lie within one sector. It never syncs the
//! file, because that would delay the log's fsyncs, and each earlier record is true too. A damaged file counts as missing. The file needs no
//! data format, because older versions ignore it.

use std::io;

use raftkv_base::{EntryId, InstanceId, LogIndex, NodeId, Term};
use raftkv_raft::CommitRecord;

use super::identity::{field, sealed};
use crate::disk::{Disk, read_note};
use crate::wal::sector::SECTOR_BYTES;

pub(super) const COMMIT_FILE: &str = "commit";

/// `None`: the file is missing or damaged, or comes from another directory.
pub(crate) fn read(disk: &dyn Disk, instance: InstanceId) -> io::Result<Option<CommitRecord>> {
    Ok(read_note(disk, COMMIT_FILE, SECTOR_BYTES as u64)?.and_then(|text| decode(&text, instance)))
}

pub(crate) fn write(disk: &dyn Disk, instance: InstanceId, record: CommitRecord) -> io::Result<()> {
    let text = encode(instance, record);
    let file = match disk.open(COMMIT_FILE) {
        Ok(file) if file.len()? == text.len() as u64 => file,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => disk.create(COMMIT_FILE)?,
    };
    file.write_at(0, text.as_bytes())
}

fn encode(instance: InstanceId, CommitRecord { committed, leader }: CommitRecord) -> String {
    let (index, term, leader) = (committed.index.0, committed.term.0, leader.map_or(0, NodeId::get));
    sealed(&format!(
        "raftkv commit\ninstance: {instance}\nindex: {index:020}\nterm: {term:020}\nleader: {leader:010}\n"
    ))
}

/// `None` if the record does not encode to exactly the same text.
fn decode(text: &str, instance: InstanceId) -> Option<CommitRecord> {
    let number = |name| field(text, name)?.parse().ok();
    let record = CommitRecord {
        committed: EntryId { index: LogIndex(number("index")?), term: Term(number("term")?) },
        leader: NodeId::new(field(text, "leader")?.parse().ok()?),
    };
    (encode(instance, record) == text).then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;
    use crate::disk::replace_small;

    const OWN: InstanceId = InstanceId(7);

    fn record(index: u64, leader: u32) -> CommitRecord {
        CommitRecord { committed: EntryId { index: LogIndex(index), term: Term(2) }, leader: NodeId::new(leader) }
    }

    #[test]
    fn a_record_replaces_the_one_before_and_counts_only_in_its_directory() {
        let memory = MemoryDisk::new();
        let disk = memory.attach();
        assert_eq!(read(&*disk, OWN).unwrap(), None);
        for record in [record(9, u32::MAX), record(u64::MAX, 0), record(10, 3)] {
            write(&*disk, OWN, record).unwrap();
            assert_eq!(read(&*disk, OWN).unwrap(), Some(record));
            assert_eq!(read(&*disk, InstanceId(8)).unwrap(), None);
        }
    }

    #[test]
    fn a_damaged_file_counts_as_missing_until_the_next_record() {
        let memory = MemoryDisk::new();
        let disk = memory.attach();
        let altered = encode(OWN, record(51, 3)).replace("51", "52");
        for content in [&b""[..], altered.as_bytes(), &[0xff; 5000]] {
            replace_small(&*disk, COMMIT_FILE, content).unwrap();
            assert_eq!(read(&*disk, OWN).unwrap(), None);
            write(&*disk, OWN, record(53, 3)).unwrap();
            assert_eq!(read(&*disk, OWN).unwrap(), Some(record(53, 3)));
        }
    }
}
