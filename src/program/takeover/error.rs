//! The errors that end a takeover.

use std::fmt::Display;
use std::io;
use std::path::Path;

use raftkv_backup::RestoreError;
use raftkv_base::{OptionNames, Worded};
use raftkv_disk::{ImageError, OpenError, TakeoverDirectory, explain_denial};

use crate::refusal::PlanRefusal;

pub(crate) const BY_SNAPSHOT: &str = "move by a snapshot: etcdctl snapshot save, then etcdutl snapshot restore into a new \
                                      directory for each member, whose new log must also replace the one in any --wal-dir";

pub(crate) const JOIN_AGAIN: &str = "remove it from the cluster if it is listed, run etcdctl member add, and start it with an \
                                     empty directory and --initial-cluster-state=existing";

#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// A sentence with the way out.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Plan(#[from] PlanRefusal),
    #[error("{path}: {source}")]
    File { path: String, source: io::Error },
    #[error("etcd's database: {0}")]
    Image(#[from] ImageError),
    #[error(transparent)]
    Staging(#[from] RestoreError),
    #[error(transparent)]
    Directory(#[from] OpenError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{}", unfinished(source, consequence))]
    Unfinished { source: Box<TakeoverError>, consequence: String },
}

fn unfinished(cause: impl Display, consequence: &str) -> String {
    format!("etcd's data are not taken over: {cause}. {consequence} (raftkv manual swap#the-takeover)")
}

/// The takeover's own sentences name etcd's flags. Only the errors of the new data directory name options of a node.
impl Worded for TakeoverError {
    fn worded(&self, names: OptionNames) -> String {
        match self {
            TakeoverError::Directory(error) | TakeoverError::Staging(RestoreError::Directory(error)) => {
                error.worded(names)
            }
            TakeoverError::Unfinished { source, consequence } => unfinished(source.worded(names), consequence),
            other => other.to_string(),
        }
    }
}

impl TakeoverError {
    pub(crate) fn file(path: &Path, source: impl Into<io::Error>) -> TakeoverError {
        let mut source = source.into();
        if source.kind() == io::ErrorKind::PermissionDenied
            && let Some(explanation) = explain_denial(path.parent().unwrap_or(path), path)
        {
            source = io::Error::new(source.kind(), format!("{source}; {explanation}"));
        }
        TakeoverError::File { path: path.display().to_string(), source }
    }

    pub(crate) fn damaged(path: &Path, what: impl Display) -> TakeoverError {
        let path = path.display();
        TakeoverError::Refused(format!("{path} is damaged: {what}; replace this member in etcd, or {BY_SNAPSHOT}"))
    }

    pub(crate) fn with_consequence(self, directory: &TakeoverDirectory) -> TakeoverError {
        let mut consequence = String::from(if directory.is_fenced() {
            "etcd's files are intact, but etcd can't start here until you undo the fence"
        } else if directory.has_begun_fence() {
            "The fence is half made, and etcd's folders may have moved. No data are lost, but etcd can't start here until you \
             undo the takeover"
        } else {
            "etcd's files are unchanged"
        });
        // Many refusals send the operator back to etcd.
        if directory.has_separate_log() {
            let folder = directory.log_folder();
            consequence += &format!(
                ". After a restore, etcd must not run until the restored log has replaced the one in {}",
                folder.display()
            );
        }
        TakeoverError::Unfinished { source: Box::new(self), consequence }
    }
}
