//! The key-value state machine. [`Store::apply_all`] changes the state, and
//! [`Store::view`] reads it. [`Store::freeze`] gives a copy that another thread can read, and [`StoreBuilder`] makes a
//! store from such a copy. [`Store::on_level`] and [`Store::on_time`] apply the level and the time of an entry.
//!
//! Only the consensus thread writes. The state machine is total and deterministic: the same commands in the same order
//! give the same state on every node, whatever the nodes' settings. So this code must not use a clock, a file, or a
//! collection that iterates in no fixed order. It knows nothing about log entries, clients or answer formats.
//!
//! A plain put or delete makes exactly one new revision, even a delete of an absent key. Clients rely on the revision that
//! their write was given. A transaction makes one revision if it changes a key. Each change also updates a digest, by
//! which the nodes compare their states.
//!
//! The [`Store`] joins these components. Each component keeps its fields private.
//!
//! | file | component |
//! |---|---|
//! | `records` | the current record of each key, with their digest and their size |
//! | `revisions`, `history` | the current revision; the past versions of keys, and their compression |
//! | `expiry` | leases and TTLs: their rules, and their tables |
//! | `sessions`, `fingerprint` | recognize a repeated write |
//! | `access`, `quotas` | the users, and the caller of the running command; the use of quotas |
//! | `key_lists` | the staged parts of a list of keys to delete |
//! | `retention` | compactions and holds |
//! | `urls` | the URLs of the members |
//! | `redis_only` | whether only Redis's clients have written the keys |
//! | `entry_context`, `hidden_work` | the level, the time and the date of the applied entry; the count of the work |
//! | `backlog` | the rest of a long command, which the store finishes in slices |
//!
//! | file | content |
//! |---|---|
//! | `apply` | decodes a committed entry, and applies it |
//! | `store` | passes each command to its components; reads, freezes and loads them |
//! | `key_writer` | changes a key in all components that know it |
//! | `transaction`, `routine`, `draft`, `result` | run commands on a draft; their results |
//! | `script` | turns the commands of a script into conditions and effects |
//! | `comparisons` | compares the keys of large ranges in slices |
//! | `ranges`, `stored`, `cursors` | read ranges and versions |
//! | `changes` | the pages of watches |
//! | `past_queries` | the versions of a key, the revision of a date, and the differences between two revisions |
//! | `survey` | the largest and the busiest prefixes |
//! | `frozen`, `auxiliary` | the copy for a snapshot; the format of the state besides the records |
//! | `backup_item` | decodes the auxiliary items of a backup for other crates |
//! | `snapshot` | the position of a state in the log |
//! | `digest`, `size` | the checksum and the memory of the state |
//! | `defragmentation` | moves the records, so that the allocator can return memory |
//! | `tree`, `keys`, `lists` | the ordered map |
//! | `limits` | the limits of this crate |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod access;
pub mod apply;
mod auxiliary;
mod backlog;
mod backup_item;
mod changes;
mod comparisons;
mod cursors;
mod defragmentation;
mod digest;
mod draft;
mod entry_context;
mod expiry;
mod fingerprint;
mod frozen;
mod hidden_work;
mod history;
mod key_lists;
mod key_writer;
mod keys;
#[doc(hidden)]
pub mod limits;
mod lists;
mod past_queries;
mod quotas;
mod ranges;
mod records;
mod redis_only;
mod result;
mod retention;
mod revisions;
mod routine;
mod script;
mod sessions;
mod size;
mod snapshot;
mod store;
mod stored;
mod survey;
#[cfg(test)]
mod tests;
mod transaction;
mod tree;
mod urls;

pub use auxiliary::{AuxiliaryCursor, KEY_WITH_LEASE as KEY_WITH_LEASE_ITEM, LEASE as LEASE_ITEM};
pub use backup_item::BackupItem;
pub use changes::SkipCounter;
pub use comparisons::SlicedComparisons;
pub use defragmentation::Defragmentation;
pub use digest::Digest;
pub use expiry::marks::LeaseEnds;
pub use expiry::tables::{KeyExpiry, LeaseHead};
pub use frozen::Frozen;
pub use history::block::{FrozenHistory, HistoryBlock, HistorySpan};
pub use history::compression::buffer::CompressedRecord;
pub use history::compression::chain::DeltaChain;
pub use history::compression::compressor::{CompressedBatch, CompressionPolicy, HistoryCompressor};
pub use history::refill::{BlockRefusal, HistoryRefill, RefillProgress};
pub use history::{History, HistoryLimits, KeyChange};
pub use records::ChangeCounts;
pub use records::builder::{BadRecord, RecordBatch};
pub use result::{CommandResult, SessionRefusal, TransactionError};
pub use routine::RoutineError;
pub use script::{PendingEffects, ScriptDraft, ScriptEffects};
pub use size::record_bytes;
pub use snapshot::{LoadedState, SnapshotAbout};
pub use store::Store;
pub use store::builder::StoreBuilder;
pub use store::view::{KeyPage, RangeWalk, RevisionError, View};
pub use stored::{PlainRecord, StoredRecord, Version};
