//! Joins the components to the store. Only this module sees the fields of [`Store`].
//!
//! Only the consensus thread writes. Other threads read under the lock of `reads::Served`.
//!
//! | file | content |
//! |---|---|
//! | this one | the components; the level and the time; work that leaves the state as it is |
//! | `entries` | the steps of each command of a log entry: its caller, its rights, its session |
//! | `offline` | applies commands outside a running node |
//! | `commands`, `single_key` | pass a command to the components that it concerns |
//! | `settling` | works the backlog off; frees the memory of large trims |
//! | `view` | reads |
//! | `freezing`, `builder` | collect the components for a snapshot, and fill them from a snapshot |

pub(crate) mod builder;
mod commands;
mod entries;
mod freezing;
mod offline;
mod settling;
mod single_key;
pub(crate) mod view;

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::protobuf::LoggedEnvelope;
use raftkv_base::limits::{LEAN_STORAGE_LEVEL, REDIS_ONLY_LEVEL, TRANSACTIONS_LEVEL};

use self::view::View;
use super::access::AccessState;
use super::backlog::Backlog;
use super::defragmentation::Defragmentation;
use super::entry_context::EntryContext;
use super::expiry::tables::Expiries;
use super::hidden_work::HiddenWork;
use super::history::History;
use super::history::compression::compressor::CompressedBatch;
use super::history::deletes::DeleteAllowance;
use super::history::refill::HistoryRefill;
use super::key_lists::StagedLists;
use super::key_writer::KeyWriter;
use super::records::{ChangeCounts, Records};
use super::redis_only::RedisOnly;
use super::retention::Retention;
use super::revisions::Revisions;
use super::sessions::Sessions;
use super::urls::AnnouncedUrls;

/// Raft's replicated state machine: each node applies the same log to its own store. A store starts empty, at revision 0.
///
/// The store uses multi-version concurrency control (MVCC). Each change gets a revision, and the history keeps the replaced
/// versions for reads at past revisions. Client sessions make retries idempotent, so a numbered write takes effect exactly once.
#[derive(Debug, Default)]
pub struct Store {
    // Snapshots and the digest cover these components.
    records: Records,
    revisions: Revisions,
    expiries: Expiries,
    sessions: Sessions,
    access: AccessState,
    staged: StagedLists,
    retention: Retention,
    urls: AnnouncedUrls,
    redis_only: RedisOnly,

    context: EntryContext,
    backlog: Option<Box<Backlog>>,
    work: HiddenWork,
    /// See [`Store::take_messages`].
    messages: Vec<(Bytes, Bytes)>,
    /// Each frozen copy of this state has a clone.
    copies: Arc<()>,
}

impl Store {
    pub fn new() -> Store {
        Store::default()
    }

    /// A read-only view of the current state.
    #[inline]
    pub fn view(&self) -> View<'_> {
        View::new(self)
    }

    /// Once this call is inlined, the writer costs nothing, because its references are offsets into the store.
    #[inline(always)]
    fn writer(&mut self) -> KeyWriter<'_> {
        let Store { records, revisions, expiries, access, context, work, .. } = self;
        KeyWriter::new(records, revisions, expiries, access.quotas_mut(), context, work)
    }

    /// Applies an entry that announces a feature level.
    pub fn on_level(&mut self, level: u32) {
        self.context.on_level(level);
        if level >= TRANSACTIONS_LEVEL {
            self.revisions.begin_history();
        }
        if level >= LEAN_STORAGE_LEVEL {
            self.settle();
            if let Some(history) = self.revisions.history_mut() {
                history.fix_digest_origin();
            }
        }
    }

    /// Takes the cluster time of the entry whose commands follow.
    #[inline]
    pub fn on_time(&mut self, cluster_time_ms: u64) {
        self.context.on_time(cluster_time_ms);
    }

    /// Takes the date of the entry whose commands follow.
    #[inline]
    pub fn on_date(&mut self, date_ms: u64) {
        self.context.on_date(date_ms);
    }

    /// Takes all fields of the envelope whose commands follow.
    #[inline]
    pub fn on_envelope(&mut self, envelope: &LoggedEnvelope<'_>) {
        self.on_time(envelope.cluster_time_ms);
        self.on_date(envelope.date_ms);
        if envelope.is_from_redis && self.context.level() >= REDIS_ONLY_LEVEL {
            self.settle();
            self.context.on_entry_from_redis();
            self.redis_only.on_entry_from_redis(self.records.tree());
        }
    }

    /// Counts the work that the size of the commands does not show, in keys: ranges, trims and large stored values. The
    /// count is no part of the state.
    #[inline]
    pub fn hidden_work(&self) -> u64 {
        self.work.keys()
    }

    #[inline]
    pub fn change_counts(&self) -> ChangeCounts {
        self.records.change_counts()
    }

    /// Grows by the plain size of each new value. Subtract two results to get the bytes that were written between them.
    pub fn written_bytes(&self) -> u64 {
        self.records.bytes() + self.revisions.history().map_or(0, History::added_bytes)
    }

    /// The channels and messages that the commands since the last call have published. They are no part of the state.
    #[inline]
    pub fn take_messages(&mut self) -> Vec<(Bytes, Bytes)> {
        mem::take(&mut self.messages)
    }

    /// Frees the memory for the state of a snapshot. The users stay, so that the node is protected until that state is loaded.
    pub fn take_data(&mut self) -> Store {
        let access = mem::take(&mut self.access);
        mem::replace(self, Store { access, ..Store::default() })
    }

    /// Whether a frozen copy exists. Then every write needs memory, because the copy keeps the old record.
    pub fn has_copies(&self) -> bool {
        Arc::strong_count(&self.copies) > 1
    }

    /// Does the next step of `pass`. Call it only while no frozen copy exists, because the copy keeps the old records.
    /// Returns the memory of the moved records.
    pub fn defragment(&mut self, pass: &mut Defragmentation) -> u64 {
        pass.step(&mut self.records, &mut self.revisions)
    }

    /// The share of the current records that `pass` has moved, in percent.
    pub fn defragmented_percent(&self, pass: &Defragmentation) -> u32 {
        pass.moved_percent(self.records.tree())
    }

    /// Frees the plain records of `batch`. The state does not change.
    pub fn take_compressed(&mut self, batch: CompressedBatch) {
        let history = self.revisions.history_mut().expect("the batch comes from the history");
        history.take_compressed(batch, self.records.maker_mut());
    }

    /// Evicts the oldest versions of this node's history towards `bytes_max`, but only about `count_max` of them. The state does not
    /// change. Returns whether it has evicted any.
    pub fn evict_history(&mut self, bytes_max: u64, count_max: usize) -> bool {
        self.is_settled() && self.evictable_history().is_some_and(|history| history.evict(bytes_max, count_max))
    }

    /// Lets the deletes of ranges, lists and expired keys take `bytes` of further memory. Beyond that, they evict versions, unless the
    /// history has at most `history_bytes_min`. The state does not depend on this call.
    pub fn allow_deletes(&mut self, bytes: u64, history_bytes_min: u64) {
        let (bytes, has_copies) = (bytes.try_into().unwrap_or(i64::MAX), self.has_copies());
        if let Some(history) = self.evictable_history() {
            history.allow_deletes(DeleteAllowance { bytes, history_bytes_min, has_copies });
        }
    }

    /// `None`: the digest needs each past version at this feature level.
    fn evictable_history(&mut self) -> Option<&mut History> {
        self.revisions.history_mut().filter(|_| self.context.level() >= LEAN_STORAGE_LEVEL)
    }

    /// Follows [`RefillProgress::Ready`](crate::RefillProgress::Ready). The state does not change.
    pub fn take_refilled(&mut self, refill: &mut HistoryRefill) {
        self.revisions.history_mut().expect("the refill comes from the history").take_refilled(refill);
    }
}

#[cfg(test)]
mod tests;
