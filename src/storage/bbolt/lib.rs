//! The format of etcd's database, a file of bbolt, and the writer of snapshots in this format. Opens no file.
//!
//! [`SnapshotWriter`] turns the state of a backup into the file of `etcdctl snapshot save`. A node runs it on the background
//! thread, and `raftkv backup` runs it on a temporary copy. The crate `backup` reads such files, and tests both directions.
//!
//! | file | content |
//! |---|---|
//! | [`page`] | the format of bbolt's pages |
//! | [`schema`] | the format of etcd's buckets |
//! | [`extension`] | the format of the bucket `raftkv`, which holds the state that etcd lacks |
//! | `source` | the writer's access to a state |
//! | `writer` | the phases of a snapshot, in bounded steps |
//! | `order` | sorts the keys by their revisions |
//! | `leases`, `users` | translate lifetimes and rights into etcd's terms |
//! | `buckets` | fills the buckets, one pair at a time |
//! | `tree` | builds the pages of a bucket from its sorted pairs |

mod buckets;
pub mod extension;
mod leases;
mod order;
pub mod page;
pub mod schema;
mod source;
mod tree;
mod users;
mod writer;

pub use source::SnapshotSource;
pub use writer::SnapshotWriter;
