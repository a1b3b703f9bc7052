//! A record as a read finds it: a current one, or a past version that may lie in the history's blocks. Pure.

use raftkv_api::{Found, Record, RecordMaker, RecordParts, Value};

use super::history::Replacement;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredRecord<'a> {
    Shared(&'a Record),
    Copied(RecordParts<'a>),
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
    #[inline]
    pub fn parts(self) -> RecordParts<'a> {
        match self {
            StoredRecord::Shared(record) => record.parts(),
            StoredRecord::Copied(parts) => parts,
        }
    }

    /// The record as a client gets it. The value of a shared record is not copied.
    #[inline]
    pub fn found(self) -> Found {
        match self {
            StoredRecord::Shared(record) => record.found(),
            StoredRecord::Copied(parts) => parts.found_with(parts.value.into()),
        }
    }

    pub fn found_without_value(self) -> Found {
        self.parts().found_with(Value::from(""))
    }

    /// A record that outlives the lock of the state.
    pub fn to_record(self, maker: &mut RecordMaker) -> Record {
        match self {
            StoredRecord::Shared(record) => record.clone(),
            StoredRecord::Copied(parts) => maker.restore(parts),
        }
    }
}
