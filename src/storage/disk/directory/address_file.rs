//! The file `addresses`: what the last start has learned from its options. With it, a copy of the directory stays away from the
//! original's members.
//!
//! ```text
//! raftkv addresses
//! named: two:5001            one line for each peer in the options
//! inherited: 2=old:5001      one line for each address in the log that may lead to another cluster
//! checksum: 5d1e9a07         (crc32 of all before)
//! ```
//!
//! A damaged file counts as missing. The file needs no data format, because older versions ignore it.

use std::io;
use std::sync::Arc;

use raftkv_base::NodeId;

use super::identity::sealed;
use crate::disk::{Disk, read_note, replace_small};

pub(super) const ADDRESS_FILE: &str = "addresses";
/// A longer file is damaged.
const ADDRESS_FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRecord {
    pub named: Vec<String>,
    pub inherited: Vec<(NodeId, Arc<str>)>,
}

impl AddressRecord {
    /// `None`: the file is missing or damaged.
    pub fn read(disk: &dyn Disk) -> io::Result<Option<AddressRecord>> {
        Ok(read_note(disk, ADDRESS_FILE, ADDRESS_FILE_BYTES_MAX)?.and_then(|text| AddressRecord::decode(&text)))
    }

    /// The file is durable when this returns.
    pub fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        replace_small(disk, ADDRESS_FILE, self.encode().as_bytes())
    }

    fn encode(&self) -> String {
        let named = self.named.iter().map(|address| format!("named: {address}\n"));
        let inherited = self.inherited.iter().map(|(id, address)| format!("inherited: {id}={address}\n"));
        sealed(&format!("raftkv addresses\n{}", String::from_iter(named.chain(inherited))))
    }

    /// `None` if the record does not encode to exactly the same text.
    fn decode(text: &str) -> Option<AddressRecord> {
        let mut record = AddressRecord::default();
        for line in text.lines() {
            if let Some(address) = line.strip_prefix("named: ") {
                record.named.push(address.to_string());
            } else if let Some(member) = line.strip_prefix("inherited: ") {
                let (id, address) = member.split_once('=')?;
                record.inherited.push((NodeId::new(id.parse().ok()?)?, address.into()));
            }
        }
        (record.encode() == text).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn the_record_survives_a_loss_of_power_and_a_damaged_file_counts_as_missing() {
        let disk = MemoryDisk::new();
        let inherited = vec![(NodeId::new(2).unwrap(), "[::1]:5001".into())];
        let record = AddressRecord { named: vec!["two:1".into(), "three:1".into()], inherited };
        record.write(&*disk.attach()).unwrap();
        disk.crash();
        assert_eq!(AddressRecord::read(&*disk.attach()).unwrap(), Some(record));
        disk.alter(ADDRESS_FILE, "raftkv addresses\nnamed: ".len(), b"T");
        assert_eq!(AddressRecord::read(&*disk.attach()).unwrap(), None);
    }
}
