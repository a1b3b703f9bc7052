//! The file `backup`: the last backup that a client has read from this node and stored. Only `raftkv status` shows it.
//!
//! ```text
//! raftkv backup
//! index: 1200                the last log entry that the backup includes
//! revision: 1187
//! ended: 1767225600000       in ms since 1970
//! checksum: 5d1e9a07         (crc32 of all before)
//! ```
//!
//! Nothing else depends on this file, so a damaged one counts as missing. Older versions ignore it.

use std::io;

use raftkv_api::TakenBackup;
use raftkv_base::{LogIndex, Revision};

use super::identity::{field, sealed};
use crate::disk::{Disk, read_note, replace_small};

pub(super) const BACKUP_FILE: &str = "backup";
/// A longer file is damaged.
const BACKUP_BYTES_MAX: u64 = 1024;

/// `None`: there was no backup, or the file is damaged.
pub fn read_last_backup(disk: &dyn Disk) -> io::Result<Option<TakenBackup>> {
    Ok(read_note(disk, BACKUP_FILE, BACKUP_BYTES_MAX)?.and_then(|text| decode(&text)))
}

/// The file is durable when this returns.
pub fn write_last_backup(disk: &dyn Disk, backup: &TakenBackup) -> io::Result<()> {
    replace_small(disk, BACKUP_FILE, encode(backup).as_bytes())
}

fn encode(backup: &TakenBackup) -> String {
    let TakenBackup { index, revision, ended_ms, .. } = backup;
    sealed(&format!("raftkv backup\nindex: {index}\nrevision: {revision}\nended: {ended_ms}\n"))
}

/// `None` if the backup does not encode to exactly the same text.
fn decode(text: &str) -> Option<TakenBackup> {
    let number = |name| field(text, name)?.parse().ok();
    let backup = TakenBackup::new(LogIndex(number("index")?), Revision(number("revision")?), number("ended")?);
    (encode(&backup) == text).then_some(backup)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn the_last_backup_survives_a_loss_of_power_and_a_damaged_file_counts_as_missing() {
        let disk = MemoryDisk::new();
        assert_eq!(read_last_backup(&*disk.attach()).unwrap(), None);
        for number in [1, u64::MAX] {
            let backup = TakenBackup::new(LogIndex(number), Revision(number), number);
            write_last_backup(&*disk.attach(), &backup).unwrap();
            disk.crash();
            assert_eq!(read_last_backup(&*disk.attach()).unwrap(), Some(backup));
        }
        let bytes = disk.contents(BACKUP_FILE).unwrap();
        for bit in 0..bytes.len() * 8 {
            disk.alter(BACKUP_FILE, bit / 8, &[bytes[bit / 8] ^ 1 << (bit % 8)]);
            assert_eq!(read_last_backup(&*disk.attach()).unwrap(), None, "bit {bit}");
            disk.alter(BACKUP_FILE, bit / 8, &bytes[bit / 8..=bit / 8]);
        }
        disk.break_sector(BACKUP_FILE, 0);
        assert_eq!(read_last_backup(&*disk.attach()).unwrap(), None);
    }
}
