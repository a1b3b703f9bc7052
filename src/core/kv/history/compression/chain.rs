//! Reads a compressed version through its chain of deltas. Pure.
//!
//! A start loads compressed versions without decompressing them. So a read trusts none of their bytes, and checks its result
//! against the hash of the record. A version that fails counts as compacted.

use raftkv_api::{Record, RecordMaker, RecordParts};
use raftkv_base::Revision;

use super::buffer::CompressedRecord;
use super::codec;
use crate::digest;
use crate::history::INDEX_STRIDE;
use crate::store::view::{RevisionError, View};
use crate::stored::{PlainRecord, StoredRecord, Version};

/// Decompressing this many bytes takes as long as one visit of a key.
const VISIT_BYTES: usize = 1024;
/// All values up to this length are in one size class. Each further power of two ends another class.
const FIRST_CLASS_BYTES: usize = 16 * 1024;
/// The plain size of a chain, unless it has only [`LINKS_MIN`] versions.
const CHAIN_BYTES_MAX: usize = 2 * 1024 * 1024;
const LINKS_MIN: usize = 4;

/// Whether a version that is not indexed may be a delta against its `successor`. The rule reads only the two records, so the bound
/// on a chain holds across restarts and nodes. A chain stays within one size class, so a small answer never costs large values.
pub(super) fn may_be_delta(record: &Record, successor: StoredRecord<'_>) -> bool {
    let class_of = |value_bytes: usize| value_bytes.max(FIRST_CLASS_BYTES).next_power_of_two();
    let class_bytes = class_of(record.value().len());
    let links_max = (CHAIN_BYTES_MAX / class_bytes).max(LINKS_MIN) as u64;
    class_of(successor.value_bytes()) == class_bytes
        && record.version() / links_max == successor.without_value().version / links_max
}

/// All that is needed to decompress one version. It shares the history's memory, and outlives the lock of the state.
#[derive(Debug)]
pub struct DeltaChain {
    /// `None`: the first link stands alone.
    base: Option<Record>,
    /// The wanted version comes last.
    links: Vec<CompressedRecord>,
    /// The revision that has replaced the wanted version.
    replaced: Revision,
}

impl DeltaChain {
    /// The memory that the chain does not share.
    pub fn held_bytes(&self) -> usize {
        size_of::<DeltaChain>() + self.links.capacity() * size_of::<CompressedRecord>()
    }

    /// The work of [`DeltaChain::decompress`].
    pub fn visits(&self) -> usize {
        self.links.iter().map(|link| link.unpack().0.value_bytes / VISIT_BYTES).sum()
    }

    pub fn decompress(&self) -> Result<Record, RevisionError> {
        let damaged = RevisionError::Compacted { asked: self.replaced.prev(), oldest: self.replaced };
        if self.links.len() as u64 > INDEX_STRIDE {
            return Err(damaged);
        }
        let (mut value, mut successor) = (Vec::new(), Vec::new());
        let mut plain_base = self.base.as_ref().map(Record::value);
        for link in &self.links {
            let (encoding, parts) = link.unpack();
            std::mem::swap(&mut value, &mut successor);
            value.resize(encoding.value_bytes, 0);
            codec::decompress(parts.value, plain_base.take().unwrap_or(&successor), &mut value).ok_or(damaged)?;
        }
        let (encoding, parts) = self.links.last().ok_or(damaged)?.unpack();
        let parts = RecordParts { value: &value, ..parts };
        if digest::hash(parts) == encoding.hash { Ok(RecordMaker::default().restore(parts)) } else { Err(damaged) }
    }
}

impl<'a> View<'a> {
    /// The record of `version` with its value. Adds the work of a decompression to `visits`.
    #[inline]
    pub fn plain(self, version: Version<'a>, visits: &mut usize) -> Result<PlainRecord<'a>, RevisionError> {
        match version.record {
            StoredRecord::Shared(record) => Ok(PlainRecord::Shared(record)),
            StoredRecord::Copied(parts) => Ok(PlainRecord::Copied(parts)),
            StoredRecord::Compressed(_) => self.decompress(version, visits).map(PlainRecord::Decompressed),
        }
    }

    #[cold]
    fn decompress(self, version: Version<'a>, visits: &mut usize) -> Result<Record, RevisionError> {
        let chain = self.chain_of(version, visits).expect("the version is compressed");
        *visits += chain.visits();
        chain.decompress()
    }

    /// `None`: the version is plain. Adds its work to `visits`.
    pub fn chain_of(self, version: Version<'a>, visits: &mut usize) -> Option<DeltaChain> {
        let StoredRecord::Compressed(wanted) = version.record else { return None };
        let replaced = version.replacement?.revision;
        let (encoding, RecordParts { key, .. }) = wanted.unpack();
        let mut base = None;
        let mut links = Vec::new();
        if encoding.is_delta {
            self.history()?.walk_back(key, self.get(key), replaced, visits, |later| match later.record {
                StoredRecord::Compressed(link) => {
                    if !link.unpack().0.is_delta {
                        base = None;
                        links.clear();
                    }
                    links.push(link.clone());
                }
                StoredRecord::Shared(record) => {
                    base = Some(PlainRecord::Shared(record));
                    links.clear();
                }
                StoredRecord::Copied(parts) => {
                    base = Some(PlainRecord::Copied(parts));
                    links.clear();
                }
            });
        }
        links.push(wanted.clone());
        Some(DeltaChain { base: base.map(|base| base.into_record(&mut RecordMaker::default())), links, replaced })
    }
}
