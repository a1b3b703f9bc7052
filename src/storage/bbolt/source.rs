//! The writer's access to a state.

use std::io;

use raftkv_api::RecordParts;
use raftkv_base::Revision;
use raftkv_kv::{AuxiliaryCursor, Frozen, KeyExpiry};

/// The state of a backup. It must not change, because the writer reads it several times.
///
/// The *rank* of a record is the number of records with lesser keys.
pub trait SnapshotSource {
    /// The next item of the auxiliary state. The default is the first item.
    type ItemCursor: Default;

    fn mod_revision(&mut self, rank: u64) -> io::Result<Revision>;

    fn record(&mut self, rank: u64) -> io::Result<(RecordParts<'_>, Option<KeyExpiry>)>;

    /// Passes the next items to `take`, until `take` returns false. The next call begins with the declined item.
    fn items(&mut self, cursor: &mut Self::ItemCursor, take: impl FnMut(&[u8]) -> bool) -> io::Result<()>;
}

impl SnapshotSource for Frozen {
    type ItemCursor = AuxiliaryCursor;

    fn mod_revision(&mut self, rank: u64) -> io::Result<Revision> {
        Ok(self.record_at(rank as usize).ok_or(io::ErrorKind::UnexpectedEof)?.mod_revision())
    }

    fn record(&mut self, rank: u64) -> io::Result<(RecordParts<'_>, Option<KeyExpiry>)> {
        let record = self.record_at(rank as usize).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((record.parts(), self.expiry_of(record.key())))
    }

    fn items(&mut self, cursor: &mut AuxiliaryCursor, take: impl FnMut(&[u8]) -> bool) -> io::Result<()> {
        self.auxiliary_items(cursor, take);
        Ok(())
    }
}
