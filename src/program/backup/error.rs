//! The errors of taking a backup, and of reading one.

use std::io;
use std::path::PathBuf;

use raftkv_client::Error as ClientError;
use raftkv_disk::ImageError;

use crate::continuous::ChangesError;
use crate::encryption::DecryptionError;

/// Why a backup can't be taken.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// No node has begun an image, or the user may no longer read it.
    #[error(transparent)]
    NoImage(ClientError),
    /// Another node may still give an image.
    #[error("{address} failed in the middle of the backup: {why}")]
    Node { address: String, why: String },
    /// The backup that is to be converted can't be read.
    #[error(transparent)]
    Input(#[from] ReadError),
    /// The backup can't be written.
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error("interrupted; there is no new backup")]
    Interrupted,
}

impl From<ClientError> for BackupError {
    fn from(error: ClientError) -> BackupError {
        match error {
            ClientError::Interrupted => BackupError::Interrupted,
            error => BackupError::NoImage(error),
        }
    }
}

impl BackupError {
    pub(crate) fn is_login_refusal(&self) -> bool {
        matches!(self, BackupError::NoImage(error) if error.is_login_refusal())
    }
}

/// Why a backup can't be read. `name` names the file or the directory.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{name}: {source}")]
    Image { name: String, source: ImageError },
    #[error(transparent)]
    Decryption(#[from] DecryptionError),
    #[error("{name} is a directory; name a file of raftkv backup, or a snapshot of etcd")]
    IsDirectory { name: String },
    #[error("{name}: {source}; the conversion keeps temporary files in {}", folder.display())]
    Conversion { name: String, folder: PathBuf, source: io::Error },
    /// The directory of a continuous backup can't be listed.
    #[error(transparent)]
    Listing(io::Error),
    #[error(
        "{name} is a directory without a base of raftkv backup --follow; name such a directory, a file of raftkv backup, or a \
         snapshot of etcd"
    )]
    NoBase { name: String },
    /// The first base of a backup chain is missing, or is still being written.
    #[error("{name}: no base comes before these changes, so they can't be restored")]
    ChainWithoutBase { name: String },
    #[error("{name}: its state differs from the changes before it")]
    DivergedBase { name: String },
    #[error(transparent)]
    Changes(#[from] ChangesError),
    #[error("interrupted")]
    Interrupted,
}

impl ReadError {
    pub fn in_file(name: &str, source: impl Into<ImageError>) -> ReadError {
        ReadError::Image { name: name.to_string(), source: source.into() }
    }
}
