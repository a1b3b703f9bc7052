//! Checks one snapshot file from its first to its last byte, and says where it is damaged. Changes nothing on disk, and
//! keeps no record in memory.

use raftkv_base::EntryId;

use super::SNAPSHOT_DIR;
use super::format::{HEAD_OFFSETS, SnapshotAbout};
use super::names::NamedSnapshot;
use super::read::{Check, ChunkReader, WRONG_DIGEST, read_head_copy};
use crate::disk::Disk;
use crate::error::{Damage, OpenError};

/// The content of a snapshot file.
#[derive(Clone, Debug)]
pub struct ExaminedSnapshot {
    /// Relative to the data directory.
    pub name: String,
    /// The size of the file.
    pub bytes: u64,
    /// The last entry that the snapshot includes. `None`: neither the head nor the name of the file says it.
    pub last: Option<EntryId>,
    /// `None`: the first chunk is damaged.
    pub about: Option<SnapshotAbout>,
    /// The damaged copies of its head. One intact copy is enough.
    pub heads: Vec<Damage>,
    /// Why the state can't be loaded from the file.
    pub damage: Option<Damage>,
    /// Damage in the history of a received snapshot. The state can be loaded without it.
    pub history_damage: Option<Damage>,
}

impl ExaminedSnapshot {
    /// `None`: the name is not that of a snapshot. `on_read` gets the number of bytes that were read.
    pub(in super::super) fn read(
        disk: &dyn Disk,
        file_name: &str,
        on_read: &mut dyn FnMut(u64),
    ) -> Result<Option<ExaminedSnapshot>, OpenError> {
        let Some(named) = NamedSnapshot::parse(file_name) else { return Ok(None) };
        let name = format!("{SNAPSHOT_DIR}/{file_name}");
        let file = disk.open(&name)?;
        // A start, too, makes a lost head again from the name.
        let mut last = named.term.map(|term| EntryId { index: named.index, term });
        let mut heads = Vec::new();
        for offset in HEAD_OFFSETS {
            match read_head_copy(&*file, &name, offset) {
                Ok(head) => last = Some(head.last),
                Err(error) => heads.push(error.damage()?),
            }
        }
        let mut examined =
            ExaminedSnapshot { name, bytes: file.len()?, last, about: None, heads, damage: None, history_damage: None };
        match last {
            Some(last) => examined.check(disk, last, on_read)?,
            None => examined.damage = examined.heads.first().cloned(),
        }
        Ok(Some(examined))
    }

    fn check(&mut self, disk: &dyn Disk, last: EntryId, on_read: &mut dyn FnMut(u64)) -> Result<(), OpenError> {
        let mut check = match Check::begin(ChunkReader::open(disk, self.name.clone())?, last) {
            Ok(check) => check,
            Err(error) => {
                self.damage = Some(error.damage()?);
                return Ok(());
            }
        };
        self.about = Some(check.about().clone());
        loop {
            on_read(check.bytes_read());
            match check.step() {
                Ok(None) => {}
                Ok(Some(true)) => {
                    self.history_damage = check.history_damage().cloned();
                    return Ok(());
                }
                Ok(Some(false)) => {
                    self.damage = Some(Damage::new(&self.name, WRONG_DIGEST));
                    return Ok(());
                }
                Err(error) => {
                    self.damage = Some(error.damage()?);
                    return Ok(());
                }
            }
        }
    }
}
