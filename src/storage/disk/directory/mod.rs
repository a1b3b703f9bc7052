//! The data directory as a whole, and its files beside the log and the snapshots.
//!
//! | file | content |
//! |---|---|
//! | `data_dir`, `lock` | the directory and its mode; the lock of a running node |
//! | `identity` | the owner of the data |
//! | `owner` | the id of a node whose options name none |
//! | `ownership/` | root works as the Unix user of the directory; the explanation of a denied access |
//! | `obsolete` | frees the space of dropped snapshots and segments in steps |
//! | `commit_file`, `conflict_file` | lets a restarted node notice another history; keeps the node out of a cluster that has one |
//! | `address_file` | keeps a copy of the directory away from the original's members |
//! | `last_backup` | the last backup, for `raftkv status` |
//! | `new_directory`, `replaced_directory` | put the files of a restore or of a recovery in place, safely across a crash |
//! | `etcd_directory/` | the files of a node that runs as etcd: their location in `member`, a takeover, and the fence against etcd |
//! | `inspect/` | says what a directory holds, without changing it |

pub(crate) mod address_file;
mod commit_file;
pub(crate) mod conflict_file;
pub(crate) mod data_dir;
pub(crate) mod etcd_directory;
pub(crate) mod identity;
pub(crate) mod inspect;
pub(crate) mod last_backup;
mod lock;
pub(crate) mod new_directory;
pub(crate) mod obsolete;
pub(crate) mod owner;
pub(crate) mod ownership;
pub(crate) mod replaced_directory;
