//! Chooses the past versions that are worth compressing, and compresses them in steps, the oldest first. Pure.
//!
//! A flood of writes replaces a *short* history within a second, so a version must first reach an age. A *long* history would fill
//! the memory meanwhile, so only its newest bytes wait. Watches read those for their previous values.
//!
//! [`HistoryCompressor::step`] does the work, and only reads the state. `Store::take_compressed` then swaps the records.

use raftkv_api::{Record, RecordMaker, RecordParts};
use raftkv_base::limits::{HISTORY_BYTES, LEAN_STORAGE_LEVEL};

use super::COMPRESSED_VALUE_BYTES_MIN;
use super::back_off::BackOffTable;
use super::buffer::{BufferBuilder, CompressedRecord, Encoding};
use super::chain::may_be_delta;
use super::codec::Encoder;
use crate::digest;
use crate::history::{History, PastVersions, Replacement};
use crate::store::view::View;
use crate::stored::{PlainRecord, StoredRecord};

/// One visit of a version takes as long as compressing this many bytes.
const VISIT_BYTES: usize = 128;

/// When a node compresses a past version. All sizes are plain ones.
#[derive(Clone, Copy, Debug)]
pub struct CompressionPolicy {
    /// A version is due this long after it was replaced.
    pub plain_age_s: u64,
    /// A history is long above this size, and also once a client has compacted it.
    pub short_history_bytes: u64,
    /// In a long history, a version is also due once the later versions have this size.
    pub plain_tail_bytes: u64,
    /// A step ends after the version that reaches this much work.
    pub step_bytes: usize,
}

impl Default for CompressionPolicy {
    fn default() -> CompressionPolicy {
        CompressionPolicy {
            plain_age_s: 10,
            // Trims lag behind a flood.
            short_history_bytes: HISTORY_BYTES / 2 * 3,
            plain_tail_bytes: 4 * 1024 * 1024,
            step_bytes: 256 * 1024,
        }
    }
}

impl CompressionPolicy {
    /// For a node whose options allow a history of `bytes_max`.
    pub fn for_history_of(bytes_max: u64) -> CompressionPolicy {
        let usual = CompressionPolicy::default();
        if bytes_max > usual.short_history_bytes {
            CompressionPolicy { short_history_bytes: 0, ..usual }
        } else {
            usual
        }
    }
}

#[derive(Debug)]
pub struct HistoryCompressor {
    policy: CompressionPolicy,
    records: RecordCompressor,
}

/// Compresses single records, and backs off from those that don't shrink.
#[derive(Debug, Default)]
pub(super) struct RecordCompressor {
    encoder: Encoder,
    back_offs: BackOffTable,
}

/// The result of one step. The store must take it before any other change.
#[derive(Debug)]
pub struct CompressedBatch {
    /// With their positions in the queue.
    records: Vec<(usize, CompressedRecord)>,
    /// The offset at which the next step begins.
    end: u64,
    /// The plain size of the versions that the step has passed.
    pub passed_bytes: u64,
    /// More versions may be due.
    pub is_full: bool,
}

/// The versions of a store that may have work for the compressor.
fn untried_versions(view: View<'_>) -> Option<&PastVersions> {
    let versions = &view.history()?.versions;
    (!versions.untried().is_empty() && view.level() >= LEAN_STORAGE_LEVEL).then_some(versions)
}

impl HistoryCompressor {
    pub fn new(policy: CompressionPolicy) -> HistoryCompressor {
        HistoryCompressor { policy, records: RecordCompressor::default() }
    }

    pub fn policy(&self) -> CompressionPolicy {
        self.policy
    }

    /// The size of the versions that are due whatever their age. `None`: the history is short, or no version waits.
    pub fn overdue_bytes(&self, view: View<'_>) -> Option<u64> {
        let versions = untried_versions(view)?;
        let is_long = view.compacted().is_some() || versions.bytes_from(0) > self.policy.short_history_bytes;
        let tail_offset = versions.end_offset().saturating_sub(self.policy.plain_tail_bytes);
        is_long.then(|| tail_offset.min(versions.untried().end).saturating_sub(versions.untried().start))
    }

    /// Compresses the next versions that are due at the cluster time `now_s`. `None`: no version is due.
    pub fn step(&mut self, view: View<'_>, now_s: u64) -> Option<CompressedBatch> {
        let versions = untried_versions(view).filter(|_| view.is_settled())?;
        let untried = versions.untried();
        let overdue_end = untried.start + self.overdue_bytes(view).unwrap_or(0);
        let mut at = versions.partition_point(|version| version.offset() < untried.start);
        let mut buffer = BufferBuilder::default();
        let mut positions = Vec::new();
        let mut work_bytes = 0;
        for version in versions.iter_from(at).take_while(|version| version.offset() < untried.end) {
            let age_s = now_s.saturating_sub(version.replacement().time_s.into());
            let is_due = version.offset() < overdue_end || age_s >= self.policy.plain_age_s;
            if !is_due || work_bytes >= self.policy.step_bytes {
                break;
            }
            if let StoredRecord::Shared(record) = version.record()
                && let Some((encoding, value)) = self.compress(view, record, version.replacement(), &mut work_bytes)
            {
                buffer.push(encoding, RecordParts { value, ..record.parts() });
                positions.push(at);
            }
            work_bytes += VISIT_BYTES;
            at += 1;
        }
        let end = versions.offset_of(at);
        (end > untried.start).then(|| CompressedBatch {
            records: positions.into_iter().zip(buffer.finish()).collect(),
            end,
            passed_bytes: end - untried.start,
            is_full: work_bytes >= self.policy.step_bytes,
        })
    }

    /// `None`: the record stays plain.
    fn compress(
        &mut self,
        view: View<'_>,
        record: &Record,
        replacement: Replacement,
        work_bytes: &mut usize,
    ) -> Option<(Encoding, &[u8])> {
        self.records.compress(record.parts(), || {
            let mut visits = 0;
            let base = find_base(view, record, replacement, &mut visits);
            *work_bytes += record.value().len() + visits * VISIT_BYTES;
            base
        })
    }
}

impl RecordCompressor {
    /// Calls `base` only if it tries the record. `None`: the record stays plain.
    pub fn compress<'a>(
        &mut self,
        record: RecordParts<'_>,
        base: impl FnOnce() -> Option<PlainRecord<'a>>,
    ) -> Option<(Encoding, &[u8])> {
        let value_bytes = record.value.len();
        if value_bytes < COMPRESSED_VALUE_BYTES_MIN {
            return None;
        }
        let back_off = self.back_offs.of_key(record.key);
        if back_off.take_skip() {
            return None;
        }
        let base = base();
        let base_value = base.as_ref().map(|base| base.parts().value).unwrap_or_default();
        let Some(compressed) = self.encoder.compress(record.value, base_value) else {
            back_off.on_failure();
            return None;
        };
        back_off.on_success();
        Some((Encoding { value_bytes, is_delta: base.is_some(), hash: digest::hash(record) }, compressed))
    }
}

/// `None`: the record must stand alone. A read begins its walk at an indexed version, and each deleted version is indexed.
fn find_base<'a>(
    view: View<'a>,
    record: &Record,
    replacement: Replacement,
    visits: &mut usize,
) -> Option<PlainRecord<'a>> {
    if replacement.is_indexed {
        return None;
    }
    let successor = view.version_at(record.key(), replacement.revision, visits)?;
    if may_be_delta(record, successor.record) { view.plain(successor, visits).ok() } else { None }
}

impl History {
    /// Replaces the plain records of `batch` by the compressed ones.
    pub(crate) fn take_compressed(&mut self, batch: CompressedBatch, maker: &mut RecordMaker) {
        for (at, record) in batch.records {
            let parts = StoredRecord::Compressed(&record).without_value();
            if parts.create_revision == parts.mod_revision {
                self.share_creation(&maker.restore(parts));
            }
            self.versions.set_compressed(at, record);
        }
        self.versions.mark_tried_before(batch.end);
    }

    /// Grows by the plain size of each version that the history gets.
    pub(crate) fn added_bytes(&self) -> u64 {
        self.versions.end_offset()
    }
}
