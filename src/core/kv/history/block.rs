//! *History blocks*: the form in which past versions leave a node's memory, from `LEAN_STORAGE_LEVEL` on. Pure.
//!
//! ```text
//! | 24 | after | total before u64 | length | version | length | version | ... | total after u64 |
//!
//! compressed version   | 25 | checksum of the rest u64 | encoding | item, with the compressed value |
//! ```
//!
//! A plain version has the form of its item in `auxiliary`. The totals are the running digest over all past versions of the cluster. So a
//! block checks itself, and shows which block it follows. All versions before the block were replaced at the revision `after` or earlier.
//! A block adds nothing to the digest of a state.
//!
//! A compressed version travels as it is: see `compression`. Its encoding has the hash for the totals, and XXH3 guards its bytes.

use std::sync::Arc;

use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::{Record, RecordParts};
use raftkv_base::Revision;
use xxhash_rust::xxh3::xxh3_64;

use super::compression::buffer::{BufferBuilder, CompressedRecord, Encoding};
use super::compression::tail::PlainTail;
use super::{PastVersions, Replacement};
use crate::auxiliary::{self, COMPRESSED_VERSION, HISTORY_BLOCK};
use crate::digest::{self, Digest};
use crate::records::builder::BadRecord;
use crate::stored::StoredRecord;
use crate::tree::Tree;

/// Only a block with a single version is larger. Four blocks fit one chunk of a snapshot.
const BLOCK_BYTES: usize = 63 * 1024;

/// The versions of an intact block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySpan {
    /// The block holds no version that was replaced earlier. A large revision can span several blocks.
    pub after: Revision,
    /// The revision that has replaced the last version.
    pub until: Revision,
    pub versions: usize,
}

/// A decoded and checked block.
pub struct HistoryBlock<'a> {
    pub(super) after: Revision,
    pub(super) total_before: Digest,
    pub(super) versions: Vec<BlockVersion<'a>>,
}

pub(super) struct BlockVersion<'a> {
    pub replacement: Replacement,
    pub parts: RecordParts<'a>,
    /// `None`: the value of `parts` is plain.
    pub encoding: Option<Encoding>,
    pub hash: u64,
    pub total_before: Digest,
}

impl<'a> HistoryBlock<'a> {
    pub fn has_tag_of(item: &[u8]) -> bool {
        item.first() == Some(&HISTORY_BLOCK)
    }

    pub fn check(item: &[u8]) -> Result<HistorySpan, BadRecord> {
        let HistoryBlock { after, versions, .. } = HistoryBlock::unpack(item).ok_or(BadRecord::Auxiliary)?;
        let until = versions.last().ok_or(BadRecord::Auxiliary)?.replacement.revision;
        Ok(HistorySpan { after, until, versions: versions.len() })
    }

    pub(crate) fn unpack(item: &'a [u8]) -> Option<HistoryBlock<'a>> {
        let (content, total_after) = item.strip_prefix(&[HISTORY_BLOCK])?.split_last_chunk()?;
        let mut from = Unpacker(content);
        let after = from.revision()?;
        let total_before = Digest::from_bytes(from.array()?);
        let mut total = total_before;
        let mut versions = Vec::new();
        let mut last_position: (Revision, &[u8]) = (after, &[]);
        while !from.0.is_empty() {
            let (encoding, item) = split_encoding(from.sized()?)?;
            let (replacement, parts) = auxiliary::unpack_version(item)?;
            BadRecord::check(parts, Revision(replacement.revision.0.checked_sub(1)?), None).ok()?;
            last_position = Some((replacement.revision, parts.key)).filter(|position| *position > last_position)?;
            let hash = encoding.map_or_else(|| digest::hash(parts), |encoding| encoding.hash);
            versions.push(BlockVersion { replacement, parts, encoding, hash, total_before: total });
            total = total.plus(auxiliary::version_digest(replacement, hash));
        }
        (total == Digest::from_bytes(*total_after)).then_some(HistoryBlock { after, total_before, versions })
    }

    /// One record for each version with an encoding.
    pub(super) fn compressed_records(&self) -> impl Iterator<Item = CompressedRecord> + use<> {
        let mut buffer = BufferBuilder::default();
        for version in &self.versions {
            if let Some(encoding) = version.encoding {
                buffer.push(encoding, version.parts);
            }
        }
        buffer.finish()
    }
}

/// Turns an `item` with a compressed value into a compressed version.
fn add_encoding(encoding: Encoding, item: &mut Vec<u8>) {
    let mut rest = Vec::with_capacity(size_of::<Encoding>() + item.len());
    encoding.pack(&mut rest);
    rest.append(item);
    item.tag(COMPRESSED_VERSION).number(xxh3_64(&rest)).raw(&rest);
}

/// The encoding and the item of a version. `None`: it is damaged.
fn split_encoding(version: &[u8]) -> Option<(Option<Encoding>, &[u8])> {
    let mut from = Unpacker(version);
    if from.tag()? != COMPRESSED_VERSION {
        return Some((None, version));
    }
    if from.number()? != xxh3_64(from.0) {
        return None;
    }
    Some((Some(Encoding::unpack(&mut from)?), from.0))
}

/// A copy of the past versions that never changes. [`Frozen::take_history`](crate::Frozen::take_history) makes it.
#[derive(Debug)]
pub struct FrozenHistory {
    versions: PastVersions,
    oldest: Revision,
    revision: Revision,
    after: Revision,
    /// `None`: the blocks take each version as it is.
    tail: Option<Box<PlainTail>>,
    /// See [`Store::has_copies`](crate::Store::has_copies). A defragmentation would duplicate these versions.
    _counted: Arc<()>,
}

impl FrozenHistory {
    pub(crate) fn new(versions: PastVersions, oldest: Revision, revision: Revision, counted: Arc<()>) -> FrozenHistory {
        FrozenHistory { versions, oldest, revision, after: oldest, tail: None, _counted: counted }
    }

    /// Lets [`FrozenHistory::next_block`] compress the plain tail. `current` has the records of the same state.
    pub(crate) fn compressing_tail(self, current: &Tree<Record>) -> FrozenHistory {
        FrozenHistory { tail: PlainTail::new(&self.versions, current).map(Box::new), ..self }
    }

    /// All versions were replaced after this revision.
    pub fn oldest(&self) -> Revision {
        self.oldest
    }

    /// The revision of the state.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The next block begins after this revision.
    pub fn after(&self) -> Revision {
        self.after
    }

    /// Leaves out the versions that were replaced up to `revision`. A trim of the store can then free their memory.
    pub fn skip_until(&mut self, revision: Revision) {
        let skipped = self.versions.partition_point(|version| version.replacement().revision <= revision);
        self.drop_front(skipped);
        self.after = self.after.max(revision);
    }

    /// Applies a later trim of the store.
    pub fn trim(&mut self, oldest: Revision) {
        self.oldest = oldest.clamp(self.oldest, self.revision);
        self.skip_until(self.oldest);
    }

    /// Also frees as many versions as the block has. [`FrozenHistory::free_some`] frees the rest.
    pub fn next_block(&mut self) -> Option<Vec<u8>> {
        if let Some(tail) = &mut self.tail {
            tail.compress_front(&mut self.versions, BLOCK_BYTES);
        }
        let (block, span) = self.block_at(0)?;
        self.after = span.until;
        self.drop_front(span.versions);
        Some(block)
    }

    /// Frees at most `count` versions. Returns true if none is left. Take no further blocks after it.
    pub fn free_some(&mut self, count: usize) -> bool {
        self.drop_front(count);
        self.versions.is_empty()
    }

    fn drop_front(&mut self, count: usize) {
        self.versions.drop_front(count);
        if let Some(tail) = &mut self.tail {
            tail.drop_before(self.versions.offset_of(0));
        }
    }

    pub(crate) fn block_at(&self, position: usize) -> Option<(Vec<u8>, HistorySpan)> {
        self.versions.get(position)?;
        Some(pack_block(&self.versions, self.after, position))
    }
}

/// The block that begins at `position`. Its versions were replaced after the revision `after`.
pub(super) fn pack_block(versions: &PastVersions, after: Revision, position: usize) -> (Vec<u8>, HistorySpan) {
    let previous = position.checked_sub(1).and_then(|previous| versions.get(previous));
    let after = previous.map_or(after, |version| after.max(version.replacement().revision));
    let mut span = HistorySpan { after, until: after, versions: 0 };
    let mut block = Vec::with_capacity(BLOCK_BYTES + 32);
    block.tag(HISTORY_BLOCK).number(after.0).raw(&versions.total_before(position).to_bytes());
    let mut item = Vec::new();
    for version in versions.iter_from(position) {
        auxiliary::pack_version(version.replacement(), version.record().stored_parts(), &mut item);
        if let StoredRecord::Compressed(record) = version.record() {
            add_encoding(record.unpack().0, &mut item);
        }
        if span.versions > 0 && block.len() + item.len() > BLOCK_BYTES {
            break;
        }
        block.sized(&item);
        span.until = version.replacement().revision;
        span.versions += 1;
    }
    block.raw(&versions.total_before(position + span.versions).to_bytes());
    (block, span)
}
