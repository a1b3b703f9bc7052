//! A record as a read finds it: a current one, or a past version that may be a copy or compressed. Pure.

use raftkv_api::{Found, Record, RecordMaker, RecordParts};
use raftkv_base::Revision;

use super::history::Replacement;
use super::history::compression::buffer::CompressedRecord;

/// [`View::plain`](super::View::plain) gives the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredRecord<'a> {
    Shared(&'a Record),
    Copied(RecordParts<'a>),
    Compressed(&'a CompressedRecord),
}

/// A record whose value can be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlainRecord<'a> {
    Shared(&'a Record),
    Copied(RecordParts<'a>),
    Decompressed(Record),
}

/// One version of a key. [`View::lease_of_version`](super::View::lease_of_version) finds its lease.
#[derive(Clone, Copy, Debug)]
pub struct Version<'a> {
    pub record: StoredRecord<'a>,
    /// `None`: the version is the current one.
    pub(super) replacement: Option<&'a Replacement>,
}

impl<'a> Version<'a> {
    pub(super) fn current(record: &'a Record) -> Version<'a> {
        Version { record: StoredRecord::Shared(record), replacement: None }
    }
}

impl<'a> StoredRecord<'a> {
    /// The value of these parts may be a compressed one.
    #[inline]
    pub(super) fn stored_parts(self) -> RecordParts<'a> {
        match self {
            StoredRecord::Shared(record) => record.parts(),
            StoredRecord::Copied(parts) => parts,
            StoredRecord::Compressed(record) => record.unpack().1,
        }
    }

    /// The key and the numbers, with an empty value.
    #[inline]
    pub fn without_value(self) -> RecordParts<'a> {
        RecordParts { value: &[], ..self.stored_parts() }
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        self.without_value().key
    }

    #[inline]
    pub fn mod_revision(self) -> Revision {
        self.without_value().mod_revision
    }

    /// The length of the plain value.
    pub fn value_bytes(self) -> usize {
        match self {
            StoredRecord::Shared(record) => record.value().len(),
            StoredRecord::Copied(parts) => parts.value.len(),
            StoredRecord::Compressed(record) => record.unpack().0.value_bytes,
        }
    }
}

impl PlainRecord<'_> {
    #[inline]
    pub fn parts(&self) -> RecordParts<'_> {
        match self {
            PlainRecord::Shared(record) => record.parts(),
            PlainRecord::Copied(parts) => *parts,
            PlainRecord::Decompressed(record) => record.parts(),
        }
    }

    /// The record as a client gets it. The value of a shared record is not copied.
    #[inline]
    pub fn found(&self) -> Found {
        match self {
            PlainRecord::Shared(record) => record.found(),
            PlainRecord::Copied(parts) => parts.found_with(parts.value.into()),
            PlainRecord::Decompressed(record) => record.found(),
        }
    }

    /// A record that outlives the lock of the state.
    #[inline]
    pub fn into_record(self, maker: &mut RecordMaker) -> Record {
        match self {
            PlainRecord::Shared(record) => record.clone(),
            PlainRecord::Copied(parts) => maker.restore(parts),
            PlainRecord::Decompressed(record) => record,
        }
    }
}
