//! A cache with a bound on its bytes. Pure.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::borrow::Borrow;
use std::collections::BTreeMap;

use bytes::Bytes;

const ENTRY_OVERHEAD_BYTES: usize = 192;

/// Bytes under names, each with a note. The oldest ones make room for new ones.
#[derive(Debug)]
pub struct BoundedCache<Name, Note> {
    by_name: BTreeMap<Name, (u64, Bytes, Note)>,
    by_age: BTreeMap<u64, Name>,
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
