//! The commands that read and write keys.
//!
//! | file | content |
//! |---|---|
//! | `single`, `write_args` | `raftkv put`, `get`, `delete`, `add` and `session`; their conditions |
//! | `list`, `transaction` | `raftkv list` and `raftkv txn` |
//! | `export`, `import` | keys and values as text |
//! | `batched_writes` | sends consecutive writes together, for scripts and imports |
//! | `deleted_range` | the advice after the delete of a prefix or range |
//! | `etcdctl_blocks` | notices a transaction in etcdctl's layout |
//! | `lost_expiry` | warns that a put has made an expiring key permanent |
//! | `trace` | the timelines of `--trace` |

pub(crate) mod batched_writes;
pub(crate) mod deleted_range;
pub(crate) mod etcdctl_blocks;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod list;
mod lost_expiry;
pub(crate) mod single;
pub(crate) mod trace;
pub(crate) mod transaction;
pub(crate) mod write_args;
