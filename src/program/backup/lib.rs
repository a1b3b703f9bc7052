//! Backups: takes them from a cluster, encrypts, verifies and restores them, and converts etcd's snapshots.
//!
//! A backup is an *image* of the state at one entry of the log. The crate `disk` defines its format, because nodes send images.
//! No node runs the code of this crate; it reaches a cluster only as a client.
//!
//! | module | content |
//! |---|---|
//! | `image` | verifies an image, and restores it into a data directory |
//! | `download` | copies an image from a node to a file |
//! | `file` | opens a backup of any format: plain, encrypted, or a snapshot of etcd |
//! | [`encryption`] | the format of encrypted files, and their keys |
//! | `etcd`, `hash` | convert from and to etcd's format; check the SHA-256 that `etcdctl snapshot save` appends |
//! | `service`, `names` | the service for periodic backups, and the names of its files |
//! | [`continuous`] | the service for continuous backups, and point-in-time recovery |
//! | `directory`, `inventory`, `relogin` | let both services survive a lost directory, a lost file, and a changed password |
//! | [`new_file`] | a file that gets its name only when it is complete |
//! | `host`, `error` | the interfaces to the calling program, and the errors |
//!
//! This crate parses no arguments, catches no signals, and prints nothing. The calling program implements [`ReadObserver`],
//! [`ServiceHost`] and [`encryption::KeyProvider`] for that. Only the two services log.

pub mod continuous;
mod directory;
mod download;
pub mod encryption;
mod error;
mod etcd;
mod file;
mod hash;
mod host;
mod image;
mod inventory;
mod names;
pub mod new_file;
mod relogin;
mod service;

pub use directory::{DirectoryError, LockError, LockedDirectory};
pub use download::{Backup, Download, retry_on_node_failure};
pub use error::{BackupError, ReadError};
pub use etcd::{EtcdImage, EtcdOutput, ImageContent, Workspace, check_etcd_snapshot, convert_etcd};
pub use file::{BackupFile, BackupInput, FromEtcd};
pub use host::{Cancellation, ProgressReporter, ReadObserver, ServiceHost, ServiceSetup};
pub use image::{ImagePart, ImageReader, ImageSource, RestoreError, Restored, Restoring};
pub use names::backups_in;
pub use service::PeriodicService;
