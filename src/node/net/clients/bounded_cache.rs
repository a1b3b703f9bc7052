//! A cache of byte strings with a limit on its memory. When it is full, it drops the entries that were inserted first.
//!
//! The event loops keep Redis's scan cursors and scripts in such caches (`resp_host`). The code is pure: it uses no
//! clock, socket or file.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::borrow::Borrow;
use std::collections::BTreeMap;

use bytes::Bytes;

/// The memory that each entry needs in addition to its byte string.
const ENTRY_OVERHEAD_BYTES: usize = 192;

/// Maps each `Name` to a byte string and a small `Note`.
#[derive(Debug)]
pub struct BoundedCache<Name, Note> {
    /// Each entry has its insertion number, its bytes and its note.
    by_name: BTreeMap<Name, (u64, Bytes, Note)>,
    /// The names by their insertion numbers, so the oldest entry comes first.
    by_age: BTreeMap<u64, Name>,
    /// The memory of all entries. It is at most `bytes_max`.
    bytes: usize,
    bytes_max: usize,
}

impl<Name: Ord + Clone, Note> BoundedCache<Name, Note> {
    pub fn new(bytes_max: usize) -> Self {
        BoundedCache { by_name: BTreeMap::new(), by_age: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub fn get<Q: Ord + ?Sized>(&self, name: &Q) -> Option<(&Bytes, &Note)>
    where
        Name: Borrow<Q>,
    {
        self.by_name.get(name).map(|(_, bytes, note)| (bytes, note))
    }

    pub fn insert(&mut self, name: Name, bytes: Bytes, note: Note) {
        self.remove(&name);
        let age = self.by_age.last_key_value().map_or(0, |(age, _)| age + 1);
        self.bytes += bytes.len() + ENTRY_OVERHEAD_BYTES;
        self.by_age.insert(age, name.clone());
        self.by_name.insert(name, (age, bytes, note));
        while self.bytes > self.bytes_max {
            self.remove(&self.by_age.values().next().expect("something holds the bytes").clone());
        }
    }

    pub fn remove(&mut self, name: &Name) {
        if let Some((age, bytes, _)) = self.by_name.remove(name) {
            self.by_age.remove(&age);
            self.bytes -= bytes.len() + ENTRY_OVERHEAD_BYTES;
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl<Name: Ord, Note> BoundedCache<Name, Note> {
    pub fn check_invariants(&self) {
        assert_eq!(self.by_age.len(), self.by_name.len(), "the entries of a cache by age and by name");
        let bytes: usize = self.by_name.values().map(|(_, bytes, _)| bytes.len() + ENTRY_OVERHEAD_BYTES).sum();
        assert_eq!(self.bytes, bytes, "the bytes of a cache");
        assert!(bytes <= self.bytes_max, "a cache holds {bytes} bytes, but its limit is {}", self.bytes_max);
    }
}
