//! Checks the records of a snapshot, and builds the tree from them. Pure.

use raftkv_api::{Record, RecordMaker, RecordParts};
use raftkv_base::Revision;
use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::Records;
use crate::digest::Digest;
use crate::size::record_bytes;
use crate::tree::TreeBuilder;

/// Takes the records of a state in ascending order of their keys.
#[derive(Debug)]
pub(crate) struct RecordsBuilder {
    /// The revision of the whole state.
    revision: Revision,
    tree: TreeBuilder<Record>,
    maker: RecordMaker,
    digest: Digest,
    bytes: u64,
}

/// Consecutive records of a state, checked and ready for [`StoreBuilder::append`](crate::StoreBuilder::append). Several threads can each make one.
#[derive(Debug)]
pub struct RecordBatch {
    /// The revision of the whole state.
    revision: Revision,
    records: Vec<Record>,
    maker: RecordMaker,
    digest: Digest,
    bytes: u64,
}

/// Why a record can't be part of the state. Only a damaged or foreign source has such a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRecord {
    #[error("the records are out of order: a key is not greater than the key before it")]
    Order,
    #[error("a key has {bytes} bytes; there are 1 to {KEY_BYTES_MAX}")]
    KeyLength { bytes: usize },
    #[error("a value has {bytes} bytes, the limit is {VALUE_BYTES_MAX}")]
    ValueTooLarge { bytes: usize },
    #[error(
        "a record has impossible numbers: created at revision {create_revision}, put at revision {mod_revision}, \
         version {version}, in a state of revision {revision}"
    )]
    Numbers { create_revision: Revision, mod_revision: Revision, version: u64, revision: Revision },
    #[error("an item of the history, of a session, of a lease or of the users is malformed or out of place")]
    Auxiliary,
}

impl BadRecord {
    /// Checks the next record of a state at `revision`. `last` is the key of the record before it.
    pub fn check(record: RecordParts<'_>, revision: Revision, last: Option<&[u8]>) -> Result<(), BadRecord> {
        let RecordParts { key, value, create_revision, mod_revision, version } = record;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(BadRecord::KeyLength { bytes: key.len() });
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(BadRecord::ValueTooLarge { bytes: value.len() });
        }
        let is_possible = Revision::ZERO < create_revision
            && create_revision <= mod_revision
            && mod_revision <= revision
            && (1..=Record::VERSION_MAX).contains(&version);
        if !is_possible {
            return Err(BadRecord::Numbers { create_revision, mod_revision, version, revision });
        }
        if last.is_some_and(|last| last >= key) { Err(BadRecord::Order) } else { Ok(()) }
    }
}

impl RecordBatch {
    /// `revision` is the revision of the whole state.
    pub fn new(revision: Revision) -> RecordBatch {
        let (records, maker, digest) = Default::default();
        RecordBatch { revision, records, maker, digest, bytes: 0 }
    }

    /// Adds a record. After an error, the batch is as it was before.
    pub fn push(&mut self, parts: RecordParts<'_>) -> Result<(), BadRecord> {
        BadRecord::check(parts, self.revision, self.records.last().map(Record::key))?;
        let record = self.maker.restore(parts);
        self.digest.add(record.parts());
        self.records.push(record);
        self.bytes += record_bytes(parts.key.len(), parts.value.len());
        Ok(())
    }

    pub fn records(&self) -> u64 {
        self.records.len() as u64
    }

    /// The memory of the records.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl RecordsBuilder {
    /// `revision` is the revision of the whole state.
    pub fn new(revision: Revision) -> RecordsBuilder {
        let (tree, maker, digest) = Default::default();
        RecordsBuilder { revision, tree, maker, digest, bytes: 0 }
    }

    /// See [`Records::maker_mut`].
    pub fn maker_mut(&mut self) -> &mut RecordMaker {
        &mut self.maker
    }

    /// Adds a record. After an error, the builder is as it was before.
    pub fn push(&mut self, parts: RecordParts<'_>) -> Result<(), BadRecord> {
        BadRecord::check(parts, self.revision, self.tree.last().map(Record::key))?;
        let record = self.maker.restore(parts);
        self.digest.add(record.parts());
        self.tree.push(record);
        self.bytes += record_bytes(parts.key.len(), parts.value.len());
        Ok(())
    }

    /// Adds the next records. After an error, the builder is as it was before.
    pub fn append(&mut self, batch: RecordBatch) -> Result<(), BadRecord> {
        assert_eq!(batch.revision, self.revision, "the batch was checked for another state");
        if self.tree.last().zip(batch.records.first()).is_some_and(|(last, first)| last.key() >= first.key()) {
            return Err(BadRecord::Order);
        }
        self.digest = self.digest.plus(batch.digest);
        self.bytes += batch.bytes;
        batch.records.into_iter().for_each(|record| self.tree.push(record));
        Ok(())
    }

    pub fn finish(self) -> Records {
        let RecordsBuilder { tree, maker, digest, bytes, .. } = self;
        Records { tree: tree.finish(), maker, digest, bytes, ..Records::default() }
    }
}
