//! A record as a read finds it: a current one, or a past version that may lie in the history's blocks. Pure.

use raftkv_base::{Found, Record, RecordParts, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredRecord<'a> {
    Shared(&'a Record),
    Copied(RecordParts<'a>),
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
            StoredRecord::Copied(parts) => self.found_with(parts.value.into()),
        }
    }

    pub fn found_without_value(self) -> Found {
        self.found_with(Value::from(""))
    }

    fn found_with(self, value: Value) -> Found {
        let RecordParts { create_revision, mod_revision, version, .. } = self.parts();
        Found { value, create_revision, mod_revision, version }
    }
}
