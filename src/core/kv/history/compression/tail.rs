//! Compresses the *plain tail* of a frozen history: the versions that the store's compressor has not tried yet. Pure.
//!
//! History files are written once, and a start loads each version in its stored form. With a plain tail from each snapshot, the files
//! and the memory after a start would far exceed the budgets, which count compressed bytes.
//!
//! A history without any compressed version keeps its tail plain. Its values don't shrink, or trims drop them before they are due.

use std::collections::{BTreeMap, VecDeque};

use raftkv_api::{Record, RecordParts};

use super::COMPRESSED_VALUE_BYTES_MIN;
use super::buffer::BufferBuilder;
use super::chain::may_be_delta;
use super::compressor::RecordCompressor;
use crate::history::PastVersions;
use crate::stored::{PlainRecord, StoredRecord};
use crate::tree::Tree;

#[derive(Debug)]
pub(crate) struct PlainTail {
    /// Ascending.
    untried: VecDeque<UntriedVersion>,
    compressor: RecordCompressor,
}

#[derive(Debug)]
struct UntriedVersion {
    offset: u64,
    /// `None`: the version must stand alone, or its successor is small or compressed.
    base: Option<Record>,
}

impl PlainTail {
    /// Picks the bases now, so that the `current` records can be freed before the history is written. `None`: the tail stays plain.
    pub fn new(versions: &PastVersions, current: &Tree<Record>) -> Option<PlainTail> {
        let offsets = versions.untried();
        if offsets.is_empty() || versions.saved_bytes_from(0) == 0 {
            return None;
        }
        let position_of = |offset: u64| versions.partition_point(|version| version.offset() < offset);
        let mut successors = BTreeMap::new();
        let mut untried = VecDeque::new();
        for version in (position_of(offsets.start)..position_of(offsets.end)).rev().filter_map(|at| versions.get(at)) {
            if let StoredRecord::Shared(record) = version.record()
                && record.value().len() >= COMPRESSED_VALUE_BYTES_MIN
            {
                let replacement = version.replacement();
                let later = successors.insert(record.key(), record).or_else(|| current.get(record.key()));
                let base = later
                    .filter(|later| !replacement.is_indexed && later.mod_revision() == replacement.revision)
                    .filter(|successor| may_be_delta(record, StoredRecord::Shared(successor)));
                untried.push_front(UntriedVersion { offset: version.offset(), base: base.cloned() });
            }
        }
        Some(PlainTail { untried, compressor: RecordCompressor::default() })
    }

    /// Frees the bases of the versions before `offset`.
    pub fn drop_before(&mut self, offset: u64) {
        self.untried.drain(..self.untried.partition_point(|version| version.offset < offset));
    }

    /// Compresses the first `versions`, until their keys and stored values exceed `bytes`.
    pub fn compress_front(&mut self, versions: &mut PastVersions, bytes: usize) {
        let mut buffer = BufferBuilder::default();
        let mut positions = Vec::new();
        let mut stored_bytes = 0;
        for (at, version) in versions.iter_from(0).enumerate() {
            let Some(next) = self.untried.front().filter(|_| stored_bytes <= bytes) else { break };
            let mut parts = version.record().stored_parts();
            if next.offset == version.offset() {
                let base = self.untried.pop_front().and_then(|untried| untried.base);
                if let Some((encoding, value)) =
                    self.compressor.compress(parts, || base.as_ref().map(PlainRecord::Shared))
                {
                    parts = RecordParts { value, ..parts };
                    buffer.push(encoding, parts);
                    positions.push(at);
                }
            }
            stored_bytes += parts.key.len() + parts.value.len();
        }
        for (at, record) in positions.into_iter().zip(buffer.finish()) {
            versions.set_compressed(at, record);
        }
    }
}
