//! Compressed versions in memory. The versions of one step, or of one loaded block, share a buffer that never changes. Pure.
//!
//! A version needs no allocation of its own, frozen copies share the buffers, and a trim frees whole buffers.
//!
//! ```text
//! encoding   | length of the plain value u32 | is a delta u8 | hash of the plain record u64 |
//! entry      | encoding | key | compressed value | create revision | mod revision | version |
//! ```

use std::sync::Arc;

use raftkv_api::RecordParts;
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::record::allocation_bytes;
use raftkv_base::limits::VALUE_BYTES_MAX;

/// An entry without its key and value, and its position in `savings`.
const OVERHEAD_BYTES: usize = 64;

/// Describes a compressed value. History blocks store it too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encoding {
    pub value_bytes: usize,
    /// The value of the successor is the base.
    pub is_delta: bool,
    /// The digest takes this hash, and each read checks its result against it.
    pub hash: u64,
}

impl Encoding {
    pub fn pack(self, into: &mut Vec<u8>) {
        into.raw(&(self.value_bytes as u32).to_be_bytes()).tag(self.is_delta.into()).number(self.hash);
    }

    pub fn unpack(from: &mut Unpacker<'_>) -> Option<Encoding> {
        let value_bytes = u32::from_be_bytes(from.array()?) as usize;
        let encoding = Encoding { value_bytes, is_delta: from.flag()?, hash: from.number()? };
        (1..=VALUE_BYTES_MAX).contains(&value_bytes).then_some(encoding)
    }
}

/// A past version with a compressed value. A clone shares its memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompressedRecord {
    buffer: Arc<[u8]>,
    offset: usize,
}

impl CompressedRecord {
    /// The value of the parts is the compressed one.
    #[inline(never)]
    pub(crate) fn unpack(&self) -> (Encoding, RecordParts<'_>) {
        unpack_entry(Unpacker(&self.buffer[self.offset..])).expect("`BufferBuilder` has packed the entry")
    }

    /// An estimate of the memory that the plain record would take in addition.
    pub(crate) fn saved_bytes(&self) -> u64 {
        let (encoding, parts) = self.unpack();
        // The allocator rounds a buffer up by an eighth on average.
        let mut stored_bytes = (OVERHEAD_BYTES + parts.key.len() + parts.value.len()) as u64 * 9 / 8;
        if parts.create_revision == parts.mod_revision {
            stored_bytes += allocation_bytes(parts.key.len(), 0); // for the list of creations
        }
        allocation_bytes(parts.key.len(), encoding.value_bytes).saturating_sub(stored_bytes)
    }
}

fn unpack_entry(mut from: Unpacker<'_>) -> Option<(Encoding, RecordParts<'_>)> {
    let encoding = Encoding::unpack(&mut from)?;
    let parts = RecordParts {
        key: from.sized()?,
        value: from.sized()?,
        create_revision: from.revision()?,
        mod_revision: from.revision()?,
        version: from.number()?,
    };
    Some((encoding, parts))
}

#[derive(Debug, Default)]
pub(crate) struct BufferBuilder {
    bytes: Vec<u8>,
    offsets: Vec<usize>,
}

impl BufferBuilder {
    /// The value of `parts` is the compressed one.
    pub fn push(&mut self, encoding: Encoding, parts: RecordParts<'_>) {
        self.offsets.push(self.bytes.len());
        encoding.pack(&mut self.bytes);
        self.bytes.sized(parts.key).sized(parts.value);
        self.bytes.number(parts.create_revision.0).number(parts.mod_revision.0).number(parts.version);
    }

    /// The pushed records, in their order.
    pub fn finish(self) -> impl Iterator<Item = CompressedRecord> {
        let buffer = Arc::<[u8]>::from(self.bytes);
        self.offsets.into_iter().map(move |offset| CompressedRecord { buffer: Arc::clone(&buffer), offset })
    }
}
