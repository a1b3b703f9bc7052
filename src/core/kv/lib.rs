//! The key-value state machine. [`Store::apply`] and [`Store::apply_all`] change the state, and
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
//! | file | content |
//! |---|---|
//! | `apply` | decodes a committed entry, and applies it |
//! | `store`, `transaction`, `routine`, `draft`, `result` | run commands |
//! | `script` | turns the commands of a script into conditions and effects |
//! | `access`, `quotas` | the callers of commands; the use of quotas |
//! | `partial_apply` | stops in the middle of an entry, for a restore |
//! | `backlog` | finishes a long command in slices |
//! | `comparisons` | compares the keys of large ranges in slices |
//! | `key_lists` | deletes a list of keys that comes in several entries |
//! | `view`, `ranges`, `stored`, `cursors` | read keys and ranges |
//! | `history`, `changes`, `retention` | the past versions of keys, and their compression; the pages of watches; compactions and holds |
//! | `past_queries` | the versions of a key, the revision of a date, and the differences between two revisions |
//! | `survey` | the largest and the busiest prefixes |
//! | `expiry` | leases and lifetimes: their rules, and their tables |
//! | `sessions`, `fingerprint` | recognize a repeated write |
//! | `frozen`, `builder`, `auxiliary` | the copy for a snapshot; its loader; the format of the state besides the records |
//! | `backup_item` | decodes the auxiliary items of a backup for other crates |
//! | `snapshot` | the position of a state in the log |
//! | `digest`, `size` | the checksum and the memory of the state |
//! | `defragmentation` | moves the records, so that the allocator can return memory |
//! | `tree`, `keys`, `lists` | the ordered map |
//! | `limits` | the limits of this crate |
//! | `single_key` | writes of a single key |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod access;
pub mod apply;
mod auxiliary;
mod backlog;
mod backup_item;
mod builder;
mod changes;
mod comparisons;
mod cursors;
mod defragmentation;
mod digest;
mod draft;
mod expiry;
mod fingerprint;
mod frozen;
mod history;
mod key_lists;
mod keys;
#[doc(hidden)]
pub mod limits;
mod lists;
mod partial_apply;
mod past_queries;
mod quotas;
mod ranges;
mod result;
mod retention;
mod routine;
mod script;
mod sessions;
mod single_key;
mod size;
mod snapshot;
mod store;
mod stored;
mod survey;
#[cfg(test)]
mod tests;
mod transaction;
mod tree;
mod view;

pub use auxiliary::{AuxiliaryCursor, KEY_WITH_LEASE as KEY_WITH_LEASE_ITEM, LEASE as LEASE_ITEM};
pub use backup_item::BackupItem;
pub use builder::{BadRecord, RecordBatch, StoreBuilder};
pub use comparisons::SlicedComparisons;
pub use defragmentation::Defragmentation;
pub use digest::Digest;
pub use expiry::tables::{KeyExpiry, LeaseHead};
pub use frozen::Frozen;
pub use history::block::{FrozenHistory, HistoryBlock, HistorySpan};
pub use history::compression::buffer::CompressedRecord;
pub use history::compression::chain::DeltaChain;
pub use history::compression::compressor::{CompressedBatch, CompressionPolicy, HistoryCompressor};
pub use history::refill::{BlockRefusal, HistoryRefill, RefillProgress};
pub use history::{History, HistoryLimits, KeyChange};
pub use result::{CommandResult, SessionRefusal, TransactionError};
pub use routine::RoutineError;
pub use script::{PendingEffects, ScriptDraft, ScriptEffects};
pub use size::record_bytes;
pub use snapshot::{LoadedState, SnapshotAbout};
pub use store::{ChangeCounts, Store};
pub use stored::{PlainRecord, StoredRecord, Version};
pub use view::{KeyPage, RangeWalk, RevisionError, View};
