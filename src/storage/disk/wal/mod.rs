//! The write-ahead log: its segments, and the term and vote in their slots.
//!
//! The files, from the bottom up:
//!
//! | file | content |
//! |---|---|
//! | `sector` | the 512-byte sector and its trailer: whole, never written, half written, or damaged |
//! | `record` | the batch: log records that one write and one fsync make durable, and a description of the batch before |
//! | `salvage` | decodes a batch into its log records, even if some of its sectors are lost |
//! | `segment`, `window` | a file of batches, zeroed and made durable before its first use; and a way to read it |
//! | `prepare/`, `allocator` | new segments, made ahead of need; the location of the next batch, and the free space |
//! | `reuse/` | dropped segments in place of zeroed ones, and how their old sectors count as never written |
//! | `scan` | examines one location of a segment, and tells a torn write from damage |
//! | `walk/` | reads the log batch by batch, and identifies damaged batches and unused segments |
//! | `replay`, `map` | build the log from its batches, and know where entries lie and which are missing |
//! | `slots` | term and vote |
//! | `suspect_file` | the file that keeps a node suspect across restarts |
//! | `recovery/` | reads and checks everything at start, and makes it durable again before the node uses it |
//! | `writer`, `batching` | group commit: term and vote first, then all queued entries as one batch |
//! | `reader` | reads entries that memory no longer holds, on another thread |
//! | `repair` | remakes damaged batches from entries that peers still have |
//! | `scrub` | reads all durable data again while the node runs |
//! | `usage` | the size of the log, for `raftkv status` |
//! | `settings` | the settings of the log |

mod allocator;
mod batching;
pub(crate) mod map;
pub(crate) mod prepare;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod repair;
mod replay;
pub(crate) mod reuse;
pub(crate) mod salvage;
pub(crate) mod scan;
pub(crate) mod scrub;
pub(crate) mod sector;
pub(crate) mod segment;
mod settings;
pub(crate) mod slots;
pub(crate) mod suspect_file;
pub(crate) mod usage;
pub(crate) mod walk;
pub(crate) mod window;
mod writer;

pub use settings::WalSettings;
pub use writer::{OpenedLog, SyncTimer, Wal};
