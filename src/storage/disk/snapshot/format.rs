//! The format of a snapshot file. Pure.
//!
//! ```text
//! block 0 and block 1: the position in this node's log, twice; big-endian:
//!   0                   8             12          16               24         32                              104
//!   | magic "raftkvSS" | version u32 | flags u32 | last index u64 | term u64 | where the log begins (72 bytes) |
//!   104         108
//!   | crc32 u32 | zero ...
//!
//! where the log begins:
//!   0             8            16                               32                                60         64
//!   | segment u64 | batch u64 | entry before: index u64, term u64 | batch before, as in a batch's header | zero u32 |
//!   64                      72
//!   | first batch that counts u64 |
//!
//! chunks, each on a fresh block of 4 KiB:
//!   0          4            8            12          16
//!   | kind u32 | number u32 | length u32 | crc32 u32 | payload | zero ...
//!                from 0       of the       of all before, and of the payload
//!                             payload
//!
//! kind 1, always chunk 0, the state as a whole:
//!   | last index u64 | term u64 | level u32 | cluster time u64, in ms | revision u64 | first readable revision u64 |
//!   | digest u64 | records u64 | index of the members u64 | members, as in a Members entry |
//! kind 2, records in ascending order of their keys:
//!   | key length u16 | value length u32 | create revision u64 | mod revision u64 | version u64 | key | value | ...
//! kind 4, after the records, from format 4 on: the auxiliary state (`kv/auxiliary.rs`). An image has only its leases and lifetimes:
//!   | length u32 | item | ...
//! kind 3, the last chunk: | records u64 |
//!
//! only in a received snapshot, from format 13 on: the sender's history files (`history/mod.rs`), one after the other
//! ```
//!
//! The chunks are the same on every node that holds them, so a node can send them to another. The first two blocks
//! belong to one node. The flag 1 says that the snapshot came from another node and replaced the log. The segment can then
//! begin with batches of the old log, which don't count, and neither do older snapshots. The flag 2 says that the log began
//! after an earlier snapshot when this one was taken. Then the log does not go back to the first entry, even if the first
//! segment is there.
//!
//! A new kind of chunk needs a new feature level. A node that finds an unknown kind does not start.

use std::sync::Arc;

use raftkv_api::RecordParts;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{KEY_BYTES_MAX, SNAPSHOT_CHUNK_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv_base::{EntryId, LogIndex, Members, Revision, Term};
use raftkv_kv::BadRecord;
pub use raftkv_kv::SnapshotAbout;

use crate::wal::map::LogOrigin;
use crate::wal::record::BatchSummary;
use crate::wal::sector::{BLOCK_BYTES, be_u32, be_u64, is_zero};

/// The offsets of the two copies of the head.
pub(super) const HEAD_OFFSETS: [u64; 2] = [0, BLOCK_BYTES];
/// The offset of the first chunk.
pub(super) const HEAD_BYTES: u64 = 2 * BLOCK_BYTES;
pub(in super::super) const CHUNK_HEADER_BYTES: usize = 16;
const RECORD_HEADER_BYTES: usize = 30;
pub(super) const ITEM_HEADER_BYTES: usize = 4;

const MAGIC: &[u8; 8] = b"raftkvSS";
const VERSION: u32 = 1;
const REPLACES_LOG: u32 = 1;
const FOLLOWS_ANOTHER: u32 = 2;
const HEAD_CHECKSUM: usize = 104;
const ABOUT_BYTES: usize = 68;

/// Why a snapshot can't be read.
pub(in super::super) enum Unreadable {
    /// The bytes are not those that were written.
    Damaged(String),
    /// Another version of the program wrote them.
    Unknown(String),
}

fn damaged<T>(what: impl Into<String>) -> Result<T, Unreadable> {
    Err(Unreadable::Damaged(what.into()))
}

// ---- the position in the log -------------------------------------------------------------------------------

/// How a snapshot belongs to this node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Head {
    /// The last entry that the snapshot includes.
    pub last: EntryId,
    /// All entries after `last` are in the log from here on.
    pub origin: LogOrigin,
    /// The snapshot came from another node, and replaced the whole log before `origin`.
    pub replaces_log: bool,
    /// The log began after an earlier snapshot when this one was taken.
    pub follows_another: bool,
}

impl Head {
    /// One block. The file begins with two of them.
    pub fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        block.extend_from_slice(MAGIC);
        block.extend_from_slice(&VERSION.to_be_bytes());
        let flags = [(self.replaces_log, REPLACES_LOG), (self.follows_another, FOLLOWS_ANOTHER)];
        let flags: u32 = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();
        block.extend_from_slice(&flags.to_be_bytes());
        let LogOrigin { segment, batch, entry, previous, counted_from } = self.origin;
        let numbers = [self.last.index.0, self.last.term.0, segment, batch, entry.index.0, entry.term.0];
        numbers.iter().for_each(|number| block.extend_from_slice(&number.to_be_bytes()));
        if let Some(previous) = previous {
            previous.put(&mut block);
        }
        block.resize(HEAD_CHECKSUM - 8, 0);
        block.extend_from_slice(&counted_from.to_be_bytes());
        let checksum = crc32fast::hash(&block);
        block.extend_from_slice(&checksum.to_be_bytes());
        block.resize(BLOCK_BYTES as usize, 0);
        block
    }

    pub(super) fn decode(block: &[u8]) -> Result<Head, Unreadable> {
        if &block[..8] != MAGIC || be_u32(block, HEAD_CHECKSUM) != crc32fast::hash(&block[..HEAD_CHECKSUM]) {
            return damaged("its head fails its checksum or can't be read");
        }
        let version = be_u32(block, 8);
        if version != VERSION {
            return Err(Unreadable::Unknown(format!("it has version {version}, and this program knows {VERSION}")));
        }
        let id = |at| EntryId { index: LogIndex(be_u64(block, at)), term: Term(be_u64(block, at + 8)) };
        let previous = BatchSummary::decode(&block[64..92]).or_else(damaged)?;
        let (segment, batch, counted_from) = (be_u64(block, 32), be_u64(block, 40), be_u64(block, 96));
        let origin = LogOrigin { segment, batch, entry: id(48), previous, counted_from };
        let has = |flag| be_u32(block, 12) & flag != 0;
        let (replaces_log, follows_another) = (has(REPLACES_LOG), has(FOLLOWS_ANOTHER));
        Ok(Head { last: id(16), origin, replaces_log, follows_another })
    }
}

// ---- chunks ------------------------------------------------------------------------------------------------

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum ChunkKind {
    About = 1,
    Records = 2,
    End = 3,
    Auxiliary = 4,
}

impl ChunkKind {
    fn from_number(number: u32) -> Option<ChunkKind> {
        [ChunkKind::About, ChunkKind::Records, ChunkKind::End, ChunkKind::Auxiliary]
            .into_iter()
            .find(|kind| *kind as u32 == number)
    }
}

/// The size of a chunk in the file: whole blocks.
pub(in super::super) fn chunk_extent(payload_bytes: usize) -> u64 {
    ((CHUNK_HEADER_BYTES + payload_bytes) as u64).next_multiple_of(BLOCK_BYTES)
}

/// Makes `chunk` whole. It holds [`CHUNK_HEADER_BYTES`] of any content, and the payload.
pub(super) fn seal_chunk(chunk: &mut Vec<u8>, kind: ChunkKind, number: u32) {
    let length = (chunk.len() - CHUNK_HEADER_BYTES) as u32;
    chunk[..4].copy_from_slice(&(kind as u32).to_be_bytes());
    chunk[4..8].copy_from_slice(&number.to_be_bytes());
    chunk[8..12].copy_from_slice(&length.to_be_bytes());
    let checksum = chunk_checksum(chunk);
    chunk[12..16].copy_from_slice(&checksum.to_be_bytes());
    chunk.resize(chunk.len().next_multiple_of(BLOCK_BYTES as usize), 0);
}

fn chunk_checksum(chunk: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&chunk[..12]);
    hasher.update(&chunk[CHUNK_HEADER_BYTES..]);
    hasher.finalize()
}

/// Reads the length of the payload of a chunk, to know how much to read. The chunk is not checked yet.
pub(in super::super) fn payload_bytes(header: &[u8]) -> Result<usize, Unreadable> {
    let length = be_u32(header, 8) as usize;
    if length > SNAPSHOT_CHUNK_BYTES_MAX {
        return damaged(format!("a chunk says it has {length} bytes, but {SNAPSHOT_CHUNK_BYTES_MAX} is the limit"));
    }
    Ok(length)
}

/// Whether a chunk says that it has records. The chunk is not checked yet.
pub(super) fn announces_records(header: &[u8]) -> bool {
    be_u32(header, 0) == ChunkKind::Records as u32
}

/// Checks a whole chunk, which has `length` bytes of payload, and returns its kind.
fn check_chunk(chunk: &[u8], length: usize, number: u32) -> Result<ChunkKind, Unreadable> {
    let (written, rest) = chunk.split_at(CHUNK_HEADER_BYTES + length);
    let is_intact = be_u32(written, 12) == chunk_checksum(written) && is_zero(rest);
    if !is_intact && !mutant(Guard::ChunkChecked) {
        return damaged(format!("chunk {number} fails its checksum"));
    }
    if be_u32(written, 4) != number {
        return damaged(format!("chunk {} is in the place of chunk {number}", be_u32(written, 4)));
    }
    let kind = be_u32(written, 0);
    let unknown = || Unreadable::Unknown(format!("chunk {number} is of kind {kind}, which this program does not know"));
    ChunkKind::from_number(kind).ok_or_else(unknown)
}

/// The content of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChunkContent {
    /// The first chunk.
    About(SnapshotAbout),
    /// The reader has passed on the records already.
    Records,
    /// Items of the history and the sessions.
    Auxiliary(AuxiliaryItems),
    /// The last chunk says how many records all chunks before it have.
    End { records: u64 },
}

/// The payload of a chunk of the auxiliary state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuxiliaryItems(Vec<u8>);

impl AuxiliaryItems {
    pub fn try_for_each(&self, mut take: impl FnMut(&[u8]) -> Result<(), BadRecord>) -> Result<(), BadRecord> {
        let mut rest = &self.0[..];
        while !rest.is_empty() {
            let length = rest.split_off(..ITEM_HEADER_BYTES).map(|header| be_u32(header, 0) as usize);
            take(length.and_then(|length| rest.split_off(..length)).ok_or(BadRecord::Auxiliary)?)?;
        }
        Ok(())
    }
}

pub(super) fn put_item(out: &mut Vec<u8>, item: &[u8]) {
    out.extend_from_slice(&u32::try_from(item.len()).expect("an item is bounded").to_be_bytes());
    out.extend_from_slice(item);
}

/// Checks and reads chunk `number`. Calls `on_record` for each record in it, whose error says what is wrong with the record.
pub(in super::super) fn read_chunk(
    chunk: &[u8],
    number: u32,
    mut on_record: impl FnMut(RecordParts<'_>) -> Result<(), String>,
) -> Result<ChunkContent, Unreadable> {
    let length = if chunk.len() < CHUNK_HEADER_BYTES { 0 } else { payload_bytes(chunk)? };
    if chunk.len() as u64 != chunk_extent(length) {
        return damaged(format!("chunk {number} has {} bytes, and not {}", chunk.len(), chunk_extent(length)));
    }
    let mut payload = &chunk[CHUNK_HEADER_BYTES..CHUNK_HEADER_BYTES + length];
    match check_chunk(chunk, length, number)? {
        ChunkKind::About => decode_about(payload).map(ChunkContent::About),
        ChunkKind::Records => {
            while !payload.is_empty() {
                on_record(take_record(&mut payload)?).or_else(damaged)?;
            }
            Ok(ChunkContent::Records)
        }
        ChunkKind::Auxiliary => Ok(ChunkContent::Auxiliary(AuxiliaryItems(payload.to_vec()))),
        ChunkKind::End => match <[u8; 8]>::try_from(payload) {
            Ok(records) => Ok(ChunkContent::End { records: u64::from_be_bytes(records) }),
            Err(_) => damaged("its last chunk has a wrong length"),
        },
    }
}

/// Reads the chunks of a state in order, and counts them and their records.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct ChunkSequence {
    /// The number of the next chunk.
    number: u32,
    /// The records so far.
    records: u64,
}

impl ChunkSequence {
    /// Reads the next chunk: see [`read_chunk`].
    pub fn read(
        &mut self,
        chunk: &[u8],
        mut on_record: impl FnMut(RecordParts<'_>) -> Result<(), String>,
    ) -> Result<ChunkContent, Unreadable> {
        let records = &mut self.records;
        let content = read_chunk(chunk, self.number, |record| {
            *records += 1;
            on_record(record)
        })?;
        if let ChunkContent::End { records } = content {
            check_count(self.records, records)?;
        }
        self.number += 1;
        Ok(content)
    }
}

/// Compares the records in all chunks with the number in the last chunk.
pub(super) fn check_count(found: u64, said: u64) -> Result<(), Unreadable> {
    if found == said { Ok(()) } else { damaged(format!("it has {found} records, and its end says {said}")) }
}

// ---- the content of a snapshot -----------------------------------------------------------------------------

/// The first chunk of a snapshot.
pub fn about_chunk(about: &SnapshotAbout) -> Vec<u8> {
    let mut chunk = vec![0; CHUNK_HEADER_BYTES];
    put_about(about, &mut chunk);
    seal_chunk(&mut chunk, ChunkKind::About, 0);
    chunk
}

/// Chunk `number` of a snapshot, with these items of the auxiliary state.
pub fn auxiliary_chunk(number: u32, items: &[Vec<u8>]) -> Vec<u8> {
    let mut chunk = vec![0; CHUNK_HEADER_BYTES];
    items.iter().for_each(|item| put_item(&mut chunk, item));
    seal_chunk(&mut chunk, ChunkKind::Auxiliary, number);
    chunk
}

fn put_about(about: &SnapshotAbout, out: &mut Vec<u8>) {
    let SnapshotAbout { last, level, cluster_time_ms, revision, readable_from, digest, records, members } = about;
    out.extend_from_slice(&last.index.0.to_be_bytes());
    out.extend_from_slice(&last.term.0.to_be_bytes());
    out.extend_from_slice(&level.to_be_bytes());
    for number in [*cluster_time_ms, revision.0, readable_from.0, *digest, *records, members.0.0] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    out.extend_from_slice(&members.1.encode());
}

fn decode_about(payload: &[u8]) -> Result<SnapshotAbout, Unreadable> {
    if payload.len() < ABOUT_BYTES {
        return damaged("its first chunk is too short");
    }
    let (numbers, members) = payload.split_at(ABOUT_BYTES);
    let number = |at| be_u64(numbers, at);
    Ok(SnapshotAbout {
        last: EntryId { index: LogIndex(number(0)), term: Term(number(8)) },
        level: be_u32(numbers, 16),
        cluster_time_ms: number(20),
        revision: Revision(number(28)),
        readable_from: Revision(number(36)),
        digest: number(44),
        records: number(52),
        members: (LogIndex(number(60)), Arc::new(Members::decode(members).or_else(damaged)?)),
    })
}

pub(super) fn record_bytes(record: RecordParts<'_>) -> usize {
    RECORD_HEADER_BYTES + record.key.len() + record.value.len()
}

pub(super) fn put_record(out: &mut Vec<u8>, record: RecordParts<'_>) {
    let RecordParts { key, value, create_revision, mod_revision, version } = record;
    out.extend_from_slice(&u16::try_from(key.len()).expect("a key is bounded").to_be_bytes());
    out.extend_from_slice(&u32::try_from(value.len()).expect("a value is bounded").to_be_bytes());
    for number in [create_revision.0, mod_revision.0, version] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

/// Takes the first record off `payload`, which must not be empty.
fn take_record<'a>(payload: &mut &'a [u8]) -> Result<RecordParts<'a>, Unreadable> {
    let Some((header, rest)) = payload.split_at_checked(RECORD_HEADER_BYTES) else {
        return damaged("a record ends early");
    };
    let key_bytes = usize::from(u16::from_be_bytes([header[0], header[1]]));
    let value_bytes = be_u32(header, 2) as usize;
    if key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
        return damaged(format!("a record has a key of {key_bytes} bytes and a value of {value_bytes}"));
    }
    let Some((bytes, rest)) = rest.split_at_checked(key_bytes + value_bytes) else {
        return damaged("a record ends early");
    };
    *payload = rest;
    let (key, value) = bytes.split_at(key_bytes);
    let revision = |at| Revision(be_u64(header, at));
    Ok(RecordParts {
        key,
        value,
        create_revision: revision(6),
        mod_revision: revision(14),
        version: be_u64(header, 22),
    })
}
