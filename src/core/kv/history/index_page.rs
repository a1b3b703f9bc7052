//! Packs entries of the history's index into little memory. Pure. The layout exists only in memory, and is no data format.
//!
//! ```text
//! copied key   | revision XOR the previous one | 1 + bytes shared with the previous key | length of the rest | rest |
//! shared key   | revision XOR the previous one | 0 |              the page's next record has the key
//! ```
//!
//! All numbers are varints. The allocator can reuse the memory of a freed record for other sizes only when its neighbours are freed
//! too, which a delete in the order of the keys may do last. So a copy must be small beside its record. Otherwise the entry keeps
//! that record, and needs only a pointer.

use std::mem;
use std::sync::Arc;

use raftkv_api::Record;
use raftkv_api::record::allocation_bytes;
use raftkv_base::Revision;

use super::versions::PastVersion;
use crate::keys::{Keyed, shared_bytes};
use crate::stored::StoredRecord;

/// A search decodes a whole page, and an insertion rewrites one.
pub(super) const PAGE_ENTRIES_MAX: usize = 64;
/// An entry keeps its record unless that record is this many times as large as the copy.
const RECORD_TO_COPY_MIN: u64 = 8;
/// An estimate of the memory of an empty page, with its slot in a tree.
const PAGE_OVERHEAD_BYTES: usize = 128;

/// The revision has replaced an indexed version of the key.
#[derive(Clone, Copy)]
pub(crate) struct IndexEntry<'a> {
    pub key: &'a [u8],
    pub revision: Revision,
    /// A record with this key, which the entry may keep.
    pub record: Option<&'a Record>,
}

impl<'a> IndexEntry<'a> {
    /// `None`: the version is not indexed.
    pub fn from_version(version: PastVersion<'a>) -> Option<IndexEntry<'a>> {
        let replacement = Some(version.replacement()).filter(|replacement| replacement.is_indexed)?;
        let record = if let StoredRecord::Shared(record) = version.record() { Some(record) } else { None };
        Some(IndexEntry { key: version.record().key(), revision: replacement.revision, record })
    }
}

#[derive(Debug)]
pub(crate) struct IndexPage {
    /// The key by which a tree finds the page. It is also the previous key of the first entry.
    start: Box<[u8]>,
    packed: Box<[u8]>,
    records: Box<[Record]>,
    len: usize,
    bytes: u64,
}

impl Keyed for Arc<IndexPage> {
    fn key(&self) -> &[u8] {
        &self.start
    }
}

impl IndexPage {
    pub fn len(&self) -> usize {
        self.len
    }

    /// An estimate of the memory, with the records that the page keeps.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn reader(&self) -> PageReader<'_> {
        PageReader { packed: &self.packed, records: &self.records, key: self.start.to_vec(), revision: Revision::ZERO }
    }
}

pub(crate) struct PageReader<'a> {
    packed: &'a [u8],
    records: &'a [Record],
    key: Vec<u8>,
    revision: Revision,
}

impl PageReader<'_> {
    pub fn next_entry(&mut self) -> Option<IndexEntry<'_>> {
        self.revision.0 ^= take_varint(&mut self.packed)?;
        let mut record = None;
        if let Some(shared) = take_varint(&mut self.packed)?.checked_sub(1) {
            let rest_bytes = take_varint(&mut self.packed)? as usize;
            self.key.truncate(shared as usize);
            self.key.extend_from_slice(self.packed.split_off(..rest_bytes)?);
        } else {
            record = self.records.split_off_first();
            record?.key().clone_into(&mut self.key);
        }
        Some(IndexEntry { key: &self.key, revision: self.revision, record })
    }
}

#[derive(Debug, Default)]
struct OpenPage {
    start: Box<[u8]>,
    packed: Vec<u8>,
    records: Vec<Record>,
    len: usize,
    records_bytes: u64,
    key: Vec<u8>,
    revision: Revision,
}

impl OpenPage {
    fn starting_at(start: &[u8]) -> OpenPage {
        OpenPage { start: start.into(), key: start.to_vec(), ..OpenPage::default() }
    }

    fn push(&mut self, IndexEntry { key, revision, record }: IndexEntry<'_>) {
        push_varint(&mut self.packed, revision.0 ^ self.revision.0);
        let shared = shared_bytes(&self.key, key);
        let rest = &key[shared..];
        let record_bytes = record.map_or(0, |record| allocation_bytes(key.len(), record.value().len()));
        let is_copy_large = rest.len() > size_of::<Record>() && rest.len() as u64 * RECORD_TO_COPY_MIN > record_bytes;
        if let Some(record) = record.filter(|_| is_copy_large) {
            push_varint(&mut self.packed, 0);
            self.records.push(record.clone());
            self.records_bytes += record_bytes;
        } else {
            push_varint(&mut self.packed, shared as u64 + 1);
            push_varint(&mut self.packed, rest.len() as u64);
            self.packed.extend_from_slice(rest);
        }
        key.clone_into(&mut self.key);
        self.revision = revision;
        self.len += 1;
    }

    /// Copies the buffers, because the program's allocator frees nothing when a block shrinks a little.
    fn close(mut self) -> Arc<IndexPage> {
        let own_bytes = PAGE_OVERHEAD_BYTES + self.start.len() + self.packed.len() + size_of_val(&self.records[..]);
        let mut records = Vec::with_capacity(self.records.len());
        records.append(&mut self.records);
        Arc::new(IndexPage {
            start: self.start,
            packed: self.packed[..].into(),
            records: records.into(),
            len: self.len,
            bytes: own_bytes as u64 + self.records_bytes,
        })
    }
}

/// Fills pages with entries, in the order of their arrival. Each page after the first starts at its first key.
#[derive(Debug)]
pub(crate) struct PageWriter {
    pages: Vec<Arc<IndexPage>>,
    open: OpenPage,
    page_entries: usize,
}

impl Default for PageWriter {
    fn default() -> PageWriter {
        PageWriter::new(&[], PAGE_ENTRIES_MAX)
    }
}

impl PageWriter {
    pub fn new(start: &[u8], page_entries: usize) -> PageWriter {
        PageWriter { pages: Vec::new(), open: OpenPage::starting_at(start), page_entries }
    }

    pub fn push(&mut self, entry: IndexEntry<'_>) {
        if self.open.len == self.page_entries {
            self.pages.push(mem::replace(&mut self.open, OpenPage::starting_at(entry.key)).close());
        }
        self.open.push(entry);
    }

    pub fn finish(mut self) -> Vec<Arc<IndexPage>> {
        if self.open.len > 0 {
            self.pages.push(self.open.close());
        }
        self.pages
    }
}

fn push_varint(packed: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        packed.push(number as u8 | 0x80);
        number >>= 7;
    }
    packed.push(number as u8);
}

fn take_varint(packed: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *packed.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    Some(number)
}
