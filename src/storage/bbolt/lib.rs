//! etcd's database, a file of bbolt: its format, its reader and its writer. Opens no file.
//!
//! [`EtcdDatabase`] reads a database, for the conversion into an image (crate `backup`) and for a takeover.
//!
//! [`SnapshotWriter`] turns the state of a backup into the file of `etcdctl snapshot save`. A node runs it on the background
//! thread, and `raftkv backup` runs it on a temporary copy. The crate `backup` tests both directions.
//!
//! | part | file | content |
//! |---|---|---|
//! | formats | `page` | bbolt's pages |
//! | | [`schema`] | etcd's buckets and their messages |
//! | | [`extension`] | the bucket `raftkv`, which holds the state that etcd lacks |
//! | reading | `reader` | visits the keys and values of a bucket |
//! | | [`content`] | reads versions of keys, revisions, leases and users |
//! | writing | `source` | the writer's access to a state |
//! | | `writer` | the phases of a snapshot, in bounded steps |
//! | | `order` | sorts the keys by their revisions |
//! | | `leases`, `users` | translate TTLs and rights into etcd's terms |
//! | | `buckets` | fills the buckets, one pair at a time |
//! | | `tree` | builds the pages of a bucket from its sorted pairs |

mod buckets;
pub mod content;
pub mod extension;
mod leases;
mod order;
mod page;
mod reader;
pub mod schema;
mod source;
mod tree;
mod users;
mod writer;

pub use page::has_magic;
pub use reader::{Bucket, Cursor, DEPTH_MAX, EtcdDatabase, Extent, Pair};
pub use source::SnapshotSource;
pub use writer::SnapshotWriter;
