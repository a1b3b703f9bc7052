//! Why storage does not open, and why it stops. Damage is never repaired silently. Damage that can't be repaired ends
//! the start, and the error names its location.

use std::path::Path;
use std::{fmt, io};

use raftkv_base::limits::DISK_LOW_WATER_BYTES;
use raftkv_base::options::Advice;
use raftkv_base::{LogIndex, NodeOption, OptionNames, Worded, mebibytes};

use super::disk::{DirectoryError, directory_error};

/// Why a data directory or its log does not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A mistake that the operator can correct: a wrong id, cluster or version, a locked directory, no permission (exit
    /// status 10).
    #[error("{0}")]
    Configuration(String),
    /// Data that was durable is wrong or missing. Nothing on disk has changed (exit status 11).
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The operating system failed (exit status 12).
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl OpenError {
    /// Adds the data directory to the message, because a [`Disk`](super::Disk) does not know where it is.
    pub fn in_directory(self, directory: &Path) -> OpenError {
        let shown = directory.display();
        match self {
            OpenError::Configuration(sentence) => OpenError::Configuration(format!("{shown}: {sentence}")),
            OpenError::Damaged(damage) => {
                OpenError::Damaged(Damage { file: format!("{shown}/{}", damage.file), ..damage })
            }
            OpenError::Io(error) => OpenError::Io(directory_error(directory, error)),
        }
    }

    /// The damage, or any other error as it is.
    pub(super) fn damage(self) -> Result<Damage, OpenError> {
        match self {
            OpenError::Damaged(damage) => Ok(damage),
            other => Err(other),
        }
    }
}

impl Worded for OpenError {
    fn worded(&self, names: OptionNames) -> String {
        match self {
            OpenError::Configuration(sentence) => sentence.clone(),
            OpenError::Damaged(damage) => damage.worded(names),
            OpenError::Io(error) => word_io_error(error, names),
        }
    }
}

/// Only [`NoSpaceForLog`] names an option. It may be wrapped in the error of its directory.
fn word_io_error(error: &io::Error, names: OptionNames) -> String {
    let Some(inner) = error.get_ref() else { return error.to_string() };
    if let Some(in_directory) = inner.downcast_ref::<DirectoryError>() {
        return in_directory.with_cause(word_io_error(&in_directory.source, names));
    }
    inner.downcast_ref::<NoSpaceForLog>().map_or_else(|| error.to_string(), |no_space| no_space.worded(names))
}

/// The disk refused the first segment of a new log. Without that segment, the node can write nothing to its log.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.worded(OptionNames::OF_NODE))]
pub(super) struct NoSpaceForLog {
    pub segment_bytes: u64,
    pub source: io::Error,
}

impl Worded for NoSpaceForLog {
    fn worded(&self, names: OptionNames) -> String {
        let first = mebibytes(self.segment_bytes);
        let further = mebibytes(self.segment_bytes + DISK_LOW_WATER_BYTES);
        format!(
            "{}; a new log begins with a segment of {first}, and needs {further} free for each later one: make \
             room, give the node a directory on a larger file system, or choose smaller segments ({})",
            self.source,
            names.name(NodeOption::SegmentMib)
        )
    }
}

/// The kind stays that of the full disk.
impl From<NoSpaceForLog> for io::Error {
    fn from(error: NoSpaceForLog) -> io::Error {
        io::Error::new(error.source.kind(), error)
    }
}

impl From<OpenError> for io::Error {
    fn from(error: OpenError) -> io::Error {
        match error {
            OpenError::Io(error) => error,
            other => io::Error::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// The location and the kind of damage. The message also gives the way out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Damage {
    /// Relative to the data directory, until [`OpenError::in_directory`].
    pub file: String,
    /// The byte offset in the file, if it is known.
    pub offset: Option<u64>,
    /// The first log entry that is affected, if it is known.
    pub index: Option<LogIndex>,
    /// The damage, as a sentence without a full stop.
    pub what: String,
    /// Advice for the operator if the damage ends a start.
    pub way_out: &'static Advice,
}

/// The advice for most damage that ends a start, because it is unknown what the directory once held. Two obvious
/// remedies are wrong. An older copy has the same instance id, and would vote again although it has forgotten what it
/// acknowledged. An empty directory is another instance, which does not count until the cluster has removed the old one.
const WAY_OUT: &Advice = &Advice::plain(
    "nothing was changed; if the cluster has other nodes, leave this node down: they continue as long as they are a \
     majority, and raftkv member replace gives it a successor; never put back an older copy of its directory, because \
     it has forgotten what this node acknowledged; if this node is alone, restore a backup (raftkv restore), or put \
     back a copy of the whole directory",
);

pub(super) const FOREIGN_SNAPSHOT: &Advice = &Advice::plain(
    "nothing was changed; remove the file if you put it there; otherwise leave this node down, and keep its directory",
);

/// No snapshot is left that the log needs, and it may be unknown whether the cluster has other nodes.
pub(super) const WITHOUT_SNAPSHOT: &Advice = &Advice::naming(
    "nothing was changed; if the cluster has other nodes, remove this one there (raftkv member remove), and start it \
     with an empty directory and ",
    NodeOption::Join,
    " (with TLS, under a new id): it then gets the data from the others; never put back an older copy of its \
     directory, because it has forgotten what this node acknowledged; if this node is alone, restore a backup (raftkv \
     restore), or put back a copy of the whole directory",
);

/// The same for a node that is alone. An older copy can do no harm to others.
pub(super) const WITHOUT_SNAPSHOT_ALONE: &Advice = &Advice::plain(
    "nothing was changed; no other node has the data: restore a backup (raftkv restore), or put back a copy of the \
     whole directory",
);

impl Damage {
    pub(super) fn new(file: impl Into<String>, what: impl Into<String>) -> Damage {
        Damage { file: file.into(), offset: None, index: None, what: what.into(), way_out: WAY_OUT }
    }

    pub(super) fn at(file: impl Into<String>, offset: u64, what: impl Into<String>) -> Damage {
        Damage { offset: Some(offset), ..Damage::new(file, what) }
    }

    /// The message without the way out, which is meant for a node that does not start.
    pub fn location_and_cause(&self) -> String {
        let offset = self.offset.map_or(String::new(), |offset| format!(", byte {offset}"));
        let index = self.index.map_or(String::new(), |index| format!(", log index {index}"));
        format!("{}{offset}{index}: {}", self.file, self.what)
    }
}

impl Worded for Damage {
    fn worded(&self, names: OptionNames) -> String {
        format!("damaged data: {}; {}", self.location_and_cause(), self.way_out.worded(names))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.worded(OptionNames::OF_NODE))
    }
}

/// Why the write-ahead log stopped. It can continue only after a full disk. After any other error, the process ends,
/// and the next start recovers.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The full disk refused a write, which must be repeated.
    #[error("the write-ahead log has no room: {0}")]
    DiskFull(#[source] io::Error),
    /// The data may or may not be on disk.
    #[error("the write-ahead log failed: {0}")]
    Failed(#[source] io::Error),
    /// The log stopped at an earlier error. Nothing is tried again: after a failed fsync, a later success proves
    /// nothing.
    #[error("the write-ahead log stopped at an earlier error: {0}")]
    Stopped(String),
}
